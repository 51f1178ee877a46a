/**
 * The controller with in-memory adapters: starts, repairs, holds and deletions, including when the controller is
 * killed.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import type { Fields, ObservedResource, ResourceAdapter } from '../../../packages/worker/index.ts'
import { limits } from '../../../src/base/limits.ts'
import type { SpaceHandle } from '../../../src/node/api/space-handle.ts'
import type { KindReport } from '../../../packages/worker/reconciler/drift-report.ts'
import { conditions, openFleet, soon } from '../../support/controller.test-kit.ts'
import { test } from 'vitest'
import { isDeepStrictEqual } from 'node:util'
import { fakeDocker, fakeModels, fakeStripe, fakeTelegram } from '../../../packages/agents/fakes/index.ts'
import { temporaryDir } from '../../support/service/http/server.test-kit.ts'
import { writeFile } from 'node:fs/promises'

type Verb = 'create' | 'update' | 'remove'

class FakeAdapter implements ResourceAdapter {
  readonly resources: Map<string, ObservedResource> = new Map()
  readonly visibilityDelayMs = 0
  /** Such as `create ada`. */
  readonly calls: string[] = []
  /** Runs before and after each change. */
  step: (what: string) => Promise<void> = async () => undefined
  /** Returns the error with which a start fails, if any. */
  fault: (fields: Fields) => string | undefined = () => undefined

  async *list(): AsyncGenerator<ObservedResource> {
    yield* this.resources.values()
  }

  create(desiredId: string, fields: Fields): Promise<ObservedResource> {
    const created = { id: `${desiredId}-1`, desiredId, fields }
    return this.#change('create', created, () => this.resources.set(created.id, created))
  }

  update(found: ObservedResource, fields: Fields): Promise<ObservedResource> {
    const updated = { ...found, fields: { ...found.fields, ...fields } }
    return this.#change('update', updated, () => this.resources.set(updated.id, updated))
  }

  remove(found: ObservedResource): Promise<ObservedResource> {
    return this.#change('remove', found, () => this.resources.delete(found.id))
  }

  async #change(verb: Verb, found: ObservedResource, act: () => unknown): Promise<ObservedResource> {
    const what = `${verb} ${found.desiredId}`
    await this.step(`before ${what}`)
    const error = this.fault(found.fields)
    if (verb !== 'remove' && error !== undefined) throw new Error(error)
    this.calls.push(what)
    act()
    await this.step(`after ${what}`)
    return found
  }
}

function apply(space: SpaceHandle, id: string, more: object = {}): void {
  space.record(`want/agent/${id}`).set({ agent: id, tenant: 'acme', plan: 'free', ...more })
}

function plan(space: SpaceHandle, fields: object = {}): void {
  space.record('want/plan/free').replace({ plan: 'free', runtime: { command: ['agent'] }, ...fields })
}

async function sweepTelegram({ tasks }: SpaceHandle, request: string): Promise<void> {
  await tasks.add(`skein:telegram:look/${request}`, { input: { request } })
  await tasks.get(`skein:telegram:look/${request}`, { waitMs: 30_000 })
}

test.concurrent('an agent is started, restarted when its process exits, and escalated at the third exit within a day', async ({
  expect,
}) => {
  await using fleet = await openFleet()
  const runtime = new FakeAdapter()
  const controller = await fleet.start('a', { runtime })
  const { space } = fleet
  plan(space)
  apply(space, 'ada')
  await expect.poll(() => conditions(space, 'ada')['Ready']?.is, soon).toBe('yes')
  expect([...runtime.resources.values()]).toMatchObject([{ desiredId: 'ada', fields: { command: ['agent'] } }])
  for (let removal = 0; removal < 2; removal++) {
    runtime.resources.clear()
    await expect.poll(() => runtime.resources.size, soon).toBe(1)
  }
  runtime.resources.clear()
  await expect.poll(() => conditions(space, 'ada')['Ready']?.reason, soon).toBe('asks')
  expect(runtime.calls).toEqual(['create ada', 'create ada', 'create ada'])
  // The host's next controller keeps the recorded time, and writes nothing.
  const escalated = conditions(space, 'ada')['Ready']
  expect(escalated?.says).toBe('it keeps exiting, and is restarted with a growing delay')
  const [task] = (await space.tasks.list({ state: 'escalated' })).tasks
  expect(task?.escalation?.options).toEqual(['restart', 'stop'])
  const changes: unknown[] = []
  const stop = new AbortController()
  void (async () => {
    for await (const event of space.watchKey('.skein/seen/agent/ada', { signal: stop.signal })) changes.push(event)
  })().catch(() => undefined)
  await controller.kill()
  await fleet.start('a', { runtime })
  await sleep(3_000)
  stop.abort()
  expect([conditions(space, 'ada')['Ready'], changes]).toEqual([escalated, []])
})

