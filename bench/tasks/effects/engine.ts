/** What the bench of effects asks of an engine. */
import type { Payments } from './payments.ts'

/**
 * How the provider treats the refunds of an order, and how the program uses it.
 * - `blind`: the provider ignores idempotency keys, and the program calls it.
 * - `keys`: the provider honours them, and the program sends the same key in every attempt.
 * - `asked`: the provider ignores them, and the program looks for an earlier refund before it calls.
 */
export const accounts = ['blind', 'keys', 'asked'] as const
export type Account = (typeof accounts)[number]

export interface Order {
  readonly id: string
  readonly account: Account
}

/** What an engine shows of the refund of one order. */
export interface Shown {
  readonly id: string
  /** The engine will do nothing more by itself. */
  readonly isOver: boolean
  readonly receipt?: string | undefined
  /** The engine says that nobody knows whether the refund was made, or that it was made twice. */
  readonly raised?: 'unknown' | 'twice'
}

export interface Place {
  /** The URL of the server that the engine stands on, or the folder of one that needs no server. */
  readonly store: string
  /** How many refunds are made at the same time. */
  readonly atOnce: number
  readonly payments: Payments
}

/** Makes refunds until its process is killed. A later worker in the same place continues its work. */
export interface Worker {
  /** Resolves when the orders are on the disk. Their refunds are made later. */
  submit(orders: readonly Order[]): Promise<unknown>
  /** Submits one order, and resolves when its refund is made and recorded. */
  run(order: Order): Promise<unknown>
  /** All orders that the engine remembers. */
  shown(): Promise<readonly Shown[]>
  /** To the arbiter, where there is one. */
  requests?(): number
}

export type OpenWorker = (place: Place) => Promise<Worker>
