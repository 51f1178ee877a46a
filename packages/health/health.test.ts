/** The list of troubles and its order. Each trouble is planted on purpose in a healthy node. */
import { expect, onTestFinished, test, vi } from 'vitest'
import { openNode } from '../../src/node/open/open.ts'
import type { SkeinNode } from '../../src/node/node.ts'
import type { Fields } from '../../src/base/value.ts'
import { trustedCaller, type Caller } from '../../src/service/access-rights.ts'
import { healthOf, type Health } from './health.ts'
import { Idempotency } from '../../src/service/idempotency.ts'
import { Service, type Deadlines } from '../../src/service/service.ts'

const hourMs = 3_600_000

async function opened(deadlines: Deadlines = {}): Promise<{
  readonly node: SkeinNode
  readonly look: (caller?: Caller) => Promise<Health>
}> {
  const node = await openNode({ memory: true, name: 'node-1' })
  onTestFinished(() => node.close())
  const service = new Service(
    node,
    await Idempotency.open(node),
    async () => '',
    () => undefined,
    () => deadlines,
  )
  node
    .space('cloud')
    .as({ agent: 'keeper@node-1' })
    .presence.set({ keeper: { host: 'node-1' } })
  return { node, look: (caller = trustedCaller('local')) => healthOf(service, caller) }
}

const well = { is: 'yes', reason: 'ready', says: 'it is ready', since: 1 }

/** An agent as a keeper would have written it. */
function agent(node: SkeinNode, id: string, wrong: Readonly<Record<string, Fields>> = {}, more: Fields = {}): void {
  const space = node.space('cloud')
  space.record(`want/agent/${id}`).set({ agent: id, tenant: `${id}-inc`, plan: 'pro', host: 'node-1', ...more })
  const degraded = { is: 'no', reason: 'degraded', says: 'it does not work', since: 5 }
  const isWell = Object.keys(wrong).length === 0
  const conditions = { Paid: well, Running: well, ModelReady: well, Reachable: well, Ready: isWell ? well : degraded }
  space.record(`seen/agent/${id}`).set({ ...conditions, ...wrong })
}

const broken = (reason: string, says: string): Fields => ({ is: 'no', reason, says, since: 5 })
const kinds = ({ troubles }: Health): readonly string[] => troubles.map(({ kind }) => kind)

test('nothing is wrong', async () => {
  const { node, look } = await opened({ http: Date.now() + 30 * 24 * hourMs, backup: Date.now() + hourMs })
  agent(node, 'ada')
  expect(await look()).toMatchObject({ says: 'Nothing needs you', more: '', customers: 1, hurt: 0, troubles: [] })
})

test('customers come first. One cause has one line, and nobody is hurt by what a person has stopped', async () => {
  const { node, look } = await opened()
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
  const health = await look()
  expect(health).toMatchObject({ says: '3 customers have no agent', customers: 4, hurt: 3 })
  expect(health.more).toBe('They need you. Also: The budget refunds is empty.')
  expect(health.troubles.map(({ says, more, count }) => [count, says, more])).toEqual([
    [2, 'No model key works', 'For ada-inc and bea-inc. No key of the pool basic is usable.'],
    [1, 'cyd cannot be reached', 'For cyd-inc. telegram: 502 Bad Gateway.'],
    [0, 'The budget refunds is empty', 'Tasks that wait for it: 0.'],
  ])
})

test('1,000 agents that are down for reasons of their own are one line', async () => {
  const { node, look } = await opened()
  for (let at = 0; at < 1_000; at++) agent(node, `a-${at}`, { Running: broken('start_fails', `no port ${at} is free`) })
  const { says, troubles } = await look()
  expect([says, troubles.length, troubles[0]?.says]).toEqual([
    '1000 customers have no agent',
    1,
    '1000 agents do not run',
  ])
  expect(JSON.stringify(troubles).length).toBeLessThan(1_000)
})

test('a plan that was taken back is told, and a roll-out says when the agent gets the plan before', async () => {
  const { node, look } = await opened()
  const rollout = { stage: 'one', first: 'ada', at: 2 }
  node
    .space('cloud')
    .record('want/plan/pro')
    .set({ plan: 'pro', rollout: [rollout] })
  agent(node, 'ada', { Running: broken('not_started', 'it does not run yet') })
  expect((await look()).troubles).toMatchObject([{ kind: 'customer', mends: true, endsAt: 5 + 300_000 }])
  agent(node, 'ada')
  node
    .space('cloud')
    .record('want/plan/pro')
    .set({ rollout: [{ ...rollout, stopped: 'ada is degraded since it has the plan' }] })
  expect((await look()).troubles).toMatchObject([
    {
      kind: 'plan',
      says: 'The plan pro has stopped at ada, so nobody has it',
      does: 'Change the file, and apply it again.',
    },
  ])
})

