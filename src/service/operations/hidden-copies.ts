/**
 * Finds a text in what a purge of an entry would erase, and a read of it does not show: its history with the reasons of
 * writes, hidden concurrent values, the edit journal and named versions of a text, and the records of its conflicts.
 */
import { tryDecodeValue } from '../../base/encoding/msgpack.ts'
import { fromBinaryString } from '../../base/encoding/bytes.ts'
import { isObject, type Value } from '../../base/encoding/value.ts'
import { isSystemKey, winsPrefix } from '../../base/reserved-keys.ts'
import type { Path, TypeId } from '../../crdt/cell-model-and-merge.ts'
import { notesTypeId } from '../../crdt/crdt-type-interface.ts'
import { isNoteOf } from '../../crdt/entry-notes.ts'
import type { Delta } from '../../crdt/delta.ts'
import { isTooLargeToRead } from '../../node/api/large-entry-pages.ts'
import { allSidecarsOf } from '../../node/fleet/purges/purge-plan.ts'
import type { SkeinNode } from '../../node/node.ts'
import type { StoredEntry } from '../../replica/entries/entry.ts'
import { visitLog } from '../../replica/erasure/purge.ts'
import type { LogRow } from '../../replica/log/origin-delta-log.ts'
import { decodeReplaced } from '../../replica/log/replaced-values.ts'
import type { Space } from '../../replica/space.ts'
import { hasPermission, hasPermissionOnKeys, type Caller } from '../auth/authorize.ts'

export interface HiddenCopy {
  /** The entry whose purge erases the copy. */
  readonly key: string
  readonly excerpt: string
  readonly foundIn: 'history' | 'conflict'
}

export interface TextSearch {
  /** Returns the first match in `text` with its context, or undefined. */
  excerptOf(text: string): string | undefined
  /** Reports whether the search may go on. */
  hasTime(): boolean
  /** Notes that an entry was too large to be searched. */
  skipped(): void
}

type SearchHost = Pick<SkeinNode, 'scans' | 'hooks'>

interface Cell {
  readonly type: TypeId
  readonly path: Path
  readonly value: Uint8Array | undefined
}

const lenientUtf8 = new TextDecoder()

/** Returns one copy for each entry that the caller may both read and purge, apart from the entries in `shown`. */
export async function findHiddenCopies(
  node: SearchHost,
  caller: Caller,
  space: Space,
  search: TextSearch,
  shown: ReadonlySet<string>,
): Promise<readonly HiddenCopy[]> {
  const mayPurge = (key: string): boolean =>
    hasPermission(caller, 'read', space.name, key) && hasPermission(caller, 'admin', space.name, key)
  // Wins hold no values, and name the entries of other transactions.
  const isSearched = (key: string): boolean =>
    isSystemKey(key) ? !key.startsWith(winsPrefix) : !shown.has(key) && mayPurge(key)
  const { excerpts, deleted } = await findInCells(node, caller, space, search, isSearched)

  const copies = new Map<string, HiddenCopy>()
  const isCovered = (key: string): boolean => shown.has(key) || copies.has(key)
  for (const [key, excerpt] of excerpts) if (!isSystemKey(key)) copies.set(key, { key, excerpt, foundIn: 'history' })

  const sidecars = new Map<string, string>()
  for (const [systemKey, excerpt] of excerpts) {
    if (!isSystemKey(systemKey)) continue
    const quoted = node.hooks.flatMap((hooks) => hooks.quotedKeys?.(space, systemKey) ?? [])
    if (quoted.length === 0) sidecars.set(systemKey, excerpt)
    // A purge of any of these entries erases the record, so the caller need not lose a further one.
    const key = quoted.some(isCovered) ? undefined : quoted.find(mayPurge)
    if (key !== undefined) copies.set(key, { key, excerpt, foundIn: 'conflict' })
  }

  // The key of a sidecar is a digest, so its entry can only be found by trying each.
  if (sidecars.size === 0) return [...copies.values()]
  for (const keys of [node.scans.entries(space, '', '', (entry) => entry.key, caller.id), deleted]) {
    for await (const key of keys) {
      await node.scans.pause(caller.id)
      if (!search.hasTime()) break
      if (isSystemKey(key) || isCovered(key) || !mayPurge(key)) continue
      const [excerpt] = allSidecarsOf(node, space, key).flatMap((sidecar) => sidecars.get(sidecar) ?? [])
      if (excerpt !== undefined) copies.set(key, { key, excerpt, foundIn: 'history' })
    }
  }
  return [...copies.values()]
}

