/**
 * Fakes the part of Stripe's API needed for customer payments, following its documentation. It rejects what Stripe
 * rejects. Customers pay on the page `/buy/PRICE`, and each change to a subscription emits an event.
 */
import { Fake, type FakeResponse, type FakeApi, type FakeRequest } from './fake-server.ts'

interface FakeCharge {
  readonly id: string
  readonly object: 'charge'
  readonly created: number
  readonly invoice: { readonly id: string; readonly subscription: string }
  readonly amount: number
  readonly currency: string
  amount_refunded: number
  disputed: boolean
}

export interface FakeSubscription {
  readonly id: string
  readonly object: 'subscription'
  readonly created: number
  customer: string
  status: string
  cancel_at_period_end: boolean
  current_period_end?: number
  trial_end?: number | null
  items: {
    object: 'list'
    data: { id: string; price: { id: string; unit_amount?: number; currency?: string }; quantity?: number }[]
    has_more: false
  }
  latest_invoice?: { readonly id: string; readonly charge: FakeCharge }
  metadata: Record<string, string>
}

export interface FakeCheckoutSession {
  readonly id: string
  readonly object: 'checkout.session'
  readonly created: number
  customer: string | null
  status: 'open' | 'complete' | 'expired'
  mode: string
  amount_total: number | null
  currency: string | null
  subscription?: string
  client_reference_id?: string | null
  metadata: Record<string, string>
}

interface FakeObject {
  readonly id: string
  readonly created: number
  readonly [field: string]: unknown
}
type ObjectList = readonly FakeObject[] | undefined

export interface FakeStripeState {
  /** The monthly amount of each price, in euro cents. */
  readonly prices: Record<string, number>
  readonly customers: (FakeObject & { email: string | null; name: string | null })[]
  /**
   * All subscriptions, oldest first, like every list in this state. Once a subscription's `current_period_end` has
   * passed, the fake renews or ends it.
   */
  readonly subscriptions: FakeSubscription[]
  /** One charge for each billing period of a subscription. */
  readonly charges: FakeCharge[]
  readonly checkouts: FakeCheckoutSession[]
  readonly refunds: (FakeObject & { readonly amount: number; readonly charge: string })[]
  readonly events: (FakeObject & { readonly type: string; readonly data: { readonly object: FakeObject } })[]
  /** The request and its response, by idempotency key. */
  readonly responses: Record<string, { readonly request: string; readonly response: FakeResponse }>
}

/** The number of objects per page. It is small, so that every client's pagination is exercised. */
const pageSize = 3
const monthS = 30 * 86_400

/** Starts a fake Stripe, on a free port by default. Keys that begin with `rk_` are read-only. */
export function fakeStripe({ port = 0 }: { readonly port?: number } = {}): Promise<Fake<FakeStripeState>> {
  return new Fake(api).listen(port)
}

const api: FakeApi<FakeStripeState> = {
  initialState: () => ({
    prices: { price_pro: 4900, price_team: 19_900 },
    customers: [],
    subscriptions: [],
    charges: [],
    checkouts: [],
    refunds: [],
    events: [],
    responses: {},
  }),
  errorBody: (_status, message) => ({ error: { type: 'api_error', message } }),
  handle(state, request) {
    const { method, path, headers, params } = request
    const [, price] = /^\/buy\/(\w+)$/.exec(path) ?? []
    if (price !== undefined) return method === 'POST' ? pay(state, price, params) : checkoutPage(state, price)
    const [, key = ''] = /^Bearer (.+)$/.exec(headers['authorization'] ?? '') ?? []
    if (!/^[sr]k_/.test(key)) return errorResponse(401, 'Invalid API Key provided')
    if (key.startsWith('rk_') && method !== 'GET')
      return errorResponse(403, 'The provided key does not have the required permissions')
    const idempotencyKey = headers['idempotency-key']
    const before = method === 'POST' ? state.responses[idempotencyKey ?? ''] : undefined
    if (before !== undefined && before.request !== textOf(request)) {
      return errorResponse(
        400,
        'Keys for idempotent requests can only be used with the same parameters they were first used with',
        'idempotency_error',
      )
    }
    emitEvents(state)
    const expanded = Object.entries(params).flatMap(([name, value]) =>
      name.startsWith('expand') ? value.split('.') : [],
    )
    const response = before?.response ?? render(route(state, request), expanded)
    cacheResponse(state, request, response)
    return response
  },
  onServerError: cacheResponse,
  isRead: ({ method, path }) => method === 'GET' && path.startsWith('/v1/'),
}

