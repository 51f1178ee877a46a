/**
 * Tracks the established connections of a transport. Runs their periodic keepalive checks, and closes them all within a
 * deadline.
 */
interface LiveConnection {
  check(nowMs: number, lateMs: number): void
  close(): void
  destroy(): void
}

export interface LiveConnectionOptions {
  /** The keepalive interval. A connection that has been idle since the last check is pinged. */
  readonly checkEveryMs: number
  /** The time allowed for a graceful close. */
  readonly closeMs: number
}

export class LiveConnections<C extends LiveConnection> {
  readonly #options: LiveConnectionOptions
  readonly #all = new Set<C>()
  /** The timer for keepalive checks. Undefined while there are no connections. */
  #timer: NodeJS.Timeout | undefined
  #checkedMs = 0

  constructor(limits: LiveConnectionOptions) {
    this.#options = limits
  }

  add(connection: C): void {
    this.#all.add(connection)
    if (this.#timer !== undefined) return
    this.#checkedMs = performance.now()
    this.#timer = setInterval(() => this.#check(), this.#options.checkEveryMs).unref()
  }

  delete(connection: C): void {
    this.#all.delete(connection)
  }

  #check(): void {
    const nowMs = performance.now()
    const lateMs = Math.max(nowMs - this.#checkedMs - this.#options.checkEveryMs, 0)
    this.#checkedMs = nowMs
    for (const connection of this.#all) connection.check(nowMs, lateMs)
    if (this.#all.size === 0) this.#stopTimer()
  }

  #stopTimer(): void {
    clearInterval(this.#timer)
    this.#timer = undefined
  }

  async close(): Promise<void> {
    this.#stopTimer()
    for (const connection of this.#all) connection.close()
    // Each connection closes within `closeMs`. Wait a little longer, then destroy any that remain.
    const endMs = performance.now() + this.#options.closeMs + 500
    while (this.#all.size > 0 && performance.now() < endMs) await new Promise((resolve) => setTimeout(resolve, 5))
    for (const connection of this.#all) connection.destroy()
  }
}
