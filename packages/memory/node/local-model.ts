/**
 * Runs a model on this host with Transformers.js, which the user installs. Each model has a child process
 * (`model-process.ts`): in the node's thread it would block the node, and in a worker thread its native code aborts the
 * node if it is stopped during a call.
 *
 * | State | Process | Next state |
 * | --- | --- | --- |
 * | `loading` | downloads the model, unless it is cached, and loads it | `ready`, or `failed` |
 * | `ready` | runs one call at a time | `failed`, if the process ends |
 * | `failed` | none | `loading`, after a pause |
 *
 * Calls wait in this process until the model is ready and idle, so one that its caller has abandoned costs nothing. A
 * failure rejects all calls that are waiting.
 */
import { spawn, type ChildProcess } from 'node:child_process'
import { existsSync } from 'node:fs'
import { createRequire } from 'node:module'
import { homedir } from 'node:os'
import { isAbsolute, join, resolve } from 'node:path'
import { fileURLToPath } from 'node:url'
import { shellQuote, SkeinError } from '@skein/core/base'
import type { ModelStatus } from '@skein/core/plugin'
import type { ModelJob, ModelMessage, ModelTasks } from './model-process.ts'

export const transformers = '@huggingface/transformers'

/** The pause after a failure. It doubles until the model has loaded. */
const minPauseMs = 1_000
const maxPauseMs = 30_000
/** How long the start of a node waits for the labels of a model. It goes on without them if the hub is silent. */
const checkTimeoutMs = 15_000

interface Call {
  readonly input: unknown
  readonly response: PromiseWithResolvers<unknown>
}

export class LocalModel<Task extends keyof ModelTasks> {
  readonly task: Task
  readonly #job: ModelJob
  readonly #waiting = new Set<Call>()
  #running: Call | undefined
  #child: ChildProcess | undefined
  #pause: NodeJS.Timeout | undefined
  #pauseMs = minPauseMs
  #status: ModelStatus
  #failure: string | undefined
  #onStatus: ((status: ModelStatus) => void) | undefined
  #isClosed = false

  /** `model` is a name on the Hugging Face hub, or a folder. Throws `misconfigured` if it or the library is missing. */
  constructor(task: Task, model: string) {
    this.task = task
    this.#job = { task, source: sourceOf(model), library: resolveLibrary(model), cacheDir: modelsDir() }
    this.#status = { model, state: 'loading' }
  }

  get status(): ModelStatus {
    return this.#status
  }

  /** The reason of the last failure, until the model is ready again or its download makes progress. */
  get failure(): string | undefined {
    return this.#failure
  }

