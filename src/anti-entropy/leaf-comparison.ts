/**
 * Finds the leaf ranges in which two Merkle trees differ, in two levels. The request has a sum for each of a few wide
 * ranges. The sender divides those that differ into subranges, and responds with a fingerprint of each.
 */
import { equalBytes } from '../base/encoding/bytes.ts'
import { Writer } from '../base/encoding/msgpack.ts'
import { leafCount } from '../replica/merkle-tree.ts'
import { LeafRanges } from '../replica/snapshots/snapshot-merge.ts'
import { writeFingerprint } from './cell-blocks.ts'
import type { MerkleSums } from './row-scan.ts'

export const subrangesPerRange = 16
/** The bytes that the subranges of one range take in a bitmap. */
const bitmapBytes = subrangesPerRange / 8
const fingerprintBytes = 4

function membersOf({ width, bits }: LeafRanges): number[] {
  const all = Array.from({ length: width }, (_, range) => range)
  return all.filter((range) => ((bits[range >> 3] as number) & (1 << (range & 7))) !== 0)
}

/** Returns the fingerprints of the subranges of `ranges`, in order. */
export function subrangeFingerprints(sums: MerkleSums, ranges: LeafRanges, session: number): Uint8Array {
  const leavesPerSubrange = leafCount / ranges.width / subrangesPerRange
  const fingerprints = new Writer()
  for (const range of membersOf(ranges)) {
    for (let subrange = range * subrangesPerRange; subrange < (range + 1) * subrangesPerRange; subrange++) {
      const sum = sums.between(subrange * leavesPerSubrange, (subrange + 1) * leavesPerSubrange)
      writeFingerprint(fingerprints, sum, session, fingerprintBytes)
    }
  }
  return fingerprints.finish()
}

/** Compares two results of `subrangeFingerprints`. Returns a bit for each fingerprint, which is set if they differ. */
export function differingSubranges(mine: Uint8Array, theirs: Uint8Array): Uint8Array {
  const bits = new Uint8Array(mine.length / fingerprintBytes / 8)
  for (let at = 0; at < 8 * bits.length; at++) {
    const [from, to] = [at * fingerprintBytes, (at + 1) * fingerprintBytes]
    if (!equalBytes(mine.subarray(from, to), theirs.subarray(from, to)))
      bits[at >> 3] = (bits[at >> 3] as number) | (1 << (at & 7))
  }
  return bits
}

/** Returns the subranges of `ranges` that `differing` selects, or undefined if it has the wrong length. */
export function narrowRanges(ranges: LeafRanges, differing: Uint8Array): LeafRanges | undefined {
  const members = membersOf(ranges)
  if (differing.length !== bitmapBytes * members.length) return undefined
  const bits = new Uint8Array(bitmapBytes * ranges.width)
  for (const [at, range] of members.entries())
    bits.set(differing.subarray(at * bitmapBytes, (at + 1) * bitmapBytes), range * bitmapBytes)
  return new LeafRanges(bits)
}

/** Returns the share of all leaves that are in `ranges`. */
export function shareOfLeaves(ranges: LeafRanges): number {
  return membersOf(ranges).length / ranges.width
}
