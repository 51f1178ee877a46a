/** Provisioning of agents for paying customers, and the consequences of each subscription state. */
import { createHash } from 'node:crypto'
import { writeFile } from 'node:fs/promises'
import { expect, test, vi } from 'vitest'
import type { FakeSubscription } from '../../../packages/agents/fakes/index.ts'
import { welcomed, emailsTo, openShop, signatureOf, type Shop } from '../../support/provisioning.test-kit.ts'
import { RejectedError } from '../../../packages/worker/effect.ts'
import { verifyEvent } from '../../../packages/agents/provisioning/stripe-webhooks.ts'
import { parseAgent } from '../../../packages/agents/manifest.ts'
import { soon } from '../../support/controller.test-kit.ts'
import { skeinAgents } from '../../support/cli/cli.test-kit.ts'
import { temporaryDir } from '../../support/service/http/server.test-kit.ts'
import { keyOfTask } from '../../../src/base/reserved-keys.ts'

/** The last subscription of `NAME@shop.example`. */
function stateOf({ stripe: { state } }: Shop, name: string): FakeSubscription {
  const customers = state.customers.filter(({ email }) => email === `${name}@shop.example`)
  const found = state.subscriptions.findLast(({ customer }) => customers.some(({ id }) => id === customer))
  if (found === undefined) throw new Error(`${name} has never paid`)
  return found
}

/** The agent's name is derived from the subscription. */
function agentOf(subscription: string): string {
  return `a-${subscription.slice(-10)}`
}

async function expectEmails(shop: Shop, name: string, emails: readonly string[]): Promise<void> {
  const check = async (): Promise<void> => {
    await shop.deliverEvents()
    expect(emailsTo(shop, `${name}@shop.example`)).toEqual(emails)
  }
  await vi.waitFor(check, soon)
}

async function buyAs(shop: Shop, status: string): Promise<void> {
  await shop.buy(`${status}@shop.example`)
  stateOf(shop, status).status = status
}

function setPrice({ items }: FakeSubscription, id: string): void {
  Object.assign(items.data[0]?.price ?? {}, { id })
}

test.concurrent('a purchase provisions an agent that sends a welcome message, using only reads at the provider', async ({
  expect,
}) => {
  await using shop = await openShop()
  shop.plan({ plan: 'beta', hire: undefined })
  shop.plan()
  await shop.start()
  const id = await shop.buy('ada@shop.example')
  const storage = { id: 'si_0', price: { id: 'price_storage', unit_amount: 100, currency: 'eur' }, quantity: 7 }
  stateOf(shop, 'ada').items.data.unshift(storage)
  await welcomed(shop, 'ada@shop.example')
  const [email] = shop.emails
  const agent = `a-${id.slice(-10)}`
  expect(email).toMatchObject({ to: 'ada@shop.example', text: `${agent}: Say hello.` })
  await expect
    .poll(() => shop.customers(), soon)
    .toMatchObject([{ agent, cents: 4900, status: 'active', summary: 'ok' }])
  expect(shop.stripe.requests.filter((request) => !/^GET|^POST \/buy/.test(request))).toEqual([])
  expect(emailsTo(shop, 'ada@shop.example')).toEqual(['hello'])
  // Tasks are replicated to every node, so they must not contain the address.
  const { tasks } = await shop.space.tasks.list({ limit: 1000 } as never)
  expect(JSON.stringify(tasks)).not.toContain('ada@')
  // Both plans have this price.
  shop.space.record(`want/agent/${agent}`).set({ plan: 'beta' })
  await expect.poll(() => shop.deliverEvents('again'), soon).not.toContain(503)
  expect(shop.space.record(`want/agent/${agent}`).get().value).toMatchObject({ plan: 'beta' })
})

test.concurrent(
  'an agent is provisioned with the first paid or trial period, and not before',
  { tags: 'nightly' },
  async ({ expect }) => {
    await using shop = await openShop()
    shop.plan()
    await fetch(`${shop.stripe.url}/buy/price_pro`)
    for (const status of ['incomplete', 'incomplete_expired', 'trialing', 'active']) await buyAs(shop, status)
    await shop.start()
    for (const status of ['trialing', 'active']) await welcomed(shop, `${status}@shop.example`)
    expect(shop.agents.running.size).toBe(2)
    expect(emailsTo(shop, 'incomplete@shop.example')).toEqual([])
    // The subscription is not paid yet, so it needs no attention.
    expect((await shop.customers()).map(({ status }) => status)).not.toContain('incomplete')
    // The bank has confirmed the payment.
    stateOf(shop, 'incomplete').status = 'active'
    await welcomed(shop, 'incomplete@shop.example')
    expect(shop.agents.running.size).toBe(3)
  },
)

