/**
 * Stores the cells of a large entry. Beyond `chunkBytes`, the entry's row becomes a directory, and the cells are
 * split, in name order, into chunks of about that size. A write to a large set therefore rewrites one chunk and the
 * directory, which grows with the entry (about 100 KB at 400,000 elements). Chunks are loaded on demand.
 */
import { assert } from '../base/assert.ts'
import { binaryString, fromBinaryString } from '../base/encoding/bytes.ts'
import { Reader, type Writer } from '../base/encoding/msgpack.ts'
import type { RowSink } from '../base/row-interfaces.ts'
import { firstIndex } from '../base/collections/binary-search.ts'
import type { Siblings, TypeId } from '../crdt/cell-model-and-merge.ts'
import type { EncodedSibling } from '../crdt/encoded-sibling.ts'
import { SiblingSummary } from '../crdt/sibling-summary.ts'
import { assertIntact } from './assert-intact.ts'
import type { EntryOwner } from './entry.ts'
import { CellPage, type StoredSibling } from './cell-page.ts'
import { KeyWriter, table } from './row-keys.ts'

/** Encoded size at which the cells of an entry are split into chunks. From the design: about a page. */
export const chunkBytes = 4096

class Chunk extends CellPage {
  /** Identifies the chunk's row on disk. 0 if the chunk has not been written yet. */
  id: number
  /** Inclusive lower bound of the chunk's cell names. The range ends at the next chunk's `first`. */
  first: string
  count: number
  isRead: boolean
  isDirty: boolean
  hasShrunk = false
  /**
   * A cached `SiblingSummary` for each CRDT type in the chunk, from which the entry's version is computed. There is
   * nearly always just one type. It is computed on demand, and reset when a cell changes.
   */
  latest: readonly (readonly [type: TypeId, latest: SiblingSummary])[] | undefined = undefined
  /** The cached result of `firstExpiry`. It is reset with `latest`. */
  expiryMs: number | undefined = undefined

  constructor(id: number, first: string, count: number) {
    super()
    this.id = id
    this.first = first
    this.count = count
    this.isRead = id === 0
    this.isDirty = id === 0
  }

  override firstExpiry(): number {
    return (this.expiryMs ??= super.firstExpiry())
  }

  copy(): Chunk {
    const copy = new Chunk(this.id, this.first, this.count)
    copy.isRead = this.isRead
    copy.latest = this.latest
    copy.expiryMs = this.expiryMs
    if (this.isRead) copy.hold(this.bytes)
    return copy
  }
}

/** Memory overhead per chunk, including cached sibling metadata. Untuned. */
const chunkWeight = 600
/** An entry with at most this many chunks is read in one step, which takes a few milliseconds. Untuned. */
const maxQuickChunks = 50

const keys = new KeyWriter()

export class Chunks {
  readonly #owner: EntryOwner
  readonly #key: string
  readonly #onGrow: () => void
  readonly #list: Chunk[] = []
  #nextId = 1
  #types: readonly TypeId[] = []
  #typeCells: number[] = []
  #loadedBytes = 0
  /** Whether `preload` has loaded every chunk once. */
  #isPreloaded = false

  /** `onGrow` is called whenever more of the entry has been loaded. */
  private constructor(owner: EntryOwner, key: string, onGrow: () => void) {
    this.#owner = owner
    this.#key = key
    this.#onGrow = onGrow
  }

  /**
   * Splits an entry into chunks because it has outgrown a single row. `written` is the name of the cell whose write
   * made it too large.
   */
  static of(owner: EntryOwner, key: string, onGrow: () => void, page: CellPage, written: string): Chunks {
    const chunks = new Chunks(owner, key, onGrow)
    const names = page.names()
    const chunk = new Chunk(0, '', names.length)
    chunk.hold(page.bytes)
    chunks.#list.push(chunk)
    chunks.#loadedBytes = chunk.sizeBytes
    for (const name of names) chunks.#countType(name.charCodeAt(0), 1)
    chunks.#split(0, written)
    return chunks
  }

  static read(owner: EntryOwner, key: string, onGrow: () => void, bytes: Uint8Array): Chunks {
    const chunks = new Chunks(owner, key, onGrow)
    const reader = new Reader(bytes, 1)
    chunks.#nextId = reader.uint()
    const types: TypeId[] = []
    for (let left = reader.array(); left > 0; left -= 2) {
      types.push(reader.uint())
      chunks.#typeCells.push(reader.uint())
    }
    chunks.#types = types
    for (let left = reader.array(); left > 0; left -= 3) {
      const first = binaryString(reader.bin())
      const id = reader.uint()
      chunks.#list.push(new Chunk(id, first, reader.uint()))
    }
    return chunks
  }

