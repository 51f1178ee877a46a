/**
 * Supervises the agent controller as a child process of `skein-agents up`. With a separate process, a crashing adapter cannot
 * take the node's store down, and only the controller holds the adapters' credentials. The controller is restarted with
 * exponential backoff, and exits with the node.
 */
import { fork, type ChildProcess } from 'node:child_process'
import { once } from 'node:events'
import { createInterface } from 'node:readline'
import type { Loggers } from '@skein/cli/program'

interface ControllerProcessOptions {
  /** Path of the configuration file that has the `agents` section. */
  readonly config: string
  readonly dir: string
  /** The address of the node. */
  readonly node: string
  /** The node's keys and tokens outside its data directory, which agents must neither read nor change. */
  readonly keyFiles: readonly string[]
  readonly log: Loggers
}

const initialBackoffMs = 1_000
const maxBackoffMs = 60_000
/** A controller that has run this long counts as healthy, and the backoff is reset. */
const healthyAfterMs = 60_000
const stopTimeoutMs = 5_000

export class ControllerProcess {
  readonly #options: ControllerProcessOptions
  #child: ChildProcess | undefined
  #restartTimer: NodeJS.Timeout | undefined
  #backoffMs = initialBackoffMs
  #isStopped = false

  constructor(options: ControllerProcessOptions) {
    this.#options = options
    this.#start()
  }

  #start(): void {
    const { config, dir, node, keyFiles, log } = this.#options
    const startedMs = performance.now()
    const args = ['controller', '--config', config, '--dir', dir, '--node', node]
    for (const file of keyFiles) args.push('--hide', file)
    // Remove all `SKEIN_` variables from the controller's environment. They hold the node's settings, including its
    // secrets.
    const env = Object.fromEntries(Object.entries(process.env).filter(([name]) => !name.startsWith('SKEIN_')))
    const child = fork(process.argv[1] ?? '', args, { env, stdio: ['ignore', 'ignore', 'pipe', 'ipc'] })
    this.#child = child
    if (child.stderr !== null)
      createInterface(child.stderr).on('line', (line) => log.node.info({ controller: child.pid }, line))
    child.on('error', (error) => log.node.error({ err: error }, 'failed to start the agent controller'))
    child.on('close', (code, signal) => {
      if (this.#isStopped) return
      if (performance.now() - startedMs > healthyAfterMs) this.#backoffMs = initialBackoffMs
      log.node.warn({ code, signal }, `the agent controller exited; restarting in ${this.#backoffMs / 1_000} s`)
      this.#restartTimer = setTimeout(() => this.#start(), this.#backoffMs)
      this.#backoffMs = Math.min(2 * this.#backoffMs, maxBackoffMs)
    })
  }

  /** Stops the controller. Its agents keep running. */
  async stop(): Promise<void> {
    this.#isStopped = true
    clearTimeout(this.#restartTimer)
    const child = this.#child
    if (child === undefined || child.exitCode !== null || child.signalCode !== null) return
    const ended = once(child, 'close')
    child.kill('SIGTERM')
    const killTimer = setTimeout(() => child.kill('SIGKILL'), stopTimeoutMs)
    await ended
    clearTimeout(killTimer)
  }
}
