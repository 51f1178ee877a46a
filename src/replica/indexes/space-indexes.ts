/**
 * The secondary indexes of one space. Every cell change updates them, in the same batch as the entry. There are two row
 * layouts: invariants look values up (`SecondaryIndex`), and queries scan ranges (`SortedIndex`).
 *
 * A catalog row lists the indexes and how far each has been built. It also records the Merkle root of the space, to
 * detect writes that bypassed the indexes, such as those before `define`. They leave the recorded root out of date, and the
 * indexes are then rebuilt at startup.
 *
 * Work that needs a range scan is left to the driver; see `nextScan` and `obsolete`.
 */
import { equalBytes } from '../../base/encoding/bytes.ts'
import { SkeinError } from '../../base/errors.ts'
import { encodeValue } from '../../base/encoding/encode-value.ts'
import { tryDecodeValue } from '../../base/encoding/msgpack.ts'
import type { RowRange, RowSink } from '../../base/row-interfaces.ts'
import { PrefixMap } from '../../base/collections/prefix-map.ts'
import { none } from '../../base/collections/short-lists.ts'
import type { Damage } from '../entries/damage.ts'
import type { StoredEntry } from '../entries/entry.ts'
import { prefixRange } from '../rows/row-keys.ts'
import { SecondaryIndex, indexKey, type IndexDefinition, type TermsChange } from './secondary-index.ts'
import { SortedIndex, type SortedIndexDefinition } from './sorted-index.ts'
import type { MerkleTree } from '../merkle-tree.ts'
import type { SnapshotMerge } from '../snapshots/snapshot-merge.ts'
import type { SpaceBase } from '../rows/space-base.ts'
import type { Entries } from '../entries/space-entries.ts'
import type { CellPage, StoredSibling } from '../rows/cell-page.ts'
import { isSystemKey } from '../../base/reserved-keys.ts'

/**
 * Receives notifications from the secondary indexes of a space. Its methods are called in the middle of a change, so
 * they must not ask the space for an entry.
 */
export interface IndexObserver {
  /**
   * Called when a part of an entry has been indexed, after a change or during a scan. It is called only if the part had
   * or now has at least one index term.
   */
  indexed(index: SecondaryIndex, key: string, change: TermsChange, isScanned: boolean): void
  /** An entry has lost its last value. */
  entryRemoved(key: string): void
  /** A scan of the index has finished. */
  built(index: SecondaryIndex): void
  /** Called when an index needs a scan of the entries. The driver gets the scan from `nextScan`. */
  scanNeeded(): void
  /**
   * Whether the observer has notifications that it has not processed yet. If the node stops in this state, all entries
   * are scanned again after the restart.
   */
  readonly hasBacklog: boolean
}

/** A pass over the entries under `prefix` whose keys follow `after`. The driver lists them in key order. */
export interface IndexScan {
  readonly prefix: string
  readonly after: string
  /**
   * Indexes one entry. Returns false if this scan has been cancelled or restarted, in which case the driver calls
   * `nextScan` again.
   */
  visit(key: string): boolean
  finish(): void
}

type AnyIndex = SecondaryIndex | SortedIndex
type AnyDefinition = IndexDefinition | SortedIndexDefinition

type CatalogItem = readonly [name: string, number: number, isBuilt: boolean, cursor: string | null, visited: number]
type Catalog = readonly [
  root: Uint8Array,
  nextNumber: number,
  dropped: readonly number[],
  items: readonly CatalogItem[],
]

/** Stands for cells whose names are not known; see `needsCellNames`. No cell has this name. */
export const anyCell = ''

interface ChangedEntry {
  readonly existed: boolean
  /** The cells that changed. Undefined if the space has only sorted indexes, which do not need them. */
  readonly cells: Set<string> | undefined
  /** The sort keys of the entry before the change, for each index in `sorted`. */
  readonly sortKeys: readonly (readonly string[])[]
}

/** What the indexes need of their space. */
interface IndexedSpace extends SpaceBase {
  readonly entries: Entries
  readonly tree: MerkleTree
  readonly damage: Damage
  readonly snapshotMerge: SnapshotMerge | undefined
  readonly deleted: boolean
  entry(key: string): StoredEntry
  mayHold(key: string): boolean
  featureIndexes(): readonly SortedIndexDefinition[]
  touch(): void
}

