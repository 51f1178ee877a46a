/** Starts nodes and commands as a user would: through `bin/skein.js`, with real arguments and exit codes. */
import { spawn, type ChildProcess } from 'node:child_process'
import { tmpdir } from 'node:os'
import { join } from 'node:path'

export const binPath: string = join(import.meta.dirname, '../../../bin/skein.js')
export const agentsBinPath: string = join(import.meta.dirname, '../../../bin/skein-agents.js')

const preload = ['--import', new URL('../resolve-sources.ts', import.meta.url).href]

export interface CliResult {
  readonly code: number | null
  readonly out: string
  readonly err: string
}

export interface RunOptions {
  /** A script for Node.js or any other executable, `binPath` by default. */
  readonly bin?: string
  readonly cwd?: string
  readonly input?: string
  readonly environment?: Readonly<Record<string, string>>
}

/** Isolates a command from the user's settings and node. The default data directory is under the home directory. */
function clean({ environment, cwd }: RunOptions): Record<string, string | undefined> {
  const own = Object.entries(process.env).filter(([name]) => !name.startsWith('SKEIN_'))
  const home = cwd ?? join(tmpdir(), 'skein-nobody')
  return { ...Object.fromEntries(own), HOME: home, USERPROFILE: home, NODE_OPTIONS: '', NO_COLOR: '1', ...environment }
}

function commandOf({ bin = binPath }: RunOptions, words: readonly string[]): [string, readonly string[]] {
  return bin.endsWith('.js') ? [process.execPath, [...preload, bin, ...words]] : [bin, words]
}

export function skein(words: readonly string[], options: RunOptions = {}): Promise<CliResult> {
  const { cwd, input } = options
  return new Promise((resolve, reject) => {
    const child = spawn(...commandOf(options, words), {
      env: clean(options),
      stdio: ['pipe', 'pipe', 'pipe'],
      ...(cwd !== undefined && { cwd }),
    })
    let [out, err] = ['', '']
    child.stdout.setEncoding('utf8').on('data', (text: string) => (out += text))
    child.stderr.setEncoding('utf8').on('data', (text: string) => (err += text))
    child.stdin.on('error', () => undefined)
    child.stdin.end(input ?? '')
    child.on('error', reject)
    child.on('close', (code) => resolve({ code, out, err }))
  })
}

export function skeinAgents(words: readonly string[], options: RunOptions = {}): Promise<CliResult> {
  return skein(words, { ...options, bin: agentsBinPath })
}

export interface Ready {
  readonly node: string
  readonly dir: string
  readonly http: string
  readonly socket: string
  readonly listen: readonly string[]
  readonly advertise: readonly string[]
  readonly readyMs: number
}

export interface Daemon extends AsyncDisposable {
  readonly ready: Ready
  readonly child: ChildProcess
  readonly log: () => string
  /** Its exit code. */
  readonly ended: Promise<number | null>
  stop(signal?: NodeJS.Signals): Promise<number | null>
}

/**
 * Runs `skein up --json` on free ports, and resolves with its ready line. The port requires no token unless `words`
 * contain `--http-auth token`.
 */
export async function daemon(words: readonly string[], options: RunOptions = {}): Promise<Daemon> {
  const free = ['--listen', '127.0.0.1:0', '--http', '127.0.0.1:0', '--http-auth', 'none'].filter(
    (word, at, all) => !words.includes(at % 2 === 0 ? word : (all[at - 1] ?? '')),
  )
  const child = spawn(...commandOf(options, ['up', '--json', ...free, ...words]), {
    env: clean(options),
    stdio: ['ignore', 'pipe', 'pipe'],
    ...(options.cwd !== undefined && { cwd: options.cwd }),
  })
  let [out, err] = ['', '']
  const ended = new Promise<number | null>((resolve) => child.on('close', (code) => resolve(code)))
  child.stderr.setEncoding('utf8').on('data', (text: string) => (err += text))
  const line = await new Promise<string>((resolve, reject) => {
    child.stdout.setEncoding('utf8').on('data', (text: string) => {
      out += text
      if (out.includes('\n')) resolve(out.slice(0, out.indexOf('\n')))
    })
    void ended.then((code) => reject(new Error(`the node exited with ${code}: ${out}${err}`)))
  })
  const stop = (signal: NodeJS.Signals = 'SIGTERM'): Promise<number | null> => {
    child.kill(signal)
    return ended
  }
  return {
    ready: JSON.parse(line) as Ready,
    child,
    log: () => err,
    ended,
    stop,
    [Symbol.asyncDispose]: async () => {
      await stop('SIGKILL')
    },
  }
}

/** Like `daemon`, with `skein-agents up`. */
export function agentsDaemon(words: readonly string[], options: RunOptions = {}): Promise<Daemon> {
  return daemon(words, { ...options, bin: agentsBinPath })
}
