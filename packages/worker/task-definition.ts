/** The definitions with which an application describes tasks, effects and questions. */
import { SkeinError, type Fields, type Value } from '@skein/core/base'
import { checkOptions } from '@skein/core/primitives'
import type { Spend, Undo } from '@skein/core/tasks'
import type { NewTask, NextOptions, Outcome, TaskView } from '@skein/core'
import type { Attempt } from './attempt.ts'
import { RejectedError, errorText, type Provider } from './effect.ts'

export interface TaskOptions<Input, Result, Tx> {
  /**
   * Identifies the unit of work. Adding the same key again with the same input has no effect. By default the key is the
   * input, which must then be a string or a number.
   */
  readonly key?: (input: Input) => string
  /** Performs the work and returns the result. If it throws, the attempt fails with that error. */
  readonly run?: (input: Input, attempt: Attempt<Input, unknown, Tx>) => Result | Promise<Result>
  /**
   * Compensates for `run`, if a workflow that used the task is cancelled, or an operator or agent decides to undo it.
   */
  readonly undo?: UndoFunction<Input, Result, Tx>
  /**
   * Only one node at a time works on the task, even during a partition. The fleet's arbiter decides which. The steps of
   * an exclusive workflow are exclusive too.
   */
  readonly exclusive?: boolean
  /** Whether the task needs approval before its first attempt. */
  readonly approve?: (input: Input) => boolean
  /**
   * Returns an amount to reserve in a budget before the first attempt. The amount is spent when the task is done. It is
   * refunded if the task is undone, unless `nonRefundable` is set.
   */
  readonly spend?: (input: Input) => Spend
  /** Fleet-wide limit on the rate at which attempts start. */
  readonly rate?: Rate
  /**
   * The task is escalated after this many failed or lost attempts: 5 by default. Effects are retried for a day by
   * default.
   */
  readonly attempts?: number
  /** After this long without a heartbeat, the attempt is lost and the next one starts: 30 s by default. */
  readonly leaseMs?: number
  /** Maximum duration of one attempt, regardless of heartbeats: an hour by default, or a minute for effects. */
  readonly timeoutMs?: number
  /**
   * Increase this when `run` changes incompatibly with tasks that have already started. Workers with an older version
   * do not take the new tasks.
   */
  readonly version?: number
}

export interface Rate {
  readonly limit: number
  readonly perMs: number
}

export interface EffectOptions<Input, Result, Tx> extends Omit<TaskOptions<Input, Result, Tx>, 'undo' | 'key'> {
  /** Identifies the effect, such as the order that is refunded. It happens once for each key. */
  readonly key: (input: Input) => string
  /**
   * Marks the task as an external effect, so a lost attempt is not retried blindly. The provider's capabilities
   * determine what happens instead.
   */
  readonly once: EffectPolicy<Input, Result, Tx>
  /** Compensates for the effect. The result is null if an operator declared the task done. */
  readonly undo?: UndoFunction<Input, Result | null, Tx> | UndoOptions<Input, Result | null, Tx>
}

type UndoFunction<Input, Result, Tx> = (
  done: UndoInput<Input, Result>,
  attempt: Attempt<unknown, unknown, Tx>,
) => unknown

/**
 * How an effect is compensated. `repeat` and `find` determine how to recover if the worker dies during the
 * compensation. If neither is set, the task is escalated in that case.
 */
export interface UndoOptions<Input, Result, Tx> {
  readonly run: UndoFunction<Input, Result, Tx>
  /** The call is idempotent, like most `DELETE` requests, so it is simply retried. */
  readonly repeat?: boolean
  /**
   * Returns a value if the effect has already been compensated. It is called before each `run`, and `once.visibilityDelayMs`
   * applies to it too.
   */
  readonly find?: UndoFunction<Input, Result, Tx>
}

