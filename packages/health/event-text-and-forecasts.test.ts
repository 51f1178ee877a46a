/** Event sentences and budget forecasts. */
import { expect, test } from 'vitest'
import {
  forecastExhaustion,
  eventsOf,
  sentenceText,
  type TimeSeries,
  type Incident,
} from './event-text-and-forecasts.ts'

const minute = 60_000
/** Times are minutes after midnight. */
const clock = (ms: number): string =>
  `${String(Math.floor(ms / minute / 60)).padStart(2, '0')}:${String(Math.floor(ms / minute) % 60).padStart(2, '0')}`
const at = (time: string): number => Number(time.slice(0, 2)) * 60 * minute + Number(time.slice(3)) * minute

const cairo: Incident = { kind: 'node', name: 'cairo', since: at('02:58'), count: 3 }
const lima: Incident = { kind: 'node', name: 'lima', since: at('01:52'), until: at('02:09') }

test('a forecast needs spending in 10 of the last 30 minutes, and is rounded to 5 minutes', () => {
  const spending = (count: number): TimeSeries =>
    Array.from({ length: count + 1 }, (_, step) => [at('03:14') - (count - step) * minute, 1_000 - 10 * step] as const)
  expect(forecastExhaustion(spending(9), at('03:14'))).toBeUndefined()
  // 290 of 1,000 in 29 minutes.
  expect(clock(forecastExhaustion(spending(29), at('03:14')) ?? 0)).toBe('04:25')
  expect(forecastExhaustion([[0, 0]], at('03:14'))).toBeUndefined()
})

test('start and end events are listed in chronological order', () => {
  const ada: Incident = { kind: 'agent', name: 'ada', since: at('02:10'), until: at('02:12') }
  expect(eventsOf([cairo, lima, ada]).map((event) => `${clock(event.at)} ${sentenceText(event.sentence)}`)).toEqual([
    '01:52 lima became unreachable',
    '02:09 lima became reachable again',
    '02:10 ada went down',
    '02:12 ada recovered',
    '02:58 cairo became unreachable, with 3 agents',
  ])
})
