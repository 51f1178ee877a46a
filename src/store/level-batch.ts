/**
 * The row format in LevelDB, where each value is followed by a checksum over key and value, and the batch that collects
 * such rows.
 */
import type { ScanRange } from '../base/row-interfaces.ts'
import { assert } from '../base/assert.ts'
import { SkeinError } from '../base/errors.ts'
import { checksum32, checksumView, hash128, lanes } from '../base/encoding/murmur-hash.ts'
import type { Level } from 'level'
import { assertUserKey } from './memory-store.ts'
import type { Batch, BatchOperation } from './store-interface.ts'

export type Database = Level<Uint8Array, Uint8Array>

const CHECKSUM_BYTES = 4
/**
 * Values up to this size are passed to LevelDB through a cached typed array view; see `Arena`. Nearly all rows are
 * shorter.
 */
const WINDOW_BYTES = 1024

/** Whether a stored value (the value and its checksum) is intact and belongs to this key. */
export function isIntact(key: Uint8Array, stored: Uint8Array): boolean {
  const end = stored.length - CHECKSUM_BYTES
  if (end < 0) return false
  const check = checksum32(stored, 0, end, checksum32(key, 0, key.length, 0))
  return (
    stored[end] === (check & 0xff) &&
    stored[end + 1] === ((check >>> 8) & 0xff) &&
    stored[end + 2] === ((check >>> 16) & 0xff) &&
    stored[end + 3] === check >>> 24
  )
}

/**
 * Returns a plain Uint8Array view of a Buffer from LevelDB. Readers expect `slice` to copy, and a Buffer's `slice` does
 * not.
 */
export function withoutBuffer(buffer: Uint8Array, length: number = buffer.length): Uint8Array {
  return new Uint8Array(buffer.buffer, buffer.byteOffset, length)
}

export function checkedValue(
  key: Uint8Array,
  stored: Uint8Array,
  isLenient: ScanRange['isLenient'] = false,
): Uint8Array {
  if (isIntact(key, stored)) return withoutBuffer(stored, stored.length - CHECKSUM_BYTES)
  if (typeof isLenient === 'function' ? isLenient(key) : isLenient) return new Uint8Array(0)
  throw new SkeinError('store_corrupt', 'Checksum mismatch in a row on disk.', {
    key: key.slice(),
    firstKey: key.slice(),
    lastKey: key.slice(),
  })
}

/**
 * The internal methods of a chained batch in the `level` package, which abstract-level reserves for implementors. They
 * are used because they let one batch be cleared and reused.
 *
 * The public methods need a new batch for every write. A batch's native memory is freed only by garbage collection, and
 * V8 does not know its size, so under load dead batches added up to 300 MB. The public methods also allocate an object
 * per row, and repeat checks that `LevelBatch` has already made.
 */
interface NativeBatch {
  readonly db: Database
  _clear(): void
  _put(key: Uint8Array, value: Uint8Array): void
  _del(key: Uint8Array): void
  _write(options: { readonly sync: boolean }): Promise<void>
  /** Frees the batch. The database keeps a reference to every batch until this is called. */
  close(): Promise<void>
}

function emptyBatch(arena: Arena, database: Database): NativeBatch {
  if (arena.native?.db !== database) arena.native = database.batch() as unknown as NativeBatch
  arena.native._clear()
  return arena.native
}

/**
 * A buffer that successive batches reuse for their rows. LevelDB takes each value as a typed array, and creating a
 * typed array costs more than copying a short value. So `viewOf` copies a short value to a scratch area at the start of
 * the buffer, and returns a cached view of that length.
 */
export class Arena {
  native: NativeBatch | undefined
  bytes: Uint8Array = new Uint8Array(8192)
  view: DataView = new DataView(this.bytes.buffer)
  /** Four words per row: start, key length, stored length (-1 for a deletion), checksum. */
  table: Int32Array = new Int32Array(512)
  tableBytes: Uint8Array = new Uint8Array(this.table.buffer)
  #windows: (Uint8Array | undefined)[] = []

  /** Grows to at least `needBytes` and keeps the first `usedBytes`. */
  grow(usedBytes: number, needBytes: number): void {
    const grown = new Uint8Array(Math.max(2 * this.bytes.length, needBytes))
    grown.set(this.bytes.subarray(0, usedBytes))
    this.bytes = grown
    this.view = new DataView(grown.buffer)
    this.#windows = []
  }

  growTable(): void {
    const grown = new Int32Array(2 * this.table.length)
    grown.set(this.table)
    this.table = grown
    this.tableBytes = new Uint8Array(grown.buffer)
  }

