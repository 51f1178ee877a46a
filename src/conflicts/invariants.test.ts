/** Invariants are evaluated on the merged state, regardless of how the replicas synchronized. */
import { describe, expect, test, vi } from 'vitest'
import {
  History,
  begin,
  remove,
  set,
  type InitialState,
  type Site,
  type Work,
} from '../../test/support/conflicts/conflicts.test-kit.ts'
import { counter } from '../crdt/types/counter.ts'
import { log } from '../crdt/types/log.ts'
import { record } from '../crdt/types/record.ts'
import { text } from '../crdt/types/text.ts'
import type { Conflict } from './resolve/evidence.ts'
import type { RuleDeclaration } from './rule-set.ts'

interface Scenario extends InitialState {
  readonly left: Work
  readonly right: Work
  readonly subject: readonly unknown[]
  /** Undoes what `right` did. */
  readonly repair: Work
  readonly other?: string
}

const add =
  (key: string, by: number): Work =>
  (site) =>
    void site.write(key, counter, 'incr', { by })

const unique: Scenario = {
  rule: { rule: 'unique', field: 'mail' },
  left: set('user-1', { mail: 'a@b.c' }),
  right: set('user-2', { mail: 'a@b.c' }),
  subject: ['a@b.c'],
  repair: set('user-2', { mail: 'x@b.c' }),
  other: 'user-1',
}
const reference: Scenario = {
  rule: { rule: 'reference', prefix: 'job-', field: 'plan', to: 'plan-' },
  before: set('plan-1', { goal: 'ship' }),
  left: remove('plan-1'),
  right: set('job-1', { plan: '1' }),
  subject: ['plan-1', 'job-1'],
  repair: remove('job-1'),
  other: 'plan-1',
}
const bound: Scenario = {
  rule: { rule: 'bound', prefix: 'stock', min: 0, safe: 'keep-both' },
  before: add('stock', 5),
  left: add('stock', -4),
  right: add('stock', -4),
  subject: ['stock'],
  repair: add('stock', 4),
}
const scenarios: readonly Scenario[] = [
  unique,
  reference,
  bound,
  {
    rule: { rule: 'bound', name: 'together', prefix: 'spent-', together: true, max: 10 },
    left: add('spent-a', 6),
    right: add('spent-b', 6),
    subject: ['spent-'],
    repair: remove('spent-b'),
    other: 'spent-a',
  },
  {
    rule: { rule: 'schema', schema: { dependentRequired: { paid: ['receipt'] } } },
    before: set('order', { receipt: 're_1', amount: 3 }),
    left: (site) => void site.write('order', record, 'unset', { paths: ['receipt'] }),
    right: set('order', { paid: true }),
    subject: ['order'],
    repair: (site) => void site.write('order', record, 'unset', { paths: ['paid'] }),
  },
]
const effect = {
  rule: { rule: 'effect', key: 'order', receipt: 'receipt' },
  left: set('pay-1', { order: 9, receipt: 're_1' }),
  right: set('pay-2', { order: 9, receipt: 're_2' }),
  subject: [9],
} as const

function prune(history: History, site: Site): void {
  site.commit()
  site.replica.prune(history.nowMs + 1e12, { retentionMs: 0, retentionBytes: 0 })
  site.commit()
}

/** Every site merges the others' snapshots, and then they exchange deltas until quiescence. */
function healBySnapshots(history: History): void {
  for (const to of history.sites) for (const from of history.sites) if (to !== from) to.merge(from)
  history.heal()
}

const syncMethods: Readonly<Record<string, (history: History, left: Site, right: Site) => void>> = {
  'through the log': (history) => history.heal(),
  'after a restart': (history) => {
    for (const site of history.sites) site.restart()
    history.heal()
  },
  'with one side pruned': (history, left, right) => {
    prune(history, left)
    left.pullAll(right)
    healBySnapshots(history)
  },
  'with both sides pruned': (history) => {
    for (const site of history.sites) prune(history, site)
    healBySnapshots(history)
  },
}

function partitioned(scenario: Pick<Scenario, 'rule' | 'before' | 'left' | 'right'>): [History, Site, Site, Site] {
  const [history, left, right, third] = begin(scenario)
  scenario.left(left)
  scenario.right(right)
  return [history, left, right, third]
}

function nameOf({ rule }: InitialState): string {
  return rule.name ?? rule.rule
}

