/** The process that runs a program on one host: `host.py` or `host-child.ts`, which exchange lines of JSON with it. */
import { spawn, type ChildProcessWithoutNullStreams } from 'node:child_process'
import { once } from 'node:events'
import { mkdirSync } from 'node:fs'
import { join } from 'node:path'
import { createInterface } from 'node:readline'

/** An installed program. */
export interface Installation {
  /** The interpreter of its virtual environment, if it is written in Python. */
  readonly python?: string
  /** The `node_modules` with its dependencies, if it is written in JavaScript. */
  readonly modules?: string
  /** The folder with its source, unless it is a package. */
  readonly source?: string
}

export interface HostOptions extends Installation {
  /** The function of the host process that swaps the program's backend. */
  readonly driver: string
  /** The working directory. It is the same on all hosts, because Claude names a project by it. */
  readonly cwd: string
  readonly home: string
  readonly modelUrl: string
  readonly nodeUrl: string
  readonly token: string
}

export interface TurnRequest {
  /** The space that the adapters use. Without one, the program runs on its stock backend. */
  readonly space: string | undefined
  readonly conversation: string
  readonly isFirst: boolean
  /** What the user says, if the program has no prompts of its own. */
  readonly prompt: string
}

/** Ends a host that hangs. The slowest turn takes a few seconds. */
const turnTimeoutMs = 90_000

export class Host {
  readonly #child: ChildProcessWithoutNullStreams
  readonly #lines: AsyncIterator<string, undefined>
  readonly #closed: Promise<unknown>
  #stderr = ''

  constructor(options: HostOptions) {
    const { python, driver, source, modules, cwd, home } = options
    for (const folder of [cwd, home]) mkdirSync(folder, { recursive: true })
    const file = join(import.meta.dirname, python === undefined ? 'host-child.ts' : 'host.py')
    const args = [file, driver, source ?? modules ?? '']
    this.#child = spawn(python ?? process.execPath, args, { cwd, env: environment(options) })
    this.#closed = once(this.#child, 'close')
    this.#child.stdin.on('error', () => undefined) // `turn` reports a process that has ended
    this.#child.stderr.setEncoding('utf8').on('data', (text: string) => (this.#stderr += text))
    this.#lines = createInterface({ input: this.#child.stdout })[Symbol.asyncIterator]()
  }

  /** Runs one turn, and returns what the program told its user. Rejects if the program failed. */
  async turn(request: TurnRequest): Promise<string> {
    this.#child.stdin.write(`${JSON.stringify(request)}\n`)
    const timer = setTimeout(() => this.#child.kill('SIGKILL'), turnTimeoutMs)
    const { value: line } = await this.#lines.next()
    clearTimeout(timer)
    if (line === undefined) throw new Error(`the program exited or timed out\n${this.#stderr.slice(-3000)}`)
    const { told, error = '' } = JSON.parse(line) as { readonly told?: string; readonly error?: string }
    if (told === undefined) throw new Error(`the program failed\n${error.slice(-1000)}`)
    return told
  }

  async close(): Promise<void> {
    this.#child.kill('SIGKILL')
    await this.#closed
  }
}

/** A program inherits no key and no configuration of the user, and sends no traces. */
function environment({ home, modelUrl, nodeUrl, token }: HostOptions): NodeJS.ProcessEnv {
  return {
    PATH: process.env['PATH'],
    HOME: home,
    TMPDIR: home,
    PYTHONPATH: join(import.meta.dirname, '../../../../clients/python'),
    PYTHONDONTWRITEBYTECODE: '1',
    SKEIN_NODE: nodeUrl,
    SKEIN_TOKEN: token,
    ANTHROPIC_BASE_URL: modelUrl,
    ANTHROPIC_API_KEY: 'scripted',
    OPENAI_BASE_URL: `${modelUrl}/v1`,
    OPENAI_API_KEY: 'scripted',
    CLAUDE_CODE_DISABLE_NONESSENTIAL_TRAFFIC: '1',
    OPENAI_AGENTS_DISABLE_TRACING: '1',
    LOGFIRE_CONSOLE: 'false',
    // The model is no proxy, so a request to any other host fails.
    HTTP_PROXY: modelUrl,
    HTTPS_PROXY: modelUrl,
    NO_PROXY: '127.0.0.1',
    NODE_USE_ENV_PROXY: '1',
  }
}
