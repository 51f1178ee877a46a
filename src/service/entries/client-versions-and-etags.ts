/**
 * Parses and compares the version strings that clients receive and treat as opaque. The version of an entry has the
 * form `dots~digest`; untyped-entry-read.ts explains the parts. There are two shorter forms:
 * - Only the dots, for a write or transaction that concerns no single entry.
 * - Only the digest, in an ETag for which the dots would be too long.
 */
import { SkeinError } from '../../base/errors.ts'
import type { Dot } from '../../crdt/version-vector.ts'
import { dotsOf } from '../../crdt/entry-version.ts'
import { limits } from '../../base/limits.ts'

/** Characters of a version in an ETag. A longer version is replaced by its digest. */
const maxEtagLength = 512

interface Version {
  readonly dots: readonly Dot[]
  /** The digest of the entry's live siblings. */
  readonly digest: string | undefined
}

const digestPattern = /^[0-9a-z]{14}$/

export function parseVersion(text: string): Version {
  const at = text.indexOf('~')
  const digest = at < 0 ? undefined : text.slice(at + 1)
  const dots = dotsOf(at < 0 ? text : text.slice(0, at))
  if (dots === undefined || (digest !== undefined && !digestPattern.test(digest))) throw invalidVersion()
  // Reject a version with a repeated origin or too many origins. The node may have to ask other members about the
  // version in a single protocol frame. A frame holds a limited number of origins, each only once.
  const origins = new Set(dots.map(({ origin }) => origin))
  if (origins.size < dots.length || origins.size > limits.frameOrigins) throw invalidVersion()
  return { dots, digest }
}

function invalidVersion(): SkeinError {
  return new SkeinError('invalid_token', 'invalid version: must be a version returned by a read or write')
}

/**
 * Returns the version to report after a write: the entry's version, plus the write's dot if the version lacks it. That
 * is the case after a removal, because a removal leaves no value in the entry that carries its dot.
 */
export function versionAfter(entry: string, receipt: string): string {
  // Fast path: the dot of this write is nearly always the only dot in the entry's version.
  if (receipt === '' || (entry.startsWith(receipt) && entry[receipt.length] === '~')) return entry
  const at = entry.indexOf('~')
  const own = receipt.slice(0, receipt.indexOf('-'))
  const others = entry
    .slice(0, at)
    .split('_')
    .filter((dot) => dot !== '' && !dot.startsWith(own))
  return `${[...others, receipt].sort().join('_')}${entry.slice(at)}`
}

/**
 * Returns the ETag for a version. If the version is too long for a header, as for an entry with many writers, the ETag
 * holds only the digest part.
 */
export function etagOf(version: string): string {
  return `"${version.length <= maxEtagLength ? version : version.slice(version.indexOf('~'))}"`
}

/** Whether an existing entry at this version matches the If-None-Match header of a read: versions, or `*` for any. */
export function matchesVersion(header: string, version: string): boolean {
  if (header.trim() === '*') return true
  const digest = version.slice(version.indexOf('~') + 1)
  return header.split(',').some((part) => {
    const parsed = parseVersion(unquoted(part.trim()))
    if (parsed.digest === undefined) {
      throw new SkeinError(
        'invalid_token',
        'If-None-Match must be the version of an entry, as returned by reading or writing that entry; this version identifies only a write',
      )
    }
    return parsed.digest === digest
  })
}

/** Accepts `"v"`, the form `W/"v"` that some proxies produce, and a version without quotes. */
function unquoted(text: string): string {
  const match = /^(?:W\/)?"([^"]*)"$/.exec(text)
  return match?.[1] ?? text
}
