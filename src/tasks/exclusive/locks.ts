/**
 * Distributed locks that decide which node may work on an exclusive task. They are kept in the arbiter, a store with
 * conditional writes, as two kinds of object:
 * - Each node has one *session*, which it rewrites periodically to show that it is alive. The session contains a random
 *   *run* id. The node draws a new run id when it starts, and whenever its session was terminated.
 * - Each task has one *lock*, which names the holding node and its run id. The lock is valid as long as that node's
 *   session has the same run id, so one renewal covers all of a node's locks.
 *
 * The protocol is safe even if hosts stall and clocks are wrong:
 * - A node treats its own session as valid for only a fraction of `sessionMs`, measured on its monotonic clock from
 *   when it sent the last renewal.
 * - Another node terminates the session once it has seen it unchanged for the full `sessionMs`, by its own monotonic
 *   clock. It uses a conditional write, so a renewal that is still in flight fails.
 * - Every write has unique content, so a version never recurs and a node can recognise its own write.
 *
 * The driver executes what each operation yields, and calls `tick` every second.
 */
import { asFields, tryParseJson } from '../../base/encoding/value.ts'
import type { HeldLock } from '../task-transitions.ts'
import { noResponse } from './arbiter-identity.ts'
import type { Announcement, FleetArbiter, Pause, ArbiterRequest, ArbiterSteps } from './arbiter-identity.ts'
import type { Clocks } from '../task-index.ts'
import { lockNumberOf, fencesPerLock, type Task } from '../task-record.ts'

/** The reason why a node could not acquire an arbiter lock. */
export type LockRejection =
  | { readonly kind: 'unreachable' }
  /** A live node holds the lock. `forMs` is how long this node has seen no renewal of the holder's session. */
  | { readonly kind: 'held'; readonly by: string; readonly forMs: number }
  /** The last attempt at the task, or its outcome, has not been replicated to this node yet. */
  | { readonly kind: 'behind'; readonly by: string; readonly last: string }
  /**
   * This node knows a later lock than the arbiter does, so the arbiter has lost data, as after a restore from a backup.
   */
  | { readonly kind: 'rolled-back' }

/** What the local task record shows about the arbiter locks that were held on the task before. */
export interface LockHistory {
  /** The highest lock number among the task's attempts. */
  readonly number: number
  /** Reports whether the outcome of the attempt is recorded on this node. */
  has(attempt: string): boolean
}

export function lockHistoryOf(task: Task | undefined): LockHistory {
  const attempts = task?.attempts ?? []
  const last = attempts.at(-1)
  return {
    // Derive the highest granted lock number from the fencing token of the last attempt. Adding 1 corrects for a
    // placeholder attempt (see `takeOver` in task-transitions.ts), and changes nothing otherwise. A placeholder is
    // written under lock n but carries the highest token of lock n - 1, so its token plus 1 belongs to lock n.
    number: last === undefined ? 0 : lockNumberOf({ fence: last.fence + 1 }),
    has: (id) => {
      const match = attempts.find((attempt) => attempt.id === id)
      // If the attempt is not in the record, treat its outcome as received when the record has a later attempt. The
      // attempt may simply have been deleted, as happens soon after an attempt requeues its task.
      return match === undefined
        ? (last?.fence ?? 0) > Number.parseInt(id, 10)
        : match.end !== undefined || match.isLost
    },
  }
}

interface LockRecord {
  /** The node that holds the lock and the id of that node's current run, or null if the lock is free. */
  readonly by: readonly [node: string, run: string] | null
  readonly number: number
  readonly isTakeover?: boolean
  /**
   * The id of the attempt that ended last. The lock's next holder must have received that attempt, because it records
   * what was done.
   */
  readonly last?: string
  /** The node that made the attempt `last`. */
  readonly lastBy?: string
  /** A nonce that makes each write unique. */
  readonly write: string
}

interface Session {
  /** The id of the node's current run, which its locks name. Null once the session has been terminated. */
  readonly run: string | null
  readonly write: string
}

/**
 * The fraction of `sessionMs` for which a node treats its own session as valid. The remainder allows for clocks that
 * run up to 10% fast or slow.
 */
const validFraction = 0.8
/** The fraction of `sessionMs` after which the session is renewed. */
const renewFraction = 1 / 4
/**
 * A forward jump of the wall clock by more than this counts as a suspend, during which the monotonic clock may stop.
 * Wall-clock corrections are usually smaller.
 */
const suspendedMs = 5_000
/** Polling interval while waiting for another operation of this node on the same arbiter object to finish. */
const busyMs = 50

