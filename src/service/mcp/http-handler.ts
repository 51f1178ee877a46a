/**
 * MCP over HTTP. Clients of the 2026 protocol are stateless, and each of their requests gets its own server. Clients of
 * the 2025 protocol open a session, so that they can be prompted for input and notified of changes. A request that
 * names a session that the node no longer knows is served statelessly.
 */
import { randomUUID } from 'node:crypto'
import type { ServerEventBus } from '@modelcontextprotocol/server'
import { limits } from '../../base/limits.ts'
import { FairQuota } from '../fair-quota.ts'
import { WebStandardStreamableHTTPServerTransport, createMcpHandler, isInitializeRequest } from './sdk.ts'
import { Subscriptions, watchResources, subscribedUris, type WatchResource } from './resources.ts'
import { mcpServer, type McpOptions } from './server.ts'
import { openSession, type McpSession } from './extension.ts'

export interface McpRequest extends Omit<McpOptions, 'reads' | 'sessionId'> {
  readonly request: Request
  /** The parsed request body. */
  readonly body: unknown
  /** Identifies the caller and its permissions. A session is bound to both, so it ends when the permissions change. */
  readonly caller: string
  /** Returns the reads of the agent that has this session, or no session. */
  readonly readsOf: (session: string | undefined) => McpOptions['reads']
  readonly watch: WatchResource
}

/** Time limit for the plugins to end a session that its client has closed. */
const endTimeoutMs = 5_000

interface Session {
  readonly caller: string
  readonly plugins: McpSession
  readonly transport: WebStandardStreamableHTTPServerTransport
}

export class McpHandler {
  readonly #createServer: typeof mcpServer
  readonly #sessions = new Map<string, Session>()
  /**
   * Counts the sessions of each caller. Few clients end their sessions, so when the limit is reached, the caller with
   * the most sessions loses its oldest session.
   */
  readonly #quota = new FairQuota<() => void>()

  constructor(closing: AbortSignal, createServer: typeof mcpServer = mcpServer) {
    closing.addEventListener('abort', () => {
      for (const { transport } of this.#sessions.values()) void transport.close()
    })
    this.#createServer = createServer
  }

  async handle(mcpRequest: McpRequest): Promise<Response> {
    const { request, body, caller } = mcpRequest
    const sessionId = request.headers.get('mcp-session-id') || undefined
    const session = this.#sessions.get(sessionId ?? '')
    const parsed = body === undefined || body === null ? {} : { parsedBody: body }
    if (session?.caller === caller) {
      if (request.method === 'DELETE') await session.plugins.end(AbortSignal.timeout(endTimeoutMs), true)
      return session.transport.handleRequest(request, parsed)
    }
    if (isInitializeRequest(body)) return this.#openSession(mcpRequest)
    const options = { ...mcpRequest, sessionId, reads: mcpRequest.readsOf(sessionId) }
    const { fetch } = createMcpHandler(() => this.#createServer(options), { bus: busOf(mcpRequest) })
    return fetch(request, parsed)
  }

  async #openSession({ request, body, caller, watch, readsOf, ...options }: McpRequest): Promise<Response> {
    const { extensions } = options
    const session = randomUUID()
    const plugins = openSession(extensions, options.call, session)
    const server = this.#createServer({ ...options, call: plugins.call, sessionId: session, reads: readsOf(session) })
    const end = (): void => void server.close()
    const slot = this.#quota.hold(caller, end)
    if (this.#quota.size > limits.mcpSessions) this.#quota.oldestOfLargest()?.item()
    const transport = new WebStandardStreamableHTTPServerTransport({
      sessionIdGenerator: () => session,
      onsessioninitialized: (id) => void this.#sessions.set(id, { caller, transport, plugins }),
    })
    const subscriptions = new Subscriptions(
      { extensions, watch },
      (uri) => void server.server.sendResourceUpdated({ uri }),
    )
    await server.connect(transport)
    const { onclose } = transport
    transport.onclose = () => {
      onclose?.()
      this.#quota.release(slot)
      subscriptions.close()
      this.#sessions.delete(transport.sessionId ?? '')
    }
    subscriptions.listenTo(transport)
    return transport.handleRequest(request, { parsedBody: body })
  }
}

/**
 * Returns an event bus that notifies subscribers of changes from now on. `publish` is a no-op, because the changes come
 * from the node.
 */
function busOf({ request, body, extensions, watch }: McpRequest): ServerEventBus {
  const listeners = new Set<Parameters<ServerEventBus['subscribe']>[0]>()
  watchResources(subscribedUris(body), { extensions, watch }, request.signal, (uri) => {
    for (const listener of listeners) listener({ kind: 'resource_updated', uri })
  })
  return {
    publish: () => undefined,
    subscribe(listener) {
      listeners.add(listener)
      return () => listeners.delete(listener)
    },
  }
}