interface Change {
  readonly title: string
  readonly inject?: (subscription: FakeSubscription) => void
  /** Overrides of the default expectation: the agent is ready, on its plan, and ok. */
  readonly expected?: object
  readonly emails?: readonly string[]
}

const running = { phase: 'ready', plan: 'pro', summary: 'ok' }
const [stopped, cancelled] = [
  { phase: 'unpaid' },
  { phase: 'unpaid', summary: 'cancelled; the data is retained for now' },
]

/** The table of states in the guide. Only the status counts, never the type of an event. */
const changes: Readonly<Record<string, Change>> = {
  fine: { title: 'continues, even while the seller has paused payment collection' },
  ends: {
    title: 'ends with its period',
    inject: (subscription) => (subscription.cancel_at_period_end = true),
    expected: { summary: expect.stringMatching(/^ends on \d{4}-/) as string },
    emails: ['hello', 'until'],
  },
  late: { title: 'is late', inject: (subscription) => (subscription.status = 'past_due') },
  unpaid: { title: 'is unpaid', inject: (subscription) => (subscription.status = 'unpaid'), expected: stopped },
  paused: { title: 'is paused', inject: (subscription) => (subscription.status = 'paused'), expected: stopped },
  canceled: {
    title: 'is canceled',
    inject: (subscription) => (subscription.status = 'canceled'),
    expected: cancelled,
    emails: ['hello', 'goodbye'],
  },
  larger: {
    title: 'has another price',
    inject: (subscription) => setPrice(subscription, 'price_team'),
    expected: { plan: 'team' },
  },
  strange: {
    title: 'has a price that no plan has',
    inject: (subscription) => setPrice(subscription, 'price_gift'),
    expected: { summary: "the price does not match the agent's plan" },
  },
  seats: {
    title: 'has more seats',
    inject: ({ items }) => Object.assign(items.data[0] ?? {}, { quantity: 5 }),
    expected: { seats: 5 },
  },
  refunded: {
    title: 'was refunded',
    inject: (subscription) => Object.assign(subscription.latest_invoice?.charge ?? {}, { amount_refunded: 4900 }),
    expected: { summary: 'refunded, but the agent is running' },
  },
  disputed: {
    title: 'is disputed',
    inject: (subscription) => Object.assign(subscription.latest_invoice?.charge ?? {}, { disputed: true }),
  },
}

test(
  'each subscription state has the documented effect on the agent, and sends the right emails',
  { tags: 'nightly' },
  async () => {
    await using shop = await openShop()
    shop.plan()
    shop.plan({ plan: 'team', price: 'price_team' })
    await shop.start()
    for (const name of Object.keys(changes)) await shop.buy(`${name}@shop.example`)
    for (const name of Object.keys(changes)) await welcomed(shop, `${name}@shop.example`)
    for (const [name, { inject }] of Object.entries(changes)) inject?.(stateOf(shop, name))
    const seen = async (): Promise<Readonly<Record<string, unknown>>> => {
      await shop.deliverEvents()
      const rows = await shop.customers()
      const all = Object.keys(changes).map((name) => {
        const row = rows.find(({ subscription }) => subscription === stateOf(shop, name).id) ?? {}
        const record = shop.space.record(`want/agent/${String(row['agent'])}`).get().value ?? {}
        const emails = emailsTo(shop, `${name}@shop.example`)
        return [`${name} ${changes[name]?.title}`, { ...row, plan: record['plan'], seats: record['seats'], emails }]
      })
      return Object.fromEntries(all) as Readonly<Record<string, unknown>>
    }
    const expected = Object.entries(changes).map(([name, { title, expected: changed = {}, emails = ['hello'] }]) => {
      const others = 'phase' in changed && !('summary' in changed) ? { plan: 'pro' } : running
      return [`${name} ${title}`, { ...others, ...changed, emails }]
    })
    await expect.poll(seen, soon).toMatchObject(Object.fromEntries(expected))
    const { tasks } = await shop.space.tasks.list({ state: 'escalated' })
    expect(tasks.map(({ escalation: question }) => question?.options)).toEqual([['go on', 'pause']])
  },
)

