/**
 * An in-memory sorted key-value table with cheap snapshots. The rows are kept in a sorted list of small chunks. A
 * snapshot shares these chunks with the table, and a shared chunk is copied only when it is next written. The cost of a
 * snapshot is therefore proportional to what was written since the previous snapshot.
 */
import { binaryString, compareBytes, fromBinaryString } from '../encoding/bytes.ts'
import type { Row, RowRange, ScanRange } from '../row-interfaces.ts'
import { firstIndex } from './binary-search.ts'

/** Rows in a chunk before it is split. Small enough to copy, large enough to keep the list of chunks short. */
const CHUNK_ROWS = 64
/**
 * Limits on one page of a range scan, the same as for LevelDB. A page is large enough to be worth an event-loop tick,
 * and small enough not to block the loop.
 */
const PAGE_ROWS = 512
const PAGE_BYTES = 256 * 1024

interface Chunk {
  readonly keys: Uint8Array[]
  readonly values: Uint8Array[]
  /**
   * The table's snapshot count (`#epoch`) when this chunk was created. If the count has increased since, the chunk may
   * be shared with a snapshot and must be copied before it is written.
   */
  readonly epoch: number
}

/** Rows with snapshots. Writes go into a map first, and are sorted when a range or a snapshot is requested. */
export class SortedRows {
  #chunks: Chunk[] = []
  #epoch = 0
  /**
   * The snapshot count (`#epoch`) when the `#chunks` array was last copied. If the count has increased since, a
   * snapshot shares the array.
   */
  #listEpoch = 0
  /**
   * Writes that are not in the chunks yet, indexed by row key as a binary string. An undefined value marks a deletion.
   */
  readonly #latest = new Map<string, Uint8Array | undefined>()

  get(key: Uint8Array): Uint8Array | undefined {
    const text = binaryString(key)
    return this.#latest.has(text) ? this.#latest.get(text) : find(this.#chunks, key)
  }

  put(key: Uint8Array, value: Uint8Array): void {
    this.#latest.set(binaryString(key), value)
  }

  del(key: Uint8Array): void {
    // If the row exists only as a pending write, drop that write instead of recording a deletion. Otherwise short-lived
    // rows would fill `#latest` with deletions, because the map is emptied only by a scan or a snapshot.
    if (find(this.#chunks, key) === undefined) this.#latest.delete(binaryString(key))
    else this.#latest.set(binaryString(key), undefined)
  }

  /** Moves the pending writes from `#latest` into the sorted chunks. */
  #sort(): void {
    for (const text of [...this.#latest.keys()].sort()) {
      const value = this.#latest.get(text)
      const key = fromBinaryString(text)
      if (value === undefined) this.#remove(key)
      else this.#insert(key, value)
    }
    this.#latest.clear()
  }

  #insert(key: Uint8Array, value: Uint8Array): void {
    const chunk = this.#writableChunk(key)
    const at = lowerBound(chunk.keys, key)
    if (at < chunk.keys.length && compareBytes(chunk.keys[at] as Uint8Array, key) === 0) {
      chunk.values[at] = value
      return
    }
    chunk.keys.splice(at, 0, key)
    chunk.values.splice(at, 0, value)
    if (chunk.keys.length > CHUNK_ROWS) {
      const half = CHUNK_ROWS / 2
      const upper = { keys: chunk.keys.splice(half), values: chunk.values.splice(half), epoch: this.#epoch }
      this.#chunks.splice(this.#chunks.indexOf(chunk) + 1, 0, upper)
    }
  }

  #remove(key: Uint8Array): void {
    const chunk = this.#writableChunk(key)
    const at = lowerBound(chunk.keys, key)
    chunk.keys.splice(at, 1)
    chunk.values.splice(at, 1)
    if (chunk.keys.length === 0) this.#chunks.splice(this.#chunks.indexOf(chunk), 1)
  }

  /** Returns a snapshot of the rows. Later writes to either copy do not affect the other. */
  copy(): SortedRows {
    this.#sort()
    this.#epoch++
    const copy = new SortedRows()
    copy.#chunks = this.#chunks
    copy.#epoch = this.#epoch
    return copy
  }

  /** The rows of a range as they are now, in order. */
  pages(range: ScanRange): Generator<Row[]> {
    const chunks = this.copy().#chunks
    return pages(range.isReversed === true ? descending(chunks, range) : ascending(chunks, range))
  }

  list(range: RowRange): readonly Row[] {
    return [...this.pages(range)].flat()
  }

  /** The chunk to which `key` belongs, copied if a snapshot may share it. */
  #writableChunk(key: Uint8Array): Chunk {
    if (this.#listEpoch !== this.#epoch) {
      this.#chunks = this.#chunks.slice()
      this.#listEpoch = this.#epoch
    }
    if (this.#chunks.length === 0) this.#chunks.push({ keys: [], values: [], epoch: this.#epoch })
    const at = chunkOf(this.#chunks, key)
    const chunk = this.#chunks[at] as Chunk
    if (chunk.epoch === this.#epoch) return chunk
    const copy = { keys: chunk.keys.slice(), values: chunk.values.slice(), epoch: this.#epoch }
    this.#chunks[at] = copy
    return copy
  }
}

/** The first position whose key is not below `key`. */
function lowerBound(keys: readonly Uint8Array[], key: Uint8Array): number {
  return firstIndex(keys.length, (at) => compareBytes(keys[at] as Uint8Array, key) >= 0)
}

/** Returns the index of the last chunk whose first key is at most `key`, or 0 if there is no such chunk. */
function chunkOf(chunks: readonly Chunk[], key: Uint8Array): number {
  const isAbove = (at: number): boolean => compareBytes((chunks[at] as Chunk).keys[0] as Uint8Array, key) > 0
  return firstIndex(chunks.length, isAbove, 1) - 1
}

function find(chunks: readonly Chunk[], key: Uint8Array): Uint8Array | undefined {
  if (chunks.length === 0) return undefined
  const chunk = chunks[chunkOf(chunks, key)] as Chunk
  const at = lowerBound(chunk.keys, key)
  const candidate = chunk.keys[at]
  return candidate !== undefined && compareBytes(candidate, key) === 0 ? chunk.values[at] : undefined
}

function* ascending(chunks: readonly Chunk[], { gte, lt }: RowRange): Generator<Row> {
  if (chunks.length === 0) return
  for (let c = chunkOf(chunks, gte); c < chunks.length; c++) {
    const { keys, values } = chunks[c] as Chunk
    for (let i = lowerBound(keys, gte); i < keys.length; i++) {
      const key = keys[i] as Uint8Array
      if (compareBytes(key, lt) >= 0) return
      yield [key, values[i] as Uint8Array]
    }
  }
}

function* descending(chunks: readonly Chunk[], { gte, lt }: RowRange): Generator<Row> {
  if (chunks.length === 0) return
  for (let c = chunkOf(chunks, lt); c >= 0; c--) {
    const { keys, values } = chunks[c] as Chunk
    for (let i = lowerBound(keys, lt) - 1; i >= 0; i--) {
      const key = keys[i] as Uint8Array
      if (compareBytes(key, gte) < 0) return
      yield [key, values[i] as Uint8Array]
    }
  }
}

function* pages(rows: Iterable<Row>): Generator<Row[]> {
  let page: Row[] = []
  let sizeBytes = 0
  for (const row of rows) {
    page.push(row)
    sizeBytes += row[0].length + row[1].length
    if (page.length >= PAGE_ROWS || sizeBytes >= PAGE_BYTES) {
      yield page
      page = []
      sizeBytes = 0
    }
  }
  if (page.length > 0) yield page
}
