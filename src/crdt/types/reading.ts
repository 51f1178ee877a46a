/**
 * Shared helpers for reading cells. A faulty peer can put any canonical value into a cell, so no type trusts cell
 * contents. All replicas skip unreadable content identically.
 */
import { Writer, tryDecodeValue } from '../../base/msgpack.ts'
import type { Value } from '../../base/value.ts'
import { compareSiblings, pathValue, type Path, type Sibling, type Siblings } from '../merge-cell.ts'
import { written, type Written } from '../type.ts'

/** Decodes a sibling's value, or returns undefined if the bytes are not canonical. */
export function valueOf({ value }: Pick<Sibling, 'value'>): Value | undefined {
  return tryDecodeValue(value)
}

const memoWriter = new Writer(4096)

/**
 * Copies a value for storage in a memo. Values are views into large pages that every write replaces, and a view would
 * pin the whole page in memory.
 */
export function copyForMemo(value: Uint8Array): Uint8Array {
  memoWriter.begin()
  memoWriter.reserve(value.length)
  memoWriter.raw(value)
  return memoWriter.finish()
}

/**
 * Deep-freezes a value that a memo shares with all readers. Returns whether it contains bytes, which cannot be frozen
 * and must be copied for each reader.
 */
export function freeze(value: unknown): boolean {
  if (typeof value !== 'object' || value === null) return false
  if (value instanceof Uint8Array) return true
  let hasBytes = false
  for (const part of Object.values(value)) if (freeze(part)) hasBytes = true
  Object.freeze(value)
  return hasBytes
}

/** A deep copy that is frozen like the original. */
export function copyOf<T>(value: T): T
export function copyOf(value: unknown): unknown {
  if (typeof value !== 'object' || value === null) return value
  if (value instanceof Uint8Array) return value.slice()
  if (Array.isArray(value)) return Object.freeze(value.map((part: unknown) => copyOf(part)))
  return Object.freeze(Object.fromEntries(Object.entries(value).map(([name, part]) => [name, copyOf(part)])))
}

export function valueOfPath(path: Path): Value | undefined {
  try {
    return pathValue(path)
  } catch {
    return undefined
  }
}

/** The readable siblings, from oldest to newest. */
export function readableSiblings(siblings: Siblings): Written<Value>[] {
  const readable: Written<Value>[] = []
  for (const sibling of siblings) {
    const value = valueOf(sibling)
    if (value !== undefined) readable.push(written(sibling, value))
  }
  return readable
}

/** A losing sibling, and the value that readers see for it. */
export interface Loser {
  readonly sibling: Sibling
  readonly shown: unknown
}

/** The values that `concurrent` lists, the most recent first. */
export function mostRecentFirst(losers: Loser[]): readonly Written<unknown>[] {
  return losers
    .sort((a, b) => compareSiblings(b.sibling, a.sibling))
    .map(({ sibling, shown }) => written(sibling, shown))
}
