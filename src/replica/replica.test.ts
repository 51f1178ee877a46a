import { setFlagsFromString } from 'node:v8'
import { runInNewContext } from 'node:vm'
import { describe, expect, test, vi } from 'vitest'
import { toHex } from '../base/encoding/bytes.ts'
import { limits } from '../base/limits.ts'
import { prng, type Prng } from '../base/prng.ts'
import { sameDot, type Sibling } from '../crdt/cell-model-and-merge.ts'
import { cellKey, type ChangeSet } from '../crdt/change-set.ts'
import { State } from '../../test/support/crdt/state.test-model.ts'
import { decodeDelta } from '../crdt/delta.ts'
import { originId, type Vector } from '../crdt/version-vector.ts'
import { SiblingSummary } from '../crdt/sibling-summary.ts'
import type { Cells, CrdtType } from '../crdt/crdt-type-interface.ts'
import { claim } from '../crdt/types/claim.ts'
import { counter } from '../crdt/types/counter.ts'
import { list } from '../crdt/types/list.ts'
import { log as logType } from '../crdt/types/log.ts'
import { record } from '../crdt/types/record.ts'
import { register } from '../crdt/types/register.ts'
import { set } from '../crdt/types/set.ts'
import { typeOf } from '../crdt/types/all-types.ts'
import { text } from '../crdt/types/text/text.ts'
import { journalKey, journalType } from '../crdt/types/text/text-sidecars.ts'
import type { NodeId } from '../wire/frame-types.ts'
import { KeyWriter, entryKeyOf, spaceNumberOf, spaceRange, table, tableRange } from './rows/row-keys.ts'
import type { Replica } from './replica.ts'
import type { Space } from './space.ts'
import {
  MapRows,
  bodyOf,
  cellsOf,
  commit,
  faults,
  openReplica,
  rowsIn,
  snapshotOf,
} from '../../test/support/replica/rows.test-kit.ts'
import { seeds } from '../../test/support/random-runs.ts'

const nowMs = 1_800_000_000_000

function write(
  replica: Replica,
  space: Space,
  key: string,
  type: CrdtType,
  name: string,
  args: object = {},
  at = nowMs,
) {
  const operation = type.operations[name]
  if (operation === undefined) throw new Error(`no ${name}`)
  return replica.transact(space, { nowMs: at, agent: 'agent-7', reason: undefined }, (change) =>
    change.run(space.entry(key), type, operation, args as Record<string, unknown>),
  )
}

function remove(replica: Replica, space: Space, key: string, at = nowMs) {
  return replica.transact(space, { nowMs: at, agent: 'agent-7', reason: 'test' }, (change) =>
    change.delete(space.entry(key), typeOf),
  )
}

function read(space: Space, key: string, type: CrdtType): unknown {
  return type.read(space.entry(key).cells(type.id)).value
}

/** Sends the deltas that the other replica is missing, in the order in which they were applied. */
function deliver(from: Space, to: Replica, into: Space): number {
  const missing: { localSeq: number; origin: string; seq: number }[] = []
  for (const log of from.logs.values()) {
    for (let seq = (into.vector.get(log.origin) ?? 0) + 1; seq <= log.seq; seq++) {
      const entry = log.entry(seq)
      if (entry !== undefined) missing.push({ localSeq: entry.localSeq, origin: log.origin, seq })
    }
  }
  missing.sort((a, b) => a.localSeq - b.localSeq)
  for (const { origin, seq } of missing) {
    const body = bodyOf(from, origin, seq)
    expect(to.receive(into, { origin: origin as never, seq }, body, nowMs)).toBe('applied')
  }
  return missing.length
}

