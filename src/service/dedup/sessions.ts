/**
 * Stream sessions make writes exactly-once across reconnects. The node retains the response to each write until the
 * client confirms it. If a response is lost with its connection, the client resends the write and receives the retained
 * response; the write is not executed again.
 *
 * A client numbers its writes, and reports the number up to which it has received responses. Only responses in flight
 * are therefore retained, and none that is still needed is dropped because of age or count. If there is no capacity for
 * another response, the write is rejected.
 *
 * Each row on disk holds a few dozen responses. It is written in the same batch as their writes, so after a crash
 * either both exist or neither does. These rows are not replicated.
 */
import { fromUtf8 } from '../../base/encoding/bytes.ts'
import { SkeinError } from '../../base/errors.ts'
import { limits } from '../../base/limits.ts'
import { encodeValue } from '../../base/encoding/encode-value.ts'
import { tryDecodeValue } from '../../base/encoding/msgpack.ts'
import { localKey } from '../../replica/row-keys.ts'
import type { SkeinNode } from '../../node/node.ts'
import { DeferredWrites } from './deferred-writes.ts'
import type { ReplayedResponse } from './idempotency.ts'
import { FairQuota, type QuotaItem } from '../fair-quota.ts'
import { roughSize, type Value } from '../../base/encoding/value.ts'

const rowPrefix = 'http/session/'
/**
 * The number of retained responses per store row. A row is rewritten in full by every batch that adds a response to it.
 * Untuned.
 */
const responsesPerRow = 64
const namePattern = /^[\w-]{8,64}$/
const dayMs = 24 * 60 * 60 * 1000
/**
 * The retry delay suggested to a client whose write was rejected because too many of its responses are unconfirmed.
 * Untuned; clients confirm responses several times a second.
 */
const retryAfterMs = 1000
/**
 * The responses of a client that has been disconnected for this long may be evicted. Untuned; a live client reconnects
 * within seconds.
 */
const evictableAfterMs = 60_000
/**
 * Maximum number of sessions that the node remembers. Only `limits.sessions` of them may retain responses; the others
 * cost about 2 MB in total. Untuned.
 */
const maxSessions = 4 * limits.sessions

/**
 * Limit on the bytes of retained responses that are loaded at startup. It is twice the runtime limit, because each
 * caller's last response may overshoot that limit.
 */
const maxLoadedBytes = 2 * limits.sessionBytes

interface RetainedResponse {
  readonly response: Value
  readonly quotaItem: QuotaItem<number>
  /** The number of the commit batch that writes both the response and its write to disk. */
  readonly batch: number
}

/**
 * An item of a stored row: the number of a write, and the response to that write. An item without a response is a
 * marker, which records that all responses up to that number were evicted.
 */
type StoredResponse = readonly [number: number, response?: Value]

export class StreamSession {
  readonly name: string
  readonly caller: string
  readonly deferred: DeferredWrites = new DeferredWrites()
  atMs: number
  readonly #node: SkeinNode
  readonly #sessions: Sessions
  /** Responses by row, and within a row by write number. */
  readonly #rows = new Map<number, Map<number, RetainedResponse>>()
  /** The number of connections that use this session. */
  users = 0
  #confirmed = 0
  #evictedUpTo = 0
  /**
   * The number of the first write that was rejected because there was no room to retain its response. Writes with
   * higher numbers are rejected too, until the client resends that write or confirms its number.
   */
  #firstRejected = Infinity
  size = 0
  /** The store row that was most recently scheduled for writing, and the batch that will write it. */
  #lastScheduled = { batch: 0, row: -1 }

  constructor(node: SkeinNode, sessions: Sessions, name: string, atMs: number) {
    this.#node = node
    this.#sessions = sessions
    this.caller = name.slice(0, name.lastIndexOf('/'))
    this.name = name
    this.atMs = atMs
  }

