/**
 * Cuts the cells of a scan into blocks, the units in which two replicas compare the Merkle leaves that differ. A block
 * is a small entry, or a run of the cells of a larger one. Its end depends only on the digests of its siblings
 * (content-defined chunking), so both replicas cut equal cells alike without exchanging a key or a path.
 */
import { Writer } from '../base/encoding/msgpack.ts'
import { hash128, lanes } from '../base/encoding/murmur-hash.ts'
import { compareCells, type EncodedSibling } from '../crdt/encoded-sibling.ts'
import { covers, type ReadonlyVector } from '../crdt/version-vector.ts'
import { addDigest, digestEncoded, type Sum } from '../replica/merkle-tree.ts'

/**
 * Two different blocks have the same fingerprint in about one of 10,000 comparisons of a million entries. The check of
 * the Merkle root then fails, and the next session has other fingerprints.
 */
export const blockFingerprintBytes = 6
/** The part of a last chunk's `omitted` before its bitmap: a digest, and the number of omitted values. */
export const omittedHeaderBytes = 20
/** What a sibling counts toward the size of its block, besides its path and value. */
const stampBytes = 16
/** A block ends at the latest when it is this many times as large as the average. */
const maxBlockFactor = 32

const words = new Writer(16)

/** Appends the first `length` bytes of a hash of a sum. The hash differs from session to session. */
export function writeFingerprint(into: Writer, sum: Sum, session: number, length: number): void {
  words.rewind()
  for (let lane = 0; lane < 4; lane++) words.word(sum[lane] as number)
  hash128(words.bytes, 0, words.at, session >>> 0, 0, 0, 0)
  for (let at = 0; at < length; at++) into.byte(((lanes[at >> 2] as number) >>> (24 - 8 * (at & 3))) & 0xff)
}

/** `sum` is the digest of those siblings that the requester has seen. It is valid only during the call. */
type BlockVisitor = (siblings: readonly EncodedSibling[], sum: Sum) => void

export class BlockCutter {
  /** The digest of all siblings that were added. */
  readonly total: Sum = new Uint32Array(5)
  readonly #seen: ReadonlyVector
  readonly #blockBytes: number
  readonly #visit: BlockVisitor
  readonly #sum: Sum = new Uint32Array(5)
  #siblings: EncodedSibling[] = []
  #sizeBytes = 0
  /** Whether the block ends with the current cell. */
  #isFull = false

  /**
   * `seen` is the requester's version vector. A sibling beyond it changes neither the digest nor the end of its block,
   * so a block to which cells were only added still matches the requester's.
   */
  constructor(seen: ReadonlyVector, blockBytes: number, visit: BlockVisitor) {
    this.#seen = seen
    this.#blockBytes = blockBytes
    this.#visit = visit
  }

  /** Siblings must be added in snapshot order. */
  add(sibling: EncodedSibling): void {
    const last = this.#siblings.at(-1)
    if (last !== undefined && (last.key !== sibling.key || (this.#isFull && compareCells(last, sibling) !== 0)))
      this.flush()
    const sizeBytes = stampBytes + (sibling.pathTo - sibling.pathFrom) + (sibling.valueTo - sibling.valueFrom)
    this.#siblings.push(sibling)
    this.#sizeBytes += sizeBytes
    this.#isFull ||= this.#sizeBytes >= maxBlockFactor * this.#blockBytes
    digestEncoded(sibling)
    addDigest(this.total, 0, 1)
    if (!covers(this.#seen, sibling)) return
    addDigest(this.#sum, 0, 1)
    this.#isFull ||= (lanes[3] as number) % this.#blockBytes < sizeBytes
  }

  /** Ends the current block, if it holds anything. */
  flush(): void {
    if (this.#siblings.length === 0) return
    this.#visit(this.#siblings, this.#sum)
    this.#siblings = []
    this.#sum.fill(0)
    this.#sizeBytes = 0
    this.#isFull = false
  }
}
