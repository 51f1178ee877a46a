/** Terminals of one user, to run commands of a page in them as they are written. */
import { spawn, type ChildProcess } from 'node:child_process'
import { text } from 'node:stream/consumers'
import { setTimeout as sleep } from 'node:timers/promises'

/** Without an init process, a process that has ended may stay in its group. */
const endMs = 10_000
const pollMs = 50

export class Terminals implements AsyncDisposable {
  readonly #folder: string
  readonly #env: NodeJS.ProcessEnv
  readonly #begun: ChildProcess[] = []

  constructor(folder: string, env: NodeJS.ProcessEnv) {
    this.#folder = folder
    this.#env = env
  }

  /** Runs the commands to their end, and returns what they print. */
  async run(commands: string): Promise<string> {
    const { stdout } = this.#begin(commands)
    return stdout === null ? '' : text(stdout)
  }

  /** Returns what the commands print until a node is ready. It runs on. */
  async up(commands: string): Promise<string> {
    let shown = ''
    for await (const part of this.#begin(commands).stdout ?? []) {
      if ((shown += String(part)).includes('Ctrl-C stops it')) break
    }
    return shown
  }

  /** As Ctrl-C does, in all terminals. */
  async [Symbol.asyncDispose](): Promise<void> {
    for (const { pid = 0 } of this.#begun) {
      isSent(-pid, 'SIGTERM')
      for (let waitedMs = 0; waitedMs < endMs && isSent(-pid, 0); waitedMs += pollMs) await sleep(pollMs)
    }
  }

  #begin(commands: string): ChildProcess {
    const stdio = ['ignore', 'pipe', 'inherit'] as const
    const child = spawn('bash', ['-e', '-c', commands], {
      cwd: this.#folder,
      env: this.#env,
      detached: true,
      stdio: [...stdio],
    })
    this.#begun.push(child)
    return child
  }
}

function isSent(to: number, signal: NodeJS.Signals | 0): boolean {
  try {
    return process.kill(to, signal)
  } catch {
    return false
  }
}
