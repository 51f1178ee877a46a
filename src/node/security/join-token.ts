/** Join tokens: 32 random bytes that only the nodes of a fleet know. */
import { createHash, randomBytes } from 'node:crypto'
import { SkeinError } from '../../base/errors.ts'
import { parseSecretText, secretBytes, secretText } from './secret-encoding.ts'

/** Stands for "Skein join token, format 1". */
const prefix = 'skj1_'

export function newJoinToken(): string {
  return joinTokenText(randomBytes(secretBytes))
}

export function joinTokenText(key: Uint8Array): string {
  return secretText(prefix, key)
}

/** Throws `invalid_argument`. The error never contains the key. */
export function parseJoinToken(text: string): Uint8Array {
  const key = parseSecretText(prefix, text)
  if (typeof key === 'string') throw new SkeinError('invalid_argument', `invalid join token: ${key}`)
  return key
}

/** Returns a short fingerprint of a key, for logs and display. It does not reveal the key. */
export function joinTokenName(key: Uint8Array): string {
  return createHash('sha256').update('skein join token name').update(key).digest('hex').slice(0, 8)
}
