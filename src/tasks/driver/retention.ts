/** Deletes finished tasks after their retention period. */
import { timeToMs } from '../../crdt/hybrid-clock.ts'
import { record } from '../../crdt/types/record.ts'
import type { StoredEntry } from '../../replica/entries/entry.ts'
import { readTask } from '../task-transitions.ts'
import { hasFinished, receiptsOf } from '../task-state.ts'
import type { Task } from '../task-record.ts'
import type { SpaceHandle } from '../../node/api/space-handle.ts'
import { openTaskEntry } from '../dispatcher/open-task-record.ts'
import { keyOfTask } from '../../base/reserved-keys.ts'

const dayMs = 86_400_000
/**
 * The retention of tasks with a receipt. It is long because the receipt is the only proof that an effect happened:
 * without it, adding the same task again would repeat the effect. If the effect was undone, it would reuse the
 * idempotency key of the removed resource.
 */
const receiptRetentionMs = 10 * 365 * dayMs
const deleteBatchSize = 100

/**
 * Reports whether this node should delete a task, because the task has finished and its entry has not been written for
 * the retention period. The timestamps inside the task are not used, because they come from one worker's clock, which
 * may have been wrong.
 *
 * The replicas take turns in order of `rank`. Rank 0 deletes the task as soon as it expires, rank 1 a day later, and so
 * on. The later ranks are needed because a node that does not use tasks never deletes any.
 */
export function isPastRetention(
  entry: StoredEntry,
  task: Task,
  rank: number,
  retentionMs: number,
  nowMs: number,
): boolean {
  if (!hasFinished(task)) return false
  let writtenMs = 0
  for (const [, siblings] of entry.cells(record.id).all()) {
    for (const { time } of siblings) writtenMs = Math.max(writtenMs, timeToMs(time))
  }
  const hasReceipt = receiptsOf(task).length > 0 || task.decision?.receipt !== undefined
  return writtenMs + Math.max(retentionMs, hasReceipt ? receiptRetentionMs : 0) + dayMs * rank < nowMs
}

/**
 * Deletes each of these tasks that is still past its retention at `nowMs`. `nowMs` must be a time that the peers'
 * clocks confirm.
 */
export async function deleteExpiredTasks(
  space: SpaceHandle,
  rankOf: (key: string) => number,
  keys: readonly string[],
  retentionMs: number,
  nowMs: number,
): Promise<void> {
  for (let from = 0; from < keys.length; from += deleteBatchSize) {
    await space.atomically((tx) => {
      for (const key of keys.slice(from, from + deleteBatchSize)) {
        const entry = openTaskEntry(tx, key)
        const task = readTask(entry)
        // Keep a task that is a step of a workflow that still exists. Also check the retention again, because the task
        // may have been retried since the scan.
        const isNeeded = task?.for.some((id) => readTask(entry.other(keyOfTask(id))) !== undefined)
        if (
          task !== undefined &&
          isPastRetention(space.entry(key), task, rankOf(key), retentionMs, nowMs) &&
          isNeeded !== true
        )
          tx.delete(key)
      }
    }).durable
  }
}
