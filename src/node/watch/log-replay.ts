/**
 * Reads the deltas that a space applied in a range of its local apply order, by a k-way merge of the per-origin logs.
 * Each log is already in that order, so only one delta per log is in memory, however long the range.
 */
import { firstIndex } from '../../base/collections/binary-search.ts'
import { binaryString, utf8 } from '../../base/encoding/bytes.ts'
import type { KeyFilter } from '../../replica/log/key-prints.ts'
import { readTime, sizeOfRow, type LogRow, type OriginLog, type Segment } from '../../replica/log/origin-delta-log.ts'
import type { History } from '../../replica/log/space-causal-state.ts'
import { decodeStoredDelta } from '../../crdt/delta.ts'

/**
 * Total characters in the cache of entry keys per log segment, which lets a search for an entry's changes skip
 * segments. Enough for about half a million deltas.
 */
const maxLogKeyCharacters = 8_388_608

/** The number of log bytes to read before yielding to other work: a few milliseconds' worth. */
const sliceBytes = 262_144
/** Fixed cost of reading a row, in bytes, added to its size. */
const rowWeight = 512

type Log = Pick<OriginLog, 'origin' | 'seq' | 'floor' | 'localSeq' | 'entryOrRemainder' | 'segments' | 'nextNaming'>

/** Restricts the read to deltas that mention a key prefix, or one of some keys. False positives are possible. */
type Search = PrefixSearch | { readonly filter: KeyFilter }

interface PrefixSearch {
  readonly key: string
  readonly keys: LogKeys
}

/** A delta as stored in a log. */
export interface LoggedDelta extends LogRow {
  readonly log: Log
  readonly origin: Log['origin']
  readonly seq: number
  /**
   * The reader must read this log sequentially up to this sequence number. Beyond it, a search for a key may again skip
   * the log segments that do not mention the key.
   */
  readonly readTo: number
}

export class LogMergeReader {
  readonly #until: number
  readonly #search: Search | undefined
  /** The next delta of each log, earliest first. */
  readonly #next: LoggedDelta[] = []
  #hasGap: boolean
  /** Bytes read since `isSliceExhausted` last returned true. */
  #readBytes = 0

