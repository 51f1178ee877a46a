/** The memory of a space, which all doors read and write through these functions. `packages/memory/layout.ts` has its records. */
import type { Fields } from '../../src/base/value.ts'
import { compareUtf8 } from '../../src/base/bytes.ts'
import { PageItems } from '../../src/base/page-items.ts'
import { record } from '../../src/crdt/types/record.ts'
import { declareRules, defaultRules } from '../../src/conflicts/rule-set.ts'
import type { CellSibling } from '../../src/crdt/handles/access.ts'
import { authorsEntry, authorsIn, isUnconfirmed, type Authors } from './authors.ts'
import { entryOf, filePrefix, keyOfText, memoryIn, memoryPrefix, prefixOf, memoryRecord } from './layout.ts'
import { newestFirst } from './newest-first.ts'
import type { Memory } from './names.ts'
import { modelEntry, vectorField } from './stored-vector.ts'
import { readEntry, siblingsOf, stampOf } from '../../src/node/api/entry-read.ts'
import { memoriesOf } from './node/memories.ts'
import { memoryFile, type MemoryAnswer } from './node/space-memory.ts'
import type { SpaceHandle } from '../../src/node/api/space-handle.ts'
import { lastingFor, type Transaction } from '../../src/node/api/transaction.ts'
import type { StoredEntry } from '../../src/replica/entry.ts'
import { may, mustChange, mustSomewhere, type Caller } from '../../src/service/access-rights.ts'
import { invalid, type ValueOf } from '../../src/base/schema.ts'
import type { Page, Service } from '../../src/service/service.ts'
import type { AppliedWrite, WriteAnswer } from '../../src/service/writes.ts'
import type {
  changedMemories,
  memoryChanges,
  memoryQuery,
  memoryQuestion,
  newMemory,
  shownMemory,
} from './operations.ts'

type NewMemory = ValueOf<typeof newMemory>

export interface MemoryRow extends Omit<ValueOf<typeof shownMemory>, 'score'> {}

/** The mark of a removed memory is kept for this time. A node that was away for longer may bring the memory back. From the design. */
const markMs = 365 * 86_400_000

/** Two corrections of one memory are a conflict. The first correction of a space declares this, unless the space has rules of its own. */
const corrections = declareRules([
  ...defaultRules,
  { rule: 'unique', name: 'corrections', prefix: memoryPrefix, field: 'replaces', severity: 'low' },
])

export interface ChangedMemories extends AppliedWrite {
  readonly result: ValueOf<typeof changedMemories>
}

/** Adds, sets and removes memories in one transaction. The result says which of them were new, and which of the removed ones were there. */
export async function changeMemories(
  service: Service,
  caller: Caller,
  { space, memories = [], remove = [], ...request }: ValueOf<typeof memoryChanges>,
): Promise<WriteAnswer<ChangedMemories>> {
  const { reason, ttlMs } = request
  const nowMs = service.node.now()
  const usualMs = ttlMs === undefined ? Infinity : nowMs + ttlMs
  const added = memories.map((one) => additionOf(one, reason))
  const corrected = added.flatMap(({ replaces }) => replaces ?? [])
  const removed = [...new Set([...remove, ...corrected])]
  const keys = [...new Set([...added.map(({ id }) => id), ...removed])]
  for (const key of keys) mustChange(caller, 'write', space, { key })
  return service.writes.write(caller, space, keys, [memories, remove], request, (handle) => {
    if (corrected.length > 0) declareCorrections(service, space)
    const receipt = handle.transact((tx) => ({
      removed: removed.map((id) => ({ id, wasThere: removeIn(tx, id, reason) })),
      memories: added.map(({ expires, ...one }) => {
        const isShorter = (): boolean => (expires ?? usualMs) < lastsUntil(handle, one.id)
        const writer = expires === undefined ? tx : lastingFor(tx, expires - nowMs)
        return { id: one.id, isNew: (expires === undefined || expires > nowMs) && addIn(writer, one, isShorter) }
      }),
    }))
    const { version, changed, result } = receipt
    const index = memoriesOf(service.node).ifIndexed(service.node.replica.find(space))
    const isLost = (id: string): boolean => index?.isFound(id) === false && shownIn(handle.entry(id)) !== undefined
    const written = result.memories.map((one) => (isLost(one.id) ? { ...one, isFound: false } : one))
    return [receipt, { version, changed, result: { ...result, memories: written } }]
  })
}

interface Addition {
  readonly id: string
  readonly memory: Memory
  readonly replaces: string | undefined
  /** Facts are repeated, and other values written over. */
  readonly isFact: boolean
  readonly isDefault: boolean
  readonly expires: number | undefined
}

