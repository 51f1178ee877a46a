/**
 * Reverts edits of a Yjs document and keeps all other edits. What the edits inserted is deleted, and what they deleted
 * is inserted again as a copy, because Yjs cannot revive an id. Formatting marks and nested types are items like
 * characters, and are treated in the same way.
 *
 * `Y.UndoManager` does this only for the edits of its own process. It also deletes a paragraph together with the text
 * that others have typed into it.
 */
import type * as Y from 'yjs'
import { firstIndex } from '../../../base/collections/binary-search.ts'
import { hash128, lanes } from '../../../base/encoding/murmur-hash.ts'
import { SkeinError } from '../../../base/errors.ts'
import { yjs } from '../../../rich-text/libraries.ts'
import type { UnitId } from './yjs-check.ts'
import {
  childrenOf,
  encodeUpdate,
  listItems,
  rangesOfDeleteSet,
  splitAt,
  structAt,
  typeIn,
  valuesOfKey,
} from './yjs-deleted-content.ts'
import { UnitRanges, type UnitRange } from './yjs-id-ranges.ts'
import type { SharedType } from '../../../rich-text/yjs-text-roots.ts'

/** A deleted range that a revert inserted again, and the id at which the copy begins. */
export interface Restoration {
  readonly source: UnitRange
  readonly copy: UnitId
}

export interface EditRanges {
  readonly inserted: UnitRanges
  readonly deleted: UnitRanges
}

export function copyRangeOf({ source: [, from, to], copy }: Restoration): UnitRange {
  return [copy.client, copy.clock, copy.clock + to - from]
}

/** Maps ids from the sources of restorations to their copies. */
export class Copies {
  readonly #byClient: ReadonlyMap<number, readonly Restoration[]>

  constructor(restorations: readonly Restoration[]) {
    const sorted = restorations.toSorted((a, b) => a.source[1] - b.source[1])
    this.#byClient = Map.groupBy(sorted, ({ source }) => source[0])
  }

  /** Returns the opposite mapping, from copies to their sources. */
  static reversed(restorations: readonly Restoration[]): Copies {
    return new Copies(
      restorations.map((each) => {
        return { source: copyRangeOf(each), copy: { client: each.source[0], clock: each.source[1] } }
      }),
    )
  }

  /** Maps a range, in order. A copy that was itself deleted and restored is followed to its latest copy. */
  follow([client, from, to]: UnitRange, hopsLeft: number = maxHops): UnitRange[] {
    const all = hopsLeft === 0 ? [] : (this.#byClient.get(client) ?? [])
    const ranges: UnitRange[] = []
    let at = from
    for (let next = firstIndex(all.length, (index) => (all[index] as Restoration).source[2] > from); at < to; next++) {
      const restoration = all[next]
      if (restoration === undefined || restoration.source[1] >= to) break
      const { source, copy } = restoration
      const [start, end] = [Math.max(at, source[1]), Math.min(to, source[2])]
      if (start >= end) continue
      if (start > at) ranges.push([client, at, start])
      const shift = copy.clock - source[1]
      ranges.push(...this.follow([copy.client, start + shift, end + shift], hopsLeft - 1))
      at = end
    }
    if (at < to) ranges.push([client, at, to])
    return ranges
  }
}

/** Bounds `Copies.follow`, because the records of a faulty peer may form a cycle. */
const maxHops = 64

/**
 * Returns the update that reverts edits. `doc` must come from `withDeletedContent`, and is modified. `earlier` lists
 * the restorations of earlier reverts. Throws `invalid_operation` if content that must be restored is unknown.
 */
export function revertEdits(
  doc: Y.Doc,
  edits: EditRanges,
  earlier: readonly Restoration[],
): { readonly update: Uint8Array; readonly restored: readonly Restoration[] } {
  doc.clientID = placeholderClient
  const { restored, removed } = doc.transact((transaction) => {
    const reversal = new Reversal(transaction, edits, earlier)
    const roots = [...doc.share.keys()].sort().map((name) => doc.share.get(name) as SharedType)
    for (const root of roots) reversal.restore(root, root, false)
    for (const root of roots) reversal.remove(root, false)
    return { restored: reversal.restored, removed: rangesOfDeleteSet(transaction.deleteSet) }
  })
  const items = (doc.store.clients.get(placeholderClient) ?? []) as Y.Item[]
  // Derive the client id from the new items. If two nodes revert the same edits concurrently, they write the same
  // items under the same ids, and the content returns only once.
  const client = unusedClient(doc, encodeUpdate(items))
  for (const id of items.flatMap((item) => [item.id, item.origin, item.rightOrigin])) {
    if (id?.client === placeholderClient) id.client = client
  }
  const deleted = removed.map(([own, from, to]): UnitRange => [own === placeholderClient ? client : own, from, to])
  return {
    update: encodeUpdate(items, deleted),
    restored: restored.map(({ source, copy }) => ({ source, copy: { client, clock: copy.clock } })),
  }
}

/** The client id of the new items until their final id is known. Yjs clients use smaller ids. */
const placeholderClient = Number.MAX_SAFE_INTEGER

function unusedClient({ store }: Y.Doc, content: Uint8Array): number {
  for (let seed = 0; ; seed++) {
    hash128(content, 0, content.length, seed, 0, 0, 0)
    const client = lanes[0] as number
    if (!store.clients.has(client)) return client
  }
}

class Reversal {
  readonly restored: Restoration[] = []
  readonly #transaction: Y.Transaction
  /** What the reverted edits inserted, and the copies that earlier reverts made of it. */
  readonly #inserted: UnitRanges
  readonly #deleted: UnitRanges
  readonly #copies: Copies
  /** What earlier reverts have already restored. */
  readonly #sources: UnitRanges
  /** The copies that this revert has made, by their source. */
  readonly #made = new Map<Y.Item, Y.Item>()

