/** What it costs that taking a task has one winner: three daemons of this tree, beside three of another commit. */
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { pathToFileURL } from 'node:url'
import { parseArgs } from 'node:util'
import type { SkeinClient } from '../../packages/client/index.ts'
import { cluster, type Cluster } from '../../packages/testing/cluster/index.ts'
import { extractCommit } from '../harness/compare-commits.ts'
import { exactly, percentile } from '../harness/measure.ts'
import { printed } from '../harness/report.ts'
import { verdict, type Figure } from '../harness/scenario.ts'
import { inFolder } from '../harness/temp-dir.ts'
import { Rounds, sum } from './rounds.ts'

const help = `npm run bench -- taking COMMIT [--rounds 3]

The time to take a task, and the rate of a busy queue, in this tree and in the commit, with 0 and 30 ms between the
hosts in each direction. It takes about two minutes. Exits with 1 if a figure misses its goal.
`

const hostCount = 3
const farMs = 30
/** After this time, every node offers a new task to its workers. */
const offeredMs = 400
const singleTakes = 18

interface Contender {
  readonly name: string
  readonly fleet: Cluster<SkeinClient>
}

interface Load {
  readonly label: string
  /** The number of workers on each host. */
  readonly workers: readonly number[]
  readonly workMs: number
  readonly tasks: number
}

const saturating: Load = { label: '24 workers, empty tasks', workers: [8, 8, 8], workMs: 0, tasks: 600 }
const loads: readonly Load[] = [
  saturating,
  { label: '3 workers, empty tasks', workers: [1, 1, 1], workMs: 0, tasks: 210 },
  { label: '12 workers, tasks of 100 ms', workers: [4, 4, 4], workMs: 100, tasks: 120 },
  { label: '8 workers on two hosts, tasks of 20 ms', workers: [4, 4, 0], workMs: 20, tasks: 180 },
]

let queueCount = 0

function queueOf(node: SkeinClient) {
  return node.space('work').tasks
}

/** Adds tasks under a new name, and returns that once all nodes have them. */
async function fillQueue({ fleet }: Contender, length: number): Promise<string> {
  const name = `queue-${queueCount++}`
  const queue = queueOf(fleet.nodes[0] as SkeinClient)
  await Promise.all(Array.from({ length }, (_, input) => queue.add(`${name}/${input}`, { input })))
  await Promise.all([fleet.converged(), sleep(offeredMs)])
  return name
}

/**
 * Returns the median time of `next` on the slowest host. The tasks are not finished, so no turn is requested in advance,
 * and most are from the host's own share, for which 0.7 does not wait at all.
 */
async function timeTake(contender: Contender): Promise<number> {
  const name = await fillQueue(contender, 2 * hostCount * singleTakes)
  const mediansMs: number[] = []
  for (const node of contender.fleet.nodes) {
    const timesMs: number[] = []
    while (timesMs.length < singleTakes) {
      const startMs = performance.now()
      if ((await queueOf(node).next([name], { leaseMs: 3_600_000 })) === undefined) throw new Error('no task is ready')
      timesMs.push(performance.now() - startMs)
    }
    mediansMs.push(percentile(timesMs, 0.5))
  }
  return Math.max(...mediansMs)
}

/** An attempt may be refused if its task has started twice. The error's class may be that of the other commit. */
function ignoreSuperseded(error: unknown): void {
  if ((error as { readonly code?: unknown }).code !== 'stale_fence') throw error
}

