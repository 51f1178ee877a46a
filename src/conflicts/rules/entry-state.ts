/** What the merged state of one entry shows, whatever the rules: rival values, a race, and premises that were stale. */
import { none } from '../../base/collections/short-lists.ts'
import { conditionalWrites, type ConditionalWrite, type Premise } from '../../crdt/based-on.ts'
import { rootPath, type TypeId } from '../../crdt/cell-model-and-merge.ts'
import type { Entry } from '../../crdt/change-set.ts'
import { notesTypeId, type Cells } from '../../crdt/crdt-type-interface.ts'
import type { CellWrite } from '../../crdt/delta.ts'
import { isDeletedAndUpdated, isLastingWrite } from '../../crdt/entry-notes.ts'
import { summarizeEntry } from '../../crdt/entry-summary.ts'
import { typeOf } from '../../crdt/types/all-types.ts'
import { hasNestedFields, isUncontested, record } from '../../crdt/types/record.ts'
import { register } from '../../crdt/types/register.ts'
import { text, textModule } from '../../crdt/types/text/text.ts'
import { journalKey, journalType } from '../../crdt/types/text/text-sidecars.ts'
import { covers, type OriginId } from '../../crdt/version-vector.ts'
import { racersOf, winsKey, winsType, type Win } from '../../crdt/wins.ts'
import type { StoredEntry } from '../../replica/entries/entry.ts'
import { siblingOf, byTime, isUserKey, withoutValue, cite, type Dispute, type CitedValue } from './finding.ts'
import type { LastWriteWins } from './last-write-wins.ts'
import { isReservedField } from './delta-edits.ts'
import { disputesOf } from './disputes.ts'
import { areHolders } from './race.ts'

export interface StalePremise {
  readonly premise: Premise
  /** The cells of the write that was based on the premise, with its values unless they have been overwritten. */
  readonly written: readonly CitedValue[]
  /** The values of the premise that are older than the write, but that its author had not read. */
  readonly missed: readonly CitedValue[]
}

export class EntryState {
  readonly entry: Entry
  readonly lastWriteWins: readonly LastWriteWins[]
  readonly conditionalWrites: readonly ConditionalWrite[]
  readonly disputes: readonly Dispute[]
  readonly racers: readonly Win[]
  readonly stalePremises: readonly StalePremise[]
  /** The edit journal, if the entry is a text in which edits collide. */
  readonly disputedJournal: Cells | undefined

  constructor(entry: Entry, entryOf: (key: string) => Entry, lastWriteWins: readonly LastWriteWins[]) {
    this.entry = entry
    this.lastWriteWins = lastWriteWins
    this.conditionalWrites = conditionalWrites(entry)
    this.disputes = disputesOf(entry)
    this.racers = racersOf(entryOf(winsKey(entry.key)).cells(winsType.id))
    this.stalePremises =
      entry.types().length === 0
        ? none
        : this.conditionalWrites.flatMap((write) => stalePremisesOf(entry, write, entryOf))
    this.disputedJournal = entry.types().includes(text.id) ? ifDisputed(entryOf(journalKey(entry.key))) : undefined
  }

  /** Whether some rule, in force or not, could find something in this state. */
  get isContested(): boolean {
    const { entry } = this
    return (
      this.disputes.length + this.stalePremises.length > 0 ||
      (this.racers.length > 0 && !areHolders(this.racers)) ||
      entry.types().length > 1 ||
      isDeletedAndUpdated(entry) ||
      this.disputedJournal !== undefined
    )
  }
}

/** Returns the cells of an edit journal if some of its edits collide. */
export function ifDisputed(journal: Entry): Cells | undefined {
  const cells = journal.cells(journalType.id)
  return !cells.empty && textModule().EditJournal.of(cells).collisions.disputed.size > 0 ? cells : undefined
}

/**
 * A cheap test of whether a change may have given an entry rival values, or left it deleted and updated. `changed` is
 * the cell that was written; without it, all cells are examined, except for the fields of a record if `skipsFields`.
 */
export function mayBeContested(entry: StoredEntry, changed?: CellWrite, skipsFields: boolean = false): boolean {
  const types = entry.types()
  const [type] = types
  if (type === undefined) return false
  // Only a lasting value or the loss of a note leaves an entry deleted and updated. Testing after any other write would
  // read every field of a record whose values all expire.
  const mayLackNote = changed === undefined || changed.type === notesTypeId || isLastingWrite(changed)
  if (types.length > 1 || (mayLackNote && isDeletedAndUpdated(entry))) return true
  if (type === register.id) return entry.cells(type).get(rootPath).length > 1
  if (type !== record.id || skipsFields) return false
  const cells = entry.cells(type)
  if (entry.hasSingleValues && !hasNestedFields(cells)) return false
  if (changed !== undefined) return changed.type === type && !isUncontested(cells, changed.path)
  return [...cells.all()].some(([path]) => !isUncontested(cells, path))
}

/** Returns the live values of one type, in path order. Of the encoded edits of a document it gives only the size. */
export function liveValues(entry: Entry, type: TypeId): CitedValue[] {
  const { key } = entry
  const readable = (citedValue: CitedValue): CitedValue =>
    typeOf(type)?.isDocument === true ? withoutValue(citedValue) : citedValue
  return Array.from(entry.cells(type).all()).flatMap(([path, siblings]) =>
    isReservedField({ type, path }) ? none : siblings.map((sibling) => readable(cite({ key, type, path }, sibling))),
  )
}

/**
 * A premise was stale if it has a live value that the version does not cover and that is older than the write, by their
 * hybrid timestamps. Of two concurrent writes that each read the other's entry, the later one is therefore flagged.
 */
function stalePremisesOf(
  entry: Entry,
  { note, written: cells, premises }: ConditionalWrite,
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
    const written = cells.map((cell) => {
      const live = siblingOf(entry, { ...note, ...cell })
      const citedValue = cite({ ...cell, key: entry.key }, live ?? note)
      return live === undefined ? { ...citedValue, value: undefined } : citedValue
    })
    return [{ premise, written, missed }]
  })
}
