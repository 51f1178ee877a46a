/**
 * The notes about single fields of a record, and about the value of a register; see `entry-notes.ts`. Each keeps
 * something that the values alone would not show, until the next write of its field:
 *
 * - A **pick** keeps some values of a field, and rejects their rivals.
 * - A **later write** has replaced the visible value of a field that was in dispute.
 *
 * A faulty peer may write anything, so the parsers skip what is malformed.
 */
import { none } from '../base/collections/short-lists.ts'
import { binaryString, fromBinaryString, utf8Length } from '../base/encoding/bytes.ts'
import { encodeValue } from '../base/encoding/encode-value.ts'
import { tryDecodeValue } from '../base/encoding/msgpack.ts'
import { asFields, asList, isNonNegativeInteger, type Value } from '../base/encoding/value.ts'
import { limits } from '../base/limits.ts'
import { CellMap } from './cell-map.ts'
import {
  compareSiblings,
  hasDot,
  hasExpired,
  noSiblings,
  pathOf,
  rootPath,
  type Path,
  type Sibling,
  type TypeId,
} from './cell-model-and-merge.ts'
import { cellKey, type ChangeSet, type Entry } from './change-set.ts'
import { notesTypeId, type Cells, type MemoValue, type Written } from './crdt-type-interface.ts'
import type { CellWrite } from './delta.ts'
import { dotOf } from './dot-codec.ts'
import { fieldNotePaths, isNoteOf, keptNotePath, notePath } from './entry-notes.ts'
import { hasFieldDot, overlapping, type Field, type FieldDot } from './field-overlap.ts'
import { valueOfPath } from './type-helpers/cell-helpers.ts'
import { cellsOverlapping, hiddenSiblings, namesOfField, record } from './types/record.ts'
import { register } from './types/register.ts'
import type { Dot } from './version-vector.ts'

/** A copy of a value, with its write. */
export interface NotedValue extends FieldDot, Pick<Sibling, 'time' | 'agent'> {
  /** Undefined if it was too long to copy. */
  readonly value: Uint8Array | undefined
  /** The size of a value that was too long to copy, otherwise 0. */
  readonly omittedBytes: number
}

/** Identifies one note of an entry. Its dot is that of the write that made it. */
export interface NoteDot extends Dot {
  readonly path: Path
}

export interface PickNote {
  readonly note: NoteDot
  readonly kept: readonly FieldDot[]
  /** Those that the kept values hide are still live; see `conflicts/resolve/pick.ts`. */
  readonly rejected: readonly FieldDot[]
}

/** One value that a pick has kept or rejected. */
export interface PickedValue extends FieldDot {
  readonly pick: PickNote
  readonly isKept: boolean
}

export interface LaterWriteNote extends Field {
  readonly note: NoteDot
  /** The value that had collided, and that this write or an earlier one has replaced. */
  readonly original: NotedValue | undefined
  /** A digest of the hidden values that the write left in place. */
  readonly hidden: string
  /** How many hidden values this write and those before it had no room for. */
  readonly dropped: number
  /** See `isPlainRegisterWrite`. Skein 0.7 did not note this. */
  readonly isPlainRegister: boolean
}

export interface FieldNotes {
  readonly picks: readonly PickNote[]
  /** The values of `picks`, by which those of a field are found. */
  readonly picked: readonly PickedValue[]
  readonly laterWrites: readonly LaterWriteNote[]
}

const noFieldNotes: FieldNotes = { picks: none, picked: none, laterWrites: none }

/** Returns those of some values, all of one type and oldest first, that a read would not show. */
export function hiddenAmong<Item extends FieldDot & Pick<NotedValue, 'time' | 'agent' | 'value'>>(
  values: readonly Item[],
): readonly Item[] {
  if (values.every(({ path }) => path === values[0]?.path)) return values.slice(0, -1)
  const siblings = new Map(values.map((item) => [{ ...item, value: item.value ?? encodedNil, expires: 0 }, item]))
  const cells = Map.groupBy(siblings.keys(), ({ path }) => path)
  const hidden = new Set<object>(hiddenSiblings(new CellMap('', cells)))
  return Array.from(siblings).flatMap(([sibling, item]) => (hidden.has(sibling) ? [item] : none))
}

