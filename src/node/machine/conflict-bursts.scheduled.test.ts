/** Thousands of conflicts at once, as after a long partition. */
import { expect, test } from 'vitest'
import { declareRules } from '../../conflicts/rule-set.ts'
import { record } from '../../crdt/types/record.ts'
import type { Machine } from './machine.ts'
import { Bench, write } from '../../../test/support/machine/machine.test-kit.ts'

test('cases from a partition are sent after the deltas that they depend on', () => {
  const bench = new Bench()
  const bounds = { chunkBytes: 4_000, windowBytes: 8_000, unstoredBytes: 8_000 }
  bench.add({ bounds })
  bench.cut(1)
  bench.add({ bounds })
  const rules = declareRules([{ rule: 'field' }])
  for (const [at, machine] of bench.machines.entries()) {
    machine.conflicts.of(machine.replica.open('s')).declare(rules, bench.nowMs, 'owner')
    for (let key = 0; key < 4_000; key++) write(bench, at, `k-${key}`, record, 'set', { fields: { status: at } })
  }
  const outcomes: string[] = []
  for (const { replica } of bench.machines) {
    const receive = replica.receive.bind(replica)
    replica.receive = (...given) => {
      const received = receive(...given)
      outcomes.push(received)
      return received
    }
  }
  bench.isSlow = true
  bench.mend(1)
  bench.passMs(30_000)
  expect(bench.machines.map(({ conflicts, replica }) => conflicts.of(replica.open('s')).stats.pending)).toEqual([0, 0])
  // The first of each node, and one more each second.
  expect(outcomes.filter((outcome) => outcome === 'held' || outcome === 'full').length).toBeLessThan(6)
})

test('a storm of conflicts is written batch by batch, not all at its end', () => {
  const bench = new Bench()
  bench.add()
  bench.cut(1)
  bench.add()
  const rules = declareRules([{ rule: 'field' }])
  for (const [at, machine] of bench.machines.entries()) {
    machine.conflicts.of(machine.replica.open('s')).declare(rules, bench.nowMs, 'owner')
    for (let key = 0; key < 4_000; key++) write(bench, at, `k-${key}`, record, 'set', { fields: { status: at } })
  }
  bench.isSlow = true
  bench.mend(1)
  const [one] = bench.machines as [Machine]
  const pending = (): number => one.conflicts.of(one.replica.open('s')).stats.pending
  const awaitsStore: boolean[] = []
  for (let at = 0; at < 300; at++) {
    bench.passMs(100)
    if (pending() > 1_000) awaitsStore.push(one.awaitsStore)
  }
  expect(pending()).toBe(0)
  expect(awaitsStore.length).toBeGreaterThan(5)
  expect(awaitsStore.filter((is) => !is).length).toBeLessThan(3)
})
