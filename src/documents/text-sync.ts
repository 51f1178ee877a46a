/** What a synchronisation protocol needs to know about a text: what a delta did to it, and which updates it contains. */
import type { Cells } from '../crdt/crdt-type-interface.ts'
import type { Delta } from '../crdt/delta.ts'
import { yjs } from '../rich-text/libraries.ts'
import { materializeDocument } from '../crdt/type-helpers/materialized-document.ts'
import { isCompactedPath, MaterializedText } from '../crdt/types/text/materialized-text.ts'
import { text } from '../crdt/types/text/text.ts'
import { cellsIn, isLoose, sourcesOf } from '../crdt/types/text/yjs-cells.ts'
import type { Update } from '../crdt/types/text/yjs-check.ts'
import { deletedRanges } from '../crdt/types/text/yjs-encode.ts'

/** The effect of one delta on one text. */
interface TextChange {
  /** The Yjs updates that the delta added. Undefined if it has only a part of one, or removed cells, as an expiry does. */
  readonly updates: readonly Uint8Array[] | undefined
  readonly isDeletion: boolean
}

/** Describes what a delta did to the text at `key`. Compacted cells are omitted, because they hold nothing new. */
export function textChangeOf({ writes, clears }: Delta, key: string): TextChange {
  const cells = writes.filter((write) => write.key === key && write.type === text.id)
  const edits = cells.filter(({ path }) => !isCompactedPath(path))
  const values = edits.flatMap(({ value }) => value ?? [])
  const parsed = cellsIn(values)
  const isKnown = values.length === edits.length && !parsed.some(isLoose)
  const isCleared = clears.some((clear) => clear.key === key && (clear.type === 0 || clear.type === text.id))
  return {
    // Copy the bytes, because they are a view of a buffer that may be reused.
    updates: isKnown ? sourcesOf(parsed).map(({ bytes }) => new Uint8Array(bytes)) : undefined,
    // A compaction clears the entry too.
    isDeletion: isCleared && edits.length === cells.length,
  }
}

/** Reports whether some cell is not fully in the document, because it is faulty or waits for a predecessor. */
export function hasUnreadCells(cells: Cells): boolean {
  return materializeDocument(cells, MaterializedText).hasUnappliedCells
}

export function completePartOf(cells: Cells, update: Update): Update {
  return materializeDocument(cells, MaterializedText).completePart(cells, update)
}

/** Reports whether an update would leave the document unchanged. */
export function containsUpdate(cells: Cells, update: Update): boolean {
  const { store } = materializeDocument(cells, MaterializedText).doc
  const { findIndexSS, getState } = yjs()
  const ranges = [...update.sections.flatMap(({ structs }) => structs.slice(-1)), ...update.deletions]
  if (ranges.some(({ client, clock, length }) => clock + length > getState(store, client))) return false
  return [...deletedRanges([update])].every(([client, deleted]) => {
    const structs = store.clients.get(client) ?? []
    return deleted.every(({ clock, end }) =>
      structs.slice(findIndexSS(structs, clock), findIndexSS(structs, end - 1) + 1).every((struct) => struct.deleted),
    )
  })
}

/** Reports whether the state vector `later` includes everything in `earlier`. */
export function coversVector(later: Uint8Array, earlier: Uint8Array): boolean {
  const clocks = yjs().decodeStateVector(later)
  return [...yjs().decodeStateVector(earlier)].every(([client, clock]) => clock <= (clocks.get(client) ?? 0))
}
