/**
 * Converts a chunk of a snapshot into this node's row encoding. Most entries that a new node receives can then be
 * stored as they are, and the others are decoded from the same rows and merged cell by cell. See
 * docs/internals/decisions/sync.md#snapshots.
 */
import { Writer } from '../../base/encoding/msgpack.ts'
import { readSnapshot } from '../../crdt/canonical-snapshot.ts'
import { compareCells, type EncodedSibling } from '../../crdt/encoded-sibling.ts'
import { covers, type ReadonlyVector } from '../../crdt/version-vector.ts'
import { CellPage, writeLoneSibling, type NameTables } from '../rows/cell-page.ts'
import { chunkBytes } from '../entries/entry-chunks.ts'

/** The siblings that one chunk has of one entry. */
export interface SnapshotRow {
  /** Each sibling is encoded as a cell of its own, so a cell with concurrent siblings appears more than once. */
  readonly page: CellPage
  /**
   * Whether `page` is exactly the row that a join with a blank entry would produce, and needs no other rows. That is
   * not the case if a cell has several siblings, a sibling expires, the entry is too large for one row, or this node
   * has already seen a sibling and therefore removed it.
   */
  readonly isCopyable: boolean
}

/** Returns the rows of a chunk by key, in key order. `seen` is this node's version vector before the merge. */
export function rowsOfChunk(chunk: Uint8Array, numbers: NameTables, seen: ReadonlyVector): Map<string, SnapshotRow> {
  const rows = new Map<string, SnapshotRow>()
  const writer = new Writer(2 * chunk.length)
  let last: EncodedSibling | undefined
  let isCopyable = true
  const endRow = (key: string): void => {
    const page = new CellPage()
    page.hold(writer.finish())
    rows.set(key, { page, isCopyable: isCopyable && page.sizeBytes <= chunkBytes })
    isCopyable = true
  }
  readSnapshot(chunk, new Map(), (sibling) => {
    if (last !== undefined) {
      if (last.key !== sibling.key) endRow(last.key)
      else if (compareCells(last, sibling) === 0) isCopyable = false
    }
    if (sibling.expires !== 0 || covers(seen, sibling)) isCopyable = false
    writeLoneSibling(writer, sibling, numbers)
    last = sibling
  })
  if (last !== undefined) endRow(last.key)
  return rows
}