export class SpaceIndexes {
  readonly #space: IndexedSpace
  readonly #declarationKeys: readonly string[]
  #isLoaded = false
  /** The definitions that were passed to `define`. */
  #observed: readonly AnyDefinition[] = none
  #indexes: readonly AnyIndex[] = none
  #sorted: readonly SortedIndex[] = none
  #secondary = new PrefixMap<SecondaryIndex>(none, () => none)
  #bySignature: ReadonlyMap<string, AnyIndex> = new Map()
  #observer: IndexObserver | undefined
  /** For each index with a scan in progress, the last key that the scan has visited, and the number of keys. */
  readonly #scans = new Map<AnyIndex, { cursor: string; visited: number }>()
  /** The numeric ids of dropped indexes whose rows must still be removed. */
  #dropped: number[] = []
  #nextNumber = 1
  /** Whether the row that lists the space's indexes exists, or will be written with the next batch. */
  #hasCatalog = false
  readonly #changed = new Map<StoredEntry, ChangedEntry>()
  /** The indexes that were flushed into the last batch. */
  #inFlight: readonly AnyIndex[] = none

  constructor(space: IndexedSpace, declarationKeys: readonly string[]) {
    this.#declarationKeys = declarationKeys
    this.#space = space
  }

  get sorted(): readonly SortedIndex[] {
    return this.#sorted
  }

  /** Returns the signatures of the indexes whose aggregates may depend on the entry with this key. */
  aggregating(key: string): readonly string[] {
    return this.#secondary
      .on(key)
      .flatMap(({ definition }) => (definition.isAggregated?.(key) === true ? definition.signature : none))
  }

  find(signature: string): AnyIndex | undefined {
    return this.#bySignature.get(signature)
  }

