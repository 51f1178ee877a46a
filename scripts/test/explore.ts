/** Runs the seeded suites in turn with new seeds, and lists the commands that repeat the failures. */
import { randomInt } from 'node:crypto'
import { parseArgs } from 'node:util'
import { skipPart, skippedExitCode } from '../../test/support/exit-codes.ts'
import { failedRuns } from './failed-runs.ts'
import { runSuite, suites } from './suites.ts'

const explored = Object.keys(suites).filter((name) => suites[name]?.explore !== undefined)

const help = `npm run test:suite -- explore [options]

  --minutes N  start no further run after N minutes (10)
  --only LIST  comma-separated suites (${explored.join(',')})
  --help

It ends with the command that repeats each failure.
Exit code 0: every run passed. 1: at least one failed. 2: usage. 77: a part could not run.`

async function main(): Promise<number> {
  const { values } = parseArgs({
    options: { minutes: { type: 'string', default: '10' }, only: { type: 'string' }, help: { type: 'boolean' } },
  })
  if (values.help === true) {
    console.log(help)
    return 0
  }
  const minutes = Number(values.minutes)
  const names = values.only?.split(',') ?? explored
  if (!(minutes > 0 && Number.isFinite(minutes)) || names.some((name) => !explored.includes(name))) {
    console.error(`--minutes must be a positive number, and --only must list seeded suites\n\n${help}`)
    return 2
  }
  const deadlineMs = performance.now() + minutes * 60_000
  const failures: string[] = []
  let count = 0
  for (const [name, options] of newRuns(names)) {
    console.log(`\n== npm run test:suite -- ${name} ${options}`)
    const { code, output } = await runSuite(name, options.split(' '))
    count++
    if (code === skippedExitCode) skipPart(`a part of ${name} could not run`)
    else if (code !== 0) failures.push(...failedRuns(name, options, output))
    if (performance.now() >= deadlineMs) break
  }
  console.log(`\n${count} runs, ${failures.length} failures`)
  if (failures.length === 0) return 0
  console.log('To repeat them on this commit:')
  for (const run of failures) console.log(`  npm run test:suite -- ${run}`)
  return 1
}

/** Yields the runs of all suites in turn, without end, with a new seed for each round. */
function* newRuns(names: readonly string[]): Generator<readonly [suite: string, options: string]> {
  for (;;) {
    const seed = randomInt(1_000_000, 900_000_000)
    for (const name of names) for (const options of suites[name]?.explore?.(seed) ?? []) yield [name, options]
  }
}

for (const signal of ['SIGINT', 'SIGTERM'] as const) process.once(signal, () => process.exit(130))
process.exitCode = await main()
