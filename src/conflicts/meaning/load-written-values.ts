/** Reads writes back from an entry or the log, with their full values. Cases record only values up to 4 KiB. */
import type { Entry } from '../../crdt/change-set.ts'
import type { Delta } from '../../crdt/delta.ts'
import type { Dot } from '../../crdt/version-vector.ts'
import { sameDot } from '../../crdt/cell-model-and-merge.ts'
import { log } from '../../crdt/types/log.ts'
import { text } from '../../crdt/types/text.ts'
import type { BranchPart, Case } from '../record/case.ts'
import { isEdit } from '../rules/document.ts'
import { rebuildDeltas, type LiveCell, type Put } from '../rules/delta-edits.ts'
import { byTime } from '../rules/rule-interface.ts'
import type { SpaceView } from '../rules/space-view.ts'

/**
 * Total bytes of long values that one request to a conflict resolver includes in full. The conflict's own record holds
 * such values only in truncated form. Untuned.
 */
const maxRestoredBytes = 4_194_304

export type WriteSource = Pick<SpaceView, 'entry' | 'delta'>

/** Maximum cells of one type that are read from an entry. Untuned. */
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
  const cells = liveCells(entry).filter((cell) => cell.type !== text.id || isEdit(cell as LiveCell & Put))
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

/**
 * Returns a copy of a case with its long values filled in. A case omits values that are too long to record, so they are
 * read from the entries or the log if still available. The newest branches are filled in first, up to
 * `maxRestoredBytes` in total.
 */
export function withFullValues(source: WriteSource, stored: Case): Case {
  let leftBytes: number = maxRestoredBytes
  const restore = (dot: Dot, part: BranchPart): BranchPart => {
    if (part.omittedBytes === 0 || part.omittedBytes > leftBytes) return part
    const { key, type, path } = part
    const live = source.entry(key).cells(type).get(path)
    const { value } =
      live.find((sibling) => sameDot(sibling, dot)) ??
      source.delta(dot)?.writes.find((write) => write.key === key && write.type === type && write.path === path) ??
      {}
    if (value?.length !== part.omittedBytes) return part
    leftBytes -= value.length
    return { ...part, value, omittedBytes: 0 }
  }
  const restoreAll = (dot: Dot, parts: readonly BranchPart[]): BranchPart[] => parts.map((part) => restore(dot, part))
  const branches = stored.branches.toReversed().map((branch) => {
    return { ...branch, parts: restoreAll(branch, branch.parts), otherChanges: restoreAll(branch, branch.otherChanges) }
  })
  const ancestors = stored.ancestors.map((ancestor) => ({ ...ancestor, parts: restoreAll(ancestor, ancestor.parts) }))
  return { ...stored, branches: branches.reverse(), ancestors }
}
