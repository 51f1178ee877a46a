/**
 * The worker's protocol for one attempt. It sends heartbeats, and reports the outcome until the node has recorded it.
 * For an effect, it also decides when to query the provider before calling it, so that a call made just before a crash
 * is not repeated blindly. The protocol uses no clock, timer or promise: the worker library and the simulator execute
 * its steps.
 */
import { SkeinError } from '@skein/core/base'
import { renewAfter, retryAfter } from '@skein/core/primitives'
import type { Outcome, TakenTask } from '@skein/core'

export interface ProviderCapabilities {
  /** Whether the provider can be queried for the resource. */
  readonly canFind: boolean
  /** Whether the provider deduplicates calls by idempotency key. */
  readonly isKeyed: boolean
  /** The provider's visibility delay: a new resource can be found after at most this time. */
  readonly visibilityDelayMs: number
}

/** `find` queries the provider for the resource, and `call` performs the effect. */
export type EffectStep = 'find' | 'call'

export type WorkStep =
  | { readonly kind: EffectStep }
  /** Sends a heartbeat. Fails if the attempt was lost. */
  | { readonly kind: 'heartbeat' }
  /** Ends the attempt with an outcome. */
  | { readonly kind: 'end'; readonly outcome: Outcome }
  | { readonly kind: 'time'; readonly ms: number }

/** Yields the steps for the worker to execute. The result of each is passed back in, or thrown. */
type Work<T> = Generator<WorkStep, T, unknown>

/** Polling interval for a resource whose creation the provider has accepted. */
const acceptedPollMs = 5_000
/** Delay before retrying after an error unrelated to any task, such as an unreachable node. */
export const workerRetryMs = 1_000
/** Maximum tries to report an outcome. After that, the attempt is lost when its lease expires. */
const maxReportTries = 10
/**
 * Maximum number of tries to report an outcome that has a receipt (the provider's id for a created resource). The
 * receipt is the only proof that the effect happened, so such an outcome is retried for much longer than others, for
 * example while the node's disk is full.
 */
const maxReceiptReportTries = 3_600

/** The worker-side state of one attempt. */
export class AttemptProtocol {
  /** Whether the attempt has ended or was lost. */
  isOver = false
  readonly #taken: TakenTask
  readonly #monotonicMs: () => number
  /** When the last successful heartbeat was sent. */
  #lastHeartbeatMs: number

  constructor(taken: TakenTask, monotonicMs: () => number) {
    this.#taken = taken
    this.#monotonicMs = monotonicMs
    this.#lastHeartbeatMs = monotonicMs()
  }

  /** Sends heartbeats until the attempt is over. */
  *renew(): Work<void> {
    for (let leaseFraction = renewAfter; !this.isOver;) {
      yield { kind: 'time', ms: leaseFraction * this.#taken.leaseMs }
      if (this.isOver) return
      try {
        yield* this.#heartbeat()
        leaseFraction = renewAfter
      } catch {
        // The heartbeat failed, for example because the node is unreachable or its disk is full. Keep retrying until
        // the lease expires.
        leaseFraction = retryAfter
      }
    }
  }

  *#heartbeat(): Work<void> {
    const nowMs = this.#monotonicMs()
    yield { kind: 'heartbeat' }
    this.#lastHeartbeatMs = nowMs
  }

