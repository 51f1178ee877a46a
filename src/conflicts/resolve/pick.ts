/**
 * A pick keeps the values of one side, and rejects those that compete with them. It removes a rejected value only if
 * that would hide a kept one. An older value stays hidden in the entry, and a note says that it no longer counts.
 *
 * The oldest value of a field thus survives, so two opposite picks in a partition do not leave the field empty, unless
 * one of them keeps a value that expires first. See `histories/picks.txt`.
 *
 * A pick writes no value to its entry. For a conflict between entries, see `losers.ts`.
 */
import { none } from '../../base/collections/short-lists.ts'
import { listText } from '../../base/text/format.ts'
import { CellMap } from '../../crdt/cell-map.ts'
import { hasDot, rootPath, sameDot, type Path, type Sibling, type TypeId } from '../../crdt/cell-model-and-merge.ts'
import type { ChangeSet, Entry } from '../../crdt/change-set.ts'
import { notesTypeId, type Cells } from '../../crdt/crdt-type-interface.ts'
import { clearFields, hiddenAmong, hiddenRejections, notePick } from '../../crdt/field-notes.ts'
import { hasFieldDot, inField, overlapping } from '../../crdt/field-overlap.ts'
import { fieldNamesOf } from '../../crdt/type-helpers/cell-helpers.ts'
import { typeOf } from '../../crdt/types/all-types.ts'
import { hiddenSiblings, isMarker, namesOfField } from '../../crdt/types/record.ts'
import {
  siblingOf,
  byTime,
  collided,
  isViolation,
  keysOf,
  type Dispute,
  type Reason,
  type CitedValue,
} from '../rules/finding.ts'
import { deletionSide, isOnSide, type DerivedConflict, type Side } from '../record/derived-conflict.ts'
import { deletion } from '../rules/deletion.ts'
import { collidingWith, isSameValue } from '../rules/disputes.ts'
import { doubleClaim } from '../rules/double-claim.ts'
import { deedOf, race, rivalDecisions } from '../rules/race.ts'
import { textOverlap } from '../rules/text.ts'
import { lossesOf } from './losers.ts'

/** What a pick does to one field. */
export interface FieldPick {
  readonly dispute: Dispute
  readonly kept: readonly CitedValue[]
  readonly rejected: readonly CitedValue[]
  /** The rejected values to remove from the entry, because they would hide a kept value. */
  readonly removed: readonly CitedValue[]
}

/**
 * Plans to keep the values `own` in one field, or the newest of them if they collide with each other. Returns nothing if
 * no value competes with them.
 */
function pickIn(dispute: Dispute, own: readonly CitedValue[]): FieldPick[] {
  const kept = own.filter((value) => !collidingWith(own, value).some((other) => byTime(other, value) > 0))
  const rejected = dispute.values.filter(
    (value) => !inField(kept, value).includes(value) && collidingWith(kept, value).length > 0,
  )
  const removed = rejected.filter((value) => collidingWith(kept, value).some((other) => byTime(other, value) < 0))
  return rejected.length > 0 ? [{ dispute, kept, rejected, removed }] : none
}

export function fieldPicks({ disputes }: DerivedConflict, side: Side): FieldPick[] {
  return disputes.flatMap((dispute) =>
    pickIn(
      dispute,
      dispute.values.filter((value) => isOnSide(side, value)),
    ),
  )
}

/** Reports whether picking a side would settle anything. */
export function canPick(conflict: DerivedConflict, side: Side): boolean {
  if (conflict.state === 'closed' || conflict.isRewritten) return false
  const hasOwnValue = ({ cited }: Reason): boolean => cited.some((each) => isOnSide(side, each))
  const pickable = [deletion, doubleClaim, textOverlap].flatMap((kind) => conflict.reasonsOf(kind))
  // If only the record has the deletion, the entry has been deleted or created again since.
  if (side === deletionSide) return conflict.reasonsOf(deletion).length > 0
  if (pickable.some(hasOwnValue) || lossesOf(conflict, side).length > 0) return true
  return fieldPicks(conflict, side).length > 0
}

