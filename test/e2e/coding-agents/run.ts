/**
 * npm run test:suite -- coding-agents: coding agents on two laptops share a list of issues through the git remote, and
 * each client is suspended, closed or killed once. It prints the number of pull requests, with and without Skein. It
 * exits with 1 if an issue was not done, was done twice without a partition, or was done twice without a conflict being
 * reported, if an agent was told to stop while an issue was free, or if a conflict was raised needlessly.
 */
import { execFileSync, spawn, type ChildProcess } from 'node:child_process'
import { once } from 'node:events'
import { chmodSync, existsSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { mkdtemp, rm } from 'node:fs/promises'
import { connect, createServer, type AddressInfo, type Socket } from 'node:net'
import { tmpdir } from 'node:os'
import { delimiter, join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { parseArgs } from 'node:util'
import { fleetDirOf } from '../../../packages/client/local/repository-data-dir.ts'
import { resolveNodeAddress } from '../../../packages/client/local/discover.ts'
import { connect as connectTo, type SkeinClient } from '../../../packages/client/index.ts'
import { defaultLeaseMs } from '../../../src/base/lease-timing.ts'
import { listIssues, newIssue } from '../../../packages/coding-agents/assignments.ts'
import { daemon, skein } from '../../support/cli/cli.test-kit.ts'
import { promptFor, startModel } from './model.ts'
import type { Job } from './policy.ts'

const help = `npm run test:suite -- coding-agents [options]

  --issues N     the number of issues (24)
 --agents N     the number of concurrent clients, on two laptops (6)
 --seconds N    how long an issue takes (2)
 --partition N  without a git remote, partition the laptops for this many seconds (0)
 --alone        also run without Skein
 --real         use Claude Code and Codex from npm instead of fake clients. Their model is scripted
  --help
`

const { values } = parseArgs({
  options: {
    issues: { type: 'string', default: '24' },
    agents: { type: 'string', default: '6' },
    seconds: { type: 'string', default: '2' },
    partition: { type: 'string', default: '0' },
    alone: { type: 'boolean', default: false },
    real: { type: 'boolean', default: false },
    help: { type: 'boolean', default: false },
  },
})
if (values.help) {
  process.stdout.write(help)
  process.exit()
}
const [issues, agents, seconds, partitionSeconds] = [
  values.issues,
  values.agents,
  values.seconds,
  values.partition,
].map(Number) as [number, number, number, number]

/** Each client suffers one of these, in rotation, while it works on an issue. */
const faults = ['suspended', 'closed', 'killed'] as const
/**
 * The interrupted issue takes this much longer, because a client that exits during a commit leaves a lock in its
 * worktree.
 */
const disturbedSeconds = 10
/** Long enough for the issue to be reassigned. */
const suspendedMs = defaultLeaseMs + 10_000
/** The deadline of each run. */
const deadlineMs = 240_000
const cliPath = join(import.meta.dirname, '../../../bin/skein.js')

/** A TCP relay that can be partitioned. */
class Relay {
  port = 0
  #to = 0
  #isCut = false
  readonly #sockets = new Set<Socket>()

  async open(): Promise<void> {
    const server = createServer((from) => {
      if (this.#isCut) {
        from.destroy()
        return
      }
      const to = connect(this.#to, '127.0.0.1')
      for (const [socket, other] of [
        [from, to],
        [to, from],
      ] as const) {
        this.#sockets.add(socket)
        socket.on('error', () => undefined).on('close', () => other.destroy())
        socket.pipe(other)
      }
    })
    server.listen(0, '127.0.0.1').unref()
    await once(server, 'listening')
    this.port = (server.address() as AddressInfo).port
  }

  passTo(port: number): void {
    this.#to = port
  }

  setPartitioned(isPartitioned: boolean): void {
    this.#isCut = isPartitioned
    if (isPartitioned) for (const socket of this.#sockets) socket.destroy()
  }
}

const packages = ['@anthropic-ai/claude-code@2.1.357', '@openai/codex@0.177.3']

interface Client {
  readonly command: readonly string[]
  readonly environment: Readonly<Record<string, string>>
}

/** Returns a function that builds the client for a job. */
async function clients(tempDir: string): Promise<(job: Job, index: number) => Client> {
  if (!values.real) {
    const fakeClient = join(import.meta.dirname, 'fake-client.ts')
    return (job) => ({ command: [process.execPath, fakeClient, JSON.stringify(job)], environment: {} })
  }
  const home = join(import.meta.dirname, '../../../node_modules/.cache/coding-clients')
  mkdirSync(home, { recursive: true })
  execFileSync('npm', ['install', '--no-audit', '--no-fund', '--prefix', home, ...packages], { stdio: 'inherit' })
  const model = await startModel()
  const bin = (name: string): string => join(home, 'node_modules', '.bin', name)
  const provider = `model_providers.local={name="local",base_url="${model}/v1",env_key="KEY",wire_api="responses"}`
  const settings = ['model="stand-in"', 'model_provider="local"', provider].flatMap((setting) => ['-c', setting])
  const free = ['--dangerously-bypass-approvals-and-sandbox', '--dangerously-bypass-hook-trust']
  return (job, index) => {
    const codexHome = join(tempDir, `codex${index}`)
    mkdirSync(codexHome, { recursive: true })
    const trusted = `[projects."${join(tempDir, `clone${index}`)}"]\ntrust_level = "trusted"\n`
    writeFileSync(join(codexHome, 'config.toml'), trusted)
    return index % 3 === 2
      ? {
          command: [bin('codex'), 'exec', ...free, ...settings, promptFor(job)],
          environment: { CODEX_HOME: codexHome, KEY: 'none' },
        }
      : {
          command: [bin('claude'), '-p', promptFor(job), '--allowedTools', 'Bash(*)', 'mcp__skein'],
          environment: {
            ANTHROPIC_BASE_URL: model,
            ANTHROPIC_API_KEY: 'none',
            IS_SANDBOX: '1',
            CLAUDE_CODE_DISABLE_NONESSENTIAL_TRAFFIC: '1',
          },
        }
  }
}

interface Outcome {
  readonly pullRequests: number
  readonly done: number
  readonly duplicates: readonly string[]
  /** Issues with an open conflict. */
  readonly reported: readonly string[]
  /** Agents that were told to stop while an issue was free. */
  readonly misled: number
  readonly notes: readonly string[]
  readonly tookMs: number
}

/** A home directory with a clone, in which each agent has a worktree. */
interface Laptop {
  readonly clone: string
  readonly environment: Readonly<Record<string, string>>
}

async function runScenario(hasSkein: boolean): Promise<Outcome> {
  await using rest = new AsyncDisposableStack()
  const tempDir = await mkdtemp(join(tmpdir(), 'skein-repository-'))
  // The shells of killed clients may still write there.
  rest.defer(() => rm(tempDir, { recursive: true, force: true, maxRetries: 10, retryDelay: 300 }))
  const at = (...parts: string[]): string => join(tempDir, ...parts)
  const git = (dir: string, ...args: string[]): string =>
    execFileSync('git', ['-C', dir, ...args], { encoding: 'utf8', stdio: ['ignore', 'pipe', 'ignore'] })
  mkdirSync(at('bin'))
  writeFileSync(at('bin', 'skein'), `#!/bin/sh\nexec "${process.execPath}" "${cliPath}" "$@"\n`)
  chmodSync(at('bin', 'skein'), 0o755)
  writeFileSync(at('done'), '')
  git(tempDir, 'init', '-q', '--bare', '-b', 'main', 'remote.git')
  const PATH = `${at('bin')}${delimiter}${process.env['PATH']}`

  const relays = [new Relay(), new Relay()] as const
  const nodeAddresses: string[] = []
  if (hasSkein && partitionSeconds > 0) {
    await Promise.all(relays.map((relay) => relay.open()))
    for (const [index, relay] of relays.entries()) {
      const others = index === 0 ? [] : ['--join', `ws://127.0.0.1:${relays[0].port}`]
      const words = ['--dir', at(`node${index}`), '--advertise', `ws://127.0.0.1:${relay.port}`, ...others]
      const node = rest.use(await daemon(words))
      relay.passTo(Number(new URL(node.ready.listen[0] ?? '').port))
      nodeAddresses.push(node.ready.http)
    }
  }
  const laptops = ['ann', 'ben'].map((name, index): Laptop => {
    mkdirSync(at(name))
    git(at(name), 'clone', '-q', at('remote.git'), 'shop')
    git(at(name, 'shop'), 'config', 'user.name', name)
    git(at(name, 'shop'), 'config', 'user.email', 'a@example.com')
    const node = nodeAddresses[index]
    const environment = {
      PATH,
      HOME: at(name),
      SKEIN_LISTEN: '127.0.0.1:0',
      ...(node !== undefined && { SKEIN_NODE: node }),
    }
    return { clone: at(name, 'shop'), environment }
  }) as [Laptop, Laptop]
  const skeinAt = async ({ clone, environment }: Laptop, ...words: string[]): Promise<string> =>
    (await skein(words, { cwd: clone, environment })).out
  const init = (laptop: Laptop): Promise<string> =>
    skeinAt(laptop, 'init', ...(partitionSeconds > 0 ? ['--local'] : []))
  const [ann, ben] = laptops
  const space = `repo/${at('remote').replace(/^\//, '').toLowerCase()}`
  const clientAt = ({ clone }: Laptop, index: number): Promise<SkeinClient> =>
    connectTo({ node: nodeAddresses[index] ?? resolveNodeAddress(fleetDirOf(clone) ?? '') })

  writeFileSync(join(ann.clone, 'a.txt'), 'a\n')
  if (hasSkein) await init(ann)
  git(ann.clone, 'add', '-A')
  git(ann.clone, 'commit', '-qm', 'begin')
  git(ann.clone, 'push', '-q', 'origin', 'HEAD:main')
  if (hasSkein) {
    await skeinAt(ann, 'status')
    await using client = await clientAt(ann, 0)
    const { tasks } = client.space(space)
    for (let issue = 1; issue <= issues; issue++) await tasks.add(`issue/${issue}`, newIssue(`Fix ${issue}`))
  }

  const client = await clients(tempDir)
  const startMs = Date.now()
  const notes: string[] = []
  let misled = 0
  const slowestMs = [0, 0]
  const lines = (): readonly string[] => readFileSync(at('done'), 'utf8').split('\n').filter(Boolean)
  const isOver = (): boolean =>
    new Set(lines().map((line) => line.split(' ')[0])).size >= issues || Date.now() - startMs > deadlineMs
  const disturb = async (child: ChildProcess, fault: (typeof faults)[number], begun: string): Promise<void> => {
    while (!existsSync(begun)) {
      if (child.exitCode !== null) return
      await sleep(50)
    }
    const signal = (name: NodeJS.Signals): void =>
      void (child.exitCode === null && process.kill(-(child.pid ?? 0), name))
    if (fault === 'closed') child.kill()
    else signal(fault === 'killed' ? 'SIGKILL' : 'SIGSTOP')
    if (fault !== 'suspended') return
    await sleep(suspendedMs)
    signal('SIGCONT')
  }
  const freeAt = async (index: number): Promise<readonly string[]> => {
    await using own = await clientAt(laptops[index] as Laptop, index)
    return [...(await listIssues(own.space(space), 'ready')).keys()]
  }
  const worker = async (index: number): Promise<void> => {
    const laptop = laptops[index % 2] as Laptop
    const dir = at(`clone${index}`)
    git(laptop.clone, 'fetch', '-q')
    git(laptop.clone, 'worktree', 'add', '-q', '--detach', dir, 'origin/main')
    const begun = at(`begun${index}`)
    const job: Job = {
      agent: `a${index}`,
      seed: 1 + index,
      issues,
      seconds,
      hasSkein,
      remote: at('remote.git'),
      done: at('done'),
      begun,
    }
    let isDisturbed = false
    while (!isOver()) {
      const free = hasSkein ? await freeAt(index % 2) : []
      const longer = isDisturbed ? 0 : disturbedSeconds
      const { command, environment } = client({ ...job, seconds: seconds + longer }, index)
      const [program = '', ...words] = command
      const child = spawn(program, words, {
        cwd: dir,
        env: { ...process.env, ...laptop.environment, ...environment },
        detached: true,
        stdio: ['ignore', 'pipe', 'ignore'],
      })
      let output = ''
      child.stdout.on('data', (text: Buffer) => (output += text.toString()))
      const closed = once(child, 'close')
      if (!isDisturbed) await disturb(child, faults[index % faults.length] as (typeof faults)[number], begun)
      isDisturbed ||= existsSync(begun)
      await closed
      git(dir, 'reset', '-q', '--hard', 'origin/main')
      const slowest = Number(/slowest response: (\d+) ms/.exec(output)?.[1] ?? 0)
      slowestMs[index % 2] = Math.max(slowestMs[index % 2] ?? 0, slowest)
      if (output.startsWith('unexpected')) notes.push(`${job.agent}: ${output}`)
      if (hasSkein && output.includes('nothing is left') && (await freeAt(index % 2)).some((id) => free.includes(id)))
        misled++
      if (/nothing is left|others may have work/.test(output)) await sleep(1_000)
    }
  }
  const partition = async (): Promise<void> => {
    await sleep(8_000)
    for (const isPartitioned of [true, false]) {
      for (const relay of relays) relay.setPartitioned(isPartitioned)
      if (isPartitioned) await sleep(partitionSeconds * 1_000)
    }
  }
  const of = (laptop: number): Promise<unknown> =>
    Promise.all([...Array(agents).keys()].filter((index) => index % 2 === laptop).map(worker))
  const second = async (): Promise<void> => {
    if (hasSkein) await init(ben)
    // `init` does not wait for the node.
    if (hasSkein) await skeinAt(ben, 'status')
    notes.push(`the second laptop joined after ${Math.round((Date.now() - startMs) / 1_000)} s`)
    await of(1)
  }
  const joining = async (): Promise<void> => {
    const isThere = (): boolean => [1, 3, 5].some((index) => existsSync(at(`begun${index}`)))
    while (!isThere() && !isOver()) await sleep(50)
    if (isThere())
      notes.push(`the second laptop had its first issue after ${Math.round((Date.now() - startMs) / 1_000)} s`)
  }
  await Promise.all([of(0), second(), joining(), ...(hasSkein && partitionSeconds > 0 ? [partition()] : [])])
  notes.push(`the slowest responses to agents took ${slowestMs.join(' and ')} ms`)
  const counts = Map.groupBy(lines(), (line) => line.split(' ')[0] ?? '')
  const duplicates = [...counts].flatMap(([issue, all]) => (all.length > 1 ? [issue] : []))
  const conflicts = async (): Promise<string[]> => {
    const found = (await skeinAt(ann, 'conflicts', 'ls', '--json')).matchAll(/"task\/issue\/(\d+)"/g)
    return [...new Set([...found].map(([, issue = '']) => issue))]
  }
  let waiting: readonly string[] = []
  for (let poll = hasSkein ? 0 : 10; poll < 10; poll++) {
    waiting = await conflicts()
    if (duplicates.length === waiting.length && duplicates.every((issue) => waiting.includes(issue))) break
    await sleep(1_000)
  }
  const tookMs = Date.now() - startMs
  if (hasSkein && partitionSeconds === 0) await Promise.all(laptops.map((laptop) => skeinAt(laptop, 'down')))
  return { pullRequests: lines().length, done: counts.size, duplicates, reported: waiting, misled, notes, tookMs }
}

for (const hasSkein of values.alone ? [false, true] : [true]) {
  const { pullRequests, done, duplicates, reported, misled, notes, tookMs } = await runScenario(hasSkein)
  const count = `${done} of ${issues} issues done, ${pullRequests} pull requests, ${duplicates.length} issues done twice or more`
  process.stdout.write(`${hasSkein ? 'with Skein:   ' : 'without Skein:'} ${count}, ${Math.round(tookMs / 1_000)} s\n`)
  if (!hasSkein) continue
  for (const note of notes) process.stdout.write(`  ${note}\n`)
  // The two sides of a partition cannot coordinate, but duplicates must be reported afterwards.
  const isReported = partitionSeconds > 0 && duplicates.every((issue) => reported.includes(issue))
  if (duplicates.length > 0 && isReported)
    process.stdout.write(`  skein conflicts reports all ${duplicates.length} duplicates\n`)
  const needless = reported.filter((issue) => !duplicates.includes(issue))
  if (misled > 0) process.stdout.write(`  ${misled} agents were told to stop while an issue was free\n`)
  if (needless.length > 0) process.stdout.write(`  needless conflicts about ${needless.join(', ')}\n`)
  if (done < issues || misled + needless.length > 0 || (duplicates.length > 0 && !isReported)) process.exitCode = 1
}
process.exit()
