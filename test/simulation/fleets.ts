/** Scenarios with leaves, and with more hosts than a full mesh can have. */
import { prng } from '../../src/base/prng.ts'
import { generateActions, randomOptions, type SimOptions } from '../../packages/testing/sim/random-options.ts'
import { completeScenario, type ActionSpec } from '../../packages/testing/sim/scenario-defaults.ts'
import type { Action, Scenario } from '../../packages/testing/sim/scenario.ts'

/** One seed in this many has a large fleet, which costs as much as all the others together. */
const largeEvery = 11
/** Every node applies and checks every write, so these fleets get few, and no large ones. */
const maxWrites = 40
/** Long enough for a node to be declared dead. */
const maxOutageMs = 25_000

type Fleet = Pick<SimOptions, 'nodes' | 'holders' | 'diskless' | 'leaves'>

/** Adds two to five leaves to the hosts. In some seeds, it first adds hosts until there are 34 to 40. */
export function growFleet(seed: number, small: Fleet): Fleet {
  const chance = prng(seed).fork(143)
  const hosts = seed % largeEvery === 2 ? 34 + chance.below(7) : small.nodes
  const nodes = hosts + 2 + chance.below(4)
  const added = Array.from({ length: nodes - small.nodes }, (_, at) => small.nodes + at)
  const leaves = added.filter((node) => node >= hosts)
  const holders = small.holders.map((replicas) => {
    const share = replicas.length === small.nodes ? 1 : chance.pick([0.3, 0.9])
    return [...replicas, ...added.filter((node) => node === hosts || chance.chance(share))]
  })
  return { nodes, holders, leaves, diskless: [...small.diskless, ...leaves.filter(() => chance.chance(0.6))] }
}

/** The circumstances of an ordinary seed, in a grown fleet. Writes and faults are drawn for all of its nodes. */
export function fleetScenario(seed: number, corruptionRate: number = 0): Scenario {
  const small = randomOptions(seed, corruptionRate)
  const fleet = growFleet(seed, small)
  const hasOutages = seed % 4 < 2
  const repeated = <T>(values: readonly T[]): T[] =>
    Array.from({ length: fleet.nodes }, (_, node) => values[node % values.length] as T)
  const options: SimOptions = {
    ...small,
    ...fleet,
    durability: repeated(small.durability),
    skewMs: repeated(small.skewMs),
    driftPpm: repeated(small.driftPpm),
    presence: small.presence || seed % 3 === 0,
    writes: Math.min(small.writes, maxWrites),
    largeEntries: false,
    faultsMs: Math.max(small.faultsMs, hasOutages ? 2 * maxOutageMs : 0),
  }
  const isPossible = (action: Action): boolean => !disksOf(action).some((node) => fleet.diskless.includes(node))
  const actions = [...generateActions(options).filter(isPossible), ...(hasOutages ? outages(options) : [])]
  return completeScenario({ ...options, actions })
}

/** The fleet splits in halves, a third of its nodes fail at once, and each leaf ends or freezes at some time. */
function outages({ seed, nodes, leaves, faultsMs }: SimOptions): ActionSpec[] {
  const chance = prng(seed).fork(144)
  const all = Array.from({ length: nodes }, (_, node) => node)
  const timing = () => ({ at: chance.below(faultsMs), forMs: 1 + chance.below(maxOutageMs) })
  const sides = all.map(() => chance.below(2))
  const crash = { kind: 'crash', ...timing(), how: chance.pick(['kill', 'power'] as const) } as const
  return [
    { kind: 'partition', at: chance.below(maxOutageMs), sides, how: chance.pick(['reset', 'blackhole'] as const) },
    ...all.filter(() => chance.chance(1 / 3)).map((node) => ({ ...crash, node })),
    ...leaves.map((node): ActionSpec => {
      const how = chance.pick(['stop', 'kill', 'power', 'freeze'] as const)
      return how === 'freeze' ? { kind: how, node, ...timing() } : { kind: 'crash', node, how, ...timing() }
    }),
  ]
}

/** Returns the nodes that must have a disk for the action to happen. */
function disksOf(action: Action): number[] {
  if (action.kind === 'clone' || action.kind === 'twin') return [action.from, action.to]
  const needsDisk = ['backup', 'restore', 'vanish', 'unreadable', 'disk-full', 'disk-slow'].includes(action.kind)
  return needsDisk && 'node' in action ? [action.node] : []
}
