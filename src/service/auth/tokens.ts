/**
 * Agent tokens, which grant permissions over HTTP. A token is 32 random bytes, and is shown only when it is created.
 * The file stores its SHA-256, since random bytes need no slow hash. The file is replaced atomically by a rename. Other
 * processes, such as the command line, may change it, so it is checked for changes at most once a second.
 */
import { createHash, randomBytes, timingSafeEqual } from 'node:crypto'
import { readFileSync, statSync } from 'node:fs'
import { dirname } from 'node:path'
import { SkeinError } from '../../base/errors.ts'
import { limits } from '../../base/limits.ts'
import { rejectReservedAgent } from '../../base/reserved-keys.ts'
import { checkName } from '../../handles/write-settings.ts'
import { allPermissions, type Caller, type Grant } from './authorize.ts'
import {
  isRevoked,
  requireKnownRevocations,
  revokedError,
  type RevocableToken,
  type RevocationHost,
} from './revocations.ts'
import type { ProvisionedTokens } from './provisioned-tokens.ts'
import { check, listOf, number, object, oneOf, string, boolean, type Schema, type ValueOf } from '../../base/schema.ts'
import { replaceSecretFile } from '../../node/security/secret-file.ts'

type StoredToken = ValueOf<typeof tokenFile>['tokens'][number]
type TokenInfo = Omit<StoredToken, 'hash'>

interface TokenRecord {
  readonly stored: StoredToken
  readonly caller: RevocableToken['caller']
}

interface NewToken {
  readonly agent: string
  /** By default, the token may read and write everything. */
  readonly grants?: readonly (Partial<Pick<Grant, 'space' | 'prefix'>> & Pick<Grant, 'permissions'>)[]
  readonly expiresMs?: number
  /** See `Caller.allowanceBytes`. */
  readonly allowanceBytes?: number | undefined
  /** Whether the token is for a browser, and so is revoked by `endSessions`. */
  readonly isSession?: boolean
}

const version = 1
const sessionIdPrefix = 'ui-'
/** Lifetime of a console session: about one working day. */
const sessionMs = 12 * 60 * 60_000
const reloadIntervalMs = 1000
export const tokenPattern = /^skt1_[A-Za-z0-9_-]{43}$/

/**
 * The name of the only space that the metrics token may read. The space need not exist: `/metrics` merely checks that
 * the caller has the `read` permission on it. This lets a token read metrics without having access to any real entries.
 * Metrics require a permission at all because they reveal the names of tasks and agents in all spaces.
 */
export const metricsSpace = 'prometheus'

const metricsReader: Caller = {
  id: 'token:metrics',
  agent: 'prometheus',
  grants: [{ space: metricsSpace, prefix: '', permissions: ['read'] }],
}

export class TokenStore {
  readonly #path: string
  readonly #now: () => number
  readonly #isMetricsToken: (token: string) => boolean
  readonly #provisioned: Pick<ProvisionedTokens, 'find'> | undefined
  #byHash = new Map<string, TokenRecord>()
  #stamp = ''
  #lastCheckMs = -Infinity

  /**
   * `path` is the token file in the data directory, which need not exist yet. `isMetricsToken` recognizes the
   * token of `skein join-token metrics`. `provisioned` are the tokens of the `tokenFile` setting.
   */
  constructor(
    path: string,
    now: () => number = Date.now,
    isMetricsToken: (token: string) => boolean = () => false,
    provisioned?: Pick<ProvisionedTokens, 'find'>,
  ) {
    this.#provisioned = provisioned
    this.#path = path
    this.#now = now
    this.#isMetricsToken = isMetricsToken
    this.#refresh(true)
  }

