/**
 * What conditional writes note about numbers, so that concurrent changes can be added up afterwards. All of it is in the
 * entry of wins (`wins.ts`), and expires or is purged with that.
 *
 * - A win lists a **change** for each number that its delta writes to the entry, in their order. It has no name and no
 *   value, because a win outlives the deletion of its entry.
 * - If two sides both go from 10 to 11, no field is in dispute, and the next write replaces both values. During a race,
 *   such a write notes the hidden value as **overwritten**, until the race is decided.
 * - A decision notes the values that it has **combined**.
 */
import { appended, none } from '../base/collections/short-lists.ts'
import { binaryString, fromBinaryString } from '../base/encoding/bytes.ts'
import { encodeValue } from '../base/encoding/encode-value.ts'
import { tryDecodeValue } from '../base/encoding/msgpack.ts'
import { asFields, asList, type Value } from '../base/encoding/value.ts'
import { limits } from '../base/limits.ts'
import { systemTypes } from '../base/reserved-keys.ts'
import { hasDot, noSiblings, pathOf, rootPath, sameDot, type Path } from './cell-model-and-merge.ts'
import { cellKey, type ChangeSet, type Entry } from './change-set.ts'
import type { CellWrite } from './delta.ts'
import { dotValue, parseDots } from './dot-codec.ts'
import { inField, type Field } from './field-overlap.ts'
import { contestedCells, record } from './types/record.ts'
import { register } from './types/register.ts'
import type { Dot } from './version-vector.ts'

/** How a write arrived at its number. `from` are the values that it includes. */
export type NumberSource =
  /** `by` is not logged if a value expires, or if `from` is empty because the write created the number. */
  | { readonly kind: 'changed'; readonly from: readonly Dot[]; readonly by?: number | undefined }
  | { readonly kind: 'combined'; readonly from: readonly Dot[] }

/** Some values of one field. */
interface FieldValues extends Field {
  readonly dots: readonly Dot[]
}

/** Numbers of one entry whose changes a win lists. */
const maxChanges = 256
/** Notes of overwritten values that an entry keeps. One that has so many may lack some. */
export const maxOverwrites = 256

const overwrittenPath = pathOf('overwritten')
const combinedPath = pathOf('combined')

/** Returns an encoded value if it is a number, without decoding any other. */
export function numberIn(value: Uint8Array | undefined): number | undefined {
  const tag = value?.[0]
  if (value === undefined || tag === undefined) return undefined
  if (tag < 0x80) return tag
  const decoded = tag >= 0xe0 || (tag >= 0xca && tag <= 0xd3) ? tryDecodeValue(value) : undefined
  return typeof decoded === 'number' ? decoded : undefined
}

export function writtenNumber({ type, value }: CellWrite): number | undefined {
  return type === record.id || type === register.id ? numberIn(value) : undefined
}

/** Returns the fields that have concurrent values, of which one is a number. */
export function contestedNumbers(entry: Entry): readonly Field[] {
  const ofRegister = entry.cells(register.id).get(rootPath)
  return [
    ...contestedCells(entry.cells(record.id)).map(([path, siblings]) => ({ type: record.id, path, siblings })),
    ...(ofRegister.length > 1 ? [{ type: register.id, path: rootPath, siblings: ofRegister }] : none),
  ].filter(({ siblings }) => siblings.some(({ value }) => numberIn(value) !== undefined))
}

/** Returns the list of changes for the win of these staged writes. */
export function listChanges(entry: Entry, writes: readonly CellWrite[]): readonly Value[] {
  let changes: Value[] = none
  for (const write of writes) {
    const value = writtenNumber(write)
    if (value !== undefined && changes.length < maxChanges) changes = appended(changes, changeOf(entry, write, value))
  }
  return changes
}

/**
 * A change is usually just the difference. It is `true` for a new number, and `null` if the write replaced no number.
 * The long form is `[position of the value that was read among the superseded ones, difference?]`.
 */
function changeOf(entry: Entry, { type, path, supersedes, expires }: CellWrite, value: number): Value {
  const read = entry.cells(type).get(path).at(-1)
  if (read === undefined) return true
  const by = value - (numberIn(read.value) ?? Number.NaN)
  const position = supersedes.findIndex((dot) => sameDot(dot, read))
  if (position < 0 || !Number.isFinite(by)) return null
  // The difference would outlive the value, and tell what it was.
  if (expires !== 0 || read.expires !== 0) return [position]
  return position === 0 ? by : [position, by]
}

