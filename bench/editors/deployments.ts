/** The two deployments that the editors suite compares. Each has two servers, in processes of their own. */
import { once } from 'node:events'
import { existsSync } from 'node:fs'
import { mkdir, writeFile } from 'node:fs/promises'
import { createServer, type AddressInfo } from 'node:net'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { newJoinToken } from '@skein/core'
import { installPackages, versionsIn } from '../convergence/competitors/packages.ts'
import { programVersion, running } from '../convergence/competitors/program.ts'
import type { Hub } from '../convergence/system.ts'

export interface Deployment extends AsyncDisposable {
  readonly name: string
  /** The URLs of the two servers, for the Hocuspocus provider. */
  readonly urls: readonly [string, string]
  readonly pids: readonly number[]
}

const host = '127.0.0.1'
const competitors = new URL('competitors/', import.meta.url)

/** Starts two daemons with their default settings, so each edit is synced to disk. `dir` may hold an earlier run. */
export async function startSkein(dir: string): Promise<Deployment> {
  const [http, peer] = [await freePorts(), await freePorts()]
  const keyFile = join(dir, 'join.token')
  if (!existsSync(keyFile)) await writeFile(keyFile, newJoinToken(), { mode: 0o600 })
  const start = (index: 0 | 1): Promise<Hub> => {
    const flags = {
      dir: join(dir, `node-${index}`),
      http: `${host}:${http[index]}`,
      'http-auth': 'none',
      listen: `${host}:${peer[index]}`,
      join: `ws://${host}:${peer[1 - index]}`,
      'join-token-file': keyFile,
      log: 'error',
    }
    const args = Object.entries(flags).flatMap(([flag, value]) => [`--${flag}`, value])
    const program = fileURLToPath(import.meta.resolve('@skein/cli/main'))
    return running(process.execPath, [program, 'up', ...args], { host, port: http[index] })
  }
  return deployment('Skein', http, '/v1/hocuspocus/docs', await Promise.all([start(0), start(1)]))
}

export async function startHocuspocus(dir: string): Promise<Deployment> {
  const [ports, [redisPort]] = [await freePorts(), await freePorts()]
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
  return deployment('Hocuspocus', ports, '', [...servers, redis])
}

/** Installs the packages of Hocuspocus. Returns the reason if it cannot run here. */
export async function prepareHocuspocus(): Promise<string | undefined> {
  if (programVersion('redis-server') === undefined) return 'redis-server is not installed'
  return installPackages((text) => void process.stderr.write(text), competitors)
}

export function hocuspocusVersions(): string {
  return `${versionsIn(competitors, ['@hocuspocus/server'])}, redis-server ${programVersion('redis-server')}`
}

/** Disposing of the deployment kills its processes with SIGKILL. */
function deployment(
  name: string,
  ports: readonly [number, number],
  path: string,
  processes: readonly Hub[],
): Deployment {
  return {
    name,
    urls: [`ws://${host}:${ports[0]}${path}`, `ws://${host}:${ports[1]}${path}`],
    pids: processes.flatMap(({ pids = [] }) => pids),
    async [Symbol.asyncDispose]() {
      await Promise.all(processes.map(async (hub) => hub.close()))
    },
  }
}

async function freePorts(): Promise<readonly [number, number]> {
  const servers = [createServer().listen(0, host), createServer().listen(0, host)]
  await Promise.all(servers.map((server) => once(server, 'listening')))
  const [first = 0, second = 0] = servers.map((server) => (server.address() as AddressInfo).port)
  await Promise.all(servers.map((server) => once(server.close(), 'close')))
  return [first, second]
}
