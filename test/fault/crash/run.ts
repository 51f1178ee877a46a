/**
 * npm run test:suite -- crash: kills real processes, simulates power cuts, corrupts files and fills the disk, and
 * checks the data that survives. On any violation it prints the details and a command that reproduces it, and exits
 * with 1.
 */
import { fork, type ChildProcess } from 'node:child_process'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { parseArgs } from 'node:util'
import {
  count,
  phases,
  injectedFaults,
  type Counters,
  type Job,
  type Phase,
  type InjectedFault,
  type Violation,
} from './jobs.ts'
import type { WorkerMessage } from './worker-process.ts'
import { rules } from './findings.ts'
import { apart, followers, killed, struck } from './tasks/cases.ts'
import { skipPart } from '../../support/exit-codes.ts'

const help = `npm run test:suite -- crash [PHASE[:JOB]] [options]

  PHASE         only kills, cuts, flips, rows, full, clients, tasks, exclusive or sectors; with the number of a job as printed with a violation: kills:3

  --points N    SIGKILLs of a process that writes (300)
  --cuts M      power cuts, derived from the states of scripted runs (2000)
  --flips K     bits flipped or files truncated, synced parts too (400)
  --sectors B   tables with bad sectors under a node that goes on being used (a tenth of --flips)
  --rows W      times that rows of one node in a fleet are damaged, while all are written (60)
  --full R      times that a small disk is filled (30; needs root on Linux)
  --clients N   SIGKILLs of a node whose client writes, retries and purges (40)
  --tasks T     effects whose process is killed at each step of their protocol (1332)
  --refunds N   exclusive refunds that both sides of a partition add (1000; half of them need PostgreSQL)
  --seed S      for all choices (1); moments of kills still differ from run to run
  --workers N   parallel worker processes (2)
  --case ID     one effect of a job of tasks, as printed with a violation
  --json FILE   figures and violations
  --inject NAME injects a fault that must be detected: ${injectedFaults.join(', ')}
  --help

Exit code 0: no violation. 1: at least one. 2: usage. 77: a phase was skipped.
`

/** Tests in one job: a directory with kills, a script with power cuts, a directory with flipped bits. */
const pointsPerJob: Readonly<Record<Phase, number>> = {
  kills: 10,
  cuts: 250,
  flips: 50,
  rows: 10,
  full: 10,
  clients: 10,
  tasks: killed.length,
  exclusive: 250,
  sectors: 10,
}

/**
 * The number of job variants in a phase, so that even a short run covers each: the followers of `tasks`, and the
 * arbiters of `exclusive`.
 */
const turns: Readonly<Partial<Record<Phase, number>>> = { tasks: followers.length, exclusive: 2 }

interface Settings {
  readonly points: Readonly<Record<Phase, number>>
  readonly seed: number
  readonly only: string | undefined
  readonly workers: number
  readonly case: string | undefined
  readonly json: string | undefined
  readonly inject: InjectedFault | undefined
}

function usage(message: string): never {
  process.stderr.write(`${message}\n\n${help}`)
  process.exit(2)
}

function settingsOf(args: readonly string[]): Settings {
  let values: Partial<Record<string, string | boolean>>
  let positionals: readonly string[]
  try {
    const text = { type: 'string' } as const
    const options = {
      points: text,
      cuts: text,
      flips: text,
      sectors: text,
      rows: text,
      full: text,
      clients: text,
      seed: text,
      tasks: text,
      refunds: text,
      workers: text,
      case: text,
      json: text,
      inject: text,
    }
    ;({ values, positionals } = parseArgs({
      args: [...args],
      options: { ...options, help: { type: 'boolean', short: 'h' } },
      allowPositionals: true,
    }))
  } catch (error) {
    usage((error as Error).message)
  }
  if (values['help'] === true) {
    process.stdout.write(help)
    process.exit(0)
  }
  const integerOption = (name: string, otherwise: number): number => {
    const text = values[name]
    if (text === undefined) return otherwise
    if (typeof text !== 'string' || !/^\d{1,9}$/.test(text))
      usage(`--${name} must be a non-negative integer, got ${String(text)}`)
    return Number(text)
  }
  const textOf = (name: string): string | undefined => values[name] as string | undefined
  const inject = textOf('inject')
  const known = injectedFaults.find((candidate) => candidate === inject)
  if (inject !== undefined && known === undefined) usage(`--inject is one of ${injectedFaults.join(', ')}`)
  const [only, ...rest] = positionals
  if (rest.length > 0) usage(`there is one phase, not ${positionals.join(' ')}`)
  if (only !== undefined && !phases.some((phase) => only === phase || new RegExp(`^${phase}:\\d+$`).test(only))) {
    usage(`the phase is one of ${phases.join(', ')}, or one with a job: ${phases[0]}:3`)
  }
  const caseId = textOf('case')
  if (caseId !== undefined && ![...killed, struck, ...apart].some(({ id }) => id === caseId)) {
    usage(`--case must be an effect such as ${struck.id}, got ${caseId}`)
  }
  const flips = integerOption('flips', 400)
  return {
    points: {
      kills: integerOption('points', 300),
      cuts: integerOption('cuts', 2000),
      flips,
      rows: integerOption('rows', 60),
      full: integerOption('full', 30),
      clients: integerOption('clients', 40),
      tasks: integerOption('tasks', 1332),
      exclusive: integerOption('refunds', 1000),
      sectors: integerOption('sectors', Math.floor(flips / 10)),
    },
    seed: integerOption('seed', 1),
    only,
    workers: Math.max(1, integerOption('workers', 2)),
    case: caseId,
    json: textOf('json'),
    inject: known,
  }
}

