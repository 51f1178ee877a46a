/** Finds the fields of an entry that have rival values: from its siblings, its notes, and what its conflict has recorded. */
import { appended, none } from '../../base/collections/short-lists.ts'
import { equalBytes } from '../../base/encoding/bytes.ts'
import { digestOf } from '../../base/encoding/value-digest.ts'
import type { ConditionalWrite } from '../../crdt/based-on.ts'
import { hasDot, sameDot, type Path, type Siblings, type TypeId } from '../../crdt/cell-model-and-merge.ts'
import type { Entry } from '../../crdt/change-set.ts'
import { notesTypeId } from '../../crdt/crdt-type-interface.ts'
import { dotName } from '../../crdt/dot-codec.ts'
import { hasExistenceNote, wasCreatedAfter } from '../../crdt/entry-notes.ts'
import {
  hiddenAmong,
  isFieldNote,
  liveValuesOf,
  readFieldNotes,
  type FieldNotes,
  type NotedValue,
  type Repetition,
} from '../../crdt/field-notes.ts'
import {
  encloses,
  hasFieldDot,
  inField,
  isSameFieldDot,
  overlapping,
  overlaps,
  type Field,
  type FieldDot,
} from '../../crdt/field-overlap.ts'
import { fieldNamesOf } from '../../crdt/type-helpers/cell-helpers.ts'
import { contestedCells, record } from '../../crdt/types/record.ts'
import { register } from '../../crdt/types/register.ts'
import { isReservedField } from './delta-edits.ts'
import { byTime, witnessOf, type Dispute, type Timed, type Witness } from './finding.ts'

/** A value that one decision has kept, and a concurrent one has given up. */
export interface Contradiction {
  readonly value: Witness
  readonly keptBy: Timed
  /** A pick has copied the value into a note. Another choice has left the entry alone. */
  readonly isPick: boolean
  /** The other decisions, oldest first. */
  readonly givenUpBy: readonly [Timed, ...Timed[]]
}

/** The disputed values that the record of a conflict has, in case that the entry no longer has them. */
export interface RecordedValues {
  readonly kept: readonly Witness[]
  readonly contradictions: readonly Contradiction[]
}

export function disputesOf(
  entry: Entry,
  conditional: readonly ConditionalWrite[],
  { kept: recorded, contradictions }: RecordedValues = { kept: none, contradictions: none },
): Dispute[] {
  const { key } = entry
  const notes = readFieldNotes(entry)
  const asWitness = (value: NotedValue): Witness => ({ ...value, key })
  const copies = [
    ...recorded.map((value): Witness => ({ ...value, absence: value.absence ?? 'removed' })),
    ...contradictions
      .filter((each) => isAcceptedValueInDispute(entry, each))
      .map(({ value }): Witness => ({ ...value, absence: 'removed' })),
    ...notes.repetitions.map((value): Witness => ({ ...asWitness(value), absence: 'repeated' })),
    ...notes.picks.flatMap(({ note, kept }) =>
      kept.map((value): Witness => ({ ...asWitness(value), note, absence: 'removed' })),
    ),
  ]
  return [record.id, register.id].flatMap((type) => {
    const ofType = copies.filter((value) => value.type === type)
    if (ofType.length === 0 && !entry.types().includes(type)) return none
    const live = candidateCells(entry, type, ofType).flatMap(([path, siblings]) =>
      isReservedField({ type, path }) ? none : siblings.map((sibling) => witnessOf({ key, type, path }, sibling)),
    )
    return Array.from(groupByField([...live, ...ofType])).flatMap(([path, values]) => {
      const dispute = disputeOf(entry, { type, path }, values.sort(byTime), notes, contradictions)
      return areRivals(dispute.values, conditional, notes) ? [dispute] : none
    })
  })
}

/**
 * A value that a decision has accepted as it was counts unless its field has been removed, or written at the decider's node.
 * The entry has no note of that decision, so a write that followed it at another node leaves the value in dispute.
 */
function isAcceptedValueInDispute(entry: Entry, { value, keptBy, isPick, givenUpBy }: Contradiction): boolean {
  if (isPick || value.key !== entry.key || wasCreatedAfter(entry, Math.min(keptBy.time, givenUpBy[0].time)))
    return false
  const live = liveValuesOf(entry, value)
  const originals = readFieldNotes(entry).laterWrites.flatMap(({ original }) =>
    original !== undefined && overlaps(original, value) ? original : none,
  )
  const isReplaced = [...live, ...originals].some(({ origin, seq }) => origin === keptBy.origin && seq > keptBy.seq)
  return !isReplaced && live.some((other) => collides(witnessOf({ ...other, key: entry.key }, other), value))
}

