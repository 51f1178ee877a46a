/**
 * One side of the `store` suite: `store-side.ts skein|bare os|disk`. It runs a step for each message, and responds when
 * the step is done. Each side has its own process, because in a shared one the garbage collector would scan the bare
 * side's recorded rows at the expense of the node, which alone creates garbage.
 */
import { join } from 'node:path'
import { openNode } from '../../src/index.ts'
import { mixedWrites } from '../harness/data.ts'
import { collectYoung, type Work } from '../harness/measure.ts'
import { openBare, recorded, replay, temporary, writeAll } from './rows.ts'

export type Step = { readonly kind: 'prepare'; readonly count: number } | { readonly kind: 'run' | 'end' }

const [side = '', given = ''] = process.argv.slice(2)
const durability = given as 'os' | 'disk'

function memoized<T>(make: (count: number) => T): (count: number) => T {
  const made = new Map<number, T>()
  return (count) => made.get(count) ?? (made.set(count, make(count)).get(count) as T)
}

/**
 * After a pause both sides are slower for a few thousand writes, until the OS scheduler has adapted. Each round
 * therefore makes this share of its writes before the clock starts.
 */
const warmUpShare = 1 / 4

// Created once. If they were created for each round, their garbage would be collected during the measurement.
const writesOf = memoized(mixedWrites)
const recordingOf = memoized((count) => recorded(writesOf(count), durability))

async function skein(count: number): Promise<Work> {
  const writes = writesOf(count * (1 + warmUpShare))
  const { dir, remove } = await temporary()
  const node = await openNode({ dir: join(dir, 'data'), durability, agent: 'bench' })
  const space = node.space('tasks')
  await writeAll(space, writes.slice(0, -count))
  return {
    run: () => writeAll(space, writes.slice(-count)),
    async end() {
      await node.close()
      await remove()
    },
  }
}

async function bare(count: number): Promise<Work> {
  const batches = await recordingOf(count * (1 + warmUpShare))
  const { dir, remove } = await temporary()
  const database = await openBare(dir)
  const sync = durability === 'disk'
  const first = Math.round((batches.length * warmUpShare) / (1 + warmUpShare))
  await replay(database, batches.slice(0, first), sync)
  return {
    run: () => replay(database, batches.slice(first), sync),
    async end() {
      await database.close()
      await remove()
    },
  }
}

let work: Work | undefined

async function runStep(step: Step): Promise<void> {
  if (step.kind === 'prepare') {
    work = await (side === 'skein' ? skein : bare)(step.count)
    collectYoung()
  } else await work?.[step.kind]?.()
  process.send?.('done')
}

process.on('message', (step: Step) => void runStep(step))
