/**
 * The entries of a space. Loads entries on demand, holds the cached ones, and tracks which keys may have rows on disk.
 */
import { compareUtf8 } from '../../base/encoding/bytes.ts'
import { encodeValue } from '../../base/encoding/encode-value.ts'
import { tryDecodeValue } from '../../base/encoding/msgpack.ts'
import type { RowReader, RowSink } from '../../base/row-interfaces.ts'
import type { OriginId } from '../../crdt/version-vector.ts'
import type { RowCorrection, Damage } from './damage.ts'
import { DroppedBranches } from './dropped-branches.ts'
import type { EntryCache } from './entry-cache.ts'
import { StoredEntry, type EntryOwner } from './entry.ts'
import { EntryTable } from './entry-hash-table.ts'
import { BloomFilter } from './bloom-filter.ts'
import { RowSeals } from './row-seals.ts'
import type { InternTable } from '../rows/intern-table.ts'
import { localKey } from '../rows/row-keys.ts'
import type { SpaceBase } from '../rows/space-base.ts'
import { isSystemKey, purgePrefix, winsPrefix } from '../../base/reserved-keys.ts'
import { keyHash, type MerkleTree } from '../merkle-tree.ts'

export class Entries implements EntryOwner {
  readonly number: number
  readonly rows: RowReader
  readonly origins: InternTable<OriginId>
  readonly agents: InternTable<string>
  readonly documentBytes: number | undefined
  /** The number of entries that have a live cell, whether they are in memory or only on disk. */
  count = 0
  /** Increases whenever an entry changes. */
  changes = 0
  /** The open snapshots. Each must be shown an entry before a cell of it changes, and before it counts as stored. */
  snapshots: readonly { preserve(entry: StoredEntry): void }[] = []
  readonly initials: KeyInitials = new KeyInitials()
  /**
   * The prefixes under which `EntryScans.hasEntries` has found no entry, or is still looking. A new entry removes those
   * of its key.
   */
  readonly emptyPrefixes: Map<string, 'empty' | symbol> = new Map()
  readonly droppedBranches: DroppedBranches
  readonly damage: Damage
  readonly #cache: EntryCache
  readonly #tree: MerkleTree
  readonly #seals: RowSeals
  #table = new EntryTable()
  /** The most recently requested entry, which is usually requested again. */
  #latest: StoredEntry | undefined = undefined
  /**
   * A Bloom filter of the keys that have rows on disk. It starts empty when the space is loaded, so it may lack older
   * keys. A negative answer is therefore trusted only in two cases:
   *
   * - The key's Merkle leaf was empty when the space was loaded.
   * - The key is a system key other than that of wins, and `markSystemKeysComplete` has been called.
   */
  readonly #keys = new BloomFilter()
  #knowsSystem = false
  /** How many of `count` are entries of wins or purge records, and how many its row says. */
  readonly #unreported = { count: 0, stored: 0 }
  /** The number of pins on each pinned key. */
  readonly #pins = new Map<string, number>()
  /** The rows of unreadable large entries, which the next flush removes. */
  #orphans: readonly Uint8Array[] = []
  #dirty: StoredEntry[] = []
  #inFlight: readonly StoredEntry[] = []

  constructor(
    { number, rows, origins, agents, damage }: SpaceBase & { readonly damage: Damage },
    cache: EntryCache,
    tree: MerkleTree,
    documentBytes?: number,
  ) {
    this.number = number
    this.rows = rows
    this.origins = origins
    this.agents = agents
    this.damage = damage
    this.documentBytes = documentBytes
    this.droppedBranches = new DroppedBranches(this)
    this.#cache = cache
    this.#tree = tree
    this.#seals = new RowSeals(this, damage)
  }

