/** One attempt at a task, as seen by the worker process. It sends heartbeats until it ends. */
import { uptime } from 'node:os'
import { SkeinError, type Value } from '@skein/core/base'
import { checkOptions, maxTimerMs, monotonicClock, runOperation, sleep } from '@skein/core/primitives'
import { AttemptProtocol, type WorkStep } from './attempt-machine.ts'
import type { AttemptView, AttemptWriteOptions, Outcome, TakenTask, TaskQueue } from '@skein/core'
import { failureOf, RejectedError } from './effect.ts'
import type { AddOptions, AnswerOptions, Callable, TaskDefinition } from './task-definition.ts'

const monotonicMs = monotonicClock(() => 1_000 * uptime())

/** Executes the steps of a workflow. */
export interface Steps<Tx> {
  do<Input, StepResult>(
    workflow: Attempt<unknown, unknown, Tx>,
    step: Callable<Input, StepResult>,
    input: Input,
    options: AddOptions | undefined,
  ): Promise<StepResult>
  sleep(workflow: Attempt<unknown, unknown, Tx>, name: string, ms: number): Promise<void>
  ask(workflow: Attempt<unknown, unknown, Tx>, name: string, text: string, options: AnswerOptions): Promise<string>
}

export interface WaitOptions {
  /** How long to wait: ten minutes by default. */
  readonly timeoutMs?: number
  /** Waits until the desired state is deleted and the resource is gone. By default the resource must exist. */
  readonly removed?: boolean
}

/** The input of a wait. Its timeout is the task's context, because a replay may compute another. */
export interface WaitRequest {
  readonly workflow: string
  readonly id: string
  /** Distinguishes the waits of one workflow for the same resource. */
  readonly number: number
  readonly removed: boolean
}

/** `problem` is set if the deadline has passed. */
export type WaitStep = Callable<WaitRequest, { readonly problem?: string }>

const defaultWaitMs = 600_000

export class Attempt<Input, Result, Tx> implements AsyncDisposable {
  /** @internal */
  readonly taken: TakenTask
  /** @internal Resolves when the attempt is over. */
  readonly over: Promise<void>
  readonly #tasks: TaskQueue<Tx>
  readonly #outcomeOf: TaskDefinition['outcomeOf']
  readonly #steps: Steps<Tx>
  readonly #abort = new AbortController()
  readonly #deadline: NodeJS.Timeout | undefined
  readonly #resolveOver: () => void
  /** How often this attempt has waited for each resource. A replay counts the same, and so finds the same steps. */
  readonly #waits = new Map<string, number>()
  #renewal: NodeJS.Timeout | undefined
  /** @internal */
  readonly protocol: AttemptProtocol

  /** `timeoutMs` is the maximum duration of the attempt, regardless of heartbeats. */
  constructor(
    tasks: TaskQueue<Tx>,
    taken: TakenTask,
    { timeoutMs, outcomeOf }: Pick<TaskDefinition, 'timeoutMs' | 'outcomeOf'>,
    steps: Steps<Tx>,
  ) {
    this.#tasks = tasks
    this.#outcomeOf = outcomeOf
    this.#steps = steps
    this.taken = taken
    const { promise, resolve } = Promise.withResolvers<void>()
    this.over = promise
    this.#resolveOver = resolve
    if (timeoutMs <= maxTimerMs) this.#deadline = setTimeout(() => this.#timeOut(timeoutMs), timeoutMs)
    this.protocol = new AttemptProtocol(taken, monotonicMs)
    const renewing = runOperation(this.protocol.renew(), (step) =>
      step.kind === 'time' ? this.#untilRenewal(step.ms) : this.execute(step),
    )
    renewing.catch(() => undefined)
  }

  /** `<name>/<key>` */
  get id(): string {
    return this.taken.id
  }

  /** The `context` with which the task was added. */
  get context(): Value | undefined {
    return this.taken.context
  }

  /**
   * The fencing token, which increases with each attempt at this task. An external resource can reject a token lower
   * than one it has seen.
   */
  get fence(): number {
    return this.taken.fence
  }

