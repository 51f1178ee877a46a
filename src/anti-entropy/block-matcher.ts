/**
 * The sender's part of the comparison that precedes a snapshot (see block-lister.ts). It leaves out of the snapshot
 * what the requester has:
 *
 * - Of a block whose fingerprint the requester has listed, only the cells beyond the requester's vector are sent.
 * - Other blocks are sent with all their siblings, so that the requester can tell what was removed. A sibling that the
 *   requester's vector covers is sent without its value, because the requester either has it or has removed it.
 */
import { bigEndianBytes, concatBytes } from '../base/encoding/bytes.ts'
import { Writer } from '../base/encoding/msgpack.ts'
import { SkeinError } from '../base/errors.ts'
import { wireLimits } from '../base/wire-limits.ts'
import { compareCells, type EncodedSibling } from '../crdt/encoded-sibling.ts'
import { covers, type ReadonlyVector } from '../crdt/version-vector.ts'
import { addDigest, digestEncoded, type Sum } from '../replica/merkle-tree.ts'
import type { SnapshotBlocks, SnapshotRequest } from '../wire/frame-types.ts'
import { BlockCutter, blockFingerprintBytes, omittedHeaderBytes, writeFingerprint } from './cell-blocks.ts'

/** Finds a fingerprint's position in a list. A `Map` would take four times the memory. */
class FingerprintIndex {
  readonly count: number
  readonly #list: Uint8Array
  /** A hash table with chaining. Both arrays hold a position plus 1, or 0 at the end of a chain. */
  readonly #heads: Uint32Array
  readonly #next: Uint32Array

  constructor(list: Uint8Array) {
    this.count = list.length / blockFingerprintBytes
    this.#list = list
    this.#heads = new Uint32Array(this.count + 1)
    this.#next = new Uint32Array(this.count)
    for (let position = 0; position < this.count; position++) {
      const bucket = this.#bucketOf(list, position * blockFingerprintBytes)
      this.#next[position] = this.#heads[bucket] as number
      this.#heads[bucket] = position + 1
    }
  }

  #bucketOf(bytes: Uint8Array, at: number): number {
    const hash = ((bytes[at] as number) << 16) | ((bytes[at + 1] as number) << 8) | (bytes[at + 2] as number)
    return hash % this.#heads.length
  }

  /** Looks up the fingerprint at the start of `bytes`. */
  find(bytes: Uint8Array): number | undefined {
    let link = this.#heads[this.#bucketOf(bytes, 0)] as number
    while (link !== 0 && !this.#isAt(link - 1, bytes)) link = this.#next[link - 1] as number
    return link === 0 ? undefined : link - 1
  }

  #isAt(position: number, bytes: Uint8Array): boolean {
    for (let at = 0; at < blockFingerprintBytes; at++)
      if (this.#list[position * blockFingerprintBytes + at] !== bytes[at]) return false
    return true
  }
}

const fingerprint = new Writer(blockFingerprintBytes)

export class BlockMatcher {
  /** Takes all siblings in the leaves that differ. */
  readonly cutter: BlockCutter
  readonly #session: number
  readonly #seen: ReadonlyVector
  readonly #send: (sibling: EncodedSibling) => void
  #parts: Uint8Array[] = []
  #partsBytes = 0
  #seq = 0
  #index = new FingerprintIndex(new Uint8Array(0))
  /** A bit for each listed block. */
  #matched = new Uint8Array(0)
  /** The digest of the siblings that were sent without their values, minus the digest of what was sent for them. */
  readonly #omittedValues: Sum = new Uint32Array(5)
  #omittedCount = 0
  readonly #paths = new Writer()

  constructor({ session, vector }: SnapshotRequest, blockBytes: number, send: (sibling: EncodedSibling) => void) {
    this.#session = session
    this.#seen = new Map(vector.map(({ origin, seq }) => [origin, seq]))
    this.#send = send
    this.cutter = new BlockCutter(this.#seen, blockBytes, (siblings, sum) => this.#onBlock(siblings, sum))
  }

  /** Takes the next part of the requester's list, and ignores a repeated one. Throws `malformed`. */
  listed({ seq, fingerprints, isVoid, last }: SnapshotBlocks): void {
    if (seq <= this.#seq) return
    if (seq !== this.#seq + 1) throw new SkeinError('malformed', 'list of blocks out of order')
    this.#seq = seq
    if (fingerprints.length % blockFingerprintBytes !== 0)
      throw new SkeinError('malformed', 'list of blocks has an incomplete fingerprint')
    this.#partsBytes += fingerprints.length
    if (this.#partsBytes > wireLimits.snapshotBlocks * blockFingerprintBytes)
      throw new SkeinError('malformed', 'list of blocks is too long')
    if (isVoid) this.#parts = []
    else if (fingerprints.length > 0) this.#parts.push(fingerprints.slice())
    if (!last) return
    this.#index = new FingerprintIndex(concatBytes(this.#parts))
    this.#matched = new Uint8Array(Math.ceil(this.#index.count / 8))
    this.#parts = []
  }

  #onBlock(siblings: readonly EncodedSibling[], sum: Sum): void {
    const isMatched = this.#match(siblings, sum)
    if (!isMatched)
      for (let i = 0; i < 5; i++) this.#omittedValues[i] = (this.#omittedValues[i] as number) + (sum[i] as number)
    for (const sibling of siblings) {
      if (!covers(this.#seen, sibling)) this.#send(sibling)
      else if (!isMatched) this.#sendWithoutValue(sibling)
    }
  }

  #match(siblings: readonly EncodedSibling[], sum: Sum): boolean {
    if (sum[4] === 0 || (sum[4] !== siblings.length && this.#hasMixedCell(siblings))) return false
    fingerprint.rewind()
    writeFingerprint(fingerprint, sum, this.#session, blockFingerprintBytes)
    const block = this.#index.find(fingerprint.bytes)
    if (block === undefined) return false
    this.#matched[block >> 3] = (this.#matched[block >> 3] as number) | (1 << (block & 7))
    return true
  }

  /**
   * Reports whether a cell has a new sibling beside one that the requester has seen. Such a block must not match,
   * because a sibling that is missing from a sent cell counts as removed.
   */
  #hasMixedCell(siblings: readonly EncodedSibling[]): boolean {
    return siblings.some((sibling, at) => {
      const next = siblings[at + 1]
      if (next === undefined || covers(this.#seen, sibling) === covers(this.#seen, next)) return false
      return compareCells(sibling, next) === 0
    })
  }

  #sendWithoutValue(sibling: EncodedSibling): void {
    this.#paths.rawPart(sibling.bytes, sibling.pathFrom, sibling.pathTo)
    this.#paths.nil()
    const bytes = this.#paths.finish()
    const pathTo = bytes.length - 1
    const bare = { ...sibling, bytes, pathFrom: 0, pathTo, valueFrom: pathTo, valueTo: bytes.length }
    digestEncoded(bare)
    addDigest(this.#omittedValues, 0, -1)
    this.#omittedCount++
    this.#send(bare)
  }

  /** The `omitted` field of the last chunk. */
  get omitted(): Uint8Array {
    return concatBytes([
      bigEndianBytes(this.#omittedValues.with(4, this.#omittedCount), omittedHeaderBytes),
      this.#matched,
    ])
  }
}