test('the worst first, whatever came first', async () => {
  const { node, look } = await opened({ peers: Date.now() + hourMs, backup: Date.now() - hourMs })
  node.journal.set(['drift', 'shop', 'machine'], [2, 'missing', Date.now() - 2 * hourMs])
  node.journal.set(['drift', 'shop', 'dns'], [2, 'missing', Date.now()])
  node.journal.set(['budget', 'shop', 'refunds'], -Date.now())
  node.journal.set(['stuck', 'shop', 'mail'], 2)
  await node.space('shop').tasks.add('mail/1', { input: 1, ask: { question: 'Send it?' } })
  agent(node, 'ada', { Running: broken('start_fails', 'there is no such program') })
  const health = await look()
  expect(kinds(health)).toEqual(['customer', 'work', 'decision', 'budget', 'drift', 'ending', 'ending'])
  expect(health.troubles.every(({ says, more, does }) => says && more && does)).toBe(true)
  const reader = { id: 'token:t', agent: 'ann', grants: [{ space: 'shop', prefix: 'ref', rights: ['read'] }] } as const
  expect(kinds(await look(reader))).toEqual(['budget', 'ending', 'ending'])
})

test('many troubles of one kind hide no other kind, and callers with the same rights share a look', async () => {
  const { node, look } = await opened({ backup: Date.now() - hourMs })
  node.space('shop').register('open').set(true)
  for (let at = 0; at < 60; at++) node.journal.set(['budget', 'shop', `tokens/${at}`], -Date.now())
  const [one, other] = await Promise.all([look(), look(trustedCaller('metrics'))])
  expect([...new Set(kinds(one))]).toEqual(['budget', 'ending'])
  expect(other).toBe(one)
})

test('a second copy of an agent is told', async () => {
  const { node, look } = await opened()
  agent(node, 'ada')
  const says = 'it runs, and another copy of it on node-2'
  node
    .space('cloud')
    .record('seen/agent/ada')
    .set({ Running: { is: 'yes', reason: 'copy', says, since: 1 } })
  const more = `ada-inc gets two answers: ${says}.`
  expect(await look()).toMatchObject({ hurt: 0, troubles: [{ kind: 'twice', says: 'ada runs twice', more }] })
})

test('a customer who pays and has nothing is hurt', async () => {
  const { node, look } = await opened()
  const payment = { customer: 'cus_1', price: 'price_1', cents: 900, currency: 'eur', status: 'active', since: 1 }
  node.space('cloud').record('pays/sub_1').set(payment)
  expect(await look()).toMatchObject({
    says: '1 customer has no agent',
    troubles: [{ kind: 'customer', says: '1 customer pays, and has nothing', more: 'It is cus_1.' }],
  })
})

test('a history that is shorter than configured is told', async () => {
  const { node, look } = await opened()
  const space = node.space('shop')
  for (let at = 0; at < 1_000; at++) space.register('k').set(String(at).repeat(200))
  await node.prune({ keepBytes: 20_000 })
  expect(await look()).toMatchObject({
    troubles: [{ kind: 'ending', says: expect.stringContaining('The history of shop goes back only') as string }],
  })
})

test('a task that no program does is told, unless a program waits for such tasks', async () => {
  const { node, look } = await opened()
  const { tasks } = node.space('shop')
  for (const id of ['nobody/1', 'issue/1', 'paused/1']) await tasks.add(id, { input: 1 })
  await node.space('cloud').tasks.add('nobody/1', { input: 1 })
  expect((await look()).troubles).toEqual([])
  const [clock, stop] = [performance.now.bind(performance), new AbortController()]
  const later = vi.spyOn(performance, 'now').mockImplementation(() => clock() + 180_000)
  onTestFinished(() => later.mockRestore())
  const program = tasks.next(['paused'], { id: 'paused/2', waitMs: 60_000, signal: stop.signal })
  await expect
    .poll(() => look())
    .toMatchObject({
      says: 'No program does the task nobody',
      troubles: ['shop', 'cloud'].map((space) => ({ kind: 'work', more: `1 task in ${space} waits for one.` })),
    })
  // Its customer is told of already. The task in the other space is none of this agent.
  agent(node, 'nobody', { Working: broken('idle', 'it has left a task alone for more than 1m') })
  expect(await look()).toMatchObject({
    hurt: 1,
    troubles: [{ kind: 'customer' }, { more: '1 task in shop waits for one.' }],
  })
  stop.abort()
  await program.catch(() => undefined)
})

test('screens of the console that would be empty are not named', async () => {
  const { node, look } = await opened()
  expect((await look()).screens).toEqual([])
  await node.space('shop').record('memory/ada//likes').set({ value: 'tea' }).durable
  node.journal.set(['budget', 'shop', 'refunds'], 5)
  expect((await look()).screens).toEqual(['budgets', 'memory'])
})