describe('one replica', () => {
  test('[R1] a write is visible at once, and after a restart', () => {
    const rows = new MapRows()
    const replica = openReplica(rows)
    const space = replica.open('tasks')
    write(replica, space, 't-1', record, 'set', { fields: { status: 'doing', owner: { name: 'agent-7' } } })
    write(replica, space, 'n', counter, 'incr', { by: 5 })
    expect(read(space, 't-1', record)).toEqual({ status: 'doing', owner: { name: 'agent-7' } })
    commit(replica, rows)
    expect(faults(rows, space)).toEqual([])

    const again = openReplica(rows)
    const reopened = again.open('tasks')
    expect(read(reopened, 't-1', record)).toEqual({ status: 'doing', owner: { name: 'agent-7' } })
    expect(read(reopened, 'n', counter)).toBe(5)
    expect([...reopened.tree.root]).toEqual([...space.tree.root])
    expect(reopened.vector).toEqual(space.vector)
  })

  test('[R2] a write that changes nothing uses no dot, no batch and no row', () => {
    const rows = new MapRows()
    const replica = openReplica(rows)
    const space = replica.open('tasks')
    write(replica, space, 't-1', record, 'set', { fields: { status: 'doing' } })
    commit(replica, rows)
    const before = rows.clone()
    expect(write(replica, space, 't-1', record, 'set', { fields: { status: 'doing' } }).dot).toBeUndefined()
    expect(write(replica, space, 'n', counter, 'incr', { by: 0 }).dot).toBeUndefined()
    expect(remove(replica, space, 'nothing').dot).toBeUndefined()
    expect(replica.dirty).toBe(false)
    expect(rows.rows).toEqual(before.rows)
  })

  test('[R3] a transaction is one delta, or nothing when it throws', () => {
    const rows = new MapRows()
    const replica = openReplica(rows)
    const space = replica.open('tasks')
    const options = { nowMs, agent: 'a', reason: 'why' }
    const { dot } = replica.transact(space, options, (change) => {
      change.run(space.entry('a'), counter, counter.operations['incr']!, { by: 1 })
      change.run(space.entry('b'), counter, counter.operations['incr']!, { by: 2 })
      change.run(space.entry('a'), counter, counter.operations['incr']!, { by: 10 })
    })
    expect(dot?.seq).toBe(1)
    expect([read(space, 'a', counter), read(space, 'b', counter)]).toEqual([11, 2])
    const root = [...space.tree.root]
    expect(() =>
      replica.transact(space, options, (change) => {
        change.run(space.entry('a'), counter, counter.operations['incr']!, { by: 1 })
        change.delete(space.entry('b'), typeOf)
        throw new Error('no')
      }),
    ).toThrow('no')
    expect([read(space, 'a', counter), read(space, 'b', counter)]).toEqual([11, 2])
    expect([...space.tree.root]).toEqual(root)
    expect(write(replica, space, 'a', counter, 'incr', { by: 1 }).dot?.seq).toBe(2)
  })

  test('[R4] a transaction inside a transaction is rejected', () => {
    const replica = openReplica(new MapRows())
    const space = replica.open('s')
    expect(() =>
      replica.transact(space, { nowMs, agent: 'a', reason: undefined }, () => {
        write(replica, space, 'x', counter, 'incr', { by: 1 })
      }),
    ).toThrow(expect.objectContaining({ code: 'invalid_argument' }))
  })

  test('[R17] a missing entry rarely costs a read of the store', () => {
    const rows = new MapRows()
    let reads = 0
    const counted = { get: (key: Uint8Array) => (reads++, rows.get(key)) }
    const fill = (replica: Replica): void => {
      const space = replica.open('tasks')
      // Keys far apart, so that hardly any two share a leaf.
      for (let i = 0; i < 100; i++) write(replica, space, `task-${i}`, register, 'set', { value: i })
      commit(replica, rows)
    }
    fill(openReplica(rows, undefined, { rows: counted }))
    expect(reads).toBeLessThan(5)
    const again = openReplica(rows, undefined, { rows: counted })
    const space = again.open('tasks')
    expect(read(space, 'task-99', register)).toBe(99)
    for (const [key, row] of rows.list(spaceRange(table.leaf, space.number))) space.tree.loadLeaf(key, row)
    space.tree.markRowsComplete()
    reads = 0
    for (let i = 0; i < 500; i++) write(again, space, `new-${i}`, register, 'set', { value: i })
    expect(reads).toBeLessThan(10)
    for (let i = 0; i < 500; i++) remove(again, space, `new-${i}`)
    for (let i = 0; i < 100; i++) remove(again, space, `task-${i}`)
    commit(again, rows)
    expect(reads).toBeGreaterThan(100)
    reads = 0
    const empty = openReplica(rows, undefined, { rows: counted })
    fill(empty)
    expect(reads).toBeLessThan(5)
    expect(faults(rows, empty.open('tasks'))).toEqual([])
  })

  test('[R5] a large entry is stored in chunks, and a write rewrites one of them', () => {
    const rows = new MapRows()
    const replica = openReplica(rows)
    const space = replica.open('s')
    const values = Array.from({ length: 5000 }, (_, i) => `element ${i}`)
    write(replica, space, 'big', set, 'add', { values })
    commit(replica, rows)
    const chunks = rowsIn(rows, table.chunk)
    expect(chunks).toBeGreaterThan(20)
    expect(faults(rows, space)).toEqual([])
    const before = rows.clone()
    write(replica, space, 'big', set, 'add', { values: ['element 2500 and a half'] })
    commit(replica, rows)
    const changed = [...rows.rows].filter(
      ([key, value]) => key.charCodeAt(0) === table.chunk && before.rows.get(key) !== value,
    )
    expect(changed.length).toBeLessThanOrEqual(2)
    const again = openReplica(rows)
    const reopened = again.open('s')
    expect((read(reopened, 'big', set) as unknown[]).length).toBe(5001)
    write(again, reopened, 'big', set, 'remove', { values: values.slice(5) })
    commit(again, rows)
    expect(rowsIn(rows, table.chunk)).toBe(0)
    expect((read(reopened, 'big', set) as unknown[]).length).toBe(6)
    expect(faults(rows, reopened)).toEqual([])
  })

  test('[R6] deleting everything and pruning leaves no entry, chunk, leaf, log or segment row', () => {
    const rows = new MapRows()
    const replica = openReplica(rows)
    const space = replica.open('s')
    for (let i = 0; i < 1000; i++) write(replica, space, `k-${i}`, register, 'set', { value: i })
    write(replica, space, 'big', set, 'add', { values: Array.from({ length: 2000 }, (_, i) => i) })
    commit(replica, rows)
    for (let i = 0; i < 1000; i++) remove(replica, space, `k-${i}`)
    remove(replica, space, 'big')
    commit(replica, rows)
    while (replica.prune(nowMs + 1e9, { retentionMs: 0, retentionBytes: 1e12 }).more) commit(replica, rows)
    commit(replica, rows)
    for (const each of [table.entry, table.chunk, table.leaf, table.log, table.segment, table.expiry]) {
      expect(rowsIn(rows, each)).toBe(0)
    }
    expect(faults(rows, space)).toEqual([])
    write(replica, space, 'k-1', register, 'set', { value: 'again' })
    commit(replica, rows)
    expect(faults(rows, space)).toEqual([])
  })

  test('[R7] pruning keeps young deltas, unstable ones, and those within the size limit', () => {
    const rows = new MapRows()
    const replica = openReplica(rows)
    const space = replica.open('s')
    for (let i = 0; i < 1024; i++) write(replica, space, 'k', register, 'set', { value: i }, nowMs + i)
    const log = space.logs.get(replica.origin)!
    expect(replica.prune(nowMs + 1e9, { retentionMs: 0, retentionBytes: 0 }).more).toBe(false)
    expect(log.floor).toBe(1)
    commit(replica, rows)
    replica.prune(nowMs + 1024, { retentionMs: 512, retentionBytes: 1e9 })
    expect(log.floor).toBe(514)
    commit(replica, rows)
    const again = openReplica(rows)
    const reloaded = again.open('s')
    expect(reloaded.logs.get(replica.origin)!.floor).toBe(514)
    again.prune(nowMs + 1024, { retentionMs: 1e9, retentionBytes: 20_000 })
    expect(reloaded.logs.get(replica.origin)!.floor).toBe(769)
    commit(again, rows)
    expect(faults(rows, reloaded)).toEqual([])
  })

  test('[R7] pruning checks only logs that are due, and usually asks one lagging member about each', () => {
    const rows = new MapRows()
    const replica = openReplica(rows)
    const space = replica.open('s')
    const dead: [NodeId, Vector][] = []
    for (let i = 0; i < 100; i++) {
      const id = i.toString(16).padStart(16, '0')
      replica.renew(id)
      write(replica, space, `k-${i}`, register, 'set', { value: i }, nowMs + i)
      dead.push([id as NodeId, new Map(space.vector)])
    }
    commit(replica, rows)
    replica.frontier.roster = dead.map(([node]) => node)
    for (const [node, vector] of dead) replica.frontier.note(space.id, node, vector)
    const asked = vi.spyOn(replica.frontier, 'storedBy')
    replica.prune(nowMs + 100, { retentionMs: 1000, retentionBytes: 1e9 })
    expect(asked).not.toHaveBeenCalled()
    replica.prune(nowMs + 1000, { retentionMs: 0, retentionBytes: 1e9 })
    expect(Array.from(space.logs.values(), ({ floor }) => floor)).toEqual([2, ...Array.from({ length: 99 }, () => 1)])
    expect(asked.mock.calls.length).toBeLessThan(300)
  })

  test('[R7] a log that must stay above its size limit is not examined at every commit', () => {
    const rows = new MapRows()
    const replica = openReplica(rows, undefined, {
      retention: { retentionMs: 1e12, retentionBytes: 10_000, maxBytes: 1e9 },
    })
    const space = replica.open('s')
    replica.frontier.roster = ['0'.repeat(16) as NodeId]
    const checks: number[] = []
    for (let i = 0; i < 1000; i++) {
      write(replica, space, 'k', register, 'set', { value: i })
      commit(replica, rows)
      if (!replica.overfull) continue
      checks.push(i)
      replica.prune(nowMs)
    }
    expect([space.history.logBytes > 20_000, space.logs.get(replica.origin)?.floor]).toEqual([true, 1])
    expect(checks.length).toBeLessThan(500)
    expect(checks.length).toBeGreaterThan(50)
  })

  test('[FL21] a log stays within its hard limit, even if no peer has its deltas and a snapshot transfer pins it', () => {
    const rows = new MapRows()
    const replica = openReplica(rows, undefined, { retention: { retentionMs: 1e12, retentionBytes: 10_000 } })
    const space = replica.open('s')
    replica.frontier.roster = ['0'.repeat(16) as NodeId]
    space.history.pins.add(new Map())
    for (let i = 0; i < 2000; i++) write(replica, space, 'k', register, 'set', { value: i })
    // Deltas that are not stored yet must stay.
    expect(replica.prune(nowMs).aboveFrontier).toBe(0)
    commit(replica, rows)
    replica.prune(nowMs)
    expect(space.history.logBytes).toBeLessThanOrEqual(40_000)
    expect(space.history.logBytes).toBeGreaterThan(20_000)
  })

  test('[R8] an expiry deletes exactly the expired dot, once', () => {
    const rows = new MapRows()
    const replica = openReplica(rows)
    const space = replica.open('s')
    const operation = register.operations['set']!
    const put = (key: string, value: unknown, ttlMs: number) =>
      replica.transact(space, { nowMs, agent: 'a', reason: undefined }, (change) =>
        change.run(space.entry(key), register, operation, { value }, ttlMs),
      )
    put('short', 1, 1000)
    put('renewed', 1, 1000)
    put('renewed', 2, 9000)
    expect(space.expiries.nextMs).toBe(nowMs + 1000)
    commit(replica, rows)
    expect(rowsIn(rows, table.expiry)).toBe(2)
    const [dot] = space.entry('short').at(`\x01\xc0`)
    const due = [{ key: 'short', name: '\x01\xc0', dot: dot! }]
    expect(replica.expire(space, due, nowMs + 1001)).toBeGreaterThan(0)
    expect(replica.expire(space, due, nowMs + 1001)).toBe(0)
    commit(replica, rows)
    expect(read(space, 'short', register)).toBeUndefined()
    expect(read(space, 'renewed', register)).toBe(2)
    expect(rowsIn(rows, table.expiry)).toBe(1)
    expect(faults(rows, space)).toEqual([])
  })

  test('[R8] a concurrent value stays when its sibling expires', () => {
    const [a, b] = [new MapRows(), new MapRows()]
    const [one, two] = [openReplica(a, 'aaaaaaaaaaaaaaaa'), openReplica(b, 'bbbbbbbbbbbbbbbb')]
    const [x, y] = [one.open('s'), two.open('s')]
    one.transact(x, { nowMs, agent: 'a', reason: undefined }, (change) =>
      change.run(x.entry('k'), register, register.operations['set']!, { value: 'short' }, 10),
    )
    write(two, y, 'other', register, 'set', { value: 1 })
    write(two, y, 'k', register, 'set', { value: 'stays' })
    deliver(y, one, x)
    const dot = x
      .entry('k')
      .at('\x01\xc0')
      .find(({ expires }) => expires !== 0)!
    one.expire(x, [{ key: 'k', name: '\x01\xc0', dot }], nowMs + 11)
    expect(x.entry('k').at('\x01\xc0')).toHaveLength(1)
    expect(read(x, 'k', register)).toBe('stays')
  })

  test('[R9] a deleted space that is opened again is empty and has a new generation', () => {
    const rows = new MapRows()
    const replica = openReplica(rows)
    const space = replica.open('s')
    write(replica, space, 'k', register, 'set', { value: 1 })
    commit(replica, rows)
    replica.deleteSpace('s')
    commit(replica, rows)
    expect(() => write(replica, space, 'k', register, 'set', { value: 2 })).toThrow(
      expect.objectContaining({ code: 'space_deleted' }),
    )
    const again = openReplica(rows)
    expect(again.find('s')).toBeUndefined()
    const second = again.open('s')
    expect(second.generation).toBe(2)
    expect(read(second, 'k', register)).toBeUndefined()
  })

  test('[R9] rows of tens of thousands of spaces do not mix', () => {
    const rows = new MapRows()
    const before = openReplica(rows)
    before.open('gone')
    before.deleteSpace('gone')
    commit(before, rows)
    // As if so many more spaces had been deleted.
    const [grave] = rows.list(spaceRange(table.space, 0)).map(([, row]) => row)
    rows.put(new KeyWriter().start(table.space).short(32_760).bytes.slice(), grave as Uint8Array)
    const replica = openReplica(rows)
    const names = Array.from({ length: 20 }, (_, i) => `job ${i}`)
    for (const name of names) write(replica, replica.open(name), 'k', register, 'set', { value: name })
    commit(replica, rows)
    replica.deleteSpace('job 7')
    commit(replica, rows)
    const again = openReplica(rows)
    expect(again.spaces.map(({ name }) => name)).toEqual(names.filter((name) => name !== 'job 7'))
    const numbers = again.spaces.map(({ number }) => number)
    expect(numbers).toEqual(numbers.toSorted((a, b) => a - b))
    for (const space of again.spaces) {
      expect(read(space, 'k', register)).toBe(space.name)
      const found = rows.list(spaceRange(table.entry, space.number))
      expect(found.map(([key]) => [spaceNumberOf(key).value, entryKeyOf(key)])).toEqual([[space.number, 'k']])
    }
  })
})

