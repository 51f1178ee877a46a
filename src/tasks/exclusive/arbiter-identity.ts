/**
 * Ensures that all nodes use the same arbiter, and that the arbiter has not lost data. Otherwise it could grant a lock
 * twice. The arbiter is a store with conditional writes, and its object `fleet` holds a random id. Every space with
 * exclusive tasks records that id too, and a node acquires and uses locks only while the two ids match.
 *
 * The storage may be wiped, restored, replaced by a standby that lacks the latest writes, or deliberately migrated. One
 * procedure, `accept`, handles all of these cases by giving the arbiter a new id:
 * 1. Clear the id in `fleet`, so that no node can acquire a lock.
 * 2. Every member records the new id and discards its locks. The members then exchange the work done under those locks.
 * 3. Write the new id to `fleet`.
 *
 * A node starts the procedure automatically if it finds that the arbiter has lost one of its writes. If a member is
 * unreachable, an operator must decide.
 */
import { SkeinError } from '../../base/errors.ts'
import { asFields, tryParseJson } from '../../base/encoding/value.ts'
import type { ArbiterId } from './arbiter-record.ts'

export interface ArbiterObject {
  readonly value: string
  readonly version: string
  /** Identifies the storage server and its timeline. If this changes, the new server may lack the latest writes. */
  readonly server?: string
}

export type ArbiterRequest =
  | { readonly kind: 'read'; readonly key: string }
  | { readonly kind: 'write'; readonly key: string; readonly value: string; readonly version: string | undefined }

/**
 * The arbiter's reply: the object for a read, or the object's new version for a write. Undefined if the object does not
 * exist or the write's condition failed.
 */
export type Reply = ArbiterObject | string | undefined

export interface Pause {
  readonly kind: 'time'
  readonly ms: number
}

/**
 * An operation that yields requests and receives their replies. The driver throws `noResponse` into it if the outcome of
 * a request is unknown.
 */
export type ArbiterSteps<T> = Generator<ArbiterRequest | Pause, T, unknown>

/**
 * The error for a request to the arbiter that got no response. If the request was a write, it may have taken effect, or
 * may still do so.
 */
export const noResponse: Error = new Error('the arbiter did not respond')

/**
 * Asks the driver to have all members record a new arbiter id and exchange their changes. Throws `replication_timeout`
 * if a member is unreachable, unless `isForced` is set. The reply is true if it is certain that no member still uses a
 * lock granted under the old id.
 */
export interface Announcement {
  readonly kind: 'announce'
  readonly arbiter: ArbiterId
  readonly isForced: boolean
}

interface FleetObject extends ArbiterId {
  /** The node that wrote this object to the arbiter. */
  readonly by: string
  readonly server?: string
}

/**
 * A pending recovery, in which this node gives the arbiter the new id `next`. `before` is the id that the arbiter had
 * when this node found the problem; it is unset if an operator requested the recovery. If the arbiter's id has changed
 * from `before`, another node has started a recovery first, and this node abandons its own.
 */
interface Recovery {
  readonly next: FleetObject
  readonly before: string | undefined
}

export interface FleetArbiterHost {
  readonly node: string
  /** The arbiter's name for messages. It contains no secrets. */
  readonly name: string
  /** How long an arbiter lock stays valid without a heartbeat from the node that holds it. */
  readonly sessionMs: number
  readonly monotonicMs: () => number
  readonly unique: () => string
  /** Returns the arbiter ids that this node's spaces have recorded. */
  readonly recordedIds: () => readonly ArbiterId[]
  readonly isMember: (node: string) => boolean
}

const fleetKey = 'fleet'
const wrongArbiterReason = 'is not the arbiter of this fleet'
const lostDataReason = 'has no data for this fleet. It is different storage than before, or has lost its data'
const rolledBackReason = 'may have lost its latest writes: it was restored, or a standby has taken over'
/** An assumed upper bound on how often one task's arbiter lock changes hands. */
const maxLockHandovers = 1_000
/**
 * Retry interval after a failed check of the arbiter's identity. An operator who fixes the cause expects to see the
 * result promptly.
 */
const checkRetryMs = 2_000

