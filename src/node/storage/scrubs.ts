/**
 * Periodically rereads the store's files to detect corruption before the data is needed. It runs soon after an open
 * that left tables unread, because LevelDB does not verify their checksums, and a corrupt key merely appears to be
 * missing.
 */
import { SkeinError } from '../../base/errors.ts'
import type { ScrubOptions, ScrubReport, Store } from '../../store/store.ts'

export interface Scrubbed {
  /** Wall-clock milliseconds. */
  readonly atMs: number
  /** The number of corrupt locations. */
  readonly damages: number
}

/** The delay after opening, when the node is busy with other work. Untuned. */
const initialDelayMs = 60_000
/** Untuned: disks typically scrub themselves every week or two. */
const intervalMs = 7 * 24 * 3_600_000

export class Scrubs {
  readonly #store: Store
  readonly #now: () => number
  readonly #onReport: (report: ScrubReport) => void
  readonly #stop = new AbortController()
  #timer: NodeJS.Timeout | undefined
  #running: Promise<void> = Promise.resolve()
  last: Scrubbed | undefined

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
    const report = await this.#store.scrub(options)
    // An incomplete run that found no corruption proves nothing about the files that it did not read.
    if (report.complete || report.damages.length > 0) this.last = { atMs: this.#now(), damages: report.damages.length }
    this.#onReport(report)
    return report
  }

  #startIn(ms: number): void {
    this.#timer = setTimeout(() => {
      this.#running = this.run({ signal: this.#stop.signal, isGentle: true }).then(
        () => this.#scheduleNext(),
        (error: unknown) => {
          // The store was closed, or is being reopened after the disk was full.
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
