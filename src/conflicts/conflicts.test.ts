import { describe, expect, test } from 'vitest'
import { claim, type ClaimState } from '../crdt/types/claim.ts'
import { counter } from '../crdt/types/counter.ts'
import { record } from '../crdt/types/record.ts'
import { register } from '../crdt/types/register.ts'
import { limits } from '../base/limits.ts'
import { encodeValue } from '../base/encoding/encode-value.ts'
import { decodeValue } from '../base/encoding/msgpack.ts'
import { pathOf, rootPath } from '../crdt/cell-model-and-merge.ts'
import type { Dot } from '../crdt/version-vector.ts'
import { versionOf } from '../crdt/entry-version.ts'
import { caseId, type Case } from './record/case.ts'
import type { Choice } from './record/choice.ts'
import type { Conflict } from './resolve/evidence.ts'
import { defaultRuleSet, declareRules, rulesType, type RuleSet } from './rule-set.ts'
import { rulesKey } from './system-keys.ts'
import type { TypeOperation } from '../crdt/crdt-type-interface.ts'
import { findingRows } from './replica-conflict-manager.ts'
import { History, begin, clash, fieldRule, remove, set } from '../../test/support/conflicts/conflicts.test-kit.ts'
import type { InitialState, Site, Work } from '../../test/support/conflicts/conflicts.test-kit.ts'
import { beginPurge, purgeLog } from '../replica/purge.ts'
import type { Space } from '../replica/space.ts'

