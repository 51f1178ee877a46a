/**
 * Measures one hop between processes: the time from a write until another process can read it, compared with a raw
 * WebSocket mesh among the same processes. The two systems alternate write by write, so that background load affects
 * both.
 */
import { fork, type ChildProcess } from 'node:child_process'
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import type { Answer, Order, System } from './hop-node.ts'
import { percentile, spread } from '../harness/measure.ts'
import type { Durability } from '../../src/index.ts'
import type { Figure, Scenario, Suite } from '../harness/scenario.ts'

const child = fileURLToPath(new URL('hop-node.ts', import.meta.url))

/** Writes per second for each system. */
const writesPerSecond = 50
const textBytes = 64
/** Warm-up writes per system, assumed to be enough for V8 to compile the hot code. */
const warmingWrites = 3_000
const openMs = 30_000

class Process {
  readonly #child: ChildProcess
  readonly #waiting: ((answer: Answer) => void)[] = []
  readonly came: (system: System, microseconds: number) => void

  constructor(came: (system: System, microseconds: number) => void) {
    this.came = came
    this.#child = fork(child, { stdio: ['ignore', 'inherit', 'inherit', 'ipc'] })
    this.#child.on('message', (answer: Answer) => {
      if (answer.kind === 'came') this.came(answer.system, answer.microseconds)
      else this.#waiting.shift()?.(answer)
    })
  }

  send(order: Order): void {
    this.#child.send(order)
  }

  ask<Kind extends Answer['kind']>(order: Order): Promise<Answer & { readonly kind: Kind }> {
    this.send(order)
    return new Promise((resolve, reject) => {
      this.#waiting.push((answer) => resolve(answer as Answer & { readonly kind: Kind }))
      this.#child.once('exit', () => reject(new Error('a process of the benchmark exited')))
    })
  }

  kill(): void {
    this.#child.kill('SIGKILL')
  }
}

async function waitForMesh(processes: readonly Process[]): Promise<void> {
  const endMs = Date.now() + openMs
  for (const process of processes) {
    for (;;) {
      const { links, raws } = await process.ask<'state'>({ kind: 'state' })
      if (links === processes.length - 1 && raws === processes.length - 1) break
      if (Date.now() > endMs) throw new Error(`the fleet did not connect in time: ${links} links, ${raws} raw sockets`)
      await sleep(50)
    }
  }
}

/** The bytes that one write puts on each link. The raw mesh sends as many. */
async function bytesOfWrite(writer: Process, links: number): Promise<number> {
  const count = 20
  await sleep(1500)
  const before = await writer.ask<'state'>({ kind: 'state' })
  for (let at = 0; at < count; at++) {
    writer.send({ kind: 'write', system: 'skein', size: textBytes })
    await sleep(2)
  }
  const after = await writer.ask<'state'>({ kind: 'state' })
  return Math.round((after.sentBytes - before.sentBytes) / count / links)
}

/**
 * Writes with both systems, faster than during the measurement, so that their code is compiled like in a node that
 * has been up for a while.
 */
async function warmUpBoth(
  processes: readonly Process[],
  size: number,
  progress: (text: string) => void,
): Promise<void> {
  for (let at = 0; at < warmingWrites; at++) {
    const writer = processes[at % processes.length] as Process
    for (const system of ['skein', 'raw'] as const) {
      writer.send({ kind: 'write', system, size: system === 'raw' ? size : textBytes })
    }
    if (at % 100 === 0) progress(`warming up: ${at} of ${warmingWrites} writes`)
    await sleep(2)
  }
  await sleep(500)
}

interface Run {
  readonly latencies: Readonly<Record<System, number[]>>
  readonly size: number
}

