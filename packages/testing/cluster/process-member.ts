/** A node of a cluster that runs as a process of `skein up`, with a client that is connected to it. */
import { spawn, type ChildProcess, type StdioOptions } from 'node:child_process'
import { once } from 'node:events'
import { closeSync, existsSync, mkdirSync, openSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { fileURLToPath } from 'node:url'
import type { SkeinClient } from '@skein/client'
import { connectAsGiven } from '@skein/client/node'
import type { OpenOptions } from '@skein/core'
import { asFields, asString, errorTable, SkeinError, tryParseJson, type ErrorCode } from '@skein/core/base'
import { operatorTokenPath } from '@skein/core/data-dir'
import type { ClusterMember } from './member-interface.ts'
import type { NodeEndpoint } from './network.ts'
import type { Reaper } from './reaper.ts'

/** The options of `openNode` that apply to a process. `agent` applies to its client, and the others become flags. */
export const processOptions = ['agent', 'name', 'zone', 'spaces', 'durability', 'log', 'cacheBytes'] as const

export type ProcessNodeOptions = Pick<OpenOptions, (typeof processOptions)[number]> & {
  /** Further arguments for `skein up`, which override the cluster's flags of the same name. Paths must be absolute. */
  readonly args?: readonly string[]
}

export interface ProcessMemberConfig {
  readonly index: number
  /** The directory for the node's data directory, key file and log. */
  readonly home: string
  /** Without `advertise`, peers dial the address that the node binds. */
  readonly endpoint: Omit<NodeEndpoint, 'advertise'> & { readonly advertise: string | undefined }
  readonly joinToken: string | undefined
  readonly reaper: Reaper
  readonly options: ProcessNodeOptions
}

/** How to run the command line of Skein. */
export interface Launcher {
  /** The executable and its arguments, up to the subcommand. */
  readonly command: readonly string[]
  readonly environment: Readonly<Record<string, string>>
  /** Opens an IPC channel to the process, for `ask`. */
  readonly hasChannel?: boolean
}

/** The line that `skein up --json` prints once it is ready. */
interface ReadyLine {
  readonly node: string
  readonly http: string
  readonly listen: readonly string[]
  readonly socket?: string
}

/** These timeouts only end a hang. Several nodes that start together on a busy machine can take 40 s. */
const startTimeoutMs = 120_000
const stopTimeoutMs = 60_000
const askTimeoutMs = 60_000
/** How much of a node's log an error quotes. */
const quotedLogLines = 10

export class ProcessMember implements ClusterMember<SkeinClient> {
  readonly index: number
  readonly home: string
  readonly logFile: string
  readonly keyFile: string
  dataDir: string
  failure: SkeinError | undefined
  readonly #config: ProcessMemberConfig
  #process: { readonly child: ChildProcess; readonly exited: Promise<string> } | undefined
  #ready: ReadyLine | undefined
  #client: SkeinClient | undefined
  #isRunning = false

  constructor(config: ProcessMemberConfig) {
    this.#config = config
    this.index = config.index
    this.home = config.home
    this.dataDir = join(config.home, 'data')
    this.logFile = join(config.home, 'log')
    this.keyFile = join(config.home, 'join.token')
    mkdirSync(config.home, { recursive: true })
    if (config.joinToken !== undefined) writeFileSync(this.keyFile, `${config.joinToken}\n`, { mode: 0o600 })
  }

  get handle(): SkeinClient {
    if (this.#client === undefined) throw new SkeinError('closed', `node ${this.index} has not been started`)
    return this.#client
  }

  get id(): string {
    return this.#ready?.node ?? ''
  }

  get address(): string {
    return this.#config.endpoint.advertise ?? this.#ready?.listen[0] ?? ''
  }

  get url(): string | undefined {
    return this.#isRunning ? this.#ready?.http : undefined
  }

  /** The Unix socket of the HTTP API, once the node has started. */
  get socketPath(): string | undefined {
    return this.#ready?.socket
  }

  get token(): string | undefined {
    const file = operatorTokenPath(this.dataDir)
    return existsSync(file) ? readFileSync(file, 'utf8').trim() : undefined
  }

  get pid(): number | undefined {
    return this.#process?.child.pid
  }

  get isRunning(): boolean {
    return this.#isRunning
  }

  get spaces(): OpenOptions['spaces'] {
    return this.#config.options.spaces
  }

  async start(): Promise<void> {
    const { endpoint, options } = this.#config
    this.failure = undefined
    try {
      const ready = await this.#spawn()
      this.#ready = ready
      endpoint.bound(ready.listen[0])
      const token = ready.socket === undefined ? this.token : undefined
      this.#client = await connectAsGiven({
        ...(token !== undefined && { token }),
        node: ready.socket === undefined ? ready.http : `unix:${ready.socket}`,
        timeoutMs: startTimeoutMs,
        ...(options.agent !== undefined && { agent: options.agent }),
      })
      this.#isRunning = true
    } catch (error) {
      await this.kill()
      throw error
    }
  }

  async stop(): Promise<void> {
    try {
      await this.#client?.close()
    } finally {
      await this.#end('SIGTERM')
    }
  }

  async kill(): Promise<void> {
    // Losing the writes that were not awaited is what a kill is meant to do.
    await Promise.all([this.#end('SIGKILL'), this.#client?.close({ timeoutMs: 0 }).catch(() => undefined)])
  }

  /** Sends a request to a module that the launcher has preloaded, and returns its response. One at a time. */
  async ask(request: string): Promise<unknown> {
    if (this.#process === undefined) throw this.#error('is not running')
    const { child, exited } = this.#process
    const response = once(child, 'message', { signal: AbortSignal.timeout(askTimeoutMs) })
    child.send(request)
    const outcome = await Promise.race([response, exited])
    if (typeof outcome === 'string') throw this.#error(outcome)
    return outcome[0]
  }

  /** Returns the launcher for the next start. `program` is the main module of the command line. */
  protected launcher(program: string = fileURLToPath(import.meta.resolve('@skein/cli/main'))): Launcher {
    return {
      command: [process.execPath, '--import', import.meta.resolve('@skein/testing/redirect-dials'), program],
      environment: { CLUSTER_REDIRECTS: JSON.stringify(this.#config.endpoint.redirects) },
    }
  }

  #arguments(): string[] {
    const { endpoint, joinToken, options } = this.#config
    const { name, zone, spaces, durability, log = {}, cacheBytes, args = [] } = options
    const flags = {
      dir: this.dataDir,
      http: '127.0.0.1:0',
      transport: endpoint.transport,
      listen: endpoint.listen,
      advertise: endpoint.advertise,
      join: endpoint.join,
      'join-token-file': joinToken === undefined ? undefined : this.keyFile,
      name,
      zone,
      spaces: spaces === 'all' ? undefined : spaces,
      durability,
      'cache-bytes': cacheBytes,
      'retention-ms': log.retentionMs,
      'retention-bytes': log.retentionBytes,
      'audit-ms': log.auditMs,
      'tasks-ms': log.tasksMs,
    }
    const generated = Object.entries(flags)
      .filter(([flag]) => !args.some((arg) => arg.split('=')[0] === `--${flag}`))
      .flatMap(([flag, values = []]) => [values].flat().flatMap((value) => [`--${flag}`, String(value)]))
    return ['up', '--json', ...generated, ...args]
  }

  /** Starts the process, and resolves once it reports that it is ready. */
  async #spawn(): Promise<ReadyLine> {
    const { command, environment, hasChannel = false } = this.launcher()
    const [executable = '', ...args] = [...command, ...this.#arguments()]
    // The node must not pick up the user's settings from `SKEIN_` variables, or from a file in the working directory.
    const inherited = Object.entries(process.env).filter(([name]) => !name.startsWith('SKEIN_'))
    const env = { ...Object.fromEntries(inherited), ...environment }
    const log = openSync(this.logFile, 'a')
    const stdio: StdioOptions = hasChannel ? ['ignore', 'pipe', log, 'ipc'] : ['ignore', 'pipe', log]
    const child = spawn(executable, args, { cwd: this.home, env, stdio, windowsHide: true })
    closeSync(log)
    this.#config.reaper.watch(child)
    const exited = new Promise<string>((resolve) => {
      child.once('exit', (code, signal) => resolve(`exited with ${code ?? signal}`))
      child.once('error', ({ message }) => resolve(`could not be spawned: ${message}`))
    })
    this.#process = { child, exited }
    void exited.then((outcome) => this.#onExit(outcome))

    const timer = setTimeout(() => child.kill('SIGKILL'), startTimeoutMs)
    const line = await firstLine(child.stdout as NodeJS.ReadableStream)
    clearTimeout(timer)
    if (line === undefined) throw this.#error(`${await exited} before it was ready`)
    const fields = asFields(tryParseJson(line))
    if (typeof fields['node'] === 'string') return fields as unknown as ReadyLine
    // The command line reports a failure as `{ code, message }`. Its own codes, such as `usage`, are not in the table.
    const code = asString(fields['code']) ?? ''
    const message = `node ${this.index} did not start: ${asString(fields['message']) ?? line}`
    throw new SkeinError(Object.hasOwn(errorTable, code) ? (code as ErrorCode) : 'invalid_argument', message)
  }

  #onExit(outcome: string): void {
    this.#process = undefined
    this.#config.endpoint.bound(undefined)
    if (!this.#isRunning) return
    this.#isRunning = false
    this.failure = this.#error(`${outcome} unexpectedly`)
    // Otherwise the client would queue its requests forever.
    void this.#client?.close({ timeoutMs: 0 })
  }

  async #end(signal: 'SIGTERM' | 'SIGKILL'): Promise<void> {
    this.#isRunning = false
    if (this.#process === undefined) return
    const { child, exited } = this.#process
    child.kill(signal)
    const timer = setTimeout(() => child.kill('SIGKILL'), stopTimeoutMs)
    await exited
    clearTimeout(timer)
  }

  #error(what: string): SkeinError {
    const message = `node ${this.index} ${what}. Its log ends with:\n${lastLines(this.logFile)}`
    return new SkeinError('peer_unreachable', message, { node: this.index })
  }
}

/** Resolves with the first line of a stream, or undefined if it ends without one. Later lines are discarded. */
function firstLine(input: NodeJS.ReadableStream): Promise<string | undefined> {
  return new Promise((resolve) => {
    createInterface({ input })
      .once('line', resolve)
      .once('close', () => resolve(undefined))
  })
}

function lastLines(file: string): string {
  try {
    return readFileSync(file, 'utf8').trimEnd().split('\n').slice(-quotedLogLines).join('\n')
  } catch (error) {
    return (error as Error).message
  }
}
