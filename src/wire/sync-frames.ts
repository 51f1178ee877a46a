/** Codecs for the anti-entropy frames: digests, version vectors, hash chains and snapshot transfer. */
import { assert } from '../base/assert.ts'
import { hexOfWord, idText } from '../base/encoding/bytes.ts'
import { limits } from '../base/limits.ts'
import type { Reader, Writer } from '../base/encoding/msgpack.ts'
import { chainHashBytes } from '../crdt/delta.ts'
import type { Dot, OriginId } from '../crdt/version-vector.ts'
import {
  bounded,
  byOrigin,
  chainBytes,
  idBytes,
  readBytes,
  readDots,
  readFlags,
  readSeqs,
  readSortedTable,
  spaceId,
  uint,
  bin,
  bool,
  frameOf,
  readVarint,
  writeBytes,
  writeDots,
  writeFlags,
  writeHex,
  writeInside,
  writeSeqs,
  writeTable,
  writeVarint,
} from './frame-fields.ts'
import type { FrameCodecs } from './frame-fields.ts'
import type { ChainHead, Fork, Head, ChainHashRun, SpaceId, VectorEntry } from './frame-types.ts'
import { wireLimits } from '../base/wire-limits.ts'

/**
 * The size of the fixed part of a `digest` frame: the fields `space`, `context` and `root`, and the flags. `count`
 * follows, in as many bytes as it needs.
 */
const digestHeaderBytes = 3 * idBytes + 1

/** Writes a number big-endian, without leading zero bytes. */
function writeShortest(writer: Writer, value: number): void {
  if (value >= 0x100) writeShortest(writer, Math.floor(value / 0x100))
  writer.byte(value % 0x100)
}

function shortestLength(value: number): number {
  let length = 1
  for (let rest = value; rest >= 0x100; rest = Math.floor(rest / 0x100)) length++
  return length
}

/**
 * Writes the short form of a version vector, as one byte string of varints. The entries are sorted by origin hash. Each
 * is written as the difference from the previous hash, followed by the sequence number.
 */
function writeShortEntries(writer: Writer, entries: readonly VectorEntry[]): void {
  assert(entries.length <= limits.frameOrigins, 'a frame names no more origins than the limit')
  const sorted = entries
    .map(({ origin, seq }) => ({ short: Number.parseInt(origin, 16), seq }))
    .sort((a, b) => a.short - b.short || a.seq - b.seq)
  writeInside(writer, (inside) => {
    let previous = 0
    for (const { short, seq } of sorted) {
      writeVarint(inside, short - previous)
      writeVarint(inside, seq)
      previous = short
    }
  })
}

function readShortEntries(reader: Reader): VectorEntry[] {
  const bytes = reader.bin()
  const end = reader.at
  reader.at -= bytes.length
  const entries: VectorEntry[] = []
  let short = 0
  let last = 0
  while (reader.at < end) {
    const gap = readVarint(reader)
    short += gap
    if (short > 0xffff_ffff) reader.fail('an origin beyond 32 bits')
    const seq = readVarint(reader)
    if (seq < 1) reader.fail('a sequence below 1')
    if (gap === 0 && seq < last) reader.fail('origins out of order')
    last = seq
    bounded(entries.length + 1, limits.frameOrigins, 'origins of a frame')
    entries.push({ origin: hexOfWord(short), seq })
  }
  if (reader.at !== end) reader.fail('an incomplete entry')
  return entries
}

/** Writes the chain hash of each origin's last delta, concatenated in one byte string. */
function writeChains(writer: Writer, heads: readonly ChainHead[]): void {
  writer.binHeader(chainBytes * heads.length)
  for (const { chain } of heads) {
    assert(chain.length === chainBytes, 'a chain hash has 16 bytes')
    writer.raw(chain)
  }
}

function readChains<D extends Dot>(reader: Reader, dots: readonly D[]): (D & { readonly chain: Uint8Array })[] {
  const chains = readBytes(reader, chainBytes * dots.length)
  return dots.map((dot, at) => ({ ...dot, chain: chains.subarray(chainBytes * at, chainBytes * (at + 1)) }))
}