  *act(provider: ProviderCapabilities): Work<Outcome> {
    const { settings, leaseMs } = this.#taken
    const steps = effectSteps(this.#taken, provider)
    let step = steps.next()
    while (step.done !== true) {
      const isFresh = !this.isOver && this.#monotonicMs() - this.#lastHeartbeatMs < leaseMs / 2
      // Before calling the provider, send a heartbeat to confirm that this attempt still holds the task, since the
      // process may have been paused after taking it. The heartbeat can be skipped if all of these hold:
      // - the last heartbeat is recent;
      // - the provider deduplicates late calls by idempotency key;
      // - the task is not exclusive.
      const mayCall = isFresh && provider.isKeyed && settings?.exclusive !== true
      try {
        if (step.value === 'call' && !mayCall) {
          // If the heartbeat took half a lease or more, send another one. The process may have been paused during the
          // slow heartbeat, and may have lost the task since.
          do yield* this.#heartbeat()
          while (this.#monotonicMs() - this.#lastHeartbeatMs >= leaseMs / 2)
        }
      } catch (error) {
        return { error: (error as Error).message }
      }
      step = steps.next((yield { kind: step.value }) as Outcome | undefined)
    }
    return step.value
  }

  /**
   * Reports the outcome to the node, and retries until the node has recorded it. If the attempt has already lost its
   * task, the outcome is dropped, unless it is the result of an effect. An effect's result is always reported, because
   * the external change has already happened.
   */
  *end(outcome: Outcome): Work<void> {
    const maxTries = 'receipt' in outcome ? maxReceiptReportTries : maxReportTries
    if (this.isOver && 'result' in outcome && this.#taken.isDoubtful !== undefined) yield { kind: 'end', outcome }
    for (let tries = 0; !this.isOver && tries < maxTries; tries++) {
      try {
        yield { kind: 'end', outcome }
        return
      } catch (error) {
        // If the node is busy, full or unreachable, the same outcome is sent again. Any other error means that the node
        // will never accept this outcome, so a substitute is reported.
        const mayRetry = error instanceof SkeinError && (error.retryable || error.code === 'outcome_unknown')
        if (!this.isOver && !mayRetry) yield* this.#reportUnstorable(outcome, error)
        if (!this.isOver) yield { kind: 'time', ms: workerRetryMs }
      }
    }
  }

  *#reportUnstorable(outcome: Outcome, error: unknown): Work<void> {
    try {
      yield { kind: 'end', outcome: unstorableOutcome(outcome, this.#taken, (error as Error).message) }
    } catch {
      // Ignore the error. The retry loop in `end` will report the original outcome again.
    }
  }
}

/**
 * Returns the outcome to report instead when the node can never store the real one. If the attempt succeeded, this
 * substitute escalates the task to an operator, because a retry would produce the same unstorable result.
 */
function unstorableOutcome(outcome: Outcome, { isDoubtful }: TakenTask, reason: string): Outcome {
  if (!('result' in outcome)) return { error: reason, ...(isDoubtful !== undefined && { isRejected: true }) }
  const summary = outcome.receipt === undefined ? 'the task completed' : `${outcome.receipt} was created`
  return { isUnknown: true, error: `${summary}, but its result cannot be stored: ${reason}` }
}

/**
 * Yields each step of an effect, receives its result, and returns the outcome of the attempt. The result of a `find`
 * that finds nothing is `undefined`.
 */
export function* effectSteps(
  { isDoubtful = false, isAccepted = false, hasWaited = false }: Partial<TakenTask>,
  { canFind, isKeyed, visibilityDelayMs }: ProviderCapabilities,
): Generator<EffectStep, Outcome, Outcome | undefined> {
  if (isDoubtful && !canFind) return { isUnknown: true, error: 'this worker cannot query the provider' }
  if (canFind && (isDoubtful || isAccepted || !isKeyed)) {
    const lookup = yield 'find'
    if (lookup !== undefined && 'error' in lookup && !('isAccepted' in lookup)) {
      const error = `querying the provider failed: ${lookup.error}`
      return { error, ...(!isDoubtful && !isAccepted && { isRejected: true }) }
    }
    const isPending = lookup === undefined || (isAccepted && 'isAccepted' in lookup)
    if (!isPending) return { ...lookup, ...('result' in lookup && { isFound: true }) }
    if (isAccepted || (isDoubtful && !hasWaited)) {
      return { laterMs: isAccepted ? acceptedPollMs : visibilityDelayMs, wasNotFound: true }
    }
  }
  return (yield 'call') ?? { result: null }
}
