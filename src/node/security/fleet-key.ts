/** Fleet keys: 32 random bytes that only the nodes of a fleet know. */
import { createHash, randomBytes } from 'node:crypto'
import { SkeinError } from '../../base/errors.ts'
import { parseSecretText, secretBytes, secretText } from './secret-encoding.ts'

/** Stands for "Skein fleet key, format 1". */
const prefix = 'skf1_'

export function newFleetKey(): string {
  return fleetKeyText(randomBytes(secretBytes))
}

export function fleetKeyText(key: Uint8Array): string {
  return secretText(prefix, key)
}

/** Throws `invalid_argument`. The error never contains the key. */
export function parseFleetKey(text: string): Uint8Array {
  const key = parseSecretText(prefix, text)
  if (typeof key === 'string') throw new SkeinError('invalid_argument', `invalid fleet key: ${key}`)
  return key
}

/** Returns a short fingerprint of a key, for logs and display. It does not reveal the key. */
export function fleetKeyName(key: Uint8Array): string {
  return createHash('sha256').update('skein fleet key name').update(key).digest('hex').slice(0, 8)
}