test('[R19] a space with very many origins accepts no new one; the existing ones can still write', () => {
  const [here, elsewhere] = [openReplica(new MapRows()), openReplica(new MapRows(), 'bbbbbbbbbbbbbbbb')]
  const [space, other] = [here.open('s'), elsewhere.open('s')]
  write(here, space, 'k', register, 'set', { value: 1 })
  write(elsewhere, other, 'k', register, 'set', { value: 2 })
  const fill = (upTo: number): void => {
    while (space.vector.size < upTo)
      space.vector.set(originId(`f${space.vector.size.toString(16).padStart(31, '0')}`), 1)
  }
  fill(limits.spaceOrigins)
  write(here, space, 'k', register, 'set', { value: 3 })
  here.renew('eeeeeeeeeeeeeeee')
  expect(() => write(here, space, 'k', register, 'set', { value: 4 })).toThrow(
    expect.objectContaining({ code: 'too_many_origins' }),
  )
  expect(read(space, 'k', register)).toBe(3)
  // New origins of peers are still accepted, as long as a frame can name them.
  const { origin } = elsewhere
  fill(limits.frameOrigins)
  const receive = (): string => here.receive(space, { origin, seq: 1 }, bodyOf(other, origin, 1), nowMs)
  expect(receive()).toBe('full')
  space.vector.delete(originId(`f${'10'.padStart(31, '0')}`))
  expect(receive()).toBe('applied')
})

