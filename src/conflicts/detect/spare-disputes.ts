/**
 * Keeps an ordinary write from closing the conflict of its entry. A write normally replaces all values of a field. If
 * Ann's 1 is hidden behind Bob's 2, writing 3 would thus discard a value that the writer never read. Here the write is
 * changed to replace only the 2, and leaves a note that the 3 stands in for it. See `histories/later-writes.txt`.
 */
import { none } from '../../base/collections/short-lists.ts'
import { SkeinError } from '../../base/errors.ts'
import { limits } from '../../base/limits.ts'
import { hasDot, sameDot } from '../../crdt/cell-model-and-merge.ts'
import type { ChangeSet, Entry } from '../../crdt/change-set.ts'
import type { CellWrite } from '../../crdt/delta.ts'
import { noteInUse } from '../../crdt/entry-notes.ts'
import { clearFields, hasEffect, noteLaterWrite, readFieldNotes } from '../../crdt/field-notes.ts'
import { encloses, inField, overlapping, overlaps } from '../../crdt/field-overlap.ts'
import { fieldNamesOf } from '../../crdt/type-helpers/cell-helpers.ts'
import { register } from '../../crdt/types/register.ts'
import type { DerivedConflict } from '../record/derived-conflict.ts'
import { builtInKinds } from '../rules/all-rules.ts'
import { deletion } from '../rules/deletion.ts'
import { digestOfHidden, isObjectMarker, isSameValue } from '../rules/disputes.ts'
import { siblingOf, byTime, collided, keysOf, type Dispute, type Reason, type CitedValue } from '../rules/finding.ts'
import { meaning } from '../rules/meaning.ts'
import { race } from '../rules/race.ts'

/**
 * Changes the staged writes of an entry so that its hidden values survive. Deleting the entry, removing a field, or giving
 * it a shorter lifetime still removes them. If only a person may decide about those values, this returns the error with
 * which to reject the write.
 */
export function spareDisputes(
  change: ChangeSet,
  conflict: DerivedConflict,
  entry: Entry,
  writes: readonly CellWrite[],
  isCleared: boolean,
): SkeinError | undefined {
  const isDeleted = isCleared
    ? !entry.types().some((type) => survives(change, entry, type))
    : change.types(entry).length === 0
  const removed = new Set(
    conflict.disputes.filter(
      (dispute) =>
        isDeleted || isRemoved(change, entry, dispute, writes) || expiresFirst(change, entry, dispute, writes),
    ),
  )
  for (const dispute of conflict.disputes.filter((each) => !removed.has(each))) {
    const own = overlapping(writes, dispute)
    if (own.length > 0 && !leavesVisibleValue(entry, dispute, own)) spare(change, entry, dispute, own)
  }
  const [updated] = conflict.reasonsOf(deletion)
  if (!isDeleted && updated !== undefined && writes.some(hasEffect)) {
    const newestOfEach = new Map(updated.cited.toSorted(byTime).map((update) => [update.agent, update]))
    noteInUse(change, entry, [...newestOfEach.values()].sort(byTime))
  }
  const removedPaths = new Set(Array.from(removed, ({ path }) => path))
  const isEnded = (reason: Reason): boolean =>
    isDeleted
      ? reason.rule.kind !== race && keysOf([reason]).includes(entry.key)
      : reason.dispute !== undefined && removedPaths.has(reason.dispute.path)
  // A report is an opinion, which must not block a write.
  const isReport = ({ rule: { kind } }: Reason): boolean => kind === meaning || builtInKinds.includes(kind)
  const reserved = conflict.reasons.find((reason) => reason.rule.needsPerson && !isReport(reason) && isEnded(reason))
  if (reserved === undefined) return undefined
  const { key } = entry
  const place = isDeleted ? key : `${fieldNamesOf(reserved.dispute?.path ?? '').join('.')} of ${key}`
  const message = `${place} must not be removed, or expire sooner, until a person has decided conflict ${conflict.id}`
  return new SkeinError('entry_held', message, { key, conflict: conflict.id })
}

/**
 * Reports whether a write of a register used `replaces` to leave the visible value in place. It then competes with that
 * value, and needs no change. A write that equals the visible value, or that expires, is treated as an ordinary one.
 */
