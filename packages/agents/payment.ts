/**
 * Customer payments as a controller last observed them at the provider: `pays/<subscription>`. These records are
 * replicated to every node, so they identify a customer only by the provider's id.
 */
import { valueText } from '../../src/base/readable.ts'
import { parseLenient, mapOf, object, string, boolean, integer, type ValueOf } from '../../src/base/schema.ts'
import { fieldsIn, wantPrefix } from '../../src/tasks/drift/known.ts'
import { systemTaskPrefix } from '../../src/tasks/task.ts'

export const paysPrefix = 'pays/'
/**
 * `chat/<agent>` holds the SHA-256 of the secret in the agent's chat link, and the time of the customer's last message.
 */
export const chatPrefix = 'chat/'

/**
 * Name of the task that asks whether a customer who bought the same plan twice wants two agents. The id of the second
 * subscription is appended.
 */
export const duplicatePurchaseTaskName: string = `${systemTaskPrefix}twice`
/** The decisions on a duplicate payment that promise a refund. */
export const refundSecondPayment = 'pay back the second'
export const refundManually = 'no: I pay it back at Stripe'

const payment = object({
  customer: string,
  price: string,
  cents: integer,
  currency: string,
  status: string,
  since: integer,
  /** When the subscription ends. */
  'ends?': integer,
  /** Refunded or disputed charges, including those before the latest. */
  'charges?': mapOf(object({ centsBack: integer, disputed: boolean })),
  /** The agent that the subscription pays for, or used to. */
  'agent?': string,
  /** Why an email could not be delivered to the customer. */
  'unreached?': string,
  /**
   * A payment with this reference restores the agent. The reference is disclosed only in emails. It is stored so that
   * it outlives the key from which it is derived.
   */
  'back?': string,
})
export type Payment = ValueOf<typeof payment>

export function parsePayment(value: unknown): Payment | undefined {
  return parseLenient(payment, value)
}

export function moneyText({ cents, currency }: Pick<Payment, 'cents' | 'currency'>): string {
  return `${(cents / 100).toFixed(2)} ${currency.toUpperCase()}`.trim()
}

const endedStatuses: readonly string[] = ['canceled', 'incomplete_expired']
const payingStatuses: readonly string[] = ['active', 'trialing', 'past_due']

export function hasEnded({ status }: Pick<Payment, 'status'>): boolean {
  return endedStatuses.includes(status)
}

export function isSubscriptionPaying({ status }: Pick<Payment, 'status'>): boolean {
  return payingStatuses.includes(status)
}

/** An in-memory view of a space's entries. */
export interface AgentEntries {
  readonly read: (key: string) => unknown
  below(prefix: string): Iterable<string>
  /** Returns a counter that increases with each change under a prefix, such as `want/agent/`. */
  versionOf(folder: string): number
}

interface Subscription {
  readonly id: string
  readonly customer: string
  readonly metadata?: Readonly<Record<string, string>> | null
}

type OwnerLookup = (subscription: Subscription) => string | undefined
/** Cached, because a sweep over all payments needs the lookup once per payment. */
const ownerLookupCache = new WeakMap<AgentEntries, { readonly version: number; readonly owners: OwnerLookup }>()

/**
 * Returns a function that maps a subscription to the agent it pays for: the agent that it provisioned, or one whose
 * manifest names its customer. Where a customer has several of the latter, version 0.2 recorded the agent in the
 * subscription's metadata.
 */
export function subscriptionOwnerLookup(entries: AgentEntries): OwnerLookup {
  const prefix = `${wantPrefix}agent/`
  const version = entries.versionOf(prefix)
  const cached = ownerLookupCache.get(entries)
  if (cached?.version === version) return cached.owners
  const owners = new Map<unknown, string>()
  for (const agent of entries.below(prefix)) {
    const { billing, deleting } = fieldsIn(entries.read(prefix + agent))
    const { subscription, customer } = fieldsIn(billing)
    if (deleting !== undefined) continue
    owners.set(subscription ?? customer, agent)
    if (subscription === undefined) owners.set(`${valueText(customer)}/${agent}`, agent)
  }
  const ownerOf: OwnerLookup = ({ id, customer, metadata }) =>
    owners.get(id) ?? owners.get(`${customer}/${metadata?.['skein']}`) ?? owners.get(customer)
  ownerLookupCache.set(entries, { version, owners: ownerOf })
  return ownerOf
}
