/**
 * The delta: one atomic change of one space, and its canonical bytes. The same bytes are stored in the log, added to
 * the origin's hash chain and sent to peers, so a delta is encoded only once.
 *
 * Layout, one MessagePack array:
 *   [time, link, origins, context, agent, reason, clears, writes]
 *   link     the first 8 bytes of the origin's chain hash before this delta
 *   origins  the foreign origins that are used below. A reference is 0 for the delta's own origin, else 1 + the index here
 *   context  [reference, seq, …]: what the writer has newly seen since its previous delta
 *   clears   [key, type or 0 for all, [reference, seq, …] to keep, …]: deletions of whole entries
 *   writes   [key or nil if unchanged, type * 4 + hasExpiry * 2 + hasValue, path, value?, expires?, superseded, …]
 *            superseded: nil for none; a number n for the own dot seq - n; else [reference, seq, …]
 *
 * A later release may append parts. They are not decoded, but stay in the bytes that are stored and forwarded.
 *
 * Origin and sequence are not included. The log's key and the frame's envelope give them, and the chain protects
 * them.
 */
import { interned } from '../base/encoding/bytes.ts'
import { hash128, lanes } from '../base/encoding/murmur-hash.ts'
import { Reader, Writer } from '../base/encoding/msgpack.ts'
import { limits } from '../base/limits.ts'
import { appended, none } from '../base/collections/short-lists.ts'
import { maxStoredExpiry, type Path, type TypeId } from './cell-model-and-merge.ts'
import { covers, readOrigin, writeOrigin, type Dot, type OriginId, type Seen } from './version-vector.ts'

export interface CellWrite {
  readonly key: string
  readonly type: TypeId
  readonly path: Path
  /** The value in canonical MessagePack, or undefined for a removal. */
  readonly value: Uint8Array | undefined
  /** When the value expires, as wall-clock time in milliseconds, or 0 for never. */
  readonly expires: number
  readonly supersedes: readonly Dot[]
}

export interface ClearEntry {
  readonly key: string
  /** The CRDT type whose cells are cleared, or 0 for all types in the entry. */
  readonly type: TypeId
  readonly keep: readonly Dot[]
}

/**
 * Links a delta to the earlier deltas of its origin. It holds the first 8 bytes of the hash over those deltas, as two
 * signed 32-bit integers. Two number fields avoid allocating an array per delta.
 */
interface Link {
  readonly prevHashHigh: number
  readonly prevHashLow: number
}

interface DeltaBody extends Link {
  readonly time: number
  readonly context: readonly Dot[]
  readonly agent: string
  readonly reason: string | undefined
  readonly clears: readonly ClearEntry[]
  readonly writes: readonly CellWrite[]
}

export interface Delta extends DeltaBody, Dot {}

export const chainHashBytes = 8
/** The number of parts of a body that this release writes and reads. */
export const deltaParts = 8

/** The running hash over all deltas of one origin in one space. */
export type Chain = Uint32Array

/**
 * Returns the initial value of an origin's hash chain. It depends on the space, the space's generation and the origin,
 * so that one chain cannot be mistaken for another.
 */
export function startChain(space: string, generation: number, origin: OriginId): Chain {
  writer.begin()
  writer.string(space)
  writer.number(generation)
  writeOrigin(writer, origin)
  hash128(writer.bytes, writer.start, writer.at, 0x736b6569, 0x6e, 0, 1)
  return lanes.slice()
}

/** Extends an origin's hash chain, in place, with the bytes of its next delta. */
export function advanceChain(chain: Chain, body: Uint8Array): void {
  hash128(body, 0, body.length, chain[0] as number, chain[1] as number, chain[2] as number, chain[3] as number)
  for (let i = 0; i < 4; i++) chain[i] = lanes[i] as number
}

const link = new Uint8Array(chainHashBytes)
const linkView = new DataView(link.buffer)

/**
 * Returns the chain hash that the next delta must carry: the first 8 bytes of `chain`. The bytes are valid only until
 * the next call.
 */
