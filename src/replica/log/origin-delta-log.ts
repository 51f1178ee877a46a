/**
 * The delta log of one origin in one space, with the origin's last sequence number and hash chain. Catch-up and history
 * queries read the log. It holds the deltas from `floor` to `seq` in their original encoding, each with the values that
 * it replaced here.
 *
 * Deltas can be missing from the log for three reasons:
 *
 * - Pruning removes old deltas in segments of up to 256. Each segment records its size and the time of its last delta, so
 *   pruning reads deltas only in the segment in which the retention ends.
 * - A purge replaces a delta with a redacted copy, which is never sent to peers.
 * - A snapshot transfers an origin's state without its deltas. The sender includes the chain hashes of the most recent
 *   deltas, called the *trail*. The receiver can then still detect a fork in that range of sequence numbers.
 */
import { assert } from '../../base/assert.ts'
import { firstIndex } from '../../base/collections/binary-search.ts'
import { hash128, lanes } from '../../base/encoding/murmur-hash.ts'
import { Reader, Writer } from '../../base/encoding/msgpack.ts'
import type { RowSink } from '../../base/row-interfaces.ts'
import {
  decodeStoredDelta,
  encodeDelta,
  chainHashBytes,
  chainHashOf,
  startChain,
  type Chain,
  type Delta,
} from '../../crdt/delta.ts'
import { originToBytes, type Dot, type OriginId } from '../../crdt/version-vector.ts'
import type { Fork } from '../../wire/frame-types.ts'
import { OriginContext } from './context-anchors.ts'
import type { Context } from './causal-context.ts'
import { decodePrints, printsOf, writePrints, type KeyFilter } from './key-prints.ts'
import type { History } from './space-causal-state.ts'
import { KeyWriter, Views, table } from '../rows/row-keys.ts'

/**
 * The number of consecutive deltas that form one log segment, the unit of pruning. The value is small enough for
 * fine-grained pruning, and large enough that segments are few.
 */
const segmentDeltas = 256
/** A segment also ends at this size, so that pruning it does not take much of the log. */
const segmentBytes = 1_048_576
/** And at this many prints, because every batch rewrites those of the last segment. */
const segmentPrints = 2048
/** A search for keys examines this many segments in one step, which takes about a millisecond. */
const searchedSegments = 1024

export interface LogEntry {
  /** Position in the order in which this node applied the space's deltas. */
  readonly localSeq: number
  readonly body: Uint8Array
}

export interface LogRow extends LogEntry {
  /** `body` is a redacted copy of the delta. */
  readonly isPurged: boolean
  /** What the delta replaced on this node. See replaced-values.ts. */
  readonly replaced: Uint8Array | undefined
}

/**
 * A stored row consists of the `localSeq`, then `replacedTag` and the replaced values if there are any, then `purgedTag`
 * if the body is a redacted copy, and the body. No encoded delta begins with either byte.
 */
const purgedTag = 0xc0
const replacedTag = 0xc1

/** How far a replica has applied the deltas of one origin. */
export interface Position {
  readonly origin: OriginId
  readonly seq: number
  /** The chain hash over the origin's deltas up to `seq`: 16 bytes. */
  readonly chain: Uint8Array
  readonly time: number
  readonly context: Context
  /** Set if a fork closed the origin at this position. */
  readonly fork?: Fork
  /** The chain hashes at the sequence numbers just before `seq`, concatenated. The last one is for `seq - 1`. */
  readonly links?: Uint8Array
}

/** Chain hashes at consecutive sequence numbers, ending at `to`. */
interface Trail {
  readonly to: number
  readonly links: Uint8Array
}

/** Adjacent deltas of the log, which are pruned together. */
export interface Segment {
  readonly first: number
  readonly last: number
  readonly bytes: number
  readonly time: number
}

type GrowingSegment = { -readonly [K in keyof Segment]: Segment[K] } & {
  /** No delta of the segment is older. It is not stored, so it is unknown until the first delta has been read. */
  firstTime?: number
  /** See key-prints.ts. Empty if Skein 0.8 or earlier wrote the segment. */
  prints: string
}

