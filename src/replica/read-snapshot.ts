/**
 * A consistent view of the entries of a space at one instant, for a reader that runs concurrently with writers. It
 * combines a store snapshot with copies of the entries that were not yet stored.
 */
import { assert } from '../base/assert.ts'
import { compareUtf8 } from '../base/encoding/bytes.ts'
import type { Row, RowReader } from '../base/row-interfaces.ts'
import { nextVersion } from '../crdt/change-set.ts'
import type { StoredEntry } from './entry.ts'
import { KeyWriter, entryKeyOf, table } from './row-keys.ts'
import type { Space } from './space.ts'

const rowKeys = new KeyWriter()
const noCells = new Uint8Array(0)

export class ReadSnapshot {
  readonly #space: Space
  readonly #rows: RowReader
  /**
   * The in-memory version number at the creation of this view. A cached entry with a higher number was changed or
   * loaded later, so the view must not use it.
   */
  readonly #version: number = nextVersion()
  /** Copies of the entries that had changes not yet on disk when this view was created, sorted by key. */
  readonly unstored: readonly StoredEntry[]
  readonly #changes: number
  #next = 0

  /**
   * `rows` must be a snapshot of the store that was taken just before this call, with no `await` in between. The view
   * lists the keys that begin with `prefix` and sort after `after`.
   */
  constructor(space: Space, rows: RowReader, prefix: string, after: string) {
    this.#space = space
    this.#rows = rows
    this.#changes = space.entries.changes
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
      if (this.unstored[this.#next]?.key === key) yield this.#liveOrCopy(this.unstored[this.#next++] as StoredEntry)
      else yield this.#unchanged(key) ?? this.#space.entries.fromRow(key, row, this.#rows)
    }
    if (page === undefined) yield* this.#unstoredBefore(undefined)
  }

  /**
   * Returns an entry that is not among the `unstored` ones, as an object that later writes do not change. `row` is its
   * row, if the caller has read it.
   */
  stored(key: string, row?: Uint8Array): StoredEntry {
    const { entries, number } = this.#space
    if (row === undefined && entries.changes === this.#changes) {
      // The space is still as the view shows it, so the entry can be read through the cache, for the next query too.
      const entry = entries.get(key)
      const copy = entry.copy(this.#rows)
      entries.releaseEntry(entry)
      return copy
    }
    const cached = row === undefined ? this.#unchanged(key) : undefined
    if (cached !== undefined) return cached.copy(this.#rows)
    row ??= this.#rows.get(rowKeys.start(table.entry).short(number).text(key).bytes)
    return entries.fromRow(key, row ?? noCells, this.#rows)
  }

  /** Like `stored`, for any entry. */
  copyOf(key: string): StoredEntry {
    return this.unstored.find((copy) => copy.key === key) ?? this.stored(key)
  }

  *#unstoredBefore(key: string | undefined): Generator<StoredEntry, void, void> {
    for (let copy = this.unstored[this.#next]; copy !== undefined; copy = this.unstored[this.#next]) {
      if (key !== undefined && compareUtf8(copy.key, key) >= 0) return
      this.#next++
      yield this.#liveOrCopy(copy)
    }
  }

  #liveOrCopy(copy: StoredEntry): StoredEntry {
    const live = this.#unchanged(copy.key)
    // The reader copies an entry to summarise it. The live one may by now refer to rows that the snapshot lacks.
    return live?.isSummarized === true ? live : copy
  }

  /** Returns the cached entry if it has not changed since the view was created. */
  #unchanged(key: string): StoredEntry | undefined {
    const entry = this.#space.entries.cached(key)
    return entry !== undefined && entry.version < this.#version ? entry : undefined
  }
}
