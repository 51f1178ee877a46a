/**
 * Injects faults into a fleet with real controllers. `skein-agents why` must name the root cause of each, not a
 * symptom.
 */
import { writeFile } from 'node:fs/promises'
import { setTimeout as sleep } from 'node:timers/promises'
import { isDeepStrictEqual } from 'node:util'
import { expect, test } from 'vitest'
import type { Fields, ObservedResource, ResourceAdapter } from '../../../packages/worker/index.ts'
import { temporaryDir } from '../../support/service/http/server.test-kit.ts'
import type { SpaceHandle } from '../../../src/node/api/space-handle.ts'
import { fakeDocker, fakeModels, fakeStripe, fakeTelegram } from '../../../packages/agents/fakes/index.ts'
import type {
  Fake,
  FakeDockerState,
  FakeModelsState,
  FakeStripeState,
  FakeTelegramState,
} from '../../../packages/agents/fakes/index.ts'
import { openFleet, type RunningController } from '../../support/controller.test-kit.ts'

interface FaultContext {
  readonly id: string
  readonly space: SpaceHandle
  readonly docker: FakeDockerState
  readonly stripe: FakeStripeState
  readonly telegram: FakeTelegramState
  readonly models: FakeModelsState
  /** Stops the agent's heartbeats. */
  silence(): void
  /** The controller of the host `lost`. */
  readonly lost: RunningController
}

interface Fault {
  readonly fault: string
  /** The fields of its manifest. */
  readonly agent?: object
  /** Called once all agents that can run are running. */
  readonly inject?: (now: FaultContext) => unknown
  readonly reason: string
  readonly message: RegExp
}

/** A runtime whose restarts never finish. */
class Machines implements ResourceAdapter {
  readonly #resources = new Map<string, ObservedResource>()
  readonly visibilityDelayMs = 0

  async *list(): AsyncGenerator<ObservedResource> {
    yield* this.#resources.values()
  }

  async create(desiredId: string, fields: Fields): Promise<ObservedResource> {
    if (isDeepStrictEqual(fields['command'], ['too-large'])) throw new Error('the quota of the region is exceeded')
    const created = {
      id: desiredId,
      desiredId,
      fields,
      activity: { lastHeartbeatMs: Date.now(), lastProgressMs: Date.now() },
    }
    this.#resources.set(desiredId, created)
    return created
  }

  restart(): Promise<unknown> {
    return new Promise(() => undefined)
  }
}

/** All controllers share this process. */
const soon = { timeout: 120_000, interval: 200 }
const webhook = 'https://agents.example/{agent}'
const channel = { channels: { telegram: {} } }
const onMachine = { runtime: { host: 'machines', command: ['agent'], restart: { stuckAfter: '2s' } } }

function subscription({ stripe, id }: FaultContext): FakeStripeState['subscriptions'][number] {
  const found = stripe.subscriptions.find(({ metadata }) => metadata['skein'] === id)
  if (found === undefined) throw new Error(`${id} has no subscription`)
  return found
}

function container({ docker, id }: FaultContext): FakeDockerState['containers'][number] {
  const found = docker.containers.find(({ Name }) => Name === `/skein-${id}`)
  if (found === undefined) throw new Error(`${id} has no container`)
  return found
}

/** A Telegram token starts with the bot's number. */
function tokenOf(id: string): string {
  return `${id.slice('agent-'.length)}:secret`
}

function bot({ telegram, id }: FaultContext): FakeTelegramState['bots'][string] {
  return telegram.bots[tokenOf(id)] as FakeTelegramState['bots'][string]
}

