import { expect, test } from 'vitest'
import { runScenario } from '../../packages/testing/sim/simulation.ts'
import { seeds } from '../support/random-runs.ts'
import { runSeed, Totals } from './campaign.test-kit.ts'
import { hotScenario, hotSettings } from './disputes.ts'

test('[M1] the properties of conflicts hold in simulated fleets, with policies and changing rules', () => {
  const totals = new Totals()
  for (const seed of seeds(8, 40)) totals.add(runSeed(seed, 0, 'conflicts'))
  expect(totals.failed.map(({ seed, violation }) => [seed, violation])).toEqual([])
  expect([...totals.counts.keys()]).toEqual(
    expect.arrayContaining([
      'conflict: two replicas with equal roots list conflicts',
      'conflict: an agent decides: pick',
      'conflict: a policy to keep-last decides: pick',
    ]),
  )
})

test('[M1] the conflict of a hot field stays bounded, and reaches a target, a policy and a resolver in time', () => {
  const outcomes = seeds(3, 8).map((seed) => runScenario(hotScenario(seed), hotSettings(seed)))
  expect(outcomes.flatMap(({ violations }) => violations)).toEqual([])
})
