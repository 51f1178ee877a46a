/**
 * Detects when the host's wall clock is set forward or back, by comparing it with the monotonic clock. The two clocks
 * also move apart while the host is suspended. The time spent in suspend is therefore measured with the system uptime,
 * which keeps counting, and subtracted.
 */
import { uptime } from 'node:os'

/**
 * If the wall clock and the monotonic clock diverge by less than this between two checks, the difference is ignored as
 * drift. A harmful clock step is far larger.
 */
const minStepMs = 10_000

export class ClockJumpDetector {
  /** Called with the change: positive if the clock was set forward, negative if it was set back. */
  readonly #onStep: (byMs: number) => void
  /** How far the wall clock is ahead of the monotonic clock. */
  #aheadMs: number | undefined
  #sleptMs = sleptMs()

  constructor(onStep: (byMs: number) => void) {
    this.#onStep = onStep
  }

  /** Checks a wall-clock reading. Called for every reading before it is used. */
  check(wallMs: number): void {
    const aheadMs = wallMs - performance.now()
    const movedMs = aheadMs - (this.#aheadMs ?? aheadMs)
    this.#aheadMs = aheadMs
    if (Math.abs(movedMs) < minStepMs) return
    const asleepMs = sleptMs() - this.#sleptMs
    this.#sleptMs += asleepMs
    const byMs = Math.round(movedMs - asleepMs)
    if (Math.abs(byMs) >= minStepMs) this.#onStep(byMs)
  }
}

/** How long the host has slept, plus a constant. The monotonic clock stops during sleep. */
function sleptMs(): number {
  return 1000 * uptime() - performance.now()
}
