/** What is done about cases by one node for all: settled by policies, told, asked about, undone. */
import { expect, test, vi } from 'vitest'
import { SkeinError } from '../../base/errors.ts'
import type { Dot } from '../../crdt/dot.ts'
import { counter } from '../../crdt/types/counter.ts'
import { record } from '../../crdt/types/record.ts'
import type { Choice } from '../record/choice.ts'
import type { Conflict } from './evidence.ts'
import type { PolicyDeclaration, WorkflowDeclaration } from './policy.ts'
import type { RuleDeclaration } from '../rule-set.ts'
import type { NodeId } from '../../wire/frame.ts'
import {
  History,
  type Errand,
  type ErrandOutcome,
  type Site,
} from '../../../test/support/conflicts/conflicts.test-kit.ts'
import type { ConflictCapabilities, ConflictJob } from './conflict-jobs.ts'

const able: ConflictCapabilities = { targets: 2, resolvers: new Set(['model']), actions: new Set(['refund back']) }
const unable: ConflictCapabilities = { targets: 0, resolvers: new Set(), actions: new Set() }
const minuteMs = 60_000

/** Two writers of one field who do not know of one another yet. */
function clash(
  beside: WorkflowDeclaration,
  rule: Partial<RuleDeclaration> = {},
  abilities: ConflictCapabilities = able,
  writers: readonly [string, string] = ['agent-a', 'agent-b'],
): [History, Site, Site, Site] {
  const history = new History(3, abilities)
  const [a, b, c] = history.sites as [Site, Site, Site]
  a.declare([{ rule: 'field', ...rule }], 1, beside)
  history.pass(1)
  a.write('order-1', record, 'set', { fields: { status: 'paid' } }, writers[0])
  b.write('order-1', record, 'set', { fields: { status: 'cancelled' } }, writers[1])
  return [history, a, b, c]
}

function agreed(history: History): Conflict {
  const [first, ...others] = history.sites.filter(({ isDown }) => !isDown).map((site) => site.all())
  for (const other of others) expect(other).toEqual(first)
  expect(first).toHaveLength(1)
  return first?.[0] as Conflict
}

/** The first who is to do something outside. */
function setOut(history: History): Site | undefined {
  for (let second = 0; second < 20; second++, history.nowMs += 1_000) {
    history.exchange()
    for (const site of history.sites) {
      if (site.isDown) continue
      site.due()
      if (site.jobs.length > 0) return site
    }
  }
  return undefined
}

const kinds = (jobs: readonly Errand[]): string[] =>
  jobs.map((job) => (job.kind === 'notify' ? `notify ${job.level}` : job.kind))

test('[M22] a policy settles a case with one decision by one node and without a notice', () => {
  const [history] = clash({ policies: [{ name: 'newest', settle: 'keep-last' }] })
  expect(history.pass(30)).toEqual([])
  const settled = agreed(history)
  expect(settled).toMatchObject({ state: 'settled', stage: 'resolved' })
  expect(settled.decisions).toMatchObject([{ agent: 'policy:newest', choice: { kind: 'pick' } }])
  for (const site of history.sites) {
    expect(site.read('order-1', record)).toEqual({ status: 'cancelled' })
    expect(site.conflicts.jobs.size).toBe(0)
  }
})

test('[M22] a policy waits for its time, and leaves a case alone that somebody handles', () => {
  const [history, a] = clash({ policies: [{ name: 'late', settle: 'keep-first', afterMs: minuteMs }] }, {}, unable)
  history.pass(40)
  expect(agreed(history).state).toBe('open')
  history.pass(30)
  expect(agreed(history)).toMatchObject({ state: 'settled', decisions: [{ agent: 'policy:late' }] })
  const [other, there] = clash({ policies: [{ name: 'late', settle: 'keep-first', afterMs: minuteMs }] }, {}, unable)
  other.pass(10)
  there.say('assign', { to: 'ada' })
  other.pass(100)
  expect(agreed(other)).toMatchObject({ state: 'open', stage: 'assigned' })
  expect(a.read('order-1', record)).toEqual({ status: 'paid' })
})

