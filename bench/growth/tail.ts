/** The slowest writes of the default setup, soon after the daemons have started and once V8 has compiled their code. */
import { setTimeout as sleep } from 'node:timers/promises'
import { canSyncEachWrite, syncedCluster } from '../convergence/competitors/nats-durability.ts'
import { installPackages } from '../convergence/competitors/packages.ts'
import { contestants, type Contestant } from '../convergence/contestant.ts'
import { Fleet } from '../convergence/fleet.ts'
import { measureSlice } from '../convergence/headline.ts'
import { whileBuilt } from '../convergence/run.ts'
import { spread } from '../harness/measure.ts'
import type { Figure, Outcome, Plan, Scenario } from '../harness/scenario.ts'

interface Phase {
  readonly name: string
  /** Writes a second, of all three nodes together. */
  readonly rate: number
  readonly writes: number
  /** Unmeasured writes that precede the phase. */
  readonly warmingWrites?: number
  /** The goal for the ratio to JetStream at equal durability. */
  readonly atMost?: number
}

const phases: readonly Phase[] = [
  { name: 'the first 2,000 writes at 500 a second', rate: 500, writes: 2000 },
  { name: 'cold (after 2,000 writes) at 500 a second', rate: 500, writes: 3000, atMost: 5 },
  { name: 'warm (after 20,000 writes) at 500 a second', rate: 500, writes: 3000, warmingWrites: 15_000, atMost: 1.5 },
  { name: 'warm at 2,000 a second', rate: 2000, writes: 8000 },
]
const warmingRate = 2000
/** JetStream cannot sync 2,000 writes a second here, and needs no warming. */
const maxSyncedRate = 500
const sizes = { full: { rounds: 3, share: 1 }, quick: { rounds: 1, share: 0.02 } }

/** Starts a new fleet, and returns its 99th percentile of lag in each phase. */
async function measureFleet(contestant: Contestant, share: number): Promise<number[]> {
  await using fleet = await Fleet.open(contestant, { nodes: 3 })
  const lagsMs: number[] = []
  const maxRate = contestant.variant === syncedCluster ? maxSyncedRate : Infinity
  let slice = 0
  for (const { rate, writes, warmingWrites } of phases) {
    if (rate > maxRate) break
    if (warmingWrites !== undefined && warmingRate <= maxRate)
      await measureSlice(fleet, slice++, warmingRate, (share * warmingWrites) / warmingRate)
    const { figures } = await measureSlice(fleet, slice++, rate, (share * writes) / rate)
    lagsMs.push(figures.p99 ?? NaN)
  }
  return lagsMs
}

/** Runs a comparison of the default setup with JetStream R3, if both can run here. */
async function besideJetStream(
  plan: Plan,
  compare: (skein: Contestant, nats: Contestant, plan: Plan) => Promise<Outcome>,
): Promise<Outcome> {
  await installPackages(plan.progress)
  const { present, absent } = await contestants()
  const skein = present.find(({ id }) => id === 'skein client disk')
  const nats = present.find(({ id }) => id === 'nats kv r3')
  if (skein === undefined || nats === undefined) {
    return { figures: [], leftOut: absent.map(({ id, reason }) => `${id}: ${reason}`).join('; ') }
  }
  return compare(skein, nats, plan)
}

