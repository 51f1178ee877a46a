/**
 * Manages this node's locks on the exclusive tasks of one space: acquires them for attempts, and releases them for
 * other nodes.
 */
import { digestOf } from '../../base/digest.ts'
import { SkeinError } from '../../base/errors.ts'
import { nodeOf } from '../../crdt/dot.ts'
import { lockHistoryOf, type TaskLocks, type LockRejection } from '../claims.ts'
import type { HeldLock } from '../attempts.ts'
import { phaseOf, unfinishedAttempt } from '../phase.ts'
import { lockNumberOf, idOfTask } from '../task.ts'
import { ask } from './dispatcher-host.ts'
import type { DispatcherHost, EntryHandles, DispatcherOperation, AppliedTransaction } from './dispatcher-host.ts'

/** The reason why this node cannot take a task. */
interface Rejection {
  readonly says: string
  /** The delay before retrying. */
  readonly waitMs?: number
}

/** A member that has not received an attempt's outcome within this time is treated as partitioned. */
const replicationTimeoutMs = 10_000
/**
 * A task whose lock is not requested again within this time was done elsewhere or has no local worker. Untuned: a few
 * times the default retry delay.
 */
const waitingExpiryMs = 30_000

export class ExclusiveTasks {
  readonly #host: DispatcherHost<EntryHandles>
  readonly #node: string
  /** The keys of the tasks whose locks this node holds. */
  readonly #locked = new Set<string>()
  /** For each task that is waiting for the arbiter, the monotonic time of the last lock request. */
  readonly #waiting = new Map<string, number>()

  constructor(host: DispatcherHost<EntryHandles>) {
    this.#host = host
    this.#node = nodeOf(host.origin)
  }

  /** The number of tasks that are waiting for the arbiter. Each is retried every few seconds. */
  get waiting(): number {
    const nowMs = this.#host.clocks().steadyMs
    for (const [key, requestedMs] of this.#waiting) if (nowMs - requestedMs > waitingExpiryMs) this.#waiting.delete(key)
    return this.#waiting.size
  }

  /** Requests the task's lock from the arbiter. Returns the lock, or the reason why it was not granted. */
  *take(key: string): DispatcherOperation<HeldLock | Rejection> {
    this.#waiting.set(key, this.#host.clocks().steadyMs)
    try {
      const history = lockHistoryOf(this.#host.read(key))
      const { againMs: waitMs } = this.#host.claims()
      const result = yield* this.#host.claims().take(this.#nameOf(key), history)
      // The arbiter check may have completed in the meantime. This call then throws the reason for a failure, or makes
      // the space record the arbiter before any work is done.
      const { isAway } = this.#host.claims()
      if ('why' in result && result.why === 'away' && !isAway) {
        return { says: 'this node asks the arbiter for it again', waitMs }
      }
      if (!('why' in result) || result.why !== 'away') this.#waiting.delete(key)
      if ('why' in result) return { says: describeRejection(result), waitMs }
      this.#locked.add(key)
      return result
    } catch (error) {
      if (error instanceof SkeinError) return { says: error.message }
      throw error
    }
  }

  /** Throws `stale_fence` unless this node still holds the lock under which the attempt began. */
  *check(key: string, attemptId: string): DispatcherOperation<void> {
    const attempt = this.#host.read(key)?.attempts.find(({ id }) => id === attemptId)
    if (attempt === undefined || lockNumberOf(attempt) === 0) return
    const stale = (reason: string): SkeinError => {
      return new SkeinError('stale_fence', `attempt ${attemptId} no longer holds ${key}: ${reason}`, { key })
    }
    if (attempt.node !== this.#node) throw stale(`it began at node ${attempt.node}, and only that one may go on`)
    const history = lockHistoryOf(this.#host.read(key))
    const lock = yield* this.#host.claims().current(this.#nameOf(key), history)
    if ('why' in lock) throw stale(describeRejection(lock))
    // The node lost the lock and reacquired it. The intervening holder may have acted without the record showing it
    // yet.
    if (lock.isTakeover && lock.number > lockNumberOf(attempt)) throw stale('another node may have worked on it since')
  }

  /**
   * Releases the lock after an attempt. The lock records the attempt for the next holder, unless the task is done and
   * all members receive the outcome in time.
   */
  *ended(key: string, write: AppliedTransaction): DispatcherOperation<void> {
    const task = this.#host.read(key)
    if (task !== undefined && phaseOf(task).kind === 'done') {
      yield* ask({ kind: 'reached', write, mostMs: replicationTimeoutMs })
      if (write.dot !== undefined && this.#host.hasEverywhere(write.dot)) {
        this.#locked.delete(key)
        return this.#tryLocks()?.forget(this.#nameOf(key))
      }
    }
    yield* this.free(key)
  }

  /** Releases the lock, unless the task has an unfinished attempt. */
  *free(key: string): DispatcherOperation<void> {
    const task = this.#host.read(key)
    if (task === undefined || unfinishedAttempt(task) !== undefined) return
    this.#locked.delete(key)
    yield* this.#host.claims().free(this.#nameOf(key), task.attempts.at(-1)?.id)
  }

  /** Force-releases the lock after an operator has declared that its holder will never act again. */
  *release(key: string, from: string): DispatcherOperation<void> {
    const released = yield* this.#host.claims().release(this.#nameOf(key), from)
    if (typeof released === 'string') {
      const message = `${idOfTask(key)} is with ${released === '' ? 'no node' : `node ${released}`}, not with node ${from}`
      throw new SkeinError('claim_held', message, { key, holder: released })
    }
    if (!released) throw new SkeinError('arbiter_away', `the arbiter did not answer, so ${idOfTask(key)} is as before`)
  }

  /** Returns the operations that release all idle locks before the node closes, so that other nodes can continue. */
  closing(): readonly DispatcherOperation<void>[] {
    return Array.from(this.#locked, (key) => this.free(key))
  }

  /** Whether an arbiter is configured. An unreachable arbiter still counts. */
  get hasArbiter(): boolean {
    try {
      return this.#host.claims() !== undefined
    } catch (error) {
      return !(error instanceof SkeinError && error.code === 'arbiter_missing')
    }
  }

  #tryLocks(): TaskLocks | undefined {
    try {
      return this.#host.claims()
    } catch {
      return undefined
    }
  }

  #nameOf(key: string): string {
    return lockName(this.#host.space.name, this.#host.generation, key)
  }
}

/**
 * Returns the name of a task's lock at the arbiter. It is a hash, because keys may exceed the storage's limit on names.
 */
export function lockName(space: string, generation: number, key: string): string {
  return digestOf([space, generation, key])
}

function describeRejection(rejection: LockRejection): string {
  switch (rejection.why) {
    case 'away':
      return 'the arbiter does not answer. Other work goes on'
    case 'held':
      return rejection.forMs === 0
        ? `node ${rejection.by} has it`
        : `node ${rejection.by} has it, and was last seen ${Math.round(rejection.forMs / 1_000)} s ago`
    case 'behind':
      return `node ${rejection.by} has worked on it, and its changes have not arrived here`
    case 'older':
      return 'the arbiter knows less of it than this node. It was restored from a backup, or lost data'
  }
}