test('[M22] a policy that cannot write because the disk is slow settles the case later', () => {
  const policies = [{ name: 'late', settle: 'keep-first', afterMs: minuteMs }] as const
  const [history] = clash({ policies }, {}, unable)
  history.pass(40)
  const behind = new SkeinError('busy', 'bytes wait for the disk')
  const all = history.sites.map(({ replica }) => vi.spyOn(replica, 'transact').mockThrow(behind))
  history.pass(40)
  expect(agreed(history).state).toBe('open')
  for (const one of all) one.mockRestore()
  history.pass(40)
  expect(agreed(history)).toMatchObject({ state: 'settled', decisions: [{ agent: 'policy:late' }] })
})

test('[M22] only a policy that names the rule settles a conflict that requires a person', () => {
  const rule = { decides: 'person' } as const
  const [general] = clash({ policies: [{ name: 'any', settle: 'dismiss' }] }, rule, unable)
  general.pass(30)
  expect(agreed(general).state).toBe('open')
  const [named] = clash({ policies: [{ name: 'this', settle: 'dismiss', rules: ['field'] }] }, rule, unable)
  named.pass(30)
  expect(agreed(named).stage).toBe('dismissed')
})

test('[M22] the write of a person wins over concurrent writes of agents', () => {
  const people = { people: ['ada', 'ops-*'], policies: [{ name: 'people first', settle: 'person' }] } as const
  const [history, a] = clash(people, {}, unable, ['ops-bob', 'agent-b'])
  history.pass(20)
  expect(agreed(history)).toMatchObject({ state: 'settled', decisions: [{ agent: 'policy:people first' }] })
  expect(a.read('order-1', record)).toEqual({ status: 'paid' })
  const [both] = clash(people, {}, unable, ['ops-bob', 'ada'])
  both.pass(20)
  expect(agreed(both).state).toBe('open')
  const [neither] = clash(people, {}, unable)
  neither.pass(20)
  expect(agreed(neither).state).toBe('open')
})

test('[M22] policies leave a recurring conflict to people from time to time', () => {
  const [history, a, b] = clash({ policies: [{ name: 'newest', settle: 'keep-last' }] })
  const told: number[] = []
  for (let round = 1; round <= 13; round++) {
    const wasTold = kinds(history.pass(20)).includes('notify 0')
    const [open] = a.open()
    expect(open !== undefined).toBe(wasTold)
    if (open !== undefined) {
      told.push(round)
      a.settle(open.id, { kind: 'keep-both' }, undefined, 'ada')
      history.pass(5)
    }
    a.write('order-1', record, 'set', { fields: { status: `left ${round}` } })
    b.write('order-1', record, 'set', { fields: { status: `right ${round}` } })
  }
  expect(told).toEqual([4, 7, 13])
})

/** Three wrote apart, and a person decided before he heard of the third. */
function decidedBefore(policy: PolicyDeclaration, third: string): History {
  const history = new History(3, unable)
  const [a, b, c] = history.sites as [Site, Site, Site]
  a.declare([{ rule: 'field' }], 1, { people: ['ada', 'bob'], policies: [policy] })
  history.pass(1)
  a.write('order-1', record, 'set', { fields: { status: 'paid' } })
  b.write('order-1', record, 'set', { fields: { status: 'cancelled' } })
  c.write('order-1', record, 'set', { fields: { status: 'lost' } }, third)
  a.takeAll(b)
  const [found] = a.all()
  a.settle(found?.id ?? '', { kind: 'write', value: 'refunded' }, undefined, 'ada')
  history.pass(20)
  return history
}

test("[M22] a later branch lets no other policy overrule a person's decision", () => {
  const history = decidedBefore({ name: 'newest', settle: 'keep-last' }, 'agent-c')
  expect(agreed(history)).toMatchObject({ state: 'open', decisions: [{ agent: 'ada' }] })
})

test("[M22] a person's decision stands against later writes of agents, but not of another person", () => {
  const peopleFirst = { name: 'people first', settle: 'person' } as const
  expect(agreed(decidedBefore(peopleFirst, 'agent-c')).state).toBe('settled')
  expect(agreed(decidedBefore(peopleFirst, 'bob'))).toMatchObject({ state: 'open', decisions: [{ agent: 'ada' }] })
})

