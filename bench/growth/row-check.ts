/** What it costs to check the rows of a large space. It supports the figures of operations.md. */
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { openNode, type SkeinNode } from '@skein/core'
import { prng } from '../../src/base/prng.ts'
import { exactly } from '../harness/measure.ts'
import type { Figure, Outcome, Plan, Scenario } from '../harness/scenario.ts'

const recordsPerTransaction = 1_000
const writeIntervalMs = 2
/** The phases take turns, so that other load on the machine affects them alike. */
const rounds = 6
const random = prng(1)

const keyOf = (index: number): string => `k/${10_000_000 + index}`

async function load(node: SkeinNode, count: number): Promise<void> {
  for (let from = 0; from < count; from += recordsPerTransaction) {
    await node.space('s').transact((tx) => {
      for (let n = from; n < from + recordsPerTransaction; n++) tx.record(keyOf(n)).set({ n })
    })
  }
  await node.flush()
}

/** Returns the latencies of durable writes, while `work` runs for `ms`. */
async function writeBeside(
  node: SkeinNode,
  count: number,
  ms: number,
  work: (signal: AbortSignal) => Promise<unknown>,
): Promise<number[]> {
  const signal = AbortSignal.timeout(ms)
  const working = work(signal).catch((error: unknown) => {
    if (!signal.aborted) throw error
  })
  const latenciesMs: number[] = []
  while (!signal.aborted) {
    const sentMs = performance.now()
    await node
      .space('s')
      .record(keyOf(random.below(count)))
      .set({ n: -sentMs }).durable
    latenciesMs.push(performance.now() - sentMs)
    await sleep(writeIntervalMs)
  }
  await working
  return latenciesMs
}

function p99(latenciesMs: readonly number[]): number {
  return latenciesMs.toSorted((a, b) => a - b)[Math.floor(0.99 * latenciesMs.length)] as number
}

async function measureVerify(node: SkeinNode): Promise<Figure[]> {
  const [startMs, cpuBefore] = [performance.now(), process.cpuUsage()]
  let [lastMs, silenceMs] = [startMs, 0]
  const onProgress = (): void => {
    silenceMs = Math.max(silenceMs, performance.now() - lastMs)
    lastMs = performance.now()
  }
  const { spaces } = await node.verify({ onProgress })
  onProgress()
  if (spaces.some(({ rows }) => rows !== 'intact')) throw new Error('the check has raised a false alarm')
  const { user, system } = process.cpuUsage(cpuBefore)
  return [
    { name: 'verify: duration', unit: 's', value: exactly((lastMs - startMs) / 1000) },
    { name: 'verify: processor time', unit: 's', value: exactly((user + system) / 1e6) },
    { name: 'verify: longest time without progress', unit: 'ms', value: exactly(silenceMs) },
  ]
}

async function measureBackground(node: SkeinNode, count: number, { quick }: Plan): Promise<Figure[]> {
  const phaseMs = quick ? 200 : 2_500
  const [usual, checksums, tree]: [number[], number[], number[]] = [[], [], []]
  let checked = 0
  for (let round = 0; round < rounds; round++) {
    const before = checked
    const onProgress = ({ entries }: { entries: number }): void => void (checked = before + entries)
    const write = (work: (signal: AbortSignal) => Promise<unknown>): Promise<number[]> =>
      writeBeside(node, count, phaseMs, work)
    usual.push(...(await write(async () => undefined)))
    checksums.push(...(await write((signal) => node.store.scrub({ signal, isGentle: true }))))
    tree.push(
      ...(await write((signal) =>
        node.integrity.check(node.replica.spaces, { signal, onProgress, isGentle: () => true }),
      )),
    )
  }
  const ratio = (name: string, latenciesMs: readonly number[]): Figure => ({
    name: `p99 of writes while ${name}, beside the usual`,
    unit: 'x',
    value: exactly(p99(latenciesMs) / p99(usual)),
    ...(!quick && { goal: { atMost: 2 } }),
  })
  return [
    { name: 'p99 of writes, usually', unit: 'ms', value: exactly(p99(usual)) },
    ratio('checksums are verified', checksums),
    ratio('entries are checked', tree),
    { name: 'entries checked in the background', unit: 'ops/s', value: exactly((1000 * checked) / (rounds * phaseMs)) },
  ]
}

async function run(plan: Plan): Promise<Outcome> {
  const dir = await mkdtemp(join(tmpdir(), 'skein-bench-'))
  const count = plan.quick ? 20_000 : 1_000_000
  try {
    plan.progress('loading')
    {
      await using loader = await openNode({ dir, durability: 'os' })
      await load(loader, count)
    }
    // The node's own first scrub begins a minute after it opens, and must not count as the usual state.
    plan.progress('writing')
    await using node = await openNode({ dir })
    const background = await measureBackground(node, count, plan)
    plan.progress('verifying')
    return {
      figures: [...background, ...(await measureVerify(node))],
      notes: [`${count} records of one field. One writer pauses ${writeIntervalMs} ms after each durable write.`],
    }
  } finally {
    await rm(dir, { recursive: true, force: true })
  }
}

export const rowCheck: Scenario = {
  name: 'row-check',
  measures: 'The duration of `verify`, and the latency of writes during the background scrub, on one embedded node.',
  run,
}
