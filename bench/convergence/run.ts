/**
 * `npm run bench -- convergence`: runs fleets of processes, of Skein and of other systems, through the same
 * scenarios.
 */
import { execSync } from 'node:child_process'
import { closeSync, openSync, writeFileSync } from 'node:fs'
import { constants } from 'node:os'
import { fileURLToPath } from 'node:url'
import { parseArgs } from 'node:util'
import { brief } from '../../packages/cli/bench/charts.ts'
import { machine } from '../harness/host-info.ts'
import { losesFigures, putInto } from '../harness/publish.ts'
import { finishRun } from '../harness/report.ts'
import { verdict } from '../harness/scenario.ts'
import { campaign } from './campaign.ts'
import { contestants, type Absent, type Contestant } from './contestant.ts'
import { markdown } from './docs.ts'
import { joined, readResults } from './files.ts'
import { page } from './page.ts'
import { minutesText, maxSeconds, notRunText, planned, unplanned, type Step } from './plan.ts'
import { plots } from './plots.ts'
import { readPublished } from './published.ts'
import {
  factsOf,
  failureOf,
  judged,
  lettersOf,
  notMeasured,
  ownFailures,
  samplesOf,
  settingsOf,
  valueOf,
  type Results,
} from './results.ts'
import { installPackages } from './competitors/packages.ts'
import { metrics, type Sample } from './sample.ts'
import type { Scenario } from './scenario.ts'
import { scenarios } from './scenarios.ts'

const help = `npm run bench -- convergence [options] [FILE.json …]

With files written by --json, it measures nothing and reports their figures. Each scenario is taken from the last file
that has it, with only the systems of that file: ratios need figures that were measured together.

Scenarios:
${scenarios.map(({ letter, name }) => `  ${letter}  ${name}`).join('\n')}

Options:
  --all            every scenario, within 72 minutes; the default
  --quick          small scenarios with a few systems, within 5 minutes: to check that it works, not for figures to quote
  --only LETTERS   only these scenarios, however long they take: a,c,f
  --systems TEXT   only systems whose name contains one of these words, separated by commas, however long they take
  --seed NUMBER    the seed for packet loss and jitter; 1 by default
  --json FILE      write all measurements
  --html FILE      write the report as one page for people
  --docs           publish the figures in bench/results.md, and draw its plots from them
  --plot           only draw the plots, from the published figures
  --install        only install the other systems; by default this happens before measuring
  --help           this

Exits with 1 if Skein fails a scenario, and with 77 if something else that was asked for has no figures.
Data goes to the system's directory for temporary files (TMPDIR): point it at a real disk.
`

/** Whether the words name only our own systems, so that the packages of other systems are not needed. */
function onlyOwnSystems(words: string): boolean {
  return words.split(',').every((word) => /^(skein|raw)/.test(word))
}

/** The figures of a scenario for the terminal. Like the page and the docs, it takes them from `valueOf`. */
function printed({ letter, name, shows }: Scenario, results: Results): string {
  const lines: string[] = []
  for (const setting of settingsOf(results, letter)) {
    lines.push(`\n(${letter}) ${name}, ${setting}`)
    for (const { id } of results.systems) {
      const rounds = samplesOf(results, letter, setting, id)
      const cells = shows.flatMap((metric) => {
        const value = valueOf(rounds, metric)
        return value === undefined ? [] : [`${metric} ${brief(value.median)} ${metrics[metric].unit}`]
      })
      if (rounds.length > 0) lines.push(`  ${id.padEnd(18)} ${failureOf(rounds) ?? cells.join('  ')}`)
    }
  }
  return lines.join('\n')
}

/** Describes the run before it starts, with an estimate of its time. */
function announcement(steps: readonly Step[], leftOut: readonly string[]): string {
  const seconds = steps.reduce((sum, step) => sum + step.seconds, 0)
  const turns = steps.reduce((sum, { among }) => sum + among.length, 0)
  const letters = new Set(steps.map(({ scenario }) => scenario.letter)).size
  const first = `${letters} scenarios, ${turns} measurements: some ${minutesText(seconds)} on two idle cores.`
  return [first, ...leftOut].join('\n')
}

/** Named with the setting if only some settings leave the system out. */
function excludedFrom(scenario: Scenario, steps: readonly Step[], among: readonly Contestant[]): Absent[] {
  const settings = steps.flatMap((step) =>
    step.scenario === scenario || step.setting.also === scenario.letter ? [step.setting] : [],
  )
  return among.flatMap((contestant) => {
    const { id } = contestant
    const reason = scenario.excludes(contestant)
    if (reason !== undefined) return [{ id, reason }]
    const labels = new Map<string, string[]>()
    for (const { label, excludes } of settings) {
      const settingReason = excludes?.(contestant)
      if (settingReason !== undefined) labels.set(settingReason, [...(labels.get(settingReason) ?? []), label])
    }
    return [...labels].map(([settingReason, of]) => ({ id, reason: `${of.join(', ')}: ${settingReason}` }))
  })
}

