/** What the merged state of one entry shows, whatever the rules: rival values, and premises that were stale. */
import { none } from '../../base/collections/short-lists.ts'
import { equalBytes } from '../../base/encoding/bytes.ts'
import { conditionalWrites, type ConditionalWrite, type Premise } from '../../crdt/based-on.ts'
import { hasDot, rootPath, sameDot, type Path, type Siblings, type TypeId } from '../../crdt/cell-model-and-merge.ts'
import type { Entry } from '../../crdt/change-set.ts'
import { notesTypeId, type Cells } from '../../crdt/crdt-type-interface.ts'
import type { CellWrite } from '../../crdt/delta.ts'
import { isDeletedAndUpdated, isLastingWrite } from '../../crdt/entry-notes.ts'
import { summarizeEntry } from '../../crdt/entry-summary.ts'
import { typeOf } from '../../crdt/types/all-types.ts'
import { contestedCells, hasNestedFields, isUncontested, record } from '../../crdt/types/record.ts'
import { register } from '../../crdt/types/register.ts'
import { text } from '../../crdt/types/text.ts'
import { EditJournal, journalKey, journalType } from '../../crdt/types/text-journal.ts'
import { covers, type OriginId } from '../../crdt/version-vector.ts'
import type { StoredEntry } from '../../replica/entry.ts'
import { byTime, isUserKey, withoutValue, witnessOf, type Dispute, type Witness } from './finding.ts'
import type { LastWriteWins } from './last-write-wins.ts'
import { isReservedField } from './delta-edits.ts'
import { fieldNamesOf } from '../../crdt/types/cell-helpers.ts'

export interface StalePremise {
  readonly premise: Premise
  /** The live values of the write that was based on the premise. */
  readonly written: readonly Witness[]
  /** The values of the premise that are older than the write, but that its author had not read. */
  readonly missed: readonly Witness[]
}

export class EntryState {
  readonly entry: Entry
  readonly lastWriteWins: readonly LastWriteWins[]
  readonly conditionalWrites: readonly ConditionalWrite[]
  readonly disputes: readonly Dispute[]
  readonly stalePremises: readonly StalePremise[]
  /** The edit journal, if the entry is a text in which edits collide. */
  readonly disputedJournal: Cells | undefined

  constructor(entry: Entry, entryOf: (key: string) => Entry, lastWriteWins: readonly LastWriteWins[]) {
    this.entry = entry
    this.lastWriteWins = lastWriteWins
    this.conditionalWrites = conditionalWrites(entry)
    this.disputes = disputesOf(entry, this.conditionalWrites)
    this.stalePremises = this.conditionalWrites.flatMap((write) => stalePremisesOf(entry, write, entryOf))
    this.disputedJournal = entry.types().includes(text.id) ? ifDisputed(entryOf(journalKey(entry.key))) : undefined
  }

  /** Whether some rule, in force or not, could find something in this state. */
  get isContested(): boolean {
    const { entry } = this
    return (
      this.disputes.length + this.stalePremises.length > 0 ||
      entry.types().length > 1 ||
      isDeletedAndUpdated(entry) ||
      this.disputedJournal !== undefined
    )
  }
}

/** Returns the cells of an edit journal if some of its edits collide. */
export function ifDisputed(journal: Entry): Cells | undefined {
  const cells = journal.cells(journalType.id)
  return !cells.empty && EditJournal.of(cells).collisions.disputed.size > 0 ? cells : undefined
}

/**
 * A cheap test of whether a change may have given an entry rival values, or left it deleted and updated. `changed` is
 * the cell that was written; without it, all cells are examined.
 */
export function mayBeContested(entry: StoredEntry, changed?: CellWrite): boolean {
  const types = entry.types()
  const [type] = types
  if (type === undefined) return false
  // Only a lasting value or the loss of a note leaves an entry deleted and updated. Testing after any other write would
  // read every field of a record whose values all expire.
  const mayLackNote = changed === undefined || changed.type === notesTypeId || isLastingWrite(changed)
  if (types.length > 1 || (mayLackNote && isDeletedAndUpdated(entry))) return true
  if (type === register.id) return entry.cells(type).get(rootPath).length > 1
  if (type !== record.id) return false
  const cells = entry.cells(type)
  if (entry.hasSingleValues && !hasNestedFields(cells)) return false
  if (changed !== undefined) return changed.type === type && !isUncontested(cells, changed.path)
  return [...cells.all()].some(([path]) => !isUncontested(cells, path))
}

