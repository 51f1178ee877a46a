/**
 * The Python clients behind the interface of the TypeScript one, so that a scenario is written once. Each call goes to
 * `clients/python/tests/proxied.py`, which makes it under its name in snake case.
 *
 * The calls that a client makes in one turn of the event loop keep their order: asyncio pipelines them, and the blocking
 * client makes them one after another, in a thread of their own. A signal cancels a coroutine, but not a thread. A call
 * never throws at once, and an invalid handle fails when it is used.
 *
 * The function of a transaction must be declared `async` if it reads. Python then calls it back for each run, but cannot
 * tell whether it uses the outer space. The receipts of its writes are empty.
 */
import { spawn, type ChildProcessByStdio } from 'node:child_process'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import type { Readable, Writable } from 'node:stream'
import { setImmediate as nextTurn } from 'node:timers/promises'
import { isAsyncFunction } from 'node:util/types'
import { z } from 'zod'
import type { connect, SkeinClient } from '../../packages/client/index.ts'
import { SkeinError, type ErrorCode } from '../../src/base/errors.ts'
import { defineSpace } from '../../src/index.ts'
import { pythonClientDir, pythonCommand, pythonEnvironment } from './python.test-kit.ts'

export const pythonForms = ['blocking', 'asyncio'] as const
export type PythonForm = (typeof pythonForms)[number]

type Fields = Readonly<Record<string, unknown>>
type Callback = (argument: unknown) => unknown
/** The name of an attribute, with encoded arguments if it is called. */
type Step = readonly [name: string, args?: readonly unknown[]]

interface Path {
  /** The id of an object in Python. */
  readonly root: string
  readonly steps: readonly Step[]
}

interface Call extends Path {
  readonly id: number
}

type Message =
  | { readonly id: number; readonly result: unknown }
  | { readonly id: number; readonly error: { code?: ErrorCode; message: string; details?: unknown } }
  | { readonly function: number; readonly reply: number; readonly arguments: readonly unknown[] }
  | { readonly listener: number; readonly event: unknown }

type HandleKind = 'client' | 'space' | 'other'

export const entryTypes = [
  'register',
  'record',
  'counter',
  'set',
  'flag',
  'log',
  'list',
  'claim',
  'budget',
  'text',
  'doc',
] as const
/** The members that give a handle. Any other is a call. */
const handleMembers: Readonly<Record<HandleKind, ReadonlyMap<string, HandleKind>>> = {
  client: new Map(Object.entries({ space: 'space', conflicts: 'other' } as const)),
  space: new Map([['as', 'space'], ['presence', 'other'], ...entryTypes.map((type) => [type, 'other'] as const)]),
  other: new Map(),
}
const handleProperties = new Set(['conflicts', 'presence'])
const receiptFields = ['result', 'changed', 'version', 'withoutTurn', 'entries']

const definitionsAsJson = new WeakMap<object, string>()

/** Like `defineSpace`. Python gets the same options, with a Pydantic model for each schema of `schemas`. */
export const defineSpaceForAll = ((options: { readonly schemas?: Readonly<Record<string, z.ZodType>> }) => {
  const definition: object = defineSpace(options as never)
  const withSchemas = (_name: string, value: unknown): unknown =>
    value instanceof z.ZodType ? z.toJSONSchema(value) : value
  definitionsAsJson.set(definition, JSON.stringify(options, withSchemas))
  return definition
}) as typeof defineSpace

/** One interpreter, which hosts any number of clients. */
export class PythonProcess {
  readonly #child: ChildProcessByStdio<Writable, Readable, null>
  readonly #pending = new Map<number, (message: Message) => void>()
  readonly #callbacks: Callback[] = []
  #lastId = 0
  #hasExited = false

  /** `clientDir` contains the package `skein_client`. */
  constructor(clientDir: string = pythonClientDir) {
    const env = { ...pythonEnvironment, PYTHONPATH: clientDir }
    const args = ['-W', 'ignore::UserWarning', join(pythonClientDir, 'tests/proxied.py')]
    this.#child = spawn(pythonCommand, args, { env, stdio: ['pipe', 'pipe', 'inherit'] })
    this.#child.stdin.on('error', () => undefined)
    void this.#read()
  }

  connect(form: PythonForm, options: NonNullable<Parameters<typeof connect>[0]>): Promise<SkeinClient> {
    return new Connection(this, form).connect(options)
  }

  [Symbol.dispose](): void {
    this.#child.kill('SIGKILL')
  }

  send(message: Fields): void {
    this.#child.stdin.write(`${JSON.stringify(message)}\n`)
  }

