/**
 * npm run test:suite -- simulation: thousands of whole fleets in virtual time, each from a seed. It exits with 1 after any violation, and
 * prints its seed, the shortest scenario that causes it, and the command that repeats it.
 */
import { fork } from 'node:child_process'
import { mkdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { parseArgs } from 'node:util'
import {
  Totals,
  runSeed,
  describeFailure,
  describeViolation,
  settingsFor,
  settingsOf,
  scenarioFor,
  missingMarks,
  printOptions,
  required,
  defaultCorruptionRate,
} from './campaign.test-kit.ts'
import type { Workload } from './campaign.test-kit.ts'
import { runAged, type AgedResult } from './aged/run-seed.ts'
import { runScenario } from '../../packages/testing/sim/simulation.ts'
import type { WorkerMessage } from './worker-process.ts'

const help = `npm run test:suite -- simulation [options]

Without a workload, it runs --mixed, --conflicts and --turns, then --fleet and --fleet-turns with a fortieth of the seeds
of --mixed, and --aged with a hundredth. With --seed, --shrink or --corruption, only --mixed.

  --seeds N     how many of each workload (2000 of --mixed, 20 of --aged, 500 of the others)
  --from N      the first (1)
  --seed N      one seed, with its whole transcript
  --shrink N    one seed that fails: the shortest scenario that still does
  --mixed       the agents make writes of all types
  --tasks       they share tasks and do effects
  --exclusive   they do effects that only one side of a partition may do
  --tickets     nodes shut down cleanly and resume their origin, while directories are copied and restored
  --conflicts   the agents share a few records, and decide their conflicts under changing rules and policies
  --turns       the agents race with conditional writes, in healthy fleets and under faults
  --fleet       --mixed with leaves, and with 34 to 40 hosts in every eleventh seed
  --fleet-turns --turns in such fleets
  --aged        complete nodes with a past of hundreds of jobs, whose sidecars outlive hosts and outages
  --corruption  rows are also corrupted, in some of the seeds
  --first       ends at the first seed that fails, and looks for no shorter scenario
  --workers N   processes side by side (2)
  --keep DIR    where scenarios of failures go (skein-sim)
  --help

Exit code 0: no violation. 1: at least one, or a rare path that never was taken. 2: usage.
`

/** A smaller campaign may miss a rare situation by chance. */
const enoughForMarks = 1_000
/** The most failures that are printed in full. */
const maxReported = 3
/** Replication, and the two promises that rest on it. */
const defaultWorkloads: readonly Workload[] = ['mixed', 'conflicts', 'turns', 'fleet', 'fleet-turns', 'aged']
/** Unless it is named, a costly workload runs one seed for this many of `mixed`. */
const thinning: Partial<Record<Workload, number>> = { fleet: 40, 'fleet-turns': 40, aged: 100 }
const defaultSeeds: Partial<Record<Workload, number>> = { mixed: 2000, aged: 20 }

interface Settings {
  readonly seeds: number
  readonly from: number
  readonly corruptionRate: number
  readonly work: Workload
  readonly endsAtFirst: boolean
  readonly workers: number
  readonly keep: string
}

function usage(message: string): never {
  process.stderr.write(`${message}\n\n${help}`)
  process.exit(2)
}

async function main(args: readonly string[]): Promise<number> {
  let values: Partial<Record<string, string | boolean>>
  try {
    const text = { type: 'string' } as const
    const flag = { type: 'boolean' } as const
    const options = {
      seeds: text,
      from: text,
      seed: text,
      shrink: text,
      workers: text,
      keep: text,
      corruption: flag,
      mixed: flag,
      tasks: flag,
      exclusive: flag,
      tickets: flag,
      conflicts: flag,
      turns: flag,
      fleet: flag,
      'fleet-turns': flag,
      aged: flag,
      first: flag,
      help: flag,
    }
    ;({ values } = parseArgs({ args: [...args], options }))
  } catch (error) {
    usage((error as Error).message)
  }
  if (values['help'] === true) {
    process.stdout.write(help)
    return 0
  }
  const whole = (name: string, otherwise: number): number => {
    const given = values[name]
    if (given === undefined) return otherwise
    if (typeof given !== 'string' || !/^\d{1,9}$/.test(given))
      usage(`--${name} is a whole number, not ${String(given)}`)
    return Number(given)
  }
  const named = ([...Object.keys(settingsFor), 'aged'] as Workload[]).filter((name) => values[name] === true)
  const [work = 'mixed'] = named
  if (named.length > 1) usage(`at most one workload must be given, not ${named.join(' and ')}`)
  if (whole('seeds', 1) === 0) usage('--seeds must be at least 1')
  const corruptionRate = values['corruption'] === true ? defaultCorruptionRate : 0
  if (work === 'aged' && corruptionRate > 0) usage('--corruption cannot be used with --aged')
  if (values['seed'] !== undefined) return one(whole('seed', 1), corruptionRate, work)
  if (values['shrink'] !== undefined) {
    process.stdout.write(`${describeFailure(whole('shrink', 1), corruptionRate, work)}\n`)
    return 1
  }
  const endsAtFirst = values['first'] === true
  let exitCode = 0
  for (const workload of named.length === 0 && corruptionRate === 0 ? defaultWorkloads : [work]) {
    const oneIn = named.length === 0 ? thinning[workload] : undefined
    const seeds = whole('seeds', defaultSeeds[oneIn === undefined ? workload : 'mixed'] ?? 500)
    const code = await campaign({
      seeds: Math.ceil(seeds / (oneIn ?? 1)),
      from: whole('from', 1),
      corruptionRate,
      work: workload,
      endsAtFirst,
      workers: Math.max(1, whole('workers', 2)),
      keep: typeof values['keep'] === 'string' ? values['keep'] : 'skein-sim',
    })
    if (code !== 0 && endsAtFirst) return code
    exitCode ||= code
  }
  return exitCode
}

function runVerbosely(seed: number, corruptionRate: number, work: Workload): Omit<AgedResult, 'counts'> {
  if (work === 'aged') return runAged(seed)
  const scenario = scenarioFor(work, seed, corruptionRate)
  process.stdout.write(`seed ${seed}\n${printOptions(scenario.options)}\n\n`)
  return runScenario(scenario, { ...settingsOf(work, scenario.options.seed), verbose: true })
}

function one(seed: number, corruptionRate: number, work: Workload): number {
  const { transcript, violations, events, trace, tookMs, convergedMs } = runVerbosely(seed, corruptionRate, work)
  process.stdout.write(`${transcript.join('\n')}\n\n`)
  process.stdout.write(
    `${events} events in ${tookMs} virtual ms, equal ${convergedMs} ms after healing, trace ${trace}\n`,
  )
  for (const violation of violations) process.stdout.write(`${describeViolation(violation)}\n`)
  if (violations.length === 0) {
    const again = runSeed(seed, corruptionRate, work, true)
    process.stdout.write(again.violation === undefined ? 'no violation\n' : `${describeViolation(again.violation)}\n`)
    return again.violation === undefined ? 0 : 1
  }
  return 1
}

async function campaign({ seeds, from, corruptionRate, work, endsAtFirst, workers, keep }: Settings): Promise<number> {
  const startedMs = performance.now()
  const totals = new Totals()
  const isLive = process.stdout.isTTY
  const tell = (): void => {
    const seconds = (performance.now() - startedMs) / 1000
    const rate = Math.round((60 * totals.seeds) / seconds)
    const line = `${work}: ${totals.seeds} of ${seeds} seeds, ${rate} a minute, ${totals.events} events, ${totals.faults} faults, ${totals.failed.length} failed`
    process.stdout.write(isLive ? `\r${line}` : `${line}\n`)
  }
  const timer = setInterval(tell, isLive ? 500 : 15_000)
  const seedsAtOnce = work === 'aged' ? 1 : 10
  let next = from
  const died: string[] = []
  const lane = (): Promise<void> =>
    new Promise((resolve) => {
      const child = fork(join(import.meta.dirname, 'worker-process.ts'))
      const give = (): void => {
        const first = next
        next = Math.min(next + seedsAtOnce, from + seeds)
        if (first < next) child.send({ first, last: next - 1, corruptionRate, work })
        else child.disconnect()
      }
      child.on('message', (message: WorkerMessage) => {
        if (message.kind === 'idle') give()
        else {
          totals.add(message.report)
          const { seed, violation } = message.report
          if (violation !== undefined)
            process.stdout.write(`${isLive ? '\n' : ''}seed ${seed} failed [${violation.rule}]\n`)
          if (violation !== undefined && endsAtFirst) {
            next = from + seeds
            child.kill()
          }
        }
      })
      child.on('exit', (code, signal) => {
        const isOurs = endsAtFirst && totals.failed.length > 0
        if (code !== 0 && !isOurs) died.push(`a lane ended with ${code ?? signal}`)
        resolve()
      })
    })
  await Promise.all(Array.from({ length: Math.min(workers, Math.ceil(seeds / seedsAtOnce)) }, lane))
  clearInterval(timer)
  tell()
  process.stdout.write(`\n${formatTotals(totals, (performance.now() - startedMs) / 1000)}\n`)
  const failed = totals.failed.sort((a, b) => a.seed - b.seed)
  for (const [rule, reports] of Map.groupBy(failed, ({ violation }) => violation?.rule)) {
    process.stdout.write(`\n[${rule}] ${reports.map(({ seed }) => seed).join(' ')}\n`)
    for (const { seed, violation } of reports.slice(0, maxReported)) {
      if (violation !== undefined) process.stdout.write(`seed ${seed} ${describeViolation(violation)}\n`)
    }
  }
  if (failed.length > 0 && !endsAtFirst) {
    mkdirSync(keep, { recursive: true })
    for (const { seed } of failed.slice(0, maxReported)) {
      const path = join(keep, `${work}-${seed}.txt`)
      writeFileSync(path, `${describeFailure(seed, corruptionRate, work)}\n`)
      process.stdout.write(
        `\nthe scenario of seed ${seed} is in ${path}; again: npm run test:suite -- simulation --seed ${seed}${corruptionRate > 0 ? ' --corruption' : ''}${work === 'mixed' ? '' : ` --${work}`}\n`,
      )
    }
  }
  for (const what of died) process.stdout.write(`${what}\n`)
  const missed = seeds >= enoughForMarks && work === 'mixed' ? missingMarks(totals.counts) : []
  for (const mark of missed) process.stdout.write(`never happened, so it was not tested: ${mark}\n`)
  const isGood = failed.length === 0 && died.length === 0 && missed.length === 0
  process.stdout.write(isGood ? `${work}: ok\n\n` : `FAILED: ${work}, ${failed.length} seeds\n\n`)
  return isGood ? 0 : 1
}

function formatTotals(totals: Totals, seconds: number): string {
  const hours = (totals.virtualMs / 3_600_000).toFixed(1)
  const lines = [
    `${totals.seeds} seeds in ${seconds.toFixed(0)} s: ${totals.events} events, ${totals.writes} writes, ${totals.faults} faults, ${hours} virtual hours`,
    `the slowest became equal ${totals.slowestMs} ms after healing (seed ${totals.slowestSeed})`,
    '',
  ]
  const width = Math.max(...[...totals.counts.keys()].map((what) => what.length), 0)
  for (const [what, count] of [...totals.counts].sort(([a], [b]) => (a < b ? -1 : 1))) {
    lines.push(`  ${what.padEnd(width)} ${String(count).padStart(9)}${required.includes(what) ? '  required' : ''}`)
  }
  return lines.join('\n')
}

process.exitCode = await main(process.argv.slice(2))
