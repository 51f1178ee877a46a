/**
 * The precondition of a write: `basedOn` names the versions of the entries that the writer read. The write is rejected
 * if this node knows that one of them has changed.
 *
 * A change that this node has not received can only be seen after a merge. So the write leaves a win for each of these
 * entries that it writes, even with the values that they have; see `wins.ts`. The others are its *premises*, which a note
 * in one written entry lists.
 */
import { anyVersion, checkPremiseCount, splitBasedOn, type EntryVersions } from '../base/based-on-validation.ts'
import { none } from '../base/collections/short-lists.ts'
import { binaryString, fromBinaryString, utf8Length } from '../base/encoding/bytes.ts'
import { tryDecodeValue } from '../base/encoding/msgpack.ts'
import { asList, type Value } from '../base/encoding/value.ts'
import { SkeinError } from '../base/errors.ts'
import { limits } from '../base/limits.ts'
import { isReservedKey } from '../base/reserved-keys.ts'
import { hasDot, sameDot, type Path, type Sibling, type TypeId } from './cell-model-and-merge.ts'
import { vacantTypeOf, type ChangeSet, type Entry } from './change-set.ts'
import { notesTypeId } from './crdt-type-interface.ts'
import type { CellWrite } from './delta.ts'
import { listNotes, notePath, writeNote } from './entry-notes.ts'
import { summarizeEntry } from './entry-summary.ts'
import { dotsOf, versionOf } from './entry-version.ts'
import type { Field, FieldDot } from './field-overlap.ts'
import { typeOf } from './types/all-types.ts'
import { covers, type ReadonlyVector } from './version-vector.ts'
import { encodeValue } from '../base/encoding/encode-value.ts'
import { fitsInto } from './type-helpers/cell-helpers.ts'

/** Conditional writes that one entry keeps notes of, and the cells that a note names. */
const maxNotes = 16
const maxNotedCells = 8
/** Encoded bytes of the current value that a rejection carries. The caller reads a larger entry itself. */
const maxReportedBytes = 16_384

type Put = Pick<CellWrite, 'type' | 'path' | 'expires'>

export interface Premise {
  readonly key: string
  /** For each origin, the newest of its values that the entry had when it was read. */
  readonly read: ReadonlyVector
}

export interface ConditionalWrite {
  readonly path: Path
  /** The note, whose dot, time and agent are those of the write. */
  readonly note: Sibling
  /** The cells that still hold a value of the write. */
  readonly cells: readonly Field[]
  /** The cells that it wrote, or the first of them. */
  readonly written: readonly Field[]
  readonly premises: readonly Premise[]
}

/** A vacant entry reads as absent, so it has the version '' besides its own. */
export function hasVersion(entry: Entry, expected: string, nowMs: number): boolean {
  if (expected === anyVersion) return entry.types().length > 0
  if (expected === '' && vacantTypeOf(entry, nowMs, typeOf) !== undefined) return true
  return splitBasedOn(expected).digest === summarizeEntry(entry).digest
}

/**
 * Throws `version_mismatch` unless the entry has this version. Throws `replica_behind` if the version includes writes
 * that `vector` lacks, because the writer's read is then newer than this replica.
 */
export function checkVersion(entry: Entry, expected: string, vector: ReadonlyVector, nowMs: number): void {
  if (hasVersion(entry, expected, nowMs)) return
  const { key } = entry
  const exists = entry.types().length > 0
  const { heads, digest } = summarizeEntry(entry)
  const read = expected === anyVersion ? undefined : splitBasedOn(expected)
  if (dotsOf(read?.dots ?? '')?.some((dot) => !covers(vector, dot)) === true) {
    const message = `the version of ${key} names writes that this node has not received; retry later`
    throw new SkeinError('replica_behind', message, { key })
  }
  const change = expected === '' ? 'already exists' : 'has changed since it was read'
  const problem = exists ? change : 'does not exist'
  const details = { key, version: `${versionOf(heads)}~${digest}`, exists, ...reportedValue(entry) }
  throw new SkeinError('version_mismatch', `${key} ${problem}`, details)
}

function reportedValue(entry: Entry): { readonly value?: Value } {
  const type = typeOf(entry.types().at(-1) ?? 0)
  if (type === undefined) return {}
  const cells = entry.cells(type.id)
  if (!fitsInto(cells, maxReportedBytes)) return {}
  const { value, failure } = type.read(cells)
  return failure === undefined && value !== undefined ? { value: value as Value } : {}
}

/** Tells a transaction which entries its writer has read. Call it before the first operation. */
export function markReads(change: ChangeSet, versions: EntryVersions): void {
  for (const key of Object.keys(versions)) if (versions[key] !== anyVersion) change.markRead(key)
}

/**
 * Makes a transaction whose `versions` have been checked conditional. Call it after its last operation, and before it is
 * admitted. The premises go to one written entry only, so that one stale decision is one conflict.
 */