function candidateCells(
  entry: Entry,
  type: TypeId,
  copies: readonly Witness[],
): readonly (readonly [Path, Siblings])[] {
  const cells = entry.cells(type)
  if (type !== record.id) return [...cells.all()]
  const contested = contestedCells(cells)
  if (copies.length === 0) return contested
  const paths = new Set(contested.map(([path]) => path))
  const isCopied = (path: Path): boolean => overlapping(copies, { type, path }).length > 0
  return [...cells.all()].filter(([path]) => paths.has(path) || isCopied(path))
}

/** Groups values by their cell. Those of a nested field join the outermost field that also holds a plain value. */
function groupByField(values: readonly Witness[]): ReadonlyMap<Path, Witness[]> {
  const nameOf = (names: readonly string[]): string => JSON.stringify(names)
  const hasNested = values.some(({ path }) => fieldNamesOf(path).length > 1)
  const plain = new Map(
    hasNested
      ? values.filter((each) => !isObjectMarker(each)).map(({ path }) => [nameOf(fieldNamesOf(path)), path])
      : [],
  )
  return Map.groupBy(values, ({ path }) => {
    const names = fieldNamesOf(path)
    for (let depth = 1; depth < names.length; depth++) {
      const outer = plain.get(nameOf(names.slice(0, depth)))
      if (outer !== undefined) return outer
    }
    return path
  })
}

/** `candidates` are the live values of a field, and the copies of values that may count too. */
function disputeOf(
  entry: Entry,
  field: Field,
  candidates: readonly Witness[],
  notes: FieldNotes,
  contradictions: readonly Contradiction[],
): Dispute {
  const { key } = entry
  const live = candidates.filter(({ absence }) => absence === undefined)
  const hiddenLive = new Set(hiddenAmong(live))
  const shown = live.filter((value) => !hiddenLive.has(value))
  const laterWriteOf = (value: Witness): FieldNotes['laterWrites'][number] | undefined =>
    inField(notes.laterWrites, value).find(({ note }) => sameDot(note, value))
  const lineOf = (value: Witness): FieldDot[] => [value, value.original ?? laterWriteOf(value)?.original ?? value]

  const picks = [...new Set(overlapping(notes.picked, field).flatMap(({ pick, isKept }) => (isKept ? pick : none)))]
  const isRejected = (value: FieldDot): boolean => picks.some(({ rejected }) => hasFieldDot(rejected, value))
  // Picks have no effect if a read shows what one of them has rejected, as it does after two opposite ones.
  // If one of them has kept an expiring value, they may leave nothing, also in an entry that has no existence note.
  const isOpposed = picks.some(({ isExpiring, kept }) => isExpiring && kept.some(isRejected))
  const arePicksVoid =
    live.length === 0
      ? picks.length > 1 && (hasExistenceNote(entry) || isOpposed)
      : shown.flatMap(lineOf).some(isRejected)

  // The note of a pick is gone once a write that has seen the pick has replaced the value.
  const isContradicted = (copy: Witness): boolean =>
    collidingWith(shown, copy).length > 0 &&
    contradictions.some(
      ({ value, keptBy }) => copy.note !== undefined && sameDot(keptBy, copy.note) && isSameFieldDot(value, copy),
    )

  const counted = live.filter((value) => arePicksVoid || !isRejected(value))
  const countedByLine = new Map<string, Witness[]>()
  const namesOfLine = (value: Witness): string[] => lineOf(value).map((each) => `${dotName(each)} ${each.path}`)
  const addToLine = (value: Witness): void => {
    for (const name of namesOfLine(value)) countedByLine.set(name, appended(countedByLine.get(name) ?? none, value))
  }
  // Of two writes that continue one value, the older cannot have replaced the newer. Times do not show that a write has
  // replaced its own original, whose writer's clock may have been far ahead.
  const standsFor = (value: Witness, copy: Witness): boolean =>
    hasFieldDot(lineOf(copy), value) || hasFieldDot(lineOf(value), copy) || byTime(value, copy) > 0
  const counts = (copy: Witness): boolean => {
    // A `{}` is no rival of an object, so it cannot carry a contradiction on.
    const carries = (value: Witness): boolean => !isObjectMarker(value) || isEqual(value, copy) || !isContradicted(copy)
    const ofItsLine = namesOfLine(copy).flatMap((name) => countedByLine.get(name) ?? none)
    if (ofItsLine.some((value) => standsFor(value, copy) && carries(value))) return false
    if (copy.note === undefined) return true
    if (copy.absence !== 'repeated') return arePicksVoid || isContradicted(copy)
    // A later write may have restored the repeated value, which does not settle the change that it had met.
    const isChange = (value: Witness): boolean => {
      const original = value.time > copy.time ? laterWriteOf(value)?.original : undefined
      return !isEqual(value, copy) || (original !== undefined && !isEqual({ ...original, key }, copy))
    }
    return collidingWith(shown, copy).some(isChange)
  }
  // A copy in a note comes first, because a write must spare that note.
  const copies = candidates.filter(({ absence }) => absence !== undefined)
  if (copies.length > 0) for (const value of counted) addToLine(value)
  for (const copy of copies.sort((a, b) => Number(a.note === undefined) - Number(b.note === undefined))) {
    if (!counts(copy)) continue
    counted.push(copy)
    addToLine(copy)
  }

  const hidden = counted.filter((value) => value.absence !== undefined || hiddenLive.has(value)).sort(byTime)
  const digest = notes.laterWrites.length === 0 ? '' : digestOfHidden(hidden)
  const annotate = (value: Witness): Witness => {
    const later = laterWriteOf(value)
    // A write that follows one of the decisions has no note, because its node had no open conflict.
    const followsDecision = contradictions.some(
      (each) => overlaps(each.value, value) && value.time > each.givenUpBy[0].time,
    )
    if (later === undefined) return followsDecision ? { ...value, isLater: true } : value
    // Against a value that it had not seen, a later write has collided itself.
    const original = later.hidden === digest || later.hidden === '' ? later.original : undefined
    return { ...value, isLater: true, ...(original && { original: { ...original, key } }) }
  }
  const annotated = { shown: shown.map(annotate), hidden: hidden.map(annotate) }
  return {
    key,
    ...field,
    ...annotated,
    values: [...annotated.hidden, ...annotated.shown].sort(byTime),
    dropped: Math.max(0, ...live.map((value) => laterWriteOf(value)?.dropped ?? 0)),
  }
}

