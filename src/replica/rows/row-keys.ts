/**
 * The key layout of all rows. A key is a table byte, then the space's local number for rows that belong to a space,
 * then the rest. Local numbers identify spaces, origins and agents on disk only, and never leave the node.
 * docs/internals/storage.md lists the rest of the key and the value for each table.
 */
import { binaryString, fromUtf8, isAscii, utf8 } from '../../base/encoding/bytes.ts'
import type { RowRange } from '../../base/row-interfaces.ts'

export const table = {
  meta: 0x01,
  origin: 0x02,
  agent: 0x03,
  space: 0x04,
  entry: 0x05,
  chunk: 0x06,
  writer: 0x07,
  log: 0x08,
  segment: 0x09,
  leaf: 0x0a,
  expiry: 0x0b,
  snapshotMerge: 0x0c,
  staged: 0x0d,
  local: 0x0f,
  trail: 0x10,
  context: 0x11,
  index: 0x12,
  branch: 0x13,
  seal: 0x14,
} as const

/** The tables that a replica loads when it opens, in the required order. */
export const tablesToOpen: readonly number[] = [
  table.origin,
  table.agent,
  table.space,
  table.context,
  table.writer,
  table.segment,
  table.snapshotMerge,
]

export const tablesOfSpace: readonly number[] = [
  table.entry,
  table.chunk,
  table.writer,
  table.log,
  table.segment,
  table.leaf,
  table.expiry,
  table.snapshotMerge,
  table.staged,
  table.trail,
  table.context,
  table.index,
  table.branch,
  table.seal,
]

const encoder = new TextEncoder()

/**
 * The numeric id of a space takes six bytes of a row key if it is at least this value, and one or two bytes otherwise.
 */
const minLongNumber = 0x7fff

/**
 * Caches subarray views of the first n bytes of a reused buffer. Creating a new view for each row would cost more than
 * copying a short row.
 */
export class Views {
  #of: Uint8Array | undefined
  #views: (Uint8Array | undefined)[] = []

  first(bytes: Uint8Array, length: number): Uint8Array {
    if (length > 1024) return bytes.subarray(0, length)
    if (this.#of !== bytes) {
      this.#of = bytes
      this.#views = Array.from({ length: 1025 })
    }
    return (this.#views[length] ??= bytes.subarray(0, length))
  }
}

/** Builds keys in one reused buffer: a key is valid until the next one is built. */
export class KeyWriter {
  readonly #views = new Views()
  #bytes = new Uint8Array(4096)
  #at = 0

  start(tableByte: number): this {
    this.#bytes[0] = tableByte
    this.#at = 1
    return this
  }

  /** Starts a key whose table byte is part of the bytes that follow. */
  clear(): this {
    this.#at = 0
    return this
  }

