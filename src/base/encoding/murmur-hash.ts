/**
 * MurmurHash3 x86_128 (Austin Appleby, public domain), used to hash cells, chains and rows. It is fast in plain
 * JavaScript. It detects accidental corruption but does not resist crafted collisions; see
 * docs/internals/decisions/cells.md#digests-and-the-merkle-tree.
 */

/** The result of hash128: four words, valid until the next call. */
export const lanes: Uint32Array = new Uint32Array(4)

const C1 = 0x239b961b
const C2 = 0xab0e9789
const C3 = 0x38b34ae5
const C4 = 0xa1e38b93

function mix(h: number): number {
  h = Math.imul(h ^ (h >>> 16), 0x85ebca6b)
  h = Math.imul(h ^ (h >>> 13), 0xc2b2ae35)
  return h ^ (h >>> 16)
}

function word(bytes: Uint8Array, at: number): number {
  return (
    (bytes[at] as number) |
    ((bytes[at + 1] as number) << 8) |
    ((bytes[at + 2] as number) << 16) |
    ((bytes[at + 3] as number) << 24)
  )
}

/**
 * The hash reads four bytes at once through a DataView. Creating a DataView takes longer than hashing a cell, so two
 * are cached:
 * - `fullView` is for the last input that spanned its whole ArrayBuffer, usually the array of a `Writer`.
 * - `partialView` is for the last input that was a slice of a larger ArrayBuffer.
 */
let fullArray: Uint8Array = new Uint8Array(0)
let fullView: DataView = new DataView(fullArray.buffer)
let partialView: DataView = fullView
let partialBuffer: ArrayBufferLike = fullArray.buffer

function viewOf(bytes: Uint8Array): DataView {
  if (bytes === fullArray) return fullView
  const { buffer } = bytes
  if (buffer === partialBuffer) return partialView
  const view = new DataView(buffer)
  if (bytes.length === buffer.byteLength) {
    fullArray = bytes
    fullView = view
  } else {
    partialView = view
    partialBuffer = buffer
  }
  return view
}

/** Hashes bytes[start, end) with a seed of four words, and leaves the result in `lanes`. */
export function hash128(
  bytes: Uint8Array,
  start: number,
  end: number,
  seed1: number,
  seed2: number,
  seed3: number,
  seed4: number,
): void {
  let h1 = seed1 | 0
  let h2 = seed2 | 0
  let h3 = seed3 | 0
  let h4 = seed4 | 0
  const view = viewOf(bytes)
  const { byteOffset } = bytes
  const length = end - start
  let at = byteOffset + start
  for (const stop = byteOffset + end - 15; at < stop; at += 16) {
    let k = Math.imul(view.getInt32(at, true), C1)
    h1 ^= Math.imul((k << 15) | (k >>> 17), C2)
    h1 = ((h1 << 19) | (h1 >>> 13)) + h2
    h1 = (Math.imul(h1, 5) + 0x561ccd1b) | 0
    k = Math.imul(view.getInt32(at + 4, true), C2)
    h2 ^= Math.imul((k << 16) | (k >>> 16), C3)
    h2 = ((h2 << 17) | (h2 >>> 15)) + h3
    h2 = (Math.imul(h2, 5) + 0x0bcaa747) | 0
    k = Math.imul(view.getInt32(at + 8, true), C3)
    h3 ^= Math.imul((k << 17) | (k >>> 15), C4)
    h3 = ((h3 << 15) | (h3 >>> 17)) + h4
    h3 = (Math.imul(h3, 5) + 0x96cd1c35) | 0
    k = Math.imul(view.getInt32(at + 12, true), C4)
    h4 ^= Math.imul((k << 18) | (k >>> 14), C1)
    h4 = ((h4 << 13) | (h4 >>> 19)) + h1
    h4 = (Math.imul(h4, 5) + 0x32ac3b17) | 0
  }
  at -= byteOffset
  const rest = end - at
  if (rest > 0) {
    let k1 = 0
    let k2 = 0
    let k3 = 0
    let k4 = 0
    for (let i = 0; i < rest; i++) {
      const byte = (bytes[at + i] as number) << ((i & 3) * 8)
      if (i < 4) k1 |= byte
      else if (i < 8) k2 |= byte
      else if (i < 12) k3 |= byte
      else k4 |= byte
    }
    if (rest > 12) {
      k4 = Math.imul(k4, C4)
      h4 ^= Math.imul((k4 << 18) | (k4 >>> 14), C1)
    }
    if (rest > 8) {
      k3 = Math.imul(k3, C3)
      h3 ^= Math.imul((k3 << 17) | (k3 >>> 15), C4)
    }
    if (rest > 4) {
      k2 = Math.imul(k2, C2)
      h2 ^= Math.imul((k2 << 16) | (k2 >>> 16), C3)
    }
    k1 = Math.imul(k1, C1)
    h1 ^= Math.imul((k1 << 15) | (k1 >>> 17), C2)
  }
  h1 ^= length
  h2 ^= length
  h3 ^= length
  h4 ^= length
  h1 = (h1 + h2 + h3 + h4) | 0
  h2 = (h2 + h1) | 0
  h3 = (h3 + h1) | 0
  h4 = (h4 + h1) | 0
  h1 = mix(h1)
  h2 = mix(h2)
  h3 = mix(h3)
  h4 = mix(h4)
  h1 = (h1 + h2 + h3 + h4) | 0
  lanes[0] = h1
  lanes[1] = h2 + h1
  lanes[2] = h3 + h1
  lanes[3] = h4 + h1
}

/** One step of MurmurHash3 x86_32. */
function mixWord(h: number, k: number): number {
  h ^= scramble(k)
  h = (h << 13) | (h >>> 19)
  return (Math.imul(h, 5) + 0xe6546b64) | 0
}

function scramble(k: number): number {
  k = Math.imul(k, 0xcc9e2d51)
  return Math.imul((k << 15) | (k >>> 17), 0x1b873593)
}

/** MurmurHash3 x86_32 of bytes[start, end). To continue over several pieces, pass the last result as the seed. */
export function checksum32(bytes: Uint8Array, start: number, end: number, seed: number): number {
  let h = seed | 0
  let at = start
  for (const stop = end - 3; at < stop; at += 4) h = mixWord(h, word(bytes, at))
  let k = 0
  for (let i = end - 1; i >= at; i--) k = (k << 8) | (bytes[i] as number)
  if (end > at) h ^= scramble(k)
  return mix(h ^ (end - start)) >>> 0
}

/** Like `checksum32`, but twice as fast for bytes that already have a DataView. */
export function checksumView(view: DataView, start: number, end: number, seed: number): number {
  let h = seed | 0
  let at = start
  for (const stop = end - 3; at < stop; at += 4) h = mixWord(h, view.getInt32(at, true))
  let k = 0
  for (let i = end - 1; i >= at; i--) k = (k << 8) | view.getUint8(i)
  if (end > at) h ^= scramble(k)
  return mix(h ^ (end - start)) >>> 0
}