export function digestOfHidden(hidden: readonly Witness[]): string {
  return digestOf(hidden.map(dotName)).slice(0, 8)
}

/**
 * Equal values are rivals too if they were written conditionally. Both then built on one read, as when each adds 1 to
 * the number that it read. That holds for one agent name on two nodes too, which may be two copies of a worker.
 */
function areRivals(
  values: readonly Witness[],
  conditional: readonly ConditionalWrite[],
  { laterWrites }: FieldNotes,
): boolean {
  const [first] = values
  // The fields of one object are grouped under a plain value that may no longer count, and do not collide with each other.
  if (first === undefined || !values.some((value) => collidingWith(values, value).some((other) => other !== value)))
    return false
  // A later write has left a dispute in place, whatever its value. One that a pick has made has left none.
  const leftDispute = (value: Witness): boolean =>
    inField(laterWrites, value).some(({ note, hidden }) => sameDot(note, value) && hidden !== '')
  if (values.some((value) => value.absence !== undefined || leftDispute(value))) return true
  if (values.some((value) => !isEqual(value, first))) return true
  const notes = conditional.flatMap(({ note, cells }) => (cells.length > 0 ? [note] : none))
  return values.filter((value) => hasDot(notes, value)).length > 1
}

/** Reports whether a read can show only one of two values. */
export function collides(a: Witness, b: Witness): boolean {
  const hides = (outer: Witness, inner: Witness): boolean => !isObjectMarker(outer) && encloses(outer.path, inner.path)
  return a.path === b.path || hides(a, b) || hides(b, a)
}

/** Searches like `overlapping`. */
export function collidingWith(values: readonly Witness[], value: Witness): readonly Witness[] {
  return overlapping(values, value).filter((other) => collides(other, value))
}

function isEqual(a: Witness, b: Witness): boolean {
  return a.path === b.path && (b.repeats === undefined ? isSameValue(a.value, b.value) : sameDot(a, b.repeats))
}

export function isSameValue(a: Uint8Array | undefined, b: Uint8Array | undefined): boolean {
  return a !== undefined && b !== undefined && equalBytes(a, b)
}

/** Reports whether a value of a record is `{}`, which only marks its field as an object. */
export function isObjectMarker({ type, value }: Pick<Witness, 'type' | 'value'>): boolean {
  return type === record.id && value?.length === 1 && value[0] === 0x80
}

/**
 * A cheap test of whether the notes of an entry may put one of its fields in dispute. `writes` are those of the delta that
 * has changed it; without them, all notes are examined.
 */
export function hasNotedDispute(entry: Entry, writes?: readonly Field[]): boolean {
  const { picks, repetitions, laterWrites } = readFieldNotes(entry)
  const isPresent = ({ type, path, value, repeats }: Repetition): boolean => {
    const shown = entry.cells(type).get(path).at(-1)
    return shown !== undefined && (repeats === undefined ? isSameValue(shown.value, value) : sameDot(shown, repeats))
  }
  const names = new Set(writes?.map(({ type, path }) => (type === notesTypeId ? null : fieldNamesOf(path)[0])))
  const hasNote = writes?.some(({ type, path }) => type === notesTypeId && isFieldNote(path)) ?? true
  const isChanged = ({ path }: Field): boolean => hasNote || names.has(fieldNamesOf(path)[0])
  if (repetitions.some((repetition) => isChanged(repetition) && !isPresent(repetition))) return true
  // A later write may have restored the repeated value. A snapshot then brings no state in which that was absent.
  const noted = [...picks.flatMap(({ kept }) => kept), ...laterWrites]
  return noted.some(isChanged) && disputesOf(entry, none).length > 0
}
