/** `npm run bench` runs the named suites, prints the figures, and reports missed goals. Without a name, it lists them. */
import { writeFileSync } from 'node:fs'
import { parseArgs } from 'node:util'
import { agentStep } from '../step/suite.ts'
import { baseline } from './baseline.ts'
import { benchConflicts } from '../engine/conflicts/run.ts'
import { convergence } from '../convergence/run.ts'
import { coordination } from '../coordination/suite.ts'
import { taking } from '../coordination/taking.ts'
import { editors } from '../editors/suite.ts'
import { growth } from '../growth/suite.ts'
import { headline } from '../convergence/headline.ts'
import { langgraph } from '../langgraph/suite.ts'
import { machine } from './host-info.ts'
import { meaning } from '../engine/meaning/run.ts'
import { pairs } from './compare-commits.ts'
import { finishRun, leftOutOf, machineLines, printed, missedGoals, type Measured, type Report } from './report.ts'
import { writeInto } from './publish.ts'
import { queries } from '../engine/queries.ts'
import { rules } from '../engine/rules.ts'
import { gossip } from '../replication/gossip.ts'
import { scale } from '../scale/run.ts'
import type { Suite } from './scenario.ts'
import { memory } from '../engine/daemon-memory.ts'
import { sync } from '../replication/sync.ts'

/** Each suite is listed with the decision or published claim that rests on its figures. One that has none is deleted. */
const suites: readonly (readonly [suite: Suite, supports: string])[] = [
  [agentStep, 'where an agent waits less than with Redis or NATS, and where longer, in bench/results.md'],
  [memory, 'the memory rule in docs/reference/operations.md, and decisions/node.md#start-and-memory'],
  [queries, 'the comparison with SQLite in docs/guide/compare.md, and decisions/queries.md#indexes'],
  [rules, 'the costs in docs/reference/conflicts.md#invariants, and decisions/conflicts.md#rules'],
  [coordination, 'the comparisons with JetStream and etcd in docs/guide/compare.md, and decisions/one-winner.md'],
  [editors, 'the comparison with Hocuspocus in docs/guide/compare.md, and decisions/documents.md'],
  [langgraph, 'the comparison with PostgresSaver in docs/guide/compare.md'],
  [sync, 'decisions/sync.md#snapshots, and the baseline'],
  [gossip, 'decisions/gossip.md, and the baseline'],
  [
    growth,
    'the sizes in docs/guide/fleet.md, the bursts in docs/reference/conflicts.md, and decisions/sync.md#snapshots',
  ],
]

interface Command {
  readonly description: string
  readonly supports: string
  /** Returns the exit code. */
  readonly run: (args: string[]) => number | Promise<number>
}

/** The benchmarks that have options of their own. */
const commands: Readonly<Record<string, Command>> = {
  headline: {
    description: 'lag against write rate of the default setup, beside replicated Redis and JetStream',
    supports: 'the plot and the summary in docs/internals/benchmarks.md',
    run: headline,
  },
  convergence: {
    description: 'fleets of processes, compared with other systems',
    supports: 'docs/guide/compare.md, decisions/node.md#the-write-path and decisions/client.md',
    run: convergence,
  },
  scale: {
    description: 'complete nodes with a join token: up to 256 hosts and 1,000 jobs, idle, writing and failing',
    supports: 'the hosts and jobs in docs/guide/fleet.md, decisions/gossip.md#membership, and the baseline',
    run: scale,
  },
  baseline: {
    description: 'compares bytes, round trips, copies, hops and the work of a write with the committed figures',
    supports: 'the check in CI',
    run: baseline,
  },
  conflicts: {
    description: 'recall and precision of conflict detection, for five ways in which two writes meet',
    supports: 'the recall in docs/reference/conflicts.md',
    run: benchConflicts,
  },
  meaning: {
    description: 'precision, recall and cost of a model as the detector of contradictions',
    supports: 'the choice of a model in docs/reference/meaning.md',
    run: meaning,
  },
  pairs: {
    description: 'compares the processor time of a write with that of another commit, also on a busy machine',
    supports: 'whether a change slows the write path',
    run: pairs,
  },
  taking: {
    description: 'the time to take a task and the rate of a busy queue, beside another commit',
    supports: 'decisions/tasks.md#taking-a-task',
    run: taking,
  },
}

const listed = (name: string, description: string, supports: string): string =>
  `  ${name.padEnd(13)}${description}\n${' '.repeat(15)}supports: ${supports}`

const help = `npm run bench -- NAME … [options]

Suites (decisions/ is docs/internals/decisions/):
${suites.map(([{ name, description }, supports]) => listed(name, description, supports)).join('\n')}

Run alone, each with its own --help:
${Object.entries(commands)
  .map(([name, { description, supports }]) => listed(name, description, supports))
  .join('\n')}

Options of the suites:
  --quick        smaller, each suite within a minute: to check that it works, not for figures to quote
  --only TEXT    only scenarios whose name contains the text
  --size N       the number of records of the queries suite (default 1000000) and of the memory rule (200000)
  --json FILE    write the figures as JSON
  --docs         put the figures into bench/results.md, with their commit; a scenario that could not be
                 measured keeps its old ones. Then run npm run docs, for the pages that quote them
  --check        exit with 1 if a figure misses its goal
  --help         this

A run that leaves something out, such as a system that is not installed, exits with 77.

Example: npm run bench -- sync --quick --check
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
      docs: { type: 'boolean', default: false },
      check: { type: 'boolean', default: false },
      help: { type: 'boolean', default: false },
    },
  })
}

async function runSuite({ name, scenarios }: Suite, quick: boolean, only: string, size?: number): Promise<Report> {
  const facts = machine()
  const [first = '', second = ''] = machineLines(facts)
  process.stdout.write(`\n=== ${name}${quick ? ', quick' : ''}, commit ${facts.commit}\n${first}\n${second}\n`)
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

const [commandName = '', ...rest] = process.argv.slice(2)
if (Object.hasOwn(commands, commandName)) process.exit(await (commands[commandName] as Command).run(rest))
const { values, positionals } = parsed()
if (values.help || process.argv.length === 2) {
  process.stdout.write(help)
  process.exit(0)
}
if (positionals.length === 0) usage('Name at least one suite.')
for (const name of positionals) if (!suites.some(([suite]) => suite.name === name)) usage(`There is no suite ${name}.`)
if (values.docs && values.quick) usage('The page shows runs of full size: --docs cannot be combined with --quick.')
const selected = suites.flatMap(([suite]) => (positionals.includes(suite.name) ? suite.scenarios : []))
if (!selected.some(({ name }) => name.includes(values.only))) usage(`No scenario's name contains ${values.only}.`)
const size = values.size === undefined ? undefined : Number(values.size)
if (size !== undefined && !(Number.isSafeInteger(size) && size >= 10_000))
  usage('--size must be an integer of at least 10000.')

const reports: Report[] = []
for (const [suite] of suites) {
  if (!positionals.includes(suite.name)) continue
  const report = await runSuite(suite, values.quick, values.only, size)
  reports.push(report)
  if (values.docs) writeInto(new URL('../results.md', import.meta.url), report)
}
if (values.json !== undefined) writeFileSync(values.json, `${JSON.stringify(reports, undefined, 2)}\n`)
const short = reports.flatMap(missedGoals)
process.stdout.write(
  short.length === 0
    ? '\nNo measured figure misses its goal.\n'
    : `\nMissed goals:\n${short.map((line) => `  ${line}\n`).join('')}`,
)
process.exitCode = finishRun(values.check && short.length > 0, reports.flatMap(leftOutOf))