test.concurrent(
  'refunds and disputes of older charges are each detected once, even after controller downtime',
  { tags: 'nightly' },
  async ({ expect }) => {
    await using shop = await openShop()
    shop.plan()
    const controller = await shop.start()
    for (const name of ['ada', 'bob', 'cyd']) await shop.buy(`${name}@shop.example`)
    for (const name of ['ada', 'bob', 'cyd']) await welcomed(shop, `${name}@shop.example`)
    const [ada, bob, cyd] = [...shop.stripe.state.charges]
    for (const subscription of shop.stripe.state.subscriptions) subscription.current_period_end = 1
    await shop.deliverEvents()
    expect(shop.stripe.state.charges).toHaveLength(6)
    Object.assign(ada ?? {}, { amount_refunded: 4900 })
    Object.assign(bob ?? {}, { disputed: true })
    const refunded = async (): Promise<number> =>
      (await shop.customers()).filter(({ summary }) => summary === 'refunded, but the agent is running').length
    const escalated = async (): Promise<readonly string[]> =>
      (await shop.space.tasks.list({ state: 'escalated' })).tasks.map(({ id }) => id)
    await expect.poll(async () => (await shop.deliverEvents(), await refunded()), soon).toBe(1)
    await expect
      .poll(escalated, soon)
      .toEqual([`skein:question/skein:dispute/${bob?.id}/${agentOf(bob?.invoice.subscription ?? '')}/dispute`])
    // While no controller runs, the events age out of the polling window.
    await controller.kill()
    Object.assign(cyd ?? {}, { disputed: true, amount_refunded: 4900 })
    await fetch(`${shop.stripe.url}/v1/events`, { headers: { authorization: 'Bearer rk_1' } })
    for (const event of shop.stripe.state.events) Object.assign(event, { created: event.created - 86_400 })
    await shop.start()
    await expect.poll(refunded, soon).toBe(2)
    await expect.poll(async () => (await escalated()).length, soon).toBe(2)
  },
)

test.concurrent(
  'a plan with exclusive provisioning provisions nothing without an arbiter',
  { tags: 'nightly' },
  async ({ expect }) => {
    await using shop = await openShop()
    shop.plan({ hire: { greet: 'Say hello.', exclusive: true } })
    const lines: string[] = []
    await shop.start({}, (line) => lines.push(line))
    const id = await shop.buy('ada@shop.example')
    const isProvisioning = async (): Promise<boolean> => (await shop.space.tasks.get(`skein:hire/${id}`)) !== undefined
    await expect
      .poll(async () => (await shop.deliverEvents(), lines.join()), soon)
      .toContain('exclusive tasks require an arbiter')
    expect(await isProvisioning()).toBe(false)
    expect(await shop.customers()).toMatchObject([{ subscription: id }])
    shop.plan()
    await welcomed(shop, 'ada@shop.example')
  },
)

