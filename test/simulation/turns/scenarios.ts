/** The fleets and faults in which agents race with conditional writes. Each climate has promises of its own. */
import { prng, type Prng } from '../../../src/base/prng.ts'
import type { CheckerContext } from '../../../packages/testing/sim/checker-interface.ts'
import { dialTimeoutMs } from '../../../packages/testing/sim/network.ts'
import { generateScenario } from '../../../packages/testing/sim/random-options.ts'
import { completeScenario, type ActionSpec } from '../../../packages/testing/sim/scenario-defaults.ts'
import type { Action, Scenario } from '../../../packages/testing/sim/scenario.ts'
import { fleetScenario, growFleet } from '../fleets.ts'

/**
 * - `calm`: no faults.
 * - `stalls`: processes pause, for less time than membership needs to declare them dead.
 * - `bystander`: the last node, which has no agents and is never the home, freezes for a while.
 * - `restarts`: a rolling restart. Diskless nodes return as new members, and so do hosts that have left the fleet.
 * - `one fault`: a crash, a freeze, a slow or one-way link, or a partition.
 * - `old peer`: node 0 lacks the feature, and so never answers.
 * - `chaos`: the faults of an ordinary seed, and the messages of the channel are also lost and forged.
 */
const climates = [
  'calm',
  'stalls',
  'one fault',
  'chaos',
  'calm',
  'restarts',
  'one fault',
  'old peer',
  'bystander',
] as const
export type Climate = (typeof climates)[number]

export function climateOf(seed: number): Climate {
  return climates[seed % climates.length] as Climate
}

/** Except in chaos, the agents race during this time. Before it, the nodes meet, and only plain writes are made. */
export const racesFromMs = 3_000
export const racesUntilMs = 8_000

const faultsMs = racesUntilMs + 3_000

/** With `isGrown`, the fleet has leaves, and may be large. */
export function turnsScenario(seed: number, isGrown: boolean = false): Scenario {
  const climate = climateOf(seed)
  if (climate === 'chaos') return isGrown ? fleetScenario(seed) : generateScenario(seed)
  const chance = prng(seed).fork(60)
  const nodes = chance.chance(0.8) ? 3 + chance.below(2) + Number(climate === 'bystander') : 8 + chance.below(5)
  const all = Array.from({ length: nodes }, (_, node) => node)
  const holders = chance.chance(0.3) && nodes > 3 ? all.filter((node) => node < 3 || chance.chance(0.5)) : all
  const opensLazily = chance.chance(0.3)
  const latencies: (readonly [number, number])[] = [
    [1, 1],
    [1, 5],
    [8, 12],
    [1, 20],
  ]
  const latencyMs = chance.pick(climate === 'calm' ? [...latencies, [30, 50] as const, [80, 100] as const] : latencies)
  const diskless = chance.chance(0.3) ? all.filter((node) => node >= 2 && chance.chance(0.5)) : []
  const small = { nodes, holders: [holders], diskless, leaves: [] }
  const fleet = isGrown ? growFleet(seed, small) : small
  const members = Array.from({ length: fleet.nodes }, (_, node) => node)
  // A space that is opened lazily is created by the first race.
  const plainFromMs = opensLazily ? racesFromMs : 0
  const plainWrites = Array.from({ length: 10 }, (): ActionSpec => {
    return { kind: 'write', at: plainFromMs + chance.below(faultsMs - plainFromMs), node: chance.pick(holders) }
  })
  return completeScenario({
    seed,
    ...fleet,
    ...(climate === 'bystander' && { diskless: [fleet.nodes - 1] }),
    types: ['counter', 'set'],
    opensLazily,
    latencyMs,
    skewMs: members.map(() => chance.below(chance.pick([1, 30, 300]))),
    syncMs: [1, chance.pick([2, 10])],
    faultsMs,
    actions: [...plainWrites, ...faultsOf(climate, members, chance)],
  })
}

/** How soon after a single fault there is one winner again. */
const recoveryMs = 1_500

/** From this time on, every race must have one winner. */
export function healthyFromMs(climate: Climate, { actions, network }: CheckerContext): number {
  if (climate === 'one fault') return Math.max(faultsEndMs(actions), network.backlogUntil) + recoveryMs
  return ['calm', 'bystander', 'old peer'].includes(climate) ? 0 : Infinity
}

/** If a fault has closed links, it lasts until the dials that began meanwhile have timed out. */
function faultsEndMs(actions: readonly Action[]): number {
  const endOf = (action: Action): number => {
    const hasClosedLinks = 'how' in action && (action.how === 'reset' || action.how === 'power')
    return 'forMs' in action ? action.at + action.forMs + (hasClosedLinks ? dialTimeoutMs : 0) : 0
  }
  return Math.max(...actions.map(endOf))
}

export function hasSlowLink(actions: readonly Action[]): boolean {
  return actions.some(({ kind }) => kind === 'slow-link')
}

function faultsOf(climate: Climate, all: readonly number[], chance: Prng): ActionSpec[] {
  const spanMs = racesUntilMs - racesFromMs
  if (climate === 'one fault') return [oneFault(all, chance)]
  if (climate === 'bystander')
    return [{ kind: 'freeze', node: all.length - 1, at: racesFromMs + chance.below(2_000), forMs: 3_000 }]
  if (climate === 'restarts') {
    const restarted = all.slice(chance.below(all.length - 2)).slice(0, 3)
    const at = (index: number): number => racesFromMs + 300 + 1_500 * index + chance.below(300)
    return restarted.map((node, index) => {
      const timing = { node, at: at(index), forMs: 50 + chance.below(700) }
      return chance.chance(0.3) ? { ...timing, kind: 'leave', wipes: true } : { ...timing, kind: 'crash', how: 'stop' }
    })
  }
  if (climate !== 'stalls') return []
  return Array.from({ length: 2 + chance.below(6) }, () => {
    const forMs = 20 + chance.below(chance.pick([300, 800, 2_000]))
    return { kind: 'freeze', node: chance.pick(all), at: racesFromMs + chance.below(spanMs - 500), forMs }
  })
}

function oneFault(all: readonly number[], chance: Prng): ActionSpec {
  const node = chance.pick(all)
  const timing = { at: racesFromMs + 500 + chance.below(1_000), forMs: chance.pick([700, 1_200, 3_000, 6_000]) }
  const sides = chance.chance(0.6) ? all.map((other) => Number(other !== node)) : all.map((other) => other % 2)
  return chance.pick<ActionSpec>([
    { ...timing, kind: 'crash', node, how: 'kill' },
    { ...timing, kind: 'crash', node, how: 'power' },
    { ...timing, kind: 'freeze', node },
    { ...timing, kind: 'disk-slow', node },
    { ...timing, kind: 'partition', sides, how: 'reset' },
    { ...timing, kind: 'partition', sides, how: 'blackhole' },
    { ...timing, kind: 'partition', sides, oneWay: true },
    { ...timing, kind: 'slow-link', from: node, to: (node + 1) % all.length, bytesPerSecond: 500 },
  ])
}