describe('a received delta', () => {
  test('[R12] changes nothing if it is out of order, repeated, truncated or under another dot', () => {
    const [one, two] = [openReplica(new MapRows(), 'aaaaaaaaaaaaaaaa'), openReplica(new MapRows(), 'bbbbbbbbbbbbbbbb')]
    const [x, y] = [one.open('s'), two.open('s')]
    for (let i = 0; i < 3; i++) write(one, x, 'k', register, 'set', { value: i })
    const { origin } = one
    const receive = (seq: number, body: Uint8Array): string => two.receive(y, { origin, seq }, body, nowMs)
    expect(receive(1, bodyOf(x, origin, 1))).toBe('applied')
    expect(receive(1, bodyOf(x, origin, 1))).toBe('known')
    expect(receive(1, bodyOf(x, origin, 2))).toBe('forked')
    expect(receive(2, bodyOf(x, origin, 3))).toBe('forked')
    for (const body of [bodyOf(x, origin, 2).subarray(0, 20), new Uint8Array(0)]) {
      expect(() => receive(2, body)).toThrow(expect.objectContaining({ code: 'malformed' }))
    }
    expect(read(y, 'k', register)).toBe(0)
    expect(y.vector.get(origin)).toBe(1)
    expect(receive(2, bodyOf(x, origin, 2))).toBe('applied')
  })
})

describe('missing rows', () => {
  test('[R11] of leaves stop no write and leave the root right, and those of names are reported as corruption', () => {
    const rows = new MapRows()
    const replica = openReplica(rows)
    const space = replica.open('s')
    for (let i = 0; i < 20; i++) write(replica, space, `k${i}`, register, 'set', { value: i })
    commit(replica, rows)
    for (const [key] of rows.list(tableRange(table.leaf))) rows.del(key)
    const again = openReplica(rows)
    const reopened = again.open('s')
    const corrupt: unknown = expect.objectContaining({ code: 'store_corrupt' })
    write(again, reopened, 'k1', register, 'set', { value: 'new' })
    commit(again, rows)
    expect([read(reopened, 'k1', register), reopened.tree.root[4]]).toEqual(['new', 20])
    expect(read(reopened, 'k2', register)).toBe(2)
    for (const [key] of rows.list(tableRange(table.agent))) rows.del(key)
    expect(() => read(openReplica(rows).open('s'), 'k3', register)).toThrow(corrupt)
  })
})

