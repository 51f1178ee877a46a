/** `npm run bench -- scale`: fleets as users run them. Each fleet has a process of its own, in a temporary directory. */
import { spawn, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { readFileSync, writeFileSync } from 'node:fs'
import { homedir } from 'node:os'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { parseArgs } from 'node:util'
import { machine } from '../harness/host-info.ts'
import { writeInto } from '../harness/publish.ts'
import { finishRun, leftOutOf, missedGoals, number, printed, type Measured } from '../harness/report.ts'
import type { Figure, Suite } from '../harness/scenario.ts'
import { inFolder } from '../harness/temp-dir.ts'
import { fleetFigure, idleBytesName, type FleetPlan } from './workload.ts'

/** The parts run in this order on one fleet, because building it is expensive. Those that kill hosts come last. */
const hostParts = {
  idle: 'a minute without writes',
  links: 'a minute in which a random host writes every second',
  writers:
    'more and more hosts write records of 100 bytes to a new space, 50 a second in all; bytes are without headers',
  loss: 'two minutes in which TCP has to repeat 5 % of the packets, and two in which 5 % of the messages vanish',
  halves: 'a silent partition of a minute; both halves write during it and after it',
  death: 'three hosts lose power, one after the other',
  third: 'a third of the hosts lose power at once while all write, beginning with the neighbours of one survivor',
}
const jobParts = {
  lag: 'random hosts write 40 times, and then random jobs; the goal is the lag between hosts plus two hops',
  turnover:
    'a minute in which ten more jobs start and end without writing, less an idle minute, so a small cost can be negative',
  failover: 'the host with the most jobs loses power while they write, if there is another host',
}
const descriptions: Readonly<Record<string, string>> = { ...hostParts, ...jobParts }
export type FleetPart = keyof typeof hostParts | keyof typeof jobParts

const listed = (parts: Readonly<Record<string, string>>): string =>
  Object.entries(parts)
    .map(([name, text]) => `    ${name.padEnd(10)}${text}`)
    .join('\n')

const help = `npm run bench -- scale hosts|jobs|sockets [options]

  hosts       fleets of 8, 64 and 256 hosts in virtual time, with these parts:
${listed(hostParts)}
  jobs        40 jobs on one host, and 1,000 on 32, in virtual time:
${listed(jobParts)}
  sockets     64 idle hosts on real sockets, beside the simulated ones; takes three minutes, and needs unshare and ip

  --sizes LIST   other sizes: 40,128 for hosts and sockets, or 10/1,200/8 for jobs on hosts
  --only LIST    only these parts, such as idle,death
  --seed N       the same seed, size and parts give the same simulated figures (default 1)
  --docs         put the figures into bench/results.md, and those of the last size into docs/guide/fleet.md
  --check        exit with 1 if a figure misses its goal
`

const inNamespace = ['unshare', '-rn', 'sh', '-c', 'PATH=$PATH:/usr/sbin ip link set lo up && exec "$@"', 'sh']

function nameOf({ hosts, jobs }: FleetPlan): string {
  return `${jobs > 0 ? `${jobs.toLocaleString('en')} jobs on ` : ''}${hosts} ${hosts === 1 ? 'host' : 'hosts'}`
}

/** Runs a fleet. `onPart` is called as each part ends, since a large fleet takes minutes. */
function measure(
  kind: 'simulated' | 'sockets',
  plan: FleetPlan,
  seed: string,
  onPart?: (figures: Figure[]) => void,
): Promise<Figure[]> {
  const program = fileURLToPath(new URL(`${kind}-child.ts`, import.meta.url))
  const node = [process.execPath, '--max-old-space-size=8192', program, JSON.stringify(plan)]
  const [command = '', ...args] = kind === 'sockets' ? [...inNamespace, ...node] : node
  return inFolder(async (cwd) => {
    const figures: Figure[] = []
    const env = { NODE_COMPILE_CACHE: join(homedir(), '.cache', 'skein'), ...process.env, BENCH_SEED: seed }
    const child = spawn(command, args, {
      cwd,
      env,
      stdio: ['ignore', 'inherit', 'inherit', 'ipc'],
      serialization: 'advanced',
    })
    child.on('message', (part: Figure[]) => {
      figures.push(...part)
      onPart?.(part)
    })
    await once(child, 'close')
    if (child.exitCode !== 0) throw new Error(`the fleet of ${nameOf(plan)} failed with seed ${seed}`)
    return figures
  })
}

/** The value of the last figure whose name has this prefix. */
function valueOf(figures: readonly Figure[], prefix: string): number {
  return figures.findLast(({ name }) => name.startsWith(prefix))?.value.median ?? NaN
}

async function simulate(plan: FleetPlan, seed: string, earlier: readonly Measured[]): Promise<Measured> {
  const figures = await measure('simulated', plan, seed, (part) => {
    for (const { name, value, unit } of part)
      process.stderr.write(`${nameOf(plan)}, ${name}: ${number(value.median, unit)}\n`)
  })
  const among64 = earlier.find(({ scenario }) => scenario === '64 hosts')?.figures ?? []
  const growth = valueOf(figures, idleBytesName) / valueOf(among64, idleBytesName)
  if (!Number.isNaN(growth)) figures.splice(1, 0, fleetFigure('idle: the same beside 64 hosts', 'x', growth, 1.5))
  const notes = earlier.length > 0 ? [] : plan.parts.map((part) => `${part}: ${descriptions[part]}`)
  return {
    scenario: nameOf(plan),
    measures: 'Simulated. A time of 120 s means that the wait was given up.',
    figures,
    notes,
  }
}

async function compareWithSockets(plan: FleetPlan, seed: string): Promise<Measured> {
  const heading = {
    scenario: `${nameOf(plan)} on real sockets`,
    measures:
      'Nodes with LevelDB and TLS in one process, in real time. The kernel counts the bytes, with all headers from IP up.',
  }
  if (spawnSync('env', [...inNamespace, 'true']).status !== 0)
    return { ...heading, figures: [], leftOut: 'unshare and ip cannot create a network namespace here' }
  const simulated = valueOf(await measure('simulated', plan, seed), idleBytesName)
  const real = await measure('sockets', plan, seed)
  const ratio = fleetFigure('idle: simulated beside real', 'x', simulated / valueOf(real, idleBytesName))
  return { ...heading, figures: [...real, { ...ratio, goal: { atLeast: 0.75, atMost: 1.25 } }] }
}

/** Replaces the row of "What fits" for hosts or for jobs. */
function publishRow(group: string, { scenario, figures }: Measured): void {
  const rounded = (prefix: string): string =>
    valueOf(figures, prefix).toLocaleString('en', { maximumSignificantDigits: 2 })
  const label = group === 'hosts' ? 'Hosts' : 'Jobs'
  const cost =
    group === 'hosts'
      ? `an idle host is connected to ${rounded('idle: links of a host, median')} others, and sends ${rounded(idleBytesName)} bytes a second. One that loses power is listed as dead after ${rounded('death: noticed by a host, median')} s. ` +
        `All hosts help to spread a write. For one of 100 bytes, each of them sends ${rounded('writers: sent by a host for a write, 1 writing')} bytes if the space has one writing host, and ${rounded('writers:')} bytes if all hosts write to it`
      : `a write goes from job to job in ${rounded('lag: p99 from job to job')} ms at p99, if a network message takes 1 to 2 ms. When a host fails, the jobs that were connected to it have moved to another and caught up after ${rounded('failover: converged')} s`
  const page = new URL('../../docs/guide/fleet.md', import.meta.url)
  const text = readFileSync(page, 'utf8')
  const row = new RegExp(`^\\| ${label} \\|.*simulated.*$`, 'm')
  if (!row.test(text)) throw new Error(`${page.pathname} has no row for simulated ${group}`)
  writeFileSync(page, text.replace(row, `| ${label} | ${scenario}, simulated | ${cost} |`))
}

const groups = new Map([
  ['hosts', { sizes: '8,64,256', syntax: /^[1-9]\d*$/, parts: Object.keys(hostParts), run: simulate }],
  ['jobs', { sizes: '40/1,1000/32', syntax: /^[1-9]\d*\/[1-9]\d*$/, parts: Object.keys(jobParts), run: simulate }],
  ['sockets', { sizes: '64', syntax: /^[1-9]\d*$/, parts: ['idle'], run: compareWithSockets }],
])

function usage(message: string): number {
  process.stderr.write(`${message}\n\n${help}`)
  return 2
}

export async function scale(args: string[]): Promise<number> {
  const { values, positionals } = parseArgs({
    args,
    allowPositionals: true,
    options: {
      sizes: { type: 'string' },
      only: { type: 'string' },
      seed: { type: 'string', default: '1' },
      docs: { type: 'boolean', default: false },
      check: { type: 'boolean', default: false },
      help: { type: 'boolean', default: false },
    },
  })
  if (values.help) {
    process.stdout.write(help)
    return 0
  }
  const name = positionals.join(' ')
  const group = groups.get(name)
  if (group === undefined) return usage('Name one of hosts, jobs and sockets.')
  const only = values.only?.split(',') ?? group.parts
  const sizes = (values.sizes ?? group.sizes).split(',')
  if (!only.every((part) => group.parts.includes(part))) return usage(`--only must name some of ${group.parts.join()}.`)
  if (!sizes.every((size) => group.syntax.test(size))) return usage(`--sizes must look like ${group.sizes}.`)
  if (values.docs && values.only !== undefined) return usage('--docs cannot be combined with --only.')

  const results: Measured[] = []
  const command = ['npm run bench -- scale', ...args.filter((arg) => arg !== '--docs' && arg !== '--check')].join(' ')
  const date = new Date().toISOString().slice(0, 10)
  const report = { suite: `scale ${name}`, command, date, quick: false, machine: machine(), results }
  const parts = group.parts.filter((part) => only.includes(part))
  for (const size of sizes) {
    const [hosts = 0, jobs = 0] = size.split('/').map(Number).toReversed()
    const measured = await group.run({ hosts, jobs, parts }, values.seed, results)
    process.stdout.write(`${printed(measured)}\n`)
    results.push(measured)
  }
  if (values.docs) {
    writeInto(new URL('../results.md', import.meta.url), report)
    if (name !== 'sockets') publishRow(name, results.at(-1) as Measured)
  }
  const missed = missedGoals(report)
  for (const line of missed) process.stdout.write(`Missed goal: ${line}\n`)
  return finishRun(values.check && missed.length > 0, leftOutOf(report))
}

export const smallFleets: Suite = {
  name: 'scale',
  description: 'the fleets of the baseline: one that is too large for a full mesh, and one with jobs',
  scenarios: [
    { hosts: 34, jobs: 0, parts: ['idle'] },
    { hosts: 3, jobs: 10, parts: ['lag', 'turnover'] },
  ].map((plan) => ({
    name: nameOf(plan),
    measures: plan.parts.join(', '),
    run: async () => ({ figures: await measure('simulated', plan, '1') }),
  })),
}
