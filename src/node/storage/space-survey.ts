/**
 * Finds out at startup which scans of which spaces would be empty. Several components scan every space after a start,
 * and the health report does so each time. With thousands of small spaces, one pass over the store is far cheaper.
 */
import { SkeinError } from '../../base/errors.ts'
import type { Row, RowScanner } from '../../base/row-interfaces.ts'
import type { Space } from '../../replica/space.ts'
import { entryKeyOf, spaceNumberOf, spaceRange, table, tableRange } from '../../replica/rows/row-keys.ts'

/** With fewer spaces, the empty scans cost less than reading rows at startup. */
const minSpacesToSurvey = 100

interface FirstRows {
  readonly rows: readonly Row[]
  /** Whether the space has no further rows in the table. */
  readonly isAll: boolean
}

/** Call this after the spaces have been loaded, and before any of them changes. */
export async function surveySpaces(store: RowScanner, spaces: readonly Space[]): Promise<void> {
  if (spaces.length < minSpacesToSurvey) return
  const byNumber = new Map(spaces.map((space) => [space.number, space]))
  try {
    for await (const [number, { rows, isAll }] of firstRowsOfSpaces(store, table.entry)) {
      const keys = rows.map(([key]) => entryKeyOf(key))
      byNumber.get(number)?.entries.initials.load(keys, isAll)
    }
    for await (const [number] of firstRowsOfSpaces(store, table.expiry)) byNumber.delete(number)
    for (const { expiries } of byNumber.values()) expiries.nextMs = expiries.floorMs = Infinity
  } catch (error) {
    // A row is corrupt. The remaining spaces are scanned as usual, and the reader of that row gets the error.
    if (!(error instanceof SkeinError)) throw error
  }
}

/** Yields the first rows of each space that has any in the table. Reads at most two pages of each. */
async function* firstRowsOfSpaces(store: RowScanner, tableId: number): AsyncGenerator<readonly [number, FirstRows]> {
  let range = tableRange(tableId)
  for (;;) {
    const page = await firstPage(store.range(range))
    const groups = [...Map.groupBy(page, ([key]) => spaceNumberOf(key).value)]
    const last = groups.pop()
    if (last === undefined) return
    for (const [number, rows] of groups) yield [number, { rows, isAll: true }]
    // The last space may continue beyond the page. Start the next page with it, unless it fills this one.
    const [number, rows] = last
    const { gte, lt } = spaceRange(tableId, number)
    if (groups.length === 0) yield [number, { rows, isAll: false }]
    range = { ...range, gte: groups.length === 0 ? lt : gte }
  }
}

export async function firstPage(pages: AsyncIterable<readonly Row[]>): Promise<readonly Row[]> {
  for await (const page of pages) return page
  return []
}
