/**
 * Detects write batches that have vanished from the database. Every batch writes one extra row that describes the
 * batch, including a hash that chains from the previous batch's row. Only the most recent of these rows are retained.
 * When a store opens, it checks that their numbers have no gaps, that no older row remains, and that each hash follows
 * from the previous row. The header of level.ts explains what this check proves.
 */
import { equalBytes } from '../base/encoding/bytes.ts'
import { checksum32, hash128, lanes } from '../base/encoding/murmur-hash.ts'
import { isIntact, withoutBuffer, type Database } from './level-batch.ts'
import { CHAIN_BYTES, noBatch } from './high-water-mark.ts'
import { reservedByte } from './store-interface.ts'

/**
 * The number of recent batches whose description rows are retained. The value is enough to see recent history, and few
 * enough to read at every open.
 */
export const WINDOW_BATCHES = 1024

/**
 * Identifies the rows that describe batches. The key of such a row is `reservedByte`, this byte, and the batch number.
 */
const BATCH_ROW = 0x01
const BATCH_KEY_BYTES = 10
const BATCH_VALUE_BYTES = 60
export const reservedStart: Uint8Array = Uint8Array.of(reservedByte)

export interface BatchRow {
  readonly number: number
  readonly timeMs: number
  /** The position up to which this batch covers the redo log. */
  readonly redoPosition: number
  /** Hash of the batch's records. */
  readonly content: Uint8Array
  /** The hash of the previous batch's `chain` and of all the fields above. */
  readonly chain: Uint8Array
}

/** Returns the key of the row that describes a batch. */
export function batchKey(number: number): Uint8Array {
  const key = new Uint8Array(BATCH_KEY_BYTES)
  const view = new DataView(key.buffer)
  view.setUint16(0, (reservedByte << 8) | BATCH_ROW)
  view.setUint32(2, Math.floor(number / 2 ** 32))
  view.setUint32(6, number >>> 0)
  return key
}

/** Encodes the row that describes a batch, including its chain hash and checksum. */
export function batchValue(row: Omit<BatchRow, 'chain'>, previousChain: Uint8Array, key: Uint8Array): Uint8Array {
  const valueBytes = new Uint8Array(BATCH_VALUE_BYTES)
  const view = new DataView(valueBytes.buffer)
  view.setFloat64(0, row.number, true)
  view.setFloat64(8, row.timeMs, true)
  view.setFloat64(16, row.redoPosition, true)
  valueBytes.set(row.content, 24)
  // The previous batch's chain hash is the seed of this batch's hash.
  valueBytes.set(previousChain, 40)
  const seed1 = view.getUint32(40, true)
  const seed2 = view.getUint32(44, true)
  const seed3 = view.getUint32(48, true)
  const seed4 = view.getUint32(52, true)
  hash128(valueBytes, 0, 40, seed1, seed2, seed3, seed4)
  for (let lane = 0; lane < 4; lane++) view.setUint32(40 + 4 * lane, lanes[lane] as number, true)
  view.setUint32(56, checksum32(valueBytes, 0, 56, checksum32(key, 0, key.length, 0)), true)
  return valueBytes
}

/** Returns a copy of the chain hash in a row that `batchValue` encoded. */
export function chainOfBatch(value: Uint8Array): Uint8Array {
  return value.slice(40, 40 + CHAIN_BYTES)
}

function parseBatchRow(key: Uint8Array, value: Uint8Array): BatchRow | undefined {
  if (key.length !== BATCH_KEY_BYTES || key[1] !== BATCH_ROW || value.length !== BATCH_VALUE_BYTES) return undefined
  if (!isIntact(key, value)) return undefined
  const view = new DataView(value.buffer, value.byteOffset, value.byteLength)
  const number = view.getFloat64(0, true)
  if (!equalBytes(batchKey(number), key)) return undefined
  return {
    number,
    timeMs: view.getFloat64(8, true),
    redoPosition: view.getFloat64(16, true),
    content: value.slice(24, 40),
    chain: chainOfBatch(value),
  }
}

/**
 * Reads the rows that describe the most recent batches, and verifies their hash chain. Returns the rows in order or, if
 * they are inconsistent, a description of the problem.
 */
export async function readWindow(database: Database): Promise<readonly BatchRow[] | string> {
  const rows: BatchRow[] = []
  const iterator = database.iterator({ gte: reservedStart, highWaterMarkBytes: 256 * 1024 })
  try {
    for (;;) {
      const page = await iterator.nextv(WINDOW_BATCHES)
      if (page.length === 0) break
      for (const [key, value] of page as [Uint8Array, Uint8Array][]) {
        const row = parseBatchRow(withoutBuffer(key), withoutBuffer(value))
        if (row === undefined) return 'checksum mismatch in a batch row'
        rows.push(row)
      }
    }
  } finally {
    await iterator.close()
  }
  const head = rows.at(-1)
  if (head === undefined) return rows
  const first = Math.max(1, head.number - WINDOW_BATCHES + 1)
  for (let i = 0; i < rows.length; i++) {
    const row = rows[i] as BatchRow
    const expected = i === 0 ? first : (rows[i - 1] as BatchRow).number + 1
    if (row.number < expected) return `batch ${row.number} should have been deleted by a batch that is missing`
    if (row.number > expected) return `batches ${expected} to ${row.number - 1} are missing`
    const previous = i === 0 ? (row.number === 1 ? noBatch.chain : undefined) : (rows[i - 1] as BatchRow).chain
    if (previous && !equalBytes(expectedChain(row, previous), row.chain)) {
      return `batch ${row.number} does not chain from its predecessor`
    }
  }
  return rows
}

/** Computes the chain hash that a row should have, given its predecessor's. */
function expectedChain(row: BatchRow, previousChain: Uint8Array): Uint8Array {
  return chainOfBatch(batchValue(row, previousChain, batchKey(row.number)))
}