  /** The number of entries that is reported. It omits the wins and the purge records, which outlast deleted entries. */
  get reportedCount(): number {
    return Math.max(0, this.count - this.#unreported.count)
  }

  /** Restores the counts of a stored space. That of the wins has its own row. */
  loadCounts(count: number): void {
    const row = this.rows.get(this.#unreportedRowKey)
    this.count = count
    this.#unreported.count = this.#unreported.stored = Number(row && tryDecodeValue(row)) || 0
  }

  get #unreportedRowKey(): Uint8Array {
    return localKey(`wins/${this.number}`)
  }

  /** Throws if the entry is damaged. */
  get(key: string): StoredEntry {
    this.damage.checkReadable(key)
    let entry = this.#latest
    if (entry?.key !== key) {
      const hash = keyHash(key)
      entry = this.#table.get(key, hash)
      if (entry === undefined) {
        entry = new StoredEntry(this, key, hash)
        if (this.#mayHaveRow(key, hash)) this.#read(entry)
        this.#table.add(entry)
        this.#cache.add(entry, this.#pins.has(key))
        return (this.#latest = entry)
      }
      this.#latest = entry
    }
    entry.used = true
    return entry
  }

  #read(entry: StoredEntry): void {
    try {
      this.#seals.check(entry, entry.read())
    } catch (error) {
      throw this.damage.notice(error) ? this.damage.error(entry.key) : error
    }
    this.#cache.countSettled(entry)
  }

  /**
   * Keeps an entry under the cache's budget for open documents until the returned function is called. The entry need
   * not exist. Pins are counted, and releasing one twice has no further effect.
   */
  pin(key: string): () => void {
    let isHeld = true
    this.#countPin(key, 1)
    return () => {
      if (isHeld) this.#countPin(key, -1)
      isHeld = false
    }
  }

  #countPin(key: string, change: 1 | -1): void {
    const count = (this.#pins.get(key) ?? 0) + change
    if (count === 0) this.#pins.delete(key)
    else this.#pins.set(key, count)
    const entry = this.cached(key)
    if (entry !== undefined) this.#cache.add(entry, count > 0)
  }

  countRebuild(): void {
    this.#cache.documentRebuilds++
  }

  /** Returns the entry if it is cached, whether or not a pending snapshot has been merged into it. */
  cached(key: string): StoredEntry | undefined {
    return this.#table.get(key, keyHash(key))
  }

  /**
   * Decodes an entry from a row that a scan returned. If the entry has chunks, they are read from `rows`. The entry is
   * not cached, so that scans do not pollute the cache.
   */
  fromRow(key: string, bytes: Uint8Array, rows: RowReader = this.rows): StoredEntry {
    const entry = StoredEntry.detached(this, rows, key, keyHash(key))
    entry.decode(bytes)
    return entry
  }

  /**
   * Frees memory after a scan has used an entry. If the entry is cached, trims the cache. Otherwise, frees the values
   * that CRDT types have memoized for it.
   */
  releaseEntry(entry: StoredEntry): void {
    if (this.#isCached(entry)) this.#cache.trim()
    else entry.release()
  }

  #isCached(entry: StoredEntry): boolean {
    return this.#table.get(entry.key, entry.hash) === entry
  }

  #mayHaveRow(key: string, hash: number): boolean {
    const isFilterComplete =
      (this.#knowsSystem && isSystemKey(key) && !key.startsWith(winsPrefix)) ||
      this.#tree.wasInitiallyEmpty(hash >>> 16)
    return !isFilterComplete || this.#keys.mayHave(hash)
  }

  /**
   * Reports whether the entry may have a row on disk. There are no false negatives, and the check is cheaper than
   * reading the entry.
   */
  mayHold(key: string): boolean {
    return this.#mayHaveRow(key, keyHash(key))
  }

  /**
   * Records that a scan of the store found a row for this system key. A key that is written during the scan is recorded
   * by the write itself.
   */
  hasSystemRow(key: string): void {
    this.#keys.add(keyHash(key))
  }

  /**
   * Declares that all system keys with rows have been recorded. From then on, looking up an absent system key needs no
   * disk read.
   */
  markSystemKeysComplete(): void {
    this.#knowsSystem = true
  }

  weigh(entry: StoredEntry): void {
    if (this.#isCached(entry)) this.#cache.weigh(entry)
  }

  /** Keys of entries under a prefix whose latest state is not on disk, in key order. */
  unstored(prefix: string): string[] {
    const keys = new Set<string>()
    for (const entries of [this.#inFlight, this.#dirty]) {
      for (const { key } of entries) if (key.startsWith(prefix)) keys.add(key)
    }
    return [...keys].sort(compareUtf8)
  }

  /** The number of the last batch that is stored. */
  get storedBatch(): number {
    return this.#cache.storedBatch
  }

  forget(entry: StoredEntry): void {
    this.#table.delete(entry)
    if (this.#latest === entry) this.#latest = undefined
  }

  changed(entry: StoredEntry, wasEmpty: boolean, batch: number): void {
    this.changes++
    if (entry.empty !== wasEmpty) {
      this.count += wasEmpty ? 1 : -1
      if (entry.key.startsWith(winsPrefix) || entry.key.startsWith(purgePrefix))
        this.#unreported.count = Math.max(0, this.#unreported.count + (wasEmpty ? 1 : -1))
      if (wasEmpty) this.#keys.add(entry.hash)
      if (wasEmpty) this.#forgetEmptyPrefixes(entry.key)
    }
    if (entry.dirtyIn === batch) return
    this.initials.add(entry.key)
    entry.dirtyIn = batch
    this.#dirty.push(entry)
  }

  #forgetEmptyPrefixes(key: string): void {
    for (const prefix of this.emptyPrefixes.keys()) if (key.startsWith(prefix)) this.emptyPrefixes.delete(prefix)
  }

  flush(sink: RowSink, isDeleted: boolean): void {
    const unreported = this.#unreported
    if (isDeleted) sink.del(this.#unreportedRowKey)
    else if (unreported.count !== unreported.stored)
      sink.put(this.#unreportedRowKey, encodeValue((unreported.stored = unreported.count)))
    // An entry that replaces an unreadable one may use the keys of its rows.
    for (const key of this.#orphans) sink.del(key)
    this.#orphans = []
    this.droppedBranches.flush(sink)
    this.#seals.flush(sink)
    for (const entry of this.#dirty) {
      this.#seals.write(sink, entry, entry.flush(sink))
      this.#cache.countSettled(entry)
      this.#cache.weigh(entry)
    }
    this.#cache.repack()
    this.#inFlight = this.#dirty
    this.#dirty = []
  }

  stored(): void {
    for (const snapshot of this.snapshots) for (const entry of this.#inFlight) snapshot.preserve(entry)
    for (const entry of this.#inFlight) entry.stored()
    this.#inFlight = []
  }

  get areStored(): boolean {
    return this.#dirty.length + this.#inFlight.length === 0
  }

  /** Evicts the entries of the corrected leaves, which may differ from their rows, and empties the unreadable ones. */
  correct({ leaves, unreadable, orphans, entriesBy }: RowCorrection, batch: number): void {
    for (const entry of [...this.#table].filter(({ leaf }) => leaves.has(leaf))) {
      entry.forget()
      this.#cache.remove(entry)
    }
    for (const key of unreadable) this.blank(key, batch)
    this.#orphans = [...this.#orphans, ...orphans]
    this.count += entriesBy
    this.changes++
    this.#knowsSystem = false
    this.initials.distrust()
    this.emptyPrefixes.clear()
  }

  /** Takes an entry that is not cached for empty, and removes its row. The Merkle tree still has its cells. */
  blank(key: string, batch: number): void {
    const entry = new StoredEntry(this, key, keyHash(key))
    this.#table.add(entry)
    this.#cache.add(entry, this.#pins.has(key))
    this.changed(entry, true, batch)
    this.#seals.remove(key)
  }

  /** Removes all entries of a deleted space from the cache. A single cached entry would keep the whole space in memory. */
  leaveCache(): void {
    for (const entry of this.#table) {
      entry.release()
      this.#cache.remove(entry)
    }
    this.#table = new EntryTable()
    this.#latest = undefined
  }
}

/** The classes of first characters. Each ASCII character has its own, and all other characters share the last. */
const classCount = 129
const allClasses = (1n << BigInt(classCount)) - 1n
const classBits = Array.from({ length: classCount }, (_, at) => 1n << BigInt(at))

const bitOf = (key: string): bigint => classBits[Math.min(key.charCodeAt(0) || 0, classCount - 1)] as bigint

/**
 * The first characters that the keys of a space may have. It shows, without reading the store, that many prefixes have
 * no entries. There are no false negatives.
 */
class KeyInitials {
  #bits = 0n
  /** The first code unit of the key that was added last. Consecutive keys usually share it. */
  #latest = -1

  add(key: string): void {
    const unit = key.charCodeAt(0)
    if (unit === this.#latest) return
    this.#latest = unit
    this.#bits |= bitOf(key)
  }

  /** Assumes that any key may exist. */
  distrust(): void {
    this.#bits = allClasses
  }

  /** Starts over with the lowest keys in the store, in order. Unless they are all, any higher key may exist too. */
  load(keys: readonly string[], isAll: boolean): void {
    this.#latest = -1
    this.#bits = isAll ? 0n : allClasses & ~(bitOf(keys.at(-1) ?? '') - 1n)
    for (const key of keys) this.add(key)
  }

  mayStartWith(prefix: string): boolean {
    return prefix === '' || (this.#bits & bitOf(prefix)) !== 0n
  }
}