test("[M22] a policy does not repeat the operations of a person's decision", () => {
  const history = new History(3, unable)
  const [a, b, c] = history.sites as [Site, Site, Site]
  const policies = [{ name: 'people first', settle: 'person' }] as const
  a.declare([{ rule: 'bound', keys: ['stock'], min: 0 }], 1, { people: ['ada'], policies })
  a.write('stock', counter, 'incr', { by: 3 })
  history.pass(1)
  for (const site of history.sites) site.write('stock', counter, 'incr', { by: -2 })
  a.takeAll(b)
  const operations = [{ key: 'stock', type: 'counter', op: 'incr', by: 1 }]
  a.settle(a.ids()[0] as string, { kind: 'write', operations }, undefined, 'ada')
  history.pass(20)
  expect(c.read('stock', counter)).toBe(-2)
  expect(agreed(history)).toMatchObject({ state: 'open', decisions: [{ agent: 'ada' }] })
})

test('[M22] an agent that may not decide can still propose', () => {
  const [history, a] = clash({ people: ['ada'] }, { decides: 'person' }, unable)
  history.pass(5)
  const { id, revision } = agreed(history)
  const dismiss: Choice = { kind: 'dismiss' }
  expect(() => a.settle(id, dismiss)).toThrow(expect.objectContaining({ code: 'not_entitled' }))
  a.say('propose', { proposal: { choice: dismiss, revision, confidence: 1 } })
  a.settle(id, dismiss, undefined, 'ada')
  history.pass(1)
  expect(agreed(history).stage).toBe('dismissed')
})

const asking: WorkflowDeclaration = {
  policies: [{ name: 'sure', settle: 'accept', resolver: 'model', confidence: 0.8 }],
}

function answer(job: Errand, confidence: number, choice: Choice = { kind: 'keep-both' }): ErrandOutcome {
  if (job.kind !== 'ask') return { kind: 'done' }
  const proposal = { choice, revision: job.key, confidence }
  return { kind: 'proposed', proposal, agent: 'resolver:model', reason: 'read both' }
}

test('[M23] a resolver is asked once, and its proposal is accepted if its confidence is high enough', () => {
  const [history] = clash(asking)
  expect(kinds(history.pass(60, (job) => answer(job, 0.9)))).toEqual(['ask'])
  expect(agreed(history)).toMatchObject({
    stage: 'resolved',
    proposals: [{ agent: 'resolver:model', confidence: 0.9, reason: 'read both' }],
    decisions: [{ agent: 'policy:sure', choice: { kind: 'keep-both' } }],
  })
})

test('[M23] people are notified if the confidence of a resolver is too low', () => {
  const [history] = clash(asking)
  expect(kinds(history.pass(60, (job) => answer(job, 0.5)))).toEqual(['ask', 'notify 0'])
  expect(agreed(history)).toMatchObject({ stage: 'proposed', state: 'open', notices: [{ level: 0, state: 'done' }] })
})

test('[M23] people are notified if a resolver fails, and it is not asked again about this revision', () => {
  const [history] = clash(asking)
  const failed = (job: Errand): ErrandOutcome =>
    job.kind === 'ask' ? { kind: 'failed', result: 'timed out' } : { kind: 'done' }
  expect(kinds(history.pass(60, failed))).toEqual(['ask', 'notify 0'])
})

test('[M23] people are notified if no node has the resolver', () => {
  const [history] = clash(asking, {}, { ...able, resolvers: new Set() })
  expect(history.pass(50)).toEqual([])
  expect(kinds(history.pass(30))).toEqual(['notify 0'])
})

test('[M24] one node notifies the first target once, and the next target when the conflict is overdue', () => {
  const [history] = clash({ due: { medium: 10 * minuteMs } })
  expect(kinds(history.pass(60))).toEqual(['notify 0'])
  expect(agreed(history).notices).toMatchObject([{ level: 0, state: 'done' }])
  expect(kinds(history.pass(9 * 60 - 20))).toEqual([])
  expect(kinds(history.pass(40))).toEqual(['notify 1'])
  expect(kinds(history.pass(30 * 60))).toEqual([])
  expect(agreed(history)).toMatchObject({ overdue: true, notices: [{ level: 0 }, { level: 1 }] })
})