describe.each(Object.entries(syncMethods))('replicas that synchronize %s', (_, synchronize) => {
  test.each([...scenarios, effect].map((scenario) => [nameOf(scenario), scenario] as const))(
    '[M31] raise one case for %s, with the same id as through the log',
    (_, scenario) => {
      const [history, left, right] = partitioned(scenario)
      synchronize(history, left, right)
      const [byLog, expected] = partitioned(scenario)
      byLog.heal()
      for (const site of history.sites) {
        expect(site.all()).toMatchObject([{ id: expected.ids()[0], state: 'open', subject: scenario.subject }])
      }
    },
  )

  test.each(scenarios.map((scenario) => [nameOf(scenario), scenario] as const))(
    '[M33] raise nothing for %s if one side has repaired it',
    (_, scenario) => {
      const [history, left, right] = partitioned(scenario)
      scenario.repair(right)
      synchronize(history, left, right)
      expect(history.sites.flatMap((site) => site.ids())).toEqual([])
    },
  )

  test('[M31] raise a case for a receipt that was deleted before they synchronized', () => {
    const [history, left, right] = partitioned(effect)
    remove('pay-1')(left)
    synchronize(history, left, right)
    history.pass(30)
    expect(right.all()).toMatchObject([{ state: 'open', keys: ['pay-1', 'pay-2'] }])
  })
})

describe.each(scenarios.map((scenario) => [nameOf(scenario), scenario] as const))('%s', (name, scenario) => {
  test('[M32] a local write that breaks it is rejected, and the error names the other entry', () => {
    const [history, left] = begin(scenario)
    scenario.left(left)
    scenario.right(left)
    const details = { rule: name, ...(scenario.other !== undefined && { other: scenario.other }) }
    expect(left.rejection).toMatchObject({ code: 'constraint_violation', details })
    history.heal()
    expect(left.ids()).toEqual([])
  })

  test('[M33] its case closes when a write repairs it', () => {
    const [history, , , third] = partitioned(scenario)
    history.heal()
    scenario.repair(third)
    expect(third.rejection).toBeUndefined()
    history.heal()
    for (const site of history.sites) {
      expect(site.all()).toMatchObject([{ state: 'closed', decisions: [{ agent: 'policy:evidence' }] }])
    }
  })

  test('[M31] a dismissed violation is not raised again by a restart, a rebuild or a new node', () => {
    const [history, left, right, third] = partitioned(scenario)
    third.isDown = true
    history.heal()
    left.resolve(left.ids()[0] as string, { kind: 'dismiss' })
    history.heal()
    left.restart()
    right.space.indexes.rebuild()
    third.isDown = false
    third.merge(left)
    history.heal()
    for (const site of history.sites) expect(site.all()).toMatchObject([{ state: 'closed' }])
  })

  test('[M31] building the index detects a violation that predates the rule', () => {
    const [history, left, right] = partitioned({ ...scenario, rule: { rule: 'types' } })
    history.heal()
    left.declare([scenario.rule], 2)
    history.heal()
    expect(right.all()).toMatchObject([{ state: 'open', subject: scenario.subject }])
  })
})

test('[M32] a transaction is checked against its final state', () => {
  const [, site] = begin(unique)
  site.declare([unique.rule, reference.rule], 2)
  const write = (...entries: readonly (readonly [string, object])[]): boolean =>
    site.transact(
      'a',
      entries.map(([key, fields]) => [key, record, 'set', { fields }]),
    )
  expect(write(['user-1', { mail: 'a' }], ['user-2', { mail: 'a' }])).toBe(false)
  expect(write(['user-1', { mail: 'a' }], ['user-2', { mail: 'b' }])).toBe(true)
  expect(write(['user-1', { mail: 'b' }], ['user-2', { mail: 'a' }])).toBe(true)
  expect(write(['job-1', { plan: '1' }], ['plan-1', { goal: 'ship' }])).toBe(true)
  expect(site.remove('plan-1')).toBe(false)
  expect(site.rejection).toMatchObject({ details: { key: 'plan-1', other: 'job-1' } })
  const isRemoved = site.change('a', (change) => {
    for (const key of ['plan-1', 'job-1']) change.delete(site.space.entry(key), () => undefined)
  })
  expect(isRemoved).toBe(true)
})

test('[M32] a write may reduce a violation, which stays dismissed, and must not increase it', () => {
  const [history, left, right] = partitioned(bound)
  history.heal()
  left.resolve(left.ids()[0] as string, { kind: 'dismiss' })
  expect(left.write('stock', counter, 'incr', { by: -1 })).toBe(false)
  expect(left.write('stock', counter, 'incr', { by: 1 })).toBe(true)
  history.heal()
  expect([right.read('stock', counter), right.open()]).toEqual([-2, []])
})

