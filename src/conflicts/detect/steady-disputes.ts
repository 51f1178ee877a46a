/**
 * A fast path for writes to an entry that has an open conflict. Without it, each such write would make the node
 * evaluate the entry again, at a cost that grows with the number of rival values.
 *
 * A write is *steady* if it leaves the conflict as it is. Suppose that Ann and Bob concurrently set `status`, and Bob's
 * value is the visible one. A write of `title` is steady, because that field is not in dispute. The next write of
 * `status` is not: it replaces one of the rivals, and must keep Bob's value in a note (see `field-notes.ts`). Further
 * writes of `status` are steady again, because they replace only the previous write, and copy its note.
 *
 * - `steadyFieldsOf` runs after an evaluation, and returns what the other two need to know about the disputed fields.
 * - `spareSteadily` runs before a local write commits, and keeps it from overwriting the hidden value, here Ann's.
 * - `areSteady` runs after a delta has been applied, and tells the conflict index whether it can skip the evaluation.
 *
 * If in doubt, each returns undefined or false, and the caller takes the general path.
 */
import { none } from '../../base/collections/short-lists.ts'
import { equalBytes } from '../../base/encoding/bytes.ts'
import { limits } from '../../base/limits.ts'
import { hasDot, sameDot, type Siblings } from '../../crdt/cell-model-and-merge.ts'
import { cellKey, type ChangeSet, type Entry } from '../../crdt/change-set.ts'
import { notesTypeId } from '../../crdt/crdt-type-interface.ts'
import type { CellWrite } from '../../crdt/delta.ts'
import { hasEffect, isPlainRegisterWrite, laterNotePath, readFieldNotes } from '../../crdt/field-notes.ts'
import { overlapping, type Field } from '../../crdt/field-overlap.ts'
import type { Dot } from '../../crdt/version-vector.ts'
import type { StoredEntry } from '../../replica/entries/entry.ts'
import { isShownDispute } from '../record/conflict-record.ts'
import { isObjectMarker } from '../rules/disputes.ts'
import { mayBeContested } from '../rules/entry-state.ts'
import { field } from '../rules/field.ts'
import type { Dispute, Reason, CitedValue } from '../rules/finding.ts'
import { race, rivalDecisions } from '../rules/race.ts'
import { watches, type ConflictRule } from '../rules/rule-interface.ts'
import type { Evaluation } from './evaluator.ts'

/** A field that had rival values when its row was last evaluated. */
export interface SteadyField extends Field {
  /** Set if the visible value was written after the collision. The next write can copy its note unchanged. */
  readonly later?: { readonly note: Uint8Array; readonly values: number; readonly isPlainRegister: boolean }
}

/** Returns undefined if any write may change the conflict. */
export function steadyFieldsOf(
  entry: Entry,
  { all, own, disputes }: Evaluation,
  rules: readonly ConflictRule[],
): readonly SteadyField[] | undefined {
  const isSteady = (reason: Reason): boolean =>
    reason.rule.kind === race || reason.rule.kind === rivalDecisions || isShownDispute(reason)
  if (!all.every(isSteady)) return undefined
  // Such a rule may find something new in the next value, or need that value for its record.
  const needsValues = (rule: ConflictRule): boolean =>
    watches(rule, entry.key) && (rule.kind.forbids !== undefined || (rule.kind === field && rule.needsPerson))
  const open = new Set(rules.some(needsValues) ? none : own.map(({ dispute }) => dispute))
  return disputes.map((dispute) => {
    const { type, path } = dispute
    const later = open.has(dispute) ? continuationOf(entry, dispute) : undefined
    return later === undefined ? { type, path } : { type, path, later }
  })
}

function continuationOf(entry: Entry, dispute: Dispute): SteadyField['later'] {
  const { type, path, shown, hidden, values } = dispute
  if (shown[0]?.original === undefined || hidden.length > limits.conflictWrites) return undefined
  const isInCell = (value: CitedValue): boolean => value.path === path && !isObjectMarker(value)
  if (!values.every(isInCell) || entry.cells(type).get(path).length !== values.length) return undefined
  const { picked, laterWrites } = readFieldNotes(entry)
  const note = entry.cells(notesTypeId).get(laterNotePath(dispute)).at(-1)
  if (note === undefined || !sameDot(note, shown[0]) || overlapping(picked, dispute).length > 0) return undefined
  const isPlainRegister = overlapping(laterWrites, dispute).some(
    (each) => each.isPlainRegister && sameDot(each.note, note),
  )
  return { note: note.value.slice(), values: values.length, isPlainRegister }
}

function continues(write: CellWrite, { path, later }: SteadyField): boolean {
  return later !== undefined && write.path === path && write.value !== undefined && !isObjectMarker(write)
}

/** Does the work of `spareDisputes` if the staged writes are steady. Otherwise it changes nothing, and returns false. */
export function spareSteadily(
  change: ChangeSet,
  entry: Entry,
  fields: readonly SteadyField[],
  writes: readonly CellWrite[],
): boolean {
  const continued: { readonly write: CellWrite; readonly note: Uint8Array; readonly siblings: Siblings }[] = []
  for (const write of writes) {
    for (const each of overlapping(fields, write)) {
      const siblings = entry.cells(write.type).get(write.path)
      const isWhole = siblings.length === each.later?.values && write.supersedes.length === siblings.length
      const outlivesAll = siblings.every(({ expires }) => (expires || Infinity) <= (write.expires || Infinity))
      if (!isWhole || !outlivesAll || !continues(write, each)) return false
      if (each.later.isPlainRegister !== isPlainRegisterWrite(change, entry, write)) return false
      continued.push({ write, note: each.later.note, siblings })
    }
  }
  // The copies in the notes must not make the transaction too large.
  if (continued.reduce((sum, { note }) => sum + note.length, change.stagedBytes) > limits.deltaBytes / 2) return false
  for (const { write, note, siblings } of continued) {
    change.spare(entry, write.type, write.path, siblings.slice(0, -1), siblings.slice(-1))
    if (hasEffect(write))
      change.repair(entry, cellKey(notesTypeId, laterNotePath(write)), siblings.slice(-1), note, write.expires)
  }
  return true
}

/** Reports whether the applied `writes` of a delta to this entry were steady. */
export function areSteady(
  entry: StoredEntry,
  fields: readonly SteadyField[],
  writes: readonly CellWrite[],
  dot: Dot,
): boolean {
  let notesLeft = writes.filter(({ type }) => type === notesTypeId).length
  const isSteady = (write: CellWrite): boolean => {
    const [disputed] = overlapping(fields, write)
    if (disputed === undefined) return !mayBeContested(entry, write)
    const { later } = disputed
    const siblings = entry.cells(write.type).get(write.path)
    if (!continues(write, disputed) || write.supersedes.length !== 1 || siblings.length !== later?.values) return false
    const note = entry.cells(notesTypeId).get(laterNotePath(write)).at(-1)
    notesLeft--
    return (
      note !== undefined && sameDot(note, dot) && hasDot(siblings.slice(-1), dot) && equalBytes(note.value, later.note)
    )
  }
  return writes.every((write) => write.type === notesTypeId || isSteady(write)) && notesLeft === 0
}
