/**
 * Applies a `pick` decision: the entry becomes what the picked branch wrote, and the branches that collide with it are
 * rolled back as a whole. A value that is still live is never rewritten, because its new timestamp would outrank later
 * writes. Values from outside the case are never replaced.
 */
import { equalBytes } from '../../base/bytes.ts'
import { SkeinError } from '../../base/errors.ts'
import { encodeValue, tryDecodeValue } from '../../base/msgpack.ts'
import { isObject } from '../../base/value.ts'
import { cellKey, type ChangeSet, type Entry } from '../../crdt/change.ts'
import type { Delta } from '../../crdt/delta.ts'
import type { Dot } from '../../crdt/dot.ts'
import { hasDot, sameDot, type Siblings } from '../../crdt/merge-cell.ts'
import { winningSibling } from '../../crdt/types/all-types.ts'
import { claim, type ClaimState } from '../../crdt/types/claim.ts'
import { dotName } from '../dots.ts'
import { restoreAgent } from '../keys.ts'
import { isDecision } from '../record/case-cells.ts'
import type { Branch, BranchPart, Case } from '../record/case.ts'
import { hasFields } from '../rules/deletion.ts'
import type { Disputed } from '../rules/rule.ts'
import { sawUpTo, type SpaceView } from '../rules/space-view.ts'
import { loggedRemovals } from '../find/logged-removals.ts'
import { CellSet, overlaps, type CellAddress } from './cell-set.ts'
import { Collisions, allParts, followsAll, isInDispute, siblingsAt } from './dispute.ts'

/** Maximum number of origins, besides the picked branch's, whose removals a rollback respects. Untuned. */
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
  /** The cells of the entry with a value from outside the case. */
  readonly #later: CellSet<CellAddress>
  readonly #isBuiltOn: boolean
  readonly #loserChanges: CellSet<BranchPart & { readonly loser: Branch }>
  readonly #branchChanges: CellSet<BranchPart>
  readonly #deltas = new Map<string, Delta | undefined>()

  constructor(change: ChangeSet, space: SpaceView, conflict: Case, picked: Branch, { key, type }: Disputed) {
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
    // Edits of a document, or items of a list, may build on those that a deletion would remove.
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

  /** The live cells of the entry, and those that the picked branch or a loser changed. */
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
    // The picked value is gone. Restore it only if it was displaced by a side of the case and by no other write.
    const isDisplaced = put !== undefined && !this.#hasLaterWrite(cell) && this.#hasDisputedValue(cell)
    if (isDisplaced) this.#rewrite(cell, disputed, this.#picked, recordedValue(put, disputed))
    else this.#replace(cell, disputed, undefined)
  }

  /** Rewrites the value of an earlier delta with its original expiry. An expired value is not restored. */
  #rewrite(cell: CellAddress, replaced: Siblings, source: Dot, value: Uint8Array): void {
    const expires = this.#deltaAt(source)?.writes.find((write) => isAt(write, cell))?.expires ?? 0
    const hasExpired = expires > 0 && expires <= this.#change.nowMs
    if (hasExpired) this.#replace(cell, replaced, undefined)
    else this.#replace(cell, replaced, value, expires)
  }

  /** Undoes what losers did to a cell that the picked branch did not write. */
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
    // Without the log, the earlier value is unknown. Keeping the loser's value loses less than removing the field.
    if (previous !== undefined && !this.#hasLaterWrite(cell)) this.#replace(cell, lost, previous.value)
  }

  /** Returns what a cell held before the losers wrote to it, or undefined if the log does not show it. */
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
      // Rolling back an earlier decision would bring back what it rejected.
      if (isDecision(delta)) return undefined
      dot = write.supersedes.at(-1)
    }
    return { value: undefined }
  }

  /**
   * Reports whether a change concurrent with a loser removed the value that the loser replaced. Returns undefined if
   * the log does not show it.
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

  /** Restores the other values of an entry that a loser deleted, where nothing was written since. */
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
   * Grants the claim to the picked holder. The holder keeps its fence if it is already the visible one. Otherwise it
   * gets the next fence, because fences never decrease.
   */
  #grantClaim(cell: CellAddress, live: Siblings, disputed: Siblings): void {
    const granted = this.#changes.find((part) => isAt(part, cell))?.value
    if (granted === undefined || disputed.length < live.length) return
    const tenure = tryDecodeValue(granted)
    if (!isObject(tenure)) throw new SkeinError('invalid_argument', 'resolve: the picked branch holds no claim')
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
 * Returns the branches that collide with the picked side. That side consists of the picked branch, the branches that
 * its writer had seen, and those that continue it without contradicting it or having seen an opposing branch.
 */
function losersOf(space: SpaceView, branches: readonly Branch[], picked: Branch): readonly Branch[] {
  // A write with `basedOn` can leave values live even though its node had seen them.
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
 * Returns the value that a branch wrote. A case omits long values; after crossed picks, such a value is live as a
 * restored copy.
 */
function recordedValue({ value, cutBytes }: BranchPart, live: Siblings): Uint8Array {
  if (value !== undefined) return value
  const copies = live.filter((sibling) => sibling.agent === restoreAgent && sibling.value.length === cutBytes)
  const [copy] = copies
  if (copy !== undefined && copies.every((other) => equalBytes(other.value, copy.value))) return copy.value
  const problem = `the picked value (${cutBytes} bytes) is no longer live and was too long to record`
  throw new SkeinError('invalid_argument', `resolve: ${problem}; decide with "write" instead`)
}