test.concurrent('an operator can stop, pause and start an agent regardless of its manifest', async ({ expect }) => {
  await using fleet = await openFleet()
  const runtime = new FakeAdapter()
  await fleet.start('a', { runtime })
  const { space } = fleet
  plan(space)
  apply(space, 'ada')
  await expect.poll(() => runtime.resources.size, soon).toBe(1)
  const holds = space.record('hold/agent/ada')
  holds.set({ pause: { by: 'ann', at: 1 } })
  runtime.resources.clear()
  await expect.poll(() => conditions(space, 'ada')['Running']?.is, soon).toBe('no')
  expect(runtime.calls).toEqual(['create ada'])
  holds.delete()
  await expect.poll(() => runtime.resources.size, soon).toBe(1)
  holds.set({ stop: { by: 'ann', at: 1 } })
  await expect.poll(() => runtime.resources.size, soon).toBe(0)
  holds.delete()
  await expect.poll(() => runtime.resources.size, soon).toBe(1)
})

test.concurrent('an agent that is started while it is stopping runs again, every time', async ({ expect }) => {
  await using fleet = await openFleet()
  const runtime = new FakeAdapter()
  await fleet.start('a', { runtime })
  const { space } = fleet
  const hold = space.record('hold/agent/ada')
  runtime.step = async (what) => {
    if (what !== 'before remove ada') return
    hold.delete()
    await expect.poll(() => space.record('want/runtime-a/ada').get().exists, soon).toBe(true)
  }
  plan(space)
  apply(space, 'ada')
  const calls = ['create ada']
  await expect.poll(() => runtime.calls, soon).toEqual(calls)
  for (let stop = 0; stop < 4; stop++) {
    hold.set({ stop: { by: 'ann', at: 1 } })
    calls.push('remove ada', 'create ada')
    await expect.poll(() => runtime.calls, soon).toEqual(calls)
  }
})

test.concurrent(
  'during the observe-only period, only agents applied with --now are started',
  { tags: 'nightly' },
  async ({ expect }) => {
    await using fleet = await openFleet()
    const runtime = new FakeAdapter()
    await fleet.start('a', { runtime }, { repair: 'after 1d' })
    const { space } = fleet
    plan(space)
    apply(space, 'ada')
    apply(space, 'bea', { now: true })
    await expect.poll(() => runtime.calls, soon).toEqual(['create bea'])
    await expect.poll(() => space.record('.skein/seen/runtime-a/ada').get().exists, soon).toBe(true)
    expect(runtime.calls).toEqual(['create bea'])
    apply(space, 'cyd')
    await expect.poll(() => space.record('.skein/seen/runtime-a/cyd').get().exists, soon).toBe(true)
    apply(space, 'cyd', { now: true })
    await expect.poll(() => runtime.calls, soon).toEqual(['create bea', 'create cyd'])
    space.record('hold/repairs').set({ until: 0 })
    await expect.poll(() => runtime.calls, soon).toEqual(['create bea', 'create cyd', 'create ada'])
  },
)

