/** What a monitoring system costs a node that has many spaces. */
import { setTimeout as sleep } from 'node:timers/promises'
import { spread } from '../harness/measure.ts'
import type { Figure, Outcome, Plan, Scenario } from '../harness/scenario.ts'
import { createCustomerSpaces, publishedSpaces } from './customer-spaces.ts'
import { Daemons, type ProbedDaemon } from './daemons.ts'

const rounds = 7
/** Longer than a slow health report is cached, as the interval of a monitoring system is. */
const scrapeIntervalMs = 5_100
const idleMs = 20_000

async function costOf(daemon: ProbedDaemon, path: string, spaces: number, intervalMs = 0): Promise<Figure[]> {
  const { text } = await daemon.get(path)
  const costsMs: number[] = []
  for (let round = 0; round < rounds; round++) {
    await sleep(intervalMs)
    await daemon.usage()
    await daemon.get(path)
    costsMs.push((await daemon.usage()).cpuMs)
  }
  const name = `${path}, ${spaces.toLocaleString('en')} spaces`
  return [
    { name, unit: 'ms', value: spread(costsMs) },
    { name: `${name}, size`, unit: 'kB', value: spread([text.length / 1000]) },
  ]
}

async function idleCostOf(daemon: ProbedDaemon, spaces: number, durationMs: number): Promise<Figure> {
  await daemon.usage()
  await sleep(durationMs)
  const value = spread([(1000 * (await daemon.usage()).cpuMs) / durationMs])
  return { name: `an idle second, ${spaces.toLocaleString('en')} spaces`, unit: 'ms', value }
}

async function run({ quick, progress }: Plan): Promise<Outcome> {
  await using daemons = await Daemons.open()
  const first = await daemons.start(0)
  const second = await daemons.start(1)
  await second.answers('/readyz')
  const figures: Figure[] = []
  let created = 0
  for (const spaces of quick ? [100, 200] : [100, publishedSpaces]) {
    progress(`creating ${spaces} spaces`)
    await createCustomerSpaces(first, created, spaces)
    created = spaces
    await second.equals(first, `s${spaces - 1}`)
    figures.push(
      ...(await costOf(first, '/metrics', spaces, quick ? 0 : scrapeIntervalMs)),
      ...(await costOf(first, '/readyz', spaces)),
    )
    figures.push(await idleCostOf(first, spaces, quick ? 1_000 : idleMs))
  }
  return { figures }
}

export const scrapes: Scenario = {
  name: 'scrapes',
  measures:
    "The processor time of a daemon's main thread for one request, in a fleet of two. Each space has three records and a task. An idle second includes the timers of the probe.",
  run,
}
