/** Runs each rule through a partition and its healing: what is raised, with which evidence, and how it is resolved. */
import { describe, expect, test } from 'vitest'
import { claim } from '../crdt/types/claim.ts'
import { counter } from '../crdt/types/counter.ts'
import { doc } from '../crdt/types/doc/doc.ts'
import { log } from '../crdt/types/log.ts'
import { record } from '../crdt/types/record.ts'
import { register } from '../crdt/types/register.ts'
import { text } from '../crdt/types/text/text.ts'
import type { CrdtType } from '../crdt/crdt-type-interface.ts'
import type { Choice } from './record/choice.ts'
import type { Conflict } from './resolve/evidence.ts'
import type { RuleDeclaration } from './rule-set.ts'
import { ruleKinds } from './rules/all-rules.ts'
import {
  begin,
  remove,
  set,
  syncMethods,
  unset,
  type InitialState,
  type Work,
} from '../../test/support/conflicts/conflicts.test-kit.ts'
import { faults } from '../../test/support/replica/rows.test-kit.ts'

/** What each side of a partition writes, and how the conflict is then decided. */
interface Scenario extends InitialState {
  readonly rule: RuleDeclaration
  readonly title: string
  readonly left: Work
  readonly right: Work
  /** The default is `keep-both`. */
  readonly choice?: Choice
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
    choice: { kind: 'pick', side: 'agent-a' },
    read: [['agent-7', record]],
    harmless: [set('agent-7', { model: 'large' }), set('agent-7', { task: 't-2' }), set('agent-8', { model: 'cheap' })],
  },
  {
    rule: { rule: 'delete' },
    title: 'a memory is deleted and concurrently corrected',
    before: set('memory-1', { text: 'old' }),
    left: remove('memory-1'),
    right: set('memory-1', { text: 'corrected' }),
    choice: { kind: 'pick', side: 'agent-b' },
    read: [['memory-1', record]],
    harmless: [remove('memory-1'), set('memory-2', { text: 'corrected' })],
  },
  {
    rule: { rule: 'race' },
    title: 'two workers take one job',
    before: set('job-1', { status: 'open' }),
    left: (site) => void site.writeBasedOn(['job-1'], 'job-1', { status: 'taken' }),
    right: (site) => void site.writeBasedOn(['job-1'], 'job-1', { status: 'taken' }),
    read: [['job-1', record]],
    harmless: [
      set('job-1', { status: 'taken' }),
      (site) => void site.writeBasedOn(['job-2'], 'job-2', { status: 'taken' }),
    ],
  },
  {
    rule: { rule: 'claim' },
    title: 'two agents claim the same task',
    left: (site) => void site.write('task-1', claim, 'acquire', { ttlMs: 60_000 }),
    right: (site) => void site.write('task-1', claim, 'acquire', { ttlMs: 60_000 }),
    choice: { kind: 'pick', side: 'agent-a' },
    read: [['task-1', claim]],
    harmless: [(site) => void site.write('task-2', claim, 'acquire', { ttlMs: 60_000 })],
  },
  {
    rule: { rule: 'exclusive', field: 'status', values: [['done', 'cancelled']] },
    title: 'a task is completed and concurrently cancelled',
    before: set('task-1', { status: 'doing' }),
    left: set('task-1', { status: 'done' }),
    right: set('task-1', { status: 'cancelled' }),
    choice: { kind: 'pick', side: 'agent-a' },
    read: [['task-1', record]],
    harmless: [set('task-1', { status: 'done' }), set('task-1', { owner: 'ada' })],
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
    choice: { kind: 'pick', side: 'agent-a' },
    read: [['ticket-1', record]],
    harmless: [set('ticket-1', { status: 'closed' }), set('ticket-1', { other: 'assigned' })],
  },
  {
    rule: { rule: 'effect', prefix: 'refund-', receipt: 'receipt' },
    title: 'two agents refund one order',
    before: set('refund-order-1', { amount: 30 }),
    left: set('refund-order-1', { back: 25, receipt: 're_1' }),
    right: set('refund-order-1', { back: 30, receipt: 're_2' }),
    choice: { kind: 'pick', side: 'agent-a' },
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
    rule: { rule: 'overlap', by: ['room'], start: 'arrives', end: 'leaves' },
    title: 'one room is booked twice for a night',
    left: set('stay-1', { room: 12, arrives: '2027-03-01', leaves: '2027-03-04' }),
    right: set('stay-2', { room: 12, arrives: '2027-03-03', leaves: '2027-03-05' }),
    read: [
      ['stay-1', record],
      ['stay-2', record],
    ],
    harmless: [
      set('stay-2', { room: 12, arrives: '2027-03-04', leaves: '2027-03-05' }),
      set('stay-2', { room: 14, arrives: '2027-03-03', leaves: '2027-03-05' }),
    ],
  },
  {
    rule: { rule: 'check', require: { end: { gt: { field: 'start' } } } },
    title: 'one agent moves the start, and another the end',
    before: set('shift-1', { start: 8, end: 16 }),
    left: set('shift-1', { start: 13 }),
    right: set('shift-1', { end: 12 }),
    choice: { kind: 'write', operations: [{ key: 'shift-1', type: 'record', op: 'set', fields: { end: 21 } }] },
    read: [['shift-1', record]],
    harmless: [set('shift-1', { end: 14 })],
  },
  {
    rule: { rule: 'bound', by: ['ward'], count: true, min: 1, where: { onCall: true } },
    title: 'the last two doctors go off call',
    before: (site) => {
      for (const key of ['doctor-1', 'doctor-2']) set(key, { ward: 'east', onCall: true })(site)
    },
    left: set('doctor-1', { onCall: false }),
    right: set('doctor-2', { onCall: false }),
    choice: { kind: 'write', operations: [{ key: 'doctor-2', type: 'record', op: 'set', fields: { onCall: true } }] },
    read: [
      ['doctor-1', record],
      ['doctor-2', record],
    ],
    harmless: [set('doctor-1', { onCall: false }), set('doctor-3', { ward: 'east', onCall: false })],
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
    rule: { rule: 'stale' },
    title: 'an email is sent based on a plan that was stopped',
    before: set('plan-1', { state: 'go' }),
    left: set('plan-1', { state: 'stop' }),
    right: (site) => void site.writeBasedOn(['plan-1'], 'mail-1', { sent: true }),
    read: [
      ['plan-1', record],
      ['mail-1', record],
    ],
    harmless: [(site) => void site.writeBasedOn(['plan-2'], 'mail-1', { sent: true }), set('mail-1', { sent: true })],
  },
  {
    rule: { rule: 'field' },
    title: 'one key is created as a register and as a log',
    left: (site) => void site.write('note', register, 'set', { value: 'text' }),
    right: (site) => void site.write('note', log, 'append', { values: ['text'] }),
    read: [
      ['note', register],
      ['note', log],
    ],
    harmless: [(site) => void site.write('note', register, 'set', { value: 'text' })],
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
    right: unset('payout-1', 'receipt'),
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
    harmless: [type('note', 26, '\nBring cake.'), type('other', 0, 'Monday')],
  },
  {
    rule: { rule: 'document' },
    title: 'a plan is given two owners',
    before: put('plan', ['owner'], 'nobody'),
    left: put('plan', ['owner'], 'ada'),
    right: put('plan', ['owner'], 'ben'),
    // The visible value depends on the ids of the origins.
    read: [],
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

function describeConflict(conflict: Conflict): string[] {
  const { severity, summary, hold, needsPerson, duplicateRisk, reasons, sides, premises = [], advice } = conflict
  const lines = [
    summary,
    `  ${severity}; writes ${hold ? 'are held' : 'continue'}; ${needsPerson ? 'person' : 'agent'} decides; duplicate risk ${duplicateRisk}`,
    `  rules: ${reasons.map(({ rule }) => rule).join(', ')}`,
  ]
  for (const { name, values, won, result } of sides) {
    lines.push(`  ${name}:`)
    if (won !== undefined) lines.push(`    won, and ${won.did}`)
    // The cells of other types have paths that mean nothing to a reader.
    for (const { key, type, path, value } of values)
      lines.push(`    ${key} ${type === 'record' ? JSON.stringify(path) : type} ${JSON.stringify(value)}`)
    if (result !== undefined) lines.push(`    if picked: ${JSON.stringify(result)}`)
  }
  for (const { key, read, actual, agent } of premises)
    lines.push(`  ${key} was read as ${JSON.stringify(read)}, but ${agent} had written ${JSON.stringify(actual)}`)
  return [...lines, `  advice: ${advice}`]
}

function play(scenario: Scenario): string {
  const { title, choice = { kind: 'keep-both' } } = scenario
  const [history, left, right, third] = begin(scenario)
  scenario.left(left)
  scenario.right(right)
  expect([left.ids(), right.ids()], title).toEqual([[], []])
  history.heal()
  const [conflict, ...others] = history.agreed() as [Conflict]
  expect(others, title).toEqual([])
  expect(third.resolve(conflict.id, choice, 'looked at it', 'person-1'), title).toBe('closed')
  history.heal()
  const decisions = [{ agent: 'person-1', reason: 'looked at it', choice, revision: conflict.revision }]
  const sides = conflict.sides.map(({ name, values }) => ({ name, ...(conflict.task === undefined && { values }) }))
  expect(history.agreed(), title).toMatchObject([{ state: 'closed', decisions, sides }])
  for (const site of history.sites) {
    expect(faults(site.rows, site.space)).toEqual([])
    expect(site.space.tree.root).toEqual(left.space.tree.root)
    const events = site.events.map(({ change, local }) => [change, local])
    expect(events, title).toEqual([
      ['opened', false],
      ['closed', site === third],
    ])
  }
  const reads = scenario.read.map(([key, type]) => `${key} reads ${JSON.stringify(left.read(key, type))}`)
  return [`# ${title}`, '', ...describeConflict(conflict), `after ${JSON.stringify(choice)}:`, ...reads].join('\n')
}

describe('rules', () => {
  test('[M2] every rule raises and resolves its conflict as in the snapshot', async () => {
    // Detectors run outside the pure core: see src/conflicts/driver/detector-tasks.slow.test.ts.
    expect(new Set([...scenarios.map(({ rule }) => rule.rule), 'meaning'])).toEqual(
      new Set(ruleKinds.map(({ name }) => name)),
    )
    await expect(`${scenarios.map(play).join('\n\n')}\n`).toMatchFileSnapshot('conflicts.scenarios.txt')
  })

  // The `document` rule does not compare edits that arrive in a snapshot.
  test.each(scenarios.filter(({ rule: { rule } }) => rule !== 'document'))(
    '[M11] $title: the conflict is the same however the replicas meet',
    (scenario) => {
      const outcomes = syncMethods.map(([, synchronize]) => {
        const [history, left, right] = begin(scenario)
        scenario.left(left)
        scenario.right(right)
        synchronize(history)
        // What a writer had read comes from the log.
        return history.sites.map((site) => [site.only().id, describeConflict({ ...site.only(), premises: [] })])
      })
      for (const outcome of outcomes.flat()) expect(outcome).toEqual(outcomes[0]?.[0])
    },
  )

  test.each(scenarios)(
    '[M3] $title: similar writes that agree, or that follow each other, are no conflict',
    (scenario) => {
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
