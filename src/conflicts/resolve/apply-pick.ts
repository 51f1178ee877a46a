/**
 * Applies a `pick` decision: the entry becomes what the picked branch wrote, and each branch that collides with the
 * picked one is rolled back as a whole. A picked value that is still live is never rewritten, because its new timestamp
 * would outrank later writes. A value written by a delta that is not part of the case is never replaced.
 */
import { equalBytes } from '../../base/encoding/bytes.ts'
import { SkeinError } from '../../base/errors.ts'
import { encodeValue } from '../../base/encoding/encode-value.ts'
import { tryDecodeValue } from '../../base/encoding/msgpack.ts'
import { isObject } from '../../base/encoding/value.ts'
import { cellKey, type ChangeSet, type Entry } from '../../crdt/change-set.ts'
import type { Delta } from '../../crdt/delta.ts'
import type { Dot } from '../../crdt/version-vector.ts'
import { hasDot, sameDot, type Siblings } from '../../crdt/cell-model-and-merge.ts'
import { winningSibling } from '../../crdt/types/all-types.ts'
import { claim, type ClaimState } from '../../crdt/types/claim.ts'
import { dotName } from '../dot-codec.ts'
import { restoreAgent } from '../system-keys.ts'
import { isDecision } from '../record/case-paths.ts'
import type { Branch, BranchPart, Case } from '../record/case.ts'
import { hasFields } from '../rules/deletion.ts'
import type { DisputeTarget } from '../rules/rule-interface.ts'
import { sawUpTo, type SpaceView } from '../rules/space-view.ts'
import { loggedRemovals } from '../detect/logged-removals.ts'
import { CellSet, overlaps, type CellAddress } from './cell-set.ts'
import { Collisions, allParts, followsAll, isInDispute, siblingsAt } from './disputed-cells.ts'

/**
 * Limits the number of recently active origins whose logs a rollback searches. Before restoring an earlier value, a
 * rollback searches these logs, and the log of the picked branch's origin, to check that no writer has removed the
 * value. Untuned.
 */
const maxRemovingOrigins = 16

export class BranchPick {
  readonly #change: ChangeSet
  readonly #space: SpaceView
  readonly #case: Case
  readonly #picked: Branch
  readonly #entry: Entry
  readonly #type: number
  readonly #changes: readonly BranchPart[]
  readonly #losers: readonly Branch[]
  /**
   * The cells of the entry whose current value was written outside this case, that is, by neither a branch nor a
   * decision. A pick must not replace such values.
   */
  readonly #later: CellSet<CellAddress>
  readonly #isBuiltOn: boolean
  readonly #loserChanges: CellSet<BranchPart & { readonly loser: Branch }>
  readonly #branchChanges: CellSet<BranchPart>
  readonly #deltas = new Map<string, Delta | undefined>()

