/** Process manager backed by tmux sessions, each running one program. */
import { commandOutput } from './run-command.ts'
import type { ProcessManager } from './process-manager-interface.ts'

/** The tmux option that marks a session as started by Skein. */
const markerOption = '@skein'

/**
 * The output format for listing sessions: the time of the last output, the PID, the value of `markerOption`, and the
 * session name. The name comes last because it may contain spaces.
 */
const format = `#{window_activity} #{pane_pid} #{${markerOption}} #{session_name}`

export function byTmux(call: readonly string[] = ['tmux']): ProcessManager {
  return {
    async list(_around, _all, signal) {
      const text = await commandOutput([...call, 'list-sessions', '-F', format], signal).catch((error: unknown) => {
        // The tmux server exits with its last session, so a missing server means that there are no sessions.
        if (/no server running|error connecting to .*No such file/.test(String(error))) return ''
        throw error
      })
      return text.split('\n').flatMap((line) => {
        const [, wrote, pid, marked, name = ''] = /^(\d+) (\d+) (\w*) (.+)$/.exec(line) ?? []
        const isOurs = marked !== ''
        return pid === undefined ? [] : [{ name, pid: Number(pid), lastOutputMs: Number(wrote) * 1_000, isOurs }]
      })
    },
    async start(name, command, signal) {
      try {
        await commandOutput([...call, 'new-session', '-d', '-s', name, '--', ...command], signal)
      } catch (error) {
        if (!String(error).includes('duplicate session')) throw error
        // The session still exists, because tmux's `remain-on-exit` kept it after its program exited. Respawn the
        // program there, which keeps the earlier output readable.
        await commandOutput([...call, 'respawn-pane', '-t', `=${name}:`, '--', ...command], signal)
      }
      await commandOutput([...call, 'set-option', '-t', `=${name}:`, markerOption, 'yes'], signal)
    },
    // The `=` prefix makes tmux match the session name exactly. Without it, tmux matches any session that begins with
    // the name.
    stop: (name, _pid, signal) => commandOutput([...call, 'kill-session', '-t', `=${name}`], signal),
    logs: (name, lines, signal) =>
      commandOutput([...call, 'capture-pane', '-pJ', '-S', `-${lines}`, '-t', `=${name}:`], signal),
  }
}