function jobsOf({ points, seed, only, inject, case: id }: Settings, dir: string): Job[] {
  const jobs: Job[] = []
  for (const [at, phase] of phases.entries()) {
    let left = points[phase]
    for (let number = 1; left > 0; number++) {
      const most = Math.ceil(points[phase] / (turns[phase] ?? 1))
      const share = Math.min(left, pointsPerJob[phase], most)
      left -= share
      if (only !== undefined && only !== phase && only !== `${phase}:${number}`) continue
      const jobSeed = (Math.imul(seed + 1, 0x9e3779b1) ^ Math.imul(at * 100_003 + number, 0x85ebca6b)) >>> 0
      jobs.push({
        phase,
        number,
        seed: jobSeed,
        points: share,
        dir: join(dir, `${phase}-${number}`),
        ...(inject && { inject }),
        ...(id !== undefined && { case: id }),
      })
    }
  }
  // The longest jobs first, so that all workers end at about the same time. Kills mostly wait, the others compute.
  return jobs.sort((a, b) => phases.indexOf(a.phase) - phases.indexOf(b.phase))
}

interface Outcome {
  readonly figures: Counters
  readonly violations: readonly Violation[]
  readonly skipped: readonly string[]
}

/** Runs all jobs on some worker processes. */
function work(jobs: readonly Job[], workers: number, onProgress: (figures: Counters) => void): Promise<Outcome> {
  const figures: Counters = {}
  const violations: Violation[] = []
  const skipped: string[] = []
  const shown: Counters = {}
  const queue = [...jobs]
  const running = new Set<ChildProcess>()
  const stopAll = (): void => {
    for (const worker of running) worker.disconnect()
  }
  for (const signal of ['SIGINT', 'SIGTERM'] as const) {
    process.once(signal, () => {
      stopAll()
      setTimeout(() => process.exit(130), 500)
    })
  }
  const worker = (): Promise<void> =>
    new Promise((resolve) => {
      const child = fork(fileURLToPath(new URL('worker-process.ts', import.meta.url)), {
        stdio: ['ignore', 'inherit', 'inherit', 'ipc'],
      })
      running.add(child)
      let job: Job | undefined
      const next = (): void => {
        job = queue.shift()
        if (job === undefined) child.disconnect()
        else child.send(job)
      }
      child.on('message', (message: WorkerMessage) => {
        if (message.is === 'progress') {
          for (const [name, by] of Object.entries(message.figures)) count(shown, name, by)
          return onProgress(shown)
        }
        if (message.is === 'done') {
          for (const [name, by] of Object.entries(message.report.figures)) {
            if (name.startsWith('slowest') || name.startsWith('most')) figures[name] = Math.max(figures[name] ?? 0, by)
            else count(figures, name, by)
          }
          violations.push(...message.report.violations)
          if (message.report.skipped !== undefined) skipped.push(`${message.job.phase}: ${message.report.skipped}`)
        } else if (message.is === 'failed') {
          violations.push({
            rule: 'died',
            message: message.stack,
            phase: message.job.phase,
            job: message.job.number,
            point: 'the job itself',
          })
        }
        next()
      })
      child.once('exit', (code, signal) => {
        running.delete(child)
        if (job === undefined) return resolve()
        const message = `the worker ended with ${code ?? signal} in the middle of the job`
        violations.push({ rule: 'died', message, phase: job.phase, job: job.number, point: 'unknown', kept: job.dir })
        // Its other jobs still have to be done.
        resolve(queue.length > 0 ? worker() : undefined)
      })
    })
  return Promise.all(Array.from({ length: workers }, worker)).then(() => ({ figures, violations, skipped }))
}

