/** Keys typed with the stock Hocuspocus provider, through two Skein nodes and through two Hocuspocus servers with Redis. */
import { setTimeout as sleep } from 'node:timers/promises'
import { HocuspocusProvider } from '@hocuspocus/provider'
import { usageOf } from '../convergence/usage.ts'
import { exactly, percentile, spread } from '../harness/measure.ts'
import type { Figure, Outcome, Plan, Scenario } from '../harness/scenario.ts'
import { inFolder } from '../harness/temp-dir.ts'
import { hocuspocusVersions, prepareHocuspocus, startHocuspocus, startSkein, type Deployment } from './deployments.ts'

/** A document with a typist at the first server, and a reader at the second. */
export class Pair implements Disposable {
  readonly typist: HocuspocusProvider
  readonly reader: HocuspocusProvider

  constructor({ urls }: Pick<Deployment, 'urls'>, name: string) {
    this.typist = new HocuspocusProvider({ url: urls[0], name })
    this.reader = new HocuspocusProvider({ url: urls[1], name })
  }

  async ready(): Promise<void> {
    await until(() => this.typist.isSynced && this.reader.isSynced)
  }

  /** Types one key, and returns the milliseconds until the reader has it. */
  async type(): Promise<number> {
    const text = this.typist.document.getText('text')
    const arrived = new Promise((resolve) => this.reader.document.once('update', resolve))
    const startMs = performance.now()
    text.insert(text.length, 'x')
    await arrived
    return performance.now() - startMs
  }

  [Symbol.dispose](): void {
    this.typist.destroy()
    this.reader.destroy()
  }
}

interface Load {
  readonly name: string
  readonly documents: number
  /** Keys per document and round. */
  readonly keys: number
  /** The mean pause after each key. */
  readonly pauseMs: number
}

/** A round lasts just over 10 s, which is the longest that Hocuspocus delays a save. Both systems thus store in it. */
const loads: readonly Load[] = [
  { name: 'one typist', documents: 1, keys: 500, pauseMs: 20 },
  { name: '50 typists', documents: 50, keys: 105, pauseMs: 100 },
]
const crashKeys = 100

interface Round {
  readonly medianMs: number
  readonly p99Ms: number
  readonly processorMs: number
}

async function typeRound({ pids }: Deployment, pairs: readonly Pair[], { keys, pauseMs }: Load): Promise<Round> {
  const before = usageOf(pids).cpuSeconds
  const latencies: number[] = []
  await Promise.all(
    pairs.map(async (pair, index) => {
      // Stagger the typists, who would otherwise share every commit.
      await sleep((pauseMs * index) / pairs.length)
      for (let key = 0; key < keys; key++) {
        latencies.push(await pair.type())
        if (pauseMs > 0) await sleep(pauseMs * (0.5 + (((index + 1) * key * 0.618) % 1)))
      }
    }),
  )
  // Count the work of storing the last keys too.
  await until(() => pairs.every(({ typist }) => !typist.hasUnsyncedChanges))
  const processorMs = (1000 * (usageOf(pids).cpuSeconds - before)) / latencies.length
  return { medianMs: percentile(latencies, 0.5), p99Ms: percentile(latencies, 0.99), processorMs }
}

