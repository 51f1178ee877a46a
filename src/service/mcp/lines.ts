/**
 * Serves one MCP client over JSON Lines: on stdio, or through a `skein mcp` process that relays its messages to the
 * node.
 */
import type { Readable, Writable } from 'node:stream'
import type { McpServer } from '@modelcontextprotocol/server'
import { AgentTasks } from './held.ts'
import { StdioServerTransport, serveStdio } from './library.ts'
import { Subscriptions, type WatchResource } from './resources.ts'
import { mcpServer, type McpOptions } from './server.ts'

interface LineOptions extends McpOptions {
  readonly input: Readable
  readonly output: Writable
  readonly watch: WatchResource
  /** Maximum length of a message, in characters. Exceeding it ends the connection. */
  readonly maxBufferSize: number
  readonly onerror?: (error: Error) => void
  /** Creates the server, as in `McpRoute`. */
  readonly make?: typeof mcpServer | undefined
}

/** Clients kill this process a few seconds after closing its input. */
const releaseTimeoutMs = 1_000

/** Serves until the input ends. The agent's tasks are then released, unless the connection was merely lost. */
export async function serveLines({
  input,
  output,
  watch,
  maxBufferSize,
  onerror,
  make = mcpServer,
  ...options
}: LineOptions): Promise<void> {
  const ended = new Promise<boolean>((resolve) => {
    input.once('end', () => resolve(true)).once('close', () => resolve(false))
  })
  const tasks = new AgentTasks(options.ask)
  let served: McpServer | undefined
  const subscriptions = new Subscriptions(watch, (uri) => void served?.server.sendResourceUpdated({ uri }))
  const transport = new StdioServerTransport(input as typeof process.stdin, output as typeof process.stdout, {
    maxBufferSize,
  })
  const server = serveStdio(() => (served = make({ ...options, ask: tasks.ask })), {
    transport,
    ...(onerror && { onerror }),
  })
  subscriptions.listenTo(transport)
  const endedCleanly = await ended
  subscriptions.close()
  if (endedCleanly) await tasks.release(AbortSignal.timeout(releaseTimeoutMs))
  await server.close()
}
