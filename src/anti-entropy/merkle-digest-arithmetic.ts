/**
 * Helpers for encoding, comparing and updating Merkle digests. A digest (`Sum`) summarizes a set of siblings in five
 * 32-bit numbers. The first four are the element-wise sum of the siblings' hashes, and the fifth is the number of
 * siblings.
 */
import { bigEndianBytes } from '../base/encoding/bytes.ts'
import type { Sum } from '../replica/merkle-tree.ts'

/**
 * Returns the first `length` bytes of a Merkle root. A `digest` frame carries 8 bytes. A `snapshot-begin` frame carries
 * all 16, because the receiver verifies the snapshot against them.
 */
export function rootBytes(root: Sum, length: number = 8): Uint8Array {
  return bigEndianBytes(root, length)
}

/** Decodes a 16-byte Merkle root and its sibling count into a `Sum`. */
export function decodeSum(root: Uint8Array, count: number): Sum {
  const view = new DataView(root.buffer, root.byteOffset, 16)
  return Uint32Array.of(view.getUint32(0), view.getUint32(4), view.getUint32(8), view.getUint32(12), count)
}

export function sameSum(a: Sum, b: Sum): boolean {
  return a.every((lane, at) => lane === b[at])
}

/**
 * Replaces the part `b` of the Merkle digest `a` with `c`. Digests are additive, so the result is a - b + c for each
 * element.
 */
export function replaceInSum(a: Sum, b: Sum, c: Sum): Sum {
  return a.map((lane, at) => lane - (b[at] as number) + (c[at] as number))
}
