/** Tasks: the latency of taking and finishing one, a node's throughput, and how quickly it loads them at startup. */
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { openNode, type SkeinNode, type TaskQueue, type Transaction } from '../../src/index.ts'
import { installPackages } from '../convergence/competitors/packages.ts'
import { postgres } from '../../test/support/postgres.ts'
import { inFolder } from '../harness/temp-dir.ts'
import { exactly, race, spread, type Contender } from '../harness/measure.ts'
import type { OpenQueue } from './queue.ts'
import type { Outcome, Plan, Scenario, Suite } from '../harness/scenario.ts'

const parallel = 64
const addBatchSize = 1_000

async function add(tasks: TaskQueue<Transaction>, name: string, count: number): Promise<void> {
  for (let from = 0; from < count; from += addBatchSize) {
    const size = Math.min(addBatchSize, count - from)
    const adding = Array.from({ length: size }, (_, at) =>
      tasks.add(`${name}/${from + at}`, { input: { pr: from + at } }),
    )
    await Promise.all(adding)
  }
}

async function drain(tasks: TaskQueue<Transaction>, name: string): Promise<void> {
  for (;;) {
    const task = await tasks.next([name])
    if (task === undefined) return
    await tasks.finish(task.id, task.attempt, { result: 'ok' })
  }
}

/** The number of tasks that run before the measurement, so that V8 has compiled the hot code. */
const warmUps = 200

const single: Scenario = {
  name: 'sequential tasks',
  measures:
    'One worker takes a task and finishes it, with each step durable. The baseline is two plain durable writes.',
  run: ({ quick }: Plan): Promise<Outcome> =>
    inFolder(async (dir) => {
      let commits = 0
      await using node = await openNode({ dir, agent: 'bench', observer: { committed: () => void (commits += 1) } })
      const space = node.space('fleet')
      const count = quick ? 200 : 2_000
      await add(space.tasks, 'review', warmUps + count)
      const [taskMs, writeMs]: [number[], number[]] = [[], []]
      let taskCommits = 0
      for (let at = -warmUps; at < count; at++) {
        const [startMs, before] = [performance.now(), commits]
        const task = await space.tasks.next(['review'])
        await space.tasks.finish(task?.id ?? '', task?.attempt ?? '', { result: 'ok' })
        const [middleMs, after] = [performance.now(), commits]
        await space.record('a').set({ at }).durable
        await space.record('b').set({ at }).durable
        if (at < 0) continue
        taskCommits += after - before
        taskMs.push(middleMs - startMs)
        writeMs.push(performance.now() - middleMs)
      }
      const [task, writes] = [spread(taskMs).median, spread(writeMs).median]
      return {
        figures: [
          { name: 'commits per task', unit: 'commits', value: exactly(taskCommits / count), goal: { atMost: 2 } },
          { name: 'take and finish / two plain writes', unit: 'x', value: exactly(task / writes) },
          { name: 'take and finish', unit: 'ms', value: exactly(task) },
        ],
      }
    }),
}

const skein: Contender = {
  name: 'Skein',
  does: `${parallel} workers of one embedded node take and finish tasks, each step on disk`,
  async prepare(count) {
    const dir = await mkdtemp(join(tmpdir(), 'skein-bench-'))
    const node: SkeinNode = await openNode({ dir, agent: 'bench' })
    const { tasks } = node.space('fleet')
    await add(tasks, 'review', count)
    return {
      run: async () => void (await Promise.all(Array.from({ length: parallel }, () => drain(tasks, 'review')))),
      async end() {
        await node.close()
        await rm(dir, { recursive: true, force: true })
      },
    }
  },
}

const throughput: Scenario = {
  name: '64 workers',
  measures:
    'Tasks per second with 64 concurrent workers. In the same run, Graphile Worker does the same work on a local Postgres.',
  async run(plan) {
    const contest = (...others: readonly Contender[]): Promise<Outcome> =>
      race({
        name: this.name,
        measures: this.measures,
        operations: { full: 10_000, quick: 2_000 },
        rounds: { full: 5, quick: 1 },
        clock: 'wall',
        contenders: [skein, ...others],
        goals: { 'Graphile Worker': { atLeast: 1 } },
      }).run(plan)
    const log = (text: string): void => void process.stderr.write(text)
    const reason = postgres.missing() ?? (await installPackages(log, new URL('competitors/', import.meta.url)))
    if (reason !== undefined) {
      const { figures, notes = [] } = await contest()
      return { figures, notes: [...notes, `left out Graphile Worker: ${reason}`] }
    }
    return inFolder(async (dir) => {
      // The path is a variable, because its packages are not dependencies of this project.
      const path = './competitors/graphile-queue.ts'
      const { openQueue } = (await import(path)) as { readonly openQueue: OpenQueue }
      await using server = await postgres.start(dir)
      await using queue = await openQueue(server.url)
      return await contest({
        name: 'Graphile Worker',
        does: `${parallel} concurrent jobs, on a Postgres with default settings`,
        async prepare(count) {
          await queue.add(count)
          return { run: () => queue.work(count) }
        },
      })
    })
  },
}

const opening: Scenario = {
  name: 'tasks after a restart',
  measures: 'How long a restarted node takes to load all open tasks, measured from the first request for one.',
  run: ({ quick }) =>
    inFolder(async (dir) => {
      const count = quick ? 10_000 : 100_000
      const first = await openNode({ dir, agent: 'bench' })
      await add(first.space('fleet').tasks, 'review', count)
      await first.close()
      await using node = await openNode({ dir, agent: 'bench' })
      const startMs = performance.now()
      await node.space('fleet').tasks.next(['none'])
      const seconds = (performance.now() - startMs) / 1_000
      const name = `${count.toLocaleString('en')} open tasks loaded`
      return { figures: [{ name, unit: 's', value: exactly(seconds), goal: { atMost: 1 } }] }
    }),
}

export const tasks: Suite = {
  name: 'tasks',
  description: 'tasks: taking, finishing, and loading after a restart',
  scenarios: [single, throughput, opening],
}