async function comparePhases(skein: Contestant, nats: Contestant, { quick, progress }: Plan): Promise<Outcome> {
  const ours = { name: 'Skein', contestant: skein, rounds: [] as number[][] }
  const synced = {
    name: 'JetStream R3, synced',
    contestant: { ...nats, variant: syncedCluster },
    rounds: [] as number[][],
  }
  const unsynced = { name: 'JetStream R3, not synced', contestant: nats, rounds: [] as number[][] }
  // The goal applies to the first of these.
  const others = canSyncEachWrite() ? [synced, unsynced] : [unsynced]
  const { rounds, share } = sizes[quick ? 'quick' : 'full']
  await whileBuilt(!quick, async () => {
    for (let round = 0; round < rounds; round++) {
      for (const system of [ours, ...others]) {
        progress(`${system.name}, round ${round + 1} of ${rounds}`)
        system.rounds.push(await measureFleet(system.contestant, share))
      }
    }
  })
  const figures = phases.flatMap(({ name, atMost }, at): Figure[] => {
    const lagsOf = (system: typeof ours): number[] => system.rounds.map((lagsMs) => lagsMs[at] ?? NaN)
    const beside = (other: typeof ours): Figure => ({
      name: `${name}, beside ${other.name}`,
      unit: 'x',
      value: spread(lagsOf(ours).map((lagMs, round) => lagMs / (lagsOf(other)[round] ?? NaN))),
    })
    const measured = others.filter((other) => other.rounds[0]?.[at] !== undefined)
    return [
      ...[ours, ...measured].map((system): Figure => ({
        name: `${name}, ${system.name}`,
        unit: 'ms',
        value: spread(lagsOf(system)),
      })),
      ...measured.map((other, rank) => ({
        ...beside(other),
        ...(rank === 0 && !quick && atMost !== undefined && { goal: { atMost } }),
      })),
    ]
  })
  return {
    figures,
    ...(!others.includes(synced) && { leftOut: `${synced.name}, which needs nats-server 2.10` }),
    notes: ['It needs an idle machine. With `--quick`, each phase has a fiftieth of its writes, and no goal.'],
  }
}

export const tail: Scenario = {
  name: 'tail',
  measures:
    'The 99th percentile of the lag from one client to the others, among three daemons that sync each write. JetStream R3 runs with `sync_interval: always`, which is equally durable and needs nats-server 2.10, and with its default, which does not sync.',
  run: (plan) => besideJetStream(plan, comparePhases),
}

/** The rest is long enough for V8 to shrink the heap of an idle process. */
const burstShape = { rate: 500, seconds: 2, restMs: 10_000, rounds: 5, warmingSeconds: 8 }

async function compareBursts(skein: Contestant, nats: Contestant, { quick, progress }: Plan): Promise<Outcome> {
  const { share } = sizes[quick ? 'quick' : 'full']
  const { rate, seconds, restMs, rounds, warmingSeconds } = burstShape
  await using ours = await whileBuilt(!quick, () => Fleet.open(skein, { nodes: 3 }))
  await using theirs = await Fleet.open(nats, { nodes: 3 })
  for (const fleet of [ours, theirs]) await measureSlice(fleet, 0, warmingRate, share * warmingSeconds)
  const lags: { ourMs: number; theirMs: number }[] = []
  for (let round = 1; round <= rounds; round++) {
    progress(`burst ${round} of ${rounds}`)
    const p99Of = async (fleet: Fleet): Promise<number> => {
      await sleep((share * restMs) / 2)
      return (await measureSlice(fleet, round, rate, share * seconds)).figures.p99 ?? NaN
    }
    lags.push({ ourMs: await p99Of(ours), theirMs: await p99Of(theirs) })
  }
  const ratios = spread(lags.map(({ ourMs, theirMs }) => ourMs / theirMs))
  return {
    figures: [
      { name: 'Skein', unit: 'ms', value: spread(lags.map(({ ourMs }) => ourMs)) },
      { name: 'JetStream R3, not synced', unit: 'ms', value: spread(lags.map(({ theirMs }) => theirMs)) },
      { name: 'Skein beside JetStream', unit: 'x', value: ratios, ...(!quick && { goal: { atMost: 3 } }) },
    ],
    notes: ['It needs an idle machine.'],
  }
}

export const burstTail: Scenario = {
  name: 'bursts',
  measures:
    'The 99th percentile of the lag in bursts of 1,000 writes at 500 a second, between which a warm fleet rests for 12 s. Both systems have their defaults: the three daemons sync each write, and JetStream R3 does not.',
  run: (plan) => besideJetStream(plan, compareBursts),
}
