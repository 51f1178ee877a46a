/** Temporary clock errors. Their effect on writes must not last as long as the size of the error. */
import { expect, test } from 'vitest'
import type { Sibling } from '../../crdt/cell-model-and-merge.ts'
import { timeToMs } from '../../crdt/hybrid-clock.ts'
import type { CrdtType } from '../../crdt/crdt-type-interface.ts'
import { claim } from '../../crdt/types/claim.ts'
import { log } from '../../crdt/types/log.ts'
import { register } from '../../crdt/types/register.ts'
import { TestCluster, write } from '../../../test/support/machine/machine.test-kit.ts'

const hourMs = 3_600_000

function fleet(size: number): TestCluster {
  const cluster = new TestCluster()
  while (cluster.machines.length < size) cluster.add()
  cluster.advanceMs(2_000)
  return cluster
}

function acquire(cluster: TestCluster, at: number, agent: string): string {
  try {
    write(cluster, at, 'task', claim, 'acquire', { ttlMs: 30_000 }, { agent })
  } catch (error) {
    return (error as Error).message
  }
  cluster.feed(at, { kind: 'local' })
  return 'held'
}

function valueAt<T>(cluster: TestCluster, at: number, key: string, type: CrdtType<T>): T {
  return type.read(cluster.machines[at]!.replica.open('s').entry(key).cells(type.id)).value
}

/** The newest value of an entry on a node. */
function newestAt(cluster: TestCluster, at: number, key: string, type: CrdtType): Sibling {
  return [...cluster.machines[at]!.replica.open('s').entry(key).cells(type.id).all()].at(-1)![1].at(-1)!
}

test('a claim acquired while a clock was an hour ahead expires after its TTL', () => {
  const cluster = new TestCluster()
  cluster.add()
  cluster.skews[1] = hourMs
  cluster.add()
  expect(acquire(cluster, 1, 'ann')).toBe('held')
  cluster.setClock(1, 0)
  cluster.advanceMs(10_000)
  expect(valueAt(cluster, 0, 'task', claim)).toMatchObject({ holder: 'ann', until: cluster.nowMs + hourMs + 20_000 })
  expect(acquire(cluster, 0, 'bob')).toMatch(/^held by ann for another (2\d|30) s$/)
  cluster.advanceMs(30_000)
  expect(acquire(cluster, 0, 'bob')).toBe('held')
  for (const at of [0, 1]) expect(valueAt(cluster, at, 'task', claim)).toMatchObject({ holder: 'bob', fence: 2 })
})

test('a renewed claim stays held, however far ahead its expiry is', () => {
  const cluster = new TestCluster()
  cluster.add()
  cluster.skews[1] = hourMs
  cluster.add()
  acquire(cluster, 1, 'ann')
  cluster.setClock(1, 0)
  for (let renewals = 0; renewals < 5; renewals++) {
    cluster.advanceMs(20_000)
    expect(acquire(cluster, 0, 'bob')).toContain('held by ann')
    write(cluster, 1, 'task', claim, 'renew', { fence: 1, ttlMs: 30_000 }, { agent: 'ann' })
    cluster.feed(1, { kind: 'local' })
  }
})

test.each([
  ['ahead', hourMs],
  ['behind', -hourMs],
])(
  'in a fleet of two, a node whose clock is stepped an hour %s stamps correct times, before and after the fix',
  (_, byMs) => {
    const cluster = fleet(2)
    for (const skewMs of [byMs, byMs, 0]) {
      cluster.setClock(1, skewMs)
      write(cluster, 1, 'log', log, 'append', { values: [skewMs] })
      write(cluster, 1, 'value', register, 'set', { value: cluster.nowMs }, { ttlMs: 600_000 })
      expect(timeToMs(newestAt(cluster, 1, 'log', log).time) - cluster.nowMs).toBe(0)
      expect(newestAt(cluster, 1, 'value', register).expires - cluster.nowMs).toBe(600_000)
      // By then, peers reject its hellos for as long as its clock is wrong.
      cluster.advanceMs(70_000)
    }
    expect(valueAt(cluster, 0, 'log', log)).toEqual([byMs, byMs, 0])
  },
)

test('a node that starts with a wrong clock stamps correct times once it has connected to two peers', () => {
  const cluster = fleet(2)
  cluster.skews[2] = -hourMs
  cluster.add()
  cluster.advanceMs(2_000)
  write(cluster, 2, 'value', register, 'set', { value: 1 }, { ttlMs: 600_000 })
  expect(newestAt(cluster, 2, 'value', register).expires - cluster.nowMs).toBe(600_000)
  cluster.setClock(2, 0)
  write(cluster, 2, 'value', register, 'set', { value: 2 }, { ttlMs: 600_000 })
  expect(newestAt(cluster, 2, 'value', register).expires - cluster.nowMs).toBe(600_000)
  // The peers' clocks need no correction.
  for (const at of [0, 1]) expect(cluster.machines[at]!.replica.wall.now(7)).toBe(7)
})

test('a node without a peer for a minute follows its own clock', () => {
  const cluster = fleet(2)
  cluster.partition(1)
  cluster.setClock(1, hourMs)
  const { wall } = cluster.machines[1]!.replica
  expect(wall.now(hourMs)).toBe(0)
  cluster.advanceMs(70_000)
  expect(wall.now(hourMs)).toBe(hourMs)
})

test.each([hourMs, -hourMs])(
  "a value expires on time on its only replica after that node's clock was stepped by %i ms",
  (byMs) => {
    const cluster = new TestCluster()
    cluster.add()
    for (let others = 0; others < 2; others++) cluster.add({ holds: () => false })
    cluster.advanceMs(2_000)
    write(cluster, 0, 'value', register, 'set', { value: 1 }, { ttlMs: 60_000 })
    cluster.feed(0, { kind: 'local' })
    cluster.advanceMs(1_000)
    cluster.setClock(0, byMs)
    cluster.advanceMs(50_000)
    expect(valueAt(cluster, 0, 'value', register)).toBe(1)
    cluster.advanceMs(11_000)
    expect(valueAt(cluster, 0, 'value', register)).toBeUndefined()
  },
)
