/** Whether the resources of a fleet level off while its data keeps its size, and jobs and their spaces come and go. */
import { readdirSync, readFileSync } from 'node:fs'
import { writeFile } from 'node:fs/promises'
import { get, type IncomingMessage } from 'node:http'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import { setTimeout as sleep } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import { connect, type ClientSpace, type SkeinClient } from '../../packages/client/index.ts'
import { prng } from '../../src/base/prng.ts'
import { openNode } from '../../src/index.ts'
import { newJoinToken } from '../../src/node/security/join-token.ts'
import { usageOf } from '../convergence/usage.ts'
import { startDaemon, type Daemon } from '../engine/installed-daemon.ts'
import { textOf } from '../harness/data.ts'
import { exactly } from '../harness/measure.ts'
import type { Figure, Outcome, Plan, Suite, Unit } from '../harness/scenario.ts'
import { inFolder } from '../harness/temp-dir.ts'

const launcher = fileURLToPath(new URL('../../bin/skein.js', import.meta.url))
const hostCount = 3
/** The log and the cache reach these limits within minutes. With the defaults, they would grow for a day. */
const limitFlags = ['--retention-bytes', '1MiB', '--retention-ms', '2m', '--cache-bytes', '4MiB']
const stepEveryMs = 250
const jobEveryMs = 3_000
const recordsPerJob = 50
/** The space of a job is deleted this many jobs later. */
const keptJobs = 3
/** An item of a queue or a set is removed this many steps later. */
const keptSteps = 100 * hostCount
const intervals = 60
/** Of the readings of the heap in an interval, the lowest is closest to the live data. */
const readEveryMs = 10_000
/** A resource has levelled off if its mean in the last third of the run is at most this multiple of that in the second. */
const maxGrowth = 1.15

interface Host {
  readonly daemon: Daemon
  readonly client: SkeinClient
}

/** The use of resources in one interval. Amounts are the mean of the hosts, and costs are their sum. */
interface Sample {
  readonly residentMb: number
  readonly heapMb: number
  readonly diskMb: number
  readonly handles: number
  readonly cpuMsPerWrite: number
  readonly kbPerWrite: number
}

const resources: readonly (readonly [field: keyof Sample, name: string, unit: Unit])[] = [
  ['residentMb', 'resident memory', 'MB'],
  ['heapMb', 'heap', 'MB'],
  ['diskMb', 'disk', 'MB'],
  ['handles', 'open files and sockets', 'handles'],
  ['cpuMsPerWrite', 'processor time per write', 'ms'],
  ['kbPerWrite', 'output per write', 'kB'],
]

class Workload {
  readonly #hosts: readonly Host[]
  readonly #joinToken: string
  readonly #random = prng(1)
  readonly errors: string[] = []
  /** The acknowledged writes. The transaction of a job counts as one. */
  writes = 0
  jobs = 0

  constructor(hosts: readonly Host[], joinToken: string) {
    this.#hosts = hosts
    this.#joinToken = joinToken
  }

