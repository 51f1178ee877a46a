/**
 * A buffer of the most recently applied deltas, in order, shared by all watchers of a node. A watcher pulls its next
 * change from here when it is ready. As a result, no events are built for idle readers, one memory limit covers all
 * watchers, and a reader that lags slightly need not read the log.
 */
import type { AppliedDelta } from '../../replica/replica.ts'

/** Bytes of recent changes that are kept for slow watchers. */
export const maxRecentBytes = 8_388_608

/** Estimated memory overhead per delta, in addition to its bytes. */
const deltaWeight = 500

export interface BufferedChange extends Pick<AppliedDelta, 'space' | 'delta' | 'body' | 'localSeq' | 'own'> {
  /** Entries that no longer existed after the delta. */
  readonly gone: readonly string[]
}

export class ChangeBuffer {
  #buffer: BufferedChange[] = []
  /** Number of leading items in `#buffer` that have been removed. */
  #head = 0
  #sizeBytes = 0
  /** Index of the oldest delta. Deltas are numbered consecutively. */
  first = 0

  /** Index that the next delta will get. */
  get end(): number {
    return this.first + this.#buffer.length - this.#head
  }

  get isFull(): boolean {
    return this.#sizeBytes > maxRecentBytes
  }

  at(number: number): BufferedChange {
    return this.#buffer[this.#head + number - this.first] as BufferedChange
  }

  add(change: BufferedChange): void {
    this.#buffer.push(change)
    this.#sizeBytes += change.body.length + deltaWeight
  }

  /** Removes the oldest delta. */
  shift(): void {
    this.#sizeBytes -= this.at(this.first).body.length + deltaWeight
    this.first++
    this.#head++
    if (2 * this.#head < this.#buffer.length) return
    this.#buffer = this.#buffer.slice(this.#head)
    this.#head = 0
  }

  clear(): void {
    this.first = this.end
    this.#buffer = []
    this.#head = 0
    this.#sizeBytes = 0
  }
}
