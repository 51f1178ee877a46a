/**
 * Applies a `pick` decision: each disputed cell keeps the value of the picked side, and no other cell changes. A side
 * is the writer of the picked branch, with its live values. A live value is never rewritten, because its new timestamp
 * would outrank later writes. A value written by a delta that is not part of the case is never replaced.
 */
import { equalBytes } from '../../base/encoding/bytes.ts'
import { SkeinError } from '../../base/errors.ts'
import { encodeValue } from '../../base/encoding/encode-value.ts'
import { tryDecodeValue } from '../../base/encoding/msgpack.ts'
import { isObject } from '../../base/encoding/value.ts'
import { cellKey, type ChangeSet, type Entry } from '../../crdt/change-set.ts'
import { nodeOf, type Dot } from '../../crdt/version-vector.ts'
import { hasDot, rootPath, type Sibling, type Siblings } from '../../crdt/cell-model-and-merge.ts'
import { winningSibling } from '../../crdt/types/all-types.ts'
import { claim, type ClaimState } from '../../crdt/types/claim.ts'
import { restoreAgent } from '../system-keys.ts'
import type { Branch, BranchPart, Case } from '../record/case.ts'
import { ruleKind } from '../rules/all-rules.ts'
import { hasFields } from '../rules/deletion.ts'
import type { DisputeTarget } from '../rules/rule-interface.ts'
import type { SpaceView } from '../rules/space-view.ts'
import { CellSet, encloses, isObjectMarker, type CellAddress } from './cell-set.ts'
import { allParts, followsAll, isInDispute } from './disputed-cells.ts'

interface LiveValue extends CellAddress {
  readonly sibling: Sibling
}

interface RecordedChange extends BranchPart {
  readonly branch: Branch
}

export class BranchPick {
  readonly #change: ChangeSet
  readonly #space: SpaceView
  readonly #case: Case
  readonly #picked: Branch
  readonly #entry: Entry
  readonly #type: number
  readonly #isInvariant: boolean
  /** The branches of the picked side, oldest first. */
  readonly #side: readonly Branch[]
  readonly #values: readonly LiveValue[]
  readonly #live: CellSet<LiveValue>
  /** What all branches did to the entry, oldest first. */
  readonly #changes: readonly RecordedChange[]
  readonly #changed: CellSet<RecordedChange>