function leavesVisibleValue(entry: Entry, { type, shown }: Dispute, writes: readonly CellWrite[]): boolean {
  // No write replaces a value that has expired.
  const live = shown.filter((value) => hasDot(entry.cells(type).get(value.path), value))
  const leaves = ({ value, supersedes, expires }: CellWrite): boolean =>
    value !== undefined &&
    expires === 0 &&
    live.some((visible) => !hasDot(supersedes, visible) && !isSameValue(visible.value, value))
  return type === register.id && writes.some(leaves)
}

/** Reports whether a cleared entry keeps a value from before the transaction. */
function survives(change: ChangeSet, entry: Entry, id: number): boolean {
  for (const [, siblings] of change.cells(entry, { id }).all())
    if (siblings.some((sibling) => !change.isOwn(sibling))) return true
  return false
}

function isRemoved(change: ChangeSet, entry: Entry, dispute: Dispute, writes: readonly CellWrite[]): boolean {
  const own = overlapping(writes, dispute).filter(hasEffect)
  const cells = change.cells(entry, { id: dispute.type })
  return (
    own.length > 0 &&
    own.every(({ value }) => value === undefined) &&
    !dispute.shown.some((value) => hasDot(cells.get(value.path), value))
  )
}

/**
 * Reports whether a write replaces all values of a dispute, and would expire before a hidden one. Sparing that value would
 * uncover it later, so the write counts as a removal. One that leaves a rival is spared like any other: the dispute then
 * goes on, and no ending would record what it had replaced.
 */
function expiresFirst(change: ChangeSet, entry: Entry, dispute: Dispute, writes: readonly CellWrite[]): boolean {
  const outlives = (value: CitedValue): boolean =>
    inField(writes, value).some(
      (write) =>
        write.value !== undefined &&
        write.expires > 0 &&
        (siblingOf(entry, value)?.expires || Infinity) > write.expires,
    )
  if (!dispute.hidden.some(outlives)) return false
  const cells = change.cells(entry, { id: dispute.type })
  return !dispute.values.some((value) => !isObjectMarker(value) && hasDot(cells.get(value.path), value))
}

function spare(change: ChangeSet, entry: Entry, dispute: Dispute, writes: readonly CellWrite[]): void {
  const { type, shown } = dispute
  // If there are too many values, keep the oldest. Acknowledgements and notifications recognize the conflict by them.
  const hidden = dispute.hidden.slice(0, limits.conflictWrites)
  // A plain value such as `to: "home"` may hide the fields of a concurrent object, such as `to.city`. Keep it too, or
  // writing `to.zip` would remove it and close the conflict.
  const plain = writes.filter((write) => write.type === type && write.value !== undefined && !isObjectMarker(write))
  const covering = shown.filter(
    ({ path }) => hidden.some((value) => encloses(path, value.path)) && !plain.some((write) => write.path === path),
  )
  const byCell = Map.groupBy([...hidden, ...covering], ({ path }) => path)
  // A cell without hidden values counts too, because a write that repeats its value must not replace it.
  for (const path of new Set([...byCell.keys(), ...shown.map((value) => value.path)]))
    change.spare(entry, type, path, byCell.get(path) ?? none, inField(shown, { type, path }))
  const own = writes.filter(hasEffect)
  const dropped = new Set(dispute.hidden.slice(limits.conflictWrites))
  const spared = dispute.values.filter((value) => !dropped.has(value))
  // If the visible value is one that a pick has rejected, all picks of the field are ignored (see `picksInEffect`). Keep
  // the note of that pick, or the others would take effect again.
  const { picked } = readFieldNotes(entry)
  const voided = shown.flatMap((value) =>
    inField(picked, collided(value)).flatMap((each) =>
      !each.isKept && sameDot(each, collided(value)) ? { ...value, note: each.pick.note } : none,
    ),
  )
  clearFields(change, entry, own, [...spared, ...voided])
  const note = { hidden: digestOfHidden(hidden), dropped: dispute.dropped + dropped.size }
  for (const write of own.filter(({ value }) => value !== undefined)) {
    const visible = inField(shown, write)[0] ?? shown.at(-1)
    // A merge write leaves a visible value that its writer had not read, and must not stand in for it.
    const isRival = (value: CitedValue): boolean =>
      overlaps(value, write) &&
      !isObjectMarker(value) &&
      hasDot(change.cells(entry, { id: type }).get(value.path), value)
    const original = visible === undefined || isRival(visible) ? undefined : collided(visible)
    noteLaterWrite(change, entry, write, { ...note, original })
  }
}
