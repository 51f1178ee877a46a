/**
 * A node process of `skein/testing`, extended for Skein's own suites. It can run another version or patched sources, in
 * a network namespace or with a wrong clock. It can be paused, and it takes raw HTTP requests.
 */
import { existsSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { Agent } from 'node:http'
import { stripTypeScriptTypes } from 'node:module'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import {
  ProcessMember,
  type Launcher,
  type ProcessMemberConfig,
} from '../../packages/testing/cluster/process-member.ts'
import { daemonHeapOptions } from '../../packages/client/local/start-node.ts'
import { healthyTimeoutMs, httpRequest, type HttpEndpoint, type RequestOutcome } from './http.ts'

export const currentProgram: string = fileURLToPath(new URL('../../packages/cli/main.ts', import.meta.url))

export interface TestMemberSettings {
  readonly alteration: string | undefined
  /** The network namespace in which the node runs. */
  readonly namespace: string | undefined
  readonly hasAdjustableClock: boolean
  readonly hasMemoryProbe: boolean
}

export interface Memory {
  /** The heap and the buffers that are left after a garbage collection. */
  readonly retainedBytes: number
  /** The highest resident size since the process started. */
  readonly peakBytes: number
}

export class TestMember extends ProcessMember {
  /** The number of times that the node has been started. */
  run = 0
  /** The source patch for the following starts; see alterations.ts. */
  alteration: string | undefined
  /** The main module of the command line for the following starts. */
  program: string = currentProgram
  readonly #settings: TestMemberSettings
  readonly #earlierCrashes: string[] = []
  #http: HttpEndpoint | undefined

  constructor(config: ProcessMemberConfig, settings: TestMemberSettings) {
    super(config)
    this.#settings = settings
    this.alteration = settings.alteration
  }

  /** The path of the node's Unix socket, which stays the same across restarts. */
  get socket(): string {
    return join(this.dataDir, 'node.sock')
  }

  /** A namespace has its own loopback interface, so a node in one can only be reached through its Unix socket. */
  override get url(): string | undefined {
    return this.isRunning && this.#settings.namespace !== undefined ? `unix:${this.socket}` : super.url
  }

  /** Describes every exit that the test did not cause. */
  get crashes(): string[] {
    return [...this.#earlierCrashes, ...(this.failure === undefined ? [] : [this.failure.message])]
  }

  override async start(): Promise<void> {
    if (this.failure !== undefined) this.#earlierCrashes.push(this.failure.message)
    this.#http?.agent.destroy()
    this.#http = undefined
    this.run++
    await super.start()
    const agent = new Agent({ keepAlive: true })
    const isInNamespace = this.#settings.namespace !== undefined
    this.#http = isInNamespace
      ? { socketPath: this.socket, agent }
      : { port: Number(new URL(this.url ?? '').port), agent }
  }

  override async stop(): Promise<void> {
    this.resume()
    await super.stop()
  }

  pause(): void {
    if (this.pid !== undefined) process.kill(this.pid, 'SIGSTOP')
  }

  resume(): void {
    if (this.pid !== undefined) process.kill(this.pid, 'SIGCONT')
  }

  /** Sets the node's wall clock, relative to that of the machine. */
  skew(offsetMs: number): void {
    writeFileSync(this.#clockFile, String(offsetMs))
  }

  async measureMemory(): Promise<Memory> {
    const file = this.#memoryFile
    rmSync(file, { force: true })
    if (this.pid !== undefined) process.kill(this.pid, 'SIGUSR2')
    for (const endMs = performance.now() + healthyTimeoutMs; !existsSync(file); await sleep(50))
      if (performance.now() > endMs) throw new Error(`node ${this.index} did not report its memory`)
    return JSON.parse(readFileSync(file, 'utf8')) as Memory
  }

  loseDisk(): void {
    rmSync(this.dataDir, { recursive: true, force: true })
  }

  /** Sends an HTTP request, even while the node is shutting down. */
  request(method: string, path: string, options: Parameters<typeof httpRequest>[3] = {}): Promise<RequestOutcome> {
    if (this.#http === undefined || this.pid === undefined) return Promise.resolve({ kind: 'refused' })
    return httpRequest(this.#http, method, path, options)
  }

  protected override launcher(): Launcher {
    const { namespace, hasAdjustableClock, hasMemoryProbe } = this.#settings
    const { command, environment } = super.launcher(this.program)
    const [node = '', ...args] = command
    const preload = (file: string): string[] => ['--import', new URL(file, import.meta.url).href]
    const isInstalled = !this.program.endsWith('.ts')
    const allArgs = [
      ...daemonHeapOptions,
      ...(isInstalled ? [] : preload('../support/resolve-sources.ts')),
      ...(this.alteration === undefined ? [] : preload('altered.ts')),
      ...(hasAdjustableClock ? preload('clock.ts') : []),
      ...(hasMemoryProbe ? preload('memory-probe.ts') : []),
      ...args,
    ]
    return {
      command: [
        ...(namespace === undefined ? [] : ['ip', 'netns', 'exec', namespace]),
        node,
        ...(isInstalled ? allArgs.map(withoutTypes) : allArgs),
      ],
      environment: {
        ...environment,
        SKEIN_HTTP_AUTH: 'none',
        // As the systemd unit and the image start it.
        ...(isInstalled && { MALLOC_ARENA_MAX: '1' }),
        ...(this.alteration !== undefined && { TEST_ALTERATION: this.alteration }),
        ...(hasAdjustableClock && { TEST_CLOCK: this.#clockFile }),
        ...(hasMemoryProbe && { TEST_MEMORY: this.#memoryFile }),
      },
    }
  }

  get #memoryFile(): string {
    return join(this.home, 'memory.json')
  }

  get #clockFile(): string {
    return join(this.home, 'clock')
  }
}

/**
 * Replaces the URL of a TypeScript preload by one that contains its JavaScript, and leaves other arguments as they are.
 * A single TypeScript file makes Node.js load its type stripper, whose 12 MB would count as the memory of the node.
 */
function withoutTypes(arg: string): string {
  if (!arg.endsWith('.ts')) return arg
  return `data:text/javascript,${encodeURIComponent(stripTypeScriptTypes(readFileSync(new URL(arg), 'utf8')))}`
}
