/**
 * Observes an operation on a text, and writes its record to the edit journal (text-journal.ts).
 *
 * An update from outside may come from a copy of the document that lacked some recorded edits, such as that of an
 * editor that was offline. The node applied those edits first, so the deltas do not look concurrent. The record
 * therefore names the missed edits, and the conflict detector reads them from there.
 */
import type * as Y from 'yjs'
import { limits } from '../../base/limits.ts'
import { editorReason, type Change, type OpenSidecar } from '../crdt-type-interface.ts'
import { timeToMs } from '../hybrid-clock.ts'
import { yjs } from './document-libraries.ts'
import { noteUnrecorded, readRecords, spansOf, writeRecord, type EditRecord, type Revert } from './text-journal.ts'
import { checkUpdate, structKind, type Struct, type UnitId, type Update } from './yjs-check.ts'
import {
  copyStructs,
  decodeStructs,
  encodeUpdate,
  paragraphAround,
  rangesOfDeleteSet,
  structAt,
  structsWithin,
  type YjsStruct,
} from './yjs-deleted-content.ts'
import {
  footprintOf,
  gapsOf,
  isInsideOf,
  insertionPositions,
  type Footprint,
  type InsertionPoint,
} from './yjs-footprint.ts'
import { editedRanges, UnitRanges, unitName, type UnitRange } from './yjs-id-ranges.ts'

/** A person's typing is noted in the journal at most this often. */
const typingNoteMs = 60_000
/** An update without a state vector is compared with the records in about this many of the newest journal cells. */
const recentCells = 256
/** The number of places of one edit whose paragraphs are saved. Untuned. */
const maxSavedParagraphs = 16
/** The number of insertions of one update that are compared with the edits that it missed. Untuned. */
const maxComparedPoints = 1024

interface Document {
  readonly doc: Y.Doc
}

/** An update from outside the document. */
export interface IncomingUpdate {
  readonly bytes: Uint8Array
  /** What the writer's copy contained, by Yjs client. */
  readonly stateVector?: ReadonlyMap<number, number> | undefined
  readonly revert?: Revert
}

/** Calls `edit`, which modifies the document directly, and records what it did. */
export function recordEdit(copy: Document, key: string, change: Change, edit: () => void): void {
  const journal = change.sidecar()
  if (journal === undefined) return edit()
  const updates: Uint8Array[] = []
  const collect = (update: Uint8Array): void => void updates.push(update)
  const { doc } = copy
  doc.on('update', collect)
  try {
    const effect = observe(copy, true, edit)
    new Recording(journal, key, updates.flatMap(parse), effect).write([], undefined)
  } finally {
    doc.off('update', collect)
  }
}

/** Calls `apply`, which applies the update to the document, and records what it did. */
export function recordUpdate(
  copy: Document,
  key: string,
  change: Change,
  incoming: IncomingUpdate,
  apply: () => void,
): void {
  const journal = change.sidecar()
  const [whole] = journal === undefined ? [] : parse(incoming.bytes)
  if (journal === undefined || whole === undefined) return apply()
  const { stateVector, revert } = incoming
  const update = newPartOf(copy.doc, whole)
  const structs = structsOf([update])
  const mayHaveMissed =
    revert === undefined && (stateVector !== undefined || structs.some((struct) => isDisplaced(copy.doc, struct)))
  const isTyping = change.reason === editorReason && revert === undefined
  const effect = observe(copy, !isTyping || mayHaveMissed, apply)
  if (structs.length === 0 && effect.deleted.length === 0 && revert === undefined) return
  const missed = mayHaveMissed ? missedRecords(journal, whole, structs, stateVector) : []
  if (isTyping) noteUnrecorded(journal, change.agent, timeToMs(change.time), typingNoteMs)
  if (isTyping && missed.length === 0 && stateVector === undefined) return
  // Deletions of content that has not arrived yet take effect later, outside this record.
  const isPending = whole.deletions.some(
    ({ client, clock, length }) => structAt(copy.doc, { client, clock: clock + length - 1 }) === undefined,
  )
  if (isPending) noteUnrecorded(journal, change.agent, timeToMs(change.time))
  new Recording(journal, key, [update], effect).write(missed, revert)
}

/** What an operation did to the document. */
interface Effect {
  readonly deleted: UnitRange[]
  /**
   * The deleted content, and the paragraphs around the changes. If a person at a partitioned node deletes more of such
   * a paragraph, the agent's version of it can still be shown and restored.
   */
  readonly saved: YjsStruct[]
  /** Call this once `saved` is in the journal. */
  markSaved(): void
  /** True if the document was rebuilt during the operation, so that some deletions may not have been observed. */
  readonly isIncomplete: boolean
}

