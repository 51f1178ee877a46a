/**
 * Observes an operation on a text, and writes its record to the edit journal (text-journal.ts).
 *
 * An update from outside may come from a copy of the document that lacked some recorded edits, such as that of an
 * editor that was offline. The node applied those edits first, so the deltas do not look concurrent. The record
 * therefore names the missed edits.
 */
import type * as Y from 'yjs'
import { none } from '../../../base/collections/short-lists.ts'
import { editorReason, type Change, type OpenSidecar } from '../../crdt-type-interface.ts'
import { timeToMs } from '../../hybrid-clock.ts'
import { yjs } from '../../../rich-text/libraries.ts'
import { shareBlock } from './text-collisions.ts'
import { EditJournal, noteUnrecorded, savedContentOf, writeRecord } from './text-journal.ts'
import {
  maxWritesPerRecord,
  splitRecord,
  type DotSpan,
  type EditRecord,
  type RecordFields,
  type Revert,
} from './text-records.ts'
import { intersects, locateEdit, parentItem, shortName, type EditedBlocks } from './yjs-blocks.ts'
import { checkUpdate, structKind, type UnitId, type Update } from './yjs-check.ts'
import {
  childrenOf,
  copyStructs,
  decodeStructs,
  deletedIds,
  encodeUpdate,
  idsOf,
  idsWithin,
  rangesOfDeleteSet,
  structAt,
  structsIn,
  structsWithin,
  withDeletedContent,
  type YjsStruct,
} from './yjs-deleted-content.ts'
import { countUnits, editedRanges, subtractRanges, UnitRanges, type UnitRange } from './yjs-id-ranges.ts'

/** A person's edits that need no record are noted at most this often. */
const typingNoteMs = 60_000
/** An update without a state vector may have missed this many of the newest records of each origin. */
const recentRecords = 64
/** An insertion of up to this many characters is always saved, and may share its record with the next. */
const smallUnits = 512

interface Document {
  readonly doc: Y.Doc
}

/** An update from outside the document. */
export interface IncomingUpdate {
  readonly bytes: Uint8Array
  /** What the writer's copy contained, by Yjs client. The update must then have all deletions of that copy. */
  readonly stateVector?: ReadonlyMap<number, number> | undefined
  readonly revert?: Revert
}

/** Calls `edit`, which modifies the document directly, and records what it did. */
export function recordEdit(copy: Document, change: Change, edit: () => void): void {
  const sidecar = change.sidecar()
  if (sidecar === undefined) return edit()
  const effect = observe(copy.doc, undefined, edit)
  if (effect.inserted.length + effect.deleted.length > 0) record(sidecar, copy.doc, effect, none, undefined)
}

/** Calls `apply`, which applies the update to the document, and records what it did. */
export function recordUpdate(copy: Document, change: Change, incoming: IncomingUpdate, apply: () => void): void {
  const sidecar = change.sidecar()
  const update = sidecar && checkUpdate(incoming.bytes)
  // The operation itself rejects an invalid update.
  if (sidecar === undefined || update === undefined || 'rejection' in update) return apply()
  const { inserted: sent, deleted: named } = editedRanges([update])
  const before = copy.doc
  const fresh = subtractRanges(
    sent.all(),
    sent.all().map(([client]) => [client, 0, yjs().getState(before.store, client)]),
  )
  const effect = observe(before, named, apply)
  const { doc } = copy
  if (doc !== before) {
    // The document was rebuilt, so some of the update was not observed.
    effect.inserted = fresh
    noteUnrecorded(sidecar, change.agent, timeToMs(change.time))
  }
  const { stateVector, revert } = incoming
  const hasEffect = effect.inserted.length + effect.deleted.length > 0 || revert !== undefined
  if (!hasEffect && (stateVector === undefined || update.deletions.length === 0)) return
  const discarded = discardedBy(
    doc,
    update,
    effect.inserted.flatMap((range) => named.without(range)),
  )
  if (discarded.length > 0 || doc !== before) recoverDiscarded(sidecar, doc, effect, incoming.bytes, discarded)

  const lacks = stateVector ? lackedBy(stateVector, sent, named) : provenUnseen(change, effect, named)
  const lost = new UnitRanges(effect.lost)
  const isMissed = (other: EditRecord): boolean =>
    intersects(effect.blocks.enclosing, other.removed) ||
    other.inserted.some((range) => lost.overlaps(range)) ||
    lacks?.(other) === true
  const count =
    stateVector !== undefined || effect.lost.length + discarded.length > 0 ? Infinity : lacks && recentRecords
  const candidates =
    count === undefined || revert !== undefined ? none : EditJournal.of(sidecar.cells).collisions.newest(count)
  const { spans, deleted } = findMissed(candidates, isMissed)
  // If the writer deleted something that a missed edit had deleted too, only the update shows it.
  const repeated = deleted.flatMap((range) => named.within(range))
  effect.deleted = effect.deleted.concat(repeated)
  locateInDeletedBlocks(sidecar, doc, effect, repeated, named)
  if (hasEffect || effect.blocks.changed.length > 0) record(sidecar, doc, effect, spans, incoming)
}

