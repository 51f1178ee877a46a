/** `npm run bench` runs suites of scenarios, prints the figures, and reports missed goals. */
import { writeFileSync } from 'node:fs'
import { parseArgs } from 'node:util'
import { abuse } from '../service/abuse.ts'
import { accuracy } from '../convergence/accuracy.ts'
import { agents } from '../tasks/agents.ts'
import { baseline } from './baseline.ts'
import { checkpoints } from '../integrations/checkpoints/suite.ts'
import { benchConflicts } from '../engine/conflicts/run.ts'
import { churn } from '../replication/churn/run.ts'
import { compare } from '../convergence/compare.ts'
import { webConsole } from '../service/console.ts'
import { convergence } from '../convergence/run.ts'
import { crdt } from '../engine/crdt.ts'
import { drift } from '../tasks/drift.ts'
import { editors } from '../editors/suite.ts'
import { effects } from '../tasks/effects/suite.ts'
import { hop } from '../replication/hop.ts'
import { http } from '../service/http.ts'
import { machine } from './host-info.ts'
import { meaning } from '../engine/meaning/run.ts'
import { memoryServer } from '../service/mcp/suite.ts'
import { memory } from '../engine/large-space.ts'
import { merge } from '../engine/conflict-detection.ts'
import { pairs } from './compare-commits.ts'
import { svgOf } from './plot.ts'
import { machineLines, printed, missedGoals, writeInto, type Measured, type Report } from './report.ts'
import { queries } from '../engine/queries.ts'
import { recallSuite } from '../integrations/recall/suite.ts'
import { scale } from '../replication/scale.ts'
import type { Suite } from './scenario.ts'
import { spaces } from '../replication/spaces.ts'
import { startup } from '../engine/startup.ts'
import { store } from '../engine/store.ts'
import { sync } from '../replication/sync.ts'
import { tasks } from '../tasks/task-throughput.ts'
import { year } from '../replication/long-running.ts'

const suites: readonly Suite[] = [
  crdt,
  store,
  memory,
  startup,
  queries,
  http,
  editors,
  abuse,
  hop,
  sync,
  scale,
  spaces,
  merge,
  tasks,
  agents,
  effects,
  checkpoints,
  drift,
  memoryServer,
  recallSuite,
  webConsole,
  year,
]

const help = `npm run bench -- [suite …] [options]

Suites (the default is all of them):
${suites.map(({ name, description }) => `  ${name.padEnd(8)} ${description}`).join('\n')}

Other commands, each with its own --help:
  convergence  fleets of processes, compared with other systems
  compare      compares two convergence runs: regression or noise
  accuracy     checks that skein bench reports a known delay, on four hosts in network namespaces
  baseline     compares bytes, round trips, copies and hops with the committed figures
  churn        2,000 short-lived diskless jobs, a quarter of them killed: origins, costs, lost writes and budgets
  conflicts    recall and precision of conflict detection, for five ways in which two writes meet
  meaning      precision, recall and cost of a model as the detector of contradictions
  pairs        compares the processor time of a write with that of another commit, also on a busy machine

Options:
  --quick        smaller, each suite within a minute: to check that it works, not for figures to quote
  --only TEXT    only scenarios whose name contains the text
  --size N       the number of records of the queries suite (default 1000000) and of the memory rule (200000)
  --json FILE    write the figures as JSON
  --plot FILE    draw the curves as SVG, for suites that have any
  --docs         put the figures into bench/results.md
  --check        exit with 1 if a figure misses its goal
  --help         this

Example: npm run bench -- crdt --quick --check
Data is written to the system's temporary directory and removed afterwards. Set TMPDIR to a real disk.
`

function usage(message: string): never {
  process.stderr.write(`${message}\n\n${help}`)
  process.exit(2)
}

function parsed(): ReturnType<typeof parse> {
  try {
    return parse()
  } catch (error) {
    return usage(error instanceof Error ? error.message : String(error))
  }
}

