/** Runs `skein up` from a built package, as users do. */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { projectWithSkein } from '../../scripts/release/npm.ts'

export interface Daemon extends AsyncDisposable {
  readonly pid: number
  readonly socket: string
  readonly advertise: readonly string[]
}

/** Builds the package, installs it in `dir`, and returns its launcher. */
export async function installedLauncher(dir: string): Promise<string> {
  return join(await projectWithSkein(dir), 'node_modules/skein/bin/skein.js')
}

/** Starts a node whose data directory is `name` in `home`, and resolves when it is ready. */
export async function startDaemon(launcher: string, home: string, name: string, ...flags: string[]): Promise<Daemon> {
  const addresses = ['--listen', '127.0.0.1:0', '--http', '127.0.0.1:0']
  const args = [launcher, 'up', '--json', '--dir', join(home, name), ...addresses, ...flags]
  const child = spawn(process.execPath, args, { env: { HOME: home }, cwd: home, stdio: ['ignore', 'pipe', 'ignore'] })
  const exited = once(child, 'exit')
  const line = await createInterface(child.stdout)[Symbol.asyncIterator]().next()
  if (line.done === true) throw new Error(`${launcher} exited before it was ready`)
  const { socket, advertise } = JSON.parse(line.value) as Pick<Daemon, 'socket' | 'advertise'>
  return {
    pid: child.pid ?? 0,
    socket,
    advertise,
    async [Symbol.asyncDispose]() {
      child.kill()
      await exited
    },
  }
}