test.concurrent('a revision that cannot start is rolled back to the previous one', async ({ expect }) => {
  await using fleet = await openFleet()
  const runtime = new FakeAdapter()
  runtime.fault = ({ command }) => (isDeepStrictEqual(command, ['broken']) ? 'exit code 1' : undefined)
  await fleet.start('a', { runtime })
  const { space } = fleet
  plan(space)
  apply(space, 'ada')
  await expect.poll(() => runtime.resources.size, soon).toBe(1)
  await expect.poll(() => conditions(space, 'ada')['Running']?.is, soon).toBe('yes')
  const worked = () => {
    // Pretend that it has been running for a long time.
    space
      .as({ allowReserved: true })
      .record('.skein/seen/agent/ada')
      .set({ Running: { ...conditions(space, 'ada')['Running'], since: 1 } })
    return space.record('.skein/history/ran/ada').get().value
  }
  await expect.poll(worked, soon).toMatchObject({ worked: [{ command: ['agent'] }] })
  plan(space, { runtime: { command: ['broken'] } })
  await expect
    .poll(() => conditions(space, 'ada')['Ready']?.says, soon)
    .toContain('failed to start and was rolled back')
  await expect.poll(() => space.record('want/runtime-a/ada').get().value, soon).toMatchObject({ command: ['agent'] })
  const cause = async (): Promise<unknown> => (await fleet.ask('GET', '/v1/agents/cloud/ada/why')).body['cause']
  await expect.poll(cause, soon).toMatchObject({ reason: 'rolled_back', remedy: expect.any(String) as string })
  plan(space, { runtime: { command: ['better'] } })
  await expect.poll(() => [...runtime.resources.values()][0]?.fields, soon).toMatchObject({ command: ['better'] })
  // After another revision, the one that failed is tried again.
  runtime.fault = () => undefined
  plan(space, { runtime: { command: ['broken'] } })
  await expect.poll(() => [...runtime.resources.values()][0]?.fields, soon).toMatchObject({ command: ['broken'] })
})

test.concurrent(
  'killing the controller before and after each step of a start and a deletion creates and removes everything exactly once',
  { tags: 'nightly' },
  async ({ expect }) => {
    await using fleet = await openFleet()
    await using folder = await temporaryDir()
    await writeFile(folder.path('bot'), 'token')
    const settings = { repair: 'now', secrets: folder.dir }
    const [runtime, telegram] = [new FakeAdapter(), new FakeAdapter()]
    const adapters = { runtime, telegram }
    const { space } = fleet
    const killed = new Set<string>()
    let running = await fleet.start('a', adapters, settings)
    for (const [kind, system] of Object.entries(adapters)) {
      system.step = async (what) => {
        const step = `${kind} ${what}`
        if (killed.has(step)) return
        killed.add(step)
        await running.kill()
        running = await fleet.start('a', adapters, settings)
        // The process that made this call has died.
        await new Promise(() => undefined)
      }
    }
    plan(space)
    apply(space, 'ada', { channels: { telegram: { secret: 'bot' } } })
    await expect.poll(() => conditions(space, 'ada')['Ready']?.is, soon).toBe('yes')
    expect([runtime.resources.size, telegram.resources.size]).toEqual([1, 1])
    space.record('want/agent/ada').set({ deleting: { at: 1, by: 'ann' } })
    await expect.poll(() => space.record('want/agent/ada').get().exists, soon).toBe(false)
    expect([runtime.calls, telegram.calls]).toEqual([
      ['create ada', 'remove ada'],
      ['create ada', 'remove ada'],
    ])
    expect(killed.size).toBe(8)
    expect([...(await Array.fromAsync(space.entries('want/'), ({ key }) => key))]).toEqual(['want/plan/free'])
  },
)

test.concurrent(
  "a deletion waits for an operator's approval if so configured",
  { tags: 'nightly' },
  async ({ expect }) => {
    await using fleet = await openFleet()
    const runtime = new FakeAdapter()
    await fleet.start('a', { runtime }, { repair: 'now', escalate: ['delete'] })
    const { space } = fleet
    plan(space)
    apply(space, 'ada')
    await expect.poll(() => runtime.resources.size, soon).toBe(1)
    const agent = space.record('want/agent/ada')
    const decide = async (at: number, decision: string): Promise<void> => {
      agent.set({ deleting: { at, by: 'ann' } })
      const question = `skein:delete-agent/ada/${at}`
      await expect.poll(async () => (await space.tasks.get(question))?.state, soon).toBe('escalated')
      await expect.poll(() => conditions(space, 'ada')['Ready'], soon).toMatchObject({ reason: 'asks', question })
      expect(runtime.resources.size).toBe(1)
      await space.tasks.decide(question, decision)
    }
    await decide(1, 'no')
    await expect.poll(() => (agent.get().value as { deleting?: unknown }).deleting, soon).toBeNull()
    // Cancelling the deletion withdraws the escalation.
    agent.set({ deleting: { at: 2, by: 'ann' } })
    const state = async () => (await space.tasks.get('skein:delete-agent/ada/2'))?.state
    await expect.poll(state, soon).toBe('escalated')
    agent.set({ deleting: null })
    plan(space) // Wake the controller before its next resync.
    await expect.poll(state, soon).toBe('cancelled')
    await decide(3, 'yes')
    await expect.poll(() => agent.get().exists, soon).toBe(false)
    expect(runtime.resources.size).toBe(0)
  },
)

