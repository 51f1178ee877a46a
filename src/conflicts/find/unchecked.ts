/**
 * Reports merges that some rules could not check, because those rules compare deltas that a snapshot or a pruned log no
 * longer has. Nothing is reported unless each side had writes that the other had not seen.
 */
import { none } from '../../base/short-lists.ts'
import type { Delta } from '../../crdt/delta.ts'
import { covers, type Dot, type Seen } from '../../crdt/dot.ts'
import { hasDot, type Siblings } from '../../crdt/merge-cell.ts'
import { doc } from '../../crdt/types/doc.ts'
import { text } from '../../crdt/types/text.ts'
import type { MergedCell, MergedEntry } from '../../replica/space-observer.ts'
import { dotName } from '../dots.ts'
import type { Branch, CaseHead } from '../record/case.ts'
import type { UnnamedFinding } from '../record/finding.ts'
import type { RuleSet } from '../rule-set.ts'
import { Edits, deletionOf, rebuildDeltas, touchOf, type LiveCell } from '../rules/edits.ts'
import { byTime, watches, type ConflictRule, type RuleKind } from '../rules/rule.ts'
import { hadSeen, type SpaceView } from '../rules/space-view.ts'
import { branchOf } from './finding-builder.ts'

/** The pseudo-rule for such cases. Their subject is the list of rule names. */
export const uncheckedMergeRule: Pick<RuleKind, 'name' | 'says' | 'severity' | 'safe' | 'decides' | 'advice'> = {
  name: 'unchecked',
  says: 'both sides of a merge had written, and the history that these rules need was pruned',
  severity: 'medium',
  safe: 'keep-both',
  decides: 'agent',
  advice: 'Review what both sides wrote while they were apart, then dismiss this. The branches are only examples.',
}

/** Rules that relate any two entries, so any two writes may conflict. */
const crossEntryRules = new Set(['stale', 'fence', 'custom'])
/** Rules that can miss a conflict only in a text or document that both sides changed. */
const editRules = new Set(['text', 'document'])
const deletionRule = 'delete'

/** What the two sides did to one entry. */
interface EntrySides {
  readonly key: string
  /** Values that the other side had not seen. */
  readonly ours: readonly LiveCell[]
  readonly theirs: readonly LiveCell[]
  /** Types of which a side has removed values. */
  readonly removedHere: readonly number[]
  readonly removedThere: readonly number[]
}

/** One snapshot, or a run of deltas from an origin that had not seen a pruned part of this node's log. */
interface Merge {
  hasOurs: boolean
  hasTheirs: boolean
  isCounted: boolean
  isReported: boolean
  /** An example of each side. */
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
  /** For each origin, its last such delta. Consecutive deltas belong to one merge. */
  readonly #origins = new Map<string, { readonly seq: number; readonly merge: Merge }>()

  use({ rules, version }: RuleSet): void {
    const needsLog = ({ kind: { name } }: ConflictRule): boolean =>
      crossEntryRules.has(name) || editRules.has(name) || name === deletionRule
    this.#rules = rules.filter(needsLog)
    this.relatesEntries = rules.some(({ kind }) => crossEntryRules.has(kind.name))
    this.#isDefault = version === 0
  }

  /**
   * Examines an entry merged from a snapshot. `hasConflict` is true if a rule has already detected a conflict in it.
   */
  merged({ key, cells, theirVector }: MergedEntry, hasConflict: boolean): readonly UnnamedFinding[] {
    if (this.#rules.length === 0) return none
    const merge = this.#snapshots.get(theirVector) ?? newMerge(false)
    this.#snapshots.set(theirVector, merge)
    if (merge.isReported) return none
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
      // An edit has no visible effect if its text was deleted here.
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
  // A side that removed values and wrote none has deleted the entry. One that wrote too has only compacted it.
  if (editedHere === editedThere) return false
  return (editedHere ? sides.removedThere : sides.removedHere).some(isEditable)
}

/** The newest write among these values. */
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
