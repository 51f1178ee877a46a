/** What an interruption costs a node that has fetched most of a space. */
import { randomBytes } from 'node:crypto'
import { setTimeout as sleep } from 'node:timers/promises'
import { spread } from '../harness/measure.ts'
import type { Figure, Outcome, Plan, Scenario } from '../harness/scenario.ts'
import { Daemons, pump, until, type Daemon } from './daemons.ts'

const space = 'records'
const valueBytes = 3_000
const interruptedAt = 0.8
/** The link is slowed to this duration of a transfer, so that the interruption hits the intended point. */
const transferSeconds = 3
const writeIntervalMs = 100

type Interruption = (daemons: Daemons, joiner: Daemon, host: number) => Promise<Daemon>

function cut(partition: 'reset' | 'blackhole', durationMs: number): Interruption {
  return async (daemons, joiner) => {
    daemons.shape({ partition })
    await sleep(durationMs)
    daemons.shape({ partition: 'none' })
    return joiner
  }
}

const kill: Interruption = async (daemons, joiner, host) => {
  await joiner.stop('SIGKILL')
  return daemons.start(host)
}

/** Returns the bytes on the wire for a join. It is interrupted once `afterBytes` have passed. */
async function join(daemons: Daemons, host: number, afterBytes: number, interrupt?: Interruption): Promise<number> {
  const before = daemons.wireBytes
  let joiner = await daemons.start(host)
  if (interrupt !== undefined) {
    await until(() => daemons.wireBytes - before >= afterBytes, 'most of the transfer')
    joiner = await interrupt(daemons, joiner, host)
  }
  await joiner.answers('/readyz')
  const sizeBytes = daemons.wireBytes - before
  await joiner.stop()
  return sizeBytes
}

async function measure(records: number, interruptions: Record<string, Interruption>, plan: Plan): Promise<Figure[]> {
  await using daemons = await Daemons.open()
  await using client = await (await daemons.start(0)).connect()
  const value = (): string => randomBytes((valueBytes * 3) / 4).toString('base64')
  await pump(records, 100, (index) => client.space(space).register(`k${index}`).set(value()))
  daemons.shape({ bytesPerSecond: (records * valueBytes) / transferSeconds })
  // These writes add keys, so that the space does not shrink between the joins.
  let written = 0
  const writer = setInterval(() => void client.space(space).register(`live-${written++}`).set(1), writeIntervalMs)
  try {
    let host = 0
    const plainBytes = await join(daemons, ++host, Infinity)
    const figures: Figure[] = []
    for (const [name, interrupt] of Object.entries(interruptions)) {
      plan.progress(`${records} records, ${name}`)
      const sizeBytes = await join(daemons, ++host, interruptedAt * plainBytes, interrupt)
      figures.push({
        name: `fetched again after ${name}, ${Math.round((records * valueBytes) / 1e6)} MB`,
        unit: '%',
        value: spread([(100 * (sizeBytes - plainBytes)) / plainBytes]),
        goal: { atMost: 5 },
      })
    }
    return figures
  } finally {
    clearInterval(writer)
  }
}

async function run(plan: Plan): Promise<Outcome> {
  if (plan.quick) return { figures: await measure(4_000, { 'a kill': kill }, plan) }
  const interruptions = {
    'a kill': kill,
    'a reset link for a minute': cut('reset', 60_000),
    'a silent link for a minute': cut('blackhole', 60_000),
  }
  const figures: Figure[] = []
  for (const records of [4_000, 40_000]) figures.push(...(await measure(records, interruptions, plan)))
  return { figures }
}

export const interruptedJoin: Scenario = {
  name: 'interrupted join',
  measures:
    'The bytes on the wire for a first join that is interrupted at 80 %, beyond those of a plain join, while ten writes a second continue.',
  run,
}