function progressReporter(total: Readonly<Record<Phase, number>>): (figures: Counters) => void {
  const isTerminal = process.stderr.isTTY
  let lastMs = Date.now()
  return (figures) => {
    if (Date.now() - lastMs < (isTerminal ? 100 : 10_000)) return
    lastMs = Date.now()
    const line = `kills ${figures['kills'] ?? 0}/${total.kills}  cuts ${figures['cuts'] ?? 0}/${total.cuts}  flips ${figures['flips'] ?? 0}/${total.flips}  tasks ${figures['tasks'] ?? 0}/${total.tasks}  refunds ${figures['refunds'] ?? 0}/${total.exclusive}`
    process.stderr.write(isTerminal ? `\r${line}\u001b[K` : `${line}\n`)
  }
}

/** The maximum number of violations that are printed in full. */
const maxPrinted = 20

function printViolations(violations: readonly Violation[], { seed, points }: Settings): void {
  const amounts = `--points ${points.kills} --cuts ${points.cuts} --flips ${points.flips} --sectors ${points.sectors} --rows ${points.rows} --full ${points.full} --clients ${points.clients} --tasks ${points.tasks} --refunds ${points.exclusive}`
  for (const { rule, message, phase, job, point, kept, case: id } of violations.slice(0, maxPrinted)) {
    process.stdout.write(
      `\nVIOLATION of "${rule}": ${rules[rule]}\n  ${message}\n  at      ${phase}:${job}, ${point}\n` +
        (kept === undefined ? '' : `  kept    ${kept}\n`) +
        `  replay  npm run test:suite -- crash ${phase}:${job} ${amounts} --seed ${seed}${id === undefined ? '' : ` --case ${id}`}\n`,
    )
  }
  if (violations.length <= maxPrinted) return
  process.stdout.write(`\nand ${violations.length - maxPrinted} more\n`)
}

const tableRows = [
  'kills',
  'closed in order',
  'cuts',
  'flips',
  'bad sectors',
  'damaged nodes',
  'disks filled',
  'kills under a client',
  'acknowledged writes checked',
] as const

/** Combinations of `tasks` that were tried. Only their number is shown. */
function isCovered(name: string): boolean {
  return name.startsWith('covered ')
}

async function main(): Promise<number> {
  const settings = settingsOf(process.argv.slice(2))
  const startMs = Date.now()
  const dir = mkdtempSync(join(tmpdir(), 'skein-crash-'))
  process.stdout.write(`seed ${settings.seed}, in ${dir}\n`)
  const jobs = jobsOf(settings, dir)
  if (jobs.length === 0) usage('there is nothing to do')
  const { figures, violations, skipped } = await work(
    jobs,
    Math.min(settings.workers, jobs.length),
    progressReporter(settings.points),
  )
  if (process.stderr.isTTY) process.stderr.write('\r\u001b[K')
  printViolations(violations, settings)
  const seconds = (Date.now() - startMs) / 1000
  process.stdout.write('\n')
  const names = Object.keys(figures)
  const [covered, others] = [names.filter(isCovered), names.filter((name) => !isCovered(name))]
  const details = others.filter((name) => !(tableRows as readonly string[]).includes(name)).sort()
  for (const name of [...tableRows.filter((name) => names.includes(name)), ...details])
    process.stdout.write(`${name.padEnd(34)} ${String(figures[name] ?? 0).padStart(8)}\n`)
  if (covered.length > 0) {
    const all = (killed.length + 1) * followers.length
    process.stdout.write(
      `${'combinations that were tried'.padEnd(34)} ${String(covered.length).padStart(8)} of ${all}\n`,
    )
  }
  for (const reason of skipped) skipPart(reason)
  process.stdout.write(
    `${'seconds'.padEnd(34)} ${seconds.toFixed(1).padStart(8)}\n${'violations'.padEnd(34)} ${String(violations.length).padStart(8)}\n`,
  )
  if (settings.json !== undefined) {
    writeFileSync(
      settings.json,
      `${JSON.stringify({ seed: settings.seed, seconds, figures, skipped, violations }, undefined, 2)}\n`,
    )
  }
  if (violations.some(({ kept }) => kept !== undefined))
    process.stdout.write(`\nThe directories of violations are kept in ${dir}.\n`)
  else rmSync(dir, { recursive: true, force: true })
  return violations.length === 0 ? 0 : 1
}

process.exitCode = await main()