/** Returns an excerpt by key for the entries with a match in the state or in the log, and the keys that the log deletes. */
async function findInCells(
  { scans, hooks }: SearchHost,
  caller: Caller,
  space: Space,
  search: TextSearch,
  isSearched: (key: string) => boolean,
): Promise<{ readonly excerpts: ReadonlyMap<string, string>; readonly deleted: ReadonlySet<string> }> {
  const deleted = new Set<string>()
  const excerpts = new Map<string, string>()
  const isWanted = (key: string): boolean => !excerpts.has(key) && isSearched(key)
  const mayRead = (key: string, cell: Cell | undefined): boolean => {
    const concerned = hooks.map((each) => each.concernedKeys?.(key, cell?.value)).find((keys) => keys !== undefined)
    const keys = cell !== undefined && namesPremises(cell) ? [] : concerned
    return keys === undefined || hasPermissionOnKeys(caller, 'read', space.name, keys)
  }
  /** `texts` are those of the cell, or the reason for which it was written or its entry deleted. */
  const examine = (key: string, cell: Cell | undefined, texts: Iterable<string>): void => {
    if (!isWanted(key)) return
    for (const text of texts) {
      const excerpt = search.excerptOf(text)
      if (excerpt === undefined) continue
      if (mayRead(key, cell)) excerpts.set(key, excerpt)
      return
    }
  }
  const examineEntry = (entry: StoredEntry): void => {
    if (!isWanted(entry.key)) return
    if (!isTooLargeToRead(entry)) for (const cell of cellsOf(entry)) examine(entry.key, cell, textsOf(cell))
    // The search of values has read the other large entries cell by cell.
    else if (isSystemKey(entry.key)) search.skipped()
  }
  const examineDelta = (delta: Delta, { replaced }: LogRow): void => {
    const { writes, clears, reason } = delta
    for (const cell of [...writes, ...decodeReplaced(space, delta, replaced).values])
      examine(cell.key, cell, textsOf(cell))
    for (const { key } of clears) deleted.add(key)
    if (reason === undefined) return
    for (const write of writes) examine(write.key, write, [reason])
    for (const { key } of clears) examine(key, undefined, [reason])
  }
  for await (const _examined of scans.entries(space, '', '', examineEntry, caller.id)) if (!search.hasTime()) break
  for (const _step of visitLog(space, new Map(space.vector), { keys: [], prefixes: [''] }, examineDelta)) {
    await scans.pause(caller.id)
    if (space.deleted || !search.hasTime()) break
  }
  return { excerpts, deleted }
}

/** Searches an entry that is too large to be read at once, and lets other callers run meanwhile. */
export async function findInLargeEntry(
  { scans }: SearchHost,
  caller: Caller,
  entry: StoredEntry,
  search: TextSearch,
): Promise<string | undefined> {
  for (const text of textsOfEntry(entry)) {
    const excerpt = search.excerptOf(text)
    if (excerpt !== undefined || !search.hasTime()) return excerpt
    await scans.pause(caller.id)
  }
  return undefined
}

/** Such a note has the keys of the other entries on which a write was based. */
function namesPremises({ type, path }: Cell): boolean {
  return type === notesTypeId && isNoteOf('basedOn', path)
}

function* textsOfEntry(entry: StoredEntry): Generator<string, void, void> {
  for (const cell of cellsOf(entry)) if (!namesPremises(cell)) yield* textsOf(cell)
}

function* cellsOf(entry: StoredEntry): Generator<Cell, void, void> {
  for (const type of entry.storedTypes) {
    for (const [path, siblings] of entry.cells(type).all()) {
      for (const { value } of siblings) yield { type, path, value }
    }
  }
}

function* textsOf({ path, value }: Cell): Generator<string, void, void> {
  yield* textsIn(tryDecodeValue(fromBinaryString(path)))
  if (value !== undefined) yield* textsIn(tryDecodeValue(value))
}

/** Bytes count as text, because they may be an edit of a document, or a value that a conflict quotes. */
function* textsIn(value: Value | undefined): Generator<string, void, void> {
  if (typeof value === 'string') yield value
  else if (value instanceof Uint8Array) yield lenientUtf8.decode(value)
  else if (Array.isArray(value)) for (const item of value as readonly Value[]) yield* textsIn(item)
  else if (isObject(value)) yield* textsIn(Object.entries(value))
}
