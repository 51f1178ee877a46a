/**
 * Caches responses by Idempotency-Key, so that a client that received no response can safely retry. The cache is not
 * replicated. A response is stored in the same batch as its write, so after a crash either both exist or neither does.
 *
 * Only responses to successful writes are cached. A rejected request changed nothing, and may be retried under the same
 * key. Age, count and size are limited. When the cache is full, the caller that holds the most has its oldest response
 * evicted.
 */
import { createHash } from 'node:crypto'
import { fromUtf8 } from '../base/bytes.ts'
import { SkeinError } from '../base/errors.ts'
import { limits } from '../base/limits.ts'
import { encodeValue, tryDecodeValue } from '../base/msgpack.ts'
import type { Value } from '../base/value.ts'
import { localKey } from '../replica/row-keys.ts'
import type { SkeinNode } from '../node/node.ts'
import { FairQuota, type QuotaItem } from './shares.ts'

const rowPrefix = 'http/idempotency/'
/** A response is charged in units of this size, rounded up, so that one total limits both count and bytes. */
const unitBytes = limits.idempotencyBytes / limits.idempotencyKeys

interface CachedResponse {
  readonly name: string
  readonly fingerprint: string
  readonly atMs: number
  readonly answer: Value
  /** The batch that stores both the response and its write. */
  readonly batch: number
}

export interface ReplayedResponse {
  readonly answer: Value
  /** Resolves once the write is as durable as was requested. */
  readonly durable: () => Promise<void>
}

export class Idempotency {
  readonly #node: SkeinNode
  /** The cached responses, by the digest of caller and key. */
  readonly #responses = new Map<string, QuotaItem<CachedResponse>>()
  readonly #shares = new FairQuota<CachedResponse>()

  private constructor(node: SkeinNode) {
    this.#node = node
  }

  static async open(node: SkeinNode): Promise<Idempotency> {
    const table = new Idempotency(node)
    const rows: Row[] = []
    const prefix = localKey(rowPrefix)
    for await (const page of node.kept(prefix)) {
      for (const [key, row] of page) {
        const cached = fromRow(fromUtf8(key.subarray(prefix.length)), row)
        if (cached === undefined || cached.atMs < table.#oldestMs) node.replica.keep(key, undefined)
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
    return this.#shares.sizes()
  }

  /** Returns the earlier response, if any. Throws if the key was used for a different request. */
  replay(caller: string, key: string, fingerprint: string): ReplayedResponse | undefined {
    const cached = this.#responses.get(nameOf(caller, key))?.item
    if (cached === undefined || cached.atMs < this.#oldestMs) return undefined
    if (cached.fingerprint !== fingerprint) {
      throw new SkeinError('idempotency_conflict', 'this Idempotency-Key was used for another request')
    }
    return { answer: cached.answer, durable: () => this.#node.whenStored(cached.batch) }
  }

  /**
   * Caches a response. Must run in the same synchronous step as the write. The response counts against the quota of
   * `holder`: without tokens all requests have the same caller, so each agent that they name gets its own quota.
   */
  keep(caller: string, key: string, fingerprint: string, answer: Value, holder: string = caller): void {
    const name = nameOf(caller, key)
    const atMs = this.#node.now()
    const row = encodeValue([fingerprint, atMs, answer, holder])
    const batch = this.#node.replica.keep(localKey(rowPrefix + name), row)
    this.#node.wrote(batch, 'memory')
    this.#put({ name, fingerprint, atMs, answer, batch, holder, sizeBytes: row.length + name.length })
  }

  get #oldestMs(): number {
    return this.#node.now() - limits.idempotencyMs
  }

  #put({ holder, sizeBytes, ...cached }: Row): void {
    const previous = this.#responses.get(cached.name)
    if (previous !== undefined) this.#shares.release(previous)
    this.#responses.set(cached.name, this.#shares.hold(holder, cached, Math.ceil(sizeBytes / unitBytes)))
    for (let victim = this.#nextEviction(holder); victim !== undefined; victim = this.#nextEviction(holder)) {
      const { name } = victim.item
      this.#shares.release(victim)
      this.#responses.delete(name)
      this.#node.wrote(this.#node.replica.keep(localKey(rowPrefix + name), undefined), 'memory')
    }
  }

  /**
   * Returns the next response to evict: an expired one of this holder or, if the cache is over its limit, the oldest of
   * the largest holder.
   */
  #nextEviction(holder: string): QuotaItem<CachedResponse> | undefined {
    const own = this.#shares.oldestOf(holder)
    if (own !== undefined && own.item.atMs < this.#oldestMs) return own
    return this.#shares.size > limits.idempotencyKeys ? this.#shares.oldestOfLargest() : undefined
  }
}

/** A digest, because callers and keys may have any length and any characters. */
function nameOf(caller: string, key: string): string {
  return createHash('sha256')
    .update(JSON.stringify([caller, key]))
    .digest('base64url')
}

/** Two requests are the same if their targets and contents are equal. */
export function fingerprintOf(parts: readonly unknown[]): string {
  let text: string
  try {
    text = JSON.stringify(parts)
  } catch (error) {
    if (error instanceof TypeError)
      throw new SkeinError('invalid_value', 'it has more digits than a number can hold; send it as a string')
    // JSON.stringify ran out of stack. A value nested this deeply would be refused anyway.
    throw new SkeinError('too_deep', 'the request is nested too deeply', {}, error)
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
  const [fingerprint, atMs, answer, holder] = parts as readonly Value[]
  if (typeof fingerprint !== 'string' || typeof atMs !== 'number' || answer === undefined || typeof holder !== 'string')
    return undefined
  return { name, fingerprint, atMs, answer, batch: 0, holder, sizeBytes: row.length + name.length }
}