function partiesTo({ sides }: DerivedConflict, { dispute, cited }: Reason): Side[] {
  const values = dispute?.values ?? cited
  const hasWon = ({ wins }: Side, value: CitedValue): boolean =>
    wins.some((win) => win.key === value.key && win.type === value.type && sameDot(win, value))
  return sides.filter((side) => values.some((value) => isOnSide(side, value) || hasWon(side, value)))
}

/** Reports whether two other winners changed a field that the picked side did not. Their values may be equal. */
function haveOthersRaced({ sides }: DerivedConflict, picked: Side): boolean {
  const fieldsOf = ({ wins }: Side): string[] => [...new Set(wins.flatMap((win) => deedOf(win).fields ?? none))]
  const own = new Set([...fieldsOf(picked), ...picked.values.map(({ path }) => fieldNamesOf(path)[0])])
  const others = sides.flatMap(fieldsOf).filter((name) => !own.has(name))
  return new Set(others).size < others.length
}

/**
 * Returns the reasons that a pick leaves open, because they are between other sides. A race stays open with the fields
 * of its other winners, which would otherwise look like plain collisions. For texts, see `text-picks.ts`.
 */
export function reasonsOfOthers(conflict: DerivedConflict, picked: Side): readonly Reason[] {
  if (picked === deletionSide || conflict.sides.length <= 2 || conflict.isBetweenEntries) return none
  const own = conflict.disputes.filter(({ values }) => values.some((value) => isOnSide(picked, value)))
  const isBetweenOthers = (reason: Reason): boolean => {
    // To decide a field is also to decide the report about its earlier values.
    if (reason.isKept === true && reason.cited.some((value) => overlapping(own, value).length > 0)) return false
    const parties = partiesTo(conflict, reason)
    return parties.length > 1 && !parties.includes(picked)
  }
  const fields = conflict.reasons.filter((reason) => reason.dispute !== undefined && isBetweenOthers(reason))
  const hasOtherWinners =
    haveOthersRaced(conflict, picked) ||
    fields.some((reason) => partiesTo(conflict, reason).filter(({ wins }) => wins.length > 0).length > 1)
  // Any other finding is accepted together with all those of its rule.
  const byRule = Map.groupBy(
    conflict.reasons.filter(({ dispute }) => dispute === undefined),
    ({ rule }) => rule.kind,
  )
  const others = Array.from(byRule).flatMap(([kind, reasons]) => {
    if (kind === textOverlap || kind === deletion || kind === rivalDecisions || reasons.every(isViolation)) return none
    return (kind === race && hasOtherWinners) || reasons.every(isBetweenOthers) ? reasons : none
  })
  // A decision accepts a report by its field, and would thereby let a write end the present dispute about that field.
  const reports = conflict.reasons.filter(({ reportedPath }) =>
    fields.some(({ dispute }) => dispute?.path === reportedPath),
  )
  return [...new Set([...fields, ...reports, ...others])]
}

/** Something that stays in dispute after a pick, with the names of the sides that it is between. */
export type OpenDispute = { readonly what: string; readonly sides: readonly string[] }

export function describeReasonsOfOthers(conflict: DerivedConflict, picked: Side): OpenDispute[] {
  const nameOf = (reason: Reason): string =>
    (reason.dispute && fieldNamesOf(reason.dispute.path).join('.')) ||
    `the ${reason.rule.kind.name} conflict on ${listText(reason.heldKeys ?? keysOf([reason]))}`
  return Array.from(Map.groupBy(reasonsOfOthers(conflict, picked), nameOf), ([what, reasons]) => {
    const parties = reasons.flatMap((reason) => partiesTo(conflict, reason)).filter((side) => side !== picked)
    return { what, sides: [...new Set(parties.map(({ name }) => name))] }
  })
}

/**
 * Returns the values that picking a side would give up although they were written after the collision had merged. A pick
 * of what a read shows gives up none: a hidden later write has lost a collision of its own.
 */
export function discardedBy(conflict: DerivedConflict, side: Side): readonly CitedValue[] {
  const lost =
    side === deletionSide
      ? (conflict.reasonsOf(deletion)[0]?.cited ?? none)
      : fieldPicks(conflict, side).flatMap(({ removed, rejected }) => (removed.length === 0 ? none : rejected))
  return lost.filter(({ isLater }) => isLater)
}