  constructor(change: ChangeSet, space: SpaceView, conflict: Case, picked: Branch, { key, type }: DisputeTarget) {
    this.#change = change
    this.#space = space
    this.#case = conflict
    this.#picked = picked
    this.#entry = space.entry(key)
    this.#type = type
    this.#isInvariant = ruleKind(conflict.kind)?.invariant !== undefined
    // Under an invariant, two writes of one agent may conflict, such as two receipts. Each branch is then a side.
    const isSameWriter = ({ agent, origin }: Branch): boolean =>
      agent === picked.agent && nodeOf(origin) === nodeOf(picked.origin)
    this.#side = this.#isInvariant ? [picked] : conflict.branches.filter(isSameWriter)
    this.#values = Array.from(this.#entry.cells(type).all()).flatMap(([path, siblings]) =>
      siblings.map((sibling) => ({ key, type, path, sibling })),
    )
    this.#live = new CellSet(this.#values)
    this.#changes = conflict.branches.flatMap((branch) =>
      allParts(branch).flatMap((part) => (part.key === key ? [{ ...part, branch }] : [])),
    )
    this.#changed = new CellSet(this.#changes)
  }

  apply(): void {
    const deletions = this.#changes.filter(({ act }) => act === 'delete')
    const own = deletions.findLast(({ branch }) => this.#side.includes(branch))
    const isUnseen = ({ branch }: RecordedChange): boolean => !followsAll(this.#space, this.#picked, [branch])
    if (own !== undefined) this.#keepDeleted(own.branch)
    else if (deletions.some(isUnseen)) this.#restoreDeleted()
    if (hasFields(this.#type)) this.#keepValues()
    else if (this.#type === claim.id && own === undefined) this.#grantClaim()
  }

  /** Removes the values that other sides wrote concurrently with the deletion of the entry. */
  #keepDeleted(deletion: Branch): void {
    // A later edit of a document or list may depend on its earlier content.
    if (!hasFields(this.#type) && this.#values.some(({ sibling }) => !isInDispute(this.#case, sibling))) return
    this.#remove(this.#values.filter(({ sibling }) => this.#escaped(sibling, deletion)))
  }

  #keepValues(): void {
    for (const kept of this.#values) {
      if (!hasDot(this.#side, kept.sibling)) continue
      const isRival = (other: LiveValue): boolean => this.#isOpposing(other.sibling) && collide(kept, other)
      this.#remove(this.#live.overlapping(kept).filter(isRival))
    }
    const own = this.#changes.filter(({ branch }) => this.#side.includes(branch))
    const sinceDeletion = own.slice(own.findLastIndex(({ act }) => act === 'delete') + 1)
    const latest = new Map(sinceDeletion.filter(({ type }) => type === this.#type).map((each) => [each.path, each]))
    for (const change of latest.values()) {
      const related = this.#live.overlapping(change)
      const isOwn = (live: LiveValue): boolean => hasDot(this.#side, live.sibling) && !isMarkerAbove(live, change)
      if (related.some(isOwn)) continue
      if (change.act === 'put') this.#reinstate(change, related)
      else this.#remove(related.filter((live) => !encloses(live, change) && this.#escaped(live.sibling, change.branch)))
    }
  }

  /**
   * Handles a value of the picked side that is no longer live. It is written again only if this conflict displaced it,
   * so that a pick undoes neither a later write nor the decision of another conflict.
   */
  #reinstate(put: RecordedChange, related: readonly LiveValue[]): void {
    const rivals = related.filter((live) => !isMarkerAbove(live, put))
    const opposing = rivals.filter(({ sibling }) => this.#isOpposing(sibling))
    const isPicked = put.branch === this.#picked
    if (opposing.length < rivals.length) return this.#remove(isPicked ? opposing : [])
    const overwrote = ({ branch }: RecordedChange): boolean =>
      !this.#side.includes(branch) && followsAll(this.#space, branch, [put.branch])
    const isDisplaced =
      this.#isInvariant ||
      this.#case.decisions.some(({ choice }) => choice.kind === 'pick' || choice.kind === 'write') ||
      opposing.some(({ sibling }) => sibling.agent === restoreAgent) ||
      (isPicked && this.#changed.overlapping(put).some(overwrote))
    const expires = this.#expiryOf(put, put.branch)
    if (opposing.length === 0 || !(isDisplaced || this.#hasExpired(expires))) return
    this.#remove(opposing)
    if (!this.#hasExpired(expires)) this.#replace(put, [], recordedValue(put, opposing), expires)
  }

  /**
   * Restores the values that another side deleted, as far as the case recorded them. Skips cells that a branch changed
   * or that have been written since.
   */
  #restoreDeleted(): void {
    for (const ancestor of this.#case.ancestors) {
      for (const part of ancestor.parts) {
        if (part.key !== this.#entry.key || part.type !== this.#type || part.value === undefined) continue
        if (this.#live.overlaps(part) || this.#changed.overlaps(part)) continue
        const expires = this.#expiryOf(part, ancestor)
        if (!this.#hasExpired(expires)) this.#replace(part, [], part.value, expires)
      }
    }
  }

  /**
   * Grants the claim to the agent that acquired it in the picked branch. If that agent is already the visible holder,
   * it keeps its fencing token. Otherwise it gets the next token, because fencing tokens must never decrease.
   */
  #grantClaim(): void {
    const cell = { key: this.#entry.key, type: claim.id, path: rootPath }
    const live = this.#values.map(({ sibling }) => sibling)
    const disputed = live.filter((sibling) => isInDispute(this.#case, sibling))
    const granted = allParts(this.#picked).find((part) => isAt(part, cell))?.value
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

  /** Reports whether a value belongs to the case, and not to the picked side. */
  #isOpposing(sibling: Sibling): boolean {
    return isInDispute(this.#case, sibling) && !hasDot(this.#side, sibling)
  }

  /** Reports whether an opposing value is live only because it was concurrent with a removal by the picked side. */
  #escaped(sibling: Sibling, removal: Branch): boolean {
    // A write with `basedOn` opposes a removal that its node had already received.
    return this.#isOpposing(sibling) && (removal === this.#picked || !followsAll(this.#space, sibling, [removal]))
  }

  /** Returns when the value that the delta `source` wrote to a cell expires: 0 if never, or if the log is pruned. */
  #expiryOf(cell: CellAddress, source: Dot): number {
    return this.#space.delta(source)?.writes.find((write) => isAt(write, cell))?.expires ?? 0
  }

  #hasExpired(expires: number): boolean {
    return expires > 0 && expires <= this.#change.nowMs
  }

  #remove(values: readonly LiveValue[]): void {
    for (const value of values) this.#replace(value, [value.sibling], undefined)
  }

  #replace({ type, path }: CellAddress, replaced: Siblings, value: Uint8Array | undefined, expires: number = 0): void {
    if (value === undefined && replaced.length === 0) return
    this.#change.repair(this.#entry, cellKey(type, path), replaced, value, expires)
  }
}

function isAt(part: CellAddress, { key, type, path }: CellAddress): boolean {
  return part.key === key && part.type === type && part.path === path
}

/** Reports whether a value only marks a field that encloses `cell` as an object. */
function isMarkerAbove(value: LiveValue, cell: CellAddress): boolean {
  return isObjectMarker(value.sibling.value) && encloses(value, cell)
}

/** Reports whether a read can show only one of two values whose cells overlap. */
function collide(a: LiveValue, b: LiveValue): boolean {
  if (a.path === b.path) return !equalBytes(a.sibling.value, b.sibling.value)
  return !isMarkerAbove(a, b) && !isMarkerAbove(b, a)
}

/**
 * Returns the value that the picked branch wrote, or throws if it is unavailable. The case records only short values. A
 * long value is looked for in the cell, where an automatic repair puts a copy after two concurrent decisions have
 * picked different sides.
 */
function recordedValue({ value, omittedBytes }: BranchPart, live: readonly LiveValue[]): Uint8Array {
  if (value !== undefined) return value
  const copies = live
    .map(({ sibling }) => sibling)
    .filter((sibling) => sibling.agent === restoreAgent && sibling.value.length === omittedBytes)
  const [copy] = copies
  if (copy !== undefined && copies.every((other) => equalBytes(other.value, copy.value))) return copy.value
  const problem = `the picked value (${omittedBytes} bytes) is no longer live and was too long to record`
  throw new SkeinError('invalid_argument', `resolve: ${problem}; decide with "write" instead`)
}
