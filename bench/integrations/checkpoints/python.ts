/** Benchmarks LangGraph checkpoints in Python: Skein against LangGraph's own SQLite and Postgres checkpointers. */
import { fork } from 'node:child_process'
import { once } from 'node:events'
import { readdir, stat } from 'node:fs/promises'
import { join } from 'node:path'
import { pythonWith, run } from '../../../test/conformance/upstream/installed.ts'
import { postgres } from '../../../test/support/postgres.ts'
import { inFolder } from '../../harness/temp-dir.ts'
import { spread } from '../../harness/measure.ts'
import type { Figure, Goal, Outcome, Plan, Scenario } from '../../harness/scenario.ts'

const here = import.meta.dirname
const client = join(here, '../../../clients/python')

/** The number of turns over which a case is measured, and the sizes of its contents. */
interface Run {
  readonly turns: number
  /** In the long thread. */
  readonly messages: number
  /** Checkpoints. */
  readonly history: number
  /** Bytes. */
  readonly attachment: number
}

const full: Run = { turns: 24, messages: 2_000, history: 30, attachment: 2_000_000 }
const quick: Run = { ...full, turns: 8, messages: 200 }
const packages = [
  'langgraph==1.2.11',
  'langgraph-checkpoint-sqlite==3.1.2',
  'langgraph-checkpoint-postgres==3.2.0',
  'psycopg[binary]==3.3.10',
  'websockets',
]

/** A node in a process of its own, as on a host with agents. */
export async function startNode(
  dir: string,
): Promise<{ readonly url: string; readonly pid: number | undefined; readonly close: () => Promise<void> }> {
  const node = fork(join(here, 'node-process.ts'), [dir])
  const [url] = (await once(node, 'message')) as [string]
  return {
    url,
    pid: node.pid,
    async close() {
      node.send('close')
      await once(node, 'exit')
    },
  }
}

export async function bytesIn(dir: string): Promise<number> {
  const names = await readdir(dir, { recursive: true })
  const sizes = names.map(async (name) => {
    const found = await stat(join(dir, name))
    return found.isFile() ? found.size : 0
  })
  return (await Promise.all(sizes)).reduce((sum, size) => sum + size, 0)
}

/** The milliseconds of each contender, by case. */
type Times = Readonly<Record<string, Readonly<Record<string, readonly number[]>>>>

async function timesIn(plan: Plan, dir: string, serverDir: string): Promise<Times> {
  const python = await pythonWith(packages)
  const node = await startNode(join(dir, 'node'))
  const server = await postgres.start(serverDir)
  const skein = { Skein: node.url, 'Skein, keep=20': node.url }
  const contenders = { SQLite: join(dir, 'graphs.sqlite'), Postgres: server.url, ...skein }
  const program = [join(here, 'cases.py'), JSON.stringify(contenders), JSON.stringify(plan.quick ? quick : full)]
  try {
    return JSON.parse(
      await run(python, program, { env: { PYTHONPATH: client, PYTHONDONTWRITEBYTECODE: '1' } }),
    ) as Times
  } finally {
    await node.close()
    await server[Symbol.asyncDispose]()
  }
}

export const inPython: Scenario = {
  name: 'python',
  measures:
    'A graph of three nodes without a model. A turn adds a question and three answers. The long thread has 2,000 messages, the history 30 checkpoints, and the attachment 2 MB. The checkpointers are interleaved within one process.',
  async run(plan: Plan): Promise<Outcome> {
    const missing = postgres.missing()
    if (missing !== undefined) return { figures: [], notes: [`left out: ${missing}`] }
    // Postgres runs as another user, which can access only its own directory.
    const times = await inFolder((dir) => inFolder((serverDir) => timesIn(plan, dir, serverDir)))
    const figures = Object.entries(times).flatMap(([name, { Postgres = [], SQLite = [], Skein = [], ...others }]) => {
      const ratio = (other: string, its: readonly number[], goal?: Goal): Figure => {
        const ratios = Skein.map((ms, at) => ms / (its[at] ?? NaN))
        return { name: `${name}, Skein / ${other}`, unit: 'x', value: spread(ratios), ...(goal && { goal }) }
      }
      const each = Object.entries({ Postgres, SQLite, Skein, ...others }).map(([contender, all]): Figure => {
        return { name: `${name}, ${contender}`, unit: 'ms', value: spread(all) }
      })
      return [
        ratio('Postgres', Postgres, name === 'a turn' ? { atMost: 1 } : undefined),
        ratio('SQLite', SQLite),
        ...each,
      ]
    })
    return { figures, notes: [packages.join(', ')] }
  },
}

export const processorTime: Scenario = {
  name: 'processor time',
  measures:
    'The same graph in Python. A step is a checkpoint with its results, and its time includes that of LangGraph and of the node. With a model, each node of the graph sleeps for 20 ms. Threads have nine turns, so they share less on disk than long ones.',
  async run(plan: Plan): Promise<Outcome> {
    if (process.platform !== 'linux') return { figures: [], notes: ["left out: reading the node's clock needs Linux"] }
    const python = await pythonWith(packages)
    const { times, diskRatio } = await inFolder(async (dir) => {
      const { url, pid, close } = await startNode(join(dir, 'node'))
      const program = [join(here, 'processor.py'), join(dir, 'graphs.sqlite'), url, `${pid}`, plan.quick ? '2' : '9']
      const env = { PYTHONPATH: client, PYTHONDONTWRITEBYTECODE: '1' }
      let output: string
      try {
        output = await run(python, program, { env })
      } finally {
        await close()
      }
      const nodeBytes = await bytesIn(join(dir, 'node'))
      return { times: JSON.parse(output) as Times, diskRatio: nodeBytes / ((await bytesIn(dir)) - nodeBytes) }
    })
    const figures = Object.entries(times).flatMap(([name, all]): Figure[] => {
      const { Skein = [], SQLite = [] } = all
      const ratios = Skein.map((ms, at) => ms / (SQLite[at] ?? NaN))
      return [
        { name: `${name}, Skein / SQLite`, unit: 'x', value: spread(ratios), goal: { atMost: 1 } },
        ...Object.entries(all).map(([part, ms]): Figure => ({
          name: `${name}, ${part}`,
          unit: 'ms',
          value: spread(ms),
        })),
      ]
    })
    const disk: Figure = {
      name: 'on disk, Skein / SQLite',
      unit: 'x',
      value: spread([diskRatio]),
      goal: { atMost: 1 },
    }
    return { figures: [...figures, disk], notes: [packages.join(', ')] }
  },
}