/** What an operation did to the document. */
interface Effect {
  inserted: readonly UnitRange[]
  deleted: readonly UnitRange[]
  lost: readonly UnitRange[]
  blocks: EditedBlocks
  /** The content that the operation removed from the document. */
  erased: readonly YjsStruct[]
  /** Content that was at the place of an insertion, but is not among the neighbours that the insertion names. */
  readonly passed: UnitId[]
  /** Deleted content that an insertion names as both its neighbours. */
  readonly revived: UnitId[]
}

/** `named` is what the writer deleted, if the operation applies an update. */
function observe(doc: Y.Doc, named: UnitRanges | undefined, operation: () => void): Effect {
  const blocks = { changed: none, removed: none, enclosing: none }
  const effect: Effect = { inserted: none, deleted: none, lost: none, blocks, erased: none, passed: [], revived: [] }
  // Yjs emits this event before it discards the deleted content.
  const collect = ({ beforeState, afterState, deleteSet }: Y.Transaction): void => {
    const added: UnitRange[] = []
    for (const [client, end] of afterState) {
      const start = beforeState.get(client) ?? 0
      if (start < end) added.push([client, start, end])
    }
    const gone = rangesOfDeleteSet(deleteSet)
    if (added.length + gone.length === 0) return
    const inserted = new UnitRanges([...effect.inserted, ...added])
    const unnamed = named === undefined ? none : gone.flatMap((range) => named.without(range))
    const swept = idsWhere(doc, unnamed, (struct) => isListItem(struct) && parentItem(struct)?.deleted === true)
    const deleted = subtractRanges(gone, swept)
    // The tombstones in a deleted type are saved too, because other items are positioned relative to them.
    const children = itemsIn(doc, gone).flatMap(childrenOf).map(idsOf)
    const erased = new UnitRanges([...gone, ...children]).all().flatMap((range) => copyStructs(doc, range))
    effect.inserted = inserted.all()
    effect.deleted = effect.deleted.concat(deleted)
    effect.lost = effect.lost.concat(swept)
    effect.erased = effect.erased.concat(erased)
    effect.blocks = joinBlocks(effect.blocks, locateEdit(doc, inserted, new UnitRanges(deleted)))
    if (named !== undefined) for (const item of itemsIn(doc, added)) noteNeighbours(doc, item, inserted, named, effect)
  }
  doc.on('afterTransaction', collect)
  try {
    operation()
  } finally {
    doc.off('afterTransaction', collect)
  }
  return effect
}

function isListItem(struct: YjsStruct): struct is Y.Item {
  return struct instanceof yjs().Item && struct.parentSub === null
}

function itemsIn(doc: Y.Doc, ranges: readonly UnitRange[]): Y.Item[] {
  return ranges.flatMap((range) => structsIn(doc, range)).filter((struct) => struct instanceof yjs().Item)
}

function idsWhere(doc: Y.Doc, ranges: readonly UnitRange[], test: (struct: YjsStruct) => boolean): UnitRange[] {
  return ranges.flatMap((range) =>
    structsIn(doc, range)
      .filter(test)
      .map((struct) => idsWithin(struct, range)),
  )
}

function joinBlocks(a: EditedBlocks, b: EditedBlocks): EditedBlocks {
  const join = (list: keyof EditedBlocks): readonly number[] =>
    a[list].length === 0 ? b[list] : [...new Set([...a[list], ...b[list]])].sort((x, y) => x - y)
  return { changed: join('changed'), removed: join('removed'), enclosing: join('enclosing') }
}

function noteNeighbours(doc: Y.Doc, item: Y.Item, inserted: UnitRanges, named: UnitRanges, effect: Effect): void {
  const { compareIDs } = yjs()
  const { left, right, origin, rightOrigin, parentSub } = item
  if (parentSub !== null) return
  if (left !== null && !compareIDs(left.lastId, origin) && !inserted.has(left.id)) effect.passed.push(left.lastId)
  if (right !== null && !compareIDs(right.id, rightOrigin) && !inserted.has(right.id)) effect.passed.push(right.id)
  if (origin === null || rightOrigin === null || named.has(rightOrigin)) return
  if ([origin, rightOrigin].every((id) => structAt(doc, id)?.deleted)) effect.revived.push(rightOrigin)
}

function isCollected(struct: YjsStruct): boolean {
  return struct instanceof yjs().GC
}

