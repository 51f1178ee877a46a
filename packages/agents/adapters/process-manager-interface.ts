/** Starts, stops and lists the processes of a host by name. */
import { readFile } from 'node:fs/promises'
import type { HostProcesses } from './list-host-processes.ts'
import type { Runtime } from './runtime-fields.ts'

export interface ProcessManager {
  /** Whether the manager can start a process without being given its command. */
  readonly hasCommands?: boolean
  /** How ids are escaped in names, if names cannot contain all characters. */
  readonly escaping?: { readonly write: (id: string) => string; readonly read: (part: string) => string }
  /**
   * Lists processes. `around` holds the parts of a name before and after the desired-state id. The result may include
   * other processes, and some that have exited.
   */
  list(
    around: readonly [before: string, after: string],
    all: HostProcesses,
    signal: AbortSignal,
  ): Promise<readonly ManagedProcess[]>
  start(name: string, command: readonly string[], signal: AbortSignal, limits: Runtime): Promise<unknown>
  stop(name: string, pid: number, signal: AbortSignal): Promise<unknown>
  /** Returns the recent output of a process. Without this method, output is redirected to a file. */
  logs?(name: string, lines: number, signal: AbortSignal): Promise<string>
  /** Whether the manager enforces `memory` and `cpus`. */
  readonly hasLimits?: boolean
}

export interface ManagedProcess {
  readonly name: string
  readonly pid: number
  /**
   * Whether Skein started the process, as shown by a marker such as `markerVariable`. The name alone does not show
   * this, because an operator may have used the same name for another process.
   */
  readonly isOurs: boolean
  /** When the process last wrote output. */
  readonly lastOutputMs?: number
}

/**
 * The environment variable that marks a process as started by Skein. Its value is the process's name. A child process
 * that inherits the variable but runs under another name is therefore not mistaken for one of Skein's.
 */
export const markerVariable = 'SKEIN_KEEPS'

/**
 * Reports whether Skein started the process under this name, by looking for `markerVariable` in its initial
 * environment. Only Linux exposes that environment, so the result is always false on other systems.
 */
export async function isMarked(pid: number, name: string): Promise<boolean> {
  const variables = await readFile(`/proc/${pid}/environ`, 'utf8').catch(() => '')
  return variables.split('\0').includes(`${markerVariable}=${name}`)
}
