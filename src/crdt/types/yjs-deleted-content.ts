/**
 * Saves content that is deleted from a Yjs document, and builds a copy of the document that has this content again.
 *
 * Yjs keeps only a tombstone of a deleted item: its id, length and position. Inside a deleted paragraph or other nested
 * type it keeps only the ids. Saved content is an ordinary Yjs update that holds the items under their original ids.
 */
import type * as Y from 'yjs'
import { rangesByClient, type Ranges } from './clock-ranges.ts'
import { yjs } from './document-libraries.ts'
import { documentInvalid } from './materialized-document.ts'
import { checkUpdate, type UnitId } from './yjs-check.ts'
import { encodeStructs, splitsPair } from './yjs-encode.ts'
import { UnitRanges, type UnitRange } from './yjs-id-ranges.ts'
import type { SharedType } from './yjs-text-roots.ts'

export type YjsDocument = Y.Doc
export type YjsStruct = Y.Item | Y.GC

/** The characters on each side of an edit that `paragraphAround` covers at most. Untuned: most paragraphs fit. */
const contextUnits = 512

export function idsOf({ id, length }: YjsStruct): UnitRange {
  return [id.client, id.clock, id.clock + length]
}

export function rangesOfDeleteSet({ clients }: Y.Transaction['deleteSet']): UnitRange[] {
  return [...clients].flatMap(([client, all]) => all.map(({ clock, len }): UnitRange => [client, clock, clock + len]))
}

/** Returns the shared type that an item holds, if any. */
export function typeIn({ content }: Y.Item): SharedType | undefined {
  return content instanceof yjs().ContentType ? (content.type as SharedType) : undefined
}

/** Returns the items of a text, array or XML element in order, including deleted ones. */
export function listItems(type: SharedType): Y.Item[] {
  const items: Y.Item[] = []
  for (let item = type._start; item !== null; item = item.right) items.push(item)
  return items
}

/** Returns all values that a key of a map has had, newest first. `newest` is the last of them. */
export function valuesOfKey(newest: Y.Item): Y.Item[] {
  const items: Y.Item[] = []
  for (let item: Y.Item | null = newest; item !== null; item = item.left) items.push(item)
  return items
}

/** Returns the struct that contains an id, or undefined if the document does not have the id. */
export function structAt({ store }: Y.Doc, { client, clock }: UnitId): YjsStruct | undefined {
  return clock < yjs().getState(store, client) ? yjs().getItem(store, yjs().createID(client, clock)) : undefined
}

/** Returns copies of the document's structs within a range of ids. */
export function copyStructs(doc: Y.Doc, [client, from, to]: UnitRange): YjsStruct[] {
  const copies: YjsStruct[] = []
  for (let clock = from; clock < to;) {
    const struct = structAt(doc, { client, clock })
    if (struct === undefined) break
    const end = Math.min(to, struct.id.clock + struct.length)
    copies.push(slice(struct, [client, clock, end]))
    clock = end
  }
  return copies
}

function slice(struct: YjsStruct, [client, from, to]: UnitRange): YjsStruct {
  const { createID, GC, Item } = yjs()
  if (!(struct instanceof Item)) return new GC(createID(client, from), to - from)
  const offset = from - struct.id.clock
  const content = offset > 0 ? struct.content.copy().splice(offset) : struct.content.copy()
  if (to - from < content.getLength()) content.splice(to - from)
  const origin = offset > 0 ? createID(client, from - 1) : struct.origin
  const { rightOrigin, parent, parentSub } = struct
  return new Item(createID(client, from), null, origin, null, rightOrigin, parent, parentSub, content)
}

/** Returns the ids of the paragraph around a character, and those of the elements that contain the paragraph. */
export function paragraphAround(doc: Y.Doc, id: UnitId): UnitRange[] {
  const start = structAt(doc, id)
  if (!(start instanceof yjs().Item) || start.parentSub !== null) return []
  const offset = id.clock - start.id.clock
  const ranges = [...restOfLine(start, offset, 'left'), ...restOfLine(start, offset, 'right')]
  for (let type = start.parent as SharedType; type._item !== null; type = type._item.parent as SharedType) {
    ranges.push(idsOf(type._item))
    if (type._item.parentSub === null) ranges.push(...[...type._map.values()].flatMap(valuesOfKey).map(idsOf))
  }
  return ranges
}

