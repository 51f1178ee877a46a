/** The changes of other nodes that arrived in one phase: when, and how late. */
import type { Arrived } from './control.ts'
import { Histogram } from '../../packages/cli/bench/histogram.ts'
import type { Stamp } from './stamp.ts'

const tenthUs = 100_000

export class Arrivals {
  /** For keys that are written repeatedly: how many of their writes have been counted. */
  readonly #counted = new Map<string, number>()
  readonly #lag = new Histogram()
  readonly #service = new Histogram()
  readonly #timeline = new Map<number, { count: number; maxUs: number }>()
  #firstUs = 0
  #lastUs = 0

  /**
   * If earlier writes of the key were replaced before they arrived, this write counts for them too: their readers
   * have waited until now.
   */
  add(key: string, { dueUs, writtenUs, earlier, everyUs }: Stamp, atUs: number): void {
    if (everyUs === 0) return this.#one(dueUs, writtenUs, atUs)
    const counted = this.#counted.get(key) ?? 0
    for (let at = counted; at <= earlier; at++) {
      const agoUs = (earlier - at) * everyUs
      this.#one(dueUs - agoUs, writtenUs - agoUs, atUs)
    }
    if (earlier >= counted) this.#counted.set(key, earlier + 1)
  }

  #one(dueUs: number, writtenUs: number, atUs: number): void {
    const lagUs = atUs - dueUs
    this.#lag.record(lagUs)
    this.#service.record(atUs - writtenUs)
    if (this.#firstUs === 0) this.#firstUs = atUs
    this.#lastUs = atUs
    const tenth = Math.floor(atUs / tenthUs)
    const entry = this.#timeline.get(tenth)
    if (entry === undefined) this.#timeline.set(tenth, { count: 1, maxUs: lagUs })
    else {
      entry.count++
      if (lagUs > entry.maxUs) entry.maxUs = lagUs
    }
  }

  result(): Arrived {
    return {
      count: this.#lag.count,
      lag: this.#lag.data(),
      service: this.#service.data(),
      firstUs: this.#firstUs,
      lastUs: this.#lastUs,
      timeline: [...this.#timeline].map(([tenth, { count, maxUs }]) => [tenth, count, maxUs] as const),
    }
  }
}
