/**
 * A join token is 32 random bytes: the private key with which a new node signs its own key (member-keys.ts). Members need
 * only its public key.
 */
import { createHash, randomBytes } from 'node:crypto'
import { fromHex, toHex, utf8 } from '../../base/encoding/bytes.ts'
import { SkeinError } from '../../base/errors.ts'
import { isSignedBy, type Identity } from '../../transport/transport-interface.ts'
import type { PublicKey } from '../../wire/frame-types.ts'
import { keyPairOf } from './key-pair.ts'
import { parseSecretText, secretBytes, secretText } from './secret-encoding.ts'

/** Stands for "Skein join token, format 1". */
const prefix = 'skj1_'

export interface JoinToken extends Pick<Identity, 'sign'> {
  readonly text: string
  readonly publicKey: PublicKey
}

export function newJoinToken(): string {
  return secretText(prefix, randomBytes(secretBytes))
}

/** Throws `invalid_argument`. The error never contains the token. */
export function parseJoinToken(text: string): JoinToken {
  const secret = parseSecretText(prefix, text)
  if (typeof secret === 'string') throw new SkeinError('invalid_argument', `invalid join token: ${secret}`)
  const keyPair = keyPairOf(secret)
  return { text: text.trim(), publicKey: toHex(keyPair.publicKey), sign: (bytes) => keyPair.sign(bytes) }
}

/** Returns a short fingerprint of a token, for logs and display. */
export function joinTokenName(token: PublicKey): string {
  return createHash('sha256').update(fromHex(token)).digest('hex').slice(0, 8)
}

const metricsPrefix = 'skm1_'
const metricsStatement = utf8('skein metrics token')

/**
 * Returns the bearer token with which Prometheus can scrape all nodes of a fleet. It is a signature, so every member can
 * check it, and it does not reveal the join token.
 */
export function metricsToken(token: JoinToken): string {
  return metricsPrefix + Buffer.from(token.sign(metricsStatement)).toString('base64url')
}

export function isMetricsToken(text: string, tokens: readonly PublicKey[]): boolean {
  if (!text.startsWith(metricsPrefix)) return false
  const signature = Buffer.from(text.slice(metricsPrefix.length), 'base64url')
  return tokens.some((token) => isSignedBy(fromHex(token), metricsStatement, signature))
}
