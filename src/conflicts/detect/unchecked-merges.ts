/**
 * Reports merges that some rules could not check. Those rules compare deltas, which are unavailable if the data arrives
 * as a snapshot or the log has been pruned. A merge is reported only if each side had writes that the other had not
 * seen.
 */
import { none } from '../../base/collections/short-lists.ts'
import type { Delta } from '../../crdt/delta.ts'
import { covers, type Dot, type Seen } from '../../crdt/version-vector.ts'
import { hasDot, type Siblings } from '../../crdt/cell-model-and-merge.ts'
import { doc } from '../../crdt/types/doc.ts'
import { text } from '../../crdt/types/text.ts'
import type { MergedCell, MergedEntry } from '../../replica/space-observer-interface.ts'
import { dotName } from '../dot-codec.ts'
import type { Branch, CaseHead } from '../record/case.ts'
import type { UnnamedFinding } from '../record/finding.ts'
import { Edits, deletionOf, rebuildDeltas, touchOf, type LiveCell } from '../rules/delta-edits.ts'
import { byTime, watches, type ConflictRule, type RuleKind } from '../rules/rule-interface.ts'
import { hadSeen, type SpaceView } from '../rules/space-view.ts'
import { branchOf } from './finding-builder.ts'

/**
 * The pseudo-rule for reporting an unchecked merge. The subject of such a case is the list of rules that could not
 * check it.
 */
export const uncheckedMergeRule: Pick<RuleKind, 'name' | 'description' | 'severity' | 'safe' | 'decides' | 'advice'> = {
  name: 'unchecked',
  description: 'both sides of a merge had concurrent writes, and the log that these rules need has been pruned',
  severity: 'medium',
  safe: 'keep-both',
  decides: 'agent',
  advice:
    'Review what both sides wrote during the partition, then dismiss this conflict. The branches are only examples.',
}

/**
 * The kinds of rule that compare writes to different entries. Under these rules, any two concurrent writes may
 * conflict.
 */
const crossEntryRules = new Set(['stale', 'fence'])
/**
 * The kinds of rule that compare edits within one text or document. They can miss a conflict only if both sides of a
 * merge edited the same entry.
 */
const editRules = new Set(['text', 'document'])
const deletionRule = 'delete'

/**
 * What each side of a merge did to one entry. `ours` and `Here` refer to this node, and `theirs` and `There` to the
 * remote side.
 */
interface EntrySides {
  readonly key: string
  /** The values on this node (`ours`) and on the remote side (`theirs`) that the opposite side had not seen. */
  readonly ours: readonly LiveCell[]
  readonly theirs: readonly LiveCell[]
  /**
   * The ids of the CRDT types from which this node (`removedHere`) and the remote side (`removedThere`) have removed
   * values.
   */
  readonly removedHere: readonly number[]
  readonly removedThere: readonly number[]
}

/**
 * Tracks one merge of remote data, so that it is counted and reported only once. A merge is either a snapshot or a run
 * of consecutive deltas from one origin. Such a run is tracked only if it is concurrent with deltas that this node has
 * pruned from its log.
 */
interface Merge {
  hasOurs: boolean
  hasTheirs: boolean
  isCounted: boolean
  isReported: boolean
  /** One example write from each side, shown as the branches of the case. */
  ours?: Branch | undefined
  theirs?: Branch | undefined
}

export class UncheckedMerges {
  /** The number of merges that some rule could not check. */
  missed = 0
  #rules: readonly ConflictRule[] = none
  /** True if some rule relates different entries. Otherwise only concurrent changes to the same entry matter. */
  relatesEntries = false
  #isDefault = true
  readonly #snapshots = new WeakMap<Seen, Merge>()
  /** For each origin, the last delta passed to `applied` and its merge. Consecutive deltas belong to one merge. */
  readonly #origins = new Map<string, { readonly seq: number; readonly merge: Merge }>()

  use({ rules, version }: { readonly rules: readonly ConflictRule[]; readonly version: number }): void {
    const needsLog = ({ kind: { name } }: ConflictRule): boolean =>
      crossEntryRules.has(name) || editRules.has(name) || name === deletionRule
    this.#rules = rules.filter(needsLog)
    this.relatesEntries = rules.some(({ kind }) => crossEntryRules.has(kind.name))
    this.#isDefault = version === 0
  }

