/**
 * Measures synchronous work. Time counts only if it has passed both on the clock and in the processor time of this
 * process, so that waiting for a busy or paused host does not make the work look slow.
 */
export class Stopwatch {
  readonly #startMs = performance.now()
  readonly #usageAtStart = process.cpuUsage()

  exceeds(limitMs: number): boolean {
    if (performance.now() - this.#startMs <= limitMs) return false
    const { user, system } = process.cpuUsage(this.#usageAtStart)
    return (user + system) / 1000 > limitMs
  }
}
