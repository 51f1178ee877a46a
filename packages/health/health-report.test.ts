/** The health report and its ordering. Each test injects a problem into a healthy node. */
import { expect, onTestFinished, test, vi } from 'vitest'
import type { SkeinNode } from '../../src/node/node.ts'
import type { Fields } from '../../src/base/encoding/value.ts'
import { trustedCaller, type Caller } from '../../src/service/auth/authorize.ts'
import { getHealthReport, type Health } from './health-report.ts'
import { Decisions } from '../../src/conflicts/resolve/decisions.ts'
import { defineSpace } from '../../src/open/define-space.ts'
import { clash } from '../../test/support/node/conflicts/clash.test-kit.ts'
import { Sessions } from '../../src/service/dedup/sessions.ts'
import { Service, type Deadlines } from '../../src/service/service.ts'
import { openNodeWithPlugins } from '../../test/support/node-with-plugins.ts'

const hourMs = 3_600_000

async function openService(deadlines: Deadlines = {}): Promise<{
  readonly node: SkeinNode
  readonly service: Service
  readonly report: (caller?: Caller) => Promise<Health>
}> {
  const node = await openNodeWithPlugins({ memory: true, name: 'node-1' })
  onTestFinished(() => node.close())
  const service = new Service(node, await Sessions.open(node), { deadlines: () => deadlines })
  node
    .space('cloud')
    .as({ agent: 'controller@node-1' })
    .presence.set({ controller: { host: 'node-1' } })
  return { node, service, report: (caller = trustedCaller('local')) => getHealthReport(service, caller) }
}

const healthy = { is: 'yes', reason: 'ready', says: 'it is ready', since: 1 }

/** Writes an agent's desired and recorded state, as a controller would. */
function agent(
  node: SkeinNode,
  id: string,
  failing: Readonly<Record<string, Fields>> = {},
  overrides: Fields = {},
): void {
  const space = node.space('cloud')
  space.record(`want/agent/${id}`).set({ agent: id, tenant: `${id}-inc`, plan: 'pro', host: 'node-1', ...overrides })
  const degraded = { is: 'no', reason: 'degraded', says: 'it does not work', since: 5 }
  const isHealthy = Object.keys(failing).length === 0
  const conditions = {
    Paid: healthy,
    Running: healthy,
    ModelReady: healthy,
    Reachable: healthy,
    Ready: isHealthy ? healthy : degraded,
  }
  space
    .as({ allowReserved: true })
    .record(`.skein/seen/agent/${id}`)
    .set({ ...conditions, ...failing })
}

const broken = (reason: string, says: string): Fields => ({ is: 'no', reason, says, since: 5 })
const kinds = ({ problems }: Health): readonly string[] => problems.map(({ kind }) => kind)

test('a space that is deleted while the report scans it does not fail the report', async () => {
  const { node, report } = await openService()
  await node.space('job').register('work').set(1).durable
  const entries = node.scans.entries.bind(node.scans)
  vi.spyOn(node.scans, 'entries').mockImplementation((space, ...rest) => {
    if (space.name === 'job') node.replica.deleteSpace('job')
    return entries(space, ...rest)
  })
  expect(kinds(await report())).toEqual([])
  expect(node.replica.find('job')).toBeUndefined()
})

test('a healthy fleet reports no problems', async () => {
  const { node, report } = await openService({ http: Date.now() + 30 * 24 * hourMs, backup: Date.now() + hourMs })
  agent(node, 'ada')
  expect(await report()).toMatchObject({
    summary: 'No problems',
    detail: '',
    problems: [],
  })
})

test.each([
  [['suspect', 'suspect'], 'All peers are suspect'],
  [['suspect', 'alive'], 'No problems'],
])('with peers that are %j, the summary is "%s", and no problem is listed', async (states, summary) => {
  const { service, report } = await openService()
  const peers = states.map((state, index) => ({
    node: `peer-${index}`,
    state,
    linked: true,
    onRoster: true,
    nameCollisions: [],
  }))
  vi.spyOn(service.fleet, 'peers').mockResolvedValue(peers as never)
  expect(await report()).toMatchObject({ summary, problems: [] })
})

