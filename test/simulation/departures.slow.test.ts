// @module-tag nightly
/** Nodes leave, are forgotten and are dropped, amid crashes, partitions and freezes, under all checkers. */
import { afterEach, describe, expect, test, vi } from 'vitest'
import { generateActions } from '../../packages/testing/sim/random-options.ts'
import { completeScenario, type ScenarioSpec } from '../../packages/testing/sim/scenario-defaults.ts'
import type { Action, Scenario } from '../../packages/testing/sim/scenario.ts'
import { runScenario } from '../../packages/testing/sim/simulation.ts'
import { prng } from '../../src/base/prng.ts'
import { Machine } from '../../src/node/machine/machine.ts'
import { RetiredMembers } from '../../src/node/machine/retired-members.ts'
import { Successors } from '../../src/node/machine/successors.ts'
import type { NodeId } from '../../src/wire/frame-types.ts'
import { seeds } from '../support/random-runs.ts'
import { allCheckers } from './checkers/all-checkers.ts'

const settings = { checkers: allCheckers }
const tinyLog = { retentionMs: 500, retentionBytes: 500 }

/** One write every half second on the node, within the interval. */
function writes(node: number, fromMs: number, toMs: number): { kind: 'write'; node: number; at: number }[] {
  return Array.from({ length: (toMs - fromMs) / 500 }, (_, step) => ({ kind: 'write', node, at: fromMs + 500 * step }))
}

const brokenRules = (scenario: ScenarioSpec): string[] =>
  runScenario(scenario, settings).violations.map(({ rule }) => rule)

/** Node 2 has unreplicated writes when it freezes, and wakes up after it was removed and the logs were pruned. */
function frozenNode(removal: 'forgotten' | 'dropped'): ScenarioSpec {
  const actions = [
    ...writes(2, 1_000, 8_000),
    { kind: 'partition', at: 5_000, forMs: 4_000, sides: [0, 0, 1], how: 'reset' },
    { kind: 'freeze', at: 8_000, forMs: 60_000, node: 2 },
    ...(removal === 'forgotten' ? [{ kind: 'forget', at: 20_000, from: 0, to: 2 } as const] : []),
    ...writes(1, 20_000, 40_000),
    ...writes(2, 68_000, 70_000),
  ] as const
  return { nodes: 3, diskless: removal === 'dropped' ? [2] : [], retention: tinyLog, actions }
}

/** All hosts begin to leave, `gapMs` apart. Each is wiped if it succeeds. */
function allLeave(nodes: number, gapMs: number): ScenarioSpec {
  const actions = Array.from({ length: nodes }, (_, node) => [
    ...writes(node, 1_000, 3_000),
    { kind: 'leave', at: 6_000 + gapMs * node, chance: 0, forMs: 12_000, node, wipes: true } as const,
  ])
  // There are no budgets, because the transfer of rights would force a round trip, as the roll call does.
  return { nodes, types: ['counter', 'set'], latencyMs: [40, 60], actions: actions.flat() }
}

/** Host 0 begins to leave. `afterMs` later, it or its successor loses power. */
function killedWhileLeaving(victim: number, afterMs: number): ScenarioSpec {
  const actions = [
    ...writes(0, 1_000, 3_000),
    { kind: 'write', at: 3_099, node: 0 },
    { kind: 'leave', at: 3_000, chance: 50, forMs: 2_000, node: 0, wipes: true },
    { kind: 'crash', at: 3_000 + afterMs, forMs: 1_000, node: victim, how: 'power' },
  ] as const
  return { nodes: 2, latencyMs: [20, 30], syncMs: [10, 20], actions }
}

test.each([
  ['[FL20] a forgotten host', 'forgotten', 'event: rejoined'],
  ['[FL18] a dropped diskless node', 'dropped', 'event: member-dropped'],
] as const)('%s was only frozen, and wakes up below the log with unreplicated writes', (_, removal, label) => {
  const { violations, counts } = runScenario(frozenNode(removal), settings)
  expect(violations).toEqual([])
  expect([...counts.keys()]).toEqual(expect.arrayContaining([label, 'log: pruned']))
})

