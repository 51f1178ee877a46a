/** The figures of "What fits" in docs/guide/fleet.md, apart from those of long logs and lists. */
import { setTimeout as sleep } from 'node:timers/promises'
import { exactly } from '../harness/measure.ts'
import type { Figure, Outcome, Plan, Scenario } from '../harness/scenario.ts'
import { createCustomerSpaces, publishedSpaces } from './customer-spaces.ts'
import { Daemons, diskMb, pump, type ProbedDaemon } from './daemons.ts'
import { fillWithRecords } from './first-join.ts'

/** Longer than the interval at which a daemon's probe samples its live memory. */
const sampleMs = 1500

async function restartSeconds(daemons: Daemons): Promise<number> {
  const startMs = performance.now()
  await (await daemons.start(0)).answers('/readyz')
  return (performance.now() - startMs) / 1000
}

/** Returns the live memory that `add` leaves in a daemon, in kB. */
async function liveKbOf(daemon: ProbedDaemon, add: () => Promise<void>): Promise<number> {
  const liveMb = async (): Promise<number> => {
    await sleep(sampleMs)
    await daemon.usage()
    await sleep(sampleMs)
    return (await daemon.usage()).peakLiveMb
  }
  await daemon.watchLiveMemory()
  const beforeMb = await liveMb()
  await add()
  return 1000 * ((await liveMb()) - beforeMb)
}

async function records(count: number, name: string): Promise<Figure[]> {
  await using daemons = await Daemons.open()
  const daemon = await daemons.start(0)
  await fillWithRecords(daemon, count)
  const { peakMb, peakAnonymousMb } = await daemon.usage()
  await daemon.stop()
  return [
    { name: `${name}: disk`, unit: 'MB', value: exactly(diskMb(daemon.dataDir)) },
    { name: `${name}: peak resident memory`, unit: 'MB', value: exactly(peakMb) },
    { name: `${name}: the same without mapped files`, unit: 'MB', value: exactly(peakAnonymousMb) },
    { name: `${name}: restart`, unit: 's', value: exactly(await restartSeconds(daemons)) },
  ]
}

/** Watching the live memory would lower the peak, so it begins afterwards, and the baseline is that of an earlier run. */
async function spaces(count: number, name: string): Promise<Figure[]> {
  await using daemons = await Daemons.open()
  const growTo = async (from: number, to: number): Promise<{ peakMb: number; liveMb: number }> => {
    const daemon = await daemons.start(0)
    await createCustomerSpaces(daemon, from, to)
    await daemon.get('/metrics')
    const { peakMb } = await daemon.usage()
    await daemon.watchLiveMemory()
    const liveMb = (await daemon.usage()).peakLiveMb
    await daemon.stop()
    return { peakMb, liveMb }
  }
  const baseline = await growTo(0, 1)
  const { peakMb, liveMb } = await growTo(1, count)
  const restarted = await daemons.start(0)
  await restarted.answers('/readyz')
  const restart = await restarted.usage()
  await restarted.get('/metrics')
  const scrape = await restarted.usage()
  return [
    { name: `${name}: live memory of each`, unit: 'kB', value: exactly((1000 * (liveMb - baseline.liveMb)) / count) },
    { name: `${name}: peak resident memory`, unit: 'MB', value: exactly(Math.max(peakMb, scrape.peakMb)) },
    { name: `${name}: processor time of a restart`, unit: 's', value: exactly(restart.cpuMs / 1000) },
    { name: `${name}: processor time of the first scrape`, unit: 's', value: exactly(scrape.cpuMs / 1000) },
  ]
}

async function watchingClients(count: number, name: string): Promise<Figure[]> {
  await using daemons = await Daemons.open()
  const daemon = await daemons.start(0)
  await using clients = new AsyncDisposableStack()
  const liveKb = await liveKbOf(daemon, () =>
    pump(count, 20, async () => {
      const client = clients.use(await daemon.connect())
      await client.space('s').watch().ready
    }),
  )
  return [{ name: `${name}: live memory of each`, unit: 'kB', value: exactly(liveKb / count) }]
}

const rows = [
  { measure: records, count: 1_000_000, noun: 'records' },
  { measure: spaces, count: publishedSpaces, noun: 'spaces' },
  { measure: watchingClients, count: 2_000, noun: 'watching clients' },
]

async function run({ quick, progress }: Plan): Promise<Outcome> {
  const figures: Figure[] = []
  for (const { measure, count, noun } of rows) {
    const size = quick ? Math.ceil(count / 100) : count
    const name = `${size.toLocaleString('en')} ${noun}`
    progress(name)
    figures.push(...(await measure(size, name)))
  }
  return { figures }
}

export const whatFits: Scenario = {
  name: 'what fits',
  measures:
    'The disk, memory and restart time of one daemon. Live memory is what its heap and buffers hold after a full collection.',
  run,
}