test.concurrent('the agents of a lost host stay until an operator moves them, and then run exactly once', async ({
  expect,
}) => {
  await using fleet = await openFleet()
  const [a, b] = [new FakeAdapter(), new FakeAdapter()]
  const lost = await fleet.start('a', { runtime: a })
  const { space } = fleet
  plan(space)
  apply(space, 'ada')
  await expect.poll(() => conditions(space, 'ada')['Ready']?.is, soon).toBe('yes')
  await fleet.start('b', { runtime: b })
  await lost.kill()
  await expect.poll(() => conditions(space, 'ada')['Running']?.reason, soon).toBe('host_gone')
  const since = Date.now() - 600_001
  space
    .as({ allowReserved: true })
    .record('.skein/seen/agent/ada')
    .set({ Running: { is: 'unknown', reason: 'host_gone', says: 'a is away', since } })
  await expect.poll(async () => (await space.tasks.get(`skein:lost-host/a/${since}`))?.state, soon).toBe('escalated')
  expect(b.resources.size).toBe(0)
  const explain = async () => ((await fleet.ask('GET', '/v1/agents/cloud/ada/why')).body as { cause: unknown }).cause
  await expect
    .poll(explain, soon)
    .toMatchObject({ reason: 'escalated', next: expect.stringContaining('lost-host/a') as string })
  await space.tasks.decide(`skein:lost-host/a/${since}`, 'move')
  apply(space, 'bea')
  await expect
    .poll(() => new Set([...b.resources.values()].map(({ desiredId }) => desiredId)), soon)
    .toEqual(new Set(['ada', 'bea']))
  // The host returns, and stops its instance.
  await fleet.start('a', { runtime: a })
  await expect.poll(() => a.resources.size, soon).toBe(0)
  expect(b.resources.size).toBe(2)
})

test.concurrent('an agent moved off a dead host starts on the new one, even if the host died during the move', async ({
  expect,
}) => {
  await using fleet = await openFleet()
  const [a, b] = [new FakeAdapter(), new FakeAdapter()]
  const lost = await fleet.start('a', { runtime: a })
  await fleet.start('b', { runtime: b })
  const { space } = fleet
  plan(space)
  for (const id of ['ada', 'bea']) apply(space, id, { host: 'a' })
  await expect.poll(() => a.resources.size, soon).toBe(2)
  a.step = () => new Promise(() => undefined)
  space.record('want/agent/bea').set({ host: 'b' })
  await expect.poll(() => space.record('want/runtime-a/bea').get().exists, soon).toBe(false)
  await lost.kill()
  await expect.poll(() => conditions(space, 'ada')['Running']?.reason, soon).toBe('host_gone')
  space.record('want/agent/ada').set({ host: 'b' })
  const running = (): unknown => [...b.resources.values()].map(({ desiredId }) => desiredId)
  await expect.poll(running, soon).toEqual(['ada'])
  // The host was not yet known to be dead when bea was moved.
  await expect.poll(() => conditions(space, 'bea')['Running'], soon).toMatchObject({ reason: 'moving' })
  const since = Date.now() - 600_001
  space
    .as({ allowReserved: true })
    .record('.skein/seen/agent/bea')
    .set({ Running: { is: 'unknown', reason: 'moving', says: 'a is away', since } })
  apply(space, 'bea', { tenant: 'zeta' }) // Wake the controller before its next resync.
  await expect.poll(running, soon).toEqual(['ada', 'bea'])
  a.step = async () => undefined
  await fleet.start('a', { runtime: a })
  await expect.poll(() => a.resources.size, soon).toBe(0)
  expect(b.resources.size).toBe(2)
})

