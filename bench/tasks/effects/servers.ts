/**
 * The servers that the engines need. Each listens on loopback, stores its files in a new directory, and responds only
 * once its data is on disk.
 */
import { execFileSync, spawnSync } from 'node:child_process'
import { existsSync, readdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import { freePort } from '../../../test/cluster/ports.ts'
import { programVersion, running } from '../../convergence/competitors/program.ts'
import type { Hub } from '../../convergence/system.ts'

/** Stops when it is disposed. */
export interface RunningServer extends AsyncDisposable {
  readonly url: string
}

export interface Server {
  /** Returns why the server cannot run here, or undefined if it can. */
  missing(): string | undefined
  /** `dir` is an empty folder. */
  start(dir: string): Promise<RunningServer>
  /** A command prefix that runs a command in the environment that this server needs. */
  readonly within?: readonly string[]
}

const host = '127.0.0.1'

function serverAt(url: string, hub: Hub): RunningServer {
  return { url, [Symbol.asyncDispose]: async () => hub.close() }
}

/** Returns the directory in which Debian installs the Postgres binaries, or undefined if there is none. */
function postgresPrograms(): string | undefined {
  const versions = '/usr/lib/postgresql'
  if (!existsSync(versions)) return undefined
  return readdirSync(versions)
    .toSorted((a, b) => Number(b) - Number(a))
    .map((version) => join(versions, version, 'bin'))
    .find((folder) => existsSync(join(folder, 'initdb')))
}

function postgresCommand(dir: string, name: string, ...args: readonly string[]): [string, string[], { cwd: string }] {
  // Postgres refuses to run as root.
  const user = process.getuid?.() === 0 ? ['setpriv', '--reuid=postgres', '--regid=postgres', '--clear-groups'] : []
  const [program = '', ...rest] = [...user, join(postgresPrograms() ?? '', name), ...args]
  return [program, rest, { cwd: dir }]
}

async function startPostgres(dir: string): Promise<RunningServer> {
  const port = await freePort()
  const settings = ['max_connections=200', 'log_min_messages=panic'].flatMap((setting) => ['-c', setting])
  const location = ['-D', dir, '-p', String(port), '-h', host, '-k', '']
  const [program, args] = postgresCommand(dir, 'postgres', ...location, ...settings)
  // SIGINT requests a fast shutdown of Postgres.
  const server = await running(program, args, { host, port }, { signal: 'INT', cwd: dir })
  const isReady = (): boolean =>
    spawnSync(join(postgresPrograms() ?? '', 'pg_isready'), ['-h', host, '-p', String(port)]).status === 0
  while (!isReady()) await sleep(50)
  return serverAt(`postgres://postgres@${host}:${port}/postgres`, server)
}

export const postgres: Server = {
  missing: () =>
    postgresPrograms() === undefined ? 'Postgres is not installed (Debian: apt-get install postgresql)' : undefined,
  async start(dir) {
    if (process.getuid?.() === 0) execFileSync('chown', ['postgres', dir])
    execFileSync(...postgresCommand(dir, 'initdb', '-D', dir, '-U', 'postgres', '-A', 'trust'))
    return startPostgres(dir)
  },
}

/** A copy of the server's current data, which receives no later writes. */
export interface PostgresCopy {
  /** Starts the copy as a standby, and promotes it to primary. */
  takeOver(): Promise<RunningServer>
  /** Starts the copy as a restored disk backup, on the same timeline. */
  restore(): Promise<RunningServer>
}

export async function postgresStandby(url: string, dir: string): Promise<PostgresCopy> {
  if (process.getuid?.() === 0) execFileSync('chown', ['postgres', dir])
  execFileSync(...postgresCommand(dir, 'pg_basebackup', '-D', dir, '-d', url, '-c', 'fast'))
  return {
    async takeOver() {
      writeFileSync(join(dir, 'standby.signal'), '')
      const server = await startPostgres(dir)
      execFileSync(...postgresCommand(dir, 'pg_ctl', '-D', dir, '-w', 'promote'))
      return server
    },
    restore: () => startPostgres(dir),
  }
}

export const redis: Server = {
  missing: () =>
    programVersion('redis-server') === undefined
      ? 'Redis is not installed (Debian: apt-get install redis-server)'
      : undefined,
  async start(dir) {
    const port = await freePort()
    const location = ['--bind', host, '--port', String(port), '--dir', dir]
    const disk = ['--save', '', '--appendonly', 'yes', '--appendfsync', 'always', '--maxmemory-policy', 'noeviction']
    const server = await running('redis-server', [...location, ...disk], { host, port })
    return serverAt(`redis://${host}:${port}`, server)
  },
}

/** The server binary itself, because the package's launcher would leave the server running when it is killed. */
const restateProgram = fileURLToPath(
  new URL(
    `competitors/node_modules/@restatedev/restate-server-${process.platform}-${process.arch}/bin/restate-server`,
    import.meta.url,
  ),
)

/**
 * Restate checks online for its latest release at each start, and no setting prevents that. It therefore runs in a
 * network namespace with only loopback, together with everything that connects to it.
 */
const withoutNetwork = ['unshare', '--map-root-user', '--net', 'sh', '-c', 'ip link set lo up && exec "$@"', 'sh']

export const restate: Server = {
  within: withoutNetwork,
  missing() {
    if (!existsSync(restateProgram)) return `there is no Restate server for ${process.platform} on ${process.arch}`
    const [program, ...args] = [...withoutNetwork, 'true']
    if (spawnSync(program, args).status === 0) return undefined
    return 'Restate runs only in a network namespace of its own (Debian: apt-get install iproute2 util-linux, and allow user namespaces)'
  },
  async start(dir) {
    // Its default ports are free in the namespace. The one of the admin API is opened last.
    const options = ['--base-dir', dir, '--listen-mode', 'tcp', '--log-filter', 'error,octocrab=off']
    const server = await running(restateProgram, options, { host, port: 9070 })
    return serverAt(`http://${host}`, server)
  },
}
