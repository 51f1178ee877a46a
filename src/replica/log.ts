/**
 * One origin's share of a space: its sequence number, its hash chain and its log. The log holds complete deltas, in
 * their original encoding, from a floor up to the head. Catch-up and history queries read it.
 *
 * Pruning removes segments of 256 deltas without reading them, because each segment records its size and the time of
 * its last delta.
 *
 * After a purge, the log keeps only a redacted remainder of a delta, which is never sent to peers in the delta's place.
 *
 * An origin received through a snapshot has no log before its head, only a *trail*: the chain hashes before the head,
 * as far back as the sender had them. The trail reveals a fork if a delta of the losing branch arrives later.
 */
import { assert } from '../base/assert.ts'
import { hash128, lanes } from '../base/hash.ts'
import { Reader, Writer } from '../base/msgpack.ts'
import type { RowSink } from '../base/rows.ts'
import { decodeDelta, encodeDelta, linkBytes, linkOf, startChain, type Chain } from '../crdt/delta.ts'
import { originToBytes, type Dot, type OriginId } from '../crdt/dot.ts'
import type { Fork } from '../wire/frame.ts'
import { OriginContext } from './anchors.ts'
import type { Context } from './context.ts'
import type { History } from './history.ts'
import { KeyWriter, Views, table } from './row-keys.ts'

/** Deltas per segment. Untuned: small enough for fine-grained pruning, and large enough that segments are few. */
const segmentDeltas = 256

export interface LogEntry {
  /** Position in the order in which this node applied the space's deltas. */
  readonly place: number
  readonly body: Uint8Array
}

/** Separates the local position from the remainder of a purged delta. No delta begins with this byte. */
const purgedTag = 0xc0

/** A replica's position in an origin. */
export interface Position {
  readonly origin: OriginId
  readonly seq: number
  /** 16 bytes. */
  readonly chain: Uint8Array
  readonly time: number
  readonly context: Context
  /** Set if a fork closed the origin at this position. */
  readonly fork?: Fork
  /** The chain hashes immediately before the head, up to sequence number `seq - 1`. */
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

type GrowingSegment = { -readonly [K in keyof Segment]: Segment[K] }

const keys = new KeyWriter()
const row = new Writer()
const views = new Views()
const noTrail: Trail = { to: 0, links: new Uint8Array(0) }
const noBatch = { first: 1, bodies: [] as readonly Uint8Array[], places: [] as readonly number[] }

export class OriginLog implements Dot {
  readonly origin: OriginId
  readonly number: number
  /** The highest contiguous sequence applied. */
  seq = 0
  readonly chain: Chain
  time = 0
  place = 0
  /** The first sequence number still in the log, or `seq + 1` if the log is empty. */
  floor = 1
  bytes = 0
  /** The origin's causal context as of its last delta. */
  readonly context: OriginContext
  /** Set if the origin forked. It is then closed at the current sequence number. */
  fork: Fork | undefined = undefined
  dirty = false
  /** The highest sequence that is durable here. Peers may rely on it. */
  durableSeq = 0
  readonly #history: History
  #digestSeq = 0
  #digest1 = 0
  #digest2 = 0
  /** Deltas that are not on disk yet, and their local positions. */
  readonly #pending: Uint8Array[] = []
  readonly #places: number[] = []
  /** The number of pending deltas that are in batches being written. */
  #inFlight = 0
  /**
   * This node's own deltas from the batch just stored. They are about to be sent to peers, and are cached to avoid
   * reading them back.
   */
  #outgoing = noBatch
  #segments: GrowingSegment[] = []
  #closed: Segment[] = []
  #toDelete: Segment[] = []
  /** The stored sequence number from before `adopt` replaced the head. Applies until the new head is on disk. */
  #storedBefore: number | undefined = undefined
  #isNewHeadFlushed = false
  /** Held in memory until it is on disk. After that, the rare lookups read its row. */
  #trail: Trail | undefined = undefined
  #isTrailFlushed = false
  /** The first delta no longer lists its writer's full causal context, or never did. */
  #isTrimmed = false
  /** Remainders of purged deltas that are not stored yet, and the sequence numbers of those being written. */
  readonly #purged = new Map<number, LogEntry>()
  #purging: number[] = []
  #lastLookup: { readonly seq: number; readonly place: number } | undefined = undefined

  constructor(history: History, origin: OriginId) {
    this.#history = history
    this.origin = origin
    this.number = history.origins.numberOf(origin)
    this.chain = startChain(history.name, history.generation, origin)
    this.context = new OriginContext(origin, history.anchors, history.origins)
  }

