/**
 * The inputs and outputs of the task dispatcher. The dispatcher uses no clock, timer, disk, network or promise of its
 * own, so a node's driver and the simulator execute the same outputs.
 *
 * Each operation is a generator. It yields an output when it has to wait for an external event, and the driver resumes
 * it with the result. The state of an operation is thus its position in the generator. A crash loses the operations in
 * progress and nothing else.
 */
import type { Fields } from '../../base/value.ts'
import type { SkeinError } from '../../base/errors.ts'
import type { Dot, OriginId } from '../../crdt/dot.ts'
import type { BudgetState } from '../../crdt/types/budget.ts'
import type { TaskLocks } from '../claims.ts'
import type { ArbiterRequest } from '../fleet-arbiter.ts'
import type { TaskEntry } from '../attempts.ts'
import type { Clocks, TaskIndexHost } from '../task-index.ts'
import type { AttemptEnd, Task } from '../task.ts'
import type { NewTask } from '../new-task.ts'

/** The entries that the dispatcher reads and writes. A node's handles satisfy this interface. */
export interface EntryHandles {
  record(key: string): RecordEntry
  budget(key: string): BudgetEntry
}

interface RecordEntry {
  get(): {
    readonly exists: boolean
    readonly value: unknown
    readonly concurrent: readonly { readonly value: unknown }[]
  }
  set(fields: Fields): unknown
  unset(...paths: readonly (string | readonly string[])[]): unknown
}

interface BudgetEntry {
  get(): { readonly value: BudgetState }
  grant(amount: number): unknown
  revoke(amount: number): unknown
  reserve(amount: number, options?: { readonly ttlMs?: number }): { readonly result: { readonly id: string } }
  settle(id: string, amount: number): unknown
  refund(id: string): unknown
  spend(amount: number): unknown
  reimburse(amount: number): unknown
}

/** A locally applied transaction. Yield `stored` or `reached` to wait until it is durable or replicated. */
export interface AppliedTransaction<T = unknown> {
  readonly result: T
  readonly changed: boolean
  readonly dot: Dot | undefined
}

/** A space, with the agent to which writes are attributed. */
export interface WritingSpace<Tx extends EntryHandles> extends EntryHandles {
  readonly name: string
  readonly agent: string
  has(key: string, type?: string): boolean
  /** Throws a `SkeinError`, and writes nothing, if the node cannot write at present or if `work` throws one. */
  transact<T>(work: (tx: Tx) => T): AppliedTransaction<T>
}

/** What an operation waits for. Each comment states when the driver resumes the operation. */
export type DispatcherOutput =
  /** The transaction is on disk. Throws if the store has failed. */
  | { readonly kind: 'stored'; readonly write: AppliedTransaction }
  /** All live members have the transaction, or `mostMs` has elapsed. */
  | { readonly kind: 'reached'; readonly write: AppliedTransaction; readonly mostMs: number }
  /** The delay has elapsed. */
  | { readonly kind: 'time'; readonly ms: number }
  /**
   * This node has caught up with a live member, or a short time has passed if there is none. `absence` numbers the
   * period in which the node was stalled or disconnected.
   */
  | { readonly kind: 'news'; readonly absence: number }
  /** `wake` was called for the waiter, `mostMs` has elapsed, or the caller has aborted. */
  | {
      readonly kind: 'turn'
      readonly waiter: object
      readonly mostMs: number
      readonly signal: AbortSignal | undefined
    }
  /** The arbiter has responded. Throws `noAnswer` if it does not. */
  | ArbiterRequest

export type DispatcherOperation<T> = Generator<DispatcherOutput, T, unknown>

/** Yields one output and returns its result, of type `T`. */
export function* ask<T = unknown>(output: DispatcherOutput): DispatcherOperation<T> {
  return (yield output) as T
}

/** How an attempt ended. `found` means that the resource already existed at the provider. */
export type TaskEnd = AttemptEnd['kind'] | 'found' | 'lost'

/** The dispatcher's view of its node. Queries are synchronous, and notifications do not wait for a response. */
export interface DispatcherHost<Tx extends EntryHandles> extends TaskIndexHost {
  /** The space, with writes attributed to the node itself. */
  readonly space: WritingSpace<Tx>
  /** The generation of the space. */
  readonly generation: number
  /** The origin under which the node writes. It may be reused after a restart. */
  readonly origin: OriginId
  /** An origin that is unique to this run of the node. */
  readonly run: OriginId
  clocks(): Clocks
  isMember(node: string): boolean
  /** Throws `arbiter_missing`, `arbiter_differs` or `arbiter_unfit` if this node may not do exclusive work. */
  claims(): TaskLocks
  /** Reports whether every member that may replicate the space, including unreachable ones, has the delta on disk. */
  hasEverywhere(dot: Dot): boolean
  /** Returns the flag that pauses effects of this name, if any. */
  pauseOf(name: string): string | undefined
  /** Adds a task, or a schedule. */
  add(entry: TaskEntry, task: NewTask): boolean
  /** Adds the runs of a schedule that are due. */
  addRuns(entry: TaskEntry, isExclusive: boolean): void
  /**
   * Runs an operation in the background after the current step. Its errors are ignored, because a later scan repeats
   * the work.
   */
  start(operation: DispatcherOperation<unknown>): void
  wake(waiter: object): void
  /** Called when a task is written or loaded from disk. */
  seen(key: string, task: Task | undefined): unknown
  /** Called when an attempt ends or is lost. */
  ended(key: string, end: TaskEnd): void
  /** Called when a task is assigned to a worker, with the time that it spent queued. */
  taken(name: string, waitedMs: number): void
}

/** Reports whether the error means that a budget has too few rights on this node. */
export function isBudgetExceeded(error: unknown): error is SkeinError {
  return (error as Partial<SkeinError> | undefined)?.code === 'budget_exceeded'
}
