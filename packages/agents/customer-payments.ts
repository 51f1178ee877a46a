/**
 * Customer payments as a controller last observed them at the provider: `.skein/pays/<subscription>`. These records are
 * replicated to every node, so they identify a customer only by the provider's id.
 */
import { asFields, isObject, valueText } from '@skein/core/base'
import { reservedPrefix, systemTaskPrefix } from '@skein/core/primitives'
import { boolean, integer, mapOf, object, parseLenient, string, type ValueOf } from '@skein/core/schema'
import { desiredStatePrefix } from '@skein/core/tasks'

export const paymentsPrefix: string = `${reservedPrefix}pays/`

/**
 * Name of the task that asks whether a customer who bought the same plan twice wants two agents. The id of the second
 * subscription is appended.
 */
export const duplicatePurchaseTaskName: string = `${systemTaskPrefix}twice`
/** The decisions on a duplicate payment that promise a refund. They are stored in task records: do not reword them. */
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
  keysUnder(prefix: string): Iterable<string>
  /** Returns a counter that increases with each change under a prefix, such as `want/agent/`. */
  versionOf(folder: string): number
}

interface Subscription {
  readonly id: string
  readonly customer: string
  readonly metadata?: Readonly<Record<string, string>> | null
}

/** The controller's setting that makes deletions wait for an operator's approval. */
export interface DeletionSettings {
  readonly escalate?: readonly string[]
}

/** Reports whether the agent's deletion still needs an operator's approval. Until then, it changes nothing. */
export function needsDeletionApproval(
  { deleting }: { readonly deleting?: { readonly isAgreed?: unknown } },
  { escalate = [] }: DeletionSettings,
): boolean {
  return deleting !== undefined && deleting.isAgreed !== true && escalate.includes('delete')
}

type OwnerLookup = (subscription: Subscription) => string | undefined
/**
 * Caches the result of `subscriptionOwnerLookup`, because a scan of all payments calls that function once per payment.
 */
const ownerLookupCache = new WeakMap<AgentEntries, { readonly version: number; readonly owners: OwnerLookup }>()

/**
 * Returns a function that finds the agent that a subscription pays for. It tries, in order:
 *
 * 1. The agent that was provisioned for the subscription.
 * 2. The agent named in the subscription's metadata, if its manifest names the subscription's customer.
 * 3. Any agent whose manifest names the subscription's customer.
 */
export function subscriptionOwnerLookup(entries: AgentEntries, settings: DeletionSettings): OwnerLookup {
  const prefix = `${desiredStatePrefix}agent/`
  const version = entries.versionOf(prefix)
  const cached = ownerLookupCache.get(entries)
  if (cached?.version === version) return cached.owners
  const owners = new Map<unknown, string>()
  for (const agent of entries.keysUnder(prefix)) {
    const { billing, deleting } = asFields(entries.read(prefix + agent))
    const { subscription, customer } = asFields(billing)
    // A deletion that an operator has refused leaves null.
    if (isObject(deleting) && !needsDeletionApproval({ deleting }, settings)) continue
    owners.set(subscription ?? customer, agent)
    if (subscription === undefined) owners.set(`${valueText(customer)}/${agent}`, agent)
  }
  const ownerOf: OwnerLookup = ({ id, customer, metadata }) =>
    owners.get(id) ?? owners.get(`${customer}/${metadata?.['skein']}`) ?? owners.get(customer)
  ownerLookupCache.set(entries, { version, owners: ownerOf })
  return ownerOf
}
