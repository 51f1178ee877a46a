/** Runs each rule through a partition and its healing: what is raised, with which evidence, and how it is resolved. */
import { describe, expect, test } from 'vitest'
import { claim } from '../crdt/types/claim.ts'
import { counter } from '../crdt/types/counter.ts'
import { doc } from '../crdt/types/doc.ts'
import { log } from '../crdt/types/log.ts'
import { record } from '../crdt/types/record.ts'
import { register } from '../crdt/types/register.ts'
import { text } from '../crdt/types/text.ts'
import type { CrdtType } from '../crdt/crdt-type-interface.ts'
import type { Choice } from './record/choice.ts'
import type { Conflict } from './resolve/evidence.ts'
import { ruleKinds } from './rules/all-rules.ts'
import { begin, remove, set, type InitialState, type Work } from '../../test/support/conflicts/conflicts.test-kit.ts'
import { faults } from '../../test/support/replica/rows.test-kit.ts'

/** What each side of a partition writes, and how the conflict is then decided. */
interface Scenario extends InitialState {
  readonly title: string
  readonly left: Work
  readonly right: Work
  /** The decision if `pick` is unset. The default is `keep-both`. */
  readonly choice?: Choice
  /** Which branch is picked. */
  readonly pick?: 'left' | 'right'
  /** The entries to read afterwards. */
  readonly read: readonly (readonly [string, CrdtType])[]
  /** Replaces `right` in the variant where the right side has already seen the left one. */
  readonly after?: Work
  /** Alternatives to `right` that must not conflict with `left`. */
  readonly harmless: readonly Work[]
}

const type =
  (key: string, at: number, inserted: string): Work =>
  (site) =>
    void site.write(key, text, 'insert', { at, text: inserted })
const retype =
  (key: string, at: number, count: number, inserted: string): Work =>
  (site) =>
    void site.transact(`agent-${site.node[0]}`, [
      [key, text, 'delete', { at, count }],
      [key, text, 'insert', { at, text: inserted }],
    ])
const put =
  (key: string, path: readonly string[], value: unknown): Work =>
  (site) =>
    void site.write(key, doc, 'set', { path, value })

