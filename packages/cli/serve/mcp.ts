/**
 * `skein mcp`: a stdio proxy that forwards an MCP client's messages to the local node, which serves them. This keeps
 * the per-agent process small. While no node is reachable, each tool call triggers another attempt to connect and
 * otherwise fails with that error. Anything that is not protocol output goes to standard error.
 */
import type { Duplex } from 'node:stream'
import { setTimeout as sleep } from 'node:timers/promises'
import { SkeinError, errorTable, type ErrorCode } from '../../../src/base/errors.ts'
import { limits } from '../../../src/base/limits.ts'
import { tryParseJson } from '../../../src/base/value.ts'
import { Client, responseTimeoutMs } from '../client.ts'
import type { Call } from '../command.ts'
import { readLines } from '../read-lines.ts'
import { findNode } from '../reach-node.ts'

/** How long to keep trying to reach a lost node, which may only be restarting. Clients time out a call after 60 s. */
const reconnectTimeoutMs = 45_000
const retryIntervalMs = 100

interface Message {
  readonly id?: string | number
  readonly method?: string
  readonly params?: { readonly uri?: string; readonly requestId?: string | number }
}

/** Methods that establish session state. They are replayed to a new server, whose responses to them are discarded. */
const sessionMethods = new Set(['initialize', 'notifications/initialized', 'resources/subscribe'])

export async function serve(call: Call): Promise<undefined> {
  const { stop } = call
  /** Makes two sessions of the same client distinct agents. */
  const suffix = Math.random().toString(16).slice(2, 6)
  const sessionMessages = new Map<string, string>()
  const pending = new Map<string | number, { readonly method: string; readonly line: string }>()
  let isEnded = false
  const open = createConnector(call, suffix)
  let { server, isNode } = await open()
  const respond = (message: object): void =>
    void process.stdout.write(`${JSON.stringify({ jsonrpc: '2.0', ...message })}\n`)
  const fail = (id: string | number, error: ErrorCode, message: string): void => {
    const { action, retry: isRetryable } = errorTable[error]
    const text = JSON.stringify({ error, message, action, isRetryable })
    respond({ id, result: { isError: true, content: [{ type: 'text', text }] } })
  }
  const responseLoop = (async () => {
    for (;;) {
      try {
        for await (const line of readLines(server)) {
          const { id, method } = JSON.parse(line) as Message
          if (method !== undefined || id === undefined || pending.delete(id)) process.stdout.write(`${line}\n`)
        }
      } catch {
        // The connection was lost.
      }
      if (isEnded) return
      for (const [id, { method }] of pending) {
        if (method !== 'tools/call' || !isNode) continue
        pending.delete(id)
        fail(id, 'peer_unreachable', 'the node ended during this call, which may have been carried out')
      }
      ;({ server, isNode } = await open())
      if (isEnded) server.end()
      for (const line of new Set([...sessionMessages.values(), ...[...pending.values()].map(({ line }) => line)]))
        server.write(line)
    }
  })()
  stop.addEventListener('abort', () => process.stdin.destroy())
  try {
    for await (const text of readLines(process.stdin)) {
      const line = `${text}\n`
      // Forward malformed input too: the server responds to it.
      const { id, method, params } = Object(tryParseJson(text)) as Message
      if (method === 'tools/call' && id !== undefined && Buffer.byteLength(line) > limits.streamMessageBytes) {
        fail(id, 'too_large', `a call has at most ${limits.streamMessageBytes} bytes`)
        continue
      }
      if (method !== undefined && sessionMethods.has(method)) sessionMessages.set(`${method} ${params?.uri}`, line)
      if (method === 'resources/unsubscribe') sessionMessages.delete(`resources/subscribe ${params?.uri}`)
      if (method !== undefined && id !== undefined) pending.set(id, { method, line })
      if (method === 'notifications/cancelled') pending.delete(params?.requestId ?? '')
      // Closing the fallback server makes the response loop reconnect and resend this call.
      if (method === 'tools/call' && !isNode) server.end()
      else server.write(line)
    }
  } catch (error) {
    if (!stop.aborted) throw error
  }
  isEnded = true
  server.end()
  await responseLoop
  return undefined
}

interface Server {
  readonly server: Duplex
  /** False for the fallback server, which only reports why no node is available. */
  readonly isNode: boolean
}

/** Returns a function that connects to the node, starting it if none was named explicitly. */
function createConnector(call: Call, suffix: string): () => Promise<Server> {
  const { environment } = call
  const token = environment['SKEIN_TOKEN'] || undefined
  const agent = call.text('agent') ?? (environment['SKEIN_AGENT'] || undefined)
  const [tools, space] = [call.text('tools'), environment['SKEIN_SPACE']]
  const query = new URLSearchParams({ suffix, ...(tools !== undefined && { tools }), ...(space && { space }) })
  const headers = { connection: 'upgrade', upgrade: 'mcp' }
  let retryWindowMs = 0
  return async () => {
    for (const untilMs = performance.now() + retryWindowMs; ; await sleep(retryIntervalMs)) {
      try {
        const client = new Client({ node: await findNode(call), token, agent })
        const { socket } = await client.open('GET', `/mcp?${query.toString()}`, {
          headers,
          timeoutMs: responseTimeoutMs,
        })
        retryWindowMs = reconnectTimeoutMs
        return { server: socket.on('error', () => undefined), isNode: true }
      } catch (error) {
        if (performance.now() < untilMs) continue
        retryWindowMs = 0
        return { server: await startFallbackServer(call, error as Error), isNode: false }
      }
    }
  }
}

/**
 * Starts an in-process fallback server. A client's initial requests need no node, and clients surface a missing node
 * best as the error of a tool call.
 */
async function startFallbackServer(call: Call, cause: Error): Promise<Duplex> {
  const [{ duplexPair }, { serveLines }, { toolSetsIn }, { ReadVersions }] = await Promise.all([
    import('node:stream'),
    import('../../../src/service/mcp/lines.ts'),
    import('../../../src/service/mcp/server.ts'),
    import('../../../src/service/mcp/read-versions.ts'),
  ])
  const [near, far] = duplexPair()
  const reject = (): never => {
    const { code = '' } = cause as { readonly code?: string }
    throw new SkeinError(Object.hasOwn(errorTable, code) ? (code as ErrorCode) : 'peer_unreachable', cause.message)
  }
  const sets = toolSetsIn(call.text('tools'))
  const options = { input: far, output: far, maxBufferSize: limits.streamMessageBytes * 2, sets, space: undefined }
  const reads = { versions: new ReadVersions(), caller: '' }
  void serveLines({ ...options, reads, agentOf: () => undefined, ask: async () => reject(), watch: reject }).then(() =>
    far.end(),
  )
  return near.on('error', () => undefined)
}
