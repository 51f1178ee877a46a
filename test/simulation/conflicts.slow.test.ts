import { expect, test } from 'vitest'
import { runScenario } from '../../packages/testing/sim/simulation.ts'
import { hotFieldEvents } from '../support/conflicts/disputing-agents.test-kit.ts'
import { coversRareEvents, seeds } from '../support/random-runs.ts'
import { runSeed, Totals } from './campaign.test-kit.ts'
import { hotScenario, hotSettings } from './disputes.ts'

test('[M1] the properties of conflicts hold in simulated fleets, with policies and changing rules', () => {
  const totals = new Totals()
  // Seed 15 is the first in which a policy picks after a later write.
  for (const seed of new Set([...seeds(8, 40), 15])) totals.add(runSeed(seed, 0, 'conflicts'))
  expect(totals.failed.map(({ seed, violation }) => [seed, violation])).toEqual([])
  if (!coversRareEvents) return
  expect([...totals.counts.keys()]).toEqual(
    expect.arrayContaining([
      'conflict: two replicas with equal roots list conflicts',
      'conflict: an agent decides: pick',
      'conflict: a policy to keep-last decides: pick',
      'conflict: an ordinary write changes a disputed field',
      'conflict: the end of a conflict of kind field is recorded',
      'conflict: a decision is accepted after a write to a disputed field',
      'conflict: an open conflict of kind race',
      'conflict: a policy picks after a later write',
    ]),
  )
})

test('[M1] the conflict of a hot field stays bounded, and reaches a target, a policy and a resolver in time', () => {
  const outcomes = seeds(4, 12).map((seed) => runScenario(hotScenario(seed), hotSettings(seed)))
  expect(outcomes.flatMap(({ violations }) => violations)).toEqual([])
  if (!coversRareEvents) return
  const events = outcomes.flatMap(({ counts }) => [...counts.keys()])
  expect(events).toEqual(expect.arrayContaining(hotFieldEvents.map((event) => `conflict: ${event}`)))
})
