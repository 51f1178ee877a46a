/**
 * Canonical MessagePack, the encoding of everything that is stored, hashed or sent. Each value has exactly one
 * encoding.
 *
 * - Integers from -2^31 to 2^32 - 1 use their shortest form, and every other number is a float64, as in msgpackr. So -1
 *   and 4294967295 are integers, while 4294967296 and 0.5 are floats. -0 becomes 0. NaN and infinities are not allowed.
 * - Strings are well-formed UTF-8 with the shortest header. Map keys are strings, ordered by their UTF-8 bytes.
 * - There are no extension types.
 *
 * The reader is safe on arbitrary input, and throws SkeinError `malformed` for anything that is not canonical. It never
 * reads past the end, limits the depth, and allocates no more than the input size justifies. `__proto__` becomes an own
 * property.
 *
 * Values are encoded by msgpackr, in encode-value.ts. `Writer` builds the deltas, frames and rows around encoded values.
 * docs/internals/decisions/cells.md#one-canonical-encoding explains why msgpackr does not decode.
 */
import { assert } from '../assert.ts'
import { binaryString, compareUtf8, interned, isAscii } from './bytes.ts'
import { SkeinError } from '../errors.ts'
import { limits } from '../limits.ts'
import type { Value } from './value.ts'

const encoder = new TextEncoder()
const decoder = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true })
const float = new Float64Array(1)
const floatWords = new Uint32Array(float.buffer)
const littleEndian = new Uint8Array(new Uint16Array([1]).buffer)[0] === 1
/** The index in `floatWords` of the float's most significant 32 bits. */
const upper = littleEndian ? 1 : 0

const chunkBytes = 64 * 1024

/**
 * Encodes into a buffer that is allocated in chunks. A *piece* is the bytes written between `begin` and `finish`.
 * Finished pieces are never overwritten, so the caller may keep them. However, a piece keeps its whole chunk in memory,
 * so the caller should copy any piece that it keeps for long.
 */
export class Writer {
  bytes: Uint8Array
  at: number = 0
  #start: number = 0
  readonly #chunkBytes: number

  constructor(size: number = chunkBytes) {
    this.#chunkBytes = size
    this.bytes = new Uint8Array(size)
  }

  /** Starts a new piece of output. Bytes written since the last `finish` or `close` are discarded. */
  begin(): void {
    this.at = this.#start
  }

  /** Returns the bytes written since `begin` as a view into the buffer. Later writes do not overwrite them. */
  finish(): Uint8Array {
    const piece = this.bytes.subarray(this.#start, this.at)
    this.close()
    return piece
  }

  /** Like `finish`, but does not create a view of the written bytes. */
  close(): void {
    this.#start = this.at
  }

  /**
   * Resumes writing at the start of the buffer. This overwrites earlier output, so the caller must have copied that
   * output.
   */
  rewind(): void {
    this.#start = 0
    this.at = 0
  }

  /** The offset in `bytes` of the output written since `begin`. */
  get start(): number {
    return this.#start
  }

  #ensureCapacity(need: number): void {
    if (this.at + need > this.bytes.length) this.#grow(2 * (this.at - this.#start + need))
  }

  /**
   * Makes room for `need` more bytes, without the usual doubling of the buffer. Use it when the output size is known.
   */
  reserve(need: number): void {
    if (this.at + need > this.bytes.length) this.#grow(this.at - this.#start + need)
  }