/**
 * Returns a copy of a response in which each invoice is replaced by its id, as in Stripe's API. Fields that the request
 * named in `expand` keep the whole invoice.
 */
function render<T>(value: T, expanded: readonly string[] = []): T {
  const collapse = (name: string, field: unknown): unknown =>
    /^(latest_)?invoice$/.test(name) && !expanded.includes(name) ? (field as FakeObject).id : field
  return JSON.parse(JSON.stringify(value, collapse)) as T
}

/** Stores a response under its idempotency key. Stripe replays the first response, even a 500. */
function cacheResponse({ responses }: FakeStripeState, request: FakeRequest, response: FakeResponse): void {
  const key = request.headers['idempotency-key']
  if (request.method === 'POST' && key !== undefined) responses[key] ??= { request: textOf(request), response }
}

function textOf({ path, params }: FakeRequest): string {
  return JSON.stringify([path, params])
}

function nowS(): number {
  return Math.floor(Date.now() / 1_000)
}

function idOf(prefix: string): string {
  return `${prefix}_${crypto.randomUUID().replaceAll('-', '').slice(0, 24)}`
}

function checkoutPage({ prices }: FakeStripeState, price: string): FakeResponse {
  const form = `<form method="post"><input name="email" placeholder="E-mail"> <input name="name" placeholder="Name"> <button>Pay</button></form>`
  const html = `<!doctype html><title>Checkout</title><h1>${(prices[price] ?? 0) / 100} € a month</h1>${form}`
  return price in prices ? { headers: { 'content-type': 'text/html' }, body: html } : errorResponse(404, 'No such page')
}

/**
 * Handles a payment as a Stripe payment link does. Each payment creates a new customer, and the card is attached to the
 * subscription but not to the customer.
 */
function pay(state: FakeStripeState, price: string, params: FakeRequest['params']): FakeResponse {
  const cents = state.prices[price]
  if (cents === undefined) return errorResponse(404, 'No such page')
  const { email = null, name = null, client_reference_id: reference = null } = params
  const customer = { id: idOf('cus'), created: nowS(), email, name }
  state.customers.push(customer)
  const subscription = createSubscription(state, customer.id, price, cents)
  state.checkouts.push({
    id: idOf('cs'),
    object: 'checkout.session',
    created: nowS(),
    customer: customer.id,
    status: 'complete',
    mode: 'subscription',
    amount_total: cents,
    currency: 'eur',
    subscription: subscription.id,
    client_reference_id: reference,
    metadata: {},
  })
  emitEvents(state)
  return { body: subscription }
}

function createSubscription(state: FakeStripeState, customer: string, price: string, cents: number): FakeSubscription {
  const item = { id: idOf('si'), price: { id: price, unit_amount: cents, currency: 'eur' }, quantity: 1 }
  const subscription: FakeSubscription = {
    id: idOf('sub'),
    object: 'subscription',
    created: nowS(),
    customer,
    status: 'active',
    cancel_at_period_end: false,
    current_period_end: nowS() + monthS,
    items: { object: 'list', data: [item], has_more: false },
    metadata: {},
  }
  subscription.latest_invoice = invoiceOf(state.charges, subscription)
  state.subscriptions.push(subscription)
  return subscription
}

