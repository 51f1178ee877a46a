// @module-tag nightly
/** After a power cut, the node returns without its controller. The records still say that every agent is ready. */
import { once } from 'node:events'
import { writeFile } from 'node:fs/promises'
import { get, type IncomingMessage } from 'node:http'
import { text } from 'node:stream/consumers'
import { expect, test } from 'vitest'
import { agentsPlugin } from '../../../packages/agents/plugin.ts'
import { fakeStripe } from '../../../packages/agents/fakes/index.ts'
import { connect } from '../../../packages/client/index.ts'
import { cluster } from '../../../packages/testing/cluster/index.ts'
import { getHealthReport } from '../../../packages/health/health-report.ts'
import { trustedCaller } from '../../../src/service/auth/authorize.ts'
import { Sessions } from '../../../src/service/dedup/sessions.ts'
import { Service } from '../../../src/service/service.ts'
import { agentsDaemon, skein, skeinAgents } from '../../support/cli/cli.test-kit.ts'
import { openFleet, soon } from '../../support/controller.test-kit.ts'
import { temporaryDir } from '../../support/service/http/server.test-kit.ts'
import { encodeSweep } from '../../../packages/worker/reconciler/resource-records.ts'

const yes = { is: 'yes', reason: 'ready', says: 'it is ready', since: 1 }
const ready = { Paid: yes, Running: yes, ModelReady: yes, Reachable: yes, Working: yes, Ready: yes }
const sweep = encodeSweep({ at: 1, resourceCount: 1, failed: {}, drift: {}, isSystem: true })
const ada = { agent: 'ada', tenant: 'acme', plan: 'pro', host: 'a' }

test('without a controller, agents are unknown to every command, and the controller is the first problem', async () => {
  await using folder = await temporaryDir()
  await using stripe = await fakeStripe()
  const body = new URLSearchParams({ email: 'ada@shop.example' })
  await fetch(`${stripe.url}/buy/price_pro`, { method: 'POST', body })
  const { id = '', customer = '' } = stripe.state.subscriptions[0] ?? {}
  const adapters = { stripe: { key: { env: 'STRIPE_KEY' }, url: stripe.url } }
  await writeFile(folder.path('shop.yaml'), JSON.stringify({ agents: { adapters } }))
  const socketPath = folder.path('data/node.sock')
  const SKEIN_NODE = `unix:${socketPath}`
  const there = { cwd: folder.dir, environment: { SKEIN_NODE, STRIPE_KEY: 'rk_test_1' } }
  const run = (...words: string[]) => (['health', 'drift'].includes(words[0] ?? '') ? skein : skeinAgents)(words, there)
  const reconcile = ['reconcile', 'customers', '--with', 'stripe', '--config', 'shop.yaml']
  {
    await using before = await agentsDaemon(['--dir', folder.path('data')])
    const client = await connect({ node: SKEIN_NODE, agent: 'controller@a' })
    const space = client.space('cloud')
    space.record('want/plan/pro').set({ plan: 'pro', price: 'price_pro' })
    space.record('want/agent/ada').set({ ...ada, billing: { customer, subscription: id } })
    const payment = { customer, price: 'price_pro', cents: 4900, currency: 'eur', status: 'active', since: 1 }
    space
      .as({ allowReserved: true })
      .record(`.skein/pays/${id}`)
      .set({ ...payment, agent: 'ada' })
    space.as({ allowReserved: true }).record('.skein/seen/agent').set(sweep)
    await space.as({ allowReserved: true }).record('.skein/seen/agent/ada').set(ready).durable
    await client.call('setPresence', { space: 'cloud', value: { controller: { host: 'a' } }, ttlMs: 600_000 })
    for (const words of [['list'], ['customers'], ['health'], ['drift', 'cloud'], reconcile])
      expect(await run(...words), words[0]).toMatchObject({ code: 0 })
    await before.stop('SIGKILL')
    await client.close({ timeoutMs: 0 })
  }
  await using _after = await agentsDaemon(['--dir', folder.path('data')])
  const failure = (pattern: RegExp): object => ({ code: 1, out: expect.stringMatching(pattern) as string })
  expect(await run('list')).toMatchObject(failure(/ada\s+acme\s+pro\s+unknown\s+No controller is running/))
  expect(await run('customers')).toMatchObject(failure(/unknown: no controller reports on the agent/))
  expect(await run(...reconcile)).toMatchObject(failure(/unknown whether the agent is running/))
  expect(await run('drift', 'cloud')).toMatchObject({
    code: 1,
    err: expect.stringContaining('the current state is unknown') as string,
  })
  expect(await run('drift', 'show', 'cloud', 'ada')).toMatchObject(failure(/unknown.*\n +no controller is running/))
  expect(await run('health')).toMatchObject(failure(/^No controller is running for space cloud/))
  const { conditions } = JSON.parse((await run('why', 'ada', '--json')).out) as { conditions: typeof ready }
  expect(new Set(Object.values(conditions).map(({ is }) => is))).toEqual(new Set(['unknown']))
  const report: unknown = JSON.parse((await run('health', '--json')).out)
  expect(report).toMatchObject({ problems: [{ kind: 'controller' }] })
  const metrics = await text((await once(get({ socketPath, path: '/metrics' }), 'response'))[0] as IncomingMessage)
  expect(metrics).toContain('skein_health_problems{kind="controller"} 1')
})

