/** Node names and versions, as spread by gossip. */
import { expect, test } from 'vitest'
import {
  decodeMemberMeta,
  encodeMemberMeta,
  decodeRelease,
  isDiskless,
  versionNumber,
} from '../../gossip/member-table.ts'
import { openNode } from '../open/open.ts'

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

test('member metadata without a name, as from an older node, is just the zone', () => {
  expect([encodeMemberMeta('eu', ''), decodeMemberMeta('eu')]).toEqual(['eu', { zone: 'eu', name: '', problem: '' }])
  expect(decodeMemberMeta(encodeMemberMeta('eu', 'oslo'))).toEqual({ zone: 'eu', name: 'oslo', problem: '' })
  // The name is omitted if it does not fit, because peers would ignore oversized metadata.
  expect(encodeMemberMeta('z'.repeat(250), 'oslo-17')).toBe('z'.repeat(250))
})

test('the version number encodes both the Skein release and the protocol version', () => {
  const protocol = { major: 1, minor: 1 }
  const versions = ['0.2.0', '12.34.56', '999.999.999']
  expect(versions.map((version) => decodeRelease(versionNumber(protocol, version)))).toEqual(versions)
  expect(Number.isSafeInteger(versionNumber(protocol, '999.999.999'))).toBe(true)
  expect([versionNumber(protocol, ''), decodeRelease(0)]).toEqual([1001, ''])
})

test('the version number tells whether a member is diskless, and keeps its release readable', () => {
  const [host, job] = [false, true].map((flag) => versionNumber({ major: 1, minor: 3 }, '0.4.0', flag)) as [
    number,
    number,
  ]
  expect([isDiskless({ version: host }), isDiskless({ version: job })]).toEqual([false, true])
  expect(decodeRelease(job)).toBe('0.4.0')
})
