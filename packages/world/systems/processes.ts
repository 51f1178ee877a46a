/** Resource adapter for the processes of this host. See docs/reference/systems.md#agents-that-hang. */
import type { Fields } from '../../../src/base/value.ts'
import { rm } from 'node:fs/promises'
import { homedir } from 'node:os'
import { join } from 'node:path'
import { SkeinError } from '../../../src/base/errors.ts'
import { checkOptions } from '../../../src/base/options.ts'
import type { Found } from '../../../src/tasks/drift/difference.ts'
import { sleep } from '../../../src/base/waiting/timers.ts'
import { NotDone } from '../effect.ts'
import type { System } from '../system.ts'
import { hostProcesses } from './host-processes.ts'
import { readLogTail, launchedWith, writeLauncher, lastLogWriteMs } from './launcher.ts'
import { byCommand, byPidFile } from './pids.ts'
import { byPm2 } from './pm2.ts'
import type { ProcessManager } from './process-keeper.ts'
import { environmentOf, lastLines, parseRuntime, pickRuntimeFields, type RuntimeOptions } from './runtime.ts'
import { bySystemd } from './systemd.ts'
import { byTmux } from './tmux.ts'

export interface ProcessOptions extends RuntimeOptions {
  /**
   * How processes are found by name: through a process manager, PID files, or command lines. The default is `pidfile`,
   * which has no dependencies.
   */
  readonly by?: 'systemd' | 'pm2' | 'tmux' | 'pidfile' | 'command'
  /**
   * The name pattern, with `*` for the desired-state id: `agent@*.service`, `agent-*`, `/run/agents/*.pid`, `agent.js
   * --name *`.
   */
  readonly name?: string
  /**
   * Returns the command that starts the process of an id. Defaults to the field `command`. A systemd unit has its own
   * command, as does a process that PM2 already knows.
   */
  readonly start?: (id: string, fields: Fields) => readonly string[]
  /** The command that invokes the process manager, for example `['systemctl', '--user']`. */
  readonly call?: readonly string[]
  /** The directory for launcher scripts and logs: `~/.skein/agents` by default. */
  readonly folder?: string
  /** A prefix for commands that come from a record, for example `['unshare', '--user', '--']`. */
  readonly sandbox?: readonly string[]
}

const managers: Readonly<
  Record<Required<ProcessOptions>['by'], (call: readonly string[] | undefined) => ProcessManager>
> = {
  systemd: bySystemd,
  pm2: byPm2,
  tmux: byTmux,
  pidfile: byPidFile,
  command: byCommand,
}

const optionNames = ['by', 'name', 'start', 'call', 'folder', 'sandbox', 'secret', 'env'] as const
/** Time allowed for the shell to exec its program, or for PM2 to start the process. Untuned. */
const startTimeoutMs = 2_000
const pollMs = 50

interface RunningProcess extends Found {
  readonly fields: { readonly pid: number; readonly since: string }
}

