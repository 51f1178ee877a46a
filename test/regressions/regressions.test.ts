// @module-tag nightly
/** Replays every run that once failed. */
import { expect, test } from 'vitest'
import { runSuite } from '../../scripts/test/suites.ts'
import { runSeed, defaultCorruptionRate, type Workload } from '../simulation/campaign.test-kit.ts'
import { failedRuns, readRegressions } from './seeds.ts'

const regressions = readRegressions()
const suiteTimeoutMs = 900_000

test('no run is listed twice', () => {
  expect(new Set(regressions.map(({ run }) => run)).size).toBe(regressions.length)
})

test('a failed campaign is recorded as its failing seeds or files', () => {
  const output = 'seed 7 failed [converged]\n9 of 40 seeds\nseed 12 failed [one dot]\n'
  expect(failedRuns('simulation', '--seeds 40 --tasks --from 5', output)).toEqual([
    'simulation --seed 7 --tasks',
    'simulation --seed 12 --tasks',
  ])
  expect(failedRuns('properties', '--seed 5', 'failed: src/a.test.ts\n')).toEqual(['properties --seed 5 src/a.test.ts'])
  expect(failedRuns('fuzz', '--seed 5', output)).toEqual(['fuzz --seed 5'])
})

test.for(regressions)('$run: $cause', { timeout: suiteTimeoutMs }, async ({ run }) => {
  const [, seed, corruption, work = 'mixed'] =
    /^simulation --seed (\d+)( --corruption)?(?: --([\w-]+))?$/.exec(run) ?? []
  if (seed === undefined) {
    const [suite = '', ...args] = run.split(' ')
    expect((await runSuite(suite, args)).code).toBe(0)
  } else {
    // Starting a process would take longer than most seeds.
    expect(
      runSeed(Number(seed), corruption === undefined ? 0 : defaultCorruptionRate, work as Workload).violation,
    ).toBeUndefined()
  }
})
