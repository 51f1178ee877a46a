/**
 * Reads an entry without specifying its type, and computes entry versions.
 *
 * A version has the form `dots~digest`. The first part records what the reader has seen: for each origin with a live
 * sibling, its newest dot. The second part identifies the entry's state: it is a hash of all live siblings, so two
 * versions denote the same state if and only if their digests are equal. The dots cannot serve that purpose, because
 * removing an element or field may leave them unchanged.
 */
import { SkeinError, type ErrorCode } from '../../base/errors.ts'
import { decodeValue } from '../../base/encoding/msgpack.ts'
import { vacantTypeOf, type Entry } from '../../crdt/change-set.ts'
import { summarizeCells } from '../../crdt/entry-summary.ts'
import { pathValue, type SiblingWrite, type TypeId } from '../../crdt/cell-model-and-merge.ts'
import { SiblingSummary } from '../../crdt/sibling-summary.ts'
import { written, type Cells, type CrdtType, type Reading, type Written } from '../../crdt/crdt-type-interface.ts'
import { versionOf } from '../../crdt/entry-version.ts'
import { reportedRivals } from '../../crdt/field-notes.ts'
import { typeOf, typeOrUnknown } from '../../crdt/types/all-types.ts'
import type { CellSibling } from '../../handles/access-interface.ts'

export interface EntryRead {
  readonly key: string
  readonly type: string
  readonly value: unknown
  /** Concurrent writes that `value` does not reflect, most recent first. */
  readonly concurrent: readonly Written<unknown>[]
  /**
   * For a Yjs document written by an editor: each top-level shared type other than the main text, by name. Text and
   * rich text are strings with one line per paragraph, and maps and arrays are JSON.
   */
  readonly roots?: Readonly<Record<string, unknown>>
  /** Ids of open conflicts that involve the entry; absent if there are none. */
  readonly conflicts?: readonly string[]
  /** Set only in listings, if this node cannot read the value: the code of the error. `value` is then undefined. */
  readonly failure?: ErrorCode
  readonly by: { readonly agent: string; readonly at: number }
  readonly version: string
}

/** Returns the live type with the highest id, or undefined if the entry does not exist. */
export function defaultTypeOf(entry: Entry): CrdtType | undefined {
  const id = entry.types().at(-1)
  return id === undefined ? undefined : typeOrUnknown(id)
}

/**
 * Reads an entry as the `wanted` type, by default the live type with the highest id. Returns undefined if the entry
 * does not exist. `newest` limits the result to that many of the latest items.
 *
 * Throws if this node cannot read the value. With `isListed`, the error is reported in the result's `failure` field
 * instead.
 */
export function readEntry(
  entry: Entry,
  {
    wanted,
    newest,
    isListed = false,
  }: { readonly wanted?: TypeId | undefined; readonly newest?: number | undefined; readonly isListed?: boolean } = {},
): EntryRead | undefined {
  const type = wanted === undefined ? defaultTypeOf(entry) : typeOf(wanted)
  const stamp = type && stampOf(entry, type.id)
  if (type === undefined || stamp === undefined) return undefined
  const cells = entry.cells(type.id)
  const reading: Reading<unknown> =
    newest === undefined ? type.read(cells) : { value: newestOf(type, cells, newest), concurrent: [] }
  const roots = isListed ? undefined : reading.roots?.()
  return {
    key: entry.key,
    type: type.name,
    ...(isListed ? listedValue(reading) : { value: requireReadable(reading, type.name, entry.key).value }),
    concurrent: reportedRivals(entry, reading.concurrent),
    ...(roots !== undefined && { roots }),
    ...stamp,
  }
}

/**
 * The agent and time of the newest write of one type, and the version of the entry. Undefined if the entry has no value
 * of that type.
 */
export function stampOf(entry: Entry, type: TypeId): Pick<EntryRead, 'by' | 'version'> | undefined {
  const { live, last } = summarizeEntry(entry, type)
  if (last === undefined) return undefined
  return {
    by: { agent: last.agent, at: written(last, undefined).at },
    version: `${versionOf(live.heads)}~${live.digest}`,
  }
}

/** Throws `type_mismatch` if the entry exists, but not as the type that the caller reads, and is not vacant. */
export function checkType(entry: Entry, type: CrdtType, clock: { nowMs(): number }): void {
  const { key } = entry
  const live = entry.types()
  if (live.length === 0 || live.includes(type.id) || vacantTypeOf(entry, clock.nowMs(), typeOf) !== undefined) return
  const names = live.map((id) => typeOf(id)?.name ?? `unknown ${id}`)
  const message = `${key} exists as ${names.join(' and as ')}, not as ${type.name}`
  throw new SkeinError('type_mismatch', message, { key, type: type.name, live: names })
}

/** Returns the reading, or throws if this node could not read the entry's value. */
export function requireReadable<T>(reading: Reading<T>, type: string, key: string): Reading<T> {
  const { failure } = reading
  if (failure === undefined) return reading
  const message = `${type} ${JSON.stringify(key)}: ${failure.message}`
  throw new SkeinError(failure.code, message, { ...failure.details, key }, failure.cause)
}

/** Returns the value for a listing, where an unreadable value is reported instead of thrown. */
export function listedValue({ value, failure }: Reading<unknown>): Pick<EntryRead, 'value' | 'failure'> {
  return failure === undefined ? { value } : { value: undefined, failure: failure.code }
}

export function newestOf(type: CrdtType, cells: Cells, count: number): unknown {
  if (type.newest === undefined) {
    throw new SkeinError('invalid_argument', `newest requires a log, but ${cells.key} is a ${type.name}`, {
      argument: 'newest',
    })
  }
  if (!Number.isSafeInteger(count) || count < 1) {
    throw new SkeinError('invalid_argument', 'newest must be a positive integer', { argument: 'newest' })
  }
  return type.newest(cells, count)
}

/** Reports whether `readEntry` would return a result. */
export function entryExists(entry: Entry, wanted?: TypeId): boolean {
  return wanted === undefined ? entry.types().length > 0 : entry.types().includes(wanted)
}

/** The current version of an entry. An entry that does not exist has a version too. */
export function entryVersion(entry: Entry): string {
  const { live } = summarizeEntry(entry, 0)
  return `${versionOf(live.heads)}~${live.digest}`
}

/** Every live sibling of every cell of one type, as written. */
export function siblingsOf(cells: Pick<Cells, 'all'>): CellSibling[] {
  const all: CellSibling[] = []
  for (const [path, siblings] of cells.all()) {
    for (const sibling of siblings) {
      all.push({ path: pathValue(path), expires: sibling.expires, ...written(sibling, decodeValue(sibling.value)) })
    }
  }
  return all
}

/**
 * Summarizes an entry's live siblings. `live` covers all types of the entry. `last` is the newest sibling of
 * `visibleType`.
 */
function summarizeEntry(
  entry: Entry,
  visibleType: TypeId,
): { readonly live: SiblingSummary; readonly last: SiblingWrite | undefined } {
  const live = new SiblingSummary()
  let last: SiblingWrite | undefined
  for (const type of entry.types()) {
    const ofType = summarizeCells(type, entry.cells(type))
    if (type === visibleType) last = ofType.last
    live.join(ofType)
  }
  return { live, last }
}