test('[M24] a target that cannot be reached does not stop the notice to the next one', () => {
  const [history] = clash({ due: { medium: 10 * minuteMs } })
  const dead = (job: Errand): ErrandOutcome =>
    job.kind === 'notify' && job.level === 0 ? { kind: 'given-up' } : { kind: 'done' }
  const told = (jobs: readonly Errand[]): string[] => kinds(jobs).filter((kind) => kind !== 'notify 0')
  expect(told(history.pass(9 * 60, dead))).toEqual([])
  expect(told(history.pass(30 * 60, dead))).toEqual(['notify 1'])
  expect(kinds(history.pass(6 * 60))).toEqual(['notify 0'])
})

test('[M24] a snoozed conflict causes no notice', () => {
  const [history, a] = clash({}, { severity: 'critical' })
  a.takeAll(history.sites[1] as Site)
  a.say('snooze', { until: history.nowMs + 30 * minuteMs })
  expect(history.pass(29 * 60)).toEqual([])
  expect(kinds(history.pass(2 * 60)).sort()).toEqual(['notify 0', 'notify 1'])
})

test('[M24] the next node takes over from one that is gone or gave up', () => {
  const [history] = clash({})
  let taken: Site | undefined
  for (let second = 0; second < 20 && taken === undefined; second++) {
    history.exchange()
    for (const site of history.sites) {
      site.due()
      if (site.jobs.length > 0) taken = site
      site.commit()
    }
    history.nowMs += 1_000
  }
  if (taken === undefined) throw new Error('nobody set out')
  history.exchange()
  taken.isDown = true
  expect(kinds(history.pass(20))).toEqual(['notify 0'])
  expect(agreed(history).notices).toMatchObject([{ level: 0, state: 'done' }])
  const [other] = clash({})
  let tries = 0
  const flaky = (): ErrandOutcome => (tries++ === 0 ? { kind: 'given-up' } : { kind: 'done' })
  expect(kinds(other.pass(30, flaky))).toEqual(['notify 0', 'notify 0'])
})

test('[M24] a job is not taken from a node that seems gone right after a partition', () => {
  const [history] = clash({})
  const first = setOut(history) as Site
  history.exchange()
  first.isDown = true
  for (let second = 0; second < 4; second++, history.nowMs += 1_000) {
    for (const site of history.sites) if (site !== first) site.due()
    expect(history.sites.flatMap(({ jobs }) => jobs)).toHaveLength(1)
  }
  first.isDown = false
  expect(kinds(history.pass(20))).toEqual(['notify 0'])
})

test('[M24] if two nodes took one job during a partition, the result of one is enough', () => {
  const [history] = clash({})
  const first = setOut(history) as Site
  first.isDown = true
  first.back(() => ({ kind: 'done' }))
  const second = setOut(history) as Site
  const [job] = second.jobs as [ConflictJob]
  expect(second.conflicts.jobs.isOwn(job)).toBe(true)
  first.isDown = false
  history.exchange()
  expect(second.conflicts.jobs.isOwn(job)).toBe(false)
  expect(agreed(history).notices).toMatchObject([{ state: 'done', node: first.node }])
})

test('[M24] a target is retried soon after a short failure, and seldom during a long one', () => {
  for (const awayMs of [15_000, minuteMs, 60 * minuteMs]) {
    const [history] = clash({})
    const backMs = history.nowMs + awayMs
    let tries = 0
    let toldMs: number | undefined
    const away = (): ErrandOutcome => {
      tries++
      if (history.nowMs < backMs) return { kind: 'given-up' }
      toldMs = history.nowMs
      return { kind: 'done' }
    }
    history.pass((awayMs + 5 * minuteMs) / 1_000, away)
    expect(toldMs).toBeLessThan(backMs + Math.min(awayMs + 30_000, 5 * minuteMs))
    expect(tries).toBeLessThan(3 * (4 + awayMs / (5 * minuteMs)))
  }
})

