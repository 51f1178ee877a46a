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
import { cellKey } from '../../crdt/change.ts'
import type { CellWrite, Delta } from '../../crdt/delta.ts'
import type { Dot } from '../../crdt/dot.ts'
import { hasDot, sameDot, type Sibling } from '../../crdt/merge-cell.ts'
import type { Replica } from '../../replica/replica.ts'
import type { MergedEntry } from '../../replica/space-observer.ts'
import type { Space } from '../../replica/space.ts'
import { loggedRemovals } from '../find/logged-removals.ts'
import { evidenceAgent, reopenedReason, restoreAgent } from '../keys.ts'
import { isDecision } from '../record/case-cells.ts'
import { decisionHadSeen, standingDecisions, type CaseDecision } from '../record/case.ts'
import { hasFields } from '../rules/deletion.ts'
import type { LiveCell } from '../rules/edits.ts'
import { hadSeen, ruleView, type SpaceView } from '../rules/space-view.ts'
import { tryWrite } from './conflict-jobs.ts'
import { CellSet, isObjectMarker, type CellAddress } from './cell-set.ts'
import { followsAll, siblingsAt } from './dispute.ts'
import type { SpaceCases } from './space-cases.ts'

interface CellValue extends CellAddress {
  readonly sibling: Sibling
}

/** A live value that a decision or a restoration wrote. */
interface DecidedValue extends CellValue {
  /** Undefined for a restoration, or if the case was purged. Any concurrent write then counts as later. */
  readonly decision: CaseDecision | undefined
}

interface Restoration extends CellValue {
  /** Both decisions belong to one case, which is open again. Otherwise the restored values raise a new one. */
  readonly isReopened: boolean
}

export class DecisionRepairs {
  readonly #space: Space
  readonly #view: SpaceView
  readonly #replica: Replica
  readonly #cases: SpaceCases
  #retractions: CellValue[] = []
  #restorations: Restoration[] = []
  /** Entries in which a snapshot left concurrent values. They cannot be read during the merge. */
  readonly #contested = new Set<string>()
  /** The last values of cells that a snapshot emptied although both sides had a value, by key. */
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
   * Examines a remote delta that is concurrent with a local change to its entries. `replaced` lists the local values
   * that it superseded.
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
      if (removed.length > 0) this.#restoreCrossed(key, removed.flatMap(valuesOf), (dot) => this.#hadSeen(delta, dot))
    }
  }

  merged({ key, cells }: MergedEntry): void {
    const fields = cells.filter(({ type }) => hasFields(type))
    const isConcurrent = ({ mine, theirs, merged }: (typeof fields)[number]): boolean =>
      merged.some((sibling) => !hasDot(theirs, sibling)) && merged.some((sibling) => !hasDot(mine, sibling))
    if (fields.some(isConcurrent)) this.#contested.add(key)
    const emptied = fields.filter(({ mine, theirs, merged }) => merged.length === 0 && mine.length * theirs.length > 0)
    if (emptied.length === 0 || this.#emptied.size >= limits.crossedEntries) return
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
    const retracted = { ...options, agent: evidenceAgent, reason: 'a later write replaces the decision' }
    while (this.#retractions.length > 0) {
      const batch = this.#retractions.slice(0, limits.casesAtOnce)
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

  /** Retracts decided values that are concurrent with a live later write, or with a removal that has arrived. */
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
        // A restoration also gives way to a decision.
        const isDecided = sibling.agent !== restoreAgent && decisions?.(other.sibling) !== undefined
        return !isDecided && this.#isLater(other.sibling, value)
      }
      const isRemoved =
        arrived?.removes(value) === true &&
        !this.#hadSeen(arrived.delta, sibling) &&
        (decision?.settles ?? []).every((branch) => this.#hadSeen(arrived.delta, branch))
      if (isRemoved || live.overlapping(value).some(outranks)) this.#retractions.push(value)
    }
  }

  /**
   * Reports whether a write follows all branches of a decision and is concurrent with the decision. If the log cannot
   * tell, the write wins.
   */
  #isLater(write: Dot, { decision }: DecidedValue): boolean {
    if (decision === undefined) return true
    if (decisionHadSeen(decision, write)) return false
    return this.#view.body(write) === undefined || followsAll(this.#view, write, decision.settles)
  }

  /** `latest` must be the last delta of its origin. */
  #hadSeen(latest: Dot, dot: Dot): boolean {
    return hadSeen(latest, this.#view.seen(latest.origin), dot)
  }

  /**
   * Retracts decided values that arrive after the removal that outranks them. If the log is incomplete, it suffices
   * that the values they replace are gone.
   */
  #retractOverRemoved(delta: Delta, key: string, replacedCells: readonly LiveCell[]): void {
    const decided = this.#decidedValues(key, () => true).filter(({ sibling }) => sameDot(sibling, delta))
    if (decided.length === 0) return
    const view = this.#view
    const replaced = new CellSet(replacedCells)
    const replacing = new CellSet(delta.writes.filter(({ supersedes }) => supersedes.length > 0))
    let concurrent: { readonly removals: readonly DeltaCells[]; readonly isComplete: boolean } | undefined
    for (const value of decided) {
      const branches = value.decision?.settles ?? []
      // A removal that followed all branches would not have left a branch live.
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

  /** Restores removed values that a decision has picked, unless their remover `knewOf` that decision. */
  #restoreCrossed(key: string, removed: readonly CellValue[], knewOf: (decision: Dot) => boolean): void {
    for (const { decisions, contradictory } of this.#cases.decidedOn(key)) {
      const picks = standingDecisions(decisions).filter(
        (decision) => decision.choice.kind === 'pick' && !knewOf(decision),
      )
      const picked = picks.flatMap(({ choice }) => choice.branch ?? [])
      for (const value of removed) {
        if (hasDot(picked, value.sibling)) this.#restorations.push({ ...value, isReopened: contradictory })
      }
    }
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

  /** Reports whether an agent removes the cell. A value that a decision or a retraction removes has merely lost. */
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

/** Copies the values, which are views of pages that the next write replaces. */
function valuesOf({ siblings, key, type, path }: LiveCell): readonly CellValue[] {
  return siblings.map(({ origin, seq, time, agent, expires, value }) => {
    return { key, type, path, sibling: { origin, seq, time, agent, expires, value: value.slice() } }
  })
}
