/**
 * Finds the fields of an entry that have concurrent values, of which a read shows only one. The values come from the
 * entry itself, and from copies in the record of its conflict. The entry's notes (`crdt/field-notes.ts`) say which of
 * them a pick has rejected, and which were written after the collision.
 */
import { appended, none } from '../../base/collections/short-lists.ts'
import { equalBytes } from '../../base/encoding/bytes.ts'
import { digestOf } from '../../base/encoding/value-digest.ts'
import { conditionalWrites, isMergedValue } from '../../crdt/based-on.ts'
import { sameDot, type Path, type Siblings, type TypeId } from '../../crdt/cell-model-and-merge.ts'
import type { Entry } from '../../crdt/change-set.ts'
import { dotName } from '../../crdt/dot-codec.ts'
import { hiddenAmong, readFieldNotes, type FieldNotes } from '../../crdt/field-notes.ts'
import {
  encloses,
  hasFieldDot,
  inField,
  overlapping,
  overlaps,
  type Field,
  type FieldDot,
} from '../../crdt/field-overlap.ts'
import { fieldNamesOf } from '../../crdt/type-helpers/cell-helpers.ts'
import { contestedCells, record } from '../../crdt/types/record.ts'
import { register } from '../../crdt/types/register.ts'
import { isReservedField } from './delta-edits.ts'
import { byTime, cite, type Dispute, type CitedValue } from './finding.ts'

/** `recorded` are the copies in the record of the conflict. They count even if the entry no longer has those values. */
export function disputesOf(entry: Entry, recorded: readonly CitedValue[] = none): Dispute[] {
  const { key } = entry
  const notes = readFieldNotes(entry)
  const copies = recorded.map((value): CitedValue => ({ ...value, isRemoved: true }))
  return [record.id, register.id].flatMap((type) => {
    const ofType = copies.filter((value) => value.type === type)
    if (ofType.length === 0 && !entry.types().includes(type)) return none
    const live = candidateCells(entry, type, ofType).flatMap(([path, siblings]) =>
      isReservedField({ type, path }) ? none : siblings.map((sibling) => cite({ key, type, path }, sibling)),
    )
    return Array.from(groupByField([...live, ...ofType])).flatMap(([path, values]) => {
      const dispute = disputeOf(key, { type, path }, values.sort(byTime), notes)
      return areRivals(entry, dispute.values, notes) ? [dispute] : none
    })
  })
}