describe('bugs that other stores shipped', () => {
  test('[C4.2] dot reuse after crash, restore or clone (Riak, Automerge): each open writes as a new origin', () => {
    const rows = new MapRows()
    const first = openReplica(rows)
    write(first, first.open('s'), 'k', register, 'set', { value: 1 })
    commit(first, rows)
    const backup = rows.clone()
    write(first, first.open('s'), 'k', register, 'set', { value: 2 })
    commit(first, rows)
    const restored = openReplica(backup)
    const cloned = openReplica(rows.clone())
    const dots = [restored, cloned].map(
      (replica) => write(replica, replica.open('s'), 'k', register, 'set', { value: 3 }).dot,
    )
    expect(new Set([...dots.map((dot) => dot?.origin), first.origin]).size).toBe(3)
    expect(dots.map((dot) => dot?.seq)).toEqual([1, 1])
  })

  test('[C4.3] a restart swallows new increments by max-merge (a TypeScript store): they add up', () => {
    const rows = new MapRows()
    let expected = 0
    for (let round = 1; round <= 5; round++) {
      const replica = openReplica(rows)
      const space = replica.open('s')
      write(replica, space, 'n', counter, 'incr', { by: round })
      expected += round
      expect(read(space, 'n', counter)).toBe(expected)
      commit(replica, rows)
    }
  })

  test('[C4.8] the watermark leaps past rows that were not written (claude-mem): stored counts what the disk has', () => {
    const rows = new MapRows()
    const replica = openReplica(rows)
    const space = replica.open('s')
    write(replica, space, 'a', register, 'set', { value: 1 })
    expect(space.logs.get(replica.origin)?.storedSeq).toBe(0)
    const batch = replica.takeBatch(rows)
    write(replica, space, 'b', register, 'set', { value: 2 })
    expect(space.logs.get(replica.origin)?.storedSeq).toBe(0)
    replica.stored(batch)
    expect(space.logs.get(replica.origin)?.storedSeq).toBe(1)
    // It is in the log, but on no disk yet.
    expect(space.history.log(replica.origin).entry(2)).toBeDefined()
    commit(replica, rows)
    expect(space.logs.get(replica.origin)?.storedSeq).toBe(2)
  })

  test('[C4.10] tombstones for ever (Akka, go-ds-crdt): 10,000 adds and removes leave nothing', () => {
    const rows = new MapRows()
    const replica = openReplica(rows)
    const space = replica.open('s')
    for (let i = 0; i < 10_000; i++) {
      write(replica, space, 'k', set, i % 2 === 0 ? 'add' : 'remove', { values: ['x'] })
      if (i % 1000 === 999) commit(replica, rows)
    }
    expect(space.tree.root).toEqual(new Uint32Array(5))
    expect(rowsIn(rows, table.entry)).toBe(0)
  })

  test('[C4.11] the clock goes back over a restart (hybrid clocks): times of one node grow', () => {
    const rows = new MapRows()
    const first = openReplica(rows)
    const space = first.open('s')
    write(first, space, 'k', register, 'set', { value: 1 }, nowMs + 60_000)
    commit(first, rows)
    const second = openReplica(rows)
    const reopened = second.open('s')
    write(second, reopened, 'k', register, 'set', { value: 2 }, nowMs)
    const [now] = reopened.entry('k').at('\x01\xc0')
    expect(now!.time).toBeGreaterThan((nowMs + 60_000) * 2048)
  })

  test('[C4.12] one clock a day ahead wins every write (cachapa/crdt): a write that saw it wins over it, and none is rejected', () => {
    const [a, b] = [new MapRows(), new MapRows()]
    const ahead = openReplica(a, 'aaaaaaaaaaaaaaaa')
    const sane = openReplica(b, 'bbbbbbbbbbbbbbbb')
    const [there, here] = [ahead.open('s'), sane.open('s')]
    write(ahead, there, 'k', register, 'set', { value: 'future' }, nowMs + 86_400_000)
    deliver(there, sane, here)
    write(sane, here, 'k', register, 'set', { value: 'now' })
    expect(read(here, 'k', register)).toBe('now')
    expect(sane.clock.last).toBeLessThanOrEqual((nowMs + 60_001) * 2048)
    deliver(here, ahead, there)
    expect(read(there, 'k', register)).toBe('now')
  })

  test('[C4.13] same data, other root after a concurrent merge (calimero): the root is the sum of the cells', () => {
    const [a, b] = [new MapRows(), new MapRows()]
    const [one, two] = [openReplica(a, 'aaaaaaaaaaaaaaaa'), openReplica(b, 'bbbbbbbbbbbbbbbb')]
    const [x, y] = [one.open('s'), two.open('s')]
    write(one, x, 'k', register, 'set', { value: 1 })
    write(two, y, 'k', register, 'set', { value: 2 })
    deliver(x, two, y)
    deliver(y, one, x)
    commit(one, a)
    commit(two, b)
    expect([...x.tree.root]).toEqual([...y.tree.root])
    expect([...faults(a, x), ...faults(b, y)]).toEqual([])
    expect(x.tree.root[4]).toBe(2)
  })

  test('[C4.15] two local writes share a dot across an await: stamping and applying are one synchronous step', () => {
    const replica = openReplica(new MapRows())
    const space = replica.open('s')
    const dots = Array.from(
      { length: 100 },
      (_, i) => write(replica, space, `k${i}`, register, 'set', { value: i }).dot?.seq,
    )
    expect(dots).toEqual(Array.from({ length: 100 }, (_, i) => i + 1))
  })

  test('[C4.18] the vector grows with every restart (Yjs, actor-ts): an open that writes nothing adds no origin', () => {
    const rows = new MapRows()
    for (let i = 0; i < 10; i++) {
      const replica = openReplica(rows)
      replica.open('s')
      commit(replica, rows)
      expect(replica.open('s').vector.size).toBe(0)
    }
    expect(rowsIn(rows, table.origin)).toBe(0)
  })

  test("[C4.24] expiry by each node's clock makes replicas differ: an expired value stays until a delta deletes it", () => {
    const [a, b] = [new MapRows(), new MapRows()]
    const [one, two] = [openReplica(a, 'aaaaaaaaaaaaaaaa'), openReplica(b, 'bbbbbbbbbbbbbbbb')]
    const [x, y] = [one.open('s'), two.open('s')]
    one.transact(x, { nowMs, agent: 'a', reason: undefined }, (change) =>
      change.run(x.entry('k'), register, register.operations['set']!, { value: 1 }, 10),
    )
    deliver(x, two, y)
    write(two, y, 'other', register, 'set', { value: 1 }, nowMs + 1e6)
    expect(read(y, 'k', register)).toBe(1)
    const [dot] = x.entry('k').at('\x01\xc0')
    one.expire(x, [{ key: 'k', name: '\x01\xc0', dot: dot! }], nowMs + 11)
    deliver(x, two, y)
    expect(read(y, 'k', register)).toBeUndefined()
  })
})