test.concurrent('agents are restarted after every reboot of their host, without an escalation', async ({ expect }) => {
  await using fleet = await openFleet()
  const runtime = new FakeAdapter()
  const { space } = fleet
  plan(space)
  apply(space, 'ada')
  for (let start = 0; start < 4; start++) {
    const controller = await fleet.start('a', { runtime }, { repair: 'now' }, { startedMs: Date.now() })
    await expect.poll(() => runtime.resources.size, soon).toBe(1)
    await expect.poll(() => conditions(space, 'ada')['Ready']?.is, soon).toBe('yes')
    await controller.kill()
    runtime.resources.clear()
  }
})

test.concurrent(
  'an agent starts once it is paid for and has a model key, and an empty response from Stripe removes nothing',
  { tags: 'nightly' },
  async ({ expect }) => {
    await using fleet = await openFleet()
    await using folder = await temporaryDir()
    const [stripe, telegram, models] = await Promise.all([fakeStripe(), fakeTelegram('7:secret'), fakeModels()])
    await using _servers = new AsyncDisposableStack()
    for (const server of [stripe, telegram, models]) _servers.use(server)
    for (const [name, value] of Object.entries({ stripe: 'sk_test_1', bot: '7:secret', main: 'sk-1' })) {
      await writeFile(folder.path(name), value)
    }
    const runtime = new FakeAdapter()
    const adapters = {
      stripe: { key: { secret: 'stripe' }, url: stripe.url },
      telegram: { url: telegram.url },
      models: { pools: { eu: ['main'] }, model: 'model-1', url: `${models.url}/v1` },
    }
    await fleet.start('a', { runtime }, { repair: 'now', secrets: folder.dir, adapters })
    const { space } = fleet
    plan(space, { price: 'price_1', models: { pool: 'eu' } })
    const webhook = 'https://agents.example/ada'
    apply(space, 'ada', { billing: { customer: 'cus_1' }, channels: { telegram: { secret: 'bot', webhook } } })
    await expect.poll(() => conditions(space, 'ada')['Paid']?.is, soon).toBe('no')
    expect(runtime.resources.size).toBe(0)
    stripe.state.subscriptions.push({
      id: 'sub_1',
      object: 'subscription',
      created: 1,
      customer: 'cus_1',
      status: 'active',
      cancel_at_period_end: false,
      items: { object: 'list', data: [{ id: 'si_1', price: { id: 'price_1' }, quantity: 1 }], has_more: false },
      metadata: { skein: 'ada' },
    })
    const observe = (request: string): Promise<unknown> =>
      space.tasks.add(`skein:access:look/${request}`, { input: { request } })
    await observe('webhook-1')
    await expect.poll(() => conditions(space, 'ada')['Ready']?.is, soon).toBe('yes')
    expect(telegram.state.bots['7:secret']?.url).toBe(webhook)
    // The agent reads this record to learn which key to use.
    await expect.poll(() => space.record('want/key/eu').get().value, soon).toMatchObject({ key: 'main' })
    const broken = { pending_update_count: 3, last_error_message: 'Wrong response from the webhook: 502 Bad Gateway' }
    Object.assign(telegram.state.bots['7:secret'] ?? {}, broken)
    const sets = (): number => telegram.requests.filter((request) => request.endsWith('setWebhook')).length
    const before = sets()
    await space.tasks.add('skein:telegram:look/broken', { input: { request: 'broken' } })
    await expect.poll(sets, soon).toBeGreaterThan(before)
    stripe.state.subscriptions.length = 0
    await observe('webhook-2')
    await expect.poll(() => conditions(space, 'ada')['Paid']?.reason, soon).toBe('late')
    expect([runtime.resources.size, stripe.state.subscriptions.length]).toEqual([1, 0])
    expect(telegram.state.bots['7:secret']?.url).toBe(webhook)
    // The customer leaves, having already deleted the bot.
    delete telegram.state.bots['7:secret']
    await sweepTelegram(space, 'revoked')
    space.record('want/agent/ada').set({ deleting: { at: Date.now(), by: 'ann' } })
    await expect.poll(() => space.record('want/agent/ada').get().exists, soon).toBe(false)
    expect(runtime.resources.size).toBe(0)
  },
)

