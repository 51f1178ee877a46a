/**
 * Saves content that is deleted from a Yjs document, and builds a copy of the document that has this content again.
 *
 * Yjs keeps only a tombstone of a deleted item: its id, length and position. Inside a deleted paragraph or other nested
 * type it keeps only the ids. Saved content is an ordinary Yjs update that holds the items under their original ids.
 */
import type * as Y from 'yjs'
import { rangesByClient, type Ranges } from './clock-ranges.ts'
import { yjs } from '../../../rich-text/libraries.ts'
import { documentInvalid } from '../../type-helpers/materialized-document.ts'
import { checkUpdate, type UnitId } from './yjs-check.ts'
import { encodeStructs } from './yjs-encode.ts'
import { UnitRanges, type UnitRange } from './yjs-id-ranges.ts'
import type { SharedType } from '../../../rich-text/yjs-text-roots.ts'

export type YjsDocument = Y.Doc
export type YjsStruct = Y.Item | Y.GC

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

/** Returns the document's structs that overlap a range of ids. */
export function structsIn({ store }: Y.Doc, [client, from, to]: UnitRange): YjsStruct[] {
  const { findIndexSS, getState } = yjs()
  const structs = store.clients.get(client) ?? []
  const end = Math.min(to, getState(store, client))
  return from < end ? structs.slice(findIndexSS(structs, from), findIndexSS(structs, end - 1) + 1) : []
}

/** Returns the ids of a struct that lie within a range that it overlaps. */
export function idsWithin({ id, length }: YjsStruct, [client, from, to]: UnitRange): UnitRange {
  return [client, Math.max(from, id.clock), Math.min(to, id.clock + length)]
}

/** Returns copies of the document's structs within a range of ids. */
export function copyStructs(doc: Y.Doc, range: UnitRange): YjsStruct[] {
  return structsIn(doc, range).map((struct) => slice(struct, idsWithin(struct, range)))
}

export function deletedIds({ store }: Y.Doc): UnitRanges {
  return new UnitRanges(rangesOfDeleteSet(yjs().createDeleteSetFromStructStore(store)))
}

/** Returns the items of the type that an item holds, including deleted ones. */
export function childrenOf(item: Y.Item): readonly Y.Item[] {
  const type = typeIn(item)
  return type === undefined ? [] : [...listItems(type), ...[...type._map.values()].flatMap(valuesOfKey)]
}

/** Joins the characters of structs, in the order of their ids. */
export function charactersIn(structs: readonly YjsStruct[]): string {
  const { ContentString, Item } = yjs()
  return withoutOverlaps(structs)
    .sort((a, b) => a.id.client - b.id.client || byClock(a, b))
    .map((struct) => (struct instanceof Item && struct.content instanceof ContentString ? struct.content.str : ''))
    .join('')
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
  if (structs.length < 2) return [...structs]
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