  append(body: Uint8Array, place: number, time: number, context: readonly Dot[]): void {
    this.seq++
    this.time = time
    this.place = place
    this.bytes += body.length
    this.dirty = true
    this.context.add(context, this.seq === 1)
    this.#pending.push(body)
    this.#places.push(place)
    let segment = this.#segments.at(-1)
    if (segment === undefined || segment.last - segment.first + 1 >= segmentDeltas) {
      if (segment !== undefined) this.#closed.push(segment)
      this.#segments.push((segment = { first: this.seq, last: this.seq, bytes: 0, time }))
    }
    segment.last = this.seq
    segment.bytes += body.length
    segment.time = time
  }

  /** Returns a delta from the log, or undefined if it is below the floor, beyond the head, or purged. */
  entry(seq: number): LogEntry | undefined {
    const row = this.#row(seq)
    return row?.isPurged === true ? undefined : row
  }

  /**
   * Returns the local position of a delta. The last result is cached, because a paged transfer requests it repeatedly.
   */
  placeOf(seq: number): number | undefined {
    if (this.#lastLookup?.seq !== seq) {
      const place = this.entry(seq)?.place
      this.#lastLookup = place === undefined ? undefined : { seq, place }
    }
    return this.#lastLookup?.place
  }

  /**
   * Returns a delta from the log, or its remainder after a purge. For history queries, watches and purges; never for
   * replication.
   */
  remains(seq: number): (LogEntry & { readonly isPurged: boolean }) | undefined {
    return this.#row(seq)
  }

