/**
 * An entry in memory. A small entry holds its live cells in one buffer, encoded as in its row on disk. A large entry
 * holds them in several chunks.
 */
import { Writer } from '../../base/encoding/msgpack.ts'
import type { Value } from '../../base/encoding/value.ts'
import type { RowReader, RowSink } from '../../base/row-interfaces.ts'
import { cellKey, nextVersion, type Entry } from '../../crdt/change-set.ts'
import {
  hasExpired,
  type Path,
  type Siblings,
  type SiblingWrite,
  type TypeId,
} from '../../crdt/cell-model-and-merge.ts'
import type { EncodedSibling } from '../../crdt/encoded-sibling.ts'
import type { SiblingSummary } from '../../crdt/sibling-summary.ts'
import { notesTypeId, type Cells } from '../../crdt/crdt-type-interface.ts'
import { fieldNotePaths } from '../../crdt/entry-notes.ts'
import type { Ring } from './entry-cache.ts'
import type { Sum } from '../merkle-tree.ts'
import type { Damage } from './damage.ts'
import type { DroppedBranches } from './dropped-branches.ts'
import { Chunks, chunkBytes, type DropObserver, type IsCovered } from './entry-chunks.ts'
import { Memos } from './entry-memos.ts'
import { CellPage, onlyType, type StoredSibling } from '../rows/cell-page.ts'
import { assertIntact } from '../rows/assert-intact.ts'
import { KeyWriter, Views, table } from '../rows/row-keys.ts'
import type { SpaceBase } from '../rows/space-base.ts'

export interface EntryOwner extends Pick<SpaceBase, 'number' | 'rows' | 'origins' | 'agents'> {
  /** See `Cells.documentBytes`. */
  readonly documentBytes?: number | undefined
  /** Only the owner of cached entries has them. */
  readonly droppedBranches?: DroppedBranches
  /** Is told of each chunk or branch that cannot be read. */
  readonly damage?: Pick<Damage, 'notice' | 'error'> | undefined
  forget(entry: StoredEntry): void
  /** Called when the entry has loaded more data, so that the cache can count the additional memory. */
  weigh(entry: StoredEntry): void
  countRebuild?(): void
}

const keys = new KeyWriter()
const row = new Writer()
const views = new Views()

/**
 * The first byte of a large entry's row, which lists the entry's chunks instead of holding cells. No encoded cell
 * begins with this byte.
 */
const directoryTag = 0xc0

export function isChunkDirectory(entryRow: Uint8Array): boolean {
  return entryRow[0] === directoryTag
}

const emptyBytes = new Uint8Array(0)
const firstFieldNote = cellKey(notesTypeId, fieldNotePaths.from)
const endOfFieldNotes = cellKey(notesTypeId, fieldNotePaths.to)

/**
 * Memory overhead of an entry, excluding its cells. Measured at 225 bytes over 200,000 entries; the rest is a margin
 * for V8.
 */
const entryWeight = 300

export class StoredEntry extends CellPage implements Entry {
  readonly key: string
  readonly hash: number
  /** Set when the entry is used again, and cleared when the cache's eviction pass reaches it. */
  used = false
  #chunks: Chunks | undefined = undefined
  #memos: Memos | undefined = undefined
  /** The CRDT types of the cells of an entry without chunks. Computed on first use. */
  #types: readonly TypeId[] | undefined = undefined
  /** Every write asks for it. Undefined from when it may have changed until then. */
  #hasFieldNotes: boolean | undefined = false
  version: number = nextVersion()
  /**
   * The number of the batch that writes the entry's last change to disk. The entry may leave the cache once that batch
   * is stored.
   */
  dirtyIn = 0
  /**
   * The snapshot merge that was last applied to this entry, recorded so that it is not applied twice. See
   * snapshot-merge.ts.
   */
  snapshotMerge: object | undefined = undefined
  readonly #owner: EntryOwner
  /** The memory, in bytes, that the cache has counted for this entry. */
  weighed = 0
  /** The ring of the cache that holds the entry, if any. */
  ring: Ring | undefined = undefined
  next: StoredEntry = this
  previous: StoredEntry = this

  constructor(owner: EntryOwner, key: string, hash: number) {
    super()
    this.#owner = owner
    this.key = key
    this.hash = hash
  }

