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
 * Eviction happens only in `trim`, which is called between operations, so an entry in use is never removed.
 */
import type { StoredEntry } from './entry.ts'

/** The small ring's share of the cache. Untuned; the paper uses a tenth. */
const smallRingFraction = 1 / 16
/** Fraction of the limit down to which the main ring is trimmed. Untuned. */
const trimTargetFraction = 0.75

class Ring {
  /** The clock hand: the entry that eviction examines next. New entries are inserted just before it. */
  hand: StoredEntry | undefined = undefined
  size = 0
  weight = 0

  add(entry: StoredEntry): void {
    const next = this.hand
    if (next === undefined) {
      entry.next = entry
      entry.previous = entry
      this.hand = entry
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
    if (--this.size === 0) this.hand = undefined
    else {
      entry.previous.next = entry.next
      entry.next.previous = entry.previous
      if (this.hand === entry) this.hand = entry.next
    }
    this.weight -= entry.weighed
    // Clear the removed entry's links, to help the garbage collector. If a dead entry in V8's old generation still
    // pointed to its neighbour, the collector would keep that neighbour alive, and through it a whole chain of dead
    // entries.
    entry.next = entry
    entry.previous = entry
  }
}

export class EntryCache {
  readonly #limitBytes: number
  readonly #small = new Ring()
  readonly #main = new Ring()
  #futileBatch = -1
  #futileWeight = 0
  /**
   * The number of the last batch of writes that is on disk. Entries with changes in a later batch cannot be evicted.
   */
  storedBatch = 0

  constructor(limitBytes: number) {
    this.#limitBytes = limitBytes
  }

  /**
   * Returns the memory, in bytes, that the cache counts for an entry. The result is capped below the cache's limit, so
   * that even an entry larger than the whole cache can stay in memory to be read.
   */
  #weightOf({ weight }: StoredEntry): number {
    return Math.min(weight, this.#limitBytes * trimTargetFraction)
  }

  add(entry: StoredEntry): void {
    entry.weighed = this.#weightOf(entry)
    this.#small.add(entry)
  }

  weigh(entry: StoredEntry): void {
    const weight = this.#weightOf(entry)
    const ring = entry.kept ? this.#main : this.#small
    ring.weight += weight - entry.weighed
    entry.weighed = weight
  }

  remove(entry: StoredEntry): void {
    const ring = entry.kept ? this.#main : this.#small
    ring.remove(entry)
  }

  trim(): void {
    const small = this.#small
    const smallBytes = this.#limitBytes * smallRingFraction
    while (small.weight > smallBytes && small.hand !== undefined) {
      const entry = small.hand
      small.remove(entry)
      // Move a large entry to the main ring even if it has been used only once. Large entries are expensive to reload,
      // and in the small ring they would evict each other before their second use.
      const isLarge = entry.weighed > smallBytes * smallRingFraction
      if (!entry.used && !isLarge && entry.dirtyIn <= this.storedBatch) entry.forget()
      else {
        entry.used = isLarge
        entry.kept = true
        this.#main.add(entry)
      }
    }
    const main = this.#main
    if (main.weight <= this.#limitBytes) return
    // Skip eviction if the last attempt failed because entries were still waiting to be written to disk. Try again once
    // another batch is stored, or once the cache has grown by half.
    if (this.#futileBatch === this.storedBatch && main.weight < this.#futileWeight) return
    const target = this.#limitBytes * trimTargetFraction
    // Go around the ring up to twice, because the first round may only clear the entries' `used` flags.
    for (let left = 2 * main.size; left > 0 && main.weight > target; left--) {
      const entry = main.hand as StoredEntry
      if (entry.used || entry.dirtyIn > this.storedBatch) {
        // This entry cannot be evicted, because it was used recently or is not on disk yet. If it is unused, still free
        // the values that CRDT types have cached for it, which can be a thousand times larger than its cells.
        if (!entry.used) entry.release()
        entry.used = false
        main.hand = entry.next
      } else {
        main.remove(entry)
        entry.forget()
      }
    }
    this.#futileBatch = this.storedBatch
    this.#futileWeight = main.weight > target ? 1.5 * main.weight : 0
  }
}
