/**
 * Building blocks of frames. Each value has exactly one valid encoding, so writing a value that was read reproduces the
 * received bytes. Readers throw SkeinError `malformed`, or `too_large` if a limit is exceeded, and allocate no more
 * than the received bytes justify. Writers assert the same limits.
 *
 * The *table* is the first field of nearly every frame about a space. It is one byte string: 8 bytes of the space's id,
 * then 16 bytes for each origin that the frame names. Later fields refer to origins by their index in the table.
 */
import { assert } from '../base/assert.ts'
import { idText, utf8Length } from '../base/encoding/bytes.ts'
import { SkeinError } from '../base/errors.ts'
import { limits } from '../base/limits.ts'
import { skipValue, Writer, type Reader } from '../base/encoding/msgpack.ts'
import { originBytes, type Dot, type OriginId } from '../crdt/version-vector.ts'
import type { Frame, NodeId, SpaceId } from './frame-types.ts'
import { wireLimits } from '../base/wire-limits.ts'

/** Writes and reads the fields of one kind of frame, after its code. */
export interface FrameCodec<F extends Frame> {
  /** The kind's number on the wire. It never changes. */
  readonly code: number
  /** The number of fields written. Further fields, from a later release, are skipped by readers. */
  readonly fields: number
  write(writer: Writer, frame: F): void
  read(reader: Reader): F
}

export type FrameCodecs<K extends Frame['kind']> = {
  readonly [Kind in K]: FrameCodec<Extract<Frame, { readonly kind: Kind }>>
}

export const idBytes = 8
export const chainBytes = 16

/** Returns `count`, or throws `too_large` if it exceeds the limit. Used on received data. */
export function bounded(count: number, limit: number, label: string): number {
  if (count > limit) throw new SkeinError('too_large', `${label}: ${count} is over the limit of ${limit}`)
  return count
}

/** Writes the flags as one number, with one bit for each. Readers ignore unknown bits. */
export function writeFlags(writer: Writer, ...flags: readonly boolean[]): void {
  let bits = 0
  for (const [at, flag] of flags.entries()) if (flag) bits |= 1 << at
  writer.number(bits)
}

export function readFlags(reader: Reader): number {
  return reader.uint(0xffff_ffff)
}

/** Reads an integer that may be negative. */
export function readInteger(reader: Reader): number {
  const value = reader.number()
  if (!Number.isSafeInteger(value)) reader.fail('expected an integer')
  return value
}

/** The value of each lowercase hexadecimal digit, by its character code. */
const digitValues = Uint8Array.from({ length: 0x80 }, (_, unit) => (unit < 0x3a ? unit - 0x30 : unit - 0x57))

/** Writes the bytes of hexadecimal digits, without a header. */
export function writeHex(writer: Writer, hex: string): void {
  for (let i = 0; i < hex.length; i += 2) {
    const high = digitValues[hex.charCodeAt(i)] as number
    writer.byte((high << 4) | (digitValues[hex.charCodeAt(i + 1)] as number))
  }
}

/** Writes the id of a node, fleet, epoch or space: 16 hexadecimal digits in memory, and eight bytes on the wire. */
export function writeId(writer: Writer, id: string): void {
  assert(id.length === 2 * idBytes, 'an id has 16 hexadecimal digits')
  writer.binHeader(idBytes)
  writeHex(writer, id)
}

export function readId(reader: Reader): string {
  return idText(readBytes(reader, idBytes), 0, idBytes)
}

export function writeBytes(writer: Writer, bytes: Uint8Array, length: number): void {
  assert(bytes.length === length, 'a field of a fixed length has that length')
  writer.bin(bytes)
}

/** Reads a byte string of this length, as a view of the packet. */
export function readBytes(reader: Reader, length: number): Uint8Array {
  const bytes = reader.bin()
  if (bytes.length !== length) reader.fail(`expected ${length} bytes`)
  return bytes
}

interface Table {
  readonly space: SpaceId
  readonly origins: readonly OriginId[]
}

export function writeTable(writer: Writer, space: SpaceId, origins: readonly string[] = []): void {
  assert(origins.length <= limits.frameOrigins, 'a frame names no more origins than the limit')
  assert(space.length === 2 * idBytes, 'a space id has 16 hexadecimal digits')
  writer.binHeader(idBytes + originBytes * origins.length)
  writeHex(writer, space)
  for (const origin of origins) {
    assert(origin.length === 2 * originBytes, 'an origin has 32 hexadecimal digits')
    writeHex(writer, origin)
  }
}