test.concurrent(
  "`skein-agents reconcile customers` compares Stripe's subscriptions with their agents, emails and promised refunds",
  { tags: 'nightly' },
  async ({ expect }) => {
    await using shop = await openShop()
    await using folder = await temporaryDir()
    const adapters = { stripe: { key: { env: 'STRIPE_KEY' }, url: shop.stripe.url } }
    await writeFile(folder.path('skein.yaml'), JSON.stringify({ agents: { adapters } }))
    const environment = { SKEIN_NODE: shop.fleet.url, STRIPE_KEY: 'rk_test_1' }
    const compare = async (): Promise<object> => {
      const words = ['reconcile', 'customers', '--with', 'stripe', '--json']
      const { code, out, err } = await skeinAgents(words, { cwd: folder.dir, environment })
      const { customers = [] } = JSON.parse(out || '{}') as {
        customers?: { subscription: string; differences: string[] }[]
      }
      const found = customers.flatMap(({ subscription, differences }) =>
        differences.map((difference) => [subscription, difference]),
      )
      return { code, found, ...(out === '' && { err }) }
    }
    shop.plan()
    const controller = await shop.start()
    await fetch(`${shop.stripe.url}/buy/price_pro`, { method: 'POST' })
    const dan = shop.stripe.state.subscriptions[0]?.id ?? ''
    const ada = await shop.buy('ada@shop.example')
    const [again, bob] = [await shop.buy('ada@shop.example'), await shop.buy('bob@shop.example')]
    Object.assign(stateOf(shop, 'ada'), { created: stateOf(shop, 'ada').created + 1 })
    for (const name of ['ada', 'bob']) await welcomed(shop, `${name}@shop.example`)
    const question = `skein:twice/${again}`
    await expect
      .poll(async () => (await shop.deliverEvents(), (await shop.space.tasks.get(question))?.state), soon)
      .toBe('escalated')
    await shop.space.tasks.decide(question, 'no: I pay it back at Stripe')
    const consistent = { code: 0, found: [] }
    const owed = ['refund promised, but not made', 'refund promised, but still paying']
    expect(await compare()).toEqual({ code: 1, found: owed.map((difference) => [again, difference]) })
    const state = stateOf(shop, 'ada')
    state.status = 'canceled'
    Object.assign(state.latest_invoice?.charge ?? {}, { amount_refunded: 4900 })
    expect(await compare()).toEqual(consistent)
    // Dan has no email address, and subscribed long ago.
    const isWritten = async (): Promise<unknown> => (await shop.space.tasks.get(`skein:letter/${dan}/hello`))?.state
    await expect.poll(isWritten, soon).toBe('done')
    Object.assign(shop.stripe.state.subscriptions[0] ?? {}, { created: 1 })
    // From here on, no controller reconciles the agents or reports on them.
    await controller.kill()
    const unknown = 'unknown whether the agent is running: see `skein health`'
    const cyd = await shop.buy('cyd@shop.example')
    Object.assign(stateOf(shop, 'cyd'), { created: 1 })
    stateOf(shop, 'bob').status = 'canceled'
    expect(await compare()).toEqual({
      code: 1,
      found: [
        [cyd, 'paying, but no agent is running'],
        [bob, unknown],
        [ada, unknown],
        [dan, unknown],
        [dan, 'no welcome message was sent'],
      ],
    })
    shop.space.as({ agent: 'controller@a' }).presence.set({ controller: { host: 'a' } })
    expect(await compare()).toMatchObject({
      found: expect.arrayContaining([[bob, 'not paying, but the agent is running']]) as unknown,
    })
  },
)

test.concurrent('a task for an unknown kind of email is cancelled, and sends nothing', async ({ expect }) => {
  await using shop = await openShop()
  shop.plan({ hire: { greet: 'Say hello.' } })
  await shop.start()
  const id = await shop.buy('ada@shop.example')
  await welcomed(shop, 'ada@shop.example')
  expect(shop.emails[0]?.text).toBe(`${agentOf(id)}: Say hello.`)
  const task = `skein:letter/${id}/link`
  await shop.space.tasks.add(task, { input: { id, about: 'link' }, effect: {} })
  await expect.poll(async () => (await shop.space.tasks.get(task))?.state, soon).toBe('cancelled')
  expect(emailsTo(shop, 'ada@shop.example')).toEqual(['hello'])
})

test.concurrent(
  'only customers who still pay are told that provisioning is delayed',
  { tags: 'nightly' },
  async ({ expect }) => {
    await using shop = await openShop()
    shop.plan()
    for (const name of ['ada', 'bob']) {
      const id = await shop.buy(`${name}@shop.example`)
      const file = { agent: name, tenant: 'acme', plan: 'pro', billing: { subscription: id } }
      shop.space.record(`want/agent/${name}`).set(file)
      const input = { id, about: 'slow' }
      await shop.space.tasks.add(`skein:letter/${id}/slow`, { input, effect: { idempotencyWindowMs: 86_400_000 } })
    }
    stateOf(shop, 'bob').status = 'canceled'
    await shop.start()
    await expectEmails(shop, 'ada', ['slow'])
    await expectEmails(shop, 'bob', ['goodbye'])
    const { id } = stateOf(shop, 'bob')
    await expect.poll(async () => (await shop.space.tasks.get(`skein:letter/${id}/slow`))?.state, soon).toBe('done')
    expect(emailsTo(shop, 'bob@shop.example')).toEqual(['goodbye'])
  },
)

