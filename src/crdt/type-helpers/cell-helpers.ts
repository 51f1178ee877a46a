/**
 * Shared helpers for reading cells. A faulty peer can put any canonical value into a cell, so no type trusts cell
 * contents. All replicas skip unreadable content identically.
 */
import { Writer, tryDecodeValue } from '../../base/encoding/msgpack.ts'
import type { Value } from '../../base/encoding/value.ts'
import { compareSiblings, pathValue, type Path, type Sibling, type Siblings } from '../cell-model-and-merge.ts'
import { written, type Cells, type Written } from '../crdt-type-interface.ts'
import { none } from '../../base/collections/short-lists.ts'

/** Decodes a sibling's value, or returns undefined if the bytes are not canonical. */
export function valueOf({ value }: Pick<Sibling, 'value'>): Value | undefined {
  return tryDecodeValue(value)
}

const memoWriter = new Writer(4096)

/**
 * Copies a sibling's value so that it can be cached in `Cells.memo`. The original is a view into a large page of cells
 * that every write replaces, and caching the view would keep the whole old page in memory.
 */
export function copyForMemo(value: Uint8Array): Uint8Array {
  memoWriter.begin()
  memoWriter.reserve(value.length)
  memoWriter.raw(value)
  return memoWriter.finish()
}

/**
 * Deep-freezes a cached value that is shared by all readers. Returns true if the value contains byte strings, which
 * cannot be frozen and must therefore be copied for each reader.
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

/** Decodes the siblings of a cell, from oldest to newest, skipping any whose value is invalid. */
export function readableSiblings(siblings: Siblings): Written<Value>[] {
  const readable: Written<Value>[] = []
  for (const sibling of siblings) {
    const value = valueOf(sibling)
    if (value !== undefined) readable.push(written(sibling, value))
  }
  return readable
}

/** A sibling that lost to a concurrent write, and the value that is reported for it in `Reading.concurrent`. */
export interface Loser {
  readonly sibling: Sibling
  readonly reported: unknown
}

/** Converts losing siblings into the list for `Reading.concurrent`, most recent first. */
export function mostRecentFirst(losers: Loser[]): readonly Written<unknown>[] {
  return losers
    .sort((a, b) => compareSiblings(b.sibling, a.sibling))
    .map(({ sibling, reported }) => written(sibling, reported))
}

/** Reports whether the paths and values of all cells take at most this many bytes. Reads no more than that. */
export function fitsInto(cells: Cells, maxBytes: number): boolean {
  let sizeBytes = 0
  for (const [path, siblings] of cells.all()) {
    for (const { value } of siblings) sizeBytes += path.length + value.length
    if (sizeBytes > maxBytes) return false
  }
  return true
}

/** Recently decoded paths. Most deltas write to the same few fields. */
const namesByPath = new Map<Path, readonly string[]>()
const maxCachedPaths = 1024

/** Returns the field names in the path of a record's field, or an empty list for other paths. */
export function fieldNamesOf(path: Path): readonly string[] {
  let names = namesByPath.get(path)
  if (names !== undefined) return names
  const value = valueOfPath(path)
  names = Array.isArray(value) && value.every((name) => typeof name === 'string') ? (value as string[]) : none
  if (namesByPath.size >= maxCachedPaths) namesByPath.clear()
  namesByPath.set(path, names)
  return names
}