  get input(): Input {
    return this.taken.input as Input
  }

  /** Earlier attempts that failed or were lost, oldest first, with the notes that they left. */
  get previousAttempts(): readonly AttemptView[] {
    return this.taken.previousAttempts
  }

  /**
   * The idempotency key to pass to the provider with every mutating call. It stays the same across attempts. It changes
   * only when Skein knows that all earlier calls had no effect.
   */
  get idempotencyKey(): string {
    return this.taken.idempotencyKey
  }

  /** Aborted when another attempt has taken over the task, or may soon. A later result is not recorded. */
  get signal(): AbortSignal {
    return this.#abort.signal
  }

  /** Whether the attempt has ended or was lost. */
  get isOver(): boolean {
    return this.protocol.isOver
  }

  /** Leaves a note for the next attempt, should this one fail. */
  async note(value: Value): Promise<void> {
    await this.#whileHeld(() => this.#tasks.heartbeat(this.id, this.taken.attempt, value))
  }

  /** Lets a purge of the conversation with the lock `key` erase this task. The adapters' `takeTurn` calls it. */
  async joinConversation(key: string): Promise<void> {
    await this.#whileHeld(() => this.#tasks.heartbeat(this.id, this.taken.attempt, undefined, key))
  }

  /**
   * Writes to the space in one transaction, which fails with `stale_fence` if another attempt has taken over the task.
   * As in `transact`, the function runs again if an entry that it has read through `tx` has changed.
   */
  async write(write: (tx: Tx) => unknown, options?: AttemptWriteOptions): Promise<void> {
    // The id is recorded with the task. That tells an undo that running the task again would repeat a write.
    await this.#whileHeld(() => this.#tasks.write(this.id, this.taken.attempt, write, crypto.randomUUID(), options))
  }

  /**
   * Runs another task as a step of this one, and returns its result. After a crash the workflow is replayed from the
   * start, and completed steps return immediately. While a step waits for a human decision or for its scheduled time,
   * the workflow is suspended, and the code after this call runs in a later attempt.
   */
  async do<StepInput, StepResult>(
    step: Callable<StepInput, StepResult>,
    input: StepInput,
    options?: AddOptions,
  ): Promise<StepResult> {
    return this.#whileHeld(() => this.#steps.do(this, step, input, options))
  }

  /** Sleeps without occupying a worker, even for months. `name` distinguishes the sleeps of one workflow. */
  async sleep(name: string, ms: number): Promise<void> {
    await this.#whileHeld(() => this.#steps.sleep(this, name, ms))
  }

  /**
   * Asks an operator a question, and waits without occupying a worker. `name` distinguishes the questions of one
   * workflow. Without `options`, any text is a valid answer.
   */
  async ask(name: string, question: string, options: AnswerOptions = []): Promise<string> {
    return this.#whileHeld(() => this.#steps.ask(this, name, question, options))
  }

