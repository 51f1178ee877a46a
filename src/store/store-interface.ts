/**
 * The contract between a node and its row store: synchronous point reads, ordered scans of a snapshot, atomic batches of
 * rows, and a redo log for what is committed between two batches. There are two adapters (level.ts, memory-store.ts).
 * Any other must pass store.suite.ts.
 *
 * Every adapter guarantees:
 *
 * - A batch is visible and durable as a whole or not at all. Batches persist in write order, so a crash leaves a prefix
 *   of them.
 * - A read returns the value that was written, or throws `store_corrupt`. It never returns corrupt data.
 * - Keys are in byte order, are not empty, and never start with `reservedByte`.
 *
 * The rest is up to the driver, the code that calls the store. It groups changes into commits, keeps one write in
 * flight at a time, and decides when to retry. Uncommitted rows are read from the replica, not from the store.
 */
import type { SkeinError } from '../base/errors.ts'
import type { Row, RowRange, RowReader, RowScanner, RowSink, ScanRange, Durability } from '../base/row-interfaces.ts'

export type { Row, RowRange }

const durabilityRank = { memory: 0, os: 1, disk: 2 } as const satisfies Record<Durability, number>

/** Reports whether durability `have` is at least as strong as `want`. */
export function satisfiesDurability(have: Durability, want: Durability): boolean {
  return durabilityRank[have] >= durabilityRank[want]
}

/**
 * Keys that start with this byte belong to the adapter. Users of the contract cannot write them, and scans never
 * return them.
 */
export const reservedByte = 0xff

export const allRows: RowRange = { gte: Uint8Array.of(0), lt: Uint8Array.of(reservedByte) }

/** What an adapter can do, and the reason for what it cannot. */
export interface StoreSupport {
  /** The durability of a batch, and of a synced record. */
  readonly durability: Durability
  /** Why `durability` is lower than `disk`. Absent if it is `disk`. */
  readonly reason?: string
  /** Whether the data survives `close`, so that the store can be opened again. */
  readonly persistent: boolean
}

/** A range of batches, by number and, if known, by wall time. */
export interface BatchRange {
  readonly from: number
  readonly to: number
  /**
   * The wall times, in milliseconds, that bound a range of missing batches. Nothing that was acknowledged before
   * `sinceMs` is missing. `untilMs` is the time of the last batch known to have been acknowledged.
   */
  readonly sinceMs?: number
  readonly untilMs?: number
}

/**
 * What the store found when it opened. The node logs the report, and uses it to decide whether it must catch up from
 * its peers before it serves requests.
 */
export interface OpeningReport {
  /**
   * The state in which the store was found. `fresh`: it was just created. `clean`: it was closed properly. `unclean`:
   * the process or the machine stopped without closing it.
   */
  readonly found: 'fresh' | 'clean' | 'unclean'
  /** Number of the last batch in the store, or 0. */
  readonly lastBatch: number
  /** The corrupt data directory was quarantined at `path`, and this store is new and empty. */
  readonly quarantined?: {
    readonly path: string
    readonly reason: string
    /** What may be lost unless peers have it. Absent if unknown. */
    readonly mayBeLost?: BatchRange
  }
  /**
   * Set if the database was too large to verify completely at opening. `scrub` verifies the tables that were skipped.
   */
  readonly hasUnread?: true
  /** Warnings for the log, for example about an integrity check that could not be made. */
  readonly warnings: readonly string[]
}

/** One operation of a batch. Without a value it is a deletion. */
export type BatchOperation = readonly [key: Uint8Array, value: Uint8Array | undefined]

/**
 * The rows of one checkpoint. Created by `Store.batch`, filled by the replica, written by the driver. Of several
 * operations on one key, the last one wins. `put` and `del` copy their arguments. A batch whose write was rejected
 * keeps its rows: it can be written again, also after adding more. A batch that was written cannot be used again.
 */
export interface Batch extends RowSink {
  /** The operations in order. Read it only until the batch is written. The list stays valid afterwards. */
  readonly operations: readonly BatchOperation[]
  readonly count: number
  /** The total size of the keys and values. */
  readonly sizeBytes: number
}

/** The state of the store at one moment. A snapshot keeps overwritten rows on disk until it is disposed of. */
export interface StoreSnapshot extends RowReader, RowScanner, Disposable {}

export interface CompactOptions {
  /**
   * Proceeds however little disk is free. A step writes only the rows that remain, so it may fit after deletions. If it
   * does not, writes fail until the store has recovered.
   */
  readonly isUrgent?: boolean
  /** Ends the compaction after its current step. */
  readonly signal?: AbortSignal
}

export interface ScrubOptions {
  /**
   * Makes the scrub suitable for the background: it pauses most of the time.
   */
  readonly isGentle?: boolean
  /** Verifies only the tables, which is much faster. It precedes a read of all rows, so that this meets no corrupt block. */
  readonly isTablesOnly?: boolean
  readonly signal?: AbortSignal
  readonly onProgress?: (progress: ScrubProgress) => void
}

interface ScrubProgress {
  readonly rows: number
  readonly files: number
  readonly sizeBytes: number
}

export interface Corruption {
  /** Relative to the data directory. Undefined if the corruption is in a row. */
  readonly file?: string
  readonly offset?: number
  /** The first and the last key that are known to be affected. Both may be unreadable. */
  readonly firstKey?: Uint8Array
  readonly lastKey?: Uint8Array
  readonly message: string
}

