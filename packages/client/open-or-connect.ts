/**
 * Shares one node among all processes on a host that name the same data directory. The node runs as a separate process,
 * which the first of them starts; each gets a client.
 */
import { resolve } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { SkeinError } from '../../src/base/errors.ts'
import type { ConnectOptions, SkeinClient } from './client.ts'
import type { StreamAddress } from './reconnecting-session.ts'
import { liveOwner, socketPath } from '../../src/node/storage/data-dir.ts'
import { optionHashes, startNode, type NodeToStart } from './start-node.ts'

/** All processes should pass the same options, since any of them may have to start the node. */
export type OpenOrConnectOptions = Omit<NodeToStart, 'cwd' | 'repository' | 'credentials' | 'observer' | 'tell'> &
  Pick<ConnectOptions, 'timeoutMs' | 'signal' | 'tell'>

/**
 * Connects to the node of a directory. If none is running, starts one, which exits some minutes after its last client
 * disconnects.
 */
export async function openOrConnect(options: OpenOrConnectOptions): Promise<SkeinClient> {
  const { timeoutMs, signal, tell, ...nodeOptions } = options ?? {}
  if (typeof nodeOptions.dir !== 'string' || nodeOptions.dir === '') {
    throw new SkeinError('invalid_argument', 'openOrConnect: give a dir', { argument: 'dir' })
  }
  // Capture paths now, since the working directory may have changed by the time the node is restarted. A git remote is
  // relative to its clone.
  const isInClone = [nodeOptions.bucket, nodeOptions.arbiter].some(
    (address) => typeof address === 'string' && address.startsWith('git:'),
  )
  const keys = nodeOptions.arbiterKeyFile === undefined ? {} : { arbiterKeyFile: resolve(nodeOptions.arbiterKeyFile) }
  const node = { ...nodeOptions, ...keys, dir: resolve(nodeOptions.dir), ...(isInClone && { cwd: process.cwd() }) }
  let requested: Record<string, string>
  try {
    requested = optionHashes(node)
  } catch (error) {
    const message = `openOrConnect: the node is a process of its own, so its options have no functions (${(error as Error).message})`
    throw new SkeinError('invalid_argument', message)
  }
  const client = await shareNode(node, { agent: nodeOptions.agent, timeoutMs, signal, tell })
  const { options: running, starter = 'a person' } = liveOwner(node.dir) ?? {}
  const differing = Object.keys(requested).filter((name) => running !== undefined && running[name] !== requested[name])
  if (differing.length > 0) {
    const message = `the node of ${node.dir} runs with other options than these, as ${starter} has started it: ${differing.join(', ')}`
    process.emitWarning(`${message}. To change them, end it with \`skein down --dir ${node.dir}\``, 'SkeinWarning')
  }
  return client
}

/** Time allowed for a node to start on a busy host. Untuned. */
const startTimeoutMs = 30_000
const restartBackoffMs = 10_000

type ConnectionOptions = { readonly [Name in keyof ConnectOptions]?: ConnectOptions[Name] | undefined }

/**
 * Returns a client that restarts the node whenever it has exited, with the options that `refresh` returns at that time.
 * If the initial start fails, this rejects immediately with the cause.
 */
export async function shareNode(
  node: NodeToStart,
  options: ConnectionOptions = {},
  refresh: () => Promise<NodeToStart> = async () => node,
): Promise<SkeinClient> {
  const path = socketPath(node.dir) ?? ''
  const [{ begin }, { dialFromNode }] = await Promise.all([import('./client.ts'), import('./node.ts')])
  const { signal, timeoutMs = startTimeoutMs } = options
  const failed = new AbortController()
  let hasStarted = false
  const where = async (): Promise<StreamAddress> => {
    try {
      await startNode(hasStarted ? await refresh() : node)
      hasStarted = true
    } catch (error) {
      failed.abort(error)
      // Back off, because each attempt costs about a second of CPU time.
      if (hasStarted) await sleep(restartBackoffMs, undefined, { ref: false })
      throw error
    }
    return { target: { kind: 'file', path }, token: undefined }
  }
  const combinedSignal = signal === undefined ? failed.signal : AbortSignal.any([signal, failed.signal])
  return begin(dialFromNode, where, { ...options, timeoutMs, signal: combinedSignal }).catch((error: unknown) => {
    throw failed.signal.aborted ? failed.signal.reason : error
  })
}
