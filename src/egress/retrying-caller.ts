/** Calls one endpoint with retries, jittered exponential backoff and a circuit breaker. */
import { setTimeout as sleep } from 'node:timers/promises'
import { NonRetryableError, RequestTooLarge, callEndpoint, type Endpoint } from './call-endpoint.ts'

export interface CallLimits {
  /** The timeout for each attempt. The default allows for a slow model or mail server. */
  readonly timeoutMs: number
  readonly attempts: number
  /** The delay before the second attempt. It doubles with each further one. */
  readonly backoffMs: number
  readonly maxBackoffMs: number
  /** After this many consecutive failures, the breaker opens and new calls are rejected for `breakerResetMs`. */
  readonly breakerThreshold: number
  readonly breakerResetMs: number
}

/** The defaults allow one or two minutes of attempts in total, and give a failed endpoint half a minute to recover. */
export const defaultCallLimits: CallLimits = {
  timeoutMs: 30_000,
  attempts: 6,
  backoffMs: 1_000,
  maxBackoffMs: 60_000,
  breakerThreshold: 5,
  breakerResetMs: 30_000,
}

/** The breaker is open, so the endpoint was not called. */
export class BreakerOpen extends Error {}

export class EndpointCaller {
  readonly #endpoint: Endpoint
  readonly #limits: CallLimits
  readonly #now: () => number
  /** A monotonic clock. Unlike the wall clock, it never goes back. */
  readonly #monotonicMs: () => number
  #failures = 0
  #brokenUntilMs = -Infinity

  constructor(
    endpoint: Endpoint,
    callLimits: CallLimits,
    now: () => number,
    monotonicMs: () => number = () => performance.now(),
  ) {
    this.#endpoint = endpoint
    this.#limits = callLimits
    this.#now = now
    this.#monotonicMs = monotonicMs
  }

  get isBreakerOpen(): boolean {
    return this.#monotonicMs() < this.#brokenUntilMs
  }

  /**
   * Returns the endpoint's response, or throws the last attempt's error. `shouldRetry` is checked before each retry.
   *
   * A call that starts while the circuit breaker is open throws `BreakerOpen` at once. A call that is already retrying
   * when the breaker opens waits for the breaker to reset, and then continues. It must be able to use all its attempts,
   * because only then is a failure treated as permanent.
   */
  async call(
    key: string,
    body: unknown,
    signal: AbortSignal,
    shouldRetry: () => boolean = () => true,
  ): Promise<unknown> {
    const { timeoutMs, attempts, backoffMs, maxBackoffMs } = this.#limits
    if (this.isBreakerOpen) throw new BreakerOpen('circuit breaker is open after repeated failures')
    for (let attempt = 1; ; attempt++) {
      try {
        const response = await callEndpoint(this.#endpoint, { key, body, timeoutMs, signal, now: this.#now })
        this.#failures = 0
        return response
      } catch (error) {
        signal.throwIfAborted()
        if (!(error instanceof RequestTooLarge)) this.#failed()
        if (error instanceof NonRetryableError || attempt >= attempts || !shouldRetry()) throw error
      }
      // Jitter keeps callers that failed together from retrying together.
      const maxDelayMs = Math.min(backoffMs * 2 ** (attempt - 1), maxBackoffMs)
      const pauseMs = Math.max(this.#brokenUntilMs - this.#monotonicMs(), 0)
      await sleep(pauseMs + maxDelayMs / 2 + (Math.random() * maxDelayMs) / 2, undefined, { signal })
    }
  }

  /**
   * Counts a failure, and opens the breaker after `breakerThreshold` failures in a row. Once `breakerResetMs` has
   * passed, the next call is a trial: if it fails, the breaker opens again.
   */
  #failed(): void {
    const { breakerThreshold, breakerResetMs } = this.#limits
    this.#failures++
    if (this.#failures >= breakerThreshold) this.#brokenUntilMs = this.#monotonicMs() + breakerResetMs
  }
}