/** The paragraphs that each open document has saved recently. Further edits of them need not save them again. */
const savedParagraphs = new WeakMap<Y.Doc, readonly UnitRange[]>()
const maxRememberedRanges = 256

function observe(copy: Document, savesContent: boolean, operation: () => void): Effect {
  const { doc } = copy
  const deleted: UnitRange[] = []
  const saved: YjsStruct[] = []
  const remembered = savedParagraphs.get(doc) ?? []
  const added: UnitRange[] = []
  // Yjs emits this event before it discards the deleted content.
  const collect = (transaction: Y.Transaction): void => {
    const ranges = rangesOfDeleteSet(transaction.deleteSet)
    for (const range of ranges) deleted.push(range)
    if (!savesContent) return
    const places = [...newRunsOf(transaction), ...ranges.map(([client, clock]) => ({ client, clock }))]
    const known = new UnitRanges(remembered)
    const around = places.slice(0, maxSavedParagraphs).flatMap((id) => paragraphAround(doc, id))
    const paragraphs = around.flatMap((range) => known.without(range))
    for (const range of paragraphs) added.push(range)
    for (const range of new UnitRanges([...ranges, ...paragraphs]).all())
      for (const struct of copyStructs(doc, range)) saved.push(struct)
  }
  doc.on('afterTransaction', collect)
  try {
    operation()
  } finally {
    doc.off('afterTransaction', collect)
  }
  const markSaved = (): void => {
    const all = new UnitRanges([...remembered, ...added]).all()
    savedParagraphs.set(doc, all.length > maxRememberedRanges ? [] : all)
  }
  return { deleted, saved, markSaved, isIncomplete: copy.doc !== doc }
}

/** Returns where each Yjs client began to insert in a transaction, unless it only continued its previous insertion. */
function newRunsOf({ doc, beforeState, afterState }: Y.Transaction): UnitId[] {
  return [...afterState].flatMap(([client, end]) => {
    const clock = beforeState.get(client) ?? 0
    const first = clock < end ? structAt(doc, { client, clock }) : undefined
    if (!(first instanceof yjs().Item)) return []
    return first.origin?.client === client && first.origin.clock === clock - 1 ? [] : [{ client, clock }]
  })
}

class Recording {
  readonly #journal: OpenSidecar
  readonly #key: string
  readonly #updates: readonly Update[]
  readonly #effect: Effect

  constructor(journal: OpenSidecar, key: string, updates: readonly Update[], effect: Effect) {
    this.#journal = journal
    this.#key = key
    this.#updates = updates
    this.#effect = effect
  }