  /**
   * Waits, without occupying a worker, until the reconciler has observed the resource `id` in its desired state at every
   * provider. At the deadline it throws a `RejectedError` that says what still differs, which cancels the workflow
   * unless it is caught.
   */
  async waitFor(reconciler: { readonly waitStep: WaitStep }, id: string, options: WaitOptions = {}): Promise<void> {
    const { timeoutMs = defaultWaitMs, removed = false } = checkOptions(options, ['timeoutMs', 'removed'])
    if (!(Number.isFinite(timeoutMs) && timeoutMs >= 0))
      throw new SkeinError('invalid_argument', `timeoutMs must be a finite number of at least 0, but is ${timeoutMs}`)
    const { waitStep } = reconciler
    const resource = `${waitStep.definition.name}/${id}`
    const number = (this.#waits.get(resource) ?? 0) + 1
    this.#waits.set(resource, number)
    const { problem } = await this.do(waitStep, { workflow: this.id, id, number, removed }, { context: timeoutMs })
    if (problem !== undefined) throw new RejectedError(problem)
  }

  /**
   * Completes the task. `write` runs in the same transaction. If another attempt has completed the task, this fails with
   * `stale_fence` and does not apply `write`, although the result of an effect is still recorded.
   */
  async finish(result: Result, write?: (tx: Tx) => unknown, options?: AttemptWriteOptions): Promise<void> {
    const outcome = this.#outcomeOf(result)
    // If the provider has accepted the call but not completed it, skip `write`. The provider is polled later, and
    // `write` must only be recorded with a final result.
    await ('result' in outcome ? this.end(outcome, write, options) : this.end(outcome))
  }

  /**
   * Fails the attempt. The next attempt starts after a backoff, and the task is escalated after its last attempt. Some
   * errors are treated differently:
   * - The error `budget_exceeded` postpones a task that is not an effect, without using up an attempt.
   * - A `RejectedError` with `nonRetryable` cancels the task.
   * - Any `RejectedError` cancels a workflow and compensates its steps.
   */
  async fail(error: unknown, ...extra: []): Promise<void> {
    if (extra.length > 0)
      throw new SkeinError(
        'invalid_argument',
        'fail takes only an error: to prevent a retry, pass a RejectedError with nonRetryable',
      )
    await this.end(failureOf(error, this.taken.settings?.effect !== undefined))
  }

  /** Postpones the task for `ms`, or until the task `blockedBy` has finished. The attempt is not counted. */
  async later(ms: number, blockedBy?: string): Promise<void> {
    await this.end({ laterMs: ms, ...(blockedBy !== undefined && { blockedBy }) })
  }

  /** Stops sending heartbeats. Unless the attempt has ended, another one starts when its lease expires. */
  leave(): void {
    this.#markOver()
  }

  /** @internal */
  async end(outcome: Outcome, write?: (tx: Tx) => unknown, options?: AttemptWriteOptions): Promise<void> {
    await this.#whileHeld(() => this.#tasks.finish(this.id, this.taken.attempt, outcome, write, options))
    this.#markOver()
  }

  /** @internal */
  async execute(step: WorkStep): Promise<unknown> {
    const { id, attempt } = this.taken
    if (step.kind === 'time') return sleep(step.ms)
    if (step.kind === 'heartbeat') return this.#whileHeld(() => this.#tasks.heartbeat(id, attempt))
    if (step.kind !== 'end') return undefined
    return this.isOver ? this.#tasks.finish(id, attempt, step.outcome) : this.end(step.outcome)
  }

  async #whileHeld<T>(work: () => Promise<T>): Promise<T> {
    if (this.#abort.signal.aborted) throw this.#abort.signal.reason
    try {
      return await work()
    } catch (error) {
      if (isStale(error)) this.#lose(error)
      throw error
    }
  }

  /** Waits until the next heartbeat is due. Never resolves if the attempt ends first. */
  #untilRenewal(ms: number): Promise<void> {
    return new Promise((resolve) => (this.#renewal = setTimeout(resolve, Math.min(ms, maxTimerMs))))
  }

  #timeOut(timeoutMs: number): void {
    const error = `the attempt timed out after ${timeoutMs} ms`
    // Report the timeout to the node. An error can be ignored, because the attempt then ends when its lease expires.
    this.#tasks.finish(this.id, this.taken.attempt, { error }).catch(() => undefined)
    this.#lose(new SkeinError('stale_fence', `${this.id}: ${error}`))
  }

  #lose(error: SkeinError): void {
    if (this.isOver) return
    this.#markOver()
    this.#abort.abort(error)
  }

  #markOver(): void {
    this.protocol.isOver = true
    clearTimeout(this.#renewal)
    clearTimeout(this.#deadline)
    this.#resolveOver()
  }

  /** An attempt that is disposed without an outcome fails immediately. */
  async [Symbol.asyncDispose](): Promise<void> {
    if (!this.isOver) await this.fail('the worker disposed of the attempt without a result')
  }
}

function isStale(error: unknown): error is SkeinError {
  return error instanceof SkeinError && error.code === 'stale_fence'
}
