/**
 * Finds the most recently changed tasks from the log of their space, which avoids scanning a million finished tasks.
 */
import { limits } from '../../base/limits.ts'
import { decodeDelta } from '../../crdt/delta.ts'
import type { Space } from '../../replica/space.ts'
import { taskPrefix } from '../../tasks/task-record.ts'
import { LogMergeReader, keyPrefilter } from '../watch/log-replay.ts'

/**
 * The log is read backwards in windows. This is the number of deltas in the first window, usually enough for a screen
 * of tasks. Each further window is twice as large. Untuned.
 */
const firstDeltas = 256

/** Yields task keys, most recently changed first, as far back as the log and the page's scan limit allow. */
export async function* latestTasks(space: Space, mayRead: () => Promise<void>): AsyncGenerator<string, void, void> {
  const isWorthReading = keyPrefilter(taskPrefix)
  const seenKeys = new Set<string>()
  let until = space.history.lastLocalSeq
  const end = Math.max(0, until - limits.pageScanned)
  for (let deltas = firstDeltas; until > end; deltas *= 2) {
    const from = Math.max(end, until - deltas)
    const past = new LogMergeReader(space.logs.values(), from, until)
    const keys: string[] = []
    for (let record = past.take(); record !== undefined; record = past.take()) {
      if (past.isSliceExhausted()) await mayRead()
      if (!isWorthReading(record.body)) continue
      for (const { key } of decodeDelta(record.origin, record.seq, record.body).writes)
        if (key.startsWith(taskPrefix)) keys.push(key)
    }
    for (const key of keys.toReversed()) {
      if (seenKeys.has(key)) continue
      seenKeys.add(key)
      yield key
    }
    until = from
  }
}