/** Emits an event for each changed subscription, refund and dispute. */
function emitEvents({ subscriptions, charges, events }: FakeStripeState): void {
  const emit = (type: string, object: FakeObject): void => {
    events.push({ id: idOf('evt'), object: 'event', created: nowS(), type, data: { object } })
  }
  const wasEmitted = (type: string, test: (object: FakeObject) => boolean): boolean =>
    events.some((event) => event.type === type && test(event.data.object))
  for (const subscription of subscriptions) {
    const { current_period_end: endS = Infinity } = subscription
    if (subscription.status === 'active' && endS <= nowS()) renew(charges, subscription)
    const last = events.findLast(({ data }) => data.object.id === subscription.id)?.data.object
    const current = render(subscription) as unknown as FakeObject
    if (JSON.stringify(last) === JSON.stringify(current)) continue
    const type = last === undefined ? 'created' : subscription.status === 'canceled' ? 'deleted' : 'updated'
    emit(`customer.subscription.${type}`, current)
  }
  for (const candidate of charges) {
    const { id, amount_refunded: refunded, disputed } = candidate
    if (
      refunded > 0 &&
      !wasEmitted('charge.refunded', (last) => last.id === id && last['amount_refunded'] === refunded)
    )
      emit('charge.refunded', render(candidate) as unknown as FakeObject)
    if (disputed && !wasEmitted('charge.dispute.created', ({ charge }) => charge === id))
      emit('charge.dispute.created', { id: idOf('dp'), object: 'dispute', created: nowS(), charge: id })
  }
}

/** Starts and pays the next period, or ends a subscription that is set to cancel. */
function renew(charges: FakeCharge[], subscription: FakeSubscription): void {
  if (subscription.cancel_at_period_end) subscription.status = 'canceled'
  else {
    subscription.current_period_end = nowS() + monthS
    subscription.latest_invoice = invoiceOf(charges, subscription)
  }
}

function invoiceOf(
  charges: FakeCharge[],
  { id: subscription, items }: FakeSubscription,
): { id: string; charge: FakeCharge } {
  const invoice = { id: idOf('in'), subscription }
  const { price, quantity = 1 } = items.data[0] ?? {}
  const paid = { amount: (price?.unit_amount ?? 0) * quantity, currency: 'eur', amount_refunded: 0, disputed: false }
  const charge = { id: idOf('ch'), object: 'charge', created: nowS(), invoice, ...paid } as const
  charges.push(charge)
  return { id: invoice.id, charge }
}

function route(state: FakeStripeState, { method, path, params }: FakeRequest): FakeResponse {
  const [, kind = '', id, action] = /^\/v1\/([a-z]+(?:\/sessions)?)(?:\/(\w+))?(?:\/(expire))?$/.exec(path) ?? []
  const { customers, subscriptions, charges, checkouts, refunds, events } = state
  const kinds = { customers, subscriptions, charges, 'checkout/sessions': checkouts, refunds, events }
  const objects = kinds[kind as keyof typeof kinds] as unknown as ObjectList
  if (objects === undefined) return errorResponse(404, `Unrecognized request URL (${method}: ${path})`)
  if (id === undefined && method === 'GET') return list(objects, params)
  if (id === undefined && kind === 'subscriptions') return subscribe(state, params)
  if (id === undefined && kind === 'refunds') return refund(state, params)
  const target = objects.find((candidate) => candidate.id === id)
  if (target === undefined) return errorResponse(404, `No such ${kind}: '${id}'`)
  if (method === 'GET') return { body: target }
  if ('client_reference_id' in target || action === 'expire') {
    if (action !== 'expire' || target['status'] !== 'open')
      return errorResponse(400, 'Only Checkout Sessions with a status in ["open"] can be expired')
    return { body: Object.assign(target, { status: 'expired' }) }
  }
  if (kind !== 'subscriptions') return errorResponse(400, 'the fake cannot update this object')
  if (target['status'] === 'canceled' && method === 'DELETE') return errorResponse(404, `No such subscription: '${id}'`)
  if (method === 'DELETE') return { body: Object.assign(target, { status: 'canceled' }) }
  const { cancel_at_period_end: ends, ...others } = params
  if (target['status'] === 'canceled' || Object.keys(others).length > 0 || !/^(true|false)$/.test(ends ?? ''))
    return errorResponse(400, 'The fake accepts only cancel_at_period_end, for a subscription that has not ended')
  return { body: Object.assign(target, { cancel_at_period_end: ends === 'true' }) }
}