/** Returns the insertions of an update, among `ranges`, that Yjs discarded on arrival because their block is deleted. */
function discardedBy(doc: Y.Doc, { sections }: Update, ranges: readonly UnitRange[]): readonly UnitRange[] {
  const collected = idsWhere(doc, ranges, isCollected)
  if (collected.length === 0) return none
  const others = sections.flatMap(({ structs }) => structs.filter(({ keyed, kind }) => keyed || kind === structKind.gc))
  return subtractRanges(
    collected,
    others.map(({ client, clock, length }) => [client, clock, clock + length]),
  )
}

/** Locates deletions inside blocks that a missed edit removed. If that edit was a join, the text lives on as a copy. */
function locateInDeletedBlocks(
  { cells }: OpenSidecar,
  doc: Y.Doc,
  effect: Effect,
  repeated: readonly UnitRange[],
  named: UnitRanges,
): void {
  const collected = idsWhere(doc, repeated, isCollected)
  if (collected.length === 0) return
  const whole = withDeletedContent(doc, savedContentOf(cells, deletedIds(doc)))
  const inside = idsWhere(
    whole,
    collected,
    (struct) => isListItem(struct) && !named.has((parentItem(struct) ?? struct).id),
  )
  effect.blocks = joinBlocks(effect.blocks, locateEdit(whole, new UnitRanges(none), new UnitRanges(inside)))
}

/** Saves a discarded insertion, and locates it in a copy that has the block. */
function recoverDiscarded(
  { cells }: OpenSidecar,
  doc: Y.Doc,
  effect: Effect,
  update: Uint8Array,
  discarded: readonly UnitRange[],
): void {
  const inserted = new UnitRanges(effect.inserted)
  const gone = deletedIds(doc)
  effect.erased = effect.erased.concat(structsWithin(structsWithin(decodeStructs(update), inserted), gone))
  const whole = withDeletedContent(doc, [...savedContentOf(cells, gone), encodeUpdate(effect.erased)])
  effect.blocks = joinBlocks(effect.blocks, locateEdit(whole, inserted, new UnitRanges(none)))
  effect.lost = effect.lost.concat(idsWhere(whole, discarded, (struct) => isListItem(struct) || isCollected(struct)))
}

type RecordTest = (record: EditRecord) => boolean

/** Returns a test for the edits that a copy lacked, given its state vector and the update with which it synced. */
function lackedBy(stateVector: ReadonlyMap<number, number>, sent: UnitRanges, named: UnitRanges): RecordTest {
  return ({ inserted, deleted }) =>
    inserted.length > 0
      ? inserted.some(([client, , to]) => to > (stateVector.get(client) ?? 0) && !sent.has({ client, clock: to - 1 }))
      : deleted.some((range) => named.without(range).length > 0)
}

/**
 * Returns a test for the edits that an update without a state vector proves its writer to have lacked. Returns undefined
 * if it has no such proof, as in ordinary typing.
 */
function provenUnseen(
  { agent, reason }: Change,
  { passed, revived, deleted }: Effect,
  named: UnitRanges,
): RecordTest | undefined {
  const repeated = subtractRanges(named.all(), deleted)
  if (passed.length + revived.length + repeated.length === 0) return undefined
  const setOf = (ids: readonly UnitId[]): UnitRanges =>
    new UnitRanges(ids.map(({ client, clock }) => [client, clock, clock + 1]))
  const [unknown, alive] = [setOf(passed), setOf(revived)]
  // A writer that had seen an edit would name either all of its deletions or none.
  const missedDeletion = (ranges: readonly UnitRange[]): boolean =>
    ranges.some((range) => alive.overlaps(range) || named.overlaps(range)) &&
    ranges.some((range) => named.without(range).length > 0)
  return (other) =>
    other.inserted.some((range) => unknown.overlaps(range)) ||
    ((other.agent !== agent || other.isEditor !== (reason === editorReason)) && missedDeletion(other.deleted))
}

/** Returns the missed writes among the records of each origin, and what only they have deleted. */
function findMissed(
  byOrigin: readonly (readonly EditRecord[])[],
  isMissed: RecordTest,
): { readonly spans: readonly DotSpan[]; readonly deleted: readonly UnitRange[] } {
  const spans: DotSpan[] = []
  const [missed, seen]: [EditRecord[], EditRecord[]] = [[], []]
  for (const records of byOrigin) {
    let isInSpan = false
    for (const each of records) {
      const first = isMissed(each) ? splitRecord(each).find(isMissed) : undefined
      if (first !== undefined)
        spans.push({
          origin: each.origin,
          first: Math.min(first.seq, isInSpan ? (spans.pop() as DotSpan).first : Infinity),
          last: each.seq,
        })
      isInSpan = first !== undefined
      if (each.deleted.length > 0) (isInSpan ? missed : seen).push(each)
    }
  }
  const deletionsOf = (records: readonly EditRecord[]): UnitRange[] => records.flatMap(({ deleted }) => deleted)
  return { spans, deleted: subtractRanges(deletionsOf(missed), deletionsOf(seen)) }
}