const keys = new KeyWriter()
const row = new Writer()
const views = new Views()
const noTrail: Trail = { to: 0, links: new Uint8Array(0) }
const noBatch = { first: 1, rows: [] as readonly LogRow[] }

export class OriginLog implements Dot {
  readonly origin: OriginId
  readonly number: number
  /** The highest sequence number applied. All lower ones are applied too. */
  seq = 0
  readonly chain: Chain
  time = 0
  localSeq = 0
  /** The first sequence number still in the log, or `seq + 1` if the log is empty. */
  floor = 1
  /** The log has every delta with a later hybrid time than this, with the values that it replaced. 0 if none is lost. */
  lostTime = 0
  bytes = 0
  /** The origin's causal context as of its last delta. */
  readonly context: OriginContext
  /** Set if the origin forked. The origin is then closed: it accepts no delta beyond the current sequence number. */
  fork: Fork | undefined = undefined
  dirty = false
  readonly #history: History
  #digestSeq = 0
  #digest1 = 0
  #digest2 = 0
  /** Deltas that no batch has stored yet. */
  readonly #pending: LogRow[] = []
  /** The number of pending deltas that are in the batch being written. */
  #inFlight = 0
  /**
   * A cache of this node's own deltas from the batch that was just stored. They are about to be sent to peers, and the
   * cache avoids reading them back from disk.
   */
  #outgoing = noBatch
  #segments: GrowingSegment[] = []
  #closed: GrowingSegment[] = []
  #toDelete: Segment[] = []
  /**
   * Overrides `storedSeq` temporarily. `adopt` advances `seq` to another replica's position before that position is on
   * disk. Until it is, this field holds the sequence number that is really stored. Otherwise it is undefined.
   */
  #storedBefore: number | undefined = undefined
  #isNewHeadFlushed = false
  /**
   * Chain hashes that came with a snapshot, for deltas that this log does not contain. They are held here only until
   * they are written to disk. Later lookups are rare, and read them from disk.
   */
  #trail: Trail | undefined = undefined
  #isTrailFlushed = false
  /** Whether `dropFirstContext` has already stripped the causal context from the first delta. */
  #isTrimmed = false
  /**
   * `#purged` holds the rows that a purge has rewritten until they are stored. `#purging` lists the sequence numbers
   * of the rows that are being written.
   */
  readonly #purged = new Map<number, LogRow>()
  #purging: number[] = []
  #lastLookup: { readonly seq: number; readonly localSeq: number } | undefined = undefined

  constructor(history: History, origin: OriginId) {
    this.#history = history
    this.origin = origin
    this.number = history.origins.numberOf(origin)
    this.chain = startChain(history.name, history.generation, origin)
    this.context = new OriginContext(origin, history.anchors, history.origins)
  }

  append(delta: Delta, logged: LogRow): void {
    const { time } = delta
    const bytes = sizeOfRow(logged)
    this.seq++
    this.time = time
    this.localSeq = logged.localSeq
    this.bytes += bytes
    this.dirty = true
    this.context.add(delta.context, this.seq === 1)
    this.#pending.push(logged)
    let segment = this.#segments.at(-1)
    if (segment === undefined || isFull(segment)) {
      if (segment !== undefined) this.#closed.push(segment)
      this.#segments.push((segment = { first: this.seq, last: this.seq, bytes: 0, time, firstTime: time, prints: '' }))
    }
    segment.last = this.seq
    segment.bytes += bytes
    segment.time = time
    segment.prints += printsOf(delta)
  }

  /**
   * Returns the first sequence number from `seq` on whose delta may name one of the keys, without reading a row. It may
   * be beyond the end of the log.
   */
  nextNaming(keys: KeyFilter, seq: number): number {
    const segments = this.#segments
    const start = firstIndex(segments.length, (at) => (segments[at] as Segment).last >= seq)
    for (let at = start; at < segments.length; at++) {
      const { first, last, prints } = segments[at] as GrowingSegment
      const from = Math.max(first, seq)
      const found = prints === '' || at - start >= searchedSegments ? from : keys.firstIn(prints, last, from)
      if (found !== undefined) return found
    }
    return this.seq + 1
  }

