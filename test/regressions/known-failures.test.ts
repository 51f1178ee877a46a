/** Replays the known failures as expected ones. The run fails if one of them passes, or fails in another way. */
import { expect, test } from 'vitest'
import { runSeed } from '../simulation/campaign.test-kit.ts'
import { Draws, runHistory } from '../support/conflicts/random-history.test-kit.ts'
import { failingHistories, failingSimulations } from './known-failures.ts'

test.fails.for(failingHistories)('history $seed satisfies $violates', ({ seed, violates }) => {
  expect(() => runHistory(new Draws(seed), new Map())).not.toThrow(`\n[${violates}] `)
})

test.fails.for(failingSimulations)('simulation $seed of $work satisfies $violates', ({ seed, work, violates }) => {
  expect(() => {
    const { violation } = runSeed(seed, 0, work)
    if (violation !== undefined) throw new Error(`[${violation.rule}] ${violation.message}`)
  }).not.toThrow(`[${violates}] `)
})
