/**
 * Defines the sorted index of a space's tasks (see `src/replica/indexes/sorted-index.ts`). It lists each task by its phase, by
 * the time of its latest change and, while a starting node must load it, as unfinished.
 */
import { taskPrefix } from '../../base/reserved-keys.ts'
import { compareSiblings, pathOf } from '../../crdt/cell-model-and-merge.ts'
import type { Entry } from '../../crdt/change-set.ts'
import { record } from '../../crdt/types/record.ts'
import { isUnbalanced } from './budget-charges.ts'
import { parseTask, type Task } from '../task-record.ts'
import { phaseOf, successfulAttempts, unfinishedAttempt } from '../task-state.ts'
import type { TaskState } from '../task-view.ts'

/** The first characters of the sort keys. */
export const taskSections = { phase: 'p', changed: 'c', unfinished: 'u' } as const

/** The states of an open task depend on the clock and on other tasks, so they share one sort key. */
export function sortKeyOfState(state: TaskState | 'open'): string {
  const isOpen = state === 'ready' || state === 'waiting' || state === 'blocked'
  return `${taskSections.phase}${isOpen ? 'open' : state}\x00`
}

/** Sorts tasks by their newest live write. */
export function sortKeyOfChange(entry: Entry): string {
  let latest = 0
  for (const [, siblings] of entry.cells(record.id).all())
    for (const { time } of siblings) latest = Math.max(latest, time)
  return taskSections.changed + latest.toString(36).padStart(timeDigits, '0')
}

/** The digits of the largest safe integer in base 36. */
const timeDigits = 11

/** Enough for the tasks that a busy node has in flight. */
const maxRecentReads = 256
/** The sorted index and the dispatcher read each state of a task several times, with other tasks in between. */
let recentReads = new WeakMap<Entry, { readonly version: number; readonly task: Task | undefined }>()
let readCount = 0

export function taskOf(entry: Entry): Task | undefined {
  const { version } = entry.cells(record.id)
  if (version === undefined) return decodeTask(entry)
  const recent = recentReads.get(entry)
  if (recent?.version === version) return recent.task
  if (++readCount % maxRecentReads === 0) recentReads = new WeakMap()
  const task = decodeTask(entry)
  recentReads.set(entry, { version, task })
  return task
}

/**
 * Reads a task. An attempt's end is one transaction with what it writes in `finish`, so ordering the ends as concurrent
 * values are ordered selects the result of the attempt whose values are visible.
 */
function decodeTask(entry: Entry): Task | undefined {
  const cells = entry.cells(record.id)
  const task = parseTask(record.read(cells))
  if (task === undefined || task.attempts.length < 2) return task
  const ends = successfulAttempts(task).flatMap((attempt) =>
    cells.get(pathOf(['attempts', attempt.id, 'end'])).map((write) => ({ attempt, write })),
  )
  return { ...task, newestSuccess: ends.sort((a, b) => compareSiblings(a.write, b.write)).at(-1)?.attempt }
}

function sortKeysOf(entry: Entry): readonly string[] {
  const task = taskOf(entry)
  if (task === undefined) return []
  const { kind } = phaseOf(task)
  const isUnfinished =
    (kind !== 'done' && kind !== 'cancelled') ||
    unfinishedAttempt(task) !== undefined ||
    task.attempts.some(({ payer }) => payer !== undefined && isUnbalanced(task, payer))
  return [sortKeyOfState(kind), sortKeyOfChange(entry), ...(isUnfinished ? [taskSections.unfinished] : [])]
}

/** The index needs the sort keys before and after each change. Those after one change are those before the next. */
const latestSortKeys = new WeakMap<Entry, { readonly version: number; readonly sortKeys: readonly string[] }>()

export const taskListingIndex = {
  // Increment the number whenever the phase of a stored task, or whether it is unfinished, is derived differently.
  signature: 'tasks 1',
  prefix: taskPrefix,
  sortKeys(entry: Entry): readonly string[] {
    const { version } = entry.cells(record.id)
    if (version === undefined) return sortKeysOf(entry)
    const latest = latestSortKeys.get(entry)
    if (latest?.version === version) return latest.sortKeys
    const sortKeys = sortKeysOf(entry)
    latestSortKeys.set(entry, { version, sortKeys })
    return sortKeys
  },
}
