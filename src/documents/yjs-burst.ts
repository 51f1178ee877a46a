/** A burst: consecutive keys of one editor, which are stored as one update. A *key* is any small Yjs update. */
import type * as Y from 'yjs'
import { yjs } from '../rich-text/libraries.ts'
import { estimateMemory } from '../crdt/types/text/yjs-apply-updates.ts'
import type { Update } from '../crdt/types/text/yjs-check.ts'
import { structsIn, typeIn } from '../crdt/types/text/yjs-deleted-content.ts'
import { contentRanges, deletedRanges, encodeStructs } from '../crdt/types/text/yjs-encode.ts'
import { editedRanges } from '../crdt/types/text/yjs-id-ranges.ts'

/**
 * The bounds of one burst. They are far more than a person types, and far less than one write may add to a
 * document.
 */
const maxKeys = 256
const maxWeight = 262_144

/** The bytes of a key, and of the memory that it adds to a document. */
function weightOf({ bytes, sections }: Update): number {
  return sections.flatMap(({ structs }) => structs).reduce((sum, struct) => sum + estimateMemory(struct), bytes.length)
}

export class Burst {
  #keys: Update[] = []
  #weight = 0
  /** For each Yjs client, the clock after its last content in this burst. */
  readonly #clocks = new Map<number, number>()

  get oldest(): Update | undefined {
    return this.#keys[0]
  }

  clockOf(client: number): number {
    return this.#clocks.get(client) ?? 0
  }

  /** Reports whether a key may be added: there must be room for it, and it must repeat no content of this burst. */
  accepts(key: Update): boolean {
    const hasRoom = this.#keys.length < maxKeys && this.#weight + weightOf(key) <= maxWeight
    return hasRoom && key.sections.every(({ client, clock }) => clock >= this.clockOf(client))
  }

  add(key: Update): void {
    this.#keys.push(key)
    this.#weight += weightOf(key)
    for (const [client, ranges] of contentRanges([key])) this.#clocks.set(client, ranges.at(-1)?.end ?? 0)
  }

  remove(isRemoved: (key: Update) => boolean): void {
    const remaining = this.#keys.filter((key) => !isRemoved(key))
    this.#keys = []
    this.#weight = 0
    this.#clocks.clear()
    for (const key of remaining) this.add(key)
  }

  /**
   * Returns one update with the effect of all keys. Unlike `Y.mergeUpdates`, it joins characters that were typed in a
   * row, each of which would otherwise carry the ids of its neighbours.
   */
  merge(): Uint8Array {
    const { decodeUpdate, Item, GC } = yjs()
    const byClient = new Map<number, (Y.Item | Y.GC)[]>()
    for (const struct of this.#keys.flatMap(({ bytes }) => decodeUpdate(bytes).structs)) {
      if (!(struct instanceof Item || struct instanceof GC)) continue
      const structs = byClient.get(struct.id.client) ?? []
      const last = structs.at(-1)
      if (last instanceof Item && struct instanceof Item && continues(last, struct)) {
        last.content.mergeWith(struct.content)
        last.length += struct.length
      } else structs.push(struct)
      byClient.set(struct.id.client, structs)
    }
    return encodeStructs(byClient, contentRanges(this.#keys), deletedRanges(this.#keys))
  }
}

/** Reports whether two strings are what Yjs would make of one string by splitting it. */
function continues(first: Y.Item, second: Y.Item): boolean {
  const { compareIDs, ContentString } = yjs()
  return (
    first.content instanceof ContentString &&
    second.content instanceof ContentString &&
    second.id.clock === first.id.clock + first.length &&
    compareIDs(second.origin, first.lastId) &&
    compareIDs(second.rightOrigin, first.rightOrigin)
  )
}

/** Reports whether an update, which the document does not have yet, deletes a nested type such as a paragraph. */
export function removesBlock(doc: Y.Doc, { deletions }: Update): boolean {
  return deletions.some(({ client, clock, length }) =>
    structsIn(doc, [client, clock, clock + length]).some(
      (struct) => struct instanceof yjs().Item && !struct.deleted && typeIn(struct) !== undefined,
    ),
  )
}

/** Reports whether the document, which has just received an update, discarded one of its insertions. */
export function hasDiscarded(doc: Y.Doc, update: Update): boolean {
  const { inserted, deleted } = editedRanges([update])
  const kept = inserted.all().flatMap((range) => deleted.without(range))
  return kept.some((range) => structsIn(doc, range).some((struct) => struct.deleted))
}
