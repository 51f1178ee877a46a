/** Customers who pay get an agent, and what follows from each state of their payment. */
import { writeFile } from 'node:fs/promises'
import { expect, test, vi } from 'vitest'
import type { FakeSubscription } from '../../../packages/testing/index.ts'
import { greeted, lettersTo, openShop, signatureOf, type Shop } from '../../support/provisioning.test-kit.ts'
import { NotDone } from '../../../packages/world/effect.ts'
import { keyOfTask } from '../../../src/tasks/task.ts'
import { signedEvent } from '../../../packages/agents/hire/news.ts'
import { agentIn } from '../../../packages/agents/agent.ts'
import { formerOptions, settingsIn } from '../../../packages/agents/keeper/settings.ts'
import { soon } from '../../support/controller.test-kit.ts'
import { skein } from '../../support/cli/cli.test-kit.ts'
import { temporary } from '../../support/service/http/server.test-kit.ts'

/** The last subscription of `NAME@shop.example`. */
function stateOf({ stripe: { state } }: Shop, name: string): FakeSubscription {
  const customers = state.customers.filter(({ email }) => email === `${name}@shop.example`)
  const found = state.subscriptions.findLast(({ customer }) => customers.some(({ id }) => id === customer))
  if (found === undefined) throw new Error(`${name} has never paid`)
  return found
}

/** The name follows from the subscription. */
function agentOf(subscription: string): string {
  return `a-${subscription.slice(-10)}`
}

async function told(shop: Shop, name: string, letters: readonly string[]): Promise<void> {
  const seen = async (): Promise<void> => {
    await shop.news()
    expect(lettersTo(shop, `${name}@shop.example`)).toEqual(letters)
  }
  await vi.waitFor(seen, soon)
}

async function buyAs(shop: Shop, status: string): Promise<void> {
  await shop.buy(`${status}@shop.example`)
  stateOf(shop, status).status = status
}

function setPrice({ items }: FakeSubscription, id: string): void {
  Object.assign(items.data[0]?.price ?? {}, { id })
}

test.concurrent('a customer pays, and the agent greets; nothing but reads is asked of the provider', async ({
  expect,
}) => {
  await using shop = await openShop()
  shop.plan({ plan: 'beta', hire: undefined })
  shop.plan()
  await shop.start()
  const id = await shop.buy('ada@shop.example')
  const storage = { id: 'si_0', price: { id: 'price_storage', unit_amount: 100, currency: 'eur' }, quantity: 7 }
  stateOf(shop, 'ada').items.data.unshift(storage)
  await greeted(shop, 'ada@shop.example')
  const [letter] = shop.letters
  const agent = `a-${id.slice(-10)}`
  expect(letter).toMatchObject({ to: 'ada@shop.example', text: `${agent}: Say hello.` })
  await expect
    .poll(() => shop.customers(), soon)
    .toMatchObject([{ agent, cents: 4900, status: 'active', says: 'fine' }])
  expect(shop.stripe.requests.filter((one) => !/^GET|^POST \/buy/.test(one))).toEqual([])
  expect(lettersTo(shop, 'ada@shop.example')).toEqual(['hello'])
  // Every node has the tasks, so no address is in them.
  const { tasks } = await shop.space.tasks.list({ limit: 1000 } as never)
  expect(JSON.stringify(tasks)).not.toContain('ada@')
  // Both plans have this price.
  shop.space.record(`want/agent/${agent}`).set({ plan: 'beta' })
  await expect.poll(() => shop.news('again'), soon).not.toContain(503)
  expect(shop.space.record(`want/agent/${agent}`).get().value).toMatchObject({ plan: 'beta' })
})

