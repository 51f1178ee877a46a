/**
 * The task worker: durable work that completes even if workers die. A task is defined once, with types. Any process
 * that shares the space can then add it, await it and work on it, whether it embeds a node or is a client of one.
 */
import type { WorldEntries } from './things.ts'
import { SkeinError, type ErrorCode } from '../../src/base/errors.ts'
import { checkOptions } from '../../src/base/options.ts'
import { runOperation } from '../../src/base/waiting/perform.ts'
import { sleep } from '../../src/base/waiting/timers.ts'
import type { WorkerRequirements, NewTask } from '../../src/tasks/new-task.ts'
import { workerRetryMs } from './calls.ts'
import type { Outcome, TakenTask, TaskDoor } from '../../src/tasks/task-operations.ts'
import type { ScheduleSpec } from '../../src/tasks/every.ts'
import { keyOfTask } from '../../src/tasks/task.ts'
import type { TaskView } from '../../src/tasks/view.ts'
import { Attempt, type Steps } from './attempt.ts'
import { Reconciler, type ReconcilerOptions } from './reconciler.ts'
import { runEffect, failureOf } from './effect.ts'
import { requirementsOf, meetsRequirements } from './demands.ts'
import { checkRate, defineTask, defineFindTask, defineQuestion, defineUndoTask } from './task.ts'
import type {
  AddOptions,
  Answers,
  AnyOptions,
  Callable,
  TaskDefinition,
  EffectOptions,
  Made,
  QuestionOptions,
  Rate,
  Task,
  TaskOptions,
  TaskWriter,
} from './task.ts'

/** A space of an embedded node or of a client. */
export interface WorldSpace<Tx> extends WorldEntries<Tx> {
  readonly tasks: TaskDoor<Tx>
}

export interface WorkOptions {
  /** The number of tasks to run concurrently: 1 by default. */
  readonly atOnce?: number
  /** Stops taking new tasks. `work` resolves once the running ones have finished. */
  readonly signal?: AbortSignal
}

/** Long-poll duration of one request for a task or a result, after which it is repeated. */
const pollMs = 30_000
/** Errors that a retry would encounter again. */
const permanentErrors: readonly ErrorCode[] = ['closed', 'space_deleted', 'unauthenticated', 'forbidden']
/**
 * Maximum number of postponed tasks whose requirements are remembered. Untuned: far more than one worker postpones at
 * once.
 */
const maxPendingRequirements = 1_000

const timerName = 'skein:timer'
const questionName = 'skein:question'

type AnyAttempt<Tx> = Attempt<unknown, unknown, Tx>

export class World<Tx extends TaskWriter> {
  readonly #space: WorldSpace<Tx>
  readonly #tasks: TaskDoor<Tx>
  /** Starts the sweeps of each reconciler when `work` is called. */
  readonly #sweeps: ((signal: AbortSignal) => Promise<unknown>)[] = []
  readonly #definitions = new Map<string, TaskDefinition>()
  readonly #steps: Steps<Tx>
  /** Rate limits that have yet to be stored, by task name. */
  readonly #rates = new Map<string, Rate & { readonly version: number }>()
  /** This worker's requirements for the tasks that it has postponed in order to impose them. */
  readonly #pendingRequirements = new Map<string, WorkerRequirements>()