  #grow(sizeBytes: number): void {
    const used = this.at - this.#start
    const grown = new Uint8Array(Math.max(this.#chunkBytes, sizeBytes))
    grown.set(this.bytes.subarray(this.#start, this.at))
    this.bytes = grown
    this.#start = 0
    this.at = used
  }

  byte(value: number): void {
    this.#ensureCapacity(1)
    this.bytes[this.at++] = value
  }

  /** Four bytes, big-endian. */
  word(value: number): void {
    this.#ensureCapacity(4)
    this.#writeBigEndian(value, 4)
  }

  raw(bytes: Uint8Array): void {
    const length = bytes.length
    this.#ensureCapacity(length)
    const target = this.bytes
    const { at } = this
    // Copy short inputs in a loop, because a call to `set` costs as much as copying about twelve bytes.
    if (length < 12) for (let i = 0; i < length; i++) target[at + i] = bytes[i] as number
    else target.set(bytes, at)
    this.at = at + length
  }

  rawPart(bytes: Uint8Array, from: number, to: number): void {
    const length = to - from
    if (length === bytes.length || length >= 48)
      return this.raw(bytes.length === length ? bytes : bytes.subarray(from, to))
    this.#ensureCapacity(length)
    const target = this.bytes
    const { at } = this
    for (let i = 0; i < length; i++) target[at + i] = bytes[from + i] as number
    this.at = at + length
  }

  /** Writes a string of code units 0 to 255 as bytes, without a header. */
  rawBinary(text: string, from: number = 0): void {
    const length = text.length - from
    this.#ensureCapacity(length)
    const { bytes, at } = this
    for (let i = 0; i < length; i++) bytes[at + i] = text.charCodeAt(from + i)
    this.at = at + length
  }

  nil(): void {
    this.byte(0xc0)
  }

  number(value: number): void {
    this.#ensureCapacity(9)
    const { bytes } = this
    if (value >= 0 && value <= 0xffff_ffff && Math.floor(value) === value) {
      if (value < 0x80) bytes[this.at++] = value
      else if (value < 0x100) {
        bytes[this.at++] = 0xcc
        bytes[this.at++] = value
      } else if (value < 0x1_0000) {
        bytes[this.at++] = 0xcd
        this.#writeBigEndian(value, 2)
      } else {
        bytes[this.at++] = 0xce
        this.#writeBigEndian(value, 4)
      }
    } else if (value < 0 && value >= -0x8000_0000 && Math.floor(value) === value) {
      if (value >= -0x20) bytes[this.at++] = 0x100 + value
      else if (value >= -0x80) {
        bytes[this.at++] = 0xd0
        bytes[this.at++] = 0x100 + value
      } else if (value >= -0x8000) {
        bytes[this.at++] = 0xd1
        this.#writeBigEndian(0x1_0000 + value, 2)
      } else {
        bytes[this.at++] = 0xd2
        this.#writeBigEndian(0x1_0000_0000 + value, 4)
      }
    } else {
      if (!Number.isFinite(value))
        throw new SkeinError(
          'invalid_argument',
          `${value} cannot be stored; send it, or a number of more than 15 digits, as a string`,
        )
      bytes[this.at++] = 0xcb
      float[0] = value
      this.#writeBigEndian(floatWords[upper] as number, 4)
      this.#writeBigEndian(floatWords[1 - upper] as number, 4)
    }
  }

  #writeBigEndian(value: number, size: 2 | 4): void {
    const { bytes } = this
    let { at } = this
    if (size === 4) {
      bytes[at++] = value >>> 24
      bytes[at++] = (value >>> 16) & 0xff
    }
    bytes[at++] = (value >>> 8) & 0xff
    bytes[at++] = value & 0xff
    this.at = at
  }

  #header(length: number, short: number, shortMax: number, code8: number, code16: number): void {
    this.#ensureCapacity(5)
    if (length <= shortMax) this.bytes[this.at++] = short | length
    else if (code8 !== 0 && length < 0x100) {
      this.bytes[this.at++] = code8
      this.bytes[this.at++] = length
    } else if (length < 0x1_0000) {
      this.bytes[this.at++] = code16
      this.#writeBigEndian(length, 2)
    } else {
      this.bytes[this.at++] = code16 + 1
      this.#writeBigEndian(length, 4)
    }
  }

  array(length: number): void {
    this.#header(length, 0x90, 15, 0, 0xdc)
  }

  map(length: number): void {
    this.#header(length, 0x80, 15, 0, 0xde)
  }

  bin(bytes: Uint8Array): void {
    this.binHeader(bytes.length)
    this.raw(bytes)
  }

  /** The header of a byte string. Write its bytes with `raw` or `byte`. */
  binHeader(length: number): void {
    this.#header(length, 0, -1, 0xc4, 0xc5)
  }

  /** Writes a string, which the caller must have checked to be well-formed Unicode. */
  string(text: string): void {
    const length = text.length
    // Short ASCII strings are copied directly. For longer strings, `TextEncoder` is faster despite its allocations.
    if (length < 64) {
      this.#ensureCapacity(length + 2)
      const { bytes } = this
      const head = this.at
      let at = length < 32 ? head + 1 : head + 2
      let i = 0
      for (; i < length; i++) {
        const unit = text.charCodeAt(i)
        if (unit >= 0x80) break
        bytes[at++] = unit
      }
      if (i === length) {
        if (length < 32) bytes[head] = 0xa0 | length
        else {
          bytes[head] = 0xd9
          bytes[head + 1] = length
        }
        this.at = at
        return
      }
    }
    this.#ensureCapacity(3 * length + 5)
    const guess = length < 32 ? 1 : length < 0x100 ? 2 : length < 0x1_0000 ? 3 : 5
    const { written } = encoder.encodeInto(text, this.bytes.subarray(this.at + guess))
    const real = written < 32 ? 1 : written < 0x100 ? 2 : written < 0x1_0000 ? 3 : 5
    if (real !== guess) this.bytes.copyWithin(this.at + real, this.at + guess, this.at + guess + written)
    this.#header(written, 0xa0, 31, 0xd9, 0xda)
    this.at += written
  }
}

function malformed(reason: string): never {
  throw new SkeinError('malformed', `malformed encoding: ${reason}`)
}

function decodeUtf8(bytes: Uint8Array, start: number, end: number): string {
  try {
    return decoder.decode(bytes.subarray(start, end))
  } catch {
    return malformed('invalid UTF-8')
  }
}

/** Whether bytes[a, aEnd) sort before bytes[b, bEnd). */
function isBefore(bytes: Uint8Array, a: number, aEnd: number, b: number, bEnd: number): boolean {
  while (a < aEnd && b < bEnd && bytes[a] === bytes[b]) {
    a++
    b++
  }
  return a === aEnd ? b < bEnd : b < bEnd && (bytes[a] as number) < (bytes[b] as number)
}

/** Reads canonical MessagePack and nothing else. */
export class Reader {
  readonly bytes: Uint8Array
  at: number
  readonly end: number

