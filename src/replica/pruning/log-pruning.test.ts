import { expect, test } from 'vitest'
import { MapRows, commit, faults, openReplica } from '../../../test/support/replica/rows.test-kit.ts'
import { deltaAt, ruleView, sawUpTo } from '../../conflicts/rules/space-view.ts'
import { register } from '../../crdt/types/register.ts'
import type { TypeOperation } from '../../crdt/crdt-type-interface.ts'
import { missingDeltas } from '../log/missing-deltas.ts'

test('[R7] the contexts of first deltas are stripped from a full log before any delta is pruned', () => {
  const nowMs = 1_800_000_000_000
  const rows = new MapRows()
  const replica = openReplica(rows)
  const space = replica.open('s')
  const write = (key: string, value: number): void => {
    replica.transact(space, { nowMs, agent: 'a', reason: undefined }, (change) =>
      change.run(space.entry(key), register, register.operations['set'] as TypeOperation, { value }),
    )
  }
  const writeAs = (run: number, value: number): void => {
    replica.renew(run.toString(16).padStart(16, '0'))
    write(`k-${run}`, value)
  }
  for (let run = 0; run < 300; run++) writeAs(run, 0)
  write('k-0', 1)
  commit(replica, rows)
  expect(space.history.logBytes).toBeGreaterThan(900_000)
  while (replica.prune(nowMs, { retentionMs: 1e12, retentionBytes: 100_000 }).more) commit(replica, rows)
  commit(replica, rows)
  expect(space.history.logBytes).toBeLessThan(100_000)
  // The first writer continues, and another one sees it.
  for (const run of [0, 100]) writeAs(run, 2)
  commit(replica, rows)
  expect(faults(rows, space)).toEqual([])

  const again = openReplica(rows).open('s')
  expect(again.history.logBytes).toBe(space.history.logBytes)
  for (const { origin, floor } of again.logs.values()) {
    expect([floor, deltaAt(again, { origin, seq: 1 })?.writes.length]).toEqual([1, 1])
  }
  const [first] = again.logs.keys()
  const seen = [1, 2].map((seq) => first && sawUpTo(ruleView(again), { origin: replica.origin, seq }, first))
  expect(seen).toEqual([1, 2])
  // A new replica gets the cells instead.
  expect(missingDeltas(again, new Map(), 1e9).below).toBe(true)
})
