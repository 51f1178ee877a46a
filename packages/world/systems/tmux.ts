/** Process manager backed by tmux sessions, each running one program. */
import { commandOutput } from './command.ts'
import type { ProcessManager } from './process-keeper.ts'

/** The tmux option that marks a session as started by Skein. */
const markerOption = '@skein'

/** The time of the last output, the PID, the marker, and the session name, which may contain spaces. */
const format = `#{window_activity} #{pane_pid} #{${markerOption}} #{session_name}`

export function byTmux(call: readonly string[] = ['tmux']): ProcessManager {
  return {
    async list(_around, _all, signal) {
      const text = await commandOutput([...call, 'list-sessions', '-F', format], signal).catch((error: unknown) => {
        // The server exits with its last session.
        if (/no server running|error connecting to .*No such file/.test(String(error))) return ''
        throw error
      })
      return text.split('\n').flatMap((line) => {
        const [, wrote, pid, marked, name = ''] = /^(\d+) (\d+) (\w*) (.+)$/.exec(line) ?? []
        const isOurs = marked !== ''
        return pid === undefined ? [] : [{ name, pid: Number(pid), wroteMs: Number(wrote) * 1_000, isOurs }]
      })
    },
    async start(name, command, signal) {
      try {
        await commandOutput([...call, 'new-session', '-d', '-s', name, '--', ...command], signal)
      } catch (error) {
        if (!String(error).includes('duplicate session')) throw error
        // With `remain-on-exit`, the session outlives its program. Respawning keeps the earlier output readable.
        await commandOutput([...call, 'respawn-pane', '-t', `=${name}:`, '--', ...command], signal)
      }
      await commandOutput([...call, 'set-option', '-t', `=${name}:`, markerOption, 'yes'], signal)
    },
    // Without `=`, tmux matches any session that begins with the name.
    stop: (name, _pid, signal) => commandOutput([...call, 'kill-session', '-t', `=${name}`], signal),
    logs: (name, lines, signal) =>
      commandOutput([...call, 'capture-pane', '-pJ', '-S', `-${lines}`, '-t', `=${name}:`], signal),
  }
}