  constructor(bytes: Uint8Array, start: number = 0, end: number = bytes.length) {
    assert(start >= 0 && end <= bytes.length, 'a reader stays within its bytes')
    this.bytes = bytes
    this.at = start
    this.end = end
  }

  get done(): boolean {
    return this.at >= this.end
  }

  /** Throws `malformed`. For callers that find an invalid structure inside canonical MessagePack. */
  fail(reason: string): never {
    return malformed(reason)
  }

  /** Throws unless everything was read. */
  finish(): void {
    if (this.at !== this.end) malformed('trailing bytes')
  }

  /** The next byte without reading it, or -1 at the end. */
  peek(): number {
    return this.at < this.end ? (this.bytes[this.at] as number) : -1
  }

  byte(): number {
    if (this.at >= this.end) malformed('truncated')
    return this.bytes[this.at++] as number
  }

  /** Four bytes, big-endian. */
  word(): number {
    return this.#readBigEndian(4)
  }

  #readBigEndian(size: 1 | 2 | 4): number {
    if (this.at + size > this.end) malformed('truncated')
    let value = 0
    for (let i = 0; i < size; i++) value = value * 0x100 + (this.bytes[this.at++] as number)
    return value
  }

  /** Checks that `count` items of at least one byte each can follow. */
  #checkCount(count: number): number {
    if (count > this.end - this.at) malformed('length exceeds the input')
    return count
  }

  number(): number {
    const head = this.byte()
    if (head < 0x80) return head
    if (head >= 0xe0) return head - 0x100
    return this.#number(head)
  }

  #number(head: number): number {
    let value: number
    switch (head) {
      case 0xcc:
        value = this.#readBigEndian(1)
        if (value < 0x80) malformed('non-minimal number')
        return value
      case 0xcd:
        value = this.#readBigEndian(2)
        if (value < 0x100) malformed('non-minimal number')
        return value
      case 0xce:
        value = this.#readBigEndian(4)
        if (value < 0x1_0000) malformed('non-minimal number')
        return value
      case 0xd0:
        value = this.#readBigEndian(1) - 0x100
        if (value >= -0x20 || value < -0x80) malformed('non-minimal number')
        return value
      case 0xd1:
        value = this.#readBigEndian(2) - 0x1_0000
        if (value >= -0x80 || value < -0x8000) malformed('non-minimal number')
        return value
      case 0xd2:
        value = this.#readBigEndian(4) - 0x1_0000_0000
        if (value >= -0x8000 || value < -0x8000_0000) malformed('non-minimal number')
        return value
      case 0xcb: {
        floatWords[upper] = this.#readBigEndian(4)
        floatWords[1 - upper] = this.#readBigEndian(4)
        value = float[0] as number
        if (!Number.isFinite(value)) malformed('non-finite number')
        if (Math.floor(value) === value && value >= -0x8000_0000 && value <= 0xffff_ffff) {
          malformed('integer encoded as a float')
        }
        return value
      }
      default:
        return malformed('expected a number')
    }
  }

  /** Reads an integer from 0 to `max`. */
  uint(max: number = Number.MAX_SAFE_INTEGER): number {
    const value = this.number()
    if (value < 0 || value > max || Math.floor(value) !== value) malformed('number out of range')
    return value
  }

  array(): number {
    const head = this.byte()
    if (head >= 0x90 && head < 0xa0) return this.#checkCount(head & 0x0f)
    if (head === 0xdc) return this.#checkCount(this.#checkMinimal(this.#readBigEndian(2), 16))
    if (head === 0xdd) return this.#checkCount(this.#checkMinimal(this.#readBigEndian(4), 0x1_0000))
    return malformed('expected an array')
  }

  #checkMinimal(length: number, min: number): number {
    if (length < min) malformed('non-minimal header')
    return length
  }

  /** Reads the header of a byte string and returns its length. */
  binHeader(): number {
    const head = this.byte()
    if (head === 0xc4) return this.#checkCount(this.#readBigEndian(1))
    if (head === 0xc5) return this.#checkCount(this.#checkMinimal(this.#readBigEndian(2), 0x100))
    if (head === 0xc6) return this.#checkCount(this.#checkMinimal(this.#readBigEndian(4), 0x1_0000))
    return malformed('expected a byte string')
  }

  /** Reads a byte string, as a view. */
  bin(): Uint8Array {
    const length = this.binHeader()
    this.at += length
    return this.bytes.subarray(this.at - length, this.at)
  }

  #stringLength(): number {
    const head = this.byte()
    if (head >= 0xa0 && head < 0xc0) return this.#checkCount(head & 0x1f)
    if (head === 0xd9) return this.#checkCount(this.#checkMinimal(this.#readBigEndian(1), 32))
    if (head === 0xda) return this.#checkCount(this.#checkMinimal(this.#readBigEndian(2), 0x100))
    if (head === 0xdb) return this.#checkCount(this.#checkMinimal(this.#readBigEndian(4), 0x1_0000))
    return malformed('expected a string')
  }

  string(): string {
    const length = this.#stringLength()
    const { bytes, at } = this
    this.at += length
    if (length < 32 && isAscii(bytes, at, this.at)) return binaryString(bytes, at, this.at)
    return decodeUtf8(bytes, at, this.at)
  }

  /** Like `string`, but for strings that recur often: short ASCII strings are returned from a cache. */
  name(): string {
    const length = this.#stringLength()
    const { bytes, at } = this
    this.at += length
    if (isAscii(bytes, at, this.at)) return interned.of(bytes, at, this.at)
    return decodeUtf8(bytes, at, this.at)
  }

  #skipString(): void {
    const length = this.#stringLength()
    const { bytes, at } = this
    this.at += length
    if (!isAscii(bytes, at, this.at)) decodeUtf8(bytes, at, this.at)
  }

  nil(): boolean {
    if (this.peek() !== 0xc0) return false
    this.at++
    return true
  }

  /** Reads any value. Byte strings in the result are copies, so the caller may change them. */
  value(depth: number = 0): Value {
    const head = this.peek()
    if (head < 0) malformed('truncated')
    if (head < 0x80 || head >= 0xe0) return this.number()
    if (head < 0x90 || head === 0xde || head === 0xdf) return this.#map(depth)
    if (head < 0xa0 || head === 0xdc || head === 0xdd) {
      if (depth >= limits.valueDepth) malformed('nested too deep')
      const items: Value[] = []
      for (let left = this.array(); left > 0; left--) items.push(this.value(depth + 1))
      return items
    }
    if (head < 0xc0 || (head >= 0xd9 && head <= 0xdb)) return this.string()
    if (head >= 0xc4 && head <= 0xc6) {
      if (depth >= limits.valueDepth) malformed('nested too deep')
      const length = this.binHeader()
      this.at += length
      return this.bytes.slice(this.at - length, this.at)
    }
    this.at++
    if (head === 0xc0) return null
    if (head === 0xc2) return false
    if (head === 0xc3) return true
    return this.#number(head)
  }

  /** Returns the number of fields that follow. Each is a name and a value. */
  map(): number {
    const head = this.byte()
    let length: number
    if (head >= 0x80 && head < 0x90) length = head & 0x0f
    else if (head === 0xde) length = this.#checkMinimal(this.#readBigEndian(2), 16)
    else if (head === 0xdf) length = this.#checkMinimal(this.#readBigEndian(4), 0x1_0000)
    else return malformed('expected a map')
    this.#checkCount(2 * length)
    return length
  }

  #map(depth: number): Value {
    if (depth >= limits.valueDepth) malformed('nested too deep')
    const fields: Record<string, Value> = {}
    let previous: string | undefined
    for (let left = this.map(); left > 0; left--) {
      const name = this.name()
      if (previous !== undefined && compareUtf8(previous, name) >= 0) malformed('field names out of order')
      previous = name
      const value = this.value(depth + 1)
      if (name === '__proto__') {
        Object.defineProperty(fields, name, { value, writable: true, enumerable: true, configurable: true })
      } else fields[name] = value
    }
    return fields
  }

  /** Checks the next value and returns its bytes as a view, without building it. */
  raw(): Uint8Array {
    const from = this.at
    this.skip()
    return this.bytes.subarray(from, this.at)
  }

  /** Checks the next value and skips it, without building it. */
  skip(depth: number = 0): void {
    const head = this.peek()
    if (head >= 0 && (head < 0x80 || head >= 0xe0 || head === 0xc0 || head === 0xc2 || head === 0xc3)) this.at++
    else if ((head >= 0xa0 && head < 0xc0) || (head >= 0xd9 && head <= 0xdb)) this.#skipString()
    else if (depth >= limits.valueDepth) this.value(depth)
    else if ((head >= 0x90 && head < 0xa0) || head === 0xdc || head === 0xdd) {
      for (let left = this.array(); left > 0; left--) this.skip(depth + 1)
    } else if ((head >= 0x80 && head < 0x90) || head === 0xde || head === 0xdf) this.#skipMap(depth)
    else if (head >= 0xc4 && head <= 0xc6) {
      const length = this.binHeader()
      this.at += length
    } else this.value(depth)
  }

  #skipMap(depth: number): void {
    const { bytes } = this
    let previousAt = -1
    let previousEnd = 0
    for (let left = this.map(); left > 0; left--) {
      const length = this.#stringLength()
      const from = this.at
      this.at += length
      if (!isAscii(bytes, from, this.at)) decodeUtf8(bytes, from, this.at)
      if (previousAt >= 0 && !isBefore(bytes, previousAt, previousEnd, from, this.at)) {
        malformed('field names out of order')
      }
      previousAt = from
      previousEnd = this.at
      this.skip(depth + 1)
    }
  }
}

