/** Evaluates cron expressions. Given the same start, all nodes compute the same times. */
import { Cron } from 'croner'
import { SkeinError } from '../../base/errors.ts'

interface CronSpec {
  readonly cron: string
  readonly timeZone?: string
}

/** Maximum length of an expression or a time zone. Listing every minute, hour and day takes 400 characters. */
const maxCronLength = 1_000

function cronOf({ cron, timeZone = 'UTC' }: CronSpec): Cron {
  return new Cron(cron, { mode: '5-part', timezone: timeZone, paused: true })
}

/** Returns the schedule's first occurrence after `afterMs`, in wall-clock milliseconds. */
export function nextTime(every: CronSpec, afterMs: number): number | undefined {
  return cronOf(every).nextRun(new Date(afterMs))?.getTime()
}

/** Returns the schedule's last `count` occurrences up to `nowMs`, latest first. */
export function lastTimes(every: CronSpec, nowMs: number, count: number): readonly number[] {
  return cronOf(every)
    .previousRuns(count, new Date(nowMs + 1))
    .map((date) => date.getTime())
}

/** Formats a time for use in an entry key: `2026-03-30T07:00Z`. */
export function timeName(ms: number): string {
  return `${new Date(ms).toISOString().slice(0, 16)}Z`
}

/** Throws `invalid_argument` unless the schedule has a next time. */
export function checkSchedule(every: CronSpec, nowMs: number): void {
  const invalidSchedule = (reason: string): SkeinError =>
    new SkeinError('invalid_argument', `the schedule ${every.cron} ${reason}`, { argument: 'every' })
  // No real schedule is this long, and parsing it would be slow.
  if (Math.max(every.cron.length, every.timeZone?.length ?? 0) > maxCronLength) {
    const message = `a cron expression or time zone must have at most ${maxCronLength} characters`
    throw new SkeinError('invalid_argument', message, { argument: 'every' })
  }
  let next: number | undefined
  try {
    next = nextTime(every, nowMs)
  } catch (error) {
    throw invalidSchedule(`in ${every.timeZone ?? 'UTC'} is invalid: ${(error as Error).message}`)
  }
  if (next === undefined) throw invalidSchedule('never occurs')
}
