/**
 * Makes sure that a failed write is noticed even if the application never awaits it. `flush` and `close` throw such a
 * failure. If neither is waiting when the write fails, the failure is also an unhandled rejection, as with any promise.
 */

/** Only the first failure is thrown. Later ones are kept in case the application still awaits the earlier ones. */
const maxFailures = 1_000

export class UnawaitedFailures {
  readonly #errors = new Map<object, unknown>()
  /** The writes that are still being prepared, and so are in no session's queue. */
  readonly #unsent = new Set<Promise<unknown>>()
  #waiting = 0

  /** Makes `throwAfter` wait for a write that is sent later. The promise must not reject. */
  track(write: Promise<unknown>): void {
    this.#unsent.add(write)
    void write.then(() => this.#unsent.delete(write))
  }

  /** Records the failure of a write. Returns true if a waiting call will throw it. */
  add(write: object, error: unknown): boolean {
    if (this.#errors.size < maxFailures) this.#errors.set(write, error)
    return this.#waiting > 0
  }

  /** Withdraws a failure, because the application has awaited its write after all. */
  delete(write: object): void {
    this.#errors.delete(write)
  }

  /** Waits for `drain`, and then throws the first failure that no earlier call has thrown. */
  async throwAfter(drain: () => Promise<void>): Promise<void> {
    this.#waiting++
    try {
      if (this.#unsent.size > 0) await Promise.all(this.#unsent)
      await drain()
      for (const error of this.#errors.values()) throw error
    } finally {
      if (--this.#waiting === 0) this.#errors.clear()
    }
  }
}
