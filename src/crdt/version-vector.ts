/**
 * Dots, origins and version vectors, which identify writes and record which have been seen. Nothing here depends on a
 * CRDT type.
 */
import { assert } from '../base/assert.ts'
import { fromHex, idText } from '../base/encoding/bytes.ts'
import { limits } from '../base/limits.ts'
import type { Reader, Writer } from '../base/encoding/msgpack.ts'

declare const originBrand: unique symbol
/**
 * One writer in a version vector: a node in one epoch. It has 32 hexadecimal digits: 8 bytes of the node's identity,
 * then 8 random bytes for the epoch. It is a string so that equal origins compare quickly.
 */
export type OriginId = string & { readonly [originBrand]: true }

export const originBytes = 16

export function originId(text: string): OriginId {
  assert(/^[0-9a-f]{32}$/.test(text), 'an origin is 32 hexadecimal digits')
  return text as OriginId
}

/** Returns the node id within an origin, which is the same in all epochs of that node. */
export function nodeOf(origin: OriginId): string {
  return origin.slice(0, 16)
}

/** Identifies one delta, uniquely and forever. Sequence numbers start at 1. */
export interface Dot {
  readonly origin: OriginId
  readonly seq: number
}

export function compareDots(a: Dot, b: Dot): number {
  if (a.origin !== b.origin) return a.origin < b.origin ? -1 : 1
  return a.seq - b.seq
}

/** A version vector. Maps each origin to the highest contiguous sequence number applied. A missing origin means 0. */
export type Vector = Map<OriginId, number>
export type ReadonlyVector = ReadonlyMap<OriginId, number>

/** The part of a vector that `covers` needs. */
export type Seen = Pick<ReadonlyVector, 'get'>

export function covers(vector: Seen, dot: Dot): boolean {
  return dot.seq <= (vector.get(dot.origin) ?? 0)
}

/** Merges `from` into `into` by taking the pointwise maximum. */
export function joinVector(into: Vector, from: ReadonlyVector): void {
  for (const [origin, seq] of from) if (seq > (into.get(origin) ?? 0)) into.set(origin, seq)
}

/** Returns a copy of a vector that also covers these dots. */
export function withDots(vector: ReadonlyVector, dots: readonly Dot[]): ReadonlyVector {
  const raised = new Map(vector)
  for (const dot of dots) if (!covers(raised, dot)) raised.set(dot.origin, dot.seq)
  return raised
}

/** Returns how many of the deltas that `vector` covers `other` lacks. */
export function countMissing(vector: Iterable<readonly [OriginId, number]>, other: Seen): number {
  let count = 0
  for (const [origin, seq] of vector) count += Math.max(0, seq - (other.get(origin) ?? 0))
  return count
}

/**
 * A cache of the binary form of each origin. It must hold all origins of a space: they are visited cyclically, so a
 * smaller cache would never hit.
 */
const bytesOfOrigin = new Map<OriginId, Uint8Array>()
let latest: OriginId | undefined
let latestBytes: Uint8Array = new Uint8Array(0)

/** The 16 bytes of an origin. The array is shared: do not change it. */
export function originToBytes(origin: OriginId): Uint8Array {
  if (origin === latest) return latestBytes
  let bytes = bytesOfOrigin.get(origin)
  if (bytes === undefined) {
    bytes = fromHex(origin)
    if (bytesOfOrigin.size >= limits.frameOrigins) bytesOfOrigin.clear()
    bytesOfOrigin.set(origin, bytes)
  }
  latest = origin
  latestBytes = bytes
  return bytes
}

export function writeOrigin(writer: Writer, origin: OriginId): void {
  writer.bin(originToBytes(origin))
}

export function readOrigin(reader: Reader): OriginId {
  if (reader.binHeader() !== originBytes) reader.fail('origin has the wrong length')
  const { bytes, at } = reader
  reader.at = at + originBytes
  return idText(bytes, at, reader.at) as OriginId
}