function candidateCells(
  entry: Entry,
  type: TypeId,
  copies: readonly CitedValue[],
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
function groupByField(values: readonly CitedValue[]): ReadonlyMap<Path, CitedValue[]> {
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

/**
 * Works out which values of one field still compete. `candidates` are its live values and the recorded copies.
 *
 * 1. A hidden value is left out if a pick has rejected it; see `histories/picks.txt`.
 * 2. A copy is added, unless the same value or one that has overwritten it is counted already.
 * 3. A value that was written after the collision is linked to the one that it replaced; see
 *    `histories/later-writes.txt`.
 *
 * The *line* of a value is that value together with the one that it stands in for.
 */
function disputeOf(key: string, field: Field, candidates: readonly CitedValue[], notes: FieldNotes): Dispute {
  const live = candidates.filter(({ isRemoved }) => isRemoved !== true)
  const hiddenLive = new Set(hiddenAmong(live))
  const shown = live.filter((value) => !hiddenLive.has(value))
  const laterWriteOf = (value: CitedValue): FieldNotes['laterWrites'][number] | undefined =>
    inField(notes.laterWrites, value).find(({ note }) => sameDot(note, value))
  const lineOf = (value: CitedValue): FieldDot[] => [value, value.original ?? laterWriteOf(value)?.original ?? value]

  const picks = [...new Set(overlapping(notes.picked, field).flatMap(({ pick, isKept }) => (isKept ? pick : none)))]
  const isRejected = (value: FieldDot): boolean => picks.some(({ rejected }) => hasFieldDot(rejected, value))
  // If the value that a pick has kept is removed, a rejected one becomes visible again. The picks of this field are
  // then ignored, so that all of its values count.
  const isKept = (value: FieldDot): boolean => picks.some(({ kept }) => hasFieldDot(kept, value))
  const arePicksVoid = shown.some((value) => !isKept(value) && lineOf(value).some(isRejected))

  const counted = live.filter((value) => arePicksVoid || !hiddenLive.has(value) || !isRejected(value))
  const countedByLine = new Map<string, CitedValue[]>()
  const namesOfLine = (value: CitedValue): string[] => lineOf(value).map((each) => `${dotName(each)} ${each.path}`)
  const addToLine = (value: CitedValue): void => {
    for (const name of namesOfLine(value)) countedByLine.set(name, appended(countedByLine.get(name) ?? none, value))
  }
  // A copy is redundant if a counted value is the same, is its original, or has replaced it. Dots are compared first,
  // because the first writer's clock may have been far ahead. Times decide only between two overwrites of one value.
  const standsFor = (value: CitedValue, copy: CitedValue): boolean =>
    hasFieldDot(lineOf(copy), value) || hasFieldDot(lineOf(value), copy) || byTime(value, copy) > 0
  const copies = candidates.filter(({ isRemoved }) => isRemoved)
  // Writing `to.zip` puts it in the line of `to.city`, without replacing that. The record then has copies of both.
  const isBeside = (value: CitedValue, copy: CitedValue): boolean =>
    !overlaps(value, copy) && hasFieldDot(copies, value)
  if (copies.length > 0) for (const value of counted) addToLine(value)
  for (const copy of copies) {
    const ofItsLine = namesOfLine(copy).flatMap((name) => countedByLine.get(name) ?? none)
    if (ofItsLine.some((value) => standsFor(value, copy) && !isBeside(value, copy))) continue
    counted.push(copy)
    addToLine(copy)
  }

  const hidden = counted.filter((value) => value.isRemoved === true || hiddenLive.has(value)).sort(byTime)
  const digest = notes.laterWrites.length === 0 ? '' : digestOfHidden(hidden)
  const annotate = (value: CitedValue): CitedValue => {
    const later = laterWriteOf(value)
    if (later === undefined) return value
    // A write stands in for the value that it replaced only while the hidden values are those that its node had. If
    // another has arrived since, the write has collided with that one in its own right.
    const original = later.hidden === digest ? later.original : undefined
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

export function digestOfHidden(hidden: readonly CitedValue[]): string {
  return digestOf(hidden.map(dotName)).slice(0, 8)
}

function areRivals(entry: Entry, values: readonly CitedValue[], { laterWrites }: FieldNotes): boolean {
  const [first] = values
  const isRival = (a: CitedValue, b: CitedValue): boolean => a !== b && !(isObjectMarker(a) && isObjectMarker(b))
  // The fields of one object are grouped under a plain value that may no longer count, and do not collide with each other.
  if (
    first === undefined ||
    !values.some((value) => collidingWith(values, value).some((other) => isRival(value, other)))
  )
    return false
  // Equal values are normally no conflict. But overwriting the visible value must not close an open conflict, even with
  // a value that equals the hidden one. A note with an empty `hidden` comes from a pick of 0.6, which did close it.
  const leftDispute = (value: CitedValue): boolean =>
    (value.isRemoved === true && value.isLater === true) ||
    inField(laterWrites, value).some(({ note, hidden }) => sameDot(note, value) && hidden !== '')
  if (values.some((value) => leftDispute(value) || !isEqual(value, first))) return true
  // Two writers may both read 1 and write 2, which loses an increment. The `race` rule does not see merge writes, so
  // their equal values are reported here.
  const writes = conditionalWrites(entry)
  return values.filter((value) => !isObjectMarker(value) && isMergedValue(writes, value)).length > 1
}

/** Reports whether a read can show only one of two values. */
export function collides(a: CitedValue, b: CitedValue): boolean {
  const hides = (outer: CitedValue, inner: CitedValue): boolean =>
    !isObjectMarker(outer) && encloses(outer.path, inner.path)
  return a.path === b.path || hides(a, b) || hides(b, a)
}

/** Searches like `overlapping`. */
export function collidingWith(values: readonly CitedValue[], value: CitedValue): readonly CitedValue[] {
  return overlapping(values, value).filter((other) => collides(other, value))
}

function isEqual(a: CitedValue, b: CitedValue): boolean {
  return a.path === b.path && isSameValue(a.value, b.value)
}

export function isSameValue(a: Uint8Array | undefined, b: Uint8Array | undefined): boolean {
  return a !== undefined && b !== undefined && equalBytes(a, b)
}

/** Reports whether a value of a record is `{}`, which only marks its field as an object. */
export function isObjectMarker({ type, value }: Pick<CitedValue, 'type' | 'value'>): boolean {
  return type === record.id && value?.length === 1 && value[0] === 0x80
}
