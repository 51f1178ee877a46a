/**
 * Shares one node among all processes on a host that name the same data directory. The first process that needs the
 * node starts it as a separate background process. Every process then connects to the node as a client.
 */
import { resolve } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { SkeinError } from '@skein/core/base'
import type { ConnectOptions, SkeinClient } from '../client.ts'
import type { StreamAddress } from '../node-rotation.ts'
import { liveOwner, socketPath } from '@skein/core/data-dir'
import { optionHashes, startNode, type NodeToStart } from './start-node.ts'

/**
 * The options of `openOrConnect`. All processes that share a data directory should pass the same options, because any
 * of them may have to start the node.
 */
export type OpenOrConnectOptions = Omit<NodeToStart, 'observer'> &
  Pick<ConnectOptions, 'timeoutMs' | 'signal' | 'onEvent'>

/**
 * Connects to the node of a directory. If none is running, starts one, which exits some minutes after its last client
 * disconnects. Like `connect`, it acts under `SKEIN_TOKEN` if that is set.
 */
export async function openOrConnect(options: OpenOrConnectOptions): Promise<SkeinClient> {
  const { timeoutMs, signal, onEvent, ...nodeOptions } = options ?? {}
  if (typeof nodeOptions.dir !== 'string' || nodeOptions.dir === '') {
    throw new SkeinError('invalid_argument', 'openOrConnect: dir is required', { argument: 'dir' })
  }
  // Make paths absolute now, because the working directory may have changed by the time the node is restarted.
  const keys = nodeOptions.arbiterKeyFile === undefined ? {} : { arbiterKeyFile: resolve(nodeOptions.arbiterKeyFile) }
  const node = { ...nodeOptions, ...keys, dir: resolve(nodeOptions.dir) }
  let requested: Record<string, string>
  try {
    requested = optionHashes(node)
  } catch (error) {
    const message = `openOrConnect: options must not contain functions, because the node runs in a separate process (${(error as Error).message})`
    throw new SkeinError('invalid_argument', message)
  }
  const client = await shareNode(node, { agent: nodeOptions.agent, timeoutMs, signal, onEvent })
  const { options: running, starter = 'an operator' } = liveOwner(node.dir) ?? {}
  const differing = Object.keys(requested).filter((name) => running !== undefined && running[name] !== requested[name])
  if (differing.length > 0) {
    const message = `the node of ${node.dir} was started by ${starter} with different options: ${differing.join(', ')}`
    process.emitWarning(`${message}. To change them, stop it with \`skein down --dir ${node.dir}\``, 'SkeinWarning')
  }
  return client
}

/** Time allowed for a node to start on a busy host. */
const startTimeoutMs = 30_000
const restartBackoffMs = 10_000

type ConnectionOptions = { readonly [Name in keyof ConnectOptions]?: ConnectOptions[Name] | undefined }

/**
 * Returns a client that restarts the node whenever it has exited. If the initial start fails, this rejects immediately with the cause.
 */
export async function shareNode(node: NodeToStart, options: ConnectionOptions = {}): Promise<SkeinClient> {
  const path = socketPath(node.dir)
  const [{ addressResolver, begin, randomAgent }, { dialFromNode }] = await Promise.all([
    import('../client.ts'),
    import('../connect-from-node.ts'),
  ])
  const { token = process.env['SKEIN_TOKEN'], signal, timeoutMs = startTimeoutMs } = options
  const agent = options.agent ?? (token === undefined ? randomAgent() : undefined)
  const resolveSocket = addressResolver(`unix:${path}`, token)
  const failed = new AbortController()
  let hasStarted = false
  const resolveAddress = async (): Promise<StreamAddress> => {
    try {
      await startNode(node)
      hasStarted = true
    } catch (error) {
      failed.abort(error)
      // Wait before the next restart attempt, because each attempt costs about a second of CPU time.
      if (hasStarted) await sleep(restartBackoffMs, undefined, { ref: false })
      throw error
    }
    return resolveSocket()
  }
  const combinedSignal = signal === undefined ? failed.signal : AbortSignal.any([signal, failed.signal])
  return begin(dialFromNode, [resolveAddress], { ...options, agent, timeoutMs, signal: combinedSignal }).catch(
    (error: unknown) => {
      throw failed.signal.aborted ? failed.signal.reason : error
    },
  )
}