test.each([
  [2, -200, 0],
  [2, 0, 0],
  [3, 30, 0],
  [3, 1_000, 2],
])('[FL22] of %i hosts that leave %i ms apart, one stays, and no write is lost', (nodes, gapMs, minConfirmed) => {
  const { violations, counts } = runScenario(allLeave(nodes, gapMs), settings)
  expect(violations).toEqual([])
  expect(counts.get('leave: failed')).toBeGreaterThan(0)
  expect(counts.get('leave: confirmed') ?? 0).toBeGreaterThanOrEqual(minConfirmed)
})

test.each([
  ['a leaving host', 0],
  ['its successor', 1],
])('[FL22] %s is killed at any stage: no write is lost, and a host that stays is a member', (_, victim) => {
  for (const afterMs of [50, 101, 130, 160, 200, 240, 300])
    expect(brokenRules(killedWhileLeaving(victim, afterMs))).toEqual([])
})

describe('the simulator finds the injected bug that', () => {
  afterEach(() => vi.restoreAllMocks())

  test('a host leaves without a roll call', () => {
    for (const [name, roundAt] of [
      ['of', 2],
      ['announcers', 0],
    ] as const) {
      const original = Reflect.get(Successors.prototype, name) as (...args: unknown[]) => NodeId[]
      vi.spyOn(Successors.prototype, name).mockImplementation(function (this: Successors, ...args: unknown[]) {
        return original.apply(this, args.with(roundAt, 0))
      })
    }
    expect([-200, 0, 200].flatMap((gapMs) => brokenRules(allLeave(2, gapMs)))).toContain('acknowledged')
  })

  test('a host leaves before its successor has stored its writes', () => {
    vi.spyOn(Machine.prototype, 'hasConfirmed').mockReturnValue(true)
    const actions = [
      ...writes(0, 1_000, 8_000),
      ...writes(1, 1_000, 3_000),
      { kind: 'disk-full', at: 6_000, forMs: 8_000, node: 1 },
      { kind: 'leave', at: 8_000, forMs: 2_000, node: 0, wipes: true },
    ] as const
    expect(brokenRules({ nodes: 2, types: ['counter'], actions })).toContain('acknowledged')
  })

  test.each([
    ['a forgotten host that wakes up', frozenNode('forgotten')],
    ['a host that was killed while leaving', killedWhileLeaving(0, 200)],
  ])('%s stays retired', (_, scenario) => {
    const merge = Reflect.get(RetiredMembers.prototype, 'merge')
    vi.spyOn(RetiredMembers.prototype, 'merge').mockImplementation(function (this: RetiredMembers, standings, ...rest) {
      const retirements = standings.filter(({ isRetired }) => isRetired)
      merge.call(this, retirements, ...rest)
    })
    expect(brokenRules(scenario)).toContain('converges')
  })
})

/** Adds departures to generated writes and faults. There is no `netem`, because leaving relies on ordered links. */
function withDepartures(seed: number): Scenario {
  const random = prng(seed).fork(50)
  const nodes = 3 + random.below(3)
  const { options } = completeScenario({
    seed,
    nodes,
    diskless: random.chance(0.5) ? [nodes - 1] : [],
    writes: 60,
    faults: { crash: 2, network: 3, netem: 0, freeze: 2 },
    ...(random.chance(0.7) && { retention: tinyLog }),
  })
  const departures = Array.from({ length: 6 }, (): Action => {
    const timed = { at: random.below(options.faultsMs), chance: random.uint32() }
    const node = random.below(nodes)
    return random.chance(0.5)
      ? { kind: 'forget', ...timed, from: random.below(nodes), to: node }
      : { kind: 'leave', ...timed, node, forMs: 1 + random.below(5_000), wipes: random.chance(0.6) }
  })
  return { options, actions: [...generateActions(options), ...departures].sort((a, b) => a.at - b.at) }
}

test.each(seeds(3, 200))('[FL20] [FL22] random departures lose no write and overspend no budget: seed %i', (seed) => {
  expect(runScenario(withDepartures(seed), settings).violations).toEqual([])
})