interface TaskLocksOptions {
  /** The identity of this node. */
  readonly node: string
  readonly sessionMs: number
  readonly arbiter: FleetArbiter
  readonly clocks: () => Clocks
  /** Returns a random id. Used to identify each run of this node, and to make each write to the arbiter unique. */
  readonly unique: () => string
}

export class TaskLocks {
  readonly #options: TaskLocksOptions
  readonly #arbiter: FleetArbiter
  readonly #held = new Map<string, HeldLock & { readonly version: string }>()
  /**
   * Tasks with lock requests in flight. Requests are serialized per task, so that a late response cannot undo a later
   * request.
   */
  readonly #busy = new Set<string>()
  /** For each other node, the last observed version of its session and when that version was first seen. */
  readonly #watched = new Map<string, { readonly version: string; readonly sinceMs: number }>()
  #run: string
  /**
   * The ids of this node's earlier runs. A new run begins whenever the node's session at the arbiter has been
   * terminated.
   */
  readonly #previousRuns = new Set<string>()
  #version: string | undefined
  #validUntilMs = -Infinity
  /** The id of the arbiter that granted the held locks. */
  #grantedBy: string | undefined
  /**
   * Maps the JSON text of each unconfirmed session renewal to the time at which this node sent it. If a response is
   * lost, the node reads its session back from the arbiter and looks up the text here. That shows which renewal took
   * effect, and so how long the session is valid.
   */
  readonly #sentMs = new Map<string, number>()
  #isRenewing = false
  #renewedMs = -Infinity
  /** When this node last verified that the arbiter still has `#lastLock`. */
  #verifiedMs = -Infinity
  /**
   * The last lock that this node wrote to the arbiter. If the arbiter no longer has this lock, its storage has been
   * rolled back.
   */
  #lastLock: { readonly task: string; readonly number: number; readonly atMs: number } | undefined
  /** The offset of the wall clock from the monotonic clock. */
  #clockOffsetMs = Infinity

  constructor(options: TaskLocksOptions) {
    this.#options = options
    this.#arbiter = options.arbiter
    this.#run = options.unique()
  }

  /** Whether the last request to the arbiter got no response. */
  get isUnreachable(): boolean {
    return this.#arbiter.isUnreachable
  }

  /** The delay before retrying a lock that could not be acquired. */
  get retryMs(): number {
    return this.#options.sessionMs / 6
  }

  get heldCount(): number {
    return this.#held.size
  }

