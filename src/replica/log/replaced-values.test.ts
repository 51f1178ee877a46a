import { describe, expect, test } from 'vitest'
import { CountedRows, MapRows, commit, openReplica } from '../../../test/support/replica/rows.test-kit.ts'
import { decodeValue } from '../../base/encoding/msgpack.ts'
import { limits } from '../../base/limits.ts'
import type { Value } from '../../base/encoding/value.ts'
import { requireOperation, requireType, typeOf } from '../../crdt/types/all-types.ts'
import { historyItemOf } from '../../node/api/entry-history.ts'
import { changesByEntry, scanLog, type LoggedChange, type LogSelection } from '../../node/api/logged-changes.ts'
import { beginPurge, purgeLog } from '../erasure/purge.ts'
import { purgeKey, purgeType, type Purge } from '../erasure/purge-record.ts'
import { defaultRetentionBytes } from '../pruning/log-pruning.ts'
import type { Replica } from '../replica.ts'
import type { Space } from '../space.ts'

const startMs = 1_800_000_000_000
const everything = { retentionMs: 0, retentionBytes: 0 }

class Site {
  nowMs = startMs
  replica: Replica
  space: Space
  readonly rows: MapRows
  readonly #node: string

  constructor(rows: MapRows = new MapRows(), node: string = 'aaaaaaaaaaaaaaaa') {
    this.rows = rows
    this.#node = node
    this.replica = openReplica(rows, node)
    this.space = this.replica.open('s')
  }

  get options(): { nowMs: number; agent: string; reason: undefined } {
    return { nowMs: ++this.nowMs, agent: 'ada', reason: undefined }
  }

  run(key: string, typeName: string, operation: string, args: Record<string, unknown>): void {
    const type = requireType(typeName)
    this.replica.transact(this.space, this.options, (change) =>
      change.run(this.space.entry(key), type, requireOperation(type, operation), args),
    )
  }

  set(key: string, value: Value): void {
    this.run(key, 'register', 'set', { value })
  }

  delete(key: string): void {
    this.replica.transact(this.space, this.options, (change) => change.delete(this.space.entry(key), typeOf))
  }

  commit(): void {
    commit(this.replica, this.rows)
  }

  prune(): void {
    this.commit()
    this.replica.prune(this.nowMs, everything)
    this.commit()
  }

