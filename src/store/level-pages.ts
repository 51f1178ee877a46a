/** Reads a range of LevelDB one page at a time. */
import type { Database } from './level-batch.ts'
import type { Row, RowRange } from './store-interface.ts'

export const PAGE_ROWS = 512
const PAGE_BYTES = 256 * 1024

export type NativeSnapshot = ReturnType<Database['snapshot']>

export interface PageRequest extends RowRange {
  readonly isReversed: boolean
  readonly maxRows: number
  readonly fillCache: boolean
}

export interface StoredPage {
  /** Each value ends with its checksum, which has not been verified. */
  readonly rows: readonly Row[]
  /** The last key that the page covers, or undefined if it covers the rest of the range. */
  readonly endKey: Uint8Array | undefined
}

/**
 * Opens an iterator for this page alone. An iterator keeps the write buffers and tables of its moment, and the consumer
 * may be a slow peer.
 */
export async function readStoredPage(
  database: Database,
  { gte, lt, isReversed, maxRows, fillCache }: PageRequest,
  snapshot?: NativeSnapshot,
): Promise<StoredPage> {
  const options = { gte, lt, reverse: isReversed, fillCache, snapshot, highWaterMarkBytes: PAGE_BYTES }
  await using iterator = database.iterator(options)
  const rows: Row[] = []
  // Only an empty result shows that the range has ended. A short one may have reached `PAGE_BYTES`.
  for (let bytes = 0; rows.length < maxRows && bytes < PAGE_BYTES;) {
    const found = await iterator.nextv(maxRows - rows.length)
    if (found.length === 0) return { rows, endKey: undefined }
    for (const row of found) {
      rows.push(row)
      bytes += row[0].length + row[1].length
    }
  }
  // LevelDB skips a block that it cannot read, and the binding reports that only at the end of the range.
  iterator.seek(lt)
  await iterator.nextv(1)
  return { rows, endKey: rows.at(-1)?.[0] }
}

/** Divides a request after `key`, in the direction of the scan. */
export function splitAfter(request: PageRequest, key: Uint8Array): { head: PageRequest; rest: PageRequest } {
  if (request.isReversed) return { head: { ...request, gte: key }, rest: { ...request, lt: key } }
  const successor = new Uint8Array(key.length + 1)
  successor.set(key)
  return { head: { ...request, lt: successor }, rest: { ...request, gte: successor } }
}