test.concurrent(
  'a customer who cancels receives their entries and tasks, which are then purged',
  { tags: 'nightly' },
  async ({ expect }) => {
    await using shop = await openShop()
    shop.plan({ hire: { greet: 'Say hello.', keepData: '1s' } })
    await shop.start()
    const id = await shop.buy('ada@shop.example')
    const agent = agentOf(id)
    await welcomed(shop, 'ada@shop.example')
    shop.space.record(`agent/${agent}/notes`).set({ likes: 'tea' })
    await shop.space.tasks.add(`${agent}/message-1`, { input: 'my PIN is 4711' })
    await shop.space.tasks.add(`${agent}-2/message-1`, { input: 'another customer' })
    await shop.space.tasks.get(`${agent}/message-1`, { waitMs: soon.timeout })
    stateOf(shop, 'ada').status = 'canceled'
    await expectEmails(shop, 'ada', ['hello', 'goodbye', 'data'])
    const [file] = shop.emails.at(-1)?.attachments ?? []
    expect(JSON.parse(file?.content ?? '')).toEqual({
      [`agent/${agent}/notes`]: { likes: 'tea' },
      [`.skein/task/${agent}/hello-${id}`]: { input: 'Say hello.', state: 'done', result: `${agent}: Say hello.` },
      [`.skein/task/${agent}/message-1`]: {
        input: 'my PIN is 4711',
        state: 'done',
        result: `${agent}: my PIN is 4711`,
      },
    })
    await expect
      .poll(async () => (await shop.space.tasks.get(`skein:leave/${id}/${agent}`))?.result, soon)
      .toBe('offboarded')
    expect((await shop.space.tasks.list({ name: agent })).tasks).toEqual([])
    expect(await shop.space.tasks.get(`${agent}-2/message-1`)).toBeDefined()
    for (const key of [`.skein/task/${agent}/message-1`, `agent/${agent}/notes`]) {
      const { status, body } = await shop.fleet.ask(
        'GET',
        `/v1/spaces/cloud/entries/${encodeURIComponent(key)}/history`,
      )
      expect([status, /PIN|"tea"/.test(JSON.stringify(body))]).toEqual([200, false])
    }
    await expect.poll(() => shop.space.record(`want/agent/${agent}`).get().exists, soon).toBe(false)
    expect(shop.space.record(`agent/${agent}/notes`).get().exists).toBe(false)
    expect(shop.space.record(`chat/${agent}`).get().exists).toBe(false)
    expect(shop.agents.running.size).toBe(0)
  },
)

test.concurrent('the link in the farewell email restores the same agent, even with another address', async ({
  expect,
}) => {
  await using shop = await openShop()
  shop.plan({ hire: { greet: 'Say hello.', buy: `${shop.stripe.url}/buy/price_pro`, keepData: '20s' } })
  await shop.start()
  const first = await shop.buy('ada@shop.example')
  await welcomed(shop, 'ada@shop.example')
  stateOf(shop, 'ada').status = 'canceled'
  await expectEmails(shop, 'ada', ['hello', 'goodbye'])
  await expect.poll(() => shop.agents.running.size, soon).toBe(0)
  const [, back] = /price_pro(\?\S+)/.exec(shop.emails.at(-1)?.text ?? '') ?? []
  const secret = back?.split('=')[1] ?? ''
  const stored = await Promise.all(['', '.skein/'].map((prefix) => Array.fromAsync(shop.space.entries(prefix))))
  expect(JSON.stringify(stored)).toContain(`.skein/link/${createHash('sha256').update(secret).digest('hex')}`)
  expect(JSON.stringify(stored)).not.toContain(secret)
  // The stored hash keeps the link valid under another link secret.
  await shop.controller?.kill()
  await shop.start({ linkSecret: { secret: 'links' } })
  await shop.buy('ada.new@shop.example', { back: back ?? '' })
  await welcomed(shop, 'ada.new@shop.example')
  expect(shop.emails.at(-1)?.text).toMatch(`${agentOf(first)}: Your customer was away, and is back.`)
  await expect
    .poll(async () => (await shop.space.tasks.get(`skein:leave/${first}/${agentOf(first)}`))?.result, soon)
    .toBe('resubscribed')
  expect([...shop.agents.running.keys()]).toEqual([agentOf(first)])
  expect(emailsTo(shop, 'ada@shop.example')).toEqual(['hello', 'goodbye'])
})

