/**
 * Recurring tasks. A schedule is a task that never completes; nodes add a separate task for each run. Its record holds
 * the schedule in one field, and `notBefore` is the time of the last run added. `tasks/driver/schedules.ts` adds the
 * runs.
 */
import { asFields, isObject, type Value } from '../base/encoding/value.ts'
import { object, oneOf, string, type ValueOf } from '../base/schema.ts'

const missedOptions = ['last', 'all', 'none'] as const

export const every = object(
  {
    cron: {
      ...string,
      examples: ['0 9 * * 1-5'],
      description: 'Minute, hour, day of the month, month and day of the week.',
    },
    'timeZone?': { ...string, examples: ['Europe/Berlin'], description: 'UTC by default.' },
    'missed?': oneOf(missedOptions, 'Which missed runs to make up for: `last` by default.'),
  },
  'Makes the task recurring. Each run is a separate task, named after its scheduled time.',
)
export type ScheduleSpec = ValueOf<typeof every>

export interface Schedule extends Required<ScheduleSpec> {
  /** Among concurrently written schedules, the highest version wins. */
  readonly version: number
  /** When the times were last changed, in wall-clock milliseconds. Earlier times are not run. */
  readonly sinceMs?: number
  /** The task that is added for each run. */
  readonly task: Readonly<Record<string, Value>>
}

export function latestSchedule(values: readonly (Value | undefined)[]): Schedule | undefined {
  return values
    .flatMap((value) => parseSchedule(value) ?? [])
    .reduce<Schedule | undefined>(
      (latest, schedule) => (schedule.version > (latest?.version ?? -1) ? schedule : latest),
      undefined,
    )
}

function parseSchedule(value: Value | undefined): Schedule | undefined {
  const { cron, timeZone, missed = 'last', version, sinceMs, task } = asFields(value)
  if (typeof cron !== 'string' || typeof timeZone !== 'string' || typeof version !== 'number') return undefined
  const missedPolicy = missedOptions.find((option) => option === missed)
  if (missedPolicy === undefined || task === undefined || !isObject(task)) return undefined
  return {
    cron,
    timeZone,
    missed: missedPolicy,
    version,
    ...(typeof sinceMs === 'number' && { sinceMs }),
    task: task as Schedule['task'],
  }
}
