/** Types for external resources and their drift from the desired state. */
import { equalBytes } from '../../base/bytes.ts'
import { encodeValue } from '../../base/msgpack.ts'
import type { Value, Fields } from '../../base/value.ts'
import { anyFields, listOf, number, object, oneOf, string, boolean, integer, type ValueOf } from '../../base/schema.ts'

/** A resource as observed in an external system. */
export interface Found {
  /** The external id. */
  readonly id: string
  /** The id of the desired resource that its tag refers to. */
  readonly of?: string
  readonly fields: Fields
  /** The resource's page in the provider's web interface. */
  readonly link?: string
  /** Set for resources that are expected to make progress. Without it, a resource is never considered stuck. */
  readonly activity?: Activity
  /** Creation time (wall clock), if the system reports it. */
  readonly bornMs?: number
  /** The resource was stopped, and is retained until an operator has reviewed it. */
  readonly isQuarantined?: boolean
  /**
   * A sentence that describes what updating or removing the resource would destroy. It is shown to the operator who
   * must decide.
   */
  readonly loss?: string
}

export interface Activity {
  /** Time of the last heartbeat, or 0 if the resource has been unresponsive for an unknown time. */
  readonly seenMs?: number
  /** Time of the last progress. */
  readonly movedMs?: number
  /** Whether work is in progress. */
  readonly isBusy?: boolean
  /** The repair to apply if the resource is stuck. Defaults to `restart`. */
  readonly ifStuck?: 'restart' | 'remove'
}

export const driftClasses = [
  /** Desired, but does not exist. */
  'missing',
  /** Exists and is tagged as ours, but is not desired. */
  'extra',
  /** Exists and is desired, but its external id is not recorded. */
  'unlinked',
  'different',
  /** The system has several resources for one desired resource. */
  'duplicate',
  /** Makes no progress. */
  'stuck',
  /** Has no ownership tag. */
  'unowned',
  /** The systems contradict each other, or could not be queried. */
  'unclear',
  /** Stopped, and retained until an operator has reviewed it. */
  'quarantined',
] as const
export type DriftClass = (typeof driftClasses)[number]

/** `lag` may still resolve itself. `danger` means that an automatic repair could do harm. */
export const triages = ['lag', 'drift', 'danger', 'unowned'] as const
export type Triage = (typeof triages)[number]

export const repairActions = ['create', 'update', 'remove', 'restart', 'quarantine', 'link', 'import'] as const
export type Verb = (typeof repairActions)[number]

export const difference = object({
  class: oneOf(driftClasses),
  system: { ...string, description: 'Where something is not as it should be; `want` for the record.' },
  triage: oneOf(triages, '`lag` may still go away by itself; acting on `danger` or `unowned` could do harm.'),
  confidence: {
    ...number,
    description: '1 if the authority was just read, 0.6 for another source, 0.3 for old or contradictory evidence.',
  },
  why: string,
  since: { ...integer, minimum: 0, description: 'When it was first seen.' },
  'would?': oneOf(repairActions, 'What would mend it. Without this, somebody has to decide.'),
  'to?': { ...anyFields, description: 'The fields that would be written.' },
  'from?': { ...anyFields, description: 'The same fields as they are now.' },
  'thing?': { ...string, description: 'The name that the system gave the thing.' },
  'isOutside?': { ...boolean, description: 'Somebody has changed it in the system, and not through Skein.' },
  'leftAlone?': { ...string, description: 'Why it is not mended by itself.' },
  'notBefore?': { ...integer, description: 'The thing is so young that it is not removed before this time.' },
  'answers?': { ...listOf(string), description: 'Answers that make sense here, beside those for its class.' },
  'question?': { ...string, description: 'The task that asks a person about it.' },
  'answer?': string,
})
export interface Difference extends ValueOf<typeof difference> {}

/** The result of observing one system. */
export interface Observation {
  readonly found: readonly Found[]
  /** False if the query failed, entirely or in part. */
  readonly isComplete: boolean
}

/** The recorded state of a resource. */
export interface RecordedState {
  /** The resource's external id in each system. */
  readonly links: Readonly<Record<string, string>>
  /** The baseline: the values on which all sides last agreed. */
  readonly agreed: Fields
  readonly drift: readonly Difference[]
  /** The latest observation of each system. */
  readonly looks: Readonly<Record<string, readonly Found[]>>
}

export const emptyRecordedState: RecordedState = { links: {}, agreed: {}, drift: [], looks: {} }

export interface DriftRules {
  /** Returns the authoritative system for a field or for `exists`. `want` denotes the desired state. */
  readonly authority: (field: string) => string | undefined
  /** A difference younger than this is classified as lag. */
  readonly graceMs: number
  /** Maximum delay until a new resource is visible in the system. At least `graceMs`. */
  readonly showsAfterMs: (system: string) => number
  /** A busy resource is stuck after this long without a heartbeat or progress. */
  readonly stuckMs: number
  /** Minimum age at which a resource that was never recorded may be removed. */
  readonly leastAgeMs: number
}

/** The name that stands for the desired state wherever a system is named. */
export const desiredSource = 'want'

export function isDestructive(action: Verb | undefined): boolean {
  return action === 'remove' || action === 'restart'
}

type DifferenceIdentity = Pick<Difference, 'class' | 'system' | 'to' | 'would' | 'thing'>

/**
 * Reports whether an earlier observation found the same difference. A destructive action must also target the same
 * resource, not a replacement.
 */
export function isSameDifference(now: DifferenceIdentity, before: DifferenceIdentity): boolean {
  if (now.class !== before.class || now.system !== before.system || !isEqual(now.to, before.to)) return false
  return now.thing === before.thing || !isDestructive(now.would)
}

export function isEqual(a: Value | undefined, b: Value | undefined): boolean {
  if (a === b) return true
  return isPresent(a) && isPresent(b) && equalBytes(encodeValue(a), encodeValue(b))
}

/** Excludes functions, because a missing field called `constructor` reads as one. */
function isPresent(value: Value | undefined): value is Value {
  return value !== undefined && typeof value !== 'function'
}
