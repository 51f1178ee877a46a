/** Resource adapters for Stripe subscriptions and checkout sessions. See docs/agents/adapters.md. */
import type { Fields, Value } from '@skein/core/base'
import { checkOptions } from '@skein/core/primitives'
import type { ResourceAdapter } from '@skein/worker'
import type { ObservedResource } from '@skein/worker/drift'
import { callJson, type HttpRequest } from './provider-http.ts'

export interface StripeOptions {
  /** A secret or restricted key. */
  readonly key: string
  /** The metadata key that holds the desired-state id: `skein` by default. */
  readonly tag?: string
  /** `https://api.stripe.com` by default. */
  readonly url?: string
}

export interface SubscriptionOptions extends StripeOptions {
  /** The price of each plan. If set, subscriptions have the field `plan`. It is read at every observation. */
  readonly prices?: Readonly<Record<string, string>>
}

export interface StripeObject {
  readonly id: string
  readonly created: number
  readonly status: string
  readonly metadata: Readonly<Record<string, string>> | null
}

export interface Subscription extends StripeObject {
  readonly customer: string
  readonly trial_end?: number | null
  readonly cancel_at_period_end: boolean
  readonly current_period_end?: number
  /** Available only if the request expands it. */
  readonly latest_invoice?: { readonly charge?: Charge | null } | null
  readonly items: { readonly data: readonly Item[] }
}

export interface Charge {
  readonly id: string
  readonly amount: number
  readonly currency: string
  readonly amount_refunded: number
  readonly disputed: boolean
  /** Available only if the request expands it. */
  readonly invoice?: { readonly subscription?: string | null } | null
}

export interface StripeEvent extends StripeObject {
  /** The object at the time of the event: a subscription, a charge, or a dispute with the id of its charge. */
  readonly data: { readonly object: { readonly object: string; readonly id: string; readonly charge?: string } }
}

interface Item {
  readonly id: string
  readonly price: { readonly id: string; readonly unit_amount?: number | null; readonly currency?: string }
  readonly quantity?: number
}

interface CheckoutSession extends StripeObject {
  readonly customer: string | null
  readonly mode: string
  readonly amount_total: number | null
  readonly currency: string | null
}

/** The largest page size that Stripe allows. */
const pageSize = '100'
/**
 * Maximum delay until a created object is listed. It is short, because Stripe has no read-after-write delay, and
 * deduplicates a repeated call by its idempotency key.
 */
const visibilityDelayMs = 2_000
/**
 * The Stripe API version that this adapter was written for. If a request named no version, Stripe would use the
 * account's default version, whose fields may differ.
 */
const apiVersion = '2025-02-24.acacia'

export class Stripe {
  readonly tag: string
  readonly #key: string
  readonly #url: string

  constructor(options: StripeOptions) {
    const { key, tag = 'skein', url = 'https://api.stripe.com' } = checkOptions(options, ['key', 'tag', 'url'])
    this.tag = tag
    this.#key = key
    this.#url = url
  }