function parse() {
  return parseArgs({
    allowPositionals: true,
    options: {
      quick: { type: 'boolean', default: false },
      only: { type: 'string', default: '' },
      size: { type: 'string' },
      json: { type: 'string' },
      plot: { type: 'string' },
      docs: { type: 'boolean', default: false },
      check: { type: 'boolean', default: false },
      help: { type: 'boolean', default: false },
    },
  })
}

async function runSuite({ name, scenarios }: Suite, quick: boolean, only: string, size?: number): Promise<Report> {
  const facts = machine()
  const [first = '', second = ''] = machineLines(facts)
  process.stdout.write(`\n=== ${name}${quick ? ', quick' : ''}\n${first}\n${second}\n`)
  const progress = (text: string): void => {
    if (process.stderr.isTTY) process.stderr.write(`\r\x1b[K${text}`)
  }
  const results: Measured[] = []
  for (const scenario of scenarios) {
    if (!scenario.name.includes(only)) continue
    const outcome = await scenario.run({ quick, size, progress })
    progress('')
    const measured = { scenario: scenario.name, measures: scenario.measures, ...outcome }
    process.stdout.write(`${printed(measured)}\n`)
    results.push(measured)
  }
  const command = [
    'npm run bench --',
    name,
    ...(quick ? ['--quick'] : []),
    ...(size === undefined ? [] : [`--size ${size}`]),
  ].join(' ')
  return { suite: name, command, date: new Date().toISOString().slice(0, 10), quick, machine: facts, results }
}

if (process.argv[2] === 'convergence') process.exit(await convergence(process.argv.slice(3)))
if (process.argv[2] === 'accuracy') process.exit(await accuracy(process.argv.slice(3)))
if (process.argv[2] === 'baseline') process.exit(await baseline(process.argv.slice(3)))
if (process.argv[2] === 'churn') process.exit(await churn(process.argv.slice(3)))
if (process.argv[2] === 'conflicts') process.exit(await benchConflicts(process.argv.slice(3)))
if (process.argv[2] === 'meaning') process.exit(await meaning(process.argv.slice(3)))
if (process.argv[2] === 'pairs') process.exit(await pairs(process.argv.slice(3)))
if (process.argv[2] === 'compare') process.exit(compare(process.argv.slice(3)))
const { values, positionals } = parsed()
if (values.help) {
  process.stdout.write(help)
  process.exit(0)
}
for (const name of positionals) if (!suites.some((suite) => suite.name === name)) usage(`There is no suite ${name}.`)
if (values.docs && (values.quick || values.only !== ''))
  usage('The page shows complete runs: --docs cannot be combined with --quick or --only.')
const size = values.size === undefined ? undefined : Number(values.size)
if (size !== undefined && !(Number.isSafeInteger(size) && size >= 10_000))
  usage('--size must be an integer of at least 10000.')

const reports: Report[] = []
for (const suite of suites) {
  if (positionals.length > 0 && !positionals.includes(suite.name)) continue
  const report = await runSuite(suite, values.quick, values.only, size)
  reports.push(report)
  if (values.docs) writeInto(new URL('../results.md', import.meta.url), report)
}
if (values.json !== undefined) writeFileSync(values.json, `${JSON.stringify(reports, undefined, 2)}\n`)
if (values.plot !== undefined) {
  writeFileSync(values.plot, svgOf(reports.flatMap(({ results }) => results.flatMap(({ series = [] }) => series))))
}
const short = reports.flatMap(missedGoals)
process.stdout.write(
  short.length === 0 ? '\nAll goals are met.\n' : `\nMissed goals:\n${short.map((line) => `  ${line}\n`).join('')}`,
)
const strict = reports.filter(({ suite }) => suites.some(({ name, isStrict }) => name === suite && isStrict === true))
process.exitCode = (values.check ? short : strict.flatMap(missedGoals)).length > 0 ? 1 : 0
