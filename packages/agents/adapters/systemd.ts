/** Process manager backed by systemd units, such as the instances of a template `agent@.service`. */
import { commandOutput } from './run-command.ts'
import type { ProcessManager, ManagedProcess } from './process-manager-interface.ts'

/**
 * The unit description that marks a unit as started by Skein. systemd keeps the description in a drop-in file until the
 * next reboot, and shows it in the unit's status.
 */
const marker = 'kept by Skein'

/** Timeout for `systemctl stop`. It exceeds the 90 s after which systemd itself kills a unit that has not stopped. */
const stopTimeoutMs = 100_000

/**
 * Creates the manager. Units with `@` in their name are instances of a template, which supplies their command. Others
 * are created as transient units when they start.
 */
export function bySystemd(call: readonly string[] = ['systemctl']): ProcessManager {
  const sibling = (program: string): readonly string[] => call.map((word) => word.replace(/systemctl$/, program))
  const describe = (name: string, text: string, signal: AbortSignal): Promise<string> =>
    commandOutput([...call, 'set-property', '--runtime', name, `Description=${text}`], signal)
  const list = async (pattern: string, signal: AbortSignal): Promise<readonly ManagedProcess[]> => {
    const text = await commandOutput([...call, 'show', pattern, '--property=Id,MainPID,Description'], signal)
    return text.split('\n\n').map((unit) => {
      const properties = new Map(unit.split('\n').map((line) => line.split('=', 2) as [string, string]))
      const isOurs = properties.get('Description') === marker
      return { name: properties.get('Id') ?? '', pid: Number(properties.get('MainPID')), isOurs }
    })
  }
  const stop = async (name: string, signal: AbortSignal): Promise<void> => {
    await commandOutput([...call, 'stop', name], signal, stopTimeoutMs)
    // Clear the description that marks the unit as Skein's, because an operator may start the unit next. "Not found" is
    // expected for a transient unit, which ceases to exist when it stops.
    await describe(name, '', signal).catch((error: unknown) => {
      if (!String(error).includes('not found')) throw error
    })
  }
  return {
    hasCommands: true,
    hasLimits: true,
    escaping,
    list: ([before, after], _all, signal) => list(`${before}*${after}`, signal),
    async start(name, command, signal, { memory, cpus }) {
      if (command.length === 0) {
        await commandOutput([...call, 'start', name], signal)
        return describe(name, marker, signal)
      }
      // If a unit of this name that Skein started still exists, stop it first. Its process may have exited, with
      // systemd about to restart it.
      if ((await list(name, signal)).some(({ isOurs }) => isOurs)) await stop(name, signal)
      const properties = [
        'Restart=always',
        ...(memory === undefined ? [] : [`MemoryMax=${memory}`]),
        ...(cpus === undefined ? [] : [`CPUQuota=${Math.ceil(100 * cpus)}%`]),
      ].map((property) => `--property=${property}`)
      const unit = [`--unit=${name}`, `--description=${marker}`, '--collect', ...properties]
      return commandOutput([...sibling('systemd-run'), ...unit, ...command], signal)
    },
    stop: (name, _pid, signal) => stop(name, signal),
    logs: (name, lines, signal) =>
      commandOutput(
        [...sibling('journalctl'), '--unit', name, '--lines', `${lines}`, '--no-pager', '--output=cat'],
        signal,
      ),
  }
}

/**
 * Escapes ids like `systemd-escape`, but leaves hyphens unchanged, so that `%i` equals the id for most units. Without
 * escaping, an id with `*` would match all units.
 */
const escaping = {
  write: (id: string): string =>
    Array.from(Buffer.from(id), (byte) => {
      const character = String.fromCharCode(byte)
      return /[\w:.-]/.test(character) ? character : `\\x${byte.toString(16).padStart(2, '0')}`
    }).join(''),
  read: (part: string): string => {
    const bytes = part.replaceAll(/\\x([\da-f]{2})/g, (_, code: string) =>
      String.fromCharCode(Number.parseInt(code, 16)),
    )
    return Buffer.from(bytes, 'latin1').toString()
  },
}
