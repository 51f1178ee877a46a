/** Thousands of conflicts at once, as after a long partition. */
import { expect, test } from 'vitest'
import { declareRules } from '../../conflicts/rule-set.ts'
import { record } from '../../crdt/types/record.ts'
import type { Machine } from './machine.ts'
import { TestCluster, write } from '../../../test/support/machine/machine.test-kit.ts'

test('cases from a partition are sent after the deltas that they depend on', () => {
  const cluster = new TestCluster()
  const syncLimits = { chunkBytes: 4_000, windowBytes: 8_000, unstoredBytes: 8_000 }
  cluster.add({ syncLimits })
  cluster.partition(1)
  cluster.add({ syncLimits })
  const rules = declareRules([{ rule: 'field' }])
  for (const [at, machine] of cluster.machines.entries()) {
    machine.conflicts.of(machine.replica.open('s')).declare(rules, cluster.nowMs, 'owner')
    for (let key = 0; key < 4_000; key++) write(cluster, at, `k-${key}`, record, 'set', { fields: { status: at } })
  }
  const outcomes: string[] = []
  for (const { replica } of cluster.machines) {
    const receive = replica.receive.bind(replica)
    replica.receive = (...args) => {
      const received = receive(...args)
      outcomes.push(received)
      return received
    }
  }
  cluster.isSlow = true
  cluster.heal(1)
  cluster.advanceMs(30_000)
  expect(cluster.machines.map(({ conflicts, replica }) => conflicts.of(replica.open('s')).stats.pending)).toEqual([
    0, 0,
  ])
  // One for each node's first case, and one more per second.
  expect(outcomes.filter((outcome) => outcome === 'held' || outcome === 'full').length).toBeLessThan(6)
})

test('a burst of conflicts is written batch by batch, not all at the end', () => {
  const cluster = new TestCluster()
  cluster.add()
  cluster.partition(1)
  cluster.add()
  const rules = declareRules([{ rule: 'field' }])
  for (const [at, machine] of cluster.machines.entries()) {
    machine.conflicts.of(machine.replica.open('s')).declare(rules, cluster.nowMs, 'owner')
    for (let key = 0; key < 4_000; key++) write(cluster, at, `k-${key}`, record, 'set', { fields: { status: at } })
  }
  cluster.isSlow = true
  cluster.heal(1)
  const [one] = cluster.machines as [Machine]
  const pending = (): number => one.conflicts.of(one.replica.open('s')).stats.pending
  const awaitsStore: boolean[] = []
  for (let at = 0; at < 300; at++) {
    cluster.advanceMs(100)
    if (pending() > 1_000) awaitsStore.push(one.awaitsStore)
  }
  expect(pending()).toBe(0)
  expect(awaitsStore.length).toBeGreaterThan(5)
  expect(awaitsStore.filter((is) => !is).length).toBeLessThan(3)
})