  /** Reports whether the space has this index, which has no revision, or, before the first `refresh`, had it when the node last ran. */
  has(signature: string): boolean {
    if (this.#isLoaded) return this.find(signature) !== undefined
    return this.#readCatalog()?.[3].some(([stored]) => stored === signature) === true
  }

  /** Returns the number of entries that the index's scan has visited, or undefined if it has no scan in progress. */
  visited(index: AnyIndex): number | undefined {
    return this.#scans.get(index)?.visited
  }

  /** Sets the indexes that the observer follows, and calls `refresh`. A space has one observer. */
  define(definitions: readonly AnyDefinition[], observer: IndexObserver): void {
    this.#observed = definitions
    this.#observer = observer
    this.refresh()
  }

  /**
   * Sets the indexes of the space to those of its observer and of the replica's `indexSources`: existing ones are kept,
   * new ones are built, and the rest are dropped.
   *
   * After startup, call this before the first change to the space. If the space changes first, the stored indexes are
   * out of date and are all rebuilt.
   */
  refresh(): void {
    const space = this.#space
    const definitions = [...this.#observed, ...space.featureIndexes()]
    if (!this.#isLoaded) this.#load(definitions)
    this.#isLoaded = true
    // In a space that has only declarations, a new index needs no scan.
    const declarations = this.#declarationKeys.filter(
      (key) => space.mayHold(key) && space.damage.unlessDamaged(() => space.entry(key).exists),
    )
    const isEmpty = space.entries.count <= declarations.length && space.snapshotMerge === undefined
    const before = this.#indexes
    this.#use(definitions.map((definition) => this.find(definition.signature) ?? this.#create(definition, isEmpty)))
    for (const index of before) if (!this.#indexes.includes(index)) this.#drop(index)
  }

  #use(indexes: readonly AnyIndex[]): void {
    this.#indexes = indexes
    this.#sorted = indexes.filter((index) => index instanceof SortedIndex)
    const secondary = indexes.filter((index) => index instanceof SecondaryIndex)
    this.#secondary = new PrefixMap(secondary, ({ definition }) => [definition.prefix])
    this.#bySignature = new Map(indexes.map((index) => [index.definition.signature, index]))
  }

  #readCatalog(): Catalog | undefined {
    const row = this.#space.damage.unlessDamaged(() => this.#space.rows.get(indexKey(this.#space.number, 0)))
    const catalog = row && tryDecodeValue(row)
    return Array.isArray(catalog) ? (catalog as unknown as Catalog) : undefined
  }

  #load(definitions: readonly AnyDefinition[]): void {
    const catalog = this.#readCatalog()
    if (catalog === undefined) return
    const [root, nextNumber, dropped, items] = catalog
    const isCurrent = equalBytes(root, this.#root())
    this.#hasCatalog = true
    this.#nextNumber = nextNumber
    this.#dropped = [...dropped]
    const byName = new Map(definitions.map((definition) => [catalogNameOf(definition), definition]))
    const indexes = [...this.#indexes]
    for (const [name, number, isBuilt, cursor, visited] of items) {
      const definition = byName.get(name)
      if (definition === undefined || !isCurrent) {
        this.#dropped.push(number)
        continue
      }
      const index = this.#open(number, definition, isBuilt)
      if (cursor !== null) this.#scans.set(index, { cursor, visited })
      indexes.push(index)
    }
    this.#use(indexes)
  }

  #open(number: number, definition: AnyDefinition, isBuilt: boolean): AnyIndex {
    if ('sortKeys' in definition) return new SortedIndex(this.#space.number, number, definition, isBuilt)
    const index = new SecondaryIndex(this.#space.number, number, definition, this.#space.rows)
    index.isBuilt = isBuilt
    return index
  }

  #root(): Uint8Array {
    return encodeValue([...this.#space.tree.root])
  }

  #create(definition: AnyDefinition, isEmpty: boolean): AnyIndex {
    const { entries, snapshotMerge } = this.#space
    const hasNoKeys =
      'sortKeys' in definition && snapshotMerge === undefined && !entries.initials.mayStartWith(definition.prefix)
    const index = this.#open(this.#nextNumber++, definition, isEmpty || hasNoKeys)
    if (!index.isBuilt) this.#scans.set(index, { cursor: '', visited: 0 })
    this.#hasCatalog = true
    this.#space.touch()
    return index
  }

  #drop(index: AnyIndex): void {
    this.#scans.delete(index)
    this.#dropped.push(index.number)
    this.#space.touch()
  }

  /**
   * Discards and rebuilds all indexes, because index rows or entry rows are corrupt. The rows of the `stored` numbers are
   * removed too, even if the catalog has lost them.
   */
  rebuild(stored: readonly number[] = none): void {
    if (this.#indexes.length + stored.length === 0) return
    for (const index of this.#indexes) this.#drop(index)
    this.#dropped = [...new Set([...this.#dropped, ...stored])]
    this.#nextNumber = Math.max(this.#nextNumber, ...stored.map((number) => number + 1))
    this.#hasCatalog = true
    this.#use(this.#indexes.map(({ definition }) => this.#create(definition, false)))
    this.#observer?.scanNeeded()
  }

  /** Call this before a cell changes, and `update` when the change is complete. */
  cellChanging(entry: StoredEntry, cell: string): void {
    // A query may outlast its index, so this does not depend on the space having one.
    for (const snapshot of this.#space.entries.snapshots) snapshot.preserve(entry)
    if (this.#indexes.length === 0 || isSystemKey(entry.key)) return
    const changed = this.#changed.get(entry)
    if (changed !== undefined) return void changed.cells?.add(cell)
    const sortKeys = this.guarded(() => this.#sorted.map((index) => index.sortKeys(entry))) ?? none
    const cells = this.#indexes.length > this.#sorted.length ? new Set([cell]) : undefined
    this.#changed.set(entry, { existed: entry.exists, cells, sortKeys })
  }

  /** Whether an index may divide this entry into parts. Otherwise `cellChanging` accepts `anyCell`. */
  needsCellNames(key: string): boolean {
    return !isSystemKey(key) && this.#secondary.on(key).some(({ definition }) => definition.isWhole !== true)
  }

  /** Like `cellChanging`, for all cells of a page. */
  cellsChanging(entry: StoredEntry, page: CellPage): void {
    if (this.#indexes.length + this.#space.entries.snapshots.length > 0)
      for (const cell of page.names()) this.cellChanging(entry, cell)
  }

  update(): void {
    if (this.#changed.size === 0) return
    this.guarded(() => {
      for (const [entry, { existed, cells, sortKeys }] of this.#changed) {
        this.#sorted.forEach((index, at) => index.update(entry, sortKeys[at] ?? none))
        if (cells === undefined) continue
        for (const index of this.#secondary.on(entry.key)) this.#index(index, entry, cells, false)
        if (existed && !entry.exists) this.#observer?.entryRemoved(entry.key)
      }
    })
    this.#changed.clear()
  }

  /**
   * Runs work that reads indexes. If it encounters a corrupt row, the indexes are rebuilt and the result is undefined.
   */
  guarded<T>(work: () => T): T | undefined {
    try {
      return work()
    } catch (error) {
      if (!(error instanceof SkeinError)) throw error
      this.rebuild()
      return undefined
    }
  }

  #index(index: SecondaryIndex, entry: StoredEntry, cells: Iterable<string>, isScanned: boolean): void {
    const { definition } = index
    if (!entry.key.startsWith(definition.prefix)) return
    const { staysUnlisted } = definition
    const hasShortcut = staysUnlisted !== undefined && entry.isChunked && index.isBuilt && !isScanned
    for (const part of indexedParts(definition, cells)) {
      if (hasShortcut && index.terms([entry.key, part]).length === 0 && staysUnlisted(entry, cells)) continue
      const change = index.update(entry, part)
      if (change.before.length + change.after.length > 0) this.#observer?.indexed(index, entry.key, change, isScanned)
    }
  }

  /** The next scan that the driver must run, if there is one. Changes during a scan are indexed as usual. */
  nextScan(): IndexScan | undefined {
    const [next] = this.#scans
    if (next === undefined) return undefined
    const [index, progress] = next
    const isCurrent = (): boolean => this.#scans.get(index) === progress && !this.#space.deleted
    return {
      prefix: index.definition.prefix,
      after: progress.cursor,
      visit: (key) => {
        if (!isCurrent()) return false
        if (isSystemKey(key)) return true
        const entry = this.#space.entry(key)
        this.guarded(() => {
          if (index instanceof SortedIndex) return index.update(entry, none)
          if (index.definition.isWhole === true && entry.isChunked) return this.#index(index, entry, [anyCell], true)
          const cells = Array.from(entry.cellsFrom(''), ([sibling]) => (sibling as StoredSibling).name)
          this.#index(index, entry, cells, true)
        })
        progress.cursor = key
        progress.visited++
        this.#space.touch()
        return true
      },
      finish: () => {
        if (!isCurrent()) return
        this.#scans.delete(index)
        index.isBuilt = true
        if (index instanceof SecondaryIndex) this.#observer?.built(index)
        this.#space.touch()
      },
    }
  }

  /**
   * Returns the row range of a dropped index, if there is one. Once the current batch is stored, the driver deletes the
   * rows and then calls the returned `removed` function.
   */
  obsolete(): { readonly rows: RowRange; removed(): void } | undefined {
    const [number] = this.#dropped
    if (number === undefined) return undefined
    const removed = (): void => {
      this.#dropped = this.#dropped.filter((other) => other !== number)
      this.#space.touch()
    }
    return { rows: prefixRange(indexKey(this.#space.number, number)), removed }
  }

  flush(sink: RowSink): void {
    this.#inFlight = this.#indexes
    if (!this.#hasCatalog) return
    for (const index of this.#indexes) index.flush(sink)
    const items = this.#indexes.map((index): CatalogItem => {
      const { cursor = null, visited = 0 } = this.#scans.get(index) ?? {}
      const mustRescan = index instanceof SecondaryIndex && this.#observer?.hasBacklog === true
      return [catalogNameOf(index.definition), index.number, index.isBuilt, mustRescan ? '' : cursor, visited]
    })
    const catalog: Catalog = [this.#root(), this.#nextNumber, this.#dropped, items]
    this.#hasCatalog = items.length + this.#dropped.length > 0
    if (this.#hasCatalog) sink.put(indexKey(this.#space.number, 0), encodeValue(catalog))
    else sink.del(indexKey(this.#space.number, 0))
  }

  stored(): void {
    for (const index of this.#inFlight) index.stored()
  }
}

/** A release that has another revision of the index does not find it, and builds its own. */
function catalogNameOf(definition: AnyDefinition): string {
  return 'revision' in definition ? `${definition.signature}/${definition.revision}` : definition.signature
}

/** Returns the parts of an entry that contain these cells, as the index definition divides the entry. */
export function indexedParts(definition: IndexDefinition, cells: Iterable<string>): Set<string> {
  const parts = new Set<string>()
  for (const cell of cells) {
    const part = cell === anyCell ? '' : definition.partOf(cell)
    if (part !== undefined) parts.add(part)
  }
  return parts
}
