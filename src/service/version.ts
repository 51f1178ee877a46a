/**
 * Versions as clients see them: `dots~digest`. A write or transaction that concerns no single entry returns only the
 * dots. An ETag holds only the digest if the dots would be too long. Clients treat versions as opaque; entry-read.ts
 * explains the parts.
 */
import { SkeinError } from '../base/errors.ts'
import type { Dot } from '../crdt/dot.ts'
import { dotsOf } from '../crdt/version.ts'
import { limits } from '../base/limits.ts'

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
  // Members are queried about a version in one frame, which lists each origin only once.
  const origins = new Set(dots.map(({ origin }) => origin))
  if (origins.size < dots.length || origins.size > limits.frameOrigins) throw invalidVersion()
  return { dots, digest }
}

function invalidVersion(): SkeinError {
  return new SkeinError('invalid_token', 'that is no version as reads and writes answer them')
}

/**
 * The version after a write: the entry's version, plus the dot of the write if the entry does not contain it, as after
 * a removal.
 */
export function versionAfter(entry: string, receipt: string): string {
  // In nearly all cases the write is all that the entry now contains.
  if (receipt === '' || (entry.startsWith(receipt) && entry[receipt.length] === '~')) return entry
  const at = entry.indexOf('~')
  const own = receipt.slice(0, receipt.indexOf('-'))
  const others = entry
    .slice(0, at)
    .split('_')
    .filter((dot) => dot !== '' && !dot.startsWith(own))
  return `${[...others, receipt].sort().join('_')}${entry.slice(at)}`
}

/** Headers are limited in length, so the ETag of an entry with many writers holds only the digest. */
export function etagOf(version: string): string {
  return `"${version.length <= limits.etagLength ? version : version.slice(version.indexOf('~'))}"`
}

/** Whether an entry at this version satisfies an If-Match header, which lists versions or is `*` for any. */
export function matchesVersion(header: string, version: string, exists: boolean): boolean {
  if (header.trim() === '*') return exists
  const digest = version.slice(version.indexOf('~') + 1)
  return header.split(',').some((part) => {
    const parsed = parseVersion(unquoted(part.trim()))
    if (parsed.digest === undefined) {
      throw new SkeinError(
        'invalid_token',
        'a condition takes the version of an entry, as reading or writing that entry answers it; this one names a write only',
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
