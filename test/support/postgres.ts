/** A Postgres server on loopback, with its files in a new directory. */
import { execFileSync, spawnSync } from 'node:child_process'
import { existsSync, readdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { freePort } from '../cluster/ports.ts'
import { running } from '../../bench/convergence/competitors/program.ts'

/** Stops when it is disposed. */
export interface RunningServer extends AsyncDisposable {
  readonly url: string
}

interface Server {
  /** Returns why the server cannot run here, or undefined if it can. */
  missing(): string | undefined
  /** `dir` is an empty folder. */
  start(dir: string): Promise<RunningServer>
}

const host = '127.0.0.1'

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
  return { url: `postgres://postgres@${host}:${port}/postgres`, [Symbol.asyncDispose]: async () => server.close() }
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
