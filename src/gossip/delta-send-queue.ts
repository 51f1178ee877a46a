/**
 * The send queue of deltas for one peer. It holds only dots, in order; the bytes are read from the log at send time.
 *
 * A delta is sent immediately if the link is idle. While the link is busy, deltas accumulate and are then sent as a
 * batch. If the queue exceeds its limit, it is emptied and accepts nothing more, and the peer catches up through
 * anti-entropy instead. A slow peer thus costs a bounded amount of memory, and does not affect other peers.
 */
import type { Dot, OriginId, SpaceId } from '../wire/frame-types.ts'

/**
 * Bytes of deltas queued for one peer. A longer queue is dropped, and the peer catches up from the log. The value is
 * from the design.
 */
export const maxPeerQueueBytes = 1_048_576

/** Memory of one queue item; the space id is a shared reference. A conservative estimate. */
const itemBytes = 64
/**
 * Maximum bytes of deltas that are dequeued and sent at once. Measurements in other systems show that 16 to 64 KiB keep
 * a link full and latency low.
 */
const flushBytes: number = 65_536

interface Item {
  readonly space: SpaceId
  readonly dot: Dot
  readonly sizeBytes: number
}

/**
 * A batch of deltas from one space, to be sent in one frame. The deltas are grouped into runs of consecutive sequence
 * numbers, and the runs are in causal order.
 */
interface DeltaBatch {
  readonly space: SpaceId
  readonly runs: readonly { readonly origin: OriginId; readonly seq: number; readonly count: number }[]
}

export class PeerQueue {
  readonly #limitBytes: number
  #items: Item[] = []
  /** The index of the first unsent item. */
  #firstWaiting = 0
  #heldBytes = 0
  /** Bytes that were handed to the link and may still be in its buffers. They count towards the limit. */
  #inFlightBytes = 0
  #behind = false
  #busy = false

  constructor(limitBytes: number = maxPeerQueueBytes) {
    this.#limitBytes = limitBytes
  }

  /**
   * The bytes accounted to the queued deltas. Together with the bytes in flight, they stay within the queue's limit.
   */
  get heldBytes(): number {
    return this.#heldBytes
  }

  get length(): number {
    return this.#items.length - this.#firstWaiting
  }

  /** Whether the queue overflowed and dropped its deltas. No further deltas are queued until `catchUp` is called. */
  get behind(): boolean {
    return this.#behind
  }

  /** Whether the link is idle and the queue needs attention: it either has deltas to send, or has overflowed. */
  get ready(): boolean {
    return !this.#busy && (this.length > 0 || this.#behind)
  }

  /** Whether a new delta may be sent directly, because the link is idle and the queue is empty. */
  get free(): boolean {
    return !this.#busy && this.length === 0 && !this.#behind
  }

  /** Whether the link has so much to send that optional messages should be left out. */
  get isCongested(): boolean {
    return this.#heldBytes + this.#inFlightBytes > flushBytes
  }

  push(space: SpaceId, dot: Dot, sizeBytes: number): void {
    if (this.#behind) return
    const cost = sizeBytes + itemBytes
    // Count at least a sixteenth of the limit as in flight. This reserves room on the link for anti-entropy, which
    // sends without checking this queue.
    const inFlightBytes = Math.max(this.#inFlightBytes, this.#limitBytes / 16)
    if (this.#heldBytes + inFlightBytes + cost > this.#limitBytes && this.length > 0) {
      this.#behind = true
      this.#clear()
      return
    }
    this.#items.push({ space, dot, sizeBytes })
    this.#heldBytes += cost
  }

  /** Records bytes sent on the link. Call this for every send, whether or not the bytes came from the queue. */
  sent(sizeBytes: number): void {
    this.#busy = true
    this.#inFlightBytes += sizeBytes
  }

  /** Records that the link's send buffers are empty. */
  drained(): void {
    this.#busy = false
    this.#inFlightBytes = 0
  }

  /** Dequeues the oldest deltas, up to `maxBytes` but at least one. The link then counts as busy. */
  take(maxBytes: number = flushBytes): readonly DeltaBatch[] {
    let bytes = 0
    const from = this.#firstWaiting
    while (this.#firstWaiting < this.#items.length) {
      const { sizeBytes } = this.#items[this.#firstWaiting] as Item
      if (this.#firstWaiting > from && bytes + sizeBytes > maxBytes) break
      bytes += sizeBytes
      this.#heldBytes -= sizeBytes + itemBytes
      this.#firstWaiting++
    }
    const batches = toBatches(this.#items, from, this.#firstWaiting)
    if (this.#firstWaiting > from) this.#busy = true
    if (this.#firstWaiting === this.#items.length) this.#clear()
    else if (this.#firstWaiting > this.#items.length / 2) {
      this.#items = this.#items.slice(this.#firstWaiting)
      this.#firstWaiting = 0
    }
    return batches
  }

  /** Reopens the queue after an overflow. The peer gets the dropped deltas through anti-entropy. */
  catchUp(): void {
    this.#behind = false
  }

  #clear(): void {
    this.#items = []
    this.#firstWaiting = 0
    this.#heldBytes = 0
  }
}

function toBatches(items: readonly Item[], from: number, to: number): DeltaBatch[] {
  const batches: DeltaBatch[] = []
  let runs: { origin: OriginId; seq: number; count: number }[] = []
  let space: SpaceId | undefined
  for (let at = from; at < to; at++) {
    const item = items[at] as Item
    if (item.space !== space) {
      runs = []
      space = item.space
      batches.push({ space, runs })
    }
    const last = runs.at(-1)
    if (last !== undefined && last.origin === item.dot.origin && last.seq + last.count === item.dot.seq) last.count++
    else runs.push({ ...item.dot, count: 1 })
  }
  return batches
}
