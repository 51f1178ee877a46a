/**
 * A page: the live cells of an entry, or of one chunk of a large entry, held in memory in the same encoding as on disk.
 * Cells are sorted by name, and the siblings of a cell from oldest to newest. The bytes are copy-on-write, and sibling
 * objects are created on demand. A cached entry therefore takes little more memory than its row, and writing the row
 * needs no encoding.
 *
 * The encoding:
 * - cell: type, path (one value), count, siblings
 * - count: the number of siblings; negative if they carry expiry times, which is rare
 * - sibling: origin number, sequence, time, agent number, expiry if the count is negative, value
 */
import { assert } from '../../base/assert.ts'
import { interned } from '../../base/encoding/bytes.ts'
import { Reader, Writer, skipValue, tryDecodeValue } from '../../base/encoding/msgpack.ts'
import type { Value } from '../../base/encoding/value.ts'
import { SkeinError } from '../../base/errors.ts'
import { appended, none } from '../../base/collections/short-lists.ts'
import { cellKey } from '../../crdt/change-set.ts'
import {
  hasExpired,
  maxStoredExpiry,
  type Path,
  type Sibling,
  type Stamp,
  type TypeId,
} from '../../crdt/cell-model-and-merge.ts'
import type { EncodedSibling } from '../../crdt/encoded-sibling.ts'
import type { OriginId } from '../../crdt/version-vector.ts'
import type { InternTable } from './intern-table.ts'

/** The tables that map origins and agents to the numbers used on disk. */
export interface NameTables {
  readonly origins: InternTable<OriginId>
  readonly agents: InternTable<string>
}

/** A sibling together with its cell's name (type and path; see `cellKey`). Its value is a view into immutable bytes. */
export class StoredSibling implements Sibling {
  readonly name: string
  readonly origin: OriginId
  readonly seq: number
  readonly time: number
  readonly agent: string
  readonly expires: number
  readonly #bytes: Uint8Array
  readonly #from: number
  readonly #to: number
  #value: Uint8Array | undefined = undefined

  constructor(name: string, reader: Reader, { origins, agents }: NameTables, isExpiring: boolean) {
    this.name = name
    this.origin = origins.nameOf(reader.uint())
    this.seq = reader.uint()
    this.time = reader.uint()
    this.agent = agents.nameOf(reader.uint())
    this.expires = isExpiring ? reader.uint(maxStoredExpiry) : 0
    this.#bytes = reader.bytes
    this.#from = reader.at
    this.#to = reader.at = skipValue(reader.bytes, reader.at)
  }

  get value(): Uint8Array {
    return (this.#value ??= this.#bytes.subarray(this.#from, this.#to))
  }
}

/**
 * Short pages (the encoded cells of one entry or chunk) are packed into shared buffers, called slabs, because a
 * separate buffer would cost more than the page itself. One live page keeps its whole slab in memory, so there are two
 * kinds of slab:
 *
 * - Long-lived pages go into small slabs, which limits the memory that one page can retain. The cache moves them on to
 *   new slabs as their neighbours become obsolete (see entry-cache.ts).
 * - Pages that are still being written go into large slabs, which are cheaper to allocate. Each cell write leaves an
 *   obsolete copy of the page there. The final copy is moved out when the batch is written, which frees the slab.
 *
 * A page longer than `shortBytes` gets its own buffer.
 */
const slabBytes = 4096
const shortBytes = 1024
const scratchSlab = new Writer()
const longLivedSlab = new Writer(slabBytes)
/** A writer that allocates a separate buffer for each page, for pages too long to share one. */
const unpooled = new Writer(0)

function allocate(sizeBytes: number, slab: Writer): Writer {
  const writer = sizeBytes > shortBytes ? unpooled : slab
  writer.begin()
  writer.reserve(sizeBytes)
  return writer
}
const emptyBytes: Uint8Array = new Uint8Array(0)
const noTypes: readonly TypeId[] = []
/** A shared one-element list for each type, since nearly every entry has cells of only one type. */
const singleTypeLists: (readonly TypeId[])[] = []

/** Returns a shared list of one type, which spares most entries a list of their own. */
export function onlyType(type: TypeId): readonly TypeId[] {
  return (singleTypeLists[type] ??= [type])
}

/**
 * Upper bound on the encoded size of a sibling without its value. It also bounds the overhead of a cell: its type,
 * sibling count and path header.
 */
const numbersBytes = 40

// Results of the last `#seek`, kept in module variables to avoid allocation. `cellFrom` and `cellTo` are the byte
// bounds of the cell, or of its insertion point if it is absent. `siblingsAt` and `siblingCount` are the offset and
// number of the siblings of the cell examined last.
let cellFrom = 0
let cellTo = 0
let siblingsAt = 0
let siblingCount = 0

/**
 * These variables cache the last cell read, because applying a write reads the same cell again. A page's bytes are
 * immutable, so the cache is valid as long as the buffer and the page's bounds are the same.
 */
let cachedBytes = emptyBytes
let cachedFrom = 0
let cachedTo = 0
let cachedName = ''
let cachedCellFrom = 0
let cachedCellTo = 0
let cachedSiblings: readonly StoredSibling[] = none

export class CellPage {
  #bytes = emptyBytes
  #from = 0
  #to = 0
  /** The offset of the last cell that was written or passed by a search. It makes access in name order fast. */
  #searchFrom = 0