function additionOf(
  { about, text, to, key, value, replaces: corrected, isDefault = false, expires }: NewMemory,
  reason: string | undefined,
): Addition {
  if ((text === undefined) === (value === undefined))
    throw invalid('text', 'and `value` exclude each other, and one is needed')
  if (text?.trim() === '') throw invalid('text', 'must not be empty')
  const name = key ?? keyOfText(text as string, to)
  const id = entryOf(about, name)
  const replaces = corrected === id ? undefined : corrected
  const memory = {
    about,
    key: name,
    value: (value ?? { text, ...(to !== undefined && { to }) }) as Fields,
    ...(reason !== undefined && { reason }),
    ...(replaces !== undefined && { replaces }),
  }
  return { id, memory, replaces, isFact: key === undefined, isDefault, expires }
}

/** Returns whether the memory was there. An unknown one is marked too: it may still be on its way from another node. */
function removeIn(tx: Transaction, id: string, reason: string | undefined): boolean {
  const entry = lastingFor(tx, markMs).record(id)
  const before = entry.get().value as Fields | undefined
  if (before?.['removed'] !== undefined) return false
  entry.replace({ removed: reason ?? '' })
  return memoryIn(id, before) !== undefined
}

/** Returns whether the memory is new. A fact that is repeated never gets a shorter life. */
function addIn(
  tx: Transaction,
  { id, memory, isFact, isDefault }: Omit<Addition, 'expires'>,
  isShorter: () => boolean,
): boolean {
  const entry = tx.record(id)
  const record = entry.get().value as Fields | undefined
  const before = memoryIn(id, record)
  if (before === undefined) entry.replace(memoryRecord(memory))
  // Equal fields are not written again. That keeps the vector of the text.
  else if (isFact && !isShorter()) entry.replace({ ...record, ...memoryRecord(memory), value: before.value })
  else if (!isFact && !isDefault) entry.replace(memoryRecord(memory))
  return before === undefined
}

function lastsUntil(handle: SpaceHandle, id: string): number {
  const { expires = 0 } = firstCell(handle.siblings(id, 'record')) ?? {}
  return expires === 0 ? Infinity : expires
}

/** The cell that is written when a memory is added, and never changes. */
function firstCell(siblings: readonly CellSibling[]): CellSibling | undefined {
  return siblings.find(({ path }) => Array.isArray(path) && path[0] === 'path')
}

function declareCorrections({ node }: Service, name: string): void {
  const space = node.replica.find(name)
  if (space !== undefined && node.conflicts.rules(name).version === 0) node.conflicts.declare(space, corrections)
}

/** Memories in the order of their ids. A page may begin after any id. */
export async function listMemories(
  service: Service,
  caller: Caller,
  { space, about, isExact = false, key, to, limit = 100, cursor = '' }: ValueOf<typeof memoryQuery>,
): Promise<Page<MemoryRow>> {
  const handle = spaceOf(service, caller, space)
  const page = new PageItems<MemoryRow>(limit)
  if (handle === undefined) return { items: [], cursor: undefined }
  const authors = authorsOf(handle)
  const prefix = rangeOf(about, isExact, key)
  // The others neither end a page nor show in its cursor.
  const isListed = (id: string): boolean =>
    id.startsWith(prefix) && compareUtf8(id, cursor) > 0 && may(caller, 'read', space, id)
  const { replica } = service.node
  const ids = to === undefined ? undefined : await memoriesOf(service.node).of(replica.open(space)).relationsTo(to)
  const rows =
    ids === undefined
      ? handle.scan(prefix, cursor, (entry) => (isListed(entry.key) ? listedIn(entry) : undefined), caller.id)
      : inTurns(service, caller, handle, ids.filter(isListed))
  let last = cursor
  for await (const row of rows) {
    if (row === undefined) continue
    if (page.isFull) return { items: page.items, cursor: last }
    page.scan()
    const { id, memory } = row
    last = id
    if (memory !== undefined && (key ?? memory.key) === memory.key) page.add(marked(authors, memory))
  }
  return { items: page.items, cursor: undefined }
}

function rangeOf(about: string | undefined, isExact: boolean, key: string | undefined): string {
  if (about === undefined) return memoryPrefix
  if (!isExact) return prefixOf(about)
  return key === undefined ? `${prefixOf(about)}/` : entryOf(about, key)
}

interface Listed {
  readonly id: string
  /** Undefined if it was removed. */
  readonly memory: MemoryRow | undefined
}

function listedIn(entry: StoredEntry): Listed {
  return { id: entry.key, memory: shownIn(entry) }
}

/** Thousands of relations may lead to one subject. */
async function* inTurns(
  { node }: Service,
  caller: Caller,
  handle: SpaceHandle,
  ids: readonly string[],
): AsyncGenerator<Listed, void, void> {
  for (const id of ids) {
    if (!node.turn.mayGoOn(caller.id)) await node.mayWorkLong(caller.id)
    yield listedIn(handle.entry(id))
  }
}

