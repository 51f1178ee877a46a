/**
 * Schedules: tasks that recur according to a cron expression. Each occurrence, called a run, is added as a separate
 * task by any node that finds it due. A run's key is derived from its scheduled time, so two nodes that add the same
 * run create only one task.
 */
import { addTask, readTask } from '../task-transitions.ts'
import type { TaskEntry, RecordWriter } from '../task-transitions.ts'
import { decideTask } from '../decisions.ts'
import type { Schedule } from '../schedule.ts'
import { phaseOf } from '../task-state.ts'
import type { Task } from '../task-record.ts'
import type { SchedulingState } from '../task-view.ts'
import { lastTimes, nextTime, timeName } from '../../node/driver/cron.ts'
import { runKey } from './add-task.ts'
import type { NewTask } from '../task-spec.ts'

/**
 * A scheduled run counts as missed if no worker has started it within this time. Idle workers start a run within a
 * second.
 */
const lateMs = 60_000
/**
 * The maximum number of overdue runs that one call of `addRuns` adds for a schedule with `missed: 'all'`. Another call
 * follows shortly and adds more.
 */
const maxRunsPerStep = 100

/** Returns a schedule's waiting state and next run, or undefined for other tasks. */
export function scheduleState(task: Task, nowMs: number): SchedulingState | undefined {
  const untilMs = nextRun(task)
  if (task.schedule === undefined || untilMs === undefined) return undefined
  return { state: 'waiting', waitMs: Math.max(0, untilMs - nowMs), untilMs, run: timeName(untilMs) }
}

/**
 * Returns the time of the next run that has not been added, in wall-clock milliseconds, or undefined if the task is not
 * a schedule or was cancelled.
 */
function nextRun(task: Task | undefined): number | undefined {
  if (task?.schedule === undefined || phaseOf(task).kind !== 'open') return undefined
  try {
    return nextTime(task.schedule, task.notBefore)
  } catch {
    // The schedule came from another node, and may be invalid.
    return undefined
  }
}

/** Returns when `addRuns` next has work, in wall-clock milliseconds. */
export function nextScheduleCheck(task: Task | undefined, nowMs: number): number | undefined {
  const next = nextRun(task)
  const lateAt = (task?.notBefore ?? 0) + lateMs
  return next !== undefined && task?.schedule?.missed === 'none' && lateAt > nowMs ? Math.min(next, lateAt) : next
}

/** Adds the runs that are due, and cancels the previous one if it was missed. */
export function addRuns(entry: TaskEntry, writer: RecordWriter, isExclusive = false): void {
  const task = readTask(entry)
  const next = nextRun(task)
  if (task?.schedule === undefined || next === undefined) return
  const { schedule, notBefore } = task
  const { nowMs } = writer
  const isLate = (ms: number): boolean => schedule.missed === 'none' && nowMs - ms >= lateMs
  if (isLate(notBefore) || (next <= nowMs && schedule.missed !== 'all')) {
    const before = entry.other(runKey(entry, notBefore))
    const missed = readTask(before)
    if (missed !== undefined && missed.attempts.length === 0 && phaseOf(missed).kind === 'open') {
      decideTask(before, 'drop', writer, 'no worker started this run in time')
    }
  }
  if (next > nowMs) return
  const added = { ...schedule.task, ...(isExclusive && { exclusive: true }) } as unknown as NewTask
  const times = schedule.missed === 'all' ? timesBetween(schedule, next, nowMs) : lastTimes(schedule, nowMs, 1)
  for (const ms of times) {
    const run = entry.other(runKey(entry, ms))
    if (!isLate(ms) && readTask(run) === undefined) addTask(run, added)
  }
  entry.set({ notBefore: times.at(-1) ?? next })
}

function timesBetween(schedule: Schedule, firstMs: number, nowMs: number): readonly number[] {
  const times = [firstMs]
  for (let ms = nextTime(schedule, firstMs); ms !== undefined && ms <= nowMs; ms = nextTime(schedule, ms)) {
    if (times.push(ms) === maxRunsPerStep) break
  }
  return times
}
