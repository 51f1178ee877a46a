import { expect, test } from 'vitest'
import { MapRows, commit, faults, openReplica, rowsIn } from '../../../test/support/replica/rows.test-kit.ts'
import { deltaAt, ruleView, sawUpTo } from '../../conflicts/rules/space-view.ts'
import { register } from '../../crdt/types/register.ts'
import type { TypeOperation } from '../../crdt/crdt-type-interface.ts'
import { table } from '../rows/row-keys.ts'
import { sizeOfRow } from '../log/origin-delta-log.ts'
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

test.each([
  ['keeps running', false],
  ['is reopened before each pruning', true],
])('[R7] the log of a lightly used space ends at its retention, if the replica %s', (_name, isReopened) => {
  const hourMs = 3_600_000
  const timeOf = (hour: number): number => 1_800_000_000_000 + hour * hourMs
  const rows = new MapRows()
  let replica = openReplica(rows)
  let space = replica.open('s')
  const { origin } = replica
  // One write an hour fills one segment, and begins another.
  const writes = 300
  for (let hour = 1; hour <= writes; hour++) {
    replica.transact(space, { nowMs: timeOf(hour), agent: 'a', reason: undefined }, (change) =>
      change.run(space.entry('k'), register, register.operations['set'] as TypeOperation, { value: hour }),
    )
  }
  commit(replica, rows)
  for (const expired of [0, 1, 100, 255, 256, 270, 299, 300]) {
    if (isReopened) replica = openReplica(rows)
    space = replica.open('s')
    replica.prune(timeOf(writes), { retentionBytes: 1e9, retentionMs: (writes - expired - 0.5) * hourMs })
    commit(replica, rows)
    const log = space.logs.get(origin)!
    expect([log.floor, rowsIn(rows, table.log)]).toEqual([expired + 1, writes - expired])
    expect(rowsIn(rows, table.segment)).toBe(expired < 256 ? 1 : 0)
    const sizes = Array.from({ length: writes }, (_, at) => log.entryOrRemainder(at + 1)).map((row) =>
      row ? sizeOfRow(row) : 0,
    )
    expect(space.history.logBytes).toBe(sizes.reduce((sum, size) => sum + size))
    expect(faults(rows, space)).toEqual([])
  }
})

test('[R7] the start of a segment is pruned only as far as it is durable, and no snapshot transfer needs it', () => {
  const nowMs = 1_800_000_000_000
  const rows = new MapRows()
  const replica = openReplica(rows)
  const space = replica.open('s')
  for (let value = 1; value <= 9; value++) {
    replica.transact(space, { nowMs, agent: 'a', reason: undefined }, (change) =>
      change.run(space.entry('k'), register, register.operations['set'] as TypeOperation, { value }),
    )
    if (value === 5) commit(replica, rows)
  }
  const floorAfterPruning = (): number | undefined => {
    replica.prune(nowMs + 1000, { retentionMs: 0, retentionBytes: 1e9 })
    return space.logs.get(replica.origin)?.floor
  }
  space.history.pins.add(new Map([[replica.origin, 2]]))
  expect(floorAfterPruning()).toBe(3)
  space.history.pins.clear()
  expect(floorAfterPruning()).toBe(6)
})