  get #nowMs(): number {
    return this.#options.clocks().monotonicMs
  }

  /**
   * Returns the task's arbiter lock if this node still holds it and its session is valid. Call it immediately before
   * each step that must not happen twice.
   */
  held(task: string): HeldLock | undefined {
    this.#revalidate()
    return this.#isValid() ? this.#held.get(task) : undefined
  }

  #revalidate(): void {
    const { monotonicMs, wallMs } = this.#options.clocks()
    if (wallMs - monotonicMs > this.#clockOffsetMs + suspendedMs) this.#validUntilMs = -Infinity
    this.#clockOffsetMs = wallMs - monotonicMs
    const { id } = this.#arbiter
    const previousId = this.#grantedBy
    this.#grantedBy = id
    if (previousId === undefined || previousId === id) return
    // A different arbiter, or one that lost data, may grant any task to any node. Discard all locks; they must be
    // acquired again.
    this.#beginRun(undefined)
    this.#previousRuns.clear()
    this.#lastLock = undefined
  }

  /**
   * Renews the session and checks the arbiter for data loss. Call it every second, or more often if sessions are short.
   */
  *tick(): Generator<ArbiterRequest | Pause | Announcement, void, unknown> {
    this.#revalidate()
    const { sessionMs, node } = this.#options
    const nowMs = this.#nowMs
    // Also renew the session while a lock request is in flight, because on slow storage the request may take longer
    // than a session lasts.
    const isUsed = this.#held.size > 0 || (this.#busy.size > 0 && this.#isValid())
    if (isUsed && nowMs - this.#renewedMs >= renewFraction * sessionMs) {
      yield* this.renew()
      return
    }
    yield* this.#arbiter.tick()
    this.#revalidate()
    const last = this.#lastLock
    if (last === undefined || nowMs - this.#verifiedMs < renewFraction * sessionMs) return
    this.#verifiedMs = nowMs
    const stored = yield* this.#arbiter.read(lockKey(last.task))
    if (this.#lastLock !== last) return
    if (isBefore(stored && parseLock(stored.value), last.number, node)) this.#arbiter.lost()
    else if (nowMs - last.atMs > sessionMs) this.#lastLock = undefined
  }

  /**
   * Renews this node's session at the arbiter. Returns whether the session is valid, so that the node may use its
   * locks.
   */
  *renew(): ArbiterSteps<boolean> {
    while (this.#isRenewing) yield { kind: 'time', ms: busyMs }
    this.#revalidate()
    this.#isRenewing = true
    try {
      // Try at most twice. If the first try finds that another node has terminated the session, it only draws a new run
      // id. The second try then writes a session with that id.
      for (let round = 0; round < 2 && !(yield* this.#renewOnce()); round++);
    } finally {
      this.#isRenewing = false
    }
    return this.#isValid()
  }

  *#renewOnce(): ArbiterSteps<boolean> {
    const { node, unique } = this.#options
    const key = sessionKey(node)
    const run = this.#run
    const value = JSON.stringify({ run, write: unique() } satisfies Session)
    this.#sentMs.set(value, (this.#renewedMs = this.#nowMs))
    try {
      const version = yield* this.#arbiter.write(key, value, this.#version)
      if (version !== undefined) return this.#renewed(value, version)
    } catch (error) {
      if (error !== noResponse) throw error
    }
    const stored = yield* this.#arbiter.read(key)
    // Give up if this node discarded its session and drew a new run id during these requests. That happens when a
    // different arbiter is accepted.
    if (this.#run !== run) return false
    if (stored !== undefined && this.#sentMs.has(stored.value)) return this.#renewed(stored.value, stored.version)
    const storedRun = stored && parseSession(stored.value)?.run
    if (stored === undefined) this.#version = undefined
    else if (stored.version === this.#version) return false
    else if (storedRun === run || (storedRun !== null && this.#previousRuns.has(storedRun ?? ''))) this.#arbiter.lost()
    else this.#beginRun(stored.version)
    return false
  }

  /**
   * Starts a new run of this node under a new random id, because its previous session was terminated or the node has
   * just started. Locks belong to a run, so all locks must be acquired again.
   */
  #beginRun(version: string | undefined): void {
    this.#previousRuns.add(this.#run)
    this.#run = this.#options.unique()
    this.#version = version
    this.#validUntilMs = -Infinity
    this.#sentMs.clear()
    this.#held.clear()
  }

  #renewed(value: string, version: string): true {
    const sentMs = this.#sentMs.get(value) ?? -Infinity
    this.#version = version
    this.#validUntilMs = Math.max(this.#validUntilMs, sentMs + validFraction * this.#options.sessionMs)
    for (const [pending, atMs] of this.#sentMs) if (atMs <= sentMs) this.#sentMs.delete(pending)
    return true
  }

  #isValid(): boolean {
    return this.#nowMs < this.#validUntilMs
  }

  /**
   * Returns the task's arbiter lock. Tries to reacquire the lock if this node's session has expired, or if the lock was
   * acquired under an earlier session.
   */
  *current(task: string, history: LockHistory): ArbiterSteps<HeldLock | LockRejection> {
    return this.held(task) ?? (yield* this.#take(task, history))
  }

  /**
   * Acquires the lock for a new attempt. Fails fast while the arbiter is unreachable, so that workers can do other work
   * instead of waiting on every task.
   */
  *take(task: string, history: LockHistory): ArbiterSteps<HeldLock | LockRejection> {
    return this.#arbiter.isUnreachable ? { kind: 'unreachable' } : yield* this.#take(task, history)
  }

  /** Acquires the task's lock unless a live node holds it. */
  *#take(task: string, history: LockHistory): ArbiterSteps<HeldLock | LockRejection> {
    if (this.#busy.has(task)) {
      while (this.#busy.has(task)) yield { kind: 'time', ms: busyMs }
      return yield* this.current(task, history)
    }
    this.#revalidate()
    this.#busy.add(task)
    try {
      if (this.#arbiter.id === undefined) yield* this.#arbiter.check()
      if (this.#arbiter.id === undefined) return { kind: 'unreachable' }
      if (!this.#isValid()) {
        if (!(yield* this.renew())) return { kind: 'unreachable' }
        // The session had expired locally, but the renewal succeeded. If no other node terminated the session in the
        // meantime, this node still holds its locks and need not request this one.
        const lock = this.#held.get(task)
        if (lock !== undefined) return lock
      }
      const former = this.#arbiter.from
      const isNew = history.number <= former
      if (isNew) {
        const first = yield* this.#write(task, { number: former + 1 }, undefined)
        if (first !== undefined) return first
      }
      const stored = yield* this.#arbiter.read(lockKey(task))
      if (stored === undefined && isNew) return { kind: 'unreachable' }
      const record = stored && parseLock(stored.value)
      if (stored === undefined || record === undefined || (record.number < history.number && !isNew)) {
        this.#arbiter.missingLock(history.number)
        return { kind: 'rolled-back' }
      }
      const { last, lastBy = 'another node' } = record
      if (last !== undefined && !history.has(last)) {
        return { kind: 'behind', by: lastBy, last }
      }
      const [node, run] = record.by ?? []
      const isOwn = node === this.#options.node
      if (node !== undefined && run !== undefined && !isOwn) {
        const heldMs = yield* this.#checkSession(node, run)
        if (heldMs !== undefined) return { kind: 'held', by: node, forMs: heldMs }
      }
      // Work out whether this is a takeover, meaning that an earlier holder may have acted without this node knowing.
      // It is if another node never released the lock, or if the previous lock was itself a takeover under which no
      // attempt is recorded. A lock that still names this node is simply overwritten: it is left over from an earlier
      // run, or from a write that got no response.
      const isInDoubt = record.isTakeover === true && history.number < record.number
      const isTakeover = (node !== undefined && !isOwn) || isInDoubt
      const number = Math.max(record.number, former) + 1
      const lock = yield* this.#write(task, { number, isTakeover }, stored.version)
      return lock ?? { kind: 'held', by: 'another node', forMs: 0 }
    } catch (error) {
      if (error !== noResponse) throw error
      return { kind: 'unreachable' }
    } finally {
      this.#busy.delete(task)
    }
  }

  *#write(
    task: string,
    { number, isTakeover = false }: Partial<HeldLock> & Pick<HeldLock, 'number'>,
    expectedVersion: string | undefined,
  ): ArbiterSteps<HeldLock | undefined> {
    const { node, unique } = this.#options
    const run = this.#run
    // Do not write the lock without a valid session. A new run may have begun since the last renewal.
    if (!this.#isValid()) throw noResponse
    const record: LockRecord = { by: [node, run], number, isTakeover, write: unique() }
    const value = JSON.stringify(record)
    let version: string | undefined
    try {
      version = yield* this.#arbiter.write(lockKey(task), value, expectedVersion)
    } catch (error) {
      if (error !== noResponse) throw error
      const stored = yield* this.#arbiter.read(lockKey(task))
      // The arbiter does not show the write yet, but the write may still take effect. If it does, the next request for
      // this lock will find it.
      if (stored?.value !== value) throw noResponse
      version = stored.version
    }
    if (version === undefined) return undefined
    // Check the arbiter's identity again. Storage that was wiped or rolled back would grant a lock that another node
    // holds, and only a check after the write can detect that.
    yield* this.#arbiter.check()
    this.#revalidate()
    // Do not use the lock if this node's session ended while the write was in flight, because other nodes may then
    // acquire the lock at once.
    if (this.#arbiter.id === undefined || this.#run !== run || !this.#isValid()) throw noResponse
    this.#lastLock = { task, number, atMs: this.#nowMs }
    const lock = { number, isTakeover, version }
    this.#held.set(task, lock)
    return lock
  }

  /**
   * Checks whether another node, which took a lock under the run id `run`, still holds that lock.
   * - If the node's session is still live, returns how long this node has seen it go without renewal.
   * - If the session has a different run id or was terminated, returns undefined: the lock may be taken.
   * - If the session has gone unrenewed for `sessionMs`, terminates it and then returns undefined.
   */
  *#checkSession(node: string, run: string): ArbiterSteps<number | undefined> {
    const { sessionMs, unique } = this.#options
    const key = sessionKey(node)
    const stored = yield* this.#arbiter.read(key)
    const revived: Session = { run, write: unique() }
    // The other node's session object was deleted, but that node may still be working. Recreate the object, so that the
    // node has a full session timeout in which to renew it.
    if (stored === undefined) yield* this.#arbiter.write(key, JSON.stringify(revived), undefined)
    if (stored === undefined) return 0
    if (parseSession(stored.value)?.run !== run) return undefined
    const nowMs = this.#nowMs
    const observation = this.#watched.get(node)
    if (observation?.version !== stored.version) {
      this.#watched.set(node, { version: stored.version, sinceMs: nowMs })
      return 0
    }
    const forMs = nowMs - observation.sinceMs
    if (forMs < sessionMs) return forMs
    const ended: Session = { run: null, write: unique() }
    const version = yield* this.#arbiter.write(key, JSON.stringify(ended), stored.version)
    return version === undefined ? 0 : undefined
  }

  /**
   * Drops a task's lock from memory without releasing it at the arbiter. Call it only when all members have the task's
   * outcome, since no node will then request the lock again.
   */
  forget(task: string): void {
    this.#held.delete(task)
  }

  /**
   * Releases the lock between two attempts, or when the task has finished. `last` is the attempt that ended last, which
   * the next holder must have received. Returns whether this call released the lock.
   */
  *free(task: string, last: string | undefined): ArbiterSteps<boolean> {
    if (this.#busy.has(task)) return false
    this.#busy.add(task)
    const lock = this.#held.get(task)
    // Stop using the lock now, whether or not the arbiter confirms the release.
    this.#held.delete(task)
    const { node } = this.#options
    // Keep `isTakeover` in the released lock, because this node may have taken the task over without making an attempt.
    // The flag tells the next holder that an earlier holder may have acted.
    const free = ({ number, isTakeover }: Pick<LockRecord, 'number' | 'isTakeover'>): Omit<LockRecord, 'write'> => {
      return {
        by: null,
        number,
        ...(isTakeover === true && { isTakeover }),
        ...(last !== undefined && { last, lastBy: node }),
      }
    }
    try {
      if (lock !== undefined) return yield* this.#replace(task, free(lock), lock.version)
      const stored = yield* this.#arbiter.read(lockKey(task))
      const record = stored && parseLock(stored.value)
      if (stored === undefined || record?.by?.[0] !== node) return false
      return yield* this.#replace(task, free(record), stored.version)
    } catch (error) {
      if (error !== noResponse) throw error
      return false
    } finally {
      this.#busy.delete(task)
    }
  }

  /**
   * Force-releases the lock after an operator has declared that node `from` will never act again. The next holder
   * assumes that `from` may have acted. Returns the name of the current holder if it is not `from`, and false if the
   * arbiter does not respond.
   */
  *release(task: string, from: string): ArbiterSteps<boolean | string> {
    try {
      const stored = yield* this.#arbiter.read(lockKey(task))
      const record = stored && parseLock(stored.value)
      const owner = record?.by?.[0] ?? record?.lastBy ?? ''
      if (stored === undefined || record === undefined || owner !== from) return owner
      return yield* this.#replace(task, { by: null, number: record.number, isTakeover: true }, stored.version)
    } catch (error) {
      if (error !== noResponse) throw error
      return false
    }
  }

  /**
   * Overwrites the lock, with one retry. The retry has the same content and condition, so the write takes effect at
   * most once.
   */
  *#replace(task: string, record: Omit<LockRecord, 'write'>, version: string): ArbiterSteps<boolean> {
    const value = JSON.stringify({ ...record, write: this.#options.unique() })
    try {
      return (yield* this.#arbiter.write(lockKey(task), value, version)) !== undefined
    } catch (error) {
      if (error !== noResponse) throw error
      return (yield* this.#arbiter.write(lockKey(task), value, version)) !== undefined
    }
  }

  /** Ends the session when the node closes, so that other nodes can acquire its locks at once. */
  *end(): ArbiterSteps<void> {
    this.#validUntilMs = -Infinity
    if (this.#version === undefined) return
    const ended: Session = { run: null, write: this.#options.unique() }
    try {
      yield* this.#arbiter.write(sessionKey(this.#options.node), JSON.stringify(ended), this.#version)
    } catch (error) {
      if (error !== noResponse) throw error
    }
  }
}

/** Returns undefined if the text is not a valid lock. The arbiter's storage may be shared or corrupt. */
function parseLock(text: string): LockRecord | undefined {
  const fields = asFields(tryParseJson(text))
  const { by, number, write } = fields
  const isOwner = by === null || (Array.isArray(by) && by.length === 2 && by.every((part) => typeof part === 'string'))
  const isNumber = typeof number === 'number' && Number.isSafeInteger(number * fencesPerLock)
  const isValid = isOwner && isNumber && typeof write === 'string'
  return isValid ? (fields as unknown as LockRecord) : undefined
}

function parseSession(text: string): Session | undefined {
  const fields = asFields(tryParseJson(text))
  return typeof fields['run'] === 'string' || fields['run'] === null ? (fields as unknown as Session) : undefined
}

function sessionKey(node: string): string {
  return `session/${node}`
}

function lockKey(task: string): string {
  return `claim/${task}`
}

/**
 * Reports whether the lock stored at the arbiter is older than lock `number`, which `node` wrote. If so, the arbiter
 * has lost that write.
 */
function isBefore(record: LockRecord | undefined, number: number, node: string): boolean {
  const owner = record?.by?.[0] ?? record?.lastBy ?? node
  return record === undefined || record.number < number || (record.number === number && owner !== node)
}
