/** Measures the start and the resident memory of an empty `skein up`, from the built package. */
import { rm } from 'node:fs/promises'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { usageOf } from '../convergence/usage.ts'
import { spread } from '../harness/measure.ts'
import type { Outcome, Plan, Scenario } from '../harness/scenario.ts'
import { inFolder } from '../harness/temp-dir.ts'
import { installedLauncher, startDaemon } from './installed-daemon.ts'

interface Start {
  readonly readyMs: number
  readonly residentMb: number
}

/** Memory is read this long after the node is ready, when its start has settled. */
const settleMs = 1_000

async function startOnce(launcher: string, dir: string): Promise<Start> {
  await rm(join(dir, 'data'), { recursive: true, force: true })
  const startMs = performance.now()
  await using daemon = await startDaemon(launcher, dir, 'data')
  const readyMs = performance.now() - startMs
  await sleep(settleMs)
  return { readyMs, residentMb: usageOf([daemon.pid]).residentBytes / 1e6 }
}

async function measure(dir: string, { quick, progress }: Plan): Promise<Outcome> {
  progress('building the package')
  const launcher = await installedLauncher(dir)
  const starts: Start[] = []
  for (let round = 0; round <= (quick ? 3 : 11); round++) {
    progress(`round ${round}`)
    const start = await startOnce(launcher, dir)
    // The first round fills the compile cache.
    if (round > 0) starts.push(start)
  }
  return {
    figures: [
      { name: 'start', unit: 'ms', value: spread(starts.map(({ readyMs }) => readyMs)) },
      { name: 'memory', unit: 'MB', value: spread(starts.map(({ residentMb }) => residentMb)) },
    ],
  }
}

export const daemonStart: Scenario = {
  name: 'skein up',
  measures: 'The time from the spawn until an empty node is ready, and its resident memory a second later.',
  run: (plan) => inFolder((dir) => measure(dir, plan)),
}
