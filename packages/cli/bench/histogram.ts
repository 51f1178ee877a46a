/**
 * Counts durations in buckets of nearly equal relative width, like an HDR histogram. It covers one unit to hours with
 * an error below 0.8 %, takes a few kilobytes, and merges by addition.
 */
const partsBits = 6
const parts = 1 << partsBits

function bucketOf(value: number): number {
  const whole = Math.max(0, Math.round(value))
  if (whole < 2 * parts) return whole
  const shift = Math.floor(Math.log2(whole)) - partsBits
  return shift * parts + Math.floor(whole / 2 ** shift)
}

/** The middle of a bucket. */
function valueOf(bucket: number): number {
  if (bucket < 2 * parts) return bucket
  const shift = Math.floor(bucket / parts) - 1
  return (bucket - shift * parts + 0.5) * 2 ** shift
}

/** Pairs of bucket and count, for JSON. */
export interface HistogramData {
  readonly counts: readonly (readonly [bucket: number, count: number])[]
  readonly max: number
}

export class Histogram {
  readonly #counts = new Map<number, number>()
  count = 0
  /** Exact, unlike the quantiles. */
  max = 0

  record(value: number): void {
    const bucket = bucketOf(value)
    this.#counts.set(bucket, (this.#counts.get(bucket) ?? 0) + 1)
    this.count++
    if (value > this.max) this.max = value
  }

  add({ counts, max }: HistogramData): void {
    for (const [bucket, count] of counts) {
      this.#counts.set(bucket, (this.#counts.get(bucket) ?? 0) + count)
      this.count += count
    }
    if (max > this.max) this.max = max
  }

  /** The value that this share of the records does not exceed, or NaN without records. */
  quantile(share: number): number {
    let left = Math.max(1, Math.ceil(share * this.count))
    for (const [bucket, count] of this.#sorted()) {
      left -= count
      if (left <= 0) return Math.min(valueOf(bucket), this.max)
    }
    return Number.NaN
  }

  /** Returns the middle and the count of each bucket that is not empty, in ascending order. */
  buckets(): [value: number, count: number][] {
    return this.#sorted().map(([bucket, count]) => [Math.min(valueOf(bucket), this.max), count])
  }

  data(): HistogramData {
    return { counts: this.#sorted(), max: this.max }
  }

  #sorted(): [number, number][] {
    return [...this.#counts].sort(([a], [b]) => a - b)
  }

  static of(...all: readonly HistogramData[]): Histogram {
    const whole = new Histogram()
    for (const data of all) whole.add(data)
    return whole
  }
}

export interface Percentiles {
  readonly p50: number
  readonly p90: number
  readonly p99: number
  readonly p999: number
  readonly max: number
}

/** Returns the percentiles, in milliseconds, of a histogram that has counted microseconds. */
export function percentilesMs(histogram: Histogram): Percentiles {
  const at = (share: number): number => histogram.quantile(share) / 1000
  return { p50: at(0.5), p90: at(0.9), p99: at(0.99), p999: at(0.999), max: histogram.max / 1000 }
}

export interface Bin {
  readonly from: number
  readonly to: number
  readonly count: number
}

/** The minimum ratio of a bin's bounds. A bin spans several buckets, so that their rounding leaves no false gaps. */
const minBinRatio = 1.04
/** The lower bound of the first bin if there are smaller values, which a logarithmic scale cannot show. */
const minBinValue = 0.01

/** Groups ascending buckets into at most `maxBins` bins of equal width on a logarithmic scale, for display. */
export function logarithmicBins(buckets: readonly { value: number; count: number }[], maxBins: number): Bin[] {
  if (buckets.length === 0) return []
  const low = Math.max(minBinValue, buckets[0]?.value ?? 0)
  const span = Math.log(Math.max(low, buckets.at(-1)?.value ?? 0) / low)
  const step = Math.max(span / maxBins, Math.log(minBinRatio))
  const length = Math.min(maxBins, Math.floor(span / step) + 1)
  const counts = Array.from({ length }, () => 0)
  for (const { value, count } of buckets) {
    const at = Math.min(length - 1, Math.floor(Math.log(Math.max(value, low) / low) / step))
    counts[at] = (counts[at] ?? 0) + count
  }
  return counts.map((count, at) => ({ from: low * Math.exp(at * step), to: low * Math.exp((at + 1) * step), count }))
}
