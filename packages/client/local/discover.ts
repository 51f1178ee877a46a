/**
 * Node discovery. Uses the node that the user named. If none was named, uses the node that is running locally, or
 * starts a node for the current data directory. Commands, `skein mcp`, `skein init`, the agent controller and `connect`
 * all use this module. The code that starts a node is loaded lazily, because a node is usually running already.
 */
import { isAbsolute, resolve } from 'node:path'
import type { ConnectOptions, SkeinClient } from '../client.ts'
import type { NodeToStart } from './start-node.ts'
import { defaultDataDir, isListening, liveOwner, ownVersion, socketPath } from '@skein/core/data-dir'
import {
  commonDirOf,
  dataDirForFleet,
  fleetDirOf,
  readFleetKey,
  spaceAt,
  readRepositorySpace,
} from './repository-data-dir.ts'
import { git } from './git.ts'

export const defaultNodeUrl = 'http://127.0.0.1:7401'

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

export function dirOf(selector: NodeSelector): string {
  return resolve(explicitDirOf(selector) ?? defaultDataDir())
}

/** Returns the address at which the selected data directory's node listens, or would listen if it were running. */
function addressOf(selector: NodeSelector): string {
  const dir = dirOf(selector)
  const owner = liveOwner(dir)
  if (owner?.http !== undefined && owner.startedBy === undefined) return toDialableUrl(owner.http)
  // Fall back to the default address only if no node owns the directory and the user did not name a directory. The
  // default address may belong to a different node, which must not receive requests meant for the named directory.
  return owner === undefined && explicitDirOf(selector) === undefined ? defaultNodeUrl : `unix:${socketPath(dir)}`
}

/** Replaces a wildcard host in a listen URL with the loopback address. */
export function toDialableUrl(url: string): string {
  return url.replace('//0.0.0.0:', '//127.0.0.1:').replace('//[::]:', '//[::1]:')
}

async function isServed(node: string): Promise<boolean> {
  const [, path] = /^unix:(.+)$/.exec(node) ?? []
  const { hostname, port } = new URL(node)
  return isListening(path === undefined ? { host: hostname, port: Number(port) } : { path })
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
  const dir = dirOf(selector)
  const [owner, socket] = [liveOwner(dir), socketPath(dir)]
  // Prefer the socket, which requires no token.
  const address = owner === undefined || socket === undefined ? addressOf(selector) : `unix:${socket}`
  const { startedBy = ownVersion() } = owner ?? {}
  if (startedBy === ownVersion() && (await isServed(address))) return address
  const { startNode } = await import('./start-node.ts')
  await startNode(await startOptionsOf(selector), options)
  return `unix:${socket}`
}

/** Returns a client for a long-running process. The client restarts a local node that has exited. */
export async function connectToLocalNode(selector: NodeSelector, options: ConnectOptions = {}): Promise<SkeinClient> {
  const explicitNode = explicitNodeOf(selector)
  const node = explicitNode === undefined ? addressOf(selector) : resolveNodeAddress(explicitNode)
  if (explicitNode !== undefined || (!node.startsWith('unix:') && (await isServed(node)))) {
    return (await import('../index.ts')).connect({ ...options, node })
  }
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
  if (readRepositorySpace(dir) !== undefined) return { ...(await nodeOfFleet(dir, environment)), ...embeddings }
  // The node of the user's default directory gets the default port, where applications that do not use the CLI look for
  // it. A node of any other directory gets a free port, which the web console and Python clients need.
  return { dir, ...embeddings, port: explicitDirOf(selector) === undefined ? Number(new URL(defaultNodeUrl).port) : 0 }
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
  if (fleetKey === undefined) return { dir, port: 0 }
  const cwd = commonDirOf(process.cwd())
  const common = { dir, fleetKey, listen: listenOf(environment), port: 0 }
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
