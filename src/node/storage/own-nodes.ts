/**
 * Maps HTTP addresses to the nodes of the current user. Any user of a host can listen on a free port, so an address
 * does not identify a node. `skein up` therefore registers its data directory under its address in `~/.skein-nodes`, and
 * clients that have no token use the socket in that directory instead of the port. The Python client reads the same
 * files.
 */
import { lstatSync, mkdirSync, readdirSync, readFileSync, renameSync, rmSync, writeFileSync } from 'node:fs'
import { join, resolve } from 'node:path'
import { defaultDataDir, liveOwner, ownerPath, socketPath } from './data-dir-files.ts'

/** The HTTP address of `skein up` unless another is configured. */
export const defaultNodeUrl = 'http://127.0.0.1:7401'
/** The data directory of the systemd unit. Only root and the service's user can read it. */
const serviceDataDir = '/var/lib/skein/node'
/** Host names under which a node that listens on loopback, or on all interfaces, is reached or reported. */
const localHosts: ReadonlySet<string> = new Set(['localhost', '0.0.0.0', '[::]', '[::1]'])

const registryDir = (): string => `${defaultDataDir()}-nodes`

/** Returns the name of an address in the registry, such as `127.0.0.1-7401`. */
function entryName(address: string): string | undefined {
  const url = /^\w+:\/\//.test(address) ? address : `http://${address}`
  if (!URL.canParse(url)) return undefined
  const { hostname, port } = new URL(url)
  return `${localHosts.has(hostname) ? '127.0.0.1' : hostname}-${port}`
}

/** Returns the data directory of an entry, unless its node has stopped or now serves another address. */
function liveDirOf(name: string): string | undefined {
  try {
    const dir = readFileSync(join(registryDir(), name), 'utf8').trim()
    // The entry outlives its node. If the directory was in /tmp and is gone, another user may have created it again.
    if (process.geteuid !== undefined && lstatSync(ownerPath(dir)).uid !== process.geteuid()) return undefined
    return entryName(liveOwner(dir)?.http ?? '') === name ? dir : undefined
  } catch {
    return undefined
  }
}

/**
 * Registers a running node under its HTTP address, and removes the entries of nodes that have stopped. Throws if the
 * home directory is not writable.
 */
export function registerOwnNode(dir: string, url: string): void {
  const registry = registryDir()
  mkdirSync(registry, { recursive: true, mode: 0o700 })
  for (const name of readdirSync(registry)) {
    if (liveDirOf(name) === undefined) rmSync(join(registry, name), { force: true })
  }
  // Write under another name first, or a node that starts at the same time could remove the entry while it is empty.
  const draft = `${registry}.${process.pid}`
  writeFileSync(draft, `${resolve(dir)}\n`, { mode: 0o600 })
  renameSync(draft, join(registry, entryName(url) ?? ''))
}

/** Returns the data directory of this user's running node at an HTTP address, if there is one. */
export function ownNodeDirAt(address: string): string | undefined {
  const name = entryName(address)
  return name === undefined ? undefined : liveDirOf(name)
}

/** Returns `unix:` and the socket of this user's running node at `address`. Any other address is returned unchanged. */
export function preferOwnSocket(address: string): string {
  const dir = ownNodeDirAt(address)
  const socket = dir === undefined ? undefined : socketPath(dir)
  return socket === undefined ? address : `unix:${socket}`
}

/**
 * Returns the data directory for a client that names neither a node nor a directory. It is the first of these in which
 * an operator runs a node: `~/.skein`, this user's node at the default address, and the systemd service if this user has
 * access to it. Otherwise it is `~/.skein`, whose node starts on demand.
 */
export function defaultNodeDir(): string {
  const home = defaultDataDir()
  const isRunByOperator = (dir: string | undefined): boolean => {
    const owner = dir === undefined ? undefined : liveOwner(dir)
    return owner !== undefined && owner.startedBy === undefined
  }
  return [home, ownNodeDirAt(defaultNodeUrl), serviceDataDir].find(isRunByOperator) ?? home
}
