/** The history of an entry, read from this node's log: each change with its agent, time, reason and what it replaced. */
import { limits } from '../../base/limits.ts'
import { decodeValue } from '../../base/encoding/msgpack.ts'
import { isReservedKey } from '../../base/reserved-keys.ts'
import { compareSiblings, hasExpired, pathValue, type TypeId } from '../../crdt/cell-model-and-merge.ts'
import { timeToMs } from '../../crdt/hybrid-clock.ts'
import { notesTypeId } from '../../crdt/crdt-type-interface.ts'
import { keptNotePath } from '../../crdt/entry-notes.ts'
import { typeOf } from '../../crdt/types/all-types.ts'
import { set } from '../../crdt/types/set.ts'
import type { CellWrite } from '../../crdt/delta.ts'
import type { HistoryItem } from '../../handles/access-interface.ts'
import { keepsSuperseded } from '../../replica/log/replaced-values.ts'
import type { Space } from '../../replica/space.ts'
import { changesByEntry, readLog, type EntryChange } from './logged-changes.ts'

/** Selects a page of a history: at most `limit` items after a given item. */
export interface HistoryPageOptions {
  /** Only the items of this time or later. */
  readonly sinceMs?: number | undefined
  readonly after?: Pick<HistoryItem, 'dot' | 'at'> | undefined
  readonly limit?: number
  /** The page ends once its deltas reach this many bytes. */
  readonly maxBytes?: number
  /** The caller on whose behalf the log is read, for fair scheduling. */
  readonly caller?: string
}

export interface HistoryPage {
  readonly items: readonly HistoryItem[]
  /** Whether the page ended at its byte limit, in which case more items may follow. */
  readonly isTruncated: boolean
}

/**
 * Returns a page of an entry's history. Reads the log in slices, only as far as necessary, and awaits `mayRead` before
 * each.
 */
export async function historyOf(
  space: Space,
  key: string,
  nowMs: number,
  mayRead: () => Promise<void>,
  { sinceMs, after, limit = Infinity, maxBytes = Infinity }: HistoryPageOptions = {},
): Promise<HistoryPage> {
  const items: HistoryItem[] = []
  // Resume after the item `after`. If that item has been pruned from the log, start with the oldest remaining delta and
  // skip items by time instead.
  const from = after && space.logs.get(after.dot.origin)?.entryOrRemainder(after.dot.seq)?.localSeq
  let sizeBytes = 0
  let isTruncated = false
  for await (const logged of readLog(space, { keys: [key], sinceMs, after: from }, mayRead)) {
    const change = changesByEntry(logged).find((each) => each.key === key)
    const item = change && historyItemOf(change, nowMs)
    if (item === undefined || (from === undefined && after !== undefined && item.at <= after.at)) continue
    items.push(item)
    // Once `maxBytes` is reached, the page takes one more item and then ends.
    isTruncated = sizeBytes >= maxBytes
    sizeBytes += logged.sizeBytes
    if (isTruncated || items.length >= limit) break
  }
  return { items, isTruncated }
}

/** Leaves out the values that have expired by `nowMs`. */
export function historyItemOf(change: EntryChange, nowMs: number): HistoryItem {
  const { delta, isCleared } = change
  const writes = change.writes.filter(({ type }) => type !== notesTypeId)
  const notes = new Set(
    change.writes.flatMap(({ type, path, value }) => (type === notesTypeId && value !== undefined ? path : [])),
  )
  const isPick = notes.size > 0 && writes.some(({ type, path }) => notes.has(keptNotePath(type, path)))
  // In a redacted copy, a clear that deleted nothing marks a purged entry.
  const isPurged = change.isPurged && isCleared && change.replaced.length === 0
  const live = change.replaced.filter((old) => !hasExpired(old, nowMs))
  const expiredElements = new Set(
    change.replaced.flatMap((old) => (old.type === set.id && hasExpired(old, nowMs) ? old.path : [])),
  )
  const isSweep = isExpiry(change)
  // The path of a set's cell is the element itself, so the removal of an expired element would show it too.
  const isExpired = (write: CellWrite): boolean =>
    write.value === undefined
      ? write.type === set.id && (isSweep || expiredElements.has(write.path))
      : hasExpired(write, nowMs)
  const isPartial = change.isIncomplete || replacedUnknown(change)
  // An item must fit in a response, as the writes of a delta do.
  let leftBytes = limits.deltaBytes
  const replaced = live
    .filter(({ path, value }, at) => at < limits.deltaWrites && (leftBytes -= path.length + value.length) >= 0)
    .sort(compareSiblings)
    .map(({ type, path, value, agent, time }) => ({
      type: typeName(type),
      path: pathValue(path),
      value: decodeValue(value),
      agent,
      at: timeToMs(time),
    }))
  return {
    dot: { origin: delta.origin, seq: delta.seq },
    at: timeToMs(delta.time),
    agent: delta.agent,
    reason: delta.reason,
    cleared: isCleared && !isPurged,
    ...(isPurged && { purged: true as const }),
    ...(isPick && { picked: true as const }),
    changes: writes.map((write) => {
      const { type, path, value, supersedes } = write
      const isHidden = isExpired(write)
      return {
        type: typeName(type),
        path: isHidden && type === set.id ? null : pathValue(path),
        value: value === undefined || isHidden ? undefined : decodeValue(value),
        ...(isHidden && { expired: true as const }),
        supersedes,
      }
    }),
    ...(replaced.length > 0 && { replaced }),
    ...(!isPurged && (isPartial || replaced.length < live.length) && { partial: true as const }),
  }
}

/**
 * Reports whether the node removed expired values, which it does under the name of their writer. Any agent can give
 * that reason, so it counts only if no live value was removed.
 */
export function isExpiry({ delta, writes, isCleared, replaced, isIncomplete }: EntryChange): boolean {
  if (delta.reason !== 'expired' || isCleared || isIncomplete || replaced.length > 0) return false
  return writes.every(({ type, value }) => value === undefined || type === notesTypeId)
}

/**
 * Reports whether a change names values that its row lacks: Skein 0.8 wrote the row, or they had expired, or a
 * concurrent change had already removed them.
 */
function replacedUnknown(change: EntryChange): boolean {
  const { key, writes, isCleared, replaced, isAbsentBefore, isAbsentAfter } = change
  if (isReservedKey(key) || isExpiry(change)) return false
  if (isCleared) return writes.length + replaced.length === 0 && !isAbsentBefore && !isAbsentAfter
  return replaced.length < writes.filter(keepsSuperseded).reduce((sum, { supersedes }) => sum + supersedes.length, 0)
}

function typeName(id: TypeId): string {
  return typeOf(id)?.name ?? `unknown ${id}`
}