/** Returns where the value at `at` ends. It reads only the headers, so the content remains unchecked. */
export function skipValue(bytes: Uint8Array, at: number): number {
  for (let left = 1; left > 0; left--) {
    const head = bytes[at++] as number
    if (head < 0x80 || head >= 0xe0 || head === 0xc0 || head === 0xc2 || head === 0xc3) continue
    if (head < 0x90) left += 2 * (head & 0x0f)
    else if (head < 0xa0) left += head & 0x0f
    else if (head < 0xc0) at += head & 0x1f
    else {
      const a = bytes[at] as number
      const b = bytes[at + 1] as number
      const long = a * 0x100_0000 + b * 0x1_0000 + (bytes[at + 2] as number) * 0x100 + (bytes[at + 3] as number)
      if (head === 0xc4 || head === 0xd9) at += 1 + a
      else if (head === 0xc5 || head === 0xda) at += 2 + a * 0x100 + b
      else if (head === 0xc6 || head === 0xdb) at += 4 + long
      else if (head === 0xcc || head === 0xd0) at += 1
      else if (head === 0xcd || head === 0xd1) at += 2
      else if (head === 0xce || head === 0xd2) at += 4
      else if (head === 0xcb) at += 8
      else if (head === 0xdc || head === 0xde) {
        at += 2
        left += (a * 0x100 + b) * (head === 0xdc ? 1 : 2)
      } else if (head === 0xdd || head === 0xdf) {
        at += 4
        left += long * (head === 0xdd ? 1 : 2)
      } else malformed('unknown header')
    }
    if (!(at <= bytes.length)) malformed('truncated')
  }
  return at
}

/** Decodes a canonical value. Throws `malformed` for any other bytes. */
export function decodeValue(bytes: Uint8Array): Value {
  const reader = new Reader(bytes)
  const value = reader.value()
  reader.finish()
  return value
}

/**
 * Decodes a value, or returns undefined if the bytes are not canonical. Only a faulty peer sends such bytes. Callers
 * skip the value, and since every replica skips the same values, the replicas still agree.
 */
export function tryDecodeValue(bytes: Uint8Array): Value | undefined {
  try {
    return decodeValue(bytes)
  } catch {
    return undefined
  }
}
