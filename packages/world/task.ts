/** The definitions with which an application describes tasks, effects and questions. */
import { SkeinError } from '../../src/base/errors.ts'
import { checkOptions } from '../../src/base/options.ts'
import type { Value, Fields } from '../../src/base/value.ts'
import { rejectPermit } from '../../src/tasks/attempts.ts'
import type { NewTask, Spend } from '../../src/tasks/new-task.ts'
import type { Undo } from '../../src/tasks/decisions.ts'
import type { NextOptions, Outcome } from '../../src/tasks/task-operations.ts'
import type { TaskView } from '../../src/tasks/view.ts'
import type { Attempt } from './attempt.ts'
import { NotDone, errorText, type Provider } from './effect.ts'

export interface TaskOptions<Input, Result, Tx> {
  /** Identifies the unit of work. Adding the same key again with the same input has no effect. */
  readonly key: (input: Input) => string
  /** Performs the work and returns the result. If it throws, the attempt fails with that error. */
  readonly run?: (input: Input, attempt: Attempt<Input, unknown, Tx>) => Result | Promise<Result>
  /** Compensates for `run`, if a workflow that used the task is dropped, or a person or agent decides so. */
  readonly undo?: UndoFunction<Input, Result, Tx>
  /**
   * Only one node at a time works on the task, even during a partition. The fleet's arbiter decides which. The steps of
   * an exclusive workflow are exclusive too.
   */
  readonly exclusive?: boolean
  /** Whether the task needs approval before its first attempt. */
  readonly approve?: (input: Input) => boolean
  /**
   * Reserved in the budget before the first attempt, and spent when the task is done. It is refunded if the task is
   * undone, unless `keep` is set.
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

export interface EffectOptions<Input, Result, Tx> extends Omit<TaskOptions<Input, Result, Tx>, 'undo'> {
  /**
   * Marks the task as an external effect, so a lost attempt is not retried blindly. The provider's capabilities
   * determine what happens instead.
   */
  readonly once: Once<Input, Result, Tx>
  /** Compensates for the effect. The result is null if an operator declared the task done. */
  readonly undo?: UndoFunction<Input, Result | null, Tx> | UndoOptions<Input, Result | null, Tx>
}

type UndoFunction<Input, Result, Tx> = (done: Undone<Input, Result>, attempt: Attempt<unknown, unknown, Tx>) => unknown

/**
 * How an effect is compensated, and what happens if the worker dies midway. With neither `repeat` nor `find`, the task
 * is then escalated.
 */
export interface UndoOptions<Input, Result, Tx> {
  readonly run: UndoFunction<Input, Result, Tx>
  /** The call is idempotent, like most `DELETE` requests, so it is simply retried. */
  readonly repeat?: boolean
  /**
   * Returns a value if the effect has already been compensated. It is called before each `run`, and `once.findAfterMs`
   * applies to it too.
   */
  readonly find?: UndoFunction<Input, Result, Tx>
}

export interface Once<Input, Result, Tx> {
  /**
   * Returns the provider's id for the created resource. While there is none, the provider has only accepted the call.
   */
  readonly receipt?: (result: Result) => string | undefined
  /** How long the provider deduplicates calls by idempotency key. `Infinity` if the key is the resource's name. */
  readonly keyForMs?: number
  /** Queries the provider for the resource that an earlier attempt may have created. */
  readonly find?: (input: Input, attempt: Attempt<Input, unknown, Tx>) => Promise<Result | undefined>
  /** With `find`: the maximum delay until a new resource is visible. A minute by default. */
  readonly findAfterMs?: number
  /**
   * If the provider has accepted the call and no receipt arrives within this time, the task is escalated: a day by
   * default.
   */
  readonly receiptWithinMs?: number
  /** URL template of the provider's page for the resource, such as `https://dashboard.stripe.com/refunds/{receipt}`. */
  readonly link?: string
}

/** The argument of `undo`. */
export interface Undone<Input, Result> {
  readonly input: Input
  readonly result: Result
  readonly receipt?: string
}

/** The result of an effect. */
export interface Made<Result> {
  /** The provider's id for the created resource. */
  readonly receipt: string | undefined
  /** Null if an operator declared the task done, in which case Skein knows at most the receipt. */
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
}

