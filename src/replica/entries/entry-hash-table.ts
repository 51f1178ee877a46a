/**
 * An open-addressing hash table that finds the cached entries by key. It replaces a `Map`, whose lookups would dominate
 * the cost of a write through CPU cache misses. This table keeps the hashes in one contiguous array, and reads an entry
 * only if its hash matches.
 */
import type { StoredEntry } from './entry.ts'

export class EntryTable {
  /**
   * Hashes by slot, with 0 for a free slot. Collisions are resolved by linear probing from the slot given by the low
   * bits.
   */
  #hashes = new Int32Array(64)
  #entries: (StoredEntry | undefined)[] = emptySlots(64)
  #size = 0

  get(key: string, hash: number): StoredEntry | undefined {
    return this.#entries[this.#slotOf(key, hash)]
  }

  add(entry: StoredEntry): void {
    if (2 * ++this.#size > this.#hashes.length) this.#grow()
    this.#put(entry, tagOf(entry.hash))
  }

  delete(entry: StoredEntry): void {
    let at = this.#slotOf(entry.key, entry.hash)
    if (this.#entries[at] !== entry) return
    this.#size--
    this.#take(at)
    // A lookup stops at the first free slot, so the slot just freed could hide the entries after it. Reinsert them.
    const last = this.#hashes.length - 1
    for (at = (at + 1) & last; this.#hashes[at] !== 0; at = (at + 1) & last) this.#put(...this.#take(at))
  }

  *[Symbol.iterator](): Generator<StoredEntry, void, void> {
    for (const entry of this.#entries) if (entry !== undefined) yield entry
  }

  /** Returns the entry's slot, or the free slot at which the probe for it ends. */
  #slotOf(key: string, hash: number): number {
    const hashes = this.#hashes
    const last = hashes.length - 1
    const tag = tagOf(hash)
    let at = tag & last
    while (hashes[at] !== 0 && (hashes[at] !== tag || this.#entries[at]?.key !== key)) at = (at + 1) & last
    return at
  }

  #put(entry: StoredEntry, tag: number): void {
    const last = this.#hashes.length - 1
    let at = tag & last
    while (this.#hashes[at] !== 0) at = (at + 1) & last
    this.#hashes[at] = tag
    this.#entries[at] = entry
  }

  #take(at: number): [StoredEntry, number] {
    const slot: [StoredEntry, number] = [this.#entries[at] as StoredEntry, this.#hashes[at] as number]
    this.#hashes[at] = 0
    this.#entries[at] = undefined
    return slot
  }

  /** Doubles the table. Rehashing uses only the stored hashes, because the entries are scattered in memory. */
  #grow(): void {
    const [hashes, entries] = [this.#hashes, this.#entries]
    this.#hashes = new Int32Array(2 * hashes.length)
    this.#entries = emptySlots(2 * hashes.length)
    for (let at = 0; at < hashes.length; at++) {
      const tag = hashes[at] as number
      if (tag !== 0) this.#put(entries[at] as StoredEntry, tag)
    }
  }
}

/** Maps a hash to the value stored in the table. The hash 0 becomes 1, because 0 marks a free slot. */
const tagOf = (hash: number): number => (hash === 0 ? 1 : hash)

function emptySlots(count: number): (StoredEntry | undefined)[] {
  // oxlint-disable-next-line unicorn/no-new-array -- `Array.from` is ten times slower, because it reads every index
  return new Array<StoredEntry | undefined>(count).fill(undefined)
}
