/**
 * Schedules: tasks that recur according to a cron expression. Each occurrence, called a run, is added as a separate
 * task by any node that finds it due. A run's key is derived from its scheduled time, so two nodes that add the same
 * run create only one task.
 */
import { readTask } from '../task-transitions.ts'
import type { TaskEntry, RecordWriter } from '../task-transitions.ts'
import { decideTask } from '../decisions.ts'
import { phaseOf } from '../task-state.ts'
import type { Task } from '../task-record.ts'
import type { SchedulingState } from '../task-view.ts'
import { timeName } from '../../node/driver/cron.ts'
import { addDueRuns, isLate, lateMs, nextRun, runKey } from './add-task.ts'

/** Returns a schedule's waiting state and next run, or undefined for other tasks. */
export function scheduleState(task: Task, nowMs: number): SchedulingState | undefined {
  const untilMs = nextRun(task)
  if (task.schedule === undefined || untilMs === undefined) return undefined
  return { state: 'waiting', waitMs: Math.max(0, untilMs - nowMs), untilMs, run: timeName(untilMs) }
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
  if (isLate(schedule, notBefore, nowMs) || (next <= nowMs && schedule.missed !== 'all')) {
    const before = entry.other(runKey(entry, notBefore))
    const missed = readTask(before)
    if (missed !== undefined && missed.attempts.length === 0 && phaseOf(missed).kind === 'open') {
      decideTask(before, 'drop', writer, 'no worker started this run in time')
    }
  }
  addDueRuns(entry, nowMs, isExclusive)
}