test('open conflicts are counted by severity, and only those that await an operator are read', async () => {
  const [node] = await clash(
    (agent, join) => openNodeWithPlugins({ memory: true, agent, listen: 'ws://127.0.0.1:0', join }),
    ['a', 'b', 't-1'],
    defineSpace({ rules: [{ rule: 'field', prefix: 't-' }] }),
  )
  const service = new Service(node, await Sessions.open(node))
  const read = vi.spyOn(Decisions.prototype, 'evidence')
  onTestFinished(() => read.mockRestore())
  await node.synced()
  await expect.poll(async () => (await node.conflicts.stats())[0]?.pending).toBe(0)
  read.mockClear()
  expect(await getHealthReport(service, trustedCaller('local'))).toMatchObject({
    summary: '3 open conflicts',
    conflicts: 3,
    conflictsBySeverity: { critical: 0, high: 0, medium: 1, low: 2 },
    waitingConflicts: 3,
    problems: [],
  })
  expect(read).not.toHaveBeenCalled()
  const outsider = { ...trustedCaller('eve'), grants: [{ space: 's', prefix: 'x', permissions: ['read'] as const }] }
  expect(await getHealthReport(service, outsider)).toMatchObject({ conflicts: 0 })
})

test('customers rank first, one cause is one problem, and deliberately stopped agents affect no customer', async () => {
  const { node, report } = await openService()
  node.space('shop').register('open').set(true)
  node.journal.set(['budget', 'shop', 'refunds'], -Date.now())
  node.journal.set(['budget', 'deleted', 'refunds'], -Date.now())
  for (const id of ['ada', 'bea'])
    agent(node, id, { ModelReady: broken('no_key', 'no key of the pool basic is usable') })
  agent(node, 'cyd', { Reachable: broken('channel_fails', 'telegram: 502 Bad Gateway') })
  agent(node, 'dan', { Running: broken('not_started', 'it does not run yet') }, { state: 'stopped' })
  agent(node, 'eve', {
    Paid: broken('unpaid', 'there is no subscription'),
    Running: broken('not_started', 'it does not run'),
  })
  agent(node, 'fay')
  const health = await report()
  expect(health).toMatchObject({
    summary: '3 customers have no working agent',
  })
  expect(health.detail).toBe('Action is required. Also: Budget refunds is exhausted.')
  expect(health.problems.map(({ summary, detail, count }) => [count, summary, detail])).toEqual([
    [2, 'No usable model key', 'Affects ada-inc and bea-inc. No key of the pool basic is usable.'],
    [1, 'cyd cannot be reached', 'Affects cyd-inc. telegram: 502 Bad Gateway.'],
    [0, 'Budget refunds is exhausted', 'Blocked tasks: 0.'],
  ])
})

test('1,000 agents that are down with distinct causes are reported as one problem', { tags: 'nightly' }, async () => {
  const { node, report } = await openService()
  for (let at = 0; at < 1_000; at++) agent(node, `a-${at}`, { Running: broken('start_fails', `no port ${at} is free`) })
  const { summary, problems } = await report()
  expect([summary, problems.length, problems[0]?.summary]).toEqual([
    '1000 customers have no working agent',
    1,
    '1000 agents are not running',
  ])
  expect(JSON.stringify(problems).length).toBeLessThan(1_000)
})

test('a failing rollout reports when it will be rolled back, and a stopped rollout is reported', async () => {
  const { node, report } = await openService()
  const rollout = { stage: 'one', first: 'ada', at: 2 }
  node
    .space('cloud')
    .record('want/plan/pro')
    .set({ plan: 'pro', rollout: [rollout] })
  agent(node, 'ada', { Running: broken('not_started', 'it does not run yet') })
  expect((await report()).problems).toMatchObject([{ kind: 'customer', selfHealing: true, endsAt: 5 + 300_000 }])
  agent(node, 'ada')
  node
    .space('cloud')
    .record('want/plan/pro')
    .set({ rollout: [{ ...rollout, stopped: 'ada is degraded since it has the plan' }] })
  expect((await report()).problems).toMatchObject([
    {
      kind: 'rollout',
      summary: 'The rollout of plan pro stopped at ada and was rolled back',
      remedy: 'Correct the plan, and apply it again.',
    },
  ])
})

test('problems are ordered by severity, not by time', async () => {
  const { node, report } = await openService({ http: Date.now() + hourMs, backup: Date.now() - hourMs })
  node.journal.set(['drift', 'shop', 'machine'], [2, 'missing', Date.now() - 2 * hourMs])
  node.journal.set(['drift', 'shop', 'dns'], [2, 'missing', Date.now()])
  node.journal.set(['budget', 'shop', 'refunds'], -Date.now())
  node.journal.set(['stuck', 'shop', 'mail'], 2)
  await node.space('shop').tasks.add('mail/1', { input: 1, ask: { question: 'Send it?' } })
  agent(node, 'ada', { Running: broken('start_fails', 'there is no such program') })
  const health = await report()
  expect(kinds(health)).toEqual(['customer', 'tasks', 'decision', 'budget', 'drift', 'maintenance', 'maintenance'])
  expect(health.problems.every(({ summary, detail, remedy }) => summary && detail && remedy)).toBe(true)
  const reader = {
    id: 'token:t',
    agent: 'ann',
    grants: [{ space: 'shop', prefix: 'ref', permissions: ['read'] }],
  } as const
  expect(kinds(await report(reader))).toEqual(['budget', 'maintenance', 'maintenance'])
})

