/**
 * Starts real services for tests, each in its own directory. A string result is the reason why one cannot run on this
 * host.
 */
import { spawn, type ChildProcess } from 'node:child_process'
import { once } from 'node:events'
import { closeSync, openSync } from 'node:fs'
import { access, mkdir, readFile, writeFile } from 'node:fs/promises'
import { request, type IncomingMessage } from 'node:http'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import { sleep } from '../../../src/base/async/timers.ts'
import { commandOutput } from '../../../packages/agents/adapters/run-command.ts'

export interface RealService extends AsyncDisposable {
  /** The command that invokes its CLI, or the socket of a Docker engine. */
  readonly call: readonly string[]
}

const startMs = 120_000
const pollMs = 100

/** Starts a Docker engine that does not touch this host's network. Its image `empty` has no files. */
export async function dockerEngine(folder: string): Promise<RealService | string> {
  const missing = await skipReason('dockerd')
  if (missing !== undefined) return missing
  const socket = join(folder, 'docker.sock')
  const places = { 'data-root': 'data', 'exec-root': 'exec', pidfile: 'pid' }
  const program = begin(folder, [
    // After a container with the host's network, the engine leaves a mount in the folder.
    'unshare',
    '--mount',
    'dockerd',
    `--host=unix://${socket}`,
    '--bridge=none',
    '--iptables=false',
    '--ip6tables=false',
    ...Object.entries(places).map(([name, directory]) => `--${name}=${join(folder, directory)}`),
  ])
  if (!(await becomesReady(program, () => engineRequest(socket, 'GET', '/_ping')))) return startFailure(program, folder)
  // Two blocks of zeros are a tar file without files.
  await engineRequest(socket, 'POST', '/images/create?fromSrc=-&repo=empty&tag=1', Buffer.alloc(1_024))
  return running(program, [socket])
}

/**
 * Starts a user instance of systemd with the given units, in a namespace in which systemd appears to have booted the
 * host.
 */
export async function userSystemd(
  folder: string,
  units: Readonly<Record<string, string>>,
): Promise<RealService | string> {
  const systemd = '/lib/systemd/systemd'
  const missing = await skipReason(systemd)
  if (missing !== undefined) return missing
  const places = join(folder, '.config/systemd/user')
  await mkdir(places, { recursive: true })
  const all = { ...units, 'nothing.target': '[Unit]' }
  for (const [name, unit] of Object.entries(all)) await writeFile(join(places, name), `${unit}\n`)
  const call = ['env', `HOME=${folder}`, `XDG_RUNTIME_DIR=${folder}`, 'systemctl', '--user']
  const hidden = `mount -t tmpfs tmpfs /run/systemd && mkdir /run/systemd/system && exec ${systemd} --user --unit=nothing.target`
  const program = begin(folder, ['unshare', '--mount', 'sh', '-c', `mkdir -p /run/systemd && ${hidden}`])
  if (!(await becomesReady(program, () => commandOutput([...call, 'show'], AbortSignal.timeout(startMs))))) {
    return startFailure(program, folder)
  }
  return running(program, call)
}

/** Starts a PM2 daemon, which is stopped on disposal. */
export async function pm2(folder: string): Promise<RealService | string> {
  const { signal } = new AbortController()
  const call = ['env', `PM2_HOME=${folder}`, 'pm2']
  try {
    await commandOutput([...call, 'ping'], signal)
  } catch {
    return 'pm2 is not installed'
  }
  return {
    call,
    [Symbol.asyncDispose]: async () => {
      await commandOutput([...call, 'kill'], signal)
    },
  }
}

async function skipReason(program: string): Promise<string | undefined> {
  if (process.getuid?.() !== 0) return `only root can start ${program} here`
  const folders = program.startsWith('/') ? [''] : (process.env['PATH'] ?? '').split(':')
  const found = await Promise.allSettled(folders.map((folder) => access(join(folder, program))))
  return found.some(({ status }) => status === 'fulfilled') ? undefined : `${program} is not installed`
}

function begin(folder: string, [file = '', ...args]: readonly string[]): ChildProcess {
  const log = openSync(join(folder, 'log'), 'w')
  const env = { ...process.env, HOME: folder, XDG_RUNTIME_DIR: folder }
  const program = spawn(file, args, { env, stdio: ['ignore', log, log] })
  closeSync(log)
  // A spawn error surfaces as a missing response.
  program.on('error', () => undefined)
  return program
}

async function becomesReady(program: ChildProcess, ping: () => Promise<unknown>): Promise<boolean> {
  for (let waitedMs = 0; waitedMs < startMs && program.exitCode === null; waitedMs += pollMs) {
    try {
      await ping()
      return true
    } catch {
      await sleep(pollMs)
    }
  }
  return false
}

async function startFailure(program: ChildProcess, folder: string): Promise<string> {
  program.kill()
  return `failed to start on this host: ${(await readFile(join(folder, 'log'), 'utf8')).trim().split('\n').at(-1) ?? ''}`
}

function running(program: ChildProcess, call: readonly string[]): RealService {
  return {
    call,
    async [Symbol.asyncDispose]() {
      program.kill('SIGTERM')
      if (program.exitCode === null) await once(program, 'exit')
    },
  }
}

/** Sends a request to a Docker engine. */
export async function engineRequest(socketPath: string, method: string, path: string, body?: Buffer): Promise<string> {
  const asked = request({ socketPath, method, path, headers: { 'content-type': 'application/x-tar' } })
  asked.end(body)
  const [response] = (await once(asked, 'response')) as [IncomingMessage]
  const answer = await text(response)
  if ((response.statusCode ?? 0) >= 400) throw new Error(answer)
  return answer
}
