/** The task operations of a space, shared by embedded nodes and remote clients. */
import type { Value } from '../base/value.ts'
import type { Versions } from './task-index.ts'
import { jsonValue, listOf, number, object, oneOf, string, boolean, integer, type ValueOf } from '../base/schema.ts'
import { workerRequirements, taskId, type WorkerRequirements, type NewTask } from './new-task.ts'
import { attemptSchema, type TaskKind, type TaskState, type TaskView } from './view.ts'

export interface NextOptions {
  /** How long to wait for a task if none is ready. By default the call does not wait. */
  readonly waitMs?: number
  /**
   * The attempt is lost after this long without a heartbeat. Defaults to the task's own lease, which is 30 s unless
   * set.
   */
  readonly leaseMs?: number
  /** Take only the task with this id. */
  readonly id?: string
  /** The worker's version of each task name. Tasks that began under a higher version are skipped. */
  readonly versions?: Versions
  /** A random request id. If the response is lost, a retry with the same id gets the same response. */
  readonly request?: string
  /** The worker runs in a different process from the node, and may outlive it. Always true for a client. */
  readonly isRemote?: boolean
  readonly signal?: AbortSignal
}

export const attemptId = { ...string, description: 'The attempt, as `next` returned it.' }

/** A task that has been assigned to this worker. */
export const takenTaskSchema = object({
  id: taskId,
  attempt: attemptId,
  fence: {
    ...integer,
    description: 'Grows with each attempt. A resource can refuse a lower one than it has seen.',
  },
  leaseMs: number,
  input: jsonValue,
  before: { ...listOf(attemptSchema), description: 'Earlier attempts that failed or were lost, the oldest first.' },
  idempotencyKey: {
    ...string,
    description:
      'For calls that change something outside. It stays the same until it is certain that nothing has happened.',
  },
  'settings?': {
    ...workerRequirements,
    description: 'What its record demands. If your program demands something else, end with `laterMs`.',
  },
  'isDoubtful?': {
    ...boolean,
    description: 'An earlier attempt may have acted. Look before you act, or finish with `isUnknown`.',
  },
  'isAccepted?': { ...boolean, description: 'The provider has accepted an earlier call. Only look.' },
  'isApproved?': { ...boolean, description: 'Somebody has agreed that it is done.' },
  'hasWaited?': {
    ...boolean,
    description: 'The provider did not have it before, and the time to wait has passed since.',
  },
})
export interface TakenTask extends ValueOf<typeof takenTaskSchema> {}

export type Outcome =
  /** `isFound` means that a lookup at the provider found the resource that an earlier attempt created. */
  | { readonly result: Value; readonly receipt?: string; readonly isFound?: boolean }
  /**
   * For an effect, an error alone proves nothing: the effect may have happened.
   * - `isNotDone`: it certainly did not happen.
   * - `isAccepted`: the provider accepted the call, and the receipt is pending.
   * - `isForGood`: it did not happen, and a retry would be rejected too.
   */
  | {
      readonly error: string
      readonly isNotDone?: boolean
      readonly isAccepted?: boolean
      readonly isForGood?: boolean
    }
  /** The outcome of the effect cannot be determined, or a retry would be pointless. The task is escalated. */
  | { readonly isUnknown: true; readonly error?: string }
  /** Nothing was done. The task becomes ready again after `laterMs`, or when the task `behind` has finished. */
  | {
      readonly laterMs: number
      readonly behind?: string
      readonly hasLooked?: boolean
      /** Human-readable description of what was missing. */
      readonly error?: string
      /** The worker's requirements, if they differ from the task's record. */
      readonly settings?: WorkerRequirements
    }

export interface BeginOptions extends Omit<NextOptions, 'waitMs' | 'id' | 'signal'> {
  /** The workflow attempt that requests the task as a step. */
  readonly for?: { readonly id: string; readonly attempt: string }
}

export interface TaskQuery {
  readonly name?: string
  readonly state?: TaskState
  readonly kind?: TaskKind
  /** Only tasks that this agent has attempted. */
  readonly by?: string
  readonly limit?: number
  /** `latest` lists the most recently changed tasks first, as far back as the log reaches, in a single page. */
  readonly order?: 'id' | 'latest'
  /** The id after which the listing continues. */
  readonly after?: string
}

/** The circuit breaker of an agent whose recent tasks of one name have failed. */
export const breaker = object({
  name: string,
  agent: string,
  state: oneOf(
    ['open', 'half_open'],
    '`open`: it gets none for `leftMs`. `half_open`: it gets them again, and the next failure opens the breaker anew.',
  ),
  'leftMs?': integer,
})
export type Breaker = ValueOf<typeof breaker>

export interface TaskPage {
  /** The circuit breakers on this node, if any. */
  readonly breakers?: readonly Breaker[]
  /** How long the oldest ready task of the name has been waiting. */
  readonly waitingMs?: number | undefined
  readonly tasks: readonly TaskView[]
  /**
   * Set if there may be more tasks; pass it as `after`. A page that had to scan very many tasks ends early, and may be
   * empty.
   */
  readonly next?: string
}

export interface TaskDoor<Tx> {
  /** Adds a task, and resolves once it is durable. Resolves to false if it already exists with the same input. */
  add(id: string, task: NewTask, options?: Pick<BeginOptions, 'for'>): Promise<boolean>
  next(names: readonly string[], options?: NextOptions): Promise<TakenTask | undefined>
  /** Adds the task unless it exists, and takes it if that is possible now, in one transaction. */
  begin(id: string, task: NewTask, options?: BeginOptions): Promise<TakenTask | undefined>
  /** Sends a heartbeat. The note is passed to the next attempt if this one fails. */
  keep(id: string, attempt: string, note?: Value): Promise<void>
  /**
   * Ends the attempt. Writes made by `write` are part of the same transaction. Throws `stale_fence` if the attempt does
   * not hold the task.
   */
  finish(id: string, attempt: string, outcome: Outcome, write?: (tx: Tx) => void): Promise<void>
  /** Writes on behalf of the attempt, once for each `request`. Throws `stale_fence` if the attempt does not hold the task. */
  write(id: string, attempt: string, write: (tx: Tx) => void, request?: string): Promise<void>
  answer(id: string, answer: string, reason?: string): Promise<void>
  /**
   * Compensates a step of a cancelled workflow, unless another workflow needs it. Returns the id of a task that must
   * finish first, or of the compensation task.
   */
  takeBack(id: string, workflow: string): Promise<string | undefined>
  /**
   * Force-releases a task from the only node that may run it, so that other nodes can continue. This is safe only if
   * that node will never act again. Its effects are treated as having unknown outcomes.
   */
  release(id: string, from: string): Promise<void>
  /** Returns the task. With `waitMs`, waits until it is done, cancelled or escalated. */
  get(id: string, options?: { readonly waitMs?: number; readonly signal?: AbortSignal }): Promise<TaskView | undefined>
  list(query?: TaskQuery): Promise<TaskPage>
}
