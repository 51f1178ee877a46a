/** The slowest writes of the default setup, soon after the daemons have started and once V8 has compiled their code. */
import { canSyncEachWrite, syncedCluster } from '../convergence/competitors/nats-durability.ts'
import { installPackages } from '../convergence/competitors/packages.ts'
import { contestants, type Contestant } from '../convergence/contestant.ts'
import { Fleet } from '../convergence/fleet.ts'
import { measureSlice } from '../convergence/headline.ts'
import { runBuilt } from '../convergence/run.ts'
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

async function run({ quick, progress }: Plan): Promise<Outcome> {
  await installPackages(progress)
  const { present, absent } = await contestants()
  const skein = present.find(({ id }) => id === 'skein client disk')
  const nats = present.find(({ id }) => id === 'nats kv r3')
  if (skein === undefined || nats === undefined) {
    return { figures: [], leftOut: absent.map(({ id, reason }) => `${id}: ${reason}`).join('; ') }
  }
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
  const nodeOptions = process.env['NODE_OPTIONS'] ?? ''
  try {
    if (!quick) runBuilt()
    for (let round = 0; round < rounds; round++) {
      for (const system of [ours, ...others]) {
        progress(`${system.name}, round ${round + 1} of ${rounds}`)
        system.rounds.push(await measureFleet(system.contestant, share))
      }
    }
  } finally {
    // The daemons of later scenarios run from the sources again.
    process.env['NODE_OPTIONS'] = nodeOptions
  }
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
  run,
}
