/** The disk that a purge and a clean-up need, and what a deletion frees. It supports the disk rule of operations.md. */
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { openNode, type SkeinNode } from '@skein/core'
import { prng } from '../../src/base/prng.ts'
import { exactly } from '../harness/measure.ts'
import type { Figure, Outcome, Plan, Scenario } from '../harness/scenario.ts'
import { diskMb, pump } from './daemons.ts'
import { proseOf } from './prose.ts'

const sampleIntervalMs = 50
const writeIntervalMs = 20
/** In place of a day. With it, clean-ups are as frequent as they can be. */
const retentionMs = 30_000
/** By then the history of a deletion has been pruned. */
const prunedAfterMs = 2 * retentionMs
/** Only ends a hang. */
const maxWaitMs = 900_000

const keyOf = (index: number): string => `out/${1_000_000 + index}`
/** From 10 to 190 kB, and 100 kB on average. */
const lengthOf = (index: number): number => 10_000 * (1 + (index % 19))

function put(node: SkeinNode, index: number): PromiseLike<unknown> {
  return node
    .space('runs')
    .record(keyOf(index))
    .set({ body: proseOf(index, lengthOf(index)) })
}

/** Waits until LevelDB has finished its own merges, whose temporary files would inflate the size before a phase. */
async function settledMb(dir: string): Promise<number> {
  for (;;) {
    const sizeMb = diskMb(dir)
    await sleep(2_000)
    if (diskMb(dir) === sizeMb) return sizeMb
  }
}

interface Setup {
  readonly dir: string
  readonly count: number
  readonly quick: boolean
}

/** Runs `work` beside small writes that are spread over all keys. A rejected write fails the benchmark. */
async function measure(
  name: string,
  node: SkeinNode,
  { dir, count, quick }: Setup,
  work: () => Promise<unknown>,
): Promise<Figure[]> {
  const beforeMb = await settledMb(dir)
  let peakMb = beforeMb
  using _sampler = setInterval(() => (peakMb = Math.max(peakMb, diskMb(dir))), sampleIntervalMs)
  const ended = new AbortController()
  const latenciesMs: number[] = []
  const writeBeside = async (): Promise<void> => {
    const random = prng(1)
    while (!ended.signal.aborted) {
      const sentMs = performance.now()
      await node
        .space('runs')
        .counter(`${keyOf(random.below(count))}/reads`)
        .incr()
      latenciesMs.push(performance.now() - sentMs)
      await sleep(writeIntervalMs)
    }
  }
  const startMs = performance.now()
  await Promise.all([writeBeside(), work().finally(() => ended.abort())])
  const seconds = (performance.now() - startMs) / 1000
  return [
    { name: `${name}: disk before`, unit: 'MB', value: exactly(beforeMb) },
    { name: `${name}: more disk at the peak`, unit: 'MB', value: exactly(peakMb - beforeMb) },
    {
      name: `${name}: the peak, beside the disk before`,
      unit: 'x',
      value: exactly(peakMb / beforeMb),
      ...(!quick && { goal: { atMost: 1.15 } }),
    },
    { name: `${name}: duration`, unit: 's', value: exactly(seconds) },
    { name: `${name}: writes beside it`, unit: 'ops/s', value: exactly(latenciesMs.length / seconds) },
    { name: `${name}: the slowest of them`, unit: 'ms', value: exactly(Math.max(...latenciesMs)) },
  ]
}

async function purgeAndCleanUp(setup: Setup, { progress }: Plan): Promise<Figure[]> {
  await using node = await openNode({ dir: setup.dir })
  progress('loading')
  await node.space('users').record('u1').set({ key: 'leaked' })
  await pump(setup.count, 20, (index) => put(node, index))
  progress('purging')
  const purge = await measure('purge', node, setup, () => node.space('users').purge('u1'))
  progress('cleaning up')
  // Every table gets an overwritten value, so all of them have to be rewritten.
  await pump(setup.count / 20, 20, (index) => put(node, 20 * index))
  return [...purge, ...(await measure('clean-up', node, setup, () => node.cleaner.run()))]
}

async function deleteMost(setup: Setup, { progress }: Plan): Promise<Figure[]> {
  await using node = await openNode({ dir: setup.dir, log: { retentionMs } })
  await node.cleaner.check()
  progress('deleting')
  let liveMb = 0
  const figures = await measure('deleting 90 %', node, setup, async () => {
    await pump(setup.count, 20, async (index) => {
      if (index % 10 === 0) liveMb += lengthOf(index) / 1e6
      else await node.space('runs').delete(keyOf(index))
    })
    if (setup.quick) return node.prune({ retentionMs: 0 }).then(() => node.cleaner.run())
    const prunedMs = Date.now() + prunedAfterMs
    while (node.store.compactedMs < prunedMs && Date.now() < prunedMs + maxWaitMs) await sleep(sampleIntervalMs)
  })
  const leftMb = diskMb(setup.dir)
  return [
    ...figures,
    { name: 'afterwards: disk', unit: 'MB', value: exactly(leftMb) },
    {
      name: 'afterwards: disk, beside the live values',
      unit: 'x',
      value: exactly(leftMb / liveMb),
      goal: { atMost: 2 },
    },
  ]
}

async function run(plan: Plan): Promise<Outcome> {
  const dir = await mkdtemp(join(tmpdir(), 'skein-bench-'))
  const setup = { dir, count: plan.quick ? 400 : 10_000, quick: plan.quick }
  try {
    return {
      figures: [...(await purgeAndCleanUp(setup, plan)), ...(await deleteMost(setup, plan))],
      notes: [
        `${setup.count / 10} MB of text in records of 10 to 190 kB. The disk is sampled every ${sampleIntervalMs} ms, and one writer pauses ${writeIntervalMs} ms after each write.`,
        `The deletion runs with a retention of ${retentionMs / 1000} s, and lasts until the node has pruned its history and then cleaned up by itself. \`--quick\` triggers both.`,
      ],
    }
  } finally {
    await rm(dir, { recursive: true, force: true })
  }
}

export const cleanUp: Scenario = {
  name: 'clean-up',
  measures: 'The disk of one embedded node during a purge, during a clean-up, and after most records are deleted.',
  run,
}
