/**
 * Adapts an authenticated libp2p stream to `Connection`. Messages are queued here because the library's
 * buffers are unbounded; the library receives only as much as it can send immediately. Messages written in one
 * event-loop tick are sent together.
 */
import type { Connection, Stream, StreamCloseEvent } from '@libp2p/interface'
import { SocketConnection, type LinkTotals, type SocketParts } from '@skein/core/transport'
import {
  MessageReader,
  encodeMessageHeader,
  streamMarkers,
  type StreamMarker,
  type StreamRead,
} from './message-framing.ts'
import type { ConnectionHandlers } from '@skein/core'

interface Libp2pParts extends SocketParts {
  /** The stream's connection, which may also carry other streams. */
  readonly connection: Connection
  readonly stream: Stream
}

/**
 * Size of the chunks passed to the library. A noise packet holds 65,535 bytes, including its tag and a yamux header.
 */
const chunkBytes = 65_000
/** `send` returns false once this many bytes are buffered, as for a Node socket. */
const highWaterBytes = 65_536

export class Libp2pConnection extends SocketConnection<Libp2pParts> {
  readonly #reader = new MessageReader(this.parts.limits.messageBytes)
  /** Buffers to send. The first `#queueOffset` bytes of the first buffer have already been sent. */
  #queue: Uint8Array[] = []
  #queueOffset = 0
  #queuedBytes = 0
  #isFlushScheduled = false
  #owesDrained = false
  #readBytes = 0
  #sentBytes = 0
  #closeTimer: NodeJS.Timeout | undefined

  start(handlers: ConnectionHandlers): void {
    const { connection, stream } = this.parts
    this.handlers = handlers
    stream.addEventListener('drain', () => this.#flush())
    // After `drain`, libp2p may still be sending data from its own buffer. It emits `idle` once that buffer is empty,
    // so flush again then.
    stream.addEventListener('idle', () => this.#scheduleFlush())
    const onClose = ({ error }: StreamCloseEvent): void => {
      stream.removeEventListener('close', onClose)
      connection.removeEventListener('close', onClose)
      clearTimeout(this.#closeTimer)
      this.#handleClose(error)
      this.parts.ended()
    }
    stream.addEventListener('close', onClose)
    connection.addEventListener('close', onClose)
    // Add the `message` listener last, because adding it starts the delivery of data that has already arrived.
    stream.addEventListener('message', ({ data }) => {
      for (const bytes of data instanceof Uint8Array ? [data] : data) {
        this.#readBytes += bytes.length
        if (this.state !== 'closed') this.#reader.read(bytes, (read) => this.#handleRead(read))
      }
    })
  }

  protected get bufferedBytes(): number {
    return this.#queuedBytes + this.parts.stream.writeBufferLength
  }

  protected write(bytes: Uint8Array): void {
    this.#push(encodeMessageHeader(bytes.length), bytes)
  }

  protected hasRoom(): boolean {
    if (this.bufferedBytes >= highWaterBytes) this.#owesDrained = true
    return !this.#owesDrained
  }

  protected finish(): void {
    // Send `bye` after the queued messages, and let the peer close the stream when it reads that marker. The peer
    // thus receives all earlier messages first.
    this.#sendMarker('bye')
    this.#closeTimer = setTimeout(() => this.destroy(), this.parts.limits.closeMs)
  }

  protected abort(reason: string): void {
    // libp2p does not expect a stream to close during one of its events.
    process.nextTick(() => this.parts.stream.abort(new Error(reason)))
  }

  protected ping(): void {
    this.#sendMarker('ping')
  }

  protected get totals(): LinkTotals {
    return { readBytes: this.#readBytes, leftBytes: this.#sentBytes, isWaiting: this.waitingBytes > 0 }
  }

  #sendMarker(mark: StreamMarker): void {
    this.#push(encodeMessageHeader(streamMarkers[mark]))
  }

  #push(...parts: readonly Uint8Array[]): void {
    for (const part of parts) {
      if (part.length === 0) continue
      this.#queue.push(part)
      this.#queuedBytes += part.length
    }
    this.#scheduleFlush()
  }

  #scheduleFlush(): void {
    if (this.#isFlushScheduled) return
    this.#isFlushScheduled = true
    // nextTick rather than a timer, so that the data is sent as soon as this tick ends.
    process.nextTick(() => {
      this.#isFlushScheduled = false
      this.#flush()
    })
  }

  #flush(): void {
    const { stream } = this.parts
    while (this.state !== 'closed' && this.#queuedBytes > 0 && !stream.writableNeedsDrain) {
      const chunk = this.#nextChunk()
      try {
        stream.send(chunk)
      } catch (error) {
        return this.fail('peer_lost', `connection failed: ${(error as Error).message}`, error)
      }
    }
    if (this.state !== 'open' || !this.#owesDrained || this.bufferedBytes > 0 || stream.writableNeedsDrain) return
    this.#owesDrained = false
    this.drained()
  }

  /**
   * Dequeues the next chunk. Small buffers are coalesced, because each chunk costs a header, an encryption and a system
   * call.
   */
  #nextChunk(): Uint8Array {
    const pieces: Uint8Array[] = []
    let freeBytes = chunkBytes
    let at = 0
    while (freeBytes > 0 && at < this.#queue.length) {
      const part = this.#queue[at] as Uint8Array
      const piece = part.subarray(this.#queueOffset, this.#queueOffset + freeBytes)
      pieces.push(piece)
      freeBytes -= piece.length
      this.#queueOffset += piece.length
      if (this.#queueOffset < part.length) break
      this.#queueOffset = 0
      at++
    }
    this.#queue.splice(0, at)
    const [first] = pieces
    const chunk = pieces.length === 1 && first !== undefined ? first : Buffer.concat(pieces)
    this.#queuedBytes -= chunk.length
    this.#sentBytes += chunk.length
    return chunk
  }

  /** Handles one message or control marker (ping, pong, bye) from the peer. Returns false to stop reading. */
  #handleRead(read: StreamRead): boolean {
    this.keepalive.received()
    switch (read.kind) {
      case 'bye':
        if (this.state === 'open') this.end(undefined)
        this.abort('the peer has closed the link')
        return false
      case 'broken':
        this.fail('peer_protocol', read.message)
        return false
      case 'ping':
        if (this.state === 'open') this.#sendMarker('pong')
        break
      case 'message':
        if (this.state === 'open') this.handlers?.message(read.bytes)
        break
      case 'pong':
    }
    return this.state !== 'closed'
  }

  #handleClose(error: Error | undefined): void {
    const cause =
      error === undefined ? 'the peer disconnected without a close message' : `connection failed: ${error.message}`
    const hint =
      this.parts.connection.limits === undefined ? '' : ' (its relay limits the bytes or time of a connection)'
    this.fail('peer_lost', cause + hint, error)
    this.state = 'closed'
    this.#queue = []
    this.#queuedBytes = 0
  }
}
