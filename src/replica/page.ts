/**
 * Live cells in memory, in row format: the cells of an entry or of one of its chunks. Cells are sorted by name, and the
 * siblings of a cell from oldest to newest. The bytes are copy-on-write, and sibling objects are created on demand.
 *
 * An entry in memory therefore takes little more space than its row, writing the row requires no encoding, and the
 * objects created for a reader are short-lived.
 *
 *   cell     type, path (one value), count, siblings
 *   count    number of siblings; negative if they carry expiries, which is rare
 *   sibling  origin number, sequence, time, agent number, expiry if the count is negative, value
 */
import { assert } from '../base/assert.ts'
import { interned } from '../base/bytes.ts'
import { Reader, Writer, skipValue } from '../base/msgpack.ts'
import { appended, none } from '../base/short-lists.ts'
import { cellKey } from '../crdt/change.ts'
import type { Sibling, TypeId } from '../crdt/merge-cell.ts'
import type { OriginId } from '../crdt/dot.ts'
import type { Names } from './names.ts'

/** The tables that map origins and agents to the numbers used on disk. */
export interface NameTables {
  readonly origins: Names<OriginId>
  readonly agents: Names<string>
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
    this.expires = isExpiring ? reader.uint() : 0
    this.#bytes = reader.bytes
    this.#from = reader.at
    this.#to = reader.at = skipValue(reader.bytes, reader.at)
  }

  get value(): Uint8Array {
    return (this.#value ??= this.#bytes.subarray(this.#from, this.#to))
  }
}

/**
 * Short pages are packed into slabs, because a separate buffer would weigh more than the page. A page that outlives its
 * neighbours keeps the whole slab alive, so slabs are small and longer pages stay out of them. Pages under construction
 * use separate slabs: a new entry is written cell by cell, and each write leaves an obsolete page behind. All obsolete
 * pages are garbage after the next batch, so these slabs are large, which is cheaper. The sizes are untuned.
 */
const slabBytes = 4096
const shortBytes = 1024
const scratchSlab = new Writer()
const longLivedSlab = new Writer(slabBytes)
/** Makes a separate buffer for each page. */
const unpooled = new Writer(0)

function allocate(sizeBytes: number, slab: Writer): Writer {
  const writer = sizeBytes > shortBytes ? unpooled : slab
  writer.begin()
  writer.reserve(sizeBytes)
  return writer
}
const emptyBytes: Uint8Array = new Uint8Array(0)
const noTypes: readonly TypeId[] = []
/** One shared list for each type: nearly every entry has just one. */
const onlyType: (readonly TypeId[])[] = []

/** Upper bound on the encoded size of a sibling's numbers, and of a cell's type, count and path header. */
const numbersBytes = 40

// Outputs of `#seek`: the bounds of a cell, or its insertion point. The last two describe the siblings of the cell
// examined last.
let cellFrom = 0
let cellTo = 0
let siblingsAt = 0
let siblingCount = 0

