/**
 * Repairs the interaction between a decision and a concurrent change. Both are ordinary deltas, so they merge by
 * timestamp and by "update wins over removal", which is wrong in two situations:
 *
 * - A decision wrote a value while a writer that had seen all branches overwrote or deleted the cell. The later write
 *   must win, so the decision's value is *retracted*.
 * - Two decisions picked different sides, and each removed the other's value. The case reopens, and the value that was
 *   removed last is *restored*, so that the cell is not empty in the meantime.
 *
 * Every node makes the repair in the step in which it applies the second delta, so no read sees the intermediate state.
 * Repairs by different nodes do not interfere with each other.
 */
import { limits } from '../../base/limits.ts'
import { cellKey } from '../../crdt/change-set.ts'
import type { CellWrite, Delta } from '../../crdt/delta.ts'
import { nodeOf, type Dot } from '../../crdt/version-vector.ts'
import { hasDot, sameDot, type Sibling } from '../../crdt/cell-model-and-merge.ts'
import type { Replica } from '../../replica/replica.ts'
import type { MergedEntry } from '../../replica/space-observer-interface.ts'
import type { Space } from '../../replica/space.ts'
import { loggedRemovals } from '../detect/logged-removals.ts'
import { evidenceAgent, reopenedReason, restoreAgent } from '../system-keys.ts'
import { isDecision } from '../record/case-paths.ts'
import { decisionHadSeen, standingDecisions, type CaseDecision } from '../record/case.ts'
import { hasFields } from '../rules/deletion.ts'
import type { LiveCell } from '../rules/delta-edits.ts'
import { hadSeen, ruleView, type SpaceView } from '../rules/space-view.ts'
import { tryWrite } from './conflict-jobs.ts'
import { CellSet, isObjectMarker, type CellAddress } from './cell-set.ts'
import { followsAll, siblingsAt } from './disputed-cells.ts'
import type { SpaceCases } from './space-cases.ts'

/**
 * Entries that are repaired after one snapshot merge. An entry needs this repair if two concurrent decisions on a
 * conflict picked different sides. Each decision then removed the value that the other kept, so one value must be
 * restored. Untuned.
 */
const maxCrossedEntries = 10_000

interface CellValue extends CellAddress {
  readonly sibling: Sibling
}

/**
 * A live value that was written by a decision, or by the automatic restoration after two decisions removed each other's
 * values.
 */
interface DecidedValue extends CellValue {
  /**
   * The decision that wrote the value. It is undefined if the value was restored automatically or if its case was
   * purged. A value without a decision loses to any concurrent write.
   */
  readonly decision: CaseDecision | undefined
}

interface Restoration extends CellValue {
  /**
   * Describes two decisions that removed each other's values. True if both decided the same case, which has therefore
   * reopened. False if they decided different cases, so that the restored values raise a new case.
   */
  readonly isReopened: boolean
}

export class DecisionRepairs {
  readonly #space: Space
  readonly #view: SpaceView
  readonly #replica: Replica
  readonly #cases: SpaceCases
  #retractions: CellValue[] = []
  #restorations: Restoration[] = []
  /**
   * The keys of the entries in which a snapshot merge left concurrent values. The entries are examined after the merge,
   * because they cannot be read during it.
   */
  readonly #contested = new Set<string>()
  /**
   * The local values that a snapshot merge removed and that may need to be restored, by entry key. A value is listed if
   * both sides had a value in its cell, yet the merge left the cell empty. This happens when two decisions removed each
   * other's values.
   */
  readonly #emptied = new Map<string, readonly CellValue[]>()

  constructor(space: Space, replica: Replica, cases: SpaceCases) {
    this.#space = space
    this.#view = ruleView(space)
    this.#replica = replica
    this.#cases = cases
  }

  get isPending(): boolean {
    return this.#retractions.length + this.#restorations.length + this.#contested.size + this.#emptied.size > 0
  }

