/** The options, such as `since`, by which calls select a period. */
import { invalid } from './schema.ts'

/** The start of 2001. Any smaller number but 0 is seconds since the epoch, or a duration, and would select all of the past. */
const minSinceMs = 978_307_200_000

/** Returns the time in milliseconds since the epoch. */
export function checkSince(since: number | Date, name: string = 'since'): number {
  const sinceMs = typeof since === 'number' ? since : (since as Partial<Date> | undefined)?.getTime?.()
  if (sinceMs !== undefined && Number.isSafeInteger(sinceMs) && (sinceMs === 0 || sinceMs >= minSinceMs)) return sinceMs
  const example = 'such as Date.now() - 600_000 for ten minutes ago'
  throw invalid(name, `must be a Date or a time in milliseconds since the epoch, ${example}, not ${String(since)}`)
}
