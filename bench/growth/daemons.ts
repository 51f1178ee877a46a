/** Real daemons with a join token, whose links to each other pass through proxies that count, slow down and cut them. */
import { execFileSync, spawn, type ChildProcess } from 'node:child_process'
import { once } from 'node:events'
import { mkdtemp, rm } from 'node:fs/promises'
import { request } from 'node:http'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import { setTimeout as sleep } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import { connect } from '../../packages/client/index.ts'
import type { LinkRule } from '../../packages/testing/cluster/network.ts'
import { Proxies } from '../../packages/testing/cluster/proxies.ts'
import { freePort } from '../../test/cluster/ports.ts'
import type { ProbeRequest, Usage } from './probe.ts'

export const program = fileURLToPath(new URL('../../bin/skein.js', import.meta.url))
const probe = new URL('probe.ts', import.meta.url).href
/** Only ends a hang. */
const maxWaitMs = 600_000
/** All links have the same rule, so the proxies need not know which daemon dials. */
const anyDialler = -1

export interface HttpResponse {
  /** 0 if the daemon does not listen. */
  readonly status: number
  readonly text: string
}

export async function until(condition: () => boolean | Promise<boolean>, what: string): Promise<void> {
  for (const endMs = Date.now() + maxWaitMs; !(await condition()); await sleep(50)) {
    if (Date.now() > endMs) throw new Error(`timed out waiting for ${what}`)
  }
}

/** Calls `work` with the numbers below `count`, `width` of them at a time. */
export async function pump(count: number, width: number, work: (index: number) => PromiseLike<unknown>): Promise<void> {
  let next = 0
  const worker = async (): Promise<void> => {
    while (next < count) await work(next++)
  }
  await Promise.all(Array.from({ length: width }, worker))
}

export class Daemon {
  readonly dir: string
  readonly #child: ChildProcess
  readonly #socket: string

  constructor(child: ChildProcess, dir: string) {
    this.dir = dir
    this.#child = child
    this.#socket = join(dir, 'node.sock')
  }

  get #hasExited(): boolean {
    return this.#child.exitCode !== null || this.#child.signalCode !== null
  }

  get(path: string): Promise<HttpResponse> {
    return new Promise((resolve) => {
      const fail = (): void => resolve({ status: 0, text: '' })
      request({ socketPath: this.#socket, path }, (response) => {
        text(response).then((body) => resolve({ status: response.statusCode ?? 0, text: body }), fail)
      })
        .on('error', fail)
        .end()
    })
  }

  /** Waits until a GET of the path succeeds, such as `/readyz`. */
  answers(path: string): Promise<void> {
    return until(async () => {
      if (this.#hasExited) throw new Error(`the daemon in ${this.dir} has exited`)
      return (await this.get(path)).status === 200
    }, path)
  }

  /** Waits until this daemon has the Merkle root that the other has for a space. */
  equals(other: Daemon, space: string): Promise<void> {
    return until(async () => {
      const root = await this.#root(space)
      return root !== undefined && root === (await other.#root(space))
    }, `equal replicas of ${space}`)
  }

  async #root(space: string): Promise<string | undefined> {
    const response = await this.get(`/v1/spaces/${space}`)
    return response.status === 200 ? (JSON.parse(response.text) as { readonly root: string }).root : undefined
  }

  connect(): ReturnType<typeof connect> {
    return connect({ node: `unix:${this.#socket}`, agent: 'bench', timeoutMs: maxWaitMs })
  }

  /** Returns what the daemon has used since the previous call. */
  async usage(): Promise<Usage> {
    const response = once(this.#child, 'message') as Promise<[Usage]>
    this.#child.send('usage' satisfies ProbeRequest)
    return (await response)[0]
  }

  watchLiveMemory(): void {
    this.#child.send('watch live memory' satisfies ProbeRequest)
  }

  async stop(signal: 'SIGTERM' | 'SIGKILL' = 'SIGTERM'): Promise<void> {
    if (this.#hasExited) return
    this.#child.kill(signal)
    await once(this.#child, 'exit')
  }
}

/** The ports of a host, which stay the same when its daemon restarts. */
interface Ports {
  readonly listen: number
  readonly proxy: number
}

export class Daemons implements AsyncDisposable {
  readonly dir: string
  readonly #proxies = new Proxies()
  readonly #ports = new Map<number, Ports>()
  readonly #started: Daemon[] = []
  #rule: Partial<LinkRule> = {}

  private constructor(dir: string) {
    this.dir = dir
  }

  static async open(): Promise<Daemons> {
    const daemons = new Daemons(await mkdtemp(join(tmpdir(), 'skein-bench-')))
    execFileSync(process.execPath, [program, 'join-token', 'new', daemons.#tokenFile], { stdio: 'ignore' })
    return daemons
  }

  get #tokenFile(): string {
    return join(this.dir, 'join.token')
  }

  /** The bytes that all links have carried so far, in both directions. */
  get wireBytes(): number {
    return this.#proxies.stats.bytes
  }

  /** Changes the rule of all links, in both directions. */
  shape(rule: Partial<LinkRule>): void {
    for (const host of this.#ports.keys()) {
      this.#proxies.set(anyDialler, host, rule)
      this.#proxies.set(host, anyDialler, rule)
    }
    this.#rule = { ...this.#rule, ...rule }
  }

  /** Starts or restarts the daemon of a host, and waits until it listens. Every other host joins host 0. */
  async start(host: number, ...flags: string[]): Promise<Daemon> {
    const dir = join(this.dir, `host-${host}`)
    const { listen, proxy } = await this.#portsOf(host)
    const settings = {
      dir,
      name: `host-${host}`,
      listen: `127.0.0.1:${listen}`,
      advertise: `ws://127.0.0.1:${proxy}`,
      ...(host > 0 && { join: `ws://127.0.0.1:${(await this.#portsOf(0)).proxy}` }),
      'join-token-file': this.#tokenFile,
      http: 'none',
      log: 'error',
    }
    const args = Object.entries(settings).flatMap(([flag, value]) => [`--${flag}`, value])
    const child = spawn(process.execPath, ['--import', probe, program, 'up', ...args, ...flags], {
      env: { ...process.env, HOME: this.dir },
      cwd: this.dir,
      stdio: ['ignore', 'ignore', 'inherit', 'ipc'],
    })
    const daemon = new Daemon(child, dir)
    this.#started.push(daemon)
    await daemon.answers('/healthz')
    return daemon
  }

  async #portsOf(host: number): Promise<Ports> {
    const known = this.#ports.get(host)
    if (known !== undefined) return known
    const ports = { listen: await freePort(), proxy: await this.#proxies.listen(anyDialler, host) }
    this.#proxies.forward(host, ports.listen)
    this.#ports.set(host, ports)
    this.shape(this.#rule)
    return ports
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const daemon of this.#started) await daemon.stop('SIGKILL')
    await this.#proxies.close()
    await rm(this.dir, { recursive: true, force: true, maxRetries: 5 })
  }
}
