/**
 * Relates a case to the current state of its entries: which cells its branches dispute, which live values still belong
 * to the dispute, and whether later writes have ended it.
 */
import { equalBytes } from '../../base/encoding/bytes.ts'
import { digestOf } from '../../base/encoding/value-digest.ts'
import { limits } from '../../base/limits.ts'
import type { Value } from '../../base/encoding/value.ts'
import type { Entry } from '../../crdt/change-set.ts'
import type { Dot, OriginId } from '../../crdt/version-vector.ts'
import { summarizeCells } from '../../crdt/entry-summary.ts'
import { hasDot, type Sibling, type Siblings } from '../../crdt/cell-model-and-merge.ts'
import { claim, type ClaimState } from '../../crdt/types/claim.ts'
import { DeltaTouches, candidateOf, touchesOf, type Candidate } from '../detect/delta-touches.ts'
import { branchOf } from '../detect/finding-builder.ts'
import { restoreAgent } from '../system-keys.ts'
import { keysOf, type Branch, type BranchPart, type Case } from '../record/case.ts'
import { hasFields } from '../rules/deletion.ts'
import { Edits, rebuildDeltas, type LiveCell } from '../rules/delta-edits.ts'
import type { ConflictRule } from '../rules/rule-interface.ts'
import { sawUpTo, type SpaceView } from '../rules/space-view.ts'
import { textOverlap } from '../rules/text.ts'
import { CellSet, isObjectMarker, overlaps, type CellAddress } from './cell-set.ts'

/** Returns all changes that a branch made to the entries of its case. */
export function allParts({ parts, otherChanges }: Branch): readonly BranchPart[] {
  return otherChanges.length === 0 ? parts : [...parts, ...otherChanges]
}

/** Reports whether two changes are mutually exclusive. Values that were too long to record count as different. */
function collide(a: BranchPart, b: BranchPart): boolean {
  if (a.key !== b.key || (a.act !== 'put' && b.act !== 'put')) return false
  if (a.path !== b.path) return overlaps(a, b) && !isObjectMarker(a.value) && !isObjectMarker(b.value)
  return a.type === b.type && (a.value === undefined || b.value === undefined || !equalBytes(a.value, b.value))
}

/** Indexes the changes of a set of branches, to test whether another change is incompatible with any of them. */
class Collisions {
  readonly #parts: CellSet<BranchPart>
  readonly #deleted: ReadonlySet<string>
  readonly #written: ReadonlySet<string>

  constructor(branches: readonly Branch[]) {
    const parts = branches.flatMap(allParts)
    const keysWith = (wanted: string): Set<string> =>
      new Set(parts.flatMap(({ act, key }) => (act === wanted ? key : [])))
    this.#parts = new CellSet(parts)
    this.#deleted = keysWith('delete')
    this.#written = keysWith('put')
  }

