/**
 * Tokens that an operator provides in a read-only file, such as a Kubernetes Secret. All nodes that are given the same
 * file accept the same tokens. Each line is `AGENT TOKEN GRANT...`, with `issued=TIME` or `allowance=SIZE` among the
 * grants. Blank lines and lines that start with `#` are ignored.
 */
import { createHash } from 'node:crypto'
import { readFileSync } from 'node:fs'
import { SkeinError } from '../../base/errors.ts'
import { limits } from '../../base/limits.ts'
import { rejectReservedAgent } from '../../base/reserved-keys.ts'
import { checkName } from '../../handles/write-settings.ts'
import { parseGrant } from './permissions.ts'
import type { RevocableToken } from './revocations.ts'
import { tokenPattern, validateGrants } from './tokens.ts'

/** Together with `recheckIntervalMs`, this must stay below the second within which a change reaches open streams. */
const reloadIntervalMs = 200
/** How far the clock of the file's author may be ahead of this node's. */
const clockToleranceMs = 30_000

export class ProvisionedTokens {
  readonly #path: string
  readonly #onError: (error: SkeinError) => void
  /** Keyed by hash, so that the timing of a lookup reveals nothing about valid tokens. */
  #byHash: ReadonlyMap<string, RevocableToken>
  #lastReadMs = performance.now()
  #lastText: string
  #lastError = ''

  /**
   * Throws if the file is missing or invalid. If it becomes so later, the previous tokens stay valid, so that a typo
   * does not lock out every agent, and `onError` is called once.
   */
  constructor(path: string, onError: (error: SkeinError) => void = () => undefined) {
    this.#path = path
    this.#onError = onError
    this.#lastText = readText(path)
    this.#byHash = parseTokens(this.#lastText, path)
  }

  /** A change to the file takes effect within a second. */
  find(token: string): RevocableToken | undefined {
    if (performance.now() - this.#lastReadMs >= reloadIntervalMs) this.#reload()
    return this.#byHash.get(hashOf(token))
  }

  #reload(): void {
    this.#lastReadMs = performance.now()
    try {
      const text = readText(this.#path)
      if (text !== this.#lastText) this.#byHash = parseTokens(text, this.#path)
      this.#lastText = text
      this.#lastError = ''
    } catch (error) {
      if (!(error instanceof SkeinError)) throw error
      if (error.message !== this.#lastError) this.#onError(error)
      this.#lastError = error.message
    }
  }
}

function hashOf(token: string): string {
  return createHash('sha256').update(token).digest('hex')
}

function readText(path: string): string {
  try {
    return readFileSync(path, 'utf8')
  } catch (error) {
    const { code = '' } = error as NodeJS.ErrnoException
    throw new SkeinError('file_failed', `cannot read the token file ${path} (${code})`, {}, error)
  }
}

/**
 * A token without a time is older than every revocation. A time in the future is invalid, because the token would
 * outlive a revocation.
 */
function parseIssued(text: string | undefined): number | undefined {
  if (text === undefined) return 0
  const issuedMs = /T.*(?:Z|[+-]\d\d:\d\d)$/.test(text) ? Date.parse(text) : Number.NaN
  return issuedMs <= Date.now() + clockToleranceMs ? issuedMs : undefined
}

/** Returns NaN unless the text is a positive integer, optionally followed by KiB, MiB or GiB. */
function parseSize(text: string): number {
  const [, number, unit] = /^([1-9]\d{0,11})(?:([KMG])iB)?$/.exec(text) ?? []
  return Number(number) * 1024 ** (unit === undefined ? 0 : 1 + 'KMG'.indexOf(unit))
}

/** An error names the line but never quotes it, because any of its fields could be a misplaced token. */
function parseTokens(text: string, path: string): Map<string, RevocableToken> {
  const byHash = new Map<string, RevocableToken>()
  for (const [index, line] of text.split('\n').entries()) {
    const [agent = '', token = '', ...words] = line.trim().split(/\s+/)
    if (agent === '' || agent.startsWith('#')) continue
    const invalid = (reason: string): SkeinError => new SkeinError('malformed', `${path}, line ${index + 1}: ${reason}`)
    if (!tokenPattern.test(token)) {
      throw invalid('must be AGENT TOKEN GRANT..., where TOKEN is skt1_ followed by 43 base64url characters')
    }
    const option = (name: string): string | undefined =>
      words.find((word) => word.startsWith(`${name}=`))?.slice(name.length + 1)
    const issuedMs = parseIssued(option('issued'))
    if (issuedMs === undefined) throw invalid('issued must be a time in the past, such as 2026-01-31T12:00:00Z')
    const allowance = option('allowance')
    const allowanceBytes = allowance === undefined ? undefined : parseSize(allowance)
    if (Number.isNaN(allowanceBytes)) throw invalid('allowance must be a size, such as 16MiB')
    const grantTexts = words.filter((word) => !/^(?:issued|allowance)=/.test(word))
    const grants = grantTexts.map(parseGrant).filter((grant) => grant !== undefined)
    if (grants.length === 0 || grants.length < grantTexts.length) {
      throw invalid('the token must be followed by grants of the form PERMISSIONS[:SPACE[/PREFIX]]')
    }
    const hash = hashOf(token)
    if (byHash.has(hash)) throw invalid('an earlier line has the same token')
    if (byHash.size === limits.agentTokens) throw invalid(`the file must have at most ${limits.agentTokens} tokens`)
    try {
      rejectReservedAgent(checkName(agent, 'agent name', limits.agentBytes))
      const id = `${agent}-${hash.slice(0, 12)}`
      const caller = {
        id: `token:${id}`,
        agent,
        isAgent: true,
        grants: validateGrants(grants),
        allowanceBytes,
      }
      byHash.set(hash, { id, caller, issuedMs })
    } catch {
      throw invalid('the agent name or a space name is invalid, or there are too many grants')
    }
  }
  return byHash
}
