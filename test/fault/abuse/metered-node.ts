/** A node process with `step-meter.ts` preloaded. */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'

/** Hang timeout for a response of the meter. */
const meterTimeoutMs = 60_000

export interface MeteredNode extends AsyncDisposable {
  readonly url: string
  readonly pid: number | undefined
  /** Measures the speed of the host. Must be called before the first `end`. */
  calibrate(): Promise<unknown>
  begin(): Promise<unknown>
  /** Returns the processor time of the longest step since `begin`, in milliseconds of the reference machine. */
  end(): Promise<number>
}

const path = (name: string): string => fileURLToPath(new URL(name, import.meta.url))

/** Starts `skein up` on `dir` with additional arguments. The node logs errors to this process's stderr. */
export async function startMeteredNode(dir: string, args: readonly string[]): Promise<MeteredNode> {
  const up = [path('../../../bin/skein.js'), 'up', '--json', '--log', 'error', '--dir', dir, ...args]
  const inherited = Object.entries(process.env).filter(([name]) => !name.startsWith('SKEIN_'))
  const child = spawn(process.execPath, ['--import', path('step-meter.ts'), ...up], {
    stdio: ['ignore', 'pipe', 'inherit', 'ipc'],
    env: { ...Object.fromEntries(inherited), HOME: join(tmpdir(), 'skein-nobody') },
  })
  const exited = once(child, 'exit')
  const crashed = async (): Promise<never> => {
    await exited
    throw new Error(`the node exited with ${child.exitCode ?? child.signalCode}`)
  }
  const [line] = (await Promise.race([once(child.stdout as NodeJS.ReadableStream, 'data'), crashed()])) as [Buffer]
  const { http } = JSON.parse(line.toString().split('\n')[0] ?? '') as { readonly http: string }
  const request = async (command: string): Promise<{ readonly longestMs?: number }> => {
    if (!child.connected) return crashed()
    const response = once(child, 'message', { signal: AbortSignal.timeout(meterTimeoutMs) })
    child.send(command)
    return ((await Promise.race([response, crashed()])) as [object])[0]
  }
  return {
    url: http,
    pid: child.pid,
    calibrate: () => request('calibrate'),
    begin: () => request('begin'),
    end: async () => (await request('end')).longestMs ?? Infinity,
    [Symbol.asyncDispose]: async () => {
      child.kill('SIGKILL')
      await exited
    },
  }
}