const faults: readonly Fault[] = [
  {
    fault: 'a secret is missing',
    agent: { runtime: { env: { KEY: { secret: 'nowhere' } } } },
    reason: 'no_secret',
    message: /nowhere/,
  },
  {
    fault: 'an image does not exist',
    agent: { runtime: { image: 'assistant:9' } },
    reason: 'no_image',
    message: /assistant:9/,
  },
  {
    fault: 'an image crashes',
    inject: (now) => Object.assign(container(now).State, { Restarting: true }),
    reason: 'start_fails',
    message: /keeps ending/,
  },
  {
    fault: 'a host is unreachable',
    agent: { runtime: { host: 'lost' } },
    inject: ({ lost }) => lost.kill(),
    reason: 'host_gone',
    message: /^host lost is unreachable/,
  },
  {
    fault: 'a payment has failed',
    agent: { plan: 'paid' },
    inject: (now) => (subscription(now).status = 'past_due'),
    reason: 'late',
    message: /past_due.* stopped after a grace period of 3d/,
  },
  {
    fault: 'a payment has failed and the grace period is over',
    agent: { plan: 'strict' },
    inject: (now) => (subscription(now).status = 'past_due'),
    reason: 'unpaid',
    message: /past_due/,
  },
  {
    fault: 'a customer has cancelled the subscription',
    agent: { plan: 'paid' },
    inject: (now) => (subscription(now).status = 'canceled'),
    reason: 'ended',
    message: /subscription has ended/,
  },
  { fault: 'a plan is missing', agent: { plan: 'nowhere' }, reason: 'no_plan', message: /nowhere/ },
  {
    fault: 'an agent requests more tokens than its plan allows, and has used the allowance',
    agent: { plan: 'small', models: { tokens: { amount: 1_000, every: 'day' } } },
    inject: ({ space, id }) => space.budget(`tokens/${id}`).spend(100),
    reason: 'no_tokens',
    message: /budget is exhausted/,
  },
  {
    fault: 'a model key was revoked, so the agent hangs and stops replying',
    agent: { ...onMachine, ...channel, models: { pool: 'revoked' } },
    inject: (now) => {
      now.silence()
      now.models.revoked.push('key-revoked')
      Object.assign(bot(now), { pending_update_count: 3, last_error_message: 'Read timeout expired' })
    },
    reason: 'no_key',
    message: /pool revoked/,
  },
  {
    fault: 'all keys are rate-limited',
    agent: { models: { pool: 'limited' } },
    inject: ({ models }) => Object.assign(models.limited, { 'key-one': 60, 'key-two': 60 }),
    reason: 'no_key',
    message: /pool limited/,
  },
  {
    fault: 'a webhook returned 502 and was reconfigured',
    agent: channel,
    inject: (now) =>
      Object.assign(bot(now), {
        pending_update_count: 3,
        last_error_message: 'Wrong response from the webhook: 502 Bad Gateway',
      }),
    reason: 'ready',
    message: /^$/,
  },
  {
    fault: 'the token of a bot was revoked',
    agent: channel,
    inject: ({ telegram, id }) => Reflect.deleteProperty(telegram.bots, tokenOf(id)),
    reason: 'channel',
    message: /telegram: .*Unauthorized/,
  },
  {
    fault: 'an operator has stopped it',
    inject: ({ space, id }) =>
      space.record(`hold/agent/${id}`).set({ stop: { by: 'ann', at: 1, reason: 'incident 12' } }),
    reason: 'stopped',
    message: /ann: incident 12/,
  },
  {
    fault: 'an operator has paused it, and its container is gone',
    inject: (now) => {
      now.space.record(`hold/agent/${now.id}`).set({ pause: { by: 'ann', at: 1 } })
      now.docker.containers.splice(now.docker.containers.indexOf(container(now)), 1)
    },
    reason: 'paused',
    message: /ann/,
  },
  {
    fault: 'two containers have its tag, which is escalated',
    inject: (now) => {
      const original = container(now)
      now.docker.containers.push({ ...structuredClone(original), Id: 'by-hand', Name: '/by-hand' })
    },
    reason: 'escalated',
    message: /has it 2 times/,
  },
  {
    fault: 'an agent hangs between two calls',
    agent: { ...onMachine, ...channel },
    inject: (now) => {
      now.silence()
      Object.assign(bot(now), { pending_update_count: 3, last_error_message: 'Read timeout expired' })
    },
    reason: 'stuck',
    message: /no sign of life/,
  },
  {
    fault: 'an agent hangs in the middle of a task',
    agent: onMachine,
    inject: async (now) => {
      await now.space.as({ agent: now.id }).tasks.begin(`report/${now.id}`, { input: null })
      now.silence()
    },
    reason: 'stuck',
    message: /no sign of life/,
  },
  {
    fault: 'each attempt to start it has failed',
    agent: { runtime: { host: 'machines', command: ['too-large'] } },
    reason: 'start_fails',
    message: /quota of the region/,
  },
  {
    fault: 'a deletion waits for its volume',
    agent: { runtime: { volume: '/home/agent' } },
    inject: ({ space, id }) => space.record(`want/agent/${id}`).set({ deleting: { at: Date.now(), by: 'ann' } }),
    reason: 'deleting',
    message: /by ann/,
  },
  {
    fault: 'the Docker daemon of its host is down',
    agent: { runtime: { host: 'down' } },
    reason: 'unobservable',
    message: /docker: .*ECONNREFUSED/,
  },
]