/** Undefined if there is no such space yet. */
function spaceOf(service: Service, caller: Caller, name: string): SpaceHandle | undefined {
  mustSomewhere(caller, 'read', name)
  service.node.readable()
  return service.node.replica.find(name) === undefined ? undefined : service.node.space(name)
}

function shownIn(entry: StoredEntry): MemoryRow | undefined {
  const read = readEntry(entry, { wanted: record.id, isListed: true })
  const memory = read && memoryIn(entry.key, read.value)
  if (read === undefined || memory === undefined) return undefined
  // The node that computes the vector is no writer of the memory.
  const cells = siblingsOf(entry.cells(record.id)).filter(({ path }) => !Array.isArray(path) || path[0] !== vectorField)
  const { agent: by, at } = cells.reduce((newest, cell) => (cell.at > newest.at ? cell : newest), cells[0] ?? read.by)
  const { at: createdAt = at, expires = 0 } = firstCell(cells) ?? {}
  return { id: entry.key, ...memory, by, at, createdAt, ...(expires > 0 && { expires }) }
}

interface ShownFile {
  readonly lines: readonly string[]
  readonly by: { readonly agent: string; readonly at: number } | undefined
}

function fileOf(handle: SpaceHandle, key: string): ShownFile {
  const entry = handle.entry(key)
  return { lines: memoryFile(entry).lines, by: stampOf(entry, entry.types().at(-1) ?? 0)?.by }
}

/** A line of a file reads as a fact about the file. `files`: those that were read before. */
function lineIn(handle: SpaceHandle, id: string, files: Map<string, ShownFile>): MemoryRow | undefined {
  const end = id.lastIndexOf('#')
  const key = id.slice(0, end)
  const file = files.get(key) ?? fileOf(handle, key)
  files.set(key, file)
  const { lines, by } = file
  const text = lines[Number(id.slice(end + 1)) - 1]
  if (text === undefined || by === undefined) return undefined
  const about = key.slice(filePrefix.length)
  return { id, about, key: id.slice(end + 1), value: { text }, by: by.agent, at: by.at, createdAt: by.at }
}

export interface MemoryMatches extends Omit<MemoryAnswer, 'found'> {
  readonly memories: readonly (MemoryRow & { readonly score: number })[]
}

/** The best memories first. Of two that say nearly the same about one subject, the newest is the first. */
export async function searchMemories(
  service: Service,
  caller: Caller,
  { space, query, about, limit = 10 }: ValueOf<typeof memoryQuestion>,
): Promise<MemoryMatches> {
  const handle = spaceOf(service, caller, space)
  const place = service.node.replica.find(space)
  if (handle === undefined || place === undefined) return { memories: [], by: ['words'] }
  const prefix = about === undefined ? '' : prefixOf(about)
  // A line is named `KEY#NUMBER`, and the right is that to its file.
  const entryAt = (id: string): string => (id.startsWith(filePrefix) ? id.slice(0, id.lastIndexOf('#')) : id)
  const mayRead = (id: string): boolean => id.startsWith(prefix) && may(caller, 'read', space, entryAt(id))
  const authors = authorsOf(handle)
  const isAll = about === undefined && [memoryPrefix, filePrefix].every((one) => may(caller, 'read', space, one, true))
  const { found, ...how } = await memoriesOf(service.node).search(place, query, {
    limit,
    authors,
    ...(!isAll && { mayRead }),
  })
  const files = new Map<string, ShownFile>()
  const memories = found.flatMap(({ key, score }) => {
    const memory = key.startsWith(filePrefix) ? lineIn(handle, key, files) : shownIn(handle.entry(key))
    return memory === undefined ? [] : [{ ...marked(authors, memory), score }]
  })
  // A newer text of somebody else does not take the place of a confirmed one.
  const [firm, others] = [false, true].map((is) => memories.filter((one) => (one.isUnconfirmed ?? false) === is))
  return { memories: [...newestFirst(firm!), ...newestFirst(others!)], ...how }
}

function authorsOf(handle: SpaceHandle): Authors {
  return authorsIn(record.read(handle.entry(authorsEntry).cells(record.id)).value)
}

function marked(authors: Authors, memory: MemoryRow): MemoryRow {
  return isUnconfirmed(authors, memory) ? { ...memory, isUnconfirmed: true } : memory
}

/** Everybody who searches gets the vectors of this model, so the right to write one memory is not enough. */
export async function embedMemories(
  { node }: Service,
  caller: Caller,
  name: string,
): Promise<{ readonly model: string }> {
  mustChange(caller, 'write', name, { key: modelEntry })
  node.space(name)
  return { model: await memoriesOf(node).of(node.replica.open(name)).adoptModel() }
}
