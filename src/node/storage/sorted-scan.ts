/**
 * Range scans over one snapshot of a space, in the order of the keys or of a sorted index. A scan sees every write that
 * preceded it: the postings of an index include the unstored changes, and in key order, unstored entries replace their
 * rows. So do entries with expired values, whose place in an index may differ without those.
 */
import { assert } from '../../base/assert.ts'
import { binaryString, compareBytes, fromBinaryString, utf8Binary } from '../../base/encoding/bytes.ts'
import { SkeinError } from '../../base/errors.ts'
import type { Row, RowRange, RowReader, RowScanner } from '../../base/row-interfaces.ts'
import type { StoredEntry } from '../../replica/entries/entry.ts'
import { decodeExpiryKey } from '../../replica/indexes/expiry-index.ts'
import type { CopyOnWriteSnapshot } from '../../replica/entries/read-snapshot.ts'
import { entryKeyOf, spaceRange, table } from '../../replica/rows/row-keys.ts'
import type { SortedIndex, SortRange } from '../../replica/indexes/sorted-index.ts'
import type { Space } from '../../replica/space.ts'
import { hiddenUnder, selectsKey } from '../../base/reserved-keys.ts'
import type { PostingCache, SortedPosting } from './posting-cache.ts'

/** No entry key or sort value begins with the byte 0xff, so it ends the range. */
export function startingWith(head: string): SortRange {
  return { gte: head, lt: `${head}\xff` }
}

/** Returns the part of a range that a scan reaches after `position`. */
export function rangeAfter({ gte, lt }: SortRange, position: string | undefined, isReversed: boolean): SortRange {
  if (position === undefined) return { gte, lt }
  return isReversed ? { gte, lt: position < lt ? position : lt } : { gte: position < gte ? gte : `${position}\x00`, lt }
}

export interface ScanOptions {
  /** Without an index, the ranges are those of entry keys. */
  readonly index?: SortedIndex | undefined
  /** Disjoint, and in ascending order. */
  readonly ranges: readonly SortRange[]
  readonly isReversed?: boolean
  /** How many rows the visitor is likely to need. */
  readonly expectedRows?: number | undefined
  /** Without an index: lets the scan skip an entry by the bytes of its row. */
  readonly mayMatch?: ((row: Uint8Array) => boolean) | undefined
}

/** Returns false to end the scan. The entry that `read` returns does not change, and is valid until the view closes. */
export type Visitor = (key: string, read: () => StoredEntry) => boolean

interface ViewParts {
  readonly space: Space
  /** The view shows only the entries that this prefix selects: see `selectsKey`. */
  readonly prefix: string
  readonly rows: RowReader & RowScanner
  readonly postings: PostingCache
  readonly entries: CopyOnWriteSnapshot
  /** The view omits the values that have expired by this time of the replica's wall clock. */
  readonly nowMs: number
  /** Returns a promise if other callers must run first. Throws if the scan must end. */
  readonly pause: () => Promise<void> | undefined
}

/** Rows that are rejected by their bytes take less time than reading the clock, which is thus done once for so many. */
const rowsPerPause = 64

export class SortedView {
  /** The number of rows under the prefix that the scans have examined. */
  scanned = 0
  readonly #parts: ViewParts
  /** The entries that replace their rows or postings. Undefined stands for one that has no value left. */
  readonly #unstored = new Map<string, StoredEntry | undefined>()
  readonly #changes: number
  readonly #storedBatch: number

  constructor(parts: ViewParts) {
    this.#parts = parts
    this.#changes = parts.space.entries.changes
    this.#storedBatch = parts.space.entries.storedBatch
  }

  /** The ranges of the keys that the prefix selects, in ascending order. */
  get keys(): readonly SortRange[] {
    const { prefix } = this.#parts
    const all = startingWith(utf8Binary(prefix))
    const hidden = startingWith(hiddenUnder(prefix))
    return [rangeAfter(all, hidden.gte, true), rangeAfter(all, hidden.lt, false)].filter(({ gte, lt }) => gte < lt)
  }

  /** Lets other callers run if it is their turn. A scan does this itself. */
  pause(): Promise<void> | undefined {
    return this.#parts.pause()
  }

  /**
   * An index must have been readable when the view was created. If its scan meets a corrupt row, the indexes are
   * rebuilt, so that a retry does not read that row.
   */
  async scan(options: ScanOptions, visit: Visitor): Promise<void> {
    try {
      await this.#scan(options, visit)
    } catch (error) {
      const { indexes } = this.#parts.space
      const isCorrupt = error instanceof SkeinError && error.code === 'store_corrupt'
      if (isCorrupt && indexes.sorted.some((index) => index === options.index)) indexes.rebuild()
      throw error
    }
  }

  /** Takes time in proportion to the expired values that the node has not removed yet. */
  async #hideExpired(range: RowRange): Promise<void> {
    const { prefix, rows, entries, nowMs, pause } = this.#parts
    const keys = new Set(this.#unstored.keys())
    for await (const page of rows.range(range)) {
      for (const [rowKey] of page) keys.add(decodeExpiryKey(rowKey).expiring.key)
      await pause()
    }
    for (const key of keys) {
      if (!selectsKey(prefix, key)) continue
      const entry = this.#unstored.get(key) ?? entries.get(key)
      const visible = entry.withoutExpired(nowMs)
      this.#unstored.set(key, visible.exists ? visible : undefined)
      await pause()
    }
  }