/** Lists objects, newest first. Without `status`, canceled subscriptions are omitted. */
function list(objects: readonly FakeObject[], params: FakeRequest['params']): FakeResponse {
  const { status, limit = '10', starting_after: last, 'created[gte]': since = '0', ...filters } = params
  const unknown = Object.keys(filters).find(
    (name) => !/^(customer|email|subscription|charge|(expand|types)\[\d*\])$/.test(name),
  )
  if (unknown !== undefined) return errorResponse(400, `Received unknown parameter: ${unknown}`)
  if (status !== undefined && !states.test(status)) return errorResponse(400, `Invalid status: ${status}`)
  const types = Object.entries(params).flatMap(([name, type]) => (name.startsWith('types[') ? [type] : []))
  const matching = objects
    .filter((object) => types.length === 0 || types.includes(String(object['type'])))
    .filter((object) =>
      status === undefined ? object['status'] !== 'canceled' : ['all', object['status']].includes(status),
    )
    .filter((object) => Object.entries(filters).every(([name, value]) => name.includes('[') || object[name] === value))
    .filter(({ created }) => created >= Number(since))
    .toReversed()
  const from = last === undefined ? 0 : matching.findIndex(({ id }) => id === last) + 1
  const data = matching.slice(from, from + Math.min(Number(limit), pageSize))
  return { body: { object: 'list', data, has_more: from + data.length < matching.length } }
}

const states =
  /^(all|active|past_due|unpaid|canceled|incomplete|incomplete_expired|trialing|paused|ended|open|complete|expired)$/

/**
 * Creates a subscription through the API, as a shop's backend would. This fails for a customer who has paid only
 * through a payment link, because such a payment stores no card on the customer.
 */
function subscribe(state: FakeStripeState, params: FakeRequest['params']): FakeResponse {
  const { customer: id, 'items[0][price]': price = '' } = params
  const customer = state.customers.find((candidate) => candidate.id === id)
  const cents = state.prices[price]
  if (customer === undefined) return errorResponse(400, `No such customer: '${id}'`)
  if (cents === undefined) return errorResponse(400, `No such price: '${price}'`)
  if (customer['invoice_settings'] === undefined)
    return errorResponse(400, 'This customer has no attached payment source or default payment method.')
  const subscription = createSubscription(state, customer.id, price, cents)
  for (const [name, value] of Object.entries(params)) {
    const [, label] = /^metadata\[(.+)\]$/.exec(name) ?? []
    if (label !== undefined) subscription.metadata[label] = value
  }
  return { body: subscription }
}

function refund({ charges, refunds }: FakeStripeState, params: FakeRequest['params']): FakeResponse {
  const charge = charges.find(({ id }) => id === params['charge'])
  if (charge === undefined) return errorResponse(404, `No such charge: '${params['charge']}'`)
  const refundable = charge.amount - charge.amount_refunded
  const amount = Number(params['amount'] ?? refundable)
  if (refundable === 0) return errorResponse(400, `Charge ${charge.id} has already been refunded.`)
  if (amount > refundable) return errorResponse(400, 'Refund amount is greater than unrefunded amount on charge')
  charge.amount_refunded += amount
  const created = { id: idOf('re'), created: nowS(), object: 'refund', amount, charge: charge.id, currency: 'eur' }
  refunds.push(created)
  return { body: created }
}

function errorResponse(status: number, message: string, type = 'invalid_request_error'): FakeResponse {
  return { status, body: { error: { type, message } } }
}