  /** A view of a value's bytes, valid until the next call. */
  viewOf(start: number, length: number): Uint8Array {
    if (length > WINDOW_BYTES) return new Uint8Array(this.bytes.buffer, start, length)
    this.bytes.copyWithin(0, start, start + length)
    return (this.#windows[length] ??= new Uint8Array(this.bytes.buffer, 0, length))
  }
}

/**
 * A batch that collects its rows, with their checksums, in one growing buffer (`Arena`). Each row is also copied to
 * LevelDB as it is added. The buffer is independent of the database handle, so a failed write can be repeated after the
 * database is reopened.
 */
export class LevelBatch implements Batch {
  /** The position up to which this batch covers the redo log. */
  readonly redoPosition: number
  readonly #arena: Arena
  readonly #database: () => Database
  /**
   * The LevelDB batch to which rows are copied as they are added. Undefined if no LevelDB batch was available for
   * reuse, or if a write has already consumed it. In that case `native()` builds a LevelDB batch from the buffer.
   */
  #native: NativeBatch | undefined
  #at = WINDOW_BYTES
  count = 0
  sizeBytes = 0
  spent = false

  constructor(arena: Arena, database: () => Database, redoPosition: number) {
    this.redoPosition = redoPosition
    this.#arena = arena
    this.#database = database
    // Reuse the arena's LevelDB batch if it has one. Otherwise leave creating one until the write, because the database
    // would leak a batch that is created but never written.
    if (arena.native !== undefined && arena.native.db === database()) this.#native = emptyBatch(arena, database())
  }

  put(key: Uint8Array, value: Uint8Array): void {
    const stored = value.length + CHECKSUM_BYTES
    const start = this.#begin(key, stored)
    const { bytes, view } = this.#arena
    const from = start + key.length
    bytes.set(value, from)
    const end = from + value.length
    const check = checksumView(view, from, end, checksumView(view, start, from, 0))
    bytes[end] = check
    bytes[end + 1] = check >>> 8
    bytes[end + 2] = check >>> 16
    bytes[end + 3] = check >>> 24
    this.#end(start, key.length, stored, check)
    this.sizeBytes += value.length
    this.#native?._put(key, this.#arena.viewOf(from, stored))
  }

  del(key: Uint8Array): void {
    const start = this.#begin(key, 0)
    this.#end(start, key.length, -1, checksum32(key, 0, key.length, 1))
    this.#native?._del(key)
  }

  /** Returns a LevelDB batch that holds all rows. It is valid for one write. */
  native(): NativeBatch {
    const database = this.#database()
    const native = this.#native
    this.#native = undefined
    return native?.db === database ? native : this.#refill(database)
  }

  #refill(database: Database): NativeBatch {
    const native = emptyBatch(this.#arena, database)
    for (const [key, stored] of this.#storedRows()) {
      if (stored === undefined) native._del(key)
      else native._put(key, stored)
    }
    return native
  }

  get operations(): BatchOperation[] {
    assert(!this.spent, 'a batch that was written is not read')
    return Array.from(this.#storedRows(), ([key, stored]) => [key.slice(), stored?.slice(0, -CHECKSUM_BYTES)])
  }

  keys(): Uint8Array[] {
    return Array.from(this.#storedRows(), ([key]) => key.slice())
  }

  /** Yields views of the buffer, in which each value ends with its checksum. */
  *#storedRows(): Generator<BatchOperation> {
    const { bytes, table } = this.#arena
    for (let row = 0, stop = 4 * this.count; row < stop; row += 4) {
      const start = table[row] as number
      const from = start + (table[row + 1] as number)
      const stored = table[row + 2] as number
      yield [bytes.subarray(start, from), stored === -1 ? undefined : bytes.subarray(from, from + stored)]
    }
  }

  /**
   * Returns a hash that identifies the batch's content. It covers each row's lengths and checksum, in order, rather
   * than the row's bytes.
   */
  content(): Uint8Array {
    hash128(this.#arena.tableBytes, 0, 16 * this.count, 0x62, 0x61, 0x74, this.count)
    const content = new Uint8Array(16)
    for (let i = 0; i < 16; i++) content[i] = (lanes[i >> 2] as number) >>> (8 * (i & 3))
    return content
  }

  /** Marks the batch as written, and returns its buffer for reuse by the next batch. Called once, after the write. */
  spend(): Arena {
    this.spent = true
    return this.#arena
  }

  #begin(key: Uint8Array, storedLength: number): number {
    assertUserKey(key)
    assert(!this.spent, 'a batch that was written is not filled again')
    const arena = this.#arena
    const start = this.#at
    const need = start + key.length + storedLength
    if (need > arena.bytes.length) arena.grow(start, need)
    // Keys are so short that a loop is faster than `set`.
    const { bytes } = arena
    for (let i = 0; i < key.length; i++) bytes[start + i] = key[i] as number
    this.sizeBytes += key.length
    return start
  }

  #end(start: number, keyLength: number, storedLength: number, check: number): void {
    const row = 4 * this.count
    const arena = this.#arena
    if (row === arena.table.length) arena.growTable()
    const { table } = arena
    table[row] = start
    table[row + 1] = keyLength
    table[row + 2] = storedLength
    table[row + 3] = check
    this.#at = start + keyLength + Math.max(0, storedLength)
    this.count++
  }
}