  /** Appends the numeric id of a space in as few bytes as possible, preserving numeric order. */
  short(value: number): this {
    const bytes = this.#bytes
    if (value >= minLongNumber) {
      for (const byte of [0xff, 0xff, value >>> 24, value >>> 16, value >>> 8]) bytes[this.#at++] = byte
    } else if (value >= 0x80) bytes[this.#at++] = 0x80 | (value >> 8)
    bytes[this.#at++] = value & 0xff
    return this
  }

  /** Appends a number in an order-preserving encoding: a length byte, then big-endian bytes. */
  ordered(value: number): this {
    const bytes = this.#bytes
    let size = 1
    for (let rest = value; rest >= 0x100; rest = Math.floor(rest / 0x100)) size++
    let at = this.#at
    bytes[at] = size
    this.#at = at + size + 1
    for (at += size; size > 4; size--) {
      bytes[at--] = value % 0x100
      value = Math.floor(value / 0x100)
    }
    for (let rest = value; size > 0; size--, rest >>>= 8) bytes[at--] = rest & 0xff
    return this
  }

  text(value: string): this {
    const length = value.length
    if (this.#at + 3 * length > this.#bytes.length) this.#grow(3 * length)
    const start = this.#at
    for (let i = 0; i < length; i++) {
      const unit = value.charCodeAt(i)
      if (unit >= 0x80) {
        this.#at = start + encoder.encodeInto(value, this.#bytes.subarray(start)).written
        return this
      }
      this.#bytes[start + i] = unit
    }
    this.#at = start + length
    return this
  }

  /** Appends a binary string: one byte per character. */
  binary(value: string): this {
    if (this.#at + value.length > this.#bytes.length) this.#grow(value.length)
    for (let i = 0; i < value.length; i++) this.#bytes[this.#at++] = value.charCodeAt(i)
    return this
  }

  raw(bytes: Uint8Array): this {
    if (this.#at + bytes.length > this.#bytes.length) this.#grow(bytes.length)
    this.#bytes.set(bytes, this.#at)
    this.#at += bytes.length
    return this
  }

  get bytes(): Uint8Array {
    return this.#views.first(this.#bytes, this.#at)
  }

  #grow(need: number): void {
    const grown = new Uint8Array(2 * (this.#at + need))
    grown.set(this.#bytes.subarray(0, this.#at))
    this.#bytes = grown
  }
}

export function prefixRange(prefix: Uint8Array): RowRange {
  const gte = prefix.slice()
  const lt = prefix.slice()
  let last = lt.length - 1
  while (lt[last] === 0xff) last--
  lt[last] = (lt[last] as number) + 1
  return { gte, lt: lt.subarray(0, last + 1) }
}

export function tableRange(tableByte: number): RowRange {
  return prefixRange(Uint8Array.of(tableByte))
}

const prefixes = new KeyWriter()

export function spaceRange(tableByte: number, space: number): RowRange {
  return prefixRange(prefixes.start(tableByte).short(space).bytes)
}

export function metaKey(name: 'node'): Uint8Array {
  return Uint8Array.of(table.meta, ...utf8(name))
}

/** The kinds of local rows: each is the name of one row, or the prefix of several. A name is never reused. */
export const localRowKinds = [
  'arbiter/',
  'audit-chain',
  'audit-page/',
  'budget/',
  'conflict/',
  'continuity/',
  'damaged/',
  'detect/',
  'dropped-spaces',
  'first-catch-up',
  'holders/',
  'http/session/',
  'journal/',
  'peers',
  'purged/',
  'restored',
  'retired',
  'ticket',
  'tokens/',
  'wins/',
] as const

type LocalRowKind = (typeof localRowKinds)[number]
type LocalRowName = LocalRowKind | `${Extract<LocalRowKind, `${string}/`>}${string}`

/** The key of a row that belongs to the node alone, and is never sent to peers. */
export function localKey(name: LocalRowName): Uint8Array {
  return Uint8Array.of(table.local, ...utf8(name))
}

/** Returns the numeric id of the space that a row belongs to, and the offset in the row key that follows the id. */
export function spaceNumberOf(rowKey: Uint8Array): { value: number; next: number } {
  const first = rowKey[1] as number
  if (first < 0x80) return { value: first, next: 2 }
  const value = ((first & 0x7f) << 8) | (rowKey[2] as number)
  if (value < minLongNumber) return { value, next: 3 }
  return { value: new DataView(rowKey.buffer, rowKey.byteOffset).getUint32(3), next: 7 }
}

/** Reads a number that `ordered` wrote, and returns where the next part of the key begins. */
export function orderedAt(rowKey: Uint8Array, at: number): { value: number; next: number } {
  let value = 0
  const end = at + 1 + (rowKey[at] as number)
  for (let i = at + 1; i < end; i++) value = value * 0x100 + (rowKey[i] as number)
  return { value, next: end }
}

export function entryKeyOf(rowKey: Uint8Array): string {
  const { next } = spaceNumberOf(rowKey)
  return isAscii(rowKey, next, rowKey.length) ? binaryString(rowKey, next) : fromUtf8(rowKey.subarray(next))
}
