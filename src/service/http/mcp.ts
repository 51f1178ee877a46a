/** `/mcp`: agent tools over HTTP, subject to the same admission control as every other request. */
import { randomUUID } from 'node:crypto'
import type { IncomingMessage } from 'node:http'
import { Readable, type Duplex } from 'node:stream'
import type { Socket } from 'node:net'
import type { ReadableStream as NodeReadableStream } from 'node:stream/web'
import { SkeinError } from '../../base/errors.ts'
import { limits } from '../../base/limits.ts'
import type { McpHandler, McpRequest } from '../mcp/http-handler.ts'
import { ReadVersions } from '../mcp/read-versions.ts'
import type { mcpServer } from '../mcp/server.ts'
import { loadMcpOffer } from '../mcp/tool-sets.ts'
import { whileAuthorized } from '../auth/authorization-timer.ts'
import type { Caller } from '../auth/authorize.ts'
import { jsonOf } from '../../base/encoding/json.ts'
import { executeOperation, type Registry } from '../operation.ts'
import { decodeHeader, headers, type IncomingRequest } from './request-mapping.ts'
import { responseClosedSignal, type HttpCall } from './route.ts'
import { check, object, string } from '../../base/schema.ts'
import type { Service } from '../service.ts'
import type { Slots } from '../fair-quota.ts'
import type { UnfinishedRequests } from './unfinished-requests.ts'

/**
 * Maximum number of messages per request. Few clients send more than one, and the protocol has since dropped batching.
 */
const maxMessages = 100
const parameters = object({ 'tools?': string, 'space?': string })
/** `suffix` distinguishes the agents of two clients that have the same name. */
const relayParameters = object({ 'tools?': string, 'space?': string, 'suffix?': string })
/**
 * Buffer limit for a relayed client: one message of the maximum size, plus room for further data that arrives in the
 * same chunk as the end of that message.
 */
const maxBufferSize = limits.requestBytes + 1_048_576

export class McpRoute {
  readonly #service: Service
  readonly #registry: Registry
  readonly #streams: Slots
  readonly #unfinished: UnfinishedRequests
  readonly #createServer: typeof mcpServer | undefined
  readonly #reads = new ReadVersions()
  /** The current connection of each `skein mcp`, by its caller and session. */
  readonly #relays = new Map<string, Socket>()
  #handler: Promise<McpHandler> | undefined = undefined

  /** `createServer` overrides Skein's MCP server, for tests. */
  constructor(
    service: Service,
    registry: Registry,
    streams: Slots,
    unfinished: UnfinishedRequests,
    createServer: typeof mcpServer | undefined,
  ) {
    this.#service = service
    this.#registry = registry
    this.#streams = streams
    this.#unfinished = unfinished
    this.#createServer = createServer
  }

  /** Loads the MCP library, on the first request. */
  async #load(): Promise<McpHandler> {
    const { McpHandler } = await import('../mcp/http-handler.ts')
    return new McpHandler(this.#service.closing, this.#createServer)
  }