const encodedNil = new Uint8Array([0xc0])

/** Returns the live values of a field and of those that overlap it, oldest first. */
export function liveValuesOf(entry: Pick<Entry, 'cells'>, field: Field): (Field & Sibling)[] {
  const { type } = field
  const cells = entry.cells(type)
  const overlapped =
    type === record.id ? cellsOverlapping(cells, field.path) : [[field.path, cells.get(field.path)] as const]
  return Array.from(overlapped)
    .flatMap(([path, siblings]) =>
      siblings.map(({ origin, seq, time, agent, value, expires }) => {
        return { type, path, origin, seq, time, agent, value, expires }
      }),
    )
    .sort(compareSiblings)
}

/** Each write to a disputed entry reads its notes several times. */
class ParsedNotes implements MemoValue, FieldNotes {
  version: number | undefined
  readonly picks: PickNote[] = []
  readonly picked: readonly PickedValue[]
  readonly laterWrites: LaterWriteNote[] = []

  constructor(notes: Cells) {
    this.version = notes.version
    for (const [path, siblings] of notes.all(fieldNotePaths.from)) {
      if (path >= fieldNotePaths.to) break
      const field = isNoteOf('later', path) ? fieldOfNote(path) : undefined
      for (const note of siblings) {
        if (isNoteOf('kept', path)) this.picks.push(...parsePick(path, note))
        else if (field !== undefined) this.laterWrites.push(...parseLaterWrite(field, path, note))
      }
    }
    this.picked = this.picks.flatMap((pick) => [
      ...pick.kept.map(({ type, path, origin, seq }) => ({ type, path, origin, seq, pick, isKept: true })),
      ...pick.rejected.map((value) => ({ ...value, pick, isKept: false })),
    ])
  }

  /** The values are views into the pages of the entry. About half is for the indexes of the lists. */
  get weight(): number {
    return 512 * (this.picked.length + this.laterWrites.length)
  }
}

export function readFieldNotes(entry: Entry): FieldNotes {
  if (entry.hasFieldNotes === false) return noFieldNotes
  const notes = entry.cells(notesTypeId)
  const { memo, version } = notes
  const parsed = memo.value instanceof ParsedNotes ? memo.value : undefined
  const changed = parsed?.version === undefined ? undefined : notes.changedSince?.(parsed.version)
  if (parsed === undefined || changed === undefined || changed.some(isFieldNote))
    return (memo.value = new ParsedNotes(notes))
  parsed.version = version
  return parsed
}

export function isFieldNote(path: Path): boolean {
  return path >= fieldNotePaths.from && path < fieldNotePaths.to
}

function parsePick(path: Path, { origin, seq, value }: Sibling): PickNote[] {
  const [type, kept, rejected] = asList(tryDecodeValue(value))
  if (type !== record.id && type !== register.id) return []
  const note = { path, origin, seq }
  return [
    {
      note,
      kept: asList(kept).flatMap((item) => parseValue(type, item)),
      rejected: asList(rejected).flatMap((item) => {
        const [encodedPath, ...dot] = asList(item)
        const [field, written] = [parseField(type, encodedPath), dotOf(dot[0], dot[1])]
        return field === undefined || written === undefined ? [] : [{ ...field, ...written }]
      }),
    },
  ]
}

function parseLaterWrite(field: Field, path: Path, { origin, seq, value }: Sibling): LaterWriteNote[] {
  const [original, hidden, dropped, isPlain] = asList(tryDecodeValue(value))
  if (typeof hidden !== 'string' || !isNonNegativeInteger(dropped)) return []
  const note = { path, origin, seq }
  return [
    {
      ...field,
      note,
      original: parseValue(field.type, original)[0],
      hidden,
      dropped,
      isPlainRegister: isPlain === true,
    },
  ]
}

function fieldOfNote(path: Path): Field | undefined {
  const [, name] = asList(valueOfPath(path))
  return name instanceof Uint8Array ? parseField(name[0], name.subarray(1)) : undefined
}