  async #scan(options: ScanOptions, visit: Visitor): Promise<void> {
    const { space, prefix, rows, entries, nowMs } = this.#parts
    const { index, ranges, isReversed = false, expectedRows } = options
    const { changes, storedBatch } = space.entries
    assert(changes === this.#changes && storedBatch === this.#storedBatch, 'a scan starts when its view is created')
    using postings = index && this.#parts.postings.open(index, rows)
    const expired = space.expiries.dueRange(nowMs)
    // Unstored entries have neither entry rows nor expiry rows by which the scan could find them.
    if (index === undefined || expired !== undefined)
      for (const key of space.entries.unstored(prefix)) this.#unstored.set(key, entries.get(key))
    if (expired !== undefined) await this.#hideExpired(expired)
    const head = index?.rowPrefix ?? binaryString(spaceRange(table.entry, space.number).gte)
    const unstored = [...this.#unstored.values()]
      .filter((entry): entry is StoredEntry => entry?.exists === true && selectsKey(prefix, entry.key))
      .flatMap((entry) => {
        const rowKeys = index?.rowKeys(entry) ?? [fromBinaryString(head + utf8Binary(entry.key))]
        return rowKeys.map((rowKey): UnstoredRow => ({ rowKey, entry }))
      })
      .sort((a, b) => (isReversed ? compareBytes(a.rowKey, b.rowKey) : compareBytes(b.rowKey, a.rowKey)))
    for (const range of isReversed ? ranges.toReversed() : ranges) {
      const gte = fromBinaryString(head + range.gte)
      const lt = fromBinaryString(head + range.lt)
      const inRange = unstored.filter(({ rowKey }) => compareBytes(rowKey, gte) >= 0 && compareBytes(rowKey, lt) < 0)
      const order = { isReversed, expectedRows }
      const pages = postings?.range({ ...range, ...order }) ?? rows.range({ gte, lt, ...order })
      if (!(await this.#scanRange(pages, inRange, options, visit))) return
    }
  }

  /** `unstored` is a stack: its last row comes first in the scan. Returns false if the visitor ended the scan. */
  async #scanRange(
    pages: AsyncIterable<readonly (Row | SortedPosting)[]>,
    unstored: UnstoredRow[],
    options: ScanOptions,
    visit: Visitor,
  ): Promise<boolean> {
    const { pause } = this.#parts
    const { index, mayMatch, isReversed } = options
    const direction = isReversed === true ? -1 : 1
    const visitUnstored = async (isDue: (rowKey: Uint8Array) => boolean): Promise<boolean> => {
      for (let next = unstored.at(-1); next !== undefined && isDue(next.rowKey); next = unstored.at(-1)) {
        const { entry } = next
        unstored.pop()
        this.scanned++
        if (!visit(entry.key, () => entry)) return false
        await pause()
      }
      return true
    }
    for await (const page of pages) {
      await pause()
      for (const row of page) {
        const next = unstored.at(-1)
        if (next !== undefined) {
          const reached = 'key' in row ? fromBinaryString((index as SortedIndex).rowPrefix + row.position) : row[0]
          const isDue = (rowKey: Uint8Array): boolean => direction * compareBytes(rowKey, reached) <= 0
          if (isDue(next.rowKey) && !(await visitUnstored(isDue))) return false
        }
        if (!('key' in row) && mayMatch?.(row[1]) === false) {
          if (++this.scanned % rowsPerPause !== 0) continue
        } else if (!this.#visitRow(row, visit)) return false
        const paused = pause()
        if (paused !== undefined) await paused
      }
    }
    return visitUnstored(() => true)
  }

  #visitRow(row: Row | SortedPosting, visit: Visitor): boolean {
    const { space, prefix, rows, entries } = this.#parts
    const key = 'key' in row ? row.key : entryKeyOf(row[0])
    if (!selectsKey(prefix, key) || this.#unstored.has(key)) return true
    this.scanned++
    return visit(key, () => ('key' in row ? entries.get(key) : space.entries.fromRow(key, row[1], rows)))
  }
}

interface UnstoredRow {
  readonly rowKey: Uint8Array
  readonly entry: StoredEntry
}

/** Keeps the first `count` items of an order, in memory proportional to `count`. Positions must be distinct. */
export class FirstItems<Item> {
  readonly #count: number
  readonly #isReversed: boolean
  #items: (readonly [position: string, item: Item])[] = []
  /** The last position that was kept when the list was last cut to `count` items. */
  #bound: string | undefined

  constructor(count: number, isReversed: boolean) {
    this.#count = count
    this.#isReversed = isReversed
  }

  /** Returns false if `count` items are known to precede this position. */
  wants(position: string): boolean {
    return this.#bound === undefined || position < this.#bound !== this.#isReversed
  }

  add(position: string, item: Item): void {
    if (!this.wants(position) || this.#items.push([position, item]) < 2 * this.#count) return
    this.#items = this.sorted()
    this.#bound = this.#items.at(-1)?.[0]
  }

  sorted(): (readonly [position: string, item: Item])[] {
    return this.#items.toSorted(([a], [b]) => (a < b !== this.#isReversed ? -1 : 1)).slice(0, this.#count)
  }
}
