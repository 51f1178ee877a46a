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

/**
 * The limit of a slice by the clock, which also covers waiting for the disk. The value is far below a probe's timeout.
 */
const maxSliceMs = 150

/** A share of one event loop iteration. On a busy host it holds as much work as on an idle one, up to `maxSliceMs`. */
export class TimeSlice {
  readonly #startMs = performance.now()
  readonly #stopwatch = new Stopwatch()

  exceeds(limitMs: number): boolean {
    return this.#stopwatch.exceeds(limitMs) || performance.now() - this.#startMs > maxSliceMs
  }
}