export function readTable(reader: Reader): Table {
  const bytes = reader.bin()
  const count = (bytes.length - idBytes) / originBytes
  if (count < 0 || !Number.isInteger(count)) reader.fail('a table of the wrong length')
  bounded(count, limits.frameOrigins, 'origins of a frame')
  const origins: OriginId[] = []
  for (let at = idBytes; at < bytes.length; at += originBytes) {
    origins.push(idText(bytes, at, at + originBytes) as OriginId)
  }
  return { space: idText(bytes, 0, idBytes) as SpaceId, origins }
}

/**
 * Reads a field that holds only a space id. It uses the same encoding as an origin table (a space id followed by
 * origins), so this checks that no origins follow.
 */
function readSpace(reader: Reader): SpaceId {
  const { space, origins } = readTable(reader)
  if (origins.length > 0) reader.fail('unused origins in the table')
  return space
}

/** Reads a frame's space id and table of origins, and checks that the origins are sorted and unique. */
export function readSortedTable(reader: Reader): Table {
  const table = readTable(reader)
  const { origins } = table
  for (let i = 1; i < origins.length; i++) {
    if ((origins[i - 1] as OriginId) >= (origins[i] as OriginId)) reader.fail('origins out of order')
  }
  return table
}

/** Sorts by origin. Each origin may occur only once. */
export function byOrigin<T extends { readonly origin: string }>(items: readonly T[]): readonly T[] {
  let sorted = items
  if (!ascending(sorted)) {
    sorted = items.toSorted((a, b) => (a.origin < b.origin ? -1 : 1))
    assert(ascending(sorted), 'a frame names an origin once')
  }
  return sorted
}

function ascending(items: readonly { readonly origin: string }[]): boolean {
  for (let i = 1; i < items.length; i++) {
    if ((items[i - 1] as { origin: string }).origin >= (items[i] as { origin: string }).origin) return false
  }
  return true
}

export function writeSeqs(writer: Writer, dots: readonly { readonly seq: number }[]): void {
  writer.array(dots.length)
  for (const { seq } of dots) writer.number(seq)
}

/** Reads one sequence number for each of the `count` origins that the frame lists. Each must be at least `min`. */
export function readSeqs(reader: Reader, count: number, min: 0 | 1): number[] {
  if (reader.array() !== count) reader.fail('the numbers of origins and sequences differ')
  const seqs: number[] = []
  for (let i = 0; i < count; i++) {
    const seq = reader.uint()
    if (seq < min) reader.fail('a sequence below 1')
    seqs.push(seq)
  }
  return seqs
}

/** Writes a set of dots, one for each origin, as two fields: a sorted table of origins, then the sequence numbers. */
export function writeDots(writer: Writer, space: SpaceId, dots: readonly Dot[]): void {
  const sorted = byOrigin(dots)
  writeTable(
    writer,
    space,
    sorted.map(({ origin }) => origin),
  )
  writeSeqs(writer, sorted)
}

export function readDots(reader: Reader, min: 0 | 1): { space: SpaceId; dots: Dot[] } {
  const { space, origins } = readSortedTable(reader)
  const seqs = readSeqs(reader, origins.length, min)
  return { space, dots: origins.map((origin, at) => ({ origin, seq: seqs[at] as number })) }
}

/** Writes an unsigned integer as LEB128: groups of seven bits, lowest first, in as few bytes as possible. */
export function writeVarint(writer: Writer, value: number): void {
  while (value >= 0x80) {
    writer.byte((value % 0x80) | 0x80)
    value = Math.floor(value / 0x80)
  }
  writer.byte(value)
}

export function readVarint(reader: Reader): number {
  let value = 0
  for (let scale = 1; scale <= 2 ** 49; scale *= 0x80) {
    const byte = reader.byte()
    value += (byte & 0x7f) * scale
    if (byte >= 0x80) continue
    if (byte === 0 && scale > 1) reader.fail('non-minimal number')
    if (value > Number.MAX_SAFE_INTEGER) break
    return value
  }
  return reader.fail('number out of range')
}

const inner = new Writer()

/** Writes a byte string whose length is known only after its content. */
export function writeInside(writer: Writer, write: (inner: Writer) => void): void {
  inner.rewind()
  inner.begin()
  write(inner)
  writer.bin(inner.finish())
}

/** A codec for one value, which occupies one MessagePack item. */
export interface Part<T> {
  write(writer: Writer, value: T): void
  read(reader: Reader): T
}

type PartsOf<T> = { readonly [Name in keyof T]: Part<T[Name]> }

export const uint: Part<number> = {
  write: (writer, value) => writer.number(value),
  read: (reader) => reader.uint(),
}

export const bool: Part<boolean> = {
  write: (writer, value) => writeFlags(writer, value),
  read: (reader) => (readFlags(reader) & 1) !== 0,
}

