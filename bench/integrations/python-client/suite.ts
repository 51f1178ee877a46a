/** Benchmarks Python's asyncio client against a daemon with the default settings. cases.py takes the measurements. */
import { join } from 'node:path'
import { pythonWith, run } from '../../../test/conformance/upstream/installed.ts'
import { pythonClientDir } from '../../../test/support/python.test-kit.ts'
import { Daemons } from '../../growth/daemons.ts'
import { redisVersion, startRedis } from '../../growth/redis.ts'
import { exactly, spread } from '../../harness/measure.ts'
import type { Figure, Scenario, Suite } from '../../harness/scenario.ts'

const packages = ['redis==8.2.1', 'typing_extensions==4.16.0', 'websockets==16.1.1']
const writers = 200
const watchers = 1_000
const roundS = 2

async function runCase<Result>(name: string, ...args: readonly unknown[]): Promise<Result> {
  const python = await pythonWith(packages, false)
  const env = { PYTHONPATH: pythonClientDir, PYTHONDONTWRITEBYTECODE: '1' }
  const output = await run(python, [join(import.meta.dirname, 'cases.py'), name, JSON.stringify(args)], { env })
  return JSON.parse(output) as Result
}

async function startNode(daemons: Daemons): Promise<string> {
  return `unix:${join((await daemons.start(0)).dir, 'node.sock')}`
}

type Round = Readonly<Record<'skein' | 'redis', { readonly perSecond: number; readonly processorMs: number }>>

const writes: Scenario = {
  name: 'writes',
  measures: `${writers} coroutines write new records of two fields, each one at a time: to a daemon with durability disk, and with redis.asyncio as hashes to a Redis with appendfsync always. Both use a Unix socket, and alternate within one process.`,
  async run({ quick }) {
    if (redisVersion === undefined) return { figures: [], notes: ['left out: redis-server is not installed'] }
    await using daemons = await Daemons.open()
    const node = await startNode(daemons)
    const socket = join(daemons.dir, 'redis.sock')
    const durable = ['--appendonly', 'yes', '--appendfsync', 'always']
    await using _ = await startRedis(join(daemons.dir, 'redis'), ...durable, '--unixsocket', socket)
    const rounds = await runCase<Round[]>('writes', node, socket, writers, quick ? 3 : 9, roundS)
    const figure = (name: string, unit: Figure['unit'], of: (round: Round) => number): Figure => {
      return { name, unit, value: spread(rounds.map(of)) }
    }
    return {
      figures: [
        {
          ...figure('writes a second, Skein / Redis', 'x', ({ skein, redis }) => skein.perSecond / redis.perSecond),
          goal: { atLeast: 1 },
        },
        figure('Skein', 'ops/s', ({ skein }) => skein.perSecond),
        figure('Redis', 'ops/s', ({ redis }) => redis.perSecond),
        figure("Python's processor time for a write, Skein / Redis", 'x', ({ skein, redis }) => {
          return skein.processorMs / redis.processorMs
        }),
      ],
      notes: [`rounds of ${roundS} s, after one to warm up`, `redis-server ${redisVersion}`, packages.join(', ')],
    }
  },
}

const threads: Scenario = {
  name: 'threads',
  measures: 'The threads that Linux lists for a process in which each coroutine waits on a watch of its own.',
  async run() {
    await using daemons = await Daemons.open()
    const node = await startNode(daemons)
    const few = await runCase<number>('threads', node, 1)
    const many = await runCase<number>('threads', node, watchers)
    return {
      figures: [
        { name: '1 coroutine', unit: 'threads', value: exactly(few) },
        { name: '1,000 coroutines', unit: 'threads', value: exactly(many), goal: { atMost: few } },
      ],
    }
  },
}

export const pythonClient: Suite = {
  name: 'python',
  description: "writes and watches of Python's asyncio client, beside redis.asyncio",
  scenarios: [writes, threads],
}