function parseField(type: Value | undefined, encodedPath: Value | undefined): Field | undefined {
  if (!(encodedPath instanceof Uint8Array) || encodedPath.length > limits.pathBytes) return undefined
  const path = binaryString(encodedPath)
  const isValid = type === record.id ? namesOfField(path).length > 0 : type === register.id && path === rootPath
  return isValid ? { type: type as TypeId, path } : undefined
}

function parseValue(type: TypeId, item: Value | undefined): NotedValue[] {
  const [encodedPath, agent, time, , stored, origin, seq] = asList(item)
  const [field, dot] = [parseField(type, encodedPath), dotOf(origin, seq)]
  const isAgent = typeof agent === 'string' && agent !== '' && utf8Length(agent) <= limits.agentBytes
  if (field === undefined || dot === undefined || !isAgent || !isNonNegativeInteger(time)) return []
  const value = stored instanceof Uint8Array && tryDecodeValue(stored) !== undefined ? stored : undefined
  const omittedBytes = isNonNegativeInteger(stored) ? stored : 0
  return [{ ...field, origin: dot.origin, seq: dot.seq, time, agent, value, omittedBytes }]
}

function copyOf({ path, agent, time, origin, seq, ...noted }: NotedValue, expires: number, maxBytes: number): Value {
  const sizeBytes = noted.value?.length ?? noted.omittedBytes
  const stored = (sizeBytes <= maxBytes ? noted.value : undefined) ?? sizeBytes
  return [fromBinaryString(path), agent, time, expires, stored, origin, seq]
}

/** Adds a note beside those that its cell has. A field whose path leaves no room for that of a note gets none. */
function addNote(change: ChangeSet, entry: Entry, path: Path, value: Uint8Array, expires: number): void {
  if (path.length <= limits.pathBytes && value.length <= limits.valueBytes)
    change.repair(entry, cellKey(notesTypeId, path), noSiblings, value, expires)
}

export function laterNotePath({ type, path }: Field): Path {
  return notePath('later', fromBinaryString(cellKey(type, path)))
}

export function notePick(
  change: ChangeSet,
  entry: Entry,
  { type, path }: Field,
  { kept, rejected }: { readonly kept: readonly NotedValue[]; readonly rejected: readonly FieldDot[] },
  expires: number,
): void {
  const dots = rejected.map((value) => [fromBinaryString(value.path), value.origin, value.seq])
  const note = encodeValue([type, kept.map((value) => copyOf(value, expires, 0)), dots])
  addNote(change, entry, keptNotePath(type, path), note, expires)
}

export function noteLaterWrite(
  change: ChangeSet,
  entry: Entry,
  written: Field & Pick<CellWrite, 'expires'>,
  { original, hidden, dropped }: Pick<LaterWriteNote, 'original' | 'hidden' | 'dropped'>,
): void {
  // The copies must not make the transaction too large.
  const maxBytes = change.stagedBytes < limits.deltaBytes / 4 ? limits.conflictValueBytes : 0
  const copy = original === undefined ? null : copyOf(original, 0, maxBytes)
  const note = [copy, hidden, dropped, ...(isPlainRegisterWrite(change, entry, written) ? [true] : none)]
  addNote(change, entry, laterNotePath(written), encodeValue(note), written.expires)
}

/** Reports whether a write sets a register without `replaces`, so that its hidden values are not branches in use. */
export function isPlainRegisterWrite(change: ChangeSet, { key }: Entry, { type }: Field): boolean {
  return type === register.id && !change.continuesBranch(key)
}

/** Reports whether a staged write stores or removes anything. */
export function hasEffect({ value, supersedes }: CellWrite): boolean {
  return value !== undefined || supersedes.length > 0
}

/**
 * Removes the notes of the fields that a transaction writes, and the values that picks have left hidden in them. A note
 * stays if the transaction has already staged its cell.
 */
export function updateFieldNotes(change: ChangeSet, entry: Entry, writes: readonly CellWrite[]): void {
  const isExpiry = ({ type, path, value, supersedes }: CellWrite): boolean => {
    const removed = entry
      .cells(type)
      .get(path)
      .filter((sibling) => hasDot(supersedes, sibling))
    return value === undefined && removed.every((sibling) => hasExpired(sibling, change.nowMs))
  }
  // A later write has already brought the notes of its field up to date.
  const isLater = (write: CellWrite): boolean =>
    write.value !== undefined && change.wrote(entry, notesTypeId, laterNotePath(write))
  const fields = writes.filter((write) => write.type !== notesTypeId && hasEffect(write) && !isExpiry(write))
  if (fields.every(isLater)) return
  clearFields(change, entry, fields)
}