describe('findings', () => {
  test('[M4] a node that crashes before it writes a case writes it after the restart', () => {
    const [history, left, right] = begin(fieldRule)
    set('k', { a: 1 })(left)
    set('k', { a: 2 })(right)
    left.pullAll(right)
    expect(left.conflicts.cases(left.space).pending).toHaveLength(1)
    const beforeRestart = left.all()
    left.restart()
    expect(left.conflicts.cases(left.space).pending).toHaveLength(1)
    expect(left.all()).toEqual(beforeRestart)
    history.heal()
    expect(right.all()).toHaveLength(1)
    left.commit()
    expect(left.rows.list(findingRows)).toEqual([])
  })

  test('[M4] another node writes the case if the first one does not', () => {
    const [history, left, right, third] = begin(fieldRule)
    set('k', { a: 1 })(left)
    set('k', { a: 2 })(right)
    for (let round = 0; round < 3; round++)
      for (const site of history.sites) for (const other of history.sites) if (other !== site) site.pullAll(other)
    const turns = history.sites.map((site) => site.conflicts.wakeAt)
    expect(new Set(turns).size).toBe(3)
    // The first-ranked node is gone. The next one writes the case, but not before its turn.
    const [gone, next, last] = history.sites.toSorted((a, b) => a.conflicts.wakeAt - b.conflicts.wakeAt) as [
      Site,
      Site,
      Site,
    ]
    next.due()
    expect(next.conflicts.cases(next.space).pending).toHaveLength(1)
    history.nowMs = next.conflicts.wakeAt
    next.due()
    expect(next.conflicts.cases(next.space).pending).toEqual([])
    last.pullAll(next)
    expect(last.conflicts.cases(last.space).pending).toEqual([])
    history.nowMs += 60_000
    last.due()
    gone.due()
    history.heal()
    expect(third.all()).toHaveLength(1)
    expect(new Set(history.sites.map(({ space }) => [...space.tree.root].join(' '))).size).toBe(1)
    expect(left.all()).toEqual(right.all())
  })

  test('[M4] a case keeps its evidence when the log is pruned', () => {
    const [history, left, , , id] = clash()
    const before = left.all()
    for (const site of history.sites) {
      for (let i = 0; i < 600; i++) site.write('filler', counter, 'incr', { by: 1 })
      site.commit()
      while (site.replica.prune(history.nowMs + 1e12, { retentionMs: 0, retentionBytes: 0 }).more) site.commit()
      expect([...site.space.logs.values()].some(({ floor }) => floor > 1)).toBe(true)
      site.restart()
    }
    expect(left.all()).toEqual(before)
    left.resolve(id, { kind: 'write', value: 3 })
    expect(left.read('k', record)).toEqual({ a: 3 })
  })

  test('[M8] many cases are written in several deltas', () => {
    const [history, left, right] = begin(fieldRule)
    const many = 2 * limits.conflictsPerDelta + 10
    for (let at = 0; at < many; at++) {
      set(`k-${at}`, { a: 1 })(left)
      set(`k-${at}`, { a: 2 })(right)
    }
    history.heal()
    expect(left.ids()).toHaveLength(many)
    expect(right.ids()).toEqual(left.ids())
    const cases = history.written.filter(({ delta }) => delta.reason === 'conflict')
    expect(cases.length).toBeGreaterThan(2)
    for (const { delta } of cases) expect(delta.writes.length).toBeLessThanOrEqual(limits.deltaWrites)
  })

  test('[M8] further cases wait until the previous ones are durable, but not indefinitely', () => {
    const [history, left, right, third] = begin(fieldRule)
    for (let at = 0; at < 4 * limits.conflictsPerDelta; at++) {
      set(`k-${at}`, { a: 1 })(left)
      set(`k-${at}`, { a: 2 })(right)
    }
    left.pullAll(right)
    // No other node is available to write the cases.
    right.isDown = third.isDown = true
    const caseDeltas = (afterMs: number): number => {
      history.nowMs += afterMs
      left.due()
      return history.written.filter(({ delta }) => delta.reason === 'conflict').length
    }
    history.nowMs += 60_000
    expect([caseDeltas(0), caseDeltas(10), caseDeltas(10)]).toEqual([1, 1, 1])
    left.commit()
    expect([caseDeltas(10), caseDeltas(10), caseDeltas(2_000)]).toEqual([2, 2, 3])
  })

  test('[M8] many concurrent writes to one field are one case with a limited number of branches', () => {
    const [history, left, right] = begin(fieldRule)
    for (let at = 0; at < 200; at++) {
      set('k', { a: `left ${at}` })(left)
      set('k', { a: `right ${at}` })(right)
    }
    history.heal()
    const [conflict, ...others] = right.all() as [Conflict, ...Conflict[]]
    expect(others).toEqual([])
    expect(conflict.isTruncated).toBe(true)
    expect(conflict.branches.length).toBeGreaterThanOrEqual(limits.conflictWrites)
    expect(conflict.branches.length).toBeLessThanOrEqual(3 * limits.conflictWrites)
    // A decision makes room for later branches.
    left.resolve(conflict.id, { kind: 'write', value: 'closed' })
    set('k', { a: 'late' })(right)
    history.heal()
    expect(left.all()).toMatchObject([{ id: conflict.id, isTruncated: false }])
    expect(left.all()[0]?.branches.flatMap(({ changes }) => changes.map(({ value }) => value))).toContain('late')
    expect(left.read('k', record)).toEqual({ a: 'late' })
  })

  test('[M8] a branch that a full case could not record reopens it after a concurrent decision', () => {
    const [history, left, right, third] = begin(fieldRule)
    for (let at = 0; at < limits.conflictWrites / 2; at++) {
      set('k', { a: `left ${at}` })(left)
      set('k', { a: `right ${at}` })(right)
    }
    set('k', { a: 'late' })(third)
    const pass = (sites: readonly Site[]): void => {
      for (let second = 0; second < 30; second++, history.nowMs += 1_000) {
        for (const site of sites) {
          for (const other of sites) if (other !== site) site.pullAll(other)
          site.due()
          site.commit()
        }
      }
    }
    pass([left, right])
    right.pullAll(third)
    pass([right])
    const [conflict] = left.all() as [Conflict]
    expect([conflict, ...right.all()].map(({ isTruncated }) => isTruncated)).toEqual([false, true])
    left.resolve(conflict.id, { kind: 'write', value: 'closed' })
    history.heal()
    for (const site of history.sites) {
      const [open] = site.open() as [Conflict]
      expect(open.branches.filter(({ isResolved }) => !isResolved).map(({ agent }) => agent)).toContain('agent-c')
    }
  })

  test('[M4] a value that is too long for a case is replaced by its length', () => {
    const [history, left, right] = begin(fieldRule)
    set('k', { a: 'x'.repeat(10_000) })(left)
    set('k', { a: 'y' })(right)
    history.heal()
    const [conflict] = right.all() as [Conflict]
    const long = conflict.branches.find(({ agent }) => agent === 'agent-a') as Conflict['branches'][number]
    expect(long.changes[0]).toMatchObject({ value: undefined, omittedBytes: 10_003 })
    right.resolve(conflict.id, { kind: 'pick', branch: long.dot })
    expect(right.read('k', record)).toEqual({ a: 'x'.repeat(10_000) })
  })
})

describe('a bound over all entries under a prefix', () => {
  const budget: InitialState = {
    rule: { rule: 'bound', prefix: 'spent-', together: true, max: 10 },
    before: set('other', { by: 9 }),
  }
  const spend =
    (key: string, by: number): Work =>
    (site) =>
      void site.write(key, register, 'set', { value: by })

  function buildIndexes(history: History): void {
    for (const site of history.sites) {
      site.commit()
      site.rescan()
    }
  }

  test('[M2] two writers that each stayed within the bound can exceed it together', () => {
    const [history, left, right, third] = begin(budget)
    spend('spent-0', 1)(third)
    history.exchange()
    buildIndexes(history)
    spend('spent-a', 7)(left)
    spend('spent-b', 2)(right)
    history.heal()
    expect(left.ids()).toEqual([])
    spend('spent-a', 1)(left)
    history.heal()
    spend('spent-c', 6)(left)
    spend('spent-d', 2)(right)
    history.heal()
    const [conflict, ...others] = left.open()
    expect(others).toEqual([])
    expect(conflict?.subject).toEqual(['spent-'])
    expect(right.all()).toEqual(left.all())
  })

  test('[M2] the sum is correct after a restart', () => {
    const [history, left, right, third] = begin(budget)
    spend('spent-0', 5)(third)
    spend('spent-1', 5)(third)
    history.exchange()
    buildIndexes(history)
    left.restart()
    left.remove('spent-1')
    right.remove('spent-1')
    spend('spent-2', 3)(left)
    spend('spent-3', 3)(right)
    history.heal()
    expect(left.open()).toHaveLength(1)
  })
})

