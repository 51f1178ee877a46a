/** Faults that are planted in a fleet with real keepers. `skein agents why` has to name the first cause of each, not a symptom. */
import { writeFile } from 'node:fs/promises'
import { setTimeout as sleep } from 'node:timers/promises'
import { isDeepStrictEqual } from 'node:util'
import { expect, test } from 'vitest'
import type { Fields, Found, System } from '../../../packages/world/index.ts'
import { temporary } from '../../support/service/http/server.test-kit.ts'
import type { SpaceHandle } from '../../../src/node/api/space-handle.ts'
import { fakeDocker, fakeModels, fakeStripe, fakeTelegram } from '../../../packages/testing/index.ts'
import type {
  Fake,
  FakeDockerState,
  FakeModelsState,
  FakeStripeState,
  FakeTelegramState,
} from '../../../packages/testing/index.ts'
import { openFleet, type Running } from '../../support/controller.test-kit.ts'

interface Situation {
  readonly id: string
  readonly space: SpaceHandle
  readonly docker: FakeDockerState
  readonly stripe: FakeStripeState
  readonly telegram: FakeTelegramState
  readonly models: FakeModelsState
  /** The agent does not announce itself any more. */
  silence(): void
  /** The keeper of the host `lost`. */
  readonly lost: Running
}

interface Fault {
  readonly fault: string
  /** The fields of its file. */
  readonly agent?: object
  /** Happens when all agents run that can. */
  readonly plant?: (now: Situation) => unknown
  readonly reason: string
  readonly says: RegExp
}

/** Programs that take long to start again. */
class Machines implements System {
  readonly #things = new Map<string, Found>()
  readonly findAfterMs = 0

  async *list(): AsyncGenerator<Found> {
    yield* this.#things.values()
  }

  async create(of: string, fields: Fields): Promise<Found> {
    if (isDeepStrictEqual(fields['command'], ['too-large'])) throw new Error('the quota of the region is exceeded')
    const made = { id: of, of, fields, activity: { seenMs: Date.now(), movedMs: Date.now() } }
    this.#things.set(of, made)
    return made
  }

  restart(): Promise<unknown> {
    return new Promise(() => undefined)
  }
}

/** All keepers are in this process. */
const soon = { timeout: 120_000, interval: 200 }
const webhook = 'https://agents.example/{agent}'
const channel = { channels: { telegram: {} } }
const onMachine = { runtime: { host: 'machines', command: ['agent'], restart: { stuckAfter: '2s' } } }

function subscription({ stripe, id }: Situation): FakeStripeState['subscriptions'][number] {
  const found = stripe.subscriptions.find(({ metadata }) => metadata['skein'] === id)
  if (found === undefined) throw new Error(`${id} has no subscription`)
  return found
}

function container({ docker, id }: Situation): FakeDockerState['containers'][number] {
  const found = docker.containers.find(({ Name }) => Name === `/skein-${id}`)
  if (found === undefined) throw new Error(`${id} has no container`)
  return found
}

/** A token of Telegram begins with the number of its bot. */
function tokenOf(id: string): string {
  return `${id.slice('agent-'.length)}:secret`
}

function bot({ telegram, id }: Situation): FakeTelegramState['bots'][string] {
  return telegram.bots[tokenOf(id)] as FakeTelegramState['bots'][string]
}