/** Does the work of `updateFieldNotes` for some fields, but leaves the `spared` values and the notes that hold them. */
export function clearFields(
  change: ChangeSet,
  entry: Entry,
  fields: readonly Field[],
  spared: readonly (FieldDot & { readonly note?: NoteDot })[] = none,
): void {
  const { picked, laterWrites } = readFieldNotes(entry)
  const clearedOf = <Item extends Field>(items: readonly Item[]): readonly Item[] =>
    items.length === 0 ? none : [...new Set(fields.flatMap((field) => overlapping(items, field)))]
  const isUnstaged = ({ note }: { readonly note: NoteDot }): boolean => !change.wrote(entry, notesTypeId, note.path)
  const isReplaced = ({ type, path, note }: LaterWriteNote): boolean =>
    !hasDot(change.cells(entry, { id: type }).get(path), note)
  const endedPicks = [...new Set(clearedOf(picked).map(({ pick }) => pick))].filter(isUnstaged)
  const ended = [...endedPicks, ...clearedOf(laterWrites).filter((later) => isUnstaged(later) && isReplaced(later))]
  for (const value of hiddenRejections(entry, endedPicks))
    if (!hasFieldDot(spared, value)) change.removeSibling(entry, value.type, value.path, value)
  const sparedNotes = Map.groupBy(
    spared.flatMap(({ note }) => note ?? none),
    ({ path }) => path,
  )
  for (const { note } of ended) {
    const isSpared = hasDot(sparedNotes.get(note.path) ?? none, note)
    // The cell of a spared note is staged too, which keeps `updateFieldNotes` from removing it.
    change.removeSibling(entry, notesTypeId, note.path, isSpared ? undefined : note)
  }
}

/** Returns the values that picks have rejected, and that are still live but hidden. */
export function hiddenRejections(entry: Entry, picks: readonly PickNote[] = readFieldNotes(entry).picks): FieldDot[] {
  const rejected = picks.flatMap((pick) => pick.rejected)
  const fields = new Map(rejected.map((value) => [cellKey(value.type, value.path), value]))
  return Array.from(fields.values()).flatMap((field) => {
    const live = liveValuesOf(entry, field)
    // Of two empty objects in one cell, a read hides neither.
    const hidden = new Set([...hiddenAmong(live), ...live.filter(({ path }) => path === field.path).slice(0, -1)])
    return [...hidden].filter((value) => hasFieldDot(rejected, value))
  })
}

/**
 * Returns the concurrent values that a read reports. It omits those that a pick has rejected. For a field or register
 * that was written again after its collisions it has only the newest, and the conflict has the others. The exception is a
 * register with branches: pruning a conversation deletes those that it does not read.
 */
export function reportedRivals(entry: Entry, concurrent: readonly Written<unknown>[]): readonly Written<unknown>[] {
  if (concurrent.length === 0 || entry.hasFieldNotes === false) return concurrent
  const { picks, laterWrites } = readFieldNotes(entry)
  const rejected = picks.flatMap((pick) => pick.rejected)
  const ofRegister = rejected.filter(({ type }) => type === register.id)
  const standing = concurrent.filter(({ dot }) => !hasDot(ofRegister, dot))
  if (!entry.types().includes(record.id))
    return laterWrites.at(-1)?.isPlainRegister === true ? standing.slice(0, 1) : standing
  const reported = new Set<Path>()
  return standing.filter(({ dot, value }) => {
    const field = { type: record.id, path: pathOf(asFields(value as Value)['path'] ?? null) }
    if (reported.has(field.path) || hasFieldDot(rejected, { ...dot, ...field })) return false
    if (overlapping(laterWrites, field).length > 0) reported.add(field.path)
    return true
  })
}

/** Reports whether a cell of a delta notes a later write. */
export function isLaterWrite({ type, path, value }: CellWrite): boolean {
  return type === notesTypeId && value !== undefined && isNoteOf('later', path)
}
