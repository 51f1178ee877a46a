/**
 * Periodically rereads the store's files to detect corruption before the data is needed. If some LevelDB tables were
 * not read when the store was opened, the first scrub runs soon after opening. LevelDB does not verify the checksums of
 * those tables, so a corrupt key would merely appear to be missing.
 */
import { retryWhileBusy } from '../../base/async/timers.ts'
import { SkeinError } from '../../base/errors.ts'
import type { ScrubOptions, ScrubReport, Store } from '../../store/store-interface.ts'

export interface LastScrub {
  /** Wall-clock milliseconds. */
  readonly atMs: number
  /** The number of corrupt locations. */
  readonly damages: number
}

/**
 * The delay before the first scrub if opening the store left some files unread. It avoids the busy period right after
 * opening.
 */
const initialDelayMs = 60_000
/** The interval between scrubs. Disk arrays are typically scrubbed every week or two. */
const intervalMs = 7 * 24 * 3_600_000

export class Scrubber {
  readonly #store: Store
  readonly #now: () => number
  readonly #onReport: (report: ScrubReport) => void
  readonly #stop = new AbortController()
  #timer: NodeJS.Timeout | undefined
  #running: Promise<void> = Promise.resolve()
  last: LastScrub | undefined

  constructor(store: Store, now: () => number, onReport: (report: ScrubReport) => void) {
    this.#store = store
    this.#now = now
    this.#onReport = onReport
  }

  start(): void {
    if (this.#store.supports.persistent)
      this.#startIn(this.#store.opening.hasUnread === true ? initialDelayMs : intervalMs)
  }

  async stop(): Promise<void> {
    clearTimeout(this.#timer)
    this.#stop.abort()
    await this.#running
  }

  async run(options: ScrubOptions): Promise<ScrubReport> {
    const report = await retryWhileBusy(() => this.#store.scrub(options))
    // Record the result only if the scrub was complete or found corruption. An incomplete scrub that found nothing does
    // not show that the store is intact.
    if (report.complete || report.corruptions.length > 0)
      this.last = { atMs: this.#now(), damages: report.corruptions.length }
    this.#onReport(report)
    return report
  }

  #startIn(ms: number): void {
    this.#timer = setTimeout(() => {
      this.#running = this.run({ signal: this.#stop.signal, isGentle: true }).then(
        () => this.#scheduleNext(),
        (error: unknown) => {
          // The store was closed, or its files could not be read.
          if (!(error instanceof SkeinError)) throw error
          this.#scheduleNext()
        },
      )
    }, ms)
    this.#timer.unref()
  }

  #scheduleNext(): void {
    if (!this.#stop.signal.aborted) this.#startIn(intervalMs)
  }
}
