/**
 * Executes the provider calls of an effect. The attempt is recorded before the calls and the outcome after them, so
 * after a crash the next attempt knows that a call may have been made. See docs/guide/effects.md.
 */
import type { Outcome } from '@skein/core'
import { SkeinError } from '@skein/core/base'
import { runOperation } from '@skein/core/primitives'
import type { EffectStep } from './attempt-machine.ts'
import type { Attempt } from './attempt.ts'

/**
 * Thrown by the `run` of an effect to signal that the provider rejected the call. Throwing it asserts that nothing has
 * changed at the provider, either through this call or through an earlier call with the same idempotency key. After any
 * other error, Skein assumes that the effect may have happened.
 */
export class RejectedError extends Error {
  override readonly name = 'RejectedError'
  readonly isNonRetryable: boolean

  /** With `nonRetryable`, the rejection is permanent: the task is neither retried nor escalated. */
  constructor(message?: string, options: ErrorOptions & { readonly nonRetryable?: boolean } = {}) {
    super(message, options)
    this.isNonRetryable = options.nonRetryable === true
  }
}

/** Thrown by the `list` of an adapter that could not observe some resources, after it has yielded all the others. */
export class PartialListError extends Error {
  override readonly name = 'PartialListError'
  /** Why each resource could not be observed, by desired-state id. */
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
 * If more resources than this could not be observed, the whole provider counts as unobservable. The limit is needed
 * because the reasons for all failures are stored in a single value, whose size is limited.
 */
const maxUnobservable = 50

/** Converts a listing error to the entries of `Sweep.failed`: a provider or resource, each with its reason. */
export function listingFailures(
  system: string,
  error: unknown,
): readonly (readonly [scope: string, reason: unknown])[] {
  const reasons = Object.entries((error as Partial<PartialListError>).reasons ?? {})
  if (reasons.length === 0 || reasons.length > maxUnobservable) return [[system, error]]
  return reasons.map(([id, reason]) => [`${system}/${id}`, reason])
}

/** Delay before a task retries after finding its budget exhausted, in case more has been granted. */
const emptyBudgetMs = 60_000
/** The same delay if the budget has enough, and the node has requested the rights from its peers. */
const missingRightsMs = 5_000

/** Converts an error thrown by an attempt to the attempt's outcome. */
export function failureOf(error: unknown, isEffect: boolean = true): Outcome & { readonly error: string } {
  // An exhausted budget is not the task's fault, so the task is postponed and the attempt is not counted. Effects fail
  // instead, because they may already have called their provider.
  if (!isEffect && error instanceof SkeinError && error.code === 'budget_exceeded') {
    const { asked, inFleet } = error.details
    return { laterMs: Number(inFleet) >= Number(asked) ? missingRightsMs : emptyBudgetMs, error: error.message }
  }
  if (!(error instanceof RejectedError)) return { error: errorText(error) }
  return { error: errorText(error), isRejected: true, ...(error.isNonRetryable && { isNonRetryable: true }) }
}

export interface Provider<Input, Result, Tx> {
  readonly run: (input: Input, attempt: Attempt<Input, unknown, Tx>) => Result | Promise<Result>
  readonly find?: (input: Input, attempt: Attempt<Input, unknown, Tx>) => Promise<Result | undefined>
  readonly visibilityDelayMs: number
  readonly isKeyed: boolean
  readonly receiptWithinMs: number
}

export async function runEffect<Input, Result, Tx>(
  provider: Provider<Input, Result, Tx>,
  attempt: Attempt<Input, unknown, Tx>,
  outcomeOf: (result: Result) => Outcome,
): Promise<Outcome> {
  const { run, find, visibilityDelayMs, isKeyed } = provider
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
  const steps = attempt.protocol.act({ canFind: find !== undefined, isKeyed, visibilityDelayMs })
  const outcome = await runOperation(steps, (step) =>
    step.kind === 'find' || step.kind === 'call' ? runStep(step.kind) : attempt.execute(step),
  )
  const acceptedMs =
    taken.isAccepted === true ? taken.previousAttempts.findLast(({ end }) => end === 'unknown')?.at : undefined
  if (!('laterMs' in outcome) || acceptedMs === undefined || Date.now() - acceptedMs < provider.receiptWithinMs) {
    return outcome
  }
  const since = new Date(acceptedMs).toISOString()
  return { isUnknown: true, error: `the provider accepted the call at ${since}, but no receipt has arrived` }
}

/**
 * Returns the message of any thrown value, even one that cannot be converted to a string. The code of its cause follows,
 * because `fetch` reports every network error as "fetch failed". The cause's message is omitted: the text is replicated,
 * and an application may have wrapped the error to hide a secret.
 */
export function errorText(error: unknown): string {
  try {
    if (!(error instanceof Error)) return String(error)
    const { code } = Object(error.cause) as { readonly code?: unknown }
    return typeof code === 'string' && !error.message.includes(code) ? `${error.message} (${code})` : error.message
  } catch {
    return 'an error without a message'
  }
}