function record(
  sidecar: OpenSidecar,
  doc: Y.Doc,
  effect: Effect,
  missed: readonly DotSpan[],
  incoming: IncomingUpdate | undefined,
): void {
  const { cells, change } = sidecar
  const { inserted, lost, erased } = effect
  const { changed, removed, enclosing } = effect.blocks
  const revert = incoming?.revert
  const isEditor = change.reason === editorReason && revert === undefined
  const isInBlock = changed.length + removed.length + enclosing.length + lost.length > 0
  // A person who only sets the keys of maps, as by dragging a shape, can collide with no edit of a text.
  if (isEditor && !isInBlock && !itemsIn(doc, inserted).some(isListItem))
    return noteUnrecorded(sidecar, change.agent, timeToMs(change.time), typingNoteMs)
  const journal = EditJournal.of(cells)
  const own: RecordFields = {
    isEditor,
    isSync: incoming?.stateVector !== undefined,
    inserted,
    deleted: new UnitRanges(effect.deleted).all(),
    lost,
    changed,
    removed,
    enclosing,
    seen: journal.collisions.heads(shortName(change.origin)),
    missed,
    earlier: none,
    revert,
  }
  const last = journal.lastOf(change)
  const continued = last !== undefined && continues(journal, last, own) ? last : undefined
  const fields = continued === undefined ? own : extend(continued, own, change)
  // Ordinary typing is saved as it came, which spares encoding it again.
  const isTyped = isEditor && erased.length === 0 && incoming !== undefined && incoming.bytes.length <= smallUnits
  if (isTyped && writeRecord(sidecar, fields, incoming.bytes)) return
  // An insertion is saved because another node may be deleting its block.
  const savesInsertion = enclosing.length > 0 || countUnits(fields.inserted) <= smallUnits
  const added = savesInsertion ? fields.inserted.flatMap((range) => copyStructs(doc, range)) : none
  const write = (saved: readonly YjsStruct[]): boolean =>
    writeRecord(sidecar, fields, saved.length === 0 ? new Uint8Array(0) : encodeUpdate(saved), continued)
  const all = [...erased, ...added]
  if (write(all) || write([...erased, ...added.map(withoutData)]) || write(erased)) return
  // Without the deleted content, a record cannot be undone, but still serves to detect conflicts.
  if (!write(all.map(withoutData))) write(none)
  noteUnrecorded(sidecar, change.agent, timeToMs(change.time))
}

/** Turns a copy of an item into a tombstone if it holds a value, such as an image, and not text or an element. */
function withoutData(struct: YjsStruct): YjsStruct {
  const { ContentAny, ContentBinary, ContentDeleted, ContentEmbed, Item } = yjs()
  if (
    struct instanceof Item &&
    [ContentAny, ContentBinary, ContentEmbed].some((kind) => struct.content instanceof kind)
  )
    struct.content = new ContentDeleted(struct.length)
  return struct
}

/** Reports whether an agent only continues its last insertion, in a block that no other edit has touched since. */
function continues({ collisions }: EditJournal, last: EditRecord, next: RecordFields): boolean {
  const isInsertion = ({ isEditor, isSync, inserted, deleted, lost, missed, revert }: RecordFields): boolean =>
    !isEditor &&
    !isSync &&
    inserted.length === 1 &&
    deleted.length + lost.length + missed.length === 0 &&
    revert === undefined
  if (!isInsertion(last) || !isInsertion(next) || last.earlier.length / 3 + 1 >= maxWritesPerRecord) return false
  const [[client, start, end], [nextClient, from, to]] = [last.inserted[0], next.inserted[0]] as [UnitRange, UnitRange]
  return (
    client === nextClient &&
    end === from &&
    to - start <= smallUnits &&
    last.sizeBytes <= 4 * smallUnits &&
    last.changed.every((name) => next.changed.includes(name)) &&
    last.enclosing.every((name) => next.enclosing.includes(name)) &&
    !collisions.unseenBy(last).some((other) => shareBlock(other, next))
  )
}

function extend(last: EditRecord, next: RecordFields, { seq, time }: Change): RecordFields {
  const [client, start, end] = last.inserted[0] as UnitRange
  const length = last.earlier.reduce((rest, each, at) => (at % 3 === 0 ? rest - each : rest), end - start)
  const earlier = [...last.earlier, length, seq - last.seq, time - last.time]
  return { ...next, inserted: [[client, start, end + countUnits(next.inserted)]], earlier }
}
