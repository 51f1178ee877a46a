/** Resource adapter for the processes of this host. See docs/agents/adapters.md#agents-that-hang. */
import { SkeinError, type Fields } from '@skein/core/base'
import { checkOptions, sleep } from '@skein/core/primitives'
import { rm } from 'node:fs/promises'
import { homedir } from 'node:os'
import { join } from 'node:path'
import { RejectedError } from '@skein/worker/effect'
import type { ResourceAdapter } from '@skein/worker'
import type { ObservedResource } from '@skein/worker/drift'
import { hostProcesses } from './list-host-processes.ts'
import { readLogTail, launchedWith, writeLauncher, lastLogWriteMs } from './launcher-script.ts'
import { byCommand, byPidFile } from './pid-process-managers.ts'
import { byPm2 } from './pm2.ts'
import type { ProcessManager } from './process-manager-interface.ts'
import { environmentOf, lastLines, parseRuntime, pickRuntimeFields, type RuntimeOptions } from './runtime-fields.ts'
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
  /**
   * A command prefix that runs a process in a sandbox, for example `['unshare', '--user', '--']`. It applies to
   * commands from the desired-state field `command`, but not to those from `start`. A function gets the id.
   */
  readonly sandbox?: readonly string[] | ((id: string) => readonly string[])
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
/** Time allowed for the shell to exec its program, or for PM2 to start the process. */
const startTimeoutMs = 2_000
const pollMs = 50
/** Part of the error for a process that ran too briefly to be seen. The controller recognizes a crash loop by it. */
export const earlyExitText = 'exited right after it was started'

interface RunningProcess extends ObservedResource {
  readonly fields: { readonly pid: number; readonly since: string }
}

