/**
 * Flags the rows of the index that a change may have given a conflict, so that they are evaluated. These tests run on
 * every write, so they are cheap, and may flag too much but never too little. Whether a delta or a snapshot brought the
 * change makes no difference to the result.
 */
import { none } from '../../base/collections/short-lists.ts'
import { isReservedKey, isSystemKey, taskPrefix, winsPrefix } from '../../base/reserved-keys.ts'
import { hasPremises } from '../../crdt/based-on.ts'
import { notesTypeId, type Cells } from '../../crdt/crdt-type-interface.ts'
import type { CellWrite, Delta } from '../../crdt/delta.ts'
import { isNoteOf } from '../../crdt/entry-notes.ts'
import { isFieldNote, readFieldNotes } from '../../crdt/field-notes.ts'
import { overlapping } from '../../crdt/field-overlap.ts'
import { isUncontested, record } from '../../crdt/types/record.ts'
import { journalType } from '../../crdt/types/text/text-sidecars.ts'
import { textModule } from '../../crdt/types/text/text.ts'
import { leavesRacers, racersOf, winsType, wonKey } from '../../crdt/wins.ts'
import type { StoredEntry } from '../../replica/entries/entry.ts'
import type { Space } from '../../replica/space.ts'
import { conflictId } from '../record/subject.ts'
import type { ConflictRecord } from '../record/conflict-record.ts'
import { twinsOfPicks } from '../record/crossed-picks.ts'
import { ifDisputed, mayBeContested } from '../rules/entry-state.ts'
import { isUserKey } from '../rules/finding.ts'
import { areHolders } from '../rules/race.ts'
import { mayEscalate } from '../rules/task-escalation.ts'
import type { ConflictRows } from './conflict-rows.ts'
import { areSteady } from './steady-disputes.ts'

/** Call this after a delta was applied. */
export function markDelta(rows: ConflictRows, space: Space, delta: Delta): void {
  const { writes, clears } = delta
  for (const { key } of clears) markCell(rows, space.entry(key), undefined)
  const steady = rows.size === 0 ? undefined : markSteadyWrites(rows, space, delta)
  for (const write of writes) if (steady?.has(write.key) !== true) markCell(rows, space.entry(write.key), write)
  for (const { key, type, value } of writes) {
    const journal = type === journalType.id && value !== undefined ? ifDisputed(space.entry(key)) : undefined
    if (journal !== undefined) markText(rows, journal)
  }
}

/** Returns the keys of the entries whose conflicts the delta has left as they were. */
function markSteadyWrites(rows: ConflictRows, space: Space, delta: Delta): ReadonlySet<string> | undefined {
  const candidates = delta.writes.filter(({ key }) => rows.steadyFields(key) !== undefined)
  if (candidates.length === 0) return undefined
  const keys = new Set<string>()
  for (const [key, writes] of Map.groupBy(candidates, (write) => write.key)) {
    const fields = rows.steadyFields(key)
    if (fields === undefined || !areSteady(space.entry(key), fields, writes, delta)) continue
    rows.changedSteadily(key)
    keys.add(key)
  }
  return keys
}

function markWins(rows: ConflictRows, entry: StoredEntry, written: CellWrite | undefined): void {
  const wins = entry.cells(winsType.id)
  if ((rows.size === 0 && entry.hasSingleValues) || (written !== undefined && leavesRacers(wins, written))) return
  const key = wonKey(wins)
  if (!isUserKey(key)) return
  rows.changed(key)
  const racers = racersOf(wins)
  if (racers.length > 0) rows.mark([areHolders(racers) ? 'claim' : 'entry', key])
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
  for (const type of key.startsWith(taskPrefix) ? [record.id] : [notesTypeId]) {
    const cells = entry.cells(type)
    for (const [path, siblings] of cells.empty ? none : cells.all())
      for (const { value } of siblings) markValue(rows, entry, { type, path, value }, isReservedKey(key))
  }
}

type Written = Pick<CellWrite, 'type' | 'path' | 'value'>

function markCell(rows: ConflictRows, entry: StoredEntry, written: CellWrite | undefined, skipsFields = false): void {
  const { key } = entry
  const isReserved = isReservedKey(key)
  if (isReserved && isSystemKey(key)) return key.startsWith(winsPrefix) ? markWins(rows, entry, written) : undefined
  rows.changed(key)
  if (written !== undefined) markValue(rows, entry, written, isReserved)
  if (isReserved) return
  // The values that a pick has rejected count again if its note is removed, or if what it has kept is.
  const changesNotes =
    written === undefined ? entry.hasFieldNotes : written.type === notesTypeId && isFieldNote(written.path)
  const mayVoidPick =
    written !== undefined && entry.hasFieldNotes && overlapping(readFieldNotes(entry).picked, written).length > 0
  if (changesNotes || mayVoidPick || mayBeContested(entry, written, skipsFields)) rows.mark(['entry', key])
}

function markValue(rows: ConflictRows, entry: StoredEntry, { type, path, value }: Written, isReserved: boolean): void {
  const { key } = entry
  if (isReserved) {
    const isTask = type === record.id && key.startsWith(taskPrefix)
    if (isTask && mayEscalate(path, value, entry.cells(type))) rows.mark(['entry', key])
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
  const hasWork =
    stored.list('found').length + stored.rivalDecisions.length + stored.acceptedViolations.length > 0 ||
    stored.decisions.some(({ losers }) => losers.length > 0)
  if (hasWork || rows.get(stored.id) !== undefined) rows.mark(subject)
  for (const twin of twinsOfPicks(stored)) rows.mark(twin)
}