describe('the versions on which a write was based', () => {
  const stale: InitialState = { rule: { rule: 'stale', field: 'basedOn' }, before: set('plan-1', { state: 'go' }) }

  const versionAt = (site: Site, key: string): string =>
    versionOf(
      new Map(
        [...site.space.entry(key).cells(record.id).all()].flatMap(([, all]) =>
          all.map((sibling) => [sibling.origin, sibling.seq]),
        ),
      ),
    )

  test('[M2] a write that is based on outdated information is a conflict', () => {
    const [history, left, right] = begin(stale)
    const read = versionAt(left, 'plan-1')
    set('plan-1', { state: 'stop' })(right)
    history.exchange()
    set('mail-1', { sent: true, basedOn: { 'plan-1': `${read}~0123456789abcd` } })(left)
    history.heal()
    const [conflict, ...others] = right.open()
    expect(others).toEqual([])
    expect(conflict).toMatchObject({ kind: 'stale', subject: ['mail-1', 'plan-1'] })
    expect(conflict?.branches.map(({ agent }) => agent).sort()).toEqual(['agent-a', 'agent-b'])
    for (const site of history.sites) expect(site.events.map(({ change }) => change)).toEqual(['opened'])
  })

  test('[M2] a write that is based on a deleted entry is a conflict', () => {
    const unset: Work = (site) => void site.write('plan-1', record, 'unset', { paths: ['state'] })
    for (const removal of [remove('plan-1'), unset]) {
      const [history, left, right] = begin(stale)
      const read = versionAt(left, 'plan-1')
      removal(right)
      history.exchange()
      set('mail-1', { basedOn: { 'plan-1': read } })(left)
      set('mail-2', { basedOn: { 'plan-1': versionAt(left, 'plan-1') } })(left)
      history.heal()
      expect(right.open()).toMatchObject([{ kind: 'stale', subject: ['mail-1', 'plan-1'], branches: [{}, {}] }])
    }
  })

  test('[M3] a write that is based on the current version is not a conflict', () => {
    const [history, left, right] = begin(stale)
    const read = versionAt(left, 'plan-1')
    set('plan-1', { state: 'stop' })(right)
    history.exchange()
    const versions = [versionAt(left, 'plan-1'), 'v1', '~0123456789abcd', 7, null]
    for (const [at, version] of versions.entries()) set(`mail-${at}`, { basedOn: { 'plan-1': version } })(left)
    // One transaction changes both the entry and what it is based on.
    left.transact('agent-a', [
      ['plan-2', record, 'set', { fields: { state: 'go' } }],
      ['mail-9', record, 'set', { fields: { basedOn: { 'plan-2': '' } } }],
    ])
    history.heal()
    expect(left.ids()).toEqual([])
    set('mail-9', { basedOn: { 'plan-1': read } })(left)
    history.heal()
    expect(left.ids()).toHaveLength(1)
  })

  test('[M8] comparisons are limited, and skipped ones are counted', () => {
    const [, left] = begin(stale)
    const plans = Array.from({ length: 400 }, (_, at) => `plan-${at}`)
    for (let field = 0; field < 60; field++) {
      left.transact(
        'agent-b',
        plans.map((plan) => [plan, record, 'set', { fields: { [`f${field}`]: 1 } }] as const),
      )
    }
    set('mail-1', { basedOn: Object.fromEntries(plans.map((plan) => [plan, ''])) })(left)
    expect(left.conflicts.cases(left.space).pending.length).toBeGreaterThan(100)
    expect(left.conflicts.of(left.space).stats.missed).toBeGreaterThan(0)
  })
})

