/** Limits how many memory-intensive tasks run at once. The others wait in order. */
export class ConcurrencyLimit {
  readonly #maxConcurrent: number
  #running = 0
  readonly #waiting: (() => void)[] = []

  constructor(maxConcurrent: number) {
    this.#maxConcurrent = maxConcurrent
  }

  async run<T>(work: () => T | Promise<T>): Promise<T> {
    if (this.#running < this.#maxConcurrent) this.#running++
    else await new Promise<void>((resolve) => this.#waiting.push(resolve))
    try {
      return await work()
    } finally {
      // If another task is waiting, start it in place of the finished one, so `#running` stays the same.
      const next = this.#waiting.shift()
      if (next === undefined) this.#running--
      else next()
    }
  }
}
