/** Reads writes back from an entry or the log, with their full values. */
import type { Entry } from '../../crdt/change-set.ts'
import type { CellWrite, Delta } from '../../crdt/delta.ts'
import type { Dot } from '../../crdt/version-vector.ts'
import { sameDot } from '../../crdt/cell-model-and-merge.ts'
import { log } from '../../crdt/types/log.ts'
import { text } from '../../crdt/types/text/text.ts'
import { isEdit } from '../rules/document.ts'
import { rebuildDeltas, type LiveCell } from '../rules/delta-edits.ts'
import type { SpaceView } from '../rules/space-view.ts'
import { byTime, cellNameOf, type CitedValue } from '../rules/finding.ts'

export type WriteSource = Pick<SpaceView, 'entry' | 'delta'>

/** Maximum cells of one type that are read from an entry. */
const maxCells = 4096

function liveCells(entry: Entry): LiveCell[] {
  const { key } = entry
  return entry.types().flatMap((type) => {
    const cells = entry.cells(type)
    const newest = type === log.id ? cells.last?.(maxCells) : undefined
    const live: LiveCell[] = []
    for (const [path, siblings] of newest?.slice(-maxCells) ?? cells.all()) {
      if (live.push({ key, type, path, siblings }) === maxCells) break
    }
    return live
  })
}

/**
 * Returns the writes whose values an entry still holds, oldest first. Text snapshots are excluded, because a snapshot
 * only compacts earlier edits and says nothing new on behalf of its author.
 */
export function liveWrites(entry: Entry): readonly Delta[] {
  const cells = liveCells(entry).filter((cell) => cell.type !== text.id || isEdit(cell))
  return rebuildDeltas(cells).toSorted(byTime)
}

/** Returns a delta from the log or, if it has been pruned, rebuilds it from its live values in these entries. */
export function writeAt(source: WriteSource, dot: Dot, keys: readonly string[]): Delta | undefined {
  const logged = source.delta(dot)
  if (logged !== undefined) return logged
  const cells = keys.flatMap((key) => liveCells(source.entry(key)))
  return rebuildDeltas(
    cells.map((cell) => ({ ...cell, siblings: cell.siblings.filter((own) => sameDot(own, dot)) })),
  )[0]
}

/** Returns what the delta with this dot wrote to a cell, if the log still has it. */
export function loggedWrite(
  source: WriteSource,
  dot: Dot,
  cell: Pick<CitedValue, 'key' | 'type' | 'path'>,
): CellWrite | undefined {
  return source.delta(dot)?.writes.find((write) => cellNameOf(write) === cellNameOf(cell))
}

/** Returns the content of a cited value from its entry or the log, if either still has it. */
export function writtenValue(source: WriteSource, citedValue: CitedValue): Uint8Array | undefined {
  const live = source.entry(citedValue.key).cells(citedValue.type).get(citedValue.path)
  return (live.find((sibling) => sameDot(sibling, citedValue)) ?? loggedWrite(source, citedValue, citedValue))?.value
}