test('the root cause of each injected fault is diagnosed', async () => {
  await using fleet = await openFleet()
  await using folder = await temporaryDir()
  await using servers = new AsyncDisposableStack()
  const open = async <State>(fake: Promise<Fake<State>>): Promise<Fake<State>> => servers.use(await fake)
  const ids = faults.map((_, at) => `agent-${at}`)
  const [docker, elsewhere, stripe, telegram, models] = [
    await open(fakeDocker()),
    await open(fakeDocker()),
    await open(fakeStripe()),
    await open(fakeTelegram(...ids.map(tokenOf))),
    await open(fakeModels()),
  ]
  docker.state.missingImages.push('assistant:9')
  const keys = { fine: 'key-fine', revoked: 'key-revoked', one: 'key-one', two: 'key-two', stripe: 'sk_test' }
  const secrets = { ...keys, ...Object.fromEntries(ids.map((id) => [id, tokenOf(id)])) }
  for (const [name, value] of Object.entries(secrets)) await writeFile(folder.path(name), value)

  const shared = { repair: 'now', secrets: folder.dir }
  const pools = { fine: ['fine'], revoked: ['revoked'], limited: ['one', 'two'] }
  const providers = {
    stripe: { key: { secret: 'stripe' }, url: stripe.url },
    telegram: { url: telegram.url },
    models: { pools, model: 'model-1', url: `${models.url}/v1` },
  }
  const controllers = [
    await fleet.start('main', {}, { ...shared, adapters: { docker: { url: docker.url }, ...providers } }),
    await fleet.start('machines', { runtime: new Machines() }, shared),
    await fleet.start('down', {}, { ...shared, adapters: { docker: { url: 'http://127.0.0.1:1' } } }),
  ]
  const lost = await fleet.start('lost', {}, { ...shared, adapters: { docker: { url: elsewhere.url } } })

  const { space } = fleet
  const plan = {
    runtime: { image: 'assistant:1', host: 'main' },
    models: { pool: 'fine' },
    channels: { telegram: { webhook } },
  }
  space.record('want/plan/free').set({ ...plan, plan: 'free' })
  const tokens = { amount: 100, every: 'day' }
  space.record('want/plan/small').set({ ...plan, plan: 'small', models: { tokens } })
  space.record('want/plan/paid').set({ ...plan, plan: 'paid', price: 'price_1' })
  space.record('want/plan/strict').set({ ...plan, plan: 'strict', price: 'price_1', unpaid: { stopAfter: '0s' } })
  using agents = new DisposableStack()
  const heartbeats = ids.map(() => agents.adopt(new AbortController(), (heartbeat) => heartbeat.abort()))
  for (const [at, { agent = {} }] of faults.entries()) {
    const id = ids[at] as string
    const { channels, ...more } = agent as { readonly channels?: object }
    const customer = `cus_${at}`
    void space.as({ agent: id }).presence.keep({}, { signal: (heartbeats[at] as AbortController).signal })
    const fields = { agent: id, tenant: 'acme', plan: 'free', billing: { customer }, ...more }
    const channelFields = channels === undefined ? {} : { channels: { telegram: { secret: id } } }
    space.record(`want/agent/${id}`).set(JSON.parse(JSON.stringify({ ...fields, ...channelFields })) as Fields)
    if (fields.plan === 'free' || fields.plan === 'small') continue
    stripe.state.subscriptions.push({
      id: `sub_${at}`,
      object: 'subscription',
      created: 1,
      customer,
      status: 'active',
      cancel_at_period_end: false,
      items: { object: 'list', data: [{ id: `si_${at}`, price: { id: 'price_1' }, quantity: 1 }], has_more: false },
      metadata: { skein: id },
    })
  }

  const causes = async (): Promise<Readonly<Record<string, string>>> => {
    const all = ids.map(async (id, at) => {
      const { body } = await fleet.ask('GET', `/v1/agents/cloud/${id}/why`)
      const { phase, cause } = body as { readonly phase: string; readonly cause?: Readonly<Record<string, string>> }
      const { reason = phase, message = '' } = cause ?? {}
      const expected = faults[at] as Fault
      return [expected.fault, expected.message.test(message) ? reason : `${reason}: ${message}`] as const
    })
    return Object.fromEntries(await Promise.all(all)) as Readonly<Record<string, string>>
  }
  const isInjected = ({ inject }: Fault): boolean => inject !== undefined
  const waiting = async (): Promise<readonly string[]> => {
    const now = await causes()
    return faults
      .filter(isInjected)
      .flatMap(({ fault }) => (now[fault]?.startsWith('ready') === true ? [] : [`${fault}: ${now[fault]}`]))
  }
  await expect.poll(waiting, soon).toEqual([])

  const states = { docker: docker.state, stripe: stripe.state, telegram: telegram.state, models: models.state }
  for (const [at, { inject }] of faults.entries()) {
    const silence = (): void => heartbeats[at]?.abort()
    await inject?.({ id: ids[at] as string, space, lost, silence, ...states })
  }
  const observe = (request: string): Promise<unknown> =>
    Promise.all(
      ['runtime-main', 'runtime-machines', 'access', 'key', 'telegram'].map((kind) =>
        space.tasks.add(`skein:${kind}:look/${request}`, { input: { request } }),
      ),
    )
  await observe('injected')
  await sleep(2_500)
  await observe('later')
  const expected = Object.fromEntries(faults.map(({ fault, reason }) => [fault, reason]))
  await expect.poll(causes, soon).toEqual(expected)
  // The diagnosis is stable, not a transient state.
  await sleep(1_500)
  expect(await causes()).toEqual(expected)

  const cause = async (): Promise<unknown> => (await fleet.ask('GET', `/v1/agents/cloud/${ids[17]}/why`)).body['cause']
  space.record('hold/repairs').set({ until: Number.MAX_SAFE_INTEGER })
  expect(await cause()).toMatchObject({ reason: 'observe_only' })
  for (const controller of controllers) await controller.kill()
  expect(await cause()).toMatchObject({ reason: 'no_controller' })
})
