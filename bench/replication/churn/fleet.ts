/** The processes of the churn benchmark: hosts that run `skein up`, and workers that run the jobs. */
import { fork, spawn, type ChildProcess } from 'node:child_process'
import { once } from 'node:events'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { text } from 'node:stream/consumers'
import { fileURLToPath } from 'node:url'
import type { SkeinClient } from '@skein/client'
import { connect } from '@skein/client/node'
import { newJoinToken } from '../../../src/index.ts'
import type { Job, JobReport } from './job.ts'

const program = fileURLToPath(new URL('../../../bin/skein.js', import.meta.url))

export interface ChurnHost {
  readonly address: string
  readonly url: string
  readonly client: SkeinClient
}

export class ChurnFleet implements AsyncDisposable {
  readonly hosts: ChurnHost[] = []
  readonly joinToken: string = newJoinToken()
  readonly #dir: string
  readonly #children: ChildProcess[] = []
  readonly #workers: ChildProcess[] = []
  readonly #running = new Map<number, PromiseWithResolvers<JobReport>>()

  constructor(dir: string) {
    this.#dir = dir
  }

  #skein(args: readonly string[]): ChildProcess {
    const inherited = Object.entries(process.env).filter(([name]) => !name.startsWith('SKEIN_'))
    const env = { ...Object.fromEntries(inherited), SKEIN_JOIN_TOKEN: this.joinToken }
    const child = spawn(process.execPath, [program, ...args], {
      cwd: this.#dir,
      env,
      stdio: ['ignore', 'pipe', 'pipe'],
    })
    this.#children.push(child)
    return child
  }

  async addHost(): Promise<void> {
    const name = `host-${this.hosts.length}`
    const seeds = this.hosts.flatMap(({ address }) => ['--join', address])
    const addresses = ['--listen', '127.0.0.1:0', '--http', '127.0.0.1:0', '--http-auth', 'none']
    const child = this.#skein(['up', '--json', '--dir', join(this.#dir, name), '--name', name, ...addresses, ...seeds])
    const log = text(child.stderr as NodeJS.ReadableStream)
    for await (const line of createInterface(child.stdout as NodeJS.ReadableStream)) {
      const { http: url, listen } = JSON.parse(line) as { readonly http: string; readonly listen: readonly [string] }
      this.hosts.push({ address: listen[0], url, client: await connect({ node: url, timeoutMs: 60_000 }) })
      return
    }
    throw new Error(`${name} did not start: ${await log}`)
  }

  addWorker(): void {
    const worker = this.#fork()
    worker.on('message', (report: JobReport) => {
      this.#running.get(report.number)?.resolve(report)
      this.#running.delete(report.number)
    })
    worker.on('exit', (code, signal) => {
      for (const { reject } of this.#running.values()) reject(new Error(`a worker exited with ${code ?? signal}`))
    })
    this.#workers.push(worker)
  }

  #fork(): ChildProcess {
    const env = { NODE_COMPILE_CACHE: join(this.#dir, 'compile-cache'), ...process.env }
    const child = fork(fileURLToPath(new URL('job.ts', import.meta.url)), { env })
    this.#children.push(child)
    return child
  }

  run(job: Job): Promise<JobReport> {
    if (job.hasOwnProcess) return this.#runInProcess(job)
    const result = Promise.withResolvers<JobReport>()
    this.#running.set(job.number, result)
    this.#workers[job.number % this.#workers.length]?.send(job)
    return result.promise
  }

  async #runInProcess(job: Job): Promise<JobReport> {
    const child = this.#fork()
    let report: JobReport | undefined
    child.on('message', (message: JobReport) => (report = message))
    child.send(job)
    const [code, signal] = (await once(child, 'close')) as [number | null, string | null]
    if (report === undefined || signal !== 'SIGKILL') throw new Error(`job ${job.number} exited with ${code ?? signal}`)
    return report
  }

  /** Runs a command of `skein` against a host. */
  async command({ url }: ChurnHost, name: string): Promise<{ readonly code: number; readonly output: string }> {
    const child = this.#skein([name, '--node', url])
    const streams = [child.stdout, child.stderr].map((stream) => text(stream as NodeJS.ReadableStream))
    const [code] = (await once(child, 'close')) as [number | null]
    return { code: code ?? 1, output: (await Promise.all(streams)).join('') }
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await Promise.all(this.hosts.map(({ client }) => client.close({ timeoutMs: 0 })))
    const running = this.#children.filter(({ exitCode, signalCode }) => exitCode === null && signalCode === null)
    for (const child of running) child.kill('SIGKILL')
    await Promise.all(running.map((child) => once(child, 'exit')))
  }
}
