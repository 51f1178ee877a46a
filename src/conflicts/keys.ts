/** The keys of the system entries in which a space records its conflicts, and the ids of their types. */
import type { TypeId } from '../crdt/merge-cell.ts'

export const rulesKey = '\u0000rules'
export const casePrefix = '\u0000case/'
export const rescuedPrefix = '\u0000rescued/'
const queuePrefix = '\u0000queue/'
const threadPrefix = '\u0000thread/'

export function caseKey(id: string): string {
  return casePrefix + id
}

/** The id of the case in an entry, or undefined for another entry. */
export function caseIdOf(key: string): string | undefined {
  return key.startsWith(casePrefix) ? key.slice(casePrefix.length) : undefined
}

/** Returns the key of the entry that records how operators and agents triage a case. */
export function queueKey(id: string): string {
  return queuePrefix + id
}

/** The id of the case that a queue entry is about, or undefined for another entry. */
export function queueIdOf(key: string): string | undefined {
  return key.startsWith(queuePrefix) ? key.slice(queuePrefix.length) : undefined
}

export function threadKey(id: string): string {
  return threadPrefix + id
}

/** The agent that closes cases which have ended, and retracts decided values that a later write replaces. */
export const evidenceAgent = 'policy:evidence'
/** The agent that restores a value after two decisions have each removed the pick of the other. */
export const restoreAgent = 'policy:restore'
/** The reason attached to a restoration whose case has reopened. Such a value raises no further conflict. */
export const reopenedReason = 'two decisions picked different sides'

/** These types are not in the table of types. A version that does not know them keeps their cells unchanged. */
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
