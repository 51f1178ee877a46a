/**
 * Serves one MCP client over JSON Lines: on stdio, or through a `skein mcp` process that relays its messages to the
 * node.
 */
import type { Readable, Writable } from 'node:stream'
import type { McpServer } from '@modelcontextprotocol/server'
import { StdioServerTransport, serveStdio } from './sdk.ts'
import { Subscriptions, type WatchResource } from './resources.ts'
import { mcpServer, type McpOptions } from './server.ts'
import { openSession } from './extension.ts'

interface JsonLinesOptions extends McpOptions {
  readonly input: Readable
  readonly output: Writable
  readonly watch: WatchResource
  /** Maximum length of a message, in characters. Exceeding it ends the connection. */
  readonly maxBufferSize: number
  /** Whether only the client can end the input, as on a local socket. */
  readonly isDirect?: boolean
  readonly onerror?: (error: Error) => void
  /** Creates the server, as in `McpRoute`. */
  readonly createServer?: typeof mcpServer | undefined
}

/**
 * Time limit for the plugins to end the session. It is short because clients kill this process a few seconds after closing
 * its input.
 */
const endTimeoutMs = 1_000

/**
 * Serves the client until its input ends. The plugins' sessions are ended only if it ends cleanly.
 */
export async function serveJsonLines({
  input,
  output,
  watch,
  maxBufferSize,
  sessionId = crypto.randomUUID(),
  isDirect = false,
  onerror,
  createServer = mcpServer,
  ...options
}: JsonLinesOptions): Promise<void> {
  const ended = new Promise<boolean>((resolve) => {
    input.once('end', () => resolve(true)).once('close', () => resolve(false))
  })
  // The SDK removes its listener as soon as the output fails. A broken socket then fails the input too.
  input.on('error', () => undefined)
  const { extensions } = options
  const session = openSession(extensions, options.call, sessionId)
  let served: McpServer | undefined
  const subscriptions = new Subscriptions(
    { extensions, watch },
    (uri) => void served?.server.sendResourceUpdated({ uri }),
  )
  const transport = new StdioServerTransport(input as typeof process.stdin, output as typeof process.stdout, {
    maxBufferSize,
  })
  const server = serveStdio(() => (served = createServer({ ...options, sessionId, call: session.call })), {
    transport,
    ...(onerror && { onerror }),
  })
  subscriptions.listenTo(transport)
  let hasExited = false
  const { onmessage } = transport
  transport.onmessage = (message) => {
    if ('method' in message && message.method === 'notifications/skein/exit') hasExited = true
    else onmessage?.(message)
  }
  const endedCleanly = await ended
  subscriptions.close()
  if (endedCleanly) await session.end(AbortSignal.timeout(endTimeoutMs), isDirect || hasExited)
  await server.close()
}
