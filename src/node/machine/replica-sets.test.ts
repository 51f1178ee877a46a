import { expect, test } from 'vitest'
import { TestCluster, set, valueAt } from '../../../test/support/machine/machine.test-kit.ts'

/** Too many for a full mesh, so that links to members that are not neighbours come and go. */
const size = 36
/** Long enough for the links of the first probes to be closed again. */
const untilIdleMs = 45_000

test('the replica set of a new space has the members whose link closed before the space existed', () => {
  const cluster = new TestCluster()
  const machines = Array.from({ length: size }, (_, at) => cluster.add({ join: at === 0 ? [] : ['node-0'] }))
  cluster.advanceMs(untilIdleMs)
  set(cluster, 0, 'k', 1)
  cluster.advanceMs(2_000)
  expect(machines.map((_, at) => valueAt(cluster, at, 'k'))).toEqual(machines.map(() => 1))
  const counts = machines.map(({ replica, replicaSets }) => replicaSets.of(replica.open('s')).length)
  expect(counts).toEqual(machines.map(() => size - 1))
})

test('a member that declined a space stays out of its replica set when its link closes', () => {
  const cluster = new TestCluster()
  const { replica, replicaSets, links } = cluster.add()
  cluster.add({ holds: () => false })
  set(cluster, 0, 'k', 1)
  cluster.advanceMs(2_000)
  cluster.partition(1)
  expect([...links.peers]).toEqual([])
  expect(replicaSets.of(replica.open('s'))).toEqual([])
})

test('a dead host may replicate a space that was created after its link closed', () => {
  const cluster = new TestCluster()
  const roster = ['0000000000000002']
  const { replica, replicaSets } = cluster.add({ roster })
  cluster.add()
  cluster.partition(1)
  set(cluster, 0, 'k', 1)
  cluster.advanceMs(60_000)
  expect(replicaSets.of(replica.open('s'))).toEqual([])
  expect(replicaSets.possibleHosts(replica.open('s'))).toEqual(roster)
})