export class FleetArbiter {
  /** The reason why exclusive work is disabled on this node. */
  rejection: SkeinError | undefined
  /** Whether the last request got no response. */
  isUnreachable = false
  readonly #host: FleetArbiterHost
  #fleet: FleetObject | undefined
  #recovery: Recovery | undefined
  /**
   * The arbiter id that this node announced in a recovery that another node then completed first, with a different id.
   * Some members may have recorded this id instead of the final one, and another recovery is then needed.
   */
  #overtaken: string | undefined
  /**
   * `#checkedMs` is when the last check of the arbiter's identity was sent, and `#verifiedMs` is when the last
   * successful check was sent.
   */
  #checkedMs = -Infinity
  #verifiedMs = -Infinity

  constructor(host: FleetArbiterHost) {
    this.#host = host
  }

  /** The arbiter's id, or undefined while exclusive work is disabled. */
  get id(): string | undefined {
    return this.#fleet?.id
  }

  /** The base for lock numbers under the current arbiter id. Valid lock numbers start at `from + 1`. */
  get from(): number {
    return this.#fleet?.from ?? 0
  }

  /**
   * Compares the arbiter's id with the ids that a space with exclusive tasks has recorded, and disables exclusive work
   * if they differ. If the space has recorded no id yet, calls `note` so that it can record this one.
   */
  compare(recorded: readonly ArbiterId[], note: (arbiter: ArbiterId) => void): void {
    if (this.#fleet !== undefined && recorded.length === 0) note(this.#fleet)
    if (this.#fleet !== undefined && recorded.some(({ id }) => id !== this.id)) this.#disable(wrongArbiterReason)
  }

  /**
   * Disables exclusive work. This node does not use its arbiter locks until a later check of the arbiter's identity
   * passes.
   */
  #disable(reason: string): void {
    const { name } = this.#host
    this.#fleet = undefined
    const message = `${name} ${reason}. If it is the correct storage, run \`skein arbiter accept\``
    this.rejection = new SkeinError('misconfigured', message, { arbiter: name })
  }

  /**
   * Called when the arbiter turns out to have lost one of this node's writes. Disables exclusive work; the next `tick`
   * starts the recovery, which informs the other members.
   */
  lost(): void {
    // Schedule a recovery only if one of this node's spaces has exclusive tasks. A node without them cannot find out
    // what was done under the lost locks, so it leaves the recovery to other members.
    if (this.#host.recordedIds().length > 0) this.#recovery ??= { next: this.#next(), before: this.id }
    this.#disable(rolledBackReason)
  }

  /**
   * Called when a task's record shows a lock number that the arbiter has no record of granting. This normally means
   * that the arbiter lost data, so exclusive work is disabled. An implausibly high number is ignored, because it
   * indicates a corrupt task record. One corrupt task must not keep disabling the arbiter for all other tasks.
   */
  missingLock(lockNumber: number): void {
    if (lockNumber <= this.from + maxLockHandovers) this.lost()
  }

  *read(key: string): ArbiterSteps<ArbiterObject | undefined> {
    return (yield* this.#request({ kind: 'read', key })) as ArbiterObject | undefined
  }

  *write(key: string, value: string, version: string | undefined): ArbiterSteps<string | undefined> {
    return (yield* this.#request({ kind: 'write', key, value, version })) as string | undefined
  }

  *#request(request: ArbiterRequest): ArbiterSteps<unknown> {
    try {
      const reply = yield request
      this.isUnreachable = false
      return reply
    } catch (error) {
      this.isUnreachable ||= error === noResponse
      throw error
    }
  }

  /**
   * Checks the arbiter's identity if a check is due, and runs any pending recovery. Call it every second, or more often
   * if `sessionMs` is short.
   */
  *tick(): Generator<ArbiterRequest | Pause | Announcement, void, unknown> {
    const { sessionMs, monotonicMs } = this.#host
    const intervalMs = this.rejection === undefined ? sessionMs / 4 : checkRetryMs
    if (monotonicMs() - this.#checkedMs < intervalMs && !this.isUnreachable) return
    yield* this.check()
    if (this.#recovery !== undefined) yield* this.#recover(this.#recovery, false)
  }

  *check(): ArbiterSteps<void> {
    const { node, recordedIds, monotonicMs } = this.#host
    const sentMs = (this.#checkedMs = monotonicMs())
    let stored = yield* this.read(fleetKey)
    if (stored === undefined && this.id === undefined && recordedIds().length === 0) {
      yield* this.write(fleetKey, JSON.stringify({ ...this.#next(), from: 0 }), undefined)
      stored = yield* this.read(fleetKey)
    }
    const fleet = stored && parseFleetObject(stored.value)
    // Discard this response if a check that was sent later has already succeeded.
    if (sentMs < this.#verifiedMs) return
    if (stored === undefined || fleet === undefined) return this.#disable(lostDataReason)
    if (this.#isReplaced(fleet, this.#recovery?.before)) this.#recovery = undefined
    if (this.#recovery !== undefined) return
    // This node cleared the arbiter's id to start a recovery, and restarted before it finished. Resume the recovery.
    if (fleet.id === '' && fleet.by === node) this.#recovery = { next: this.#next(), before: '' }
    if (fleet.id === '') return this.#disable(`was disabled by node ${fleet.by}, which has not re-enabled it yet`)
    if (recordedIds().some(({ id }) => id !== fleet.id)) {
      if (recordedIds().some(({ id }) => id === this.#overtaken))
        this.#recovery = { next: this.#next(), before: fleet.id }
      return this.#disable(wrongArbiterReason)
    }
    if (!this.#isOurs(fleet)) {
      const reason = `was first used by node ${fleet.by}, which this node does not know`
      return this.#disable(`${reason}. Either it belongs to another fleet, or the two nodes have not connected yet`)
    }
    const { server = fleet.server } = stored
    this.#fleet = fleet
    if (fleet.server !== undefined && fleet.server !== server) return this.lost()
    this.rejection = undefined
    this.#verifiedMs = sentMs
    // Add the storage server's identity to the `fleet` object if the node that wrote the object did not know it.
    if (fleet.server !== server) yield* this.write(fleetKey, JSON.stringify({ ...fleet, server }), stored.version)
  }

  #isOurs({ id, by }: FleetObject): boolean {
    const { node, isMember, recordedIds } = this.#host
    return id === this.id || by === node || isMember(by) || recordedIds().some((arbiter) => arbiter.id === id)
  }

  /** Reports whether another node has started a recovery first. */
  #isReplaced({ by, id }: FleetObject, before: string | undefined): boolean {
    return by !== this.#host.node && id !== before
  }

  #next(): FleetObject {
    const { unique, node, recordedIds } = this.#host
    return { id: unique(), by: node, from: maxLockHandovers + Math.max(0, ...recordedIds().map(({ from }) => from)) }
  }

  /** Accepts this storage as the arbiter from now on, whether it is new, restored, or has lost its data. */
  *accept(isForced: boolean): Generator<ArbiterRequest | Pause | Announcement, void, unknown> {
    this.#recovery = { next: this.#recovery?.next ?? this.#next(), before: undefined }
    yield* this.#recover(this.#recovery, isForced)
  }

  *#recover(
    { next, before }: Recovery,
    isForced: boolean,
  ): Generator<ArbiterRequest | Pause | Announcement, void, unknown> {
    const { id, by, from } = next
    const closed = JSON.stringify({ id: '', by, from, next: id })
    const stored = yield* this.read(fleetKey)
    const fleet = stored && parseFleetObject(stored.value)
    if (before !== undefined && fleet !== undefined && this.#isReplaced(fleet, before)) return
    let version = stored?.version
    if (stored?.value !== closed) version = yield* this.write(fleetKey, closed, version)
    if (version !== undefined) {
      this.#disable('is disabled until all members have recorded it as the arbiter')
      let isCertain: unknown
      try {
        isCertain = yield { kind: 'announce', arbiter: { id, from }, isForced }
      } catch (error) {
        if (error instanceof SkeinError) this.rejection = error
        throw error
      }
      // A member may have missed the announcement. Wait for a full session timeout, after which any locks that such a
      // member holds in this storage have expired.
      if (isCertain !== true) yield { kind: 'time', ms: this.#host.sessionMs }
      version = yield* this.write(fleetKey, JSON.stringify(next), version)
      if (version === undefined) this.#overtaken = id
    }
    this.#recovery = undefined
    yield* this.check()
    if (version !== undefined) return
    throw new SkeinError('dependency_failed', `another node changed ${this.#host.name} concurrently. Retry the command`)
  }
}

function parseFleetObject(text: string): FleetObject | undefined {
  const fields = asFields(tryParseJson(text))
  const { id, by, from } = fields
  const isValid = typeof id === 'string' && typeof by === 'string' && Number.isSafeInteger(from)
  return isValid ? (fields as unknown as FleetObject) : undefined
}
