/** External resources as a reconciler observes and records them. */
import type { Fields, Value } from '@skein/core/base'
import { encodeValue } from '@skein/core/codecs'
import { equalBytes } from '@skein/core/primitives'
import type { Difference, RepairAction } from '@skein/core/tasks'

/** A resource as observed at its provider. */
export interface ObservedResource {
  /** The external id. */
  readonly id: string
  /** The id of the desired resource that this resource belongs to, as read from its ownership tag. */
  readonly desiredId?: string
  /** The current values. A desired field that is absent here is not compared, so list an empty field too. */
  readonly fields: Fields
  /** The resource's page in the provider's web interface. */
  readonly link?: string
  /** Set for resources that are expected to make progress. Without it, a resource is never considered stuck. */
  readonly activity?: Activity
  /** Creation time (wall clock), if the provider reports it. */
  readonly createdMs?: number
  /** The resource was stopped, and is retained until an operator has reviewed it. */
  readonly isQuarantined?: boolean
  /**
   * A sentence that describes what updating or removing the resource would destroy. It is shown to the operator who
   * must decide.
   */
  readonly loss?: string
}

/** The signs of life of a resource. Times are wall-clock milliseconds. */
export interface Activity {
  /** Time of the last heartbeat, or 0 if the resource has been unresponsive for an unknown time. */
  readonly lastHeartbeatMs?: number
  /** Time of the last progress. */
  readonly lastProgressMs?: number
  /** Whether work is in progress. */
  readonly isBusy?: boolean
  /** The repair to apply if the resource is stuck. Defaults to `restart`. */
  readonly ifStuck?: 'restart' | 'remove'
}

/** The result of observing one adapter. */
export interface Observation {
  readonly resources: readonly ObservedResource[]
  /** False if the query failed, entirely or in part. */
  readonly isComplete: boolean
}

/** The recorded state of a resource. */
export interface RecordedState {
  /** The resource's external id at each provider. */
  readonly externalIds: Readonly<Record<string, string>>
  /** The fields that follow the desired state, and that it has had at any observation. */
  readonly desiredFields?: readonly string[]
  /** The field values on which the desired state and all providers last agreed. */
  readonly baseline: Fields
  readonly drift: readonly Difference[]
  /** The latest observation of each adapter. */
  readonly observed: Readonly<Record<string, readonly ObservedResource[]>>
}

export const emptyRecordedState: RecordedState = { externalIds: {}, baseline: {}, drift: [], observed: {} }

export interface DriftRules {
  /**
   * Returns the name of the adapter that is authoritative for a field, or for the resource's existence if `field` is
   * `exists`. The name `want` denotes the desired state.
   */
  readonly authority: (field: string) => string
  /** A difference younger than this is classified as `lag`, meaning that it may still resolve by itself. */
  readonly graceMs: number
  /** Maximum delay until a new resource is visible at its provider. At least `graceMs`. */
  readonly visibleAfterMs: (adapter: string) => number
  /** A busy resource is stuck after this long without a heartbeat or progress. */
  readonly stuckMs: number
  /** Minimum age at which a resource that was never recorded may be removed. */
  readonly minAgeMs: number
}

/** The name that stands for the desired state wherever an adapter is named. */
export const desiredSource = 'want'

/** Reports whether no adapter is the authority for the field. */
export function followsRecord(field: string, { authority }: Pick<DriftRules, 'authority'>): boolean {
  return authority(field) === desiredSource
}

export function isDestructive(action: RepairAction | undefined): boolean {
  return action === 'remove' || action === 'restart'
}

type DifferenceIdentity = Pick<Difference, 'class' | 'adapter' | 'to' | 'plannedAction' | 'externalId'>

/**
 * Reports whether an earlier observation found the same difference. If the planned repair is destructive, both
 * differences must also have the same external id, so that a replacement resource is not mistaken for the original.
 */
export function isSameDifference(now: DifferenceIdentity, before: DifferenceIdentity): boolean {
  if (now.class !== before.class || now.adapter !== before.adapter || !isEqual(now.to, before.to)) return false
  return now.externalId === before.externalId || !isDestructive(now.plannedAction)
}

export function isEqual(a: Value | undefined, b: Value | undefined): boolean {
  if (a === b) return true
  return isPresent(a) && isPresent(b) && equalBytes(encodeValue(a), encodeValue(b))
}

/** Reports whether an observed value is the desired one. A desired null is also met by false and by an empty value. */
export function isAsDesired(observed: Value | undefined, desired: Value | undefined): boolean {
  return isEqual(observed, desired) || (desired === null && emptyValues.some((empty) => isEqual(observed, empty)))
}

const emptyValues: readonly Value[] = [false, '', [], {}]

/**
 * Reports whether a field has a value. Functions do not count, because a missing field named `constructor` reads as the
 * inherited function.
 */
function isPresent(value: Value | undefined): value is Value {
  return value !== undefined && typeof value !== 'function'
}
