/** The history of an entry, read from this node's log: each change with its agent, time and reason. */
import { decodeValue } from '../../base/encoding/msgpack.ts'
import { pathValue } from '../../crdt/cell-model-and-merge.ts'
import { timeToMs } from '../../crdt/hybrid-clock.ts'
import { notesTypeId } from '../../crdt/crdt-type-interface.ts'
import { keptNotePath } from '../../crdt/entry-notes.ts'
import { typeOf } from '../../crdt/types/all-types.ts'
import type { HistoryItem } from '../../crdt/handles/access-interface.ts'
import type { Space } from '../../replica/space.ts'
import { readLog, type LoggedChange } from './logged-changes.ts'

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
  mayRead: () => Promise<void>,
  { after, limit = Infinity, maxBytes = Infinity }: HistoryPageOptions = {},
): Promise<HistoryPage> {
  const items: HistoryItem[] = []
  // Resume after the item `after`. If that item has been pruned from the log, start with the oldest remaining delta and
  // skip items by time instead.
  const from = after && space.logs.get(after.dot.origin)?.entryOrRemainder(after.dot.seq)?.localSeq
  let sizeBytes = 0
  let isTruncated = false
  for await (const change of readLog(space, { keys: [key], after: from }, mayRead)) {
    const item = itemOf(change, key)
    if (item === undefined || (from === undefined && after !== undefined && item.at <= after.at)) continue
    items.push(item)
    // Once `maxBytes` is reached, the page takes one more item and then ends.
    isTruncated = sizeBytes >= maxBytes
    sizeBytes += change.sizeBytes
    if (isTruncated || items.length >= limit) break
  }
  return { items, isTruncated }
}

/** The changes that a delta made to an entry. */
function itemOf({ delta, isPurged }: LoggedChange, key: string): HistoryItem | undefined {
  const { origin, seq } = delta
  const writes = delta.writes.filter((write) => write.key === key && write.type !== notesTypeId)
  const cleared = delta.clears.some((clear) => clear.key === key)
  if (writes.length === 0 && !cleared) return undefined
  const notes = new Set(
    delta.writes.flatMap((write) =>
      write.key === key && write.type === notesTypeId && write.value !== undefined ? write.path : [],
    ),
  )
  const isPick = notes.size > 0 && writes.some(({ type, path }) => notes.has(keptNotePath(type, path)))
  return {
    dot: { origin, seq },
    at: timeToMs(delta.time),
    agent: delta.agent,
    reason: delta.reason,
    cleared: cleared && !isPurged,
    ...(isPurged && cleared && { purged: true as const }),
    ...(isPick && { picked: true as const }),
    changes: writes.map((write) => ({
      type: typeOf(write.type)?.name ?? `unknown ${write.type}`,
      path: pathValue(write.path),
      value: write.value && decodeValue(write.value),
      supersedes: write.supersedes,
    })),
  }
}
