/** What a caller asks to purge. */
import { SkeinError } from '../../base/errors.ts'
import { limits } from '../../base/limits.ts'
import { systemPrefix } from '../../base/reserved-keys.ts'
import { checkKey } from '../../handles/write-settings.ts'
import { purgeKey } from './purge-record.ts'

/** The entries that have one of the `keys`, or whose key begins with one of the `prefixes`. */
export interface PurgeSelection {
  readonly keys?: readonly string[] | undefined
  readonly prefixes?: readonly string[] | undefined
}

export interface KeySelection {
  readonly keys: readonly string[]
  readonly prefixes: readonly string[]
}

/** Validates a selection, and returns it sorted and without duplicates. */
export function checkSelection({ keys = [], prefixes = [] }: PurgeSelection): KeySelection {
  if (!Array.isArray(keys) || !Array.isArray(prefixes) || keys.length + prefixes.length === 0)
    throw new SkeinError('invalid_argument', 'a purge must have a list of keys or of prefixes that is not empty')
  if (keys.length > limits.purgeKeys || prefixes.length > limits.purgePrefixes) {
    const message = `a purge must have at most ${limits.purgeKeys} keys and ${limits.purgePrefixes} prefixes`
    throw new SkeinError('invalid_argument', message)
  }
  return { keys: [...new Set(keys.map(checkKey))].sort(), prefixes: [...new Set(prefixes.map(checkPrefix))].sort() }
}

function checkPrefix(prefix: string): string {
  if (!systemPrefix.startsWith(prefix)) return checkKey(prefix)
  const message = `the prefix ${JSON.stringify(prefix)} must be longer, because it covers the system entries of the space`
  throw new SkeinError('invalid_argument', message, { prefix })
}

/** Returns a function that reports whether a key is selected. */
export function selectorOf({ keys, prefixes }: KeySelection): (key: string) => boolean {
  const named = new Set(keys)
  return (key) => named.has(key) || prefixes.some((prefix) => key.startsWith(prefix))
}

/** Returns the key of the record of a selection's purges. A purge replaces only earlier ones of the same selection. */
export function purgeRecordOf({ keys, prefixes }: KeySelection): string {
  const [key] = keys
  if (key !== undefined && keys.length + prefixes.length === 1) return purgeKey(key)
  // No entry has this name as its key.
  return purgeKey(systemPrefix + JSON.stringify([keys, prefixes]))
}