/** The command that repeats the run, without its output files. */
function commandOf({ quick, only, systems, seed }: Options): string {
  const words = [quick ? '--quick' : only === '' ? '--all' : '', only === '' ? '' : `--only ${only}`]
  if (systems !== '') words.push(`--systems "${systems}"`)
  if (seed !== '1') words.push(`--seed ${seed}`)
  return ['npm run bench -- convergence', ...words.filter((word) => word !== '')].join(' ')
}

function parsed(args: readonly string[]) {
  return parseArgs({
    args: [...args],
    allowPositionals: true,
    options: {
      all: { type: 'boolean', default: false },
      quick: { type: 'boolean', default: false },
      only: { type: 'string', default: '' },
      systems: { type: 'string', default: '' },
      seed: { type: 'string', default: '1' },
      json: { type: 'string' },
      html: { type: 'string' },
      docs: { type: 'boolean', default: false },
      plot: { type: 'boolean', default: false },
      install: { type: 'boolean', default: false },
      help: { type: 'boolean', default: false },
    },
  })
}

type Options = ReturnType<typeof parsed>['values']

const docs = new URL('../results.md', import.meta.url)

function writePlots(): void {
  const published = readPublished()
  for (const { file, draw } of plots) writeFileSync(file, draw(published))
}

function textOf(error: unknown): string {
  return error instanceof Error ? error.message : String(error)
}

/** Returns why one of these files is unwritable, so that the run fails before an hour of measuring. */
function unwritableReason(files: readonly (string | URL | undefined)[]): string | undefined {
  try {
    for (const file of files) if (file !== undefined) closeSync(openSync(file, 'a'))
    return undefined
  } catch (error) {
    return textOf(error)
  }
}

/** Runs each writer, even if another one fails. Returns whether all succeeded. */
function runAll(writers: readonly (() => void)[]): boolean {
  let isKept = true
  for (const write of writers) {
    try {
      write()
    } catch (error) {
      isKept = false
      process.stderr.write(`${textOf(error)}\n`)
    }
  }
  return isKept
}

/** Without a listener, a signal would end the process at once and leave its fleets and their data behind. */
export function endWithSignals(): void {
  for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP'] as const) {
    process.once(signal, () => process.exit(128 + constants.signals[signal]))
  }
}

/** The goals and plots span the scenarios, so an incomplete run replaces all published figures or none. */
function publish(results: Results): void {
  const fresh = markdown(results, scenarios)
  const isIncomplete = results.absent.length > 0 || results.leftOut.length > 0
  if (isIncomplete && losesFigures(readPublished(), fresh))
    say('Kept the published figures, because this run lacks some of them.\n')
  else putInto(docs, 'convergence', fresh)
}

/** Makes the report from files instead of measuring. */
function reportedFrom(files: readonly string[], values: Options): number {
  const results = joined(readResults(files), scenarios)
  const there = lettersOf(results)
  const missing = scenarios.filter(({ letter }) => !there.includes(letter))
  if (values.docs && (results.quick || missing.length > 0)) {
    throw new Error(
      `The docs show complete runs. ${results.quick ? 'One of these is a quick run.' : notRunText(missing).join()}`,
    )
  }
  const hasSkein = (letter: string): boolean =>
    results.samples.some(({ scenario, system }) => scenario === letter && system === 'skein os')
  const withoutSkein = there.filter((letter) => !hasSkein(letter))
  if (values.docs && withoutSkein.length > 0) {
    throw new Error(
      `The last file with scenario ${withoutSkein.join(', ')} must include skein os. Measure it together with the other systems.`,
    )
  }
  return report(results, values)
}

export async function convergence(args: readonly string[]): Promise<number> {
  let given: ReturnType<typeof parsed>
  try {
    given = parsed(args)
  } catch (error) {
    process.stderr.write(`${textOf(error)}\n\n${help}`)
    return 2
  }
  const { values, positionals: files } = given
  if (values.help) {
    process.stdout.write(help)
    return 0
  }
  if (values.plot) return runAll([writePlots]) ? 0 : 1
  const letters = values.only.split(',').filter((letter) => letter !== '')
  const isPart = values.quick || values.only !== '' || values.systems !== ''
  if (isPart && (values.docs || files.length > 0)) {
    process.stderr.write(
      '--quick, --only and --systems cannot be combined with --docs or with files of earlier runs.\n',
    )
    return 2
  }
  if (files.length > 0) {
    try {
      return reportedFrom(files, values)
    } catch (error) {
      process.stderr.write(`${textOf(error)}\n`)
      return 2
    }
  }
  if (!/^\d{1,9}$/.test(values.seed)) {
    process.stderr.write(`The seed must be a whole number, not ${values.seed}.\n`)
    return 2
  }
  const unknown = letters.filter((letter) => !scenarios.some((scenario) => scenario.letter === letter))
  if (unknown.length > 0) {
    process.stderr.write(`There is no scenario ${unknown.join(', ')}.\n\n${help}`)
    return 2
  }
  const reason = unwritableReason([values.docs ? docs : undefined, values.json, values.html])
  if (reason !== undefined) {
    process.stderr.write(`${reason}\n`)
    return 2
  }
  endWithSignals()
  if (values.install || !onlyOwnSystems(values.systems)) {
    const missing = await installPackages(say)
    if (values.install) return missing === undefined ? 0 : 1
  }
  return report(await measure(letters, values), values)
}