  list(): TokenInfo[] {
    this.#refresh(true)
    return [...this.#byHash.values()].map(({ stored: { hash: _hash, ...info } }) => info)
  }

  /** Creates a token, and removes those that have expired. Only this return value contains the secret. */
  create({
    agent,
    grants = [{ permissions: ['read', 'write'] }],
    expiresMs,
    allowanceBytes,
    isSession = false,
  }: NewToken): TokenInfo & { readonly token: string } {
    rejectReservedAgent(checkName(agent, 'agent name', limits.agentBytes))
    this.#refresh(true)
    const isValid = ({ expiresMs: endMs = Infinity }: TokenInfo): boolean => endMs > this.#now()
    if (this.#stored().filter(isValid).length >= limits.agentTokens) {
      throw new SkeinError('too_large', `the limit of ${limits.agentTokens} tokens per node has been reached`, {
        limit: limits.agentTokens,
      })
    }
    const token = `skt1_${randomBytes(32).toString('base64url')}`
    const info: TokenInfo = {
      id: (isSession ? sessionIdPrefix : '') + randomBytes(6).toString('hex'),
      agent,
      grants: validateGrants(grants),
      createdMs: this.#now(),
      ...(expiresMs !== undefined && { expiresMs }),
      ...(allowanceBytes !== undefined && { allowanceBytes: validateAllowance(allowanceBytes) }),
    }
    this.#change((tokens) => [...tokens.filter(isValid), { ...info, hash: hashOf(token).toString('hex') }])
    return { ...info, token }
  }

  /** Creates a token with all permissions for a console session, and returns its secret. */
  createSession(agent: string): string {
    const grants = [{ permissions: allPermissions }]
    return this.create({ agent, grants, expiresMs: this.#now() + sessionMs, isSession: true }).token
  }

  /**
   * Revokes the tokens of all console sessions. A node does this before it listens: while it was down, an open tab may
   * have sent its token to another process that had taken the port.
   */
  endSessions(): void {
    const isSession = ({ id }: TokenInfo): boolean => id.startsWith(sessionIdPrefix)
    if (this.list().some(isSession)) this.#change((tokens) => tokens.filter((token) => !isSession(token)))
  }

  /** Revokes a token at once. Returns false if there is no token with this id. */
  revoke(id: string): boolean {
    this.#refresh(true)
    if (!this.#stored().some((stored) => stored.id === id)) return false
    this.#change((tokens) => tokens.filter((stored) => stored.id !== id))
    return true
  }

  /** Removes the tokens that the node knows to be revoked, so that they are no longer listed. */
  removeRevoked(node: RevocationHost): void {
    this.#refresh(true)
    const records = [...this.#byHash.values()].filter((record) => isRevoked(node, revocableOf(record)))
    const ids = new Set(records.map(({ stored }) => stored.id))
    if (ids.size > 0) this.#change((tokens) => tokens.filter(({ id }) => !ids.has(id)))
  }

  /** Returns when the agent's newest token was created, or 0 if it has none. */
  lastCreatedMs(agent: string): number {
    this.#refresh()
    return Math.max(0, ...this.#stored().flatMap((stored) => (stored.agent === agent ? stored.createdMs : [])))
  }

  /** The caller that owns this token, if it is valid. With `node`, throws if the fleet has revoked the token. */
  find(token: string, node?: RevocationHost): Caller | undefined {
    if (!tokenPattern.test(token)) return this.#isMetricsToken(token) ? metricsReader : undefined
    const provisioned = this.#provisioned?.find(token)
    if (provisioned !== undefined) {
      if (node !== undefined) requireKnownRevocations(node)
      if (node !== undefined && isRevoked(node, provisioned))
        throw revokedError('put a new one in the token file, with issued=TIME')
      return provisioned.caller
    }
    this.#refresh()
    const hash = hashOf(token)
    // The map is searched by the token's hash, so the timing of the lookup reveals nothing useful about valid tokens.
    // As a further precaution, the final comparison takes constant time.
    const name = hash.toString('hex')
    // Reload the file for an unknown token, because another process may have just created the token.
    if (!this.#byHash.has(name)) this.#refresh(true)
    const record = this.#byHash.get(name)
    if (record === undefined || !timingSafeEqual(hash, Buffer.from(record.stored.hash, 'hex'))) return undefined
    if (node !== undefined && isRevoked(node, revocableOf(record)))
      throw revokedError('create a new one with `skein key agent new`')
    const { expiresMs } = record.stored
    return expiresMs !== undefined && expiresMs <= this.#now() ? undefined : record.caller
  }

  #stored(): StoredToken[] {
    return [...this.#byHash.values()].map(({ stored }) => stored)
  }

  #refresh(force: boolean = false): void {
    const nowMs = performance.now()
    if (!force && nowMs - this.#lastCheckMs < reloadIntervalMs) return
    this.#lastCheckMs = nowMs
    const stats = statSync(this.#path, { throwIfNoEntry: false })
    // If the file is missing, keep the tokens already loaded.
    if (stats === undefined) return
    const stamp = `${stats.ino}:${stats.mtimeMs}:${stats.size}`
    if (stamp === this.#stamp) return
    this.#setTokens(parseTokenFile(readTokenFile(this.#path), this.#path), stamp)
  }

  #setTokens(tokens: readonly StoredToken[], stamp: string): void {
    this.#byHash = new Map(
      tokens.map((stored) => [
        stored.hash,
        {
          stored,
          caller: {
            id: `token:${stored.id}`,
            agent: stored.agent,
            isAgent: true,
            grants: stored.grants,
            allowanceBytes: stored.allowanceBytes,
          },
        },
      ]),
    )
    this.#stamp = stamp
  }

  /**
   * Applies a change to the current content of the file while no other process can write it. Otherwise two processes
   * could overwrite each other's changes, and a revoked token could return.
   */
  #change(change: (tokens: readonly StoredToken[]) => readonly StoredToken[]): void {
    const content = (): string => {
      this.#refresh(true)
      const tokens = change(this.#stored())
      return `${JSON.stringify({ version, tokens }, undefined, 2)}\n`
    }
    replaceSecretFile(this.#path, content, dirname(this.#path))
    this.#refresh(true)
  }
}

function revocableOf({ stored, caller }: TokenRecord): RevocableToken {
  return { id: stored.id, caller, issuedMs: stored.createdMs }
}

function hashOf(token: string): Buffer {
  return createHash('sha256').update(token).digest()
}

/** Fills in the defaults of grants. Throws if they are invalid. */
export function validateGrants(grants: NonNullable<NewToken['grants']>): Grant[] {
  if (grants.length === 0 || grants.length > limits.tokenGrants) {
    throw new SkeinError('invalid_argument', `a token must have 1 to ${limits.tokenGrants} grants`, {
      argument: 'grants',
    })
  }
  return grants.map(({ space = '*', prefix = '', permissions }) => {
    checkName(space, 'space name', limits.spaceNameBytes)
    if (permissions.length === 0 || !permissions.every((permission) => allPermissions.includes(permission))) {
      throw new SkeinError('invalid_argument', `permissions must be one or more of ${allPermissions.join(', ')}`, {
        argument: 'permissions',
      })
    }
    return { space, prefix, permissions: [...new Set(permissions)] }
  })
}

export function validateAllowance(bytes: unknown): number {
  if (typeof bytes === 'number' && Number.isSafeInteger(bytes) && bytes > 0) return bytes
  throw new SkeinError('invalid_argument', 'an allowance must be a positive number of bytes', { argument: 'allowance' })
}

function readTokenFile(path: string): string {
  try {
    return readFileSync(path, 'utf8')
  } catch (error) {
    const { code = '' } = error as NodeJS.ErrnoException
    throw new SkeinError(
      'file_failed',
      `cannot read ${path} (${code}): it must belong to the user that the node runs as`,
      {},
      error,
    )
  }
}

const grantScope = {
  space: { ...string, description: 'A space name, or `*` for all spaces.' },
  prefix: string,
  'isKey?': { ...boolean, description: 'The grant covers only the entry whose key equals `prefix`.' },
}

export const grantsSchema = listOf(object({ ...grantScope, permissions: listOf(oneOf(allPermissions)) }))

const tokenFile = object({
  version: { type: 'integer', minimum: version, maximum: version } as Schema<number>,
  tokens: listOf(
    object({
      /** Identifies the token in lists and logs. It reveals nothing about the secret. */
      id: string,
      agent: string,
      /** SHA-256 of the whole token, in hexadecimal. */
      hash: string,
      createdMs: number,
      'expiresMs?': number,
      'allowanceBytes?': { ...number, minimum: 1 },
      grants: grantsSchema,
    }),
  ),
})

/**
 * Parses the token file, and throws if it is invalid. Treating it as empty would let the next change erase all
 * tokens.
 */
function parseTokenFile(content: string, path: string): readonly StoredToken[] {
  try {
    const file = JSON.parse(content) as ValueOf<typeof tokenFile>
    check(tokenFile, file)
    return file.tokens
  } catch (error) {
    throw new SkeinError('malformed', `${path} is not a valid token file for this version`, {}, error)
  }
}
