/** Seeds in which bugs that are injected in the shipped code show: see `test/mutation/faults/tasks.ts`. */
import { expect, test } from 'vitest'
import { allCheckers } from './checkers/all-checkers.ts'
import { simulatedEffects } from './effects.ts'
import { runSeed } from './campaign.test-kit.ts'
import { generateScenario } from '../../packages/testing/sim/random-options.ts'
import { runScenario } from '../../packages/testing/sim/simulation.ts'

/** A fleet without faults, whose agents only work on effects. */
function violations(seed: number): readonly string[] {
  const { options } = generateScenario(seed)
  const none = options.durability.map(() => 0)
  const calm = {
    skewMs: none,
    driftPpm: none,
    latencyMs: [1, 30],
    syncMs: [1, 10],
    snapshotCrashes: 0,
    lost: [],
  } as const
  const program = { rules: undefined, write: () => undefined }
  const scenario = { options: { ...options, ...calm, restartAll: false }, actions: [] }
  return runScenario(scenario, { program, checkers: [...allCheckers, simulatedEffects()] }).violations.map(
    ({ message }) => message,
  )
}

/** Seeds in which two nodes want a task at the same moment. */
const races = [49]

test('[TA3] two nodes that begin at the same moment do not both act, and the disk has each attempt before its call', () => {
  expect(races.flatMap((seed) => violations(seed))).toEqual([])
})

test('[TA14] nodes that cannot pay for an exclusive task do not pass it back and forth', () => {
  const reports = [9, 12].map((seed) => runSeed(seed, 0, 'exclusive', false))
  expect(reports.map(({ violation }) => violation?.message)).toEqual([undefined, undefined])
  expect(reports.every(({ counts }) => (counts['effect: money was missing'] ?? 0) > 0)).toBe(true)
})

test('[TA30] after another arbiter was accepted, no node acts under a claim of the one before', () => {
  const reports = [3, 7].map((seed) => runSeed(seed, 0, 'exclusive', false))
  expect(reports.map(({ violation }) => violation?.message)).toEqual([undefined, undefined])
  expect(reports.every(({ counts }) => counts['effect: the arbiter was replaced'] === 1)).toBe(true)
})
