import { describe, expect, test } from 'vitest'
import { claim, type ClaimState } from '../crdt/types/claim.ts'
import { counter } from '../crdt/types/counter.ts'
import { record } from '../crdt/types/record.ts'
import { register } from '../crdt/types/register.ts'
import { limits } from '../base/limits.ts'
import { decodeValue, encodeValue } from '../base/msgpack.ts'
import { pathOf, rootPath } from '../crdt/merge-cell.ts'
import type { Dot } from '../crdt/dot.ts'
import { versionOf } from '../crdt/version.ts'
import { caseId, type Case } from './record/case.ts'
import type { Choice } from './record/choice.ts'
import type { Conflict } from './decide/evidence.ts'
import { defaultRuleSet, declareRules, rulesType, type RuleSet } from './rule-set.ts'
import { rulesKey } from './keys.ts'
import type { TypeOperation } from '../crdt/type.ts'
import { findingRows } from './conflicts.ts'
import { History, begin, clash, fieldRule, remove, set } from '../../test/support/conflicts/conflicts.test-kit.ts'
import type { Beginning, Site, Work } from '../../test/support/conflicts/conflicts.test-kit.ts'
import { beginPurge, purgeLog } from '../replica/purge.ts'
import type { Space } from '../replica/space.ts'

describe('findings', () => {
  test('[M4] a node that crashes before it writes a case writes it after the restart', () => {
    const [history, left, right] = begin(fieldRule)
    set('k', { a: 1 })(left)
    set('k', { a: 2 })(right)
    left.takeAll(right)
    expect(left.conflicts.cases(left.space).pending).toHaveLength(1)
    const found = left.all()
    left.restart()
    expect(left.conflicts.cases(left.space).pending).toHaveLength(1)
    expect(left.all()).toEqual(found)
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
      for (const site of history.sites) for (const other of history.sites) if (other !== site) site.takeAll(other)
    const turns = history.sites.map((site) => site.conflicts.wakeAt)
    expect(new Set(turns).size).toBe(3)
    // The first node in turn is gone. The next one writes the case, and not before its turn.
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
    last.takeAll(next)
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
      while (site.replica.prune(history.nowMs + 1e12, { keepMs: 0, keepBytes: 0 }).more) site.commit()
      expect([...site.space.logs.values()].some(({ floor }) => floor > 1)).toBe(true)
      site.restart()
    }
    expect(left.all()).toEqual(before)
    left.settle(id, { kind: 'write', value: 3 })
    expect(left.read('k', record)).toEqual({ a: 3 })
  })

  test('[M8] many cases are written in several deltas', () => {
    const [history, left, right] = begin(fieldRule)
    const many = 2 * limits.casesAtOnce + 10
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

  test('[M8] the next cases wait until the last ones are on disk, but not for ever', () => {
    const [history, left, right, third] = begin(fieldRule)
    for (let at = 0; at < 4 * limits.casesAtOnce; at++) {
      set(`k-${at}`, { a: 1 })(left)
      set(`k-${at}`, { a: 2 })(right)
    }
    left.takeAll(right)
    // Nobody else is there to write any of them.
    right.isDown = third.isDown = true
    const pieces = (afterMs: number): number => {
      history.nowMs += afterMs
      left.due()
      return history.written.filter(({ delta }) => delta.reason === 'conflict').length
    }
    history.nowMs += 60_000
    expect([pieces(0), pieces(10), pieces(10)]).toEqual([1, 1, 1])
    left.commit()
    expect([pieces(10), pieces(10), pieces(2_000)]).toEqual([2, 2, 3])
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
    expect(conflict.more).toBe(true)
    expect(conflict.branches.length).toBeGreaterThanOrEqual(limits.caseBranches)
    expect(conflict.branches.length).toBeLessThanOrEqual(3 * limits.caseBranches)
    // A decision makes room for later branches.
    left.settle(conflict.id, { kind: 'write', value: 'settled' })
    set('k', { a: 'late' })(right)
    history.heal()
    expect(left.all()).toMatchObject([{ id: conflict.id, more: false }])
    expect(left.all()[0]?.branches.flatMap(({ did }) => did.map(({ value }) => value))).toContain('late')
    expect(left.read('k', record)).toEqual({ a: 'late' })
  })

  test('[M8] a branch without room in the case reopens it after a concurrent decision', () => {
    const [history, left, right, third] = begin(fieldRule)
    for (let at = 0; at < limits.caseBranches / 2; at++) {
      set('k', { a: `left ${at}` })(left)
      set('k', { a: `right ${at}` })(right)
    }
    set('k', { a: 'late' })(third)
    const pass = (sites: readonly Site[]): void => {
      for (let second = 0; second < 30; second++, history.nowMs += 1_000) {
        for (const site of sites) {
          for (const other of sites) if (other !== site) site.takeAll(other)
          site.due()
          site.commit()
        }
      }
    }
    pass([left, right])
    right.takeAll(third)
    pass([right])
    const [conflict] = left.all() as [Conflict]
    expect([conflict, ...right.all()].map(({ more }) => more)).toEqual([false, true])
    left.settle(conflict.id, { kind: 'write', value: 'settled' })
    history.heal()
    for (const site of history.sites) {
      const [open] = site.open() as [Conflict]
      expect(open.branches.filter(({ settled }) => !settled).map(({ agent }) => agent)).toContain('agent-c')
    }
  })

  test('[M4] a value that is too long for a case is replaced by its length', () => {
    const [history, left, right] = begin(fieldRule)
    set('k', { a: 'x'.repeat(10_000) })(left)
    set('k', { a: 'y' })(right)
    history.heal()
    const [conflict] = right.all() as [Conflict]
    const long = conflict.branches.find(({ agent }) => agent === 'agent-a') as Conflict['branches'][number]
    expect(long.did[0]).toMatchObject({ value: undefined, cutBytes: 10_003 })
    right.settle(conflict.id, { kind: 'pick', branch: long.dot })
    expect(right.read('k', record)).toEqual({ a: 'x'.repeat(10_000) })
  })
})

describe('a bound over all entries under a prefix', () => {
  const budget: Beginning = {
    rule: { rule: 'bound', prefix: 'spent-', together: true, max: 10 },
    before: set('other', { by: 9 }),
  }
  const spend =
    (key: string, by: number): Work =>
    (site) =>
      void site.write(key, register, 'set', { value: by })

  function counted(history: History): void {
    for (const site of history.sites) {
      site.commit()
      site.survey()
    }
  }

  test('[M2] two writers that each stayed within the bound can exceed it together', () => {
    const [history, left, right, third] = begin(budget)
    spend('spent-0', 1)(third)
    history.exchange()
    counted(history)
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
    counted(history)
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
  const stale: Beginning = { rule: { rule: 'stale', field: 'basedOn' }, before: set('plan-1', { state: 'go' }) }

  const versionAt = (site: Site, key: string): string =>
    versionOf(
      new Map(
        [...site.space.entry(key).cells(record.id).all()].flatMap(([, all]) => all.map((one) => [one.origin, one.seq])),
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
    for (const gone of [remove('plan-1'), unset]) {
      const [history, left, right] = begin(stale)
      const read = versionAt(left, 'plan-1')
      gone(right)
      history.exchange()
      set('mail-1', { basedOn: { 'plan-1': read } })(left)
      set('mail-2', { basedOn: { 'plan-1': versionAt(left, 'plan-1') } })(left)
      history.heal()
      expect(right.open()).toMatchObject([{ kind: 'stale', subject: ['mail-1', 'plan-1'], branches: [{}, {}] }])
    }
  })

  test('[M3] a write that is based on the current version is no conflict', () => {
    const [history, left, right] = begin(stale)
    const read = versionAt(left, 'plan-1')
    set('plan-1', { state: 'stop' })(right)
    history.exchange()
    const versions = [versionAt(left, 'plan-1'), 'v1', '~0123456789abcd', 7, null]
    for (const [at, version] of versions.entries()) set(`mail-${at}`, { basedOn: { 'plan-1': version } })(left)
    // In one act it changed what it was based on.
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

  test('[M8] comparisons are limited, and those that were left out are counted', () => {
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
      expect.objectContaining({ code: 'conflict_changed' }),
    )
    expect(() =>
      left.conflicts
        .cases(left.space)
        .resolve('x', { choice: { kind: 'dismiss' }, revision, agent: 'p', reason: undefined }, 0),
    ).toThrow(expect.objectContaining({ code: 'unknown_conflict' }))
    expect(resolve(left, { kind: 'write', value: 9 }, revision)).toBe('settled')
    const vector = new Map(left.space.vector)
    expect(resolve(left, { kind: 'write', value: 9 }, revision)).toBe('known')
    expect(left.space.vector).toEqual(vector)
    expect(() => resolve(left, { kind: 'dismiss' }, revision)).toThrow(
      expect.objectContaining({ code: 'conflict_settled' }),
    )
    history.heal()
    expect(right.read('k', record)).toEqual({ a: 9 })
    expect(right.siblings('k', record, '\x91\xa1a')).toBe(1)
    expect(right.open()).toEqual([])
  })

  test('[M5] invalid decisions are refused and change nothing', () => {
    const [, left, , third, id] = clash()
    const own = third.space.history.contextDigest()
    const wrong: unknown[] = [
      { kind: 'win' },
      { kind: 'pick' },
      { kind: 'write' },
      { kind: 'compensate' },
      { kind: 'dismiss', value: 1 },
      { kind: 'write', value: { nested: 1 } },
      { kind: 'pick', branch: { origin: left.replica.origin, seq: 99 } },
    ]
    for (const choice of wrong) {
      expect(() => third.settle(id, choice as Choice), JSON.stringify(choice)).toThrow(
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
    right.settle(conflict.id, { kind: 'pick', branch: loser.dot })
    history.heal()
    for (const site of history.sites) expect(site.read('task', claim)).toMatchObject({ holder: 'agent-a', fence: 2 })
  })

  test('[M5] picking the present holder of a claim keeps its fence', () => {
    const [history, left, right] = begin({ rule: { rule: 'claim' } })
    for (const site of [left, right]) site.write('task', claim, 'acquire', { ttlMs: 60_000 })
    history.heal()
    const [conflict] = left.all() as [Conflict]
    history.nowMs += 30_000
    expect(right.write('task', claim, 'renew', { fence: 1, ttlMs: 60_000 })).toBe(true)
    const { until } = right.read('task', claim) as ClaimState
    history.heal()
    const holder = conflict.branches.find(({ agent }) => agent === 'agent-b') as Conflict['branches'][number]
    left.settle(conflict.id, { kind: 'pick', branch: holder.dot })
    history.heal()
    expect(right.read('task', claim)).toEqual({ holder: 'agent-b', fence: 1, until })
    expect(right.siblings('task', claim, rootPath)).toBe(1)
    expect(right.write('task', claim, 'renew', { fence: 1, ttlMs: 60_000 })).toBe(true)
  })

  test('[M5] a decision supersedes the values of its branches and no others', () => {
    const exclusive = { rule: 'exclusive', field: 'status', values: [['done', 'cancelled']] }
    const [history, left, right, third] = begin({ rule: exclusive })
    set('k', { status: 'done' })(left)
    set('k', { status: 'cancelled' })(right)
    set('k', { status: 'paused' })(third)
    history.heal()
    const [conflict] = third.all() as [Conflict]
    expect(conflict.branches).toHaveLength(2)
    third.settle(conflict.id, { kind: 'write', value: 'done' })
    history.heal()
    for (const site of history.sites) expect(site.siblings('k', record, '\x91\xa6status')).toBe(2)
  })

  test('[M4] a case that two nodes write is reported once', () => {
    const [history, left, right, third] = begin(fieldRule)
    set('k', { a: 1 })(left)
    set('k', { a: 2 })(right)
    left.takeAll(right)
    right.takeAll(left)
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
    const gone = conflict.branches.find(({ agent }) => agent === 'agent-a') as Conflict['branches'][number]
    set('k', { b: 3 })(left)
    third.settle(conflict.id, { kind: 'pick', branch: gone.dot })
    history.heal()
    for (const site of history.sites) expect(site.read('k', record)).toEqual({ b: 3 })
  })

  test('[M6] a later branch reopens the case, and a conflict after the decision is another case', () => {
    const [history, left, right, third] = begin(fieldRule)
    set('k', { a: 1 })(left)
    set('k', { a: 2 })(right)
    set('k', { a: 3 })(third)
    left.takeAll(right)
    const [id] = left.ids() as [string]
    left.settle(id, { kind: 'write', value: 4 })
    expect(left.open()).toEqual([])
    history.heal()
    const [again, ...others] = right.open() as [Conflict, ...Conflict[]]
    expect(others).toEqual([])
    expect(again.id).toBe(id)
    expect(again.branches).toHaveLength(4)
    right.settle(id, { kind: 'write', value: 5 })
    history.heal()
    expect(third.open()).toEqual([])
    set('k', { a: 6 })(left)
    set('k', { a: 7 })(right)
    history.heal()
    const [anew] = third.open() as [Conflict]
    expect(anew.id).not.toBe(id)
    expect(anew).toMatchObject({ repeats: 2 })
    // Named by the last decision that both had seen, and by that alone.
    const [, last] = (right.conflicts.cases(right.space).read(id) as Case).decisions
    expect(anew.id).toBe(caseId(right.space.id, 'field', anew.subject, [last as Dot]))
    expect(history.sites.map((site) => site.ids().length)).toEqual([2, 2, 2])
  })

  test('[M2] taking an expired claim is no conflict', () => {
    for (const [ttlMs, found] of [
      [1_000, 0],
      [60_000, 1],
    ]) {
      const [history, left, right] = begin({ rule: { rule: 'claim' } })
      left.write('task-1', claim, 'acquire', { ttlMs })
      history.nowMs += 10_000
      right.write('task-1', claim, 'acquire', { ttlMs: 60_000 })
      history.heal()
      expect(right.ids()).toHaveLength(found as number)
    }
  })

  test('[M5] no branch can be picked if the branches are about different values', () => {
    const [history, left, right] = begin({ rule: { rule: 'unique', field: 'mail' } })
    set('ada', { mail: 'a@x' })(left)
    set('ben', { mail: 'a@x' })(right)
    history.heal()
    const [conflict] = left.all() as [Conflict]
    expect(conflict).toMatchObject({ takesPick: false, takesValue: false })
    const branch = (conflict.branches[0] as Conflict['branches'][number]).dot
    expect(() => left.settle(conflict.id, { kind: 'pick', branch })).toThrow('decide with operations')
    expect(left.open()).toHaveLength(1)
  })

  test('[M5] picking a branch also keeps what it wrote in the same delta', () => {
    const [history, left, right] = begin({ rule: { rule: 'effect', receipt: 'receipt' } })
    const report = (of: string): string => of.padEnd(2 * limits.caseValueBytes)
    set('r', { receipt: 're_1', report: report('left'), by: 'ada' })(left)
    set('r', { receipt: 're_2', report: report('right') })(right)
    history.heal()
    const [conflict] = right.all() as [Conflict]
    const branch = conflict.branches.find(({ agent }) => agent === 'agent-a')?.dot as Dot
    right.settle(conflict.id, { kind: 'pick', branch })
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

  test('[M6] a conflict says that its subject keeps coming back', () => {
    const [history, left, right, third] = begin(fieldRule)
    for (let round = 0; round <= limits.repeatedConflicts; round++) {
      set('k', { a: `left ${round}` })(left)
      set('k', { a: `right ${round}` })(right)
      history.heal()
      const [conflict] = third.open() as [Conflict]
      expect(conflict).toMatchObject({ repeats: round, isRepeated: round >= limits.repeatedConflicts })
      if (conflict.isRepeated) expect(conflict.advice).toContain('again and again')
      third.settle(conflict.id, { kind: 'keep-both' })
      history.heal()
    }
    expect(left.ids()).toHaveLength(limits.repeatedConflicts + 1)
  })

  test('[M8] a conflict with too much evidence is recorded and marked as incomplete', () => {
    const [history, left, right] = begin({ rule: { rule: 'delete' }, before: set('k', { f0: 0 }) })
    remove('k')(left)
    for (let at = 0; at < 25; at++) {
      set('k', Object.fromEntries(Array.from({ length: 12 }, (_, i) => [`f${i}`, `${at}`.padEnd(4_000)])))(right)
    }
    history.heal()
    for (const site of history.sites) expect(site.all()).toMatchObject([{ rule: 'delete', more: true }])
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
      for (let at = 0; at < 3 * limits.casesAtOnce; at++) write(site, site.space, `k${at}`, site.number)
      write(site, space, 'k', site.number)
    }
    // It is the only one who could write them.
    for (const site of history.sites) site.isDown = site !== left
    left.takeAll(right)
    for (const { origin, seq } of same.logs.values()) {
      for (let at = (calm.vector.get(origin) ?? 0) + 1; at <= seq; at++) {
        const body = same.logs.get(origin)?.entry(at)?.body
        if (body !== undefined) left.replica.receive(calm, { origin, seq: at }, body, history.nowMs)
      }
    }
    left.due()
    expect(left.conflicts.cases(left.space).pending.length).toBeGreaterThan(limits.casesAtOnce)
    expect(left.conflicts.cases(calm).pending).toEqual([])
  })

  test('[M4] a delta that was compared and has left the log since becomes a branch', () => {
    const [history, left, right] = begin(fieldRule)
    // The bytes of short ones are kept for a while.
    set('k', { a: 1, long: 'x'.repeat(2_000) })(left)
    // What stands in the entry could be told without the log.
    set('k', { a: 3, long: 'x'.repeat(2_000) })(left)
    set('other', { a: 1 })(left)
    // Logs are pruned by the segment.
    for (let i = 0; i < 600; i++) left.write('filler', counter, 'incr', { by: 1 })
    set('other', { a: 2 })(right)
    left.takeAll(right)
    set('k', { a: 2 })(right)
    left.commit()
    while (left.replica.prune(history.nowMs + 1e12, { keepMs: 0, keepBytes: 0 }).more) left.commit()
    left.commit()
    left.takeAll(right)
    const found = left.all().filter(({ keys }) => keys.includes('k'))
    expect(found.map(({ branches }) => branches.length)).toEqual([3])
  })

  test('[M4] deleting a space deletes its findings', () => {
    for (const when of ['while it runs', 'before it could tidy up']) {
      const [, left, right] = begin(fieldRule)
      set('k', { a: 1 })(left)
      set('k', { a: 2 })(right)
      left.takeAll(right)
      left.commit()
      expect(left.rows.list(findingRows)).not.toEqual([])
      left.replica.deleteSpace('s')
      if (when === 'while it runs') left.due()
      else left.restart()
      left.commit()
      expect(left.rows.list(findingRows), when).toEqual([])
    }
  })

  test('[M8] the comparisons for one large delta are limited, and those that were left out are counted', () => {
    const [history, left, right] = begin(fieldRule)
    for (let at = 0; at < 120; at++)
      set('k', Object.fromEntries(Array.from({ length: 200 }, (_, i) => [`f${i}`, at])))(left)
    set('k', Object.fromEntries(Array.from({ length: 200 }, (_, i) => [`f${i}`, 'x'])))(right)
    left.takeAll(right)
    expect(left.conflicts.cases(left.space).pending).toHaveLength(1)
    expect(left.conflicts.of(left.space).stats.missed).toBeGreaterThan(0)
    history.heal()
    expect(right.open()).toMatchObject([{ keys: ['k'], more: true }])
  })

  test('[M6] different concurrent decisions reopen a case, and equal ones do not', () => {
    const [history, left, right, third, id] = clash()
    left.settle(id, { kind: 'keep-both' })
    right.settle(id, { kind: 'dismiss' })
    history.heal()
    expect(third.open()).toMatchObject([{ id, contradictory: true }])
    third.settle(id, { kind: 'write', value: 3 })
    history.heal()
    for (const site of history.sites) expect(site.open()).toEqual([])
    const [other, one, two, , same] = clash()
    one.settle(same, { kind: 'write', value: 3 })
    two.settle(same, { kind: 'write', value: 3 })
    other.heal()
    expect(one.open()).toEqual([])
  })

  test('[M6] equal concurrent decisions that each miss a branch leave the case open', () => {
    const [history, left, right, third] = begin(fieldRule)
    set('k', { a: 1 })(left)
    set('k', { a: 2 })(third)
    set('k', { a: 3 })(right)
    left.takeFrom(third, third.replica.origin, Infinity)
    const [id] = left.ids() as [string]
    left.settle(id, { kind: 'keep-both' })
    right.takeFrom(third, third.replica.origin, Infinity)
    right.settle(id, { kind: 'keep-both' })
    history.heal()
    expect(third.open()).toMatchObject([{ id, contradictory: false }])
    third.settle(id, { kind: 'keep-both' })
    history.heal()
    for (const site of history.sites) expect(site.open()).toEqual([])
  })

  /** `left` decides, and has no log any more of one write that is against the others; `right` finds it, not knowing of that. */
  function decidedBelowTheLog(): readonly [History, Site, Site, Site] {
    const [history, left, right, third] = begin(fieldRule)
    set('k', { a: 1 })(third)
    set('k', { a: 9 })(right)
    left.takeAll(third)
    left.commit()
    left.replica.prune(history.nowMs + 1e12, { keepMs: 0, keepBytes: 0 })
    left.commit()
    set('k', { a: 2 })(third)
    left.takeAll(third)
    left.takeFrom(right, right.replica.origin, Infinity)
    const [id] = left.ids() as [string]
    expect((left.all() as [Conflict])[0].branches).toHaveLength(2)
    left.settle(id, { kind: 'keep-both' })
    right.takeAll(third)
    expect((right.all() as [Conflict])[0].branches).toHaveLength(3)
    return [history, left, right, third]
  }

  test('[M6] a late finding that the decision had covered does not reopen the case', () => {
    const [history] = decidedBelowTheLog()
    history.heal()
    for (const site of history.sites) expect(site.open()).toEqual([])
    // Nor is there anything to write of it.
    expect(history.written.filter(({ delta }) => delta.reason === 'conflict')).toEqual([])
  })

  test('[M6] a branch that is recorded before the decision arrives does not reopen the case', () => {
    const [history, , right] = decidedBelowTheLog()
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
    right.takeFrom(left, left.replica.origin, Infinity)
    right.settle(right.ids()[0] as string, { kind: 'keep-both' })
    // He hears of the third only now, and what he had seen when he decided is told by his log alone.
    right.takeFrom(third, third.replica.origin, Infinity)
    set('k', { b: 1 })(right)
    left.takeFrom(third, third.replica.origin, Infinity)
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
    right.takeAll(left)
    set('secret', { a: 1 })(right)
    fill(3)
    right.commit()
    const log = right.space.history.log(dot.origin)
    while (log.floor === 1) {
      right.replica.prune(history.nowMs, { keepMs: 1e12, keepBytes: log.bytes - 1 })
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

  test('[M6] a settled case stays settled after restarts and late deliveries', () => {
    const [history, left, right, third] = begin(fieldRule)
    set('k', { a: 1 })(left)
    set('k', { a: 2 })(right)
    left.takeAll(right)
    right.takeAll(left)
    // Both have found it, one has settled it before anybody wrote it down.
    left.settle(left.ids()[0] as string, { kind: 'keep-both' })
    right.restart()
    right.takeAll(left)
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
  test('[M7] an invalid declaration is refused with the name of the setting', () => {
    const wrong: unknown[] = [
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
    for (const rules of wrong) {
      expect(() => declareRules(rules), JSON.stringify(rules)).toThrow(
        expect.objectContaining({ code: 'invalid_argument' }),
      )
    }
    expect(() => declareRules([{ rule: 'field' }], 0)).toThrow(expect.objectContaining({ code: 'invalid_argument' }))
    const many = Array.from({ length: limits.rules + 1 }, (_, at) => ({ rule: 'field', name: String(at) }))
    expect(() => declareRules(many)).toThrow(expect.objectContaining({ code: 'too_large' }))
  })

  test('[M7] the highest version counts, and declaring the same rules again writes nothing', () => {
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
    ]
    const bytes = encodeValue({ version: 9, rules })
    third.transact('newer', [[rulesKey, rulesType, 'declare', { set: { bytes } as RuleSet }]])
    history.heal()
    expect(left.conflicts.of(left.space).stats.notEvaluated).toEqual(['delete', 'telepathy', 'unique'])
    set('k', { a: 1 })(left)
    set('k', { a: 2 })(right)
    history.heal()
    expect(left.all()).toHaveLength(1)
  })

  test('[M7] invalid cells are ignored as rules', () => {
    const [history, left, , third] = begin(fieldRule)
    for (const value of [1, 'rules', { version: 'x' }, { version: 1e9, rules: 'none' }]) {
      third.transact('faulty', [[rulesKey, rulesType, 'declare', { set: { bytes: encodeValue(value) } as RuleSet }]])
      history.heal()
      expect(left.conflicts.of(left.space).rules.set).toBe(defaultRuleSet)
    }
  })
})
