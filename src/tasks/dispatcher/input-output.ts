/**
 * The inputs and outputs of the task dispatcher. The dispatcher uses no clock, timer, disk, network or promise of its
 * own, so a node's driver and the simulator execute the same outputs.
 *
 * Each operation is a generator. It yields an output when it has to wait for an external event, and the driver resumes
 * it with the result. The state of an operation is thus its position in the generator. A crash loses the operations in
 * progress and nothing else.
 */
import type { Fields } from '../../base/encoding/value.ts'
import type { Dot, OriginId } from '../../crdt/version-vector.ts'
import type { BudgetState } from '../../crdt/types/budget/budget.ts'
import type { TaskLocks } from '../exclusive/locks.ts'
import type { ArbiterRequest } from '../exclusive/arbiter-identity.ts'
import type { TaskEntry } from '../task-transitions.ts'
import type { Clocks, TaskIndexHost } from '../task-index.ts'
import type { AttemptEnd, Task } from '../task-record.ts'
import type { NewTask } from '../task-spec.ts'

/** The entries that the dispatcher reads and writes. A node's handles satisfy this interface. */
export interface EntryHandles {
  record(key: string): RecordEntry
  budget(key: string): BudgetEntry
}

export interface TransactionHandles extends EntryHandles {
  run(key: string, type: string, operation: string, args: Fields): { readonly result: unknown }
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

/**
 * A transaction that has been applied locally. To wait until it is durable or replicated, a dispatcher operation yields
 * a `stored` or `replicated` output.
 */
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
  atomically<T>(work: (tx: Tx) => T): AppliedTransaction<T>
}

/** What `write` and `finish` use. They have no effect before their one transaction, so a driver may start them again. */
export type AttemptSpace<Tx extends EntryHandles> = Pick<WritingSpace<Tx>, 'agent' | 'atomically'>

/** A write that takes a turn on the record of a task, as a conditional write does. See src/coordination. */
export interface TurnRequest {
  readonly kind: 'turn'
  readonly key: string
  /** Checked whenever the record changes, and immediately before `write`. */
  isWanted(): boolean
  /** Called in the turn, or once the node goes on without it. Returns whether it has written. */
  write(): boolean
}

/** What an operation waits for. Each comment states when the driver resumes the operation. */
export type DispatcherOutput =
  /** Resumes when the transaction is on disk. Throws if the store has failed. */
  | { readonly kind: 'stored'; readonly write: AppliedTransaction }
  /** Resumes when all live members have the transaction, or after `timeoutMs`. */
  | { readonly kind: 'replicated'; readonly write: AppliedTransaction; readonly timeoutMs: number }
  /** Resumes after the write, or when it is no longer wanted. Throws `catching_up` as a conditional write does. */
  | TurnRequest
  /** Resumes after `ms` milliseconds. */
  /** With `isUnattended`, no caller awaits the operation, and the wait must not keep the process alive. */
  | { readonly kind: 'time'; readonly ms: number; readonly isUnattended?: boolean }
  /**
   * Resumes when this node has caught up with a live member, or after a short time if there is none. `absence` is a
   * counter that identifies the startup or process stall after which the node is catching up.
   */
  | { readonly kind: 'catch-up'; readonly absence: number }
  /** Resumes when this node has the writes of a majority of the hosts. Throws if that takes longer than `timeoutMs`. */
  | { readonly kind: 'majority'; readonly timeoutMs: number }
  /** Resumes when the host's `wake` is called for `waiter`, after `timeoutMs`, or when `signal` aborts. */
  | {
      readonly kind: 'wake'
      readonly waiter: object
      readonly timeoutMs: number
      readonly signal: AbortSignal | undefined
    }
  /** Resumes when the arbiter has responded. Throws `noResponse` if it does not respond. */
  | ArbiterRequest

export type DispatcherOperation<T> = Generator<DispatcherOutput, T, unknown>

/** Yields one output and returns its result, of type `T`. */
export function* waitFor<T = unknown>(output: DispatcherOutput): DispatcherOperation<T> {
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
  /**
   * An origin that is unique to this run of the node's process. Unlike `origin`, it is never reused after a restart.
   */
  readonly run: OriginId
  clocks(): Clocks
  isMember(node: string): boolean
  /** Reports whether another node could take the same task. */
  hasPeers(): boolean
  /** Asks in advance for the turn on a task. The request lapses shortly, unless a `turn` output follows. */
  prepareTurn(key: string): void
  /**
   * Returns this node's arbiter locks. Throws `misconfigured` if the node may not run exclusive tasks; its details
   * name the `arbiter` if the node has one.
   */
  locks(): TaskLocks
  /** Reports whether every member that may replicate the space, including unreachable ones, has the delta on disk. */
  isStoredEverywhere(dot: Dot): boolean
  /**
   * Returns the key of the flag that currently pauses effects with this task name, or undefined if they are not paused.
   */
  pauseOf(name: string): string | undefined
  /** Reports whether this node is on the smaller side of a partition. See `peersForMajority`. */
  isOutnumbered(): boolean
  /** Adds a task, or a schedule. */
  add(entry: TaskEntry, task: NewTask): boolean
  /** Adds a task for each run of the schedule that is due. */
  addRuns(entry: TaskEntry, isExclusive: boolean): void
  /**
   * Runs a dispatcher operation in the background, after the current step. Its errors are ignored, because the
   * dispatcher's periodic scan repeats any failed work.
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
