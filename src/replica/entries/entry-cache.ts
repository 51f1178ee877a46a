/**
 * A bounded entry cache shared by all spaces of a replica. State lives on disk, so memory does not grow with the number
 * of entries.
 *
 * The cache has two circular queues, called rings, after S3-FIFO (Yang et al., 2023). An entry starts in the small
 * ring. It is promoted to the main ring if it is used again, is large, or is not yet on disk; otherwise it is evicted.
 * Entries that a scan or a random read uses only once therefore do not displace the others, and are freed before they
 * reach V8's old generation. The main ring uses second-chance (CLOCK) eviction: an entry used since the clock hand last
 * passed stays for another round.
 *
 * Pinned entries, which are the documents that editors have open, are in a third ring with a budget of its own. Other
 * entries therefore never displace them. If they exceed that budget, the same second-chance eviction applies. Long
 * edit journals and long lists that are being edited are in that ring too.
 *
 * Short entries share slabs (see cell-page.ts), and their weight counts only their own bytes. An entry that stays would
 * keep the bytes of its rewritten and evicted neighbours in memory too. A second hand therefore goes around each
 * ring, as fast as slabs are filled, and moves each entry to the newest slab. That frees the older ones.
 *
 * Eviction happens only in `trim`, which is called between operations, so an entry in use is never removed.
 */
import type { StoredEntry } from './entry.ts'

/** The small ring's share of the cache. The paper uses a tenth. */
const smallRingFraction = 1 / 16
/** Fraction of the limit down to which the main ring is trimmed. */
const trimTargetFraction = 0.75
/**
 * The second hand completes a round while writes and reads put this fraction of the cache's limit into slabs. That is
 * about the most that slabs hold of obsolete bytes. A lower value makes reads from the disk slower.
 */
const repackRoundFraction = 1 / 2

/** Holds 1,000 edited documents of 10 KB, which take about 330 KB each, with room to grow. */
const defaultDocumentCacheBytes = 512 * 1024 * 1024

export class Ring {
  /** The budget in bytes. The small ring shares that of the main ring. */
  readonly limitBytes: number
  /** The clock hand: the entry that eviction examines next. New entries are inserted just before it. */
  hand: StoredEntry | undefined = undefined
  size = 0
  weight = 0
  #futileBatch = -1
  #futileWeight = 0
  /** The second hand: the entry that `repack` moves next. */
  #nextToRepack: StoredEntry | undefined = undefined
  /** The weight that the second hand has yet to pass. Negative if a heavy entry took it further than was due. */
  #repackWeight = 0

  constructor(limitBytes: number) {
    this.limitBytes = limitBytes
  }

  /**
   * Returns the memory, in bytes, that the ring counts for an entry. The result is capped below the limit, so that even
   * an entry larger than the whole cache can stay in memory to be read.
   */
  weightOf({ weight }: StoredEntry): number {
    return Math.min(weight, this.limitBytes * trimTargetFraction)
  }

  add(entry: StoredEntry): void {
    entry.ring = this
    const next = this.hand
    if (next === undefined) {
      entry.next = entry
      entry.previous = entry
      this.hand = this.#nextToRepack = entry
    } else {
      entry.next = next
      entry.previous = next.previous
      entry.previous.next = entry
      next.previous = entry
    }
    this.size++
    this.weight += entry.weighed
  }