test.concurrent.for(['pay back the second', 'two agents'])(
  'a duplicate purchase is escalated, and the operator decides: %s',
  { tags: 'nightly' },
  async (answer, { expect }) => {
    await using shop = await openShop()
    shop.plan()
    await shop.start({ refundKey: { secret: 'write' } })
    await shop.buy('ada@shop.example')
    const second = await shop.buy('ada@shop.example')
    // Purchases on different days would not count as duplicates.
    Object.assign(stateOf(shop, 'ada'), { created: stateOf(shop, 'ada').created + 1 })
    await welcomed(shop, 'ada@shop.example')
    const question = `skein:twice/${second}`
    await expect
      .poll(async () => (await shop.deliverEvents(), (await shop.space.tasks.get(question))?.state), soon)
      .toBe('escalated')
    expect(shop.agents.running.size).toBe(1)
    await shop.space.tasks.decide(question, answer)
    await expect.poll(async () => (await shop.space.tasks.get(`skein:hire/${second}`))?.state, soon).toBe('done')
    const { refunds, subscriptions } = shop.stripe.state
    const isRefunded = answer !== 'two agents'
    expect(refunds.map(({ amount }) => amount)).toEqual(isRefunded ? [4900] : [])
    expect(subscriptions.map(({ status }) => status)).toEqual(['active', isRefunded ? 'canceled' : 'active'])
    expect(shop.agents.running.size).toBe(isRefunded ? 1 : 2)
  },
)

test.concurrent.for(['hanging', 'server-error'] as const)(
  'a duplicate purchase is refunded exactly once if the host dies after cancelling it: %s',
  async (fault, { expect }) => {
    await using shop = await openShop()
    shop.plan()
    const refundKey = { secret: 'write' }
    const controller = await shop.start({ refundKey })
    const [, second] = [await shop.buy('ada@shop.example'), await shop.buy('ada@shop.example')]
    Object.assign(stateOf(shop, 'ada'), { created: stateOf(shop, 'ada').created + 1 })
    await welcomed(shop, 'ada@shop.example')
    const question = `skein:twice/${second}`
    await expect.poll(async () => (await shop.space.tasks.get(question))?.state, soon).toBe('escalated')
    shop.stripe.fail(fault, { on: 'writes', after: 1 })
    await shop.space.tasks.decide(question, 'pay back the second')
    await expect.poll(() => shop.stripe.requests, soon).toContain('POST /v1/refunds')
    await controller.kill()
    await shop.start({ refundKey })
    await expect.poll(() => shop.stripe.state.refunds.map(({ amount }) => amount), soon).toEqual([4900])
    expect(shop.stripe.state.subscriptions.map(({ status }) => status)).toEqual(['active', 'canceled'])
  },
)

test.concurrent(
  'a customer without an email address gets an agent, and the customer list reports it',
  { tags: 'nightly' },
  async ({ expect }) => {
    await using shop = await openShop()
    shop.plan()
    await fetch(`${shop.stripe.url}/buy/price_pro`, { method: 'POST' })
    await fetch(`${shop.stripe.url}/buy/price_team`, { method: 'POST' })
    Object.assign(shop.stripe.state.subscriptions[1] ?? {}, { created: 1 })
    await shop.start()
    const summaries = async (): Promise<unknown> => (await shop.customers()).map((row) => row['summary'])
    const unreached = 'email undeliverable: the customer has no email address'
    await expect.poll(summaries, soon).toEqual(['paying, but has no agent', unreached])
    expect(shop.agents.running.size).toBe(1)
  },
)

test.concurrent(
  'without provisioning, the customer list shows only subscriptions that have agents',
  { tags: 'nightly' },
  async ({ expect }) => {
    await using shop = await openShop()
    shop.plan({ hire: undefined })
    await shop.buy('ada@shop.example')
    await shop.buy('newsletter@shop.example')
    const { customer } = stateOf(shop, 'ada')
    shop.space.record('want/agent/ada').set({ agent: 'ada', tenant: 'acme', plan: 'pro', billing: { customer } })
    await shop.start()
    const rows = async (): Promise<unknown> => (await shop.customers()).map((row) => [row['agent'], row['summary']])
    await expect.poll(rows, soon).toEqual([['ada', 'ok']])
    expect([...shop.agents.running.keys()]).toEqual(['ada'])
  },
)

test.concurrent(
  'a customer with two agents and another product pays for both agents',
  { tags: 'nightly' },
  async ({ expect }) => {
    await using shop = await openShop()
    shop.plan({ hire: undefined })
    for (const name of ['ada', 'bob', 'newsletter']) await shop.buy(`${name}@shop.example`)
    const { customer } = stateOf(shop, 'ada')
    for (const name of ['ada', 'bob']) {
      Object.assign(stateOf(shop, name), { customer, metadata: { skein: name } })
      const file = { agent: name, tenant: 'acme', plan: 'pro', billing: { customer } }
      shop.space.record(`want/agent/${name}`).set(file)
    }
    Object.assign(shop.stripe.state.subscriptions.at(-1) ?? {}, { customer, status: 'unpaid' })
    await shop.start()
    await expect.poll(() => [...shop.agents.running.keys()].toSorted(), soon).toEqual(['ada', 'bob'])
    expect((await shop.space.tasks.list({ state: 'escalated' })).tasks).toEqual([])
  },
)