test('listing unstored entries does not search the whole cache', () => {
  const rows = new MapRows()
  const replica = openReplica(rows, undefined, { cacheBytes: 1e9 })
  const space = replica.open('tasks')
  const began = process.cpuUsage()
  for (let i = 0; i < 20_000; i++) write(replica, space, `t-${i}`, register, 'set', { value: i })
  const writing = process.cpuUsage(began)
  commit(replica, rows)
  expect(space.entries.unstored('')).toEqual([])
  for (const key of ['b', 'a']) write(replica, space, key, register, 'set', { value: 1 })
  const underWay = replica.takeBatch(rows)
  for (const key of ['c', 'a', 't-1']) write(replica, space, key, register, 'set', { value: 2 })
  expect(space.entries.unstored('')).toEqual(['a', 'b', 'c', 't-1'])
  expect(space.entries.unstored('t-')).toEqual(['t-1'])
  const asked = process.cpuUsage()
  for (let i = 0; i < 500; i++) space.entries.unstored('')
  expect(process.cpuUsage(asked).user).toBeLessThan(writing.user)
  replica.stored(underWay)
  expect(space.entries.unstored('')).toEqual(['a', 'c', 't-1'])
})

test('a document that was built to read a small entry counts in the cache', () => {
  const replica = openReplica(new MapRows())
  const space = replica.open('s')
  write(replica, space, 't', text, 'insert', { at: 0, text: 'hello' })
  write(replica, space, 'n', counter, 'incr', { by: 1 })
  const [document, plain] = [space.entry('t'), space.entry('n')]
  read(space, 't', text)
  read(space, 'n', counter)
  expect(document.weighed).toBeGreaterThan(10 * plain.weighed)
})

test('an append to a long log of bounded length reads only its two ends', () => {
  const rows = new MapRows()
  const first = openReplica(rows)
  const values = Array.from({ length: 3000 }, (_, at) => at)
  write(first, first.open('s'), 'k', logType, 'append', { values })
  commit(first, rows)

  const replica = openReplica(rows)
  const space = replica.open('s')
  const asked = vi.spyOn(rows, 'get')
  for (let i = 3000; i < 3010; i++)
    write(replica, space, 'k', logType, 'append', { values: [i], keep: 3002 }, nowMs + i)
  expect(asked.mock.calls.length).toBeLessThan(8)
  expect(read(space, 'k', logType)).toEqual([...values.slice(8), ...Array.from({ length: 10 }, (_, at) => 3000 + at)])
})

test('a large entry stays in the cache, and its reader follows many writes at once', () => {
  const rows = new MapRows()
  const first = openReplica(rows)
  const items = (many: number): object => ({ at: 0, values: Array.from({ length: many }, (_, at) => at) })
  write(first, first.open('s'), 'large', list, 'insert', items(5000))
  for (let i = 0; i < 100; i++)
    write(first, first.open('s'), `small-${i}`, register, 'set', { value: 'x'.repeat(1000) })
  commit(first, rows)

  // Half of the weight of the list.
  const replica = openReplica(rows, undefined, { cacheBytes: 1_000_000 })
  const space = replica.open('s')
  read(space, 'large', list)
  const large = space.entry('large')
  for (let i = 0; i < 100; i++) {
    read(replica.read(space), `small-${i}`, register)
    if (i % 10 === 0) expect(read(replica.read(space), 'large', list)).toHaveLength(5000)
  }
  expect(space.entry('large')).toBe(large)
  const { version } = large
  write(replica, space, 'large', list, 'insert', items(400))
  expect(large.changedSince(version)).toHaveLength(800)
})

test('the end of a long log is read alone, unless a wrong clock wrote to its beginning', () => {
  const rows = new MapRows()
  const before = openReplica(rows)
  const space = before.open('s')
  // Its path sorts after all later ones.
  write(before, space, 'old', logType, 'append', { values: ['first'] }, 1000)
  for (const key of ['old', 'k']) {
    for (let at = 0; at < 500; at++) write(before, space, key, logType, 'append', { values: [at, `${at}`] }, nowMs + at)
  }
  commit(before, rows)
  const again = openReplica(rows).open('s')
  const cells = again.entry('k').cells(logType.id)
  const get = vi.spyOn(rows, 'get')
  expect(logType.newest?.(cells, 3)).toEqual(['498', 499, '499'])
  expect(get.mock.calls.length).toBeLessThan(3)
  expect(logType.newest?.(again.entry('old').cells(logType.id), 2)).toEqual([499, '499'])
})