  /**
   * Reads only the model's configuration, and throws `misconfigured` if the model cannot do its task. A hub that cannot
   * be reached proves nothing, and must not keep a node from starting.
   */
  async check(): Promise<void> {
    const child = spawnModel({ ...this.#job, isCheck: true })
    const outcome = Promise.withResolvers<ModelMessage | undefined>()
    const giveUp = (): void => outcome.resolve(undefined)
    const timer = setTimeout(giveUp, checkTimeoutMs)
    child.on('message', outcome.resolve).on('error', giveUp).on('close', giveUp)
    const message = await outcome.promise
    clearTimeout(timer)
    child.kill('SIGKILL')
    if (message?.kind === 'failed' && message.isPermanent)
      throw new SkeinError('misconfigured', `the model ${this.#status.model} cannot be used: ${message.reason}`)
  }

  /** Loads the model in the background, and keeps it loaded until `close`. */
  start(onStatus?: (status: ModelStatus) => void): void {
    this.#onStatus = onStatus
    if (!this.#isClosed) this.#load()
  }

  async call(
    input: Parameters<ModelTasks[Task]>[0],
    signal: AbortSignal,
  ): Promise<Awaited<ReturnType<ModelTasks[Task]>>> {
    signal.throwIfAborted()
    if (this.#isClosed) throw closedError()
    const call = { input, response: Promise.withResolvers<unknown>() }
    const abandon = (): void => {
      this.#waiting.delete(call)
      call.response.reject(signal.reason)
      this.#advance()
    }
    signal.addEventListener('abort', abandon)
    this.#waiting.add(call)
    this.#advance()
    try {
      return (await call.response.promise) as Awaited<ReturnType<ModelTasks[Task]>>
    } finally {
      signal.removeEventListener('abort', abandon)
    }
  }

  close(): void {
    this.#isClosed = true
    clearTimeout(this.#pause)
    this.#end(closedError())
  }

  #load(): void {
    this.#setStatus({ model: this.#status.model, state: 'loading' })
    let child: ChildProcess
    try {
      child = this.#child = spawnModel(this.#job)
    } catch (error) {
      return this.#fail((error as Error).message)
    }
    const receive = (message: ModelMessage): void => {
      if (this.#child === child) this.#receive(message)
    }
    const ended = (reason: string): void => receive({ kind: 'failed', reason, isPermanent: false })
    child.on('message', receive)
    child.on('error', ({ message }) => ended(message))
    child.on('exit', (code, signal) => ended(`its process ended with ${signal ?? `status ${code}`}`))
    this.#advance()
  }

  #receive(message: ModelMessage): void {
    const { model } = this.#status
    switch (message.kind) {
      case 'failed':
        return this.#fail(message.reason)
      case 'progress':
        this.#failure = undefined
        return this.#setStatus({ model, state: 'loading', download: message.download })
      case 'ready':
        this.#failure = undefined
        this.#pauseMs = minPauseMs
        this.#setStatus({ model, state: 'ready' })
        break
      case 'output':
        this.#running?.response.resolve(message.output)
        this.#running = undefined
        break
      case 'error':
        this.#running?.response.reject(new Error(`${model}: ${message.reason}`))
        this.#running = undefined
    }
    this.#advance()
  }

  /** Sends the next call if the model is idle. A model without calls does not keep the application alive. */
  #advance(): void {
    const [next] = this.#waiting
    if (next !== undefined && this.#running === undefined && this.#status.state === 'ready') {
      this.#waiting.delete(next)
      this.#running = next
      // If the process has ended, its `exit` event rejects the call.
      this.#child?.send({ input: next.input }, () => undefined)
    }
    const hasCalls = this.#running !== undefined || this.#waiting.size > 0
    for (const handle of [this.#child, this.#child?.channel, this.#pause]) handle?.[hasCalls ? 'ref' : 'unref']()
  }

  #fail(reason: string): void {
    const { model } = this.#status
    this.#end(new Error(`${model}: ${reason}`))
    this.#failure = reason
    this.#pause = setTimeout(() => this.#load(), this.#pauseMs).unref()
    this.#pauseMs = Math.min(2 * this.#pauseMs, maxPauseMs)
    this.#setStatus({ model, state: 'failed', reason })
  }

  #end(error: Error): void {
    this.#child?.kill('SIGKILL')
    this.#child = undefined
    for (const call of [this.#running, ...this.#waiting]) call?.response.reject(error)
    this.#running = undefined
    this.#waiting.clear()
  }

  #setStatus(status: ModelStatus): void {
    this.#status = status
    this.#onStatus?.(status)
  }
}

/** Returns the folder of the downloaded models, in which the guide also installs the library. */
export function modelsDir(): string {
  return join(homedir(), '.cache', 'skein', 'models')
}

function spawnModel(job: ModelJob): ChildProcess {
  const program = fileURLToPath(import.meta.resolve('./model-process.ts'))
  return spawn(process.execPath, [program, JSON.stringify(job)], {
    stdio: ['ignore', 'ignore', 'ignore', 'ipc'],
    windowsHide: true,
  })
}

/** Makes the path of a folder absolute, because the library takes `models/nli` for a name on the hub. */
function sourceOf(model: string): string {
  const isFolder = isAbsolute(model) || model.startsWith('.') || existsSync(join(model, 'config.json'))
  if (!isFolder) return model
  const missing = ['config.json', 'onnx'].map((name) => resolve(model, name)).find((path) => !existsSync(path))
  if (missing === undefined) return resolve(model)
  throw new SkeinError('misconfigured', `the model ${model} cannot be used: ${missing} does not exist`)
}

/** Looks for the library in the folder of the models, next to Skein, and in the working directory. */
function resolveLibrary(model: string): string {
  for (const from of [join(modelsDir(), 'package.json'), import.meta.url, resolve('package.json')]) {
    try {
      return createRequire(from).resolve(transformers)
    } catch {
      continue
    }
  }
  const install = `npm install --prefix ${shellQuote(modelsDir())} --ignore-scripts ${transformers}`
  throw new SkeinError(
    'misconfigured',
    `the model ${model} has no URL, so it runs on this host, which requires Transformers.js. Run: ${install}`,
  )
}

function closedError(): SkeinError {
  return new SkeinError('closed', 'the node is closed')
}
