/**
 * The adapter interface between a reconciler and an external provider. packages/agents/adapters contains ready-made
 * adapters.
 */
import type { Fields } from '@skein/core/base'
import type { Attempt } from '../attempt.ts'
import type { ObservedResource } from './resource-types.ts'

/** An adapter for anything external that has resources of one kind: a provider, a table, the processes of a host. */
export interface ResourceAdapter {
  /**
   * Yields every resource. Finishing without an error asserts that the listing is complete. If `options.only` is set,
   * the adapter need only yield the resources that belong to that desired-state id.
   */
  list(options: ListOptions): AsyncIterable<ObservedResource>
  /**
   * Creates the resource, tagged with the desired-state id. Repeated calls with the same idempotency key should create
   * one resource. `fields` includes the fields meant for the reconciler's other adapters, so an adapter should ignore
   * any field that it does not know.
   */
  create?(desiredId: string, fields: Fields, attempt: RepairAttempt): Promise<ObservedResource>
  /** Writes `fields`, which are only those that differ. Each replaces the whole field, and null clears it. */
  update?(resource: ObservedResource, fields: Fields, attempt: RepairAttempt): Promise<unknown>
  /** Removes the resource. It should succeed if the resource is already gone. */
  remove?(resource: ObservedResource, attempt: RepairAttempt): Promise<unknown>
  /** Restarts a resource that is stuck. */
  restart?(resource: ObservedResource, attempt: RepairAttempt): Promise<unknown>
  /** Stops the resource, preserves its data, and marks it so that `list` reports `isQuarantined`. */
  quarantine?(resource: ObservedResource, attempt: RepairAttempt): Promise<unknown>
  /** Returns the last lines of the resource's output. */
  logs?(
    resource: Pick<ObservedResource, 'id'>,
    options: { readonly lines: number; readonly signal: AbortSignal },
  ): Promise<string>
  /**
   * Maximum delay until a created resource appears in `list`: a minute by default. If it is missing for longer, it is
   * created again.
   */
  readonly visibilityDelayMs?: number
  /**
   * A field that identifies resources, such as an email address. It lets the reconciler recognize a resource that
   * exists at the provider but is not tagged with a desired-state id. If such a resource has the same value in this
   * field as a desired resource, an operator is asked whether to adopt it. All other untagged resources are ignored.
   */
  readonly match?: string
}

export interface ListOptions {
  /** Aborts when the listing has timed out. Anything that is yielded later is ignored. */
  readonly signal: AbortSignal
  /** `id` is the provider's id for the resource, if it has been recorded. */
  readonly only?: { readonly desiredId: string; readonly id?: string }
}

/** The members of the repair's `Attempt` that an adapter receives. */
export type RepairAttempt = Pick<Attempt<unknown, unknown, never>, 'idempotencyKey' | 'signal' | 'fence'>