  /** Creates an uncached entry that reads its chunks from `rows`. */
  static detached(owner: EntryOwner, rows: RowReader, key: string, hash: number): StoredEntry {
    const { number, origins, agents, documentBytes, damage } = owner
    return new StoredEntry(
      { number, rows, origins, agents, documentBytes, damage, forget: () => {}, weigh: () => {} },
      key,
      hash,
    )
  }

  /**
   * Returns a copy of the current state that later writes do not affect. `rows` supplies the chunks that are not loaded
   * yet.
   */
  copy(rows: RowReader): StoredEntry {
    const copy = StoredEntry.detached(this.#owner, rows, this.key, this.hash)
    if (this.#chunks === undefined) copy.hold(this.bytes)
    else copy.#chunks = this.#chunks.copy(copy.#owner)
    copy.#hasFieldNotes = this.#hasFieldNotes
    return copy
  }

  /** Returns the entry itself, or, if some of its values have expired by this time, a read-only copy without them. */
  withoutExpired(nowMs: number): StoredEntry {
    const cells = this.#chunks?.expiredCells(nowMs) ?? this.expiredCells(nowMs, this.#owner)
    if (cells.length === 0) return this
    const copy = this.copy(this.#owner.rows)
    for (const siblings of cells) {
      const remaining = siblings.filter((sibling) => !hasExpired(sibling, nowMs))
      copy.set((siblings[0] as StoredSibling).name, remaining)
    }
    return copy
  }

  get leaf(): number {
    return this.hash >>> 16
  }

  /** Whether the entry has a value. An entry that has only notes is not `empty`, but does not exist. */
  get exists(): boolean {
    return this.types().length > 0
  }

  get empty(): boolean {
    return this.#chunks === undefined ? this.sizeBytes === 0 : this.#chunks.types.length === 0
  }

  /** Like `CellPage.hasSingleValues`, but false if the directory of the entry lacks summaries. */
  override get hasSingleValues(): boolean {
    return this.#chunks?.hasSingleValues ?? super.hasSingleValues
  }

  get weight(): number {
    return entryWeight + this.sizeBytes + (this.#chunks?.weight ?? 0) + (this.#memos?.weight ?? 0)
  }

  /** See `MemoValue.isCostly`. */
  get hasCostlyMemo(): boolean {
    return this.#memos?.isCostly === true
  }

  forget(): void {
    this.#owner.forget(this)
    this.release()
  }

  /** Frees the values that CRDT types have memoized for this entry. Its cells stay in memory. */
  release(): void {
    this.#memos?.release()
  }

  types(): readonly TypeId[] {
    const types = this.storedTypes
    if (!types.includes(notesTypeId)) return types
    const [first] = types as [TypeId]
    return types.length === 2 && first !== notesTypeId ? onlyType(first) : types.filter((type) => type !== notesTypeId)
  }

  /** The types of all cells, including notes. */
  get storedTypes(): readonly TypeId[] {
    return this.#chunks === undefined ? (this.#types ??= this.cellTypes()) : this.#chunks.types
  }

  get hasFieldNotes(): boolean {
    if (this.#hasFieldNotes === undefined) {
      const [first] = this.cellsFrom(firstFieldNote)
      this.#hasFieldNotes = first?.[0] !== undefined && first[0].name < endOfFieldNotes
    }
    return this.#hasFieldNotes
  }

  cells(type: TypeId): Cells {
    return new EntryCells(this, type)
  }

  countRebuild(): void {
    this.#owner.countRebuild?.()
  }

  get documentBytes(): number | undefined {
    return this.#owner.documentBytes
  }

  memo(type: TypeId): { value: unknown } {
    this.#memos ??= new Memos(this.version, () => this.#owner.weigh(this))
    return this.#memos.of(type)
  }

  changedSince(version: number): readonly string[] | undefined {
    // Return undefined (unknown) if `version` is newer than this entry. Such a version refers to a transaction's
    // uncommitted changes, which are not recorded here.
    return version > this.version ? undefined : this.#memos?.since(version)
  }

  /** Loads a cell, so that changing it needs no disk read. */
  touch(name: string): void {
    this.#chunks?.chunkAt(name)
  }

  at(name: string): readonly StoredSibling[] {
    return this.#chunks === undefined ? this.cell(name, this.#owner) : this.#chunks.cell(name)
  }

  /**
   * Returns the cells in name order, starting at `name`. If `name` is not empty, only cells of the same CRDT type as
   * `name` are returned.
   */
  cellsFrom(name: string): Iterable<readonly StoredSibling[]> {
    return this.#chunks === undefined ? this.from(name, this.#owner) : this.#chunks.from(name)
  }

  /**
   * Returns a summary of the latest siblings of one CRDT type. Returns undefined for an entry without chunks, which is
   * small enough to search directly.
   */
  latest(type: TypeId): SiblingSummary | undefined {
    return this.#chunks?.latest(type)
  }

  override lastExpiry(type: TypeId): number {
    return this.#chunks?.lastExpiry(type) ?? super.lastExpiry(type)
  }

  count(type: TypeId): number | undefined {
    return this.#chunks?.countOf(type)
  }

  last(type: TypeId, count: number): readonly (readonly StoredSibling[])[] | undefined {
    return this.#chunks?.last(type, count)
  }

  /** See `Cells.newerThan`. Both names must be of one type. */
  newerThan(write: SiblingWrite, from: string, to: string): readonly (readonly StoredSibling[])[] | undefined {
    return this.#chunks?.newerThan(write, from, to)
  }

  /** Replaces the siblings of a cell. They must be sorted. The caller updates the Merkle tree. */
  set(name: string, siblings: Siblings): void {
    this.version = nextVersion()
    this.#memos?.changed(this.version, name, this.weighed)
    if (name >= firstFieldNote && name < endOfFieldNotes) this.#hasFieldNotes = undefined
    if (this.#chunks !== undefined) return this.#chunks.set(name, siblings)
    if (siblings.length === 0 || this.#types?.includes(name.charCodeAt(0)) !== true) this.#types = undefined
    this.setCell(name, siblings, this.#owner)
    if (this.sizeBytes <= chunkBytes || this.middle(name) === undefined) return
    this.#chunks = Chunks.of(this.#owner, this.key, () => this.#owner.weigh(this), this, name)
    this.hold(emptyBytes)
  }

  get isChunked(): boolean {
    return this.#chunks !== undefined
  }

  /** Whether the entry has no cells, and nothing in memory that remains from earlier cells. */
  get isBlank(): boolean {
    return this.sizeBytes === 0 && this.#chunks === undefined && this.#memos === undefined
  }

  /** Gives a blank entry all its cells at once. They must fit in one row. The caller updates the Merkle tree. */
  fill(page: CellPage): void {
    this.version = nextVersion()
    this.#types = this.#hasFieldNotes = undefined
    this.holdCopy(page)
  }

  get isLarge(): boolean {
    return this.#chunks?.isLarge ?? false
  }

  /** The encoded size of all cells, whether they are in memory or not. */
  get cellBytes(): number {
    return this.#chunks?.sizeBytes ?? this.sizeBytes
  }

  /** What a large entry contributes to its Merkle leaf according to its directory, if that has a summary. */
  get summarizedSum(): Sum | undefined {
    return this.#chunks?.summarizedSum
  }

  /** Whether a CRDT type keeps a value that it updates from the list of changed cells. */
  get hasMemo(): boolean {
    return (this.#memos?.weight ?? 0) > 0
  }

  /** Reads the rows that `dropChunks` needs, and those that it leaves. */
  prepareDrop(isCovered: IsCovered): void {
    this.#chunks?.prepareDrop(isCovered)
  }

  /** Removes the chunks that a deletion covers entirely, without reading them. The observer updates the Merkle tree. */
  dropChunks(isCovered: IsCovered, observer: DropObserver): void {
    if (this.#chunks?.drop(isCovered, observer) !== true) return
    this.version = nextVersion()
    this.#memos?.changedUnknown(this.version)
    this.#hasFieldNotes = undefined
  }

  /** Returns all live siblings. */
  siblings(): StoredSibling[] {
    return [...this.cellsFrom('')].flat()
  }

  /** Returns the cells of the chunk whose range holds `name`, and the name at which the next chunk begins. */
  chunkAt(name: string): { readonly page: CellPage; readonly end: string | undefined } {
    return this.#chunks?.chunkAt(name) ?? { page: this, end: undefined }
  }

  /** Calls `visit` for every live sibling, in snapshot order. Throws if a row is corrupt. */
  eachEncoded(visit: (sibling: EncodedSibling) => void): void {
    if (this.#chunks === undefined) this.eachSibling(this.key, this.#owner, visit)
    else this.#chunks.eachSibling(visit)
  }

  #rowKey(): Uint8Array {
    return keys.start(table.entry).short(this.#owner.number).text(this.key).bytes
  }

  /** Loads the entry. Returns its row, if it has one. */
  read(): Uint8Array | undefined {
    const bytes = this.#owner.rows.get(this.#rowKey())
    if (bytes === undefined) return undefined
    assertIntact(bytes.length > 0, 'the row of an entry is empty')
    this.decode(bytes)
    if (this.#chunks === undefined) this.settle()
    return bytes
  }

  decode(bytes: Uint8Array): void {
    this.#hasFieldNotes = undefined
    if (isChunkDirectory(bytes)) this.#chunks = Chunks.read(this.#owner, this.key, () => this.#owner.weigh(this), bytes)
    else this.hold(bytes)
  }

  /** Returns the row that it has written, if any, which is valid until the next flush of an entry. */
  flush(sink: RowSink): Uint8Array | undefined {
    if (this.#chunks !== undefined) {
      const page = this.#chunks.flush(sink)
      if (page === undefined) return this.#flushDirectory(this.#chunks, sink)
      this.#chunks = undefined
      this.#types = undefined
      this.hold(page.bytes)
    }
    if (this.sizeBytes === 0) {
      sink.del(this.#rowKey())
      // Even an empty page keeps the slab in memory in which it was written.
      this.hold(emptyBytes)
      return undefined
    }
    const { bytes } = this
    sink.put(this.#rowKey(), bytes)
    this.settle(bytes)
    return bytes
  }

  /** Reports that the batch of the last flush is stored, so that its chunks may be unloaded. */
  stored(): void {
    if (this.#chunks === undefined) return
    this.#chunks.stored()
    this.#owner.weigh(this)
  }

  #flushDirectory(chunks: Chunks, sink: RowSink): Uint8Array {
    row.rewind()
    chunks.writeDirectory(row)
    const bytes = views.first(row.bytes, row.at)
    sink.put(this.#rowKey(), bytes)
    return bytes
  }
}

function withPath(siblings: readonly StoredSibling[]): readonly [Path, Siblings] {
  return [(siblings[0] as StoredSibling).name.slice(1), siblings]
}

function* withPaths(cells: Iterable<readonly StoredSibling[]>): Generator<readonly [Path, Siblings], void, void> {
  for (const siblings of cells) yield withPath(siblings)
}

class EntryCells implements Cells {
  readonly #entry: StoredEntry
  readonly #type: TypeId

  constructor(entry: StoredEntry, type: TypeId) {
    this.#entry = entry
    this.#type = type
  }

  get key(): string {
    return this.#entry.key
  }

  get memo(): { value: unknown } {
    return this.#entry.memo(this.#type)
  }

  countRebuild(): void {
    this.#entry.countRebuild()
  }

  get documentBytes(): number | undefined {
    return this.#entry.documentBytes
  }

  get(path: Path): Siblings {
    return this.#entry.at(cellKey(this.#type, path))
  }

  get version(): number {
    return this.#entry.version
  }

  changedSince(version: number): readonly Path[] | undefined {
    const names = this.#entry.changedSince(version)
    return names?.filter((name) => name.charCodeAt(0) === this.#type).map((name) => name.slice(1))
  }

  all(from: Path = ''): Iterable<readonly [Path, Siblings]> {
    const cells = this.#entry.cellsFrom(cellKey(this.#type, from))
    return Array.isArray(cells) ? cells.map(withPath) : withPaths(cells)
  }

  everyValue(visit: (path: Path, value: Value) => boolean): boolean {
    return !this.#entry.isChunked && this.#entry.everyValue(this.#type, visit)
  }

  get count(): number | undefined {
    return this.#entry.count(this.#type)
  }

  last(count: number): readonly (readonly [Path, Siblings])[] | undefined {
    return this.#entry.last(this.#type, count)?.map(withPath)
  }

  newerThan(write: SiblingWrite, from: Path, to: Path): Iterable<readonly [Path, Siblings]> | undefined {
    return this.#entry.newerThan(write, cellKey(this.#type, from), cellKey(this.#type, to))?.map(withPath)
  }

  lastExpiry(): number {
    return this.#entry.lastExpiry(this.#type)
  }

  latest(): SiblingSummary | undefined {
    return this.#entry.latest(this.#type)
  }

  get empty(): boolean {
    return !this.#entry.storedTypes.includes(this.#type)
  }
}