/**
 * Writes the forks of those origins in `heads` that have one, as a flat array: [index in `heads`, seq, at, chain hash,
 * …].
 */
function writeForks(writer: Writer, heads: readonly ChainHead[]): void {
  const forked = [...heads.entries()].filter(([, { fork }]) => fork !== undefined)
  writer.array(4 * forked.length)
  for (const [index, { fork }] of forked) {
    const { seq, at, link } = fork as Fork
    writer.number(index)
    writer.number(seq)
    writer.number(at)
    writeBytes(writer, link, chainHashBytes)
  }
}

/**
 * Reads optional data about the elements of `heads`. The data is a flat array of groups of `items` values. Each group
 * starts with an index into `heads`, in ascending order, and the callback `read` consumes the rest of the group.
 */
function readPerHead<H>(
  reader: Reader,
  heads: readonly H[],
  items: number,
  read: (head: H, index: number) => void,
): void {
  const length = reader.array()
  if (length % items !== 0) reader.fail('incomplete data for a head')
  let next = 0
  for (let left = length; left > 0; left -= items) {
    const index = reader.uint()
    const head = heads[index]
    if (head === undefined || index < next) return reader.fail('data without a head')
    next = index + 1
    read(head, index)
  }
}

function readForks<T extends ChainHead>(reader: Reader, heads: T[]): T[] {
  readPerHead(reader, heads, 4, (head, index) => {
    const seq = reader.uint()
    const at = reader.uint()
    if (seq < 1 || at < seq || at > head.seq) reader.fail('a fork out of range')
    heads[index] = { ...head, fork: { seq, at, link: readBytes(reader, chainHashBytes) } }
  })
  return heads
}

/**
 * Writes runs of consecutive chain hashes as a flat array: [index of the origin in `heads`, first sequence number,
 * chain hashes, …].
 */
function writeChainHashRuns(writer: Writer, heads: readonly ChainHead[], runs: readonly ChainHashRun[]): void {
  const indexes = new Map(heads.map(({ origin }, index) => [origin, index]))
  writer.array(3 * runs.length)
  for (const { origin, from, links } of byOrigin(runs)) {
    const index = indexes.get(origin)
    assert(
      index !== undefined && links.length % chainHashBytes === 0,
      'chain hashes belong to a head and have 8 bytes each',
    )
    writer.number(index)
    writer.number(from)
    writer.bin(links)
  }
}

function readChainHashRuns(reader: Reader, heads: readonly ChainHead[]): ChainHashRun[] {
  const runs: ChainHashRun[] = []
  readPerHead(reader, heads, 3, ({ origin, seq }) => {
    const from = reader.uint()
    const links = reader.bin()
    if (links.length % chainHashBytes !== 0) reader.fail('incomplete chain hash')
    if (from < 1 || from + links.length / chainHashBytes > seq + 1) reader.fail('chain hashes beyond their head')
    runs.push({ origin, from, links })
  })
  return runs
}

/**
 * Writes the chain hashes that precede each origin's last delta, as a flat array: [index in `heads`, chain hashes, …].
 */
function writeTrails(writer: Writer, heads: readonly Head[]): void {
  const trails = [...heads.entries()].filter(([, { links }]) => links !== undefined)
  writer.array(2 * trails.length)
  for (const [index, { seq, links }] of trails) {
    const { length } = links as Uint8Array
    assert(
      length > 0 && length % chainHashBytes === 0 && length / chainHashBytes < seq,
      'chain hashes precede a head and have 8 bytes each',
    )
    writer.number(index)
    writer.bin(links as Uint8Array)
  }
}

function readTrails(reader: Reader, heads: Head[]): Head[] {
  readPerHead(reader, heads, 2, (head, index) => {
    const links = reader.bin()
    if (links.length === 0 || links.length % chainHashBytes !== 0) reader.fail('incomplete chain hash')
    if (links.length / chainHashBytes >= head.seq) reader.fail('chain hashes before the first delta')
    heads[index] = { ...head, links }
  })
  return heads
}

