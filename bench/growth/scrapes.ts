/** What a monitoring system costs a node that has many spaces. */
import { spread } from '../harness/measure.ts'
import type { Figure, Outcome, Plan, Scenario } from '../harness/scenario.ts'
import { Daemons, pump, type ProbedDaemon } from './daemons.ts'

const rounds = 7

async function costOf(daemon: ProbedDaemon, path: string, spaces: number): Promise<Figure[]> {
  const { text } = await daemon.get(path)
  const costsMs: number[] = []
  for (let round = 0; round < rounds; round++) {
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

async function run({ quick, progress }: Plan): Promise<Outcome> {
  await using daemons = await Daemons.open()
  const first = await daemons.start(0)
  const second = await daemons.start(1)
  await second.answers('/readyz')
  await using client = await first.connect()
  const figures: Figure[] = []
  let created = 0
  // The limit is 10,000 spaces, and the fleet needs a few of its own.
  for (const spaces of quick ? [100, 1_000] : [100, 9_990]) {
    progress(`creating ${spaces} spaces`)
    await pump(spaces - created, 100, (index) =>
      client
        .space(`s${created + index}`)
        .register('key')
        .set(index),
    )
    created = spaces
    await second.equals(first, `s${spaces - 1}`)
    figures.push(...(await costOf(first, '/metrics', spaces)), ...(await costOf(first, '/readyz', spaces)))
  }
  return { figures }
}

export const scrapes: Scenario = {
  name: 'scrapes',
  measures: "The processor time of a daemon's main thread for one request, in a fleet of two.",
  run,
}
