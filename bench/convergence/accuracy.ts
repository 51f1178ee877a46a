/** `npm run bench -- accuracy`: checks `skein bench` against a known delay, with right and with wrong clocks. */
import { execFile, spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempDisposable, writeFile } from 'node:fs/promises'
import { constants } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import { promisify } from 'node:util'
import { brief } from '../../packages/cli/bench/charts.ts'
import type { Report } from '../../packages/cli/bench/report.ts'
import { Client } from '../../packages/cli/http-client.ts'
import { newJoinToken } from '../../src/index.ts'
import { Namespaces, namespacesUnavailableReason } from '../../test/cluster/namespaces.ts'

const delayMs = 40
const tolerance = 0.15
const hosts = [0, 1, 2, 3]
/** The proxy has a fifth namespace. */
const proxyHost = hosts.length
const firstProxyPort = 7500
const hourMs = 3_600_000
const linkTimeoutMs = 120_000
/** A node notices a clock step at its next timer. */
const clockStepMs = 2_000

interface Case {
  readonly name: string
  /** How far each host's clock is set ahead while the fleet runs. The benchmark runs on h0. */
  readonly offsetsMs: readonly number[]
  /** The host that `skein bench` must name as rejected for its clock. */
  readonly rejected?: string
}

/**
 * Nodes compare clocks only when they connect, and reject more than a minute of skew. A node keeps its links if its
 * clock is set back. A step forward looks like a suspend, so the node reconnects, and is rejected.
 */
const cases: readonly Case[] = [
  { name: 'equal clocks', offsetsMs: [0, 0, 0, 0] },
  { name: 'h3 an hour behind', offsetsMs: [0, 0, 0, -hourMs] },
  { name: 'h0, which measures, an hour behind', offsetsMs: [-hourMs, 0, 0, 0] },
  { name: 'h3 an hour ahead', offsetsMs: [0, 0, 0, hourMs], rejected: 'h3' },
]

const help = `npm run bench -- accuracy

Runs four nodes in network namespaces, with ${delayMs} ms of delay on every link, and \`skein bench\` on one of them: with equal
clocks, and with one clock an hour off. Exits with 1 unless the median lag to each node and to all is within ${100 * tolerance} % of
the delay. The data is kept in /dev/shm. It needs root on Linux and an idle machine, and takes about 90 s.
`

const pathOf = (relative: string): string => fileURLToPath(new URL(relative, import.meta.url))

export async function accuracy(args: readonly string[]): Promise<number> {
  if (args.length > 0) {
    process.stdout.write(help)
    return args.includes('--help') ? 0 : 2
  }
  const reason = namespacesUnavailableReason()
  if (reason !== undefined) {
    process.stderr.write(`network namespaces are unavailable: ${reason}\n`)
    return 77
  }
  // Exiting runs the handlers that end the processes and remove the namespaces.
  for (const signal of ['SIGINT', 'SIGTERM'] as const)
    process.once(signal, () => process.exit(128 + constants.signals[signal]))
  await using resources = new AsyncDisposableStack()
  const network = resources.adopt(new Namespaces(hosts.length + 1), (opened) => opened.close())
  // The lag includes two disk syncs. On a disk that four hosts share, those would be a second, unknown delay.
  const { path: dir } = resources.use(await mkdtempDisposable('/dev/shm/skein-accuracy-'))
  const fleet = resources.use(new NamespaceFleet(network, dir))
  await fleet.start()
  // The fleet of a user has been running for a while, so V8 has compiled its code.
  await fleet.bench('--rate', '1000', '--duration', '8s', '--timeout', '1m')
  let isAccurate = true
  for (const { name, offsetsMs, rejected } of cases) {
    await fleet.setClocks(hosts.map(() => 0))
    await fleet.awaitLinks()
    await fleet.setClocks(offsetsMs)
    const { peers, lag, histogram, unreachable } = await fleet.bench('--rate', '50')
    const medians = [...peers.map((peer) => [peer.name, peer.lag.p50] as const), ['all', lag.p50] as const]
    const error = Math.max(...medians.map(([, p50]) => Math.abs(p50 / delayMs - 1)))
    const skipped = unreachable.map((member) => `; ${member.name}: ${member.reason}`).join('')
    const isPassed =
      error <= tolerance &&
      (rejected === undefined
        ? skipped === ''
        : skipped.startsWith(`; ${rejected}: its clock`) && unreachable.length === 1)
    isAccurate &&= isPassed
    // Load on the machine raises the median much more than the minimum, so the two tell it apart from a bias.
    const fastest = `fastest write ${brief(histogram[0]?.value ?? Number.NaN)} ms`
    const figures = medians.map(([to, p50]) => `${to} ${brief(p50)} ms`).join(', ')
    process.stdout.write(
      `${isPassed ? 'ok  ' : 'FAIL'} ${name}: p50 to ${figures}; off by ${brief(100 * error)} %; ${fastest}${skipped}\n`,
    )
  }
  return isAccurate ? 0 : 1
}

