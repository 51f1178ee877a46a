/** Requests that meet a large entry while a snapshot is being merged into it. */
import { expect, test, vi } from 'vitest'
import { openNodeWithPlugins } from '../../../test/support/node-with-plugins.ts'
import { serveNode } from '../../../test/support/service/http/server.test-kit.ts'
import { encodeSnapshot } from '../../crdt/canonical-snapshot.ts'
import { log } from '../../crdt/types/log.ts'
import type { SkeinNode } from '../../node/node.ts'
import { headOf, positionsOf } from '../../replica/log/origin-position-codec.ts'
import { LeafRanges, SnapshotStaging } from '../../replica/snapshots/snapshot-merge.ts'
import type { Space } from '../../replica/space.ts'

const items = 3000
const itemsPerChunk = 500

/** Gives the node a committed snapshot with one long log, of which nothing is merged yet. */
async function commitLongLog(node: SkeinNode): Promise<Space> {
  await using sender = await openNodeWithPlugins({ memory: true })
  await sender
    .space('s')
    .log('k')
    .append(...Array.from({ length: items }, (_, at) => at))
  const source = sender.replica.open('s')
  const { positions, vector: theirs } = source.state()
  const cells = Array.from(source.entry('k').cells(log.id).all(), (cell) => ['k', log.id, ...cell] as const)
  // Anti-entropy would take the chunks in a space that it has not seen yet for the remains of an earlier run.
  await node.space('s').register('other').set(0)
  const space = node.replica.open('s')
  await expect.poll(() => node.replica.isStored(space)).toBe(true)
  const staging = (space.staging = new SnapshotStaging(space.number))
  const lastKeys: string[] = []
  for (let at = 0; at < items; at += itemsPerChunk) {
    staging.add(encodeSnapshot(theirs, cells.slice(at, at + itemsPerChunk)))
    lastKeys.push('k')
  }
  space.touch()
  await node.space('s').register('other').set(1)
  await expect.poll(() => staging.storedCount).toBe(lastKeys.length)
  const heads = positions.map((position) => headOf(source, position, undefined))
  const [mine, ranges] = [new Map(space.vector), new LeafRanges(new Uint8Array(0))]
  node.replica.merge(space, node.now(), heads, () =>
    space.commitSnapshot(
      { mine, theirs, ranges, lastKeys, expectedSum: undefined, rule: 'join' },
      positionsOf(space, [heads]),
    ),
  )
  return space
}

test('[AE21] a request waits until its large entry is merged in steps, and then sees all of it', async () => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
  const space = await commitLongLog(it.node)
  const batches: number[] = []
  const mergeCells = space.mergeCells.bind(space)
  vi.spyOn(space, 'mergeCells').mockImplementation((entry, ...rest) => {
    if (entry.key === 'k') batches.push(it.node.replica.batch)
    return mergeCells(entry, ...rest)
  })
  const { body } = await it.request('GET', '/v1/spaces/s/entries/k')
  expect(body['value']).toHaveLength(items)
  expect(batches.length).toBeGreaterThan(2)
  expect(new Set(batches).size).toBe(batches.length)
})