/**
 * Caches the last cell read, because applying a write reads it again. The cache stays valid for the same bytes, which
 * are immutable.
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
  /** The position of the last written cell. Writes in name order continue from there. */
  #written = 0

  get sizeBytes(): number {
    return this.#to - this.#from
  }

  get bytes(): Uint8Array {
    return this.#bytes.subarray(this.#from, this.#to)
  }

  /** Uses the bytes of a row, which the caller must not change afterwards. */
  hold(bytes: Uint8Array): void {
    this.#bytes = bytes
    this.#from = 0
    this.#to = bytes.length
    this.#written = 0
  }

  /** Copies the page into a slab for long-lived pages, which releases its previous buffer. */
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
    this.#written = written.start
    written.close()
  }

  get single(): boolean {
    if (this.#from === this.#to) return false
    return cellEnd(this.#bytes, this.#from) === this.#to && Math.abs(siblingCount) === 1
  }

  /** Reports whether the cell exists. Sets `cellFrom` and `cellTo` to its bounds, or to its insertion point. */
  #seek(name: string, from: number = this.#written): boolean {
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
      if (order === 0) return true
    }
    cellFrom = to
    cellTo = to
    return false
  }

  has(name: string): boolean {
    return this.#isCached(name) ? cachedSiblings.length > 0 : this.#seek(name)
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
      // Remove a cell at either end by moving the page's bounds, as long as that keeps little garbage alive.
      if (from === this.#from) this.#from = to
      else this.#to = from
      this.#written = this.#from
      return
    }
    let neededBytes = this.sizeBytes + name.length + numbersBytes
    for (const { value } of siblings) neededBytes += value.length + numbersBytes
    if (from === this.#to && siblings.length > 0 && this.#canGrowInPlace(neededBytes)) {
      scratchSlab.begin()
      writeSiblings(scratchSlab, name, siblings, numbers)
      assert(this.#bytes === scratchSlab.bytes, 'there was room for the cell')
      this.#to = scratchSlab.at
      this.#written = from
      return scratchSlab.close()
    }
    const into = allocate(neededBytes, scratchSlab)
    into.rawPart(this.#bytes, this.#from, from)
    if (siblings.length > 0) writeSiblings(into, name, siblings, numbers)
    into.rawPart(this.#bytes, to, this.#to)
    const before = from - this.#from
    this.#take(into)
    if (siblings.length > 0) this.#written += before
  }

  /**
   * Reports whether this page is the last in its slab and can grow in place, as it can when a new entry is written cell
   * by cell.
   */
  #canGrowInPlace(needBytes: number): boolean {
    if (this.#bytes !== scratchSlab.bytes || this.#to !== scratchSlab.start) return false
    return needBytes <= shortBytes && this.#from + needBytes <= scratchSlab.bytes.length
  }

  /** Returns the cells in order, starting at `name`. A non-empty name also restricts them to its type. */
  from(name: string, numbers: NameTables): (readonly StoredSibling[])[] {
    let cells: (readonly StoredSibling[])[] = none
    if (name !== '') this.#seek(name)
    const bytes = this.#bytes
    for (let at = name === '' ? this.#from : cellFrom; at < this.#to; at = cellTo) {
      const next = nameAt(bytes, at)
      if (name !== '' && next.charCodeAt(0) !== name.charCodeAt(0)) break
      cellFrom = at
      cellTo = cellEnd(bytes, at)
      cells = appended(cells, this.#remember(next, readSiblings(bytes, next, numbers)))
    }
    return cells
  }

  cellTypes(): readonly TypeId[] {
    let types: readonly TypeId[] = noTypes
    let latest = 0
    for (let at = this.#from; at < this.#to; at = cellEnd(this.#bytes, at)) {
      const type = typeAt(this.#bytes, at)
      if (type === latest) continue
      types = types.length === 0 ? (onlyType[type] ??= [type]) : [...types, type]
      latest = type
    }
    return types
  }

  names(): string[] {
    const names: string[] = []
    for (let at = this.#from; at < this.#to; at = cellEnd(this.#bytes, at)) names.push(nameAt(this.#bytes, at))
    return names
  }

  /**
   * Chooses where to split a large page: before its last cell if that was just written, because lists grow there, and
   * otherwise in the middle.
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
    to.#written = cellFrom
    this.#to = cellFrom
    this.#written = this.#from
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

/** Skips a number in bytes that were checked on arrival. */
function skipNumber(bytes: Uint8Array, at: number): number {
  const head = bytes[at] as number
  return head < 0x80 || head >= 0xe0 ? at + 1 : head === 0xcb ? at + 9 : skipValue(bytes, at)
}

function cellEnd(bytes: Uint8Array, cell: number): number {
  return siblingsEnd(bytes, skipValue(bytes, skipNumber(bytes, cell)))
}

/** Starts at a cell's sibling count. Sets `siblingCount` and `siblingsAt`, and returns where the siblings end. */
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
  for (let left = Math.abs(siblingCount); left > 0; left--) {
    at = skipNumber(bytes, skipNumber(bytes, skipNumber(bytes, skipNumber(bytes, at))))
    if (isExpiring) at = skipNumber(bytes, at)
    at = skipValue(bytes, at)
  }
  return at
}

/** Compares a path in a row with the path in a cell name, which starts after the type. */
function comparePath(bytes: Uint8Array, from: number, to: number, name: string): number {
  const length = Math.min(to - from, name.length - 1)
  for (let i = 0; i < length; i++) {
    const order = (bytes[from + i] as number) - name.charCodeAt(i + 1)
    if (order !== 0) return order
  }
  return to - from - (name.length - 1)
}

/** Decodes the siblings of the cell examined last. */
function readSiblings(bytes: Uint8Array, name: string, numbers: NameTables): StoredSibling[] {
  let siblings: StoredSibling[] = none
  const reader = new Reader(bytes, siblingsAt)
  const isExpiring = siblingCount < 0
  for (let left = Math.abs(siblingCount); left > 0; left--) {
    siblings = appended(siblings, new StoredSibling(name, reader, numbers, isExpiring))
  }
  return siblings
}

function writeSiblings(
  into: Writer,
  name: string,
  siblings: readonly Sibling[],
  { origins, agents }: NameTables,
): void {
  into.number(name.charCodeAt(0))
  into.rawBinary(name, 1)
  let isExpiring = false
  for (const { expires } of siblings) isExpiring ||= expires !== 0
  into.number(isExpiring ? -siblings.length : siblings.length)
  for (const { origin, seq, time, agent, expires, value } of siblings) {
    into.number(origins.numberOf(origin))
    into.number(seq)
    into.number(time)
    into.number(agents.numberOf(agent))
    if (isExpiring) into.number(expires)
    into.raw(value)
  }
}
