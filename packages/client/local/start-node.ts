/**
 * Starts the node of a data directory as a detached process in its own session, so that the node keeps running if the
 * client that started it exits, is suspended or is killed. The process runs `packages/cli/daemon/node-process.ts` and
 * exits when idle. The node counts as running if the socket in its directory accepts connections.
 */
import { spawn, type ChildProcess } from 'node:child_process'
import { hash } from 'node:crypto'
import {
  closeSync,
  existsSync,
  fstatSync,
  openSync,
  readFileSync,
  rmSync,
  statSync,
  statfsSync,
  writeFileSync,
} from 'node:fs'
import { mkdir } from 'node:fs/promises'
import { homedir } from 'node:os'
import { basename, join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import { serialize } from 'node:v8'
import { SkeinError } from '@skein/core/base'
import {
  isListening,
  liveOwner,
  logPath,
  ownVersion,
  readStartStatus,
  socketPath,
  startingPath,
  stopRequestPath,
} from '@skein/core/data-dir'
import { checkDirectoryFormat } from '@skein/core/format-version'
import type { OpenOptions } from '@skein/core'

/** Options for a node in another process. They must be serializable, so they cannot contain functions. */
export interface NodeToStart extends Omit<OpenOptions, 'dir' | 'memory' | 'plugins'> {
  /** The absolute path of the data directory. */
  readonly dir: string
  /**
   * Also serve HTTP on this loopback port, which requires a token. If the port is taken or 0, a free port is used. If this option is omitted, the
   * node serves clients only on its Unix socket.
   */
  readonly port?: number
  /** The embedding model for memory search. Without `url`, it runs on this host. */
  readonly embeddings?: { readonly model: string; readonly url?: string; readonly key?: string }
  /** The process exits this long after its last client disconnects. */
  readonly idleMs?: number
}

const pollIntervalMs = 25
/**
 * If the node has not started after this long, the process that is starting it is presumed dead or suspended. This is
 * several times the startup time on a busy host.
 */
const startTimeoutMs = 30_000
/**
 * Maximum wait for another process to finish starting the node. A limit is needed because the `starting` marker file
 * may be left over from a power failure.
 */
const pendingStartTimeoutMs = 10_000
/**
 * How long permission errors on the `starting` marker file are retried. Windows returns such an error while another
 * process is deleting the file.
 */
const deletionGraceMs = 1_000
/**
 * Bytes reserved in the `starting` marker file for the error of a failed start. They are preallocated, because the disk
 * may be full when the error is written.
 */
const reasonBytes = 4096

/**
 * Starts the directory's node if necessary, and resolves once the node responds, even if another client started it.
 * If the node cannot start, rejects with the reason, even if the failed attempt was another client's.
 */
export async function startNode(node: NodeToStart): Promise<void> {
  const { dir } = node
  const path = socketPath(dir)
  if (path === undefined) {
    throw new SkeinError('invalid_argument', `the path ${dir} is too long for a Unix socket`, { dir })
  }
  const script = nodeScript()
  checkDirectoryFormat(dir)
  await mkdir(dir, { recursive: true, mode: 0o700 }).catch((error: unknown) => {
    throw new SkeinError('store_permission', `cannot create the directory ${dir}`, { dir }, error)
  })
  const sinceMs = Date.now()
  let failure: SkeinError | undefined
  let child: ChildProcess | undefined
  for (; ; await sleep(pollIntervalMs)) {
    if ((await isListening({ path })) && !(await stopOutdatedNode(dir))) {
      // The node is up, so a later exit of its process must not be reported as a failed start.
      child?.removeAllListeners('exit')
      return
    }
    if (failure !== undefined) throw failure
    if (!tryLockStart(dir, sinceMs)) continue
    // Check again now that the start lock is held: another client may have just started the node and released the lock.
    if (await isListening({ path })) rmSync(startingPath(dir), { force: true })
    else child = await spawnNode(script, node, (error) => (failure = error))
  }
}

/**
 * Tries to take the start lock by creating the `starting` marker file, and returns true if the caller should spawn the
 * node. Throws if another client's attempt to start the node has failed.
 *
 * Without the lock, many concurrent clients would each spawn a node, and all but one of those processes would spend a
 * second of CPU time only to find the store locked.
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
    // On any other unexpected error, spawn the node without the lock. The node process can better explain why the
    // directory is unusable.
    if (isConclusive && code !== 'EEXIST') return true
  }
  const { reason = '', mtimeMs = Date.now() } = readMarker(file) ?? {}
  if (reason !== '' && mtimeMs >= sinceMs) {
    const { code, message, details } = JSON.parse(reason) as SkeinError
    throw new SkeinError(code, message, details)
  }
  if (reason !== '' || Date.now() - mtimeMs > startTimeoutMs) rmSync(file, { force: true })
  return false
}

/**
 * Returns the content of the `starting` marker file with its modification time. The time is read last, and from the same
 * open file, so that a failure that has just been written is not mistaken for that of an earlier start, or the reverse.
 */
function readMarker(file: string): { readonly reason: string; readonly mtimeMs: number } | undefined {
  try {
    const descriptor = openSync(file, 'r')
    try {
      return { reason: readFileSync(descriptor, 'utf8').trim(), mtimeMs: fstatSync(descriptor).mtimeMs }
    } finally {
      closeSync(descriptor)
    }
  } catch {
    return undefined
  }
}

/**
 * The options of Node.js for a daemon. On a host with ample memory, V8 would otherwise let the young generation grow to
 * 130 MB, and the old one to four times its live data. Its compiler threads would also free finished jobs only while no
 * new one is waiting, which holds over 100 MB on a host that is short of processor time. The commands in
 * deploy/debian/usr/bin pass the same options.
 */
export const daemonHeapOptions: readonly string[] = [
  '--max-semi-space-size=8',
  '--heap-growing-percent=30',
  '--no-maglev-destroy-on-background',
]

/** Returns the script of the node's process, which an application's bundle does not have. */
function nodeScript(): string {
  const file = typeof import.meta.url === 'string' ? fileURLToPath(import.meta.resolve('@skein/cli/node-process')) : ''
  if (existsSync(file)) return file
  throw new SkeinError(
    'invalid_argument',
    'a bundled client cannot start a node: use connect, or keep the package skein out of the bundle',
  )
}

async function spawnNode(
  file: string,
  node: NodeToStart,
  onFailure: (error: SkeinError) => void,
): Promise<ChildProcess> {
  const { dir } = node
  const log = openLog(dir)
  // Remove all `SKEIN_` variables, so that the node does not inherit the calling agent's token and name.
  const inherited = Object.entries(process.env).filter(([name]) => !name.startsWith('SKEIN_'))
  const env = {
    // As in deploy/skein.service.
    MALLOC_ARENA_MAX: '1',
    ...Object.fromEntries(inherited),
    NODE_COMPILE_CACHE: process.env['NODE_COMPILE_CACHE'] ?? compileCacheDir(),
  }
  const [, script = 'an application', command = ''] = process.argv
  const starter = /^skein(\.js)?$/.test(basename(script)) ? `skein ${command}` : basename(script)
  const child = spawn(process.execPath, [...daemonHeapOptions, file, dir, starter], {
    cwd: dir,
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
  child.once('error', ({ message }) => failStart(`Cannot spawn a process: ${message}.`))
  child.once('exit', (code, signal) => {
    // Report a failed start, unless the process has written its own error to the `starting` marker file. All waiting
    // clients, including this one, read the error from that file.
    if (code !== 0 && !readStartStatus(dir))
      failStart(`The node of ${dir} exited during startup with ${signal ?? code}.`)
  })
  child.unref()
  // Pass the options through standard input, so that no secret key shows in `ps`. The child can still read them after
  // this process exits.
  await new Promise((resolve) => child.stdin?.on('error', resolve).end(serialize(node), () => resolve(undefined)))
  return child
}

/**
 * Returns the directory in which the node reuses compiled code across starts, as `bin/launch.js` does. Node.js executes
 * what it finds there, so there is none unless the home directory belongs to this user.
 */
function compileCacheDir(): string | undefined {
  try {
    const home = homedir()
    return statSync(home).uid === (process.getuid?.() ?? 0) ? join(home, '.cache', 'skein') : undefined
  } catch {
    return undefined
  }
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
 * Stops the background node if an older version of Skein started it, so that an upgrade takes effect. Returns true if
 * it stopped the node.
 */
async function stopOutdatedNode(dir: string): Promise<boolean> {
  const { startedBy } = liveOwner(dir) ?? {}
  const isOlder = startedBy !== undefined && ownVersion().localeCompare(startedBy, 'en', { numeric: true }) > 0
  return isOlder && stopNode(dir)
}

/** Waits until any start of the directory's node that is in progress has finished. */
export async function waitForPendingStart(dir: string): Promise<void> {
  for (const untilMs = Date.now() + pendingStartTimeoutMs; readStartStatus(dir) === '' && Date.now() < untilMs;)
    await sleep(pollIntervalMs)
}

/**
 * Stops a node that was started on demand. Returns false if there is none; a node that an operator started keeps
 * running.
 */
export async function stopNode(dir: string): Promise<boolean> {
  const { pid, startedBy } = liveOwner(dir) ?? {}
  const path = socketPath(dir)
  if (pid === undefined || startedBy === undefined || path === undefined || !(await isListening({ path }))) return false
  writeFileSync(stopRequestPath(dir), '')
  for (const untilMs = Date.now() + startTimeoutMs; Date.now() < untilMs; await sleep(pollIntervalMs)) {
    if (liveOwner(dir)?.pid !== pid) return true
  }
  throw new SkeinError('store_locked', `${dir} is locked by process ${pid}, which did not exit`, { dir, pid })
}

/** Options that may differ between the processes sharing a node. */
const perProcessOptions: ReadonlySet<string> = new Set(['dir', 'agent'])

/**
 * Returns a short hash of each option on which all processes that share a node should agree. Hashes are compared
 * instead of values, because some options are secret.
 */
export function optionHashes(node: NodeToStart): Record<string, string> {
  const shared = Object.entries(node).filter(([name, value]) => value !== undefined && !perProcessOptions.has(name))
  return Object.fromEntries(shared.map(([name, value]) => [name, hash('sha256', serialize(value)).slice(0, 8)]))
}
