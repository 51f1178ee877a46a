/** What a delta log of the default size costs. It supports that default. */
import { openNode, type SkeinNode } from '@skein/core'
import { exactly, spread } from '../harness/measure.ts'
import type { Figure, Outcome, Plan, Scenario } from '../harness/scenario.ts'
import { inFolder } from '../harness/temp-dir.ts'
import { proseOf } from './prose.ts'

const busyKeys = 100_000
/** The keys that are looked up. Each is written this often, spread over the whole log. */
const quiet = { keys: 9, writes: 10 }
const windowWrites = 1_000
const valueBytes = 100

const open = (dir: string): Promise<SkeinNode> =>
  openNode({ dir, durability: 'os', log: { retentionBytes: Number.MAX_SAFE_INTEGER } })

/** Returns the number of writes. */
async function fill(dir: string, logBytes: number): Promise<number> {
  await using node = await open(dir)
  const space = node.space('s')
  let written = 0
  for (let part = 1; part <= quiet.writes; part++) {
    for (let key = 0; key < quiet.keys; key++) await space.record(`quiet/${key}`).set({ part })
    while (space.status().logBytes < (logBytes * part) / quiet.writes) {
      const write = (): PromiseLike<unknown> =>
        space.register(`busy/${++written % busyKeys}`).set(proseOf(written, valueBytes))
      await Promise.all(Array.from({ length: windowWrites }, write))
    }
  }
  return written
}

async function timed(work: () => Promise<unknown>): Promise<number> {
  const startMs = performance.now()
  await work()
  return performance.now() - startMs
}

async function measure(dir: string, { quick, progress }: Plan): Promise<Outcome> {
  const logMib = quick ? 16 : 1024
  progress(`writing ${logMib} MiB`)
  const written = await fill(dir, logMib * 2 ** 20)
  const startMs = performance.now()
  await using node = await open(dir)
  const openMs = performance.now() - startMs
  const space = node.space('s')
  const historyMs: number[] = []
  for (let key = 0; key < quiet.keys; key++) {
    const read = async (): Promise<void> => {
      const { length } = await space.history(`quiet/${key}`)
      if (length !== quiet.writes) throw new Error(`the history has ${length} of ${quiet.writes} changes`)
    }
    historyMs.push(await timed(read))
  }
  const figures: Figure[] = [
    { name: 'opening the node', unit: 'ms', value: exactly(openMs) },
    { name: 'the first history of a key after that', unit: 'ms', value: exactly(historyMs[0] ?? NaN) },
    { name: 'the history of a key', unit: 'ms', value: spread(historyMs) },
    { name: 'a purge of a key', unit: 'ms', value: exactly(await timed(() => space.purge('quiet/0'))) },
  ]
  return {
    figures,
    notes: [`The log has ${logMib} MiB in ${written.toLocaleString('en')} writes of ${valueBytes} bytes.`],
  }
}

export const fullLog: Scenario = {
  name: 'a full delta log',
  measures: `The history and the purge of a key with ${quiet.writes} changes, on a node that was just opened.`,
  run: (plan) => inFolder((dir) => measure(dir, plan)),
}
