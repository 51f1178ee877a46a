/** The test's handle on a child process. */
import { fork, type ChildProcess } from 'node:child_process'
import { fileURLToPath } from 'node:url'
import type { CommandResponse, Request } from './commands.ts'

/** A process that does not respond within this time is considered hung. */
const timeoutMs = 60_000

const running = new Set<ChildProcess>()
process.on('exit', () => {
  for (const child of running) child.kill('SIGKILL')
})

type Method = (...args: never) => Promise<unknown>

/** `Commands` is the type of the commands that the child serves. */
export class Worker<Commands extends { readonly [Name in keyof Commands]: Method }> {
  readonly #child: ChildProcess
  readonly #waiting = new Map<number, PromiseWithResolvers<unknown>>()
  readonly #died: Promise<unknown>
  #number = 0

  /** `config` is the child's configuration. */
  constructor(program: URL, config: object) {
    this.#child = fork(fileURLToPath(program), [JSON.stringify(config)], {
      stdio: ['ignore', 'ignore', 'pipe', 'ipc'],
    })
    running.add(this.#child)
    // A request to a process that has just been killed fails here. The `close` handler rejects it.
    this.#child.on('error', () => undefined)
    let errors = ''
    this.#child.stderr?.setEncoding('utf8').on('data', (text: string) => (errors += text))
    this.#child.on('message', ({ number, result, error }: CommandResponse) => {
      const waiting = this.#waiting.get(number)
      if (error === undefined) waiting?.resolve(result)
      else waiting?.reject(new Error(error))
    })
    this.#died = new Promise((resolve) => {
      this.#child.once('close', (code, signal) => {
        running.delete(this.#child)
        const end = new Error(`the process exited with ${code ?? signal}: ${errors}`)
        for (const { reject } of this.#waiting.values()) reject(end)
        resolve(signal)
      })
    })
  }

  async call<Name extends keyof Commands & string>(
    command: Name,
    ...args: Parameters<Commands[Name]>
  ): Promise<Awaited<ReturnType<Commands[Name]>>> {
    const number = ++this.#number
    const waiting = Promise.withResolvers<unknown>()
    this.#waiting.set(number, waiting)
    const timer = setTimeout(() => waiting.reject(new Error(`${command} timed out`)), timeoutMs)
    this.#child.send({ number, command, args } satisfies Request)
    try {
      return (await waiting.promise) as Awaited<ReturnType<Commands[Name]>>
    } finally {
      clearTimeout(timer)
      this.#waiting.delete(number)
    }
  }

  get isKilled(): boolean {
    return this.#child.signalCode === 'SIGKILL'
  }

  /** Suspends or resumes the process. */
  suspend(isSuspended: boolean): void {
    this.#child.kill(isSuspended ? 'SIGSTOP' : 'SIGCONT')
  }

  async kill(): Promise<void> {
    this.#child.kill('SIGKILL')
    await this.#died
  }
}
