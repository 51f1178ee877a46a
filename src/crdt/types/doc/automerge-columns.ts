/**
 * Decodes the primitives of Automerge's binary format (specification version 1): LEB128 numbers, and run-length, delta
 * and boolean encoded columns. Every function rejects input that Automerge would mishandle.
 */
import { inflateRawSync } from 'node:zlib'
import { toHex } from '../../../base/encoding/bytes.ts'
import { BoundedReader, rejectBytes } from '../../../base/encoding/bounded-reader.ts'

/**
 * Bytes of an actor id in an Automerge change. Each operation names an actor. Automerge itself creates ids of 16 bytes.
 */
export const maxDocumentActorBytes = 64

/**
 * Maximum total size of the compressed parts of one cell after inflation. That is about sixty times the largest value
 * that a cell can hold.
 */
export const maxInflatedBytes: number = 16 * 1024 * 1024

export class ChunkReader extends BoundedReader {
  take(length: number): ChunkReader {
    this.view(length)
    return new ChunkReader(this.bytes, this.at - length, this.at)
  }

  rest(): Uint8Array {
    return this.bytes.subarray(this.at, this.end)
  }

  override uint(): number {
    const from = this.at
    const value = super.uint()
    if (this.at - from > 1 && this.bytes[this.at - 1] === 0) rejectBytes('non-minimal number')
    return value
  }

  /** Reads a signed LEB128 integer. Rejects values outside the safe integer range. */
  int(): number {
    let value = 0
    for (let scale = 1; ; scale *= 0x80) {
      const byte = this.byte()
      value += (byte & 0x7f) * scale
      if (scale > 2 ** 49) rejectBytes('number exceeds 2^53')
      if (byte < 0x80) {
        const signed = (byte & 0x40) === 0 ? value : value - scale * 0x80
        if (!Number.isSafeInteger(signed)) rejectBytes('number exceeds 2^53')
        return signed
      }
    }
  }

  /** Reads a LEB128 of up to 64 bits, rounded to the nearest JavaScript number. */
  wide(isSigned: boolean = false): number {
    let value = 0
    for (let scale = 1, length = 1; length <= 10; scale *= 0x80, length++) {
      const byte = this.byte()
      value += (byte & 0x7f) * scale
      if (byte < 0x80) return isSigned && (byte & 0x40) !== 0 ? value - scale * 0x80 : value
    }
    return rejectBytes('number exceeds 64 bits')
  }

  hex(length: number): string {
    return toHex(this.view(length))
  }

  hashes(): string[] {
    return Array.from({ length: this.count(32) }, () => this.hex(32))
  }

  actor(): string {
    const length = this.uint()
    if (length > maxDocumentActorBytes) rejectBytes(`actor id exceeds ${maxDocumentActorBytes} bytes`)
    return this.hex(length)
  }
}

export const noBytes: ChunkReader = new ChunkReader(new Uint8Array())

/** A column of numbers. The format allows null entries. */
export type NumberColumn = (number | null)[]

/** Decodes a run-length encoded column: repeat runs, literal runs and null runs. `readValue` reads one value. */
function decodeRuns<T>(reader: ChunkReader, rows: number, readValue: () => T): (T | null)[] {
  const values: (T | null)[] = []
  while (!reader.done) {
    const length = reader.int()
    const count = length === 0 ? reader.uint() : Math.abs(length)
    if (count === 0 || count > rows - values.length) rejectBytes('column has too many rows')
    const repeated = length > 0 ? readValue() : null
    for (let left = count; left > 0; left--) values.push(length < 0 ? readValue() : repeated)
  }
  return values
}

/** Returns the row count that a column declares, without allocating the rows. */
export function claimedRows({ bytes, at, end }: ChunkReader): number {
  const reader = new ChunkReader(bytes, at, end)
  let rows = 0
  while (!reader.done) {
    const length = reader.int()
    rows += length === 0 ? reader.uint() : Math.abs(length)
    for (let left = length > 0 ? 1 : -length; left > 0; left--) reader.uint()
  }
  return rows
}

