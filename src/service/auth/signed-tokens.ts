/**
 * Signed tokens: JWTs that an application's backend issues, and that every node with the issuer's public key accepts.
 * They yield the same `Caller` as a node's own tokens. See docs/reference/security.md.
 *
 * A token's signature is verified once, asynchronously. Its expiry, its key and the revocations are checked
 * synchronously on every use, so that they also apply to open streams.
 */
import { createPublicKey, type webcrypto, type KeyObject } from 'node:crypto'
import { readFileSync } from 'node:fs'
import type { JWTPayload } from 'jose'
import { ConcurrencyLimit } from '../../base/async/semaphore.ts'
import { SkeinError } from '../../base/errors.ts'
import { limits } from '../../base/limits.ts'
import { checkName } from '../../handles/write-settings.ts'
import type { Caller } from './authorize.ts'
import { parseGrant } from './permissions.ts'
import { isRevoked, requireKnownRevocations, revokedError, type RevocationHost } from './revocations.ts'
import { validateAllowance, validateGrants } from './tokens.ts'
import { isPolicyAgent, isReservedAgent } from '../../base/reserved-keys.ts'

/** Signed tokens from one address that wait for their first verification. */
const maxUnverifiedTokensPerAddress = 256

/** A token whose signature and claims are valid. It may have expired or been revoked since. */
export interface VerifiedToken {
  readonly caller: Caller & { readonly agent: string }
  readonly id: string | undefined
  readonly issuedMs: number
  readonly expiresMs: number
  /** The key that signed the token, as it is named in `SignedTokens.#keys`. */
  readonly keyName: string
}

interface SignedTokenOptions {
  /** A file with the issuers' public keys, in PEM or as a JSON Web Key Set. Changes apply within a second. */
  readonly keyFile: string
  /** The value that a token's `aud` claim must contain. */
  readonly audience: string
  /** Called when the key file becomes unreadable or invalid. All signed tokens are rejected until it is repaired. */
  readonly onKeyFileError: (error: Error) => void
  readonly now?: () => number
}

/** Why a token was rejected. It is the `reason` in the details of `unauthenticated`. */
type Reason = 'malformed' | 'signature' | 'claims' | 'expired'

/** The algorithms that each type of key may be used with. The token's header cannot select any other. */
const algorithms: Readonly<Record<string, readonly string[]>> = {
  ed25519: ['EdDSA', 'Ed25519'],
  ec: ['ES256', 'ES384', 'ES512'],
  rsa: ['RS256', 'RS384', 'RS512', 'PS256', 'PS384', 'PS512'],
}
const reloadIntervalMs = 1000
/** How far the issuer's clock may be ahead of this node's. Expiry has no tolerance. */
const clockToleranceS = 30
/** A larger `exp` is a time in milliseconds. Read as seconds, it would be thousands of years away. */
const maxExpiryS = 1e11

export class SignedTokens {
  readonly #node: RevocationHost
  readonly #options: Required<SignedTokenOptions>
  /** The trusted keys, by their DER encoding. */
  #keys: ReadonlyMap<string, KeyObject>
  #keyFileText: string
  #lastReloadMs = performance.now()
  /** The most recently verified tokens, oldest first. */
  readonly #verified = new Map<string, VerifiedToken>()
  /** Signatures are verified in the thread pool that the store also uses, so forged tokens get one thread at most. */
  readonly #verifier = new ConcurrencyLimit(1)
  /** The number of tokens that wait for verification, by client address. */
  readonly #waiting = new Map<string, number>()

  /** Throws if the key file is unreadable or invalid. */
  constructor(node: RevocationHost, options: SignedTokenOptions) {
    this.#node = node
    this.#options = { now: Date.now, ...options }
    this.#keyFileText = readKeyFile(options.keyFile)
    this.#keys = parsePublicKeys(this.#keyFileText, options.keyFile)
  }

