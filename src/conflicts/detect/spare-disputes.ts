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
import type { Space } from '../../replica/space.ts'
import { ConflictRecordWriter } from '../record/conflict-record.ts'
import type { DerivedConflict } from '../record/derived-conflict.ts'
import { builtInKinds } from '../rules/all-rules.ts'
import { deletion } from '../rules/deletion.ts'
import { digestOfHidden, isObjectMarker, isSameValue } from '../rules/disputes.ts'
import { siblingOf, byTime, collided, keysOf, type Dispute, type Reason, type CitedValue } from '../rules/finding.ts'
import { meaning } from '../rules/meaning.ts'
import { race } from '../rules/race.ts'

/** Bytes of values that a write moves into the record of a conflict, for one field. Well below what a finding holds. */
const maxMovedBytes = 32_768

/**
 * Changes the staged writes of an entry so that its hidden values survive. Deleting the entry or removing a field still
 * removes them. If only a person may decide about those values, this returns the error with which to reject the write.
 */
export function spareDisputes(
  change: ChangeSet,
  space: Space,
  conflict: DerivedConflict,
  entry: Entry,
  writes: readonly CellWrite[],
  isCleared: boolean,
): SkeinError | undefined {
  const isDeleted = isCleared
    ? !entry.types().some((type) => survives(change, entry, type))
    : change.types(entry).length === 0
  const removed = new Set(conflict.disputes.filter((dispute) => isDeleted || isRemoved(change, entry, dispute, writes)))
  const reasonsByDispute = Map.groupBy(conflict.reasons, ({ dispute }) => dispute)
  for (const dispute of conflict.disputes.filter((each) => !removed.has(each))) {
    const own = overlapping(writes, dispute)
    if (own.length === 0 || leavesVisibleValue(entry, dispute, own)) continue
    const findings = (reasonsByDispute.get(dispute) ?? none).map((reason): Reason => ({
      ...reason,
      cited: dispute.values,
      isKept: true,
    }))
    // Do not move values to the record if an earlier decision covers them. They would count as accepted there, and be
    // lost.
    const canRecord = !findings.some((finding) => conflict.record.accepts(finding))
    const outliving = canRecord ? outlivingValues(entry, dispute, own) : none
    for (const finding of outliving.length === 0 ? none : findings)
      new ConflictRecordWriter(change, space, conflict.subject, conflict.keys).addFinding(finding)
    spare(change, entry, dispute, own, outliving)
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
  // A removal takes the hidden values of its field with it, including those that the record keeps in place of the entry.
  const kept = reserved === undefined ? conflict.record.keptIn([...removed]) : none
  for (const path of kept) new ConflictRecordWriter(change, space, conflict.subject, conflict.keys).remove(path)
  if (reserved === undefined) return undefined
  const { key } = entry
  const place = isDeleted ? key : `${fieldNamesOf(reserved.dispute?.path ?? '').join('.')} of ${key}`
  const message = `${place} must not be removed until a person has decided conflict ${conflict.id}`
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
 * Returns the hidden values that would become visible when a write expires. The record of the conflict keeps them
 * instead of the entry, provided that it has room.
 */
function outlivingValues(
  entry: Entry,
  { hidden, values }: Dispute,
  writes: readonly CellWrite[],
): readonly CitedValue[] {
  const sizes = values.map(({ value }) => value?.length ?? 0)
  if (Math.max(...sizes) > limits.conflictValueBytes || sizes.reduce((sum, size) => sum + size) > maxMovedBytes)
    return none
  return hidden.filter((value) => {
    const [write] = inField(writes, value)
    const sibling = siblingOf(entry, value)
    return (
      write?.value !== undefined &&
      write.expires > 0 &&
      sibling !== undefined &&
      (sibling.expires || Infinity) > write.expires
    )
  })
}

function spare(
  change: ChangeSet,
  entry: Entry,
  dispute: Dispute,
  writes: readonly CellWrite[],
  recorded: readonly CitedValue[],
): void {
  const { type, shown } = dispute
  // If there are too many values, keep the oldest. Acknowledgements and notifications recognize the conflict by them.
  const hidden = dispute.hidden.filter(({ isRemoved }, at) => at < limits.conflictWrites || isRemoved)
  // A plain value such as `to: "home"` may hide the fields of a concurrent object, such as `to.city`. Keep it too, or
  // writing `to.zip` would remove it and close the conflict.
  const plain = writes.filter((write) => write.type === type && write.value !== undefined && !isObjectMarker(write))
  const covering = shown.filter(
    ({ path }) => hidden.some((value) => encloses(path, value.path)) && !plain.some((write) => write.path === path),
  )
  const live = [...hidden.filter((value) => value.isRemoved !== true && !recorded.includes(value)), ...covering]
  const byCell = Map.groupBy(live, ({ path }) => path)
  // A cell without hidden values counts too, because a write that repeats its value must not replace it.
  for (const path of new Set([...byCell.keys(), ...shown.map((value) => value.path)]))
    change.spare(entry, type, path, byCell.get(path) ?? none)
  const own = writes.filter(hasEffect)
  const dropped = new Set(dispute.hidden.slice(limits.conflictWrites).filter(({ isRemoved }) => !isRemoved))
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
