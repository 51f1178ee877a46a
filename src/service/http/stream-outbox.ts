/** The outgoing side of a stream. Messages that become ready in the same tick share a frame. */
import type { Duplex } from 'node:stream'
import type { WebSocket } from 'ws'
import { webSocketFrame, minUncopiedLength } from '../../base/encoding/websocket-frame.ts'
import { limits } from '../../base/limits.ts'
import type { FairScheduler } from '../../node/driver/fair-scheduler.ts'

interface OutboxHost {
  /** The socket under the WebSocket. */
  readonly raw: Duplex
  /** Charges the time spent on each frame to the caller that caused it. */
  readonly scheduler: FairScheduler
  /** A reader that stalls for this long is disconnected. */
  readonly stalledMs: number
  /** Called before a frame is built, so that the connection can add pending watch events to it. */
  fill(): void
}

export class Outbox {
  readonly #socket: WebSocket
  readonly #host: OutboxHost
  #isScheduled = false
  /** Messages for the next frame. */
  #messages: string[] = []
  /** Characters in `#messages`, including commas. */
  #length = 0
  #drained: PromiseWithResolvers<void> | undefined = undefined
  #stalled: NodeJS.Timeout | undefined = undefined
  #isClosing = false
  #isEnded = false

  constructor(socket: WebSocket, host: OutboxHost) {
    this.#socket = socket
    this.#host = host
  }

  get isFull(): boolean {
    return this.#length + this.#socket.bufferedAmount > limits.streamBufferBytes
  }

  push(text: string): void {
    if (this.#isEnded) return
    this.scheduleFlush()
    this.#messages.push(text)
    this.#length += text.length + 1
  }

  /** Schedules a flush at the end of this tick. */
  scheduleFlush(): void {
    if (this.#isScheduled) return
    this.#isScheduled = true
    this.#host.scheduler.defer(() => this.flush())
  }

  /** Sends the gathered messages as one frame, or as several if they are too large for one. */
  flush(): void {
    if (this.#isEnded) return
    this.#host.fill()
    this.#isScheduled = false
    const messages = this.#messages
    this.#messages = []
    this.#length = 0
    for (let at = 0; at < messages.length;) {
      const first = at
      for (let length = 0; at < messages.length; at++) {
        length += (messages[at] as string).length + 1
        if (length > limits.streamBufferBytes && at > first) break
      }
      this.#sendFrame(`[${messages.slice(first, at).join(',')}]`)
    }
  }

  #sendFrame(text: string): void {
    const socket = this.#socket
    // A small frame cannot fill an empty buffer, so it needs no callback unless output is already waiting for room.
    const isIdle = this.#stalled === undefined && socket.readyState === socket.OPEN && socket.bufferedAmount === 0
    if (isIdle && text.length < minUncopiedLength) this.#host.raw.write(webSocketFrame(text, false))
    else socket.send(text, () => this.#sent())
  }

  /** Sends an empty frame, from which the client can tell that this node is alive. Pending output does that too. */
  sendKeepalive(): void {
    if (this.#socket.readyState === this.#socket.OPEN && this.#socket.bufferedAmount === 0) this.#socket.send('[]')
  }

  #sent(): void {
    if (this.isFull) return
    clearTimeout(this.#stalled)
    this.#stalled = undefined
    this.#drained?.resolve()
    this.#drained = undefined
  }

  /** Whether output must wait because the buffer is full. Always false once the connection is closing. */
  get mustWait(): boolean {
    return this.isFull && !this.#isClosing
  }

  /**
   * Resolves when the output buffer has room. Check `mustWait` again afterwards, because other responses and watches
   * may have filled the buffer first.
   */
  drained(): Promise<void> {
    this.waitForReader()
    return (this.#drained ??= Promise.withResolvers<void>()).promise
  }

  waitForReader(): void {
    this.#stalled ??= setTimeout(() => this.#socket.terminate(), this.#host.stalledMs)
  }

  /** Releases everything that is waiting for buffer capacity, so that it is sent now. */
  close(): void {
    this.#isClosing = true
    this.#drained?.resolve()
  }

  /** Discards pending output after the connection has ended. */
  end(): void {
    this.close()
    this.#isEnded = true
    clearTimeout(this.#stalled)
    this.#messages = []
    this.#length = 0
  }
}
