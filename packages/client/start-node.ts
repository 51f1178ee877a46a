/**
 * Starts the node of a data directory as a detached process in its own session, so that it outlives the client that
 * first needed it, even if that client is suspended or killed. The process runs `packages/cli/serve/node-process.ts`
 * and exits when idle. The socket in the directory shows whether it is running.
 */
import { spawn, type ChildProcess } from 'node:child_process'
import { hash } from 'node:crypto'
import { closeSync, existsSync, openSync, rmSync, statSync, statfsSync, symlinkSync, writeFileSync } from 'node:fs'
import { mkdir } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { basename, extname, join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import { serialize } from 'node:v8'
import { SkeinError } from '../../src/base/errors.ts'
import {
  agentPath,
  isListening,
  stopRequestPath,
  liveOwner,
  logPath,
  socketPath,
  readStartStatus,
  startingPath,
} from '../../src/node/storage/data-dir.ts'
import { ownVersion } from '../../src/node/version.ts'
import type { OpenOptions } from '../../src/node/open/open.ts'

/** Options for a node in another process. They must be serializable, so they cannot contain functions. */
export interface NodeToStart extends Omit<OpenOptions, 'dir' | 'memory'> {
  /** An absolute path. */
  readonly dir: string
  /**
   * Also serve HTTP on this local port, or on a free one if it is taken or 0. Without it, the node listens only on its
   * socket.
   */
  readonly port?: number
  /** The working directory of the process. The default is the data directory. */
  readonly cwd?: string
  /** The process exits this long after its last client disconnects. */
  readonly idleMs?: number
  /** The node belongs to the fleet of this repository, and admits other machines to it. */
  readonly repository?: { readonly space: string; readonly isInvited: boolean }
}

const pollIntervalMs = 25
/** Several times the startup time on a busy host. After this, the starting process is presumed dead or suspended. */
const startTimeoutMs = 30_000
/** Maximum wait for a start in progress, whose marker file may be stale after a power failure. Untuned. */
const pendingStartTimeoutMs = 10_000
/** How long an error on Windows is attributed to a concurrent deletion of the marker file. Untuned. */
const deletionGraceMs = 1_000
/** Space for the error of a failed start. It is preallocated, because the disk may be full by then. */
const reasonBytes = 4096

/**
 * Resolves once the directory's node responds, whichever client started it. With `isPatient: false`, resolves as soon
 * as its process is spawned. Rejects with the reason why the node cannot start, even if the attempt was another
 * client's.
 */
export async function startNode(node: NodeToStart, { isPatient = true } = {}): Promise<void> {
  const { dir } = node
  const path = socketPath(dir)
  if (path === undefined) {
    throw new SkeinError('invalid_argument', `the path of ${dir} is too long for a socket in it`, { dir })
  }
  await mkdir(dir, { recursive: true, mode: 0o700 }).catch((error: unknown) => {
    throw new SkeinError('store_permission', `${dir} is no directory that this user can make`, { dir }, error)
  })
  const sinceMs = Date.now()
  let failure: SkeinError | undefined
  let child: ChildProcess | undefined
  for (; ; await sleep(pollIntervalMs)) {
    if ((await isListening({ path })) && !(await stopOutdatedNode(dir))) {
      // From now on an exit is not a failed start.
      child?.removeAllListeners('exit')
      return linkSshAgent(dir)
    }
    if (failure !== undefined) throw failure
    if (!tryLockStart(dir, sinceMs)) continue
    linkSshAgent(dir)
    // Another client may have just started the node and released the lock.
    if (await isListening({ path })) rmSync(startingPath(dir), { force: true })
    else child = await spawnNode(node, (error) => (failure = error))
    if (!isPatient) return
  }
}

/**
 * Tries to take the start lock. Many clients may start at once, and each redundant process would spend a second of CPU
 * time before finding the store locked. Throws if another client's attempt has failed.
 */
function tryLockStart(dir: string, sinceMs: number): boolean {
  const file = startingPath(dir)
  try {
    writeFileSync(file, ' '.repeat(reasonBytes), { flag: 'wx', mode: 0o600 })
    return true
  } catch (error) {
    const { code = '' } = error as NodeJS.ErrnoException
    // Windows briefly returns EPERM while another process deletes the file.
    const isConclusive = process.platform !== 'win32' || Date.now() - sinceMs > deletionGraceMs
    if (isConclusive && ['EACCES', 'EPERM', 'EROFS'].includes(code)) {
      const cause = code === 'EROFS' ? 'its disk is read-only' : 'it belongs to another user, or is read-only'
      throw new SkeinError('store_permission', `this user cannot write to ${dir}: ${cause}`, { dir }, error)
    }
    // The node process can better explain why the directory is unusable.
    if (isConclusive && code !== 'EEXIST') return true
  }
  const { mtimeMs = Date.now() } = statSync(file, { throwIfNoEntry: false }) ?? {}
  const reason = readStartStatus(dir) ?? ''
  if (reason !== '' && mtimeMs >= sinceMs) {
    const { code, message, details } = JSON.parse(reason) as SkeinError
    throw new SkeinError(code, message, details)
  }
  if (reason !== '' || Date.now() - mtimeMs > startTimeoutMs) rmSync(file, { force: true })
  return false
}

async function spawnNode({ cwd, ...node }: NodeToStart, onFailure: (error: SkeinError) => void): Promise<ChildProcess> {
  const { dir } = node
  const log = openLog(dir)
  const file = fileURLToPath(new URL(`../cli/serve/node-process${extname(import.meta.url)}`, import.meta.url))
  // The agent's token and name must not reach the node.
  const inherited = Object.entries(process.env).filter(([name]) => !name.startsWith('SKEIN_'))
  const env = {
    ...Object.fromEntries(inherited),
    ...(process.platform !== 'win32' && { SSH_AUTH_SOCK: agentPath(dir) }),
    // Reuse compiled code across starts.
    NODE_COMPILE_CACHE: join(tmpdir(), 'node-compile-cache'),
  }
  const [, script = 'a program', command = ''] = process.argv
  const starter = /^skein(\.js)?$/.test(basename(script)) ? `skein ${command}` : basename(script)
  const child = spawn(process.execPath, [file, dir, starter], {
    cwd: cwd ?? dir,
    detached: true,
    windowsHide: true,
    env,
    stdio: ['pipe', log, log],
  })
  if (typeof log === 'number') closeSync(log)
  const failStart = (reason: string): void => {
    rmSync(startingPath(dir), { force: true })
    const isFull = existsSync(dir) && statfsSync(dir).bavail === 0
    const message = isFull
      ? `the disk of ${dir} is full, and its node cannot start`
      : `${reason} Its log is ${logPath(dir)}`
    onFailure(new SkeinError(isFull ? 'store_full' : 'store_failed', message, { dir }))
  }
  child.once('error', ({ message }) => failStart(`No process can be started: ${message}.`))
  child.once('exit', (code, signal) => {
    // If the process was able to write its error to the marker file, all waiting clients read it there.
    if (code !== 0 && !readStartStatus(dir)) failStart(`The node of ${dir} ended at its start with ${signal ?? code}.`)
  })
  child.unref()
  // Pass the options through a pipe, so that no key shows in `ps`. The child can read it even after this process exits.
  await new Promise((resolve) => child.stdin?.on('error', resolve).end(serialize(node), () => resolve(undefined)))
  return child
}

/** Opens the log file. The node still runs if it cannot be opened, as on a full disk. */
function openLog(dir: string): number | 'ignore' {
  try {
    return openSync(logPath(dir), 'a', 0o600)
  } catch {
    return 'ignore'
  }
}

/**
 * Keys for git remotes live in the SSH agent of a login session, which the node outlives. The node therefore uses a
 * symlink, which each client points at its current agent.
 */
function linkSshAgent(dir: string): void {
  const { SSH_AUTH_SOCK: agent } = process.env
  const link = agentPath(dir)
  if (process.platform === 'win32' || !agent || agent === link || !existsSync(agent)) return
  try {
    rmSync(link, { force: true })
    symlinkSync(agent, link)
  } catch {
    // Another client was faster.
  }
}

/** After an upgrade, the first client of the new version stops the node of the old one. Returns true if it did so. */
async function stopOutdatedNode(dir: string): Promise<boolean> {
  const { startedBy } = liveOwner(dir) ?? {}
  const isOlder = startedBy !== undefined && ownVersion().localeCompare(startedBy, 'en', { numeric: true }) > 0
  return isOlder && endNode(dir)
}

/** Waits for any start in progress. `skein init` does not wait for the node that it starts. */
export async function startEnded(dir: string): Promise<void> {
  for (const untilMs = Date.now() + pendingStartTimeoutMs; readStartStatus(dir) === '' && Date.now() < untilMs;)
    await sleep(pollIntervalMs)
}

/**
 * Stops a node that was started on demand. Returns false if there is none; a node that an operator started keeps
 * running.
 */
export async function endNode(dir: string): Promise<boolean> {
  const { pid, startedBy } = liveOwner(dir) ?? {}
  const path = socketPath(dir)
  if (pid === undefined || startedBy === undefined || path === undefined || !(await isListening({ path }))) return false
  writeFileSync(stopRequestPath(dir), '')
  for (const untilMs = Date.now() + startTimeoutMs; Date.now() < untilMs; await sleep(pollIntervalMs)) {
    if (liveOwner(dir)?.pid !== pid) return true
  }
  throw new SkeinError('store_locked', `${dir} is open in process ${pid}, which does not end`, { dir, pid })
}

/** Options that may differ between the processes sharing a node. */
const perProcessOptions: ReadonlySet<string> = new Set(['dir', 'cwd', 'agent', 'repository'])

/** Returns a short hash of each option on which all processes should agree. They are hashed because some are secret. */
export function optionHashes(node: NodeToStart): Record<string, string> {
  const shared = Object.entries(node).filter(([name, value]) => value !== undefined && !perProcessOptions.has(name))
  return Object.fromEntries(shared.map(([name, value]) => [name, hash('sha256', serialize(value)).slice(0, 8)]))
}
