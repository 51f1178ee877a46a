/** Measures the start and the resident memory of an empty `skein up`, beside version 0.3. Both are built packages. */
import { execFile, spawn } from 'node:child_process'
import { once } from 'node:events'
import { rm } from 'node:fs/promises'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { setTimeout as sleep } from 'node:timers/promises'
import { promisify } from 'node:util'
import { projectWithSkein } from '../../scripts/release/npm.ts'
import { previousReleaseCommit, versionAt } from '../../test/e2e/upgrade/versions.ts'
import { usageOf } from '../convergence/usage.ts'
import { spread } from '../harness/measure.ts'
import type { Figure, Outcome, Plan, Scenario } from '../harness/scenario.ts'
import { inFolder } from '../harness/temp-dir.ts'

interface Start {
  readonly readyMs: number
  readonly residentMb: number
}

/** Memory is read this long after the node is ready, when its start has settled. */
const settleMs = 1_000

/** Builds version 0.3 and returns its launcher, or undefined if this checkout lacks the history. */
async function buildPrevious(home: string): Promise<string | undefined> {
  const version = versionAt(previousReleaseCommit, home)
  if (version === undefined) return undefined
  for (const step of [['node_modules/typescript/bin/tsc', '-p', 'tsconfig.build.json'], ['scripts/build/packages.mjs']])
    await promisify(execFile)(process.execPath, step, { cwd: home })
  // The launcher runs the build only if the sources are missing.
  await rm(version.program)
  return join(home, 'bin/skein.js')
}

async function startOnce(launcher: string, dir: string): Promise<Start> {
  const data = join(dir, 'data')
  await rm(data, { recursive: true, force: true })
  const args = [launcher, 'up', '--json', '--dir', data, '--listen', '127.0.0.1:0', '--http', '127.0.0.1:0']
  const startMs = performance.now()
  const child = spawn(process.execPath, args, { env: { HOME: dir }, cwd: dir, stdio: ['ignore', 'pipe', 'ignore'] })
  const exited = once(child, 'exit')
  const { done } = await createInterface(child.stdout)[Symbol.asyncIterator]().next()
  const readyMs = performance.now() - startMs
  if (done === true) throw new Error(`${launcher} exited before it was ready`)
  await sleep(settleMs)
  const residentMb = usageOf([child.pid ?? 0]).residentBytes / 1e6
  child.kill()
  await exited
  return { readyMs, residentMb }
}

async function measure(dir: string, { quick, progress }: Plan): Promise<Outcome> {
  progress('building both versions')
  const previous = await buildPrevious(join(dir, 'previous'))
  if (previous === undefined) return { figures: [], notes: ['skipped: this checkout does not contain version 0.3'] }
  const current = join(await projectWithSkein(dir), 'node_modules/skein/bin/skein.js')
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