export interface EffectPolicy<Input, Result, Tx> {
  /**
   * Returns the receipt: the provider's id for the created resource. Returning undefined means that the provider has
   * accepted the call but has not completed it yet.
   */
  readonly receipt?: (result: Result) => string | undefined
  /** How long the provider deduplicates calls by idempotency key. `Infinity` if the key is the resource's name. */
  readonly idempotencyWindowMs?: number
  /** Queries the provider for the resource that an earlier attempt may have created. */
  readonly find?: (input: Input, attempt: Attempt<Input, unknown, Tx>) => Promise<Result | undefined>
  /** With `find`: the maximum delay until a new resource is visible. A minute by default. */
  readonly visibilityDelayMs?: number
  /**
   * If the provider has accepted the call and no receipt arrives within this time, the task is escalated: a day by
   * default.
   */
  readonly receiptWithinMs?: number
  /** If both sides of a partition act, the task is done instead of being escalated as a duplicate. */
  readonly allowDuplicates?: boolean
  /** URL template of the provider's page for the resource, such as `https://dashboard.stripe.com/refunds/{receipt}`. */
  readonly link?: string
}

/** The argument of `undo`. */
export interface UndoInput<Input, Result> {
  readonly input: Input
  readonly result: Result
  readonly receipt?: string
}

/** The result of an effect. */
export interface EffectResult<Result> {
  /** The provider's id for the created resource. */
  readonly receipt: string | undefined
  /** What `run` returned. Null if an operator declared the task done, in which case Skein knows at most the receipt. */
  readonly result: Result | null
}

export interface AddOptions {
  /** From 0 (first) to 4 (last); 2 by default. */
  readonly priority?: 0 | 1 | 2 | 3 | 4
  readonly notBefore?: Date
  /** Ids of tasks that must complete first, as returned by `add`. */
  readonly after?: readonly string[]
  /** Only one node at a time works on the task, as with the task option of the same name. */
  readonly exclusive?: boolean
  /** Whether the task needs approval before its first attempt. */
  readonly approve?: boolean
  /**
   * What the caller observed, such as a time or a reason. Unlike the input, it may differ between callers that add the
   * same task: one of them is kept.
   */
  readonly context?: Value
}

/** A task that can be invoked. Calling it adds the task and resolves with its result, whichever worker produces it. */
export interface Callable<Input, Answer> {
  (input: Input, options?: AddOptions): Promise<Answer>
  /** Adds the task, and resolves with its id once it is durable. */
  add(input: Input, options?: AddOptions): Promise<string>
  /** Adds the task within a transaction, for example the one that writes the order that it concerns. */
  addTo(tx: TaskWriter, input: Input, options?: AddOptions): string
  /** @internal */
  readonly definition: TaskDefinition & { resultOf(task: TaskView): Answer }
}

/** A defined task. `Answer` is what callers receive, and `Result` is what a worker returns. */
export interface Task<Input, Answer, Tx, Result = Answer> extends Callable<Input, Answer> {
  /**
   * Takes the next task of this name. Resolves with undefined if there is none within `waitMs`, which is 0 by default.
   */
  next(options?: Omit<NextOptions, 'id'>): Promise<Attempt<Input, Result, Tx> | undefined>
}

/** The part of a transaction that adding a task needs. */
export interface TaskWriter {
  delete(key: string): unknown
  run(key: string, type: string, operation: string, args: Readonly<Record<string, unknown>>): unknown
}

/**
 * The possible answers, optionally each with a sentence that states its consequence: `{ yes: 'Ada gets 49 EUR back.',
 * no: 'Nothing happens.' }`
 */
export type AnswerOptions<Answer extends string = string> =
  | readonly Answer[]
  | Readonly<Partial<Record<Answer, string>>>

export interface QuestionOptions<Input, Answer extends string> {
  readonly key: (input: Input) => string
  /** `context` is the option of that name with which the question was added. */
  readonly ask: (input: Input, context: Value | undefined) => string
  /** Without options, any text is a valid answer. */
  readonly options?: AnswerOptions<Answer> | ((input: Input, context: Value | undefined) => AnswerOptions<Answer>)
  /** The agent or operator who should answer. */
  readonly owner?: string
}