  constructor(space: WorldSpace<Tx>) {
    this.#space = space
    this.#tasks = space.tasks
    const timer = this.#callable(
      defineTask<string, null, Tx>(timerName, { key: (name) => name, run: () => null }),
      ({ result }) => result,
    )
    const question = this.question<readonly [id: string, text: string, options: Answers]>(questionName, {
      key: ([id]) => id,
      ask: ([, text]) => text,
      options: ([, , options]) => options,
    })
    this.#steps = {
      ask: (workflow, name, text, options) =>
        this.#step(workflow, question, [`${workflow.id}/${name}`, text, options], undefined),
      do: (workflow, step, input, options) => this.#step(workflow, step, input, options),
      sleep: async (workflow, name, ms) => {
        const notBefore = new Date(Date.now() + ms)
        await this.#step(workflow, timer, `${workflow.id}/${name}`, { notBefore })
      },
    }
  }

  /**
   * Defines an effect, a task that changes something external. It happens once, and every caller receives that one
   * result.
   */
  task<Input, Result = void>(
    name: string,
    options: EffectOptions<Input, Result, Tx>,
  ): Task<Input, Made<Result>, Tx, Result>
  task<Input, Result = void>(name: string, options: TaskOptions<Input, Result, Tx>): Task<Input, Result, Tx>
  task<Input, Result>(name: string, options: AnyOptions<Input, Result, Tx>): Task<Input, unknown, Tx> {
    const definition = defineTask(name, options)
    if (options.rate !== undefined)
      this.#rates.set(name, { ...checkRate(name, options.rate), version: definition.version })
    const isEffect = definition.effect !== undefined || options.once !== undefined
    const answerOf = ({ result, receipt }: TaskView): unknown => (isEffect ? { receipt, result } : result)
    const callable = this.#callable<Input, unknown>(definition, answerOf)
    const undo = defineUndoTask(definition, options, (step, workflow, attempt) =>
      this.#compensate(step, workflow, attempt),
    )
    // A process that only invokes the task does not know how to compensate for it.
    const registerUndo = (): void => void this.#definitions.set(undo.name, undo)
    if (definition.run !== undefined || options.undo !== undefined) registerUndo()
    const findTask = defineFindTask(definition)
    if (findTask !== undefined) this.#definitions.set(findTask.name, findTask)
    return Object.assign(callable, {
      next: async (nextOptions: Parameters<Task<Input, Result, Tx>['next']>[0] = {}) => {
        registerUndo()
        await this.#setRates()
        const taken = await this.#tasks.next([name], { versions: { [name]: definition.version }, ...nextOptions })
        return taken && new Attempt<Input, unknown, Tx>(this.#tasks, taken, definition, this.#steps)
      },
    })
  }

  /**
   * Runs the task on a cron schedule, which persists after this process exits. Each run is a separate task, named after
   * its time. If processes specify different schedules, the one with the highest task `version` wins. Returns the id of
   * the schedule.
   */
  async every<Input>(
    cron: string,
    options: Omit<ScheduleSpec, 'cron'>,
    task: Callable<Input, unknown>,
    input: Input,
  ): Promise<string> {
    const { definition } = task
    const every = { cron, ...checkOptions(options, ['timeZone', 'missed']) }
    const key = definition.keyOf(input)
    const id = `${definition.name}/every${key === '' ? '' : `/${key}`}`
    await this.#tasks.add(id, { ...definition.describe(input, undefined), every })
    return id
  }

  /** Defines a question to a person or an application, as a task whose result is the answer. */
  question<Input, Answer extends string = string>(
    name: string,
    options: QuestionOptions<Input, Answer>,
  ): Callable<Input, Answer> {
    return this.#callable(defineQuestion(name, options), ({ result }) => result as Answer)
  }

  /**
   * Defines a reconciler, which compares external resources with their desired state and repairs what its policy
   * permits. Sweeps run in processes that call `work`.
   */
  reconciler(kind: string, options: ReconcilerOptions): Reconciler<Tx> {
    return new Reconciler(this, this.#space, kind, options, (sweep) => void this.#sweeps.push(sweep))
  }

  /**
   * Stores the rate limits of this worker's tasks, unless a worker of the same or a higher version has. The nodes
   * enforce them.
   */
  async #setRates(): Promise<void> {
    for (const [name, rate] of this.#rates) {
      const key = `rate/${name}`
      const { value } = (await this.#space.record(key).get()) as { readonly value?: { readonly version?: unknown } }
      const isNewer = typeof value?.version !== 'number' || value.version < rate.version
      if (isNewer) await this.#space.transact((tx) => void tx.run(key, 'record', 'set', { fields: rate })).durable
      this.#rates.delete(name)
    }
  }

  #callable<Input, Answer>(definition: TaskDefinition, answerOf: (task: TaskView) => Answer): Callable<Input, Answer> {
    const { name } = definition
    if (!/^[^/]+$/.test(name)) {
      throw new SkeinError('invalid_argument', `a task name is not empty and has no slash, unlike ${name}`)
    }
    if (this.#definitions.has(name)) throw new SkeinError('invalid_argument', `the task ${name} is defined already`)
    this.#definitions.set(name, definition)
    const idOf = (input: Input): string => `${name}/${definition.keyOf(input)}`
    const call = async (input: Input, options?: AddOptions): Promise<Answer> =>
      answerOf(await this.#runToCompletion(definition, idOf(input), input, options))
    return Object.assign(call, {
      definition: { ...definition, answerOf },
      add: async (input: Input, options?: AddOptions) => {
        await this.#add(idOf(input), definition.describe(input, options))
        return idOf(input)
      },
      addTo: (tx: TaskWriter, input: Input, options?: AddOptions) => {
        tx.run(keyOfTask(idOf(input)), 'task', 'add', { ...definition.describe(input, options) })
        return idOf(input)
      },
    })
  }

  /** Adds a task and resolves when it is done. If it is defined here with `run`, this process may execute it. */
  async #runToCompletion(
    definition: TaskDefinition,
    id: string,
    input: unknown,
    addOptions: AddOptions | undefined,
  ): Promise<TaskView> {
    await this.#addAndRun(definition, id, input, addOptions)
    for (;;) {
      const task = await this.#tasks.get(id, { waitMs: definition.run === undefined ? pollMs : workerRetryMs })
      if (task === undefined) throw new SkeinError('not_found', `the task ${id} was deleted`, { id })
      if (task.state === 'done') return task
      const isEscalated = task.state === 'asking' && !definition.isQuestion
      if (isEscalated || task.state === 'dropped') {
        throw new SkeinError(isEscalated ? 'task_asks' : 'task_dropped', `${id}: ${task.says}`, { id })
      }
      // For an escalated task the node responds immediately instead of long-polling, so pause before the next request.
      if (task.state === 'asking') await sleep(workerRetryMs)
      await this.#help(task)
    }
  }

  async #addAndRun(
    definition: TaskDefinition,
    id: string,
    input: unknown,
    addOptions: AddOptions | undefined,
    workflow?: AnyAttempt<Tx>,
  ): Promise<void> {
    const options = workflow && { for: { id: workflow.id, attempt: workflow.taken.attempt } }
    const task = definition.describe(input, addOptions)
    if (definition.run === undefined) return this.#add(id, task, options)
    await this.#setRates()
    const versions = { [definition.name]: definition.version }
    const taken = await this.#tasks.begin(id, task, { ...options, versions })
    if (taken !== undefined) await this.#run(definition, taken)
  }

  async #add(id: string, task: NewTask, options?: Parameters<TaskDoor<Tx>['add']>[2]): Promise<void> {
    await this.#tasks.add(id, task, options)
  }

  /** Works on an awaited task and its steps, because there may be no other worker that does. */
  async #help({ id, state, steps = [] }: TaskView): Promise<void> {
    const definition = this.#definitionOf(id)
    if (definition?.run === undefined || state === 'done' || state === 'dropped') return
    for (const step of steps) {
      const task = await this.#tasks.get(step)
      if (task !== undefined) await this.#help(task)
    }
    const versions = { [definition.name]: definition.version }
    // The task may be blocked until an earlier result has been compensated.
    const undo = state === 'blocked' ? this.#definitions.get(`${definition.name}:undo`) : undefined
    const undoing = undo && (await this.#tasks.next([undo.name], { versions: { [undo.name]: undo.version } }))
    if (undo !== undefined && undoing !== undefined) await this.#run(undo, undoing)
    const taken = await this.#tasks.next([definition.name], { id, versions })
    if (taken !== undefined) await this.#run(definition, taken)
  }

  #definitionOf(id: string): TaskDefinition | undefined {
    return this.#definitions.get(id.slice(0, id.indexOf('/')))
  }

  async #step<Input, Answer>(
    workflow: AnyAttempt<Tx>,
    step: Callable<Input, Answer>,
    input: Input,
    options: AddOptions | undefined,
  ): Promise<Answer> {
    const { definition } = step
    const id = `${definition.name}/${definition.keyOf(input)}`
    const stepOptions = { for: { id: workflow.id, attempt: workflow.taken.attempt } }
    for (;;) {
      await this.#addAndRun(definition, id, input, options, workflow)
      const task = await this.#awaitOrSuspend(workflow, id)
      if (task.state === 'done') return definition.answerOf(task) as Answer
      // If the step was compensated meanwhile on behalf of another workflow, run it again.
      const isOpenAgain = await this.#tasks.add(id, definition.describe(input, options), stepOptions)
      if (!isOpenAgain) throw new SkeinError('task_dropped', `${id}: ${task.says}`, { id })
    }
  }

  /**
   * Resolves when the task is done or cancelled. If that does not happen promptly, suspends the workflow and never
   * resolves.
   */
  async #awaitOrSuspend(workflow: AnyAttempt<Tx>, id: string): Promise<TaskView> {
    const task = await this.#tasks.get(id, { waitMs: workerRetryMs })
    if (task === undefined) throw new SkeinError('not_found', `the task ${id} was deleted`, { id })
    if (task.state === 'done' || task.state === 'dropped') return task
    await workflow.end({ laterMs: 0, behind: id })
    return new Promise(() => undefined)
  }

  async #compensate(step: string, workflow: string, attempt: AnyAttempt<Tx>): Promise<void> {
    for (;;) {
      const blocker = await this.#tasks.takeBack(step, workflow)
      if (blocker === undefined) return
      const [definition, task] = [this.#definitionOf(blocker), await this.#tasks.get(blocker)]
      if (definition !== undefined && task !== undefined) await this.#help(task)
      await this.#awaitOrSuspend(attempt, blocker)
      if (blocker !== step) return
    }
  }

  /** Runs all tasks that are defined here with `run`, including those of workers that died, until the signal aborts. */
  async work(options: WorkOptions = {}): Promise<void> {
    const { atOnce = 1, signal } = checkOptions(options, ['atOnce', 'signal'])
    const stop = new AbortController()
    const workSignal = AbortSignal.any([stop.signal, ...(signal ? [signal] : [])])
    try {
      await Promise.all(this.#sweeps.map((begin) => begin(workSignal)))
      await Promise.all(Array.from({ length: atOnce }, () => this.#workLoop(signal)))
    } finally {
      stop.abort()
    }
  }

  async #workLoop(signal: AbortSignal | undefined): Promise<void> {
    for (;;) {
      if (signal?.aborted === true) return
      const runnable = [...this.#definitions.values()].filter(({ run }) => run !== undefined)
      if (!runnable.some(({ name }) => name !== timerName && !/:(?:undo|find)$/.test(name))) {
        throw new SkeinError('invalid_argument', 'no task is defined here with `run`')
      }
      const versions = Object.fromEntries(runnable.map(({ name, version }) => [name, version]))
      try {
        await this.#setRates()
        const taken = await this.#tasks.next(Object.keys(versions), {
          waitMs: pollMs,
          versions,
          ...(signal && { signal }),
        })
        const definition = taken && this.#definitionOf(taken.id)
        if (taken !== undefined && definition !== undefined) await this.#run(definition, taken)
      } catch (error) {
        if (error instanceof SkeinError && permanentErrors.includes(error.code)) throw error
        await sleep(workerRetryMs)
      }
    }
  }

  /**
   * Runs an attempt and resolves when it is over, whatever the outcome. Work that continues after its attempt was lost
   * is not awaited.
   */
  async #run(definition: TaskDefinition, taken: TakenTask): Promise<void> {
    const { run, effect } = definition
    // A provider query receives the input and idempotency key of the task that it concerns.
    const overrides = definition.isLook === true ? (taken.input as Pick<TakenTask, 'input' | 'idempotencyKey'>) : {}
    const attempt: AnyAttempt<Tx> = new Attempt(this.#tasks, { ...taken, ...overrides }, definition, this.#steps)
    const work = async (): Promise<Outcome> => {
      const untyped = attempt as unknown as Attempt<unknown, unknown, never>
      try {
        const settings = definition.isLook === true ? undefined : this.#unmetRequirements(definition, taken)
        if (settings !== undefined) return { laterMs: 0, settings }
        if (effect !== undefined) return await runEffect(effect, untyped, definition.outcomeOf)
        return definition.outcomeOf(await run?.(attempt.input, untyped))
      } catch (error) {
        // A cancelled step stays cancelled, however often the workflow is retried.
        const isPermanent = effect === undefined && error instanceof SkeinError && error.code === 'task_dropped'
        return { ...failureOf(error, effect !== undefined), ...(isPermanent && { isNotDone: true }) }
      }
    }
    const working = work().then((outcome) =>
      runOperation(attempt.working.end(outcome), (step) => attempt.carryOut(step)),
    )
    await Promise.race([working, attempt.over])
    attempt.leave()
  }

  /**
   * Returns this worker's requirements for the task, unless its record already meets them. Another process may have
   * added the task without knowing the provider. The task is then postponed, and restarts under these requirements.
   */
  #unmetRequirements(
    definition: TaskDefinition,
    { id, input, settings = {} }: TakenTask,
  ): WorkerRequirements | undefined {
    const requirements = this.#pendingRequirements.get(id) ?? requirementsOf(definition.describe(input, undefined))
    this.#pendingRequirements.delete(id)
    if (meetsRequirements(requirements, settings)) return undefined
    // Remember them, because `spend` may return a different amount each time, which would postpone the task forever.
    if (this.#pendingRequirements.size < maxPendingRequirements) this.#pendingRequirements.set(id, requirements)
    return requirements
  }
}

export function openWorld<Tx extends TaskWriter>(space: WorldSpace<Tx>): World<Tx> {
  return new World(space)
}
