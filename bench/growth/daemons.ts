/** Daemons with a join token that start one after another, each with `probe.ts` preloaded. */
import { readdirSync, statSync } from 'node:fs'
import { mkdtemp, rm } from 'node:fs/promises'
import { request } from 'node:http'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import { setTimeout as sleep } from 'node:timers/promises'
import { newJoinToken } from '@skein/core'
import { connect } from '../../packages/client/index.ts'
import { Daemon } from '../../test/cluster/daemon.ts'
import type { ProbeRequest, Usage } from './probe.ts'

const probe = new URL('probe.ts', import.meta.url)
/** Only ends a hang. */
const maxWaitMs = 600_000

export interface HttpResponse {
  /** 0 if the daemon does not listen. */
  readonly status: number
  readonly text: string
}

async function until(condition: () => boolean | Promise<boolean>, what: string): Promise<void> {
  for (const endMs = Date.now() + maxWaitMs; !(await condition()); await sleep(50)) {
    if (Date.now() > endMs) throw new Error(`timed out waiting for ${what}`)
  }
}

export function diskMb(dir: string): number {
  const files = readdirSync(dir, { recursive: true, encoding: 'utf8' })
  // A compaction may remove a file meanwhile.
  return files.reduce((sum, file) => sum + (statSync(join(dir, file), { throwIfNoEntry: false })?.size ?? 0), 0) / 1e6
}

/** Calls `work` with the numbers below `count`, `width` of them at a time. */
export async function pump(count: number, width: number, work: (index: number) => PromiseLike<unknown>): Promise<void> {
  let next = 0
  const worker = async (): Promise<void> => {
    while (next < count) await work(next++)
  }
  await Promise.all(Array.from({ length: width }, worker))
}

export class ProbedDaemon extends Daemon {
  get(path: string): Promise<HttpResponse> {
    return new Promise((resolve) => {
      const fail = (): void => resolve({ status: 0, text: '' })
      request({ socketPath: this.socketPath, path }, (response) => {
        text(response).then((body) => resolve({ status: response.statusCode ?? 0, text: body }), fail)
      })
        .on('error', fail)
        .end()
    })
  }

  /** Waits until a GET of the path succeeds, such as `/readyz`. */
  answers(path: string): Promise<void> {
    return until(async () => {
      if (this.failure !== undefined) throw this.failure
      return (await this.get(path)).status === 200
    }, path)
  }

  /** Waits until this daemon has the Merkle root that the other has for a space. */
  equals(other: ProbedDaemon, space: string): Promise<void> {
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
    return connect({ node: `unix:${this.socketPath}`, agent: 'bench', timeoutMs: maxWaitMs })
  }

  /** Returns what the daemon has used since the previous call. */
  async usage(): Promise<Usage> {
    return (await this.ask('usage' satisfies ProbeRequest)) as Usage
  }

  async watchLiveMemory(): Promise<void> {
    await this.ask('watch live memory' satisfies ProbeRequest)
  }
}

export class Daemons implements AsyncDisposable {
  readonly dir: string
  readonly #joinToken = newJoinToken()
  readonly #started = new AsyncDisposableStack()
  #seed = ''

  private constructor(dir: string) {
    this.dir = dir
  }

  static async open(): Promise<Daemons> {
    return new Daemons(await mkdtemp(join(tmpdir(), 'skein-bench-')))
  }

  /** Starts the daemon of a host with the data that it had, and waits until it listens. Every other host joins host 0. */
  async start(host: number): Promise<ProbedDaemon> {
    const name = `host-${host}`
    const options = { name, probe, joinToken: this.#joinToken, join: host === 0 ? [] : [this.#seed] }
    const daemon = this.#started.use(new ProbedDaemon(join(this.dir, name), options))
    await daemon.start()
    if (host === 0) this.#seed = daemon.address
    return daemon
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#started.disposeAsync()
    await rm(this.dir, { recursive: true, force: true, maxRetries: 5 })
  }
}