/** A task definition with its types erased, as the worker stores it. */
export interface TaskDefinition {
  readonly name: string
  readonly version: number
  readonly timeoutMs: number
  readonly isQuestion: boolean
  readonly run: ((input: unknown, attempt: Attempt<unknown, unknown, never>) => unknown) | undefined
  readonly effect: Provider<unknown, unknown, never> | undefined
  /**
   * True for a task that only queries the provider about an escalated effect. Such a task receives the effect's input
   * and idempotency key.
   */
  readonly isLookup?: boolean
  /** Converts the result of an attempt to its outcome. */
  readonly outcomeOf: (result: unknown) => Outcome
  keyOf(input: unknown): string
  describe(input: unknown, options: AddOptions | undefined): NewTask
}

/** Default maximum duration of an attempt. After this long, a hung worker is more likely than slow work. */
const defaultTimeoutMs = 3_600_000
/**
 * Default maximum duration of an attempt at an effect, after which the provider is considered hung. Stripe's own client
 * waits for 80 s.
 */
const effectTimeoutMs = 60_000
/**
 * Default for the maximum delay until a created resource can be found. Most providers have no such delay, but Stripe
 * documents that its search may lag by a minute.
 */
const defaultVisibilityDelayMs = 60_000
/**
 * Default time to wait for the receipt of an accepted call. Providers that deliver mail or money asynchronously do so
 * within a day.
 */
const defaultReceiptWithinMs = 86_400_000

const taskOptions = [
  'key',
  'run',
  'undo',
  'exclusive',
  'approve',
  'spend',
  'rate',
  'attempts',
  'leaseMs',
  'timeoutMs',
  'version',
  'once',
] as const
/** The options of either a task or an effect. */
export type AnyOptions<Input, Result, Tx> = Omit<TaskOptions<Input, Result, Tx>, 'undo'> &
  Partial<EffectOptions<Input, Result, Tx>>

const onceOptions = [
  'receipt',
  'idempotencyWindowMs',
  'find',
  'visibilityDelayMs',
  'receiptWithinMs',
  'link',
  'allowDuplicates',
] as const

/** The methods of a `TaskWorker` through which a reconciler defines its own tasks. */
export interface TaskRegistry<Tx> {
  task<Input, Result = void>(
    name: string,
    options: EffectOptions<Input, Result, Tx>,
  ): Task<Input, EffectResult<Result>, Tx, Result>
  task<Input, Result = void>(name: string, options: TaskOptions<Input, Result, Tx>): Task<Input, Result, Tx>
  question<Input, Answer extends string = string>(
    name: string,
    options: QuestionOptions<Input, Answer>,
  ): Callable<Input, Answer>
}

export function checkRate(name: string, rate: Rate): Rate {
  const { limit, perMs } = checkOptions(rate, ['limit', 'perMs'])
  if ([limit, perMs].every((value) => Number.isSafeInteger(value) && value > 0)) return { limit, perMs }
  throw new SkeinError('invalid_argument', `task ${name}: rate.limit and rate.perMs must be positive integers`)
}

