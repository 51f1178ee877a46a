// @module-tag nightly
import { expect, test } from 'vitest'
import { sampleSeed } from '../../support/aged/plan.ts'
import { runSeed } from '../campaign.test-kit.ts'
import { runAged } from './run-seed.ts'

/** Only ends a hang. The verdicts do not depend on real time. */
const timeout = 900_000

test('an aged fleet keeps its writes and follows its deletions, and its health is true', { timeout }, () => {
  const { violations, transcript, counts } = runAged(sampleSeed)
  expect(violations, transcript.join('\n')).toEqual([])
  expect(Object.keys(counts)).toEqual(
    expect.arrayContaining([
      'jobs killed',
      'hosts restarted',
      'hosts replaced',
      'logs pruned',
      'old names used again',
      'check: health during a fault',
      'check: a write of a host reached all',
    ]),
  )
})

test('the sample detects the faults that past jobs caused in 0.7', { timeout, tags: 'nightly' }, () => {
  const { violations } = runAged(sampleSeed, 'full-replica-sets,lost-witnesses,awaited-jobs')
  expect(violations.map(({ rule }) => rule)).toEqual(
    expect.arrayContaining(['deleted spaces', 'acknowledged', 'lasting jobs', 'hosts alone', 'true health']),
  )
})

test('a seed of the aged fleet has one trace', { timeout, tags: 'nightly' }, () => {
  expect(runSeed(sampleSeed, 0, 'aged', true).violation).toBeUndefined()
})
