// @module-tag nightly
import { expect, test } from 'vitest'
import { seeds } from '../support/random-runs.ts'
import { simulateWriterNames } from './writer-names.ts'

test('[R24] jobs reuse names while they are killed and frozen, and hosts are partitioned and restored', () => {
  for (const seed of seeds(2, 60)) {
    const { violations, counts } = simulateWriterNames(seed)
    expect([seed, violations]).toEqual([seed, []])
    expect(counts.get('jobs that reused an origin')).toBeGreaterThan(0)
  }
}, 1_200_000)