/** Returns the live values of one type, in path order. Of the encoded edits of a document it gives only the size. */
export function liveValues(entry: Entry, type: TypeId): Witness[] {
  return valuesIn(entry.key, type, entry.cells(type).all())
}

function valuesIn(key: string, type: TypeId, cells: Iterable<readonly [Path, Siblings]>): Witness[] {
  const readable = (witness: Witness): Witness => (typeOf(type)?.isDocument === true ? withoutValue(witness) : witness)
  return Array.from(cells).flatMap(([path, siblings]) =>
    isReservedField({ type, path })
      ? none
      : siblings.map((sibling) => readable(witnessOf({ key, type, path }, sibling))),
  )
}

/**
 * Equal values are rivals too if they were written conditionally. Both then built on one read, as when each adds 1 to
 * the number that it read. That holds for one agent name on two nodes too, which may be two copies of a worker.
 */
function disputesOf(entry: Entry, conditional: readonly ConditionalWrite[]): Dispute[] {
  const notes = conditional.map(({ note }) => note)
  const areRivals = (values: readonly Witness[]): boolean => {
    const [first] = values as [Witness]
    if (values.some(({ path, value }) => path !== first.path || !isSameValue(value, first.value))) return true
    return values.filter((value) => hasDot(notes, value)).length > 1
  }
  return [record.id, register.id].flatMap((type) => {
    if (!entry.types().includes(type)) return none
    const cells = type === record.id ? contestedCells(entry.cells(type)) : entry.cells(type).all()
    return [...groupByField(valuesIn(entry.key, type, cells))].flatMap(([path, values]) =>
      values.length > 1 && areRivals(values) ? [{ key: entry.key, type, path, values: values.sort(byTime) }] : none,
    )
  })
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

/** Returns the values of a dispute that a read does not show. */
export function hiddenValues({ path, values }: Dispute): readonly Witness[] {
  const isPlain = (value: Witness): boolean => value.path === path && !isObjectMarker(value)
  if (isPlain(values.at(-1) as Witness)) return values.slice(0, -1)
  const newest = new Map(values.filter((value) => !isPlain(value)).map((value) => [value.path, value]))
  return values.filter((value) => newest.get(value.path) !== value)
}

export function isSameValue(a: Uint8Array | undefined, b: Uint8Array | undefined): boolean {
  return a !== undefined && b !== undefined && equalBytes(a, b)
}

/** Reports whether a value of a record is `{}`, which only marks its field as an object. */
export function isObjectMarker({ type, value }: Pick<Witness, 'type' | 'value'>): boolean {
  return type === record.id && value?.length === 1 && value[0] === 0x80
}

/**
 * A premise was stale if it has a live value that the version does not cover and that is older than the write, by their
 * hybrid timestamps. Of two concurrent writes that each read the other's entry, the later one is therefore flagged.
 */
function stalePremisesOf(
  entry: Entry,
  { note, cells, premises }: ConditionalWrite,
  entryOf: (key: string) => Entry,
): StalePremise[] {
  return premises.flatMap((premise) => {
    if (!isUserKey(premise.key) || premise.key === entry.key) return none
    const read = entryOf(premise.key)
    // The writer's own node would have rejected the write, so only the values of other origins can have been missed.
    const isRead = ([origin, seq]: readonly [OriginId, number]): boolean =>
      origin === note.origin || covers(premise.read, { origin, seq })
    if ([...summarizeEntry(read).heads].every(isRead)) return none
    const missed = read
      .types()
      .flatMap((type) => liveValues(read, type))
      .filter((value) => !covers(premise.read, value) && byTime(value, note) < 0)
    if (missed.length === 0) return none
    const written = cells.flatMap((cell) => {
      const own = entry.cells(cell.type).get(cell.path)
      return own.filter((each) => sameDot(each, note)).map((each) => witnessOf({ ...cell, key: entry.key }, each))
    })
    return [{ premise, written, missed }]
  })
}