const scenarios: readonly Scenario[] = [
  {
    rule: { rule: 'field' },
    title: 'two planners set the model of one agent',
    before: set('agent-7', { model: 'small', task: 't-1' }),
    left: set('agent-7', { model: 'large' }),
    right: set('agent-7', { model: 'cheap' }),
    pick: 'left',
    read: [['agent-7', record]],
    harmless: [set('agent-7', { model: 'large' }), set('agent-7', { task: 't-2' }), set('agent-8', { model: 'cheap' })],
  },
  {
    rule: { rule: 'delete' },
    title: 'a memory is deleted and concurrently corrected',
    before: set('memory-1', { text: 'old' }),
    left: remove('memory-1'),
    right: set('memory-1', { text: 'corrected' }),
    pick: 'right',
    read: [['memory-1', record]],
    harmless: [remove('memory-1'), set('memory-2', { text: 'corrected' })],
  },
  {
    rule: { rule: 'claim' },
    title: 'two agents claim the same task',
    left: (site) => void site.write('task-1', claim, 'acquire', { ttlMs: 60_000 }),
    right: (site) => void site.write('task-1', claim, 'acquire', { ttlMs: 60_000 }),
    pick: 'left',
    read: [['task-1', claim]],
    harmless: [
      (site) => void site.write('task-2', claim, 'acquire', { ttlMs: 60_000 }),
      (site) => void site.write('task-1', claim, 'acquire', { ttlMs: 60_000, owner: 'agent-a' }),
    ],
  },
  {
    rule: { rule: 'exclusive', field: 'status', values: [['done', 'cancelled']] },
    title: 'a task is completed and concurrently cancelled',
    before: set('task-1', { status: 'doing' }),
    left: set('task-1', { status: 'done' }),
    right: set('task-1', { status: 'cancelled' }),
    pick: 'left',
    read: [['task-1', record]],
    harmless: [set('task-1', { status: 'done' }), set('task-1', { status: 'doing again' })],
  },
  {
    rule: {
      rule: 'transition',
      field: 'status',
      steps: { open: ['closed', 'assigned'], assigned: ['closed'], closed: [] },
    },
    title: 'a ticket is closed and concurrently assigned',
    before: set('ticket-1', { status: 'open' }),
    left: set('ticket-1', { status: 'closed' }),
    right: set('ticket-1', { status: 'assigned' }),
    pick: 'left',
    read: [['ticket-1', record]],
    harmless: [set('ticket-1', { status: 'closed' }), set('ticket-1', { other: 'assigned' })],
  },
  {
    rule: { rule: 'effect', prefix: 'refund-', receipt: 'receipt' },
    title: 'two agents refund one order',
    before: set('refund-order-1', { amount: 30 }),
    left: set('refund-order-1', { back: 25, receipt: 're_1' }),
    right: set('refund-order-1', { back: 30, receipt: 're_2' }),
    pick: 'left',
    read: [['refund-order-1', record]],
    after: set('refund-order-1', { back: 30, receipt: 're_1' }),
    harmless: [set('refund-order-1', { receipt: 're_1' }), set('refund-order-2', { receipt: 're_2' })],
  },
  {
    rule: { rule: 'unique', field: 'externalId' },
    title: 'two records for one customer',
    left: set('customer-1', { externalId: 'cus_9' }),
    right: set('customer-2', { externalId: 'cus_9' }),
    read: [
      ['customer-1', record],
      ['customer-2', record],
    ],
    harmless: [set('customer-1', { externalId: 'cus_9' }), set('customer-2', { externalId: 'cus_8' })],
  },
  {
    rule: { rule: 'bound', keys: ['stock'], min: 0 },
    title: 'the last items in stock are sold twice',
    before: (site) => void site.write('stock', counter, 'incr', { by: 3 }),
    left: (site) => void site.write('stock', counter, 'incr', { by: -2 }),
    right: (site) => void site.write('stock', counter, 'incr', { by: -2 }),
    read: [['stock', counter]],
    harmless: [
      (site) => void site.write('stock', counter, 'incr', { by: -1 }),
      (site) => void site.write('other', counter, 'incr', { by: -2 }),
    ],
  },
  {
    rule: { rule: 'reference', prefix: 'task-', field: 'plan', to: 'plan-' },
    title: 'a plan is deleted while a task is added to it',
    before: set('plan-1', { goal: 'ship' }),
    left: remove('plan-1'),
    right: set('task-1', { plan: '1' }),
    read: [
      ['plan-1', record],
      ['task-1', record],
    ],
    harmless: [set('task-1', { plan: '2' }), set('note-1', { plan: '1' })],
  },
  {
    rule: { rule: 'stale', field: 'basedOn' },
    title: 'an email is sent based on a plan that was stopped',
    before: set('plan-1', { state: 'go' }),
    left: set('plan-1', { state: 'stop' }),
    right: set('mail-1', { sent: true, basedOn: { 'plan-1': 'v1' } }),
    read: [
      ['plan-1', record],
      ['mail-1', record],
    ],
    harmless: [set('mail-1', { sent: true, basedOn: { 'plan-2': 'v1' } }), set('mail-1', { sent: true })],
  },
  {
    rule: { rule: 'fence', field: 'under' },
    title: 'an agent keeps working after losing its claim during a partition',
    before: (site) => {
      site.write('task-1', claim, 'acquire', { ttlMs: 1000 })
      site.write('task-1', claim, 'release', { fence: 1 })
    },
    left: (site) => void site.write('task-1', claim, 'acquire', { ttlMs: 60_000 }),
    right: set('result-1', { text: 'done', under: { 'task-1': 1 } }),
    read: [
      ['task-1', claim],
      ['result-1', record],
    ],
    after: set('result-1', { text: 'done', under: { 'task-1': 2 } }),
    harmless: [set('result-1', { under: { 'task-1': 2 } }), set('result-1', { under: { 'task-2': 1 } })],
  },
  {
    rule: { rule: 'types' },
    title: 'one key is created as a register and as a log',
    left: (site) => void site.write('note', register, 'set', { value: 'text' }),
    right: (site) => void site.write('note', log, 'append', { values: ['text'] }),
    read: [
      ['note', register],
      ['note', log],
    ],
    harmless: [(site) => void site.write('note', register, 'set', { value: 'other' })],
  },
  {
    rule: {
      rule: 'schema',
      prefix: 'payout-',
      schema: { anyOf: [{ not: { properties: { status: { const: 'paid' } } } }, { required: ['receipt'] }] },
    },
    title: 'a payout is marked as paid while its receipt is removed',
    before: set('payout-1', { status: 'open', receipt: 're_1' }),
    left: set('payout-1', { status: 'paid' }),
    right: (site) => void site.write('payout-1', record, 'unset', { paths: ['receipt'] }),
    read: [['payout-1', record]],
    harmless: [
      set('payout-1', { receipt: 're_2' }),
      set('payout-1', { amount: 1 }),
      set('payout-2', { status: 'paid' }),
    ],
  },
  {
    rule: { rule: 'text' },
    title: 'a sentence is rewritten and concurrently corrected',
    before: type('note', 0, 'We meet on Monday at noon.'),
    left: retype('note', 11, 6, 'Friday'),
    right: type('note', 14, '-'),
    read: [['note', text]],
    harmless: [type('note', 26, ' Bring cake.'), retype('note', 0, 2, 'They'), type('other', 0, 'Monday')],
  },
  {
    rule: { rule: 'document' },
    title: 'a plan is given two owners',
    before: put('plan', ['owner'], 'nobody'),
    left: put('plan', ['owner'], 'ada'),
    right: put('plan', ['owner'], 'ben'),
    read: [['plan', doc]],
    harmless: [put('plan', ['owner'], 'ada'), put('plan', ['goal'], 'ben'), put('other', ['owner'], 'ben')],
  },
  {
    rule: { rule: 'question' },
    title: 'one task is added with two inputs',
    left: set('.skein/task/refund/9', { input: [40] }),
    right: set('.skein/task/refund/9', { input: [50] }),
    choice: { kind: 'write', value: '2' },
    read: [['.skein/task/refund/9', record]],
    harmless: [
      set('.skein/task/refund/9', { input: [40] }),
      set('.skein/task/refund/8', { input: [50] }),
      set('refund/9', { input: [50] }),
    ],
  },
]

