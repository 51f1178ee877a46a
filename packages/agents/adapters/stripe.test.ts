import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { describe, expect, test } from 'vitest'
import { openNode } from '../../../src/open/open.ts'
import { fakeStripe, type FakeCheckoutSession, type FakeSubscription } from '../fakes/stripe.ts'
import { adapterSuite } from '../../testing/adapter-suite.ts'
import { createWorker } from '../../worker/index.ts'
import type { ListOptions, ResourceAdapter } from '../../worker/reconciler/adapter-interface.ts'
import { stripeCheckouts, stripeSubscriptions } from './stripe.ts'
import type { ObservedResource } from '../../worker/reconciler/resource-types.ts'

const key = 'sk_test_1'

async function listAll(adapter: ResourceAdapter, options: Partial<ListOptions> = {}): Promise<ObservedResource[]> {
  const all: ObservedResource[] = []
  for await (const resource of adapter.list({ signal: new AbortController().signal, ...options })) all.push(resource)
  return all
}

function session(number: number, flow?: string): FakeCheckoutSession {
  return {
    id: `cs_${number}`,
    object: 'checkout.session',
    created: 1_700_000_000,
    customer: null,
    status: 'open',
    mode: 'subscription',
    amount_total: 900,
    currency: 'eur',
    metadata: flow === undefined ? {} : { skein: flow },
  }
}

function subscription(number: number, more: Partial<FakeSubscription> = {}): FakeSubscription {
  return {
    id: `sub_${number}`,
    object: 'subscription',
    created: 1_700_000_000,
    customer: 'cus_1',
    status: 'active',
    cancel_at_period_end: false,
    items: {
      object: 'list',
      data: [{ id: `si_${number}`, price: { id: 'price_team' }, quantity: 3 }],
      has_more: false,
    },
    metadata: { skein: `t-${number}` },
    ...more,
  }
}

