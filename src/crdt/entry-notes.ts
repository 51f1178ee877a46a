/**
 * Notes are cells that Skein keeps in an entry beside its values, so that the merged state shows what the values alone
 * cannot. They replicate and are deleted like other cells. No read, version or history includes them, and an entry that
 * has only notes does not exist.
 *
 * | path | note |
 * | --- | --- |
 * | nil | the entry exists. Its creation writes this note and updates leave it, so a concurrent deletion removes it |
 * | `[1, time]` | the write at that time had premises; see `based-on.ts` |
 * | `[2, digest]`, `[3, cell]` | a pick and a later write; see `field-notes.ts` |
 * | `[4, cell]` | reserved: old entries may have it, and it is ignored |
 * | `[5, 0]` | the entry was written after its deletion had met an update |
 */
import { encodeValue } from '../base/encoding/encode-value.ts'
import { tryDecodeValue } from '../base/encoding/msgpack.ts'
import { asList, isNonNegativeInteger } from '../base/encoding/value.ts'
import { isReservedKey } from '../base/reserved-keys.ts'
import { pathOf, rootPath, type Path, type Sibling, type Siblings, type TypeId } from './cell-model-and-merge.ts'
import { cellKey, lastExpiryOf, type ChangeSet, type Entry } from './change-set.ts'
import { notesTypeId, type Cells, type CrdtType } from './crdt-type-interface.ts'
import { bytesToWrite, type CellWrite } from './delta.ts'
import { dotOf } from './dot-codec.ts'
import { typeOf } from './types/all-types.ts'
import { digestOf } from '../base/encoding/value-digest.ts'
import { binaryString, fromBinaryString } from '../base/encoding/bytes.ts'

export const notesType: CrdtType<undefined> = {
  id: notesTypeId,
  name: 'notes',
  merge: 'concurrent notes are kept',
  operations: {},
  read: () => ({ value: undefined, concurrent: [] }),
}

const noteKinds = { basedOn: 1, kept: 2, later: 3, inUse: 5 } as const
type NoteKind = keyof typeof noteKinds

const encodedTrue = new Uint8Array([0xc3])

export function notePath(kind: NoteKind, name: string | number | Uint8Array): Path {
  return pathOf([noteKinds[kind], name])
}

export function keptNotePath(type: TypeId, path: Path): Path {
  return notePath('kept', digestOf([type, fromBinaryString(path)]))
}

export function isNoteOf(kind: NoteKind, path: Path): boolean {
  return path.charCodeAt(0) === 0x92 && path.charCodeAt(1) === noteKinds[kind]
}

/** The paths of the notes of `field-notes.ts` begin with `from`, and sort before `to`. */
export const fieldNotePaths: { readonly from: Path; readonly to: Path } = {
  from: String.fromCharCode(0x92, noteKinds.kept),
  to: String.fromCharCode(0x92, noteKinds.later + 1),
}

export function listNotes(notes: Cells, kind: NoteKind): (readonly [Path, Siblings])[] {
  const listed: (readonly [Path, Siblings])[] = []
  // The notes of one kind are adjacent.
  for (const cell of notes.all(String.fromCharCode(0x92, noteKinds[kind]))) {
    if (!isNoteOf(kind, cell[0])) break
    listed.push(cell)
  }
  return listed
}

/** Stages a note, or its removal if `value` is undefined. Either supersedes what the cell holds. */
export function writeNote(
  change: ChangeSet,
  entry: Entry,
  path: Path,
  value: Uint8Array | undefined,
  expires: number = 0,
): void {
  change.repair(entry, cellKey(notesTypeId, path), change.cells(entry, notesType).get(path), value, expires)
}

export function noteExistence(change: ChangeSet, entry: Entry): void {
  writeNote(change, entry, rootPath, encodedTrue)
}

const inUsePath = notePath('inUse', 0)

/** An update that has met the deletion of its entry. */
interface Update extends Pick<Sibling, 'origin' | 'seq' | 'time' | 'agent'> {
  /** One of the cells that it wrote. */
  readonly path: Path
}

/** Updates that a note names. */
const maxNotedUpdates = 16

/** Notes the first write to an entry that this node knows to be deleted and updated, with the updates that it follows. */
export function noteInUse(change: ChangeSet, entry: Entry, updates: readonly Update[]): void {
  const noted = updates
    .slice(-maxNotedUpdates)
    .map(({ origin, seq, time, agent, path }) => [origin, seq, time, agent, fromBinaryString(path)])
  if (readInUse(entry) === undefined) writeNote(change, entry, inUsePath, encodeValue(noted))
}

export function removeInUse(change: ChangeSet, entry: Entry): void {
  if (readInUse(entry) !== undefined) writeNote(change, entry, inUsePath, undefined)
}

