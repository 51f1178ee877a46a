/** The first join of a space with many records. */
import { spread } from '../harness/measure.ts'
import type { Figure, Outcome, Plan, Scenario } from '../harness/scenario.ts'
import { Daemons, pump, type ProbedDaemon } from './daemons.ts'
import { proseOf } from './prose.ts'

const textBytes = 600
const recordsPerWrite = 250

export async function fillWithRecords(daemon: ProbedDaemon, records: number): Promise<void> {
  await using client = await daemon.connect()
  await pump(records / recordsPerWrite, 2, (write) =>
    client.space('s').transact((tx) => {
      for (let at = write * recordsPerWrite; at < (write + 1) * recordsPerWrite; at++)
        tx.record(`record/${at}`).set({
          status: 'open',
          owner: `agent-${at % 100}`,
          rank: at,
          text: proseOf(at, textBytes),
        })
    }),
  )
}

async function measure(records: number, progress: Plan['progress']): Promise<Figure[]> {
  const size = `${records.toLocaleString('en')} records`
  await using daemons = await Daemons.open()
  progress(`writing ${size}`)
  const sender = await daemons.start(0)
  await fillWithRecords(sender, records)
  await sender.usage()
  progress(`fetching ${size}`)
  const receiver = await daemons.start(1)
  const startMs = performance.now()
  await receiver.usage()
  await receiver.equals(sender, 's')
  const seconds = (performance.now() - startMs) / 1000
  const [sent, received] = [await sender.usage(), await receiver.usage()]
  return [
    { name: `first join, ${size}`, unit: 's', value: spread([seconds]) },
    { name: `processor time of the sender, ${size}`, unit: 's', value: spread([sent.cpuMs / 1000]) },
    { name: `processor time of the new node, ${size}`, unit: 's', value: spread([received.cpuMs / 1000]) },
    { name: `longest stall of the new node, ${size}`, unit: 'ms', value: spread([received.stallMs]) },
  ]
}

async function run({ quick, size, progress }: Plan): Promise<Outcome> {
  const largest = size ?? (quick ? 20_000 : 1_000_000)
  return { figures: [...(await measure(largest / 10, progress)), ...(await measure(largest, progress))] }
}

export const firstJoin: Scenario = {
  name: 'first join',
  measures: 'Elapsed time until a new daemon, which already listens, has all records of four fields and 680 bytes.',
  run,
}
