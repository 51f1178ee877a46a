/**
 * `npm run test:suite -- abuse`: one agent attacks a real node while bystanders use it. The run fails if an event-loop
 * step takes too much processor time, a bystander's request is rejected, or the node uses too much memory. Latency
 * depends on the load of the host, so it is only printed.
 */
import { parseArgs } from 'node:util'
import { skipPart } from '../../support/exit-codes.ts'
import { attacks } from './attacks.ts'
import { findSteps, measurableOperations } from './steps.ts'
import { percentile, runTrial, type Trial } from './trial.ts'

const names = Object.keys(attacks)
const help = `npm run test:suite -- abuse [options]

  --seconds N  duration of each attack (12)
  --only LIST  some of the attacks, with commas between them: ${names.join(',')}
  --steps      instead, find the longest step of each operation, or of those that follow
  --help

Each attack has a node of its own. Exit code 0: all limits were met. 1: a limit was exceeded. 2: usage. 77: not on Linux.
`

/** About three times the longest step measured (130 ms, on two cores with a load average of 5). */
const maxStepMs = 400
const maxMemoryMb = 600
const maxRejectionsShown = 10

function usage(message: string): never {
  process.stderr.write(`${message}\n\n${help}`)
  process.exit(2)
}

function settings(): { readonly only: readonly string[]; readonly forMs: number } {
  const text = { type: 'string' } as const
  const options = { seconds: text, only: text, help: { type: 'boolean', short: 'h' } } as const
  try {
    const { seconds = '12', only, help: isAsked } = parseArgs({ options }).values
    if (isAsked === true) {
      process.stdout.write(help)
      process.exit(0)
    }
    if (!/^[1-9]\d{0,3}$/.test(seconds)) usage(`--seconds must be an integer from 1 to 9999, not ${seconds}`)
    const chosen = only?.split(',') ?? names
    if (!chosen.every((name) => names.includes(name))) usage(`--only must list attacks from ${names.join(',')}`)
    return { only: chosen, forMs: 1000 * Number(seconds) }
  } catch (error) {
    return usage((error as Error).message)
  }
}

const rejections = ({ attacked }: Trial): readonly string[] => attacked.rejected

function missed(trial: Trial): string[] {
  const { longestStepMs, memoryMb = 0 } = trial
  const rejected = rejections(trial).length
  return [
    ...(longestStepMs > maxStepMs
      ? [`a step took ${longestStepMs.toFixed(0)} ms of processor time; the limit is ${maxStepMs} ms`]
      : []),
    ...(memoryMb >= maxMemoryMb ? [`the node used ${memoryMb.toFixed(0)} MB; the limit is ${maxMemoryMb} MB`] : []),
    ...(rejected > 0 ? [`${rejected} requests of bystanders were rejected`] : []),
  ]
}

const [, , first, ...rest] = process.argv
if (first === '--steps') {
  const unknown = rest.filter((name) => !measurableOperations.includes(name))
  if (unknown.length > 0) usage(`--steps must be followed by operations that it measures, not ${unknown.join(', ')}`)
  process.exit((await findSteps(rest)) ? 0 : 1)
}
const { only, forMs } = settings()
const rows: Trial[] = []
for (const name of only) {
  process.stdout.write(`${name}: attacking for ${forMs / 1000} s\n`)
  rows.push(await runTrial(name, forMs))
}
const cells = [
  ['attack', 'requests', 'rejected', 'longest step', 'memory', 'p99 (not judged)', ''],
  ...rows.map((row) => [
    row.attack,
    String(row.attacked.latenciesMs.length),
    String(rejections(row).length),
    `${row.longestStepMs.toFixed(0)} ms`,
    row.memoryMb === undefined ? 'unknown' : `${row.memoryMb.toFixed(0)} MB`,
    `${percentile(row.attacked, 0.99).toFixed(0)} ms`,
    missed(row).length === 0 ? 'ok' : 'MISSED',
  ]),
]
const widths = cells[0]?.map((_, column) => Math.max(...cells.map((row) => row[column]?.length ?? 0))) ?? []
process.stdout.write(
  `\n${cells
    .map((row) =>
      row
        .map((cell, at) => cell.padEnd(widths[at] ?? 0))
        .join('  ')
        .trimEnd(),
    )
    .join('\n')}\n`,
)
for (const row of rows) {
  if (row.memoryMb === undefined) skipPart('the limit on memory, which is read from /proc')
  for (const what of missed(row)) process.stdout.write(`${row.attack}: ${what}\n`)
  const different = [...new Set(rejections(row))]
  for (const what of different.slice(0, maxRejectionsShown)) process.stdout.write(`  ${what}\n`)
  if (different.length > maxRejectionsShown)
    process.stdout.write(`  and ${different.length - maxRejectionsShown} more\n`)
}
process.exitCode = rows.some((row) => missed(row).length > 0) ? 1 : 0