test("an agent is unknown while its host's controller is absent, even before another controller has recorded that", async () => {
  await using fleet = await openFleet()
  fleet.space.record('want/agent/ada').set(ada)
  fleet.space.as({ allowReserved: true }).record('.skein/seen/agent/ada').set(ready)
  fleet.space.as({ agent: 'controller@b' }).presence.set({ controller: { host: 'b' } })
  expect((await fleet.ask('GET', '/v1/agents/cloud/ada/why')).body).toMatchObject({
    phase: 'unknown',
    cause: { reason: 'host_gone' },
    conditions: { Paid: { is: 'yes' }, Running: { is: 'unknown' } },
  })
  expect((await fleet.ask('GET', '/v1/health')).body['problems']).toMatchObject([{ summary: 'a is unreachable' }])
})

test('a shop without customers reports its missing controller too', async () => {
  await using fleet = await openFleet()
  fleet.space.record('want/plan/pro').set({ plan: 'pro', hire: { greet: 'Say hello.' } })
  expect((await fleet.ask('GET', '/v1/health')).body['problems']).toMatchObject([{ kind: 'controller' }])
})

test('the drift of a host without a controller is unknown, unless the host has been retired', async () => {
  await using fleet = await openFleet()
  for (const host of ['a', 'b', 'retired'])
    fleet.space.as({ allowReserved: true }).record(`.skein/seen/runtime-${host}`).set(sweep)
  for (const key of ['want/runtime-a/ada', 'want/runtime-b/bob']) fleet.space.record(key).set({ command: ['agent'] })
  fleet.space.as({ agent: 'controller@b' }).presence.set({ controller: { host: 'b' } })
  const { kinds } = (await fleet.ask('GET', '/v1/drift/cloud')).body as { kinds: { stale?: string }[] }
  expect(kinds.map(({ stale }) => stale)).toEqual(['no controller is running on host a', undefined, undefined])
  expect((await fleet.ask('GET', '/v1/drift/cloud/runtime-a/ada')).body).toMatchObject({ state: 'unknown' })
})

test('the canary of a changed plan is an agent that is ready now, and an outage does not skip the stages', async () => {
  await using fleet = await openFleet()
  const change = async (image: string): Promise<unknown> => {
    const manifests = [{ plan: 'pro', runtime: { image } }]
    return (await fleet.ask('POST', '/v1/agents/cloud', { body: { manifests } })).body['changes']
  }
  await change('assistant:1')
  for (const agent of [ada, { ...ada, agent: 'bob', host: 'b' }]) {
    fleet.space.record(`want/agent/${agent.agent}`).set(agent)
    fleet.space.as({ allowReserved: true }).record(`.skein/seen/agent/${agent.agent}`).set(ready)
  }
  expect(await change('assistant:2')).toMatchObject([{ effect: expect.stringContaining('ada first') as string }])
  fleet.space.as({ agent: 'controller@b' }).presence.set({ controller: { host: 'b' } })
  expect(await change('assistant:3')).toMatchObject([{ effect: expect.stringContaining('bob first') as string }])
})

test('an isolated node reports that it reaches no controller', async () => {
  await using fleet = await cluster(2, { node: () => ({ plugins: [agentsPlugin] }) })
  const [node] = fleet.nodes
  node.space('cloud').record('want/agent/ada').set(ada)
  await node.space('cloud').as({ allowReserved: true }).record('.skein/seen/agent/ada').set(ready).durable
  await fleet.converged()
  await fleet.partition([0], [1])
  const service = new Service(node, await Sessions.open(node), {})
  await expect
    .poll(() => getHealthReport(service, trustedCaller('local')), soon)
    .toMatchObject({
      detail: 'Also: No controller is reachable for space cloud.',
      problems: [{ kind: 'isolated' }, { kind: 'controller' }],
    })
})