export function defineTask<Input, Result, Tx>(name: string, options: AnyOptions<Input, Result, Tx>): TaskDefinition {
  const {
    key = (input: Input): string => inputAsKey(name, input),
    run,
    undo,
    exclusive,
    approve,
    spend,
    attempts,
    leaseMs,
    version = 0,
    once,
  } = checkOptions(options, taskOptions)
  const {
    receipt,
    idempotencyWindowMs,
    find,
    visibilityDelayMs = defaultVisibilityDelayMs,
    receiptWithinMs = defaultReceiptWithinMs,
    link,
    allowDuplicates,
  } = checkOptions(once ?? {}, onceOptions) as EffectPolicy<Input, Result, Tx>
  if (find === undefined && once?.visibilityDelayMs !== undefined) {
    throw new SkeinError('invalid_argument', `task ${name}: visibilityDelayMs has no effect without find`)
  }
  const timeoutMs = options.timeoutMs ?? (once === undefined ? defaultTimeoutMs : effectTimeoutMs)
  const effect = run && {
    run,
    visibilityDelayMs,
    receiptWithinMs,
    isKeyed: idempotencyWindowMs !== undefined,
    ...(find !== undefined && { find }),
  }
  return {
    name,
    version,
    timeoutMs,
    isQuestion: false,
    run: run as TaskDefinition['run'],
    effect: once === undefined ? undefined : (effect as TaskDefinition['effect']),
    outcomeOf: (result) => {
      const name = receipt?.(result as Result)
      if (receipt !== undefined && name === undefined)
        return { error: 'accepted by the provider, receipt pending', isAccepted: true }
      return { ...done(result), ...(name !== undefined && { receipt: name }) }
    },
    keyOf: key as TaskDefinition['keyOf'],
    describe: (input, added) => ({
      ...newTask(input, added),
      ...(attempts !== undefined && { attempts }),
      ...(leaseMs !== undefined && { leaseMs }),
      ...(version > 0 && { version }),
      ...(undo !== undefined && { undo: true }),
      ...flag('exclusive', exclusive),
      ...flag('approve', approve?.(input as Input)),
      ...(spend !== undefined && { spend: spend(input as Input) }),
      ...(once !== undefined && {
        effect: {
          ...(idempotencyWindowMs !== undefined && {
            idempotencyWindowMs: Math.min(idempotencyWindowMs, Number.MAX_SAFE_INTEGER),
          }),
          ...(find !== undefined && { visibilityDelayMs }),
          ...(link !== undefined && { link }),
          ...(allowDuplicates === true && { allowDuplicates }),
        },
      }),
    }),
  }
}

/** Defines the `<name>:undo` task, which compensates for a task and for the workflow steps that the task invoked. */
export function defineUndoTask<Input, Result, Tx>(
  { name, version, effect, timeoutMs }: TaskDefinition,
  { undo: undoOption, once }: AnyOptions<Input, Result, Tx>,
  compensate: (step: string, workflow: string, attempt: Attempt<unknown, unknown, Tx>) => Promise<void>,
): TaskDefinition {
  const isPlain = undoOption === undefined || typeof undoOption === 'function'
  const undo = isPlain ? undoOption : checkOptions(undoOption, ['run', 'repeat', 'find']).run
  const { repeat = false, find } = isPlain ? {} : undoOption
  if (!isPlain && undo === undefined) throw new SkeinError('invalid_argument', `task ${name}: undo.run is required`)
  if (!isPlain && once === undefined) {
    const reason = 'undo.repeat and undo.find apply only to effects: the undo of any other task is always retried'
    throw new SkeinError('invalid_argument', `task ${name}: ${reason}`)
  }
  const run = async (request: Undo, attempt: Attempt<unknown, unknown, Tx>): Promise<null> => {
    if (request.isDone && undo === undefined && request.steps.length === 0) {
      throw new RejectedError(`this worker cannot undo ${request.of}: its task ${name} defines no undo`)
    }
    if (request.isDone) await undo?.(request as unknown as UndoInput<Input, Result>, attempt)
    for (const step of request.steps) await compensate(step, request.of, attempt)
    return null
  }
  const visibilityDelayMs = once?.visibilityDelayMs ?? defaultVisibilityDelayMs
  // If the undo has a `find` function, set `isKeyed` to false even when the provider deduplicates by idempotency key.
  // With `isKeyed`, an attempt may skip `find`, and an undo must always call `find` first.
  const isKeyed = find === undefined && (repeat || effect?.isKeyed === true)
  const provider = { run, isKeyed, visibilityDelayMs, receiptWithinMs: Infinity, find }
  const idempotencyWindowMs = repeat ? Number.MAX_SAFE_INTEGER : once?.idempotencyWindowMs
  const capabilities = {
    ...(idempotencyWindowMs !== undefined && {
      idempotencyWindowMs: Math.min(idempotencyWindowMs, Number.MAX_SAFE_INTEGER),
    }),
    ...(find !== undefined && { visibilityDelayMs }),
  }
  return {
    name: `${name}:undo`,
    version,
    timeoutMs,
    isQuestion: false,
    run: run as unknown as TaskDefinition['run'],
    effect: effect && (provider as unknown as TaskDefinition['effect']),
    outcomeOf: done,
    keyOf: () => {
      throw new SkeinError(
        'invalid_argument',
        'an undo task cannot be added directly: decide "undo" on the original task',
      )
    },
    describe: (input, added) => ({ ...newTask(input, added), ...(!isPlain && { effect: capabilities }) }),
  }
}

