/**
 * Manages this node's locks on the exclusive tasks of one space: acquires them for attempts, and releases them for
 * other nodes.
 */
import { digestOf } from '../../base/encoding/value-digest.ts'
import { SkeinError } from '../../base/errors.ts'
import { nodeOf } from '../../crdt/version-vector.ts'
import { lockHistoryOf, type TaskLocks, type LockRejection } from '../exclusive/locks.ts'
import type { HeldLock } from '../task-transitions.ts'
import { phaseOf, unfinishedAttempt } from '../task-state.ts'
import { lockNumberOf } from '../task-record.ts'
import { waitFor } from './input-output.ts'
import type { DispatcherHost, EntryHandles, DispatcherOperation, AppliedTransaction } from './input-output.ts'
import { idOfTask } from '../../base/reserved-keys.ts'

/** The reason why this node cannot take a task. */
interface Rejection {
  readonly reason: string
  /** The delay before retrying. */
  readonly waitMs?: number
}

/** A member that has not received an attempt's outcome within this time is treated as partitioned. */
const replicationTimeoutMs = 10_000
/**
 * A task no longer counts as waiting for the arbiter once this node has not requested its lock for this long. The task
 * has then been done elsewhere, or has no local worker. That is a few times the default retry delay.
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
    this.#node = nodeOf(host.run)
  }

  /** The number of tasks that are waiting for the arbiter. Each is retried every few seconds. */
  get waiting(): number {
    const nowMs = this.#host.clocks().monotonicMs
    for (const [key, requestedMs] of this.#waiting) if (nowMs - requestedMs > waitingExpiryMs) this.#waiting.delete(key)
    return this.#waiting.size
  }

  /** Requests the task's lock from the arbiter. Returns the lock, or the reason why it was not granted. */
  *take(key: string): DispatcherOperation<HeldLock | Rejection> {
    this.#waiting.set(key, this.#host.clocks().monotonicMs)
    try {
      const history = lockHistoryOf(this.#host.read(key))
      const { retryMs: waitMs } = this.#host.locks()
      const result = yield* this.#host.locks().take(this.#nameOf(key), history)
      // Call `locks` again for its side effects, because a check of the arbiter's identity may have finished while the
      // lock was being requested. If the check failed, `locks` throws. If it passed, `locks` records the arbiter's id
      // in the space, which must happen before any work is done.
      const { isUnreachable } = this.#host.locks()
      if ('kind' in result && result.kind === 'unreachable' && !isUnreachable) {
        return { reason: 'retrying the lock request to the arbiter', waitMs }
      }
      if (!('kind' in result) || result.kind !== 'unreachable') this.#waiting.delete(key)
      if ('kind' in result) return { reason: describeRejection(result), waitMs }
      this.#locked.add(key)
      return result
    } catch (error) {
      if (error instanceof SkeinError) return { reason: error.message }
      throw error
    }
  }

  /** Throws `stale_fence` unless this node still holds the arbiter lock under which the attempt began. */
  *check(key: string, attemptId: string): DispatcherOperation<void> {
    const attempt = this.#host.read(key)?.attempts.find(({ id }) => id === attemptId)
    if (attempt === undefined || lockNumberOf(attempt) === 0) return
    const stale = (reason: string): SkeinError => {
      return new SkeinError('stale_fence', `attempt ${attemptId} no longer holds ${key}: ${reason}`, { key })
    }
    if (attempt.node !== this.#node)
      throw stale(`it started on node ${attempt.node}, and only that node may continue it`)
    const history = lockHistoryOf(this.#host.read(key))
    const lock = yield* this.#host.locks().current(this.#nameOf(key), history)
    if ('kind' in lock) throw stale(describeRejection(lock))
    // This node lost the arbiter lock and has reacquired it. The node that held the lock in between may have worked on
    // the task, even if the local record does not show that yet.
    if (lock.isTakeover && lock.number > lockNumberOf(attempt)) throw stale('another node may have worked on it since')
  }

  /**
   * Gives up the task's arbiter lock after an attempt has ended. Normally this writes a release to the arbiter. The
   * release names the attempt, so that the lock's next holder waits until it has received that attempt's outcome.
   *
   * The release is skipped if the task is done and all members receive the outcome in time. No node will request the
   * lock again, so this node only drops it from memory.
   */
  *ended(key: string, write: AppliedTransaction): DispatcherOperation<void> {
    const task = this.#host.read(key)
    if (task !== undefined && phaseOf(task).kind === 'done') {
      yield* waitFor({ kind: 'replicated', write, timeoutMs: replicationTimeoutMs })
      if (write.dot !== undefined && this.#host.isStoredEverywhere(write.dot)) {
        this.#locked.delete(key)
        return this.#tryLocks()?.forget(this.#nameOf(key))
      }
    }
    yield* this.free(key)
  }

  /** Releases the task's arbiter lock, unless the task has an unfinished attempt. */
  *free(key: string): DispatcherOperation<void> {
    const task = this.#host.read(key)
    if (task === undefined || unfinishedAttempt(task) !== undefined) return
    this.#locked.delete(key)
    yield* this.#host.locks().free(this.#nameOf(key), task.attempts.at(-1)?.id)
  }

  /**
   * Force-releases the task's arbiter lock after an operator has declared that its holder, the node `from`, will never
   * act again.
   */
  *release(key: string, from: string): DispatcherOperation<void> {
    const released = yield* this.#host.locks().release(this.#nameOf(key), from)
    if (typeof released === 'string') {
      const message = `${idOfTask(key)} is held by ${released === '' ? 'no node' : `node ${released}`}, not by node ${from}`
      throw new SkeinError('claim_held', message, { key, holder: released })
    }
    if (!released)
      throw new SkeinError('dependency_failed', `the arbiter did not respond, so ${idOfTask(key)} was not released`)
  }

  /**
   * Called before the node closes. Returns operations that release the arbiter locks of all tasks without a running
   * attempt, so that other nodes can continue those tasks.
   */
  closing(): readonly DispatcherOperation<void>[] {
    return Array.from(this.#locked, (key) => this.free(key))
  }

  /** Whether an arbiter is configured. An unreachable arbiter still counts. */
  get hasArbiter(): boolean {
    try {
      return this.#host.locks() !== undefined
    } catch (error) {
      return !(error instanceof SkeinError && error.code === 'misconfigured') || 'arbiter' in error.details
    }
  }

  #tryLocks(): TaskLocks | undefined {
    try {
      return this.#host.locks()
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
  switch (rejection.kind) {
    case 'unreachable':
      return 'the arbiter is unreachable. Tasks that are not exclusive continue'
    case 'held':
      return rejection.forMs === 0
        ? `node ${rejection.by} holds the lock`
        : `node ${rejection.by} holds the lock, and was last seen ${Math.round(rejection.forMs / 1_000)} s ago`
    case 'behind':
      return `node ${rejection.by} has worked on the task, and its changes have not been replicated here yet`
    case 'rolled-back':
      return "the arbiter's lock is older than this node's record. The arbiter was restored from a backup or lost data"
  }
}