export function chainHashOf(chain: Chain): Uint8Array {
  linkView.setUint32(0, chain[0] as number)
  linkView.setUint32(4, chain[1] as number)
  return link
}

/** Returns the chain hash that the next delta must carry, as two 32-bit words. */
export function chainHashWords(chain: Chain): Link {
  return { prevHashHigh: (chain[0] as number) | 0, prevHashLow: (chain[1] as number) | 0 }
}

export function extendsChain({ prevHashHigh, prevHashLow }: Link, chain: Chain): boolean {
  return prevHashHigh === ((chain[0] as number) | 0) && prevHashLow === ((chain[1] as number) | 0)
}

const writer = new Writer()
const foreign: OriginId[] = []
const references = new Map<OriginId, number>()

function reference(origin: OriginId, own: OriginId): number {
  if (origin === own) return 0
  const existing = references.get(origin)
  if (existing !== undefined) return existing
  foreign.push(origin)
  references.set(origin, foreign.length)
  return foreign.length
}

function collect(dots: readonly Dot[], own: OriginId): void {
  for (const dot of dots) reference(dot.origin, own)
}

function writeDots(dots: readonly Dot[], own: OriginId): void {
  writer.array(2 * dots.length)
  for (const dot of dots) {
    writer.number(reference(dot.origin, own))
    writer.number(dot.seq)
  }
}

/** Encodes a delta in canonical form. The returned bytes are never overwritten, so the caller may keep them. */
export function encodeDelta(delta: Delta): Uint8Array {
  const { origin, seq, clears, writes } = delta
  if (foreign.length > 0) {
    foreign.length = 0
    references.clear()
  }
  collect(delta.context, origin)
  for (const clear of clears) collect(clear.keep, origin)
  for (const write of writes) collect(write.supersedes, origin)

  writer.begin()
  writer.array(deltaParts)
  writer.number(delta.time)
  writer.binHeader(chainHashBytes)
  writer.word(delta.prevHashHigh)
  writer.word(delta.prevHashLow)
  writer.array(foreign.length)
  for (const other of foreign) writeOrigin(writer, other)
  writeDots(delta.context, origin)
  writer.string(delta.agent)
  if (delta.reason === undefined) writer.nil()
  else writer.string(delta.reason)
  writer.array(3 * clears.length)
  for (const clear of clears) {
    writer.string(clear.key)
    writer.number(clear.type)
    writeDots(clear.keep, origin)
  }
  let items = 0
  for (const write of writes) items += 4 + (write.value === undefined ? 0 : 1) + (write.expires === 0 ? 0 : 1)
  writer.array(items)
  let key: string | undefined
  for (const write of writes) {
    if (write.key === key) writer.nil()
    else writer.string((key = write.key))
    writer.number(write.type * 4 + (write.expires === 0 ? 0 : 2) + (write.value === undefined ? 0 : 1))
    writer.rawBinary(write.path)
    if (write.value !== undefined) writer.raw(write.value)
    if (write.expires !== 0) writer.number(write.expires)
    const { supersedes } = write
    const first = supersedes[0]
    if (first === undefined) writer.nil()
    else if (supersedes.length === 1 && first.origin === origin) writer.number(seq - first.seq)
    else writeDots(supersedes, origin)
  }
  return writer.finish()
}

/** A UTF-16 code unit takes at most this many bytes in UTF-8. */
const maxUnitBytes = 3

/**
 * Returns an upper bound on the encoded size of a cell write, used to split large changes into several deltas. `name`
 * is the cell's `cellKey`, and `superseded` is the number of dots that the write supersedes.
 */
export function bytesToWrite(key: string, name: string, value: Uint8Array | undefined, superseded: number): number {
  return maxUnitBytes * key.length + name.length + (value?.length ?? 0) + 64 + 32 * superseded
}

const maxSeq = Number.MAX_SAFE_INTEGER

