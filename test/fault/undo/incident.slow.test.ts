/** A sample of `npm run test:suite -- undo`. */
import { expect, test } from 'vitest'
import { playIncident } from './incident.ts'

async function checkIncidents(seeds: readonly number[]): Promise<void> {
  const results = await Promise.all(seeds.map((seed) => playIncident(seed)))
  expect(results.flatMap(({ violations }) => violations)).toEqual([])
  // Listing everything would keep the promise too.
  const sum = (outcome: 'right' | 'rightAndListed' | 'listed'): number =>
    results.reduce((total, { counts }) => total + counts[outcome], 0)
  expect(sum('right')).toBeGreaterThan(sum('rightAndListed') + sum('listed'))
}

test('[UN1][UN2][UN3][UN7][UN9] a rogue agent is undone beside good ones, through a partition and a restart', () =>
  checkIncidents([1]))

test('further incidents are undone', { tags: 'nightly', timeout: 900_000 }, () => checkIncidents([2, 3, 4, 5, 6]))