/** Stages what a pick does to the values of the conflict's entry. */
export function stagePick(change: ChangeSet, entry: Entry, conflict: DerivedConflict, side: Side): void {
  if (side === deletionSide) return change.delete(entry, typeOf)
  stageFieldPicks(change, entry, fieldPicks(conflict, side))
}

/** Settles these disputes in favour of what a read shows. */
export function stageVisibleValues(change: ChangeSet, entry: Entry, disputes: readonly Dispute[]): void {
  const picks = disputes.map((dispute) => ({
    dispute,
    kept: dispute.shown,
    rejected: dispute.hidden,
    removed: none,
  }))
  stageFieldPicks(
    change,
    entry,
    picks.filter(({ kept }) => kept.length > 0),
  )
}

function stageFieldPicks(change: ChangeSet, entry: Entry, picks: readonly FieldPick[]): void {
  for (const { dispute, kept, rejected, removed } of picks) {
    const endOf = (value: CitedValue): number => siblingOf(entry, value)?.expires || Infinity
    const expires = Math.max(...kept.map(endOf))
    // A rival must not become visible when the kept value expires.
    const gone = new Set([...removed, ...rejected.filter((value) => endOf(value) > expires)])
    for (const value of gone) change.removeSibling(entry, dispute.type, value.path, value)
    clearFields(change, entry, [dispute], dispute.values)
    // Other agents may have written further fields of the same object. Those that a read shows after the pick count as
    // kept, and the others as rejected.
    const remaining = dispute.values.filter((value) => !gone.has(value))
    const hidden = new Set(hiddenAmong(remaining))
    const losers = [...rejected, ...hidden]
    const note = {
      kept: remaining.filter((value) => !hidden.has(value)),
      rejected: [...new Set([...losers, ...losers.map(collided)])],
    }
    notePick(change, entry, dispute, note, expires === Infinity ? 0 : expires)
  }
}

/** Returns the cells of one type as a read would find them after a pick. */
export function cellsAfterPick(entry: Entry, type: TypeId, conflict: DerivedConflict, side: Side): Cells {
  const picks = fieldPicks(conflict, side).filter(({ dispute }) => dispute.key === entry.key && dispute.type === type)
  const disputes = picks.map(({ dispute }) => dispute)
  const rejectedBefore = hiddenRejections(entry).filter((value) =>
    overlapping(disputes, value).some(({ values }) => !hasFieldDot(values, value)),
  )
  const removed = Map.groupBy([...picks.flatMap((pick) => pick.removed), ...rejectedBefore], ({ path }) => path)
  const cells = new Map<Path, Sibling[]>()
  for (const [path, siblings] of entry.cells(type).all())
    cells.set(
      path,
      siblings.filter((sibling) => removed.get(path)?.some((value) => sameDot(value, sibling)) !== true),
    )
  const remaining = [...cells].filter(([, siblings]) => siblings.length > 0).sort(([a], [b]) => (a < b ? -1 : 1))
  return new CellMap(entry.key, new Map(remaining))
}

/**
 * Returns the fields of a record that show another side's value after a pick, which thus mixes the sides. The entry does
 * not say when they parted, so every write of that side counts, except one that created the record before the conflict.
 */
export function fieldsOfOtherSides(
  entry: Entry,
  afterPick: Cells,
  { sides, cited }: DerivedConflict,
  picked: Side,
): { readonly path: readonly string[]; readonly side: string }[] {
  const hidden = new Set(hiddenSiblings(afterPick))
  const creations = entry.cells(notesTypeId).get(rootPath)
  const isShared = (value: Sibling): boolean =>
    creations.length === 1 && hasDot(creations, value) && !hasDot(cited, value)
  const isBy = ({ values, wins }: Side, value: Sibling): boolean =>
    [...values, ...wins].some(({ origin, agent }) => origin === value.origin && agent === value.agent)
  return Array.from(afterPick.all()).flatMap(([path, siblings]) => {
    const shown = siblings.at(-1)
    if (shown === undefined || hidden.has(shown) || isMarker(shown) || isShared(shown)) return none
    if (siblings.some((value) => isBy(picked, value) && isSameValue(value.value, shown.value))) return none
    const other = sides.find((side) => isBy(side, shown))
    return other === undefined ? none : { path: namesOfField(path), side: other.name }
  })
}