/**
 * Decoder state. `decodedOrigins` lists the origins that the current delta refers to, starting with its own origin. The
 * encoding must list the other origins in order of first use. To check that, `usedOrigins` counts how many of them have
 * been referenced so far.
 */
const decodedOrigins: OriginId[] = []
let usedOrigins = 0

function readDots(reader: Reader): readonly Dot[] {
  let left = reader.array()
  if (left === 0) return none
  const dots: Dot[] = []
  for (; left > 0; left -= 2) {
    if (left === 1) reader.fail('incomplete dot')
    const index = reader.uint(decodedOrigins.length - 1)
    if (index > usedOrigins && ++usedOrigins !== index) reader.fail('origins not listed in order of first use')
    dots.push({
      origin: decodedOrigins[index] as OriginId,
      seq: reader.uint(maxSeq) || reader.fail('sequences start at 1'),
    })
  }
  return dots
}

function readKey(reader: Reader): string {
  const key = reader.string()
  if (key === '') reader.fail('empty key')
  return key
}

/** Up to this many origins are checked for duplicates by pairwise comparison. A `Set` is faster only for more. */
const linearOrigins = 8

function readOthers(reader: Reader, count: number): void {
  const seen = count > linearOrigins ? new Set(decodedOrigins) : undefined
  for (let left = count; left > 0; left--) {
    const other = readOrigin(reader)
    if (seen?.has(other) ?? decodedOrigins.includes(other)) reader.fail('duplicate origin')
    seen?.add(other)
    decodedOrigins.push(other)
  }
}

/**
 * Decodes the delta whose dot is (`origin`, `seq`). Throws SkeinError `malformed`. Every release of Skein must accept
 * and reject the same bytes, because a delta that only some nodes reject would split the fleet.
 */
export function decodeDelta(origin: OriginId, seq: number, bytes: Uint8Array): Delta {
  return decode(origin, seq, bytes, Number.MAX_SAFE_INTEGER)
}

/** Decodes a delta from this node's own disk, which may be one that peers reject. See `maxStoredExpiry`. */
export function decodeStoredDelta(origin: OriginId, seq: number, bytes: Uint8Array): Delta {
  return decode(origin, seq, bytes, maxStoredExpiry)
}

