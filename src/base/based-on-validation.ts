/** Validation of the `basedOn` write option, shared by the node and its clients. crdt/based-on.ts applies the option. */
import { SkeinError } from './errors.ts'
import { limits } from './limits.ts'

/** Entry versions by key. */
export type EntryVersions = Readonly<Record<string, string>>

/**
 * The versions on which a write is based. A write to one entry may give just that entry's version. `''` stands for an
 * entry that does not exist, and `'*'` for any version of one that does.
 */
export type BasedOn = string | EntryVersions

export const anyVersion = '*'

/** The digest of an entry that does not exist. */
const emptyDigest: string = '0'.repeat(14)
const digestPattern = /^[0-9a-z]{14}$/
/**
 * Matches a dot in the format of crdt/entry-version.ts, but limits the digits so that the sequence number is always a safe
 * integer.
 */
const dotPattern = /^[0-9a-f]{32}-[1-9a-z][0-9a-z]{0,9}$/
/** The maximum length of one dot in a version string, including its separator. */
const maxDotLength = 45

/**
 * Splits the version returned by a read, optionally quoted as an ETag, into its dots and digest. Throws `invalid_token`
 * for any other input.
 */
export function splitBasedOn(version: unknown): { readonly dots: string; readonly digest: string } {
  if (typeof version !== 'string' || version.length > maxDotLength * limits.frameOrigins) throw invalidVersion(version)
  const text = /^(?:W\/)?"(.*)"$/.exec(version)?.[1] ?? version
  if (text === '') return { dots: '', digest: emptyDigest }
  const [dots = '', digest, rest] = text.split('~', 3)
  const parts = dots === '' ? [] : dots.split('_')
  const origins = new Set(parts.map((dot) => dot.slice(0, dot.indexOf('-'))))
  if (origins.size < parts.length || !parts.every((dot) => dotPattern.test(dot))) throw invalidVersion(version)
  if (digest === undefined) throw invalidVersion(version, 'it names a write, not a state of the entry')
  if (rest !== undefined || !digestPattern.test(digest)) throw invalidVersion(version)
  return { dots, digest }
}

function invalidVersion(version: unknown, reason?: string): SkeinError {
  const description = typeof version === 'string' ? JSON.stringify(version.slice(0, 100)) : typeof version
  const message = `basedOn must be the version of a read, not ${description}${reason === undefined ? '' : `: ${reason}`}`
  return new SkeinError('invalid_token', message, { argument: 'basedOn' })
}

/** Validates the `basedOn` option, and returns a copy that the caller cannot change. */
export function checkBasedOn(basedOn: unknown): BasedOn {
  if (Object.prototype.toString.call(basedOn) !== '[object Object]') {
    if (basedOn !== anyVersion) splitBasedOn(basedOn)
    return basedOn as string
  }
  const versions = Object.entries(basedOn as Readonly<Record<string, string>>)
  for (const [, version] of versions) if (version !== anyVersion) splitBasedOn(version)
  return Object.fromEntries(versions)
}

/** Returns the versions by key. `key` is the entry that the write changes, or undefined for a transaction. */
export function versionsOf(basedOn: BasedOn, key: string | undefined): EntryVersions {
  if (typeof basedOn !== 'string') return basedOn
  if (key !== undefined) return { [key]: basedOn }
  const message = 'basedOn must map keys to versions in a transaction, such as { [key]: version }'
  throw new SkeinError('invalid_argument', message, { argument: 'basedOn' })
}

/**
 * Returns the keys that `versions` names although no operation of the request writes them. Throws `too_large` if there
 * are more than `limits.transactReads`.
 */
export function premiseKeys(versions: EntryVersions, operations: readonly { readonly key: string }[]): string[] {
  const written = new Set(operations.map(({ key }) => key))
  const keys = Object.keys(versions).filter((key) => !written.has(key))
  checkPremiseCount(keys.length)
  return keys
}

export function checkPremiseCount(count: number): void {
  if (count <= limits.transactReads) return
  const message = `a transaction must be based on at most ${limits.transactReads} entries that it does not write`
  throw new SkeinError('too_large', message, { limit: limits.transactReads })
}