/**
 * Reads how the writes of a logged delta arrived at their numbers. `writes` and `notes` are what it wrote to the entry and
 * to its wins. The result has an item for each write: undefined for a plain write, a correction, and a write of Skein 0.7.
 */
export function sourcesOfNumbers(
  writes: readonly CellWrite[],
  notes: readonly CellWrite[],
): readonly (NumberSource | undefined)[] {
  const noteAt = (path: Path): Value | undefined => {
    const bytes = notes.find((note) => note.path === path)?.value
    return bytes && tryDecodeValue(bytes)
  }
  const combined = asList(noteAt(combinedPath)).flatMap(parseFieldValues)
  const changes = asList(asFields(noteAt(rootPath))['changes'])
  let position = 0
  return writes.map((write) => {
    if (writtenNumber(write) === undefined) return undefined
    const change = changes[position++]
    const [values] = inField(combined, write)
    return values === undefined ? parseChange(change, write) : { kind: 'combined', from: values.dots }
  })
}

function parseChange(change: Value | undefined, write: CellWrite): NumberSource | undefined {
  if (change === true) return write.supersedes.length === 0 ? { kind: 'changed', from: none } : undefined
  const [position, by] = typeof change === 'number' ? [0, change] : asList(change)
  const read = typeof position === 'number' ? write.supersedes[position] : undefined
  return read && { kind: 'changed', from: [read], by: typeof by === 'number' ? by : undefined }
}

/** Notes the hidden values that these staged writes of numbers replace. */
export function noteOverwrites(change: ChangeSet, wins: Entry, entry: Entry, writes: readonly CellWrite[]): void {
  const overwrites = writes.flatMap((write) => {
    if (write.supersedes.length < 2 || writtenNumber(write) === undefined) return none
    const { type, path, supersedes } = write
    const siblings = entry.cells(type).get(path)
    return { type, path, dots: siblings.filter((sibling) => hasDot(supersedes, sibling)) }
  })
  if (overwrites.length > 0 && wins.cells(systemTypes.wins).get(overwrittenPath).length < maxOverwrites)
    writeFieldValues(change, wins, overwrittenPath, overwrites.slice(0, maxChanges), { replaces: false })
}

/** Returns what each of those writes has replaced: the hidden values of a field, and last the visible one. */
export function readOverwrites(wins: Entry): readonly FieldValues[] {
  const notes = wins.cells(systemTypes.wins).get(overwrittenPath)
  return notes.flatMap(({ value }) => asList(tryDecodeValue(value)).flatMap(parseFieldValues))
}

/** Replaces the notes of overwritten values with those that are still undecided. */
export function keepOverwrites(change: ChangeSet, wins: Entry, kept: readonly FieldValues[]): void {
  if (wins.cells(systemTypes.wins).get(overwrittenPath).length > 0)
    writeFieldValues(change, wins, overwrittenPath, kept, { replaces: true })
}

export function noteCombined(change: ChangeSet, wins: Entry, combined: readonly FieldValues[]): void {
  writeFieldValues(change, wins, combinedPath, combined, { replaces: true })
}

export function isSameField(a: Field, b: Field): boolean {
  return a.type === b.type && a.path === b.path
}

function writeFieldValues(
  change: ChangeSet,
  wins: Entry,
  notePath: Path,
  fields: readonly FieldValues[],
  { replaces }: { readonly replaces: boolean },
): void {
  const items = fields.map(({ type, path, dots }) => [type, fromBinaryString(path), dots.map(dotValue)])
  change.repair(
    wins,
    cellKey(systemTypes.wins, notePath),
    replaces ? wins.cells(systemTypes.wins).get(notePath) : noSiblings,
    items.length === 0 ? undefined : encodeValue(items),
    items.length === 0 ? 0 : Math.floor(change.nowMs) + limits.conflictRetentionMs,
  )
}

/** A faulty peer may write anything. */
function parseFieldValues(item: Value): FieldValues[] {
  const [type, path, dots] = asList(item)
  if ((type !== record.id && type !== register.id) || !(path instanceof Uint8Array)) return []
  return path.length > limits.pathBytes ? [] : [{ type, path: binaryString(path), dots: parseDots(dots) }]
}
