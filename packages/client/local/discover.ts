/**
 * Node discovery. Uses the node that the user named. If none was named, uses the node that is running locally, or
 * starts a node for the current data directory. Commands, `skein mcp`, `skein init`, the agent controller and `connect`
 * all use this module. The code that starts a node is loaded lazily, because a node is usually running already.
 *
 * Discovery yields only Unix sockets in this user's directories, never a port: any user of the host can listen on one.
 */
import { isAbsolute, resolve } from 'node:path'
import type { ConnectOptions, SkeinClient } from '../client.ts'
import type { NodeToStart } from './start-node.ts'
import { defaultDataDir, defaultNodeDir, isListening, liveOwner, ownVersion, socketPath } from '@skein/core/data-dir'
import {
  commonDirOf,
  dataDirForFleet,
  fleetDirOf,
  readFleetKey,
  spaceAt,
  readRepositorySpace,
} from './repository-data-dir.ts'
import { git } from './git.ts'

type Environment = Readonly<Record<string, string | undefined>>

/** The options and environment from which a command or an application selects its node. */
export interface NodeSelector {
  readonly environment: Environment
  readonly text: (option: string) => string | undefined
}

export function explicitNodeOf({ text, environment }: NodeSelector): string | undefined {
  return text('node') ?? (environment['SKEIN_NODE'] || undefined)
}

/** Resolves a data directory to the address of its socket. Any other address is returned unchanged. */
export function resolveNodeAddress(node: string): string {
  return node.startsWith('.') || isAbsolute(node) ? `unix:${socketPath(node)}` : node
}

/**
 * Returns the data directory given by an option, the environment or the repository's fleet. Undefined means the user's
 * default directory.
 */
function explicitDirOf({ text, environment }: NodeSelector): string | undefined {
  return text('dir') ?? (environment['SKEIN_DIR'] || fleetDirOf(process.cwd()))
}

/** Returns the data directory in which to run a node, or to work on its files. */
export function dirOf(selector: NodeSelector): string {
  return resolve(explicitDirOf(selector) ?? defaultDataDir())
}

/** Returns the data directory of the node that clients use. Unlike `dirOf`, it follows a running `skein up --dir`. */
export function nodeDirOf(selector: NodeSelector): string {
  return resolve(explicitDirOf(selector) ?? defaultNodeDir())
}

/** Replaces a wildcard host in a listen URL with the loopback address. */
export function toDialableUrl(url: string): string {
  return url.replace('//0.0.0.0:', '//127.0.0.1:').replace('//[::]:', '//[::1]:')
}

/**
 * Returns the node's address, starting the node if necessary. An explicitly named node is returned without checking
 * that it responds.
 */
export async function findNode(
  selector: NodeSelector,
  options?: { readonly waitUntilReady: boolean },
): Promise<string> {
  const explicitNode = explicitNodeOf(selector)
  if (explicitNode !== undefined) return explicitNode
  const dir = nodeDirOf(selector)
  const socket = socketPath(dir)
  const { startedBy = ownVersion() } = liveOwner(dir) ?? {}
  const isReady = socket !== undefined && startedBy === ownVersion() && (await isListening({ path: socket }))
  if (isReady) return `unix:${socket}`
  const { startNode } = await import('./start-node.ts')
  const node = await startOptionsOf(selector)
  await startNode(node, options)
  return `unix:${socketPath(node.dir)}`
}

/** Returns a client for a long-running process. The client restarts a local node that has exited. */
export async function connectToLocalNode(selector: NodeSelector, options: ConnectOptions = {}): Promise<SkeinClient> {
  const explicitNode = explicitNodeOf(selector)
  // Only the node of `dirOf` is started on demand. If an operator runs the node elsewhere, the client waits for it.
  const dir = explicitNode === undefined ? nodeDirOf(selector) : undefined
  const node = explicitNode ?? (dir === dirOf(selector) ? undefined : dir)
  if (node !== undefined) return (await import('../index.ts')).connect({ ...options, node: resolveNodeAddress(node) })
  const initial = await startOptionsOf(selector)
  // Compute the start options again before each restart of the node, because `skein init` may have joined this machine
  // to a fleet in the meantime. If that fails, as when the working directory is gone, keep the initial options.
  const refresh = async (): Promise<NodeToStart> => {
    const current = await startOptionsOf(selector).catch(() => initial)
    return current.dir === initial.dir ? current : initial
  }
  return (await import('./open-or-connect.ts')).shareNode(initial, options, refresh)
}

async function startOptionsOf(selector: NodeSelector): Promise<NodeToStart> {
  const { environment } = selector
  const dir = dirOf(selector)
  const embeddings = embeddingsOf(environment)
  const fleet = readRepositorySpace(dir) === undefined ? {} : await nodeOfFleet(dir, environment)
  return { dir, ...fleet, ...embeddings }
}

/**
 * Reads the embedding model's settings from the environment. They must be passed to the background node as options,
 * because that process inherits no `SKEIN_` variables.
 */
function embeddingsOf(environment: Environment): Pick<NodeToStart, 'embeddings'> {
  const { SKEIN_EMBEDDINGS_MODEL: model, SKEIN_EMBEDDINGS_URL: url, SKEIN_EMBEDDINGS_KEY: key } = environment
  return model ? { embeddings: { model, ...(url && { url }), ...(key && { key }) } } : {}
}

/**
 * Returns the start options for a repository's node. A fleet's node listens on all interfaces, but admits only members
 * that have the fleet key. Local processes use the socket in its directory.
 */
export async function nodeOfFleet(dir: string, environment: Environment): Promise<NodeToStart> {
  const fleetKey = readFleetKey(dir)
  if (fleetKey === undefined) return { dir }
  const cwd = commonDirOf(process.cwd())
  const common = { dir, fleetKey, listen: listenOf(environment) }
  const space = environment['SKEIN_SPACE'] || (await spaceAt(process.cwd()))
  if (cwd === undefined || space === undefined) return common
  // A machine that joined by invitation does not replicate through its git remote, because that remote may differ from
  // the one that the other members use.
  const isInvited = dir === dataDirForFleet(fleetKey)
  const hasRemote = (await git(cwd, 'remote', 'get-url', 'origin')) !== ''
  const bucket = hasRemote && !isInvited ? { bucket: 'git:origin' } : {}
  return { ...common, ...bucket, cwd, repository: { space, isInvited } }
}

export function listenOf(environment: Environment): string {
  return `ws://${environment['SKEIN_LISTEN'] || '0.0.0.0:0'}`
}
