/** Lists the processes of this host with `ps`. */
import { commandOutput } from './run-command.ts'

export interface HostProcess {
  readonly pid: number
  readonly parent: number
  readonly startedMs: number
  readonly commandLine: string
}

const columns = 'pid=,ppid=,stat=,lstart=,args='
/** Matches a line of `ps` output, such as `12 1 Ss Tue Dec 22 09:34:05 2026 node agent.js`. */
const row = /^ *(\d+) +(\d+) +(\S+) +(\S+ \S+ +\d+ [\d:]+ \d+) (.*)$/

export type HostProcesses = ReadonlyMap<number, HostProcess>

let currentListing: Promise<unknown> = Promise.resolve()
let nextListing: Promise<HostProcesses> | undefined

/**
 * Lists the host's processes. Many agents may start at once, so calls are coalesced: all callers that arrive while `ps`
 * is running share the result of its next run.
 */
export function hostProcesses(signal: AbortSignal): Promise<HostProcesses> {
  signal.throwIfAborted()
  nextListing ??= currentListing.then(() => {
    nextListing = undefined
    const listing = runPs()
    currentListing = listing.catch(() => undefined)
    return listing
  })
  return nextListing
}

async function runPs(): Promise<HostProcesses> {
  const { signal } = new AbortController()
  const text = await commandOutput(['env', 'LC_ALL=C', 'TZ=UTC', 'ps', '-ax', '-ww', '-o', columns], signal)
  const processes = new Map<number, HostProcess>()
  for (const line of text.split('\n')) {
    const [, pid, parent, state = '', started, commandLine = ''] = row.exec(line) ?? []
    // Skip zombie processes (state `Z`). They have already exited, and only wait to be reaped.
    if (pid === undefined || state.startsWith('Z')) continue
    const startedMs = Date.parse(`${started} UTC`)
    processes.set(Number(pid), { pid: Number(pid), parent: Number(parent), startedMs, commandLine })
  }
  return processes
}
