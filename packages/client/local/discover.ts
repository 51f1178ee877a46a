/**
 * Node discovery, for commands and for `connect`. The options, the environment and the registry of this user's nodes
 * determine one node. If it is down, the caller waits briefly and fails: no other node takes its place. A node is started
 * only if the user has asked for that, with `skein mcp`. The code that starts it is loaded lazily.
 *
 * Discovery yields only Unix sockets in this user's directories, never a port: any user of the host can listen on one.
 */
import { isAbsolute, resolve } from 'node:path'
import type { ConnectOptions, SkeinClient } from '../client.ts'
import type { NodeToStart } from './start-node.ts'
import {
  defaultDataDir,
  defaultNodeDir,
  hasDaemon,
  isListening,
  liveOwner,
  ownVersion,
  socketPath,
  waitForNode,
} from '@skein/core/data-dir'

type Environment = Readonly<Record<string, string | undefined>>

/** The options and environment from which a command or an application selects its node. */
export interface NodeSelector {
  readonly environment: Environment
  readonly text: (option: string) => string | undefined
  /** Set by `skein mcp`, which must work on a host where no node has been set up. See `isStartedOnDemand`. */
  readonly mayStart?: boolean
}

/** How long a command waits for a node that is not running: long enough for a quick restart. */
const commandWaitMs = 3_000

/** Returns the addresses in `--node` or SKEIN_NODE, which are separated by commas. */
export function namedNodesOf({ text, environment }: NodeSelector): readonly string[] {
  const list = text('node') ?? (environment['SKEIN_NODE'] || undefined)
  return list?.split(',').map((node) => node.trim()) ?? []
}

/** Resolves a data directory to the address of its socket. Any other address is returned unchanged. */
export function resolveNodeAddress(node: string): string {
  return node.startsWith('.') || isAbsolute(node) ? `unix:${socketPath(node)}` : node
}

/** Returns the data directory given by an option or the environment. Undefined means the user's default directory. */
function explicitDirOf({ text, environment }: NodeSelector): string | undefined {
  return text('dir') ?? (environment['SKEIN_DIR'] || undefined)
}

/** Returns the data directory in which to run a node, or to work on its files. */
export function dirOf(selector: NodeSelector): string {
  return resolve(explicitDirOf(selector) ?? defaultDataDir())
}

/** Returns the data directory of the node that clients use. Unlike `dirOf`, it follows `skein up --dir`. */
export function nodeDirOf(selector: NodeSelector): string {
  return resolve(explicitDirOf(selector) ?? defaultNodeDir())
}

/** Replaces a wildcard host in a listen URL with the loopback address. */
export function toDialableUrl(url: string): string {
  return url.replace('//0.0.0.0:', '//127.0.0.1:').replace('//[::]:', '//[::1]:')
}

/**
 * Reports whether the caller starts the node of its directory. `skein mcp` starts the node of its `--dir`, and without
 * that option, a node for a user who has no daemon.
 */
function isStartedOnDemand(selector: NodeSelector): boolean {
  return selector.mayStart === true && (selector.text('dir') !== undefined || !hasDaemon())
}

/**
 * Returns the addresses of the nodes that the user has named, without checking them. If there are none, returns the
 * socket of the local node, once that accepts connections.
 */
export async function findNodes(selector: NodeSelector): Promise<readonly string[]> {
  const named = namedNodesOf(selector)
  if (named.length > 0) return named
  if (!isStartedOnDemand(selector)) return [await waitForNode(() => nodeDirOf(selector), commandWaitMs)]
  const dir = dirOf(selector)
  const socket = socketPath(dir)
  const { startedBy = ownVersion() } = liveOwner(dir) ?? {}
  const isReady = socket !== undefined && startedBy === ownVersion() && (await isListening({ path: socket }))
  if (!isReady) await (await import('./start-node.ts')).startNode(startOptionsOf(selector))
  return [`unix:${socket}`]
}

/** Connects to the first of these addresses or data directories that responds. The client library is loaded lazily. */
export async function connectToNodes(nodes: readonly string[], options: ConnectOptions): Promise<SkeinClient> {
  return (await import('../index.ts')).connect({ ...options, node: nodes.map(resolveNodeAddress).join(',') })
}

/** Returns a client for a long-running process. If the node is started on demand, the client also restarts it. */
export async function connectToLocalNode(selector: NodeSelector, options: ConnectOptions = {}): Promise<SkeinClient> {
  const named = namedNodesOf(selector)
  if (named.length > 0) return connectToNodes(named, options)
  if (!isStartedOnDemand(selector))
    return connectToNodes([await waitForNode(() => nodeDirOf(selector), options.timeoutMs, options.signal)], options)
  return (await import('./open-or-connect.ts')).shareNode(startOptionsOf(selector), options)
}

function startOptionsOf(selector: NodeSelector): NodeToStart {
  return { dir: dirOf(selector), ...embeddingsOf(selector.environment) }
}

/**
 * Reads the embedding model's settings from the environment. They must be passed to the background node as options,
 * because that process inherits no `SKEIN_` variables.
 */
function embeddingsOf(environment: Environment): Pick<NodeToStart, 'embeddings'> {
  const { SKEIN_EMBEDDINGS_MODEL: model, SKEIN_EMBEDDINGS_URL: url, SKEIN_EMBEDDINGS_KEY: key } = environment
  return model ? { embeddings: { model, ...(url && { url }), ...(key && { key }) } } : {}
}