async function run(
  nodes: number,
  durability: Durability,
  samples: number,
  progress: (text: string) => void,
): Promise<Run> {
  const dir = await mkdtemp(join(tmpdir(), 'skein-bench-'))
  const latencies: Record<System, number[]> = { skein: [], raw: [] }
  let isMeasuring = false
  const processes = Array.from(
    { length: nodes },
    () => new Process((system, microseconds) => void (isMeasuring && latencies[system].push(microseconds))),
  )
  try {
    const ports: number[] = []
    const addresses: string[] = []
    for (const [at, process] of processes.entries()) {
      const order = { kind: 'open', dir: join(dir, `node-${at}`), durability, join: addresses.slice(0, 1) } as const
      const { address, port } = await process.ask<'opened'>(order)
      process.send({ kind: 'mesh', ports: [...ports] })
      ports.push(port)
      addresses.push(address)
    }
    await waitForMesh(processes)
    const size = await bytesOfWrite(processes[0] as Process, nodes - 1)
    const writes = Math.ceil(samples / (nodes - 1))
    await warmUpBoth(processes, size, progress)
    const warmUp = writesPerSecond
    const periodMs = 1000 / writesPerSecond
    const startMs = performance.now()
    for (let at = -warmUp; at < writes; at++) {
      if (at === 0) isMeasuring = true
      // The writer changes with every write, and so does the system that goes first.
      const writer = processes[(at + warmUp) % nodes] as Process
      const order: readonly System[] = at % 2 === 0 ? ['skein', 'raw'] : ['raw', 'skein']
      for (const [place, system] of order.entries()) {
        const dueMs = startMs + (at + warmUp + place / 2) * periodMs
        await sleep(Math.max(0, dueMs - performance.now()))
        writer.send({ kind: 'write', system, size: system === 'raw' ? size : textBytes })
      }
      if (at % writesPerSecond === 0) progress(`${nodes} nodes: ${Math.max(0, at)} of ${writes} writes`)
    }
    await sleep(500)
    isMeasuring = false
    for (const process of processes) await process.ask<'closed'>({ kind: 'close' })
    return { latencies, size }
  } finally {
    for (const process of processes) process.kill()
    await rm(dir, { recursive: true, force: true })
  }
}

/** The samples are divided into this many slices, to show the spread of the ratio. */
const slices = 7

function sliced(values: readonly number[]): number[][] {
  const length = Math.ceil(values.length / slices)
  return Array.from({ length: slices }, (_, at) => values.slice(at * length, (at + 1) * length))
}

function oneHop(nodes: number, durability: Durability, judged: boolean): Scenario {
  return {
    name: `${nodes} nodes, ${durability}`,
    measures: `Milliseconds from a write in one process until another process can read it. ${nodes} nodes write round-robin, ${writesPerSecond} times a second in total. Compared with a message of the same size over a raw full mesh of WebSockets among the same processes.`,
    async run({ quick, progress }) {
      const { latencies, size } = await run(nodes, durability, quick ? 700 : 5_600, progress)
      const [mine, theirs] = [sliced(latencies.skein), sliced(latencies.raw)]
      const figures: Figure[] = []
      for (const [name, share, atMost] of [
        ['p50', 0.5, 1.5],
        ['p99', 0.99, 2.5],
      ] as const) {
        const of = (values: readonly number[][]): number[] => values.map((slice) => percentile(slice, share) / 1000)
        const whole = percentile(latencies.skein, share) / percentile(latencies.raw, share)
        const ratios = of(mine).map((value, at) => value / (of(theirs)[at] as number))
        const value = { ...spread(ratios), median: whole }
        figures.push({ name: `skein / raw ws, ${name}`, unit: 'x', value, ...(judged && { goal: { atMost } }) })
        figures.push({ name: `skein, ${name}`, unit: 'ms', value: spread(of(mine)) })
        figures.push({ name: `raw ws, ${name}`, unit: 'ms', value: spread(of(theirs)) })
      }
      return {
        figures,
        notes: [
          `${latencies.skein.length.toLocaleString('en')} samples of Skein and ${latencies.raw.length.toLocaleString('en')} of the raw mesh; ratios over all samples, with their range over ${slices} slices`,
          `${size} bytes on each link per write; with Skein, the reader watches the entry and reads it`,
        ],
      }
    },
  }
}

export const hop: Suite = {
  name: 'hop',
  description: 'from a write in one process to a read in another, compared with raw sockets',
  scenarios: [oneHop(3, 'os', true), oneHop(8, 'os', true), oneHop(3, 'disk', false)],
}
