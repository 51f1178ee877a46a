/**
 * Consistent views of the entries of a space at one instant, for readers that run concurrently with writers. They
 * combine a store snapshot with copies of the entries that were not yet stored.
 */
import { assert } from '../../base/assert.ts'
import { compareUtf8 } from '../../base/encoding/bytes.ts'
import type { Row, RowReader } from '../../base/row-interfaces.ts'
import { nextVersion } from '../../crdt/change-set.ts'
import type { StoredEntry } from './entry.ts'
import { KeyWriter, entryKeyOf, table } from '../rows/row-keys.ts'
import type { SpaceBase } from '../rows/space-base.ts'
import type { Entries } from './space-entries.ts'

interface ReadableSpace extends SpaceBase {
  readonly entries: Entries
}

const rowKeys = new KeyWriter()
const noCells = new Uint8Array(0)

function readEntry({ entries, number }: ReadableSpace, rows: RowReader, key: string): StoredEntry {
  return entries.fromRow(key, rows.get(rowKeys.start(table.entry).short(number).text(key).bytes) ?? noCells, rows)
}

/**
 * The view of a query, which reads few entries and ends soon. Opening it copies nothing. Instead, until it is disposed
 * of, the space shows it each entry that is about to change.
 */
export class CopyOnWriteSnapshot implements Disposable {
  readonly #space: ReadableSpace
  readonly #rows: RowReader
  readonly #prefix: string
  readonly #storedBatch: number
  /** The entries that were changed or stored later, as they were before. Undefined if the store snapshot has that state. */
  readonly #preserved = new Map<string, StoredEntry | undefined>()

  /** `rows` must be a snapshot of the store that was taken just before this call, with no `await` in between. */
  constructor(space: ReadableSpace, rows: RowReader, prefix: string) {
    this.#space = space
    this.#rows = rows
    this.#prefix = prefix
    this.#storedBatch = space.entries.storedBatch
    space.entries.snapshots = [...space.entries.snapshots, this]
  }

  preserve(entry: StoredEntry): void {
    if (!entry.key.startsWith(this.#prefix) || this.#preserved.has(entry.key)) return
    this.#preserved.set(entry.key, entry.dirtyIn > this.#storedBatch ? entry.copy(this.#rows) : undefined)
  }

  /** Returns an entry under the prefix, as an object that later writes do not change. */
  get(key: string): StoredEntry {
    if (this.#preserved.has(key)) return this.#preserved.get(key) ?? readEntry(this.#space, this.#rows, key)
    // The entry is still as the view shows it, so it can be read through the cache, for the next query too.
    const { entries } = this.#space
    const entry = entries.get(key)
    const copy = entry.copy(this.#rows)
    entries.releaseEntry(entry)
    return copy
  }

  [Symbol.dispose](): void {
    const { entries } = this.#space
    entries.snapshots = entries.snapshots.filter((snapshot) => snapshot !== this)
  }
}

/** The view of a listing, which its caller may keep open for any time. It copies at once, and costs writers nothing. */
export class ReadSnapshot {
  readonly #space: ReadableSpace
  readonly #rows: RowReader
  /**
   * The in-memory version number at the creation of this view. A cached entry with a higher number was changed or
   * loaded later, so the view must not use it.
   */
  readonly #version: number = nextVersion()
  /** Copies of the entries that had changes not yet on disk when this view was created, sorted by key. */
  readonly unstored: readonly StoredEntry[]
  #next = 0

  /**
   * `rows` must be a snapshot of the store that was taken just before this call, with no `await` in between. The view
   * lists the keys that begin with `prefix` and sort after `after`.
   */
  constructor(space: ReadableSpace, rows: RowReader, prefix: string, after: string) {
    this.#space = space
    this.#rows = rows
    const keys = space.entries.unstored(prefix)
    this.unstored = (after === '' ? keys : keys.filter((key) => compareUtf8(key, after) > 0)).map((key) => {
      const entry = space.entries.cached(key)
      assert(entry !== undefined, 'an entry stays in memory until the store has it')
      return entry.copy(rows)
    })
  }

  /**
   * Yields the entries up to the last row of `page`, or all remaining entries if there is no page. Read each entry
   * before advancing the generator, because the entry may be the live cached object, which later writes change.
   */
  *entries(page?: readonly Row[]): Generator<StoredEntry, void, void> {
    for (const [rowKey, row] of page ?? []) {
      const key = entryKeyOf(rowKey)
      yield* this.#unstoredBefore(key)
      if (this.unstored[this.#next]?.key === key) yield this.liveOrCopy(this.unstored[this.#next++] as StoredEntry)
      else yield this.#unchanged(key) ?? this.#space.entries.fromRow(key, row, this.#rows)
    }
    if (page === undefined) yield* this.#unstoredBefore(undefined)
  }

  /** Returns an entry as an object that later writes do not change. */
  copyOf(key: string): StoredEntry {
    return (
      this.unstored.find((copy) => copy.key === key) ??
      this.#unchanged(key)?.copy(this.#rows) ??
      readEntry(this.#space, this.#rows, key)
    )
  }

  *#unstoredBefore(key: string | undefined): Generator<StoredEntry, void, void> {
    for (let copy = this.unstored[this.#next]; copy !== undefined; copy = this.unstored[this.#next]) {
      if (key !== undefined && compareUtf8(copy.key, key) >= 0) return
      this.#next++
      yield this.liveOrCopy(copy)
    }
  }

  /** Returns the cached entry, with its memos, if it still equals this copy. It is valid until the next write. */
  liveOrCopy(copy: StoredEntry): StoredEntry {
    return this.#unchanged(copy.key) ?? copy
  }

  /** Returns the cached entry if it has not changed since the view was created. */
  #unchanged(key: string): StoredEntry | undefined {
    const entry = this.#space.entries.cached(key)
    return entry !== undefined && entry.version < this.#version ? entry : undefined
  }
}
