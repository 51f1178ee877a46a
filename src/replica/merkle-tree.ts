/**
 * The Merkle tree of a space, updated in O(1) per write. It has 65,536 leaves, and all cells of an entry belong to the
 * leaf of its key. Each leaf holds the number of cell values (siblings) in it, and the sum of their digests as four
 * 32-bit words. As in Riak's TicTac tree, a write adds the digests of new siblings and subtracts those of superseded
 * ones, and each upper level is a sum of leaves.
 *
 * Only non-empty leaves have a row, and only leaves that have been used are in memory. A sum of digests detects
 * accidental differences, but not cells that a writer crafts to collide; see
 * docs/internals/decisions/cells.md#digests-and-the-merkle-tree.
 */
import { checksum32, hash128, lanes } from '../base/encoding/murmur-hash.ts'
import { Reader, Writer } from '../base/encoding/msgpack.ts'
import { SkeinError } from '../base/errors.ts'
import type { RowReader, RowSink } from '../base/row-interfaces.ts'
import type { Sibling, Stamp } from '../crdt/cell-model-and-merge.ts'
import type { EncodedSibling } from '../crdt/encoded-sibling.ts'
import { originToBytes } from '../crdt/version-vector.ts'
import { KeyWriter, Views, table } from './rows/row-keys.ts'

export const leafCount = 65_536

const scratch = new Writer()
const views = new Views()

/**
 * Hashes a key to a signed 32-bit integer, which V8 stores inline in the entry. The upper 16 bits are the number of the
 * entry's Merkle leaf.
 */
export function keyHash(key: string): number {
  scratch.rewind()
  scratch.string(key)
  return checksum32(scratch.bytes, 0, scratch.at, 0x6c656166) | 0
}

export function leafOf(key: string): number {
  return keyHash(key) >>> 16
}

/** Returns the number of the leaf whose row has this key. */
export function leafOfRow(rowKey: Uint8Array): number {
  return (rowKey.at(-2) as number) * 256 + (rowKey.at(-1) as number)
}

const digested = new Writer()
/**
 * Remembers which cell's key and name are already encoded at the start of the `digested` buffer, and how many bytes
 * they take. A write digests the old and new siblings of the same cell in turn, so that prefix can be reused.
 */
let digestedKey = ''
let digestedName = ''
let cellBytes = 0

/**
 * Computes the digest of a sibling into the shared buffer `lanes`. The digest covers everything that a reader can see
 * of the sibling. For `name`, see `cellKey`.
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
  writeStamp(sibling)
  digested.raw(sibling.value)
  hashDigested()
}

/** Computes the same digest as `digestSibling`, for a sibling that is still encoded. */
export function digestEncoded(sibling: EncodedSibling): void {
  const { bytes } = sibling
  // No cell has an empty name, so the next call of `digestSibling` does not reuse the buffer's prefix.
  digestedName = ''
  digested.rewind()
  digested.string(sibling.key)
  digested.number(sibling.type)
  digested.rawPart(bytes, sibling.pathFrom, sibling.pathTo)
  writeStamp(sibling)
  digested.rawPart(bytes, sibling.valueFrom, sibling.valueTo)
  hashDigested()
}

function writeStamp({ origin, seq, time, agent, expires }: Stamp): void {
  digested.raw(originToBytes(origin))
  digested.number(seq)
  digested.number(time)
  digested.string(agent)
  digested.number(expires)
}

function hashDigested(): void {
  hash128(digested.bytes, 0, digested.at, 0x736b6569, 0x6e2d6365, 0x6c6c2d31, 0)
}

export type Sum = Uint32Array