  /** Returns a delta from the log, or undefined if it has been pruned or purged, or has not been applied yet. */
  entry(seq: number): LogEntry | undefined {
    const row = this.#row(seq)
    return row?.isPurged === true ? undefined : row
  }

  /**
   * Returns a delta's position in the local apply order. The last result is cached, because a paged transfer requests
   * it repeatedly.
   */
  localSeqOf(seq: number): number | undefined {
    if (this.#lastLookup?.seq !== seq) {
      const localSeq = this.entry(seq)?.localSeq
      this.#lastLookup = localSeq === undefined ? undefined : { seq, localSeq }
    }
    return this.#lastLookup?.localSeq
  }

  /**
   * Returns a delta from the log or, if it was purged, its redacted copy. Use this for history queries, watches and
   * purges. A redacted copy must never be replicated.
   */
  entryOrRemainder(seq: number): LogRow | undefined {
    return this.#row(seq)
  }

  #row(seq: number): LogRow | undefined {
    if (seq < this.floor || seq > this.seq) return undefined
    const unstored =
      this.#purged.get(seq) ??
      this.#pending[seq - (this.seq - this.#pending.length) - 1] ??
      this.#outgoing.rows[seq - this.#outgoing.first]
    if (unstored !== undefined) return unstored
    const bytes = this.#history.rows.get(this.#logKey(seq))
    if (bytes === undefined) return undefined
    const reader = new Reader(bytes)
    const localSeq = reader.uint()
    const hasReplaced = reader.peek() === replacedTag
    if (hasReplaced) reader.byte()
    const replaced = hasReplaced ? reader.bin() : undefined
    const isPurged = reader.peek() === purgedTag
    return { localSeq, body: bytes.subarray(reader.at + (isPurged ? 1 : 0)), isPurged, replaced }
  }

  /** Rewrites a stored row. A redacted copy must begin with the same time and chain hash as the delta. */
  purge(seq: number, remainder: Omit<LogRow, 'localSeq'>): void {
    const row = this.#row(seq)
    assert(row !== undefined && seq <= this.storedSeq, 'only stored deltas are purged')
    const { body, isPurged, replaced } = remainder
    // Copies, because a view would keep the purged values in memory.
    this.#purged.set(seq, { localSeq: row.localSeq, body: body.slice(), isPurged, replaced: replaced?.slice() })
    this.#purging = this.#purging.filter((other) => other !== seq)
    this.#outgoing = noBatch
    this.#lastLookup = undefined
    this.dirty = true
  }

  /** Whether the log may still hold the full causal context of the first delta. */
  get hasFirstContext(): boolean {
    return this.floor === 1 && this.seq > 0 && !this.#isTrimmed
  }

  /**
   * Frees log space by stripping the causal context from the origin's first delta, and returns the number of bytes
   * freed. Only the dots that are also stored in the origin's anchor row are removed (see context-anchors.ts). The
   * stripped delta can no longer be sent to peers.
   */
  dropFirstContext(): number {
    this.#isTrimmed = true
    const row = this.#row(1)
    const [segment] = this.#segments
    if (row === undefined || row.isPurged || segment === undefined) return 0
    const delta = decodeStoredDelta(this.origin, 1, row.body)
    const context = delta.context.filter(({ origin, seq }) => this.context.anchored(origin) !== seq)
    // Do not strip a delta that clears an entry. A stripped delta is stored in the same format as a purged delta, and
    // in that format a clear means that the entry was purged.
    if (delta.clears.length > 0 || context.length === delta.context.length) return 0
    const remainder = encodeDelta({ ...delta, context })
    this.purge(1, { body: remainder, isPurged: true, replaced: row.replaced })
    const freedBytes = row.body.length - remainder.length
    segment.bytes -= freedBytes
    this.bytes -= freedBytes
    if (this.#segments.length > 1) this.#closed.push(segment)
    return freedBytes
  }

  /** The highest sequence number that a batch has stored on disk. Peers may rely on it. */
  get storedSeq(): number {
    return this.#storedBefore ?? this.seq - this.#pending.length
  }

  /**
   * Returns the truncated chain hash at a sequence number. Returns undefined if the hash is neither in the log nor
   * among the earlier hashes that a snapshot supplied.
   */
  chainHashAt(seq: number): Uint8Array | undefined {
    if (seq === this.seq) return chainHashOf(this.chain).slice()
    if (seq === 0) return chainHashOf(startChain(this.#history.name, this.#history.generation, this.origin)).slice()
    const next = this.#row(seq + 1)
    return next === undefined ? this.#hashFromTrail(seq) : readChainHash(next.body)
  }

  #hashFromTrail(seq: number): Uint8Array | undefined {
    if (seq + 1 >= this.floor) return undefined
    const { to, links } = this.#trail ?? this.#readTrail()
    const at = links.length - chainHashBytes * (to - seq + 1)
    return seq > to || at < 0 ? undefined : links.slice(at, at + chainHashBytes)
  }

  #readTrail(): Trail {
    const bytes = this.#history.rows.get(this.#trailKey())
    if (bytes === undefined) return noTrail
    const reader = new Reader(bytes)
    return { to: reader.uint(), links: reader.bin() }
  }

  /** Closes the origin because of a fork. The chain hash is copied, because it may be a view into a packet. */
  close(fork: Fork): void {
    this.fork = { ...fork, link: fork.link.slice() }
    this.#digestSeq = -1
    this.dirty = true
  }

  /**
   * Jumps to another replica's position in this origin, as when a snapshot is merged, and empties the log.
   *
   * Pass `isPrefix` if the deltas applied here are a prefix of the other replica's history. Otherwise the two histories
   * may differ, so the origin's stored sequence number is reset to 0.
   */
  adopt(
    { seq, time, context, fork, links }: Omit<Position, 'origin' | 'chain'>,
    chain: Chain,
    localSeq: number,
    isPrefix: boolean,
  ): void {
    this.#lastLookup = undefined
    this.#storedBefore = isPrefix ? this.storedSeq : 0
    if (isPrefix) this.context.raise(context)
    else this.context.become(context)
    this.#digestSeq = -1
    this.fork = fork
    this.#trail = links === undefined ? noTrail : { to: seq - 1, links }
    this.#isTrailFlushed = false
    this.#isNewHeadFlushed = false
    this.#toDelete.push(...this.#segments)
    this.#segments = []
    this.#closed = []
    this.#purged.clear()
    this.#isTrimmed = false
    this.#pending.length = 0
    this.#outgoing = noBatch
    this.#inFlight = 0
    this.bytes = 0
    this.seq = seq
    this.floor = seq + 1
    this.lostTime = Math.max(this.lostTime, time)
    this.chain.set(chain)
    this.time = time
    this.localSeq = localSeq
    this.dirty = true
  }

  get segments(): readonly Segment[] {
    return this.#segments
  }

  /** Adds the 64-bit hash of this log's origin, sequence number and chain hash to the first two words of `into`. */
  addDigest(into: Uint32Array): void {
    if (this.#digestSeq !== this.seq) {
      row.rewind()
      row.raw(originToBytes(this.origin))
      row.number(this.seq)
      for (const lane of this.chain) row.number(lane)
      if (this.fork !== undefined) row.number(1)
      hash128(row.bytes, 0, row.at, 0x736b6569, 0x6e2d6865, 0x61640000, 0)
      this.#digestSeq = this.seq
      this.#digest1 = (lanes[0] as number) | 0
      this.#digest2 = (lanes[1] as number) | 0
    }
    into[0] = (into[0] as number) + this.#digest1
    into[1] = (into[1] as number) + this.#digest2
  }

  dropOldest(): void {
    const segment = this.#segments.shift()
    assert(segment !== undefined, 'a segment exists when one is dropped')
    this.floor = segment.last + 1
    this.lostTime = Math.max(this.lostTime, segment.time)
    this.bytes -= segment.bytes
    this.dirty = true
    this.#lastLookup = undefined
    this.#toDelete.push(segment)
  }

  /**
   * Drops the first deltas of the oldest segment, as long as they are no newer than `cutoff` and `mayDrop` accepts them.
   * The last delta of a segment is left to `dropOldest`.
   */
  trimOldest(cutoff: number, mayDrop: (seq: number) => boolean): void {
    const [segment] = this.#segments
    if (segment === undefined || (segment.firstTime ?? cutoff) > cutoff) return
    let [seq, bytes, time, droppedTime] = [segment.first, 0, 0, 0]
    for (; seq < segment.last && mayDrop(seq); seq++) {
      const oldest = this.#row(seq)
      if (oldest === undefined) break
      time = readTime(oldest.body)
      if (time > cutoff) break
      bytes += sizeOfRow(oldest)
      droppedTime = time
    }
    segment.firstTime = time
    if (seq === segment.first) return
    // A purged delta is counted with its original size, which its redacted copy may exceed.
    const dropped = { ...segment, last: seq - 1, bytes: Math.min(bytes, segment.bytes), time: droppedTime }
    segment.first = seq
    segment.bytes -= dropped.bytes
    // The row of a completed segment is keyed by its first delta, so it must be written again.
    if (this.#segments.length > 1) this.#closed.push(segment)
    this.#segments.unshift(dropped)
    this.dropOldest()
  }

  flush(sink: RowSink): void {
    const { number: space } = this.#history
    // Do the deletions before the writes. After fork recovery has rolled the origin back, this batch may write new rows
    // under the same keys.
    for (const segment of this.#toDelete) {
      for (let seq = segment.first; seq <= segment.last; seq++) sink.del(this.#logKey(seq))
      sink.del(this.#segmentKey(segment.first))
    }
    this.#toDelete = []
    for (const [seq, purged] of this.#purged) {
      this.#purging.push(seq)
      if (seq >= this.floor) this.#put(sink, seq, purged)
    }
    const first = this.seq - this.#pending.length + 1
    for (; this.#inFlight < this.#pending.length; this.#inFlight++) {
      const seq = first + this.#inFlight
      if (seq >= this.floor) this.#put(sink, seq, this.#pending[this.#inFlight] as LogRow)
    }
    for (const segment of this.#closed) {
      if (segment.last < this.floor) continue
      row.rewind()
      row.number(segment.last)
      row.number(segment.bytes)
      row.number(segment.time)
      writePrints(row, segment.prints)
      sink.put(this.#segmentKey(segment.first), row.bytes.subarray(0, row.at))
    }
    this.#closed = []
    const key = keys.start(table.writer).short(space).ordered(this.number).bytes
    if (this.seq === 0) sink.del(key)
    else sink.put(key, this.#encode())
    this.#flushTrail(sink)
    this.dirty = false
    this.#isNewHeadFlushed = this.#storedBefore !== undefined
  }

  #put(sink: RowSink, seq: number, { localSeq, body, isPurged, replaced }: LogRow): void {
    row.rewind()
    row.number(localSeq)
    if (replaced !== undefined) {
      row.byte(replacedTag)
      row.bin(replaced)
    }
    if (isPurged) row.byte(purgedTag)
    row.raw(body)
    sink.put(this.#logKey(seq), views.first(row.bytes, row.at))
  }

  #flushTrail(sink: RowSink): void {
    if (this.#trail === undefined || this.#isTrailFlushed) return
    const { to, links } = this.#trail
    this.#isTrailFlushed = true
    const key = this.#trailKey()
    if (links.length === 0) return sink.del(key)
    row.rewind()
    row.number(to)
    row.bin(links)
    sink.put(key, row.bytes.subarray(0, row.at))
  }

  /** Records that the batch in flight is on disk. */
  stored(): void {
    const count = this.#inFlight
    const first = this.seq - this.#pending.length + 1
    const batch = { first, rows: this.#pending.splice(0, count) }
    this.#outgoing = this.#history.unpersistedFrom.has(this.origin) ? batch : noBatch
    this.#inFlight = 0
    for (const seq of this.#purging) this.#purged.delete(seq)
    this.#purging = []
    if (this.#isNewHeadFlushed) this.#storedBefore = undefined
    this.#isNewHeadFlushed = false
    if (this.#isTrailFlushed) this.#trail = undefined
    this.#isTrailFlushed = false
  }

  #encode(): Uint8Array {
    const open = this.#segments.at(-1)
    row.rewind()
    row.number(this.seq)
    for (const lane of this.chain) row.number(lane)
    row.number(this.time)
    row.number(this.localSeq)
    row.number(this.floor)
    row.number(this.bytes)
    row.number(open?.first ?? 0)
    row.number(open?.bytes ?? 0)
    this.context.write(row)
    row.nil()
    row.number(this.lostTime)
    writePrints(row, open?.prints ?? '')
    if (this.fork !== undefined) {
      row.number(this.fork.seq)
      row.number(this.fork.at)
      row.bin(this.fork.link)
    }
    return row.bytes.subarray(0, row.at)
  }

  /**
   * Loads the origin's row in the `writer` table when the replica opens. The caller then passes the log's completed
   * segments to `loadSegment`, in order.
   */
  load(bytes: Uint8Array): void {
    const reader = new Reader(bytes)
    this.seq = reader.uint()
    for (let i = 0; i < this.chain.length; i++) this.chain[i] = reader.uint()
    this.time = reader.uint()
    this.localSeq = reader.uint()
    this.floor = reader.uint()
    this.bytes = reader.uint()
    const first = reader.uint()
    const bytesOpen = reader.uint()
    this.context.read(reader)
    // A row of format 4 lacks the nil and the two fields after it, and its log has no replaced values.
    const isCurrent = reader.nil()
    this.lostTime = isCurrent ? reader.uint() : this.time
    const prints = isCurrent ? decodePrints(reader.bin()) : ''
    if (first > 0 && first >= this.floor) {
      this.#segments.push({ first, last: this.seq, bytes: bytesOpen, time: this.time, prints })
    }
    if (reader.at < bytes.length) this.fork = { seq: reader.uint(), at: reader.uint(), link: reader.bin().slice() }
  }

  loadSegment(first: number, bytes: Uint8Array): void {
    const reader = new Reader(bytes)
    const segment = { first, last: reader.uint(), bytes: reader.uint(), time: reader.uint(), prints: '' }
    if (!reader.done) segment.prints = decodePrints(reader.bin())
    // Completed segments arrive in order. Insert each before the last, still growing segment, which `load` has already
    // added.
    const open = this.#segments.pop()
    if (segment.last >= this.floor && segment.first !== open?.first) this.#segments.push(segment)
    if (open !== undefined) this.#segments.push(open)
  }

  #logKey(seq: number): Uint8Array {
    return keys.start(table.log).short(this.#history.number).ordered(this.number).ordered(seq).bytes
  }

  #trailKey(): Uint8Array {
    return keys.start(table.trail).short(this.#history.number).ordered(this.number).bytes
  }

  #segmentKey(first: number): Uint8Array {
    return keys.start(table.segment).short(this.#history.number).ordered(this.number).ordered(first).bytes
  }
}

export function sizeOfRow({ body, replaced }: Pick<LogRow, 'body' | 'replaced'>): number {
  return body.length + (replaced?.length ?? 0)
}

function isFull({ first, last, bytes, prints }: GrowingSegment): boolean {
  return last - first + 1 >= segmentDeltas || bytes >= segmentBytes || prints.length >= segmentPrints || prints === ''
}

/** Reads the time from an encoded delta, of which it is the first field. */
export function readTime(body: Uint8Array): number {
  const reader = new Reader(body)
  reader.array()
  return reader.uint()
}

/** Reads the chain hash from an encoded delta. The hash is the second field, after the time. */
function readChainHash(body: Uint8Array): Uint8Array {
  const reader = new Reader(body)
  reader.array()
  reader.uint()
  const link = reader.bin()
  return link.length === chainHashBytes ? link.slice() : new Uint8Array(chainHashBytes)
}