function decodeDeltas(reader: ChunkReader, rows: number): NumberColumn {
  let sum = 0
  return decodeRuns(reader, rows, () => reader.int()).map((step) => {
    if (step === null) return null
    sum += step
    if (!Number.isSafeInteger(sum)) rejectBytes('number exceeds 2^53')
    return sum
  })
}

/** Decodes alternating runs of false and true. */
function decodeBooleans(reader: ChunkReader, rows: number): NumberColumn {
  const values: NumberColumn = []
  for (let value = 0; !reader.done; value = 1 - value) {
    const count = reader.uint()
    if (count > rows - values.length) rejectBytes('column has too many rows')
    if (count === 0 && values.length > 0) rejectBytes('empty run')
    for (let left = count; left > 0; left--) values.push(value)
  }
  return values
}

export function decodeStringColumn(reader: ChunkReader, rows: number): (string | null)[] {
  return decodeRuns(reader, rows, () => reader.string())
}

/**
 * Decodes a column. The low three bits of `spec` select the encoding. For a string column, returns the string lengths.
 */
export function decodeColumn(reader: ChunkReader, spec: number, rows: number): NumberColumn {
  if ((spec & 7) === 3) return decodeDeltas(reader, rows)
  if ((spec & 7) === 4) return decodeBooleans(reader, rows)
  if ((spec & 7) === 5) return decodeStringColumn(reader, rows).map((text) => text?.length ?? null)
  return decodeRuns(reader, rows, () => reader.uint())
}

/** The ids of the operation columns in Automerge's binary format. */
export const spec = {
  objectActor: 0x01,
  objectCounter: 0x02,
  keyActor: 0x11,
  keyCounter: 0x13,
  keyString: 0x15,
  insert: 0x34,
  action: 0x42,
  valueMeta: 0x56,
  value: 0x57,
  predCount: 0x70,
  predActor: 0x71,
  predCounter: 0x73,
  expand: 0x94,
  markName: 0xa5,
} as const

interface ColumnSpec {
  readonly spec: number
  readonly packed: boolean
  readonly length: number
}

const deflated = 8

export function columnSpecs(
  reader: ChunkReader,
  allowed: ReadonlySet<number>,
  allowCompression: boolean,
): ColumnSpec[] {
  const specs: ColumnSpec[] = []
  for (let left = reader.count(2); left > 0; left--) {
    const rawSpec = reader.uint()
    const packed = Math.floor(rawSpec / deflated) % 2 === 1
    const number = packed ? rawSpec - deflated : rawSpec
    if (packed && !allowCompression) rejectBytes('compressed column in a change')
    if (!allowed.has(number)) rejectBytes('unknown column')
    if (number <= (specs.at(-1)?.spec ?? -1)) rejectBytes('columns out of order')
    specs.push({ spec: number, packed, length: reader.uint() })
  }
  return specs
}

export type Columns = ReadonlyMap<number, ChunkReader>

/** The number of bytes that may still be inflated. */
export interface InflateBudget {
  left: number
}

export function columnData(reader: ChunkReader, specs: readonly ColumnSpec[], budget: InflateBudget): Columns {
  const columns = new Map<number, ChunkReader>()
  for (const { spec: number, packed, length } of specs) {
    const part = reader.take(length)
    columns.set(number, packed ? new ChunkReader(inflate(part.rest(), budget)) : part)
  }
  return columns
}

export function inflate(bytes: Uint8Array, budget: InflateBudget): Uint8Array {
  try {
    const options = { maxOutputLength: Math.max(1, budget.left), info: true }
    const { buffer, engine } = inflateRawSync(bytes, options) as unknown as {
      readonly buffer: Uint8Array
      readonly engine: { readonly bytesWritten: number }
    }
    budget.left -= buffer.length
    if (engine.bytesWritten === bytes.length) return buffer
  } catch {
    // Fall through and reject the data below.
  }
  return rejectBytes('compressed data is corrupt or too large')
}
