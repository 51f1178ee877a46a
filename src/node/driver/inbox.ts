/**
 * Handles incoming messages in order, in slices of time. While messages wait here, the event loop keeps reading the
 * sockets, so the driver sees a probe that arrives behind them and can answer it at once. Otherwise a node that is some
 * seconds behind its peer would look dead.
 */
import { TimeSlice } from './stopwatch.ts'

/**
 * The processor time for which messages are handled before the event loop may continue. The callers' share is measured
 * in the same way, so they cannot crowd out replication on a busy host. The value is far below a probe's timeout.
 */
const sliceMs = 20
/**
 * Beyond this, the oldest messages are handled at once, which stops the reading and so slows the senders down. That
 * also blocks probes, so the bound has room for what a node receives at once when it joins a fleet with 10,000 spaces.
 */
const maxWaitingBytes = 16_777_216
/** The memory that a waiting message takes besides its bytes. An estimate. */
const overheadBytes = 100

interface WaitingMessage {
  readonly sizeBytes: number
  handle(): void
}

export class Inbox {
  /** The messages that wait, from `#next` on. */
  #waiting: WaitingMessage[] = []
  #next = 0
  #waitingBytes = 0
  /** Undefined if no message has been handled in this event loop iteration. */
  #slice: TimeSlice | undefined

  /** Whether a message that is added now would not be handled at once. */
  get isBusy(): boolean {
    return this.#waiting.length > 0 || this.#isSliceOver
  }

  /** Calls `handle` now, or after the messages that were added earlier. */
  add(sizeBytes: number, handle: () => void): void {
    if (!this.isBusy) {
      this.#beginSlice()
      return handle()
    }
    this.#waiting.push({ sizeBytes: sizeBytes + overheadBytes, handle })
    this.#waitingBytes += sizeBytes + overheadBytes
    this.#handleWhile(() => this.#waitingBytes > maxWaitingBytes)
  }

  get #isSliceOver(): boolean {
    return this.#slice?.exceeds(sliceMs) === true
  }

  #beginSlice(): void {
    if (this.#slice !== undefined) return
    this.#slice = new TimeSlice()
    setImmediate(() => {
      this.#slice = undefined
      if (this.#waiting.length === 0) return
      this.#beginSlice()
      this.#handleWhile(() => !this.#isSliceOver)
    })
  }

  #handleWhile(mayContinue: () => boolean): void {
    while (this.#next < this.#waiting.length && mayContinue()) {
      const message = this.#waiting[this.#next++] as WaitingMessage
      this.#waitingBytes -= message.sizeBytes
      message.handle()
    }
    if (2 * this.#next < this.#waiting.length) return
    this.#waiting = this.#waiting.slice(this.#next)
    this.#next = 0
  }
}