/**
 * Writes the heads of a snapshot. A head describes the last delta of one origin. There are five fields:
 * - a sorted table of all origins that have a head or occur in a causal context
 * - their sequence numbers, or 0 for an origin without a head
 * - the chain hashes of the heads
 * - the times of the heads
 * - the causal contexts, each as [index of the head, gap, sequence number, gap, sequence number, …]
 *
 * Each context lists only the dots that differ from the previous head's context. A gap identifies a dot's origin: it is
 * the number of table entries to skip after the previous dot's origin.
 */
function writeHeads(writer: Writer, space: SpaceId, heads: readonly Head[]): void {
  const sorted = byOrigin(heads)
  const seqs = new Map<OriginId, number>()
  let dots = 0
  for (const { origin, seq, context } of sorted) {
    assert(seq >= 1, 'sequences start at 1')
    seqs.set(origin, seq)
    dots += context.length
  }
  assert(dots <= wireLimits.frameDots, 'a frame holds no more dots than the limit')
  for (const { context } of sorted) for (const { origin } of context) if (!seqs.has(origin)) seqs.set(origin, 0)
  const origins = [...seqs.keys()].sort()
  const indexes = new Map(origins.map((origin, index) => [origin, index]))
  writeTable(writer, space, origins)
  writer.array(origins.length)
  for (const origin of origins) writer.number(seqs.get(origin) as number)
  writeChains(writer, sorted)
  writer.array(sorted.length)
  for (const { time } of sorted) writer.number(time)
  writer.array(sorted.length)
  const headIndexes = new Map(sorted.map(({ origin }, index) => [origin, index]))
  for (const { origin: headOrigin, context } of heads) {
    writer.array(1 + 2 * context.length)
    writer.number(headIndexes.get(headOrigin) as number)
    let next = 0
    for (const { origin, seq } of byOrigin(context)) {
      const index = indexes.get(origin) as number
      writer.number(index - next)
      writer.number(seq)
      next = index + 1
    }
  }
}

/**
 * Reads what `writeHeads` wrote. `sorted` lists the heads sorted by origin. `order` lists indexes into `sorted`, in the
 * order in which the heads were sent.
 */
function readHeads(reader: Reader): { space: SpaceId; sorted: Head[]; order: number[] } {
  const { space, origins } = readSortedTable(reader)
  const seqs = readSeqs(reader, origins.length, 0)
  const named = seqs.map((seq) => seq > 0)
  const headIndexes = [...seqs.keys()].filter((index) => seqs[index] !== 0)
  const heads = readChains(
    reader,
    headIndexes.map((index) => ({ origin: origins[index] as OriginId, seq: seqs[index] as number })),
  )
  if (reader.array() !== headIndexes.length) reader.fail('the numbers of heads and times differ')
  const times = headIndexes.map(() => reader.uint())
  if (reader.array() !== headIndexes.length) reader.fail('the numbers of heads and contexts differ')
  let dots = 0
  const sorted: Head[] = []
  const order: number[] = []
  for (let position = 0; position < headIndexes.length; position++) {
    const items = reader.array() - 1
    if (items < 0 || items % 2 !== 0) reader.fail('an incomplete dot')
    dots = bounded(dots + items / 2, wireLimits.frameDots, 'dots of a frame')
    const at = reader.uint(headIndexes.length - 1)
    if (sorted[at] !== undefined) reader.fail('two contexts for one head')
    const context: Dot[] = []
    let next = 0
    for (let left = items; left > 0; left -= 2) {
      const other = next + reader.uint(origins.length - 1)
      const origin = origins[other]
      if (origin === undefined) reader.fail('an origin that is not in the table')
      const seq = reader.uint()
      if (seq === 0 && position === 0) reader.fail('a sequence below 1')
      context.push({ origin, seq })
      named[other] = true
      next = other + 1
    }
    sorted[at] = { ...(heads[at] as ChainHead), time: times[at] as number, context }
    order.push(at)
  }
  if (named.includes(false)) reader.fail('an unused origin in the table')
  return { space, sorted, order }
}

export const syncFrames: FrameCodecs<
  | 'digest'
  | 'vector'
  | 'stored'
  | 'unstored'
  | 'stored-request'
  | 'chains'
  | 'snapshot-request'
  | 'snapshot-sums'
  | 'snapshot-blocks'
  | 'snapshot-begin'
  | 'snapshot-chunk'
  | 'snapshot-ack'
