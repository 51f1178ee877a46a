/**
 * Decides when the node's writes are uploaded to the bucket. Writes are batched, so that a burst becomes one object.
 */
import type { Prng } from '../../../base/prng.ts'
import { usualTiming, type BucketTiming } from './timing.ts'

/**
 * If the bucket has brought no changes for this long, other members are assumed not to depend on it for this node's
 * changes either. Untuned.
 */
const directAfterMs = 180_000
/** Maximum backoff for a member that keeps losing the race for the next object. Untuned. */
const maxBackoffMs = 1_000

export class WriteSchedule {
  /** When the next object is due. */
  atMs = Infinity
  /** A caller is waiting for a write, which may arrive only with the next frames. */
  isAwaited = false
  readonly #timing: BucketTiming
  readonly #random: Prng
  readonly #now: () => number
  /** The number of consecutive races lost to other members. */
  #losses = 0
  /** When an awaited write was last uploaded. */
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
   * Schedules an upload. Other members' writes wait longer, because members with access to the bucket usually upload
   * their own.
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
   * Handles a caller that is comparing this node with the bucket. The caller repeats its request until both are equal.
   */
  compare(isWaiting: boolean): void {
    if (!isWaiting || this.#now() < this.#storedMs + this.#timing.gatherMs) return
    this.isAwaited = true
    this.within(0)
  }

  /**
   * Notes that the bucket had changes that the node did not, which means that some members have no direct link to the
   * node.
   */
  told(): void {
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
   * Backs off because the object's number was taken, by another member or by this one's own request whose response was
   * lost.
   */
  lost(): void {
    this.#losses++
    const gatherMs = this.isAwaited ? usualTiming.gatherMs : this.#timing.gatherMs
    this.atMs = this.#now() + this.#random.below(Math.min(this.#losses * gatherMs, Math.max(gatherMs, maxBackoffMs)))
  }
}