test.concurrent('an agent comes with the first paid or free period, and not before', async ({ expect }) => {
  await using shop = await openShop()
  shop.plan()
  await fetch(`${shop.stripe.url}/buy/price_pro`)
  for (const status of ['incomplete', 'incomplete_expired', 'trialing', 'active']) await buyAs(shop, status)
  await shop.start()
  for (const status of ['trialing', 'active']) await greeted(shop, `${status}@shop.example`)
  expect(shop.agents.running.size).toBe(2)
  expect(lettersTo(shop, 'incomplete@shop.example')).toEqual([])
  // Nobody pays for it yet, so nobody has to act.
  expect((await shop.customers()).map(({ status }) => status)).not.toContain('incomplete')
  // The bank has confirmed the payment.
  stateOf(shop, 'incomplete').status = 'active'
  await greeted(shop, 'incomplete@shop.example')
  expect(shop.agents.running.size).toBe(3)
})

interface Change {
  readonly says: string
  readonly plant?: (one: FakeSubscription) => void
  /** By default the agent is ready, in its plan, and fine. */
  readonly due?: object
  readonly letters?: readonly string[]
}

const running = { phase: 'ready', plan: 'pro', says: 'fine' }
const [stopped, left] = [{ phase: 'unpaid' }, { phase: 'unpaid', says: 'has left. The data is kept for some time' }]

/** The table of states in the guide: the status counts, never the kind of an event. */
const changes: Readonly<Record<string, Change>> = {
  fine: { says: 'goes on, also while the seller has paused the collection of payments' },
  ends: {
    says: 'ends with its period',
    plant: (one) => (one.cancel_at_period_end = true),
    due: { says: expect.stringMatching(/^ends on \d{4}-/) as string },
    letters: ['hello', 'until'],
  },
  late: { says: 'is late', plant: (one) => (one.status = 'past_due') },
  unpaid: { says: 'is unpaid', plant: (one) => (one.status = 'unpaid'), due: stopped },
  paused: { says: 'is paused', plant: (one) => (one.status = 'paused'), due: stopped },
  canceled: {
    says: 'is canceled',
    plant: (one) => (one.status = 'canceled'),
    due: left,
    letters: ['hello', 'goodbye'],
  },
  larger: { says: 'has another price', plant: (one) => setPrice(one, 'price_team'), due: { plan: 'team' } },
  strange: {
    says: 'has a price that no plan has',
    plant: (one) => setPrice(one, 'price_gift'),
    due: { says: 'pays a price that the plan of the agent does not have' },
  },
  seats: {
    says: 'has more seats',
    plant: ({ items }) => Object.assign(items.data[0] ?? {}, { quantity: 5 }),
    due: { seats: 5 },
  },
  refunded: {
    says: 'was paid back',
    plant: (one) => Object.assign(one.latest_invoice?.charge ?? {}, { amount_refunded: 4900 }),
    due: { says: 'was paid back, and the agent runs' },
  },
  disputed: {
    says: 'is disputed',
    plant: (one) => Object.assign(one.latest_invoice?.charge ?? {}, { disputed: true }),
  },
}

test('each state of a payment has its consequence for the agent, and its letter', async () => {
  await using shop = await openShop()
  shop.plan()
  shop.plan({ plan: 'team', price: 'price_team' })
  await shop.start()
  for (const name of Object.keys(changes)) await shop.buy(`${name}@shop.example`)
  for (const name of Object.keys(changes)) await greeted(shop, `${name}@shop.example`)
  for (const [name, { plant }] of Object.entries(changes)) plant?.(stateOf(shop, name))
  const seen = async (): Promise<Readonly<Record<string, unknown>>> => {
    await shop.news()
    const rows = await shop.customers()
    const all = Object.keys(changes).map((name) => {
      const row = rows.find(({ subscription }) => subscription === stateOf(shop, name).id) ?? {}
      const record = shop.space.record(`want/agent/${String(row['agent'])}`).get().value ?? {}
      const letters = lettersTo(shop, `${name}@shop.example`)
      return [`${name} ${changes[name]?.says}`, { ...row, plan: record['plan'], seats: record['seats'], letters }]
    })
    return Object.fromEntries(all) as Readonly<Record<string, unknown>>
  }
  const due = Object.entries(changes).map(([name, { says, due: changed = {}, letters = ['hello'] }]) => {
    const others = 'phase' in changed && !('says' in changed) ? { plan: 'pro' } : running
    return [`${name} ${says}`, { ...others, ...changed, letters }]
  })
  await expect.poll(seen, soon).toMatchObject(Object.fromEntries(due))
  const { tasks } = await shop.space.tasks.list({ state: 'asking' })
  expect(tasks.map(({ question }) => question?.options)).toEqual([['go on', 'pause']])
})

