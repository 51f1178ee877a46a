/** The history of an entry, read from this node's log: each change with its agent, time, reason and what it replaced. */
import { limits } from '../../base/limits.ts'
import { decodeValue } from '../../base/encoding/msgpack.ts'
import { compareSiblings, hasExpired, pathValue, type TypeId } from '../../crdt/cell-model-and-merge.ts'
import { timeToMs } from '../../crdt/hybrid-clock.ts'
import { notesTypeId } from '../../crdt/crdt-type-interface.ts'
import { keptNotePath } from '../../crdt/entry-notes.ts'
import { typeOf } from '../../crdt/types/all-types.ts'
import type { HistoryItem } from '../../crdt/handles/access-interface.ts'
import type { Space } from '../../replica/space.ts'
import { changesByEntry, readLog, type EntryChange } from './logged-changes.ts'

/** Selects a page of a history: at most `limit` items after a given item. */
export interface HistoryPageOptions {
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
  { after, limit = Infinity, maxBytes = Infinity }: HistoryPageOptions = {},
): Promise<HistoryPage> {
  const items: HistoryItem[] = []
  // Resume after the item `after`. If that item has been pruned from the log, start with the oldest remaining delta and
  // skip items by time instead.
  const from = after && space.logs.get(after.dot.origin)?.entryOrRemainder(after.dot.seq)?.localSeq
  let sizeBytes = 0
  let isTruncated = false
  for await (const logged of readLog(space, { keys: [key], after: from }, mayRead)) {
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
    changes: writes.map((write) => ({
      type: typeName(write.type),
      path: pathValue(write.path),
      value: write.value === undefined || hasExpired(write, nowMs) ? undefined : decodeValue(write.value),
      ...(write.value !== undefined && hasExpired(write, nowMs) && { expired: true as const }),
      supersedes: write.supersedes,
    })),
    ...(replaced.length > 0 && { replaced }),
    ...(!isPurged && (change.isIncomplete || replaced.length < live.length) && { partial: true as const }),
  }
}

function typeName(id: TypeId): string {
  return typeOf(id)?.name ?? `unknown ${id}`
}
