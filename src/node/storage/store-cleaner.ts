/**
 * Decides when the store is compacted, so that deleted, expired and overwritten data leaves its files. The store knows
 * when it was last compacted, so a restart does not postpone the next clean-up, and repeats one that it interrupted.
 */
import { isBusy, SkeinError } from '../../base/errors.ts'
import type { NodeCore } from '../driver/node-core-interface.ts'

/** Clean-ups are as far apart as history is retained, within these bounds. */
const minIntervalMs = 30_000
const maxIntervalMs = 86_400_000
/** How often the wall clock is compared with the schedule. Timers alone would not count the time that a host sleeps. */
const checkIntervalMs = 10_000
/** After a failure, the delay before the next check doubles up to this. */
const maxRetryMs = 600_000
/**
 * Deleted spaces bring the clean-up forward once they amount to this many bytes and this share of the store. A clean-up
 * may rewrite the whole store, so the share bounds its cost per freed byte.
 */
const minRemovedBytes = 262_144
const minRemovedShare = 0.1

interface CleanerHost extends Pick<NodeCore, 'store'> {
  retentionMs(): number
  failed(error: SkeinError): void
}

export class StoreCleaner {
  /** Why the last clean-up failed, unless it only has to wait for a scan. */
  failure: SkeinError | undefined
  /** Whether the last clean-up had to give way to a scan. */
  isWaiting = false
  readonly #node: CleanerHost
  readonly #stop = new AbortController()
  #timer: NodeJS.Timeout | undefined
  #checking: Promise<void> = Promise.resolve()
  #delayMs = checkIntervalMs
  /** The size of the rows of deleted spaces that were removed since the last clean-up began. */
  #removedBytes = 0

  constructor(node: CleanerHost) {
    this.#node = node
  }

  /** Cleans up if that is due, and schedules the next check. Resolves after one attempt. */
  check(): Promise<void> {
    if (this.#node.store.supports.persistent) this.#checking = this.#checking.then(() => this.#attempt())
    return this.#checking
  }

  rowsRemoved(sizeBytes: number): void {
    this.#removedBytes += sizeBytes
    void this.check()
  }

  /** Cleans up at once. See `Store.compact` for `isUrgent` and for the errors. */
  async run({ isUrgent = false } = {}): Promise<void> {
    const removedBytes = this.#removedBytes
    try {
      await this.#node.store.compact({ isUrgent, signal: this.#stop.signal })
    } catch (error) {
      this.isWaiting = isBusy(error)
      if (error instanceof SkeinError && !isBusy(error)) this.failure = error
      throw error
    }
    this.isWaiting = false
    this.failure = undefined
    this.#removedBytes = Math.max(0, this.#removedBytes - removedBytes)
  }

  /** Ends a running clean-up after its current step. */
  async stop(): Promise<void> {
    this.#stop.abort(new SkeinError('closed', 'the node is closed'))
    await this.#checking
    clearTimeout(this.#timer)
  }

  async #attempt(): Promise<void> {
    if (this.#stop.signal.aborted) return
    try {
      if (await this.#isDue()) await this.run()
      this.#delayMs = checkIntervalMs
    } catch (error) {
      // The disk has too little room, or a snapshot still reads the old rows.
      if (!(error instanceof SkeinError)) throw error
      if (error.code !== 'closed') this.#node.failed(error)
      this.#delayMs = Math.min(2 * this.#delayMs, maxRetryMs)
    }
    clearTimeout(this.#timer)
    this.#timer = setTimeout(() => void this.check(), this.#delayMs).unref()
  }

  async #isDue(): Promise<boolean> {
    if (this.failure !== undefined) return true
    const { store } = this.#node
    const intervalMs = Math.min(Math.max(this.#node.retentionMs(), minIntervalMs), maxIntervalMs)
    // The last clean-up lies in the future if the clock was set back.
    if (Math.abs(Date.now() - store.compactedMs) >= intervalMs) return true
    return this.#removedBytes >= minRemovedBytes && this.#removedBytes >= minRemovedShare * (await store.sizeBytes())
  }
}
