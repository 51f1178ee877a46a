/** Starts real programs for tests, each with a folder of its own. A text says why one cannot run here. */
import { spawn, type ChildProcess } from 'node:child_process'
import { once } from 'node:events'
import { closeSync, openSync } from 'node:fs'
import { access, mkdir, readFile, writeFile } from 'node:fs/promises'
import { request, type IncomingMessage } from 'node:http'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import { sleep } from '../../../src/base/waiting/timers.ts'
import { commandOutput } from '../../../packages/world/systems/command.ts'

export interface Real extends AsyncDisposable {
  /** Calls its command line, or is the socket of a Docker engine. */
  readonly call: readonly string[]
}

const startMs = 120_000
const pollMs = 100

/** A Docker engine that keeps its hands off the network of this host. Its image `empty` has no files. */
export async function dockerEngine(folder: string): Promise<Real | string> {
  const missing = await whyNot('dockerd')
  if (missing !== undefined) return missing
  const socket = join(folder, 'docker.sock')
  const places = { 'data-root': 'data', 'exec-root': 'exec', pidfile: 'pid' }
  const program = begin(folder, [
    'dockerd',
    `--host=unix://${socket}`,
    '--bridge=none',
    '--iptables=false',
    '--ip6tables=false',
    ...Object.entries(places).map(([name, place]) => `--${name}=${join(folder, place)}`),
  ])
  if (!(await answers(program, () => ask(socket, 'GET', '/_ping')))) return whyEnded(program, folder)
  // Two blocks of zeros are a tar file without files.
  await ask(socket, 'POST', '/images/create?fromSrc=-&repo=empty&tag=1', Buffer.alloc(1_024))
  return running(program, [socket])
}

/** A systemd of a user, with the units of the folder. It believes that it has started this host. */
export async function userSystemd(folder: string, units: Readonly<Record<string, string>>): Promise<Real | string> {
  const systemd = '/lib/systemd/systemd'
  const missing = await whyNot(systemd)
  if (missing !== undefined) return missing
  const places = join(folder, '.config/systemd/user')
  await mkdir(places, { recursive: true })
  const all = { ...units, 'nothing.target': '[Unit]' }
  for (const [name, unit] of Object.entries(all)) await writeFile(join(places, name), `${unit}\n`)
  const call = ['env', `HOME=${folder}`, `XDG_RUNTIME_DIR=${folder}`, 'systemctl', '--user']
  const hidden = `mount -t tmpfs tmpfs /run/systemd && mkdir /run/systemd/system && exec ${systemd} --user --unit=nothing.target`
  const program = begin(folder, ['unshare', '--mount', 'sh', '-c', `mkdir -p /run/systemd && ${hidden}`])
  if (!(await answers(program, () => commandOutput([...call, 'show'], AbortSignal.timeout(startMs))))) {
    return whyEnded(program, folder)
  }
  return running(program, call)
}

/** PM2 ends with the test. */
export async function pm2(folder: string): Promise<Real | string> {
  const { signal } = new AbortController()
  const call = ['env', `PM2_HOME=${folder}`, 'pm2']
  try {
    await commandOutput([...call, 'ping'], signal)
  } catch {
    return 'pm2 is not installed'
  }
  return { call, [Symbol.asyncDispose]: async () => void (await commandOutput([...call, 'kill'], signal)) }
}

async function whyNot(program: string): Promise<string | undefined> {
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
  // A program that cannot be started does not answer either.
  program.on('error', () => undefined)
  return program
}

async function answers(program: ChildProcess, ping: () => Promise<unknown>): Promise<boolean> {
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

async function whyEnded(program: ChildProcess, folder: string): Promise<string> {
  program.kill()
  return `it does not start here: ${(await readFile(join(folder, 'log'), 'utf8')).trim().split('\n').at(-1) ?? ''}`
}

function running(program: ChildProcess, call: readonly string[]): Real {
  return {
    call,
    async [Symbol.asyncDispose]() {
      program.kill('SIGTERM')
      if (program.exitCode === null) await once(program, 'exit')
    },
  }
}

/** A request to a Docker engine. */
export async function ask(socketPath: string, method: string, path: string, body?: Buffer): Promise<string> {
  const asked = request({ socketPath, method, path, headers: { 'content-type': 'application/x-tar' } })
  asked.end(body)
  const [response] = (await once(asked, 'response')) as [IncomingMessage]
  const answer = await text(response)
  if ((response.statusCode ?? 0) >= 400) throw new Error(answer)
  return answer
}
