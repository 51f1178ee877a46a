/**
 * Verifies the identity of the fleet's arbiter, a store with conditional writes. The arbiter's object `fleet` holds a
 * random id, which every space with exclusive tasks also records. A node acquires and uses locks only while the two ids
 * match.
 *
 * Storage that was wiped, restored, or replaced by a standby that lacks the latest writes may grant a lock twice. One
 * procedure, `accept`, recovers from all of these cases and also migrates to new storage:
 * 1. Clear the id in `fleet`, so that no node can acquire a lock.
 * 2. Every member records the next id and discards its locks. The members then exchange the work done under those
 *    locks.
 * 3. Write the next id to `fleet`.
 *
 * A node that finds the arbiter older than its own last write starts the procedure automatically. If a member is
 * unreachable, an operator must decide.
 */
import { SkeinError } from '../base/errors.ts'
import { asFields, tryParseJson } from '../base/value.ts'
import type { ArbiterId } from '../replica/arbiter-record.ts'

export interface Stored {
  readonly value: string
  readonly version: string
  /** Identifies the server and its timeline. A different one may lack the latest writes. */
  readonly server?: string
}

export type ArbiterRequest =
  | { readonly kind: 'read'; readonly key: string }
  | { readonly kind: 'write'; readonly key: string; readonly value: string; readonly version: string | undefined }

/**
 * The result of a read, or the new version after a write. Undefined if the object does not exist or the write's
 * condition failed.
 */
export type Reply = Stored | string | undefined

export interface Pause {
  readonly kind: 'time'
  readonly ms: number
}

/**
 * An operation that yields requests and receives their replies. The driver throws `noAnswer` into it if the outcome of
 * a request is unknown.
 */
export type ArbiterSteps<T> = Generator<ArbiterRequest | Pause, T, unknown>

/** A request got no response. A write may have taken effect, or may still do so. */
export const noAnswer: Error = new Error('the arbiter gave no answer')

/**
 * Asks the driver to have all members record the id and exchange their changes. Throws `not_reached` if a member is
 * unreachable, unless `isForced` is set. The reply is true if it is certain that no member still uses an old lock.
 */
export interface Announcement {
  readonly kind: 'announce'
  readonly arbiter: ArbiterId
  readonly isForced: boolean
}

interface FleetObject extends ArbiterId {
  /** The node that wrote it. */
  readonly by: string
  readonly server?: string
}

/**
 * A pending recovery: this node re-enables exclusive work under `next`, unless another node has already replaced the id
 * `before`. `before` is undefined if an operator requested the recovery.
 */
interface Recovery {
  readonly next: FleetObject
  readonly before: string | undefined
}

export interface FleetArbiterHost {
  readonly node: string
  /** Display name. Contains no secrets. */
  readonly name: string
  /**
   * Whether the arbiter is the bucket through which the members replicate. That bucket is known to belong to this
   * fleet, is checked only when a task needs it, and may be used by unknown nodes.
   */
  readonly isFleetBucket: boolean
  /** How long a lock stays valid without a heartbeat from its holder. */
  readonly sessionMs: number
  readonly steadyMs: () => number
  readonly unique: () => string
  /** Returns the arbiter ids that this node's spaces have recorded. */
  readonly known: () => readonly ArbiterId[]
  readonly isMember: (node: string) => boolean
}

const fleetKey = 'fleet'
const wrongArbiterReason = 'is not the one that this fleet uses'
const lostDataReason = 'has no data of this fleet. It is another one than before, or has lost its data'
const rolledBackReason = 'may have lost its last writes: it was restored, or a standby has taken over'
/** An upper bound on how often a task's lock changes hands. Untuned. */
const maxLockHandovers = 1_000
/** Retry interval after a failed check. Untuned: an operator who fixes the cause expects to see the result promptly. */
const checkRetryMs = 2_000

export class FleetArbiter {
  /** The reason why exclusive work is disabled on this node. */
  refusal: SkeinError | undefined
  /** Whether the last request got no response. */
  isAway = false
  readonly #host: FleetArbiterHost
  #fleet: FleetObject | undefined
  #recovery: Recovery | undefined
  /**
   * An id that this node announced before another node won the race to write its own. Members may have recorded either.
   */
  #overtaken: string | undefined
  /** When the last check was sent, and when the last successful one was sent. */
  #checkedMs = -Infinity
  #verifiedMs = -Infinity

  constructor(host: FleetArbiterHost) {
    this.#host = host
  }

  /** The arbiter's id, or undefined while exclusive work is disabled. */
  get id(): string | undefined {
    return this.#fleet?.id
  }

  /** One less than the lowest valid lock number. */
  get from(): number {
    return this.#fleet?.from ?? 0
  }

