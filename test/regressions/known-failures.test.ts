/** Replays the known failures as expected ones. The run fails if one of them passes, or fails in another way. */
import { expect, test } from 'vitest'
import { Draws, runHistory } from '../support/conflicts/random-history.test-kit.ts'
import { failingHistories } from './known-failures.ts'

test.fails.for(failingHistories)('history $seed satisfies $violates', ({ seed, violates }) => {
  expect(() => runHistory(new Draws(seed), new Map())).not.toThrow(`\n[${violates}] `)
})

test.for([
  ['a write to a disputed register whose value has expired is a later write', 52000074],
  ['a pick of a side that has lost its rival is stale', 52001403],
  ['a conflict that was decided more than once does not end without a record', 52001056],
] as const)('%s (history %i)', ([, seed]) => {
  expect(() => runHistory(new Draws(seed), new Map())).not.toThrow()
})