test.concurrent('refunds and disputes of older payments are seen, each once, and also after a rest of the keeper', async ({
  expect,
}) => {
  await using shop = await openShop()
  shop.plan()
  const keeper = await shop.start()
  for (const name of ['ada', 'bob', 'cyd']) await shop.buy(`${name}@shop.example`)
  for (const name of ['ada', 'bob', 'cyd']) await greeted(shop, `${name}@shop.example`)
  const [ada, bob, cyd] = [...shop.stripe.state.charges]
  for (const one of shop.stripe.state.subscriptions) one.current_period_end = 1
  await shop.news()
  expect(shop.stripe.state.charges).toHaveLength(6)
  Object.assign(ada ?? {}, { amount_refunded: 4900 })
  Object.assign(bob ?? {}, { disputed: true })
  const paidBack = async (): Promise<number> =>
    (await shop.customers()).filter(({ says }) => says === 'was paid back, and the agent runs').length
  const asked = async (): Promise<readonly string[]> =>
    (await shop.space.tasks.list({ state: 'asking' })).tasks.map(({ id }) => id)
  await expect.poll(async () => (await shop.news(), await paidBack()), soon).toBe(1)
  await expect.poll(asked, soon).toEqual([`skein:question/skein:dispute/${bob?.id}/dispute`])
  // While no keeper runs, the events become older than what is read of them every few seconds.
  await keeper.kill()
  Object.assign(cyd ?? {}, { disputed: true, amount_refunded: 4900 })
  await fetch(`${shop.stripe.url}/v1/events`, { headers: { authorization: 'Bearer rk_1' } })
  for (const event of shop.stripe.state.events) Object.assign(event, { created: event.created - 86_400 })
  await shop.start()
  await expect.poll(paidBack, soon).toBe(2)
  await expect.poll(async () => (await asked()).length, soon).toBe(2)
})

test.concurrent('beside a keeper of version 0.2 nobody is hired, and a plan may want an arbiter', async ({
  expect,
}) => {
  await using shop = await openShop()
  shop.plan()
  const old = shop.space.as({ agent: 'keeper@b' }).presence
  old.set({ keeper: { host: 'b', kind: 'runtime', since: 1 } }, { ttlMs: 3_600_000 })
  // The keepers of that version share it.
  const sweep = 'access:sweep/all'
  await shop.space.tasks.add(sweep, { input: null })
  const lines: string[] = []
  await shop.start({}, (line) => lines.push(line))
  const id = await shop.buy('ada@shop.example')
  await expect
    .poll(async () => (await shop.news(), lines.join()), soon)
    .toContain('nobody is hired while the keeper of b is of version 0.2: upgrade it')
  const hiring = async (): Promise<boolean> => (await shop.space.tasks.get(`skein:hire/${id}`)) !== undefined
  expect(await hiring()).toBe(false)
  expect(await shop.customers()).toMatchObject([{ subscription: id }])
  shop.plan({ hire: { greet: 'Say hello.', exclusive: true } })
  expect((await shop.space.tasks.get(sweep))?.state).toBe('ready')
  old.clear()
  await expect.poll(async () => (await shop.space.tasks.get(sweep))?.state, soon).toBe('dropped')
  await expect.poll(async () => (await shop.news(), lines.join()), soon).toContain('exclusive work needs an arbiter')
  expect(await hiring()).toBe(false)
  shop.plan()
  await greeted(shop, 'ada@shop.example')
})