/** A task that can be invoked. Calling it adds the task and resolves with its result, whichever worker produces it. */
export interface Callable<Input, Answer> {
  (input: Input, options?: AddOptions): Promise<Answer>
  /** Adds the task, and resolves with its id once it is durable. */
  add(input: Input, options?: AddOptions): Promise<string>
  /** Adds the task within a transaction, for example the one that writes the order that it concerns. */
  addTo(tx: TaskWriter, input: Input, options?: AddOptions): string
  /** @internal */
  readonly definition: TaskDefinition & { answerOf(task: TaskView): Answer }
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
export type Answers<Answer extends string = string> = readonly Answer[] | Readonly<Partial<Record<Answer, string>>>

export interface QuestionOptions<Input, Answer extends string> {
  readonly key: (input: Input) => string
  readonly ask: (input: Input) => string
  /** Without options, any text is a valid answer. */
  readonly options?: Answers<Answer> | ((input: Input) => Answers<Answer>)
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
   * The task only queries the provider, on behalf of a person or agent who must decide about the task with this input and
   * key.
   */
  readonly isLook?: boolean
  /** Converts the result of an attempt to its outcome. */
  readonly outcomeOf: (result: unknown) => Outcome
  keyOf(input: unknown): string
  describe(input: unknown, options: AddOptions | undefined): NewTask
}

/** Untuned: after this long, a hung worker is more likely than slow work. */
const defaultTimeoutMs = 3_600_000
/**
 * A provider that has not responded within this time is considered hung. Untuned: Stripe's own client waits for 80 s.
 */
const effectTimeoutMs = 60_000
/** Most providers have no read-after-write delay. Stripe documents that its search may lag by a minute. */
const defaultFindAfterMs = 60_000
/** Untuned: providers that deliver mail or money asynchronously do so within a day. */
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

const onceOptions = ['receipt', 'keyForMs', 'find', 'findAfterMs', 'receiptWithinMs', 'link'] as const

export function checkRate(name: string, rate: Rate): Rate {
  const { limit, perMs } = checkOptions(rate, ['limit', 'perMs'])
  if ([limit, perMs].every((value) => Number.isSafeInteger(value) && value > 0)) return { limit, perMs }
  throw new SkeinError('invalid_argument', `task ${name}: rate has a limit and perMs, two whole numbers above 0`)
}

export function defineTask<Input, Result, Tx>(name: string, options: AnyOptions<Input, Result, Tx>): TaskDefinition {
  const {
    key,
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
  rejectPermit(once)
  const {
    receipt,
    keyForMs,
    find,
    findAfterMs = defaultFindAfterMs,
    receiptWithinMs = defaultReceiptWithinMs,
    link,
  } = checkOptions(once ?? {}, onceOptions) as Once<Input, Result, Tx>
  if (find === undefined && once?.findAfterMs !== undefined) {
    throw new SkeinError('invalid_argument', `task ${name}: findAfterMs has no effect without find`)
  }
  const timeoutMs = options.timeoutMs ?? (once === undefined ? defaultTimeoutMs : effectTimeoutMs)
  const effect = run && {
    run,
    findAfterMs,
    receiptWithinMs,
    isKeyed: keyForMs !== undefined,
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
      if (receipt !== undefined && name === undefined) return { error: 'accepted, and not done yet', isAccepted: true }
      return { ...done(result), ...(name !== undefined && { receipt: name }) }
    },
    keyOf: key as TaskDefinition['keyOf'],
    describe: (input, added) => ({
      ...newTask(input, added),
      ...(attempts !== undefined && { attempts }),
      ...(leaseMs !== undefined && { leaseMs }),
      ...(version > 0 && { version }),
      ...(undo !== undefined && { undo: true }),
      ...(exclusive === true && { exclusive }),
      ...(approve?.(input as Input) === true && { approve: true }),
      ...(spend !== undefined && { spend: spend(input as Input) }),
      ...(once !== undefined && {
        effect: {
          ...(keyForMs !== undefined && { keyForMs: Math.min(keyForMs, Number.MAX_SAFE_INTEGER) }),
          ...(find !== undefined && { findAfterMs }),
          ...(link !== undefined && { link }),
        },
      }),
    }),
  }
}

/** Defines the task that compensates for another task and for the steps that it invoked. */
export function defineUndoTask<Input, Result, Tx>(
  { name, version, effect, timeoutMs }: TaskDefinition,
  { undo: undoOption, once }: AnyOptions<Input, Result, Tx>,
  compensate: (step: string, workflow: string, attempt: Attempt<unknown, unknown, Tx>) => Promise<void>,
): TaskDefinition {
  const isPlain = undoOption === undefined || typeof undoOption === 'function'
  const undo = isPlain ? undoOption : checkOptions(undoOption, ['run', 'repeat', 'find']).run
  const { repeat = false, find } = isPlain ? {} : undoOption
  if (!isPlain && undo === undefined) throw new SkeinError('invalid_argument', `task ${name}: undo has no run`)
  if (!isPlain && once === undefined) {
    const reason = 'repeat and find are for effects: the undo of another task is repeated in any case'
    throw new SkeinError('invalid_argument', `task ${name}: ${reason}`)
  }
  const run = async (request: Undo, attempt: Attempt<unknown, unknown, Tx>): Promise<null> => {
    if (request.isDone && undo === undefined && request.steps.length === 0) {
      throw new NotDone(`this program cannot take back ${request.of}: its task ${name} has no undo`)
    }
    if (request.isDone) await undo?.(request as unknown as Undone<Input, Result>, attempt)
    for (const step of request.steps) await compensate(step, request.of, attempt)
    return null
  }
  const findAfterMs = once?.findAfterMs ?? defaultFindAfterMs
  // If `find` is available, it is always called first, even with an idempotency key.
  const isKeyed = find === undefined && (repeat || effect?.isKeyed === true)
  const provider = { run, isKeyed, findAfterMs, receiptWithinMs: Infinity, find }
  const keyForMs = repeat ? Number.MAX_SAFE_INTEGER : once?.keyForMs
  const capabilities = {
    ...(keyForMs !== undefined && { keyForMs: Math.min(keyForMs, Number.MAX_SAFE_INTEGER) }),
    ...(find !== undefined && { findAfterMs }),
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
      throw new SkeinError('invalid_argument', 'an undo is asked for by deciding about its task')
    },
    describe: (input, added) => ({ ...newTask(input, added), ...(!isPlain && { effect: capabilities }) }),
  }
}