  /** Returns a copy of the current cells, for a read-only entry. */
  copy(owner: EntryOwner): Chunks {
    const copy = new Chunks(owner, this.#key, () => undefined)
    copy.#types = this.#types
    copy.#typeCells = [...this.#typeCells]
    copy.#loadedBytes = this.#loadedBytes
    for (const chunk of this.#list) copy.#list.push(chunk.copy())
    return copy
  }

  get types(): readonly TypeId[] {
    return this.#types
  }

  countOf(type: TypeId): number {
    return this.#typeCells[this.#types.indexOf(type)] ?? 0
  }

  get weight(): number {
    return chunkWeight * this.#list.length + this.#loadedBytes
  }

  get heldBytes(): number {
    return this.#loadedBytes
  }

  get isLarge(): boolean {
    return this.#list.length > maxQuickChunks
  }

  get isLoaded(): boolean {
    return this.#isPreloaded || !this.isLarge
  }

  /** Loads chunks until `hasTime` returns false, at least one per call. Returns true once all have been loaded. */
  preload(hasTime: () => boolean): boolean {
    for (const chunk of this.#list) {
      if (chunk.latest !== undefined) continue
      this.#latestOf(chunk)
      if (!hasTime()) return false
    }
    this.#isPreloaded = true
    return true
  }

  /** Loads a cell's chunk, so that changing the cell needs no disk read. */
  touch(name: string): void {
    this.#load(this.#list[this.#find(name)] as Chunk)
  }

  cell(name: string): readonly StoredSibling[] {
    return this.#load(this.#list[this.#find(name)] as Chunk).cell(name, this.#owner)
  }

  *from(name: string): Generator<readonly StoredSibling[], void, void> {
    for (const chunk of this.#list.slice(this.#find(name))) {
      if (name !== '' && chunk.first.charCodeAt(0) > name.charCodeAt(0)) return
      yield* this.#load(chunk).from(name, this.#owner)
    }
  }

  chunkAt(name: string): { readonly page: CellPage; readonly end: string | undefined } {
    const at = this.#find(name)
    return { page: this.#load(this.#list[at] as Chunk), end: this.#list[at + 1]?.first }
  }

  eachSibling(visit: (sibling: EncodedSibling) => void): void {
    for (const chunk of this.#list) this.#load(chunk).eachSibling(this.#key, this.#owner, visit)
  }

  expiredCells(nowMs: number): readonly (readonly StoredSibling[])[] {
    return this.#list.flatMap((chunk) => this.#load(chunk).expiredCells(nowMs, this.#owner))
  }

  last(type: TypeId, count: number): readonly (readonly StoredSibling[])[] {
    const pages: (readonly StoredSibling[])[][] = []
    let left = count
    for (let at = this.#list.length - 1; at >= 0 && left > 0; at--) {
      const chunk = this.#list[at] as Chunk
      if (chunk.first.charCodeAt(0) > type) continue
      const cells = this.#load(chunk).from(String.fromCharCode(type), this.#owner)
      pages.push(cells)
      left -= cells.length
      if (chunk.first.charCodeAt(0) < type) break
    }
    return pages.reverse().flat()
  }

  latest(type: TypeId): SiblingSummary {
    const all = new SiblingSummary()
    for (const chunk of this.#list) {
      for (const [other, latest] of this.#latestOf(chunk)) if (other === type) all.join(latest)
    }
    return all
  }

  #latestOf(chunk: Chunk): readonly (readonly [type: TypeId, latest: SiblingSummary])[] {
    if (chunk.latest !== undefined) return chunk.latest
    const latestByType: [TypeId, SiblingSummary][] = []
    let last: [TypeId, SiblingSummary] | undefined
    for (const siblings of this.#load(chunk).from('', this.#owner)) {
      const { name } = siblings[0] as StoredSibling
      const type = name.charCodeAt(0)
      if (last?.[0] !== type) latestByType.push((last = [type, new SiblingSummary()]))
      last[1].addCell(name, siblings)
    }
    return (chunk.latest = latestByType)
  }

  set(name: string, siblings: Siblings): void {
    const at = this.#find(name)
    const chunk = this.#load(this.#list[at] as Chunk)
    const by = (siblings.length > 0 ? 1 : 0) - (chunk.has(name) ? 1 : 0)
    this.#loadedBytes -= chunk.sizeBytes
    chunk.setCell(name, siblings, this.#owner)
    this.#loadedBytes += chunk.sizeBytes
    chunk.isDirty = true
    chunk.latest = chunk.expiryMs = undefined
    if (by !== 0) {
      chunk.hasShrunk ||= by < 0
      chunk.count += by
      this.#countType(name.charCodeAt(0), by)
    }
    if (chunk.sizeBytes > chunkBytes) this.#split(at, name)
  }

  #countType(type: TypeId, by: number): void {
    const at = this.#types.indexOf(type)
    if (at < 0) {
      assert(by === 1, 'a removed cell was counted')
      this.#types = [...this.#types, type].sort((a, b) => a - b)
      this.#typeCells.splice(this.#types.indexOf(type), 0, 1)
      return
    }
    const left = (this.#typeCells[at] as number) + by
    this.#typeCells[at] = left
    if (left > 0) return
    this.#types = this.#types.filter((other) => other !== type)
    this.#typeCells.splice(at, 1)
  }

  #find(name: string): number {
    return firstIndex(this.#list.length, (at) => (this.#list[at] as Chunk).first > name, 1) - 1
  }

  #load(chunk: Chunk): Chunk {
    if (chunk.isRead) return chunk
    const bytes = this.#owner.rows.get(this.#rowKey(chunk.id))
    assertIntact(bytes !== undefined, 'a chunk in a directory has no row')
    chunk.hold(bytes)
    assertIntact(chunk.names().length === chunk.count, 'a chunk does not match the counts in its directory')
    chunk.isRead = true
    this.#loadedBytes += chunk.sizeBytes
    this.#onGrow()
    return chunk
  }

  /** Splits a chunk that a write made too large, unless it holds only one cell. */
  #split(at: number, written: string): void {
    const chunk = this.#list[at] as Chunk
    const first = chunk.middle(written)
    if (first === undefined) return
    const next = new Chunk(0, first, 0)
    chunk.giveFrom(first, next)
    next.count = next.names().length
    chunk.count -= next.count
    this.#list.splice(at + 1, 0, next)
  }

  #rowKey(id: number): Uint8Array {
    const length = new TextEncoder().encode(this.#key).length
    return keys.start(table.chunk).short(this.#owner.number).ordered(length).text(this.#key).ordered(id).bytes
  }

  /**
   * Writes the rows of the chunks that changed since the last flush. If only one chunk is left, deletes its row instead
   * and returns its cells, which belong in the entry's own row.
   */
  flush(sink: RowSink): CellPage | undefined {
    this.#merge(sink)
    const [first] = this.#list
    if (first !== undefined && this.#list.length === 1) {
      this.#load(first)
      this.#drop(first, sink)
      return first
    }
    for (const chunk of this.#list) {
      if (!chunk.isDirty) continue
      chunk.isDirty = false
      if (chunk.id === 0) chunk.id = this.#nextId++
      sink.put(this.#rowKey(chunk.id), chunk.bytes)
    }
    return undefined
  }

  /** Merges each chunk that shrank below a quarter of the chunk size with a neighbour, if the result fits. */
  #merge(sink: RowSink): void {
    const list = this.#list
    for (let at = 0; at < list.length && list.length > 1; at++) {
      const chunk = list[at] as Chunk
      if (!chunk.hasShrunk) continue
      chunk.hasShrunk = false
      if (chunk.sizeBytes >= chunkBytes / 4) continue
      // Move the later chunk's cells into the earlier.
      const later = Math.max(at, 1)
      const into = this.#load(list[later - 1] as Chunk)
      const from = this.#load(list[later] as Chunk)
      if (chunk.sizeBytes > 0 && into.sizeBytes + from.sizeBytes > chunkBytes) continue
      into.join(from)
      into.count += from.count
      into.isDirty = true
      into.latest = into.expiryMs = undefined
      into.hasShrunk = true
      this.#drop(from, sink)
      list.splice(later, 1)
      // The merged chunk may still be small, so check it again.
      at = later - 2
    }
  }

  #drop({ id }: Chunk, sink: RowSink): void {
    if (id !== 0) sink.del(this.#rowKey(id))
  }

  writeDirectory(into: Writer): void {
    into.nil()
    into.number(this.#nextId)
    into.array(2 * this.#types.length)
    for (const [at, type] of this.#types.entries()) {
      into.number(type)
      into.number(this.#typeCells[at] as number)
    }
    into.array(3 * this.#list.length)
    for (const { first, id, count } of this.#list) {
      into.bin(fromBinaryString(first))
      into.number(id)
      into.number(count)
    }
  }
}
