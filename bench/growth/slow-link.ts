/** What bulk data costs the other traffic on a slow link, and how much of a catch-up is sent twice. */
import { randomBytes } from 'node:crypto'
import { setTimeout as sleep } from 'node:timers/promises'
import * as simulated from '../../test/support/machine/slow-link.test-kit.ts'
import { exactly, spread } from '../harness/measure.ts'
import type { Figure, Outcome, Plan, Scenario } from '../harness/scenario.ts'
import { Daemons, pump } from './daemons.ts'

/** 10 Mbit/s, and 120 ms for a round trip. */
const link = { bytesPerSecond: 1_250_000, delayMs: 60 }
const pieceBytes = 250_000
const quietRounds = 9

const text = (length: number): string => randomBytes(length / 2).toString('hex')

async function measureBusyLink({ quick }: Plan): Promise<Outcome> {
  await using daemons = await Daemons.open()
  const [near, far] = [await daemons.start(0), await daemons.start(1)]
  await far.answers('/readyz')
  await using writer = await near.connect()
  await using reader = await far.connect()
  for (const space of ['files', 'chat']) await writer.space(space).register('first').set(1)
  await writer.synced()
  daemons.shape(link)
  const has = async (space: string, key: string): Promise<boolean> =>
    (await reader.space(space).register(key).get()).exists
  let messages = 0
  const lagMs = async (): Promise<number> => {
    const key = `message/${messages++}`
    const startMs = performance.now()
    await writer.space('chat').register(key).set(1)
    while (!(await has('chat', key))) await sleep(5)
    return performance.now() - startMs
  }
  const quietLagsMs: number[] = []
  while (quietLagsMs.length < quietRounds) quietLagsMs.push(await lagMs())
  const quiet = spread(quietLagsMs)
  const figures: Figure[] = [{ name: 'lag on the quiet link', unit: 'ms', value: quiet }]
  for (const megabytes of quick ? [1, 3] : [1, 10]) {
    const pieces = (megabytes * 1e6) / pieceBytes
    const startMs = performance.now()
    await pump(pieces, 1, (piece) => writer.space('files').register(`${megabytes}/${piece}`).set(text(pieceBytes)))
    const lagsMs = [await lagMs()]
    while (!(await has('files', `${megabytes}/${pieces - 1}`))) lagsMs.push(await lagMs())
    const usedShare = (1000 * megabytes * 1e6) / link.bytesPerSecond / (performance.now() - startMs)
    figures.push(
      {
        name: `lag behind ${megabytes} MB, beside the quiet link`,
        unit: 'x',
        value: spread(lagsMs.map((ms) => ms / quiet.median)),
        goal: { atMost: 3 },
      },
      { name: `share of the link's rate that the ${megabytes} MB used`, unit: '%', value: exactly(100 * usedShare) },
    )
  }
  return { figures }
}

async function measureCatchUp({ quick }: Plan): Promise<Outcome> {
  await using daemons = await Daemons.open()
  const near = await daemons.start(0)
  let far = await daemons.start(1)
  await far.answers('/readyz')
  await using writer = await near.connect()
  const space = writer.space('board')
  await space.register('first').set(1)
  await writer.synced()
  daemons.shape(link)
  const figures: Figure[] = []
  for (const missed of quick ? [2000] : [2000, 20_000]) {
    await far.stop()
    await pump(missed, 100, (index) => space.register(`missed/${missed}/${index}`).set(text(1000)))
    const before = daemons.wireBytes
    far = await daemons.start(1)
    await using reader = await far.connect()
    const last = reader.space('board').register(`missed/${missed}/${missed - 1}`)
    for (let live = 0; !(await last.get()).exists; live++, await sleep(50)) {
      await space.register(`live/${missed}/${live}`).set(text(300))
    }
    await far.equals(near, 'board')
    const value = exactly((daemons.wireBytes - before) / (1000 * missed))
    const name = `bytes on the link, beside ${missed.toLocaleString('en')} missed values of 1 kB`
    figures.push({ name, unit: 'x', value, goal: { atMost: 1.2 } })
  }
  return { figures }
}

function countSimulated(): Promise<Outcome> {
  const cluster = simulated.clusterOf(2)
  cluster.slowLink = simulated.slowLink
  const { sentBytes } = simulated.chatDuring(cluster, simulated.writeFile(cluster, 8, pieceBytes))
  const { receivedBytes, duplicates } = simulated.catchUpUnderLiveWrites(1000, 3)
  const figures: Figure[] = [
    { name: 'a file of 2 MB beside small writes', unit: 'bytes', value: exactly(sentBytes) },
    { name: 'a catch-up of 1 MB under live writes', unit: 'bytes', value: exactly(receivedBytes) },
    { name: 'duplicate pushes during that catch-up', unit: 'copies', value: exactly(duplicates) },
  ]
  return Promise.resolve({ figures })
}

export const busyLink: Scenario = {
  name: 'busy link',
  measures: 'The lag of small writes while another space sends a file, over 10 Mbit/s with a round trip of 120 ms.',
  run: measureBusyLink,
}

export const catchUpUnderWrites: Scenario = {
  name: 'catch-up under writes',
  measures: 'All bytes on that link, with TLS, while a daemon catches up and its peer writes 20 times a second.',
  run: measureCatchUp,
}

export const simulatedLink: Scenario = {
  name: 'simulated link',
  measures: 'The same workloads between state machines at 2 Mbit/s, where the counts repeat exactly.',
  run: countSimulated,
}
