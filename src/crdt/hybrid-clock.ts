/**
 * The hybrid logical clock (Kulkarni et al., 2014) in one JavaScript number: 42 bits of milliseconds and 11 bits of counter. It
 * orders concurrent writes for readers and for last-writer-wins. Causality and garbage collection never depend on it, so a
 * wrong clock only affects the order of concurrent writes.
 */
import { assert } from '../base/assert.ts'

/** Counter values per millisecond. */
export const ticksPerMs = 2048
/** The largest hybrid timestamp that fits in a safe integer. It falls in the year 2109. */
export const maxTime: number = 2 ** 53 - 1
/**
 * The latest wall-clock time that is accepted. Later times are assumed to be wrong and are clamped to this value, which
 * leaves a day of ticks before `maxTime`.
 */
const maxWall: number = maxTime - 86_400_000 * ticksPerMs
/** How far a remote time may push the local clock ahead of the wall clock. 60 s is common practice. */
export const maxAheadMs = 60_000

/**
 * How far a node's own stored timestamps may be ahead of the wall clock and still advance its clock. It covers a host
 * clock that was set back by a wrong time zone.
 */
const maxResumeAheadMs = 86_400_000

export function timeToMs(time: number): number {
  return Math.floor(time / ticksPerMs)
}

export class HybridClock {
  #last: number

  constructor(last: number = 0) {
    this.#last = last
  }

  get last(): number {
    return this.#last
  }

  /** Returns the timestamp that `next` would return, without advancing the clock. */
  peek(nowMs: number): number {
    const wall = Math.min(Math.floor(nowMs) * ticksPerMs, maxWall)
    const next = wall > this.#last ? wall : this.#last + 1
    assert(next <= maxTime, 'the clock has headroom above the maximum wall time')
    return next
  }

  /**
   * Returns a timestamp for a local event. It is greater than every timestamp that this clock has returned or adopted
   * through `observe`.
   */
  next(nowMs: number): number {
    return (this.#last = this.peek(nowMs))
  }

  /**
   * Advances the clock to a timestamp received from a peer, but at most to `maxAheadMs` past the local wall clock. The
   * cap keeps one node with a wrong clock from moving the whole fleet's clocks forward. It does not affect whether the
   * peer's delta is applied.
   */
  observe(time: number, nowMs: number): void {
    const bound = (Math.floor(nowMs) + maxAheadMs) * ticksPerMs
    const clamped = Math.min(time, bound, maxWall)
    if (clamped > this.#last) this.#last = clamped
  }

  /**
   * Advances the clock to a stored timestamp of this node, so that its timestamps do not go backwards after a restart.
   * A timestamp more than a day ahead is ignored. Either a peer forged it under this node's id, or the host clock was
   * wrong, and adopting it would misdate every later write.
   */
  resume(time: number, nowMs: number): void {
    if (timeToMs(time) <= nowMs + maxResumeAheadMs) this.observe(time, Infinity)
  }
}
