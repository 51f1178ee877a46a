/** How long the undo of a large incident takes, and what other writers notice of it. */
import { setTimeout as sleep } from 'node:timers/promises'
import type { SkeinClient } from '@skein/client'
import { cluster } from '@skein/testing/cluster'
import { exactly, percentile } from '../harness/measure.ts'
import type { Outcome, Plan, Scenario } from '../harness/scenario.ts'

type Space = ReturnType<SkeinClient['space']>

const windowWrites = 500
const writerPauseMs = 10
const keyOf = (at: number): string => `account/${at}`

async function writeAll(count: number, write: (at: number) => PromiseLike<unknown>): Promise<void> {
  for (let from = 0; from < count; from += windowWrites)
    await Promise.all(Array.from({ length: Math.min(windowWrites, count - from) }, (_, at) => write(from + at)))
}

/** Each node's agent updates the records that are being undone. Returns the latencies. */
async function keepWriting(spaces: readonly Space[], records: number, stop: AbortSignal): Promise<number[]> {
  const latenciesMs: number[] = []
  const write = async (space: Space, node: number): Promise<void> => {
    for (let round = 0; !stop.aborted; round++) {
      const startMs = performance.now()
      await space.record(keyOf((round * 7_919) % records)).update(() => ({ [`visit${node}`]: round }))
      latenciesMs.push(performance.now() - startMs)
      await sleep(writerPauseMs)
    }
  }
  await Promise.all(spaces.map(write))
  return latenciesMs
}

async function measure({ quick, progress }: Plan): Promise<Outcome> {
  const records = quick ? 500 : 10_000
  await using fleet = await cluster(3, { processes: true })
  const [first, second] = fleet.nodes
  const [operator, rogue] = [first.space('sales'), second.space('sales').as({ agent: 'rogue' })]
  progress(`damaging ${records} records`)
  await writeAll(records, (at) =>
    operator.record(keyOf(at)).set({ name: `Customer ${at}`, stage: 'open', credits: at }),
  )
  await fleet.converged({ timeoutMs: 120_000 })
  const since = Date.now()
  await writeAll(records, (at) =>
    at % 4 === 0 ? rogue.delete(keyOf(at)) : rogue.record(keyOf(at)).set({ stage: 'lost', credits: -1 }),
  )
  await fleet.converged({ timeoutMs: 120_000 })

  const spaces = fleet.nodes.map((node) => node.space('sales'))
  const before = await keepWriting(spaces, records, AbortSignal.timeout(quick ? 500 : 5_000))
  progress('undoing')
  const stop = new AbortController()
  const writers = keepWriting(spaces, records, stop.signal)
  const startMs = performance.now()
  const { complete, counts } = await operator.undo({ by: 'rogue', since }).finally(() => stop.abort())
  const seconds = (performance.now() - startMs) / 1000
  const during = await writers
  const right = await operator.count({ where: { stage: 'open', credits: { gte: 0 } } })
  if (!complete || right !== records) throw new Error(`${right} of ${records} are right: ${JSON.stringify(counts)}`)
  return {
    figures: [
      { name: 'the undo, with all its passes', unit: 's', value: exactly(seconds), goal: { atMost: 60 } },
      { name: 'p99 of the other writes, before', unit: 'ms', value: exactly(percentile(before, 0.99)) },
      { name: 'p99 of the other writes, during the undo', unit: 'ms', value: exactly(percentile(during, 0.99)) },
    ],
    notes: [
      `${records.toLocaleString('en')} records were restored, beside ${during.length} conditional writes to them.`,
    ],
  }
}

export const undo: Scenario = {
  name: 'undoing an agent',
  measures:
    'An agent has deleted a quarter of the records on three daemons, and overwritten the rest. One agent per node goes on updating them.',
  run: measure,
}