export interface ScrubReport extends ScrubProgress {
  readonly corruptions: readonly Corruption[]
  /** Set if a file is corrupt beyond the repair of single rows. It names the file and the remedy. */
  readonly corruptFile?: SkeinError
  /** False if `signal` ended it early. */
  readonly complete: boolean
}

/**
 * `open`: everything works. `failing`: the last write failed; reads work, and the next write tries to recover.
 * `reopening`: that recovery is running, and reads throw `busy` for some milliseconds. `closed`: after `close`.
 */
export type StoreStatus = 'open' | 'failing' | 'reopening' | 'closed'

export interface DiskSpace {
  readonly freeBytes: number
  readonly totalBytes: number
}

export interface Store extends RowReader, RowScanner, AsyncDisposable {
  readonly supports: StoreSupport
  readonly opening: OpeningReport
  readonly status: StoreStatus
  /** Number of the last batch that was written. The first is 1. */
  readonly lastBatch: number
  /**
   * A random id that changes whenever the store may have lost acknowledged batches: after a reboot, a restore or a copy
   * of the directory. If two opens see the same id, no batch was lost between them. Undefined if the store cannot tell.
   */
  readonly continuity?: Uint8Array | undefined
  /**
   * Set once a file is known to be corrupt beyond the repair of single rows. It names the file and the remedy. Reads that
   * need the corrupt part throw it, and so does `compact`.
   */
  readonly corruptFile?: SkeinError | undefined

  /**
   * Returns the value of a row. The replica calls this at any time. Throws `store_corrupt`, `closed`, or `busy` while
   * reopening.
   */
  get(key: Uint8Array): Uint8Array | undefined

  /**
   * Yields the rows of a range in pages, as they were at the first call of `next`. Later writes are not visible.
   *
   * The iteration never ends early without an error. It throws `store_corrupt` for a corrupt row, `closed` if the store
   * is closed meanwhile, and `busy` if it is reopened or has no room for the old rows. That also ends its snapshots,
   * and is no sign of damage: a background job scans again (see `retryWhileBusy`).
   */
  range(range: ScanRange): AsyncIterable<readonly Row[]>

  /** A snapshot to read several ranges as of one moment, for sync sessions and backups. Throws like `get`. */
  snapshot(): StoreSnapshot

  /**
   * Reports that the rows which every start needs have been read. If the process ends before that, they may be the cause,
   * and the next start verifies all files.
   */
  loaded?(): Promise<void>

  /**
   * Returns the records of the redo log that no batch covers, oldest first: those that a crash left behind. A second call
   * returns none. It must be called before `append`.
   */
  takeRecords(): readonly Uint8Array[]

  /**
   * Appends a record to the redo log, where it survives a crash of the process. A crash leaves a prefix of the records.
   * Returns false if the log has no room or has failed. The record may then have survived or not, and no other may be
   * appended until a batch covers its content.
   */
  append(record: Uint8Array): boolean

  /**
   * Makes the records so far survive a power failure. Only one call may be in flight. A result of false means the same
   * as from `append`.
   */
  syncRecords(): boolean | Promise<boolean>

  /**
   * An empty batch. It is cheap, and costs nothing if it is never written. Once it is written with at least one row, it
   * *covers* the records that were appended or taken before this call, and the store forgets those.
   */
  batch(): Batch

  /**
   * Commits a batch atomically. Only one call may be in flight (asserted). When the call resolves, reads show the
   * batch, and it is on disk.
   *
   * If the call rejects with `store_full` or `store_failed`, the batch is not acknowledged:
   * - It may still have reached the disk. Reads, or a later open, show all of it or none of it, and usually none.
   * - The caller must write the same rows again before any other rows, either in the same batch or in a batch that
   *   contains them.
   * - The next `write` first tries to recover the store. If the failed batch did reach the disk, it is not applied
   *   twice.
   *
   * After `store_corrupt`, which means that acknowledged batches are missing, or after `closed`, no retry can succeed.
   */
  write(batch: Batch): Promise<void>

  /**
   * Reads every row and file and verifies the checksums. A job runs it periodically. Reads and writes may continue.
   * Corruption is reported rather than thrown, but the call may throw `closed` or `busy`.
   */
  scrub(options?: ScrubOptions): Promise<ScrubReport>

  /**
   * Rewrites the store's files to erase old data. When it resolves, no file holds values that were overwritten or
   * removed before the call, or a covered record. Reads and writes may continue. Throws `busy` if a snapshot or a scan
   * keeps old values for too long.
   *
   * It rewrites only the files around changed rows, and frees disk step by step. Rather than fill the disk, it throws
   * `store_full` if less than `compactionRoomBytes`, and less than the store's size, is free. Calls run one at a time.
   */
  compact(options?: CompactOptions): Promise<void>

  /**
   * The wall time at which the last complete compaction began, or else the store was created. It is 0 if the store was
   * opened after an incomplete one.
   */
  readonly compactedMs: number

  /** Returns the size of the files that hold rows. */
  sizeBytes(): Promise<number>

  /**
   * Measures the disk that holds the store's files, cheaply enough to be called for every batch. Returns undefined if the
   * file system cannot tell. A user's quota does not show here.
   */
  diskSpace?(): DiskSpace | undefined

  /**
   * Waits for the write in flight, ends scans with `closed`, and marks the store as closed properly. May be called
   * twice.
   */
  close(): Promise<void>
}
