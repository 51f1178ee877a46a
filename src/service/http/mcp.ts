/** `/mcp`: tools for agents over HTTP, behind the same gate as every other request. */
import type { IncomingMessage } from 'node:http'
import { Readable, type Duplex } from 'node:stream'
import type { Socket } from 'node:net'
import type { FastifyRequest } from 'fastify'
import { SkeinError } from '../../base/errors.ts'
import { limits } from '../../base/limits.ts'
import type { McpHandler, McpRequest } from '../mcp/handler.ts'
import { ReadVersions } from '../mcp/read-versions.ts'
import type { mcpServer } from '../mcp/server.ts'
import { authorize, type Caller } from '../access-rights.ts'
import { carryOut } from '../operation.ts'
import { operationsByName } from '../operations/all-operations.ts'
import { decoded, headers } from './request.ts'
import { goneSignal, type HttpCall } from './route.ts'
import { check, object, text } from '../../base/schema.ts'
import type { Service } from '../service.ts'
import type { Places } from '../shares.ts'

/** How often an open stream looks whether its token was revoked. */
const recheckMs = 15_000
/** Messages in one request. Few clients send more than one, and the protocol has dropped the list since. */
const mostMessages = 100
const parameters = object({ 'tools?': text, 'space?': text })
/** `suffix` tells apart the agents of two clients that have one name. */
const relayParameters = object({ 'tools?': text, 'space?': text, 'suffix?': text })
/** Of a relayed client: one message, and what may arrive with its end. */
const maxBufferSize = limits.streamMessageBytes + 1_048_576

export class McpRoute {
  readonly #service: Service
  readonly #streams: Places
  readonly #make: typeof mcpServer | undefined
  readonly #versions = new ReadVersions()
  #handler: Promise<McpHandler> | undefined = undefined

  /** `make` puts a server together: that of Skein, unless a test has its own. */
  constructor(service: Service, streams: Places, make: typeof mcpServer | undefined) {
    this.#service = service
    this.#streams = streams
    this.#make = make
  }

  /** The library for MCP is loaded with the first request. */
  async #load(): Promise<McpHandler> {
    const { McpHandler } = await import('../mcp/handler.ts')
    return new McpHandler(this.#service.closing, this.#make)
  }

  async respond(call: HttpCall, { raw, body, query }: FastifyRequest): Promise<Response> {
    const { caller, reply } = call
    check(parameters, query)
    if (Array.isArray(body) && body.length > mostMessages) {
      throw new SkeinError('invalid_argument', `a request has at most ${mostMessages} messages of MCP`)
    }
    const { toolSetsIn } = await import('../mcp/server.ts')
    const handler = await (this.#handler ??= this.#load())
    const named = raw.headers[String(headers['agent']).toLowerCase()]
    const agent = named === undefined ? undefined : decoded(named, 'Skein-Agent')
    // A client of 2025 without a session has no other name.
    const [program = 'mcp'] = /^[\w.-]+/.exec(raw.headers['user-agent'] ?? '') ?? []
    const gone = goneSignal(reply)
    const sent = Object.entries(raw.headers).filter((one): one is [string, string] => typeof one[1] === 'string')
    if (raw.method === 'GET' || (body as { readonly method?: unknown } | null)?.method === 'subscriptions/listen') {
      this.#holdPlace(call, gone, () => reply.raw.destroy())
    }
    return handler.answer({
      request: new Request('http://localhost/mcp', { method: String(raw.method), headers: sent, signal: gone }),
      body,
      caller: JSON.stringify(caller),
      sets: toolSetsIn((query as { readonly tools?: string }).tools),
      space: (query as { readonly space?: string }).space,
      agentOf: (client = program) => (caller.agent === undefined ? (agent ?? client) : undefined),
      reads: { versions: this.#versions, caller: caller.id },
      ...this.#operations(() => caller, call.recheck),
    })
  }

  /** `skein mcp` passes the messages of its client on to here, so that it needs no library for them. `admit` throws once the caller may not ask. */
  async relay(request: IncomingMessage, socket: Socket, admit: (requests: number) => Caller): Promise<void> {
    const caller = admit(1)
    const query = Object.fromEntries(new URL(request.url ?? '', 'http://localhost').searchParams)
    check(relayParameters, query)
    const { tools, suffix, space } = query
    const named = request.headers[String(headers['agent']).toLowerCase()]
    const agent = named === undefined ? undefined : decoded(named, 'Skein-Agent')
    const [{ serveLines }, { toolSetsIn }] = await Promise.all([import('../mcp/lines.ts'), import('../mcp/server.ts')])
    const sets = toolSetsIn(tools)
    const gone = new AbortController()
    socket.once('close', () => gone.abort()).on('error', () => undefined)
    this.#holdPlace({ caller, recheck: () => admit(0) }, gone.signal, () => socket.destroy())
    socket.setTimeout(0).setKeepAlive(true)
    socket.write('HTTP/1.1 101 Switching Protocols\r\nconnection: upgrade\r\nupgrade: mcp\r\n\r\n')
    const lines = serveLines({
      input: Readable.from(readFrom(socket, () => this.#service.node.turn.enter(caller.id))),
      output: socket,
      make: this.#make,
      maxBufferSize,
      sets,
      space,
      agentOf: (client = 'mcp') => agent ?? (caller.agent === undefined ? `${client}-${suffix}` : undefined),
      reads: { versions: this.#versions, caller: caller.id, session: suffix },
      ...this.#operations(
        () => admit(1),
        () => admit(0),
      ),
    })
    void lines.finally(() => socket.end())
  }

  #operations(admit: () => Caller, recheck: () => unknown): Pick<McpRequest, 'ask' | 'watch'> {
    const service = this.#service
    return {
      async ask(name, args, signal) {
        const operation = operationsByName.get(name)
        if (operation === undefined) throw new SkeinError('not_found', `there is no operation ${name}`)
        return carryOut(
          operation,
          { service, caller: admit(), recheck },
          args,
          AbortSignal.any([service.closing, signal]),
        )
      },
      watch(resource, signal) {
        const { space } = resource
        const caller = admit()
        authorize(caller, 'read', space === undefined ? {} : resource)
        const evicted = new AbortController()
        const release = service.watches.take(caller.id, () => evicted.abort())
        signal.addEventListener('abort', release)
        const ended = AbortSignal.any([signal, evicted.signal])
        return space === undefined ? service.conflicts.watch(undefined, ended) : service.watch(resource, ended)
      },
    }
  }

  /** A stream of notices ends when its token is revoked, or when a caller that has fewer needs the place. */
  #holdPlace(
    { caller, recheck }: { readonly caller: Caller; readonly recheck: () => unknown },
    gone: AbortSignal,
    end: () => void,
  ): void {
    const release = this.#streams.take(caller.id, end)
    const timer = setInterval(() => {
      try {
        recheck()
      } catch {
        end()
      }
    }, recheckMs)
    AbortSignal.any([gone, this.#service.closing]).addEventListener('abort', () => {
      clearInterval(timer)
      release()
      end()
    })
  }
}

/** Reads on when it is the caller's turn, and when the reader of the answers has caught up. */
async function* readFrom(socket: Duplex, enter: () => Promise<void>): AsyncGenerator<Buffer> {
  for await (const chunk of socket.iterator({ destroyOnReturn: false }) as AsyncIterable<Buffer>) {
    await enter()
    yield chunk
    if (socket.writableNeedDrain) await new Promise((resolve) => socket.once('drain', resolve).once('close', resolve))
  }
}