/** From now on, every process that this one starts runs the built package. */
export function runBuilt(): void {
  say('Building the package … ')
  execSync('npm run build', { cwd: fileURLToPath(new URL('../..', import.meta.url)), stdio: 'pipe' })
  say('done\n')
  const hooks = new URL('built.ts', import.meta.url).href
  process.env['NODE_OPTIONS'] = `${process.env['NODE_OPTIONS'] ?? ''} --import ${hooks}`.trim()
}

/** Like `runBuilt`, but the daemons of later scenarios run from the sources again. */
export async function whileBuilt<T>(isBuilt: boolean, work: () => Promise<T>): Promise<T> {
  const nodeOptions = process.env['NODE_OPTIONS'] ?? ''
  try {
    if (isBuilt) runBuilt()
    return await work()
  } finally {
    process.env['NODE_OPTIONS'] = nodeOptions
  }
}

export function say(text: string): void {
  process.stderr.write(text)
}

async function measure(letters: readonly string[], values: Options): Promise<Results> {
  const { present, absent } = await contestants()
  for (const one of absent) process.stdout.write(`${one.id} does not run here: ${one.reason}\n`)
  const progress = (text: string): void => {
    if (process.stderr.isTTY) process.stderr.write(`\r\x1b[K${text}`)
  }
  const { quick, systems } = values
  const seed = Number(values.seed)
  const words = systems.split(',').filter((word) => word !== '')
  const { steps, leftOut } = planned(scenarios, present, { quick, letters, words })
  // A quick run is no measurement, and need not wait for the compiler.
  if (!quick && steps.some(({ among }) => among.some(({ system }) => system.kind === 'skein'))) runBuilt()
  const isWhole = letters.length === 0 && words.length === 0
  say(`${announcement(steps, leftOut)}\n\n`)
  const samples: Sample[] = []
  const facts = machine()
  const date = new Date().toISOString()
  const took = await campaign({
    steps,
    ...(isWhole && { withinSeconds: maxSeconds[quick ? 'quick' : 'all'] }),
    seed,
    onSample: (sample) => samples.push(sample),
    progress,
    finished({ scenario, setting, seconds }, leftSeconds) {
      progress('')
      const rest = leftSeconds === 0 ? '' : `; the rest will take some ${minutesText(leftSeconds)}`
      say(`(${scenario}) ${setting}: ${seconds.toFixed(0)} s${rest}\n`)
    },
  })
  const among = present.filter((contestant) => steps.some((step) => step.among.includes(contestant)))
  progress('')
  return {
    format: 2,
    command: commandOf(values),
    date,
    quick: values.quick,
    machine: facts,
    seed,
    systems: among.map(factsOf),
    absent: unplanned(steps, absent, { quick, letters, words }),
    excluded: Object.fromEntries(scenarios.map((scenario) => [scenario.letter, excludedFrom(scenario, steps, among)])),
    leftOut,
    samples,
    took,
  }
}

/** Prints the results, writes the requested files, and returns the exit code. */
function report(results: Results, values: Options): number {
  const { took } = results
  for (const scenario of scenarios) {
    const text = printed(scenario, results)
    if (text !== '') process.stdout.write(`${text}\n`)
  }
  const minutes = took.reduce((sum, { seconds }) => sum + seconds, 0) / 60
  const times = took.map(({ scenario, setting, seconds }) => `(${scenario}) ${setting} ${seconds.toFixed(0)} s`)
  process.stdout.write(`\n${minutes.toFixed(1)} minutes: ${times.join(', ')}\n`)
  const { json, html } = values
  const goals = scenarios.flatMap(({ letter, goals: of }) => of.flatMap((goal) => judged(results, letter, goal) ?? []))
  const isKept = runAll([
    () => values.docs && publish(results),
    () => values.docs && writePlots(),
    () => json !== undefined && writeFileSync(json, `${JSON.stringify(results)}\n`),
    () => html !== undefined && writeFileSync(html, page(results, scenarios)),
  ])
  const short = goals.filter((goal) => verdict(goal) === 'short')
  const missed = short.map(({ scenario, setting, name, failed }) => {
    return `  (${scenario}) ${setting}: ${name}${failed === undefined ? '' : `: ${failed}`}\n`
  })
  const failures = ownFailures(results)
  process.stdout.write(short.length === 0 ? '\nAll measured goals are met.\n' : `\nMissed goals:\n${missed.join('')}`)
  if (failures.length > 0) process.stdout.write(`\nSkein failed:\n${failures.map((line) => `  ${line}\n`).join('')}`)
  return finishRun(!isKept || failures.length > 0, notMeasured(results))
}