  async run(signal: AbortSignal): Promise<void> {
    const repeat = async (everyMs: number, work: (number: number) => Promise<void>): Promise<void> => {
      const startMs = performance.now()
      for (let number = 0; !signal.aborted; number++) {
        await work(number).catch((error: unknown) => this.errors.push(String(error)))
        await sleep(Math.max(0, startMs + (number + 1) * everyMs - performance.now()))
      }
    }
    await Promise.all([repeat(stepEveryMs, (step) => this.#step(step)), repeat(jobEveryMs, (job) => this.#job(job))])
  }

  #host(number: number): Host {
    return this.#hosts[number % hostCount] as Host
  }

  /** Overwrites, adds and removes entries of a shared space. Only the counters have several writers. */
  async #step(step: number): Promise<void> {
    const space: ClientSpace = this.#host(step).client.space('shared')
    const note = textOf(step, this.#random)
    const members = space.set(`members/${step % hostCount}`)
    const old = step - keptSteps
    const receipts = [
      space.record(`agent/${step % keptSteps}`).set({ note, step }),
      space.record(`queue/${step}`).set({ note }),
      space.as({ ttlMs: 20_000 }).register(`heartbeat/${step}`).set(note),
      space.counter(`count/${step % 10}`).incr(1),
      members.add(`m${step}`),
      ...(old < 0 ? [] : [space.delete(`queue/${old}`), members.remove(`m${old}`)]),
    ]
    await Promise.all(receipts.map(({ durable }) => durable))
    this.writes += receipts.length
  }

  /** A diskless node joins, fills a space of its own, counts itself in a space of all jobs, and leaves. */
  async #job(job: number): Promise<void> {
    const { daemon, client } = this.#host(job)
    const name = `job-${job}`
    await using node = await openNode({
      memory: true,
      joinToken: this.#joinToken,
      listen: '127.0.0.1:0',
      join: daemon.advertise,
      spaces: [name, 'jobs'],
    })
    const results = node.space(name).transact((tx) => {
      for (let at = 0; at < recordsPerJob; at++) tx.record(`result/${at}`).set({ note: textOf(at, this.#random) })
    })
    const receipts = [results, node.space('jobs').counter('runs').incr(1)]
    await Promise.all(receipts.map((receipt) => receipt.reached({ peers: 1 })))
    if (job >= keptJobs) await client.deleteSpace(`job-${job - keptJobs}`)
    this.writes += receipts.length
    this.jobs++
  }
}

/** Scrapes the metrics of a host, and returns a function that reads one. */
async function scrape({ socket }: Daemon): Promise<(name: string) => number> {
  const response = await new Promise<IncomingMessage>((resolve, reject) => {
    get({ socketPath: socket, path: '/metrics', agent: false }, resolve).on('error', reject)
  })
  const metrics = await text(response)
  if (response.statusCode !== 200) throw new Error(`a scrape of the metrics failed: ${metrics}`)
  return (name) => Number(new RegExp(`^${name} (\\S+)`, 'm').exec(metrics)?.[1])
}

const sum = (values: readonly number[]): number => values.reduce((total, value) => total + value, 0)
const mean = (values: readonly number[]): number => sum(values) / values.length

async function sampleInterval(daemons: readonly Daemon[], workload: Workload, intervalMs: number): Promise<Sample> {
  const pids = daemons.map(({ pid }) => pid)
  const outputOf = (pid: number): number => Number(/wchar: (\d+)/.exec(readFileSync(`/proc/${pid}/io`, 'utf8'))?.[1])
  const totals = () => ({ ...usageOf(pids), outputBytes: sum(pids.map(outputOf)), writes: workload.writes })
  const before = totals()
  const heapBytes = daemons.map(() => Infinity)
  const diskBytes: number[] = []
  const handles: number[] = []
  const reads = Math.ceil(intervalMs / readEveryMs)
  for (let read = 0; read < reads; read++) {
    await sleep(intervalMs / reads)
    for (const [at, daemon] of daemons.entries()) {
      const metric = await scrape(daemon).catch((error: unknown) => void workload.errors.push(String(error)))
      if (metric === undefined) continue
      heapBytes[at] = Math.min(heapBytes[at] as number, metric('nodejs_heap_size_used_bytes'))
      diskBytes.push(metric('skein_store_bytes'))
      handles.push(readdirSync(`/proc/${daemon.pid}/fd`).length)
    }
  }
  const after = totals()
  const writes = after.writes - before.writes
  return {
    residentMb: after.residentBytes / hostCount / 1e6,
    heapMb: mean(heapBytes) / 1e6,
    diskMb: mean(diskBytes) / 1e6,
    handles: mean(handles),
    cpuMsPerWrite: (1000 * (after.cpuSeconds - before.cpuSeconds)) / writes,
    kbPerWrite: (after.outputBytes - before.outputBytes) / 1000 / writes,
  }
}

function outcomeOf(samples: readonly Sample[], intervalMs: number, workload: Workload, quick: boolean): Outcome {
  const { errors, writes, jobs } = workload
  const third = intervals / 3
  const figures = resources.flatMap(([field, name, unit]): Figure[] => {
    const values = samples.map((sample) => sample[field])
    const [second, last] = [mean(values.slice(third, -third)), mean(values.slice(-third))]
    // Nothing levels off within a quick run.
    const goal = quick ? {} : { goal: { atMost: maxGrowth } }
    return [
      { name: `${name}: last third / second third`, unit: 'x', value: exactly(last / second), ...goal },
      { name: `${name}: last third`, unit, value: exactly(last) },
    ]
  })
  return {
    figures: [...figures, { name: 'failures', unit: 'requests', value: exactly(errors.length), goal: { atMost: 0 } }],
    series: resources.map(([field, name, unit]) => ({
      name: unit === 'handles' ? name : `${name}, ${unit}`,
      x: 'minutes',
      logarithmic: false,
      points: samples.map((sample, at) => [((at + 1) * intervalMs) / 60_000, sample[field]]),
    })),
    notes: [
      `${writes.toLocaleString('en')} writes and ${jobs.toLocaleString('en')} jobs, with \`${limitFlags.join(' ')}\`.`,
      'Memory, disk and handles are the mean of the hosts. Processor time and output (to files and sockets) are their sum, and include the jobs and the scrapes of metrics.',
      ...errors.slice(0, 1).map((error) => `The first failure: ${error}`),
    ],
  }
}

async function measure(dir: string, { quick, progress }: Plan): Promise<Outcome> {
  await using stack = new AsyncDisposableStack()
  const joinToken = newJoinToken()
  const tokenFile = join(dir, 'join.token')
  await writeFile(tokenFile, joinToken, { mode: 0o600 })
  const hosts: Host[] = []
  while (hosts.length < hostCount) {
    const name = `host-${hosts.length}`
    const seeds = hosts.flatMap(({ daemon }) => ['--join', daemon.advertise.join(',')])
    const flags = ['--name', name, '--join-token-file', tokenFile, ...limitFlags, ...seeds]
    const daemon = stack.use(await startDaemon(launcher, dir, name, ...flags))
    hosts.push({ daemon, client: stack.use(await connect({ node: `unix:${daemon.socket}`, agent: name })) })
  }
  const daemons = hosts.map(({ daemon }) => daemon)
  const workload = new Workload(hosts, joinToken)
  const stop = new AbortController()
  const running = workload.run(stop.signal)
  const intervalMs = quick ? 400 : 60_000
  const samples: Sample[] = []
  try {
    while (samples.length < intervals) {
      progress(`interval ${samples.length + 1} of ${intervals}`)
      samples.push(await sampleInterval(daemons, workload, intervalMs))
    }
  } finally {
    stop.abort()
    await running
  }
  return outcomeOf(samples, intervalMs, workload, quick)
}

export const soak: Suite = {
  name: 'soak',
  description:
    'one hour of writes, with jobs and their spaces coming and going: memory, disk, handles and processor time',
  scenarios: [
    {
      name: 'one hour',
      measures: `${hostCount} daemons with a join token take a steady load that keeps the size of the data. Every ${jobEveryMs / 1000} s a diskless job joins, writes ${recordsPerJob} records to a space of its own and leaves, and an earlier job's space is deleted.`,
      run: (plan) => inFolder((dir) => measure(dir, plan)),
    },
  ],
}
