/**
 * A single node process of the cluster kit, for what `cluster()` cannot do: links without a proxy, nodes that join
 * later, another build, or a probe inside the process. It does not outlive this process.
 */
import { daemonHeapOptions } from '../../packages/client/local/start-node.ts'
import { fileURLToPath } from 'node:url'
import { ProcessMember, type Launcher, type ProcessNodeOptions } from '../../packages/testing/cluster/process-member.ts'
import { Reaper } from '../../packages/testing/cluster/reaper.ts'

export const skeinProgram: string = fileURLToPath(new URL('../../bin/skein.js', import.meta.url))

export interface DaemonOptions extends ProcessNodeOptions {
  /** The `host:port` for peers. The default is a free port, which changes with each start. */
  readonly listen?: string
  readonly advertise?: string
  readonly join?: readonly string[]
  /** Without a join token, links have no TLS. */
  readonly joinToken?: string
  /** The command line to run instead of `skeinProgram`. */
  readonly program?: string
  /** A module that is preloaded into the process, and responds to `ask`. */
  readonly probe?: URL
  readonly environment?: Launcher['environment']
}

export class Daemon extends ProcessMember implements AsyncDisposable {
  readonly #options: DaemonOptions
  readonly #reaper: Reaper

  /** `home` holds the data directory and the log. It may be that of an earlier daemon, and the caller removes it. */
  constructor(home: string, options: DaemonOptions = {}) {
    const { listen = '127.0.0.1:0', advertise, join = [], joinToken } = options
    const endpoint = { transport: 'ws', listen, advertise, join, redirects: {}, bound: () => undefined } as const
    const reaper = new Reaper(undefined)
    super({ index: 0, home, endpoint, joinToken, reaper, options })
    this.#options = options
    this.#reaper = reaper
  }

  /** Starts a new daemon and returns it, or disposes of it if it does not start. */
  async started(): Promise<this> {
    try {
      await this.start()
      return this
    } catch (error) {
      await this[Symbol.asyncDispose]()
      throw error
    }
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.kill()
    await this.#reaper.close()
  }

  protected override launcher(): Launcher {
    const { program = skeinProgram, probe, environment = {} } = this.#options
    const preload = probe === undefined ? [] : ['--import', probe.href]
    return {
      command: [process.execPath, ...daemonHeapOptions, ...preload, program],
      environment,
      hasChannel: probe !== undefined,
    }
  }
}