function abbreviate(value: unknown): string {
  return JSON.stringify(value, (_, each: unknown) => {
    if (typeof each !== 'object' || each === null || !('origin' in each) || !('seq' in each)) return each
    return `${String(each.origin).slice(0, 1)}${String(each.seq)}`
  })
}

function describeConflict(conflict: Conflict): string[] {
  const lines = [
    `${conflict.severity} ${conflict.kind} ${conflict.id.slice(0, 8)} on ${abbreviate(conflict.subject)}: ${conflict.description}`,
    `  ${conflict.state}; until then ${conflict.safe}; ${conflict.decides} decides; duplicate risk ${conflict.duplicateRisk}`,
  ]
  for (const { dot, agent, changes, supersededBy } of conflict.branches) {
    for (const { key, path, act, value, supersedes } of changes) {
      const later = supersededBy === undefined ? '' : `, later ${abbreviate(supersededBy)}`
      lines.push(
        `  ${abbreviate(dot)} ${agent}: ${act} ${key} ${abbreviate(path)} ${abbreviate(value)} over ${abbreviate(supersedes)}${later}`,
      )
    }
  }
  for (const { key, path, before } of conflict.differences) {
    for (const { agent, value } of before)
      lines.push(`  before: ${key} ${abbreviate(path)} was ${abbreviate(value)} by ${agent}`)
  }
  lines.push(`  advice: ${conflict.advice}`)
  for (const { agent, choice, reason } of conflict.decisions) {
    lines.push(`  decided by ${agent}: ${abbreviate(choice)}${reason === undefined ? '' : ` since ${reason}`}`)
  }
  return lines
}