  get sizeBytes(): number {
    return this.#to - this.#from
  }

  /** The bytes of a slab that `settle` takes. */
  get settledBytes(): number {
    return this.sizeBytes > shortBytes ? 0 : this.sizeBytes
  }

  get bytes(): Uint8Array {
    return this.#bytes.subarray(this.#from, this.#to)
  }

  /**
   * Makes the bytes of a row the content of this page, without copying them. The caller must not change them
   * afterwards.
   */
  hold(bytes: Uint8Array): void {
    this.#bytes = bytes
    this.#from = 0
    this.#to = bytes.length
    this.#searchFrom = 0
  }

  /** Copies the content of another page, so that this page does not keep the other's buffer in memory. */
  holdCopy(page: CellPage): void {
    const into = allocate(page.sizeBytes, scratchSlab)
    into.rawPart(page.#bytes, page.#from, page.#to)
    this.#take(into)
  }

  /**
   * Copies a short page into one of the small shared buffers for long-lived pages, so that its previous buffer can be
   * freed.
   */
  settle(bytes: Uint8Array = this.bytes): void {
    if (bytes.length > shortBytes) return
    const into = allocate(bytes.length, longLivedSlab)
    into.raw(bytes)
    this.#take(into)
  }

  join(next: CellPage): void {
    const into = allocate(this.sizeBytes + next.sizeBytes, scratchSlab)
    into.rawPart(this.#bytes, this.#from, this.#to)
    into.rawPart(next.#bytes, next.#from, next.#to)
    this.#take(into)
  }

  #take(written: Writer): void {
    this.#bytes = written.bytes
    this.#from = written.start
    this.#to = written.at
    this.#searchFrom = written.start
    written.close()
  }

  /** Whether every cell has exactly one sibling. Decodes nothing. */
  get hasSingleValues(): boolean {
    for (let at = this.#from; at < this.#to;) {
      at = cellEnd(this.#bytes, at)
      if (Math.abs(siblingCount) !== 1) return false
    }
    return true
  }

  /** Reports whether the cell exists. Sets `cellFrom` and `cellTo` to its bounds, or to its insertion point. */
  #seek(name: string, from: number = this.#searchFrom): boolean {
    const bytes = this.#bytes
    const to = this.#to
    const type = name.charCodeAt(0)
    for (let at = from; at < to; at = cellTo) {
      cellFrom = at
      const first = bytes[at++] as number
      const pathAt = first < 0x80 ? at : at + 1
      const pathTo = skipValue(bytes, pathAt)
      const order = (first < 0x80 ? first : (bytes[at] as number)) - type || comparePath(bytes, pathAt, pathTo, name)
      if (order > 0) {
        if (cellFrom === from && from > this.#from) return this.#seek(name, this.#from)
        cellTo = cellFrom
        return false
      }
      cellTo = siblingsEnd(bytes, pathTo)
      this.#searchFrom = cellFrom
      if (order === 0) return true
    }
    cellFrom = to
    cellTo = to
    return false
  }

  has(name: string): boolean {
    return this.#isCached(name) ? cachedSiblings.length > 0 : this.#seek(name)
  }

  /** Reports whether any live value of a cell passes a test. Nothing but these values is decoded. */
  someValue(name: string, test: (value: unknown) => boolean): boolean {
    if (!this.#seek(name)) return false
    const bytes = this.#bytes
    const isExpiring = siblingCount < 0
    for (let at = siblingsAt, end = cellTo; at < end;) {
      const from = skipStamp(bytes, at, isExpiring)
      at = skipValue(bytes, from)
      if (test(tryDecodeValue(bytes.subarray(from, at)))) return true
    }
    return false
  }

  /** Returns the earliest expiry time of the page's siblings, or Infinity if none expires. */
  firstExpiry(): number {
    const bytes = this.#bytes
    let first = Infinity
    for (let at = this.#from; at < this.#to;) {
      at = cellEnd(bytes, at)
      if (siblingCount >= 0) continue
      for (let sibling = siblingsAt; sibling < at; sibling = skipValue(bytes, skipStamp(bytes, sibling, true))) {
        const expires = new Reader(bytes, skipStamp(bytes, sibling, false)).uint(maxStoredExpiry)
        if (expires !== 0) first = Math.min(first, expires)
      }
    }
    return first
  }

  /** Implements `lastExpiryOf` for the page's cells of one type, without creating siblings. */
  lastExpiry(type: TypeId): number {
    const bytes = this.#bytes
    const reader = new Reader(bytes, this.#from, this.#to)
    let last = 0
    while (!reader.done && last < Infinity) {
      const end = cellEnd(bytes, reader.at)
      const isOfType = reader.number() === type
      if (isOfType && siblingCount >= 0) return Infinity
      for (let sibling = isOfType ? siblingsAt : end; sibling < end; sibling = skipValue(bytes, reader.at)) {
        reader.at = skipStamp(bytes, sibling, false)
        last = Math.max(last, reader.uint(maxStoredExpiry) || Infinity)
      }
      reader.at = end
    }
    return last
  }

  expiringSiblings(numbers: NameTables): readonly StoredSibling[] {
    return this.from('', numbers).flatMap((siblings) => siblings.filter(({ expires }) => expires !== 0))
  }

  /** Returns the cells that have a sibling whose expiry time has come. */
  expiredCells(nowMs: number, numbers: NameTables): readonly (readonly StoredSibling[])[] {
    if (this.firstExpiry() > nowMs) return none
    return this.from('', numbers).filter((siblings) => siblings.some((sibling) => hasExpired(sibling, nowMs)))
  }

  /** Implements `Cells.everyValue`, without creating siblings. Also returns false at a cell of a lower type. */
  everyValue(type: TypeId, visit: (path: Path, value: Value) => boolean): boolean {
    const bytes = this.#bytes
    const reader = new Reader(bytes, this.#from, this.#to)
    try {
      while (!reader.done) {
        const found = reader.number()
        if (found !== type) return found > type
        const pathFrom = reader.at
        const pathTo = (reader.at = skipValue(bytes, pathFrom))
        const count = reader.number()
        if (Math.abs(count) !== 1) return false
        reader.at = skipStamp(bytes, reader.at, count < 0)
        if (!visit(interned.of(bytes, pathFrom, pathTo), reader.value())) return false
      }
    } catch (error) {
      if (error instanceof SkeinError) return false
      throw error
    }
    return true
  }

  cell(name: string, numbers: NameTables): readonly StoredSibling[] {
    if (this.#isCached(name)) return cachedSiblings
    return this.#remember(name, this.#seek(name) ? readSiblings(this.#bytes, name, numbers) : none)
  }

  #remember(name: string, siblings: readonly StoredSibling[]): readonly StoredSibling[] {
    cachedBytes = this.#bytes
    cachedFrom = this.#from
    cachedTo = this.#to
    cachedName = name
    cachedCellFrom = cellFrom
    cachedCellTo = cellTo
    cachedSiblings = siblings
    return siblings
  }

  #isCached(name: string): boolean {
    return cachedBytes === this.#bytes && cachedFrom === this.#from && cachedTo === this.#to && cachedName === name
  }

  /** Replaces the siblings of a cell. They must be in order. */
  setCell(name: string, siblings: readonly Sibling[], numbers: NameTables): void {
    const isCached = this.#isCached(name)
    if (!isCached) this.#seek(name)
    const from = isCached ? cachedCellFrom : cellFrom
    const to = isCached ? cachedCellTo : cellTo
    const remainingBytes = this.sizeBytes - (to - from)
    if (siblings.length === 0 && 2 * remainingBytes > this.#bytes.length && (from === this.#from || to === this.#to)) {
      // The first or last cell is being removed, so narrow the page's bounds instead of copying the page. Do this only
      // while the page fills more than half of its buffer, to limit the wasted memory.
      if (from === this.#from) this.#from = to
      else this.#to = from
      this.#searchFrom = this.#from
      return
    }
    let neededBytes = this.sizeBytes + name.length + numbersBytes
    for (const { value } of siblings) neededBytes += value.length + numbersBytes
    if (from === this.#to && siblings.length > 0 && this.#canGrowInPlace(neededBytes)) {
      scratchSlab.begin()
      writeSiblings(scratchSlab, name, siblings, numbers)
      assert(this.#bytes === scratchSlab.bytes, 'the cell fits in the slab')
      this.#to = scratchSlab.at
      this.#searchFrom = from
      return scratchSlab.close()
    }
    const into = allocate(neededBytes, scratchSlab)
    into.rawPart(this.#bytes, this.#from, from)
    if (siblings.length > 0) writeSiblings(into, name, siblings, numbers)
    into.rawPart(this.#bytes, to, this.#to)
    const before = from - this.#from
    this.#take(into)
    if (siblings.length > 0) this.#searchFrom += before
  }

  /**
   * Reports whether a cell can be appended without copying the page. The page must be the last one in the shared
   * buffer, with free space after it. That is the usual case while a new entry is written cell by cell.
   */
  #canGrowInPlace(needBytes: number): boolean {
    if (this.#bytes !== scratchSlab.bytes || this.#to !== scratchSlab.start) return false
    return needBytes <= shortBytes && this.#from + needBytes <= scratchSlab.bytes.length
  }

  /**
   * Returns up to `limit` cells in name order, starting at `name`. If `name` is not empty, only cells of the same CRDT
   * type as `name` are returned.
   */
  from(name: string, numbers: NameTables, limit: number = Infinity): (readonly StoredSibling[])[] {
    let cells: (readonly StoredSibling[])[] = none
    if (name !== '') this.#seek(name)
    const bytes = this.#bytes
    for (let at = name === '' ? this.#from : cellFrom; at < this.#to && cells.length < limit; at = cellTo) {
      const next = nameAt(bytes, at)
      if (name !== '' && next.charCodeAt(0) !== name.charCodeAt(0)) break
      cellFrom = at
      cellTo = cellEnd(bytes, at)
      cells = appended(cells, this.#remember(next, readSiblings(bytes, next, numbers)))
    }
    return cells
  }

  /** Calls `visit` for every sibling, in order. `key` is the key of the page's entry. Throws if the page is corrupt. */
  eachSibling(key: string, { origins, agents }: NameTables, visit: (sibling: EncodedSibling) => void): void {
    const bytes = this.#bytes
    const reader = new Reader(bytes, this.#from, this.#to)
    while (!reader.done) {
      const type = reader.uint(255)
      const pathFrom = reader.at
      const pathTo = (reader.at = skipValue(bytes, pathFrom))
      const count = reader.number()
      for (let left = Math.abs(count); left > 0; left--) {
        const origin = origins.nameOf(reader.uint())
        const seq = reader.uint()
        const time = reader.uint()
        const agent = agents.nameOf(reader.uint())
        const expires = count < 0 ? reader.uint(maxStoredExpiry) : 0
        const valueFrom = reader.at
        const valueTo = (reader.at = skipValue(bytes, valueFrom))
        visit({ key, type, origin, seq, time, agent, expires, bytes, pathFrom, pathTo, valueFrom, valueTo })
      }
    }
  }

  cellTypes(): readonly TypeId[] {
    let types: readonly TypeId[] = noTypes
    let latest = 0
    for (let at = this.#from; at < this.#to; at = cellEnd(this.#bytes, at)) {
      const type = typeAt(this.#bytes, at)
      if (type === latest) continue
      types = types.length === 0 ? onlyType(type) : [...types, type]
      latest = type
    }
    return types
  }

  get cellCount(): number {
    let count = 0
    for (let at = this.#from; at < this.#to; at = cellEnd(this.#bytes, at)) count++
    return count
  }

  names(): string[] {
    const names: string[] = []
    for (let at = this.#from; at < this.#to; at = cellEnd(this.#bytes, at)) names.push(nameAt(this.#bytes, at))
    return names
  }

  /**
   * Chooses where to split a large page. Returns the name of the first cell of the second part, or undefined if the
   * page has only one cell. Normally the split is in the middle. If the cell just written (`written`) is the last cell,
   * the split is before that cell, because more appends are likely to follow.
   */
  middle(written: string): string | undefined {
    const bytes = this.#bytes
    if (this.#seek(written) && cellTo === this.#to && cellFrom > this.#from) return written
    const half = (this.#from + this.#to) / 2
    let at = this.#from
    for (let next = cellEnd(bytes, at); next < this.#to && at < half; next = cellEnd(bytes, at)) at = next
    return at === this.#from ? undefined : nameAt(bytes, at)
  }

  giveFrom(name: string, to: CellPage): void {
    this.#seek(name)
    to.#bytes = this.#bytes
    to.#from = cellFrom
    to.#to = this.#to
    to.#searchFrom = cellFrom
    this.#to = cellFrom
    this.#searchFrom = this.#from
  }
}

function typeAt(bytes: Uint8Array, cell: number): TypeId {
  const first = bytes[cell] as number
  return first < 0x80 ? first : (bytes[cell + 1] as number)
}

function nameAt(bytes: Uint8Array, cell: number): string {
  const path = (bytes[cell] as number) < 0x80 ? cell + 1 : cell + 2
  return cellKey(typeAt(bytes, cell), interned.of(bytes, path, skipValue(bytes, path)))
}

/**
 * Returns the offset after the encoded number at `at`. The bytes were validated on arrival, so they are not checked
 * again.
 */
function skipNumber(bytes: Uint8Array, at: number): number {
  const head = bytes[at] as number
  return head < 0x80 || head >= 0xe0 ? at + 1 : head === 0xcb ? at + 9 : skipValue(bytes, at)
}

function cellEnd(bytes: Uint8Array, cell: number): number {
  return siblingsEnd(bytes, skipValue(bytes, skipNumber(bytes, cell)))
}

/**
 * Returns the offset at which a cell's siblings end. `from` is the offset of the cell's sibling count. Also sets
 * `siblingCount` and `siblingsAt`.
 */
function siblingsEnd(bytes: Uint8Array, from: number): number {
  const head = bytes[from] as number
  let at = from + 1
  if (head < 0x80) siblingCount = head
  else if (head >= 0xe0) siblingCount = head - 0x100
  else {
    const reader = new Reader(bytes, from)
    siblingCount = reader.number()
    at = reader.at
  }
  siblingsAt = at
  const isExpiring = siblingCount < 0
  for (let left = Math.abs(siblingCount); left > 0; left--) at = skipValue(bytes, skipStamp(bytes, at, isExpiring))
  return at
}

/** Returns the offset of the value of the sibling that begins at `from`. */
function skipStamp(bytes: Uint8Array, from: number, isExpiring: boolean): number {
  const at = skipNumber(bytes, skipNumber(bytes, skipNumber(bytes, skipNumber(bytes, from))))
  return isExpiring ? skipNumber(bytes, at) : at
}

/**
 * Compares the cell path encoded in `bytes` with the path in `name`. A cell name is one character for the type,
 * followed by the path.
 */
function comparePath(bytes: Uint8Array, from: number, to: number, name: string): number {
  const length = Math.min(to - from, name.length - 1)
  for (let i = 0; i < length; i++) {
    const order = (bytes[from + i] as number) - name.charCodeAt(i + 1)
    if (order !== 0) return order
  }
  return to - from - (name.length - 1)
}

/** Decodes the siblings of the cell that `siblingsEnd` examined last, using `siblingsAt` and `siblingCount`. */
function readSiblings(bytes: Uint8Array, name: string, numbers: NameTables): StoredSibling[] {
  let siblings: StoredSibling[] = none
  const reader = new Reader(bytes, siblingsAt)
  const isExpiring = siblingCount < 0
  for (let left = Math.abs(siblingCount); left > 0; left--) {
    siblings = appended(siblings, new StoredSibling(name, reader, numbers, isExpiring))
  }
  return siblings
}

function writeSiblings(into: Writer, name: string, siblings: readonly Sibling[], numbers: NameTables): void {
  into.number(name.charCodeAt(0))
  into.rawBinary(name, 1)
  let isExpiring = false
  for (const { expires } of siblings) isExpiring ||= expires !== 0
  into.number(isExpiring ? -siblings.length : siblings.length)
  for (const sibling of siblings) {
    writeStamp(into, sibling, isExpiring, numbers)
    into.raw(sibling.value)
  }
}

/** Encodes a cell that has only this sibling. */
export function writeLoneSibling(into: Writer, sibling: EncodedSibling, numbers: NameTables): void {
  const { bytes } = sibling
  const isExpiring = sibling.expires !== 0
  into.number(sibling.type)
  into.rawPart(bytes, sibling.pathFrom, sibling.pathTo)
  into.number(isExpiring ? -1 : 1)
  writeStamp(into, sibling, isExpiring, numbers)
  into.rawPart(bytes, sibling.valueFrom, sibling.valueTo)
}

function writeStamp(into: Writer, stamp: Stamp, isExpiring: boolean, { origins, agents }: NameTables): void {
  into.number(origins.numberOf(stamp.origin))
  into.number(stamp.seq)
  into.number(stamp.time)
  into.number(agents.numberOf(stamp.agent))
  if (isExpiring) into.number(stamp.expires)
}
