/**
 * Compares this tree with other commits on a shared machine. The daemons of all trees run concurrently, and blocks of
 * writes alternate between the trees. Only CPU time counts.
 */
import { execFileSync } from 'node:child_process'
import { mkdirSync, readFileSync, readdirSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { fileURLToPath, pathToFileURL } from 'node:url'
import { parseArgs } from 'node:util'
import type { SkeinClient } from '../../packages/client/client.ts'
import { hocuspocusUrl } from '../editors/deployments.ts'
import { Pair } from '../editors/keys.ts'
import { inFolder } from './temp-dir.ts'
import { percentile } from './measure.ts'
import { Daemon } from '../../test/cluster/daemon.ts'
import { linkNodeModules } from '../../test/support/link-modules.ts'

const root = fileURLToPath(new URL('../..', import.meta.url))
/** Pipelined writes, as in the scenario `c` of `convergence`. */
const windowWrites = 256
/** With fewer rounds, the margin of error would be too optimistic. */
const minRounds = 10
const agentCount = 10
const keysPerAgent = 500
const overwritesAtOnce = 50
const arrivalMs = 60_000
const archiveBytes = 2 ** 28
const value = 'v'.repeat(128)

const help = `npm run bench -- pairs COMMIT… [--workload watch] [--seconds 60]

Processor time for each write of this tree, divided by that of the commits. Exits with 1 above the workload's limit.

Workloads, all in a space that declares no rules:
  watch        a program writes to one daemon and watches a second; the programs count too (limit 1.10)
  uncontended  ten agents on three daemons write to keys of their own; only the daemons count (limit 1.05)
  hot-key      ten agents on three daemons write to one field of one key; only the daemons count (limit 1.25)
  conditional  as uncontended, but each write is an update that also adds to a number (limit 1.10)
  overwrite    as uncontended, but a write overwrites three short fields of 50 records, pipelined (limit 1.15)
  step         as uncontended, but a write is a step: a query, 10 reads, 2 writes and a conditional write (limit 1.10)
  typing       ten Hocuspocus providers type at one daemon, with readers at a second; only the daemons count (limit 1.05)
`

/** The running daemons and programs of one tree. */
interface Side {
  /** Performs this many writes, and waits until all daemons have them. */
  readonly write: (count: number) => Promise<void>
  /** The processor time that counts for this side so far, in µs. */
  readonly usedUs: () => number
}

interface Host {
  readonly daemon: Daemon
  readonly connect: (agent: string) => Promise<SkeinClient>
}

type Space = ReturnType<SkeinClient['space']>

/** Makes the write with this number, for one agent. */
type AgentWrite = (space: Space, agent: number, write: number) => PromiseLike<unknown>

interface Workload {
  readonly daemons: number
  /** V8 compiles the hot code during some ten thousand writes. */
  readonly warmingWrites: number
  readonly blockWrites: number
  readonly maxRatio: number
  readonly open: (daemons: readonly Host[], stack: AsyncDisposableStack) => Promise<Side>
  /** Reduces the costs of all rounds to one figure. */
  readonly summarize: (costs: readonly number[]) => number
}

const sum = (values: readonly number[]): number => values.reduce((total, each) => total + each, 0)
const mean = (values: readonly number[]): number => sum(values) / values.length

const ownKey = (agent: number, write: number): string => `key-${agent}-${write % keysPerAgent}`
const statusOf = (agent: number, write: number): string => `${agent} ${write} ${value}`

function setStatus(keyOf: (agent: number, write: number) => string): AgentWrite {
  return (space, agent, write) => space.record(keyOf(agent, write)).set({ status: statusOf(agent, write) }).durable
}

const countAndSetStatus: AgentWrite = (space, agent, write) =>
  space
    .record(ownKey(agent, write))
    .update((old) => ({ status: statusOf(agent, write), writes: Number(old?.['writes'] ?? 0) + 1 }))

/** Pipelined, so that the cost of a commit does not hide that of a write. */
const overwriteMany: AgentWrite = (space, agent, write) =>
  Promise.all(
    Array.from({ length: overwritesAtOnce }, (_, at) => {
      const fields = { stage: `stage-${write}`, owner: `owner-${write}`, credits: write }
      return space.record(ownKey(agent, write * overwritesAtOnce + at)).set(fields).durable
    }),
  )

const takeStep: AgentWrite = async (space, agent, write) => {
  const cards = Array.from({ length: 10 }, (_, at) => ownKey(agent, write + at))
  await space.query({ prefix: `key-${agent}-`, limit: 10 })
  for (const key of cards) await space.record(key).get()
  for (const name of ['note', 'result'])
    await space.record(`${name}-${ownKey(agent, write)}`).set({ text: statusOf(agent, write) })
  await countAndSetStatus(space, agent, write)
}

const workloads: Readonly<Record<string, Workload>> = {
  // Background load only ever makes blocks slower, so the lower quartile is the most stable figure.
  watch: {
    daemons: 2,
    warmingWrites: 30_000,
    blockWrites: 2_000,
    maxRatio: 1.1,
    open: openWatcher,
    summarize: (costs) => percentile(costs, 0.25),
  },
  // These use the mean, because a quartile would leave out periodic work, such as evaluating conflicts.
  uncontended: {
    daemons: 3,
    warmingWrites: 10_000,
    blockWrites: 1_000,
    maxRatio: 1.05,
    open: (daemons) => openAgents(daemons, setStatus(ownKey)),
    summarize: mean,
  },
  'hot-key': {
    daemons: 3,
    warmingWrites: 10_000,
    blockWrites: 1_000,
    maxRatio: 1.25,
    open: (daemons) =>
      openAgents(
        daemons,
        setStatus(() => 'hot'),
      ),
    summarize: mean,
  },
  conditional: {
    daemons: 3,
    warmingWrites: 10_000,
    blockWrites: 1_000,
    maxRatio: 1.1,
    open: (daemons) => openAgents(daemons, countAndSetStatus),
    summarize: mean,
  },
  overwrite: {
    daemons: 3,
    warmingWrites: 600,
    blockWrites: 40,
    maxRatio: 1.15,
    open: (daemons) => openAgents(daemons, overwriteMany),
    summarize: mean,
  },
  step: {
    daemons: 3,
    warmingWrites: 5_000,
    blockWrites: 200,
    maxRatio: 1.1,
    open: (daemons) => openAgents(daemons, takeStep),
    summarize: mean,
  },
  typing: {
    daemons: 2,
    warmingWrites: 10_000,
    blockWrites: 1_000,
    maxRatio: 1.05,
    open: openTypists,
    summarize: mean,
  },
}

/** The processor time of a process with all of its threads, in µs. */
function usedUs({ pid }: Daemon): number {
  const tasks = `/proc/${pid}/task`
  return readdirSync(tasks).reduce((total, task) => {
    try {
      return total + Number(readFileSync(`${tasks}/${task}/schedstat`, 'utf8').split(' ')[0]) / 1000
    } catch {
      // The thread has ended.
      return total
    }
  }, 0)
}

/** Starts linked daemons of a tree. They end with `stack`, and are used through that tree's client. */
async function startDaemons(tree: string, dir: string, count: number, stack: AsyncDisposableStack): Promise<Host[]> {
  const { connect } = (await import(pathToFileURL(join(tree, 'packages/client/index.ts')).href)) as {
    connect: (options: object) => Promise<SkeinClient>
  }
  const daemons: Host[] = []
  for (let index = 0; index < count; index++) {
    const daemon = new Daemon(join(dir, String(index)), {
      program: join(tree, 'bin/skein.js'),
      join: daemons.slice(0, 1).map((first) => first.daemon.address),
      durability: 'os',
      // A variable instead of a flag, because earlier versions do not have this setting.
      environment: { SKEIN_HTTP_AUTH: 'none' },
    })
    await stack.use(daemon).start()
    daemons.push({ daemon, connect: (agent) => connect({ node: daemon.url, agent }) })
  }
  return daemons
}

const daemonsUsedUs = (daemons: readonly Host[]): number => sum(daemons.map(({ daemon }) => usedUs(daemon)))

async function sentDeltaBytes(daemons: readonly Host[]): Promise<number> {
  const pages = await Promise.all(daemons.map(async ({ daemon }) => (await fetch(`${daemon.url}/metrics`)).text()))
  return sum(pages.map((page) => Number(/^skein_delta_bytes_total\{direction="sent"\} (\S+)/m.exec(page)?.[1])))
}

async function untilArrived(hasArrived: () => boolean | Promise<boolean>): Promise<void> {
  const deadlineMs = performance.now() + arrivalMs
  while (!(await hasArrived())) {
    if (performance.now() > deadlineMs) throw new Error(`writes must reach all daemons within ${arrivalMs} ms`)
    await sleep(2)
  }
}

async function hasSpace(client: SkeinClient): Promise<boolean> {
  return (await client.spaces()).some(({ name, entries }) => name === 'bench' && entries > 0)
}

async function openWatcher(daemons: readonly Host[]): Promise<Side> {
  const [from, to] = await Promise.all(daemons.map(({ connect }) => connect('bench')))
  const space = from!.space('bench')
  await space.register('first').set(value).durable
  await untilArrived(() => hasSpace(to!))
  const entries = { written: 0, seen: 0 }
  const follow = async (): Promise<void> => {
    for await (const event of to!.space('bench').watch({ values: true, remote: true })) {
      if (event.kind === 'gap') throw new Error('a watcher fell behind')
      entries.seen++
    }
  }
  void follow()
  const processUs = (): number => {
    const { user, system } = process.cpuUsage()
    return user + system + daemonsUsedUs(daemons)
  }
  // The clients of all trees share this process, so only the time of a side's own blocks counts.
  let turnsUs = 0
  const write = async (count: number): Promise<void> => {
    const beforeUs = processUs()
    for (let left = count; left > 0; left -= windowWrites) {
      const writes = Array.from({ length: Math.min(windowWrites, left) }, () =>
        space.register(`key-${entries.written++}`).set(value),
      )
      await Promise.all(writes.map(({ durable }) => durable))
    }
    await untilArrived(() => entries.seen >= entries.written)
    turnsUs += processUs() - beforeUs
  }
  return { write, usedUs: () => turnsUs }
}

/**
 * Each agent has its own connection and awaits each write before the next. The daemons' time also counts between
 * blocks, because they defer some conflict detection.
 */
async function openAgents(daemons: readonly Host[], writeOne: AgentWrite): Promise<Side> {
  const clients = await Promise.all(
    Array.from({ length: agentCount }, (_, agent) => daemons[agent % daemons.length]!.connect(`agent-${agent}`)),
  )
  const spaces = clients.map((client) => client.space('bench'))
  await spaces[0]!.register('first').set(value).durable
  for (const client of clients) await untilArrived(() => hasSpace(client))
  const spacePerDaemon = spaces.slice(0, daemons.length)
  let written = 0
  const write = async (count: number): Promise<void> => {
    const from = written
    written += count / agentCount
    await Promise.all(
      spaces.map(async (space, agent) => {
        for (let next = from; next < written; next++) await writeOne(space, agent, next)
      }),
    )
    // Delivery is causal, so a daemon that has a marker also has the earlier writes of the marker's daemon.
    await Promise.all(spacePerDaemon.map((space, index) => space.register(`end-${index}`).set(written).durable))
    for (const space of spacePerDaemon) {
      for (const index of daemons.keys()) {
        await untilArrived(async () => (await space.register(`end-${index}`).get()).value === written)
      }
    }
  }
  return { write, usedUs: () => daemonsUsedUs(daemons) }
}

/** Each typist has a document of its own, and waits until its reader has a key before it types the next. */
async function openTypists(daemons: readonly Host[], stack: AsyncDisposableStack): Promise<Side> {
  const urls = daemons.map(({ daemon }) => hocuspocusUrl(daemon)) as [string, string]
  const documents = Array.from({ length: agentCount }, (_, at) => stack.use(new Pair({ urls }, `document-${at}`)))
  await Promise.all(documents.map((pair) => pair.ready()))
  const write = async (count: number): Promise<void> => {
    await Promise.all(
      documents.map(async (pair) => {
        for (let key = 0; key < count / agentCount; key++) await pair.type()
      }),
    )
    await untilArrived(() => documents.every(({ typist }) => !typist.hasUnsyncedChanges))
  }
  return { write, usedUs: () => daemonsUsedUs(daemons) }
}

/** The half-width of the 95 % confidence interval of the mean. */
function marginOfError(values: readonly number[]): number {
  const average = mean(values)
  const variance = sum(values.map((each) => (each - average) ** 2)) / (values.length - 1)
  return 2 * Math.sqrt(variance / values.length)
}

/** Creates the directory `tree` with the files of a commit, ready to run. */
export function extractCommit(commit: string, tree: string): void {
  mkdirSync(tree)
  const files = execFileSync('git', ['archive', commit], { cwd: root, maxBuffer: archiveBytes })
  execFileSync('tar', ['-x', '-C', tree], { input: files })
  linkNodeModules(tree)
}

/** Returns the ratio of this tree to each commit. */
async function compared(
  workload: Workload,
  commits: readonly string[],
  seconds: number,
  dir: string,
): Promise<readonly number[]> {
  await using stack = new AsyncDisposableStack()
  const sides: Side[] = []
  const fleets: Host[][] = []
  for (const [at, name] of ['this tree', ...commits].entries()) {
    const tree = at === 0 ? root : join(dir, `tree-${at}`)
    if (at > 0) extractCommit(name, tree)
    const daemons = await startDaemons(tree, join(dir, `data-${at}`), workload.daemons, stack)
    fleets.push(daemons)
    sides.push(await workload.open(daemons, stack))
  }
  const { warmingWrites, blockWrites } = workload
  for (const { write } of sides) await write(warmingWrites)
  /** For each side, the µs per write in each round. */
  const costs = sides.map((): number[] => [])
  const endMs = performance.now() + 1000 * seconds
  for (let round = 0; round < minRounds || performance.now() < endMs; round++) {
    const beforeUs = sides.map((side) => side.usedUs())
    for (let at = 0; at < sides.length; at++) await sides[(at + round) % sides.length]!.write(blockWrites)
    for (const [at, side] of sides.entries()) costs[at]!.push((side.usedUs() - beforeUs[at]!) / blockWrites)
  }
  const [own, ...others] = costs as [number[], ...number[][]]
  const sentBytes = await Promise.all(fleets.map(sentDeltaBytes))
  const describe = (side: number): string => {
    const rounds = costs[side]!
    const sizeBytes = sentBytes[side]! / (warmingWrites + rounds.length * blockWrites)
    const quartiles = [0.25, 0.75].map((share) => percentile(rounds, share).toFixed(1)).join(' to ')
    return `${workload.summarize(rounds).toFixed(1)} µs a write (quartiles ${quartiles}), and ${sizeBytes.toFixed(1)} bytes of deltas sent`
  }
  return others.map((other, at) => {
    const ratio = workload.summarize(own) / workload.summarize(other)
    const margin = marginOfError(own.map((cost, round) => cost / other[round]!))
    process.stdout.write(
      `${commits[at]}: ${ratio.toFixed(3)} ± ${margin.toFixed(3)} x the processor time, ${own.length} rounds
` +
        `  this tree: ${describe(0)}
  ${commits[at]}: ${describe(at + 1)}
`,
    )
    return ratio
  })
}

export async function pairs(args: readonly string[]): Promise<number> {
  const options = {
    workload: { type: 'string', default: 'watch' },
    seconds: { type: 'string', default: '60' },
    help: { type: 'boolean', default: false },
  } as const
  const { values, positionals } = parseArgs({ args: [...args], allowPositionals: true, options })
  const workload = Object.hasOwn(workloads, values.workload) ? workloads[values.workload] : undefined
  if (values.help || positionals.length === 0 || workload === undefined) {
    process.stdout.write(help)
    return values.help ? 0 : 2
  }
  for (const signal of ['SIGINT', 'SIGTERM'] as const) process.once(signal, () => process.exit(1))
  const ratios = await inFolder((dir) => compared(workload, positionals, Number(values.seconds), dir))
  if (Math.max(...ratios) <= workload.maxRatio) return 0
  process.stdout.write(`Warning: this tree must need at most ${workload.maxRatio} x the processor time.\n`)
  return 1
}
