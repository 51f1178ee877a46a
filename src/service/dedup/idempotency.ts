/**
 * Caches responses by Idempotency-Key, so that a client that received no response can safely retry. The cache is not
 * replicated. A response is stored in the same batch as its write, so after a crash either both exist or neither does.
 *
 * Only responses to successful writes are cached. A rejected request changed nothing, and may be retried under the same
 * key. Age, count and size are limited. When the cache is full, the caller that holds the most has its oldest response
 * evicted.
 */
import { createHash } from 'node:crypto'
import { fromUtf8 } from '../../base/encoding/bytes.ts'
import { SkeinError } from '../../base/errors.ts'
import { limits } from '../../base/limits.ts'
import { encodeValue } from '../../base/encoding/encode-value.ts'
import { tryDecodeValue } from '../../base/encoding/msgpack.ts'
import type { Value } from '../../base/encoding/value.ts'
import { localKey } from '../../replica/row-keys.ts'
import type { SkeinNode } from '../../node/node.ts'
import { FairQuota, type QuotaItem } from '../fair-quota.ts'

const rowPrefix = 'http/idempotency/'
/**
 * The size of one unit of the cache's quota. Each cached response uses its size in units, rounded up, so at least one.
 * A single quota thus limits both the number of responses and their total size.
 */
const unitBytes = limits.idempotencyBytes / limits.idempotencyKeys

interface CachedResponse {
  readonly name: string
  readonly fingerprint: string
  readonly atMs: number
  readonly response: Value
  /** The number of the commit batch that writes both the response and its write to disk. */
  readonly batch: number
}

export interface ReplayedResponse {
  readonly response: Value
  /** Resolves once the write is as durable as was requested. */
  readonly durable: () => Promise<void>
}

export class Idempotency {
  readonly #node: SkeinNode
  /** The cached responses, by the digest of caller and key. */
  readonly #responses = new Map<string, QuotaItem<CachedResponse>>()
  readonly #quota = new FairQuota<CachedResponse>()

  private constructor(node: SkeinNode) {
    this.#node = node
  }

  static async open(node: SkeinNode): Promise<Idempotency> {
    const table = new Idempotency(node)
    const rows: Row[] = []
    const prefix = localKey(rowPrefix)
    for await (const page of node.localRows(prefix)) {
      for (const [key, row] of page) {
        const cached = fromRow(fromUtf8(key.subarray(prefix.length)), row)
        if (cached === undefined || cached.atMs < table.#oldestMs) node.replica.putLocal(key, undefined)
        else rows.push(cached)
      }
    }
    for (const row of rows.sort((a, b) => a.atMs - b.atMs)) table.#put(row)
    return table
  }

  get size(): number {
    return this.#responses.size
  }

  /** Returns the number of responses cached for each caller. A large response counts several times. */
  sizes(): Iterable<readonly [caller: string, size: number]> {
    return this.#quota.sizes()
  }

  /** Returns the earlier response, if any. Throws if the key was used for a different request. */
  replay(caller: string, key: string, fingerprint: string): ReplayedResponse | undefined {
    const cached = this.#responses.get(nameOf(caller, key))?.item
    if (cached === undefined || cached.atMs < this.#oldestMs) return undefined
    if (cached.fingerprint !== fingerprint) {
      throw new SkeinError('idempotency_conflict', 'this Idempotency-Key was already used for a different request')
    }
    return { response: cached.response, durable: () => this.#node.whenStored(cached.batch) }
  }

  /**
   * Caches a response. Must be called synchronously with the write, so that both are stored in one batch.
   *
   * `holder` says whose quota the response counts against, by default the caller's. On a node without tokens, all
   * requests have the same caller, so `holder` then includes the agent's name to give each agent its own share.
   */
  retain(caller: string, key: string, fingerprint: string, response: Value, holder: string = caller): void {
    const name = nameOf(caller, key)
    const atMs = this.#node.now()
    const row = encodeValue([fingerprint, atMs, response, holder])
    const batch = this.#node.replica.putLocal(localKey(rowPrefix + name), row)
    this.#node.requestCommit(batch, 'memory')
    this.#put({ name, fingerprint, atMs, response, batch, holder, sizeBytes: row.length + name.length })
  }

  get #oldestMs(): number {
    return this.#node.now() - limits.idempotencyMs
  }

  #put({ holder, sizeBytes, ...cached }: Row): void {
    const previous = this.#responses.get(cached.name)
    if (previous !== undefined) this.#quota.release(previous)
    this.#responses.set(cached.name, this.#quota.hold(holder, cached, Math.ceil(sizeBytes / unitBytes)))
    for (let victim = this.#nextEviction(holder); victim !== undefined; victim = this.#nextEviction(holder)) {
      const { name } = victim.item
      this.#quota.release(victim)
      this.#responses.delete(name)
      this.#node.requestCommit(this.#node.replica.putLocal(localKey(rowPrefix + name), undefined), 'memory')
    }
  }

  /**
   * Returns the next response to evict, if any, after `holder` has added a response. If the oldest response of `holder`
   * has expired, returns that one. Otherwise, if the cache is over its limit, returns the oldest response of whichever
   * holder uses the most quota.
   */
  #nextEviction(holder: string): QuotaItem<CachedResponse> | undefined {
    const own = this.#quota.oldestOf(holder)
    if (own !== undefined && own.item.atMs < this.#oldestMs) return own
    return this.#quota.size > limits.idempotencyKeys ? this.#quota.oldestOfLargest() : undefined
  }
}

/**
 * Returns the cache key for a caller's Idempotency-Key. It is a hash, because both inputs may have any length and
 * contain any characters.
 */
function nameOf(caller: string, key: string): string {
  return createHash('sha256')
    .update(JSON.stringify([caller, key]))
    .digest('base64url')
}

/** Hashes a request's target and content, to detect an Idempotency-Key that is reused for a different request. */
export function fingerprintOf(parts: readonly unknown[]): string {
  let text: string
  try {
    text = JSON.stringify(parts)
  } catch (error) {
    if (error instanceof TypeError)
      throw new SkeinError(
        'invalid_argument',
        'a number has too many digits to be represented exactly; send it as a string',
      )
    // JSON.stringify overflowed the stack. A value nested this deeply would be rejected anyway.
    throw new SkeinError('too_large', 'the request is nested too deeply', {}, error)
  }
  return createHash('sha256').update(text).digest('base64url')
}

interface Row extends CachedResponse {
  readonly holder: string
  readonly sizeBytes: number
}

/**
 * Decodes a row. Returns undefined for an unknown format; the row is then dropped, and a retried request is executed
 * again.
 */
function fromRow(name: string, row: Uint8Array): Row | undefined {
  const parts = tryDecodeValue(row)
  if (!Array.isArray(parts)) return undefined
  const [fingerprint, atMs, response, holder] = parts as readonly Value[]
  if (
    typeof fingerprint !== 'string' ||
    typeof atMs !== 'number' ||
    response === undefined ||
    typeof holder !== 'string'
  )
    return undefined
  return { name, fingerprint, atMs, response, batch: 0, holder, sizeBytes: row.length + name.length }
}