  /**
   * Returns the retained response, or undefined if the write is new. Throws if the response was evicted, or if there is
   * no capacity for another one.
   */
  replay(number: number): ReplayedResponse | undefined {
    if (number <= this.#evictedUpTo) {
      throw new SkeinError(
        'outcome_unknown',
        `the response to write ${number} was evicted while the client was disconnected`,
      )
    }
    if (number <= this.#confirmed) {
      throw new SkeinError('invalid_argument', `write ${number} of this session has already been confirmed`, {
        argument: 'number',
      })
    }
    const response = this.retained(number)
    if (response !== undefined) return response
    if (this.size >= limits.sessionResponses) {
      throw new SkeinError('rate_limited', `this session has ${this.size} unconfirmed responses; confirm them first`)
    }
    const sessions = this.#sessions
    if (sessions.isFullFor(this.caller)) sessions.clear(this.caller)
    if (number > this.#firstRejected || sessions.isFullFor(this.caller)) {
      this.#firstRejected = Math.min(this.#firstRejected, number)
      throw new SkeinError('rate_limited', 'unconfirmed responses exceed the size limit; confirm them first', {
        retryAfterMs,
      })
    }
    if (number === this.#firstRejected) this.#firstRejected = Infinity
    return undefined
  }

  retained(number: number): ReplayedResponse | undefined {
    const retained = this.#rows.get(rowOf(number))?.get(number)
    return retained && { response: retained.response, durable: () => this.#node.whenStored(retained.batch) }
  }

  /**
   * Retains the response to a write. Must be called synchronously with the write, so that both are stored in one batch.
   */
  retain(number: number, response: Value): void {
    const row = rowOf(number)
    let responses = this.#rows.get(row)
    if (responses === undefined) this.#rows.set(row, (responses = new Map<number, RetainedResponse>()))
    const { replica } = this.#node
    const { batch } = replica
    // Schedule the row for writing only once per commit batch. The row is encoded only when the batch is written, so it
    // will include any responses that are added until then.
    if (this.#lastScheduled.batch !== batch || this.#lastScheduled.row !== row) {
      this.#lastScheduled = { batch, row }
      this.#store(row)
    }
    this.#put(responses, number, response, batch)
  }

  #store(row: number): void {
    const batch = this.#node.replica.putLocal(this.#key(row), () => this.#encodeRow(row))
    this.#node.requestCommit(batch, 'memory')
  }

  #put(responses: Map<number, RetainedResponse>, number: number, response: Value, batch: number): void {
    responses.set(number, {
      response,
      batch,
      quotaItem: this.#sessions.quota.hold(this.caller, number, roughSize(response)),
    })
    this.size++
  }