test.concurrent(
  'a plan change that is rejected for one customer does not block the others',
  { tags: 'nightly' },
  async ({ expect }) => {
    await using shop = await openShop()
    shop.plan()
    shop.plan({ plan: 'team', price: 'price_team', runtime: undefined })
    await shop.buy('bob@shop.example')
    const subscription = await shop.buy('ada@shop.example', { price: 'price_team' })
    const file = { agent: 'ada', tenant: 'acme', plan: 'pro', billing: { subscription } }
    shop.space.record('want/agent/ada').set(file)
    await shop.start()
    await expect.poll(() => emailsTo(shop, 'bob@shop.example')).toEqual(['hello'])
    const summary = "the price does not match the agent's plan"
    await expect.poll(() => shop.customers(), soon).toMatchObject([{ agent: 'ada', summary }, { summary: 'ok' }])
  },
)

test.concurrent(
  'provisioning waits for a plan, and finishes if an operator cancels the welcome task',
  { tags: 'nightly' },
  async ({ expect }) => {
    await using shop = await openShop()
    const [ada, bob] = [await shop.buy('ada@shop.example'), await shop.buy('bob@shop.example')]
    const { tasks } = shop.space
    // Another controller has already seen the plan.
    await tasks.add(`skein:hire/${ada}`, { input: { id: ada }, attempts: 1_000 })
    await tasks.add(`${agentOf(bob)}/hello-${bob}`, { input: 'Say hello.' })
    await tasks.decide(`${agentOf(bob)}/hello-${bob}`, 'drop')
    await shop.start()
    await expect.poll(async () => (await tasks.get(`skein:hire/${ada}`))?.attempts.length, soon).toBeGreaterThan(0)
    shop.plan()
    await welcomed(shop, 'ada@shop.example')
    await expect.poll(async () => (await tasks.get(`skein:hire/${bob}`))?.state, soon).toBe('done')
    expect(emailsTo(shop, 'bob@shop.example')).toEqual([])
  },
)

test.concurrent("a customer's address is never stored, even if the mail provider's error contains it", async ({
  expect,
}) => {
  let isFirst = true
  await using shop = await openShop(({ to }) => {
    const message = `550 <${to}> is rejected`
    const error = isFirst ? new Error(message) : new RejectedError(message, { nonRetryable: true })
    isFirst = false
    return Promise.reject(error)
  })
  shop.plan()
  await shop.buy('ada@shop.example')
  await shop.start()
  const summaries = async (): Promise<unknown> => (await shop.customers()).map((row) => row['summary'])
  await expect.poll(summaries, soon).toEqual(['email undeliverable: 550 <the address> is rejected'])
  const entries = await Promise.all(['', '.skein/'].map((prefix) => Array.fromAsync(shop.space.entries(prefix))))
  expect(JSON.stringify(entries)).toContain('550 <the address>')
  expect(JSON.stringify(entries)).not.toContain('ada@')
})

test.concurrent('duplicate, reordered and forged events have no further effect', async ({ expect }) => {
  await using shop = await openShop()
  shop.plan()
  await shop.start()
  await shop.buy('ada@shop.example')
  await welcomed(shop, 'ada@shop.example')
  stateOf(shop, 'ada').cancel_at_period_end = true
  await expectEmails(shop, 'ada', ['hello', 'until'])
  for (let round = 0; round < 3; round++) expect(await shop.deliverEvents('again')).toEqual([200, 200])
  expect(emailsTo(shop, 'ada@shop.example')).toEqual(['hello', 'until'])
  expect(shop.agents.running.size).toBe(1)
  // Finished tasks are deleted after 30 days, but a subscription may not end for a year.
  const { tasks } = await shop.space.tasks.list({ name: 'skein:letter' })
  const until = tasks.find(({ id }) => id.includes('/until'))?.id ?? ''
  await shop.space.transact((tx) => tx.delete(keyOfTask(until)), { allowReserved: true }).durable
  await shop.deliverEvents('again')
  expect(await shop.space.tasks.get(until)).toBe(undefined)
  // A 503 makes the provider retry later.
  shop.stripe.fail('unauthorized', { times: 1_000, after: 1 })
  expect(await shop.deliverEvents('again')).toEqual([503, 503])
})

