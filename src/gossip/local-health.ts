/**
 * Lifeguard's local health multiplier: a score for how degraded this node is. 0 means healthy. SWIM's periods and
 * timeouts are multiplied by the score plus one, so that a slow node does not wrongly suspect healthy members.
 */
import type { MembershipTiming } from './swim-timing.ts'

/** The maximum local health score. From Lifeguard. */
const maxScore = 8
/**
 * Maximum points that one event loop stall adds to the health score. Three points make protocol periods four times as
 * long. Untuned.
 */
const maxStallPoints = 3

export class LocalHealth {
  readonly #timing: MembershipTiming
  score = 0
  #stalledMs = -Infinity

  constructor(timing: MembershipTiming) {
    this.#timing = timing
  }

  /** The factor by which SWIM's periods and timeouts are lengthened. */
  get stretch(): number {
    return this.score + 1
  }

  /** Adjusts the score: positive points after a failure, negative after a success. */
  add(points: number): void {
    this.score = Math.max(0, Math.min(maxScore, this.score + points))
  }

  /**
   * Records an event loop stall. The driver and the SWIM state machine may both report the same stall, so at most one
   * stall counts per protocol period.
   */
  stalled(lagMs: number, nowMs: number): void {
    if (nowMs - this.#stalledMs < this.#timing.periodMs) return
    this.#stalledMs = nowMs
    this.add(Math.min(maxStallPoints, Math.ceil(lagMs / this.#timing.ackMs)))
  }
}
