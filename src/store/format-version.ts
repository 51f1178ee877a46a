/**
 * The version of what Skein stores, in data directories and in backups alike, and the `format` file that states it in a
 * directory. Data of a version that this release does not read stays untouched.
 */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { utf8 } from '../base/encoding/bytes.ts'
import { checksum32 } from '../base/encoding/murmur-hash.ts'
import { asFields, tryParseJson } from '../base/encoding/value.ts'
import { SkeinError } from '../base/errors.ts'

/**
 * Increase it when the previous release can no longer read what this one writes. Every release must still read all
 * versions from 4 on; see "Compatibility" in docs/internals/storage.md.
 */
export const formatVersion = 5
/** That of Skein 0.7 and 0.8. Its rows are read as they are, so such a directory only needs the new number. */
const oldestVersion = 4
export const formatFile = 'format'
export const product = 'skein'
const checkSeed = 0x736b6569 // "skei"

/** Throws `store_newer` or `store_foreign` unless this release reads the directory or backup at `path`. */
export function checkFormatVersion(kind: 'directory' | 'backup', path: string, version: number): void {
  if (version >= oldestVersion && version <= formatVersion) return
  const details = { [kind === 'directory' ? 'dir' : 'file']: path, version, reads: formatVersion }
  const message = `${path} has format version ${version}; this version of Skein reads ${oldestVersion} to ${formatVersion}.`
  throw new SkeinError(version > formatVersion ? 'store_newer' : 'store_foreign', message, details)
}

/**
 * Throws if `dir` is a data directory of another format version. Call it before writing to a directory whose store this
 * process has not opened. A missing or unreadable `format` file passes, because opening the store diagnoses that.
 */
export function checkDirectoryFormat(dir: string): void {
  let text: string
  try {
    text = readFileSync(join(dir, formatFile), 'utf8')
  } catch {
    return
  }
  checkFormatVersion('directory', dir, parseFormatVersion(text) ?? formatVersion)
}

/**
 * Builds the content of the `format` file: one line of JSON that ends with a checksum of the preceding text. Later
 * versions must keep the checksum, so that a corrupt version number is not mistaken for another format. The content
 * includes a random id, which tells stores apart in restore-detection-mark.ts and salts the redo log.
 */
export function formatText(version: number, created: string): string {
  const body = JSON.stringify({ product, version, created, id: crypto.randomUUID() }).slice(0, -1)
  return body + checkSuffix(body)
}

/** Returns the content of a `format` file with another version. */
export function withFormatVersion(text: string, version: number): string {
  const body = text.slice(0, text.lastIndexOf(',"check":"')).replace(/"version":\d+/, `"version":${version}`)
  return body + checkSuffix(body)
}

/** Returns the version in the content of a `format` file, or undefined if the file is corrupt or not Skein's. */
export function parseFormatVersion(text: string): number | undefined {
  const end = text.lastIndexOf(',"check":"')
  if (end === -1 || text.slice(end) !== checkSuffix(text.slice(0, end))) return undefined
  const { product: owner, version } = asFields(tryParseJson(text))
  return owner === product && typeof version === 'number' ? version : undefined
}

function checkSuffix(body: string): string {
  const bytes = utf8(body)
  return `,"check":"${checksum32(bytes, 0, bytes.length, checkSeed).toString(16).padStart(8, '0')}"}\n`
}