test.concurrent('one command compares the customers at Stripe with their agents, letters and promises', async ({
  expect,
}) => {
  await using shop = await openShop()
  await using folder = await temporary()
  const systems = { stripe: { key: { env: 'STRIPE_KEY' }, url: shop.stripe.url } }
  await writeFile(folder.path('skein.yaml'), JSON.stringify({ agents: { systems } }))
  const environment = { SKEIN_NODE: shop.fleet.url, STRIPE_KEY: 'rk_test_1' }
  const compare = async (): Promise<object> => {
    const words = ['reconcile', 'customers', '--with', 'stripe', '--json']
    const { code, out, err } = await skein(words, { cwd: folder.dir, environment })
    const { customers = [] } = JSON.parse(out || '{}') as {
      customers?: { subscription: string; differences: string[] }[]
    }
    const found = customers.flatMap(({ subscription, differences }) => differences.map((one) => [subscription, one]))
    return { code, found, ...(out === '' && { err }) }
  }
  shop.plan()
  const keeper = await shop.start()
  await fetch(`${shop.stripe.url}/buy/price_pro`, { method: 'POST' })
  const dan = shop.stripe.state.subscriptions[0]?.id ?? ''
  await shop.buy('ada@shop.example')
  const [again, bob] = [await shop.buy('ada@shop.example'), await shop.buy('bob@shop.example')]
  Object.assign(stateOf(shop, 'ada'), { created: stateOf(shop, 'ada').created + 1 })
  for (const name of ['ada', 'bob']) await greeted(shop, `${name}@shop.example`)
  const question = `skein:twice/${again}`
  await expect.poll(async () => (await shop.news(), (await shop.space.tasks.get(question))?.state), soon).toBe('asking')
  await shop.space.tasks.answer(question, 'no: I pay it back at Stripe')
  const isFine = { code: 0, found: [] }
  const owed = ['was promised money back, and has not got it', 'was promised money back, and still pays']
  expect(await compare()).toEqual({ code: 1, found: owed.map((one) => [again, one]) })
  const state = stateOf(shop, 'ada')
  state.status = 'canceled'
  Object.assign(state.latest_invoice?.charge ?? {}, { amount_refunded: 4900 })
  expect(await compare()).toEqual(isFine)
  // Dan has no address, and has paid long ago.
  const isWritten = async (): Promise<unknown> => (await shop.space.tasks.get(`skein:letter/${dan}/hello`))?.state
  await expect.poll(isWritten, soon).toBe('done')
  Object.assign(shop.stripe.state.subscriptions[0] ?? {}, { created: 1 })
  // Nobody looks after the agents any more.
  await keeper.kill()
  const cyd = await shop.buy('cyd@shop.example')
  Object.assign(stateOf(shop, 'cyd'), { created: 1 })
  stateOf(shop, 'bob').status = 'canceled'
  expect(await compare()).toEqual({
    code: 1,
    found: [
      [cyd, 'pays, and no program runs'],
      [bob, 'does not pay, and the program runs'],
      [dan, 'was not greeted'],
    ],
  })
})

test.concurrent('only customers who still pay hear that their agent is on its way', async ({ expect }) => {
  await using shop = await openShop()
  shop.plan()
  for (const name of ['ada', 'bob']) {
    const id = await shop.buy(`${name}@shop.example`)
    const file = { agent: name, tenant: 'acme', plan: 'pro', billing: { subscription: id } }
    shop.space.record(`want/agent/${name}`).set(file)
    const input = { id, about: 'slow', agent: name }
    await shop.space.tasks.add(`skein:letter/${id}/slow`, { input, effect: { keyForMs: 86_400_000 } })
  }
  stateOf(shop, 'bob').status = 'canceled'
  await shop.start()
  await told(shop, 'ada', ['slow'])
  await told(shop, 'bob', ['goodbye'])
  const { id } = stateOf(shop, 'bob')
  await expect.poll(async () => (await shop.space.tasks.get(`skein:letter/${id}/slow`))?.state, soon).toBe('done')
  expect(lettersTo(shop, 'bob@shop.example')).toEqual(['goodbye'])
})