  /**
   * Examines an entry merged from a snapshot. `hasConflict` is true if a rule has already detected a conflict in it.
   */
  merged(entry: MergedEntry, hasConflict: boolean): readonly UnnamedFinding[] {
    if (this.#rules.length === 0) return none
    const { key, theirVector } = entry
    let merge = this.#snapshots.get(theirVector)
    if (merge === undefined) this.#snapshots.set(theirVector, (merge = newMerge(false)))
    if (merge.isReported) return none
    // A copied entry shows only that the remote side wrote, and one example of that is enough.
    if (entry.isCopy && merge.theirs !== undefined && !merge.hasOurs) return none
    const { cells } = entry
    const live = (select: (cell: MergedCell) => Siblings): LiveCell[] =>
      cells.map((cell) => ({ ...cell, key, siblings: select(cell) })).filter(({ siblings }) => siblings.length > 0)
    const removed = (side: 'mine' | 'theirs'): number[] =>
      cells.filter((cell) => cell[side].some((dot) => !hasDot(cell.merged, dot))).map(({ type }) => type)
    const sides = {
      key,
      ours: live(({ mine }) => mine.filter((dot) => !covers(theirVector, dot))),
      theirs: live(({ mine, merged }) => merged.filter((dot) => !hasDot(mine, dot))),
      removedHere: removed('theirs'),
      removedThere: removed('mine'),
    }
    return this.#observe(merge, sides, hasConflict)
  }

  /** Examines a remote delta whose writer had not seen deltas that have been pruned from the local log. */
  applied(space: SpaceView, delta: Delta, findings: readonly UnnamedFinding[]): readonly UnnamedFinding[] {
    if (this.#rules.length === 0) return none
    const last = this.#origins.get(delta.origin)
    const merge = last?.seq === delta.seq - 1 ? last.merge : newMerge(true)
    this.#origins.set(delta.origin, { seq: delta.seq, merge })
    const { puts, drops, deletions } = new Edits(delta)
    const isPruned = (dot: Dot): boolean =>
      !hadSeen(delta, space.seen(delta.origin), dot) && dot.origin !== delta.origin && dot.seq < space.floor(dot.origin)
    return [...new Set([...puts, ...drops, ...deletions].map(({ key }) => key))].flatMap((key) => {
      if (merge.isReported) return none
      const entry = space.entry(key)
      const edited = [text.id, doc.id].flatMap((type) =>
        Array.from(entry.cells(type).all(), ([path, siblings]) => ({ key, type, path, siblings })),
      )
      const ours = edited
        .map((cell) => ({ ...cell, siblings: cell.siblings.filter(isPruned) }))
        .filter(({ siblings }) => siblings.length > 0)
      const theirs = puts
        .filter((put) => put.key === key)
        .map((put) => ({ ...put, siblings: [{ ...delta, value: put.value, expires: put.expires }] }))
      // Detect that this node deleted the text, although the log no longer shows the deletion. A remote edit to a
      // deleted text has no visible effect, so the sign is a text that still reads as empty after the edit.
      const isDangling =
        ours.length === 0 && theirs.some(({ type }) => type === text.id) && text.read(entry.cells(text.id)).value === ''
      const isDeleted = deletions.some((deletion) => deletion.key === key)
      if (isDeleted) merge.theirs ??= branchOf(new Edits(delta), [deletionOf(key, 0, key)])
      merge.hasTheirs = true
      const removedHere = isDangling ? [text.id] : none
      const removedThere = isDeleted ? [text.id, doc.id] : none
      const hasConflict = findings.some(({ head }) => head.subject[0] === key)
      return this.#observe(merge, { key, ours, theirs, removedHere, removedThere }, hasConflict)
    })
  }

  #observe(merge: Merge, sides: EntrySides, hasConflict: boolean): readonly UnnamedFinding[] {
    const { ours, theirs, removedHere, removedThere } = sides
    merge.hasOurs ||= ours.length + removedHere.length > 0
    merge.hasTheirs ||= theirs.length + removedThere.length > 0
    merge.ours ??= exampleOf(ours)
    merge.theirs ??= exampleOf(theirs)
    if (!merge.hasOurs || !merge.hasTheirs) return none
    if (!merge.isCounted) this.missed++
    merge.isCounted = true
    const isEditUnchecked = !hasConflict && this.#rules.some((rule) => missesEdit(rule, sides))
    if (!isEditUnchecked && !this.relatesEntries) return none
    const examples = isEditUnchecked ? [exampleOf(ours), exampleOf(theirs)] : [merge.ours, merge.theirs]
    const branches = new Map(
      examples.flatMap((branch) => (branch === undefined ? none : [[dotName(branch), branch] as const])),
    )
    if (branches.size === 0) return none
    merge.isReported = true
    const { name, safe, decides } = uncheckedMergeRule
    const subject = this.#rules.map((rule) => rule.name).sort()
    const severity = this.#isDefault ? 'low' : uncheckedMergeRule.severity
    const head: CaseHead = { rule: name, kind: name, severity, safe, decides, subject, target: undefined, after: none }
    return [{ head, branches }]
  }
}

function newMerge(hasOurs: boolean): Merge {
  return { hasOurs, hasTheirs: false, isCounted: false, isReported: false }
}

function isEditable(type: number): boolean {
  return type === text.id || type === doc.id
}

function missesEdit(rule: ConflictRule, sides: EntrySides): boolean {
  if (!watches(rule, sides.key)) return false
  const { kind } = rule
  const isEdit = ({ type }: LiveCell): boolean => (kind.name === 'text' ? type === text.id : isEditable(type))
  const [editedHere, editedThere] = [sides.ours.some(isEdit), sides.theirs.some(isEdit)]
  if (kind.name !== deletionRule) return editRules.has(kind.name) && editedHere && editedThere
  // A deletion conflict is possible only if exactly one side edited the entry, and the other side removed values. If a
  // side removed values but also wrote some, it compacted the entry rather than deleting it.
  if (editedHere === editedThere) return false
  return (editedHere ? sides.removedThere : sides.removedHere).some(isEditable)
}

/** Returns the newest write among these values, as a branch. */
function exampleOf(cells: readonly LiveCell[]): Branch | undefined {
  const delta = rebuildDeltas(cells).toSorted(byTime).at(-1)
  return (
    delta &&
    branchOf(
      new Edits(delta),
      delta.writes.slice(0, 1).map((write) => touchOf(write, write.key)),
    )
  )
}