  with(part: BranchPart): boolean {
    if (part.act === 'delete') return this.#written.has(part.key)
    if (part.act === 'put' && this.#deleted.has(part.key)) return true
    return this.#parts.overlapping(part).some((other) => other !== part && collide(part, other))
  }
}

const disputedByBranches = new WeakMap<readonly Branch[], readonly CellAddress[]>()

/**
 * Returns the cells to which the branches of a case made incompatible changes. There may be no such cells, for example
 * under a rule that spans several entries. In that case, returns the cells that the rule compared.
 */
export function disputedCells({ branches }: Pick<Case, 'branches'>): readonly CellAddress[] {
  let cells = disputedByBranches.get(branches)
  if (cells !== undefined) return cells
  const collisions = new Collisions(branches)
  const changes = branches.flatMap(allParts).filter(({ act }) => act !== 'delete')
  const byCell = Map.groupBy(changes, ({ key, type, path }) => JSON.stringify([key, type, path]))
  cells = [...byCell.values()].flatMap((parts) => parts.find((part) => collisions.with(part)) ?? [])
  if (cells.length === 0) cells = branches.flatMap(({ parts }) => parts.filter(({ act }) => act !== 'delete'))
  disputedByBranches.set(branches, cells)
  return cells
}

/**
 * Returns the record and register cells of an entry that hold concurrent values, of which a plain read shows only one.
 */
function contestedCells(space: SpaceView, key: string): readonly LiveCell[] {
  const entry = space.entry(key)
  return entry
    .types()
    .filter(hasFields)
    .flatMap((type) => {
      const cells = Array.from(entry.cells(type).all(), ([path, siblings]) => ({ key, type, path, siblings }))
      const values = cells.filter(({ siblings }) => siblings.some(({ value }) => !isObjectMarker(value)))
      const all = new CellSet(values)
      const differ = ([first, ...others]: Siblings): boolean =>
        first !== undefined && others.some(({ value }) => !equalBytes(value, first.value))
      return values.filter((cell) => differ(cell.siblings) || all.overlapping(cell).length > 1)
    })
}

/**
 * Reports whether a live value was written by a branch of the case or by one of its decisions. A decision may replace
 * only such values.
 */
export function isInDispute({ branches, decisions }: Case, sibling: Sibling): boolean {
  return hasDot(branches, sibling) || hasDot(decisions, sibling) || sibling.agent === restoreAgent
}

export function siblingsAt(space: Pick<SpaceView, 'entry'>, { key, type, path }: CellAddress): Siblings {
  return space.entry(key).cells(type).get(path)
}

/** Reports whether the writer of `write` had seen all of `dots`, as far as the log shows. */
export function followsAll(space: SpaceView, write: Dot, dots: readonly Dot[]): boolean {
  const last = new Map<OriginId, number>()
  for (const { origin, seq } of dots) last.set(origin, Math.max(seq, last.get(origin) ?? 0))
  return [...last].every(([origin, seq]) => seq <= sawUpTo(space, write, origin))
}

/** Reports whether later writes have replaced or deleted every value that the case disputes. */
export function isOverwritten(space: SpaceView, conflict: Case): boolean {
  const cells = disputedCells(conflict)
  const keys = keysOf(conflict)
  // For a record, register or claim, a write is in effect exactly as long as its value is live. Other types compact or
  // accumulate their writes, so the live values do not show whether a write is still in effect. For those types, report
  // an overwrite only if all the entries have been deleted.
  if (cells.length === 0 || cells.some(({ type }) => !hasFields(type) && type !== claim.id)) {
    return keys.length > 0 && keys.every((key) => space.entry(key).types().length === 0)
  }
  const isDisputed = (siblings: Siblings): boolean => siblings.some((sibling) => isInDispute(conflict, sibling))
  if (cells.some((cell) => isDisputed(siblingsAt(space, cell)))) return false
  // Also check the other cells of the entries that hold concurrent values. A case records only a limited number of
  // fields per branch, so it may not list every disputed cell.
  return !keys.some((key) => contestedCells(space, key).some(({ siblings }) => isDisputed(siblings)))
}

/**
 * Reports whether the current entries no longer conflict under the rule, even though a branch may still have a live
 * value. See `RuleKind.openWhile`.
 */
export function hasViolationEnded(space: SpaceView, conflict: Case, rule: ConflictRule): boolean {
  // If two concurrent decisions differ, the case stays open until it is decided again, whatever the entries now hold.
  if (conflict.contradictory) return false
  switch (rule.kind.openWhile) {
    case 'values-conflict':
      return keysOf(conflict).every((key) => !hasConflictingValues(space, key, rule))
    case 'sides-live': {
      const mayBeLive = (part: BranchPart, branch: Branch): boolean =>
        part.act !== 'put' || !hasFields(part.type) || hasDot(siblingsAt(space, part), branch)
      return (
        !conflict.isTruncated &&
        conflict.branches.filter((branch) => branch.parts.some((part) => mayBeLive(part, branch))).length < 2
      )
    }
    default:
      return false
  }
}

/** Reports whether two live values of an entry conflict under a rule. */
export function hasConflictingValues(space: SpaceView, key: string, rule: ConflictRule): boolean {
  const entry = space.entry(key)
  const cells = [...contestedCells(space, key)]
  for (const type of entry.types().length > 1 ? entry.types() : []) {
    const [first] = entry.cells(type).all()
    const isListed = cells.some((cell) => cell.type === type)
    if (first !== undefined && !isListed) cells.push({ key, type, path: first[0], siblings: first[1] })
  }
  if (cells.length > limits.casePairs) return true
  const candidates = rebuildDeltas(cells).flatMap((delta) => {
    const touches = new DeltaTouches(new Edits(delta))
    return (touchesOf(touches.edits, rule) ?? []).map((touch) => candidateOf(touch, touches))
  })
  const conflicts = (a: Candidate, b: Candidate): boolean =>
    a.of !== b.of && a.touch.bucket === b.touch.bucket && rule.kind.evaluate(a, b, rule) !== undefined
  return candidates.some((a, at) => candidates.slice(at + 1).some((b) => conflicts(a, b)))
}

/**
 * Returns the branches that a policy may pick, oldest first. Normally a branch is excluded if a later write has revised
 * or withdrawn it. However, all branches are returned if each one overwrote the previous one, as when one receipt
 * overwrites another. In such a case the overwriting itself is the conflict.
 */
export function currentBranches(space: SpaceView, conflict: Case): readonly Branch[] {
  const { branches } = conflict
  const replaces = ({ parts }: Branch, earlier: Branch): boolean =>
    parts.some(({ supersedes }) => hasDot(supersedes, earlier))
  if (branches.every((branch, at) => at === 0 || replaces(branch, branches[at - 1] as Branch))) return branches
  const cells = disputedCells(conflict)
  return branches.filter((branch) => {
    if (branches.some((later) => replaces(later, branch))) return false
    const isValue = branch.parts.some(({ act, type }) => act === 'put' && hasFields(type))
    return !isValue || cells.some((cell) => hasDot(siblingsAt(space, cell), branch))
  })
}

/**
 * Returns the conflicting writes that a case omits because it reached its limit on branches. They are rebuilt as
 * branches from the live values of the case's entries. A live value counts as conflicting if its cell holds concurrent
 * values, or if its writer had missed a recorded branch.
 */
export function unrecordedBranches(space: SpaceView, conflict: Case): readonly Branch[] {
  const contested = keysOf(conflict).flatMap((key) => contestedCells(space, key))
  const isContested = new CellSet(contested)
  const single = disputedCells(conflict)
    .filter((cell) => hasFields(cell.type) && !isContested.overlaps(cell))
    .map((cell) => {
      const siblings = siblingsAt(space, cell).filter((sibling) => !followsAll(space, sibling, conflict.branches))
      return { ...cell, siblings }
    })
  const live = [...contested, ...single].map((cell) => {
    return { ...cell, siblings: cell.siblings.filter((sibling) => !isInDispute(conflict, sibling)) }
  })
  return rebuildDeltas(live)
    .slice(0, limits.caseBranches)
    .map((delta) => {
      const edits = new Edits(delta)
      return branchOf(edits, edits.written)
    })
}

/**
 * Returns the revision of an open case, which changes with each branch, each decision, and each write to one of its
 * entries. A conflict about passages of a text ignores writes, or it could not be decided while people type elsewhere
 * in the document.
 */
export function revisionWithEntries(space: SpaceView, conflict: Case): string {
  if (conflict.kind === textOverlap.name) return conflict.revision
  return digestOf([conflict.revision, keysOf(conflict).map((key) => entryFingerprint(space.entry(key)))]).slice(0, 16)
}

function entryFingerprint(entry: Entry): Value {
  return entry.types().map((type): Value => {
    const cells = entry.cells(type)
    if (type === claim.id) {
      // For a claim, use only the fencing token and the holder, so that renewing the claim does not change the
      // revision. Renewals are so frequent that the revision would otherwise be outdated before a decision could be
      // submitted.
      const { fence, holder } = claim.read(cells).value as ClaimState
      return [fence, holder]
    }
    return summarizeCells(type, cells).digest
  })
}
