/** A Redis server beside the daemons. It is driven by its own tools, so the benchmark needs no client library. */
import { execFile } from 'node:child_process'
import { mkdirSync } from 'node:fs'
import { promisify } from 'node:util'
import { freePort } from '../../test/cluster/ports.ts'
import { programVersion, running } from '../convergence/competitors/program.ts'

const host = '127.0.0.1'

/** Undefined if Redis is not installed. */
export const redisVersion: string | undefined = programVersion('redis-server')

export interface Redis extends AsyncDisposable {
  readonly port: number
  /** Runs one command, and returns its reply as `redis-cli` prints it. */
  call(...command: string[]): Promise<string>
}

/** Starts a server that takes no snapshots. `options` are further arguments of `redis-server`. */
export async function startRedis(dir: string, ...options: string[]): Promise<Redis> {
  mkdirSync(dir, { recursive: true })
  const port = await freePort()
  const place = ['--bind', host, '--port', String(port), '--dir', dir]
  const server = await running('redis-server', [...place, '--save', '', ...options], { host, port })
  return {
    port,
    async call(...command) {
      const { stdout } = await promisify(execFile)('redis-cli', ['-h', host, '-p', String(port), ...command], {
        maxBuffer: Infinity,
      })
      return stdout.trim()
    },
    [Symbol.asyncDispose]: async () => server.close(),
  }
}

/** Returns the processor time that the server spends on a command, which one client sends again and again. */
export async function redisCostMs(redis: Redis, command: readonly string[]): Promise<number> {
  const times = 2000
  const usedMs = async (): Promise<number> => {
    const seconds = (await redis.call('info', 'cpu')).matchAll(/^used_cpu_(?:sys|user):([\d.]+)/gm)
    return [...seconds].reduce((sum, [, value]) => sum + 1000 * Number(value), 0)
  }
  const beforeMs = await usedMs()
  await redis.call('-r', String(times), ...command)
  return ((await usedMs()) - beforeMs) / times
}
