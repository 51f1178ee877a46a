/**
 * Decides when the node's writes are uploaded to the bucket. Writes are batched, so that a burst becomes one object.
 */
import type { Prng } from '../../../base/prng.ts'
import { defaultBucketTiming, type BucketTiming } from './timing.ts'

/**
 * If the bucket has delivered no new changes for this long, this node assumes that the other members have direct links
 * to it. The bucket is then only a backup, so uploads use the longer `backupMs` delay. Untuned.
 */
const directAfterMs = 180_000
/** Maximum backoff for a member that repeatedly finds the next log object number taken by another member. Untuned. */
const maxBackoffMs = 1_000

export class WriteSchedule {
  /** When the next log object should be uploaded. */
  atMs = Infinity
  /**
   * Whether a caller is waiting for a write to reach the bucket. The flag may be set before the node has sent the
   * write's delta.
   */
  isAwaited = false
  readonly #timing: BucketTiming
  readonly #random: Prng
  readonly #now: () => number
  /** The number of consecutive uploads that failed because another member had taken the log object number. */
  #losses = 0
  /** When a write that a caller was waiting for was last uploaded. */
  #storedMs = -Infinity
  /** When the bucket last had changes that the node did not have. */
  #receivedMs = 0

  constructor(timing: BucketTiming, random: Prng, now: () => number) {
    this.#timing = timing
    this.#random = random
    this.#now = now
  }

  get #gatherMs(): number {
    const { gatherMs, backupMs } = this.#timing
    return this.#now() - this.#receivedMs < directAfterMs ? gatherMs : backupMs
  }

  within(ms: number): void {
    this.atMs = Math.min(this.atMs, this.#now() + ms)
  }

  /**
   * Schedules an upload of pending deltas. `isOwn` means that this node wrote the deltas. Deltas of other members wait
   * longer, because those members usually upload them first.
   */
  wait(isOwn: boolean): void {
    const gatherMs = isOwn && this.isAwaited ? 0 : this.#gatherMs
    this.within(isOwn ? gatherMs : gatherMs + this.#random.below(this.#timing.foreignMs))
  }

  /** Handles a request to confirm that a write is in the bucket. */
  ask(hasUnstored: boolean, isWaiting: boolean): void {
    if (!this.#timing.storesAsked) return
    this.isAwaited ||= hasUnstored
    if (this.isAwaited && isWaiting) this.within(0)
  }

  /**
   * Called when a caller is waiting for the node and the bucket to become equal. If there are pending deltas
   * (`isWaiting`), schedules their upload at once. It does so at most once per `gatherMs`, because the caller repeats
   * its request frequently.
   */
  compare(isWaiting: boolean): void {
    if (!isWaiting || this.#now() < this.#storedMs + this.#timing.gatherMs) return
    this.isAwaited = true
    this.within(0)
  }

  /**
   * Notes that the bucket delivered changes that the node did not have. Some members evidently depend on the bucket, so
   * uploads return to the short `gatherMs` delay.
   */
  reported(): void {
    this.#receivedMs = this.#now()
    if (this.atMs < Infinity && this.#timing.backupMs > this.#timing.gatherMs) this.within(this.#timing.gatherMs)
  }

  stored(isMore: boolean): void {
    if (this.isAwaited) this.#storedMs = this.#now()
    this.#losses = 0
    this.isAwaited = false
    this.atMs = isMore ? this.#now() : Infinity
  }

  /**
   * Schedules a retry, with randomized backoff, after an upload failed because a log object with that number already
   * existed.
   */
  lost(): void {
    this.#losses++
    const gatherMs = this.isAwaited ? defaultBucketTiming.gatherMs : this.#timing.gatherMs
    this.atMs = this.#now() + this.#random.below(Math.min(this.#losses * gatherMs, Math.max(gatherMs, maxBackoffMs)))
  }
}
