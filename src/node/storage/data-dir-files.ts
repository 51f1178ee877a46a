/**
 * The files that a running node keeps in its data directory besides the store: agents' tokens, its local socket, an
 * owner file that identifies the process that has the directory open, and the time of the last backup.
 */
import { readFileSync, renameSync, rmSync, writeFileSync } from 'node:fs'
import { readdir, stat } from 'node:fs/promises'
import { connect, type NetConnectOpts } from 'node:net'
import { homedir } from 'node:os'
import { join, resolve } from 'node:path'
import { SkeinError } from '../../base/errors.ts'
import { oneLine } from '../../base/text/format.ts'

/** How long a node that was started on demand keeps running after its last client, and why. */
export interface IdleTimeout {
  readonly ms: number
  readonly why?: string
}

export interface Owner {
  readonly pid: number
  readonly http?: string
  readonly since: string
  /** Whether the node is still loading its store. It may serve clients afterwards. */
  readonly isOpening?: boolean
  /**
   * The Skein version of the application that started the node on demand. Undefined if a user or an application runs
   * the node explicitly.
   */
  readonly startedBy?: string
  /** The name of the application that started the node on demand, such as `skein set`. */
  readonly starter?: string
  readonly stays?: IdleTimeout
  /** A short hash of each option that the node was started with. Hashed because some are secret. */
  readonly options?: Readonly<Record<string, string>>
}

/** Returns the default data directory, so that commands find the same node wherever they are started. */
export function defaultDataDir(): string {
  const home = process.env['HOME'] === '' ? undefined : homeOfUser()
  if (home !== undefined) return join(home, '.skein')
  const message = "this user has no home directory for the node's data: set HOME, or choose a directory with SKEIN_DIR"
  throw new SkeinError('store_permission', message)
}

/** Returns the home directory, or undefined in a container whose user has no passwd entry. */
function homeOfUser(): string | undefined {
  try {
    return homedir()
  } catch {
    return undefined
  }
}

export function tokensPath(dir: string): string {
  return join(dir, 'tokens.json')
}

/** The operator's token, which a node creates when it first serves a port. */
export function operatorTokenPath(dir: string): string {
  return join(dir, 'operator.token')
}

/** The longest socket path that every system accepts. Linux takes 107 bytes, macOS 103. */
const socketPathBytes = 103

/**
 * Returns the path of the node's local socket, or undefined if the path would be too long. On Windows, returns the name
 * of a named pipe, which lies outside the data directory and to which other users cannot write.
 */
export function socketPath(dir: string): string | undefined {
  const path = join(resolve(dir), 'node.sock')
  if (process.platform === 'win32') {
    // Loaded lazily, since other platforms do not need it.
    const { hash } = process.getBuiltinModule('node:crypto')
    return `\\\\.\\pipe\\skein-${hash('sha256', path.toLowerCase()).slice(0, 32)}`
  }
  return isSocketPath(path) ? path : undefined
}

export function isSocketPath(path: string): boolean {
  return Buffer.byteLength(path) <= socketPathBytes
}

/** The size of all files in the directory. Files may come and go meanwhile; missing or unreadable ones count as 0. */
export async function directoryBytes(dir: string): Promise<number> {
  const entries = await readdir(dir, { recursive: true, withFileTypes: true }).catch(() => [])
  let sizeBytes = 0
  for (const entry of entries) {
    if (!entry.isFile()) continue
    const stats = await stat(join(entry.parentPath, entry.name)).catch(() => undefined)
    sizeBytes += stats?.size ?? 0
  }
  return sizeBytes
}

/**
 * Writes the owner file, which tells other processes which process has the directory open. The file is only
 * informational: the store's own lock is what keeps other processes out.
 */
