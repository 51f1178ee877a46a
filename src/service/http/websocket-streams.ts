/**
 * The stream: one WebSocket for operations and watches, for clients that send many requests. Its contract is
 * docs/reference/stream.md. This file opens and closes streams; `stream-connection.ts` serves their requests.
 */
import type { IncomingMessage } from 'node:http'
import type { Duplex } from 'node:stream'
import { WebSocketServer } from 'ws'
import { limits, streamProtocol } from '../../base/limits.ts'
import type { Caller } from '../auth/authorize.ts'
import { problemOf } from '../problem-details.ts'
import { StreamConnection, type StreamHost } from './stream-connection.ts'

export class Streams {
  readonly #host: StreamHost
  readonly #server = new WebSocketServer({
    noServer: true,
    clientTracking: false,
    perMessageDeflate: false,
    maxPayload: limits.requestBytes,
    handleProtocols: (offered) => (offered.has(streamProtocol) ? streamProtocol : false),
  })
  readonly #open = new Set<StreamConnection>()

  constructor(host: StreamHost) {
    this.#host = host
  }

  /**
   * Opens a stream. `admit` returns the caller or throws. It is called again for later requests, because a token may be
   * revoked while its stream is open. Returns false if the request was not a valid WebSocket handshake, in which case a
   * response has already been sent. Throws if the caller is rejected.
   */
  upgrade(request: IncomingMessage, socket: Duplex, head: Buffer, admit: (requests: number) => Caller): boolean {
    const caller = admit(1)
    const release = this.#host.slots.streams.take(caller.id, () => socket.destroy())
    socket.once('close', release)
    let isOpen = false
    this.#server.handleUpgrade(request, socket, head, (webSocket) => {
      isOpen = true
      const connection = new StreamConnection(this.#host, webSocket, socket, caller, admit)
      this.#open.add(connection)
      webSocket.on('close', () => this.#open.delete(connection))
    })
    return isOpen
  }

  /** Closes every stream. Open requests have `graceMs` to finish before that. */
  async close(graceMs: number): Promise<void> {
    await Promise.all([...this.#open].map((connection) => connection.close(graceMs)))
  }
}

/**
 * How long the connection stays open after a rejected upgrade, so that the client can read the reason. Without this
 * limit, a client that never disconnects would hold the connection forever.
 */
const lingerMs = 1_000

/** Rejects an upgrade with an HTTP response. */
export function rejectUpgrade(socket: Duplex, error: unknown): void {
  const problem = problemOf(error)
  const body = JSON.stringify(problem)
  socket.on('error', () => undefined)
  const lingering = setTimeout(() => socket.destroy(), lingerMs).unref()
  socket.once('close', () => clearTimeout(lingering))
  socket.end(
    [
      `HTTP/1.1 ${problem.status} ${problem.code}`,
      'content-type: application/problem+json; charset=utf-8',
      `content-length: ${Buffer.byteLength(body)}`,
      'connection: close',
      '',
      body,
    ].join('\r\n'),
  )
}