  /**
   * Examines a remote delta that is concurrent with another change to the same entries, and queues any repairs.
   * `replaced` lists the values on this node that the delta superseded.
   */
  applied(delta: Delta, replaced: readonly LiveCell[]): void {
    if (delta.agent === evidenceAgent) return
    const isDecided = isDecision(delta)
    const writes = delta.writes.filter(({ type }) => hasFields(type))
    const arrived = new DeltaCells(delta, isDecided)
    for (const key of new Set([...writes, ...delta.clears].map((change) => change.key))) {
      this.#retractOutranked(key, arrived)
      if (isDecided || delta.agent === restoreAgent) this.#retractOverRemoved(delta, key, replaced)
      if (!isDecided) continue
      const removed = replaced.filter((cell) => cell.key === key && siblingsAt(this.#space, cell).length === 0)
      if (removed.length > 0)
        this.#restoreCrossed(key, removed.flatMap(valuesOf), (dot) => sameDot(dot, delta) || this.#hadSeen(delta, dot))
    }
  }

  merged(entry: MergedEntry): void {
    // Both repairs need a value from each side.
    if (entry.isCopy) return
    const { key, cells } = entry
    const fields = cells.filter(({ type }) => hasFields(type))
    const isConcurrent = ({ mine, theirs, merged }: (typeof fields)[number]): boolean =>
      merged.some((sibling) => !hasDot(theirs, sibling)) && merged.some((sibling) => !hasDot(mine, sibling))
    if (fields.some(isConcurrent)) this.#contested.add(key)
    const emptied = fields.filter(({ mine, theirs, merged }) => merged.length === 0 && mine.length * theirs.length > 0)
    if (emptied.length === 0 || this.#emptied.size >= maxCrossedEntries) return
    const values = emptied.flatMap(({ type, path, mine }) => valuesOf({ key, type, path, siblings: mine }))
    this.#emptied.set(key, values)
  }

  /** Writes the pending repairs. They stay pending if the replica rejects the write. */
  write(wallMs: number): void {
    for (const key of this.#contested) this.#retractOutranked(key, undefined)
    this.#contested.clear()
    for (const [key, values] of this.#emptied) this.#restoreCrossed(key, values, () => false)
    this.#emptied.clear()
    const space = this.#space
    const options = { nowMs: wallMs, rescues: true }
    const retracted = { ...options, agent: evidenceAgent, reason: 'a later write supersedes the decision' }
    while (this.#retractions.length > 0) {
      const batch = this.#retractions.slice(0, limits.casesPerDelta)
      const rejection = tryWrite(() => {
        this.#replica.transact(space, retracted, (change) => {
          for (const { key, type, path, sibling } of batch)
            change.expire(space.entry(key), cellKey(type, path), sibling)
        })
      })
      if (rejection?.retryable === true) return
      this.#retractions = this.#retractions.slice(batch.length)
    }
    this.#restorations = this.#restorations.filter((cell) => {
      const { key, type, path, sibling, isReopened } = cell
      const reason = isReopened ? reopenedReason : 'decisions of two conflicts picked different sides'
      if (siblingsAt(space, cell).length > 0) return false
      const rejection = tryWrite(() => {
        this.#replica.transact(space, { ...options, agent: restoreAgent, reason }, (change) => {
          change.repair(space.entry(key), cellKey(type, path), [], sibling.value, sibling.expires)
          this.#cases.noteWrite(change, key, '')
        })
      })
      return rejection?.retryable === true
    })
  }

  /**
   * Queues the removal of each value in the entry that a decision wrote but that a later change should override. The
   * later change is either a live write that is concurrent with the decision, or a removal in the delta `arrived`.
   */
  #retractOutranked(key: string, arrived: DeltaCells | undefined): void {
    const decided = this.#decidedValues(key, (cell) => arrived?.changes(cell) !== false)
    if (decided.length === 0) return
    const live = new CellSet(this.#liveValues(key))
    const decisions = this.#cases.decisionsThatWrote(key)
    for (const value of decided) {
      const { sibling, decision } = value
      const outranks = (other: CellValue): boolean => {
        if (other.sibling.agent === restoreAgent || sameDot(other.sibling, sibling)) return false
        if (other.path !== value.path && (isObjectMarker(other.sibling.value) || isObjectMarker(sibling.value)))
          return false
        // A value written by one decision never overrides a value written by another decision. It does override a value
        // that was restored automatically.
        const isDecided = sibling.agent !== restoreAgent && decisions?.(other.sibling) !== undefined
        return !isDecided && this.#isLater(other.sibling, value)
      }
      const isRemoved =
        arrived?.removes(value) === true &&
        !this.#hadSeen(arrived.delta, sibling) &&
        (decision?.resolves ?? []).every((branch) => this.#hadSeen(arrived.delta, branch))
      if (isRemoved || live.overlapping(value).some(outranks)) this.#retractions.push(value)
    }
  }

  /**
   * Reports whether a write takes precedence over a decision's value. It does if its writer had seen all branches that
   * the decision resolves, and the decision's author had not seen the write. If the log has pruned the write, its
   * writer is assumed to have seen the branches.
   */
  #isLater(write: Dot, { decision }: DecidedValue): boolean {
    if (decision === undefined) return true
    if (decisionHadSeen(decision, write)) return false
    return this.#view.body(write) === undefined || followsAll(this.#view, write, decision.resolves)
  }

  /** Reports whether the writer of `latest` had seen `dot`. `latest` must be the last delta of its origin. */
  #hadSeen(latest: Dot, dot: Dot): boolean {
    return hadSeen(latest, this.#view.seen(latest.origin), dot)
  }

  /**
   * Handles an arriving decision, `delta`, that wrote to cells which another writer had concurrently removed. If that
   * writer had seen all sides of the conflict, its removal wins, and the decision's value is queued for removal.
   *
   * The concurrent removal is looked up in the log. If the log is incomplete, a removal is assumed whenever the values
   * that the decision meant to replace are already gone.
   */
  #retractOverRemoved(delta: Delta, key: string, replacedCells: readonly LiveCell[]): void {
    const decided = this.#decidedValues(key, () => true).filter(({ sibling }) => sameDot(sibling, delta))
    if (decided.length === 0) return
    const view = this.#view
    const replaced = new CellSet(replacedCells)
    const replacing = new CellSet(delta.writes.filter(({ supersedes }) => supersedes.length > 0))
    let concurrent: { readonly removals: readonly DeltaCells[]; readonly isComplete: boolean } | undefined
    for (const value of decided) {
      const branches = value.decision?.resolves ?? []
      // Keep the decision's value if one of the conflicting values was still in the cell when the decision arrived. A
      // writer that had seen all sides and removed the cell would have removed that value too.
      const wasLive = ({ siblings }: LiveCell): boolean => siblings.some((sibling) => hasDot(branches, sibling))
      if (replaced.overlapping(value).some(wasLive)) continue
      if (concurrent === undefined) {
        const { removals, isComplete } = loggedRemovals(view).within(view.unseen(delta.origin), key)
        concurrent = { removals: removals.map((removal) => new DeltaCells(removal, isDecision(removal))), isComplete }
      }
      const isLater = (removal: DeltaCells): boolean =>
        removal.removes(value) && followsAll(view, removal.delta, branches)
      const replacesNothing = replacing.overlaps(value) && !replaced.overlaps(value)
      if (concurrent.removals.some(isLater) || (!concurrent.isComplete && replacesNothing))
        this.#retractions.push(value)
    }
  }

  /**
   * Handles two concurrent decisions that picked different values, so that each removed the value which the other had
   * picked. Queues the restoration of every picked value in `removed`. A value is not restored if its remover had seen
   * the decision that picked it, because that removal was deliberate.
   */
  #restoreCrossed(key: string, removed: readonly CellValue[], hadSeenDecision: (decision: Dot) => boolean): void {
    for (const { decisions, contradictory } of this.#cases.decidedOn(key)) {
      const picks = standingDecisions(decisions).filter(
        (decision) => decision.choice.kind === 'pick' && !hadSeenDecision(decision),
      )
      for (const value of removed) {
        if (picks.some((pick) => this.#kept(pick, value)))
          this.#restorations.push({ ...value, isReopened: contradictory })
      }
    }
  }

  /**
   * Reports whether a pick kept a value. A pick keeps the values of its branch, and those other values from the same
   * node whose rivals it removed. If the log has pruned the pick, it is assumed to have removed them.
   */
  #kept(pick: CaseDecision, value: CellValue): boolean {
    const { branch } = pick.choice
    if (branch === undefined || nodeOf(branch.origin) !== nodeOf(value.sibling.origin)) return false
    if (sameDot(branch, value.sibling)) return true
    const delta = this.#view.delta(pick)
    return delta === undefined || new DeltaCells(delta, true).changes(value)
  }

  #decidedValues(key: string, include: (cell: CellAddress) => boolean): readonly DecidedValue[] {
    const decisions = this.#cases.decisionsThatWrote(key)
    if (decisions === undefined) return []
    return this.#liveValues(key).flatMap((value) => {
      const match = include(value) ? decisions(value.sibling) : undefined
      return match === undefined ? [] : [{ ...value, ...match }]
    })
  }

  #liveValues(key: string): readonly CellValue[] {
    const entry = this.#space.entry(key)
    return entry
      .types()
      .filter(hasFields)
      .flatMap((type) =>
        Array.from(entry.cells(type).all()).flatMap(([path, siblings]) => valuesOf({ key, type, path, siblings })),
      )
  }
}

