/** What an agent waits for: one step of its own, across a network, beside Redis and NATS. */
import { canSyncEachWrite } from '../convergence/competitors/nats-durability.ts'
import { installPackages } from '../convergence/competitors/packages.ts'
import { programVersion } from '../convergence/competitors/program.ts'
import { endWithSignals, say, whileBuilt } from '../convergence/run.ts'
import { spread } from '../harness/measure.ts'
import type { Figure, Outcome, Plan, Suite } from '../harness/scenario.ts'
import { inFolder } from '../harness/temp-dir.ts'
import { timeSteps, type StartSetups, type StepSetup } from './agent-step.ts'
import { startSkeinSetups } from './skein.ts'

/** A long round trip varies little, and takes long to measure. */
const networks = [
  { roundTripMs: 0, rounds: 31 },
  { roundTripMs: 2, rounds: 21 },
  { roundTripMs: 30, rounds: 7 },
] as const
const warmUpRounds = 100

/** Their packages may not be installed, so the compiler must not follow these imports. */
const competitors = [
  { program: 'redis-server', file: 'redis-step.ts', start: 'startRedisSetups' },
  { program: 'nats-server', file: 'nats-step.ts', start: 'startNatsSetups' },
] as const

const notes = [
  'Durability: Skein syncs a write on the host of its agent before it acknowledges it, and Redis on its primary. Both replicate it without waiting. NATS waits for two of its three servers, which is stronger if they sync (`sync_interval: always`).',
  'Only Skein encrypts its links.',
  'Plain Redis sends every call to the primary. Tuned Redis reads from a replica on the host of the agent, which may not show the agent its own writes yet.',
  'Plain NATS uses direct gets. Tuned NATS reads from a copy that a watch keeps in the agent, with the same drawback. Both query that copy, because a bucket has no queries.',
]

/** Interleaves the setups, and compares the first with each of the others. */
async function compare(
  label: string,
  setups: readonly StepSetup[],
  rounds: number,
  isPipelined: boolean,
): Promise<Figure[]> {
  const samples = setups.map((setup) => ({ setup, ms: [] as number[] }))
  for (let round = 0; round < rounds; round++) {
    const first = round % samples.length
    for (const { setup, ms } of [...samples.slice(first), ...samples.slice(0, first)])
      ms.push(await timeSteps(setup, isPipelined))
  }
  const [ours, ...others] = samples
  return [
    ...samples.map(({ setup, ms }): Figure => ({ name: `${label}: ${setup.name}`, unit: 'ms', value: spread(ms) })),
    ...others.map(({ setup, ms }): Figure => ({
      name: `${label}: Skein beside ${setup.name}`,
      unit: 'x',
      value: spread(ms.map((theirMs, round) => (ours?.ms[round] ?? NaN) / theirMs)),
    })),
  ]
}

async function measure(dir: string, { quick, progress }: Plan): Promise<Outcome> {
  const failure = await installPackages(say)
  if (failure !== undefined) return { figures: [], leftOut: failure }
  endWithSignals()
  await using stack = new AsyncDisposableStack()
  const setups = await startSkeinSetups(stack, dir)
  const versions: string[] = []
  const missing = canSyncEachWrite() ? [] : ['NATS with syncs needs nats-server 2.10']
  for (const { program, file, start } of competitors) {
    const version = programVersion(program)
    if (version === undefined) {
      missing.push(`${program} is not installed`)
      continue
    }
    versions.push(`${program} ${version}`)
    const url = new URL(`../convergence/competitors/${file}`, import.meta.url)
    const adapter = (await import(url.href)) as Record<typeof start, StartSetups>
    setups.push(...(await adapter[start](stack, dir)))
  }
  progress('warming up')
  for (const setup of setups) {
    for (let round = 0; round < (quick ? 1 : warmUpRounds); round++) await timeSteps(setup, round % 2 === 0)
  }
  const figures: Figure[] = []
  for (const { roundTripMs, rounds } of networks) {
    for (const setup of setups) await setup.delay(roundTripMs / 2)
    for (const style of ['awaited', 'pipelined']) {
      const label = `${roundTripMs} ms, ${style}`
      progress(label)
      figures.push(...(await compare(label, setups, quick ? 1 : rounds, style === 'pipelined')))
    }
  }
  return { figures, notes: [...notes, ...versions], ...(missing.length > 0 && { leftOut: missing.join('; ') }) }
}

export const agentStep: Suite = {
  name: 'step',
  description: "an agent's step at round trips of 0, 2 and 30 ms, beside Redis and NATS, each plain and tuned",
  scenarios: [
    {
      name: "an agent's step",
      measures:
        'A step is a query for 10 of 2,000 cards, 10 reads, 2 writes and a conditional write. Each call is awaited, or the reads and then the writes are pipelined. A round is the mean of one step on each of three hosts, of which one is the home, primary or leader. Figures are named by the round trip between hosts, and a ratio below 1 means that Skein is faster.',
      run: (plan) => whileBuilt(!plan.quick, () => inFolder((dir) => measure(dir, plan))),
    },
  ],
}