  restart(): void {
    this.commit()
    this.replica = openReplica(this.rows, this.#node)
    this.space = this.replica.open('s')
  }

  changes(selection: LogSelection = {}): LoggedChange[] {
    return [...scanLog(this.space, selection)].filter((change) => change !== undefined)
  }

  /** The values that the last delta replaced. */
  get replaced(): Value[] {
    return (this.changes().at(-1)?.replaced.values ?? []).map(({ value }) => decodeValue(value))
  }

  receiveFrom(other: Site): void {
    for (const { delta } of other.changes()) {
      const row = other.space.logs.get(delta.origin)?.entry(delta.seq)
      if (row !== undefined) this.replica.receive(this.space, delta, row.body, this.nowMs)
    }
  }

  executePurge(key: string): void {
    this.commit()
    const [purge] = purgeType.read(this.space.entry(purgeKey(key)).cells(purgeType.id)).value.purges
    for (const _step of purgeLog(this.space, purge as Purge)) this.commit()
  }

  holds(text: string): boolean {
    this.commit()
    const all = this.rows.list({ gte: Uint8Array.of(0), lt: Uint8Array.of(0xff) })
    return all.some(([, value]) => Buffer.from(value).includes(text))
  }
}

describe('[R60] a log row has what its delta replaced', () => {
  test.each<[string, string, Record<string, unknown>, Value]>([
    ['register', 'set', { value: 'old' }, 'old'],
    ['record', 'set', { fields: { a: 'old' } }, 'old'],
    ['counter', 'incr', { by: 7 }, [7, 0]],
    ['set', 'add', { values: ['old'] }, true],
    ['flag', 'enable', {}, true],
    ['log', 'append', { values: ['old'] }, 'old'],
    ['list', 'insert', { at: 0, values: ['old'] }, 'old'],
  ])('of a deleted %s whose write was pruned, after a restart', (type, operation, args, old) => {
    const site = new Site()
    site.run('k', type, operation, args)
    site.prune()
    site.delete('k')
    site.restart()
    expect(site.changes()).toMatchObject([{ replaced: { absentBefore: [], absentAfter: ['k'], incomplete: [] } }])
    expect(site.replaced).toContainEqual(old)
  })

  test('with its dot, time and author, on the writer and on a peer, and not in the delta', () => {
    const [a, b] = [new Site(), new Site(new MapRows(), 'bbbbbbbbbbbbbbbb')]
    for (const value of ['old', 'new']) a.set('k', value)
    b.receiveFrom(a)
    const [first, second] = b.changes() as [LoggedChange, LoggedChange]
    const { origin, seq, time, agent } = first.delta
    expect(first.replaced).toEqual({ values: [], absentBefore: ['k'], absentAfter: [], incomplete: [] })
    expect(second.replaced.values).toMatchObject([{ key: 'k', origin, seq, time, agent }])
    expect([a.replaced, b.replaced]).toEqual([['old'], ['old']])
    expect(Buffer.from(a.space.logs.get(origin)?.entry(2)?.body ?? []).includes('old')).toBe(false)
  })

  test('after the redo log is replayed', () => {
    const site = new Site()
    site.set('k', 'old')
    site.prune()
    site.set('k', 'new')
    const record = site.replica.redo.take()?.slice() as Uint8Array
    const recovered = new Site(site.rows)
    recovered.replica.replay(record, site.nowMs)
    expect(recovered.replaced).toEqual(['old'])
  })

  test('until it is pruned', () => {
    const site = new Site()
    for (const value of ['secret', 'new']) site.set('k', value)
    site.prune()
    expect([site.holds('secret'), site.space.history.logBytes]).toEqual([false, 0])
  })

  test('except a value that has expired', () => {
    const site = new Site()
    site.run('k', 'register', 'set', { value: 'secret', ttlMs: 10 })
    site.prune()
    site.nowMs += 10
    site.delete('k')
    expect(site.holds('secret')).toBe(false)
  })

  test('or history says that it is missing, as in a row of 0.8', () => {
    const site = new Site()
    for (const value of ['old', 'new']) site.set('k', value)
    site.delete('k')
    const partials = (changes: readonly LoggedChange[]): unknown =>
      changes.flatMap(changesByEntry).map((change) => historyItemOf(change, site.nowMs).partial)
    const replaced = { values: [], absentBefore: [], absentAfter: [], incomplete: [] }
    expect(partials(site.changes())).toEqual([undefined, undefined, undefined])
    expect(partials(site.changes().map((change) => ({ ...change, replaced })))).toEqual([undefined, true, true])
  })

  test('or says that the values were too large', () => {
    const site = new Site()
    const item = 'x'.repeat(200_000)
    for (let left = limits.replacedBytes; left > 0; left -= item.length)
      site.run('k', 'log', 'append', { values: [item] })
    site.delete('k')
    expect(site.changes().at(-1)?.replaced).toMatchObject({ values: [], incomplete: ['k'] })
  })

  test('or that the disk was nearly full, where a deletion must free space', () => {
    const site = new Site()
    site.set('k', 'old')
    site.replica.room.measured(2 ** 20, 2 ** 34, 0)
    site.delete('k')
    expect(site.changes().at(-1)?.replaced).toMatchObject({ values: [], incomplete: ['k'] })
  })
})

describe('[PU1] a purge erases a pruned value', () => {
  test.each<[string, (site: Site) => void]>([
    ['that is live', () => undefined],
    ['that was overwritten', (site) => site.set('k', 'new')],
    ['that was deleted', (site) => site.delete('k')],
  ])('%s', (_, change) => {
    const site = new Site()
    site.set('k', 'secret')
    site.prune()
    change(site)
    beginPurge(site.replica, site.space, 'k', [], site.options)
    site.executePurge('k')
    expect(site.holds('secret')).toBe(false)
  })

  test('that a concurrent write has replaced, which itself stays', () => {
    const [a, b] = [new Site(), new Site(new MapRows(), 'bbbbbbbbbbbbbbbb')]
    a.set('k', 'secret')
    b.receiveFrom(a)
    for (const value of ['rival', 'later']) b.set('k', value)
    beginPurge(a.replica, a.space, 'k', [], a.options)
    b.receiveFrom(a)
    b.executePurge('k')
    a.receiveFrom(b)
    a.executePurge('k')
    expect([a.holds('secret'), b.holds('secret')]).toEqual([false, false])
    for (const site of [a, b]) expect(site.changes().flatMap(({ replaced }) => replaced.values)).toHaveLength(1)
  })

  test('and spares the other entries of a transaction', () => {
    const site = new Site()
    const register = requireType('register')
    const setBoth = (value: string): unknown =>
      site.replica.transact(site.space, site.options, (change) => {
        for (const key of ['k', 'other'])
          change.run(site.space.entry(key), register, requireOperation(register, 'set'), { value: `${value}-${key}` })
      })
    setBoth('old')
    site.prune()
    setBoth('new')
    beginPurge(site.replica, site.space, 'k', [], site.options)
    site.executePurge('k')
    expect([site.holds('old-k'), site.holds('old-other')]).toEqual([false, true])
    expect(site.changes({ keys: ['other'] })).toMatchObject([{ replaced: { values: [{ key: 'other' }] } }])
  })
})

test('[R61] the log says from when it is complete, also when it is empty and after a restart', () => {
  const site = new Site()
  for (let at = 0; at < 10; at++) site.set('k', at)
  site.commit()
  expect(site.space.history.completeSinceMs).toBe(0)
  site.replica.prune(site.nowMs, { retentionMs: 4, retentionBytes: Infinity })
  site.restart()
  const { completeSinceMs } = site.space.history
  expect([completeSinceMs, site.changes({ sinceMs: completeSinceMs }).length]).toEqual([startMs + 7, 4])
  expect(site.changes({ sinceMs: startMs + 9 })).toHaveLength(2)
  site.prune()
  site.restart()
  expect(site.space.history.completeSinceMs).toBe(startMs + 11)
})

test('[R61] the deltas that a snapshot stands for are a gap', () => {
  const [a, b] = [new Site(), new Site(new MapRows(), 'bbbbbbbbbbbbbbbb')]
  a.set('k', 1)
  b.space.history.raise(a.space.history.positions())
  expect(b.space.history.completeSinceMs).toBe(a.nowMs + 1)
})

test('[R62] the history of a key reads few other rows, after restarts and a pruning within a segment', () => {
  const rows = new CountedRows()
  const site = new Site(rows)
  for (let at = 0; at < 3_000; at++) {
    site.set(at % 100 === 7 ? 'quiet' : `busy/${at}`, at)
    if (at % 700 === 0) site.restart()
  }
  site.commit()
  site.replica.prune(site.nowMs, { retentionMs: 2_850, retentionBytes: Infinity })
  site.restart()
  rows.readBytes = 0
  const written = site
    .changes({ keys: ['quiet'] })
    .map(({ delta }) => decodeValue(delta.writes[0]?.value as Uint8Array))
  expect(written).toEqual(Array.from({ length: 28 }, (_, at) => 207 + 100 * at))
  expect(rows.readBytes).toBeLessThan(site.space.history.logBytes / 20)
})

test('[R7] the default size of a log is 1 GiB, or less on a small disk or among many large logs', () => {
  const [mib, gib] = [2 ** 20, 2 ** 30]
  const repeated = (count: number, sizeBytes: number): number[] => Array.from({ length: count }, () => sizeBytes)
  expect(defaultRetentionBytes([gib, ...repeated(1_000, mib)], 100 * gib)).toBe(gib)
  expect(defaultRetentionBytes(repeated(16, 100 * mib), 1_000 * gib)).toBe(256 * mib)
  expect([defaultRetentionBytes([0], 2 * gib), defaultRetentionBytes([gib], gib)]).toEqual([256 * mib, 256 * mib])
  expect(defaultRetentionBytes([0], 100 * mib)).toBe(64 * mib)
})

test('[R7] a few large deltas above the size cost the log only its oldest ones', () => {
  const site = new Site()
  for (let at = 0; at < 20; at++) site.set('k', String(at % 10).repeat(200_000))
  site.commit()
  site.replica.prune(site.nowMs, { retentionMs: Infinity, retentionBytes: 5_000_000 })
  expect(site.space.history.logBytes).toBeGreaterThan(3_000_000)
})