  /** Verifies the signature and the claims of a token that a client sent from `address`. Throws if either is invalid. */
  async verify(token: string, address: string): Promise<VerifiedToken> {
    const cached = this.#verified.get(token)
    if (cached !== undefined) return cached
    const waiting = this.#waiting.get(address) ?? 0
    if (waiting >= maxUnverifiedTokensPerAddress) {
      throw new SkeinError('rate_limited', 'too many new tokens from this address', { retryAfterMs: 100 })
    }
    this.#waiting.set(address, waiting + 1)
    try {
      return await this.#verifier.run(() => this.#verified.get(token) ?? this.#verifyAndCache(token))
    } finally {
      const left = (this.#waiting.get(address) ?? 1) - 1
      if (left === 0) this.#waiting.delete(address)
      else this.#waiting.set(address, left)
    }
  }

  /** Returns the token's caller. Throws if the token has expired or was revoked, or if its key was removed. */
  callerOf(token: VerifiedToken): Caller {
    if (this.#options.now() >= token.expiresMs) throw rejected('expired', 'the token has expired')
    if (!this.#currentKeys().has(token.keyName)) throw rejected('signature', "the token's key is no longer trusted")
    requireKnownRevocations(this.#node)
    if (isRevoked(this.#node, token)) throw revokedError('get a new one from its issuer')
    return token.caller
  }

  async #verifyAndCache(token: string): Promise<VerifiedToken> {
    const { jwtVerify, decodeProtectedHeader, errors } = await import('jose')
    let algorithm: string
    try {
      algorithm = String(decodeProtectedHeader(token).alg)
    } catch {
      throw rejected('malformed', 'the token is not a valid JWT')
    }
    for (const [keyName, key] of this.#currentKeys()) {
      if (algorithms[key.asymmetricKeyType ?? '']?.includes(algorithm) !== true) continue
      let payload: JWTPayload
      try {
        ;({ payload } = await jwtVerify(token, key, {
          algorithms: [algorithm],
          audience: this.#options.audience,
          requiredClaims: ['sub', 'iat', 'exp', 'grants'],
          clockTolerance: clockToleranceS,
          currentDate: new Date(this.#options.now()),
        }))
      } catch (error) {
        if (error instanceof errors.JWTExpired) throw rejected('expired', 'the token has expired')
        if (error instanceof errors.JWTClaimValidationFailed) throw invalidClaims(error.message)
        // Another key may have signed it.
        continue
      }
      const verified = { ...parseClaims(payload, this.#options.now()), keyName }
      const [oldest] = this.#verified.size >= limits.agentTokens ? this.#verified.keys() : []
      if (oldest !== undefined) this.#verified.delete(oldest)
      this.#verified.set(token, verified)
      return verified
    }
    throw rejected('signature', 'the token is not signed by a key that this node trusts')
  }

  /** Returns the keys in the file. While the file is unreadable or invalid there are none. */
  #currentKeys(): ReadonlyMap<string, KeyObject> {
    if (performance.now() - this.#lastReloadMs < reloadIntervalMs) return this.#keys
    this.#lastReloadMs = performance.now()
    const { keyFile } = this.#options
    try {
      const text = readKeyFile(keyFile)
      if (text !== this.#keyFileText) this.#keys = parsePublicKeys(text, keyFile)
      this.#keyFileText = text
    } catch (error) {
      // Fail closed, because the change may have been meant to remove a leaked key.
      if (this.#keys.size > 0) this.#options.onKeyFileError(error as Error)
      this.#keys = new Map()
      this.#keyFileText = ''
    }
    return this.#keys
  }
}

/** Reports whether a bearer token is meant as a JWT. A node's own tokens contain no dots. */
export function isJwt(token: string): boolean {
  return token.includes('.')
}

function parseClaims(payload: JWTPayload, nowMs: number): Omit<VerifiedToken, 'keyName'> {
  const { sub, jti, iat = 0, exp = 0, grants, kind, allowance } = payload
  // A token from the future would outlive a revocation of all of its agent's tokens.
  if (iat > nowMs / 1000 + clockToleranceS) throw invalidClaims('"iat" is in the future; it must be in seconds')
  if (exp > maxExpiryS) throw invalidClaims('"exp" must be in seconds')
  const caller = callerFromClaims(sub, grants, kind, allowance)
  try {
    return {
      caller,
      id: jti === undefined ? undefined : checkName(jti, 'token id in "jti"', limits.agentBytes),
      issuedMs: iat * 1000,
      expiresMs: exp * 1000,
    }
  } catch (error) {
    throw invalidClaims((error as Error).message)
  }
}

/** Validates a caller's name, grants, kind and allowance as an issuer states them. Throws `unauthenticated` if they are invalid. */
export function callerFromClaims(
  sub: unknown,
  grants: unknown,
  kind: unknown = 'person',
  allowance?: unknown,
): VerifiedToken['caller'] {
  if (kind !== 'agent' && kind !== 'person') throw invalidClaims('"kind" must be "agent" or "person"')
  if (!Array.isArray(grants)) throw invalidClaims('"grants" must be an array of strings such as "read,write:tasks"')
  const parsed = grants.map((text: unknown) => {
    const grant = typeof text === 'string' ? parseGrant(text) : undefined
    if (grant === undefined) throw invalidClaims('each grant must have the form PERMISSIONS[:SPACE[/PREFIX]]')
    return grant
  })
  try {
    const agent = checkName(sub, 'agent name in "sub"', limits.agentBytes)
    // Conflict detection exempts the writes of Skein's own agents, and an issuer may take `sub` from a user's input.
    if (isPolicyAgent(agent) || isReservedAgent(agent)) throw new Error(`the agent name ${agent} is reserved`)
    // All tokens of an agent share one id, so a renewed token keeps its rate limit and its idempotency keys.
    return {
      id: `jwt:${agent}`,
      agent,
      isAgent: kind === 'agent',
      grants: validateGrants(parsed),
      ...(allowance !== undefined && { allowanceBytes: validateAllowance(allowance) }),
    }
  } catch (error) {
    throw invalidClaims((error as Error).message)
  }
}

function rejected(reason: Reason, message: string): SkeinError {
  return new SkeinError('unauthenticated', message, { reason })
}

function invalidClaims(detail: string): SkeinError {
  return rejected('claims', `the token has invalid claims: ${detail}`)
}

function readKeyFile(path: string): string {
  try {
    return readFileSync(path, 'utf8')
  } catch (error) {
    throw new SkeinError('file_failed', `cannot read ${path} (${(error as NodeJS.ErrnoException).code})`, {}, error)
  }
}

/** Throws unless the file holds valid public keys. */
export function checkPublicKeyFile(path: string): void {
  parsePublicKeys(readKeyFile(path), path)
}

function parsePublicKeys(text: string, path: string): ReadonlyMap<string, KeyObject> {
  const invalid = (detail: string, cause?: unknown): SkeinError =>
    new SkeinError('invalid_argument', `${path} ${detail}`, {}, cause)
  // A node must not be able to issue tokens: one compromised host could otherwise impersonate agents on all others.
  if (/PRIVATE KEY|"[dk]"\s*:/.test(text))
    throw invalid('contains a private or shared key: nodes need only public keys')
  let keys: KeyObject[]
  try {
    keys = text.trimStart().startsWith('{')
      ? (JSON.parse(text) as { readonly keys: readonly webcrypto.JsonWebKey[] }).keys
          .filter((key) => key['use'] !== 'enc')
          .map((key) => createPublicKey({ key, format: 'jwk' }))
      : Array.from(text.matchAll(/-----BEGIN [^]+?-----END [A-Z ]+-----/g), ([pem]) => createPublicKey(pem))
  } catch (error) {
    throw invalid('must contain public keys in PEM, or a JSON Web Key Set', error)
  }
  if (keys.length === 0 || keys.length > limits.jwtKeys)
    throw invalid(`must contain 1 to ${limits.jwtKeys} public keys`)
  for (const { asymmetricKeyType: type = '', asymmetricKeyDetails: details } of keys) {
    if (algorithms[type] === undefined || (details?.modulusLength ?? Infinity) < 2048)
      throw invalid('must contain only Ed25519 keys, ECDSA keys, and RSA keys of at least 2048 bits')
  }
  return new Map(keys.map((key) => [key.export({ type: 'spki', format: 'der' }).toString('base64'), key]))
}
