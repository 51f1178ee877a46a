/** Node names and versions, as spread by gossip. */
import { expect, test } from 'vitest'
import { limits } from '../../../base/limits.ts'
import { openNode } from '../../../open/open.ts'
import { ownVersion } from '../../package-version.ts'

test("nodes learn each other's names and zones, and an id prefix disambiguates duplicate names", async () => {
  await using one = await openNode({ memory: true, name: 'oslo', zone: 'eu', listen: 'ws://127.0.0.1:0' })
  const join = one.status().addresses
  await using two = await openNode({ memory: true, name: 'lima', zone: 'us', join })
  await using three = await openNode({ memory: true, name: 'lima', join })
  const nameOf = (id: string): string => `lima ${id.slice(0, 4)}`
  await expect
    .poll(() => one.peers.list().map(({ node, name, zone }) => [node, name, zone]))
    .toEqual(
      [
        [two.id, nameOf(two.id), 'us'],
        [three.id, nameOf(three.id), ''],
      ].toSorted(([first], [second]) => (String(first) < String(second) ? -1 : 1)),
    )
  expect(one.peers.names().get(one.id)).toBe('oslo')
  await expect(openNode({ memory: true, name: 'a\u0000b' })).rejects.toMatchObject({ code: 'invalid_argument' })
})

test('the longest name and zone reach a peer together, with the release and whether the node is diskless', async () => {
  const [name, zone] = ['n'.repeat(limits.nodeNameBytes), 'z'.repeat(limits.zoneBytes)]
  await using one = await openNode({ memory: true, name, zone, listen: 'ws://127.0.0.1:0' })
  await using two = await openNode({ memory: true, join: one.status().addresses })
  await expect.poll(() => two.peers.list()).toMatchObject([{ name, zone, version: ownVersion(), diskless: true }])
})
