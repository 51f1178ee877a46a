/** The keys of the system entries in which a space keeps its rules, its schemas and the records of conflicts. */
import { limits } from '../base/limits.ts'
import { declarationPrefix, systemPrefix } from '../base/reserved-keys.ts'

export const rulesKey: string = `${declarationPrefix}rules`
export const schemasKey: string = `${declarationPrefix}schemas`
export const recordPrefix: string = `${systemPrefix}conflict/`

export function recordKey(id: string): string {
  return recordPrefix + id
}

/** Returns the id of the conflict whose record is stored under this key, or undefined for any other key. */
export function recordIdOf(key: string): string | undefined {
  return key.startsWith(recordPrefix) ? key.slice(recordPrefix.length) : undefined
}

/** Returns the keys on which a decision takes its turn: those of its record, its disputed entry, and the first others. */
export function keysToDecide(conflict: {
  readonly id: string
  readonly keys: readonly string[]
  readonly disputedKey?: string | undefined
}): string[] {
  const { id, keys, disputedKey } = conflict
  const disputedFirst = keys.toSorted((a, b) => Number(b === disputedKey) - Number(a === disputedKey))
  return [recordKey(id), ...disputedFirst.slice(0, limits.premises)]
}
