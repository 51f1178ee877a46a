/** Calls one endpoint with retries, jittered exponential backoff and a circuit breaker. */
import { setTimeout as sleep } from 'node:timers/promises'
import { NonRetryableError, callEndpoint, type Endpoint } from './endpoint.ts'

export interface CallLimits {
  /** The timeout for each attempt. Untuned; the default allows for a slow model or mail server. */
  readonly timeoutMs: number
  readonly attempts: number
  /** The delay before the second attempt. It doubles with each further one. */
  readonly backoffMs: number
  readonly backoffMostMs: number
  /** After this many consecutive failures, the breaker opens and new calls are rejected for `breakMs`. */
  readonly breakAfter: number
  readonly breakMs: number
}

/** Untuned: one or two minutes of attempts in total, and half a minute for a failed endpoint to recover. */
export const defaultCallLimits: CallLimits = {
  timeoutMs: 30_000,
  attempts: 6,
  backoffMs: 1_000,
  backoffMostMs: 60_000,
  breakAfter: 5,
  breakMs: 30_000,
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

  get isBroken(): boolean {
    return this.#monotonicMs() < this.#brokenUntilMs
  }

  /**
   * Returns the endpoint's response, or throws the last attempt's error. Throws `BreakerOpen` immediately if the
   * circuit breaker is open. If the breaker opens during a call, the call waits for it and then makes its next attempt;
   * otherwise a permanent failure would never be recognized. `shouldRetry` is checked before each retry.
   */
  async call(
    key: string,
    body: unknown,
    signal: AbortSignal,
    shouldRetry: () => boolean = () => true,
  ): Promise<unknown> {
    const { timeoutMs, attempts, backoffMs, backoffMostMs } = this.#limits
    if (this.isBroken) throw new BreakerOpen('it failed again and again, and is left alone for a while')
    for (let attempt = 1; ; attempt++) {
      try {
        const response = await callEndpoint(this.#endpoint, { key, body, timeoutMs, signal, now: this.#now })
        this.#failures = 0
        return response
      } catch (error) {
        signal.throwIfAborted()
        this.#failed()
        if (error instanceof NonRetryableError || attempt >= attempts || !shouldRetry()) throw error
      }
      // Jitter keeps callers that failed together from retrying together.
      const maxDelayMs = Math.min(backoffMs * 2 ** (attempt - 1), backoffMostMs)
      const pauseMs = Math.max(this.#brokenUntilMs - this.#monotonicMs(), 0)
      await sleep(pauseMs + maxDelayMs / 2 + (Math.random() * maxDelayMs) / 2, undefined, { signal })
    }
  }

  /**
   * Counts a failure, and opens the breaker after too many. Once it has expired, the next call is a trial, and a
   * failure opens it again.
   */
  #failed(): void {
    const { breakAfter, breakMs } = this.#limits
    this.#failures++
    if (this.#failures >= breakAfter) this.#brokenUntilMs = this.#monotonicMs() + breakMs
  }
}
