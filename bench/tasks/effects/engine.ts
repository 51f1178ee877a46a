/** The interface that the effects benchmark requires of an engine. */
import type { Payments } from './payments.ts'

/**
 * How the provider treats the refunds of an order, and how the application uses it.
 * - `blind`: the provider ignores idempotency keys, and the application simply calls it.
 * - `keys`: the provider honours them, and the application sends the same key in every attempt.
 * - `asked`: the provider ignores them, and the application checks for an earlier refund before it calls.
 */
export const accounts = ['blind', 'keys', 'asked'] as const
export type Account = (typeof accounts)[number]

export interface Order {
  readonly id: string
  readonly account: Account
}

/** An engine's record of the refund of one order. */
export interface OrderRecord {
  readonly id: string
  /** The engine will take no further action on its own. */
  readonly isOver: boolean
  readonly receipt?: string | undefined
  /** The engine reports that the outcome of the refund is unknown, or that it was made twice. */
  readonly escalated?: 'unknown' | 'twice'
}

export interface WorkerConfig {
  /** The URL of the engine's server, or the data directory of an engine that needs none. */
  readonly store: string
  /** The number of concurrent refunds. */
  readonly concurrency: number
  readonly payments: Payments
}

/** Makes refunds until its process is killed. A later worker on the same store continues its work. */
export interface Worker {
  /** Resolves when the orders are durable. Their refunds are made later. */
  submit(orders: readonly Order[]): Promise<unknown>
  /** Submits one order, and resolves when its refund is made and recorded. */
  run(order: Order): Promise<unknown>
  /** Returns all orders that the engine has a record of. */
  records(): Promise<readonly OrderRecord[]>
  /** Returns the number of arbiter requests so far, if there is an arbiter. */
  requests?(): number
}

export type OpenWorker = (place: WorkerConfig) => Promise<Worker>