test('[M32] while the index is incomplete, the write is accepted and becomes a case', () => {
  const [history, left] = begin({ rule: { rule: 'types' }, before: unique.left })
  left.declare([unique.rule], 2)
  unique.right(left)
  expect(left.rejection).toBeUndefined()
  history.heal()
  expect(left.all()).toMatchObject([{ state: 'open', keys: ['user-1', 'user-2'] }])
})

test('[M31] a new violation of a subject that was decided is a new case', () => {
  const [history, left, right, third] = partitioned(unique)
  history.heal()
  third.resolve(third.ids()[0] as string, { kind: 'keep-both' })
  for (const key of ['user-1', 'user-2']) remove(key)(third)
  history.heal()
  unique.left(left)
  unique.right(right)
  syncMethods['with both sides pruned']?.(history, left, right)
  for (const site of history.sites)
    expect(
      site
        .all()
        .map(({ state }) => state)
        .sort(),
    ).toEqual(['closed', 'open'])
})

test('[M31] checks that were queued by a snapshot survive a crash', () => {
  const [history, left, right] = partitioned(unique)
  left.merge(right)
  left.restart()
  for (const site of history.sites) site.isDown = site !== left
  history.pass(3)
  expect(left.all()).toMatchObject([{ subject: unique.subject }])
})

test('[M31] a decision can restore a parent whose deletion has been pruned from the log', () => {
  const [history, left, right] = partitioned(reference)
  syncMethods['with both sides pruned']?.(history, left, right)
  const operations = [{ key: 'plan-1', type: 'record', op: 'set', fields: { goal: 'again' } }]
  right.resolve(right.ids()[0] as string, { kind: 'write', operations })
  history.heal()
  expect([left.read('plan-1', record), left.open()]).toEqual([{ goal: 'again' }, []])
})

test('[M31] deleting a parent raises one case for each of many children', () => {
  const [history, left, right] = begin(reference)
  reference.left(left)
  right.transact(
    'b',
    Array.from({ length: 1_100 }, (_, at) => [`job-${at}`, record, 'set', { fields: { plan: '1' } }]),
  )
  while (right.conflicts.of(right.space).invariants.hasBacklog) right.due()
  right.pullAll(left)
  while (right.conflicts.of(right.space).invariants.hasBacklog) right.due()
  expect(right.ids()).toHaveLength(1_100)
  expect(history.sites[2]?.ids()).toEqual([])
})

test('[M31] a log whose items refer to a deleted parent is checked once for each page of postings', () => {
  const [, left, right] = begin(reference)
  reference.left(left)
  right.write('job-log', log, 'append', { values: Array.from({ length: 600 }, () => ({ plan: '1' })) })
  const entry = vi.spyOn(right.space, 'entry')
  right.pullAll(left)
  while (right.conflicts.of(right.space).invariants.hasBacklog) right.due()
  expect(entry.mock.calls.filter(([key]) => key === 'plan-1').length).toBeLessThan(50)
  expect(right.all()).toMatchObject([{ subject: ['plan-1', 'job-log'] }])
})

test('[M32] the items of a log are checked against their parents', () => {
  const [, site] = begin(reference)
  const append = (plan: string): boolean => site.write('job-log', log, 'append', { values: [{ plan }] })
  expect([append('1'), append('2'), site.remove('plan-1')]).toEqual([true, false, false])
  const isRemoved = site.change('a', (change) => {
    for (const key of ['plan-1', 'job-log']) change.delete(site.space.entry(key), () => undefined)
  })
  expect(isRemoved).toBe(true)
})

test('[M31] a scan that finds more subjects than the queue holds does not restart itself', () => {
  const [, site] = begin(reference)
  const { invariants } = site.conflicts.of(site.space)
  const indexed = vi.spyOn(invariants, 'indexed')
  reference.right(site)
  const [index] = indexed.mock.calls[0] as Parameters<typeof invariants.indexed>
  const after = Array.from({ length: 100_001 }, (_, at) => ({ value: `plan-${at}` }))
  invariants.indexed(index, 'job-log', { before: [], after }, true)
  expect(site.space.indexes.nextScan()).toBeUndefined()
})

test('a rule ignores the entries in `except`', () => {
  const [history, left] = begin({ rule: { ...unique.rule, except: ['user-2'] } })
  unique.left(left)
  unique.right(left)
  history.heal()
  expect([left.rejection, left.ids()]).toEqual([undefined, []])
})