test.concurrent("a deleted agent's webhook is removed even if Telegram briefly rejects its token", async ({
  expect,
}) => {
  await using fleet = await openFleet()
  await using folder = await temporaryDir()
  await using telegram = await fakeTelegram('7:secret')
  await writeFile(folder.path('bot'), '7:secret')
  const settings = { repair: 'now', secrets: folder.dir, adapters: { telegram: { url: telegram.url } } }
  const controller = await fleet.start('a', { runtime: new FakeAdapter() }, settings)
  const { space } = fleet
  plan(space)
  apply(space, 'ada', { channels: { telegram: { secret: 'bot', webhook: 'https://agents.example/ada' } } })
  await expect.poll(() => conditions(space, 'ada')['Ready']?.is, soon).toBe('yes')
  telegram.fail('unauthorized', { times: Infinity })
  space.record('want/agent/ada').set({ deleting: { at: Date.now(), by: 'ann' } })
  await expect.poll(() => space.record('want/telegram/ada').get().exists, soon).toBe(false)
  await space.tasks.add('skein:telegram:look/ada/rejected', { input: { id: 'ada', request: 'ada/rejected' } })
  await space.tasks.get('skein:telegram:look/ada/rejected', { waitMs: 30_000 })
  // The next controller knows only the bots that are on record.
  await controller.kill()
  telegram.clearFaults()
  await fleet.start('a', { runtime: new FakeAdapter() }, settings)
  await sweepTelegram(space, 'recovered')
  await expect.poll(() => space.record('want/agent/ada').get().exists, soon).toBe(false)
  expect(telegram.state.bots['7:secret']?.url).toBe('')
})

test.concurrent("a process that predates its agent's record stays on its host, even while the payment cannot be observed", async ({
  expect,
}) => {
  await using fleet = await openFleet()
  await using folder = await temporaryDir()
  await writeFile(folder.path('stripe'), 'sk_test_1')
  const [a, b] = [new FakeAdapter(), new FakeAdapter()]
  b.resources.set('ada-1', { id: 'ada-1', desiredId: 'ada', fields: { command: ['agent'] }, createdMs: 1 })
  const stripe = { key: { secret: 'stripe' }, url: 'http://127.0.0.1:1' }
  const settings = { repair: 'now', secrets: folder.dir, adapters: { stripe } }
  const { space } = fleet
  // Without the agent's record, the process would be an undesired leftover.
  plan(space, { price: 'price_1' })
  apply(space, 'ada', { billing: { customer: 'cus_1' } })
  await fleet.start('b', { runtime: b }, settings)
  await fleet.start('a', { runtime: a }, settings)
  await expect.poll(() => conditions(space, 'ada')['Paid']?.reason, soon).toBe('cannot_ask')
  await space.tasks.add('skein:runtime-b:look/again', { input: { request: 'again' } })
  await expect.poll(async () => (await space.tasks.get('skein:runtime-b:look/again'))?.state, soon).toBe('done')
  expect([a.calls, b.calls]).toEqual([[], []])
  expect(space.record('want/agent/ada').get().value).toMatchObject({ host: 'b' })
})

test.concurrent('a controller whose presence is rejected fails with the reason', async ({ expect }) => {
  await using fleet = await openFleet()
  const controller = await fleet.start(
    'a',
    { runtime: new FakeAdapter() },
    {},
    { host: 'a'.repeat(limits.presenceBytes) },
  )
  await expect(controller.ended).rejects.toThrow('presence')
})

test.concurrent('records of other kinds are left alone, and a second controller with the same host name exits', async ({
  expect,
}) => {
  await using fleet = await openFleet()
  const { space } = fleet
  const own = space.record('want/backup/ada')
  own.set({ every: 'day' })
  plan(space)
  apply(space, 'ada')
  const elsewhere = space.as({ agent: 'controller@other' })
  elsewhere.presence.set({ controller: { host: 'a', kind: 'docker', since: 1 } }, { ttlMs: 3_600_000 })
  // An agent can publish any presence, so it must not count as a controller.
  space.as({ agent: 'ada' }).presence.set({ controller: { host: '0', kind: 'docker', since: 1 } })
  const runtime = new FakeAdapter()
  const second = await fleet.start('a', { runtime })
  await expect(second.ended).rejects.toThrow('another controller already uses the host name a')
  expect(runtime.calls).toEqual([])
  elsewhere.presence.clear()
  await fleet.start('a', { runtime })
  await expect.poll(() => conditions(space, 'ada')['Ready']?.is, soon).toBe('yes')
  expect(own.get().value).toEqual({ every: 'day' })
})

