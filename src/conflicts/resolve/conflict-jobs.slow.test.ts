/** Follow-up work that one node does for the fleet: policies, notifications, resolvers and compensating actions. */
import { expect, test, vi } from 'vitest'
import { SkeinError } from '../../base/errors.ts'
import { counter } from '../../crdt/types/counter.ts'
import { record } from '../../crdt/types/record.ts'
import { ConflictIndex } from '../detect/conflict-index.ts'
import type { Choice } from '../record/choice.ts'
import type { Conflict } from './evidence.ts'
import type { PolicyDeclaration, EscalationDeclaration } from '../policy-declarations.ts'
import type { RuleDeclaration } from '../rule-set.ts'
import type { NodeId } from '../../wire/frame-types.ts'
import {
  History,
  type ExternalJob,
  type ExternalJobOutcome,
  type Site,
} from '../../../test/support/conflicts/conflicts.test-kit.ts'
import type { ConflictCapabilities, ConflictJob } from './conflict-jobs.ts'

const capable: ConflictCapabilities = { targets: 2, resolvers: new Set(['model']), actions: new Set(['refund back']) }
const incapable: ConflictCapabilities = { targets: 0, resolvers: new Set(), actions: new Set() }
const minuteMs = 60_000

/** Two concurrent writes to one field that have not replicated yet. */
function clash(
  escalation: EscalationDeclaration,
  rule: Partial<RuleDeclaration> = {},
  capabilities: ConflictCapabilities = capable,
  writers: readonly [string, string] = ['agent-a', 'agent-b'],
): [History, Site, Site, Site] {
  const history = new History(3, capabilities)
  const [a, b, c] = history.sites as [Site, Site, Site]
  a.declare([{ rule: 'field', ...rule } as RuleDeclaration], 1, escalation)
  history.pass(1)
  a.write('order-1', record, 'set', { fields: { status: 'paid' } }, writers[0])
  b.write('order-1', record, 'set', { fields: { status: 'cancelled' } }, writers[1])
  return [history, a, b, c]
}

function agreed(history: History): Conflict {
  const all = history.agreed()
  expect(all).toHaveLength(1)
  return all[0] as Conflict
}

