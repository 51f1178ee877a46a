/** The name of a deleted space is used again, by nodes that have joined since the deletion. */
import { expect, test, vi } from 'vitest'
import { TestCluster, set, valueAt } from '../../../test/support/machine/machine.test-kit.ts'
import { limits } from '../../base/limits.ts'
import { wireLimits } from '../../base/wire-limits.ts'

const [newHost, jobOfNewHost] = [1, 4]

/** Deletes the space and `later` others, adds two hosts and two jobs, and lets one of them write under the old name. */
function reuseName(writer: number, later: number): TestCluster {
  const cluster = new TestCluster()
  const { replica } = cluster.add({ holdsAll: true })
  set(cluster, 0, 'old', 1)
  for (const name of ['s', ...Array.from({ length: later }, (_, at) => `run-${at}`)]) {
    replica.open(name)
    replica.deleteSpace(name)
  }
  cluster.feed(0, { kind: 'local' })
  const roster = ['0000000000000001']
  for (let hosts = 0; hosts < 2; hosts++) cluster.add({ roster, holdsAll: true })
  for (const host of [0, 1]) cluster.add({ address: '', isDiskless: true, join: [`node-${host}`], roster })
  cluster.advanceMs(3_000)
  // The new nodes hear of the space before the old host can object.
  cluster.stopped.set(0, [])
  set(cluster, writer, 'new', 2)
  cluster.advanceMs(200)
  cluster.resume(0)
  cluster.advanceMs(3_000)
  return cluster
}

test.for([
  ['a job of a new host', 0, jobOfNewHost],
  ['a job of a new host', wireLimits.frameSpaces, jobOfNewHost],
  ['a new host', wireLimits.frameSpaces, newHost],
] as const)('the write of %s reaches all nodes after %i later deletions', ([, later, writer]) => {
  const cluster = reuseName(writer, later)
  expect(cluster.machines.map((_, at) => valueAt(cluster, at, 'new'))).toEqual([2, 2, 2, 2, 2])
})

test(
  '[M45] beyond the deletions that a new node learns, its first write is kept in a conflict',
  { tags: 'nightly' },
  () => {
    const { machines, outputs } = reuseName(newHost, limits.spaces)
    expect(machines.map(({ replica }) => replica.find('s')?.generation)).toEqual([2, 2, 2, 2, 2])
    const opened = outputs.flatMap(({ at, output }) =>
      at === 0 && output.kind === 'event' && output.event.kind === 'conflict' ? [output.event.event] : [],
    )
    expect(opened).toMatchObject([{ rule: 'deleted-space', keys: ['new'] }])
  },
)

test('in a large fleet, a host learns of a deletion from a neighbour that has only heard of it', () => {
  const cluster = new TestCluster()
  const neighbour = cluster.add()
  neighbour.replica.beginAfter('s', 1)
  vi.spyOn(neighbour, 'isMesh', 'get').mockReturnValue(false)
  expect(cluster.add().replica.open('s').generation).toBe(2)
})

test('a host that replaces the last old one learns of a deletion from hosts that have only heard of it', () => {
  const cluster = new TestCluster()
  cluster.add().replica.beginAfter('s', 1)
  expect(cluster.add().replica.open('s').generation).toBe(2)
})

test('all hosts learn of a deletion that only a job of one of them remembers', () => {
  const cluster = new TestCluster()
  const hosts = [cluster.add(), cluster.add()]
  cluster.add({ address: '', isDiskless: true, join: ['node-0'] })
  cluster.send(2, 0, [{ kind: 'tombstones', spaces: [{ name: 's', generation: 1 }] }])
  expect(hosts.map(({ replica }) => replica.open('s').generation)).toEqual([2, 2])
})