test('[M24] the pause after failed notices does not change if the clock is set back', () => {
  const tries = [0, 60 * minuteMs].map((backMs) => {
    const history = new History(1, able)
    const [site] = history.sites as [Site]
    site.declare([{ rule: 'effect', receipt: 'receipt', overwritten: true }])
    for (const agent of ['ada', 'bob']) site.write('t', record, 'set', { fields: { receipt: agent } }, agent)
    let count = 0
    for (let second = 0; second < 10 * 60; second++, history.nowMs += 1_000) {
      // Timers go by a time that never goes back.
      site.conflicts.due(history.nowMs + backMs, history.nowMs)
      count += site.back(() => ({ kind: 'given-up' })).length
      site.commit()
    }
    return count
  })
  expect(tries[0]).toBeLessThan(10)
  expect(tries[1]).toBe(tries[0])
})

test('[M22] a node that was suspended acts on older cases only after it has the news of its peers', () => {
  for (const isAlone of [false, true]) {
    const [history, a, b, c] = clash({ policies: [{ name: 'late', settle: 'keep-last', afterMs: 2 * minuteMs }] })
    history.pass(5)
    c.isDown = true
    const { id, branches } = agreed(history)
    a.settle(id, { kind: 'pick', branch: branches[0]?.dot as Dot }, 'asked the bank', 'ada')
    history.pass(3 * 60)
    c.restart()
    c.replica.cut.roster = [a.node, b.node] as NodeId[]
    c.conflicts.jobs.look(c.space, id)
    const wait = (seconds: number): void => {
      for (const endMs = history.nowMs + 1_000 * seconds; history.nowMs < endMs; history.nowMs += 1_000) c.due()
    }
    wait(30)
    expect(c.all()).toMatchObject([{ state: 'open', decisions: [] }])
    if (isAlone) {
      // They do not come.
      wait(60)
      expect(c.all()).toMatchObject([{ state: 'settled', decisions: [{ agent: 'policy:late' }] }])
      continue
    }
    for (const { node, space } of [a, b]) c.replica.cut.note(c.space.id, node as NodeId, space.vector)
    wait(5)
    c.isDown = false
    history.pass(2 * 60)
    expect(agreed(history)).toMatchObject({ state: 'settled', decisions: [{ agent: 'ada' }] })
  }
})

test('[M24] a node that crashed during a job does it again', () => {
  const [history] = clash({})
  const seen: ConflictJob[] = []
  for (let second = 0; second < 10; second++) {
    history.exchange()
    for (const site of history.sites) {
      site.due()
      seen.push(...site.jobs.splice(0))
      site.commit()
    }
    history.nowMs += 1_000
  }
  expect(seen).toHaveLength(1)
  for (const site of history.sites) site.restart()
  expect(kinds(history.pass(20))).toEqual(['notify 0'])
  expect(agreed(history).notices).toMatchObject([{ level: 0, state: 'done' }])
})

test.each([
  ['does not send it if another node has done so meanwhile', 20, []],
  ['still sends it if nobody has', 0, ['notify 0']],
])('[M24] a node that froze before it sent a notice %s', (_, seconds, still) => {
  const [history] = clash({})
  const taker = (): Site | undefined => history.sites.find(({ jobs }) => jobs.length > 0)
  for (; taker() === undefined; history.nowMs += 1_000) {
    history.exchange()
    for (const site of history.sites) {
      site.due()
      site.commit()
    }
  }
  const asleep = taker() as Site
  const [job] = asleep.jobs.splice(0) as [ConflictJob]
  const isOwn = (): boolean => asleep.conflicts.jobs.isOwn(job)
  expect(isOwn()).toBe(true)
  history.exchange()
  asleep.isDown = true
  expect(history.pass(seconds)).toHaveLength(1 - still.length)
  asleep.replica.cut.roster = history.sites.flatMap(({ node }) => (node === asleep.node ? [] : [node as NodeId]))
  asleep.conflicts.jobs.cameBack(history.nowMs)
  expect(isOwn()).toBe(false)
  asleep.isDown = false
  expect(kinds(history.pass(120))).toEqual(still)
})

const undo: Choice = { kind: 'compensate', action: 'refund back' }

test('[M25] a compensating action runs once, under one key, and leaves its receipt', () => {
  const [history, a] = clash({})
  history.pass(5)
  a.settle(agreed(history).id, undo, 'both were refunded', 'ada')
  const done = history.pass(30, () => ({ kind: 'done', result: { receipt: 're_9' } }))
  expect(kinds(done)).toEqual(['run'])
  const key = done[0]?.kind === 'run' ? done[0].key : ''
  expect(agreed(history).compensations).toMatchObject([{ key, state: 'done', receipt: { receipt: 're_9' } }])
})