> = {
  // All fields of a digest are packed into one byte string to save bytes, because digests are most of an idle fleet's
  // traffic.
  digest: {
    code: 0x18,
    fields: 1,
    write(writer, { space, context, root, count, durable, catchingUp, wantsReply }) {
      assert(context.length === idBytes && root.length === idBytes, 'the hashes of a digest have 8 bytes')
      writer.binHeader(digestHeaderBytes + shortestLength(count))
      writeHex(writer, space)
      writer.raw(context)
      writer.raw(root)
      writeFlags(writer, durable, catchingUp, wantsReply)
      writeShortest(writer, count)
    },
    read(reader) {
      const bytes = reader.bin()
      const length = bytes.length - digestHeaderBytes
      if (length < 1 || length > 7) reader.fail('digest has the wrong length')
      const flags = bytes[digestHeaderBytes - 1] as number
      let count = 0
      for (let at = digestHeaderBytes; at < bytes.length; at++) count = count * 0x100 + (bytes[at] as number)
      if (length > 1 && bytes[digestHeaderBytes] === 0) reader.fail('non-minimal number')
      if (count > Number.MAX_SAFE_INTEGER) reader.fail('number out of range')
      return {
        kind: 'digest',
        space: idText(bytes, 0, idBytes) as SpaceId,
        context: bytes.subarray(idBytes, 2 * idBytes),
        root: bytes.subarray(2 * idBytes, 3 * idBytes),
        count,
        durable: (flags & 1) !== 0,
        catchingUp: (flags & 2) !== 0,
        wantsReply: (flags & 4) !== 0,
      }
    },
  },
  vector: {
    code: 0x19,
    fields: 3,
    write(writer, { space, entries, form, wantsReply }) {
      if (form === 'short') {
        writeTable(writer, space)
        writeFlags(writer, wantsReply, true)
        writeShortEntries(writer, entries)
        return
      }
      const sorted = byOrigin(entries)
      writeTable(
        writer,
        space,
        sorted.map(({ origin }) => origin),
      )
      writeFlags(writer, wantsReply, false)
      writeSeqs(writer, sorted)
    },
    read(reader) {
      const { space, origins } = readSortedTable(reader)
      const flags = readFlags(reader)
      const wantsReply = (flags & 1) !== 0
      if ((flags & 2) !== 0) {
        if (origins.length > 0) reader.fail('unused origins in the table')
        return { kind: 'vector', space, entries: readShortEntries(reader), form: 'short', wantsReply }
      }
      const seqs = readSeqs(reader, origins.length, 1)
      const entries = origins.map((origin, at) => ({ origin, seq: seqs[at] as number }))
      return { kind: 'vector', space, entries, form: 'full', wantsReply }
    },
  },
  stored: {
    code: 0x1a,
    fields: 2,
    write: (writer, { space, vector }) => writeDots(writer, space, vector),
    // Sequence number 0 withdraws an earlier report: the disk now has nothing from that origin.
    read(reader) {
      const { space, dots } = readDots(reader, 0)
      return { kind: 'stored', space, vector: dots }
    },
  },
  unstored: {
    code: 0x1c,
    fields: 2,
    write: (writer, { space, vector }) => writeDots(writer, space, vector),
    read(reader) {
      const { space, dots } = readDots(reader, 1)
      return { kind: 'unstored', space, vector: dots }
    },
  },
  'stored-request': {
    code: 0x29,
    fields: 2,
    write: (writer, { space, vector }) => writeDots(writer, space, vector),
    read(reader) {
      const { space, dots } = readDots(reader, 1)
      return { kind: 'stored-request', space, vector: dots }
    },
  },
  chains: {
    code: 0x1b,
    fields: 6,
    write(writer, { space, heads, links, wantsReply }) {
      const sorted = byOrigin(heads)
      writeDots(writer, space, sorted)
      writeFlags(writer, wantsReply)
      writeChains(writer, sorted)
      writeForks(writer, sorted)
      writeChainHashRuns(writer, sorted, links)
    },
    read(reader) {
      const { space, dots } = readDots(reader, 1)
      const flags = readFlags(reader)
      const heads = readForks(reader, readChains(reader, dots))
      return { kind: 'chains', space, heads, links: readChainHashRuns(reader, heads), wantsReply: (flags & 1) !== 0 }
    },
  },
  'snapshot-request': {
    code: 0x20,
    fields: 7,
    write(writer, { space, session, vector, sums, after, compares }) {
      assert(sums.length % 8 === 0 && sums.length <= wireLimits.leafSumBytes, 'leaf sums have 8 bytes each')
      const sorted = byOrigin(vector)
      writeDots(writer, space, sorted)
      writeChains(writer, sorted)
      writer.number(session)
      writer.bin(sums)
      writer.string(after)
      writeFlags(writer, compares === true)
    },
    read(reader) {
      const { space, dots } = readDots(reader, 1)
      const vector = readChains(reader, dots)
      const session = reader.uint()
      const sums = reader.bin()
      bounded(sums.length, wireLimits.leafSumBytes, 'bytes of leaf sums')
      if (sums.length % 8 !== 0) reader.fail('an incomplete leaf sum')
      const after = reader.string()
      const compares = bool.read(reader)
      return { kind: 'snapshot-request', space, session, vector, sums, after, ...(compares && { compares }) }
    },
  },
  'snapshot-begin': {
    code: 0x21,
    fields: 11,
    write(writer, { space, session, heads, ranges, count, root }) {
      writeHeads(writer, space, heads)
      writeForks(writer, byOrigin(heads))
      writeTrails(writer, byOrigin(heads))
      writer.number(session)
      assert(8 * ranges.length <= wireLimits.leafSumBytes / 8, 'a bit for each leaf at most')
      writer.bin(ranges)
      writer.number(count)
      writeBytes(writer, root, chainBytes)
    },
    read(reader) {
      const { space, sorted, order } = readHeads(reader)
      const complete = readTrails(reader, readForks(reader, sorted))
      const heads = order.map((at) => complete[at] as Head)
      const session = reader.uint()
      const ranges = reader.bin()
      bounded(8 * ranges.length, wireLimits.leafSumBytes / 8, 'leaf ranges')
      return {
        kind: 'snapshot-begin',
        space,
        session,
        heads,
        ranges,
        count: reader.uint(),
        root: readBytes(reader, chainBytes),
      }
    },
  },
  'snapshot-chunk': {
    code: 0x22,
    fields: 6,
    write(writer, { space, last, session, seq, cells, omitted }) {
      spaceId.write(writer, space)
      writeFlags(writer, last)
      writer.number(session)
      writer.number(seq)
      writer.bin(cells)
      writer.bin(omitted ?? new Uint8Array(0))
    },
    read(reader) {
      const space = spaceId.read(reader)
      const last = bool.read(reader)
      const session = reader.uint()
      const seq = reader.uint()
      const cells = reader.bin()
      const omitted = reader.bin()
      return { kind: 'snapshot-chunk', space, last, session, seq, cells, ...(omitted.length > 0 && { omitted }) }
    },
  },
  'snapshot-ack': {
    code: 0x23,
    fields: 4,
    write(writer, { space, stop, isBusy, session, seq }) {
      spaceId.write(writer, space)
      writeFlags(writer, stop, isBusy === true)
      writer.number(session)
      writer.number(seq)
    },
    read(reader) {
      const space = spaceId.read(reader)
      const flags = readFlags(reader)
      const session = reader.uint()
      const seq = reader.uint()
      const stop = (flags & 1) !== 0
      return { kind: 'snapshot-ack', space, stop, session, seq, ...((flags & 2) !== 0 && { isBusy: true }) }
    },
  },
  'snapshot-sums': frameOf('snapshot-sums', 0x24, { space: spaceId, session: uint, ranges: bin, fingerprints: bin }),
  'snapshot-blocks': frameOf('snapshot-blocks', 0x25, {
    space: spaceId,
    last: bool,
    isVoid: bool,
    session: uint,
    seq: uint,
    fingerprints: bin,
    subranges: bin,
  }),
}