  /** Records that the client has all responses up to this number, and will not resend those writes. */
  confirm(upTo: number): void {
    if (upTo <= this.#confirmed) return
    this.#confirmed = upTo
    this.deferred.confirm(upTo)
    if (upTo >= this.#firstRejected) this.#firstRejected = Infinity
    for (const [row, responses] of this.#rows) {
      if ((row + 1) * responsesPerRow - 1 <= upTo) this.#drop(row, responses)
      else if (row * responsesPerRow <= upTo) this.#release(responses, upTo)
    }
    this.atMs = this.#node.now()
  }

  /** @internal Loads a row from disk. */
  load(row: number, storedResponses: readonly StoredResponse[]): void {
    const responses = new Map<number, RetainedResponse>()
    this.#rows.set(row, responses)
    for (const [number, response] of storedResponses) {
      if (response === undefined) this.#evictedUpTo = Math.max(this.#evictedUpTo, number)
      else this.#put(responses, number, response, 0)
    }
  }

  /**
   * Evicts the responses of a disconnected client to free capacity. If the client returns and retries one of those
   * writes, it gets the error `outcome_unknown`.
   */
  forget(): void {
    if (this.size === 0) return
    for (const responses of this.#rows.values()) this.#evictedUpTo = Math.max(this.#evictedUpTo, ...responses.keys())
    this.end()
    const row = rowOf(this.#evictedUpTo)
    this.#rows.set(row, new Map())
    this.#store(row)
  }

  end(): void {
    for (const [row, responses] of this.#rows) this.#drop(row, responses)
  }

  /** Whether the client has received all of its responses. */
  get isIdle(): boolean {
    if (this.#evictedUpTo > this.#confirmed) return false
    for (const responses of this.#rows.values())
      for (const number of responses.keys()) if (number > this.#confirmed) return false
    return true
  }

  /**
   * Removes the responses up to the write number `upTo` from memory. Their row on disk is deleted only once the client
   * has confirmed all responses in it.
   */
  #release(responses: Map<number, RetainedResponse>, upTo: number): void {
    for (const [number, { quotaItem }] of responses) {
      if (number > upTo) continue
      responses.delete(number)
      this.#sessions.quota.release(quotaItem)
      this.size--
    }
  }

  #drop(row: number, responses: Map<number, RetainedResponse>): void {
    this.#release(responses, Infinity)
    this.#rows.delete(row)
    this.#lastScheduled = { batch: 0, row: -1 }
    this.#node.requestCommit(this.#node.replica.putLocal(this.#key(row), undefined), 'memory')
  }

  #encodeRow(row: number): Uint8Array | undefined {
    const responses = this.#rows.get(row)
    const evicted = rowOf(this.#evictedUpTo) === row ? [[this.#evictedUpTo]] : []
    return (
      responses &&
      encodeValue([this.atMs, ...evicted, ...[...responses].map(([number, { response }]) => [number, response])])
    )
  }

  #key(row: number): Uint8Array {
    return localKey(`${rowPrefix}${this.name}/${row.toString(36)}`)
  }
}

export class Sessions {
  readonly #node: SkeinNode
  /** Ordered by last use, the most recent last. */
  readonly #all = new Map<string, StreamSession>()
  /** @internal Accounts for the bytes of all retained responses. */
  readonly quota: FairQuota<number> = new FairQuota<number>()

  private constructor(node: SkeinNode) {
    this.#node = node
  }

  static async open(node: SkeinNode): Promise<Sessions> {
    const sessions = new Sessions(node)
    const prefix = localKey(rowPrefix)
    for await (const page of node.localRows(prefix)) {
      for (const [key, bytes] of page) {
        const name = fromUtf8(key.subarray(prefix.length))
        const at = name.lastIndexOf('/')
        const row = fromRow(bytes)
        if (row === undefined || row.atMs < node.now() - dayMs || sessions.quota.size >= maxLoadedBytes) {
          node.replica.putLocal(key, undefined)
          continue
        }
        const session = sessions.#get(name.slice(0, at), row.atMs)
        session.atMs = Math.max(session.atMs, row.atMs)
        session.load(Number.parseInt(name.slice(at + 1), 36), row.storedResponses)
      }
    }
    for (const session of [...sessions.#all.values()].sort((a, b) => a.atMs - b.atMs)) sessions.#touch(session)
    return sessions
  }

  /** Opens a caller's session. All connections of the caller share it. */
  open(caller: string, name: string): StreamSession {
    if (!namePattern.test(name)) {
      throw new SkeinError('invalid_argument', 'a session name must consist of 8 to 64 letters, digits, - or _', {
        argument: 'session',
      })
    }
    const qualifiedName = `${caller}/${name}`
    const session = this.#get(qualifiedName, this.#node.now())
    this.#touch(session)
    session.users++
    if (this.#all.size > limits.sessions) this.#trim()
    return session
  }

  /** Called when a connection ends. The session is deleted if its client has all responses. */
  leave(session: StreamSession): void {
    session.users--
    session.atMs = this.#node.now()
    if (session.users > 0 || !session.isIdle) return this.#touch(session)
    session.end()
    this.#all.delete(session.name)
  }

  /** Marks the session as the most recently used one. */
  #touch(session: StreamSession): void {
    this.#all.delete(session.name)
    this.#all.set(session.name, session)
  }

  #get(name: string, atMs: number): StreamSession {
    let session = this.#all.get(name)
    if (session === undefined) this.#all.set(name, (session = new StreamSession(this.#node, this, name, atMs)))
    return session
  }

  /**
   * @internal Reports whether the caller has used up its share of the memory for retained responses. A caller's share
   * is used up once it holds as many bytes as are still free, so no caller can starve the others.
   */
  isFullFor(caller: string): boolean {
    return this.quota.sizeOf(caller) + this.quota.size >= limits.sessionBytes
  }

  /**
   * @internal Frees capacity for a caller by evicting the responses of its disconnected clients, longest disconnected
   * first.
   */
  clear(caller: string): void {
    const cutoffMs = this.#node.now() - evictableAfterMs
    for (const [name, session] of this.#all) {
      if (!this.isFullFor(caller)) return
      if (session.users === 0 && session.atMs <= cutoffMs && name.startsWith(`${caller}/`)) session.forget()
    }
  }

  /**
   * Enforces the two limits on the number of sessions:
   * - Beyond `limits.sessions`, a session loses its responses. If its client returns and retries a write, it gets an
   *   error.
   * - Beyond `maxSessions`, a session is deleted entirely. A retried write would then be executed again.
   *
   * The sessions are taken from the caller with the most disconnected sessions, so that a caller that opens many
   * sessions cannot displace those of others.
   */
  #trim(): void {
    const withResponses = [...this.#all.values()].filter(({ size }) => size > 0)
    for (const session of unusedOfLargestCaller(withResponses).slice(
      0,
      Math.max(0, withResponses.length - limits.sessions),
    ))
      session.forget()
    for (const session of unusedOfLargestCaller(this.#all.values()).slice(
      0,
      Math.max(0, this.#all.size - maxSessions),
    )) {
      session.end()
      this.#all.delete(session.name)
    }
  }
}

/**
 * Finds the caller with the most sessions that no connection uses, and returns those sessions in their original order.
 */
function unusedOfLargestCaller(sessions: Iterable<StreamSession>): readonly StreamSession[] {
  const byCaller = Map.groupBy(sessions, ({ users, caller }) => (users === 0 ? caller : undefined))
  byCaller.delete(undefined)
  const [largest = []] = [...byCaller.values()].toSorted((a, b) => b.length - a.length)
  return largest
}

function rowOf(number: number): number {
  return Math.floor(number / responsesPerRow)
}

/** Undefined if the row has an unknown format. */
function fromRow(
  bytes: Uint8Array,
): { readonly atMs: number; readonly storedResponses: readonly StoredResponse[] } | undefined {
  const parts = tryDecodeValue(bytes)
  if (!Array.isArray(parts)) return undefined
  const [atMs, ...storedResponses] = parts as readonly Value[]
  if (
    typeof atMs !== 'number' ||
    !storedResponses.every((item) => Array.isArray(item) && typeof item[0] === 'number')
  ) {
    return undefined
  }
  return { atMs, storedResponses: storedResponses as unknown as readonly StoredResponse[] }
}
