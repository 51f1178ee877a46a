/**
 * A sibling whose path and value are still in the bytes that they were read from. Snapshot transfer moves siblings from
 * rows to chunks and back in this form, because a string for each path and a typed array for each value would cost more
 * than the copying itself.
 */
import type { Stamp, TypeId } from './cell-model-and-merge.ts'

export interface EncodedSibling extends Stamp {
  readonly key: string
  readonly type: TypeId
  /** Holds the encoded path at [pathFrom, pathTo) and the encoded value at [valueFrom, valueTo). */
  readonly bytes: Uint8Array
  readonly pathFrom: number
  readonly pathTo: number
  readonly valueFrom: number
  readonly valueTo: number
}

/** Orders the cells of two siblings of one entry: by type, then by path. Returns 0 for siblings of the same cell. */
export function compareCells(a: EncodedSibling, b: EncodedSibling): number {
  if (a.type !== b.type) return a.type - b.type
  const aLength = a.pathTo - a.pathFrom
  const bLength = b.pathTo - b.pathFrom
  for (let i = 0; i < aLength && i < bLength; i++) {
    const order = (a.bytes[a.pathFrom + i] as number) - (b.bytes[b.pathFrom + i] as number)
    if (order !== 0) return order
  }
  return aLength - bLength
}