async function compare(deployments: readonly Deployment[], load: Load, { quick, progress }: Plan): Promise<Figure[]> {
  using stack = new DisposableStack()
  const sides = deployments.map((deployment) => ({
    deployment,
    pairs: Array.from({ length: load.documents }, (_, at) => stack.use(new Pair(deployment, `${load.name} ${at}`))),
    rounds: [] as Round[],
  }))
  const warmUp = { ...load, keys: Math.ceil((quick ? 500 : 3000) / load.documents), pauseMs: 0 }
  for (const { deployment, pairs } of sides) {
    progress(`${load.name}: warming up ${deployment.name}`)
    await Promise.all(pairs.map((pair) => pair.ready()))
    await typeRound(deployment, pairs, warmUp)
  }
  for (let round = 1; round <= (quick ? 2 : 5); round++) {
    progress(`${load.name}: round ${round}`)
    for (const { deployment, pairs, rounds } of sides) rounds.push(await typeRound(deployment, pairs, load))
  }
  const [ours = [], theirs = []] = sides.map(({ rounds }) => rounds)
  const figuresOf = (label: string, field: keyof Round, atMost?: number): Figure[] => [
    ...sides.map(({ deployment, rounds }): Figure => {
      const value = spread(rounds.map((round) => round[field]))
      return { name: `${load.name}: ${label}, ${deployment.name}`, unit: 'ms', value }
    }),
    {
      name: `${load.name}: ${label}, Skein / Hocuspocus`,
      unit: 'x',
      value: spread(ours.map((round, at) => round[field] / (theirs[at]?.[field] ?? NaN))),
      ...(atMost !== undefined && { goal: { atMost } }),
    },
  ]
  return [
    ...figuresOf('median latency', 'medianMs', 0.7),
    ...figuresOf('p99 latency', 'p99Ms'),
    ...figuresOf('processor time per key', 'processorMs', 1),
  ]
}

/** Kills the servers and the clients as soon as every key is acknowledged, and counts the keys after a restart. */
async function lostInCrash(start: (dir: string) => Promise<Deployment>, dir: string): Promise<number> {
  const deployment = await start(dir)
  const pair = new Pair(deployment, 'crash')
  await pair.ready()
  for (let key = 0; key < crashKeys; key++) await pair.type()
  await until(() => !pair.typist.hasUnsyncedChanges)
  // Kill the servers first, because Hocuspocus saves a document when its last client leaves.
  await deployment[Symbol.asyncDispose]()
  pair[Symbol.dispose]()
  await using restarted = await start(dir)
  using fresh = new Pair(restarted, 'crash')
  await fresh.ready()
  return crashKeys - fresh.typist.document.getText('text').length
}

async function until(isDone: () => boolean): Promise<void> {
  const deadlineMs = performance.now() + 120_000
  while (!isDone()) {
    if (performance.now() > deadlineMs) throw new Error('the clients did not sync within two minutes')
    await sleep(10)
  }
}

async function withHocuspocus(
  run: (dir: string) => Promise<readonly Figure[]>,
  notes: readonly string[],
): Promise<Outcome> {
  const missing = await prepareHocuspocus()
  if (missing !== undefined) return { figures: [], leftOut: missing }
  return { figures: await inFolder(run), notes: [`${hocuspocusVersions()}.`, ...notes] }
}

export const keyScenarios: readonly Scenario[] = [
  {
    name: 'keys',
    measures: 'a key from a client at one server to a client at the other, beside two Hocuspocus servers with Redis',
    run: (plan) =>
      withHocuspocus(
        async (dir) => {
          await using skein = await startSkein(dir)
          await using hocuspocus = await startHocuspocus(dir)
          const figures: Figure[] = []
          for (const load of loads) figures.push(...(await compare([skein, hocuspocus], load, plan)))
          return figures
        },
        [
          'Each typist has a document of its own. Processor time covers all server processes, and needs Linux.',
          'Skein syncs a burst to disk before it acknowledges its keys. Hocuspocus saves 2 to 10 s later, without a sync.',
        ],
      ),
  },
  {
    name: 'crash',
    measures: `how many of ${crashKeys} acknowledged keys are lost when all servers and clients are killed`,
    run: () =>
      withHocuspocus(
        async (dir) => [
          { name: 'Skein', unit: 'elements', value: exactly(await lostInCrash(startSkein, dir)), goal: { atMost: 0 } },
          { name: 'Hocuspocus', unit: 'elements', value: exactly(await lostInCrash(startHocuspocus, dir)) },
        ],
        [],
      ),
  },
]
