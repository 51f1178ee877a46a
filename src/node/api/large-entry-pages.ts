/**
 * Paged reads of large entries. A response is built in one step that blocks all other requests, so its size is limited.
 * Larger entries are read in pages, each a range of cells or of list items.
 */
import { SkeinError } from '../../base/errors.ts'
import { limits } from '../../base/limits.ts'
import { CellMap } from '../../crdt/cell-map.ts'
import type { Path, Siblings } from '../../crdt/cell-model-and-merge.ts'
import type { Bookmark, Cells, CrdtType } from '../../crdt/crdt-type-interface.ts'
import { requireType } from '../../crdt/types/all-types.ts'
import type { StoredEntry } from '../../replica/entries/entry.ts'
import { siblingsOf, stampOf, type EntryRead, defaultTypeOf } from './untyped-entry-read.ts'
import type { CellSibling } from '../../handles/access-interface.ts'
import type { ItemPage } from '../../handles/jsonl-export-import.ts'
import { roughSize } from '../../base/encoding/value.ts'

/** Options for reading an entry. */
export interface EntryQuery {
  readonly type?: string | undefined
  readonly siblings?: boolean
  readonly newest?: number | undefined
  /** The number of cells or items per page. */
  readonly limit?: number | undefined
  readonly cursor?: string | undefined
}

/**
 * Stands in for an entry that is too large for a listing to include its value. If the entry can be read in pages,
 * `isLarge` is set. If its type does not support paging, `failure` is set instead.
 */
export interface LargeEntry extends Pick<EntryRead, 'key' | 'type' | 'by' | 'version' | 'failure'> {
  readonly value: undefined
  readonly isLarge?: true
}

export function describeLargeEntry(entry: StoredEntry): LargeEntry | undefined {
  const type = defaultTypeOf(entry)
  const stamp = type && stampOf(entry, type.id)
  if (type === undefined || stamp === undefined) return undefined
  const marker =
    type.readsIn === undefined ? ({ failure: 'response_too_large' } as const) : ({ isLarge: true } as const)
  return { key: entry.key, type: type.name, ...stamp, value: undefined, ...marker }
}

/** Counts the cells that the query reads. `newest` limits them to the newest items of a log. */
function countCells(entry: StoredEntry, { type, newest = Infinity }: EntryQuery): number {
  const id = type === undefined ? entry.types().at(-1) : requireType(type).id
  return Math.min(entry.count(id ?? 0) ?? 0, newest)
}

export function isTooLargeToRead(entry: StoredEntry, query: EntryQuery = {}): boolean {
  const maxCells = query.siblings === true ? limits.readSiblings : limits.readCells
  const isWhole = query.newest === undefined
  return countCells(entry, query) > maxCells || (isWhole && entry.cellBytes > limits.readBytes)
}

export function checkSize(entry: StoredEntry, query: EntryQuery): void {
  if (!isTooLargeToRead(entry, query)) return
  const { key, cellBytes: sizeBytes } = entry
  const cells = countCells(entry, query)
  const maxCells = query.siblings === true ? limits.readSiblings : limits.readCells
  const message = `${key} has ${cells} cells and ${sizeBytes} bytes, but a response is limited to ${maxCells} cells and ${limits.readBytes} bytes`
  throw new SkeinError('response_too_large', `${message}: read it in pages, with limit and cursor`, {
    key,
    cells,
    sizeBytes,
    maxCells,
    maxBytes: limits.readBytes,
  })
}

/**
 * The position after which the next page begins: the path of a cell, or a number of items. Writes shift that number, so
 * it counts only without a bookmark.
 */
export type EntryPagePosition = readonly [pathOrCount: Path | number, ...bookmark: Bookmark | readonly []]

interface EntryPage {
  /** The items in this page. Undefined if the type has no items, or if only its siblings can be paged. */
  readonly value: readonly unknown[] | undefined
  readonly siblings: readonly CellSibling[] | undefined
  /** Undefined on the last page. */
  readonly next: EntryPagePosition | undefined
}

interface EntryPageQuery {
  readonly type: string | undefined
  readonly siblings: boolean
  readonly after: EntryPagePosition | undefined
  readonly limit: number
}

export function readEntryPage(
  entry: StoredEntry,
  query: EntryPageQuery,
): (EntryPage & Pick<EntryRead, 'key' | 'type' | 'by' | 'version'>) | undefined {
  const type = query.type === undefined ? defaultTypeOf(entry) : requireType(query.type)
  const stamp = type && stampOf(entry, type.id)
  if (type === undefined || stamp === undefined) return undefined
  const cells = entry.cells(type.id)
  const page =
    type.readsIn === 'items' && !query.siblings ? readItemPage(type, cells, query) : readCellPage(type, cells, query)
  return { key: entry.key, type: type.name, ...stamp, ...page }
}

/** Yields all items of an entry that does not change meanwhile, in pages. It awaits `pause` between steps. */
export async function* allPagesOf(
  entry: StoredEntry,
  type: CrdtType,
  pause: () => Promise<void>,
): AsyncGenerator<ItemPage, void, void> {
  while (type.load?.(entry.cells(type.id), () => false) !== undefined) await pause()
  let after: EntryPagePosition | undefined
  do {
    const page = readEntryPage(entry, { type: type.name, siblings: false, after, limit: limits.pageItems })
    after = page?.next
    yield { value: page?.value, cursor: after }
    await pause()
  } while (after !== undefined)
}

function readItemPage(type: CrdtType, cells: Cells, { after, limit }: EntryPageQuery): EntryPage {
  const [itemsRead, id, position] = after ?? []
  const marked =
    typeof id === 'string' && typeof position === 'string' ? type.indexAfter?.(cells, [id, position]) : undefined
  const from = marked ?? (typeof itemsRead === 'number' ? itemsRead : 0)
  const items = type.slice?.(cells, from, from + limit + 1) ?? []
  let count = 0
  for (let sizeBytes = 0; count < Math.min(items.length, limit) && sizeBytes < limits.pageBytes; count++) {
    sizeBytes += roughSize(items[count])
  }
  const value = items.slice(0, count)
  if (count === items.length) return { value, siblings: undefined, next: undefined }
  const to = from + count
  return { value, siblings: undefined, next: [to, ...(type.bookmark?.(cells, to - 1) ?? ([] as const))] }
}

function readCellPage(type: CrdtType, cells: Cells, { after, limit, siblings }: EntryPageQuery): EntryPage {
  const from = typeof after?.[0] === 'string' ? after[0] : ''
  const page: (readonly [Path, Siblings])[] = []
  let sizeBytes = 0
  let next: Path | undefined
  for (const cell of cells.all(from)) {
    if (cell[0] === from) continue
    if (page.length >= limit || sizeBytes >= limits.pageBytes) {
      next = page.at(-1)?.[0]
      break
    }
    page.push(cell)
    for (const { value } of cell[1]) sizeBytes += value.length
  }
  const pageCells = new CellMap(cells.key, new Map(page))
  return {
    value: type.readsIn === 'cells' ? (type.read(pageCells).value as readonly unknown[]) : undefined,
    siblings: siblings ? siblingsOf(pageCells) : undefined,
    next: next === undefined ? undefined : [next],
  }
}
