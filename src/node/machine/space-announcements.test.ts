import { expect, test } from 'vitest'
import { TestCluster, set, valueAt } from '../../../test/support/machine/machine.test-kit.ts'
import type { NodeId } from '../../wire/frame-types.ts'
import { spaceIdOf } from '../../wire/short-ids.ts'

test('[FL17] a returning member does not delete a space that was created long ago in its absence', () => {
  const cluster = new TestCluster()
  const [first, absent] = [cluster.add({ roster: ['0000000000000002'] }), cluster.add(), cluster.add()]
  cluster.partition(1)
  set(cluster, 0, 'k', 'of the fleet')
  set(cluster, 1, 'k', 'its own')
  absent.replica.deleteSpace('s')
  cluster.feed(1, { kind: 'local' })
  cluster.advanceMs(11 * 60_000)
  cluster.heal(1)
  cluster.advanceMs(5 * 60_000)
  expect([...first.links.peers]).toHaveLength(2)
  expect([0, 2].map((at) => valueAt(cluster, at, 'k'))).toEqual(['of the fleet', 'of the fleet'])
})

test("[M45] a new node that drops its empty space forwards the deletion only with the deleter's version vector", () => {
  const cluster = new TestCluster()
  const [deleter, writer] = [cluster.add(), cluster.add()]
  set(cluster, 0, 'k', 'old')
  cluster.partition(1)
  set(cluster, 1, 'late', 1)
  deleter.replica.deleteSpace('s')
  cluster.feed(0, { kind: 'local' })
  const joiner = cluster.add({ join: [] })
  const old = joiner.replica.open('s')
  // The writer knows that the joining node replicates the space, but its own announcement has not arrived there.
  writer.replica.open('s').addReplica(joiner.replica.origin.slice(0, 16), () => true)
  cluster.feed(2, { kind: 'discovered', node: deleter.replica.origin.slice(0, 16) as NodeId, address: 'node-0' })
  cluster.advanceMs(1_000)
  expect(old.deleted).toBe(true)
  cluster.partition(0)
  cluster.heal(1)
  cluster.feed(2, { kind: 'discovered', node: writer.replica.origin.slice(0, 16) as NodeId, address: 'node-1' })
  cluster.advanceMs(20_000)
  const opened = cluster.outputs.flatMap(({ at, output }) =>
    at === 2 && output.kind === 'event' && output.event.kind === 'conflict' ? [output.event.event] : [],
  )
  expect(opened).toMatchObject([{ rule: 'deleted-space', keys: ['late'] }])
})

test('an empty space gives way to the later generation that a peer lists, without waiting for a deletion', () => {
  const cluster = new TestCluster()
  const { replica } = cluster.add()
  cluster.add({ holds: () => false })
  const generation = replica.open('s').generation + 1
  const added = [{ id: spaceIdOf('s', generation), name: 's', generation }]
  cluster.send(1, 0, [{ kind: 'space-changes', added, removed: [] }])
  expect(replica.find('s')?.generation).toBe(generation)
})

/** As many nodes as version 0.7 remembered for a space. */
const pastNodes = Array.from({ length: 64 }, (_, at) => `${at}`.padStart(16, 'a'))

test('[S2] a replica set forgets finished jobs, but none of more than 64 hosts', () => {
  const cluster = new TestCluster()
  const space = cluster.add({ roster: pastNodes }).replica.open('s')
  const finished = 'b'.repeat(16)
  for (const node of [...pastNodes, finished]) space.replicaSet.add(node)
  cluster.feed(0, { kind: 'local' })
  const job = cluster.add({ isDiskless: true, address: '' })
  cluster.advanceMs(500)
  expect([...space.replicaSet]).toEqual([...pastNodes, job.replica.ownOrigin.slice(0, 16)])
  job.replica.deleteSpace('s')
  cluster.feed(1, { kind: 'local' })
  expect(space.deleted).toBe(true)
})

/** Node 1 deletes a space of node 0, which is partitioned, and does not know it as a replica. */
function deleteAsStranger(isDiskless: boolean, isUsedAgain: boolean) {
  const cluster = new TestCluster()
  const [writer, deleter] = [cluster.add(), cluster.add({ isDiskless })]
  set(cluster, 0, 'old', true)
  cluster.advanceMs(11 * 60_000, 1_000)
  cluster.partition(0)
  const space = writer.replica.open('s')
  space.replicaSet.clear()
  for (const node of pastNodes) space.replicaSet.add(node)
  deleter.replica.deleteSpace('s')
  cluster.feed(1, { kind: 'local' })
  if (isUsedAgain) set(cluster, 1, 'new', true)
  cluster.heal(0)
  cluster.advanceMs(60_000)
  return { cluster, writer, space }
}

test.each([false, true])(
  '[S2] a host follows the deletion by a job that is new to it (name used again: %s)',
  (isUsedAgain) => {
    const { cluster, space } = deleteAsStranger(true, isUsedAgain)
    expect(space.deleted).toBe(true)
    expect(valueAt(cluster, 0, 'new')).toBe(isUsedAgain ? true : undefined)
    expect(cluster.outputs.filter(({ output }) => output.kind === 'event' && output.event.kind === 'failed')).toEqual(
      [],
    )
  },
)

test.each([false, true])(
  '[S2] a deletion on a host that may have had a copy is only reported (name used again: %s)',
  (isUsedAgain) => {
    const { cluster, writer, space } = deleteAsStranger(false, isUsedAgain)
    expect(valueAt(cluster, 0, 'old')).toBe(true)
    expect(writer.announcements.nameCollisions(space)).toHaveLength(1)
  },
)
