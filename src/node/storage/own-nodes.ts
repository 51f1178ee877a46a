/**
 * The registry of the current user's nodes. `skein up` records its data directory under its HTTP address in
 * `~/.skein-nodes`. Any user of a host can listen on a free port, so clients that have no token use the socket in that
 * directory instead of the port. An entry outlives its node, so that clients wait for a stopped node instead of using
 * another. The Python client reads the same files.
 */
import { lstatSync, mkdirSync, readdirSync, readFileSync, renameSync, rmSync, writeFileSync } from 'node:fs'
import { dirname, join, resolve } from 'node:path'
import { SkeinError } from '../../base/errors.ts'
import { shellQuote } from '../../base/text/format.ts'
import { defaultDataDir, isListening, liveOwner, socketPath } from './data-dir-files.ts'

/** The HTTP address of `skein up` unless another is configured. */
export const defaultNodeUrl = 'http://127.0.0.1:7401'
/** The data directory of the systemd unit. Only root and the service's user can read it. */
const serviceDataDir = '/var/lib/skein/node'
/** Host names under which a node that listens on loopback, or on all interfaces, is reached or reported. */
const localHosts: ReadonlySet<string> = new Set(['localhost', '0.0.0.0', '[::]', '[::1]'])
/** The entry of the default node. */
const defaultEntry = '127.0.0.1-7401'
/** The entry of a node that serves only its socket. */
const socketOnlyEntry = 'none'
const pollIntervalMs = 50
/** How long an application waits for a node that is not running: long enough for a restart. */
const defaultWaitMs = 10_000
/** How long a client waits for a node whose process is loading its store. */
const openingTimeoutMs = 30_000

const registryDir = (): string => `${defaultDataDir()}-nodes`

/** Returns the name of an address in the registry, such as `127.0.0.1-7401`. */
function entryName(address: string): string | undefined {
  const url = /^\w+:\/\//.test(address) ? address : `http://${address}`
  if (!URL.canParse(url)) return undefined
  const { hostname, port } = new URL(url)
  return `${localHosts.has(hostname) ? '127.0.0.1' : hostname}-${port}`
}

/** Returns the data directory of an entry, whether or not its node is running. Deleting the directory voids the entry. */
function dirOfEntry(name: string): string | undefined {
  try {
    const dir = readFileSync(join(registryDir(), name), 'utf8').trim()
    // If the directory was in /tmp and is gone, another user may have created it again.
    return lstatSync(dir).uid === (process.geteuid?.() ?? 0) ? dir : undefined
  } catch {
    return undefined
  }
}

/**
 * Registers a running node under its HTTP address, if it has one. Removes void entries, and those for the node's earlier
 * addresses, except that the default node remains the default. Throws if the home directory is not writable.
 */
export function registerOwnNode(dir: string, url: string | undefined): void {
  const registry = registryDir()
  mkdirSync(registry, { recursive: true, mode: 0o700 })
  for (const name of readdirSync(registry)) {
    const registered = dirOfEntry(name)
    const isOutdated = registered === undefined || (registered === resolve(dir) && name !== defaultEntry)
    if (isOutdated) rmSync(join(registry, name), { force: true })
  }
  // Write under another name first, or a node that starts at the same time could remove the entry while it is empty.
  const draft = `${registry}.${process.pid}`
  writeFileSync(draft, `${resolve(dir)}\n`, { mode: 0o600 })
  renameSync(draft, join(registry, (url === undefined ? undefined : entryName(url)) ?? socketOnlyEntry))
}

/** Returns the data directory of this user's running node at an HTTP address, if there is one. */
export function ownNodeDirAt(address: string): string | undefined {
  const name = entryName(address)
  const dir = name === undefined ? undefined : dirOfEntry(name)
  return dir !== undefined && entryName(liveOwner(dir)?.http ?? '') === name ? dir : undefined
}

/** Returns `unix:` and the socket of this user's running node at `address`. Any other address is returned unchanged. */
export function preferOwnSocket(address: string): string {
  const dir = ownNodeDirAt(address)
  const socket = dir === undefined ? undefined : socketPath(dir)
  return socket === undefined ? address : `unix:${socket}`
}

/**
 * Returns the data directory for a client that names neither a node nor a directory: that of this user's last `skein up`
 * on the default port, or else that of the systemd service if this user has access to it, or else `~/.skein`. The result
 * does not depend on which nodes are running.
 */
export function defaultNodeDir(): string {
  return dirOfEntry(defaultEntry) ?? (exists(serviceDataDir) ? serviceDataDir : defaultDataDir())
}

/**
 * Reports whether this user has run `skein up` in a directory that still exists, or the host has the systemd service. A
 * node that is started on demand would then take writes that are meant for that daemon.
 */
export function hasDaemon(): boolean {
  if (exists(dirname(serviceDataDir))) return true
  return exists(registryDir()) && readdirSync(registryDir()).some((name) => dirOfEntry(name) !== undefined)
}

/** Also returns false if this user has no access to the path. */
function exists(path: string): boolean {
  try {
    return lstatSync(path, { throwIfNoEntry: false }) !== undefined
  } catch {
    return false
  }
}

/**
 * Waits until the node of a data directory accepts connections, and returns the address of its socket. Throws
 * `peer_unreachable` if no node has begun to start within `timeoutMs`. With 0, returns the address without checking it.
 * `dirOf` is called for each attempt, because the first `skein up` changes the default directory.
 */
export async function waitForNode(
  dirOf: () => string,
  timeoutMs: number = defaultWaitMs,
  signal?: AbortSignal,
): Promise<string> {
  for (const sinceMs = performance.now(); ; await new Promise((wake) => setTimeout(wake, pollIntervalMs))) {
    const dir = resolve(dirOf())
    const path = socketPath(dir)
    if (path === undefined)
      throw new SkeinError('invalid_argument', `the path ${dir} is too long for a Unix socket`, { dir })
    if (timeoutMs === 0 || (await isListening({ path }))) return `unix:${path}`
    if (signal?.aborted === true) throw new SkeinError('aborted', 'connecting was aborted', {}, signal.reason)
    const limitMs = liveOwner(dir)?.isOpening === true ? Math.max(timeoutMs, openingTimeoutMs) : timeoutMs
    if (performance.now() - sinceMs >= limitMs) throw nodeDownError(dir)
  }
}

function nodeDownError(dir: string): SkeinError {
  const { pid } = liveOwner(dir) ?? {}
  const start = dir === serviceDataDir ? 'systemctl start skein' : `skein up --dir ${shellQuote(dir)}`
  const message =
    pid === undefined
      ? `the node of ${dir} is not running: start it with \`${start}\`, or name another node in SKEIN_NODE`
      : `${dir} is open in process ${pid}, which does not serve this client: name another node in SKEIN_NODE`
  return new SkeinError('peer_unreachable', message, { dir })
}