test('only an event with a fresh, valid signature is accepted', () => {
  const body = JSON.stringify({ id: 'evt_1', name: 'Zoë' }, null, 2)
  const nowS = 1_700_000_000
  const signed = (header: string, text = body, ...secrets: string[]): string | undefined =>
    verifyEvent(Buffer.from(text), header, secrets.length > 0 ? secrets : ['whsec_1'], 1_000 * nowS)?.id
  const good = signatureOf(body, 'whsec_1', nowS)
  expect(signed(good)).toBe('evt_1')
  // During a rotation, the header or the settings have two secrets.
  expect(signed(`${signatureOf(body, 'whsec_0', nowS)},${good.split(',')[1]}`)).toBe('evt_1')
  expect(signed(good, body, 'whsec_2', 'whsec_1')).toBe('evt_1')
  expect(signed(signatureOf(body, 'whsec_1', nowS - 240))).toBe('evt_1')
  const bad = ['', 'undefined', good.replace('v1', 'v0'), `t=${nowS},v1=zz`, signatureOf(body, 'whsec_2', nowS)]
  for (const header of [...bad, signatureOf(body, 'whsec_1', nowS - 360)])
    expect(signed(header), header).toBe(undefined)
  expect(signed(good, body.replace('evt_1', 'evt_2'))).toBe(undefined)
})

/** A shop whose host dies right after the mail provider has accepted this kind of email. */
async function crashingShop(about: string): Promise<{ readonly shop: Shop; readonly die: () => Promise<void> }> {
  const shop: Shop = await openShop(async (email, attempt) => {
    const response = await shop.send(email, attempt)
    if (email.about === about && !isDead) await die()
    return response
  })
  let isDead = false
  const die = async (): Promise<void> => {
    isDead = true
    await controller.kill()
    for (const { found } of shop.agents.running.values()) await shop.agents.remove(found)
    await shop.start()
  }
  shop.plan({ hire: { greet: 'Say hello.', keepData: '1s' } })
  const controller = await shop.start()
  return { shop, die }
}

test.concurrent.for(['the record', 'the welcome task'])(
  'the welcome message is sent exactly once if the host dies after %s',
  async (step, { expect }) => {
    const { shop, die } = await crashingShop('')
    await using _shop = shop
    const id = await shop.buy('ada@shop.example')
    const isReached = async (): Promise<boolean> => {
      await shop.deliverEvents().catch(() => [])
      if (step === 'the record') return shop.space.record(`want/agent/${agentOf(id)}`).get().exists
      return (await shop.space.tasks.get(`${agentOf(id)}/hello-${id}`))?.state === 'done'
    }
    await expect.poll(isReached, { ...soon, interval: 5 }).toBe(true)
    await die()
    await expect.poll(async () => (await shop.space.tasks.get(`skein:hire/${id}`))?.state, soon).toBe('done')
    expect(emailsTo(shop, 'ada@shop.example')).toEqual(['hello'])
    await expect.poll(() => shop.agents.running.size, soon).toBe(1)
  },
)

test.concurrent.for(['hello', 'goodbye', 'data'])(
  'each email is sent exactly once if the host dies while sending "%s"',
  { tags: 'nightly' },
  async (about, { expect }) => {
    const { shop } = await crashingShop(about)
    await using _shop = shop
    const agent = agentOf(await shop.buy('ada@shop.example'))
    await welcomed(shop, 'ada@shop.example')
    stateOf(shop, 'ada').status = 'canceled'
    await expectEmails(shop, 'ada', ['hello', 'goodbye', 'data'])
    await expect.poll(() => shop.space.record(`want/agent/${agent}`).get().exists, soon).toBe(false)
    expect(emailsTo(shop, 'ada@shop.example')).toEqual(['hello', 'goodbye', 'data'])
    expect(shop.agents.running.size).toBe(0)
  },
)

test('a record with an unknown option is still read', () => {
  const record = { agent: 'ada', tenant: 'acme', plan: 'pro', onDelete: { subscription: 'now', keepVolume: '1d' } }
  expect(parseAgent(record)).toEqual({ ...record, onDelete: { keepVolume: '1d' } })
})
