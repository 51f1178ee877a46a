/** Process managers for processes without a supervisor, which are found by PID file or by command line. */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdir, readFile, readdir, stat } from 'node:fs/promises'
import { dirname } from 'node:path'
import { sleep } from '@skein/core/primitives'
import { RejectedError } from '@skein/worker/effect'
import { hostProcesses, type HostProcess } from './list-host-processes.ts'
import { isMarked, markerVariable, type ProcessManager, type ManagedProcess } from './process-manager-interface.ts'

/** Grace period for a process to exit after a signal, as with `docker stop`. */
const stopTimeoutMs = 10_000
const pollMs = 100
/** Tolerance for a clock adjustment between the start of a process and the write of its PID file. */
const clockToleranceMs = 60_000

export function byCommand(): ProcessManager {
  return {
    async list([before, after], all) {
      const nameOf = ({ commandLine }: HostProcess): string | undefined => {
        const from = commandLine.indexOf(before)
        const rest = commandLine.slice(from + before.length)
        const id = rest.slice(0, after === '' ? rest.search(/\s|$/) : rest.indexOf(after))
        return from === -1 || !rest.startsWith(id + after) || /\s/.test(id) ? undefined : before + id + after
      }
      const matches = [...all.values()].flatMap((process) => {
        const name = nameOf(process)
        const parent = all.get(process.parent)
        // If a program was started through a shell, both command lines match the name. List only the parent process, so
        // that the program is not counted twice.
        const isChild = parent !== undefined && nameOf(parent) === name
        return name === undefined || isChild ? [] : [{ name, pid: process.pid }]
      })
      return Promise.all(matches.map(async (match) => ({ ...match, isOurs: await isMarked(match.pid, match.name) })))
    },
    start: (name, command) => spawnDetached(name, command),
    stop: (_name, pid, signal) => terminate(pid, signal),
  }
}

export function byPidFile(): ProcessManager {
  return {
    escaping: {
      write(id) {
        if (/^\.{1,2}$|\//.test(id)) throw new RejectedError(`invalid id ${id}: must not refer to another directory`)
        return id
      },
      read: (part) => part,
    },
    async list([before, after], all, signal) {
      const folder = dirname(`${before}x`)
      // The `*` in the name pattern may stand for a folder, as in `/srv/agents/<id>/agent.pid`.
      const below = after.includes('/') ? after.slice(after.indexOf('/')) : ''
      const names = ((await unlessAbsent(readdir(folder))) ?? []).map((entry) => `${folder}/${entry}${below}`)
      const matches: ManagedProcess[] = []
      for (const name of names.filter((candidate) => candidate.startsWith(before) && candidate.endsWith(after))) {
        signal.throwIfAborted()
        const pid = Number(await unlessAbsent(readFile(name, 'utf8')))
        const wroteMs = (await unlessAbsent(stat(name)))?.mtimeMs ?? 0
        // Trust the PID file only if it was written since the last boot, and not before its process started. Otherwise
        // the PID may have been reused by another process.
        const { startedMs = Infinity } = all.get(pid) ?? {}
        if (startedMs < wroteMs + clockToleranceMs && wroteMs > (all.get(1)?.startedMs ?? 0)) {
          matches.push({ name, pid, isOurs: await isMarked(pid, name) })
        }
      }
      return matches
    },
    /** Starts the process. The PID file is not written here, because the launcher script writes it. */
    async start(name, command) {
      await mkdir(dirname(name), { recursive: true })
      await spawnDetached(name, command)
    },
    stop: (_name, pid, signal) => terminate(pid, signal),
  }
}

async function unlessAbsent<T>(reading: Promise<T>): Promise<T | undefined> {
  try {
    return await reading
  } catch (error) {
    const { code } = error as NodeJS.ErrnoException
    if (code === 'ENOENT' || code === 'ENOTDIR') return undefined
    throw error
  }
}

/** Starts a detached process that outlives this one. */
async function spawnDetached(name: string, [file = '', ...args]: readonly string[]): Promise<void> {
  const env = { ...process.env, [markerVariable]: name }
  const child = spawn(file, args, { detached: true, stdio: 'ignore', env })
  await once(child, 'spawn')
  child.unref()
}

async function terminate(pid: number, signal: AbortSignal): Promise<void> {
  for (const kill of ['SIGTERM', 'SIGKILL'] as const) {
    sendSignal(pid, kill)
    // Also send SIGCONT, because a suspended process does not handle SIGTERM until it is resumed.
    sendSignal(pid, 'SIGCONT')
    for (let waitedMs = 0; waitedMs < stopTimeoutMs; waitedMs += pollMs) {
      if (!(await hostProcesses(signal)).has(pid)) return
      await sleep(pollMs, signal)
    }
  }
  throw new Error(`process ${pid} did not exit after SIGKILL`)
}

/**
 * Sends a signal to the process group that `pid` leads, so that child processes receive it too. If `pid` leads no
 * group, signals only that process. PID 1 is never signalled as a group, because `kill(-1)` addresses all processes.
 */
function sendSignal(pid: number, kill: NodeJS.Signals): void {
  for (const to of pid > 1 ? [-pid, pid] : [pid]) {
    try {
      return void process.kill(to, kill)
    } catch (error) {
      if ((error as NodeJS.ErrnoException).code !== 'ESRCH') throw error
    }
  }
}