/** Returns the ids from a position in an item to the next line break on one side, up to `contextUnits` of them. */
function restOfLine(start: Y.Item, offset: number, side: 'left' | 'right'): UnitRange[] {
  const ranges: UnitRange[] = []
  let budget = contextUnits
  for (let item: Y.Item | null = start; item !== null && budget > 0; item = item[side]) {
    const isText = item.content instanceof yjs().ContentString
    // A nested type or an embedded object ends the line. It may be large.
    if (!isText && item.countable) break
    const text = isText ? (item.content as Y.ContentString).str : ''
    let from = item === start && side === 'right' ? offset : 0
    let to = item === start && side === 'left' ? offset : item.length
    if (isText && side === 'left') from = Math.max(from, to - budget)
    if (isText && side === 'right') to = Math.min(to, from + budget)
    if (splitsPair(text, from)) from--
    if (splitsPair(text, to)) to++
    const piece = text.slice(from, to)
    const lineBreak = item.deleted ? -1 : side === 'left' ? piece.lastIndexOf('\n') : piece.indexOf('\n')
    if (lineBreak >= 0 && side === 'left') from += lineBreak
    if (lineBreak >= 0 && side === 'right') to = from + lineBreak + 1
    if (from < to) ranges.push([item.id.client, item.id.clock + from, item.id.clock + to])
    budget -= lineBreak >= 0 ? budget : Math.max(1, piece.length)
  }
  return ranges
}

/** Returns the structs of an update. An invalid update has none. */
export function decodeStructs(update: Uint8Array): YjsStruct[] {
  if ('rejection' in checkUpdate(update)) return []
  const { structs } = yjs().decodeUpdate(update)
  return structs.filter((struct): struct is YjsStruct => struct instanceof yjs().Item)
}

/** Returns the parts of the structs that lie within `ranges`. */
export function structsWithin(structs: readonly YjsStruct[], ranges: UnitRanges): YjsStruct[] {
  return structs.flatMap((struct) => ranges.within(idsOf(struct)).map((range) => slice(struct, range)))
}

/** Orders the forms that an id can have by how much they tell: its content, a tombstone, or only the id. */
function rankOf(struct: YjsStruct): number {
  if (!(struct instanceof yjs().Item)) return 2
  return struct.content instanceof yjs().ContentDeleted ? 1 : 0
}

/** Returns structs that cover each id of the input once, in the form that tells the most. */
function withoutOverlaps(structs: readonly YjsStruct[]): YjsStruct[] {
  const kept: YjsStruct[] = []
  for (const rank of [0, 1, 2]) {
    const covered = new UnitRanges(kept.map(idsOf))
    const endByClient = new Map<number, number>()
    for (const struct of structs.filter((each) => rankOf(each) === rank).sort(byClock)) {
      const [client, from, to] = idsOf(struct)
      const start = Math.max(from, endByClient.get(client) ?? 0)
      if (start >= to) continue
      endByClient.set(client, to)
      for (const range of covered.without([client, start, to])) {
        kept.push(range[2] - range[1] === struct.length ? struct : slice(struct, range))
      }
    }
  }
  return kept
}

function byClock(a: YjsStruct, b: YjsStruct): number {
  return a.id.clock - b.id.clock
}

/** Encodes a Yjs update in format V1. The structs may overlap, and may leave gaps. */
export function encodeUpdate(structs: readonly YjsStruct[], deleted: readonly UnitRange[] = []): Uint8Array {
  const byClient = (ranges: readonly UnitRange[]): Ranges =>
    rangesByClient(ranges.map(([client, from, to]) => ({ client, clock: from, length: to - from })))
  // Yjs integrates the clients of an update fastest in descending order.
  const sorted = withoutOverlaps(structs).sort((a, b) => b.id.client - a.id.client || byClock(a, b))
  const sections = Map.groupBy(sorted, ({ id }) => id.client)
  return encodeStructs(sections, byClient(sorted.map(idsOf)), byClient(deleted))
}

/**
 * Returns a copy of a document in which deleted items have their content, as far as the `saved` updates contain it. The
 * items stay deleted, so the copy reads the same as the original.
 */
export function withDeletedContent(doc: Y.Doc, saved: readonly Uint8Array[]): Y.Doc {
  const { applyUpdate, createDeleteSetFromStructStore, Doc } = yjs()
  const deleted = rangesOfDeleteSet(createDeleteSetFromStructStore(doc.store))
  const copy = new Doc({ gc: false })
  try {
    const known = structsWithin(saved.flatMap(decodeStructs), new UnitRanges(deleted))
    const update = encodeUpdate([...[...doc.store.clients.values()].flat(), ...known], deleted)
    copy.transact((transaction) => {
      applyUpdate(copy, update)
      // Keep Yjs from tidying up the formatting, as in `Feed.add`.
      transaction.changed.clear()
    })
  } catch (cause) {
    throw documentInvalid('Yjs cannot load the deleted content of the document', cause)
  }
  if (copy.store.pendingStructs !== null) throw documentInvalid('the deleted content does not fit the document')
  return copy
}

/** Splits the items of a document at both ends of each range, so that no item lies partly inside a range. */
export function splitAt(transaction: Y.Transaction, ranges: Iterable<UnitRange>): void {
  const { createID, getItemCleanStart, getState } = yjs()
  for (const [client, from, to] of ranges) {
    const state = getState(transaction.doc.store, client)
    for (const clock of [from, to]) if (clock < state) getItemCleanStart(transaction, createID(client, clock))
  }
}