  call<T>(path: string, { headers, ...rest }: Omit<HttpRequest, 'url'>): Promise<T> {
    const own = { authorization: `Bearer ${this.#key}`, 'stripe-version': apiVersion }
    const url = new URL(path, this.#url)
    return callJson('Stripe', { url, headers: { ...headers, ...own }, ...rest }) as Promise<T>
  }

  /**
   * Updates an existing object. No idempotency key is sent: the call is idempotent anyway, and with a key Stripe would
   * answer a retry by replaying the earlier error.
   */
  change(path: string, form: Readonly<Record<string, string>>, signal: AbortSignal): Promise<unknown> {
    return this.call(path, { method: 'POST', form, signal, isIdempotent: true })
  }

  find<T>(path: string, signal: AbortSignal): Promise<T | undefined> {
    return this.call(path, { signal, mayBeAbsent: true })
  }

  /** Yields the objects of all pages, newest first. */
  async *list<T extends StripeObject>(
    path: string,
    query: Record<string, string>,
    signal: AbortSignal,
  ): AsyncGenerator<T> {
    for (let last: string | undefined; ;) {
      const page = new URLSearchParams({
        ...query,
        limit: pageSize,
        ...(last !== undefined && { starting_after: last }),
      })
      const { data, has_more: hasMore } = await this.call<{ data: readonly T[]; has_more: boolean }>(
        `${path}?${page.toString()}`,
        { signal },
      )
      yield* data
      if (!hasMore) return
      last = data.at(-1)?.id
      if (last === undefined) throw new Error('Stripe: received an empty page with has_more set')
    }
  }

  found(object: StripeObject, fields: Readonly<Record<string, Value | undefined | null>>): ObservedResource {
    const desiredId = object.metadata?.[this.tag]
    const definedFields = Object.entries(fields).filter(([, value]) => value !== undefined && value !== null)
    const fieldsOf = Object.fromEntries(definedFields) as Fields
    return {
      id: object.id,
      ...(desiredId !== undefined && { desiredId }),
      fields: fieldsOf,
      createdMs: 1_000 * object.created,
    }
  }
}

const endedStatuses: readonly string[] = ['canceled', 'incomplete_expired']

export const subscriptionPath = '/v1/subscriptions'

/**
 * Creates a read-only adapter for subscriptions, which belong to the customer. The fields are `status`, `customer`,
 * `price`, `plan`, `quantity`, `cancelAtPeriodEnd` and `trialEnd`. If all subscriptions of a desired-state id have
 * ended, the newest of them is still listed, so that "ended" is never mistaken for "never created".
 */
export function stripeSubscriptions({ prices, ...options }: SubscriptionOptions): ResourceAdapter {
  const stripe = new Stripe(options)
  const planOf = (price: string | undefined): string | undefined =>
    Object.entries(prices ?? {}).find(([, planPrice]) => planPrice === price)?.[0]

  const toResource = (subscription: Subscription): ObservedResource => {
    const [item, ...others] = subscription.items.data
    return stripe.found(subscription, {
      status: subscription.status,
      customer: subscription.customer,
      cancelAtPeriodEnd: subscription.cancel_at_period_end,
      trialEnd: subscription.trial_end && new Date(1_000 * subscription.trial_end).toISOString(),
      // Report the price, quantity and plan only if the subscription has a single item. With several items, they would
      // be ambiguous.
      ...(others.length === 0 && { price: item?.price.id, quantity: item?.quantity, plan: planOf(item?.price.id) }),
    })
  }
  return {
    visibilityDelayMs,

    async *list({ signal, only }) {
      const id = only?.id
      const recorded = id && (await stripe.find<Subscription>(`${subscriptionPath}/${id}`, signal))
      // If a subscription id is already recorded for this resource, list only the subscriptions of that subscription's
      // customer. That is enough to detect a duplicate subscription by the same customer.
      const query = { status: 'all', ...(recorded && { customer: recorded.customer }) }
      const endedByOwner = new Map<string, ObservedResource>()
      const owners = new Set<string>()
      let isMissing = recorded !== undefined
      for await (const subscription of stripe.list<Subscription>(subscriptionPath, query, signal)) {
        const resource = toResource(subscription)
        if (subscription.id === id) isMissing = false
        if (endedStatuses.includes(subscription.status)) {
          // Remember the newest ended subscription of each desired-state id. Stripe lists the newest first, so that is
          // the first one seen.
          if (resource.desiredId !== undefined && !endedByOwner.has(resource.desiredId))
            endedByOwner.set(resource.desiredId, resource)
          continue
        }
        owners.add(resource.desiredId ?? '')
        yield resource
      }
      // Stripe's listing may not include a new subscription yet, so fall back on the subscription that was fetched by
      // id.
      if (recorded && isMissing) yield toResource(recorded)
      else for (const [owner, resource] of endedByOwner) if (!owners.has(owner)) yield resource
    },
  }
}

/**
 * Creates an adapter for open checkout sessions, with the fields `customer`, `mode`, `amount` and `currency`. Several
 * sessions for one desired-state id are reported as `duplicate`, and one that stays unpaid as `stuck`. There is no way
 * to tell whether a customer is about to pay, so only old sessions are expired: see `minAgeMs`.
 */
export function stripeCheckouts(options: StripeOptions): ResourceAdapter {
  const stripe = new Stripe(options)
  const path = '/v1/checkout/sessions'
  return {
    visibilityDelayMs,

    async *list({ signal }) {
      for await (const session of stripe.list<CheckoutSession>(path, { status: 'open' }, signal)) {
        const { customer, mode, amount_total: amount, currency } = session
        const activity = { lastProgressMs: 1_000 * session.created, ifStuck: 'remove' } as const
        yield { ...stripe.found(session, { customer, mode, amount, currency }), activity }
      }
    },

    /** Expires the session, so that it can no longer be paid. */
    async remove({ id }, { signal }) {
      try {
        await stripe.change(`${path}/${id}/expire`, {}, signal)
      } catch (error) {
        // Stripe rejects the call if the session has already been paid or has expired. Ignore the error unless the
        // session is still open.
        const current = await stripe.find<CheckoutSession>(`${path}/${id}`, signal)
        if (current?.status === 'open') throw error
      }
    },
  }
}
