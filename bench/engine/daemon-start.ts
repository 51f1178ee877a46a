/** Measures the start and the resident memory of an empty `skein up`, beside version 0.3. Both are built packages. */
import { execFile } from 'node:child_process'
import { existsSync } from 'node:fs'
import { rm, symlink } from 'node:fs/promises'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { promisify } from 'node:util'
import { versionAt } from '../../test/e2e/upgrade/versions.ts'
import { usageOf } from '../convergence/usage.ts'
import { spread } from '../harness/measure.ts'
import type { Figure, Outcome, Plan, Scenario } from '../harness/scenario.ts'
import { inFolder } from '../harness/temp-dir.ts'
import { installedLauncher, startDaemon } from './installed-daemon.ts'

interface Start {
  readonly readyMs: number
  readonly residentMb: number
}

/** The last commit of version 0.3.0, against which the goals were set. */
const baselineCommit = '71b33341'
/** Memory is read this long after the node is ready, when its start has settled. */
const settleMs = 1_000

/** Builds version 0.3 and returns its launcher, or undefined if this checkout lacks the history. */
async function buildPrevious(home: string): Promise<string | undefined> {
  const version = versionAt(baselineCommit, home)
  if (version === undefined) return undefined
  // That version imports the Prometheus client, a development dependency, under its former name.
  const formerClient = join(home, 'node_modules/prom-client')
  if (!existsSync(formerClient))
    await symlink(join(import.meta.dirname, '../../node_modules/@prometheus-io/client'), formerClient)
  for (const step of [['node_modules/typescript/bin/tsc', '-p', 'tsconfig.build.json'], ['scripts/build/packages.mjs']])
    await promisify(execFile)(process.execPath, step, { cwd: home })
  // The launcher runs the build only if the sources are missing.
  await rm(version.program)
  return join(home, 'bin/skein.js')
}

async function startOnce(launcher: string, dir: string): Promise<Start> {
  await rm(join(dir, 'data'), { recursive: true, force: true })
  const startMs = performance.now()
  await using daemon = await startDaemon(launcher, dir, 'data')
  const readyMs = performance.now() - startMs
  await sleep(settleMs)
  return { readyMs, residentMb: usageOf([daemon.pid]).residentBytes / 1e6 }
}

async function measure(dir: string, { quick, progress }: Plan): Promise<Outcome> {
  progress('building both versions')
  const previous = await buildPrevious(join(dir, 'previous'))
  if (previous === undefined) return { figures: [], notes: ['skipped: this checkout does not contain version 0.3'] }
  const current = await installedLauncher(dir)
  const rounds: (readonly [now: Start, before: Start])[] = []
  for (let round = 0; round <= (quick ? 3 : 11); round++) {
    progress(`round ${round}`)
    const pair = [await startOnce(current, dir), await startOnce(previous, dir)] as const
    // The first round fills the compile caches.
    if (round > 0) rounds.push(pair)
  }
  const compare = (name: string, unit: 'ms' | 'MB', field: keyof Start, atMost: number): Figure[] => [
    {
      name: `${name}, beside 0.3`,
      unit: 'x',
      value: spread(rounds.map(([now, before]) => now[field] / before[field])),
      goal: { atMost },
    },
    { name, unit, value: spread(rounds.map(([now]) => now[field])) },
    { name: `${name} of 0.3`, unit, value: spread(rounds.map(([, before]) => before[field])) },
  ]
  return { figures: [...compare('start', 'ms', 'readyMs', 0.4), ...compare('memory', 'MB', 'residentMb', 0.7)] }
}

export const daemonStart: Scenario = {
  name: 'skein up',
  measures: 'The time from the spawn until an empty node is ready, and its resident memory a second later.',
  run: (plan) => inFolder((dir) => measure(dir, plan)),
}
