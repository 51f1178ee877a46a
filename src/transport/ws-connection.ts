/**
 * Wraps an established WebSocket as a `Connection`. All messages of one turn of the event loop are sent in one write.
 * keepalive.ts detects dead peers.
 */
import type { Socket } from 'node:net'
import type { WebSocket } from 'ws'
import { webSocketFrame, minUncopiedLength } from '../base/encoding/websocket-frame.ts'
import type { LinkTotals } from './keepalive.ts'
import { SocketConnection, type SocketParts } from './socket-connection.ts'
import type { ConnectionHandlers } from './transport-interface.ts'

interface WsParts extends SocketParts {
  readonly web: WebSocket
  readonly socket: Socket
  /** RFC 6455: the side that dialled masks its frames. */
  readonly isMasked: boolean
}

/** Close codes of RFC 6455 for a normal end: done, going away, or no code. */
const normalCloseCodes: ReadonlySet<number> = new Set([1000, 1001, 1005])

export class WsConnection extends SocketConnection<WsParts> {
  #isCorked = false

  start(handlers: ConnectionHandlers): void {
    const { web, socket } = this.parts
    this.handlers = handlers
    web.on('message', (bytes: Buffer, isBinary: boolean) => {
      this.keepalive.received()
      if (this.state !== 'open') return
      if (!isBinary) return this.fail('peer_protocol', 'the peer sent a text message')
      // Pass a plain Uint8Array, because receivers call `slice` to copy bytes, and `Buffer.slice` returns a view
      // instead.
      handlers.message(new Uint8Array(bytes.buffer, bytes.byteOffset, bytes.length))
    })
    web.on('ping', () => this.keepalive.received())
    web.on('pong', () => this.keepalive.received())
    web.on('error', (error) => {
      const isProtocol = ((error as NodeJS.ErrnoException).code ?? '').startsWith('WS_ERR')
      if (isProtocol) this.fail('peer_protocol', `the peer sent an invalid WebSocket message: ${error.message}`, error)
      else this.fail('peer_lost', `connection failed: ${error.message}`, error)
    })
    web.on('close', (code) => this.#closed(code))
    socket.prependListener('error', (error: NodeJS.ErrnoException) => {
      if (error.code?.endsWith('BAD_RECORD_MAC') === true)
        this.fail('peer_protocol', 'a TLS record failed authentication')
    })
    socket.on('drain', () => this.drained())
  }

  protected get bufferedBytes(): number {
    return this.parts.socket.writableLength
  }

  protected write(bytes: Uint8Array): void {
    const { socket } = this.parts
    this.#write(bytes)
    if (this.#isCorked) return
    this.#isCorked = true
    socket.cork()
    // Flush on `nextTick` rather than on a timer, so that the data is sent as soon as the current turn of the event
    // loop ends.
    process.nextTick(() => {
      this.#isCorked = false
      socket.uncork()
    })
  }

  protected hasRoom(): boolean {
    return !this.parts.socket.writableNeedDrain
  }

  /** Writes one message. ws.ts explains why a mask of zeros is safe. */
  #write(payload: Uint8Array): void {
    const { web, socket, isMasked } = this.parts
    if (payload.length >= minUncopiedLength) web.send(payload)
    else if (web.readyState === web.OPEN) socket.write(webSocketFrame(payload, isMasked))
  }

  protected finish(): void {
    this.parts.web.close(1000)
  }

  protected abort(_reason: string, cause?: unknown): void {
    // Terminate the socket, unless the `ws` library reported the error (`cause`). In that case the library has queued a
    // close frame that describes the error, and that frame should be sent.
    if (cause === undefined) this.parts.web.terminate()
  }

  protected ping(): void {
    this.parts.web.ping()
  }

  protected get totals(): LinkTotals {
    const { bytesRead: readBytes, bytesWritten, writableLength } = this.parts.socket
    return { readBytes, leftBytes: bytesWritten - writableLength, isWaiting: writableLength > 0 }
  }

  #closed(closeCode: number): void {
    this.parts.ended()
    if (this.state !== 'open') return
    if (normalCloseCodes.has(closeCode)) this.end(undefined)
    else if (closeCode === 1006)
      this.fail('peer_lost', 'the peer disconnected without a close frame', undefined, { closeCode })
    else this.fail('peer_protocol', `the peer closed with code ${closeCode}`, undefined, { closeCode })
  }
}