  /** Reads the deltas whose positions in the local apply order are in the range (from, until]. */
  constructor(logs: Iterable<Log>, from: number, until: number, search?: Search) {
    this.#until = until
    // An empty key matches everything.
    this.#search = search !== undefined && 'key' in search && search.key === '' ? undefined : search
    let count = 0
    for (const log of logs) {
      if (log.localSeq <= from) continue
      const first = firstAfter(log, from)
      count += (log.localSeq <= until ? log.seq + 1 : firstAfter(log, until)) - first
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

  /**
   * Reports whether more than `sliceBytes` have been read since this method last returned true. If so, the caller
   * should yield to other work.
   */
  isSliceExhausted(): boolean {
    const isRead = this.#readBytes > sliceBytes
    if (isRead) this.#readBytes = 0
    return isRead
  }

  /**
   * Reports whether deltas before the next one (`first`) were pruned from the log and so could not be read. Each gap is
   * reported only once.
   */
  takeGap(): boolean {
    const hadGap = this.#hasGap
    this.#hasGap = false
    return hadGap
  }

  #add(log: Log, fromSeq: number, readTo: number): void {
    // Note a gap if the wanted delta has been pruned, which can happen while the log is being read.
    if (fromSeq < log.floor) this.#hasGap = true
    let seq = Math.max(fromSeq, log.floor)
    let to = readTo
    const search = this.#search
    if (search !== undefined && 'filter' in search) seq = log.nextNaming(search.filter, seq)
    else if (search !== undefined && seq > readTo) [seq, to] = this.#skipSegment(search, log, seq)
    const entry = log.entryOrRemainder(seq)
    if (entry === undefined || entry.localSeq > this.#until) return
    const { localSeq, body, isPurged, replaced } = entry
    this.#readBytes += sizeOfRow(entry) + rowWeight
    let at = 0
    while (at < this.#next.length && (this.#next[at] as LoggedDelta).localSeq < localSeq) at++
    this.#next.splice(at, 0, { log, origin: log.origin, seq, localSeq, body, isPurged, replaced, readTo: to })
  }

  /**
   * Decides whether a search for `key` can skip the log segment that contains `seq`. It can if the segment does not
   * mention the key. Returns two sequence numbers:
   * - The next delta to read. For a skipped segment, this is the segment's last delta.
   * - The last delta to which the decision applies. The reader calls this method again after that delta.
   */
  #skipSegment({ key, keys }: PrefixSearch, log: Log, seq: number): readonly [number, number] {
    const segment = findSegment(log, seq)
    if (segment === undefined) return [seq, seq]
    const unread = keys.unread(segment)
    if (unread > 0) {
      // Indexing the segment's keys would exceed the bytes allowed before the next yield. Read one delta without
      // skipping, and index the segment later.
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
 * Returns the first sequence number in the log that was applied after the local position `localSeq`, or the log's next
 * sequence number if there is none.
 */
function firstAfter(log: Log, localSeq: number): number {
  return localSeq === 0 ? log.floor : firstWhere(log, (row) => row.localSeq > localSeq)
}

function firstWhere(log: Log, isLate: (row: LogRow) => boolean): number {
  const isLateAt = (at: number): boolean => {
    const row = log.entryOrRemainder(log.floor + at)
    return row !== undefined && isLate(row)
  }
  return log.floor + firstIndex(log.seq + 1 - log.floor, isLateAt)
}

/**
 * Returns the position in the local apply order after which all logged deltas with this hybrid time or a later one were
 * applied. Older deltas may follow it, if they arrived late.
 */
export function positionBefore({ logs, lastLocalSeq }: History, time: number): number {
  let position = lastLocalSeq
  for (const log of logs.values()) {
    if (log.time < time) continue
    const first = log.entryOrRemainder(firstWhere(log, ({ body }) => readTime(body) >= time))
    if (first !== undefined) position = Math.min(position, first.localSeq - 1)
  }
  return position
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

type KeyedLog = Pick<OriginLog, 'origin' | 'entryOrRemainder'>

/**
 * The keys of log segments larger than this are not cached, because they could take as much memory as the segment
 * itself. The limit allows 4 KB per delta.
 */
const maxSegmentBytes = 1_048_576
/**
 * Precedes each key in a segment's string of keys. A key that contains the separator can cause a false positive, which
 * only costs extra reads.
 */
const separator = '\n'

interface SegmentKeys {
  /** The last delta that was indexed. The segment may have grown since. */
  readonly last: number
  readonly text: string
}

/**
 * Caches the keys that each log segment mentions, concatenated into one string per segment, so that a search for a key
 * can skip the segments that do not mention it. This matters when a node returns after an absence: all its watchers ask
 * for the changes that they missed, and each would otherwise read the whole log.
 */
export class LogKeys {
  /** Indexed segments in LRU order, most recently used last. */
  readonly #cache = new Map<Segment, SegmentKeys>()
  #characters = 0

  /** Returns how many deltas `mention` would have to read to index this segment. */
  unread(segment: Segment): number {
    if (segment.bytes > maxSegmentBytes) return 0
    return segment.last - (this.#cache.get(segment)?.last ?? segment.first - 1)
  }

  /** Reports whether a delta in the segment may mention `key` or a key with that prefix. */
  mention(log: KeyedLog, segment: Segment, key: string): boolean {
    if (segment.bytes > maxSegmentBytes) return true
    const cached = this.#cache.get(segment)
    const current = cached?.last === segment.last ? cached : indexSegment(log, segment, cached)
    this.#cache.delete(segment)
    this.#cache.set(segment, current)
    this.#characters += current.text.length - (cached?.text.length ?? 0)
    for (const [oldest, { text }] of this.#cache) {
      if (this.#characters <= maxLogKeyCharacters) break
      this.#cache.delete(oldest)
      this.#characters -= text.length
    }
    return current.text.includes(separator + key)
  }
}

function indexSegment(log: KeyedLog, { first, last }: Segment, cached: SegmentKeys | undefined): SegmentKeys {
  const keys = new Set<string>()
  for (let seq = cached === undefined ? first : cached.last + 1; seq <= last; seq++) {
    const entry = log.entryOrRemainder(seq)
    if (entry === undefined) continue
    const { clears, writes } = decodeStoredDelta(log.origin, seq, entry.body)
    for (const { key } of clears) keys.add(key)
    for (const { key } of writes) keys.add(key)
  }
  let text = cached?.text ?? ''
  for (const key of keys) text += separator + key
  return { last, text }
}
