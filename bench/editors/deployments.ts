/** The two deployments that the editors suite compares. Each has two servers, in processes of their own. */
import { mkdir } from 'node:fs/promises'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { newJoinToken } from '@skein/core'
import { Daemon } from '../../test/cluster/daemon.ts'
import { freePort } from '../../test/cluster/ports.ts'
import { installPackages, versionsIn } from '../convergence/competitors/packages.ts'
import { programVersion, running } from '../convergence/competitors/program.ts'

/** Disposing of it kills its processes with SIGKILL. */
export interface Deployment extends AsyncDisposable {
  readonly name: string
  /** The URLs of the two servers, for the Hocuspocus provider. */
  readonly urls: readonly [string, string]
  readonly pids: readonly number[]
}

const host = '127.0.0.1'
const joinToken = newJoinToken()
const competitors = new URL('competitors/', import.meta.url)

export function hocuspocusUrl({ url = '' }: Daemon): string {
  return `${url.replace('http', 'ws')}/v1/hocuspocus/docs`
}

/** Starts two daemons with their default settings, so each edit is synced to disk. `dir` may hold an earlier run. */
export async function startSkein(dir: string): Promise<Deployment> {
  await using stack = new AsyncDisposableStack()
  const start = async (name: string, ...seeds: string[]): Promise<Daemon> =>
    stack.use(await new Daemon(join(dir, name), { join: seeds, joinToken, args: ['--http-auth', 'none'] }).started())
  const first = await start('first')
  const second = await start('second', first.address)
  const daemons = stack.move()
  return {
    name: 'Skein',
    urls: [hocuspocusUrl(first), hocuspocusUrl(second)],
    pids: [first, second].flatMap(({ pid }) => pid ?? []),
    async [Symbol.asyncDispose]() {
      await Promise.all([first.kill(), second.kill()])
      await daemons.disposeAsync()
    },
  }
}

export async function startHocuspocus(dir: string): Promise<Deployment> {
  const ports = [await freePort(), await freePort()]
  const redisPort = await freePort()
  const documents = join(dir, 'documents')
  await mkdir(documents, { recursive: true })
  const redisArgs = ['--bind', host, '--port', String(redisPort), '--save', '', '--dir', dir]
  const redis = await running('redis-server', redisArgs, { host, port: redisPort })
  const program = fileURLToPath(new URL('hocuspocus-server.ts', competitors))
  const servers = await Promise.all(
    ports.map((port) =>
      running(process.execPath, [program, String(port), String(redisPort), documents], { host, port }),
    ),
  )
  const processes = [...servers, redis]
  return {
    name: 'Hocuspocus',
    urls: [`ws://${host}:${ports[0]}`, `ws://${host}:${ports[1]}`],
    pids: processes.flatMap(({ pids = [] }) => pids),
    async [Symbol.asyncDispose]() {
      await Promise.all(processes.map(async (hub) => hub.close()))
    },
  }
}

/** Installs the packages of Hocuspocus. Returns the reason if it cannot run here. */
export async function prepareHocuspocus(): Promise<string | undefined> {
  if (programVersion('redis-server') === undefined) return 'redis-server is not installed'
  return installPackages((text) => void process.stderr.write(text), competitors)
}

export function hocuspocusVersions(): string {
  return `${versionsIn(competitors, ['@hocuspocus/server'])}, redis-server ${programVersion('redis-server')}`
}