export function writeOwner(dir: string, owner: Owner): void {
  const path = ownerPath(dir)
  try {
    // Write atomically, since other processes may read it at any time.
    writeFileSync(`${path}.new`, `${JSON.stringify(owner)}\n`, { mode: 0o600 })
    renameSync(`${path}.new`, path)
  } catch {
    // Ignore the error, because the file is only informational. Other processes still find the directory locked, but
    // cannot tell by which process.
  }
}

export function removeOwner(dir: string): void {
  try {
    rmSync(ownerPath(dir), { force: true })
  } catch {
    // Ignore the error, because a node must be able to stop even if its disk accepts no writes.
  }
}

export function readOwner(dir: string): Owner | undefined {
  try {
    const owner = JSON.parse(readFileSync(ownerPath(dir), 'utf8')) as Partial<Owner>
    if (typeof owner.pid !== 'number' || typeof owner.since !== 'string') return undefined
    const { http, startedBy, starter, ...rest } = owner
    return {
      ...rest,
      pid: owner.pid,
      since: oneLine(owner.since),
      ...(typeof http === 'string' && { http: oneLine(http) }),
      ...(typeof startedBy === 'string' && { startedBy }),
      ...(typeof starter === 'string' && { starter: oneLine(starter) }),
    }
  } catch {
    return undefined
  }
}

/**
 * Returns the process that has the directory open, according to the owner file. Returns undefined if there is no such
 * file, or if the process has died and left the file behind.
 */
export function liveOwner(dir: string): Owner | undefined {
  const owner = readOwner(dir)
  try {
    if (owner !== undefined) process.kill(owner.pid, 0)
    return owner
  } catch (error) {
    // `EPERM` means that the process exists but belongs to another user.
    return (error as NodeJS.ErrnoException).code === 'EPERM' ? owner : undefined
  }
}

/** Records the current time as that of the last backup. */
export function recordBackup(dir: string): void {
  try {
    writeFileSync(backupPath(dir), `${new Date().toISOString()}\n`, { mode: 0o600 })
  } catch {
    // Failing to record the time does not invalidate the backup. Metrics then show the age of the previous backup.
  }
}

/** When the node was last backed up, in milliseconds since 1970, or 0 if it never was. */
export function lastBackupMs(dir: string): number {
  try {
    return Date.parse(readFileSync(backupPath(dir), 'utf8').trim()) || 0
  } catch {
    return 0
  }
}

/** Reports whether a node accepts connections. A socket left behind by a killed process refuses them. */
export function isListening(address: NetConnectOpts): Promise<boolean> {
  return new Promise((resolve) => {
    const socket = connect(address)
    const end = (isConnected: boolean) => (): void => {
      socket.destroy()
      resolve(isConnected)
    }
    socket.once('connect', end(true))
    socket.once('error', end(false))
  })
}

/** Returns the path of the log of a node that was started on demand. */
export function logPath(dir: string): string {
  return join(dir, 'node.log')
}

/**
 * Returns the path of the file that tracks a node's startup. The file exists while a process is starting the node. If
 * the start fails, the file holds the reason.
 */
export function startingPath(dir: string): string {
  return join(dir, 'starting')
}

/**
 * Reads the file at `startingPath`. It is empty while the node is starting, and holds the error if the start failed.
 * Returns undefined if the file does not exist; it may be removed at any time.
 */
export function readStartStatus(dir: string): string | undefined {
  try {
    return readFileSync(startingPath(dir), 'utf8').trim()
  } catch {
    return undefined
  }
}

/**
 * Returns the path of a file whose existence asks an on-demand node to stop. A signal is not used, because Windows has
 * no suitable one, and after a crash the recorded process id may belong to another process.
 */
export function stopRequestPath(dir: string): string {
  return join(dir, 'end')
}

/** Returns the path of a file whose existence asks an on-demand node to open a loopback port for the console. */
export function portRequestPath(dir: string): string {
  return join(dir, 'open-port')
}

function backupPath(dir: string): string {
  return join(dir, 'last-backup')
}

export function ownerPath(dir: string): string {
  return join(dir, 'owner.json')
}
