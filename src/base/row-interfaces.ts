/**
 * The interfaces through which the pure replica accesses rows without depending on the store. It reads synchronously
 * through a RowReader and writes finished rows to a RowSink. Keys are ordered by their bytes.
 */
export interface RowReader {
  /**
   * Returns the row's value, or undefined if there is no such row. The caller may keep the bytes, but must not change
   * them.
   */
  get(key: Uint8Array): Uint8Array | undefined
}

/** Receives the rows of one atomic batch. It must copy them before it returns, because callers reuse their buffers. */
export interface RowSink {
  put(key: Uint8Array, value: Uint8Array): void
  del(key: Uint8Array): void
}

export interface RowRange {
  readonly gte: Uint8Array
  readonly lt: Uint8Array
}

export interface ScanRange extends RowRange {
  /** Lists the rows in descending key order. */
  readonly isReversed?: boolean
  /** A hint that the reader will probably stop after this many rows, so that the first page need not be longer. */
  readonly expectedRows?: number | undefined
  /** Gives a row whose checksum is wrong an empty value, instead of throwing `store_corrupt`. A function selects the rows. */
  readonly isLenient?: boolean | ((key: Uint8Array) => boolean)
}

export type Row = readonly [key: Uint8Array, value: Uint8Array]

/** Pages of rows from one consistent snapshot, in key order. */
export interface RowScanner {
  range(range: ScanRange): AsyncIterable<readonly Row[]>
}

/**
 * What an acknowledged write survives:
 * - `memory`: nothing.
 * - `os`: a crash of the node's process, since the operating system has the write.
 * - `disk`: a power failure, since the write and all earlier ones were synced.
 */
export type Durability = 'memory' | 'os' | 'disk'

/**
 * The free disk that a step of a compaction needs, whatever the size of the store. LevelDB lets a table overlap 20 MiB
 * of the next level, and a step merges a slice of 8 MiB with at most one such table at each end.
 */
export const compactionRoomBytes: number = 64 * 1024 * 1024
