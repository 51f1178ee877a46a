import { test, expect } from 'vitest'
import { greeted, openShop, type Shop } from '../../support/provisioning.test-kit.ts'
import { soon } from '../../support/controller.test-kit.ts'
import type { NodeId } from '../../../src/wire/frame.ts'

type Subscription = Shop['stripe']['state']['subscriptions'][number]

/** What may happen between the question and its answer. */
const changes: Readonly<Record<string, (one: Subscription, two: Subscription, shop: Shop) => unknown>> = {
  nothing: () => undefined,
  'she ends the first': (one) => (one.status = 'canceled'),
  'she ends the second': (_one, two) => (two.status = 'canceled'),
  'she ends both': (one, two) => ([one.status, two.status] = ['canceled', 'canceled']),
  'the second is renewed': (_one, two) => {
    const charge = { id: 'ch_later', amount: 4900, currency: 'eur', amount_refunded: 0, disputed: false }
    Object.assign(two, { latest_invoice: { id: 'in_later', charge } })
  },
  'an invoice without a charge follows': (_one, two) => Object.assign(two, { latest_invoice: { id: 'in_free' } }),
  'its price is raised': (_one, two) => Object.assign(two.items.data[0]?.price ?? {}, { unit_amount: 9900 }),
  'its plan hires nobody any more': (_one, _two, shop) => shop.plan({ hire: undefined }),
  'a keeper without the second key goes on': async (_one, _two, shop) => {
    await shop.keeper?.kill()
    await shop.start()
  },
}

const twice = (subscription: Subscription): string => `skein:twice/${subscription.id}`

/** Each customer has an agent, has then bought the same once more, and a person is asked. */
async function bought(shop: Shop, customers: readonly string[]): Promise<(readonly [Subscription, Subscription])[]> {
  shop.plan()
  await shop.start({ payBack: { secret: 'write' } })
  const buy = async (customer: string): Promise<Subscription> => {
    const id = await shop.buy(customer)
    return shop.stripe.state.subscriptions.find((one) => one.id === id) as Subscription
  }
  const firsts = await Promise.all(customers.map(buy))
  for (const one of firsts) Object.assign(one, { created: one.created - 60 })
  for (const one of customers) await greeted(shop, one)
  const seconds = await Promise.all(customers.map(buy))
  const states = async () =>
    Promise.all(seconds.map(async (one) => (await shop.space.tasks.get(twice(one)))?.state ?? (await shop.news())))
  await expect.poll(states, soon).toEqual(seconds.map(() => 'asking'))
  return firsts.map((one, at) => [one, seconds[at] as Subscription])
}

test('“pay back the second” pays it back, whatever has changed since the question', async () => {
  await using shop = await openShop()
  const all = await bought(
    shop,
    Object.keys(changes).map((_, at) => `c${at}@shop.example`),
  )
  const charges = all.map(([, two]) => two.latest_invoice?.charge?.id)
  for (const [at, change] of Object.values(changes).entries()) {
    const [one, two] = all[at] as (typeof all)[number]
    await change(one, two, shop)
  }
  for (const [, two] of all) await shop.space.tasks.answer(twice(two), 'pay back the second')
  await shop.keeper?.kill()
  await shop.start({ payBack: { secret: 'write' } })
  const results = async () => {
    const tasks = await Promise.all(all.map(([, two]) => shop.space.tasks.get(`skein:hire/${two.id}`)))
    return Object.fromEntries(Object.keys(changes).map((name, at) => [name, tasks[at]?.result]))
  }
  await expect
    .poll(results, soon)
    .toEqual(Object.fromEntries(Object.keys(changes).map((name) => [name, 'paid twice, and 49.00 EUR paid back'])))
  const { refunds } = shop.stripe.state
  expect(refunds).toHaveLength(charges.length)
  expect(new Map(refunds.map(({ charge, amount }) => [charge, amount]))).toEqual(
    new Map(charges.map((one) => [one, 4900])),
  )
})

test('a question about a double payment ends when the customer or the seller has settled it', async () => {
  await using shop = await openShop()
  const all = await bought(shop, ['ada@shop.example', 'bea@shop.example', 'cyd@shop.example'])
  const [[ada], [, bea], [, cyd]] = all as [(typeof all)[0], (typeof all)[0], (typeof all)[0]]
  // The seller has paid back the second month, and nobody has agreed to pay back the first one.
  const charge = { id: 'ch_later', amount: 4900, currency: 'eur', amount_refunded: 4900, disputed: false }
  Object.assign(cyd, { status: 'canceled', latest_invoice: { id: 'in_later', charge } })
  ada.status = 'canceled'
  bea.status = 'canceled'
  Object.assign(bea.latest_invoice?.charge ?? {}, { amount_refunded: 4900 })
  const open = async () => {
    await shop.news()
    return (await shop.space.tasks.list({ name: 'skein:twice', state: 'asking' })).tasks.map(({ id }) => id)
  }
  await expect.poll(open, soon).toEqual([twice(cyd)])
})

test('a node that the others refuse for its clock hires nobody', async () => {
  await using shop = await openShop()
  shop.plan()
  const { wall } = shop.fleet.node.replica
  wall.heard('n-2' as NodeId, 3 * 3_600_000)
  await shop.start()
  const id = await shop.buy('ada@shop.example')
  const notes = async () => (await shop.space.tasks.get(`skein:hire/${id}`))?.attempts.map(({ note }) => note)
  await expect.poll(async () => (await shop.news(), notes()), soon).toEqual([expect.stringContaining('the clock')])
  expect(shop.agents.running.size).toBe(0)
})

test('a customer comes back by the link before this node knows that she had left', async () => {
  await using shop = await openShop()
  shop.plan()
  await shop.start()
  const first = await shop.buy('ada@shop.example')
  await greeted(shop, 'ada@shop.example')
  const [one] = shop.stripe.state.subscriptions
  one!.status = 'canceled'
  const { back: secret, ...others } = shop.space.record(`pays/${first}`).get().value ?? {}
  const back = JSON.stringify(secret).slice(1, -1)
  // The network is cut, and the letter with the link was sent on the other side.
  shop.space.record(`pays/${first}`).replace(others)
  const again = await shop.buy('ada@shop.example', { back: `?client_reference_id=${back}` })
  // No webhook: the list of events has the newest first.
  await expect.poll(async () => (await shop.space.tasks.get(`skein:hire/${again}`))?.state, soon).toBe('done')
  expect(shop.letters.filter(({ about }) => about === 'hello').map(({ text }) => text.split(':')[0])).toEqual([
    `a-${first.slice(-10).toLowerCase()}`,
    `a-${first.slice(-10).toLowerCase()}`,
  ])
})