  /** Returns the id for a call, whose answer goes to the listener. */
  expect(listener: (message: Message) => void): number {
    const id = ++this.#lastId
    this.#pending.set(id, listener)
    if (this.#hasExited) this.#failPending()
    return id
  }

  register(callback: Callback): number {
    return this.#callbacks.push(callback) - 1
  }

  async #read(): Promise<void> {
    for await (const line of createInterface(this.#child.stdout)) {
      const message = JSON.parse(line) as Message
      if ('listener' in message) {
        // The answers of the previous connection must first reach their callers.
        await nextTurn()
        this.#callbacks[message.listener]?.(message.event)
      } else if ('function' in message) {
        const { reply, arguments: args } = message
        Promise.resolve(this.#callbacks[message.function]?.(args)).then(
          (result) => this.send({ reply, result }),
          (error: unknown) => this.send({ reply, error: String(error) }),
        )
      } else {
        this.#pending.get(message.id)?.(message)
        this.#pending.delete(message.id)
      }
    }
    this.#hasExited = true
    this.#failPending()
  }

  #failPending(): void {
    for (const [id, listener] of this.#pending) listener({ id, error: { message: 'Python has exited' } })
    this.#pending.clear()
  }
}

class Receipt {
  readonly id: string
  readonly fields: Fields

  constructor(id: string, fields: Fields) {
    this.id = id
    this.fields = fields
  }
}

class Connection {
  readonly #python: PythonProcess
  readonly #form: PythonForm
  #batch: Call[] = []
  /** While the synchronous function of a transaction runs: its calls, which Python repeats in a function of its own. */
  #staged: Path[] | undefined
  /** The calls of each running asynchronous transaction, by the id of its `tx`. */
  readonly #runs = new Map<string, Promise<unknown>[]>()

  constructor(python: PythonProcess, form: PythonForm) {
    this.#python = python
    this.#form = form
  }