  remove(entry: StoredEntry): void {
    if (--this.size === 0) this.hand = this.#nextToRepack = undefined
    else {
      entry.previous.next = entry.next
      entry.next.previous = entry.previous
      if (this.hand === entry) this.hand = entry.next
      if (this.#nextToRepack === entry) this.#nextToRepack = entry.next
    }
    this.weight -= entry.weighed
    entry.ring = undefined
    // Clear the removed entry's links, to help the garbage collector. If a dead entry in V8's old generation still
    // pointed to its neighbour, the collector would keep that neighbour alive, and through it a whole chain of dead
    // entries.
    entry.next = entry
    entry.previous = entry
  }

  /** Advances the second hand by a fraction of a round, and moves the entries that it passes to the newest slab. */
  repack(fraction: number): void {
    this.#repackWeight = Math.min(this.#repackWeight + fraction * this.weight, this.weight)
    while (this.#repackWeight > 0 && this.#nextToRepack !== undefined) {
      const entry = this.#nextToRepack
      if (entry.settledBytes > 0) entry.settle()
      this.#repackWeight -= entry.weighed
      this.#nextToRepack = entry.next
    }
  }

  /** Evicts entries by second chance if the ring exceeds its limit. `storedBatch` is the last batch on disk. */
  trim(storedBatch: number): void {
    if (this.weight <= this.limitBytes) return
    // Skip eviction if the last attempt failed because entries were still waiting to be written to disk. Try again once
    // another batch is stored, or once the cache has grown by half.
    if (this.#futileBatch === storedBatch && this.weight < this.#futileWeight) return
    const target = this.limitBytes * trimTargetFraction
    // Go around the ring up to twice, because the first round may only clear the entries' `used` flags.
    for (let left = 2 * this.size; left > 0 && this.weight > target; left--) {
      const entry = this.hand as StoredEntry
      if (entry.used || entry.dirtyIn > storedBatch) {
        // This entry cannot be evicted, because it was used recently or is not on disk yet. If it is unused, still free
        // the values that CRDT types have cached for it, which can be a thousand times larger than its cells.
        if (!entry.used) entry.release()
        entry.used = false
        this.hand = entry.next
      } else {
        this.remove(entry)
        entry.forget()
      }
    }
    this.#futileBatch = storedBatch
    this.#futileWeight = this.weight > target ? 1.5 * this.weight : 0
  }
}

export class EntryCache {
  readonly #small: Ring
  readonly #main: Ring
  readonly #pinned: Ring
  /** The bytes that entries have put into slabs since the last `repack`. */
  #settledBytes = 0
  /**
   * The number of the last batch of writes that is on disk. Entries with changes in a later batch cannot be evicted.
   */
  storedBatch = 0
  /** How often a Yjs or Automerge document was built from all its cells, including for its first use. */
  documentRebuilds = 0

  constructor(limitBytes: number, pinnedLimitBytes: number = defaultDocumentCacheBytes) {
    this.#small = new Ring(limitBytes)
    this.#main = new Ring(limitBytes)
    this.#pinned = new Ring(pinnedLimitBytes)
  }

  /** The estimated memory of the pinned entries. */
  get pinnedBytes(): number {
    return this.#pinned.weight
  }

  /** Adds an entry. If it is already cached, moves it to the ring for its new state. */
  add(entry: StoredEntry, isPinned: boolean): void {
    const ring = isPinned ? this.#pinned : this.#small
    this.remove(entry)
    entry.weighed = ring.weightOf(entry)
    ring.add(entry)
  }

  weigh(entry: StoredEntry): void {
    const { ring } = entry
    if (ring === undefined) return
    if (ring !== this.#pinned && entry.hasCostlyMemo) return this.add(entry, true)
    const weight = ring.weightOf(entry)
    ring.weight += weight - entry.weighed
    entry.weighed = weight
  }

  /** Must be called when an entry was read or flushed, which puts a short one into a slab. */
  countSettled(entry: StoredEntry): void {
    this.#settledBytes += entry.settledBytes
  }

  remove(entry: StoredEntry): void {
    entry.ring?.remove(entry)
  }

  trim(): void {
    const small = this.#small
    const smallBytes = small.limitBytes * smallRingFraction
    while (small.weight > smallBytes && small.hand !== undefined) {
      const entry = small.hand
      small.remove(entry)
      // Move a large entry to the main ring even if it has been used only once. Large entries are expensive to reload,
      // and in the small ring they would evict each other before their second use.
      const isLarge = entry.weighed > smallBytes * smallRingFraction
      if (!entry.used && !isLarge && entry.dirtyIn <= this.storedBatch) entry.forget()
      else {
        entry.used = isLarge
        this.#main.add(entry)
      }
    }
    this.#main.trim(this.storedBatch)
    this.#pinned.trim(this.storedBatch)
    if (this.#settledBytes > 0) this.repack()
  }

  /** Advances the second hands. A flush calls it at once, so that the next write does not wait for that work. */
  repack(): void {
    const roundBytes = Math.max(1, this.#main.limitBytes * repackRoundFraction)
    const fraction = this.#settledBytes / roundBytes
    this.#settledBytes = 0
    for (const ring of [this.#small, this.#main, this.#pinned]) ring.repack(fraction)
  }
}