test.concurrent('a deletion leaves nothing behind, and retains a volume for as long as the manifest specifies', async ({
  expect,
}) => {
  await using fleet = await openFleet()
  await using docker = await fakeDocker()
  const settings = { node: 'http://10.0.0.1:7401', repair: 'now', adapters: { docker: { url: docker.url } } }
  await fleet.start('a', {}, settings)
  const { space } = fleet
  plan(space, { runtime: { image: 'assistant:1' } })
  const runtime = { volume: '/home/agent' }
  for (const id of ['ada', 'bea']) apply(space, id, { runtime })
  apply(space, 'cyd')
  const isReady = (id: string): boolean => conditions(space, id)['Ready']?.is === 'yes'
  await expect.poll(() => ['ada', 'bea', 'cyd'].filter(isReady), soon).toHaveLength(3)
  const { containers, volumes } = docker.state
  expect(containers[0]?.Config).toMatchObject({
    Env: expect.arrayContaining([`SKEIN_NODE=${settings.node}`]) as object,
  })
  // The container is stopped by hand while the agent is paused, so it is not restarted.
  space.record('hold/agent/cyd').set({ pause: { by: 'ann', at: 1 } })
  Object.assign(containers.find(({ Name }) => Name === '/skein-cyd')?.State ?? {}, { Running: false })
  await expect.poll(() => isReady('cyd'), soon).toBe(false)
  const deletions = { ada: { at: 1 }, bea: { at: Date.now() }, cyd: { at: Date.now() } }
  for (const [id, { at }] of Object.entries(deletions)) apply(space, id, { deleting: { at, by: 'ann' } })
  // The volume belongs to an earlier revision.
  space.record('want/agent/bea').unset('runtime')
  space.record('hold/agent/cyd').delete()
  const remaining = async (): Promise<readonly string[]> =>
    Array.fromAsync(space.entries('want/agent/'), ({ key }) => key)
  await expect.poll(remaining, soon).toEqual(['want/agent/bea'])
  expect([containers, volumes.map(({ Name }) => Name)]).toEqual([[], ['skein-bea']])
})

test.concurrent('a deletion stops the refills of the token budget, which cannot be deleted', async ({ expect }) => {
  await using fleet = await openFleet()
  await fleet.start('a', { runtime: new FakeAdapter() })
  const { space } = fleet
  plan(space, { models: { tokens: { amount: 100, every: 'month' } } })
  apply(space, 'ada')
  await expect.poll(() => conditions(space, 'ada')['Ready']?.is, soon).toBe('yes')
  expect(space.budget('tokens/ada').get().value?.refill).toMatchObject({ amount: 100 })
  space.record('want/agent/ada').set({ deleting: { at: 1, by: 'ann' } })
  await expect.poll(() => space.record('want/agent/ada').get().exists, soon).toBe(false)
  expect(space.budget('tokens/ada').get().value?.refill).toBeUndefined()
})

test.concurrent('many agents get their token budgets, although refills are expensive', async ({ expect }) => {
  await using fleet = await openFleet()
  await fleet.start('a', { runtime: new FakeAdapter() })
  const { space } = fleet
  plan(space, { models: { tokens: { amount: 100, every: 'month' } } })
  const names = Array.from({ length: 25 }, (_, at) => `agent-${at}`)
  for (const name of names) apply(space, name)
  const refilled = () => names.filter((name) => space.budget(`tokens/${name}`).get().value?.refill !== undefined).length
  await expect.poll(refilled, soon).toBe(names.length)
})