describe('effect', () => {
  const receipts = ({ branches }: Conflict): unknown[] => branches.map(({ changes }) => changes[0]?.value)

  test('[M32] further receipts are accepted despite the hold and other rules, and stay a case when overwritten', () => {
    const [history, left, right] = begin(effect)
    left.declare([effect.rule, { rule: 'unique', field: 'order', safe: 'keep-both' }], 2)
    history.heal()
    effect.left(left)
    effect.right(left)
    set('pay-2', { receipt: 're_3' })(left)
    expect(left.rejection).toBeUndefined()
    set('pay-2', { note: 'held' })(left)
    expect(left.rejection).toMatchObject({ code: 'entry_held' })
    history.pass(30)
    expect(
      right
        .open()
        .filter(({ kind }) => kind === 'effect')
        .map(receipts),
    ).toEqual([['re_1', 're_2', 're_3']])
  })

  test('[M32] an entry accepts more receipts than the index retains', () => {
    const [, site] = begin(effect)
    for (let at = 0; at < 12; at++) set('pay-1', { order: 9, receipt: `re_${at}` })(site)
    expect(site.rejection).toBeUndefined()
    expect(site.open().map((conflict) => receipts(conflict).length)).toEqual([12])
  })

  test('[M31] a receipt is remembered after its deletion and a restart, but not after a purge', () => {
    for (const isPurged of [false, true]) {
      const [history, left] = begin(effect)
      effect.left(left)
      remove('pay-1')(left)
      history.heal()
      for (const site of isPurged ? history.sites : []) site.space.indexes.forget('pay-1')
      left.restart()
      effect.right(left)
      history.heal()
      expect(left.all().map(receipts)).toEqual(isPurged ? [] : [['re_1', 're_2']])
    }
  })

  test('an entry can be reused for another idempotency key', () => {
    const [history, left] = begin(effect)
    effect.left(left)
    set('pay-1', { order: 10 })(left)
    set('pay-1', { receipt: 're_2' })(left)
    history.heal()
    expect(left.ids()).toEqual([])
  })

  test('[M31] the items of a log are receipts too', () => {
    const [history, left, right] = begin(effect)
    left.write('ledger', log, 'append', {
      values: [
        { order: 8, receipt: 're_0' },
        { order: 9, receipt: 're_1' },
      ],
    })
    effect.right(right)
    healBySnapshots(history)
    expect(left.all()).toMatchObject([{ subject: [9], keys: ['ledger', 'pay-2'] }])
  })
})

describe('rules that need the log', () => {
  const rules: readonly RuleDeclaration[] = [
    { rule: 'stale', field: 'basedOn' },
    { rule: 'fence', field: 'under' },
    { rule: 'field' },
  ]
  const missed = (history: History): number =>
    history.sites.reduce((sum, { conflicts, space }) => sum + conflicts.of(space).stats.missed, 0)
  const type =
    (at: number, letters: string): Work =>
    (site) =>
      void site.write('note', text, 'insert', { at, text: letters })

  function merged(
    declared: readonly RuleDeclaration[] | undefined,
    way: string,
    ...works: readonly Work[]
  ): [History, Conflict[]] {
    const history = new History(2)
    const [left, right] = history.sites as [Site, Site]
    if (declared !== undefined) left.declare(declared)
    type(0, 'We meet on Monday.')(left)
    history.heal()
    for (const [at, work] of works.entries()) work(history.sites[at] as Site)
    syncMethods[way]?.(history, left, right)
    expect(right.all()).toEqual(left.all())
    return [history, left.all()]
  }

  describe.each(['with one side pruned', 'with both sides pruned'])('%s', (way) => {
    test('[M34] one case names the rules, and the merge is counted as missed', () => {
      const [history, conflicts] = merged(rules, way, set('a', { n: 1 }), set('b', { n: 2 }))
      expect(conflicts).toMatchObject([{ kind: 'unchecked', state: 'open', subject: ['fence', 'stale'] }])
      expect(conflicts[0]?.summary).toContain('fence and stale')
      expect(missed(history)).toBeGreaterThan(0)
    })

    test('[M34] a node that only lagged raises no case', () => {
      const [history, conflicts] = merged(rules, way, set('a', { n: 1 }))
      expect([conflicts, missed(history)]).toEqual([[], 0])
    })

    test('[M34] the default rules only count the merge, unless both sides changed one text', () => {
      const [history, conflicts] = merged(undefined, way, set('a', { n: 1 }), type(0, 'x'))
      expect(conflicts).toEqual([])
      expect(missed(history)).toBeGreaterThan(0)
      expect(merged(undefined, way, remove('note'), type(5, 'x'))[1]).toMatchObject([
        { kind: 'unchecked', keys: ['note'] },
      ])
      expect(merged(undefined, way, type(5, 'x'), remove('note'))[1]).toHaveLength(1)
    })
  })
})