  /**
   * Compares the arbiter with the ids that a space with exclusive tasks has recorded. Calls `note` if the space has
   * recorded none.
   */
  look(recorded: readonly ArbiterId[], note: (arbiter: ArbiterId) => void): void {
    if (this.#fleet !== undefined && recorded.length === 0) note(this.#fleet)
    if (this.#fleet !== undefined && recorded.some(({ id }) => id !== this.id)) this.#disable(wrongArbiterReason)
  }

  /** Disables exclusive work. This node does not act under its locks until a later check passes. */
  #disable(reason: string): void {
    const { name } = this.#host
    this.#fleet = undefined
    const message = `${name} ${reason}. If it is the right one, run \`skein arbiter accept\``
    this.refusal = new SkeinError('arbiter_differs', message, { arbiter: name })
  }

  /** Reports that the arbiter has lost one of this node's writes. `tick` informs the other members. */
  lost(): void {
    // A member that has seen no exclusive work yet cannot ask what was done. It leaves the recovery to members that
    // have.
    if (this.#host.known().length > 0) this.#recovery ??= { next: this.#next(), before: this.id }
    this.#disable(rolledBackReason)
  }

  /**
   * Reports that a task records a lock number that the arbiter does not have. A number that no lock can have reached
   * indicates a bad record, which affects only its own task and must not repeatedly disable the arbiter for all others.
   */
  lacks(lockNumber: number): void {
    if (lockNumber <= this.from + maxLockHandovers) this.lost()
  }

  *read(key: string): ArbiterSteps<Stored | undefined> {
    return (yield* this.#request({ kind: 'read', key })) as Stored | undefined
  }

  *write(key: string, value: string, version: string | undefined): ArbiterSteps<string | undefined> {
    return (yield* this.#request({ kind: 'write', key, value, version })) as string | undefined
  }

  *#request(request: ArbiterRequest): ArbiterSteps<unknown> {
    try {
      const reply = yield request
      this.isAway = false
      return reply
    } catch (error) {
      this.isAway ||= error === noAnswer
      throw error
    }
  }

  /**
   * Checks the arbiter when due, and runs a pending recovery. Call it every second, or more often if sessions are
   * short.
   */
  *tick(): Generator<ArbiterRequest | Pause | Announcement, void, unknown> {
    const { sessionMs, isFleetBucket, steadyMs } = this.#host
    if (isFleetBucket && this.id === undefined && this.refusal === undefined && !this.isAway) return
    const intervalMs = this.refusal === undefined ? sessionMs / 4 : checkRetryMs
    if (steadyMs() - this.#checkedMs < intervalMs && !this.isAway) return
    yield* this.check()
    if (this.#recovery !== undefined) yield* this.#recover(this.#recovery, false)
  }

  *check(): ArbiterSteps<void> {
    const { node, known, steadyMs } = this.#host
    const sentMs = (this.#checkedMs = steadyMs())
    let stored = yield* this.read(fleetKey)
    if (stored === undefined && this.id === undefined && known().length === 0) {
      yield* this.write(fleetKey, JSON.stringify({ ...this.#next(), from: 0 }), undefined)
      stored = yield* this.read(fleetKey)
    }
    const fleet = stored && parseFleetObject(stored.value)
    // A later check has already completed.
    if (sentMs < this.#verifiedMs) return
    if (stored === undefined || fleet === undefined) return this.#disable(lostDataReason)
    if (this.#isReplaced(fleet, this.#recovery?.before)) this.#recovery = undefined
    if (this.#recovery !== undefined) return
    // This node restarted in the middle of its own recovery.
    if (fleet.id === '' && fleet.by === node) this.#recovery = { next: this.#next(), before: '' }
    if (fleet.id === '') return this.#disable(`was closed by node ${fleet.by}, which has not opened it again`)
    if (known().some(({ id }) => id !== fleet.id)) {
      if (known().some(({ id }) => id === this.#overtaken)) this.#recovery = { next: this.#next(), before: fleet.id }
      return this.#disable(wrongArbiterReason)
    }
    if (!this.#isOurs(fleet)) {
      const reason = `was first used by node ${fleet.by}, which this node does not know`
      return this.#disable(`${reason}. Either it belongs to another fleet, or the two have not met yet`)
    }
    const { server = fleet.server } = stored
    this.#fleet = fleet
    if (fleet.server !== undefined && fleet.server !== server) return this.lost()
    this.refusal = undefined
    this.#verifiedMs = sentMs
    // The object was written by a node that did not know the server's identity.
    if (fleet.server !== server) yield* this.write(fleetKey, JSON.stringify({ ...fleet, server }), stored.version)
  }

  #isOurs({ id, by }: FleetObject): boolean {
    const { node, isFleetBucket, isMember, known } = this.#host
    return (
      isFleetBucket || id === this.id || by === node || isMember(by) || known().some((arbiter) => arbiter.id === id)
    )
  }

  /** Reports whether another node has started a recovery first. */
  #isReplaced({ by, id }: FleetObject, before: string | undefined): boolean {
    return by !== this.#host.node && id !== before
  }

  #next(): FleetObject {
    const { unique, node, known } = this.#host
    return { id: unique(), by: node, from: maxLockHandovers + Math.max(0, ...known().map(({ from }) => from)) }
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
      this.#disable('is closed until all members know that it is the arbiter')
      let isCertain: unknown
      try {
        isCertain = yield { kind: 'announce', arbiter: { id, from }, isForced }
      } catch (error) {
        if (error instanceof SkeinError) this.refusal = error
        throw error
      }
      // After a full session, any member that uses this storage but missed the announcement has lost its locks.
      if (isCertain !== true) yield { kind: 'time', ms: this.#host.sessionMs }
      version = yield* this.write(fleetKey, JSON.stringify(next), version)
      if (version === undefined) this.#overtaken = id
    }
    this.#recovery = undefined
    yield* this.check()
    if (version !== undefined) return
    throw new SkeinError(
      'arbiter_away',
      `another node has changed ${this.#host.name} at the same time. Repeat the command`,
    )
  }
}

function parseFleetObject(text: string): FleetObject | undefined {
  const fields = asFields(tryParseJson(text))
  const { id, by, from } = fields
  const isValid = typeof id === 'string' && typeof by === 'string' && Number.isSafeInteger(from)
  return isValid ? (fields as unknown as FleetObject) : undefined
}