describe('decisions', () => {
  test('[M5] a decision is made once for a revision', () => {
    const [history, left, right, , id] = clash()
    const resolve = (site: Site, choice: Choice, revision: string): string =>
      site.conflicts.cases(site.space).resolve(id, { choice, revision, agent: 'p', reason: undefined }, ++history.nowMs)
        .result
    const { revision } = left.all()[0] as Conflict
    expect(() => resolve(left, { kind: 'dismiss' }, 'another')).toThrow(
      expect.objectContaining({ code: 'version_mismatch' }),
    )
    expect(() =>
      left.conflicts
        .cases(left.space)
        .resolve('x', { choice: { kind: 'dismiss' }, revision, agent: 'p', reason: undefined }, 0),
    ).toThrow(expect.objectContaining({ code: 'not_found' }))
    expect(resolve(left, { kind: 'write', value: 9 }, revision)).toBe('closed')
    const vector = new Map(left.space.vector)
    expect(resolve(left, { kind: 'write', value: 9 }, revision)).toBe('known')
    expect(left.space.vector).toEqual(vector)
    expect(() => resolve(left, { kind: 'dismiss' }, revision)).toThrow(
      expect.objectContaining({ code: 'conflict_closed' }),
    )
    history.heal()
    expect(right.read('k', record)).toEqual({ a: 9 })
    expect(right.siblings('k', record, '\x91\xa1a')).toBe(1)
    expect(right.open()).toEqual([])
  })

  test('[M5] invalid decisions are rejected and change nothing', () => {
    const [, left, , third, id] = clash()
    const own = third.space.history.contextDigest()
    const invalid: unknown[] = [
      { kind: 'win' },
      { kind: 'pick' },
      { kind: 'write' },
      { kind: 'compensate' },
      { kind: 'dismiss', value: 1 },
      { kind: 'write', value: { nested: 1 } },
      { kind: 'pick', branch: { origin: left.replica.origin, seq: 99 } },
    ]
    for (const choice of invalid) {
      expect(() => third.resolve(id, choice as Choice), JSON.stringify(choice)).toThrow(
        expect.objectContaining({ code: 'invalid_argument' }),
      )
    }
    expect(third.space.history.contextDigest()).toEqual(own)
  })

  test('[M5] picking another holder of a claim issues a new fence', () => {
    const [history, left, right] = begin({ rule: { rule: 'claim' } })
    for (const site of [left, right]) site.write('task', claim, 'acquire', { ttlMs: 60_000 })
    history.heal()
    const [conflict] = right.all() as [Conflict]
    const loser = conflict.branches.find(({ agent }) => agent === 'agent-a') as Conflict['branches'][number]
    right.resolve(conflict.id, { kind: 'pick', branch: loser.dot })
    history.heal()
    for (const site of history.sites) expect(site.read('task', claim)).toMatchObject({ holder: 'agent-a', fence: 2 })
  })

  test('[M5] picking the current holder of a claim keeps its fence', () => {
    const [history, left, right] = begin({ rule: { rule: 'claim' } })
    for (const site of [left, right]) site.write('task', claim, 'acquire', { ttlMs: 60_000 })
    history.heal()
    const [conflict] = left.all() as [Conflict]
    history.nowMs += 30_000
    expect(right.write('task', claim, 'renew', { fence: 1, ttlMs: 60_000 })).toBe(true)
    const { until } = right.read('task', claim) as ClaimState
    history.heal()
    const holder = conflict.branches.find(({ agent }) => agent === 'agent-b') as Conflict['branches'][number]
    left.resolve(conflict.id, { kind: 'pick', branch: holder.dot })
    history.heal()
    expect(right.read('task', claim)).toEqual({ holder: 'agent-b', fence: 1, until })
    expect(right.siblings('task', claim, rootPath)).toBe(1)
    expect(right.write('task', claim, 'renew', { fence: 1, ttlMs: 60_000 })).toBe(true)
  })

  test('[M5] a decision supersedes the values of its branches and no others', () => {
    const exclusive = { rule: 'exclusive', field: 'status', values: [['done', 'cancelled']] } as const
    const [history, left, right, third] = begin({ rule: exclusive })
    set('k', { status: 'done' })(left)
    set('k', { status: 'cancelled' })(right)
    set('k', { status: 'paused' })(third)
    history.heal()
    const [conflict] = third.all() as [Conflict]
    expect(conflict.branches).toHaveLength(2)
    third.resolve(conflict.id, { kind: 'write', value: 'done' })
    history.heal()
    for (const site of history.sites) expect(site.siblings('k', record, '\x91\xa6status')).toBe(2)
  })

  test('[M4] a case that two nodes write is reported once', () => {
    const [history, left, right, third] = begin(fieldRule)
    set('k', { a: 1 })(left)
    set('k', { a: 2 })(right)
    left.pullAll(right)
    right.pullAll(left)
    history.nowMs += 60_000
    left.due()
    right.due()
    expect(history.written.filter(({ delta }) => delta.reason === 'conflict')).toHaveLength(2)
    history.heal()
    for (const site of history.sites) expect(site.events.map(({ change }) => change)).toEqual(['opened'])
    expect(third.all()).toEqual(left.all())
  })

  test('[M5] picking a deletion keeps values that were written concurrently', () => {
    const [history, left, right, third] = begin({ rule: { rule: 'delete' }, before: set('k', { a: 1 }) })
    left.remove('k')
    set('k', { a: 2 })(right)
    history.heal()
    const [conflict] = third.all() as [Conflict]
    const deletion = conflict.branches.find(({ agent }) => agent === 'agent-a') as Conflict['branches'][number]
    set('k', { b: 3 })(left)
    third.resolve(conflict.id, { kind: 'pick', branch: deletion.dot })
    history.heal()
    for (const site of history.sites) expect(site.read('k', record)).toEqual({ b: 3 })
  })

  test('[M6] a later branch reopens the case, and a conflict after the decision is another case', () => {
    const [history, left, right, third] = begin(fieldRule)
    set('k', { a: 1 })(left)
    set('k', { a: 2 })(right)
    set('k', { a: 3 })(third)
    left.pullAll(right)
    const [id] = left.ids() as [string]
    left.resolve(id, { kind: 'write', value: 4 })
    expect(left.open()).toEqual([])
    history.heal()
    const [reopened, ...others] = right.open() as [Conflict, ...Conflict[]]
    expect(others).toEqual([])
    expect(reopened.id).toBe(id)
    expect(reopened.branches).toHaveLength(4)
    right.resolve(id, { kind: 'write', value: 5 })
    history.heal()
    expect(third.open()).toEqual([])
    set('k', { a: 6 })(left)
    set('k', { a: 7 })(right)
    history.heal()
    const [next] = third.open() as [Conflict]
    expect(next.id).not.toBe(id)
    expect(next).toMatchObject({ repeats: 2 })
    // The id depends only on the last decision that both writers had seen.
    const [, last] = (right.conflicts.cases(right.space).read(id) as Case).decisions
    expect(next.id).toBe(caseId(right.space.id, 'field', next.subject, [last as Dot]))
    expect(history.sites.map((site) => site.ids().length)).toEqual([2, 2, 2])
  })

  test('[M2] taking an expired claim is not a conflict', () => {
    for (const [ttlMs, expected] of [
      [1_000, 0],
      [60_000, 1],
    ]) {
      const [history, left, right] = begin({ rule: { rule: 'claim' } })
      left.write('task-1', claim, 'acquire', { ttlMs })
      history.nowMs += 10_000
      right.write('task-1', claim, 'acquire', { ttlMs: 60_000 })
      history.heal()
      expect(right.ids()).toHaveLength(expected as number)
    }
  })

  test('[M5] no branch can be picked if the branches are about different values', () => {
    const [history, left, right] = begin({ rule: { rule: 'unique', field: 'mail' } })
    set('ada', { mail: 'a@x' })(left)
    set('ben', { mail: 'a@x' })(right)
    history.heal()
    const [conflict] = left.all() as [Conflict]
    expect(conflict).toMatchObject({ canPick: false, canWriteValue: false })
    const branch = (conflict.branches[0] as Conflict['branches'][number]).dot
    expect(() => left.resolve(conflict.id, { kind: 'pick', branch })).toThrow('decide with operations')
    expect(left.open()).toHaveLength(1)
  })

  test('[M5] picking a branch also keeps what it wrote in the same delta', () => {
    const [history, left, right] = begin({ rule: { rule: 'effect', receipt: 'receipt' } })
    const report = (of: string): string => of.padEnd(2 * limits.conflictValueBytes)
    set('r', { receipt: 're_1', report: report('left'), by: 'ada' })(left)
    set('r', { receipt: 're_2', report: report('right') })(right)
    history.heal()
    const [conflict] = right.all() as [Conflict]
    const branch = conflict.branches.find(({ agent }) => agent === 'agent-a')?.dot as Dot
    right.resolve(conflict.id, { kind: 'pick', branch })
    history.heal()
    expect(left.read('r', record)).toEqual({ receipt: 're_1', report: report('left'), by: 'ada' })
    expect(left.siblings('r', record, pathOf(['report']))).toBe(1)
  })

  test('[M20] rules are recognized as the same if another version of Skein declared them', () => {
    const [, left] = begin({ rule: { rule: 'claim' } })
    const { bytes, ...set } = declareRules([{ rule: 'claim' }])
    const old = decodeValue(bytes) as { readonly rules: readonly object[] }
    const older = encodeValue({ ...old, rules: old.rules.map((rule) => ({ ...rule, judged: 1 })) })
    expect(left.conflicts.of(left.space).declare({ ...set, bytes: older }, 1, 'owner').result).toBe('known')
  })

  test('[M6] a conflict reports that its subject keeps recurring', () => {
    const [history, left, right, third] = begin(fieldRule)
    for (let round = 0; round <= limits.repeatedConflicts; round++) {
      set('k', { a: `left ${round}` })(left)
      set('k', { a: `right ${round}` })(right)
      history.heal()
      const [conflict] = third.open() as [Conflict]
      expect(conflict).toMatchObject({ repeats: round, isRepeated: round >= limits.repeatedConflicts })
      if (conflict.isRepeated) expect(conflict.advice).toContain('keeps recurring')
      third.resolve(conflict.id, { kind: 'keep-both' })
      history.heal()
    }
    expect(left.ids()).toHaveLength(limits.repeatedConflicts + 1)
  })

  test('[M8] a conflict with too much evidence is recorded and marked as truncated', () => {
    const [history, left, right] = begin({ rule: { rule: 'delete' }, before: set('k', { f0: 0 }) })
    remove('k')(left)
    for (let at = 0; at < 25; at++) {
      set('k', Object.fromEntries(Array.from({ length: 12 }, (_, i) => [`f${i}`, `${at}`.padEnd(4_000)])))(right)
    }
    history.heal()
    for (const site of history.sites) expect(site.all()).toMatchObject([{ rule: 'delete', isTruncated: true }])
  })

  test('[M8] many cases in one space do not block another space', () => {
    const [history, left, right] = begin(fieldRule)
    const [calm, same] = [left, right].map((site) => {
      const space = site.replica.open('calm')
      site.conflicts.of(space).declare(declareRules([{ rule: 'field' }]), history.nowMs, 'ada')
      return space
    }) as [Space, Space]
    const write = (site: Site, space: Space, key: string, value: number): void => {
      const options = { nowMs: ++history.nowMs, agent: 'ada', reason: undefined }
      site.replica.transact(space, options, (change) => {
        change.run(space.entry(key), record, record.operations['set'] as TypeOperation, { fields: { value } })
      })
    }
    for (const [site, space] of [
      [left, calm],
      [right, same],
    ] as const) {
      for (let at = 0; at < 3 * limits.conflictsPerDelta; at++) write(site, site.space, `k${at}`, site.number)
      write(site, space, 'k', site.number)
    }
    // Make `left` the only node that can write the cases.
    for (const site of history.sites) site.isDown = site !== left
    left.pullAll(right)
    for (const { origin, seq } of same.logs.values()) {
      for (let at = (calm.vector.get(origin) ?? 0) + 1; at <= seq; at++) {
        const body = same.logs.get(origin)?.entry(at)?.body
        if (body !== undefined) left.replica.receive(calm, { origin, seq: at }, body, history.nowMs)
      }
    }
    left.due()
    expect(left.conflicts.cases(left.space).pending.length).toBeGreaterThan(limits.conflictsPerDelta)
    expect(left.conflicts.cases(calm).pending).toEqual([])
  })

  test('[M4] a delta that was loaded for comparison and then pruned still becomes a branch', () => {
    const [history, left, right] = begin(fieldRule)
    // The bytes of short deltas are retained for a while, so make these long.
    set('k', { a: 1, long: 'x'.repeat(2_000) })(left)
    // Overwrite the first value, because a live value could be rebuilt without the log.
    set('k', { a: 3, long: 'x'.repeat(2_000) })(left)
    set('other', { a: 1 })(left)
    // Logs are pruned in whole segments.
    for (let i = 0; i < 600; i++) left.write('filler', counter, 'incr', { by: 1 })
    set('other', { a: 2 })(right)
    left.pullAll(right)
    set('k', { a: 2 })(right)
    left.commit()
    while (left.replica.prune(history.nowMs + 1e12, { retentionMs: 0, retentionBytes: 0 }).more) left.commit()
    left.commit()
    left.pullAll(right)
    const conflicts = left.all().filter(({ keys }) => keys.includes('k'))
    expect(conflicts.map(({ branches }) => branches.length)).toEqual([3])
  })

  test('[M4] deleting a space deletes its findings', () => {
    for (const when of ['while it runs', 'after a crash before cleanup']) {
      const [, left, right] = begin(fieldRule)
      set('k', { a: 1 })(left)
      set('k', { a: 2 })(right)
      left.pullAll(right)
      left.commit()
      expect(left.rows.list(findingRows)).not.toEqual([])
      left.replica.deleteSpace('s')
      if (when === 'while it runs') left.due()
      else left.restart()
      left.commit()
      expect(left.rows.list(findingRows), when).toEqual([])
    }
  })

  test('[M8] the comparisons for one large delta are limited, and skipped ones are counted', () => {
    const [history, left, right] = begin(fieldRule)
    for (let at = 0; at < 120; at++)
      set('k', Object.fromEntries(Array.from({ length: 200 }, (_, i) => [`f${i}`, at])))(left)
    set('k', Object.fromEntries(Array.from({ length: 200 }, (_, i) => [`f${i}`, 'x'])))(right)
    left.pullAll(right)
    expect(left.conflicts.cases(left.space).pending).toHaveLength(1)
    expect(left.conflicts.of(left.space).stats.missed).toBeGreaterThan(0)
    history.heal()
    expect(right.open()).toMatchObject([{ keys: ['k'], isTruncated: true }])
  })

  test('[M6] different concurrent decisions reopen a case, and equal ones do not', () => {
    const [history, left, right, third, id] = clash()
    left.resolve(id, { kind: 'keep-both' })
    right.resolve(id, { kind: 'dismiss' })
    history.heal()
    expect(third.open()).toMatchObject([{ id, contradictory: true }])
    third.resolve(id, { kind: 'write', value: 3 })
    history.heal()
    for (const site of history.sites) expect(site.open()).toEqual([])
    const [other, first, second, , same] = clash()
    first.resolve(same, { kind: 'write', value: 3 })
    second.resolve(same, { kind: 'write', value: 3 })
    other.heal()
    expect(first.open()).toEqual([])
  })

  test('[M6] equal concurrent decisions that each miss a branch leave the case open', () => {
    const [history, left, right, third] = begin(fieldRule)
    set('k', { a: 1 })(left)
    set('k', { a: 2 })(third)
    set('k', { a: 3 })(right)
    left.pullFrom(third, third.replica.origin, Infinity)
    const [id] = left.ids() as [string]
    left.resolve(id, { kind: 'keep-both' })
    right.pullFrom(third, third.replica.origin, Infinity)
    right.resolve(id, { kind: 'keep-both' })
    history.heal()
    expect(third.open()).toMatchObject([{ id, contradictory: false }])
    third.resolve(id, { kind: 'keep-both' })
    history.heal()
    for (const site of history.sites) expect(site.open()).toEqual([])
  })

  /**
   * `left` decides after pruning one of the conflicting writes. `right` then detects that write, unaware of the
   * decision.
   */
  function decidedAfterPruning(): readonly [History, Site, Site, Site] {
    const [history, left, right, third] = begin(fieldRule)
    set('k', { a: 1 })(third)
    set('k', { a: 9 })(right)
    left.pullAll(third)
    left.commit()
    left.replica.prune(history.nowMs + 1e12, { retentionMs: 0, retentionBytes: 0 })
    left.commit()
    set('k', { a: 2 })(third)
    left.pullAll(third)
    left.pullFrom(right, right.replica.origin, Infinity)
    const [id] = left.ids() as [string]
    expect((left.all() as [Conflict])[0].branches).toHaveLength(2)
    left.resolve(id, { kind: 'keep-both' })
    right.pullAll(third)
    expect((right.all() as [Conflict])[0].branches).toHaveLength(3)
    return [history, left, right, third]
  }

  test('[M6] a late finding that the decision had covered does not reopen the case', () => {
    const [history] = decidedAfterPruning()
    history.heal()
    for (const site of history.sites) expect(site.open()).toEqual([])
    // No case is written for the finding either.
    expect(history.written.filter(({ delta }) => delta.reason === 'conflict')).toEqual([])
  })

  test('[M6] a branch that is recorded before the decision arrives does not reopen the case', () => {
    const [history, , right] = decidedAfterPruning()
    history.nowMs += 60_000
    right.due()
    expect(right.conflicts.cases(right.space).pending).toEqual([])
    history.heal()
    for (const site of history.sites) expect(site.open()).toEqual([])
  })

  test('[M6] a decision does not cover deltas that its author may not have seen', () => {
    const [, left, right, third] = begin(fieldRule)
    set('k', { a: 1 })(left)
    set('k', { a: 2 })(right)
    set('k', { a: 3 })(third)
    right.pullFrom(left, left.replica.origin, Infinity)
    right.resolve(right.ids()[0] as string, { kind: 'keep-both' })
    // `right` receives the third write only after deciding. Only its log shows what it had seen at the time.
    right.pullFrom(third, third.replica.origin, Infinity)
    set('k', { b: 1 })(right)
    left.pullFrom(third, third.replica.origin, Infinity)
    left.merge(right)
    expect(left.open()).toHaveLength(1)
  })

  test('[M6] a purged delta leaves nothing in findings', () => {
    const [history, left, right] = begin(fieldRule)
    const fill = (times: number): void => {
      for (; times > 0; times--) right.write('filler', counter, 'incr', { by: 1 })
    }
    fill(600)
    const dot = { origin: right.replica.origin, seq: right.space.vector.get(right.replica.origin) ?? 0 }
    set('k', { a: 1 })(left)
    right.pullAll(left)
    set('secret', { a: 1 })(right)
    fill(3)
    right.commit()
    const log = right.space.history.log(dot.origin)
    while (log.floor === 1) {
      right.replica.prune(history.nowMs, { retentionMs: 1e12, retentionBytes: log.bytes - 1 })
      right.commit()
    }
    const saw = (): number => right.conflicts.of(right.space).sawUpTo(dot, left.replica.origin)
    expect(log.floor).toBeLessThan(dot.seq)
    expect(saw()).toBe(0)
    beginPurge(right.replica, right.space, 'secret', [], { nowMs: history.nowMs, agent: 'ada', reason: undefined })
    right.commit()
    for (const _ of purgeLog(right.space, { dot, keys: ['secret'], upTo: right.space.vector })) right.commit()
    expect(log.entry(dot.seq + 1)).toBeUndefined()
    expect(saw()).toBe(0)
  })

  test('[M6] a closed case stays closed after restarts and late deliveries', () => {
    const [history, left, right, third] = begin(fieldRule)
    set('k', { a: 1 })(left)
    set('k', { a: 2 })(right)
    left.pullAll(right)
    right.pullAll(left)
    // Both sites have detected the conflict, and one resolves it before the case is written.
    left.resolve(left.ids()[0] as string, { kind: 'keep-both' })
    right.restart()
    right.pullAll(left)
    history.nowMs += 60_000
    right.due()
    history.heal()
    for (const site of history.sites) expect(site.open()).toEqual([])
    third.restart()
    history.heal()
    expect(third.open()).toEqual([])
    expect(history.written.filter(({ delta }) => delta.reason === 'conflict')).toEqual([])
  })
})

