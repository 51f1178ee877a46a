/** Measurements of the last ten minutes, in intervals of fixed length. Memory is bounded, whatever the rate. */
import { integer, listOf, number, object, type ValueOf } from '../../../base/schema.ts'

export const intervalMs = 5_000
export const windowMs = 600_000

/** Holds one value for each interval of the window in which something was recorded. */
export class IntervalSeries<Value> {
  readonly #create: () => Value
  readonly #slots: ({ readonly atMs: number; readonly value: Value } | undefined)[] = []

  constructor(create: () => Value) {
    this.#create = create
  }

  /** Returns the value of the interval that contains `nowMs`, creating it if necessary. */
  at(nowMs: number): Value {
    const interval = Math.floor(nowMs / intervalMs)
    const index = interval % (windowMs / intervalMs)
    const atMs = interval * intervalMs
    let slot = this.#slots[index]
    if (slot?.atMs !== atMs) this.#slots[index] = slot = { atMs, value: this.#create() }
    return slot.value
  }

  /** Returns the intervals of the window that ends at `nowMs`, oldest first. */
  read(nowMs: number): { readonly atMs: number; readonly value: Value }[] {
    return this.#slots
      .flatMap((slot) => (slot !== undefined && slot.atMs > nowMs - windowMs && slot.atMs <= nowMs ? [slot] : []))
      .sort((a, b) => a.atMs - b.atMs)
  }
}

const latencyFields = {
  medianMs: number,
  p99Ms: number,
  maxMs: number,
  count: { ...integer, description: 'The number of samples.' },
}
export const latency = object(latencyFields)
export type Latency = ValueOf<typeof latency>

export const latencyHistory = object({
  'total?': { ...latency, description: 'Over the whole window. Absent if there is no sample.' },
  intervals: listOf(object({ atMs: number, ...latencyFields })),
})
export type LatencyHistory = ValueOf<typeof latencyHistory>

/** With this many bins for each doubling, a percentile is at most 4.4% too high. */
const binsPerDoubling = 16
const resolutionMs = 0.01

/** Counts durations in logarithmic bins. */
class Histogram {
  readonly #counts = new Map<number, number>()
  #count = 0
  #maxMs = 0

  add(tookMs: number): void {
    this.#addToBin(Math.ceil(Math.log2(Math.max(tookMs, resolutionMs)) * binsPerDoubling), 1)
    this.#maxMs = Math.max(this.#maxMs, tookMs)
  }

  merge(other: Histogram): void {
    for (const [bin, count] of other.#counts) this.#addToBin(bin, count)
    this.#maxMs = Math.max(this.#maxMs, other.#maxMs)
  }

  #addToBin(bin: number, count: number): void {
    this.#counts.set(bin, (this.#counts.get(bin) ?? 0) + count)
    this.#count += count
  }

  summarize(): Latency {
    const bins = [...this.#counts].sort(([a], [b]) => a - b)
    const round = (ms: number): number => Math.round(ms * 100) / 100
    const percentile = (fraction: number): number => {
      let remaining = Math.ceil(fraction * this.#count)
      for (const [bin, count] of bins) {
        remaining -= count
        if (remaining <= 0) return round(Math.min(2 ** (bin / binsPerDoubling), this.#maxMs))
      }
      return 0
    }
    return { medianMs: percentile(0.5), p99Ms: percentile(0.99), maxMs: round(this.#maxMs), count: this.#count }
  }
}

export class LatencySeries {
  readonly #histograms = new IntervalSeries(() => new Histogram())

  /** Records a sample. A negative duration, which clock skew can cause, counts as zero. */
  add(tookMs: number, nowMs: number): void {
    this.#histograms.at(nowMs).add(tookMs)
  }

  /** Summarizes the `spanMs` before `nowMs`, by default the whole window. Returns undefined if they have no sample. */
  total(nowMs: number, spanMs: number = windowMs): Latency | undefined {
    const intervals = this.#histograms.read(nowMs).filter(({ atMs }) => atMs > nowMs - spanMs)
    const all = new Histogram()
    for (const { value } of intervals) all.merge(value)
    return intervals.length === 0 ? undefined : all.summarize()
  }

  history(nowMs: number): LatencyHistory {
    const total = this.total(nowMs)
    const intervals = this.#histograms.read(nowMs).map(({ atMs, value }) => ({ atMs, ...value.summarize() }))
    return { ...(total && { total }), intervals }
  }
}
