import { limits } from '../../src/base/limits.ts'
import type { CheckerContext } from '../../packages/testing/sim/checker-interface.ts'
import type { Host } from '../../packages/testing/sim/node-driver.ts'

/** The range of the errors that the clocks of a run have had. */
export class ClockSpread {
  readonly #context: CheckerContext
  #minOffsetMs = Infinity
  #maxOffsetMs = -Infinity

  constructor(context: CheckerContext) {
    this.#context = context
  }

  read(host: Host): void {
    this.#minOffsetMs = Math.min(this.#minOffsetMs, host.nowMs - this.#context.now)
    this.#maxOffsetMs = Math.max(this.#maxOffsetMs, host.nowMs - this.#context.now)
  }

  /** Whether the win of a conditional write may have seemed old enough to expire. */
  get exceedsRetention(): boolean {
    return this.#maxOffsetMs - this.#minOffsetMs + this.#context.now >= limits.conflictRetentionMs
  }
}