  async connect({ onEvent, ...options }: NonNullable<Parameters<typeof connect>[0]>): Promise<SkeinClient> {
    const listener = onEvent && { $: 'listener', id: this.#python.register(onEvent as Callback) }
    const name = this.#form === 'blocking' ? 'connect' : 'connectAsync'
    return (await this.#call('module', name, { ...options, onEvent: listener })) as SkeinClient
  }

  #handle(kind: HandleKind, { root, steps }: Path, signal?: AbortSignal): unknown {
    const get = (_target: object, name: string | symbol): unknown => {
      if (name === Symbol.asyncDispose) return () => this.#call(root, 'close')
      if (typeof name === 'symbol' || name === 'then') return undefined
      const next = handleMembers[kind].get(name)
      if (next !== undefined && handleProperties.has(name))
        return this.#handle(next, { root, steps: [...steps, [name]] })
      return (...args: unknown[]) => {
        const stop = (args.at(-1) as { readonly signal?: AbortSignal } | undefined)?.signal ?? signal
        if (name === 'transact') return this.#transact({ root, steps }, args[0] as Callback, args[1], stop)
        const encoded = args.map((arg) => this.#encode(arg))
        const path = { root, steps: [...steps, [name, encoded] as const] }
        return next === undefined ? this.#resultOf(this.#sendInOrder(path, stop), stop) : this.#handle(next, path, stop)
      }
    }
    return new Proxy({}, { get })
  }

  /** What the function returns or throws stays in this process. */
  #transact({ root, steps }: Path, work: Callback, settings: unknown, signal: AbortSignal | undefined): unknown {
    let outcome: unknown
    const run = (id: string): unknown => work(this.#handle('space', { root: id, steps: [] }))
    const lend: Callback = async (args) => {
      const [id] = args as [string]
      await (outcome = this.#awaitRun(id, run))
      return null
    }
    const how = isAsyncFunction(work)
      ? { id: this.#python.register(lend) }
      : { calls: this.#stage(() => (outcome = run('tx'))) }
    const step: Step = ['transact', [{ $: 'transaction', ...how }, this.#encode(settings)]]
    const answer = this.#send({ root, steps: [...steps, step] }, signal).then(
      (receipt) => new Receipt((receipt as Receipt).id, { ...(receipt as Receipt).fields, result: outcome }),
      async (error: unknown) => {
        if (!(error instanceof SkeinError)) await outcome
        throw error
      },
    )
    return this.#resultOf(answer, signal)
  }

  #stage(run: () => unknown): Path[] {
    const calls: Path[] = (this.#staged = [])
    try {
      run()
    } finally {
      this.#staged = undefined
    }
    return calls
  }

  /** A call that fails also fails its run, since the function need not await a write. */
  async #awaitRun(id: string, run: (id: string) => unknown): Promise<unknown> {
    const calls: Promise<unknown>[] = []
    this.#runs.set(id, calls)
    try {
      const result = await run(id)
      await Promise.all(calls)
      return result
    } finally {
      this.#runs.delete(id)
    }
  }

  /** A call of a transaction waits for the previous one, which another thread may be making. */
  #sendInOrder(path: Path, signal: AbortSignal | undefined): Promise<unknown> {
    const calls = this.#runs.get(path.root)
    if (calls === undefined) return this.#send(path, signal)
    const answer = Promise.resolve(calls.at(-1)).then(() => this.#send(path, signal))
    calls.push(answer)
    return answer
  }

  /** Only its answer tells whether a call is a read, a write, a listing or a watch. The result can act as each. */
  #resultOf(answer: Promise<unknown>, signal: AbortSignal | undefined): unknown {
    const result = answer.then((value) => (value instanceof Receipt ? value.fields['result'] : value))
    result.catch(() => undefined)
    const fieldOf = async (name: string): Promise<unknown> => ((await answer) as Receipt).fields[name]
    for (const name of receiptFields) void Object.defineProperty(result, name, { get: () => fieldOf(name) })
    const call = async (name: string, ...args: unknown[]): Promise<unknown> =>
      this.#call(((await answer) as { readonly id: string }).id, name, ...args)
    void Object.defineProperty(result, 'ready', { get: () => call('ready') })
    return Object.assign(result, {
      reached: (...args: unknown[]) => call('reached', ...args),
      async *[Symbol.asyncIterator]() {
        const listing = await answer
        if (Array.isArray(listing)) return yield* listing
        const close = (): void => void call('close').catch(() => undefined)
        signal?.addEventListener('abort', close)
        try {
          for (let event = await call('next'); event !== undefined; event = await call('next')) yield event
        } finally {
          close()
        }
      },
    })
  }

  #call(root: string, name: string, ...args: unknown[]): Promise<unknown> {
    return this.#send({ root, steps: [[name, args.map((arg) => this.#encode(arg))]] })
  }

  #send(path: Path, signal?: AbortSignal): Promise<unknown> {
    const { promise, resolve, reject } = Promise.withResolvers<unknown>()
    if (this.#staged !== undefined) {
      this.#staged.push(path)
      return Promise.resolve()
    }
    const id = this.#python.expect((message) => {
      if ('result' in message) return resolve(this.#decode(message.result))
      if (!('error' in message)) return
      const { code, message: text, details = {} } = message.error
      reject(code === undefined ? new Error(text) : new SkeinError(code, text, this.#decode(details) as Fields))
    })
    signal?.addEventListener('abort', () => this.#python.send({ cancel: id }))
    // The wait for an event must not hold up other calls.
    if (path.steps[0]?.[0] === 'next') this.#python.send({ form: this.#form, calls: [{ id, ...path }] })
    else if (this.#batch.push({ id, ...path }) === 1)
      queueMicrotask(() => this.#python.send({ form: this.#form, calls: this.#batch.splice(0) }))
    return promise
  }

  #encode(value: unknown): unknown {
    if (value === undefined || value instanceof AbortSignal) return { $: 'undefined' }
    if (value === Infinity) return { $: 'infinity' }
    if (value instanceof Date) return { $: 'date', ms: value.getTime() }
    if (value instanceof Uint8Array) return { $: 'bytes', base64: Buffer.from(value).toString('base64') }
    if (typeof value === 'function') {
      const callback: Callback = async (args) =>
        this.#encode(await Reflect.apply(value, undefined, this.#decode(args) as unknown[]))
      return { $: 'function', id: this.#python.register(callback) }
    }
    if (typeof value !== 'object' || value === null) return value
    const json = definitionsAsJson.get(value)
    return json === undefined ? mapParts(value, (part) => this.#encode(part)) : { $: 'definition', json }
  }

  #decode(value: unknown): unknown {
    if (typeof value !== 'object' || value === null) return value
    const { $: kind, id, base64, fields } = value as { $?: string; id: string; base64: string; fields: Fields }
    switch (kind) {
      case 'undefined':
        return undefined
      case 'bytes':
        return Uint8Array.from(Buffer.from(base64, 'base64'))
      case 'client':
        return this.#handle('client', { root: id, steps: [] })
      case 'watch':
        return { id }
      case 'receipt':
        return new Receipt(id, this.#decode(fields) as Fields)
      case 'read': {
        const read = this.#decode(fields) as object
        const update = async (change: unknown): Promise<unknown> =>
          Object.assign(read, await this.#call(id, 'update', change))
        return Object.defineProperty(read, 'update', { value: update })
      }
      default:
        return mapParts(value, (part) => this.#decode(part))
    }
  }
}

function mapParts(value: object, convert: (part: unknown) => unknown): unknown {
  if (Array.isArray(value)) return value.map(convert)
  return Object.fromEntries(Object.entries(value).map(([name, part]) => [name, convert(part)]))
}