describe('declaring rules', () => {
  test('[M7] an invalid declaration is rejected with the name of the setting', () => {
    const invalid: unknown[] = [
      'field',
      [{}],
      [{ rule: 'unheard-of' }],
      [{ rule: 'field', colour: 'red' }],
      [{ rule: 'field', fields: [] }],
      [{ rule: 'field', severity: 'dire' }],
      [{ rule: 'field' }, { rule: 'field' }],
      [{ rule: 'exclusive', field: 'status' }],
      [{ rule: 'exclusive', field: 'status', values: [['done']] }],
      [{ rule: 'transition', field: 'status', steps: { open: 'closed' } }],
      [{ rule: 'effect' }],
      [{ rule: 'bound', keys: ['a'] }],
      [{ rule: 'bound', keys: ['a'], max: '3' }],
      [{ rule: 'unique' }],
      [{ rule: 'reference', field: 'plan' }],
      [{ rule: 'field', name: 'x'.repeat(1000) }],
      [{ rule: 'field', prefix: 7 }],
    ]
    for (const rules of invalid) {
      expect(() => declareRules(rules), JSON.stringify(rules)).toThrow(
        expect.objectContaining({ code: 'invalid_argument' }),
      )
    }
    expect(() => declareRules([{ rule: 'field' }], 0)).toThrow(expect.objectContaining({ code: 'invalid_argument' }))
    const many = Array.from({ length: limits.rules + 1 }, (_, at) => ({ rule: 'field', name: String(at) }))
    expect(() => declareRules(many)).toThrow(expect.objectContaining({ code: 'too_large' }))
  })

  test('[M7] the highest version wins, and redeclaring the same rules writes nothing', () => {
    const history = new History(2)
    const [left, right] = history.sites as [Site, Site]
    expect(left.declare([{ rule: 'field' }], 1)).toBe('declared')
    expect(left.declare([{ rule: 'field' }], 1)).toBe('known')
    expect(right.declare([{ rule: 'delete' }], 2)).toBe('declared')
    history.heal()
    for (const site of history.sites)
      expect(site.conflicts.of(site.space).rules.set.rules.map(({ name }) => name)).toEqual(['delete'])
    expect(left.declare([{ rule: 'field' }], 1)).toBe('older')
    expect(() => left.declare([{ rule: 'claim' }], 2)).toThrow(expect.objectContaining({ code: 'invalid_argument' }))
    left.restart()
    expect(left.conflicts.of(left.space).rules.set.version).toBe(2)
  })

  test('[M7] a rule of a newer version is listed as not evaluated', () => {
    const [history, left, right, third] = begin(fieldRule)
    const rules = [
      { rule: 'field', name: 'field', judged: 1 },
      { rule: 'delete', name: 'delete', judged: 9 },
      { rule: 'telepathy', name: 'telepathy', judged: 1 },
      { rule: 'unique', name: 'unique', judged: 1 },
      7,
    ] as const
    const bytes = encodeValue({ version: 9, rules })
    third.transact('newer', [[rulesKey, rulesType, 'declare', { set: { bytes } as RuleSet }]])
    history.heal()
    expect(left.conflicts.of(left.space).stats.notEvaluated).toEqual(['delete', 'telepathy', 'unique'])
    set('k', { a: 1 })(left)
    set('k', { a: 2 })(right)
    history.heal()
    expect(left.all()).toHaveLength(1)
  })

  test('[M7] malformed rule cells are ignored', () => {
    const [history, left, , third] = begin(fieldRule)
    for (const value of [1, 'rules', { version: 'x' }, { version: 1e9, rules: 'none' }]) {
      third.transact('faulty', [[rulesKey, rulesType, 'declare', { set: { bytes: encodeValue(value) } as RuleSet }]])
      history.heal()
      expect(left.conflicts.of(left.space).rules.set).toBe(defaultRuleSet)
    }
  })
})