function decode(origin: OriginId, seq: number, bytes: Uint8Array, maxExpiry: number): Delta {
  const reader = new Reader(bytes)
  // Reject an oversized delta, because this node could not forward it to peers, either alone or in a snapshot.
  if (bytes.length > limits.deltaBytes) reader.fail('delta exceeds the size limit')
  const parts = reader.array()
  if (parts < deltaParts) reader.fail('a delta must have at least eight parts')
  const time = reader.uint()
  if (reader.binHeader() !== chainHashBytes) reader.fail('chain hash has the wrong length')
  const prevHashHigh = reader.word() | 0
  const prevHashLow = reader.word() | 0
  // Truncate the array only when necessary, because assigning to `length` takes as long as decoding a field.
  if (decodedOrigins.length > 1) decodedOrigins.length = 1
  decodedOrigins[0] = origin
  usedOrigins = 0
  const others = reader.array()
  if (others > 0) readOthers(reader, others)
  const context = readDots(reader)
  const agent = reader.name()
  const reason = reader.nil() ? undefined : reader.string()
  let clears: ClearEntry[] = none
  const clearItems = reader.array()
  if (clearItems % 3 !== 0) reader.fail('incomplete clear')
  const cleared = clearItems > 3 ? new Set<string>() : undefined
  for (let left = clearItems; left > 0; left -= 3) {
    const clear = { key: readKey(reader), type: reader.uint(255), keep: readDots(reader) }
    clears = appended(clears, clear)
    if (cleared === undefined) continue
    // Reject a duplicate clear. Applying a clear visits all cells of the entry, so a small delta that repeats a clear
    // could keep every node busy.
    const name = `${clear.type} ${clear.key}`
    if (cleared.has(name)) reader.fail('entry cleared twice')
    cleared.add(name)
  }
  let writes: CellWrite[] = none
  let key: string | undefined
  let items = reader.array()
  const cells = items > 6 ? new Set<string>() : undefined
  while (items > 0) {
    if (reader.peek() === 0xc0) {
      reader.nil()
      if (key === undefined) reader.fail('write without a key')
    } else {
      const next = readKey(reader)
      if (next === key) reader.fail('repeated key is not elided')
      key = next
    }
    const head = reader.uint(1023)
    const type = head >> 2
    if (type === 0) reader.fail('write without a type')
    const at = reader.at
    reader.skip()
    if (reader.at - at > limits.pathBytes) reader.fail('path exceeds the size limit')
    const path = interned.of(bytes, at, reader.at)
    const value = (head & 1) === 1 ? reader.raw() : undefined
    const expires = (head & 2) === 2 ? reader.uint(maxExpiry) || reader.fail('expiry of 0') : 0
    let supersedes: readonly Dot[] = none
    if (!reader.nil()) {
      const next = reader.peek()
      if (next < 0x80 || (next >= 0xcb && next <= 0xce)) {
        const back = reader.uint(seq - 1)
        if (back === 0) reader.fail('write supersedes itself')
        supersedes = [{ origin, seq: seq - back }]
      } else {
        supersedes = readDots(reader)
        if (supersedes.length === 1 && supersedes[0]?.origin === origin) reader.fail('own dot is not in the short form')
      }
      if (supersedes.length === 0) reader.fail('empty list of dots')
    }
    if (value === undefined && supersedes.length === 0) reader.fail('write has no effect')
    if (cells !== undefined) {
      const name = `${key}\u0000${type}\u0000${path}`
      if (cells.has(name)) reader.fail('cell written twice')
      cells.add(name)
    }
    const write = { key: key as string, type, path, value, expires, supersedes }
    writes = appended(writes, write)
    items -= 4 + (value === undefined ? 0 : 1) + (expires === 0 ? 0 : 1)
  }
  if (items !== 0) reader.fail('incomplete write')
  if (usedOrigins !== others) reader.fail('unused origin')
  for (let part = deltaParts; part < parts; part++) reader.skip()
  reader.finish()
  return { origin, seq, time, prevHashHigh, prevHashLow, context, agent, reason, clears, writes }
}

/**
 * Returns the reason why a delta is void, or undefined if it is valid. A delta is void if it refers to writes that its
 * writer cannot have seen. A void delta advances the version vector and the origin's hash chain, but changes no cell.
 *
 * `seen` is the version vector of everything that the writer had seen, according to its earlier deltas. The result
 * depends only on the writer's own deltas, so all replicas reach the same verdict.
 */
export function voidReason(delta: Delta, seen: Seen): string | undefined {
  const { origin, context, clears, writes } = delta
  for (const dot of context) {
    if (dot.origin === origin) return 'the context names the origin of the delta'
    if (covers(seen, dot)) return 'the context names a dot that the writer had seen before'
  }
  if (namesOriginTwice(context)) return 'the context names an origin twice'
  for (const { keep } of clears) {
    for (const dot of keep) if (!hadSeen(delta, dot, seen)) return 'a clear keeps a dot that the writer had not seen'
  }
  for (const { supersedes } of writes) {
    for (const dot of supersedes)
      if (!hadSeen(delta, dot, seen)) return 'a write supersedes a dot that the writer had not seen'
  }
  return undefined
}

function namesOriginTwice(context: readonly Dot[]): boolean {
  if (context.length > linearOrigins) return new Set(context.map((dot) => dot.origin)).size < context.length
  for (let at = 1; at < context.length; at++) {
    for (let before = 0; before < at; before++) if (context[before]?.origin === context[at]?.origin) return true
  }
  return false
}

function hadSeen({ origin, seq, context }: Delta, dot: Dot, seen: Seen): boolean {
  if (dot.origin === origin) return dot.seq < seq
  return covers(seen, dot) || context.some((other) => other.origin === dot.origin && dot.seq <= other.seq)
}