/**
 * Defines the task that queries the provider about an escalated effect. It never fails, because a query must not itself
 * be escalated.
 */
export function defineFindTask({
  name,
  version,
  timeoutMs,
  effect,
  outcomeOf,
}: TaskDefinition): TaskDefinition | undefined {
  const { find, findAfterMs } = effect ?? {}
  if (find === undefined) return undefined
  const run = async (input: unknown, attempt: Attempt<unknown, unknown, never>): Promise<Fields> => {
    const at = Date.now()
    try {
      const result = await find(input, attempt)
      if (result === undefined) return { at, findAfterMs: findAfterMs ?? 0 }
      const outcome = outcomeOf(result)
      return { at, result: result as Value, ...('receipt' in outcome && { receipt: outcome.receipt ?? '' }) }
    } catch (error) {
      return { at, error: errorText(error) }
    }
  }
  const shared = { name: `${name}:find`, version, timeoutMs, run, isLook: true, isQuestion: false, effect: undefined }
  return { ...shared, outcomeOf: done, keyOf: String, describe: newTask }
}

export function defineQuestion<Input, Answer extends string>(
  name: string,
  questionOptions: QuestionOptions<Input, Answer>,
): TaskDefinition {
  const { key, ask, options: answerOptions, owner } = checkOptions(questionOptions, ['key', 'ask', 'options', 'owner'])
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
      const choices = (typeof answerOptions === 'function' ? answerOptions(input as Input) : answerOptions) ?? []
      const isList = Array.isArray(choices)
      const options: readonly string[] = isList ? choices : Object.keys(choices)
      const question = ask(input as Input)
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

function done(result: unknown): { readonly result: Value } {
  return { result: (result ?? null) as Value }
}

function newTask(input: unknown, { notBefore, approve, ...rest }: AddOptions = {}): NewTask {
  return {
    input: input as Value,
    ...rest,
    ...(approve === true && { approve }),
    ...(notBefore !== undefined && { notBefore: notBefore.getTime() }),
  }
}
