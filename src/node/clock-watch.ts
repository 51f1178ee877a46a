/**
 * Detects steps of the host's wall clock by comparing it with the monotonic clock. A host suspend looks the same at
 * first, but is told apart by the uptime, which keeps running.
 */
import { uptime } from 'node:os'

/** Smaller differences between two checks are ignored as drift. Untuned: far below what causes harm. */
const minStepMs = 10_000

export class ClockWatch {
  /** Called with the change: positive if the clock was set forward, negative if it was set back. */
  readonly #onStep: (byMs: number) => void
  /** How far the wall clock is ahead of the monotonic clock. */
  #aheadMs: number | undefined
  #sleptMs = sleptMs()

  constructor(onStep: (byMs: number) => void) {
    this.#onStep = onStep
  }

  /** Checks a wall-clock reading. Called for every reading before it is used. */
  look(wallMs: number): void {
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