test('the newest value of a large entry is found without reading all of it, after any changes', () => {
  const random = prng(1)
  const rows = new MapRows()
  const replica = openReplica(rows)
  const other = openReplica(new MapRows(), 'bbbbbbbbbbbbbbbb')
  const [space, there] = [replica.open('s'), other.open('s')]
  for (let step = 0; step < 400; step++) {
    const isOther = random.chance(0.3)
    const values = Array.from({ length: random.below(20) }, () => 'x'.repeat(100) + random.below(300))
    const name = random.chance(step < 300 ? 0.7 : 0.2) ? 'add' : 'remove'
    write(isOther ? other : replica, isOther ? there : space, 'k', set, name, { values }, nowMs + random.below(9))
    if (random.chance(0.1)) deliver(there, replica, space)
    if (random.chance(0.1)) deliver(space, other, there)
    if (random.chance(0.1)) commit(replica, rows)
    const cells = space.entry('k').cells(set.id)
    const found = cells.latest?.()
    const all = new SiblingSummary()
    for (const [path, siblings] of cells.all()) all.addCell(cellKey(set.id, path), siblings)
    if (step > 50 && step < 300) expect(found).toBeDefined()
    if (found === undefined) continue
    expect(found.heads).toEqual(all.heads)
    expect(found.digest).toBe(all.digest)
    expect(sameDot(found.last as Sibling, all.last as Sibling)).toBe(true)
  }
})

/** Random histories of three replicas with tiny caches, restarts and commits, compared with the plain State. */
function story(seed: number): void {
  const random = prng(seed)
  const names = ['aaaaaaaaaaaaaaaa', 'bbbbbbbbbbbbbbbb', 'cccccccccccccccc']
  const sides = names.map((node) => {
    const rows = new MapRows()
    const replica = openReplica(rows, node, { cacheBytes: 3000 })
    return { node, rows, replica, space: replica.open('s'), oracle: new State() }
  })
  let time = nowMs
  for (let step = 0; step < 120; step++) {
    const side = random.pick(sides)
    time += random.below(5)
    const dice = random.below(20)
    if (dice === 0) commit(side.replica, side.rows)
    else if (dice === 1) {
      commit(side.replica, side.rows)
      side.replica = openReplica(side.rows, side.node, { cacheBytes: 3000 })
      side.space = side.replica.open('s')
    } else if (dice <= 4) {
      const other = random.pick(sides)
      if (other !== side) deliver(other.space, side.replica, side.space)
    } else randomWrite(random, side.replica, side.space, time)
  }
  for (let round = 0; round < 3; round++) {
    for (const from of sides) for (const to of sides) if (from !== to) deliver(from.space, to.replica, to.space)
  }
  const snapshots = sides.map(({ rows, replica, space }) => {
    commit(replica, rows)
    expect(faults(rows, space)).toEqual([])
    return toHex(snapshotOf(rows, space))
  })
  expect(new Set(snapshots).size).toBe(1)
  // The definition: the same deltas applied to the plain State, in the order of one replica.
  const [{ space, rows }] = sides as [(typeof sides)[0]]
  const oracle = new State()
  const all = [...space.logs.values()].flatMap((log) =>
    Array.from({ length: log.seq }, (_, i) => ({ origin: log.origin, seq: i + 1, ...log.entry(i + 1)! })),
  )
  for (const { origin, seq, body } of all.sort((a, b) => a.localSeq - b.localSeq))
    oracle.apply(decodeDelta(origin, seq, body))
  expect(toHex(oracle.encode())).toBe(snapshots[0])
  expect(cellsOf(rows, space).length).toBe([...oracle.cells()].length)
}

function randomWrite(random: Prng, replica: Replica, space: Space, at: number): void {
  const kind = random.below(7)
  const key = `k${kind}-${random.below(3)}`
  try {
    if (kind === 0) write(replica, space, key, register, 'set', { value: random.below(5) }, at)
    else if (kind === 1) {
      const fields = { [`f${random.below(3)}`]: random.chance(0.3) ? { deep: random.below(4) } : random.below(4) }
      write(replica, space, key, record, 'set', { fields }, at)
    } else if (kind === 2) write(replica, space, key, counter, 'incr', { by: random.below(9) - 4 }, at)
    else if (kind === 3) {
      const values = Array.from({ length: random.below(40) }, () => 'x'.repeat(random.below(200)) + random.below(300))
      write(replica, space, key, set, random.chance(0.6) ? 'add' : 'remove', { values }, at)
    } else if (kind === 4) write(replica, space, key, logType, 'append', { values: [random.below(9)] }, at)
    else if (kind === 5) write(replica, space, key, claim, 'acquire', { ttlMs: 5 }, at)
    else remove(replica, space, `k${random.below(6)}-${random.below(3)}`, at)
  } catch (error) {
    if ((error as { code?: string }).code !== 'claim_held') throw error
  }
}

