/**
 * The adapter interface between a reconciler and an external provider. packages/world/systems contains ready-made
 * adapters.
 */
import type { Fields } from '../../src/base/value.ts'
import type { Found } from '../../src/tasks/drift/difference.ts'
import type { Attempt } from './attempt.ts'

/** An adapter for anything external that has resources of one kind: a provider, a table, the processes of a host. */
export interface System {
  /**
   * Yields every resource. Finishing without an error asserts that the listing is complete. With `only`, the resources
   * of that desired-state id suffice.
   */
  list(options: ListOptions): AsyncIterable<Found>
  /**
   * Creates the resource, tagged with the desired-state id. Repeated calls with the same idempotency key should create
   * one resource. `fields` has the fields of all adapters; ignore those that are unknown.
   */
  create?(of: string, fields: Fields, attempt: RepairAttempt): Promise<Found>
  update?(found: Found, fields: Fields, attempt: RepairAttempt): Promise<unknown>
  remove?(found: Found, attempt: RepairAttempt): Promise<unknown>
  restart?(found: Found, attempt: RepairAttempt): Promise<unknown>
  /** Stops the resource, preserves its data, and marks it so that `list` reports `isQuarantined`. */
  quarantine?(found: Found, attempt: RepairAttempt): Promise<unknown>
  /** Returns the last lines of the resource's output. */
  logs?(found: Pick<Found, 'id'>, options: { readonly lines: number; readonly signal: AbortSignal }): Promise<string>
  /**
   * Maximum delay until a created resource appears in `list`: a minute by default. If it is missing for longer, it is
   * created again.
   */
  readonly findAfterMs?: number
  /**
   * A field that identifies resources, such as an email address. An untagged resource is then adopted by the desired
   * resource with the same value, if an operator approves. All other untagged resources are ignored.
   */
  readonly match?: string
}

export interface ListOptions {
  readonly signal: AbortSignal
  /** `id` is the provider's id for the resource, if it has been recorded. */
  readonly only?: { readonly of: string; readonly id?: string }
}

export type RepairAttempt = Pick<Attempt<unknown, unknown, never>, 'idempotencyKey' | 'signal' | 'fence'>