/** Advances time until a site claims a job, and returns that site. */
function firstClaimant(history: History): Site | undefined {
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

const kinds = (jobs: readonly ExternalJob[]): string[] =>
  jobs.map((job) => (job.kind === 'notify' ? `notify ${job.level}` : job.kind))

test('[M22] a policy closes a conflict with one decision by one node, and sends no notification', () => {
  const [history] = clash({ policies: [{ name: 'newest', resolution: 'keep-last', rules: ['field'] }] })
  expect(history.pass(30)).toEqual([])
  const closed = agreed(history)
  expect(closed).toMatchObject({ state: 'closed', stage: 'resolved' })
  expect(closed.decisions).toMatchObject([{ agent: 'policy:newest', choice: { kind: 'pick' } }])
  for (const site of history.sites) {
    expect(site.read('order-1', record)).toEqual({ status: 'cancelled' })
    expect(site.conflicts.jobs.size).toBe(0)
  }
})

test('[M22] a policy waits for afterMs, and skips an assigned conflict', () => {
  const [history, a] = clash(
    { policies: [{ name: 'late', resolution: 'keep-first', rules: ['field'], afterMs: minuteMs }] },
    {},
    incapable,
  )
  history.pass(40)
  expect(agreed(history).state).toBe('open')
  history.pass(30)
  expect(agreed(history)).toMatchObject({ state: 'closed', decisions: [{ agent: 'policy:late' }] })
  const [other, there] = clash(
    { policies: [{ name: 'late', resolution: 'keep-first', rules: ['field'], afterMs: minuteMs }] },
    {},
    incapable,
  )
  other.pass(10)
  there.triage({ kind: 'assigned', to: 'ada' })
  other.pass(100)
  expect(agreed(other)).toMatchObject({ state: 'open', stage: 'assigned' })
  expect(a.read('order-1', record)).toEqual({ status: 'paid' })
})

test('[M22] a policy that cannot write because the disk is slow closes the conflict later', () => {
  const policies = [{ name: 'late', resolution: 'keep-first', rules: ['field'], afterMs: minuteMs }] as const
  const [history] = clash({ policies }, {}, incapable)
  history.pass(40)
  const busy = new SkeinError('busy', 'bytes wait for the disk')
  const all = history.sites.map(({ replica }) => vi.spyOn(replica, 'transact').mockThrow(busy))
  history.pass(40)
  expect(agreed(history).state).toBe('open')
  for (const spy of all) spy.mockRestore()
  history.pass(40)
  // The retries of two nodes may coincide. They then decide alike.
  const { state, decisions } = agreed(history)
  expect([state, new Set(decisions.map(({ agent }) => agent))]).toEqual(['closed', new Set(['policy:late'])])
})

test('[M22] only a policy that names the rule resolves a conflict that requires a person', () => {
  const rule = { needsPerson: true } as const
  const [general] = clash({ policies: [{ name: 'any', resolution: 'dismiss' }] }, rule, incapable)
  general.pass(30)
  expect(agreed(general).state).toBe('open')
  const [named] = clash({ policies: [{ name: 'this', resolution: 'dismiss', rules: ['field'] }] }, rule, incapable)
  named.pass(30)
  expect(agreed(named).stage).toBe('dismissed')
})

test("[M22] a person's write wins over concurrent writes by agents", () => {
  const approvers = { approvers: ['ada', 'ops-*'], policies: [{ name: 'people first', resolution: 'person' }] } as const
  const [history, a] = clash(approvers, {}, incapable, ['ops-bob', 'agent-b'])
  history.pass(20)
  expect(agreed(history)).toMatchObject({ state: 'closed', decisions: [{ agent: 'policy:people first' }] })
  expect(a.read('order-1', record)).toEqual({ status: 'paid' })
  const [both] = clash(approvers, {}, incapable, ['ops-bob', 'ada'])
  both.pass(20)
  expect(agreed(both).state).toBe('open')
  const [neither] = clash(approvers, {}, incapable)
  neither.pass(20)
  expect(agreed(neither).state).toBe('open')
})

test('[M22] policies periodically leave a recurring conflict to an approver', () => {
  const [history, a, b] = clash({ policies: [{ name: 'newest', resolution: 'keep-last', rules: ['field'] }] })
  const escalatedRounds: number[] = []
  for (let round = 1; round <= 13; round++) {
    const wasNotified = kinds(history.pass(20)).includes('notify 0')
    const [open] = a.open()
    expect(open !== undefined).toBe(wasNotified)
    if (open !== undefined) {
      escalatedRounds.push(round)
      a.resolve(open.id, { kind: 'keep-both' }, undefined, 'ada')
      history.pass(5)
    }
    a.write('order-1', record, 'set', { fields: { status: `left ${round}` } })
    b.write('order-1', record, 'set', { fields: { status: `right ${round}` } })
  }
  expect(escalatedRounds).toEqual([4, 7, 13])
})

/** Three concurrent writes, and a person who decides before receiving the third. */
function decidedBefore(policy: PolicyDeclaration, third: string): History {
  const history = new History(3, incapable)
  const [a, b, c] = history.sites as [Site, Site, Site]
  a.declare([{ rule: 'field' }], 1, { approvers: ['ada', 'bob'], policies: [policy] })
  history.pass(1)
  a.write('order-1', record, 'set', { fields: { status: 'paid' } })
  b.write('order-1', record, 'set', { fields: { status: 'cancelled' } })
  c.write('order-1', record, 'set', { fields: { status: 'lost' } }, third)
  a.pullAll(b)
  const [conflict] = a.all()
  a.resolve(conflict?.id ?? '', { kind: 'write', value: 'refunded' }, undefined, 'ada')
  history.pass(20)
  return history
}

test("[M22] a late write lets no other policy overrule a person's decision", () => {
  const history = decidedBefore({ name: 'newest', resolution: 'keep-last', rules: ['field'] }, 'agent-c')
  expect(agreed(history)).toMatchObject({ state: 'open', decisions: [{ agent: 'ada' }] })
})

test("[M22] a person's decision stands against later writes of agents, but not of another person", () => {
  const peopleFirst = { name: 'people first', resolution: 'person' } as const
  expect(agreed(decidedBefore(peopleFirst, 'agent-c')).state).toBe('closed')
  expect(agreed(decidedBefore(peopleFirst, 'bob'))).toMatchObject({ state: 'open', decisions: [{ agent: 'ada' }] })
})

test("[M22] a policy does not repeat the operations of a person's decision", () => {
  const history = new History(3, incapable)
  const [a, b, c] = history.sites as [Site, Site, Site]
  const policies = [{ name: 'people first', resolution: 'person' }] as const
  a.declare([{ rule: 'bound', keys: ['stock'], min: 0 }], 1, { approvers: ['ada'], policies })
  a.write('stock', counter, 'incr', { by: 3 })
  history.pass(1)
  for (const site of history.sites) site.write('stock', counter, 'incr', { by: -2 })
  a.pullAll(b)
  const operations = [{ key: 'stock', type: 'counter', op: 'incr', by: 1 }]
  a.resolve(a.ids()[0] as string, { kind: 'write', operations }, undefined, 'ada')
  history.pass(20)
  expect(c.read('stock', counter)).toBe(-2)
  expect(agreed(history)).toMatchObject({ state: 'open', decisions: [{ agent: 'ada' }] })
})

test('[M22] an agent that may not decide can still propose', () => {
  const [history, a] = clash({ approvers: ['ada'] }, { needsPerson: true }, incapable)
  history.pass(5)
  const { id } = agreed(history)
  const dismiss: Choice = { kind: 'dismiss' }
  expect(() => a.resolve(id, dismiss)).toThrow(expect.objectContaining({ code: 'not_permitted' }))
  a.triage({ kind: 'proposed', choice: dismiss, confidence: 1 })
  a.resolve(id, dismiss, undefined, 'ada')
  history.pass(1)
  expect(agreed(history).stage).toBe('dismissed')
})

const withResolver: EscalationDeclaration = {
  policies: [{ name: 'sure', resolution: 'accept', resolver: 'model', confidence: 0.8 }],
}

function respond(job: ExternalJob, confidence: number, choice: Choice = { kind: 'keep-both' }): ExternalJobOutcome {
  if (job.kind !== 'ask') return { kind: 'done' }
  const proposal = { choice, confidence }
  return { kind: 'proposed', proposal, agent: 'resolver:model', reason: 'read both' }
}

test('[M23] a resolver is called once, and its proposal is accepted if its confidence is high enough', () => {
  const [history] = clash(withResolver)
  expect(kinds(history.pass(60, (job) => respond(job, 0.9)))).toEqual(['ask'])
  expect(agreed(history)).toMatchObject({
    stage: 'resolved',
    proposals: [{ agent: 'resolver:model', confidence: 0.9, reason: 'read both' }],
    decisions: [{ agent: 'policy:sure', choice: { kind: 'keep-both' } }],
  })
})

test("[M23] a target is notified if the resolver's confidence is too low", () => {
  const [history] = clash(withResolver)
  expect(kinds(history.pass(60, (job) => respond(job, 0.5)))).toEqual(['ask', 'notify 0'])
  expect(agreed(history)).toMatchObject({
    stage: 'proposed',
    state: 'open',
    notifications: [{ level: 0, state: 'done' }],
  })
})

test('[M23] a target is notified if the resolver fails, and the resolver is not called again for the same values', () => {
  const [history] = clash(withResolver)
  const failed = (job: ExternalJob): ExternalJobOutcome =>
    job.kind === 'ask' ? { kind: 'failed', result: 'timed out' } : { kind: 'done' }
  expect(kinds(history.pass(60, failed))).toEqual(['ask', 'notify 0'])
})

test('[M23] a target is notified if no node has the resolver', () => {
  const [history] = clash(withResolver, {}, { ...capable, resolvers: new Set() })
  expect(history.pass(50)).toEqual([])
  expect(kinds(history.pass(30))).toEqual(['notify 0'])
})

test('[M24] one node notifies the first target once, and the next target when the conflict is overdue', () => {
  const [history] = clash({ due: { medium: 10 * minuteMs } })
  expect(kinds(history.pass(60))).toEqual(['notify 0'])
  expect(agreed(history).notifications).toMatchObject([{ level: 0, state: 'done' }])
  expect(kinds(history.pass(9 * 60 - 20))).toEqual([])
  expect(kinds(history.pass(40))).toEqual(['notify 1'])
  expect(kinds(history.pass(30 * 60))).toEqual([])
  expect(agreed(history)).toMatchObject({ overdue: true, notifications: [{ level: 0 }, { level: 1 }] })
})

test('[M24] an unreachable target does not prevent notifying the next one', () => {
  const [history] = clash({ due: { medium: 10 * minuteMs } })
  const dead = (job: ExternalJob): ExternalJobOutcome =>
    job.kind === 'notify' && job.level === 0 ? { kind: 'retrying' } : { kind: 'done' }
  const otherNotifications = (jobs: readonly ExternalJob[]): string[] =>
    kinds(jobs).filter((kind) => kind !== 'notify 0')
  expect(otherNotifications(history.pass(9 * 60, dead))).toEqual([])
  expect(otherNotifications(history.pass(30 * 60, dead))).toEqual(['notify 1'])
  expect(kinds(history.pass(6 * 60))).toEqual(['notify 0'])
})

test('[M24] a conflict whose entry is deleted at once sends no notification, and a later incident sends its own', () => {
  const [history, a, b] = clash({})
  history.exchange()
  for (const site of history.sites) site.due()
  for (let incident = 0; incident < 2; incident++) {
    a.remove('order-1')
    expect(history.pass(20)).toEqual([])
    for (const site of [a, b]) site.write('order-1', record, 'set', { fields: { status: site.node } })
    expect(kinds(history.pass(20))).toEqual(['notify 0'])
  }
})

test('[M24] a snoozed conflict sends no notification', () => {
  const [history, a] = clash({}, { severity: 'critical' })
  a.pullAll(history.sites[1] as Site)
  a.triage({ kind: 'snoozed', until: history.nowMs + 30 * minuteMs })
  expect(history.pass(29 * 60)).toEqual([])
  expect(kinds(history.pass(2 * 60)).sort()).toEqual(['notify 0', 'notify 1'])
})

test('[M24] the next node takes over from one that is gone or gave up', () => {
  const [history] = clash({})
  const claimant = firstClaimant(history) as Site
  history.exchange()
  claimant.isDown = true
  expect(kinds(history.pass(20))).toEqual(['notify 0'])
  expect(agreed(history).notifications).toMatchObject([{ level: 0, state: 'done' }])
  const [other] = clash({})
  let tries = 0
  const flaky = (): ExternalJobOutcome => (tries++ === 0 ? { kind: 'retrying' } : { kind: 'done' })
  expect(kinds(other.pass(30, flaky))).toEqual(['notify 0', 'notify 0'])
})

test('[M21] one node claims a whole storm, although that takes longer than the others wait for their turns', () => {
  const [history, a, b] = clash({})
  for (const letter of 'abcdefghijklmnopqrstuvwxy') {
    for (let at = 0; at < 4; at++)
      for (const site of [a, b]) site.write(`${letter}/${at}`, record, 'set', { fields: { owner: site.node } })
  }
  const first = firstClaimant(history) as Site
  for (let second = 0; second < 25; second++, history.nowMs += 1_000) {
    history.exchange()
    for (const site of history.sites) {
      site.settle()
      // The others have time for all their conflicts.
      for (let steps = site === first ? 1 : 12; steps > 0; steps--) site.due()
    }
  }
  expect(history.sites.map(({ jobs }) => jobs.length)).toEqual(history.sites.map((site) => (site === first ? 101 : 0)))
})

test('[M134] a node does not reread what another is delivering, and takes over when that one is gone or too slow', () => {
  for (const [isGone, takeoverSeconds] of [
    [true, 20],
    [false, 30 * 60],
  ] as const) {
    const [history] = clash({}, {}, { ...capable, targets: 1 })
    const claimant = firstClaimant(history) as Site
    claimant.jobs.length = 0
    history.pass(5)
    using reads = vi.spyOn(ConflictIndex.prototype, 'read')
    expect(history.pass(60)).toEqual([])
    expect(reads).not.toHaveBeenCalled()
    claimant.isDown = isGone
    expect(kinds(history.pass(takeoverSeconds))).toEqual(['notify 0'])
  }
})

test('[M24] a job is not taken over from a node that appears dead right after a partition', () => {
  const [history] = clash({})
  const first = firstClaimant(history) as Site
  history.exchange()
  first.isDown = true
  for (let second = 0; second < 4; second++, history.nowMs += 1_000) {
    for (const site of history.sites) if (site !== first) site.due()
    expect(history.sites.flatMap(({ jobs }) => jobs)).toHaveLength(1)
  }
  first.isDown = false
  expect(kinds(history.pass(20))).toEqual(['notify 0'])
})

test('[M24] if two nodes claimed one job during a partition, either result completes it', () => {
  const [history] = clash({})
  const first = firstClaimant(history) as Site
  first.isDown = true
  first.runJobs(() => ({ kind: 'done' }))
  const second = firstClaimant(history) as Site
  const [job] = second.jobs as [ConflictJob]
  expect(second.conflicts.jobs.isOwn(job)).toBe(true)
  first.isDown = false
  history.exchange()
  expect(second.conflicts.jobs.isOwn(job)).toBe(false)
  expect(agreed(history).notifications).toMatchObject([{ state: 'done', node: first.node }])
})

test('[M24] a target is retried soon after a short outage, and rarely during a long one', { tags: 'nightly' }, () => {
  for (const outageMs of [15_000, minuteMs, 60 * minuteMs]) {
    const [history] = clash({})
    const recoveryMs = history.nowMs + outageMs
    let tries = 0
    let notifiedMs: number | undefined
    const attempt = (): ExternalJobOutcome => {
      tries++
      if (history.nowMs < recoveryMs) return { kind: 'retrying' }
      notifiedMs = history.nowMs
      return { kind: 'done' }
    }
    history.pass((outageMs + 5 * minuteMs) / 1_000, attempt)
    expect(notifiedMs).toBeLessThan(recoveryMs + Math.min(outageMs + 30_000, 5 * minuteMs))
    expect(tries).toBeLessThan(3 * (4 + outageMs / (5 * minuteMs)))
  }
})

test('[M24] the backoff after failed notifications is unaffected if the clock is set back', () => {
  const tries = [0, 60 * minuteMs].map((backMs) => {
    const history = new History(1, capable)
    const [site] = history.sites as [Site]
    site.declare([{ rule: 'effect', receipt: 'receipt' }])
    for (const agent of ['ada', 'bob']) site.write('t', record, 'set', { fields: { receipt: agent } }, agent)
    let count = 0
    for (let second = 0; second < 10 * 60; second++, history.nowMs += 1_000) {
      // Timers use the monotonic clock.
      site.conflicts.step(history.nowMs + backMs, history.nowMs)
      site.conflicts.due(history.nowMs + backMs, history.nowMs)
      count += site.runJobs(() => ({ kind: 'retrying' })).length
      site.commit()
    }
    return count
  })
  expect(tries[0]).toBeLessThan(10)
  expect(tries[1]).toBe(tries[0])
})

test('[M22] a resumed node acts on older conflicts only after catching up with its peers', () => {
  for (const isAlone of [false, true]) {
    const [history, a, b, c] = clash({
      policies: [{ name: 'late', resolution: 'keep-last', rules: ['field'], afterMs: 2 * minuteMs }],
    })
    history.pass(5)
    c.isDown = true
    const { id } = agreed(history)
    a.resolve(id, { kind: 'pick', side: 'agent-a' }, 'asked the bank', 'ada')
    history.pass(3 * 60)
    c.restart()
    c.replica.frontier.roster = [a.node, b.node] as NodeId[]
    const wait = (seconds: number): void => {
      for (const endMs = history.nowMs + 1_000 * seconds; history.nowMs < endMs; history.nowMs += 1_000) c.due()
    }
    wait(30)
    expect(c.all()).toMatchObject([{ state: 'open', decisions: [] }])
    if (isAlone) {
      // The peers never respond.
      wait(60)
      expect(c.all()).toMatchObject([{ state: 'closed', decisions: [{ agent: 'policy:late' }] }])
      continue
    }
    c.isDown = false
    wait(5)
    expect(c.all()).toMatchObject([{ state: 'open', decisions: [] }])
    history.pass(2 * 60)
    expect(agreed(history)).toMatchObject({ state: 'closed', decisions: [{ agent: 'ada' }] })
  }
})

test('a node that waits to catch up evaluates its conflicts once, and compares its peers once per step', () => {
  const [history, a, b, c] = clash({})
  const keys = Array.from({ length: 20 }, (_, at) => `item-${at}`)
  for (const key of keys) for (const site of [a, b]) site.write(key, record, 'set', { fields: { owner: site.node } })
  history.pass(5)
  c.restart()
  c.isDown = true
  c.replica.frontier.roster = [a.node, b.node] as NodeId[]
  using reads = vi.spyOn(ConflictIndex.prototype, 'read')
  using comparisons = vi.spyOn(c.replica.frontier, 'waitedFor')
  for (let second = 0; second < 30; second++, history.nowMs += 1_000) c.due()
  expect(c.conflicts.jobs.size).toBe(keys.length + 1)
  expect(reads).toHaveBeenCalledTimes(keys.length + 1)
  expect(comparisons.mock.calls.length).toBeLessThan(60)
})

test('[M24] a node that crashed during a job repeats it', () => {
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
  expect(agreed(history).notifications).toMatchObject([{ level: 0, state: 'done' }])
})

test.each([
  ['does not send it if another node has done so meanwhile', 20, []],
  ['still sends it if no other node has', 0, ['notify 0']],
])('[M24] a node that was suspended before it sent a notification %s', (_, seconds, still) => {
  const [history] = clash({})
  const claimant = (): Site | undefined => history.sites.find(({ jobs }) => jobs.length > 0)
  for (; claimant() === undefined; history.nowMs += 1_000) {
    history.exchange()
    for (const site of history.sites) {
      site.due()
      site.commit()
    }
  }
  const suspended = claimant() as Site
  const [job] = suspended.jobs.splice(0) as [ConflictJob]
  const isOwn = (): boolean => suspended.conflicts.jobs.isOwn(job)
  expect(isOwn()).toBe(true)
  history.exchange()
  suspended.isDown = true
  expect(history.pass(seconds)).toHaveLength(1 - still.length)
  suspended.replica.frontier.roster = history.sites.flatMap(({ node }) =>
    node === suspended.node ? [] : [node as NodeId],
  )
  suspended.conflicts.resumed(history.nowMs)
  expect(isOwn()).toBe(false)
  suspended.isDown = false
  expect(kinds(history.pass(120))).toEqual(still)
})

const undo: Choice = { kind: 'compensate', action: 'refund back' }

test('[M25] a compensating action runs once, under one key, and leaves its receipt', () => {
  const [history, a] = clash({})
  history.pass(5)
  a.resolve(agreed(history).id, undo, 'both were refunded', 'ada')
  const done = history.pass(30, () => ({ kind: 'done', result: { receipt: 're_9' } }))
  expect(kinds(done)).toEqual(['run'])
  const key = done[0]?.kind === 'run' ? done[0].key : ''
  expect(agreed(history).compensations).toMatchObject([{ key, state: 'done', receipt: { receipt: 're_9' } }])
})

test('[M25] a compensating action runs later if the disk was slow when it was due', () => {
  const [history, a] = clash({})
  history.pass(5)
  a.resolve(agreed(history).id, undo, 'both were refunded', 'ada')
  const busy = new SkeinError('busy', 'bytes wait for the disk')
  const all = history.sites.map(({ replica }) => vi.spyOn(replica, 'transact').mockThrow(busy))
  expect(history.pass(40)).toEqual([])
  for (const spy of all) spy.mockRestore()
  expect(kinds(history.pass(40))).toEqual(['run'])
})

test('[M25] two concurrent decisions for the same action run it once', () => {
  const [history, a, b] = clash({})
  history.pass(5)
  const { id } = agreed(history)
  a.resolve(id, undo, undefined, 'ada')
  b.resolve(id, undo, undefined, 'bob')
  expect(kinds(history.pass(30))).toEqual(['run'])
  expect(agreed(history)).toMatchObject({ state: 'closed', contradictory: false })
})

test('[M25] a failed action is escalated to a person, who can retry it', () => {
  const [history, a] = clash({})
  history.pass(5)
  const { id } = agreed(history)
  a.resolve(id, undo)
  const failing = (job: ExternalJob): ExternalJobOutcome =>
    job.kind === 'run' ? { kind: 'failed', result: 'no such order' } : { kind: 'done' }
  expect(kinds(history.pass(30, failing))).toEqual(['run', 'notify 0'])
  const of = (): Conflict | undefined => a.all().find((conflict) => conflict.id === id)
  expect(of()?.compensations).toMatchObject([{ state: 'failed', failure: 'no such order' }])
  const [question] = a.open()
  expect(question?.task?.escalation?.options).toEqual(['done', 'repeat', 'drop'])
  a.resolve(question?.id ?? '', { kind: 'write', value: 'repeat' })
  expect(kinds(history.pass(30))).toEqual(['run'])
  expect(of()?.compensations).toMatchObject([{ state: 'done' }])
})

test('[M28] a missing resolver is reported, and called once a node has it', () => {
  const without = { ...capable, resolvers: new Set<string>() }
  const [history, a] = clash(withResolver, {}, without)
  expect(kinds(history.pass(5 * 60))).toEqual(['notify 0'])
  expect(agreed(history).missing).toEqual([])
  expect(kinds(history.pass(2 * 60))).toEqual([])
  expect(agreed(history)).toMatchObject({ state: 'open', missing: [{ kind: 'resolver', name: 'model' }] })
  expect(history.sites.flatMap(({ events }) => events).filter(({ change }) => change === 'missing')).toHaveLength(3)
  history.capabilities = capable
  a.restart()
  expect(kinds(history.pass(60, (job) => respond(job, 0.9)))).toEqual(['ask'])
  expect(agreed(history)).toMatchObject({ state: 'closed', missing: [] })
})

test('[M28] a target is notified if no node has an action, and the action runs once a node has it', () => {
  for (const capabilities of [incapable, { ...capable, actions: new Set<string>() }]) {
    const [history, a, b] = clash({}, {}, capabilities)
    history.pass(5)
    b.resolve(agreed(history).id, undo, undefined, 'ada')
    expect(kinds(history.pass(5 * 60))).toEqual([])
    expect(agreed(history)).toMatchObject({ state: 'closed', missing: [] })
    expect(kinds(history.pass(2 * 60))).toEqual(capabilities.targets > 0 ? ['notify 0'] : [])
    expect(agreed(history).missing).toMatchObject([{ kind: 'action', name: 'refund back' }])
    for (const site of history.sites) expect(site.conflicts.jobs.size).toBe(0)
    history.capabilities = capable
    a.restart()
    expect(kinds(history.pass(30))).toEqual(['run'])
    expect(agreed(history)).toMatchObject({ missing: [], compensations: [{ state: 'done' }] })
  }
})

test('[M28] an action that a node no longer has after a restart is reported as missing', () => {
  const [history, a, b] = clash({})
  history.pass(5)
  a.resolve(agreed(history).id, undo, undefined, 'ada')
  history.pass(5, (job) => ({ kind: job.kind === 'run' ? 'retrying' : 'done' }))
  history.capabilities = { ...capable, actions: new Set() }
  for (const site of history.sites) site.restart()
  expect(kinds(history.pass(8 * 60))).toEqual(['notify 0'])
  expect(agreed(history).missing).toMatchObject([{ kind: 'action', name: 'refund back' }])
  history.capabilities = capable
  b.restart()
  expect(kinds(history.pass(30))).toEqual(['run'])
})

test('[M28] an action is not reported as missing while its node backs off or is briefly unreachable', () => {
  const [history, a] = clash({})
  history.pass(5)
  a.resolve(agreed(history).id, undo)
  let tries = 0
  const flaky = (job: ExternalJob): ExternalJobOutcome =>
    job.kind === 'run' && tries++ < 3 ? { kind: 'retrying' } : { kind: 'done' }
  const events = (): string[] => history.sites.flatMap((site) => site.events.map(({ change }) => change))
  expect(kinds(history.pass(12 * 60, flaky)).filter((kind) => kind === 'run')).toHaveLength(4)
  expect(events()).not.toContain('missing')
})

test('[M22] invalid policies are rejected', () => {
  const [, a] = clash({})
  const bad: readonly unknown[] = [
    { policies: [{ name: 'x', resolution: 'never' }] },
    { policies: [{ name: 'x', resolution: 'accept' }] },
    { policies: [{ name: 'x', resolution: 'person' }] },
    { policies: [{ name: 'x', resolution: 'compensate' }] },
    { policies: [{ name: 'x', resolution: 'dismiss', rules: ['unknown'] }] },
    { policies: [{ name: 'x', resolution: 'dismiss', confidence: 1 }] },
    { policies: [{ name: 'x', resolution: 'dismiss', severities: ['dire'] }] },
    { policies: [{ name: 'x', resolution: 'dismiss', other: 1 }] },
    {
      policies: [
        { name: 'x', resolution: 'dismiss' },
        { name: 'x', resolution: 'dismiss' },
      ],
    },
    { policies: 'all' },
    { due: { high: 0 } },
    { due: { dire: 1 } },
    { approvers: 'ada' },
  ]
  for (const escalation of bad) {
    const declare = (): unknown => a.declare([{ rule: 'field' }], 2, escalation as never)
    expect(declare, JSON.stringify(escalation)).toThrow(expect.objectContaining({ code: 'invalid_argument' }))
  }
})

test('[M24] deleting a space ends its jobs', () => {
  const [history, a] = clash({}, {}, { ...capable, targets: 1 })
  expect(kinds(history.pass(60))).toEqual(['notify 0'])
  expect(a.conflicts.jobs.size).toBe(1)
  a.replica.deleteSpace('s')
  a.due()
  expect(a.conflicts.jobs.size).toBe(0)
})
