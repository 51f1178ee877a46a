/** RPC from a process to its child. */
import { spawn, type ChildProcess } from 'node:child_process'
import { once } from 'node:events'
import { tmpdir } from 'node:os'
import { join } from 'node:path'

/** Hundreds of processes run the same code, so they share Node's compile cache. */
const compiled = join(tmpdir(), 'node-compile-cache')

type Handlers = Readonly<Record<string, (input: never) => Promise<unknown>>>

interface Call {
  readonly id: number
  readonly name: string
  readonly input: unknown
}

interface CallResponse {
  readonly id: number
  readonly value?: unknown
  readonly error?: string
}

/** Serves the parent's calls. The process exits when its parent does. */
export function serveCalls(handlers: Handlers): void {
  process.on('message', ({ id, name, input }: Call) => {
    const handler = handlers[name] as (input: unknown) => Promise<unknown>
    handler(input).then(
      (value) => process.send?.({ id, value } satisfies CallResponse),
      (error: unknown) => process.send?.({ id, error: String(error) } satisfies CallResponse),
    )
  })
  process.on('disconnect', () => process.exit())
}

/** `Calls` is the type of the handlers in the other process. */
export class ChildRpc<Calls extends Handlers> {
  readonly #child: ChildProcess
  readonly #waiting = new Map<number, PromiseWithResolvers<unknown>>()
  #lastId = 0

  /** `command` must start a program that passes its IPC channel on to Node. */
  constructor(command: readonly string[]) {
    const [program = '', ...args] = command
    this.#child = spawn(program, args, {
      env: { ...process.env, NODE_COMPILE_CACHE: compiled },
      stdio: ['ignore', 'ignore', 'inherit', 'ipc'],
    })
    this.#child.on('message', ({ id, value, error }: CallResponse) => {
      const waiting = this.#waiting.get(id)
      this.#waiting.delete(id)
      if (error === undefined) waiting?.resolve(value)
      else waiting?.reject(new Error(error))
    })
    this.#child.once('exit', () => {
      for (const { reject } of this.#waiting.values()) reject(new Error(`${command.join(' ')} has exited`))
    })
  }

  call<Name extends keyof Calls & string>(name: Name, input: Parameters<Calls[Name]>[0]): ReturnType<Calls[Name]> {
    const id = ++this.#lastId
    const waiting = Promise.withResolvers<unknown>()
    this.#waiting.set(id, waiting)
    this.#child.send({ id, name, input } satisfies Call, (error) => {
      if (error !== null) waiting.reject(error)
    })
    return waiting.promise as ReturnType<Calls[Name]>
  }

  async kill(): Promise<void> {
    if (this.#child.exitCode !== null || this.#child.signalCode !== null) return
    const ended = once(this.#child, 'exit')
    this.#child.kill('SIGKILL')
    await ended
  }
}