  constructor(change: ChangeSet, space: SpaceView, conflict: Case, picked: Branch, { key, type }: DisputeTarget) {
    this.#change = change
    this.#space = space
    this.#case = conflict
    this.#picked = picked
    this.#entry = space.entry(key)
    this.#type = type
    this.#changes = allParts(picked).filter((part) => part.key === key)
    this.#losers = losersOf(space, conflict.branches, picked)
    this.#loserChanges = new CellSet(
      this.#losers.flatMap((loser) => allParts(loser).map((part) => ({ ...part, loser }))),
    )
    this.#branchChanges = new CellSet(conflict.branches.flatMap(allParts))
    const later = Array.from(this.#entry.cells(type).all()).flatMap(([path, siblings]) =>
      siblings.every((sibling) => isInDispute(conflict, sibling)) ? [] : [{ key, type, path }],
    )
    this.#later = new CellSet(later)
    // Record whether a document or list has been edited outside this case. Such edits may depend on its earlier
    // content, which picking a deletion would remove.
    this.#isBuiltOn = later.length > 0 && !hasFields(type)
  }

  apply(): void {
    const isDeletion = this.#changes.some(({ act }) => act === 'delete')
    if (isDeletion && this.#isBuiltOn) return
    for (const cell of this.#cells()) {
      const live = this.#entry.cells(cell.type).get(cell.path)
      const disputed = live.filter((sibling) => isInDispute(this.#case, sibling))
      if (isDeletion) this.#replace(cell, disputed, undefined)
      else if (cell.type === claim.id) this.#grantClaim(cell, live, disputed)
      else if (hasFields(cell.type)) this.#resolveValue(cell, live, disputed)
    }
    if (!isDeletion) this.#restoreDeleted()
  }

  /** Returns the live cells of the entry, plus the cells that the picked branch or a losing branch changed. */
  #cells(): Iterable<CellAddress> {
    const { key } = this.#entry
    const type = this.#type
    const paths = new Set(Array.from(this.#entry.cells(type).all(), ([path]) => path))
    for (const part of [this.#picked, ...this.#losers].flatMap(allParts)) {
      if (part.key === key && part.type === type && part.act !== 'delete') paths.add(part.path)
    }
    return Array.from(paths, (path) => ({ key, type, path }))
  }

  #resolveValue(cell: CellAddress, live: Siblings, disputed: Siblings): void {
    const others = disputed.filter((sibling) => !sameDot(sibling, this.#picked))
    if (others.length < disputed.length) return this.#replace(cell, others, undefined)
    const related = this.#changes.filter((part) => overlaps(part, cell))
    const put = related.find(({ act, path }) => act === 'put' && path === cell.path)
    if (related.length === 0) return this.#rollBack(cell, live)
    // The picked value is no longer in the cell. Write it again only if it was overwritten by another side of this
    // conflict, and no unrelated write has changed the cell since.
    const isDisplaced = put !== undefined && !this.#hasLaterWrite(cell) && this.#hasDisputedValue(cell)
    if (isDisplaced) this.#rewrite(cell, disputed, this.#picked, recordedValue(put, disputed))
    else this.#replace(cell, disputed, undefined)
  }

  /**
   * Writes a value from the earlier delta `source` again, with its original expiry time. If the value has expired, only
   * removes the `replaced` siblings.
   */
  #rewrite(cell: CellAddress, replaced: Siblings, source: Dot, value: Uint8Array): void {
    const expires = this.#deltaAt(source)?.writes.find((write) => isAt(write, cell))?.expires ?? 0
    const hasExpired = expires > 0 && expires <= this.#change.nowMs
    if (hasExpired) this.#replace(cell, replaced, undefined)
    else this.#replace(cell, replaced, value, expires)
  }

  /** Undoes the losing branches' changes to a cell that the picked branch did not write. */
  #rollBack(cell: CellAddress, live: Siblings): void {
    const change = this.#loserChanges.overlapping(cell).findLast((part) => isAt(part, cell))
    const writer = change?.loser
    const lost = live.filter(
      (sibling) => hasDot(this.#losers, sibling) || (writer !== undefined && sibling.agent === restoreAgent),
    )
    if (lost.length < live.length) return this.#replace(cell, lost, undefined)
    const last = live.findLast((sibling) => hasDot(this.#losers, sibling)) ?? writer
    if (last === undefined || (live.length === 0 && change?.act !== 'drop')) return
    const previous = this.#valueBefore(last, cell)
    // Restore the value that the cell held before the losing write. If the log no longer shows that value, leave the
    // losing value in place, which loses less data than removing the field.
    if (previous !== undefined && !this.#hasLaterWrite(cell)) this.#replace(cell, lost, previous.value)
  }

  /**
   * Returns what a cell held before the losing branches wrote to it, tracing back from the losing write `last`. Returns
   * undefined if the log does not show the earlier value.
   */
  #valueBefore(last: Dot, cell: CellAddress): { readonly value: Uint8Array | undefined } | undefined {
    let firstLoser = last
    for (let dot: Dot | undefined = last; dot !== undefined;) {
      const delta = this.#deltaAt(dot)
      const write = delta?.writes.find((candidate) => isAt(candidate, cell))
      if (delta === undefined || write === undefined) return undefined
      if (!hasDot(this.#losers, dot)) {
        const isRemoved = this.#isRemovedElsewhere(cell, dot, firstLoser)
        if (isRemoved === true) break
        return isRemoved === false && write.expires === 0 ? write : undefined
      }
      firstLoser = dot
      // Do not roll back through an earlier decision, which would restore the values that it rejected.
      if (isDecision(delta)) return undefined
      dot = write.supersedes.at(-1)
    }
    return { value: undefined }
  }

  /**
   * Reports whether an earlier value was also removed by a writer other than the losing branch, in which case a
   * rollback must not restore it. `value` is the dot of the earlier write, and `loser` is the losing branch that
   * replaced it. Only changes concurrent with `loser` are considered. Returns undefined if the log is too incomplete to
   * tell.
   */
  #isRemovedElsewhere(cell: CellAddress, value: Dot, loser: Dot): boolean | undefined {
    const space = this.#space
    const origins = new Set([this.#picked.origin, ...space.recentOrigins(maxRemovingOrigins)])
    origins.delete(loser.origin)
    const unseen = Array.from(origins, (origin) => [origin, sawUpTo(space, loser, origin) + 1] as const)
    const { removals, isComplete } = loggedRemovals(space).within(unseen, cell.key)
    const removesValue = ({ writes, clears, ...removal }: Delta): boolean =>
      writes.some((write) => isAt(write, cell) && hasDot(write.supersedes, value)) ||
      (clears.some(({ key }) => key === cell.key) && followsAll(space, removal, [value]))
    if (removals.some((removal) => !hasDot(this.#losers, removal) && removesValue(removal))) return true
    return isComplete ? false : undefined
  }

  #deltaAt(dot: Dot): Delta | undefined {
    const name = dotName(dot)
    if (!this.#deltas.has(name)) this.#deltas.set(name, this.#space.delta(dot))
    return this.#deltas.get(name)
  }

  /**
   * If a losing branch deleted the entry, restores the deleted values that the case recorded. Skips cells that a branch
   * changed or that have been written since.
   */
  #restoreDeleted(): void {
    const { key } = this.#entry
    if (!this.#losers.some(({ parts }) => parts.some(({ act }) => act === 'delete'))) return
    for (const ancestor of this.#case.ancestors) {
      for (const part of ancestor.parts) {
        if (part.key !== key || part.type !== this.#type || part.value === undefined) continue
        const isTaken = this.#hasLaterWrite(part) || this.#hasDisputedValue(part)
        if (!isTaken && !this.#branchChanges.overlaps(part)) this.#rewrite(part, [], ancestor, part.value)
      }
    }
  }

  /**
   * Grants the claim to the agent that acquired it in the picked branch. If that agent is already the visible holder,
   * it keeps its fencing token. Otherwise it gets the next token, because fencing tokens must never decrease.
   */
  #grantClaim(cell: CellAddress, live: Siblings, disputed: Siblings): void {
    const granted = this.#changes.find((part) => isAt(part, cell))?.value
    if (granted === undefined || disputed.length < live.length) return
    const tenure = tryDecodeValue(granted)
    if (!isObject(tenure))
      throw new SkeinError('invalid_argument', 'resolve: the picked branch does not hold the claim')
    const visible = winningSibling(claim.id, live)
    const holder = visible && tryDecodeValue(visible.value)
    if (isObject(holder) && holder['owner'] === tenure['owner']) {
      const others = disputed.filter((sibling) => sibling !== visible)
      return this.#replace(cell, others, undefined)
    }
    const { fence } = claim.read(this.#entry.cells(claim.id)).value as ClaimState
    this.#replace(cell, disputed, encodeValue({ ...tenure, fence: fence + 1 }))
  }

  #hasLaterWrite(cell: CellAddress): boolean {
    return this.#later.overlaps(cell)
  }

  #hasDisputedValue(cell: CellAddress): boolean {
    const cells = this.#entry.cells(cell.type)
    if (cells.get(cell.path).length > 0) return true
    return this.#branchChanges.overlapping(cell).some(({ path }) => cells.get(path).length > 0)
  }

  #replace({ type, path }: CellAddress, replaced: Siblings, value: Uint8Array | undefined, expires: number = 0): void {
    if (value === undefined && replaced.length === 0) return
    this.#change.repair(this.#entry, cellKey(type, path), replaced, value, expires)
  }
}

function isAt(part: CellAddress, { key, type, path }: CellAddress): boolean {
  return part.key === key && part.type === type && part.path === path
}

/**
 * Returns the branches that are rolled back when `picked` wins: those that collide with any branch on the winning side.
 * The winning side consists of:
 *
 * - the picked branch,
 * - the earlier branches that its writer had seen, and
 * - later branches that build on it. Such a branch does not contradict the picked branch, and its writer had seen the
 *   picked branch but no opposing branch.
 */
function losersOf(space: SpaceView, branches: readonly Branch[], picked: Branch): readonly Branch[] {
  // Reports whether a branch's value is still live in the same cell as the picked value. Such a branch opposes the
  // picked one, even if the picked writer's node had received it. This happens after a write with `basedOn`, which does
  // not overwrite values that its agent had not read.
  const isLiveBeside = (branch: Branch): boolean =>
    allParts(picked).some((part) => part.act === 'put' && hasDot(siblingsAt(space, part), branch))
  const collidingWith = (side: readonly Branch[]): readonly Branch[] => {
    const collisions = new Collisions(side)
    return branches.filter((branch) => !side.includes(branch) && allParts(branch).some((part) => collisions.with(part)))
  }
  const past = branches.filter(
    (branch) => branch !== picked && !isLiveBeside(branch) && followsAll(space, picked, [branch]),
  )
  const opposing = collidingWith([picked]).filter((branch) => !past.includes(branch))
  const continuations = branches.filter(
    (branch) =>
      !opposing.includes(branch) &&
      followsAll(space, branch, [picked]) &&
      !opposing.some((opponent) => followsAll(space, branch, [opponent])),
  )
  const side = [picked, ...past, ...continuations]
  const follows = (branch: Branch): boolean => !opposing.includes(branch) && followsAll(space, branch, side)
  return collidingWith(side).filter((branch) => !follows(branch))
}

/**
 * Returns the value that the picked branch wrote, or throws if it is unavailable. The case records only short values. A
 * long value is looked for in the cell, where an automatic repair puts a copy after two concurrent decisions have
 * picked different sides.
 */
function recordedValue({ value, omittedBytes }: BranchPart, live: Siblings): Uint8Array {
  if (value !== undefined) return value
  const copies = live.filter((sibling) => sibling.agent === restoreAgent && sibling.value.length === omittedBytes)
  const [copy] = copies
  if (copy !== undefined && copies.every((other) => equalBytes(other.value, copy.value))) return copy.value
  const problem = `the picked value (${omittedBytes} bytes) is no longer live and was too long to record`
  throw new SkeinError('invalid_argument', `resolve: ${problem}; decide with "write" instead`)
}