const faults: readonly Fault[] = [
  {
    fault: 'a secret is missing',
    agent: { runtime: { env: { KEY: { secret: 'nowhere' } } } },
    reason: 'no_secret',
    says: /nowhere/,
  },
  {
    fault: 'an image does not exist',
    agent: { runtime: { image: 'assistant:9' } },
    reason: 'no_image',
    says: /assistant:9/,
  },
  {
    fault: 'an image crashes',
    plant: (now) => Object.assign(container(now).State, { Restarting: true }),
    reason: 'start_fails',
    says: /keeps ending/,
  },
  {
    fault: 'a host is gone',
    agent: { runtime: { host: 'lost' } },
    plant: ({ lost }) => lost.kill(),
    reason: 'host_gone',
    says: /^lost gives no sign of life/,
  },
  {
    fault: 'a payment has failed',
    agent: { plan: 'paid' },
    plant: (now) => (subscription(now).status = 'past_due'),
    reason: 'late',
    says: /past_due.* stopped after 3d/,
  },
  {
    fault: 'a payment has failed for too long',
    agent: { plan: 'strict' },
    plant: (now) => (subscription(now).status = 'past_due'),
    reason: 'unpaid',
    says: /past_due/,
  },
  {
    fault: 'a customer has ended the subscription',
    agent: { plan: 'paid' },
    plant: (now) => (subscription(now).status = 'canceled'),
    reason: 'ended',
    says: /customer has left/,
  },
  { fault: 'a plan is not there', agent: { plan: 'nowhere' }, reason: 'no_plan', says: /nowhere/ },
  {
    fault: 'an agent wants more tokens than its plan has, and has used those',
    agent: { plan: 'small', models: { tokens: { amount: 1_000, every: 'day' } } },
    plant: ({ space, id }) => space.budget(`tokens/${id}`).spend(100),
    reason: 'no_tokens',
    says: /used up/,
  },
  {
    fault: 'a model key was revoked, so the agent hangs and does not answer',
    agent: { ...onMachine, ...channel, models: { pool: 'revoked' } },
    plant: (now) => {
      now.silence()
      now.models.refused.push('key-revoked')
      Object.assign(bot(now), { pending_update_count: 3, last_error_message: 'Read timeout expired' })
    },
    reason: 'no_key',
    says: /pool revoked/,
  },
  {
    fault: 'all keys are limited',
    agent: { models: { pool: 'limited' } },
    plant: ({ models }) => Object.assign(models.limited, { 'key-one': 60, 'key-two': 60 }),
    reason: 'no_key',
    says: /pool limited/,
  },
  {
    fault: 'a webhook answered 502, and was set up again',
    agent: channel,
    plant: (now) =>
      Object.assign(bot(now), {
        pending_update_count: 3,
        last_error_message: 'Wrong response from the webhook: 502 Bad Gateway',
      }),
    reason: 'ready',
    says: /^$/,
  },
  {
    fault: 'the token of a bot was revoked',
    agent: channel,
    plant: ({ telegram, id }) => Reflect.deleteProperty(telegram.bots, tokenOf(id)),
    reason: 'channel',
    says: /telegram: .*Unauthorized/,
  },
  {
    fault: 'a person has stopped it',
    plant: ({ space, id }) =>
      space.record(`hold/agent/${id}`).set({ stop: { by: 'ann', at: 1, reason: 'incident 12' } }),
    reason: 'stopped',
    says: /ann: incident 12/,
  },
  {
    fault: 'a person has paused it, and its container is gone',
    plant: (now) => {
      now.space.record(`hold/agent/${now.id}`).set({ pause: { by: 'ann', at: 1 } })
      now.docker.containers.splice(now.docker.containers.indexOf(container(now)), 1)
    },
    reason: 'paused',
    says: /ann/,
  },
  { fault: 'it is the first day', agent: { now: undefined }, reason: 'only_looks', says: /first day/ },
  {
    fault: 'two containers have its tag, and a question is open',
    plant: (now) => {
      const one = container(now)
      now.docker.containers.push({ ...structuredClone(one), Id: 'by-hand', Name: '/by-hand' })
    },
    reason: 'asks',
    says: /has it 2 times/,
  },
  {
    fault: 'an agent hangs between two calls',
    agent: { ...onMachine, ...channel },
    plant: (now) => {
      now.silence()
      Object.assign(bot(now), { pending_update_count: 3, last_error_message: 'Read timeout expired' })
    },
    reason: 'stuck',
    says: /no sign of life/,
  },
  {
    fault: 'an agent says nothing during a long call of a tool, which is no fault',
    agent: onMachine,
    plant: async (now) => {
      await now.space.as({ agent: now.id }).tasks.begin(`report/${now.id}`, { input: null })
      now.silence()
    },
    reason: 'ready',
    says: /^$/,
  },
  {
    fault: 'each attempt to start it has failed',
    agent: { runtime: { host: 'machines', command: ['too-large'] } },
    reason: 'start_fails',
    says: /quota of the region/,
  },
  {
    fault: 'a deletion waits for its volume',
    agent: { runtime: { volume: '/home/agent' } },
    plant: ({ space, id }) => space.record(`want/agent/${id}`).set({ deleting: { at: Date.now(), by: 'ann' } }),
    reason: 'deleting',
    says: /by ann/,
  },
  {
    fault: 'the Docker daemon of its host is down',
    agent: { runtime: { host: 'down' } },
    reason: 'cannot_ask',
    says: /docker: .*ECONNREFUSED/,
  },
]