/** Returns what `noteInUse` has noted, with the hybrid time of that write. */
export function readInUse(entry: Entry): { readonly time: number; readonly updates: readonly Update[] } | undefined {
  const [note] = entry.cells(notesTypeId).get(inUsePath)
  if (note === undefined) return undefined
  const updates = asList(tryDecodeValue(note.value)).flatMap((item) => {
    const [origin, seq, time, agent, path] = asList(item)
    const dot = dotOf(origin, seq)
    const isValid = isNonNegativeInteger(time) && typeof agent === 'string' && path instanceof Uint8Array
    return dot !== undefined && isValid ? [{ ...dot, time, agent, path: binaryString(path) }] : []
  })
  return { time: note.time, updates }
}

export function hasExistenceNote(entry: Entry): boolean {
  return entry.cells(notesTypeId).get(rootPath).length > 0
}

/** Reports whether the entry was created after this hybrid time, as it is if it was deleted and created again since. */
export function wasCreatedAfter(entry: Entry, time: number): boolean {
  const notes = entry.cells(notesTypeId).get(rootPath)
  return notes.length > 0 && notes.every((note) => note.time > time)
}

/**
 * Reports whether the entry was deleted concurrently with an update: the update's values are live, but the note of the
 * entry's creation is gone. Values with a time to live do not count, because an entry that is created with them gets no
 * note, unless they have replaced an update that was known to have met the deletion.
 */
export function isDeletedAndUpdated(entry: Entry): boolean {
  if (isReservedKey(entry.key) || !entry.types().some(notesExistence) || hasExistenceNote(entry)) return false
  return hasLastingValue(entry) || readInUse(entry) !== undefined
}

export function notesExistence(type: TypeId): boolean {
  return typeOf(type)?.notesExistence === true
}

function hasLastingValue(entry: Entry): boolean {
  for (const type of entry.types().filter(notesExistence)) {
    for (const [, siblings] of entry.cells(type).all()) if (siblings.some(({ expires }) => expires === 0)) return true
  }
  return false
}

/**
 * Brings the notes of the entries that a transaction changes up to date. Call it after the last operation.
 * `updateFieldNotes` is that of `field-notes.ts`, which builds on this module.
 */
export function updateNotes(
  change: ChangeSet,
  updateFieldNotes: (change: ChangeSet, entry: Entry, writes: readonly CellWrite[]) => void,
): void {
  change.eachChanged((entry, writes, isCleared) => {
    if (isReservedKey(entry.key)) return
    if (entry.hasFieldNotes !== false) updateFieldNotes(change, entry, writes)
    if (isCleared || writes.some(isRemovalOrExpiring)) removeObsoleteNotes(change, entry)
    if (!writes.some(isLastingWrite) || hasExistenceNote(isCleared ? change.after(entry) : entry)) return
    // A write that is merged with a deletion has removed the note on purpose; see `merge-write.ts`.
    if (change.wrote(entry, notesTypeId, rootPath)) return
    // An entry that had values from before a concurrent deletion stays without the note, even if all are replaced.
    if (isCleared || !isDeletedAndUpdated(entry)) noteExistence(change, entry)
  })
}

/** Upper bounds on what the upkeep of notes adds to a delta that changes this entry, for callers that fill deltas. */
export function maxNoteUpdates(entry: Entry): { readonly writes: number; readonly sizeBytes: number } {
  let [writes, sizeBytes] = [1, bytesToWrite(entry.key, cellKey(notesTypeId, rootPath), encodedTrue, 0)]
  for (const [path, siblings] of entry.cells(notesTypeId).all()) {
    writes++
    sizeBytes += bytesToWrite(entry.key, cellKey(notesTypeId, path), undefined, siblings.length)
  }
  return { writes, sizeBytes }
}

export function isLastingWrite({ type, value, expires }: CellWrite): boolean {
  return value !== undefined && expires === 0 && notesExistence(type)
}

function isRemovalOrExpiring({ type, value, expires }: CellWrite): boolean {
  return type !== notesTypeId && (value === undefined || expires !== 0)
}

/**
 * Removes all notes of an entry that has no value left. The note of existence goes as soon as all values have expired,
 * because nodes may remove those concurrently, and none of them would then remove the last.
 */
function removeObsoleteNotes(change: ChangeSet, entry: Entry): void {
  if (entry.cells(notesTypeId).empty) return
  const types = change.types(entry)
  if (types.some((id) => lastExpiryOf(change.cells(entry, { id })) > change.nowMs)) return
  // A write that was concurrent with a decision leaves the note of use behind. It must not outlast that of existence.
  const isObsolete = (path: Path): boolean =>
    types.length === 0 || path === rootPath || (path === inUsePath && !isDeletedAndUpdated(entry))
  const obsolete = Array.from(change.cells(entry, notesType).all(), ([path]) => path).filter(isObsolete)
  for (const path of obsolete) writeNote(change, entry, path, undefined)
}
