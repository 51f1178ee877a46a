/** Invariants are evaluated on the merged state, regardless of how the replicas synchronized. */
import { describe, expect, test, vi } from 'vitest'
import {
  begin,
  remove,
  set,
  syncMethods,
  unset,
  type History,
  type InitialState,
  type Site,
  type Work,
} from '../../test/support/conflicts/conflicts.test-kit.ts'
import { modelRules, violationsAt } from '../../test/support/conflicts/invariants.test-model.ts'
import { prng } from '../base/prng.ts'
import { counter } from '../crdt/types/counter.ts'
import { log } from '../crdt/types/log.ts'
import { record } from '../crdt/types/record.ts'
import type { Conflict } from './resolve/evidence.ts'
import type { RuleDeclaration } from './rule-set.ts'

interface Scenario extends InitialState {
  readonly rule: RuleDeclaration
  readonly left: Work
  readonly right: Work
  readonly keys: readonly string[]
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
  keys: ['user-1', 'user-2'],
  repair: set('user-2', { mail: 'x@b.c' }),
  other: 'user-1',
}
const reference: Scenario = {
  rule: { rule: 'reference', prefix: 'job-', field: 'plan', to: 'plan-' },
  before: set('plan-1', { goal: 'ship' }),
  left: remove('plan-1'),
  right: set('job-1', { plan: '1' }),
  keys: ['job-1', 'plan-1'],
  repair: remove('job-1'),
  other: 'plan-1',
}
const bound: Scenario = {
  rule: { rule: 'bound', prefix: 'stock', min: 0, hold: false },
  before: add('stock', 5),
  left: add('stock', -4),
  right: add('stock', -4),
  keys: ['stock'],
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
    keys: ['spent-a', 'spent-b'],
    repair: remove('spent-b'),
    other: 'spent-a',
  },
  {
    rule: { rule: 'schema', schema: { dependentRequired: { paid: ['receipt'] } } },
    before: set('order', { receipt: 're_1', amount: 3 }),
    left: unset('order', 'receipt'),
    right: set('order', { paid: true }),
    keys: ['order'],
    repair: unset('order', 'paid'),
  },
]
const effect = {
  rule: { rule: 'effect', key: 'order', receipt: 'receipt' },
  left: set('pay-1', { order: 9, receipt: 're_1' }),
  right: set('pay-2', { order: 9, receipt: 're_2' }),
  keys: ['pay-1', 'pay-2'],
} as const

function partitioned(scenario: Pick<Scenario, 'rule' | 'before' | 'left' | 'right'>): [History, Site, Site, Site] {
  const [history, left, right, third] = begin(scenario)
  scenario.left(left)
  scenario.right(right)
  return [history, left, right, third]
}

function nameOf({ rule }: Pick<Scenario, 'rule'>): string {
  return rule.name ?? rule.rule
}

describe.each(syncMethods)('replicas that synchronize %s', (_, synchronize) => {
  test.each([...scenarios, effect].map((scenario) => [nameOf(scenario), scenario] as const))(
    '[M31] have one conflict for %s',
    (_, scenario) => {
      const [history] = partitioned(scenario)
      synchronize(history)
      expect(history.agreed()).toMatchObject([{ state: 'open', keys: scenario.keys }])
    },
  )

  test.each(scenarios.map((scenario) => [nameOf(scenario), scenario] as const))(
    '[M33] raise nothing for %s if one side has repaired it',
    (_, scenario) => {
      const [history, , right] = partitioned(scenario)
      scenario.repair(right)
      synchronize(history)
      expect(history.sites.flatMap((site) => site.ids())).toEqual([])
    },
  )

  test('[M31] raise a conflict for a receipt that was deleted before they synchronized', () => {
    const [history, left, right] = partitioned(effect)
    remove('pay-1')(left)
    synchronize(history)
    expect(right.all()).toMatchObject([{ state: 'open', keys: ['pay-1', 'pay-2'] }])
  })
})