test.concurrent('a customer who leaves gets the data back, and then nothing is left', async ({ expect }) => {
  await using shop = await openShop()
  shop.plan({ hire: { greet: 'Say hello.', keepData: '1s' } })
  await shop.start()
  const agent = agentOf(await shop.buy('ada@shop.example'))
  await greeted(shop, 'ada@shop.example')
  shop.space.record(`agent/${agent}/notes`).set({ likes: 'tea' })
  stateOf(shop, 'ada').status = 'canceled'
  await told(shop, 'ada', ['hello', 'goodbye', 'data'])
  const [file] = shop.letters.at(-1)?.attachments ?? []
  expect(JSON.parse(file?.content ?? '')).toEqual({ [`agent/${agent}/notes`]: { likes: 'tea' } })
  await expect.poll(() => shop.space.record(`want/agent/${agent}`).get().exists, soon).toBe(false)
  expect(shop.space.record(`agent/${agent}/notes`).get().exists).toBe(false)
  expect(shop.agents.running.size).toBe(0)
})

test.concurrent('the link in the goodbye leads back to the same agent, also with another address', async ({
  expect,
}) => {
  await using shop = await openShop()
  shop.plan({ hire: { greet: 'Say hello.', buy: `${shop.stripe.url}/buy/price_pro`, keepData: '20s' } })
  await shop.start()
  const first = await shop.buy('ada@shop.example')
  await greeted(shop, 'ada@shop.example')
  stateOf(shop, 'ada').status = 'canceled'
  await told(shop, 'ada', ['hello', 'goodbye'])
  await expect.poll(() => shop.agents.running.size, soon).toBe(0)
  const [, back] = /price_pro(\?\S+)/.exec(shop.letters.at(-1)?.text ?? '') ?? []
  await shop.buy('ada.new@shop.example', { back: back ?? '' })
  await greeted(shop, 'ada.new@shop.example')
  expect(shop.letters.at(-1)?.text).toMatch(`${agentOf(first)}: Your customer was away, and is back.`)
  await expect.poll(async () => (await shop.space.tasks.get(`skein:leave/${first}`))?.result, soon).toBe('came back')
  expect([...shop.agents.running.keys()]).toEqual([agentOf(first)])
  expect(lettersTo(shop, 'ada@shop.example')).toEqual(['hello', 'goodbye'])
})

test.concurrent.for(['pay back the second', 'two agents'])(
  'somebody pays twice, and a person says: %s',
  async (answer, { expect }) => {
    await using shop = await openShop()
    shop.plan()
    await shop.start({ payBack: { secret: 'write' } })
    await shop.buy('ada@shop.example')
    const second = await shop.buy('ada@shop.example')
    // On other days, customers are free to have several.
    Object.assign(stateOf(shop, 'ada'), { created: stateOf(shop, 'ada').created + 1 })
    await greeted(shop, 'ada@shop.example')
    const question = `skein:twice/${second}`
    await expect
      .poll(async () => (await shop.news(), (await shop.space.tasks.get(question))?.state), soon)
      .toBe('asking')
    expect(shop.agents.running.size).toBe(1)
    await shop.space.tasks.answer(question, answer)
    await expect.poll(async () => (await shop.space.tasks.get(`skein:hire/${second}`))?.state, soon).toBe('done')
    const { refunds, subscriptions } = shop.stripe.state
    const isBack = answer !== 'two agents'
    expect(refunds.map(({ amount }) => amount)).toEqual(isBack ? [4900] : [])
    expect(subscriptions.map(({ status }) => status)).toEqual(['active', isBack ? 'canceled' : 'active'])
    expect(shop.agents.running.size).toBe(isBack ? 1 : 2)
  },
)