describe('Stripe subscriptions', () => {
  const open = async (...all: FakeSubscription[]) => {
    const stripe = await fakeStripe()
    stripe.state.subscriptions.push(...all)
    return {
      stripe,
      adapter: stripeSubscriptions({ key: 'rk_test_1', url: stripe.url }),
      fail: () => stripe.fail('unauthorized', { after: 1 }),
      [Symbol.asyncDispose]: () => stripe[Symbol.asyncDispose](),
    }
  }
  for (const { name, run } of adapterSuite(() => open(...[1, 2, 3, 4].map((number) => subscription(number)))))
    test(name, run)

  test('the adapter is read-only', async () => {
    await using it = await open()
    expect(Object.keys(it.adapter).sort()).toEqual(['list', 'visibilityDelayMs'])
  })

  test('a truncated listing is retried, and the signal aborts a request that hangs', async () => {
    await using it = await open(subscription(1))
    it.stripe.fail('truncated')
    expect(await listAll(it.adapter)).toHaveLength(1)
    it.stripe.fail('hanging')
    await expect(listAll(it.adapter, { signal: AbortSignal.timeout(50) })).rejects.toThrow('timeout')
  })

  test('an ended subscription stays listed until its owner has another', async () => {
    const metadata = { skein: 't-1' }
    await using it = await open(
      subscription(1, { metadata, status: 'canceled' }),
      subscription(2, { metadata, status: 'canceled' }),
      subscription(3, { metadata: {}, status: 'canceled' }),
    )
    const states = async (only?: ListOptions['only']): Promise<readonly unknown[]> =>
      (await listAll(it.adapter, only && { only })).map(({ id, fields }) => [id, fields['status']])
    expect(await states()).toEqual([['sub_2', 'canceled']])
    expect(await states({ desiredId: 't-1', id: 'sub_2' })).toEqual([['sub_2', 'canceled']])
    it.stripe.state.subscriptions.push(subscription(4, { metadata }))
    expect(await states()).toEqual([['sub_4', 'active']])
    // Observing the ended subscription finds the customer's new one.
    expect(await states({ desiredId: 't-1', id: 'sub_2' })).toEqual([['sub_4', 'active']])
    // The listing may not include a new subscription yet.
    it.stripe.fail('empty', { after: 1 })
    expect(await states({ desiredId: 't-1', id: 'sub_4' })).toEqual([['sub_4', 'active']])
  })

  test('the plan is derived from the price, and a trial reports its end', async () => {
    await using it = await open(subscription(1, { trial_end: 1_800_000_000, status: 'trialing' }))
    const adapter = stripeSubscriptions({ key, url: it.stripe.url, prices: { team: 'price_team' } })
    const shown = { status: 'trialing', plan: 'team', price: 'price_team', trialEnd: '2027-01-15T08:00:00.000Z' }
    expect((await listAll(adapter))[0]?.fields).toMatchObject(shown)
  })

  test('every request specifies the API version', async () => {
    const versions: unknown[] = []
    const server = createServer(({ headers }, response) => {
      versions.push(headers['stripe-version'])
      response.end('{"data":[],"has_more":false}')
    })
    await once(server.listen(0, '127.0.0.1'), 'listening')
    const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}`
    expect(await listAll(stripeSubscriptions({ key, url }))).toEqual([])
    expect(versions).toEqual([expect.stringMatching(/^\d{4}-\d\d-\d\d\.[a-z]+$/)])
    server.close()
  })

  test('a subscription with several items reports no price', async () => {
    await using it = await open(subscription(1))
    it.stripe.state.subscriptions[0]?.items.data.push({ id: 'si_x', price: { id: 'price_extra' } })
    const shown = { status: 'active', customer: 'cus_1', cancelAtPeriodEnd: false }
    expect((await listAll(it.adapter))[0]?.fields).toEqual(shown)
  })
})

describe('Stripe checkout sessions', () => {
  const open = async () => {
    const stripe = await fakeStripe()
    stripe.state.checkouts.push(...[1, 2, 3, 4].map((number) => session(number, `flow-${number}`)))
    return {
      adapter: stripeCheckouts({ key, url: stripe.url }),
      fail: () => stripe.fail('unauthorized', { after: 1 }),
      [Symbol.asyncDispose]: () => stripe[Symbol.asyncDispose](),
    }
  }
  for (const { name, run } of adapterSuite(open)) test(name, run)

  test('only open sessions are listed, with their creation time', async () => {
    await using stripe = await fakeStripe()
    stripe.state.checkouts.push(session(1), { ...session(2, 'flow-2'), status: 'complete' }, session(3, 'flow-3'))
    const adapter = stripeCheckouts({ key, url: stripe.url })
    const common = {
      fields: { mode: 'subscription', amount: 900, currency: 'eur' },
      createdMs: 1_700_000_000_000,
      activity: { lastProgressMs: 1_700_000_000_000, ifStuck: 'remove' },
    }
    expect(await listAll(adapter)).toEqual([
      { id: 'cs_3', desiredId: 'flow-3', ...common },
      { id: 'cs_1', ...common },
    ])
  })

  test('a duplicate session is reported, an unpaid one is stuck, and an extra one is expired', async () => {
    await using stripe = await fakeStripe()
    const flows = ['flow-1', 'flow-1', 'flow-2', 'flow-3', undefined]
    stripe.state.checkouts.push(...flows.map((flow, number) => session(number, flow)))
    const node = await openNode({ memory: true, agent: 'ops' })
    const worker = createWorker(node.space('shop'))
    const checkouts = worker.reconciler('checkout', {
      adapters: { stripe: stripeCheckouts({ key, url: stripe.url }) },
      repair: ['extra'],
      graceMs: 0,
    })
    for (const flow of ['flow-1', 'flow-2']) await checkouts.setDesired(flow, { mode: 'subscription' })
    const { differences } = await checkouts.plan()
    expect(differences.map(({ id, class: kind }) => `${id} ${kind}`).sort()).toEqual([
      'flow-1 duplicate',
      'flow-2 stuck',
      'flow-2 unlinked',
      'flow-3 extra',
      'stripe:cs_4 unowned',
    ])
    const stop = new AbortController()
    const working = worker.work({ signal: stop.signal })
    const open = (): string[] => stripe.state.checkouts.filter(({ status }) => status === 'open').map(({ id }) => id)
    await expect.poll(open).toEqual(['cs_0', 'cs_1', 'cs_2', 'cs_4'])
    stop.abort()
    await working
    await node.close()
  })
})
