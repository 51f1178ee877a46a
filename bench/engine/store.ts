/**
 * A node on a disk, compared with the bare database below it: the cost of durability on top of LevelDB. The bare side
 * writes the same rows, which were recorded from a node before, in batches of the same sizes, with one in flight at a
 * time.
 */
import { fork, type ChildProcess } from 'node:child_process'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { openNode } from '../../src/index.ts'
import { mixedWrites } from '../harness/data.ts'
import { race, spread, type Contender } from '../harness/measure.ts'
import { openBare, temporary, writeAll, writers } from './rows.ts'
import type { Scenario, Suite } from '../harness/scenario.ts'
import type { Step } from './store-side.ts'

const program = fileURLToPath(new URL('store-side.ts', import.meta.url))
/**
 * A node and its database work at the same time, in a thread each. While the disk syncs, the database thread has so
 * little work that some kernels leave it waiting on the processor of the node, although another processor is idle.
 * With a single thread this does not happen (docs/reference/operations.md).
 */
const oneThread = { UV_THREADPOOL_SIZE: '1', ...process.env }

function runStep(running: ChildProcess, step: Step): Promise<void> {
  return new Promise((resolve, reject) => {
    const ended = (code: number | null): void => reject(new Error(`a process exited with ${code}`))
    running.once('exit', ended)
    running.once('message', () => {
      running.off('exit', ended)
      resolve()
    })
    running.send(step)
  })
}

function throughput(
  durability: 'os' | 'disk',
  operations: { readonly full: number; readonly quick: number },
): Scenario {
  const sides = new Map<string, ChildProcess>()
  const inProcess = (name: string, side: string, does: string): Contender => ({
    name,
    does,
    async prepare(count) {
      const env = side === 'skein' && durability === 'disk' ? oneThread : process.env
      const running = sides.get(side) ?? fork(program, [side, durability], { env })
      sides.set(side, running)
      await runStep(running, { kind: 'prepare', count })
      return { run: () => runStep(running, { kind: 'run' }), end: () => runStep(running, { kind: 'end' }) }
    },
  })
  const scenario = race({
    name: `${writers} writers, ${durability}`,
    measures: `Field writes a second of ${writers} writers, each waiting for \`durable\` (${durability}) before its next write, compared with the bare database.`,
    operations,
    clock: 'wall',
    rounds: { full: 9, quick: 3 },
    // V8 still compiles about sixty of the node's functions in the second round, and a few in the fifth.
    warmUps: 5,
    goals: { 'bare level': { atLeast: 0.7 } },
    contenders: [
      inProcess(
        'skein',
        'skein',
        `openNode({ dir, durability: '${durability}' }), record(key).set({ field }), await durable${durability === 'disk' ? '; UV_THREADPOOL_SIZE=1' : ''}`,
      ),
      inProcess(
        'bare level',
        'bare',
        `classic-level, one chained batch for each that a node wrote, the same rows, sync: ${durability === 'disk'}; it makes no rows and reads none`,
      ),
    ],
  })
  return {
    ...scenario,
    async run(plan) {
      try {
        return await scenario.run(plan)
      } finally {
        for (const running of sides.values()) if (running.connected) running.disconnect()
        sides.clear()
      }
    },
  }
}

function median(values: readonly number[]): number {
  return spread(values).median
}

const lone: Scenario = {
  name: 'a lone disk write',
  measures:
    'Milliseconds until one field write is on the disk while the node is otherwise idle, compared with one synced put of a row of the same size. The two alternate write by write.',
  async run({ quick, progress }) {
    const rounds = quick ? 3 : 7
    const each = quick ? 40 : 150
    const warmUps = quick ? 2 : 10
    const { dir, remove } = await temporary()
    progress('a lone disk write: warming up')
    // Warm up with other nodes, so that the measured one stays small, and with many writers at `os`: V8 compiles
    // functions by how often they run, not by how long.
    for (let turn = 0; turn < (quick ? 2 : 14); turn++) {
      await using other = await openNode({ dir: join(dir, `other-${turn}`), durability: 'os', agent: 'bench' })
      await writeAll(other.space('tasks'), mixedWrites(quick ? 20_000 : 60_000))
    }
    const node = await openNode({ dir: join(dir, 'data'), durability: 'disk', agent: 'bench' })
    const space = node.space('tasks')
    const database = await openBare(dir)
    const writes = mixedWrites((warmUps + rounds) * each)
    const ratios: number[] = []
    const own: number[] = []
    const bare: number[] = []
    for (let round = 1 - warmUps; round <= rounds; round++) {
      progress(`a lone disk write: round ${Math.max(0, round)} of ${rounds}`)
      const mine: number[] = []
      const theirs: number[] = []
      for (const write of writes.splice(0, each)) {
        const key = Buffer.from(write.flatKey)
        const value = Buffer.from(write.value)
        const startedMs = performance.now()
        await space.record(write.key).set(write.fields).durable
        const middleMs = performance.now()
        await database.put(key, value, { sync: true })
        theirs.push(performance.now() - middleMs)
        mine.push(middleMs - startedMs)
      }
      if (round <= 0) continue
      ratios.push(median(mine) / median(theirs))
      own.push(median(mine))
      bare.push(median(theirs))
    }
    await node.close()
    await database.close()
    await remove()
    return {
      figures: [
        { name: 'skein / bare level, median latency', unit: 'x', value: spread(ratios), goal: { atMost: 1.3 } },
        { name: 'skein', unit: 'ms', value: spread(own) },
        { name: 'bare level', unit: 'ms', value: spread(bare) },
      ],
      notes: [`${each} writes of each per round`],
    }
  },
}

export const store: Suite = {
  name: 'store',
  description: 'a node on a disk compared with the bare database below it',
  // The lone write comes first, because the others leave work for the disk.
  scenarios: [
    lone,
    throughput('os', { full: 60_000, quick: 16_000 }),
    throughput('disk', { full: 30_000, quick: 6_000 }),
  ],
}