  constructor(transaction: Y.Transaction, { inserted, deleted }: EditRanges, earlier: readonly Restoration[]) {
    this.#transaction = transaction
    this.#copies = new Copies(earlier)
    this.#sources = new UnitRanges(earlier.map(({ source }) => source))
    this.#inserted = new UnitRanges(inserted.all().flatMap((range) => [range, ...this.#copies.follow(range)]))
    this.#deleted = deleted
    splitAt(transaction, [...this.#inserted.all(), ...deleted.all(), ...this.#sources.all()])
  }

  /**
   * Restores the deleted children of `source` into `target`. The two differ if `source` is deleted and `target` is its
   * copy. `isOwn` is true if the reverted edits created `source`.
   */
  restore(source: SharedType, target: SharedType, isOwn: boolean): void {
    let left: Y.Item | null = null
    for (const item of listItems(source)) {
      if (this.#mustRestore(item)) left = this.#copy(item, target, source === target ? item.left : left)
      else if (source !== target || typeIn(item) !== undefined) {
        const latest = this.#descend(item)
        if (latest?.parent === target) left = latest
      }
    }
    for (const [key, newest] of Array.from(source._map)) {
      const current = target._map.get(key) ?? newest
      const values = valuesOfKey(newest)
      // An element that is restored only for the sake of others' content also needs its attributes.
      const previous = values.find((item) => this.#mustRestore(item) || (isOwn && this.#wasDeleted(item)))
      // A value that another writer has set or removed since takes precedence.
      const isReplaceable = current.deleted ? this.#deleted.has(current.id) : this.#mayRemove(current)
      if (previous !== undefined && isReplaceable) this.#copy(previous, target, target._map.get(key) ?? null)
      for (const item of values) if (typeIn(item) !== undefined && !this.#made.has(item)) this.#descend(item)
    }
  }

  /** Restores into the latest copy of an item, if that is a live type. Returns the item with which that copy ends. */
  #descend(item: Y.Item): Y.Item | undefined {
    const { client, clock } = item.lastId
    const [[copyClient, copyClock]] = this.#copies.follow([client, clock, clock + 1]) as [UnitRange]
    splitAt(this.#transaction, [[copyClient, copyClock + 1, copyClock + 1]])
    const copy = structAt(this.#transaction.doc, { client: copyClient, clock: copyClock })
    if (!(copy instanceof yjs().Item)) return undefined
    const latest = this.#made.get(copy) ?? copy
    const [source, target] = [typeIn(item), typeIn(latest)]
    if (source !== undefined && target !== undefined && !latest.deleted) this.restore(source, target, false)
    return latest
  }

  #wasDeleted({ deleted, id }: Y.Item): boolean {
    return deleted && this.#deleted.has(id) && !this.#sources.has(id)
  }

  /** Content that the reverted edits both inserted and deleted returns only if others' content was inside it. */
  #mustRestore(item: Y.Item): boolean {
    if (!this.#wasDeleted(item)) return false
    return !this.#inserted.has(item.id) || childrenOf(item).some((child) => this.#mustRestore(child))
  }

  #copy(item: Y.Item, parent: SharedType, left: Y.Item | null): Y.Item {
    const { ContentDeleted, createID, getState, Item } = yjs()
    if (item.content instanceof ContentDeleted) throw contentLost()
    const id = createID(placeholderClient, getState(this.#transaction.doc.store, placeholderClient))
    const right = item.parentSub !== null ? null : left === null ? parent._start : left.right
    const content = item.content.copy()
    const copy = new Item(id, left, left?.lastId ?? null, right, right?.id ?? null, parent, item.parentSub, content)
    copy.integrate(this.#transaction, 0)
    this.#made.set(item, copy)
    this.restored.push({ source: [item.id.client, item.id.clock, item.id.clock + item.length], copy: id })
    const [source, target] = [typeIn(item), typeIn(copy)]
    if (source !== undefined && target !== undefined) this.restore(source, target, this.#inserted.has(item.id))
    return copy
  }

  /**
   * Deletes what the reverted edits inserted into `type`. If `keepsAttributes` is true, the edits created `type`, and it
   * stays only because others have written into it.
   */
  remove(type: SharedType, keepsAttributes: boolean): void {
    for (const item of [...listItems(type), ...type._map.values()]) {
      if (item.deleted) continue
      const child = typeIn(item)
      if (this.#mayRemove(item) && !(keepsAttributes && item.parentSub !== null)) item.delete(this.#transaction)
      else if (child !== undefined) this.remove(child, this.#inserted.has(item.id))
    }
  }

  #mayRemove(item: Y.Item): boolean {
    return this.#inserted.has(item.id) && childrenOf(item).every((child) => child.deleted || this.#mayRemove(child))
  }
}

export function contentLost(): SkeinError {
  return new SkeinError(
    'invalid_operation',
    'text that would have to be restored is no longer stored, or has lost its place; edit the document instead',
  )
}