/** The cells that a delta changes. */
class DeltaCells {
  readonly delta: Delta
  readonly #isDecision: boolean
  #writes: CellSet<CellWrite> | undefined

  constructor(delta: Delta, isDecided: boolean) {
    this.delta = delta
    this.#isDecision = isDecided
  }

  changes(cell: CellAddress): boolean {
    return this.#clears(cell) || this.#overlapping(cell).length > 0
  }

  /**
   * Reports whether the delta deliberately removes the cell. A removal by a decision or by an automatic repair does not
   * count, because it only discards a losing value.
   */
  removes(cell: CellAddress): boolean {
    if (this.#isDecision || this.delta.agent === evidenceAgent) return false
    return this.#clears(cell) || this.#overlapping(cell).some(({ value }) => value === undefined)
  }

  #clears(cell: CellAddress): boolean {
    return this.delta.clears.some(({ key, type }) => key === cell.key && (type === 0 || type === cell.type))
  }

  #overlapping(cell: CellAddress): readonly CellWrite[] {
    return (this.#writes ??= new CellSet(this.delta.writes)).overlapping(cell)
  }
}

/**
 * Returns copies of the values of a cell. The originals are views into storage pages, which the next write replaces.
 */
function valuesOf({ siblings, key, type, path }: LiveCell): readonly CellValue[] {
  return siblings.map(({ origin, seq, time, agent, expires, value }) => {
    return { key, type, path, sibling: { origin, seq, time, agent, expires, value: value.slice() } }
  })
}
