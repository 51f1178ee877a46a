/**
 * Marks the subjects that a change may have put in dispute. These tests run on every write, so they are cheap, and may
 * mark too much but never too little. Whether a delta or a snapshot brought the change makes no difference to the result.
 */
import { none } from '../../base/collections/short-lists.ts'
import { isReservedKey, isSystemKey, taskPrefix } from '../../base/reserved-keys.ts'
import { hasPremises } from '../../crdt/based-on.ts'
import { rootPath } from '../../crdt/cell-model-and-merge.ts'
import { notesTypeId, type Cells } from '../../crdt/crdt-type-interface.ts'
import type { CellWrite, Delta } from '../../crdt/delta.ts'
import { isNoteOf } from '../../crdt/entry-notes.ts'
import { claim } from '../../crdt/types/claim.ts'
import { isUncontested, record } from '../../crdt/types/record.ts'
import { journalType } from '../../crdt/types/text/text-sidecars.ts'
import { textModule } from '../../crdt/types/text/text.ts'
import type { StoredEntry } from '../../replica/entry.ts'
import type { Space } from '../../replica/space.ts'
import { conflictId } from '../record/subject.ts'
import type { ConflictRecord } from '../record/conflict-record.ts'
import { hasNotedDispute } from '../rules/disputes.ts'
import { ifDisputed, mayBeContested } from '../rules/entry-state.ts'
import { isUserKey } from '../rules/finding.ts'
import { mayEscalate } from '../rules/task-escalation.ts'
import type { ConflictRows } from './conflict-rows.ts'

/** Call this after a delta was applied. */
export function markDelta(rows: ConflictRows, space: Space, { writes, clears }: Delta): void {
  for (const { key } of clears) markCell(rows, space.entry(key), undefined)
  let lastKey: string | undefined
  for (const write of writes) {
    const { key } = write
    const entry = space.entry(key)
    markCell(rows, entry, write)
    if (key !== lastKey && entry.hasFieldNotes)
      markNotes(
        rows,
        entry,
        writes.filter((each) => each.key === key),
      )
    lastKey = key
  }
  for (const { key, type, value } of writes) {
    const journal = type === journalType.id && value !== undefined ? ifDisputed(space.entry(key)) : undefined
    if (journal !== undefined) markText(rows, journal)
  }
}

function markText(rows: ConflictRows, journal: Cells): void {
  const key = textModule().textKeyOf(journal)
  if (isUserKey(key)) rows.mark(['entry', key])
}

/** Call this after each step in which a snapshot has changed cells of an entry. It reads no other entry. */
export function markMergedCells(rows: ConflictRows, entry: StoredEntry, names: readonly string[]): void {
  if (isReservedKey(entry.key)) return
  const fields = entry.cells(record.id)
  const isContested = (name: string): boolean =>
    name.charCodeAt(0) === record.id && !isUncontested(fields, name.slice(1))
  if (names.some(isContested)) rows.mark(['entry', entry.key])
}

/** Call this after a snapshot has changed an entry, once all of it is merged. It reads no other entry. */
export function markMerged(rows: ConflictRows, entry: StoredEntry): void {
  const { key } = entry
  // `markMergedCells` has examined the changed fields of a large record. Reading them all would take too long.
  markCell(rows, entry, undefined, entry.isChunked)
  if (isSystemKey(key)) return markText(rows, entry.cells(journalType.id))
  for (const type of key.startsWith(taskPrefix) ? [record.id] : [claim.id, notesTypeId]) {
    const cells = entry.cells(type)
    for (const [path, siblings] of cells.empty ? none : cells.all())
      for (const { value } of siblings) markValue(rows, entry, { type, path, value }, isReservedKey(key))
  }
}

type Written = Pick<CellWrite, 'type' | 'path' | 'value'>

function markNotes(rows: ConflictRows, entry: StoredEntry, writes?: readonly CellWrite[]): void {
  const { key } = entry
  if (!isReservedKey(key) && rows.ofEntry(key) === undefined && hasNotedDispute(entry, writes))
    rows.mark(['entry', key])
}

function markCell(rows: ConflictRows, entry: StoredEntry, written: CellWrite | undefined, skipsFields = false): void {
  const { key } = entry
  const isReserved = isReservedKey(key)
  if (isReserved && isSystemKey(key)) return
  rows.changed(key)
  if (written !== undefined) markValue(rows, entry, written, isReserved)
  if (isReserved) return
  if (mayBeContested(entry, written, skipsFields)) rows.mark(['entry', key])
  else if (written === undefined && entry.hasFieldNotes) markNotes(rows, entry)
}

function markValue(rows: ConflictRows, entry: StoredEntry, { type, path, value }: Written, isReserved: boolean): void {
  const { key } = entry
  if (isReserved) {
    const isTask = type === record.id && key.startsWith(taskPrefix)
    if (isTask && mayEscalate(path, value, entry.cells(type))) rows.mark(['entry', key])
  } else if (type === claim.id) {
    if (path !== rootPath || entry.cells(type).get(path).length > 1) rows.mark(['claim', key])
  } else if (type === notesTypeId && value !== undefined && isNoteOf('basedOn', path) && hasPremises(value)) {
    rows.mark(['entry', key])
  }
}

/** Call this when the record of a conflict has changed, or the rules have. It reads no other entry. */
export function markRecord(rows: ConflictRows, space: Pick<Space, 'id'>, stored: ConflictRecord): void {
  const subject = rows.get(stored.id)?.subject ?? stored.subject
  if (subject === undefined || conflictId(space.id, subject) !== stored.id) return
  // A decision on an entry also decides the claims that guard it.
  if (subject[0] === 'entry') rows.changed(subject[1])
  const mayBeOpen = stored.list('found').length + stored.rivalDecisions.length + stored.contradictions.length > 0
  if (mayBeOpen || rows.get(stored.id) !== undefined) rows.mark(subject)
}
