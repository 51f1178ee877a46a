/** Process manager backed by PM2. */
import { RejectedError } from '@skein/worker/effect'
import { commandOutput } from './run-command.ts'
import { markerVariable, type ProcessManager, type ManagedProcess } from './process-manager-interface.ts'

interface Pm2Process {
  readonly name: string
  readonly pid: number
  readonly pm2_env?: Readonly<Record<string, unknown>>
}

export function byPm2(call: readonly string[] = ['pm2']): ProcessManager {
  let daemon: Promise<unknown> | undefined
  /**
   * Runs a PM2 command. The PM2 daemon is started first, because if two commands run concurrently while the daemon is
   * down, one of them hangs.
   */
  const run = async (args: readonly string[], signal: AbortSignal, before: readonly string[] = []): Promise<string> => {
    daemon ??= commandOutput([...call, 'ping'], new AbortController().signal)
    try {
      await daemon
      return await commandOutput([...before, ...call, ...args], signal)
    } catch (error) {
      daemon = undefined
      throw error
    }
  }
  /**
   * The processes from the last PM2 listing, by name. `start` and `stop` reuse this listing instead of fetching
   * another, because each PM2 call takes up to a second, and the adapter always lists before it starts or stops a
   * process.
   */
  let lastListing = new Map<string, ManagedProcess>()
  const list = async (signal: AbortSignal): Promise<readonly ManagedProcess[]> => {
    // Skip other lines, which announce that PM2 was started or is out of date.
    const lines = (await run(['jlist'], signal)).split('\n')
    const entries = JSON.parse(lines.findLast((line) => /^\[(\{|\]$)/.test(line)) ?? '') as Pm2Process[]
    const managed = entries.map(({ name, pid, pm2_env: settings }) => ({
      name,
      pid,
      isOurs: settings?.[markerVariable] === name,
    }))
    lastListing = new Map(managed.map((entry) => [entry.name, entry]))
    return managed
  }
  /**
   * Stops a process. If Skein started the process, it is also deleted from PM2's list. A process that an operator
   * created stays in the list.
   */
  const stop = async (name: string, signal: AbortSignal): Promise<void> => {
    await run([lastListing.get(name)?.isOurs === true ? 'delete' : 'stop', name], signal)
    lastListing.delete(name)
  }
  return {
    hasCommands: true,
    list: (_around, _all, signal) => list(signal),
    async start(name, [file, ...args], signal) {
      if (file === undefined) return run(['restart', name], signal)
      if (lastListing.get(name)?.isOurs === false)
        throw new RejectedError(`PM2 already has a process ${name} that Skein did not start`)
      // Remove the entry of a process that has exited.
      if (lastListing.has(name)) await stop(name, signal)
      const start = ['start', file, '--interpreter', 'none', '--name', name, '--', ...args]
      // Pass Skein's marker variable in the environment of the PM2 command. PM2 stores its caller's environment with
      // the process, and keeps it across restarts.
      return run(start, signal, ['env', `${markerVariable}=${name}`])
    },
    stop: (name, _pid, signal) => stop(name, signal),
    logs: (name, lines, signal) => run(['logs', name, '--nostream', '--raw', '--lines', `${lines}`], signal),
  }
}