export const bin: Part<Uint8Array> = {
  write: (writer, value) => writer.bin(value),
  read: (reader) => reader.bin(),
}

export const nodeId: Part<NodeId> = { write: writeId, read: (reader) => readId(reader) as NodeId }

/** The codec for a list of node ids, which are concatenated in one byte string. */
export const nodeIds: Part<readonly NodeId[]> = {
  write(writer, ids) {
    assert(ids.length <= wireLimits.ihaveDots, 'a frame holds no more ids than the limit')
    writer.binHeader(idBytes * ids.length)
    for (const id of ids) {
      assert(id.length === 2 * idBytes, 'an id has 16 hexadecimal digits')
      writeHex(writer, id)
    }
  },
  read(reader) {
    const bytes = reader.bin()
    if (bytes.length % idBytes !== 0) reader.fail('an incomplete id')
    bounded(bytes.length / idBytes, wireLimits.ihaveDots, 'ids of a frame')
    const ids: NodeId[] = []
    for (let at = 0; at < bytes.length; at += idBytes) ids.push(idText(bytes, at, at + idBytes) as NodeId)
    return ids
  },
}

export const spaceId: Part<SpaceId> = { write: writeTable, read: readSpace }

export const originPart: Part<OriginId> = {
  write(writer, value) {
    assert(value.length === 2 * originBytes, 'an origin has 32 hexadecimal digits')
    writer.binHeader(originBytes)
    writeHex(writer, value)
  },
  read: (reader) => idText(readBytes(reader, originBytes), 0, originBytes) as OriginId,
}

export function textPart(limit: number, label: string): Part<string> {
  return {
    write(writer, value) {
      assert(
        value.isWellFormed() && utf8Length(value) <= limit,
        'a text in a frame is well-formed and within its limit',
      )
      writer.string(value)
    },
    read(reader) {
      const value = reader.string()
      bounded(utf8Length(value), limit, label)
      return value
    },
  }
}

/** Encodes the properties of an object as consecutive fields, in the order of `parts`. */
function fieldsOf<T extends object>(parts: PartsOf<T>): Part<T> & { readonly count: number } {
  const entries = Object.entries(parts) as [keyof T, Part<T[keyof T]>][]
  return {
    count: entries.length,
    write(writer, value) {
      for (const [name, part] of entries) part.write(writer, value[name])
    },
    read(reader) {
      const value = {} as T
      for (const [name, part] of entries) value[name] = part.read(reader)
      return value
    },
  }
}

/**
 * Encodes an object as an array of its properties. Further fields, from a later release, are skipped by readers.
 * `optional` is a last property that is left out if it is undefined.
 */
export function recordPart<T extends object, Optional extends keyof T = never>(
  parts: PartsOf<Omit<T, Optional>>,
  optional?: { readonly name: Optional; readonly part: Part<NonNullable<T[Optional]>> },
): Part<T> {
  const fields = fieldsOf(parts)
  return {
    write(writer, value) {
      const last = (optional && value[optional.name]) ?? undefined
      writer.array(fields.count + (last === undefined ? 0 : 1))
      fields.write(writer, value)
      if (last !== undefined) optional?.part.write(writer, last)
    },
    read(reader) {
      const count = reader.array()
      if (count < fields.count) reader.fail('an incomplete record')
      const value = fields.read(reader) as T
      for (let at = fields.count; at < count; at++) {
        if (at === fields.count && optional !== undefined) value[optional.name] = optional.part.read(reader)
        else reader.at = skipValue(reader.bytes, reader.at)
      }
      return value
    },
  }
}

export function listPart<T>(part: Part<T>, limit: number, label: string): Part<readonly T[]> {
  return {
    write(writer, values) {
      assert(values.length <= limit, `a frame holds no more ${label} than the limit`)
      writer.array(values.length)
      for (const value of values) part.write(writer, value)
    },
    read(reader) {
      const count = bounded(reader.array(), limit, `${label} of a frame`)
      const values: T[] = []
      while (values.length < count) values.push(part.read(reader))
      return values
    },
  }
}

/** Builds the codec of a frame whose fields are the properties in `parts`. */
export function frameOf<K extends Frame['kind']>(
  kind: K,
  code: number,
  parts: PartsOf<Omit<Extract<Frame, { readonly kind: K }>, 'kind'>>,
): FrameCodec<Extract<Frame, { readonly kind: K }>> {
  const fields = fieldsOf(parts)
  return {
    code,
    fields: fields.count,
    write: (writer, frame) => fields.write(writer, frame),
    read: (reader) => ({ kind, ...fields.read(reader) }) as Extract<Frame, { readonly kind: K }>,
  }
}