  write(missed: readonly EditRecord[], revert: Revert | undefined): void {
    const { change } = this.#journal
    const structs = structsOf(this.#updates)
    const inserted = new UnitRanges(structs.map(rangeOfStruct))
    // If the writer deleted something that a missed edit had deleted too, only the update shows it.
    const named = editedRanges(this.#updates).deleted
    const repeated = missed.flatMap((record) => record.deleted.flatMap((range) => named.within(range)))
    const deleted = new UnitRanges([...this.#effect.deleted, ...repeated]).all()
    if (structs.length === 0 && deleted.length === 0 && revert === undefined) return
    const removed = deleted.flatMap((range) => inserted.without(range))
    const footprint = footprintOf(structs, removed, maxComparedPoints)
    const isEditor = change.reason === editorReason && revert === undefined
    const dots = missed.filter(overlapTest(footprint, isEditor)).slice(-limits.conflictWrites)
    const fields = {
      isEditor,
      inserted: inserted.all(),
      deleted,
      footprint: { ...footprint, points: footprint.points.slice(0, limits.textPieces) },
      missed: spansOf(missed),
      overlap: dots.length === 0 ? undefined : { key: this.#key, dots },
      revert,
    }
    const saved = [...this.#effect.saved, ...this.#insertedIntoDeleted(missed, inserted)]
    const content = saved.length === 0 ? new Uint8Array(0) : encodeUpdate(saved)
    const isSaved = writeRecord(this.#journal, fields, content)
    if (isSaved) this.#effect.markSaved()
    // Without its content, a record cannot be undone, but still serves to detect conflicts.
    if (!isSaved) writeRecord(this.#journal, fields, new Uint8Array(0))
    if (!isSaved || this.#effect.isIncomplete) noteUnrecorded(this.#journal, change.agent, timeToMs(change.time))
  }

  /** Returns the writer's insertions if a missed edit may have deleted their paragraph. Yjs discards them on arrival. */
  #insertedIntoDeleted(missed: readonly EditRecord[], inserted: UnitRanges): readonly YjsStruct[] {
    if (!missed.some(({ deleted }) => deleted.length > 0)) return []
    return this.#updates.flatMap(({ bytes }) => structsWithin(decodeStructs(bytes), inserted))
  }
}

/** Returns the recorded edits by agents that the writer of an update had certainly not seen. */
function missedRecords(
  { cells }: OpenSidecar,
  whole: Update,
  structs: readonly Struct[],
  stateVector: ReadonlyMap<number, number> | undefined,
): readonly EditRecord[] {
  const { inserted: sent, deleted: named } = editedRanges([whole])
  const footprint = footprintOf(structs, named.all(), maxComparedPoints)
  const points = new Set(footprint.points.map(pointName))
  const gaps = gapsOf(footprint)
  const lacks = ([client, , to]: UnitRange): boolean =>
    stateVector !== undefined && to > (stateVector.get(client) ?? 0) && !sent.has({ client, clock: to - 1 })
  // A state vector does not show deletions, and most updates come without one. The update itself may prove that its
  // writer missed an edit: it inserts between the same two neighbours, it inserts into what the edit deleted, or it
  // deletes only a part of that. A writer that had seen the edit would name either all of its deletions or none.
  const isMissed = ({ inserted, footprint: theirs }: EditRecord): boolean =>
    inserted.some(lacks) ||
    theirs.points.some((point) => points.has(pointName(point))) ||
    (theirs.deleted.length > 0 && isInsideOf(gaps, new UnitRanges(theirs.deleted))) ||
    (theirs.deleted.some((range) => named.overlaps(range)) &&
      theirs.deleted.some((range) => named.without(range).length > 0))
  const records = readRecords(cells, stateVector === undefined ? recentCells : undefined)
  return records.filter((record) => !record.isEditor && isMissed(record))
}

function pointName({ left, right, parent }: InsertionPoint): string {
  return `${left && unitName(left)} ${right && unitName(right)} ${parent}`
}

/** Returns a test for whether a recorded edit changed the same passage as the given edit. See the `text` rule. */
function overlapTest(own: Footprint, isTyped: boolean): (record: EditRecord) => boolean {
  const positions = insertionPositions(own)
  const gaps = gapsOf(own)
  const deleted = new UnitRanges(own.deleted)
  const ownRanges = new Set(deleted.all().map(String))
  return ({ footprint: theirs }) =>
    [...insertionPositions(theirs)].some((position) => positions.has(position)) ||
    isInsideOf(gapsOf(theirs), deleted, isTyped) ||
    (theirs.deleted.length > 0 && isInsideOf(gaps, new UnitRanges(theirs.deleted))) ||
    theirs.deleted.some((range) => deleted.overlaps(range) && !ownRanges.has(String(range)))
}

/**
 * Reports whether the place of an insertion has changed since its writer saw it: its neighbours are no longer adjacent,
 * or both are deleted. This is rare, so that ordinary typing need not read the journal.
 */
function isDisplaced(doc: Y.Doc, { left, right, keyed }: Struct): boolean {
  if (keyed) return false
  const { Item } = yjs()
  const [before, after] = [left && structAt(doc, left), right && structAt(doc, right)]
  if ([before, after].some((struct) => struct !== undefined && !(struct instanceof Item))) return true
  if (left === undefined) return after instanceof Item && after.left !== null
  if (!(before instanceof Item)) return false
  if (before.deleted && after?.deleted === true) return true
  const next = left.clock < before.lastId.clock ? { client: left.client, clock: left.clock + 1 } : before.right?.id
  return next?.client !== right?.client || next?.clock !== right?.clock
}

/** Returns an update without the content that the document already has. */
function newPartOf({ store }: Y.Doc, update: Update): Update {
  const sections = update.sections.map((section) => {
    const { client } = section
    const state = yjs().getState(store, client)
    const structs = section.structs
      .filter(({ kind, clock, length }) => kind !== structKind.skip && clock + length > state)
      .map((struct) => {
        const known = state - struct.clock
        if (known <= 0) return struct
        return { ...struct, clock: state, length: struct.length - known, left: { client, clock: state - 1 } }
      })
    return { ...section, structs }
  })
  return { ...update, sections }
}

function structsOf(updates: readonly Update[]): readonly Struct[] {
  return updates.flatMap(({ sections }) => sections.flatMap(({ structs }) => structs))
}

function rangeOfStruct({ client, clock, length }: Struct): UnitRange {
  return [client, clock, clock + length]
}

/** Parses an update. An invalid one yields nothing; the operation itself rejects it. */
function parse(bytes: Uint8Array): Update[] {
  const update = checkUpdate(bytes)
  return 'rejection' in update ? [] : [update]
}
