/** Summarises the live siblings in an entry's cells of one type. The entry's version is derived from such summaries. */
import { cellKey, type Entry } from './change-set.ts'
import { SiblingSummary } from './sibling-summary.ts'
import type { TypeId } from './cell-model-and-merge.ts'
import type { Cells } from './crdt-type-interface.ts'

export function summarizeCells(type: TypeId, cells: Cells): SiblingSummary {
  const cached = cells.latest?.()
  if (cached !== undefined) return cached
  const latest = new SiblingSummary()
  for (const [path, siblings] of cells.all()) latest.addCell(cellKey(type, path), siblings)
  return latest
}

/** Summarises the live siblings of all types in the entry. */
export function summarizeEntry(entry: Entry): SiblingSummary {
  const latest = new SiblingSummary()
  for (const type of entry.types()) latest.join(summarizeCells(type, entry.cells(type)))
  return latest
}