/** Four nodes in their own namespaces, which reach each other through the delaying proxy. */
class NamespaceFleet implements AsyncDisposable {
  readonly #network: Namespaces
  readonly #dir: string
  readonly #processes = new AsyncDisposableStack()

  constructor(network: Namespaces, dir: string) {
    this.#network = network
    this.#dir = dir
  }

  async start(): Promise<void> {
    const targets = (await this.#network.openEndpoints(hosts.length + 1, 'ws')).map(({ listen }) => listen)
    const [proxyIp] = (targets.pop() as string).split(':')
    const proxy = [process.execPath, pathOf('accuracy-proxy.ts'), `${delayMs}`, `${firstProxyPort}`, ...targets]
    await this.#spawn(this.#inNamespace(proxyHost, proxy))
    const addressOf = (host: number): string => `ws://${proxyIp}:${firstProxyPort + host}`
    const keyFile = join(this.#dir, 'join.token')
    await writeFile(keyFile, newJoinToken(), { mode: 0o600 })
    for (const host of hosts) {
      const flags = {
        name: `h${host}`,
        dir: join(this.#dir, `h${host}`),
        'join-token-file': keyFile,
        listen: targets[host] as string,
        advertise: addressOf(host),
        join: addressOf(0),
      }
      const words = Object.entries(flags).flatMap(([flag, value]) => [`--${flag}`, value])
      await this.#spawn([...this.#skeinOn(host), 'up', '--json', ...words])
    }
    await this.awaitLinks()
  }

  async setClocks(offsetsMs: readonly number[]): Promise<void> {
    for (const host of hosts) await writeFile(this.#clockFile(host), String(offsetsMs[host]))
    await sleep(clockStepMs)
  }

  /** Waits until h0 has a live link to every other host. */
  async awaitLinks(): Promise<void> {
    const count = hosts.length - 1
    const client = new Client({ node: this.#socket, token: undefined, agent: undefined })
    for (const deadlineMs = performance.now() + linkTimeoutMs; performance.now() < deadlineMs; await sleep(250)) {
      const { peers } = await client.call('peers')
      if (peers.filter(({ linked, state }) => linked && state === 'alive').length === count) return
    }
    throw new Error(`h0 did not connect to ${count} peers within ${linkTimeoutMs} ms`)
  }

  /** Runs `skein bench` on h0. */
  async bench(...options: readonly string[]): Promise<Report> {
    const [program = '', ...words] = [...this.#skeinOn(0), 'bench', '--json', '--node', this.#socket, ...options]
    const { stdout } = await promisify(execFile)(program, words)
    return JSON.parse(stdout) as Report
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.#processes.disposeAsync()
  }

  get #socket(): string {
    return `unix:${join(this.#dir, 'h0', 'node.sock')}`
  }

  #clockFile(host: number): string {
    return join(this.#dir, `clock-${host}`)
  }

  /** Returns the command that runs `skein` on a host, with that host's clock. */
  #skeinOn(host: number): string[] {
    const node = [process.execPath, '--import', pathOf('../../test/cluster/clock.ts'), pathOf('../../bin/skein.js')]
    return this.#inNamespace(host, ['env', `TEST_CLOCK=${this.#clockFile(host)}`, ...node])
  }

  #inNamespace(host: number, command: readonly string[]): string[] {
    return ['ip', 'netns', 'exec', this.#network.nameOf(host), ...command]
  }

  /** Starts a process, and resolves once it has printed something. */
  async #spawn([program = '', ...words]: readonly string[]): Promise<void> {
    const child = spawn(program, words, { stdio: ['ignore', 'pipe', 'ignore'] })
    const exited = once(child, 'exit')
    const kill = (): void => void child.kill('SIGKILL')
    process.once('exit', kill)
    this.#processes.defer(async () => {
      process.off('exit', kill)
      kill()
      await exited
    })
    const isReady = await Promise.race([once(child.stdout, 'data').then(() => true), exited.then(() => false)])
    if (!isReady) throw new Error(`${words.join(' ')} exited before it was ready`)
  }
}