test.concurrent.for(['hanging', 'broken'] as const)(
  'the host dies after the end of a double payment, and it is paid back once: %s',
  async (fault, { expect }) => {
    await using shop = await openShop()
    shop.plan()
    const payBack = { secret: 'write' }
    const keeper = await shop.start({ payBack })
    const [, second] = [await shop.buy('ada@shop.example'), await shop.buy('ada@shop.example')]
    Object.assign(stateOf(shop, 'ada'), { created: stateOf(shop, 'ada').created + 1 })
    await greeted(shop, 'ada@shop.example')
    const question = `skein:twice/${second}`
    await expect.poll(async () => (await shop.space.tasks.get(question))?.state, soon).toBe('asking')
    shop.stripe.fail(fault, { on: 'writes', after: 1 })
    await shop.space.tasks.answer(question, 'pay back the second')
    await expect.poll(() => shop.stripe.requests, soon).toContain('POST /v1/refunds')
    await keeper.kill()
    await shop.start({ payBack })
    await expect.poll(() => shop.stripe.state.refunds.map(({ amount }) => amount), soon).toEqual([4900])
    expect(shop.stripe.state.subscriptions.map(({ status }) => status)).toEqual(['active', 'canceled'])
  },
)

test.concurrent('a customer without an address has an agent, and the list tells the seller', async ({ expect }) => {
  await using shop = await openShop()
  shop.plan()
  await fetch(`${shop.stripe.url}/buy/price_pro`, { method: 'POST' })
  await fetch(`${shop.stripe.url}/buy/price_team`, { method: 'POST' })
  Object.assign(shop.stripe.state.subscriptions[1] ?? {}, { created: 1 })
  await shop.start()
  const says = async (): Promise<unknown> => (await shop.customers()).map((row) => row['says'])
  const unreached = 'gets no letters: the customer has no e-mail address'
  await expect.poll(says, soon).toEqual(['pays, and has nothing', unreached])
  expect(shop.agents.running.size).toBe(1)
})

test.concurrent('a shop that writes its files itself is told of its agents, and not of what else it sells', async ({
  expect,
}) => {
  await using shop = await openShop()
  shop.plan({ hire: undefined })
  await shop.buy('ada@shop.example')
  await shop.buy('newsletter@shop.example')
  const { customer } = stateOf(shop, 'ada')
  shop.space.record('want/agent/ada').set({ agent: 'ada', tenant: 'acme', plan: 'pro', billing: { customer } })
  await shop.start()
  const rows = async (): Promise<unknown> => (await shop.customers()).map((row) => [row['agent'], row['says']])
  await expect.poll(rows, soon).toEqual([['ada', 'fine']])
  expect([...shop.agents.running.keys()]).toEqual(['ada'])
})

test.concurrent('a customer with two agents and another product pays for both agents', async ({ expect }) => {
  await using shop = await openShop()
  shop.plan({ hire: undefined })
  for (const name of ['ada', 'bob', 'newsletter']) await shop.buy(`${name}@shop.example`)
  const { customer } = stateOf(shop, 'ada')
  for (const name of ['ada', 'bob']) {
    // As version 0.2 has made them.
    Object.assign(stateOf(shop, name), { customer, metadata: { skein: name } })
    const file = { agent: name, tenant: 'acme', plan: 'pro', billing: { customer } }
    shop.space.record(`want/agent/${name}`).set(file)
  }
  Object.assign(shop.stripe.state.subscriptions.at(-1) ?? {}, { customer, status: 'unpaid' })
  await shop.start()
  await expect.poll(() => [...shop.agents.running.keys()].toSorted(), soon).toEqual(['ada', 'bob'])
  expect((await shop.space.tasks.list({ state: 'asking' })).tasks).toEqual([])
})

test.concurrent('a customer whose new plan refuses the agent keeps nobody waiting', async ({ expect }) => {
  await using shop = await openShop()
  shop.plan()
  shop.plan({ plan: 'team', price: 'price_team', runtime: undefined })
  await shop.buy('bob@shop.example')
  const subscription = await shop.buy('ada@shop.example', { price: 'price_team' })
  const file = { agent: 'ada', tenant: 'acme', plan: 'pro', billing: { subscription } }
  shop.space.record('want/agent/ada').set(file)
  await shop.start()
  await expect.poll(() => lettersTo(shop, 'bob@shop.example')).toEqual(['hello'])
  const says = 'pays a price that the plan of the agent does not have'
  await expect.poll(() => shop.customers(), soon).toMatchObject([{ agent: 'ada', says }, { says: 'fine' }])
})