function play(scenario: Scenario): string {
  const [history, left, right, third] = begin(scenario)
  const lines = [`# ${scenario.title}`, '']
  scenario.left(left)
  scenario.right(right)
  lines.push(`before the heal: ${left.ids().length} and ${right.ids().length}`)
  history.heal()
  const ids = history.sites.map((site) => site.ids())
  expect(ids[0]).toHaveLength(1)
  expect(ids[1]).toEqual(ids[0])
  expect(ids[2]).toEqual(ids[0])
  const all = history.sites.map((site) => site.all())
  expect(all[1]).toEqual(all[0])
  expect(all[2]).toEqual(all[0])
  const [conflict] = third.all() as [Conflict]
  lines.push(...describeConflict(conflict))
  const { branches } = conflict
  const picker = scenario.pick && (scenario.pick === 'left' ? 'agent-a' : 'agent-b')
  const picked = branches.find(({ agent }) => agent === picker)
  const choice: Choice =
    picked === undefined ? (scenario.choice ?? { kind: 'keep-both' }) : { kind: 'pick', branch: picked.dot }
  third.resolve(conflict.id, choice, 'looked at it', 'person-1')
  history.heal()
  lines.push('closed:')
  lines.push(
    ...describeConflict((left.all() as [Conflict])[0]).slice(1, 2),
    ...describeConflict((left.all() as [Conflict])[0]).slice(-1),
  )
  for (const site of history.sites) {
    expect(site.open()).toEqual([])
    expect(site.all()[0]?.branches).toHaveLength(branches.length)
    expect(faults(site.rows, site.space)).toEqual([])
  }
  for (const [key, type] of scenario.read) lines.push(`${key} reads ${JSON.stringify(left.read(key, type))}`)
  const roots = new Set(history.sites.map(({ space }) => [...space.tree.root].join(' ')))
  expect(roots.size).toBe(1)
  // One node wrote the case, and each node saw exactly one event for it.
  for (const site of history.sites) expect(site.events.map(({ change }) => change)).toEqual(['opened', 'closed'])
  expect(history.sites.flatMap(({ events }) => events).filter(({ local }) => local)).toHaveLength(2)
  return lines.join('\n')
}

describe('rules', () => {
  test('[M2] every rule raises and resolves its conflict as in the snapshot', async () => {
    // Detectors run outside the pure core: see src/node/conflicts/detector-tasks.slow.test.ts.
    expect([...scenarios.map(({ rule }) => rule.rule), 'meaning'].sort()).toEqual(
      ruleKinds.map(({ name }) => name).sort(),
    )
    await expect(`${scenarios.map(play).join('\n\n')}\n`).toMatchFileSnapshot('conflicts.scenarios.txt')
  })

  test.each(scenarios.map((scenario) => [scenario.rule.rule, scenario] as const))(
    '[M3] %s raises nothing if there is no conflict',
    (_, scenario) => {
      for (const harmless of scenario.harmless) {
        const [history, left, right] = begin(scenario)
        scenario.left(left)
        harmless(right)
        history.heal()
        expect(history.sites.map((site) => site.ids())).toEqual([[], [], []])
      }
      const [history, left, right] = begin(scenario)
      scenario.left(left)
      history.heal()
      const after = scenario.after ?? scenario.right
      after(right)
      history.heal()
      expect(history.sites.map((site) => site.ids())).toEqual([[], [], []])
    },
  )
})

test('stale fences and overwritten receipts are detected even if only one node writes', () => {
  const rules = [
    { rule: 'fence', field: 'under' },
    { rule: 'effect', prefix: 'refund-', receipt: 'receipt' },
  ] as const
  const [history, site] = begin({ rule: rules[0] as (typeof rules)[0] })
  site.declare(rules, 2)
  const pay = (agent: string, receipt: string): void =>
    void site.write('refund-1', record, 'set', { fields: { receipt } }, agent)
  for (const fence of [1, 2, 3]) {
    site.write('task-1', claim, 'acquire', { ttlMs: 1000 })
    if (fence < 3) site.write('task-1', claim, 'release', { fence })
  }
  set('result-1', { under: { 'task-1': 3 } })(site)
  pay('ada', 're_2')
  pay('ben', 're_2')
  history.heal()
  expect(site.all()).toEqual([])
  set('result-1', { under: { 'task-1': 2 } })(site)
  pay('ben', 're_3')
  history.heal()
  expect(site.open().map(({ rule, branches }) => [rule, branches.length])).toEqual(
    expect.arrayContaining([
      ['fence', 2],
      ['effect', 2],
    ]),
  )
  expect(site.open()).toHaveLength(2)
  const summary = 'ben changed refund-1 after ada: one idempotency key has two different receipts.'
  expect(site.open().map((conflict) => conflict.summary)).toContain(summary)
  for (const { id, branches } of site.open()) {
    const [{ dot }] = branches as [Conflict['branches'][number]]
    site.resolve(
      id,
      site.all().some((conflict) => conflict.id === id && conflict.canPick)
        ? { kind: 'pick', branch: dot }
        : { kind: 'keep-both' },
      'asked',
      'ada',
    )
  }
  pay('eve', 're_9')
  expect(site.open().map((conflict) => conflict.summary)).toEqual([
    summary.replace('ben', 'eve').replace('after ada', 'after ben and ada'),
  ])
})

