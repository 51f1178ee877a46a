/**
 * Guards against three weaknesses of @chainsafe/libp2p-yamux that a malicious peer could exploit:
 * - The muxer buffers a whole frame before it checks the frame against the receive window. One header could claim 4
 *   GiB.
 * - The muxer responds to every ping and every new stream, and queues these responses without bound if the peer does
 *   not read them.
 * - After invalid data, the muxer sends a GoAway frame. If the connection is already closed, that send throws inside an
 *   event handler, which would crash the process.
 */
import type { StreamMuxer, StreamMuxerFactory } from '@libp2p/interface'

const headerBytes = 12
const synFlag = 1
/** How many requests a peer may send while it reads nothing. Four times the streams that a relay may have open. */
const maxUnreadResponses = 4_096

/** Parses the yamux frame headers in incoming data to detect oversized frames. It does not buffer frame bodies. */
export class FrameWatch {
  /** The number of frames that ask for a response: pings and new streams. The owner may reset it. */
  requests = 0
  readonly #frameBytes: number
  readonly #header = new Uint8Array(headerBytes)
  #headerLength = 0
  #bodyBytes = 0

  /** `frameBytes` is the largest allowed frame. */
  constructor(frameBytes: number) {
    this.#frameBytes = frameBytes
  }

  /** Returns false if a frame is too large. */
  accepts(bytes: Uint8Array): boolean {
    let at = 0
    while (at < bytes.length) {
      if (this.#bodyBytes > 0) {
        const skipped = Math.min(this.#bodyBytes, bytes.length - at)
        this.#bodyBytes -= skipped
        at += skipped
        continue
      }
      this.#header[this.#headerLength++] = bytes[at++] as number
      if (this.#headerLength < headerBytes) continue
      this.#headerLength = 0
      if (((this.#header[3] as number) & synFlag) !== 0) this.requests++
      const isData = this.#header[1] === 0
      this.#bodyBytes = isData ? new DataView(this.#header.buffer).getUint32(8) : 0
      if (this.#bodyBytes > this.#frameBytes) return false
    }
    return true
  }
}

/**
 * Exposes the internal method of the yamux muxer that receives all incoming data, so that `guardMuxer` can intercept
 * it.
 */
interface MuxerInternals {
  onData(data: Uint8Array | Iterable<Uint8Array>): void
}

export function guardMuxer(createFactory: () => StreamMuxerFactory, frameBytes: number): () => StreamMuxerFactory {
  return () => {
    const factory = createFactory()
    return {
      protocol: factory.protocol,
      createStreamMuxer(connection) {
        const muxer = factory.createStreamMuxer(connection) as StreamMuxer & MuxerInternals
        const watch = new FrameWatch(frameBytes)
        const onData = muxer.onData.bind(muxer)
        connection.addEventListener('drain', () => (watch.requests = 0))
        muxer.onData = (data) => {
          if (!connection.writableNeedsDrain) watch.requests = 0
          if (watch.requests > maxUnreadResponses)
            throw new Error('the peer does not read the responses that it asks for')
          for (const bytes of data instanceof Uint8Array ? [data] : data) {
            if (!watch.accepts(bytes)) throw new Error(`a frame is larger than ${frameBytes} bytes`)
          }
          onData(data)
        }
        const abort = muxer.abort.bind(muxer)
        muxer.abort = (error) => {
          try {
            abort(error)
          } catch {
            // Sending yamux's GoAway frame failed. Ignore the error: no peer is left to receive the frame, and the
            // caller closes the connection anyway.
          }
        }
        return muxer
      },
    }
  }
}
