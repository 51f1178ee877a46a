/** Summarises the live siblings of an entry, from which its version follows. */
import { cellKey, type Entry } from './change.ts'
import { Latest } from './latest.ts'
import type { TypeId } from './merge-cell.ts'
import type { Cells } from './type.ts'

export function summarizeCells(type: TypeId, cells: Cells): Latest {
  const cached = cells.latest?.()
  if (cached !== undefined) return cached
  const latest = new Latest()
  for (const [path, siblings] of cells.all()) latest.addCell(cellKey(type, path), siblings)
  return latest
}

/** Covers all types of the entry. */
export function summarizeEntry(entry: Entry): Latest {
  const latest = new Latest()
  for (const type of entry.types()) latest.join(summarizeCells(type, entry.cells(type)))
  return latest
}
