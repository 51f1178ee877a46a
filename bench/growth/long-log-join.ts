/** How long the two sides stall while a node fetches one long log, and while that log is backed up and exported. */
import { execFile } from 'node:child_process'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { skeinProgram } from '../../test/cluster/daemon.ts'
import { spread } from '../harness/measure.ts'
import type { Figure, Outcome, Plan, Scenario } from '../harness/scenario.ts'
import { Daemons, type ProbedDaemon } from './daemons.ts'
import { proseOf } from './prose.ts'

const itemBytes = 100
const itemsPerAppend = 2000
const goal = { atMost: 100 }

async function fill(daemon: ProbedDaemon, items: number): Promise<void> {
  await using client = await daemon.connect()
  const log = client.space('s').log('trace')
  for (let at = 0; at < items; at += itemsPerAppend)
    await log.append(...Array.from({ length: itemsPerAppend }, (_, index) => proseOf(at + index, itemBytes)))
}

/** Returns the daemon's longest stall while a command of the CLI runs against it. */
async function stallDuring(daemon: ProbedDaemon, ...command: string[]): Promise<number> {
  await daemon.usage()
  await promisify(execFile)(process.execPath, [skeinProgram, ...command, '--node', daemon.dataDir])
  return (await daemon.usage()).stallMs
}

interface Measured {
  readonly figures: readonly Figure[]
  /** The peaks of the new node. */
  readonly residentMb: number
  readonly liveMb: number
}

async function measure(items: number, progress: Plan['progress']): Promise<Measured> {
  const size = `${items.toLocaleString('en')} items`
  const ms = (name: string, value: number): Figure => ({ name: `${name}, ${size}`, unit: 'ms', value: spread([value]) })
  const mb = (name: string, value: number): Figure => ({ ...ms(name, value), unit: 'MB' })
  await using daemons = await Daemons.open()
  progress(`appending ${size}`)
  const writer = await daemons.start(0)
  await fill(writer, items)
  // Restart the sender, so that its memory shows the transfer and not the appends.
  await writer.stop()
  const sender = await daemons.start(0)
  await sender.answers('/readyz')
  await sender.usage()

  progress(`fetching ${size}`)
  const receiver = await daemons.start(1)
  // Loading the program is the longest stall of all, and ends before the transfer begins.
  await receiver.usage()
  await receiver.equals(sender, 's')
  await receiver.answers('/readyz')
  const [sent, received] = [await sender.usage(), await receiver.usage()]
  const figures = [
    { ...ms('longest stall of the sender', sent.stallMs), goal },
    { ...ms('longest stall of the new node', received.stallMs), goal },
    mb('peak resident memory of the sender', sent.peakMb),
    mb('peak resident memory of the new node', received.peakMb),
    mb('the same without mapped files', received.peakAnonymousMb),
    ms('processor time of the sender', sent.cpuMs),
    ms('processor time of the new node', received.cpuMs),
  ]

  progress(`verifying, backing up and exporting ${size}`)
  figures.push(
    ms('longest stall in verify', await stallDuring(receiver, 'verify')),
    ms('longest stall in a backup', await stallDuring(receiver, 'backup', join(daemons.dir, 'backup'))),
    ms('longest stall in an export', await stallDuring(receiver, 'export', join(daemons.dir, 'export'))),
  )

  progress(`fetching ${size} again, with forced garbage collections`)
  await receiver.stop()
  const watched = await daemons.start(2)
  await watched.watchLiveMemory()
  await watched.equals(sender, 's')
  const { peakLiveMb } = await watched.usage()
  figures.push(mb('peak live heap and buffers of a new node', peakLiveMb))
  return { figures, residentMb: received.peakMb, liveMb: peakLiveMb }
}

async function run({ quick, size, progress }: Plan): Promise<Outcome> {
  const largest = size ?? (quick ? 40_000 : 1_000_000)
  const [short, long] = [await measure(largest / 10, progress), await measure(largest, progress)]
  const growth = (name: string, ratio: number): Figure => ({
    name: `${name} of the new node, beside a tenth of the items`,
    unit: 'x',
    value: spread([ratio]),
  })
  return {
    figures: [
      ...short.figures,
      ...long.figures,
      growth('resident memory', long.residentMb / short.residentMb),
      { ...growth('live memory', long.liveMb / short.liveMb), goal: { atMost: 1.2 } },
    ],
  }
}

export const longLogJoin: Scenario = {
  name: 'long log join',
  measures: `A new daemon fetches a log with items of ${itemBytes} bytes. A stall is processor time of the main thread in which no timer fires.`,
  run,
}