test.concurrent('hiring waits for a plan, and ends if a person drops the greeting', async ({ expect }) => {
  await using shop = await openShop()
  const [ada, bob] = [await shop.buy('ada@shop.example'), await shop.buy('bob@shop.example')]
  const { tasks } = shop.space
  // Another keeper has seen the plan already.
  await tasks.add(`skein:hire/${ada}`, { input: { id: ada }, attempts: 1_000 })
  await tasks.add(`${agentOf(bob)}/hello-${bob}`, { input: 'Say hello.' })
  await tasks.answer(`${agentOf(bob)}/hello-${bob}`, 'drop')
  await shop.start()
  await expect.poll(async () => (await tasks.get(`skein:hire/${ada}`))?.attempts.length, soon).toBeGreaterThan(0)
  shop.plan()
  await greeted(shop, 'ada@shop.example')
  await expect.poll(async () => (await tasks.get(`skein:hire/${bob}`))?.state, soon).toBe('done')
  expect(lettersTo(shop, 'bob@shop.example')).toEqual([])
})

test.concurrent('the address of a customer is in no record, also if the provider of letters names it', async ({
  expect,
}) => {
  let isFirst = true
  await using shop = await openShop(({ to }) => {
    const why = `550 <${to}> is rejected`
    const error = isFirst ? new Error(why) : new NotDone(why, { forGood: true })
    isFirst = false
    return Promise.reject(error)
  })
  shop.plan()
  await shop.buy('ada@shop.example')
  await shop.start()
  const says = async (): Promise<unknown> => (await shop.customers()).map((row) => row['says'])
  await expect.poll(says, soon).toEqual(['gets no letters: 550 <the address> is rejected'])
  const entries = await Array.fromAsync(shop.space.entries(''))
  expect(JSON.stringify(entries)).toContain('550 <the address>')
  expect(JSON.stringify(entries)).not.toContain('ada@')
})

test.concurrent('events come again, in another order and forged, and nothing more happens', async ({ expect }) => {
  await using shop = await openShop()
  shop.plan()
  await shop.start()
  await shop.buy('ada@shop.example')
  await greeted(shop, 'ada@shop.example')
  stateOf(shop, 'ada').cancel_at_period_end = true
  await told(shop, 'ada', ['hello', 'until'])
  for (let round = 0; round < 3; round++) expect(await shop.news('again')).toEqual([200, 200])
  expect(lettersTo(shop, 'ada@shop.example')).toEqual(['hello', 'until'])
  expect(shop.agents.running.size).toBe(1)
  // Finished tasks are forgotten after 30 days, and a subscription may end in a year.
  const { tasks } = await shop.space.tasks.list({ name: 'skein:letter' })
  const until = tasks.find(({ id }) => id.includes('/until'))?.id ?? ''
  await shop.space.transact((tx) => tx.delete(keyOfTask(until))).durable
  await shop.news('again')
  expect(await shop.space.tasks.get(until)).toBe(undefined)
  // The provider tries again later.
  shop.stripe.fail('refused', { times: 1_000, after: 1 })
  expect(await shop.news('again')).toEqual([503, 503])
})

