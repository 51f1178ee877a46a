/**
 * Agent tokens, which grant permissions over HTTP. A token is 32 random bytes, and is shown only when it is created.
 * The file stores its SHA-256, since random bytes need no slow hash. The file is replaced atomically by a rename. Other
 * processes, such as the command line, may change it, so it is checked for changes at most once a second.
 */
import { createHash, createHmac, randomBytes, timingSafeEqual } from 'node:crypto'
import { readFileSync, statSync } from 'node:fs'
import { dirname } from 'node:path'
import { SkeinError } from '../base/errors.ts'
import { limits } from '../base/limits.ts'
import { checkName } from '../crdt/handles/settings.ts'
import { rights, type Caller, type Grant, type Right } from './access-rights.ts'
import { check, listOf, number, object, oneOf, string, boolean, type Schema, type ValueOf } from '../base/schema.ts'
import { replaceSecretFile } from '../node/security/secret-file.ts'

type StoredToken = ValueOf<typeof tokenFile>['tokens'][number]
type TokenInfo = Omit<StoredToken, 'hash'>

interface NewToken {
  readonly agent: string
  /** By default, the token may read and write everything. */
  readonly grants?: readonly { readonly space?: string; readonly prefix?: string; readonly rights: readonly Right[] }[]
  readonly expiresMs?: number
}

const version = 1
const reloadIntervalMs = 1000
const tokenPattern = /^skt1_[A-Za-z0-9_-]{43}$/

/**
 * Metrics reveal the names of tasks and agents in all spaces. A token for this space, which need not exist, can read
 * the metrics but no entries.
 */
export const metricsSpace = 'prometheus'

/**
 * Derives a token from the fleet key, so that Prometheus can scrape all nodes of a fleet with one token. It does not
 * reveal the key.
 */
export function metricsToken(fleetKey: Uint8Array): string {
  return `skt1_${createHmac('sha256', fleetKey).update('skein metrics token').digest('base64url')}`
}

const metricsReader: Caller = {
  id: 'token:metrics',
  agent: 'prometheus',
  grants: [{ space: metricsSpace, prefix: '', rights: ['read'] }],
}

export class TokenStore {
  readonly #path: string
  readonly #now: () => number
  /** Hashes of the metrics tokens, which are not in the file. */
  readonly #metrics: ReadonlySet<string>
  #byHash = new Map<string, { readonly stored: StoredToken; readonly caller: Caller }>()
  #stamp = ''
  #lastCheckMs = -Infinity

  /**
   * `path` is the token file in the data directory, which need not exist yet. `metrics` are additional tokens that can
   * read metrics.
   */
  constructor(path: string, now: () => number = Date.now, metrics: readonly string[] = []) {
    this.#path = path
    this.#now = now
    this.#metrics = new Set(metrics.map((token) => hashOf(token).toString('hex')))
    this.#refresh(true)
  }

  /**
   * Whether a token was ever created. From then on requests at the port need one, except health probes, even if all
   * tokens were revoked.
   */
  get everMade(): boolean {
    this.#refresh()
    return this.#stamp !== ''
  }