/**
 * Defines the task that asks the provider whether an escalated effect has taken place. The task reports errors in its
 * result instead of failing, so that the lookup is never escalated itself.
 */
export function defineFindTask({
  name,
  version,
  timeoutMs,
  effect,
  outcomeOf,
}: TaskDefinition): TaskDefinition | undefined {
  const { find, visibilityDelayMs } = effect ?? {}
  if (find === undefined) return undefined
  const run = async (input: unknown, attempt: Attempt<unknown, unknown, never>): Promise<Fields> => {
    const at = Date.now()
    try {
      const result = await find(input, attempt)
      if (result === undefined) return { at, visibilityDelayMs: visibilityDelayMs ?? 0 }
      const outcome = outcomeOf(result)
      return { at, result: result as Value, ...('receipt' in outcome && { receipt: outcome.receipt ?? '' }) }
    } catch (error) {
      return { at, error: errorText(error) }
    }
  }
  const shared = { name: `${name}:find`, version, timeoutMs, run, isLookup: true, isQuestion: false, effect: undefined }
  return { ...shared, outcomeOf: done, keyOf: String, describe: newTask }
}

export function defineQuestion<Input, Answer extends string>(
  name: string,
  questionOptions: QuestionOptions<Input, Answer>,
): TaskDefinition {
  const { key, ask, options: choiceOptions, owner } = checkOptions(questionOptions, ['key', 'ask', 'options', 'owner'])
  return {
    name,
    version: 0,
    timeoutMs: defaultTimeoutMs,
    isQuestion: true,
    run: undefined,
    effect: undefined,
    outcomeOf: done,
    keyOf: key as TaskDefinition['keyOf'],
    describe: (input, added) => {
      const choices =
        (typeof choiceOptions === 'function' ? choiceOptions(input as Input, added?.context) : choiceOptions) ?? []
      const isList = Array.isArray(choices)
      const options: readonly string[] = isList ? choices : Object.keys(choices)
      const question = ask(input as Input, added?.context)
      return {
        ...newTask(input, added),
        ask: {
          question,
          ...(options.length > 0 && { options }),
          ...(!isList && { effects: Object.values(choices as Readonly<Record<string, string>>) }),
          ...(owner !== undefined && { owner }),
        },
      }
    },
  }
}

/** Returns a protective setting if it is on. Any other truthy value, such as a promise, must not count as off. */
function flag(name: 'approve' | 'exclusive', value: unknown): Pick<NewTask, typeof name> {
  if (!value) return {}
  if (value === true) return { [name]: true }
  const given = value instanceof Promise ? 'a promise' : `of type ${typeof value}`
  throw new SkeinError('invalid_argument', `${name} must be true or false, but is ${given}`)
}

function done(result: unknown): { readonly result: Value } {
  return { result: (result ?? null) as Value }
}

function newTask(input: unknown, { notBefore, approve, ...rest }: AddOptions = {}): NewTask {
  return {
    input: input as Value,
    ...rest,
    ...flag('approve', approve),
    ...(notBefore !== undefined && { notBefore: notBefore.getTime() }),
  }
}

function inputAsKey(name: string, input: unknown): string {
  if (typeof input === 'string' || typeof input === 'number') return String(input)
  const example = `worker.task('${name}', { key: (input) => input.id, run })`
  throw new SkeinError(
    'invalid_argument',
    `a task whose input is not a string or a number must have a key, as in ${example}`,
  )
}
