import { expect, test } from 'vitest'
import { intervalMs, LatencySeries, windowMs } from './time-series.ts'

test('percentiles are at most 4.5% above the exact ones, over several intervals', () => {
  const series = new LatencySeries()
  for (let ms = 1; ms <= 1_000; ms++) series.add(ms, (ms % 4) * intervalMs)
  const { total, intervals } = series.history(4 * intervalMs)
  expect(total).toMatchObject({ count: 1_000, maxMs: 1_000 })
  expect(total?.medianMs).toSatisfy((ms: number) => ms >= 500 && ms <= 500 * 1.045)
  expect(total?.p99Ms).toSatisfy((ms: number) => ms >= 990 && ms <= 1_000)
  expect(intervals.map(({ atMs, count }) => [atMs / intervalMs, count])).toEqual([0, 1, 2, 3].map((at) => [at, 250]))
})

test('samples expire with the window, and a negative lag counts as zero', () => {
  const series = new LatencySeries()
  series.add(7_000, 0)
  series.add(9_000, intervalMs)
  series.add(-40, windowMs)
  expect(series.total(windowMs + intervalMs)).toEqual({ count: 1, medianMs: 0, p99Ms: 0, maxMs: 0 })
  expect(series.total(2 * windowMs)).toBeUndefined()
})
