import { expect, test } from 'vitest'
import { prng } from '../../base/prng.ts'
import { parseIsoTime } from './iso-time.ts'

test('it agrees with Date from the year 0 to 9999', () => {
  const random = prng(1)
  for (let round = 0; round < 2_000; round++) {
    const date = new Date(Date.parse('0000-01-01') + random.below(3_652_425) * 86_400_000 + random.below(86_400_000))
    expect(parseIsoTime(date.toISOString()), date.toISOString()).toBe(date.getTime())
  }
})

test.each([
  '2027-03-02',
  '2027-03-02T00:00',
  '2027-03-02 00:00:00',
  '2027-03-02T00:00:00.000000Z',
  '2027-03-01T24:00',
  '2027-03-01T23:59:60Z',
  '2027-03-02T05:30+05:30',
  '2027-03-01T19:00:00-0500',
  '2027-03-02T02:00+02',
])('%s is the same instant in every time zone', (text) => {
  expect(parseIsoTime(text)).toBe(Date.UTC(2027, 2, 2))
})

test('microseconds count, and a time of day needs no date', () => {
  expect(parseIsoTime('2027-03-02T10:00:00.000002')).toBeGreaterThan(parseIsoTime('2027-03-02T10:00:00.000001') ?? 0)
  expect(parseIsoTime('09:30')).toBe(9.5 * 3_600_000)
})

test.each([
  '',
  'tomorrow',
  '2027',
  '2027-3-2',
  '2027-02-29',
  '2100-02-29',
  '2027-13-01',
  '2027-00-10',
  '2027-03-02T',
  '2027-03-02T24:01',
  '2027-03-02T10:60',
  '2027-03-02T10:00+25:00',
  '2027-03-02T10:00 UTC',
  '03/02/2027',
])('%j is no time', (text) => {
  expect(parseIsoTime(text)).toBeUndefined()
})
