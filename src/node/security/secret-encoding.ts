/**
 * The text encoding of secrets: a prefix for the kind of secret, then 32 bytes and a checksum in base64url. The
 * checksum detects corrupt secrets, and those of another kind, before they are used. The prefix lets secret scanners
 * find leaked ones.
 */
import { createHash } from 'node:crypto'
import { equalBytes } from '../../base/encoding/bytes.ts'

export const secretBytes = 32
const checkBytes = 4

function checksumOf(prefix: string, secret: Uint8Array): Uint8Array {
  return createHash('sha256').update(prefix).update(secret).digest().subarray(0, checkBytes)
}

export function secretText(prefix: string, secret: Uint8Array): string {
  return prefix + Buffer.concat([secret, checksumOf(prefix, secret)]).toString('base64url')
}

/** Returns the 32 bytes, or a description of the error. The description never contains the text. */
export function parseSecretText(prefix: string, text: string): Uint8Array | string {
  const plain = text.trim()
  if (!plain.startsWith(prefix)) return `it must start with ${prefix}`
  const digits = plain.slice(prefix.length)
  const length = Math.ceil(((secretBytes + checkBytes) * 4) / 3)
  if (!/^[\w-]*$/.test(digits) || digits.length !== length)
    return `${prefix} must be followed by ${length} base64url characters`
  const bytes = new Uint8Array(Buffer.from(digits, 'base64url'))
  const secret = bytes.slice(0, secretBytes)
  return equalBytes(bytes.subarray(secretBytes), checksumOf(prefix, secret)) ? secret : 'the checksum does not match'
}
