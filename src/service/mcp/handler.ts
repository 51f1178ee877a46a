/**
 * MCP over HTTP. Clients of 2026 send everything with each request, which gets a server of its own. Those of 2025 begin a session, so that
 * they can be asked questions and told of changes. If the node no longer knows a session, it answers without one.
 */
import { randomUUID } from 'node:crypto'
import type { ServerEventBus } from '@modelcontextprotocol/server'
import { limits } from '../../base/limits.ts'
import { Shares } from '../shares.ts'
import { HeldTasks } from './held.ts'
import { WebStandardStreamableHTTPServerTransport, createMcpHandler, isInitializeRequest } from './library.ts'
import { Subscriptions, follow, listenedTo, type WatchResource } from './resources.ts'
import { mcpServer, type McpOptions } from './server.ts'

export interface McpRequest extends McpOptions {
  readonly request: Request
  /** The body of the request, which was read and parsed. */
  readonly body: unknown
  /** Names the caller and its rights. A session belongs to both, so it ends when the rights change. */
  readonly caller: string
  readonly watch: WatchResource
}

/** How long the tasks of an agent whose client has gone may take to end. A guess. */
const releaseMs = 5_000

interface Session {
  readonly caller: string
  readonly held: HeldTasks
  readonly transport: WebStandardStreamableHTTPServerTransport
}

export class McpHandler {
  readonly #make: typeof mcpServer
  readonly #sessions = new Map<string, Session>()
  /** Few clients end their session. The oldest one of the caller with the most makes room for a new one. */
  readonly #shares = new Shares<() => void>()

  constructor(closing: AbortSignal, make: typeof mcpServer = mcpServer) {
    closing.addEventListener('abort', () => {
      for (const { transport } of this.#sessions.values()) void transport.close()
    })
    this.#make = make
  }

  async answer(given: McpRequest): Promise<Response> {
    const { request, body, caller } = given
    const session = this.#sessions.get(request.headers.get('mcp-session-id') ?? '')
    const parsed = body === undefined || body === null ? {} : { parsedBody: body }
    if (session?.caller === caller) {
      if (request.method === 'DELETE') await session.held.release(AbortSignal.timeout(releaseMs))
      return session.transport.handleRequest(request, parsed)
    }
    if (isInitializeRequest(body)) return this.#begin(given)
    const { fetch } = createMcpHandler(() => this.#make(given), { bus: busOf(given) })
    return fetch(request, parsed)
  }

  async #begin({ request, body, caller, watch, ...options }: McpRequest): Promise<Response> {
    const tasks = new HeldTasks(options.ask)
    const session = randomUUID()
    const server = this.#make({ ...options, ask: tasks.ask, reads: { ...options.reads, session } })
    const end = (): void => void server.close()
    const held = this.#shares.hold(caller, end)
    if (this.#shares.size > limits.mcpSessions) this.#shares.oldestOfLargest()?.item()
    const transport = new WebStandardStreamableHTTPServerTransport({
      sessionIdGenerator: () => session,
      onsessioninitialized: (id) => void this.#sessions.set(id, { caller, transport, held: tasks }),
    })
    const subscriptions = new Subscriptions(watch, (uri) => void server.server.sendResourceUpdated({ uri }))
    await server.connect(transport)
    const { onclose } = transport
    transport.onclose = () => {
      onclose?.()
      this.#shares.release(held)
      subscriptions.close()
      this.#sessions.delete(transport.sessionId ?? '')
    }
    subscriptions.listenTo(transport)
    return transport.handleRequest(request, { parsedBody: body })
  }
}

/** Tells a subscriber of changes from now on. Nobody publishes: the changes come from the node. */
function busOf({ request, body, watch }: McpRequest): ServerEventBus {
  const listeners = new Set<Parameters<ServerEventBus['subscribe']>[0]>()
  follow(listenedTo(body), watch, request.signal, (uri) => {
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