describe('a list that follows its cells', () => {
  /** Random edits of one list, singly and by the hundred, with removals of everything. It is reopened at the end. */
  function edit(seed: number): void {
    const random = prng(seed)
    const rows = new MapRows()
    const replica = openReplica(rows)
    const space = replica.open('s')
    for (let step = 0; step < 150; step++) {
      const { length } = read(space, 'k', list) as readonly unknown[]
      const dice = random.below(40)
      if (dice === 0) remove(replica, space, 'k')
      else if (dice === 1) commit(replica, rows)
      else if (dice === 2)
        write(replica, space, 'k', list, 'insert', { at: 0, values: Array.from({ length: 90 }, () => step) })
      else if (dice < 10 && length > 0)
        write(replica, space, 'k', list, 'remove', { at: random.below(length), count: 1 })
      else if (dice < 20 && length > 0) {
        write(replica, space, 'k', list, 'move', { from: random.below(length), to: random.below(length) })
      } else write(replica, space, 'k', list, 'insert', { at: random.below(length + 1), values: [step] })
    }
    commit(replica, rows)
    const followed = read(space, 'k', list)
    expect(followed).toEqual(read(openReplica(rows).open('s'), 'k', list))
  }

  test('reads like one that was rebuilt from scratch', () => {
    for (const seed of seeds(12, 60)) edit(seed)
  })

  /** Transactions of many steps, read from inside and outside meanwhile. Some are abandoned, and some undo their own steps. */
  function transact(seed: number, type: CrdtType, insert: (at: number) => object, removal: string): void {
    const random = prng(seed)
    const replica = openReplica(new MapRows())
    const space = replica.open('s')
    const entry = space.entry('k')
    const anew = (cells: Cells): unknown => {
      const { memo } = cells
      const kept = memo.value
      memo.value = undefined
      const { value } = type.read(cells)
      memo.value = kept
      return value
    }
    for (let round = 0; round < 40; round++) {
      const isGivenUp = random.chance(0.2)
      const work = (change: ChangeSet): void => {
        for (let left = random.below(8); left > 0; left--) {
          const dice = random.below(20)
          const { length } = type.read(change.cells(entry, type)).value as string
          if (dice === 0) change.delete(entry, typeOf)
          else if (dice === 1) expect(type.read(entry.cells(type.id)).value).toEqual(anew(entry.cells(type.id)))
          else if (dice < 10 && length > 0) {
            change.run(entry, type, type.operations[removal]!, { at: random.below(length), count: 1 })
          } else change.run(entry, type, type.operations['insert']!, insert(random.below(length + 1)) as never)
          if (random.chance(0.5)) {
            const cells = change.cells(entry, type)
            expect(type.read(cells).value).toEqual(anew(cells))
          }
        }
        if (isGivenUp) throw new Error('given up')
      }
      try {
        replica.transact(space, { nowMs, agent: 'agent-7', reason: undefined }, work)
      } catch (error) {
        if ((error as Error).message !== 'given up') throw error
      }
      if (random.chance(0.5)) expect(read(space, 'k', type)).toEqual(anew(entry.cells(type.id)))
    }
  }

  test('reads all cells of a large list once, and then only the changed ones', () => {
    const replica = openReplica(new MapRows())
    const space = replica.open('s')
    const values = Array.from({ length: 1000 }, (_, n) => n)
    write(replica, space, 'k', list, 'insert', { at: 0, values })
    const all = vi.spyOn(space.entry('k'), 'cellsFrom')
    for (let at = 0; at < 500; at++) write(replica, space, 'k', list, 'insert', { at, values: [at] })
    replica.transact(space, { nowMs, agent: 'agent-7', reason: undefined }, (change) => {
      for (let at = 0; at < 50; at++)
        change.run(space.entry('k'), list, list.operations['insert']!, { at, values: [at] })
    })
    expect(read(space, 'k', list)).toHaveLength(1550)
    expect(all).toHaveBeenCalledTimes(1)
  })

  function heldBytes(): number {
    setFlagsFromString('--expose-gc')
    const collect = runInNewContext('gc') as () => void
    // Garbage of earlier tests may take more than one pass.
    for (let passes = 3; passes > 0; passes--) collect()
    const { heapUsed, arrayBuffers } = process.memoryUsage()
    return heapUsed + arrayBuffers
  }

  test('takes no more memory than the cache counts for it', () => {
    const rows = new MapRows()
    const replica = openReplica(rows, undefined, { cacheBytes: 1e8 })
    const space = replica.open('s')
    for (let at = 0; at < 3000; at++) write(replica, space, 'k', list, 'insert', { at, values: [`value ${at}`] })
    commit(replica, rows)
    const { weighed } = space.entry('k')
    const before = heldBytes()
    space.entry('k').cells(list.id).memo.value = undefined
    expect(before - heldBytes()).toBeLessThan(2 * weighed)
  })

  test(
    'of a text or its journal takes no more than the cache counts, if other writes come between the edits',
    { tags: 'nightly' },
    () => {
      const rows = new MapRows()
      const replica = openReplica(rows, undefined, { cacheBytes: 1e8 })
      const space = replica.open('s')
      // The reading of the heap varies by about 250 KB, which must be small against the text's weight.
      for (let at = 0; at < 6000; at++) {
        write(replica, space, 'k', text, 'insert', { at: 0, text: `line ${at}\n` })
        write(replica, space, 'other', register, 'set', { value: 'x'.repeat(10_000) })
      }
      commit(replica, rows)
      for (const [key, { id }] of [
        ['k', text],
        [journalKey('k'), journalType],
      ] as const) {
        const { weighed } = space.entry(key)
        const before = heldBytes()
        space.entry(key).cells(id).memo.value = undefined
        expect(before - heldBytes()).toBeLessThan(2 * weighed)
      }
    },
  )

  test('reads the same within transactions and after them', () => {
    for (const seed of seeds(5, 25)) {
      transact(seed, list, (at) => ({ at, values: [at] }), 'remove')
      transact(seed, text, (at) => ({ at, text: String(at % 10) }), 'delete')
    }
  })
})

test('a deleted entry that stays in the cache keeps no shared buffer in memory', () => {
  const rows = new MapRows()
  const replica = openReplica(rows)
  const space = replica.open('s')
  write(replica, space, 'k', register, 'set', { value: 1 })
  remove(replica, space, 'k')
  commit(replica, rows)
  expect(space.entry('k').bytes.buffer.byteLength).toBe(0)
})

describe('random histories', () => {
  test('[R10] equal version vectors give equal bytes, equal to the reference model', () => {
    for (const seed of seeds(50, 400)) {
      try {
        story(seed)
      } catch (error) {
        throw new Error(`seed ${seed}`, { cause: error })
      }
    }
  })
})