  list(): TokenInfo[] {
    this.#refresh(true)
    return [...this.#byHash.values()].map(({ stored: { hash: _hash, ...info } }) => info)
  }

  /** Creates a token, and removes those that have expired. Only this return value contains the secret. */
  create({
    agent,
    grants = [{ rights: ['read', 'write'] }],
    expiresMs,
  }: NewToken): TokenInfo & { readonly token: string } {
    checkName(agent, 'agent name', limits.agentBytes)
    this.#refresh(true)
    const isValid = ({ expiresMs: endMs = Infinity }: TokenInfo): boolean => endMs > this.#now()
    if (this.#stored().filter(isValid).length >= limits.agentTokens) {
      throw new SkeinError('too_large', `a node holds at most ${limits.agentTokens} tokens`, {
        limit: limits.agentTokens,
      })
    }
    const token = `skt1_${randomBytes(32).toString('base64url')}`
    const info: TokenInfo = {
      id: randomBytes(6).toString('hex'),
      agent,
      grants: validateGrants(grants),
      createdMs: this.#now(),
      ...(expiresMs !== undefined && { expiresMs }),
    }
    this.#change((tokens) => [...tokens.filter(isValid), { ...info, hash: hashOf(token).toString('hex') }])
    return { ...info, token }
  }

  /** Revokes a token at once. Returns false if there is no token with this id. */
  revoke(id: string): boolean {
    this.#refresh(true)
    if (!this.#stored().some((stored) => stored.id === id)) return false
    this.#change((tokens) => tokens.filter((stored) => stored.id !== id))
    return true
  }

  /** The caller that owns this token, if it is valid. */
  find(token: string): Caller | undefined {
    if (!tokenPattern.test(token)) return undefined
    this.#refresh()
    const hash = hashOf(token)
    // The lookup uses a hash of the input, so its timing reveals nothing useful. The comparison takes constant time
    // anyway.
    const name = hash.toString('hex')
    if (this.#metrics.has(name)) return metricsReader
    // The token may have been created since the last check.
    if (!this.#byHash.has(name)) this.#refresh(true)
    const record = this.#byHash.get(name)
    if (record === undefined || !timingSafeEqual(hash, Buffer.from(record.stored.hash, 'hex'))) return undefined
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
    // Deleting the file does not lift the token requirement.
    if (stats === undefined) return
    const stamp = `${stats.ino}:${stats.mtimeMs}:${stats.size}`
    if (stamp === this.#stamp) return
    this.#setTokens(parseTokenFile(readTokenFile(this.#path), this.#path), stamp)
  }

  #setTokens(tokens: readonly StoredToken[], stamp: string): void {
    this.#byHash = new Map(
      tokens.map((stored) => [
        stored.hash,
        { stored, caller: { id: `token:${stored.id}`, agent: stored.agent, grants: stored.grants } },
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
      return `${JSON.stringify({ version, tokens: change(this.#stored()) }, undefined, 2)}\n`
    }
    replaceSecretFile(this.#path, content, dirname(this.#path))
    this.#refresh(true)
  }
}

function hashOf(token: string): Buffer {
  return createHash('sha256').update(token).digest()
}

function validateGrants(grants: NonNullable<NewToken['grants']>): Grant[] {
  if (grants.length === 0 || grants.length > limits.tokenGrants) {
    throw new SkeinError('invalid_argument', `a token has 1 to ${limits.tokenGrants} grants`, { argument: 'grants' })
  }
  return grants.map(({ space = '*', prefix = '', rights: permissions }) => {
    checkName(space, 'space name', limits.spaceNameBytes)
    if (permissions.length === 0 || !permissions.every((right) => rights.includes(right))) {
      throw new SkeinError('invalid_argument', `rights are some of ${rights.join(', ')}`, { argument: 'rights' })
    }
    return { space, prefix, rights: [...new Set(permissions)] }
  })
}

function readTokenFile(path: string): string {
  try {
    return readFileSync(path, 'utf8')
  } catch (error) {
    const { code = '' } = error as NodeJS.ErrnoException
    throw new SkeinError(
      'file_failed',
      `${path} cannot be read (${code}): it has to belong to the user that the node runs as`,
      {},
      error,
    )
  }
}

export const grantsSchema = listOf(
  object({
    space: { ...string, description: '`*` for all.' },
    prefix: string,
    'isKey?': { ...boolean, description: 'Only the entry with this key.' },
    rights: listOf(oneOf(rights)),
  }),
)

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
      grants: grantsSchema,
    }),
  ),
})

/** An invalid file is an error: ignoring it could admit callers without a token. */
function parseTokenFile(content: string, path: string): readonly StoredToken[] {
  try {
    const file = JSON.parse(content) as ValueOf<typeof tokenFile>
    check(tokenFile, file)
    return file.tokens
  } catch (error) {
    throw new SkeinError('malformed', `${path} is not a file of tokens as this version writes it`, {}, error)
  }
}