  async respond(call: HttpCall, { body, query }: IncomingRequest): Promise<Readable | undefined> {
    const { caller, response } = call
    const { req: request } = response
    check(parameters, query)
    if (Array.isArray(body) && body.length > maxMessages) {
      throw new SkeinError('invalid_argument', `a request must contain at most ${maxMessages} MCP messages`)
    }
    const offer = await loadMcpOffer(this.#service.node.plugins, (query as { readonly tools?: string }).tools)
    const handler = await (this.#handler ??= this.#load())
    const agentHeader = request.headers[String(headers['agent']).toLowerCase()]
    const agent = agentHeader === undefined ? undefined : decodeHeader(agentHeader, 'Skein-Agent')
    // Derive the client's name from its User-Agent header. This is needed for sessionless clients of the 2025 MCP
    // protocol, which do not send their name.
    const [userAgent = 'mcp'] = /^[\w.-]+/.exec(request.headers['user-agent'] ?? '') ?? []
    const gone = responseClosedSignal(response)
    const requestHeaders = Object.entries(request.headers).filter(
      (header): header is [string, string] => typeof header[1] === 'string',
    )
    if (request.method === 'GET' || (body as { readonly method?: unknown } | null)?.method === 'subscriptions/listen') {
      this.#holdSlot(call, gone, () => response.destroy())
    }
    const answer = await handler.handle({
      request: new Request('http://localhost/mcp', {
        method: String(request.method),
        headers: requestHeaders,
        signal: gone,
      }),
      body,
      caller: JSON.stringify(caller),
      ...offer,
      space: (query as { readonly space?: string }).space,
      tokenSpace: onlySpaceOf(caller),
      agentOf: (client = userAgent) => (caller.agent === undefined ? (agent ?? client) : undefined),
      // A name or a token does not identify a reader, because copies of one agent share both.
      readsOf: (session) => (session === undefined ? undefined : this.#reads.of(caller.id, `session ${session}`)),
      ...this.#operations(() => caller, call.recheck),
    })
    response.statusCode = answer.status
    for (const [name, value] of answer.headers) response.setHeader(name, value)
    return answer.body === null ? undefined : Readable.fromWeb(answer.body as NodeReadableStream)
  }

  /**
   * Serves a connection over which `skein mcp` relays its client's messages, so that the command needs no MCP library.
   * `admit` throws once the caller is no longer authorized.
   */
  async relay(request: IncomingMessage, socket: Socket, admit: (requests: number) => Caller): Promise<void> {
    const caller = admit(1)
    const query = Object.fromEntries(new URL(request.url ?? '', 'http://localhost').searchParams)
    check(relayParameters, query)
    const { tools, suffix, space } = query
    const agentHeader = request.headers[String(headers['agent']).toLowerCase()]
    const agent = agentHeader === undefined ? undefined : decodeHeader(agentHeader, 'Skein-Agent')
    const { serveJsonLines } = await import('../mcp/stdio.ts')
    const offer = await loadMcpOffer(this.#service.node.plugins, tools)
    if (socket.destroyed) return
    this.#service.closing.throwIfAborted()
    const gone = new AbortController()
    socket.once('close', () => gone.abort()).on('error', () => undefined)
    this.#holdSlot({ caller, recheck: () => admit(0) }, gone.signal, () => socket.destroy())
    const sessionId = request.headers['mcp-session-id']?.toString() || randomUUID()
    this.#replaceRelay(JSON.stringify([caller.id, sessionId]), socket)
    socket.setTimeout(0).setKeepAlive(true)
    socket.write('HTTP/1.1 101 Switching Protocols\r\nconnection: upgrade\r\nupgrade: mcp\r\n\r\n')
    const lines = serveJsonLines({
      input: Readable.from(this.#readFrom(socket, caller)),
      output: socket,
      sessionId,
      isDirect: socket.remoteAddress === undefined,
      createServer: this.#createServer,
      maxBufferSize,
      ...offer,
      space,
      tokenSpace: onlySpaceOf(caller),
      agentOf: (client = 'mcp') => agent ?? (caller.agent === undefined ? `${client}-${suffix}` : undefined),
      reads: this.#reads.of(caller.id, `session ${randomUUID()}`),
      ...this.#operations(
        () => admit(1),
        () => admit(0),
      ),
    })
    void lines.finally(() => socket.end())
  }

  /**
   * Reads from a socket with backpressure. A chunk is yielded only when the fair scheduler lets the caller run. The next
   * chunk is read only once the client has caught up with the responses, and its unfinished line may grow.
   */
  async *#readFrom(socket: Duplex, { id }: Caller): AsyncGenerator<Buffer> {
    let resumed: PromiseWithResolvers<void> | undefined
    const unfinished = this.#unfinished.track(id, {
      setPaused(isPaused) {
        resumed?.resolve()
        resumed = isPaused ? Promise.withResolvers() : undefined
      },
      evict: () => socket.destroy(),
    })
    socket.once('close', () => unfinished.end())
    let lineBytes = 0
    for await (const chunk of socket.iterator({ destroyOnReturn: false }) as AsyncIterable<Buffer>) {
      await this.#service.node.scheduler.enter(id)
      yield chunk
      const lineStart = chunk.lastIndexOf('\n') + 1
      lineBytes = lineStart === 0 ? lineBytes + chunk.length : chunk.length - lineStart
      unfinished.hold(lineBytes)
      await resumed?.promise
      if (socket.writableNeedDrain) await new Promise((resolve) => socket.once('drain', resolve).once('close', resolve))
    }
  }

  /**
   * Drops the previous connection of a client that has reconnected. If a tunnel closed it cleanly later, that would end
   * the session, and release the tasks that the client is still running.
   */
  #replaceRelay(key: string, socket: Socket): void {
    this.#relays.get(key)?.destroy()
    this.#relays.set(key, socket)
    socket.once('close', () => {
      if (this.#relays.get(key) === socket) this.#relays.delete(key)
    })
  }

  #operations(admit: () => Caller, recheck: () => unknown): Pick<McpRequest, 'call' | 'watch'> {
    const service = this.#service
    const { operationsByName } = this.#registry
    return {
      async call(name, args, signal) {
        const operation = operationsByName.get(name)
        if (operation === undefined) throw new SkeinError('not_found', `there is no operation ${name}`)
        const stop = AbortSignal.any([service.closing, signal])
        // Tools handle values in their JSON form, as any other client of the operations does.
        const execute = (): Promise<unknown> =>
          executeOperation(operation, { service, caller: admit(), recheck }, args, stop).then(jsonOf)
        try {
          return await execute()
        } catch (error) {
          if (!(error instanceof SkeinError && error.code === 'catching_up')) throw error
          // The model has no client library that would retry, so wait for the first catch-up here.
          await service.node.firstCatchUp.wait(String(error.details['space']), undefined, stop)
          recheck()
          return execute()
        }
      },
      watch({ kind, args }, signal) {
        const caller = admit()
        const evicted = new AbortController()
        const events = kind.watch(service, caller, args, AbortSignal.any([signal, evicted.signal]))
        const release = service.watches.take(caller.id, () => evicted.abort())
        signal.addEventListener('abort', release)
        return events
      },
    }
  }

  /**
   * Counts a notification stream against the server's stream limit. Calls `end` if the stream's token is revoked, or if
   * the stream is evicted to make room for a caller that has fewer streams.
   */
  #holdSlot(
    { caller, recheck }: { readonly caller: Caller; readonly recheck: () => unknown },
    gone: AbortSignal,
    end: () => void,
  ): void {
    const release = this.#streams.take(caller.id, end)
    const stopRechecking = whileAuthorized(recheck, end)
    AbortSignal.any([gone, this.#service.closing]).addEventListener('abort', () => {
      stopRechecking()
      release()
      end()
    })
  }
}

function onlySpaceOf({ grants = [] }: Caller): string | undefined {
  const [space, ...others] = new Set(grants.map((grant) => grant.space))
  return space === '*' || others.length > 0 ? undefined : space
}
