/**
 * Limits the requests that await their responses on one connection. Node has no such limit: it parses everything that
 * one read returns, and 64 KB hold thousands of requests, each of which costs kilobytes before any token is checked.
 */
import type { IncomingMessage, Server, ServerOptions } from 'node:http'
import type { Socket } from 'node:net'
import { limits } from '../../base/limits.ts'

interface Connection {
  openRequests: number
  /** The bytes that Node's parser is working on. */
  chunk: Buffer | undefined
  /** Leaves the socket's data to the protocol that it is upgraded to. */
  unwatch(): void
}

export class PipeliningLimit {
  readonly #connections = new WeakMap<Socket, Connection>()
  readonly #onOverflow: () => void

  constructor(onOverflow: () => void) {
    this.#onOverflow = onOverflow
  }

  /**
   * Returns the server's `ServerResponse` option. Responses are counted instead of `request` events, because Node
   * answers some requests by itself, such as those without a Host header.
   */
  responseClass(): NonNullable<ServerOptions['ServerResponse']> {
    const { ServerResponse } = process.getBuiltinModule('node:http')
    const count = this.#count.bind(this)
    return class<Request extends IncomingMessage> extends ServerResponse<Request> {
      constructor(...args: [request: Request]) {
        super(...args)
        this.on('finish', count(args[0].socket))
      }
    }
  }

  /** Applies the limit to the connections of a server. `event` is the one with which it starts to parse a socket. */
  watch(server: Server, event: 'connection' | 'secureConnection'): void {
    server.on(event, (socket: Socket) => {
      const beforeParser = (chunk: Buffer): void => void (connection.chunk = chunk)
      const afterParser = (): void => void (connection.chunk = undefined)
      const unwatch = (): void => void socket.off('data', beforeParser).off('data', afterParser)
      const connection: Connection = { openRequests: 0, chunk: undefined, unwatch }
      this.#connections.set(socket, connection)
      socket.prependListener('data', beforeParser).on('data', afterParser)
    })
    server.on('upgrade', ({ socket }) => this.#connections.get(socket)?.unwatch())
  }

  /** Counts a new request, and returns the function that stops counting it. */
  #count(socket: Socket): () => void {
    const connection = this.#connections.get(socket) as Connection
    if (++connection.openRequests > limits.httpPipelinedRequests && !socket.destroyed) {
      // The parser would finish its chunk even though the socket is destroyed. It stops at the first invalid byte.
      connection.chunk?.fill(0)
      socket.destroy()
      this.#onOverflow()
    }
    return () => connection.openRequests--
  }
}
