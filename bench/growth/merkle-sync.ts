/** What it costs a node to return after the log has dropped the changes that it missed. */
import { setTimeout as sleep } from 'node:timers/promises'
import { prng } from '../../src/base/prng.ts'
import { exactly } from '../harness/measure.ts'
import type { Figure, Outcome, Plan, Scenario } from '../harness/scenario.ts'
import { Daemons, pump } from './daemons.ts'

/** Saves writing the 256 MiB that outrun the default retention. */
const flags = ['--retention-bytes', '1KiB']
/** Long enough for the node to prune its log. */
const pruneMs = 2500
const valueBytes = 200
const transactionWrites = 500

interface Absence {
  readonly name: string
  /** One in this many entries changes. */
  readonly oneIn: number
  readonly isDeletion: boolean
}

const absences: readonly Absence[] = [
  { name: '0.1 % changed', oneIn: 1000, isDeletion: false },
  { name: '5 % changed', oneIn: 20, isDeletion: false },
  { name: '5 % deleted', oneIn: 20, isDeletion: true },
]

const chance = prng(1)
const letters = Array.from({ length: 400_000 }, () => 'etaoin shrdlu cmfwyp'[chance.below(20)]).join('')

function randomText(): string {
  const from = chance.below(letters.length - valueBytes)
  return letters.slice(from, from + valueBytes)
}

async function measure(entries: number, { quick, progress }: Plan): Promise<Figure[]> {
  await using daemons = await Daemons.open()
  const sender = await daemons.start(0, ...flags)
  await using client = await sender.connect()
  const space = client.space('s')
  const change = ({ oneIn, isDeletion }: Omit<Absence, 'name'>): Promise<void> =>
    pump(Math.ceil(entries / oneIn / transactionWrites), 2, (batch) =>
      space.transact((tx) => {
        const end = Math.min(entries / oneIn, (batch + 1) * transactionWrites)
        for (let at = batch * transactionWrites; at < end; at++) {
          const key = `k${String(at * oneIn).padStart(8, '0')}`
          if (isDeletion) tx.delete(key)
          else tx.register(key).set(randomText())
        }
      }),
    )
  const figures: Figure[] = []
  /** Runs the second node until it has caught up, and returns the bytes that this took. */
  const catchUp = async (label: string): Promise<number> => {
    const name = `${entries.toLocaleString('en')} entries, ${label}`
    progress(name)
    await sender.usage()
    const before = daemons.wireBytes
    const receiver = await daemons.start(1, ...flags)
    await receiver.equals(sender, 's')
    const bytes = daemons.wireBytes - before
    const [sent, received] = [await sender.usage(), await receiver.usage()]
    await receiver.stop()
    figures.push(
      { name: `${name}: on the wire`, unit: 'kB', value: exactly(bytes / 1000) },
      { name: `${name}: sender`, unit: 'ms', value: exactly(sent.cpuMs) },
      { name: `${name}: receiver`, unit: 'ms', value: exactly(received.cpuMs) },
      { name: `${name}: longest stall`, unit: 'ms', value: exactly(Math.max(sent.stallMs, received.stallMs)) },
    )
    return bytes
  }
  progress(`writing ${entries} entries`)
  await change({ oneIn: 1, isDeletion: false })
  const wholeBytes = await catchUp('first join')
  if (!quick) await catchUp('nothing changed')
  for (const absence of quick ? absences.slice(1, 2) : absences) {
    await change(absence)
    await sleep(pruneMs)
    const ratio = (await catchUp(absence.name)) / (wholeBytes / absence.oneIn)
    const name = `${entries.toLocaleString('en')} entries, ${absence.name}: bytes / those entries`
    // With fewer changes, the handshake of the link outweighs them.
    const hasGoal = entries / absence.oneIn >= 1000
    figures.push({ name, unit: 'x', value: exactly(ratio), ...(hasGoal && { goal: { atMost: 2 } }) })
  }
  return figures
}

async function run(plan: Plan): Promise<Outcome> {
  const figures: Figure[] = []
  for (const entries of plan.quick ? [2_000, 20_000] : [100_000, plan.size ?? 1_000_000])
    figures.push(...(await measure(entries, plan)))
  return {
    figures,
    notes: [
      `An entry is a register of ${valueBytes} bytes. Its size is its share of the bytes of the first join.`,
      "The receiver's time and stall include its start.",
      'Redis has no row: beyond its replication backlog it copies everything, as a first join does.',
    ],
  }
}

export const merkleSync: Scenario = {
  name: 'merkle sync',
  measures:
    'A node returns after the log has dropped what it missed: all bytes on its link, and the processor time of both main threads.',
  run,
}