describe.each(scenarios.map((scenario) => [nameOf(scenario), scenario] as const))('%s', (name, scenario) => {
  test('[M32] a local write that breaks it is rejected, and the error names the other entry', () => {
    const [history, left] = begin(scenario)
    scenario.left(left)
    scenario.right(left)
    const details = { rule: name, ...(scenario.other !== undefined && { other: scenario.other }) }
    expect(left.rejection).toMatchObject(
      name === 'schema'
        ? { code: 'schema_violation', details: { key: 'order' } }
        : { code: 'constraint_violation', details },
    )
    history.heal()
    expect(left.ids()).toEqual([])
  })

  test('[M33] its conflict ends when a write repairs it', () => {
    const [history, , , third] = partitioned(scenario)
    history.heal()
    scenario.repair(third)
    expect(third.rejection).toBeUndefined()
    history.heal()
    expect(history.agreed()).toMatchObject([{ state: 'closed', decisions: [{ agent: 'agent-c' }] }])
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
    const [history, left, right] = partitioned({ ...scenario, rule: { rule: 'field' } })
    history.heal()
    left.declare([scenario.rule], 2)
    history.heal()
    expect(right.all()).toMatchObject([{ state: 'open', keys: scenario.keys }])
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

test('[M32] while the index is incomplete, the write is accepted and becomes a conflict', () => {
  const [history, left] = begin({ rule: { rule: 'field' }, before: unique.left })
  left.declare([unique.rule], 2)
  unique.right(left)
  expect(left.rejection).toBeUndefined()
  history.heal()
  expect(left.all()).toMatchObject([{ state: 'open', keys: ['user-1', 'user-2'] }])
})

test.each([unique, bound])(
  '[M31] a new violation of $rule.rule is not covered by the decision on an earlier one',
  (scenario) => {
    const [history, left, right, third] = partitioned(scenario)
    history.heal()
    const { id, keys } = third.only()
    third.resolve(id, { kind: 'keep-both' })
    for (const key of keys) remove(key)(third)
    scenario.before?.(third)
    history.heal()
    scenario.left(left)
    scenario.right(right)
    history.heal()
    expect(history.agreed()).toMatchObject([{ id, state: 'open', repeats: 1 }])
  },
)

test('[M31] a decision can restore a parent that was deleted', () => {
  const [history, left, right] = partitioned(reference)
  history.healBySnapshots()
  const operations = [{ key: 'plan-1', type: 'record', op: 'set', fields: { goal: 'again' } }]
  right.resolve(right.ids()[0] as string, { kind: 'write', operations })
  history.heal()
  expect([left.read('plan-1', record), left.open()]).toEqual([{ goal: 'again' }, []])
})

test('[M31] deleting a parent raises one conflict for each of many children', () => {
  const [, left, right] = begin(reference)
  reference.left(left)
  right.transact(
    'b',
    Array.from({ length: 1_100 }, (_, at) => [`job-${at}`, record, 'set', { fields: { plan: '1' } }]),
  )
  right.settle()
  right.pullAll(left)
  expect(right.ids()).toHaveLength(1_100)
})

test('[M31] a crash between the deletion of a parent and the check of its children loses no conflict', () => {
  const [, left, right] = partitioned(reference)
  right.settle()
  right.isPaused = true
  right.pullAll(left)
  right.restart()
  right.isPaused = false
  expect(right.ids()).toHaveLength(1)
})

test('[M31] a log whose items refer to a deleted parent is checked once for each page of postings', () => {
  const [, left, right] = begin(reference)
  reference.left(left)
  right.write('job-log', log, 'append', { values: Array.from({ length: 600 }, () => ({ plan: '1' })) })
  const entry = vi.spyOn(right.space, 'entry')
  right.pullAll(left)
  right.settle()
  expect(entry.mock.calls.filter(([key]) => key === 'plan-1').length).toBeLessThan(50)
  expect(right.all()).toMatchObject([{ keys: ['job-log', 'plan-1'] }])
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

test('a rule ignores the entries in `except`', () => {
  const [history, left] = begin({ rule: { ...unique.rule, except: ['user-2'] } })
  unique.left(left)
  unique.right(left)
  history.heal()
  expect([left.rejection, left.ids()]).toEqual([undefined, []])
})

test('[M31] random histories have a conflict for exactly the violations that the model finds', () => {
  const violatedRules = new Set<string | undefined>()
  for (let seed = 1; seed <= 12; seed++) {
    const random = prng(seed)
    const before: Work = (site) => {
      add('stock-0', 4)(site)
      for (const at of [0, 1, 2]) for (const key of [`plan-${at}`, `job-${at}`]) set(key, { owner: 'ada' })(site)
    }
    const [history] = begin({ rule: modelRules, options: { disable: ['field', 'delete'] }, before })
    const receipts = new Map<string, Set<number>>()
    for (let step = 0; step < 50; step++) {
      const [site, other] = [random.below(3), random.below(3)].map((at) => history.sites[at]) as [Site, Site]
      const [job, plan, pay, n] = [
        `job-${random.below(3)}`,
        String(random.below(3)),
        `pay-${random.below(3)}`,
        random.below(2),
      ]
      const writeReceipt: Work = () => {
        set(pay, { receipt: n })(site)
        receipts.set(pay, (receipts.get(pay) ?? new Set<number>()).add(n))
      }
      const works: readonly Work[] = [
        ...[{ mail: `m${n}` }, { plan }, { done: 'yes' }].map((fields) => set(job, fields)),
        ...[job, `plan-${plan}`, pay].map(remove),
        unset(job, 'owner'),
        add(`stock-${n}`, -2),
        writeReceipt,
        () => (site === other ? site.restart() : n === 0 ? site.merge(other) : site.pullAll(other)),
      ]
      random.pick(works)(site)
    }
    history.healBySnapshots()
    const found = history
      .agreed()
      .flatMap(({ state, rule, keys }) => (state === 'open' ? `${rule} ${keys.join()}` : []))
    expect(found.sort(), `seed ${seed}`).toEqual(violationsAt(history.sites[0] as Site, receipts))
    for (const violation of found) violatedRules.add(violation.split(' ')[0])
  }
  expect(violatedRules.size).toBe(modelRules.length)
})

describe('effect', () => {
  const receipts = ({ sides }: Conflict): unknown[] => sides.map(({ values }) => values[0]?.value)

  test('[M32] further receipts are accepted despite the hold and other rules, and stay a conflict when overwritten', () => {
    const [history, left, right] = begin(effect)
    left.declare([effect.rule, { rule: 'unique', field: 'order', hold: false }], 2)
    history.heal()
    effect.left(left)
    effect.right(left)
    set('pay-2', { receipt: 're_3' })(left)
    expect(left.rejection).toBeUndefined()
    set('pay-2', { note: 'held' })(left)
    expect(left.rejection).toMatchObject({ code: 'entry_held' })
    history.heal()
    expect(
      right
        .open()
        .filter(({ kind }) => kind === 'effect')
        .map(receipts),
    ).toEqual([['re_1', 're_2', 're_3']])
  })

  test('[M32] an entry accepts many receipts, and each is a side', () => {
    const [, site] = begin(effect)
    for (let at = 0; at < 12; at++) set('pay-1', { order: 9, receipt: `re_${at}` })(site)
    expect(site.rejection).toBeUndefined()
    expect(site.open().map((conflict) => receipts(conflict).length)).toEqual([12])
  })

  test.each([
    ['deleted', remove('pay-1')],
    ['removed', unset('pay-1', 'receipt')],
  ])('[M31] a receipt that was %s still counts, on a node that never saw it', (_, erase) => {
    const [history, left, right] = begin(effect)
    effect.left(left)
    erase(left)
    expect(left.ids()).toEqual([])
    right.merge(left)
    right.restart()
    effect.right(right)
    history.heal()
    expect(history.agreed().map(receipts)).toEqual([['re_1', 're_2']])
  })

  test.each([{ kind: 'pick', side: 'ada' }, { kind: 'keep-both' }] as const)(
    '[M6] after $kind, repeating a receipt opens nothing, and a third receipt shows all three',
    (choice) => {
      const [history, left, right] = begin({ rule: { rule: 'effect', receipt: 'receipt' } })
      const pay = (site: Site, agent: string, receipt: string): boolean =>
        site.write('pay', record, 'set', { fields: { receipt } }, agent)
      pay(left, 'ada', 're_1')
      pay(right, 'bob', 're_2')
      history.heal()
      expect(left.resolve(left.only().id, choice)).toBe('closed')
      pay(left, 'cy', 're_1')
      expect(left.open()).toEqual([])
      pay(left, 'eve', 're_3')
      history.heal()
      expect(history.agreed().map(receipts)).toEqual([['re_1', 're_2', 're_3']])
    },
  )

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
    history.healBySnapshots()
    expect(left.all()).toMatchObject([{ keys: ['ledger', 'pay-2'] }])
  })
})