test('many problems of one kind hide no other kind, and callers with the same permissions share a report', async () => {
  const { node, report } = await openService({ backup: Date.now() - hourMs })
  node.space('shop').register('open').set(true)
  for (let at = 0; at < 60; at++) node.journal.set(['budget', 'shop', `tokens/${at}`], -Date.now())
  const [first, second] = await Promise.all([report(), report(trustedCaller('metrics'))])
  expect([...new Set(kinds(first))]).toEqual(['budget', 'maintenance'])
  expect(second).toBe(first)
})

test('a duplicate agent is reported', async () => {
  const { node, report } = await openService()
  agent(node, 'ada')
  const says = 'it runs, and another copy of it on node-2'
  node
    .space('cloud')
    .as({ allowReserved: true })
    .record('.skein/seen/agent/ada')
    .set({ Running: { is: 'yes', reason: 'copy', says, since: 1 } })
  const detail = `ada-inc receives duplicate replies: ${says}.`
  expect(await report()).toMatchObject({
    summary: 'ada is running twice',
    problems: [{ kind: 'duplicate', summary: 'ada is running twice', detail }],
  })
})

test('a paying customer who was not provisioned is affected', async () => {
  const { node, report } = await openService()
  const payment = { customer: 'cus_1', price: 'price_1', cents: 900, currency: 'eur', status: 'active', since: 1 }
  node.space('cloud').as({ allowReserved: true }).record('.skein/pays/sub_1').set(payment)
  expect(await report()).toMatchObject({
    summary: '1 customer has no working agent',
    problems: [{ kind: 'customer', summary: '1 paying customer was not provisioned', detail: 'Affects cus_1.' }],
  })
})

test('a history of under an hour is reported with the agent that wrote most, and a longer one as maintenance', async () => {
  const { node, report } = await openService()
  const space = node.space('shop')
  for (let at = 0; at < 1_000; at++) {
    space.as({ agent: 'busy' }).counter('n').incr(1)
    if (at % 10 === 0) space.as({ agent: 'rogue' }).register('k').set(String(at).repeat(2_000))
  }
  await node.prune({ retentionBytes: 20_000 })
  const summary = expect.stringMatching(/^The history of shop goes back only .*, and rogue wrote 9\d% /) as string
  expect(await report()).toMatchObject({ problems: [{ kind: 'history', summary, page: ['changes', 'shop'] }] })
  const history = node.replica.open('shop').history
  history.earlyPrune = { atMs: node.now() - 7_200_000, untilMs: node.now() + 7_200_000 }
  expect(await report()).toMatchObject({
    problems: [{ kind: 'maintenance', summary: 'The history of shop goes back only 2 h' }],
  })
})

test('an unhandled task is reported, unless a worker is waiting for tasks of its name', async () => {
  const { node, report } = await openService()
  const { tasks } = node.space('shop')
  for (const id of ['nobody/1', 'paused/1']) await tasks.add(id, { input: 1 })
  await node.space('cloud').tasks.add('nobody/1', { input: 1 })
  expect((await report()).problems).toEqual([])
  const [clock, stop] = [performance.now.bind(performance), new AbortController()]
  let aheadMs = 0
  const later = vi.spyOn(performance, 'now').mockImplementation(() => clock() + aheadMs)
  onTestFinished(() => later.mockRestore())
  // The first scan of all tasks, a minute after the start, restarts their waiting times. So time must pass again.
  const reportLater = (): Promise<Health> => {
    aheadMs += 180_000
    return report()
  }
  const worker = tasks.next(['paused'], { id: 'paused/2', waitMs: 60_000, signal: stop.signal })
  await expect.poll(reportLater).toMatchObject({
    summary: 'No worker handles nobody tasks',
    problems: ['shop', 'cloud'].map((space) => ({ kind: 'tasks', detail: `1 task in ${space} is waiting.` })),
  })
  // The agent's problem already covers its task. The task in the other space does not belong to this agent.
  agent(node, 'nobody', { Working: broken('idle', 'it has left a task alone for more than 1m') })
  await expect.poll(reportLater).toMatchObject({
    summary: '1 customer has no working agent',
    problems: [{ kind: 'customer' }, { detail: '1 task in shop is waiting.' }],
  })
  stop.abort()
  await worker.catch(() => undefined)
})

