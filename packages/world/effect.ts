/**
 * Executes the provider calls of an effect, in an order in which no crash can hide what happened. The attempt is
 * recorded before the calls, and the outcome after them. See docs/guide/once.md.
 */
import type { Outcome } from '../../src/tasks/task-operations.ts'
import { SkeinError } from '../../src/base/errors.ts'
import { runOperation } from '../../src/base/waiting/perform.ts'
import type { EffectStep } from './calls.ts'
import type { Attempt } from './attempt.ts'

/**
 * Thrown by the `run` of an effect to signal that the provider rejected the call, so that neither it nor an earlier
 * call with the same idempotency key changed anything. After any other error, the effect may have happened.
 */
export class NotDone extends Error {
  override readonly name = 'NotDone'
  readonly isForGood: boolean

  /** With `forGood`, the rejection is permanent: the task is neither retried nor escalated. */
  constructor(message?: string, options: ErrorOptions & { readonly forGood?: boolean } = {}) {
    super(message, options)
    this.isForGood = options.forGood === true
  }
}

/** Thrown by the `list` of an adapter that could not observe some resources, after it has yielded all the others. */
export class PartialListError extends Error {
  override readonly name = 'PartlyUnseen'
  /** The reasons, by desired-state id. */
  readonly reasons: Readonly<Record<string, string>>

  constructor(reasons: Readonly<Record<string, string>>) {
    super(
      Object.entries(reasons)
        .map((entry) => entry.join(': '))
        .join('; '),
    )
    this.reasons = reasons
  }
}

/**
 * If more resources than this are unobservable, the whole provider counts as unobservable. Untuned: the reasons are
 * stored in a single value.
 */
const maxUnobservable = 50

/** Converts a listing error to the entries of `Sweep.failed`: a provider or resource, each with its reason. */
export function listingFailures(system: string, error: unknown): readonly (readonly [place: string, why: unknown])[] {
  const reasons = Object.entries((error as Partial<PartialListError>).reasons ?? {})
  if (reasons.length === 0 || reasons.length > maxUnobservable) return [[system, error]]
  return reasons.map(([id, reason]) => [`${system}/${id}`, reason])
}

/** Delay before a task retries after finding its budget exhausted, in case more has been granted. Untuned. */
const emptyBudgetMs = 60_000

/** Converts an error thrown by an attempt to the attempt's outcome. */
export function failureOf(error: unknown, isEffect: boolean = true): Outcome & { readonly error: string } {
  // The task is not at fault, so the attempt is not counted. This excludes effects, which may already have called their
  // provider.
  if (!isEffect && error instanceof SkeinError && error.code === 'budget_exceeded') {
    return { laterMs: emptyBudgetMs, error: error.message }
  }
  if (!(error instanceof NotDone)) return { error: errorText(error) }
  return { error: errorText(error), isNotDone: true, ...(error.isForGood && { isForGood: true }) }
}

export interface Provider<Input, Result, Tx> {
  readonly run: (input: Input, attempt: Attempt<Input, unknown, Tx>) => Result | Promise<Result>
  readonly find?: (input: Input, attempt: Attempt<Input, unknown, Tx>) => Promise<Result | undefined>
  readonly findAfterMs: number
  readonly isKeyed: boolean
  readonly receiptWithinMs: number
}

export async function runEffect<Input, Result, Tx>(
  provider: Provider<Input, Result, Tx>,
  attempt: Attempt<Input, unknown, Tx>,
  outcomeOf: (result: Result) => Outcome,
): Promise<Outcome> {
  const { run, find, findAfterMs, isKeyed } = provider
  const { taken, input } = attempt
  const runStep = async (step: EffectStep): Promise<Outcome | undefined> => {
    try {
      if (step === 'call') return outcomeOf(await run(input, attempt))
      const result = await find?.(input, attempt)
      return result === undefined ? undefined : outcomeOf(result)
    } catch (error) {
      return failureOf(error)
    }
  }
  const steps = attempt.working.act({ canFind: find !== undefined, isKeyed, findAfterMs })
  const outcome = await runOperation(steps, (step) =>
    step.kind === 'look' || step.kind === 'call' ? runStep(step.kind) : attempt.carryOut(step),
  )
  const acceptedMs = taken.isAccepted === true ? taken.before.findLast(({ end }) => end === 'unclear')?.at : undefined
  if (!('laterMs' in outcome) || acceptedMs === undefined || Date.now() - acceptedMs < provider.receiptWithinMs) {
    return outcome
  }
  const since = new Date(acceptedMs).toISOString()
  return { isUnknown: true, error: `the provider accepted it at ${since}, and no receipt has come since` }
}

/** Returns the message of any thrown value, even one that cannot be converted to a string. */
export function errorText(error: unknown): string {
  try {
    return error instanceof Error ? error.message : String(error)
  } catch {
    return 'an error without a text'
  }
}
