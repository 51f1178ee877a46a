/**
 * Reads the deltas that a space applied in a range of its local apply order, by a k-way merge of the per-origin logs.
 * Each log is already in that order, so only one delta per log is in memory, however long the range.
 */
import { binaryString, utf8 } from '../../base/bytes.ts'
import type { OriginLog, Segment } from '../../replica/log.ts'
import type { LogKeys } from './log-keys.ts'

/** Log bytes read per event loop tick, across all readers. Untuned; amounts to a few milliseconds. */
const sliceBytes = 262_144
/** Fixed cost of reading a row, in bytes, added to its size. Untuned. */
const rowWeight = 512

type Log = Pick<OriginLog, 'origin' | 'seq' | 'floor' | 'place' | 'remains' | 'segments'>

/** Restricts the read to deltas that mention this key or key prefix. False positives are possible. */
interface Search {
  readonly key: string
  readonly keys: LogKeys
}

/** A delta as stored in a log. */
export interface LoggedDelta {
  readonly log: Log
  readonly origin: Log['origin']
  readonly seq: number
  readonly place: number
  readonly body: Uint8Array
  /** The delta was purged, so its values are missing. */
  readonly isPurged: boolean
  /** Up to this sequence number, the log is read delta by delta, without skipping. */
  readonly readTo: number
}

export class LogMergeReader {
  readonly #until: number
  readonly #search: Search | undefined
  /** The next delta of each log, earliest first. */
  readonly #next: LoggedDelta[] = []
  #hasGap: boolean
  /** Bytes read since the last slice. */
  #readBytes = 0

  /** Reads the range (from, until]. */
  constructor(logs: Iterable<Log>, from: number, until: number, search?: Search) {
    this.#until = until
    // An empty key matches everything.
    this.#search = search?.key === '' ? undefined : search
    let count = 0
    for (const log of logs) {
      if (log.place <= from) continue
      const first = firstAfter(log, from)
      count += (log.place <= until ? log.seq + 1 : firstAfter(log, until)) - first
      this.#add(log, first, 0)
    }
    this.#hasGap = count < until - from
  }

  /** The delta that `take` returns next. */
  get first(): LoggedDelta | undefined {
    return this.#next[0]
  }

  take(): LoggedDelta | undefined {
    const delta = this.#next.shift()
    if (delta !== undefined) this.#add(delta.log, delta.seq + 1, delta.readTo)
    return delta
  }

  /** Reports whether a full slice has been read since this last returned true. If so, the caller should yield. */
  isSliceRead(): boolean {
    const isRead = this.#readBytes > sliceBytes
    if (isRead) this.#readBytes = 0
    return isRead
  }

  /** Reports whether pruning removed deltas that precede `first`. Each gap is reported only once. */
  wasCut(): boolean {
    const hadGap = this.#hasGap
    this.#hasGap = false
    return hadGap
  }

  #add(log: Log, fromSeq: number, readTo: number): void {
    // Logs may be pruned while they are read.
    if (fromSeq < log.floor) this.#hasGap = true
    let seq = Math.max(fromSeq, log.floor)
    let to = readTo
    if (this.#search !== undefined && seq > readTo) [seq, to] = this.#skipSegment(this.#search, log, seq)
    const entry = log.remains(seq)
    if (entry === undefined || entry.place > this.#until) return
    const { place, body, isPurged } = entry
    this.#readBytes += body.length + rowWeight
    let at = 0
    while (at < this.#next.length && (this.#next[at] as LoggedDelta).place < place) at++
    this.#next.splice(at, 0, { log, origin: log.origin, seq, place, body, isPurged, readTo: to })
  }

  /**
   * Skips to the last delta of a segment that does not mention the key. Returns the next sequence number to read, and
   * the one up to which to read delta by delta.
   */
  #skipSegment({ key, keys }: Search, log: Log, seq: number): readonly [number, number] {
    const segment = findSegment(log, seq)
    if (segment === undefined) return [seq, seq]
    const unread = keys.unread(segment)
    if (unread > 0) {
      // This slice is used up, so defer indexing to the next one.
      if (this.#readBytes > sliceBytes) return [seq, seq]
      this.#readBytes += unread * rowWeight + segment.bytes
    }
    return [keys.mention(log, segment, key) ? seq : segment.last, segment.last]
  }
}

function findSegment({ segments }: Log, seq: number): Segment | undefined {
  let [low, high] = [0, segments.length]
  while (low < high) {
    const middle = Math.floor((low + high) / 2)
    if ((segments[middle] as Segment).last < seq) low = middle + 1
    else high = middle
  }
  return segments[low]
}

/**
 * Returns the first sequence number in the log that was applied after the local position `place`, or the log's next
 * sequence number if there is none.
 */
function firstAfter(log: Log, place: number): number {
  let [low, high] = [log.floor, log.seq + 1]
  while (low < high) {
    const middle = Math.floor((low + high) / 2)
    const entry = log.remains(middle)
    if (entry !== undefined && entry.place > place) high = middle
    else low = middle + 1
  }
  return low
}

/**
 * Returns a predicate that tests whether an encoded delta may mention this key or key prefix. Keys are stored as plain
 * bytes, so most deltas are ruled out without decoding.
 */
export function keyPrefilter(text: string): (body: Uint8Array) => boolean {
  // A lone surrogate has no UTF-8 bytes to search for.
  const needle = text.isWellFormed() ? binaryString(utf8(text)) : ''
  return needle === '' ? () => true : (body) => contains(body, needle)
}

function contains(bytes: Uint8Array, needle: string): boolean {
  const last = bytes.length - needle.length
  const first = needle.charCodeAt(0)
  for (let at = bytes.indexOf(first); at >= 0 && at <= last; at = bytes.indexOf(first, at + 1)) {
    let i = 1
    while (i < needle.length && bytes[at + i] === needle.charCodeAt(i)) i++
    if (i === needle.length) return true
  }
  return false
}
