/** How an external resource differs from its desired state. */
import { anyFields, listOf, number, object, oneOf, string, boolean, integer, type ValueOf } from '../../base/schema.ts'

export const driftClasses = [
  /** Desired, but does not exist. */
  'missing',
  /** Exists and is tagged as ours, but is not desired. */
  'extra',
  /** Exists and is desired, but its external id is not recorded. */
  'unlinked',
  'different',
  /** The provider has several resources for one desired resource. */
  'duplicate',
  /** Makes no progress. */
  'stuck',
  /** Has no ownership tag. */
  'unowned',
  /** Its tag contradicts the recorded id, or the provider could not be queried. */
  'unclear',
  /** Stopped, and retained until an operator has reviewed it. */
  'quarantined',
] as const
export type DriftClass = (typeof driftClasses)[number]

/**
 * How a difference is assessed. `lag` may still resolve by itself, and `danger` means that an automatic repair could do
 * harm.
 */
export const triages = ['lag', 'drift', 'danger', 'unowned'] as const
export type Triage = (typeof triages)[number]

export const repairActions = ['create', 'update', 'remove', 'restart', 'quarantine', 'link', 'import'] as const
export type RepairAction = (typeof repairActions)[number]

export const difference = object({
  class: oneOf(driftClasses),
  adapter: { ...string, description: 'The adapter whose resource differs, or `want` for the desired-state record.' },
  triage: oneOf(triages, '`lag` may still resolve by itself; acting on `danger` or `unowned` could do harm.'),
  confidence: {
    ...number,
    description:
      '1 if the authority was just read, 0.6 for a resource that may only be busy, 0.3 for old or contradictory evidence.',
  },
  reason: string,
  since: { ...integer, minimum: 0, description: 'When the difference was first observed.' },
  'plannedAction?': oneOf(repairActions, 'The action that would repair it. If absent, an operator must decide.'),
  'to?': { ...anyFields, description: 'The fields that the repair would write.' },
  'from?': { ...anyFields, description: 'The current values of those fields.' },
  'externalId?': { ...string, description: "The provider's id for the resource." },
  'isOutOfBand?': { ...boolean, description: 'The resource was changed at the provider, not through Skein.' },
  'wanted?': {
    ...listOf(string),
    description:
      'The fields, or `exists`, that differ because their desired value has changed. Their repair starts at once, also while the triage is `lag`.',
  },
  'skipReason?': { ...string, description: 'Why it is not repaired automatically.' },
  'notBefore?': { ...integer, description: 'The resource is too recent to be removed before this time.' },
  'options?': { ...listOf(string), description: 'The decisions available in addition to those of its class.' },
  'escalation?': { ...string, description: 'The id of the task that escalates it to an operator.' },
  'decision?': { ...string, description: 'The decision that was made on the escalation.' },
})
export interface Difference extends ValueOf<typeof difference> {}

/** A difference, with the id of its resource. */
export interface Drift extends Difference {
  readonly id: string
}