export function processes(options: ProcessOptions = {}): Required<Omit<ResourceAdapter, 'match' | 'quarantine'>> {
  const { by = 'pidfile', folder = join(homedir(), '.skein', 'agents'), ...rest } = checkOptions(options, optionNames)
  const {
    name: pattern = by === 'pidfile' ? join(folder, '*.pid') : `agent-*${by === 'systemd' ? '.service' : ''}`,
    start,
    call,
    sandbox = [],
  } = rest
  const [before = '', after = '', ...more] = pattern.split('*')
  if (!pattern.includes('*') || more.length > 0) {
    throw new SkeinError(
      'invalid_argument',
      `name must contain exactly one *, which stands for the desired-state id: ${pattern}`,
    )
  }
  const manager = managers[by](call)
  const { escaping, hasLimits = false } = manager
  const comparedFields = ['command', 'env', ...(hasLimits ? ['memory', 'cpus'] : [])]
  /** Returns the path of a process's script and log, without the extension. */
  const basePathOf = (name: string): string => {
    if (by !== 'pidfile') return join(folder, encodeURIComponent(name))
    // Ids and names come from replicated records, which must not reach files outside the pattern.
    const path = name.slice(0, name.length - after.length)
    if (!name.startsWith(before) || /[/\\]|^\.\.$/.test(path.slice(before.length)))
      throw new RejectedError(`${name} does not match ${pattern}`)
    return path
  }

  /**
   * Lists all processes, or only the process whose name is `only`. With `hasBegun`, skips processes that are still
   * running their launcher script.
   */
  async function* list(signal: AbortSignal, only?: string, hasBegun = false): AsyncGenerator<RunningProcess> {
    const all = await hostProcesses(signal)
    const around = only === undefined ? ([before, after] as const) : ([only, ''] as const)
    for (const { name, pid, lastOutputMs, isOurs } of await manager.list(around, all, signal)) {
      const process = all.get(pid)
      const part = name.slice(before.length, name.length - after.length)
      if (process === undefined || part === '' || name !== before + part + after) continue
      if (only !== undefined && name !== only) continue
      const { startedMs: createdMs } = process
      const basePath = basePathOf(name)
      if (hasBegun && process.commandLine.endsWith(` ${basePath}.sh`)) continue
      const launchFields = isOurs ? pickRuntimeFields(await launchedWith(`${basePath}.sh`), comparedFields) : {}
      const fields = { ...launchFields, pid, since: new Date(createdMs).toISOString() }
      const lastProgressMs = Math.max(createdMs, lastOutputMs ?? (await lastLogWriteMs(`${basePath}.log`)))
      const activity = { lastHeartbeatMs: Date.now(), lastProgressMs }
      yield { id: name, ...(isOurs && { desiredId: escaping?.read(part) ?? part }), fields, createdMs, activity }
    }
  }

  async function find(name: string, signal: AbortSignal, hasBegun = false): Promise<RunningProcess | undefined> {
    for await (const running of list(signal, name, hasBegun)) return running
    return undefined
  }

  /**
   * Stops an observed process. Does nothing if the name now belongs to another owner, for example to a process that an
   * operator started after the observation.
   */
  async function stop({ id, desiredId }: ObservedResource, signal: AbortSignal): Promise<void> {
    const running = await find(id, signal)
    if (running !== undefined && running.desiredId === desiredId) await manager.stop(id, running.fields.pid, signal)
  }

  const nameOf = (desiredId: string): string => before + (escaping?.write(desiredId) ?? desiredId) + after

  /**
   * Starts a process. The callback `ready` is called just before the start, once the command and its secrets have been
   * resolved. A caller that replaces a process stops the old process in `ready`. That way, if a secret is missing,
   * `ready` is never called and the old process keeps running.
   */
  async function startProcess(
    name: string,
    desiredId: string,
    fields: Fields,
    signal: AbortSignal,
    ready?: () => Promise<void>,
  ) {
    const runtime = parseRuntime(fields)
    const prefix = typeof sandbox === 'function' ? sandbox(desiredId) : sandbox
    const command = start?.(desiredId, fields) ?? (runtime.command && [...prefix, ...runtime.command]) ?? []
    if (command.length === 0 && manager.hasCommands !== true) throw new RejectedError(`${name} has no command`)
    const variables = await environmentOf(desiredId, runtime, rest)
    await ready?.()
    const basePath = basePathOf(name)
    const launch = {
      command,
      variables,
      fields: pickRuntimeFields(fields, comparedFields),
      clearsEnvironment: start === undefined,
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
    throw new Error(`${name} ${earlyExitText}. Last output: ${await logs(name, 1, signal).catch(() => 'none')}`)
  }

  async function logs(name: string, lines: number, signal: AbortSignal): Promise<string> {
    // The name may come from a replicated record, which must not select the log of another service.
    if (!name.startsWith(before) || !name.endsWith(after)) throw new RejectedError(`${name} does not match ${pattern}`)
    const output = manager.logs?.(name, lines, signal) ?? readLogTail(`${basePathOf(name)}.log`)
    return lastLines(await output, lines)
  }

  return {
    visibilityDelayMs: 0,
    // The listing includes processes whose names match the pattern but that Skein did not start. They have no
    // `desiredId`, so the reconciler escalates them as unowned.
    list: ({ signal, only }) => list(signal, only && nameOf(only.desiredId)),
    create: async (desiredId, fields, { signal }) =>
      (await find(nameOf(desiredId), signal)) ?? (await startProcess(nameOf(desiredId), desiredId, fields, signal)),
    update: ({ id, desiredId = '', fields: earlier }, fields, { signal }) =>
      startProcess(id, desiredId, { ...earlier, ...fields }, signal, () => stop({ id, desiredId, fields }, signal)),
    restart: async (resource, { signal }) => {
      const { id, desiredId = '', fields } = resource
      const running = await find(id, signal)
      // PIDs are reused, so compare the start time too.
      if (running?.fields.pid !== fields['pid'] || running?.fields.since !== fields['since']) return
      await startProcess(id, desiredId, fields, signal, () => stop(resource, signal))
    },
    remove: async (resource, { signal }) => {
      signal.throwIfAborted()
      // Delete the script and logs before stopping the process. Once it has exited, a new process with the same name
      // may be using those paths.
      for (const extension of ['.sh', '.log', '.log.1']) await rm(basePathOf(resource.id) + extension, { force: true })
      await stop(resource, signal)
    },
    logs: ({ id }, { lines, signal }) => logs(id, lines, signal),
  }
}