  #row(seq: number): (LogEntry & { readonly isPurged: boolean }) | undefined {
    if (seq < this.floor || seq > this.seq) return undefined
    const purged = this.#purged.get(seq)
    if (purged !== undefined) return { ...purged, isPurged: true }
    const at = seq - (this.seq - this.#pending.length) - 1
    const pending = this.#pending[at]
    if (pending !== undefined) return { place: this.#places[at] as number, body: pending, isPurged: false }
    const { first, bodies, places } = this.#outgoing
    const outgoing = bodies[seq - first]
    if (outgoing !== undefined) return { place: places[seq - first] as number, body: outgoing, isPurged: false }
    const bytes = this.#history.rows.get(this.#logKey(seq))
    if (bytes === undefined) return undefined
    const reader = new Reader(bytes)
    const place = reader.uint()
    const isPurged = bytes[reader.at] === purgedTag
    return { place, body: bytes.subarray(reader.at + (isPurged ? 1 : 0)), isPurged }
  }

  /** Replaces a stored delta with its remainder, which must begin like the delta, with its time and chain hash. */
  purge(seq: number, remainder: Uint8Array): void {
    const row = this.#row(seq)
    assert(row !== undefined && seq <= this.storedSeq, 'only what is in the store is purged')
    this.#purged.set(seq, { place: row.place, body: remainder })
    this.#outgoing = noBatch
    this.#lastLookup = undefined
    this.dirty = true
  }

  /** Whether the log may still hold the full causal context of the first delta. */
  get hasFirstContext(): boolean {
    return this.floor === 1 && this.seq > 0 && !this.#isTrimmed
  }

  /**
   * Strips from the first delta's context the dots that the anchor also holds. Only a peer that is missing this delta
   * needs them there. Returns the number of bytes freed.
   */
  dropFirstContext(): number {
    this.#isTrimmed = true
    const row = this.#row(1)
    const [segment] = this.#segments
    if (row === undefined || row.isPurged || segment === undefined) return 0
    const delta = decodeDelta(this.origin, 1, row.body)
    const context = delta.context.filter(({ origin, seq }) => this.context.anchored(origin) !== seq)
    // A remainder that contains a clear would be mistaken for the result of a purge.
    if (delta.clears.length > 0 || context.length === delta.context.length) return 0
    const remainder = encodeDelta({ ...delta, context })
    this.purge(1, remainder)
    const freedBytes = row.body.length - remainder.length
    segment.bytes -= freedBytes
    this.bytes -= freedBytes
    if (this.#segments.length > 1) this.#closed.push(segment)
    return freedBytes
  }

  get storedSeq(): number {
    return this.#storedBefore ?? this.seq - this.#pending.length
  }

  /** Returns the truncated chain hash at a sequence number, or undefined if neither the log nor the trail covers it. */
  linkAt(seq: number): Uint8Array | undefined {
    if (seq === this.seq) return linkOf(this.chain).slice()
    if (seq === 0) return linkOf(startChain(this.#history.name, this.#history.generation, this.origin)).slice()
    const next = this.#row(seq + 1)
    return next === undefined ? this.#hashFromTrail(seq) : readChainHash(next.body)
  }

  #hashFromTrail(seq: number): Uint8Array | undefined {
    if (seq + 1 >= this.floor) return undefined
    const { to, links } = this.#trail ?? this.#readTrail()
    const at = links.length - linkBytes * (to - seq + 1)
    return seq > to || at < 0 ? undefined : links.slice(at, at + linkBytes)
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
   * Takes over another replica's position. Unless `isPrefix` is set, it may belong to a different history, so nothing
   * local counts as durable any more.
   */
  adopt(
    { seq, time, context, fork, links }: Omit<Position, 'origin' | 'chain'>,
    chain: Chain,
    place: number,
    isPrefix: boolean,
  ): void {
    this.#lastLookup = undefined
    this.#storedBefore = isPrefix ? this.storedSeq : 0
    if (isPrefix) this.context.raise(context)
    else {
      this.durableSeq = 0
      this.context.become(context)
    }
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
    this.#places.length = 0
    this.#outgoing = noBatch
    this.#inFlight = 0
    this.bytes = 0
    this.seq = seq
    this.floor = seq + 1
    this.chain.set(chain)
    this.time = time
    this.place = place
    this.dirty = true
  }

  get segments(): readonly Segment[] {
    return this.#segments
  }

  /** Adds the digest of origin, sequence and chain to two lanes. */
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
    assert(segment !== undefined, 'only a segment that is there is dropped')
    this.floor = segment.last + 1
    this.bytes -= segment.bytes
    this.dirty = true
    this.#lastLookup = undefined
    this.#toDelete.push(segment)
  }

  flush(sink: RowSink): void {
    const { number: space } = this.#history
    // Delete first: an origin that was rolled back may write the same keys again.
    for (const segment of this.#toDelete) {
      for (let seq = segment.first; seq <= segment.last; seq++) sink.del(this.#logKey(seq))
      sink.del(this.#segmentKey(segment.first))
    }
    this.#toDelete = []
    for (const [seq, { place, body }] of this.#purged) {
      this.#purging.push(seq)
      if (seq >= this.floor) this.#put(sink, seq, place, body, true)
    }
    const first = this.seq - this.#pending.length + 1
    for (; this.#inFlight < this.#pending.length; this.#inFlight++) {
      const seq = first + this.#inFlight
      if (seq < this.floor) continue
      this.#put(sink, seq, this.#places[this.#inFlight] as number, this.#pending[this.#inFlight] as Uint8Array, false)
    }
    for (const segment of this.#closed) {
      if (segment.last < this.floor) continue
      row.rewind()
      row.number(segment.last)
      row.number(segment.bytes)
      row.number(segment.time)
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

  #put(sink: RowSink, seq: number, place: number, body: Uint8Array, isPurged: boolean): void {
    row.rewind()
    row.number(place)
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

  /** Whether the log may be flushed again before its last flush is stored. Some changes need a batch of their own. */
  get isPlain(): boolean {
    return this.#storedBefore === undefined && this.#trail === undefined && this.#purged.size === 0
  }

  /** Records that the batch that `flush` filled at sequence number `seq` is on disk. */
  stored(seq: number): void {
    // Fewer deltas may remain, or none, if `adopt` replaced the head in the meantime.
    const count = Math.min(this.#inFlight, Math.max(0, seq - (this.seq - this.#pending.length)))
    const first = this.seq - this.#pending.length + 1
    const batch = { first, bodies: this.#pending.splice(0, count), places: this.#places.splice(0, count) }
    this.#outgoing = this.#history.keptFrom.has(this.origin) ? batch : noBatch
    this.#inFlight -= count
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
    row.number(this.place)
    row.number(this.floor)
    row.number(this.bytes)
    row.number(open?.first ?? 0)
    row.number(open?.bytes ?? 0)
    this.context.write(row)
    // Without a fork, keep the row's earlier format.
    if (this.fork !== undefined) {
      row.number(this.fork.seq)
      row.number(this.fork.at)
      row.bin(this.fork.link)
    }
    return row.bytes.subarray(0, row.at)
  }

  /** Loads the writer row when the replica opens. Its closed segments follow in order, through `loadSegment`. */
  load(bytes: Uint8Array): void {
    const reader = new Reader(bytes)
    this.seq = reader.uint()
    for (let i = 0; i < this.chain.length; i++) this.chain[i] = reader.uint()
    this.time = reader.uint()
    this.place = reader.uint()
    this.floor = reader.uint()
    this.bytes = reader.uint()
    const first = reader.uint()
    const bytesOpen = reader.uint()
    if (first > 0 && first >= this.floor) {
      this.#segments.push({ first, last: this.seq, bytes: bytesOpen, time: this.time })
    }
    this.context.read(reader)
    if (reader.at < bytes.length) this.fork = { seq: reader.uint(), at: reader.uint(), link: reader.bin().slice() }
  }

  loadSegment(first: number, bytes: Uint8Array): void {
    const reader = new Reader(bytes)
    const segment = { first, last: reader.uint(), bytes: reader.uint(), time: reader.uint() }
    // Closed segments come in order. Insert each before the open segment, which the writer row has added.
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

/** Reads the chain hash of an encoded delta, which follows its time. */
function readChainHash(body: Uint8Array): Uint8Array {
  const reader = new Reader(body)
  reader.array()
  reader.uint()
  const link = reader.bin()
  return link.length === linkBytes ? link.slice() : new Uint8Array(linkBytes)
}