export function processes(options: ProcessOptions = {}): Required<Omit<System, 'match' | 'quarantine'>> {
  const { by = 'pidfile', folder = join(homedir(), '.skein', 'agents'), ...rest } = checkOptions(options, optionNames)
  const {
    name: pattern = by === 'pidfile' ? join(folder, '*.pid') : `agent-*${by === 'systemd' ? '.service' : ''}`,
    start,
    call,
    sandbox = [],
  } = rest
  const [before = '', after = '', ...more] = pattern.split('*')
  if (!pattern.includes('*') || more.length > 0) {
    throw new SkeinError('invalid_argument', `the name needs one star, which stands for the wanted id: ${pattern}`)
  }
  const manager = managers[by](call)
  const { spelling, hasLimits = false } = manager
  const comparedFields = ['command', 'env', ...(hasLimits ? ['memory', 'cpus'] : [])]
  /** Returns the path of a process's script and log, without the extension. */
  const basePathOf = (name: string): string =>
    by === 'pidfile' ? name.slice(0, name.length - after.length) : join(folder, encodeURIComponent(name))

  /**
   * Lists all processes, or the one named `only`. With `hasBegun`, skips those that are still running their launcher
   * script.
   */
  async function* list(signal: AbortSignal, only?: string, hasBegun = false): AsyncGenerator<RunningProcess> {
    const all = await hostProcesses(signal)
    const around = only === undefined ? ([before, after] as const) : ([only, ''] as const)
    for (const { name, pid, wroteMs, isOurs } of await manager.list(around, all, signal)) {
      const process = all.get(pid)
      const part = name.slice(before.length, name.length - after.length)
      if (process === undefined || part === '' || name !== before + part + after) continue
      if (only !== undefined && name !== only) continue
      const { startedMs: bornMs } = process
      const basePath = basePathOf(name)
      if (hasBegun && process.commandLine.endsWith(` ${basePath}.sh`)) continue
      const launchFields = isOurs ? pickRuntimeFields(await launchedWith(`${basePath}.sh`), comparedFields) : {}
      const fields = { ...launchFields, pid, since: new Date(bornMs).toISOString() }
      const movedMs = Math.max(bornMs, wroteMs ?? (await lastLogWriteMs(`${basePath}.log`)))
      const activity = { seenMs: Date.now(), movedMs }
      yield { id: name, ...(isOurs && { of: spelling?.read(part) ?? part }), fields, bornMs, activity }
    }
  }

  async function find(name: string, signal: AbortSignal, hasBegun = false): Promise<RunningProcess | undefined> {
    for await (const running of list(signal, name, hasBegun)) return running
    return undefined
  }

  /** Stops a process, unless an operator has started something else under its name since it was observed. */
  async function stop({ id, of }: Found, signal: AbortSignal): Promise<void> {
    const running = await find(id, signal)
    if (running !== undefined && running.of === of) await manager.stop(id, running.fields.pid, signal)
  }

  const nameOf = (of: string): string => before + (spelling?.write(of) ?? of) + after

  /**
   * Starts a process. `ready` is called once all fallible preparation is done, so that it can stop the process being
   * replaced.
   */
  async function startProcess(
    name: string,
    of: string,
    fields: Fields,
    signal: AbortSignal,
    ready?: () => Promise<void>,
  ) {
    const runtime = parseRuntime(fields)
    const command = start?.(of, fields) ?? (runtime.command && [...sandbox, ...runtime.command]) ?? []
    if (command.length === 0 && manager.hasCommands !== true) throw new NotDone(`${name} has no command`)
    const variables = await environmentOf(of, runtime, rest)
    await ready?.()
    const basePath = basePathOf(name)
    const launch = {
      command,
      variables,
      fields: pickRuntimeFields(fields, comparedFields),
      isAlone: start === undefined,
      ...(by === 'pidfile' && { pidFile: name }),
      ...(manager.logs === undefined && { log: `${basePath}.log` }),
    }
    const script = command.length === 0 ? [] : await writeLauncher(`${basePath}.sh`, launch)
    await manager.start(name, script, signal, runtime)
    for (let waitedMs = 0; waitedMs < startTimeoutMs; waitedMs += pollMs) {
      const running = await find(name, signal, true)
      if (running !== undefined) return running
      await sleep(pollMs, signal)
    }
    const late = await find(name, signal)
    if (late !== undefined) return late
    throw new Error(
      `${name} was started, and does not run. It wrote: ${await logs(name, 1, signal).catch(() => 'nothing')}`,
    )
  }

  async function logs(name: string, lines: number, signal: AbortSignal): Promise<string> {
    const output = manager.logs?.(name, lines, signal) ?? readLogTail(`${basePathOf(name)}.log`)
    return lastLines(await output, lines)
  }

  return {
    findAfterMs: 0,
    // A process that merely has a matching name is listed too, so that it is escalated.
    list: ({ signal, only }) => list(signal, only && nameOf(only.of)),
    create: async (of, fields, { signal }) =>
      (await find(nameOf(of), signal)) ?? (await startProcess(nameOf(of), of, fields, signal)),
    update: ({ id, of = '', fields: earlier }, fields, { signal }) =>
      startProcess(id, of, { ...earlier, ...fields }, signal, () => stop({ id, of, fields }, signal)),
    restart: async (resource, { signal }) => {
      const { id, of = '', fields } = resource
      const running = await find(id, signal)
      // PIDs are reused, so compare the start time too.
      if (running?.fields.pid !== fields['pid'] || running?.fields.since !== fields['since']) return
      await startProcess(id, of, fields, signal, () => stop(resource, signal))
    },
    remove: async (resource, { signal }) => {
      signal.throwIfAborted()
      // Delete the files first. Once the process has exited, they may belong to its successor.
      for (const extension of ['.sh', '.log', '.log.1']) await rm(basePathOf(resource.id) + extension, { force: true })
      await stop(resource, signal)
    },
    logs: ({ id }, { lines, signal }) => logs(id, lines, signal),
  }
}