test('[M2] an overwritten receipt is detected after its delta has been pruned from the log', () => {
  const rule = { rule: 'effect', prefix: 'refund-', receipt: 'receipt' } as const
  const [history, left, right, late] = begin({ rule })
  left.write('refund-1', record, 'set', { fields: { receipt: 're_1' } }, 'ada')
  right.pullAll(left)
  late.merge(left)
  late.write('refund-1', record, 'set', { fields: { receipt: 're_2' } }, 'ben')
  history.heal()
  for (const site of history.sites) {
    expect(site.open()).toMatchObject([{ rule: 'effect', branches: [{ agent: 'ada' }, { agent: 'ben' }] }])
  }
})

/** Runs several writes in sequence on one site. */
const all =
  (...works: readonly Work[]): Work =>
  (site) => {
    for (const work of works) work(site)
  }
const status = (value: string): Work => set('t', { status: value })
const acquire: Work = (site) => void site.write('t-claim', claim, 'acquire', { ttlMs: 60_000 })
const release: Work = (site) => void site.write('t-claim', claim, 'release', { fence: 1 })
const steps = { todo: ['doing'], doing: ['review'], review: ['done'], done: [] }

describe('writers that converge on the same value leave no open conflict', () => {
  const field = { rule: 'field' } as const
  const transition = { rule: 'transition', field: 'status', steps } as const
  test.each([
    [
      'both wrote the same sequence',
      field,
      all(status('doing'), status('done')),
      all(status('doing'), status('done')),
      'closed',
    ],
    ['one took a detour', field, status('done'), all(status('doing'), status('done')), 'closed'],
    ['they ended differently', field, all(status('doing'), status('done')), status('doing'), 'open'],
    ['one lags behind', transition, status('doing'), all(...['doing', 'review', 'done'].map(status)), 'closed'],
    [
      'the visible value lags behind',
      transition,
      all(...['doing', 'review', 'done'].map(status)),
      status('doing'),
      'open',
    ],
    [
      'one returned to the initial state',
      transition,
      all(...['doing', 'todo'].map(status)),
      all(...['doing', 'review', 'done'].map(status)),
      'open',
    ],
    ['a claim was released before the other was acquired', { rule: 'claim' }, all(acquire, release), acquire, 'closed'],
    ['a claim was released after the other was acquired', { rule: 'claim' }, acquire, all(acquire, release), 'open'],
  ] as const)('%s', (_, rule, left, right, state) => {
    const [history, first, second, third] = begin({ rule, before: status('todo') })
    left(first)
    right(second)
    history.heal()
    expect(third.all().map((conflict) => conflict.state)).toEqual([state])
    expect([first, second].map((site) => site.ids())).toEqual([third.ids(), third.ids()])
    expect(first.write('t', record, 'set', { fields: { note: 'on' } })).toBe(state === 'closed' || rule !== transition)
  })

  test('a later write over both values is not an agreement, and closes the case as overwritten', () => {
    const [history, first, second, third] = begin({ rule: field, before: status('todo') })
    status('doing')(first)
    status('done')(second)
    history.exchange()
    status('done')(third)
    history.heal()
    expect(third.all()).toMatchObject([{ state: 'closed', decisions: [{ agent: 'policy:evidence' }] }])
  })
})