/** Works off a backlog. `rate` leaves out the first and the last tenth, in which not all workers are busy. */
async function drain(contender: Contender, { workers, workMs, tasks }: Load) {
  const name = await fillQueue(contender, tasks)
  const finishedMs = new Map<string, number>()
  const startMs = performance.now()
  const work = async (node: SkeinClient): Promise<number> => {
    for (let starts = 0; ; starts++) {
      const task = await queueOf(node).next([name])
      if (task === undefined) return starts
      if (workMs > 0) await sleep(workMs)
      await queueOf(node).finish(task.id, task.attempt, { result: null }).catch(ignoreSuperseded)
      if (!finishedMs.has(task.id)) finishedMs.set(task.id, performance.now() - startMs)
    }
  }
  const lanes = contender.fleet.nodes.flatMap((node, at) => Array.from({ length: workers[at] ?? 0 }, () => node))
  const starts = sum(await Promise.all(lanes.map(work)))
  if (finishedMs.size < tasks) throw new Error(`${contender.name} finished only ${finishedMs.size} of ${tasks} tasks`)
  const timesMs = [...finishedMs.values()]
  return {
    rate: (1000 * 0.8 * tasks) / (percentile(timesMs, 0.9) - percentile(timesMs, 0.1)),
    overallRate: (1000 * tasks) / Math.max(...timesMs),
    repeats: starts - tasks,
  }
}

async function measure(ours: Contender, theirs: Contender, roundCount: number): Promise<Figure[]> {
  const contenders = [ours, theirs]
  const figures: Figure[] = []
  const addedMs: number[] = []
  // Lets V8 compile the code of the daemons and the clients.
  await Rounds.alternate(contenders, 2, (contender) => drain(contender, saturating))
  for (const delayMs of [0, farMs]) {
    for (const { fleet } of contenders) await fleet.delay(delayMs)
    const [oursMs, theirsMs] = [await timeTake(ours), await timeTake(theirs)]
    addedMs.push(oursMs - theirsMs)
    figures.push(
      { name: `${delayMs} ms: one take, ${ours.name}`, unit: 'ms', value: exactly(oursMs) },
      { name: `${delayMs} ms: one take, ${theirs.name}`, unit: 'ms', value: exactly(theirsMs) },
    )
    for (const load of loads) {
      const label = `${delayMs} ms: ${load.label}`
      const rounds = await Rounds.alternate(contenders, roundCount, (contender) => drain(contender, load))
      figures.push(
        rounds.ratio(label, 'rate', ours, theirs, { atLeast: 0.8 }),
        rounds.ratio(`${label}, with start and end`, 'overallRate', ours, theirs),
        ...rounds.each(label, 'rate', 'ops/s'),
        rounds.total(`${label}: repeats`, 'repeats', ours),
        rounds.figure(`${label}: repeats in a round`, 'repeats', 'requests', theirs),
      )
    }
  }
  const [nearAddedMs = NaN, farAddedMs = NaN] = addedMs
  const value = exactly(Math.round((farAddedMs - nearAddedMs) / (2 * farMs)))
  return [{ name: 'added to one take', unit: 'round trips', value, goal: { atMost: 1 } }, ...figures]
}

export async function taking(args: readonly string[]): Promise<number> {
  const options = { rounds: { type: 'string', default: '3' }, help: { type: 'boolean', default: false } } as const
  const { values, positionals } = parseArgs({ args: [...args], allowPositionals: true, options })
  const [commit] = positionals
  if (values.help || commit === undefined || !(Number(values.rounds) >= 1)) {
    process.stdout.write(help)
    return values.help ? 0 : 2
  }
  const figures = await inFolder(async (dir) => {
    extractCommit(commit, join(dir, 'tree'))
    const kit = pathToFileURL(join(dir, 'tree/packages/testing/cluster/index.ts'))
    const other = (await import(kit.href)) as { readonly cluster: typeof cluster }
    await using ours = await cluster(hostCount, { processes: true })
    await using theirs = await other.cluster(hostCount, { processes: true })
    return await measure({ name: 'this tree', fleet: ours }, { name: commit, fleet: theirs }, Number(values.rounds))
  })
  const measures = 'Clients take tasks from three daemons. A task that ran twice counts once in the rate.'
  process.stdout.write(`${printed({ scenario: 'taking tasks', measures, figures })}\n`)
  return figures.some((figure) => verdict(figure) === 'short') ? 1 : 0
}
