import { createHmac } from 'node:crypto'
import { test, expect } from 'vitest'
import { linkSecret, welcomed, openShop, type Shop } from '../../support/provisioning.test-kit.ts'
import { soon } from '../../support/controller.test-kit.ts'
import type { NodeId } from '../../../src/wire/frame-types.ts'

type Subscription = Shop['stripe']['state']['subscriptions'][number]

/** What may happen between the escalation and the decision. */
const changes: Readonly<Record<string, (first: Subscription, second: Subscription, shop: Shop) => unknown>> = {
  nothing: () => undefined,
  'she cancels the first': (first) => (first.status = 'canceled'),
  'she cancels the second': (_first, second) => (second.status = 'canceled'),
  'she cancels both': (first, second) => ([first.status, second.status] = ['canceled', 'canceled']),
  'the second is renewed': (_first, second) => {
    const charge = { id: 'ch_later', amount: 4900, currency: 'eur', amount_refunded: 0, disputed: false }
    Object.assign(second, { latest_invoice: { id: 'in_later', charge } })
  },
  'an invoice without a charge follows': (_first, second) =>
    Object.assign(second, { latest_invoice: { id: 'in_free' } }),
  'its price is raised': (_first, second) => Object.assign(second.items.data[0]?.price ?? {}, { unit_amount: 9900 }),
  'its plan no longer provisions agents': (_first, _two, shop) => shop.plan({ hire: undefined }),
  'a controller without the refund key takes over': async (_first, _two, shop) => {
    await shop.controller?.kill()
    await shop.start()
  },
}

const escalationId = (subscription: Subscription): string => `skein:twice/${subscription.id}`

/** Gives each customer an agent, and then a duplicate purchase that is escalated. */
async function bought(shop: Shop, customers: readonly string[]): Promise<(readonly [Subscription, Subscription])[]> {
  shop.plan()
  await shop.start({ refundKey: { secret: 'write' } })
  const buy = async (customer: string): Promise<Subscription> => {
    const id = await shop.buy(customer)
    return shop.stripe.state.subscriptions.find((first) => first.id === id) as Subscription
  }
  const firsts = await Promise.all(customers.map(buy))
  for (const first of firsts) Object.assign(first, { created: first.created - 60 })
  for (const first of customers) await welcomed(shop, first)
  const seconds = await Promise.all(customers.map(buy))
  const states = async () =>
    Promise.all(
      seconds.map(
        async (first) => (await shop.space.tasks.get(escalationId(first)))?.state ?? (await shop.deliverEvents()),
      ),
    )
  await expect.poll(states, soon).toEqual(seconds.map(() => 'escalated'))
  return firsts.map((first, at) => [first, seconds[at] as Subscription])
}

test('“pay back the second” refunds the original charge, whatever has changed since the escalation', async () => {
  await using shop = await openShop()
  const all = await bought(
    shop,
    Object.keys(changes).map((_, at) => `c${at}@shop.example`),
  )
  const charges = all.map(([, second]) => second.latest_invoice?.charge?.id)
  for (const [at, change] of Object.values(changes).entries()) {
    const [first, second] = all[at] as (typeof all)[number]
    await change(first, second, shop)
  }
  for (const [, second] of all) await shop.space.tasks.decide(escalationId(second), 'pay back the second')
  await shop.controller?.kill()
  await shop.start({ refundKey: { secret: 'write' } })
  const results = async () => {
    const tasks = await Promise.all(all.map(([, second]) => shop.space.tasks.get(`skein:hire/${second.id}`)))
    return Object.fromEntries(Object.keys(changes).map((name, at) => [name, tasks[at]?.result]))
  }
  await expect
    .poll(results, soon)
    .toEqual(Object.fromEntries(Object.keys(changes).map((name) => [name, 'duplicate purchase, refunded 49.00 EUR'])))
  const { refunds } = shop.stripe.state
  expect(refunds).toHaveLength(charges.length)
  expect(new Map(refunds.map(({ charge, amount }) => [charge, amount]))).toEqual(
    new Map(charges.map((first) => [first, 4900])),
  )
})

test('an escalated duplicate purchase is closed once the customer or the seller has resolved it', async () => {
  await using shop = await openShop()
  const all = await bought(shop, ['ada@shop.example', 'bea@shop.example', 'cyd@shop.example'])
  const [[ada], [, bea], [, cyd]] = all as [(typeof all)[0], (typeof all)[0], (typeof all)[0]]
  // The seller has refunded the second month, but a refund of the first has not been approved.
  const charge = { id: 'ch_later', amount: 4900, currency: 'eur', amount_refunded: 4900, disputed: false }
  Object.assign(cyd, { status: 'canceled', latest_invoice: { id: 'in_later', charge } })
  ada.status = 'canceled'
  bea.status = 'canceled'
  Object.assign(bea.latest_invoice?.charge ?? {}, { amount_refunded: 4900 })
  const open = async () => {
    await shop.deliverEvents()
    return (await shop.space.tasks.list({ name: 'skein:twice', state: 'escalated' })).tasks.map(({ id }) => id)
  }
  await expect.poll(open, soon).toEqual([escalationId(cyd)])
})

test('a node that its peers reject for clock skew provisions nothing', async () => {
  await using shop = await openShop()
  shop.plan()
  const { wall } = shop.fleet.node.replica
  wall.observe('n-2' as NodeId, 3 * 3_600_000)
  await shop.start()
  const id = await shop.buy('ada@shop.example')
  const notes = async () => (await shop.space.tasks.get(`skein:hire/${id}`))?.attempts.map(({ note }) => note)
  await expect
    .poll(async () => (await shop.deliverEvents(), notes()), soon)
    .toEqual([expect.stringContaining('clock skew')])
  expect(shop.agents.running.size).toBe(0)
})

test('a customer resubscribes through the link before this node has learned of the cancellation', async () => {
  await using shop = await openShop()
  shop.plan()
  await shop.start({ linkSecret: { secret: 'links' } })
  const first = await shop.buy('ada@shop.example')
  await welcomed(shop, 'ada@shop.example')
  const [one] = shop.stripe.state.subscriptions
  one!.status = 'canceled'
  // The network is partitioned, and the email with the link was sent on the other side, so its record is missing here.
  const back = createHmac('sha256', linkSecret).update(`resubscribe ${first}`).digest('hex')
  const again = await shop.buy('ada@shop.example', { back: `?client_reference_id=${back}` })
  // Without a webhook, events are polled, newest first.
  await expect.poll(async () => (await shop.space.tasks.get(`skein:hire/${again}`))?.state, soon).toBe('done')
  expect(shop.emails.filter(({ about }) => about === 'hello').map(({ text }) => text.split(':')[0])).toEqual([
    `a-${first.slice(-10).toLowerCase()}`,
    `a-${first.slice(-10).toLowerCase()}`,
  ])
})