test('only an event with a fresh signature counts', () => {
  const body = JSON.stringify({ id: 'evt_1', name: 'Zoë' }, null, 2)
  const nowS = 1_700_000_000
  const signed = (header: string, text = body, ...secrets: string[]): string | undefined =>
    signedEvent(Buffer.from(text), header, secrets.length > 0 ? secrets : ['whsec_1'], 1_000 * nowS)?.id
  const good = signatureOf(body, 'whsec_1', nowS)
  expect(signed(good)).toBe('evt_1')
  // The example of a program in another language, so that both sides cannot share a mistake.
  expect(signed(`${signatureOf(body, 'whsec_0', nowS)},${good.split(',')[1]}`)).toBe('evt_1')
  expect(signed(good, body, 'whsec_2', 'whsec_1')).toBe('evt_1')
  expect(signed(signatureOf(body, 'whsec_1', nowS - 240))).toBe('evt_1')
  const bad = ['', 'undefined', good.replace('v1', 'v0'), `t=${nowS},v1=zz`, signatureOf(body, 'whsec_2', nowS)]
  for (const header of [...bad, signatureOf(body, 'whsec_1', nowS - 360)])
    expect(signed(header), header).toBe(undefined)
  expect(signed(good, body.replace('evt_1', 'evt_2'))).toBe(undefined)
})

/** A shop whose host dies right after the provider of e-mail has taken this letter. */
async function mortalShop(about: string): Promise<{ readonly shop: Shop; readonly die: () => Promise<void> }> {
  const shop: Shop = await openShop(async (letter, attempt) => {
    const answer = await shop.send(letter, attempt)
    if (letter.about === about && !isDead) await die()
    return answer
  })
  let isDead = false
  const die = async (): Promise<void> => {
    isDead = true
    await keeper.kill()
    for (const { found } of shop.agents.running.values()) await shop.agents.remove(found)
    await shop.start()
  }
  shop.plan({ hire: { greet: 'Say hello.', keepData: '1s' } })
  const keeper = await shop.start()
  return { shop, die }
}

test.concurrent.for(['the record', 'the greeting'])(
  'the host dies after %s, and the customer is greeted once',
  async (step, { expect }) => {
    const { shop, die } = await mortalShop('')
    await using _shop = shop
    const id = await shop.buy('ada@shop.example')
    const isThere = async (): Promise<boolean> => {
      await shop.news().catch(() => [])
      if (step === 'the record') return shop.space.record(`want/agent/${agentOf(id)}`).get().exists
      return (await shop.space.tasks.get(`${agentOf(id)}/hello-${id}`))?.state === 'done'
    }
    await expect.poll(isThere, { ...soon, interval: 5 }).toBe(true)
    await die()
    await expect.poll(async () => (await shop.space.tasks.get(`skein:hire/${id}`))?.state, soon).toBe('done')
    expect(lettersTo(shop, 'ada@shop.example')).toEqual(['hello'])
    await expect.poll(() => shop.agents.running.size, soon).toBe(1)
  },
)

test.concurrent.for(['hello', 'goodbye', 'data'])(
  'the host dies when the letter "%s" is sent, and each letter comes once',
  async (about, { expect }) => {
    const { shop } = await mortalShop(about)
    await using _shop = shop
    const agent = agentOf(await shop.buy('ada@shop.example'))
    await greeted(shop, 'ada@shop.example')
    stateOf(shop, 'ada').status = 'canceled'
    await told(shop, 'ada', ['hello', 'goodbye', 'data'])
    await expect.poll(() => shop.space.record(`want/agent/${agent}`).get().exists, soon).toBe(false)
    expect(lettersTo(shop, 'ada@shop.example')).toEqual(['hello', 'goodbye', 'data'])
    expect(shop.agents.running.size).toBe(0)
  },
)

test('settings and records with options of version 0.2 that are gone still count, and a message names these', () => {
  const database = { url: { env: 'DB' }, table: 'access', key: 'id', columns: ['status'] }
  const settings = settingsIn({ ask: ['subscription'], systems: { database } })
  expect(formerOptions(settings)).toEqual([
    expect.stringMatching(/^agents.ask: subscription is gone/),
    expect.stringMatching(/^agents.systems.database is gone/),
  ])
  const record = { agent: 'ada', tenant: 'acme', plan: 'pro', onDelete: { subscription: 'now', keepVolume: '1d' } }
  expect(agentIn(record)).toEqual({ ...record, onDelete: { keepVolume: '1d' } })
})
