/** Reads ISO 8601 dates and times alike on every node. `Date.parse` depends on the time zone, and accepts 30 February. */
const dateAndTime = /^(\d{4})-(\d\d)-(\d\d)(?:[T ](.+))?$/
const timeOfDay = /^(\d\d):(\d\d)(?::(\d\d)(?:[.,](\d+))?)?(?:Z|([+-])(\d\d)(?::?(\d\d))?)?$/

const dayMs = 86_400_000

/**
 * Returns the milliseconds since 1970, or undefined unless the text is a date, a time of day, or both. A time without an
 * offset is in UTC, a date stands for its beginning, and a time of day is on the first day of 1970.
 */
export function parseIsoTime(text: string): number | undefined {
  const [, year, month, day, time = '00:00'] = dateAndTime.exec(text) ?? [text, '1970', '01', '01', text]
  const days = daysSince1970(Number(year), Number(month), Number(day))
  const match = timeOfDay.exec(time)
  if (days === undefined || match === null) return undefined
  const [, hour, minute, second = '0', fraction = '0', sign, offsetHours = '0', offsetMinutes = '0'] = match
  const [clockSeconds, offsetSeconds] = [secondsOf(hour, minute, second), secondsOf(offsetHours, offsetMinutes, '0')]
  if (clockSeconds === undefined || offsetSeconds === undefined) return undefined
  const utcSeconds = sign === '-' ? clockSeconds + offsetSeconds : clockSeconds - offsetSeconds
  // The fraction is added last, so that it is rounded alike whatever the offset.
  return days * dayMs + utcSeconds * 1000 + Number(`0.${fraction}e3`)
}

/** Accepts a leap second, and 24:00 for the end of a day. */
function secondsOf(hours = '', minutes = '', seconds = ''): number | undefined {
  const total = (Number(hours) * 60 + Number(minutes)) * 60 + Number(seconds)
  return Number(minutes) < 60 && Number(seconds) <= 60 && total * 1000 <= dayMs ? total : undefined
}

function daysSince1970(year: number, month: number, day: number): number | undefined {
  const february = daysBefore(year + 1) - daysBefore(year) === 366 ? 29 : 28
  const months = [31, february, 31, 30, 31, 30, 31, 31, 30, 31, 30, 31]
  if (day < 1 || day > (months[month - 1] ?? 0)) return undefined
  const dayOfYear = months.slice(0, month - 1).reduce((sum, length) => sum + length, day - 1)
  return daysBefore(year) - daysBefore(1970) + dayOfYear
}

/** Counts from the year 0 of the Gregorian calendar. */
function daysBefore(year: number): number {
  return 365 * year + Math.ceil(year / 4) - Math.ceil(year / 100) + Math.ceil(year / 400)
}