/**
 * Adds (`by` = 1) or subtracts (`by` = -1) one sibling in the Merkle sum at offset `at` of `sums`. The sibling's digest
 * must be in the shared buffer `lanes`, where `digestSibling` leaves it.
 */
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
  /** Whether every leaf row has been passed to `loadLeaf`. If so, a leaf that is not in memory has no row. */
  #hasAllRows = false
  /**
   * Whether the leaf rows on disk are known to add up to the root. Only then does a missing row prove that a leaf is
   * empty.
   */
  #isProven = true
  readonly #space: number
  readonly #rows: RowReader
  /**
   * An open-addressing hash table that finds a leaf in memory by its number. Each element is the leaf's index in
   * `#sums` plus 1, or 0 if the element is free. The table grows with the number of leaves in use.
   */
  #slots = new Uint32Array(64)
  #leaves = new Uint16Array(64)
  #sums: Sum = new Uint32Array(64 * width)
  #used = 0
  /** For each leaf in memory, by its index in `#sums`: 1 if the leaf has changes for the next flush. */
  #dirtyFlags: Uint8Array = new Uint8Array(64)
  /** For each leaf in memory, by its index in `#sums`: 1 if the leaf had no row when it was loaded. */
  #rowless: Uint8Array = new Uint8Array(64)
  #dirty: number[] = []

  constructor(space: number, rows: RowReader) {
    this.#space = space
    this.#rows = rows
  }

  /** Loads the root from the space's row when the replica opens. */
  load(reader: Reader): void {
    readSumFrom(reader, this.root)
    this.whole = this.root.every((lane) => lane === 0)
    this.#isProven = this.whole
  }

  /** Adds the digest that `digestSibling` computed last to a leaf and to the root. */
  add(leaf: number): void {
    const at = this.#markDirty(leaf)
    addDigest(this.#sums, at, 1)
    addDigest(this.root, 0, 1)
  }

  /** Subtracts the digest that `digestSibling` computed last from a leaf and from the root. */
  subtract(leaf: number): void {
    const at = this.#markDirty(leaf)
    addDigest(this.#sums, at, -1)
    addDigest(this.root, 0, -1)
  }

  /** Subtracts the sum of many siblings from a leaf and from the root. */
  subtractSum(leaf: number, sum: Sum): void {
    this.shift(
      leaf,
      sum.map((lane) => -lane),
    )
  }

  /**
   * Loads a leaf from a row that a range scan returned, which costs a tenth of reading the row by key. Does nothing if
   * the leaf is already in memory, because that copy is newer.
   */
  loadLeaf(key: Uint8Array, row: Uint8Array): void {
    const leaf = leafOfRow(key)
    if (this.#slots[this.#find(leaf)] === 0) this.#insert(leaf, row)
  }

  markRowsComplete(): void {
    this.#hasAllRows = true
    const sum = new Uint32Array(width)
    for (let at = 0; at < this.#used * width; at++) {
      sum[at % width] = (sum[at % width] as number) + (this.#sums[at] as number)
    }
    this.#isProven = sum.every((lane, i) => lane === this.root[i])
  }

  /**
   * Reports whether the leaf was certainly empty when the tree was loaded. If so, all entries of the leaf were written
   * by this process, and the Bloom filter of keys covers them.
   */
  wasInitiallyEmpty(leaf: number): boolean {
    if (!this.#isProven) return false
    const slot = this.#slots[this.#find(leaf)] as number
    return slot === 0 || this.#rowless[slot - 1] === 1
  }

  /** Loads a leaf, so that changing it needs no disk read. */
  touch(leaf: number): void {
    this.#read(leaf)
  }

  /** Adds `by` to a leaf and to the root. */
  shift(leaf: number, by: Sum): void {
    const at = this.#markDirty(leaf)
    for (let i = 0; i < width; i++) {
      this.#sums[at + i] = (this.#sums[at + i] as number) + (by[i] as number)
      this.root[i] = (this.root[i] as number) + (by[i] as number)
    }
  }

  /** Overwrites some leaves, and adds `rootBy` to the root. */
  correct(leaves: ReadonlyMap<number, Sum>, rootBy: Sum): void {
    for (const [leaf, sum] of leaves) {
      const at = this.#markDirty(leaf)
      this.#sums.set(sum, at)
    }
    for (let i = 0; i < width; i++) this.root[i] = (this.root[i] as number) + (rootBy[i] as number)
    // An empty leaf no longer proves that it has no entry rows.
    this.whole = this.#isProven = false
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
    return this.#insert(leaf, this.whole || this.#hasAllRows ? undefined : this.#readRow(leaf))
  }

  /** An unreadable leaf counts as empty. The root stays right, and the next check of the rows rewrites the leaf. */
  #readRow(leaf: number): Uint8Array | undefined {
    try {
      return this.#rows.get(this.#key(leaf))
    } catch (error) {
      if (!(error instanceof SkeinError) || error.code !== 'store_corrupt') throw error
      return undefined
    }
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
    if (row !== undefined && row.length > 0) readSum(row, this.#sums.subarray(slot * width, (slot + 1) * width))
    else this.#rowless[slot] = 1
    this.#leaves[slot] = leaf
    if (2 * this.#used > this.#slots.length && this.#slots.length < leafCount) this.#grow()
    this.#slots[this.#find(leaf)] = slot + 1
    return slot
  }

  /** Returns the position of a leaf in the hash table `#slots`, or the free position at which to insert it. */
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
      // A leaf without siblings has a sum only if a row was wrong. It is kept, so that a check finds the leaf.
      if (sums[at + 4] === 0 && sums.subarray(at, at + 4).every((lane) => lane === 0)) {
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

/** Encodes a Merkle leaf or root: the number of siblings, then the sum of their digests as four 32-bit words. */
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