test('[M25] a compensating action runs later if the disk was slow when it was due', () => {
  const [history, a] = clash({})
  history.pass(5)
  a.settle(agreed(history).id, undo, 'both were refunded', 'ada')
  const behind = new SkeinError('busy', 'bytes wait for the disk')
  const all = history.sites.map(({ replica }) => vi.spyOn(replica, 'transact').mockThrow(behind))
  expect(history.pass(40)).toEqual([])
  for (const one of all) one.mockRestore()
  expect(kinds(history.pass(40))).toEqual(['run'])
})

test('[M25] two concurrent decisions for the same action run it once', () => {
  const [history, a, b] = clash({})
  history.pass(5)
  const { id } = agreed(history)
  a.settle(id, undo, undefined, 'ada')
  b.settle(id, undo, undefined, 'bob')
  expect(kinds(history.pass(30))).toEqual(['run'])
  expect(agreed(history)).toMatchObject({ state: 'settled', contradictory: false })
})

test('[M25] a branch that is recorded after the decision does not run the action again', () => {
  const history = new History(3, { ...able, targets: 0 })
  const [left, right, third] = history.sites as [Site, Site, Site]
  third.declare([{ rule: 'field' }])
  history.pass(1)
  const pay = (site: Site, by: number): boolean => site.write('k', record, 'set', { fields: { by } })
  pay(third, 1)
  pay(right, 9)
  left.takeAll(third)
  left.commit()
  // Of the first it only knows that it existed.
  left.replica.prune(history.nowMs + 1e12, { keepMs: 0, keepBytes: 0 })
  pay(third, 2)
  left.takeAll(third)
  left.takeFrom(right, right.replica.origin, Infinity)
  left.settle(left.ids()[0] as string, undo)
  right.takeAll(third)
  right.isDown = third.isDown = true
  expect(kinds(history.pass(30))).toEqual(['run'])
  history.nowMs += minuteMs
  right.due()
  right.isDown = third.isDown = false
  expect(history.pass(60)).toEqual([])
  expect(agreed(history)).toMatchObject({ state: 'settled', branches: { length: 3 }, compensations: { length: 1 } })
})

test('[M25] a person is asked about an action that fails, and can have it repeated', () => {
  const [history, a] = clash({})
  history.pass(5)
  const { id } = agreed(history)
  a.settle(id, undo)
  const failing = (job: Errand): ErrandOutcome =>
    job.kind === 'run' ? { kind: 'failed', result: 'no such order' } : { kind: 'done' }
  expect(kinds(history.pass(30, failing))).toEqual(['run', 'notify 0'])
  const of = (): Conflict | undefined => a.all().find((one) => one.id === id)
  expect(of()?.compensations).toMatchObject([{ state: 'failed', failure: 'no such order' }])
  const [question] = a.open()
  expect(question?.task?.question?.options).toEqual(['done', 'repeat', 'drop'])
  a.settle(question?.id ?? '', { kind: 'write', value: 'repeat' })
  expect(kinds(history.pass(30))).toEqual(['run'])
  expect(of()?.compensations).toMatchObject([{ state: 'done' }])
})

test('[M28] a missing resolver is reported, and asked once a node has it', () => {
  const without = { ...able, resolvers: new Set<string>() }
  const [history, a] = clash(asking, {}, without)
  expect(kinds(history.pass(5 * 60))).toEqual(['notify 0'])
  expect(agreed(history).missing).toEqual([])
  expect(kinds(history.pass(2 * 60))).toEqual([])
  expect(agreed(history)).toMatchObject({ state: 'open', missing: [{ what: 'resolver', name: 'model' }] })
  expect(history.sites.flatMap(({ events }) => events).filter(({ change }) => change === 'missing')).toHaveLength(3)
  history.abilities = able
  a.restart()
  a.conflicts.jobs.look(a.space, a.ids()[0] as string)
  expect(kinds(history.pass(60, (job) => answer(job, 0.9)))).toEqual(['ask'])
  expect(agreed(history)).toMatchObject({ state: 'settled', missing: [] })
})