test.concurrent("a container mounts the directory of its own socket instead of the node's socket", async ({
  expect,
}) => {
  await using fleet = await openFleet()
  await using docker = await fakeDocker()
  const earlier = { image: 'assistant:1', command: null, memory: null, cpus: null, volume: null, env: null }
  const labels = { skein: 'ada', 'skein.fields': JSON.stringify(earlier), 'skein.image': 'assistant:1' }
  const body = { Image: 'assistant:1', Labels: labels, HostConfig: { Binds: ['/data/node.sock:/run/skein.sock'] } }
  const post = (path: string, content: object = {}): Promise<Response> =>
    fetch(`${docker.url}/v1.44/containers/${path}`, { method: 'POST', body: JSON.stringify(content) })
  await post('create?name=skein-ada', body)
  await post('skein-ada/start')
  let grants: ReadonlyMap<string, unknown> = new Map()
  const sockets = {
    folder: '/data/sockets',
    missing: () => undefined,
    open: async (next: typeof grants) => void (grants = new Map(next)),
  }
  await fleet.start('a', {}, { repair: 'now', adapters: { docker: { url: docker.url } } }, { sockets })
  plan(fleet.space, { runtime: { image: 'assistant:1' } })
  apply(fleet.space, 'ada')
  const found = () => docker.state.containers.map(({ HostConfig }) => (HostConfig as { Binds?: unknown }).Binds)
  await expect.poll(found, soon).toEqual([['/data/sockets/ada:/run/skein:ro']])
  expect(grants.get('ada')).toContainEqual({ space: 'cloud', prefix: 'agent/ada/', permissions: ['read', 'write'] })
  fleet.space.record('want/agent/ada').delete()
  await expect.poll(() => grants.size, soon).toBe(0)
})

test.concurrent('an agent keeps its socket until its process has exited', async ({ expect }) => {
  await using fleet = await openFleet()
  const runtime = new FakeAdapter()
  let agents: readonly string[] = []
  const atEnd: (readonly string[])[] = []
  runtime.step = async (what) => {
    if (what === 'before remove ada') atEnd.push(agents)
  }
  const open = async (rights: ReadonlyMap<string, unknown>) => void (agents = [...rights.keys()])
  await fleet.start(
    'a',
    { runtime },
    { repair: 'now' },
    { sockets: { folder: '/data/sockets', missing: () => undefined, open } },
  )
  plan(fleet.space)
  apply(fleet.space, 'ada')
  await expect.poll(() => runtime.resources.size, soon).toBe(1)
  fleet.space.record('hold/agent/ada').set({ stop: { by: 'ann', at: 1 } })
  await expect.poll(() => [atEnd, agents], soon).toEqual([[['ada']], []])
})

test.concurrent('a plan rollout advances from the first agents to all', async ({ expect }) => {
  await using fleet = await openFleet()
  const runtime = new FakeAdapter()
  // Only the time for which a controller has been running counts toward a stage.
  await fleet.start('a', { runtime }, undefined, { startedMs: Date.now() - 600_000 })
  const { space } = fleet
  const earlier = { plan: 'free', runtime: { command: ['agent'] } }
  const rollout = { stage: 'tenth', first: 'ada', at: Date.now() }
  plan(space, { runtime: { command: ['better'] }, earlier: [earlier], rollout: [rollout] })
  for (const id of ['ada', 'bea']) apply(space, id)
  const commands = (): Fields =>
    Object.fromEntries(
      [...runtime.resources.values()].map(({ desiredId, fields }) => [desiredId ?? '', fields['command'] ?? null]),
    )
  await expect.poll(commands, soon).toEqual({ ada: ['better'], bea: ['agent'] })
  space.record('want/plan/free').set({ rollout: [{ ...rollout, at: Date.now() - 600_000 }] })
  await expect.poll(commands, soon).toEqual({ ada: ['better'], bea: ['better'] })
})

test.concurrent('every recorded kind can be observed on demand, as `skein drift --now` does', async ({ expect }) => {
  await using fleet = await openFleet()
  await fleet.start('a', { runtime: new FakeAdapter() })
  const { space } = fleet
  plan(space)
  apply(space, 'ada')
  await expect.poll(() => conditions(space, 'ada')['Ready']?.is, soon).toBe('yes')
  const { kinds } = (await fleet.ask('GET', '/v1/drift/cloud')).body as { kinds: readonly KindReport[] }
  expect(kinds).toContainEqual(expect.objectContaining({ kind: 'agent' }))
  for (const { tasks } of kinds) {
    await space.tasks.add(`${tasks}:look/now`, { input: { request: 'now', isLookOnly: true } })
    await expect.poll(async () => (await space.tasks.get(`${tasks}:look/now`))?.state, soon).toBe('done')
  }
})
