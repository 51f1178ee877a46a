/** The keys of the system entries in which a space records its conflicts, and the ids of their types. */
import { systemPrefix } from '../base/reserved-keys.ts'
import type { TypeId } from '../crdt/cell-model-and-merge.ts'

export const rulesKey: string = `${systemPrefix}rules`
export const casePrefix: string = `${systemPrefix}case/`
export const rescuedPrefix: string = `${systemPrefix}rescued/`
const queuePrefix = `${systemPrefix}queue/`
const decisionHistoryPrefix = `${systemPrefix}thread/`

export function caseKey(id: string): string {
  return casePrefix + id
}

/** Returns the id of the case that is stored under this key, or undefined if the key is not that of a case. */
export function caseIdOf(key: string): string | undefined {
  return key.startsWith(casePrefix) ? key.slice(casePrefix.length) : undefined
}

/** Returns the key of the entry that records how operators and agents triage a case. */
export function queueKey(id: string): string {
  return queuePrefix + id
}

/**
 * Returns the id of the case whose triage record (queue entry) is stored under this key, or undefined for any other
 * key.
 */
export function queueIdOf(key: string): string | undefined {
  return key.startsWith(queuePrefix) ? key.slice(queuePrefix.length) : undefined
}

export function decisionHistoryKey(id: string): string {
  return decisionHistoryPrefix + id
}

/**
 * The agent name under which Skein makes two kinds of automatic write. It closes a case whose conflict has ended. It
 * also removes a value that a decision wrote, if a later write takes precedence over the decision.
 */
export const evidenceAgent = 'policy:evidence'
/**
 * The agent that restores a value when two concurrent decisions picked different sides, so that each removed the value
 * that the other had picked.
 */
export const restoreAgent = 'policy:restore'
/**
 * The reason on a delta that restores a value after two decisions on one case picked different sides. That case has
 * already reopened, so the rules ignore deltas with this reason.
 */
export const reopenedReason = 'two decisions picked different sides'

/**
 * The ids of the system types. They are not in the registry of types, and a version that does not know one keeps its
 * cells unchanged.
 */
export const systemTypes: {
  readonly rules: TypeId
  readonly case: TypeId
  readonly queue: TypeId
  readonly rescued: TypeId
} = {
  rules: 200,
  case: 201,
  queue: 202,
  rescued: 209,
}