test('a compensation that no node can run is reported until its task is cancelled', async () => {
  const { node, report } = await openService()
  const rules = [{ rule: 'effect', receipt: 'receipt' }] as const
  const space = node.space('shop', defineSpace({ rules }))
  for (const receipt of ['re_1', 're_2']) await space.record('refund-9').set({ receipt }).durable
  for (const { id, revision } of await Array.fromAsync(node.conflicts.list()))
    await node.conflicts.resolve(id, { revision, choice: { kind: 'compensate', action: 'refund_back' } })
  const clock = performance.now.bind(performance)
  let aheadMs = 0
  using _later = vi.spyOn(performance, 'now').mockImplementation(() => clock() + aheadMs)
  const summariesLater = async (): Promise<readonly string[]> => {
    aheadMs += 180_000
    return (await report()).problems.map(({ summary }) => summary)
  }
  await expect.poll(summariesLater).toContain('No node runs the action refund_back')
  const { tasks } = await space.tasks.list({ name: 'skein:action:refund_back' })
  await space.tasks.decide(tasks[0]?.id ?? '', 'drop')
  await expect.poll(summariesLater).not.toContain('No node runs the action refund_back')
})

test('lag is reported once its p99 has stayed above one second, but a burst of old changes is not', async () => {
  const { node, report } = await openService()
  const arrive = (lagMs: number, agoMs: number, count: number): void => {
    for (let at = 0; at < count; at++) node.writeLatency.arrival.add(lagMs, node.now() - agoMs)
  }
  // The samples must not move into another period while the test runs.
  vi.spyOn(node, 'now').mockReturnValue(node.now())
  for (const agoMs of [0, 20_000, 40_000]) arrive(900, agoMs, 100)
  for (const agoMs of [0, 20_000]) arrive(hourMs, agoMs, 1_000)
  expect(kinds(await report())).toEqual([])
  arrive(2_000, 40_000, 2)
  expect(await report()).toMatchObject({
    summary: 'Changes take 2.0 s to reach node-1 (p99)',
    problems: [{ kind: 'lag', selfHealing: false }],
  })
})

test('a change that has been missing for over a minute is reported as lag', async () => {
  const { node, report } = await openService()
  vi.spyOn(node.fleet, 'health').mockReturnValue({ gaps: 3, lagMs: 120_000, queueBytes: 0 })
  expect((await report()).problems).toMatchObject([
    { kind: 'lag', summary: 'node-1 has been missing 3 changes for 2 min' },
  ])
})

test('a report scans a space only once, and still notices its first memory', async () => {
  const { node, report } = await openService()
  // These keys begin with the same characters as those that a report looks for.
  for (const name of ['a', 'b'])
    for (const key of ['work', 'mail']) node.space(name).as({ basedOn: '' }).record(key).set({ n: 1 })
  await node.space('b').tasks.add('welcome/1', { input: 1 })
  const scans = vi.spyOn(node.store, 'snapshot')
  // Callers with other grants share no cached report.
  let callers = 0
  const freshReport = (): Promise<Health> => {
    const grants = ['*', `other-${callers++}`].map((space) => ({ space, prefix: '', permissions: ['read'] as const }))
    return report({ id: 'token:t', agent: 'ann', grants })
  }
  // One scan finds that the screen of tasks has content.
  await vi.waitFor(async () => {
    scans.mockClear()
    expect((await freshReport()).screens).toEqual(['tasks'])
    expect(scans).toHaveBeenCalledTimes(1)
  }, 10_000)
  node.space('a').record('memory/ada//tea').set({ text: 'likes tea' })
  expect((await freshReport()).screens).toEqual(['tasks', 'memory'])
})

test('console screens without content are omitted', async () => {
  const { node, report } = await openService()
  expect((await report()).screens).toEqual([])
  await node.space('shop').record('memory/ada//likes').set({ value: 'tea' }).durable
  node.journal.set(['budget', 'shop', 'refunds'], 5)
  expect((await report()).screens).toEqual(['budgets', 'memory'])
  await node.space('shop').tasks.add('refund/1', { input: {} })
  expect((await report()).screens).toContain('tasks')
})

test('a counter in place of a deleted budget fails neither the report nor a task that names it', async () => {
  const { node, report } = await openService()
  node.space('shop').budget('money').grant(100)
  await expect.poll(() => node.journal.get('budget', 'shop', 'money'), { timeout: 10_000 }).toBe(100)
  await node.deleteSpace('shop')
  const space = node.space('shop')
  space.counter('money').incr(1)
  await space.tasks.add('pay/1', { input: 1, effect: {}, spend: { budget: 'money', amount: 40 } })
  expect(kinds(await report())).not.toContain('budget')
  expect(await space.tasks.get('pay/1')).toMatchObject({ spend: { isReserved: false } })
})