export function noteConditionalWrites(
  change: ChangeSet,
  versions: EntryVersions,
  entryOf: (key: string) => Entry,
): void {
  const changed = new Map<string, readonly CellWrite[]>()
  change.eachChanged(({ key }, writes) => changed.set(key, writes))
  const based = Object.keys(versions)
  for (const key of based) if (!changed.has(key) && isConfirmed(change, key)) changed.set(key, none)
  for (const key of based) if (changed.has(key)) change.win(key)
  const unchanged = based.filter((key) => !changed.has(key))
  checkPremiseCount(unchanged.length)
  if (based.length > 0) checkKeyBytes([...unchanged, ...changed.keys()])
  if (changed.size === 0) return
  const premises = unchanged
    .filter((key) => versions[key] !== anyVersion)
    .slice(0, limits.premises)
    .map((key) => [key, versionOf(summarizeEntry(entryOf(key)).heads)] as const)
  if (premises.length === 0) return
  const written = Array.from(changed).flatMap(([key, writes]) => {
    const puts = writes.filter(({ type, value }) => value !== undefined && type !== notesTypeId)
    return puts.length > 0 && !isReservedKey(key) ? { key, puts } : none
  })
  const bearer = written.find(({ puts }) => puts.some(({ type }) => typeOf(type)?.overwrites === true)) ?? written[0]
  if (bearer !== undefined) noteWrite(change, entryOf(bearer.key), bearer.puts, premises)
}

/** Whether the writer has read the entry, and named some of its present values. */
function isConfirmed(change: ChangeSet, key: string): boolean {
  return change.hasRead(key) && !isReservedKey(key) && change.repeated(key).length > 0
}

/** More keys would not fit into the request for a turn. */
function checkKeyBytes(keys: readonly string[]): void {
  const limit = limits.conditionalKeyBytes
  const sizeBytes = keys.reduce((sum, key) => sum + 3 + utf8Length(key), 0)
  if (sizeBytes <= limit) return
  const message = `the keys of a conditional write must have at most ${limit} bytes, not ${sizeBytes}: split the transaction`
  throw new SkeinError('too_large', message, { limit, sizeBytes })
}

/** Marks the values of a merge write as based on a read, with a note that has no premises. See `merge-write.ts`. */
export function noteMergeWrite(change: ChangeSet, entry: Entry, puts: readonly Put[]): void {
  if (puts.length > 0) noteWrite(change, entry, puts, none)
}

/** Reports whether a merge write has changed this cell to this value. */
export function isMergedValue(writes: readonly ConditionalWrite[], value: FieldDot): boolean {
  const mayName = (written: readonly Field[]): boolean =>
    written.length === maxNotedCells || written.some(({ path }) => path === value.path)
  return writes.some(({ note, written, premises }) => premises.length === 0 && sameDot(note, value) && mayName(written))
}

function noteWrite(
  change: ChangeSet,
  entry: Entry,
  puts: readonly Put[],
  premises: readonly (readonly [key: string, version: string])[],
): void {
  const staged = { cells: (id: TypeId) => change.cells(entry, { id }) }
  // What an overwritten write was based on may yet prove stale. If this write names the same entries, it will show that.
  const isNeeded = (earlier: ConditionalWrite): boolean =>
    earlier.cells.length > 0 || earlier.premises.some(({ key }) => !premises.some(([other]) => other === key))
  const retained = new Set(
    conditionalWrites(staged)
      .filter(isNeeded)
      .sort((a, b) => Math.sign(a.premises.length) - Math.sign(b.premises.length))
      .slice(1 - maxNotes)
      .map(({ path }) => path),
  )
  for (const [path] of listNotes(staged.cells(notesTypeId), 'basedOn'))
    if (!retained.has(path)) writeNote(change, entry, path, undefined)
  const cells = puts.slice(0, maxNotedCells).map(({ type, path }) => [type, fromBinaryString(path)])
  const expires = puts.some((put) => put.expires === 0) ? 0 : Math.max(...puts.map((put) => put.expires))
  writeNote(change, entry, notePath('basedOn', change.time), encodeValue([cells, premises]), expires)
}

/** Reports whether the encoded note of a conditional write may list premises, without decoding it. */
export function hasPremises(note: Uint8Array): boolean {
  // The note ends with their list, and an empty list is this one byte.
  return note.at(-1) !== 0x90
}

/** Returns the noted writes that have premises or a live value, oldest first. Skips malformed notes. */
export function conditionalWrites(entry: Pick<Entry, 'cells'>): ConditionalWrite[] {
  const writes = listNotes(entry.cells(notesTypeId), 'basedOn').flatMap(([path, notes]) =>
    notes.flatMap((note) => {
      const [noted, read] = asList(tryDecodeValue(note.value))
      const written = asList(noted).slice(0, maxNotedCells).flatMap(parseCell)
      const cells = written.filter((cell) => hasDot(entry.cells(cell.type).get(cell.path), note))
      const premises = written.length === 0 ? none : asList(read).slice(0, limits.premises).flatMap(parsePremise)
      return cells.length + premises.length === 0 ? [] : [{ path, note, cells, written, premises }]
    }),
  )
  return writes.sort((a, b) => a.note.time - b.note.time)
}

function parseCell(value: Value): Field[] {
  const [type, path] = asList(value)
  const isValid = typeof type === 'number' && typeOf(type) !== undefined && path instanceof Uint8Array
  return isValid ? [{ type, path: binaryString(path) }] : []
}

function parsePremise(value: Value): Premise[] {
  const [key, version] = asList(value)
  const dots = typeof version === 'string' ? dotsOf(version) : undefined
  if (typeof key !== 'string' || key === '' || key.length > limits.keyBytes || dots === undefined) return []
  return [{ key, read: new Map(dots.map(({ origin, seq }) => [origin, seq])) }]
}
