import { SkeinError } from '../base/errors.ts'

/** A rate limiter with one token bucket per id. Each bucket holds one second's worth of requests. */
export class TokenBuckets {
  readonly #unit: string
  readonly #perSecond: number
  readonly #maxIds: number
  readonly #now: () => number
  readonly #buckets = new Map<string, { left: number; atMs: number }>()

  constructor(unit: string, perSecond: number, maxIds: number, now: () => number) {
    this.#unit = unit
    this.#perSecond = perSecond
    this.#maxIds = maxIds
    this.#now = now
  }

  /** Throws if the bucket is empty. A negative count is a refund. */
  spend(id: string, count: number): void {
    const nowMs = this.#now()
    const capacity = this.#perSecond
    let bucket = this.#buckets.get(id)
    if (bucket === undefined) {
      const [oldest] = this.#buckets.size >= this.#maxIds ? this.#buckets.keys() : []
      if (oldest !== undefined) this.#buckets.delete(oldest)
      this.#buckets.set(id, (bucket = { left: capacity, atMs: nowMs }))
    }
    bucket.left = Math.min(capacity, bucket.left + (Math.max(0, nowMs - bucket.atMs) * capacity) / 1000)
    bucket.atMs = nowMs
    if (count >= 0 && bucket.left < 1) {
      throw new SkeinError('rate_limited', `more than ${capacity} ${this.#unit} per second`, {
        retryAfterMs: Math.ceil((1000 * (1 - bucket.left)) / capacity),
      })
    }
    // A stream frame with many requests may take the bucket below zero. Further requests are then limited until the
    // bucket has refilled.
    bucket.left -= count
  }
}
