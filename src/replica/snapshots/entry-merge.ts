/**
 * Divides the merge of one entry with a snapshot into steps. Both sides have their cells in name order, so each step
 * takes the next range of names. See snapshot-merge.ts.
 */
import { noSiblings, type Siblings } from '../../crdt/cell-model-and-merge.ts'
import type { NameTables, StoredSibling } from '../rows/cell-page.ts'
import type { StoredEntry } from '../entries/entry.ts'
import type { SnapshotRow } from './snapshot-rows.ts'
import { stepCost } from './step-cost.ts'

/** A cell that is merged counts as this many, because it takes 25 µs: far longer than one that is scanned or copied. */
const mergedCellCost = 2

/** Where the merge of an entry continues. */
export interface MergePosition {
  /** The cells before this name are merged. */
  readonly from: string
  /** No earlier chunk of the snapshot has one of the remaining cells. */
  readonly chunk: number
}

/** The snapshot's rows of one entry, each with the number of its chunk. */
export type StagedRows = Iterable<readonly [chunk: number, row: SnapshotRow]>

interface MergeStep {
  /** Every name in the step's range that either side has, with the snapshot's siblings. */
  readonly cells: ReadonlyMap<string, Siblings>
  readonly cost: number
  /** Undefined if this is the entry's last step. */
  readonly next: MergePosition | undefined
}

/** Reads the cells of the next step, at least one. It changes nothing, and throws if a row is corrupt. */
export function readMergeStep(
  entry: StoredEntry,
  rows: StagedRows,
  { from, chunk }: MergePosition,
  maxCells: number,
  numbers: NameTables,
): MergeStep {
  const local = localCells(entry, from, numbers)
  const staged = stagedCells(rows, from, numbers)
  const cells = new Map<string, Siblings>()
  let cost = 0
  let mine = local.next().value
  let theirs = staged.next().value
  for (;;) {
    const name = theirs === undefined || (mine !== undefined && mine.name < theirs.name) ? mine?.name : theirs.name
    if (name === undefined) return { cells, cost, next: undefined }
    chunk = theirs?.chunk ?? chunk
    if (cells.size > 0 && cost >= maxCells) return { cells, cost, next: { from: name, chunk } }
    const ownSiblings = mine?.name === name ? mine.siblings : noSiblings
    const otherSiblings = theirs?.name === name ? theirs.siblings : noSiblings
    cells.set(name, otherSiblings)
    cost += Math.max(costOf(ownSiblings), costOf(otherSiblings))
    if (mine?.name === name) mine = local.next().value
    if (theirs?.name === name) theirs = staged.next().value
  }
}

function costOf(siblings: Siblings): number {
  let sizeBytes = 0
  for (const { value } of siblings) sizeBytes += value.length
  return stepCost(mergedCellCost * siblings.length, sizeBytes)
}

interface LocalCell {
  readonly name: string
  readonly siblings: Siblings
}

function* localCells(entry: StoredEntry, from: string, numbers: NameTables): Generator<LocalCell, undefined, void> {
  for (let at: string | undefined = from; at !== undefined;) {
    const { page, end } = entry.chunkAt(at)
    for (const siblings of page.from('', numbers)) {
      const { name } = siblings[0] as StoredSibling
      if (name >= from) yield { name, siblings }
    }
    at = end
  }
}

interface StagedCell {
  readonly name: string
  readonly siblings: StoredSibling[]
  /** The chunk that has the cell's first sibling. The others may be in later chunks. */
  readonly chunk: number
}

function* stagedCells(rows: StagedRows, from: string, numbers: NameTables): Generator<StagedCell, undefined, void> {
  let cell: StagedCell | undefined
  for (const [chunk, { page }] of rows) {
    for (const [lone] of page.from('', numbers)) {
      const sibling = lone as StoredSibling
      const { name } = sibling
      if (name < from) continue
      if (name === cell?.name) cell.siblings.push(sibling)
      else {
        if (cell !== undefined) yield cell
        cell = { name, siblings: [sibling], chunk }
      }
    }
  }
  if (cell !== undefined) yield cell
}
