/**
 * The Merkle tree of a space, updated in O(1) per write. It has 65,536 leaves. Each leaf holds the sum of its siblings'
 * digests in four 32-bit lanes, and their count. Sums are additive (after Riak's TicTac tree): a write adds new
 * siblings and subtracts superseded ones, and each upper level is a sum of leaves. All cells of an entry belong to the
 * leaf of its key.
 *
 * Only non-empty leaves have a row, and only leaves that have been used are in memory. A sum protects against
 * accidents, not against a writer who crafts cells; see docs/internals/decisions/digest.md.
 */
import { checksum32, hash128, lanes } from '../base/hash.ts'
import { Reader, Writer } from '../base/msgpack.ts'
import type { RowReader, RowSink } from '../base/rows.ts'
import type { Sibling } from '../crdt/merge-cell.ts'
import { originToBytes } from '../crdt/dot.ts'
import { assertIntact } from './damage.ts'
import { KeyWriter, Views, table } from './row-keys.ts'

export const leafCount = 65_536

const scratch = new Writer()
const views = new Views()

/**
 * Hashes a key to a signed 32-bit integer, which V8 stores inline in the entry. The upper half is the number of the
 * entry's leaf.
 */
export function keyHash(key: string): number {
  scratch.rewind()
  scratch.string(key)
  return checksum32(scratch.bytes, 0, scratch.at, 0x6c656166) | 0
}

export function leafOf(key: string): number {
  return keyHash(key) >>> 16
}

const digested = new Writer()
/** The cell that was digested last, since a write digests its old and new siblings in turn. */
let digestedKey = ''
let digestedName = ''
let cellBytes = 0

/**
 * Computes into `lanes` the digest of a sibling, covering everything that a reader can see of it. For `name`, see
 * `cellKey`.
 */
export function digestSibling(key: string, name: string, sibling: Sibling): void {
  digested.rewind()
  if (key === digestedKey && name === digestedName) digested.at = cellBytes
  else {
    digested.string(key)
    digested.number(name.charCodeAt(0))
    digested.rawBinary(name, 1)
    digestedKey = key
    digestedName = name
    cellBytes = digested.at
  }
  digested.raw(originToBytes(sibling.origin))
  digested.number(sibling.seq)
  digested.number(sibling.time)
  digested.string(sibling.agent)
  digested.number(sibling.expires)
  digested.raw(sibling.value)
  hash128(digested.bytes, 0, digested.at, 0x736b6569, 0x6e2d6365, 0x6c6c2d31, 0)
}

export type Sum = Uint32Array

/** Adds the digest in `lanes` to the sum at offset `at`, or subtracts it. */
export function addDigest(sums: Sum, at: number, by: 1 | -1): void {
  for (let i = 0; i < 4; i++) sums[at + i] = (sums[at + i] as number) + by * (lanes[i] as number)
  sums[at + 4] = (sums[at + 4] as number) + by
}
const width = 5

const keys = new KeyWriter()

export class MerkleTree {
  readonly root: Sum = new Uint32Array(width)
  /**
   * Whether the tree was empty when it was created or loaded. If so, every non-empty leaf is in memory, and no rows
   * need to be read.
   */
  whole = true
  /** Whether all rows have been passed to `tell`, so that a leaf that is not in memory has no row. */
  #hasAllRows = false
  /** Whether the rows are known to add up to the root, so that a leaf without a row is empty. */
  #isProven = true
  readonly #space: number
  readonly #rows: RowReader
  /**
   * A hash table from leaf number to 1 + its index in `#sums`, with 0 for a free slot. It grows with the leaves in use.
   */
  #slots = new Uint32Array(64)
  #leaves = new Uint16Array(64)
  #sums: Sum = new Uint32Array(64 * width)
  #used = 0
  /** By index: 1 if the leaf has changes for the next flush. */
  #dirtyFlags: Uint8Array = new Uint8Array(64)
  /** By index: 1 if the leaf had no row. */
  #rowless: Uint8Array = new Uint8Array(64)
  #dirty: number[] = []

  constructor(space: number, rows: RowReader) {
    this.#space = space
    this.#rows = rows
  }

  /** Loads the root from the space's row when the replica opens. */
  load(reader: Reader): void {
    readSumFrom(reader, this.root)
    this.whole = this.root[4] === 0
    this.#isProven = this.whole
  }

