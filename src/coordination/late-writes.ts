/**
 * The wait of a read for writes that its turn has begun without. They may follow megabytes of earlier ones, so the wait
 * lasts while any of those arrive.
 */
import type { Dot, ReadonlyVector } from '../crdt/version-vector.ts'
import { maxCatchUpMs, maxWaitMs, probeAfterMs, tickMs } from './timing.ts'

export class LateWrites {
  readonly #dots: readonly Dot[]
  readonly #giveUpAtMs: number
  #missingCount = Infinity
  #checkedMs: number
  /** For how long no write has arrived. */
  #silentMs = 0

  constructor(dots: readonly Dot[], nowMs: number) {
    this.#dots = dots
    this.#giveUpAtMs = nowMs + maxCatchUpMs
    this.#checkedMs = nowMs
  }

  /** Returns the number of milliseconds after which to call it again, or undefined if the read may go on. */
  wait(vector: ReadonlyVector, nowMs: number): number | undefined {
    const count = this.#dots.reduce((sum, { origin, seq }) => sum + Math.max(0, seq - (vector.get(origin) ?? 0)), 0)
    // A longer gap is a stall of this node, during which the writes may have been waiting in its sockets.
    const elapsedMs = Math.min(nowMs - this.#checkedMs, probeAfterMs)
    this.#silentMs = count < this.#missingCount ? 0 : this.#silentMs + elapsedMs
    this.#missingCount = count
    this.#checkedMs = nowMs
    return count === 0 || this.#silentMs >= maxWaitMs || nowMs >= this.#giveUpAtMs ? undefined : tickMs
  }
}