test('[M28] people are notified if no node has an action, and it runs once a node has it', () => {
  for (const abilities of [unable, { ...able, actions: new Set<string>() }]) {
    const [history, a, b] = clash({}, {}, abilities)
    history.pass(5)
    b.settle(agreed(history).id, undo, undefined, 'ada')
    expect(kinds(history.pass(5 * 60))).toEqual([])
    expect(agreed(history)).toMatchObject({ state: 'settled', missing: [] })
    expect(kinds(history.pass(2 * 60))).toEqual(abilities.targets > 0 ? ['notify 0'] : [])
    expect(agreed(history).missing).toMatchObject([{ what: 'action', name: 'refund back' }])
    for (const site of history.sites) expect(site.conflicts.jobs.size).toBe(0)
    history.abilities = able
    a.restart()
    a.conflicts.jobs.look(a.space, a.ids()[0] as string)
    expect(kinds(history.pass(30))).toEqual(['run'])
    expect(agreed(history)).toMatchObject({ missing: [], compensations: [{ state: 'done' }] })
  }
})

test('[M28] an action that a node no longer has after a restart is reported as missing', () => {
  const [history, a, b] = clash({})
  history.pass(5)
  a.settle(agreed(history).id, undo, undefined, 'ada')
  history.pass(5, (job) => ({ kind: job.kind === 'run' ? 'given-up' : 'done' }))
  history.abilities = { ...able, actions: new Set() }
  for (const site of history.sites) {
    site.restart()
    site.conflicts.jobs.look(site.space, site.ids()[0] as string)
  }
  expect(kinds(history.pass(8 * 60))).toEqual(['notify 0'])
  expect(agreed(history).missing).toMatchObject([{ what: 'action', name: 'refund back' }])
  history.abilities = able
  b.restart()
  b.conflicts.jobs.look(b.space, b.ids()[0] as string)
  expect(kinds(history.pass(30))).toEqual(['run'])
})

test('[M28] an action is not reported as missing while its node pauses or is away for a short time', () => {
  const [history, a] = clash({})
  history.pass(5)
  a.settle(agreed(history).id, undo)
  let tries = 0
  const flaky = (job: Errand): ErrandOutcome =>
    job.kind === 'run' && tries++ < 3 ? { kind: 'given-up' } : { kind: 'done' }
  const events = (): string[] => history.sites.flatMap((site) => site.events.map(({ change }) => change))
  expect(kinds(history.pass(12 * 60, flaky)).filter((kind) => kind === 'run')).toHaveLength(4)
  expect(events()).not.toContain('missing')
})

test('[M22] invalid policies are refused, and settle nothing if a cell contains them', () => {
  const [, a] = clash({})
  const bad: readonly unknown[] = [
    { policies: [{ name: 'x', settle: 'never' }] },
    { policies: [{ name: 'x', settle: 'accept' }] },
    { policies: [{ name: 'x', settle: 'compensate' }] },
    { policies: [{ name: 'x', settle: 'dismiss', rules: ['unknown'] }] },
    { policies: [{ name: 'x', settle: 'dismiss', confidence: 1 }] },
    { policies: [{ name: 'x', settle: 'dismiss', severities: ['dire'] }] },
    { policies: [{ name: 'x', settle: 'dismiss', other: 1 }] },
    {
      policies: [
        { name: 'x', settle: 'dismiss' },
        { name: 'x', settle: 'dismiss' },
      ],
    },
    { policies: 'all' },
    { due: { high: 0 } },
    { due: { dire: 1 } },
    { people: 'ada' },
  ]
  for (const beside of bad) {
    const declare = (): unknown => a.declare([{ rule: 'field' }], 2, beside as never)
    expect(declare, JSON.stringify(beside)).toThrow(expect.objectContaining({ code: 'invalid_argument' }))
  }
})

test('[M24] deleting a space ends its jobs', () => {
  const [history, a] = clash({}, {}, { ...able, targets: 1 })
  expect(kinds(history.pass(60))).toEqual(['notify 0'])
  expect(a.conflicts.jobs.size).toBe(1)
  a.replica.deleteSpace('s')
  a.due()
  expect(a.conflicts.jobs.size).toBe(0)
})