test('the first cause of each planted fault is named', async () => {
  await using fleet = await openFleet()
  await using folder = await temporary()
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

  const shared = { repair: 'after 1d', secrets: folder.dir }
  const pools = { fine: ['fine'], revoked: ['revoked'], limited: ['one', 'two'] }
  const providers = {
    stripe: { key: { secret: 'stripe' }, url: stripe.url },
    telegram: { url: telegram.url },
    models: { pools, model: 'model-1', url: `${models.url}/v1` },
  }
  const keepers = [
    await fleet.start('main', {}, { ...shared, systems: { docker: { url: docker.url }, ...providers } }),
    await fleet.start('machines', { runtime: new Machines() }, shared),
    await fleet.start('down', {}, { ...shared, systems: { docker: { url: 'http://127.0.0.1:1' } } }),
  ]
  const lost = await fleet.start('lost', {}, { ...shared, systems: { docker: { url: elsewhere.url } } })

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
  const voices = ids.map(() => new AbortController())
  for (const [at, { agent = {} }] of faults.entries()) {
    const id = ids[at] as string
    const { channels, ...more } = agent as { readonly channels?: object }
    const customer = `cus_${at}`
    void space.as({ agent: id }).presence.keep({}, { signal: (voices[at] as AbortController).signal })
    const fields = { agent: id, tenant: 'acme', plan: 'free', billing: { customer }, now: true, ...more }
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
      const { reason = phase, says = '' } = cause ?? {}
      const expected = faults[at] as Fault
      return [expected.fault, expected.says.test(says) ? reason : `${reason}: ${says}`] as const
    })
    return Object.fromEntries(await Promise.all(all)) as Readonly<Record<string, string>>
  }
  const isPlanted = ({ plant }: Fault): boolean => plant !== undefined
  const waiting = async (): Promise<readonly string[]> => {
    const now = await causes()
    return faults
      .filter(isPlanted)
      .flatMap(({ fault }) => (now[fault]?.startsWith('ready') === true ? [] : [`${fault}: ${now[fault]}`]))
  }
  await expect.poll(waiting, soon).toEqual([])

  const states = { docker: docker.state, stripe: stripe.state, telegram: telegram.state, models: models.state }
  for (const [at, { plant }] of faults.entries()) {
    const silence = (): void => voices[at]?.abort()
    await plant?.({ id: ids[at] as string, space, lost, silence, ...states })
  }
  const look = (request: string): Promise<unknown> =>
    Promise.all(
      ['runtime-main', 'runtime-machines', 'access', 'key', 'telegram'].map((kind) =>
        space.tasks.add(`skein:${kind}:look/${request}`, { input: { request } }),
      ),
    )
  await look('planted')
  await sleep(2_500)
  await look('later')
  const expected = Object.fromEntries(faults.map(({ fault, reason }) => [fault, reason]))
  await expect.poll(causes, soon).toEqual(expected)
  // It is no state on the way to another one.
  await sleep(1_500)
  expect(await causes()).toEqual(expected)

  for (const one of keepers) await one.kill()
  expect((await fleet.ask('GET', `/v1/agents/cloud/${ids[18]}/why`)).body).toMatchObject({
    cause: { reason: 'no_keeper' },
  })
})
