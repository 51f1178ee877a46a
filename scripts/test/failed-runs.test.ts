import { expect, test } from 'vitest'
import { failedRuns } from './failed-runs.ts'

test('a failed campaign is reported as its failing seeds or files', () => {
  const output = 'seed 7 failed [converged]\n9 of 40 seeds\nseed 12 failed [one dot]\n'
  expect(failedRuns('simulation', '--seeds 40 --tasks --from 5', output)).toEqual([
    'simulation --seed 7 --tasks',
    'simulation --seed 12 --tasks',
  ])
  expect(failedRuns('properties', '--seed 5', 'failed: src/a.test.ts\n')).toEqual(['properties --seed 5 src/a.test.ts'])
  expect(failedRuns('fuzz', '--seed 5', output)).toEqual(['fuzz --seed 5'])
})