  /** Adds the digest in `lanes` to a leaf and the root. */
  add(leaf: number): void {
    const at = this.#markDirty(leaf)
    addDigest(this.#sums, at, 1)
    addDigest(this.root, 0, 1)
  }

  /** Subtracts the digest in `lanes` from a leaf and the root. */
  subtract(leaf: number): void {
    const at = this.#markDirty(leaf)
    assertIntact((this.#sums[at + 4] as number) > 0, 'a leaf lacks what its cells say')
    addDigest(this.#sums, at, -1)
    addDigest(this.root, 0, -1)
  }

  /**
   * Loads a leaf from a scanned row, at a tenth of the cost of a point read. A leaf already in memory is newer, and is
   * left unchanged.
   */
  tell(key: Uint8Array, row: Uint8Array): void {
    const leaf = (key.at(-2) as number) * 256 + (key.at(-1) as number)
    if (this.#slots[this.#find(leaf)] === 0) this.#insert(leaf, row)
  }

  knowRows(): void {
    this.#hasAllRows = true
    const sum = new Uint32Array(width)
    for (let at = 0; at < this.#used * width; at++) {
      sum[at % width] = (sum[at % width] as number) + (this.#sums[at] as number)
    }
    this.#isProven = sum.every((lane, i) => lane === this.root[i])
  }

  /**
   * Reports whether the leaf was certainly empty when the tree was loaded, in which case all its keys have been written
   * since.
   */
  beganEmpty(leaf: number): boolean {
    if (!this.#isProven) return false
    const slot = this.#slots[this.#find(leaf)] as number
    return slot === 0 || this.#rowless[slot - 1] === 1
  }

  /** Stops inferring which rows exist from the tree's counts, which turned out to be wrong. */
  distrust(): void {
    this.whole = false
    this.#isProven = false
  }

  /** Loads a leaf, so that changing it needs no disk read. */
  touch(leaf: number): void {
    this.#read(leaf)
  }

  /** Adds the difference between the rows and the tree to a leaf and the root. */
  shift(leaf: number, by: Sum): void {
    const at = this.#markDirty(leaf)
    for (let i = 0; i < width; i++) {
      this.#sums[at + i] = (this.#sums[at + i] as number) + (by[i] as number)
      this.root[i] = (this.root[i] as number) + (by[i] as number)
    }
  }

  leaf(leaf: number): Sum {
    const at = this.#read(leaf) * width
    return this.#sums.slice(at, at + width)
  }

  /** Marks a leaf as changed, so that the next flush writes it. Returns where its sum begins in `#sums`. */
  #markDirty(leaf: number): number {
    const slot = this.#read(leaf)
    if (this.#dirtyFlags[slot] === 0) {
      this.#dirtyFlags[slot] = 1
      this.#dirty.push(leaf)
    }
    return slot * width
  }

  #read(leaf: number): number {
    const slot = this.#slots[this.#find(leaf)] as number
    if (slot !== 0) return slot - 1
    return this.#insert(leaf, this.whole || this.#hasAllRows ? undefined : this.#rows.get(this.#key(leaf)))
  }

  #insert(leaf: number, row: Uint8Array | undefined): number {
    const slot = this.#used++
    if (slot === this.#dirtyFlags.length) {
      this.#sums = grown(this.#sums)
      this.#dirtyFlags = grown(this.#dirtyFlags)
      this.#rowless = grown(this.#rowless)
      this.#leaves = grown(this.#leaves)
    }
    // Decode the row before registering the leaf, so that nothing has changed if it is corrupt.
    if (row !== undefined) readSum(row, this.#sums.subarray(slot * width, (slot + 1) * width))
    else this.#rowless[slot] = 1
    this.#leaves[slot] = leaf
    if (2 * this.#used > this.#slots.length && this.#slots.length < leafCount) this.#grow()
    this.#slots[this.#find(leaf)] = slot + 1
    return slot
  }

  /** The leaf's slot in `#slots`, or the free slot where it belongs. */
  #find(leaf: number): number {
    const last = this.#slots.length - 1
    if (last === leafCount - 1) return leaf
    let at = leaf & last
    for (let slot = this.#slots[at] as number; slot !== 0; slot = this.#slots[at] as number) {
      if (this.#leaves[slot - 1] === leaf) break
      at = (at + 1) & last
    }
    return at
  }

  #grow(): void {
    const before = this.#slots
    this.#slots = new Uint32Array(4 * before.length)
    for (const slot of before) if (slot !== 0) this.#slots[this.#find(this.#leaves[slot - 1] as number)] = slot
  }

  #key(leaf: number): Uint8Array {
    return keys.start(table.leaf).short(this.#space).raw(leafBytes(leaf)).bytes
  }

  flush(sink: RowSink): void {
    for (const leaf of this.#dirty) {
      const slot = this.#read(leaf)
      this.#dirtyFlags[slot] = 0
      const sums = this.#sums
      const at = slot * width
      if (sums[at + 4] === 0) {
        for (let i = 0; i < 4; i++) assertIntact(sums[at + i] === 0, 'an empty leaf has a sum')
        sink.del(this.#key(leaf))
        continue
      }
      scratch.rewind()
      writeSum(scratch, sums, at)
      sink.put(this.#key(leaf), views.first(scratch.bytes, scratch.at))
    }
    this.#dirty = []
  }
}

function grown<Numbers extends Uint8Array | Uint16Array | Uint32Array>(numbers: Numbers): Numbers {
  const larger = new (numbers.constructor as new (length: number) => Numbers)(2 * numbers.length)
  larger.set(numbers)
  return larger
}

const leafKey = new Uint8Array(2)

function leafBytes(leaf: number): Uint8Array {
  leafKey[0] = leaf >> 8
  leafKey[1] = leaf & 0xff
  return leafKey
}

/** Encodes a sum as its count, then four lanes of four bytes. */
export function writeSum(writer: Writer, sums: Uint32Array, at: number = 0): void {
  writer.number(sums[at + 4] as number)
  for (let i = 0; i < 4; i++) writer.word(sums[at + i] as number)
}

export function readSum(row: Uint8Array, into: Sum): void {
  const reader = new Reader(row)
  readSumFrom(reader, into)
  reader.finish()
}

function readSumFrom(reader: Reader, into: Sum): void {
  into[4] = reader.uint()
  for (let i = 0; i < 4; i++) into[i] = reader.word()
}
