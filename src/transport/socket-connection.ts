/** The base class of WebSocket and libp2p connections: their state, limits and shutdown. */
import { assert } from '../base/assert.ts'
import { SkeinError, type ErrorCode } from '../base/errors.ts'
import { Keepalive, type LinkTotals } from './keepalive.ts'
import type { SocketLimits } from './socket-transport.ts'
import { nodeIdOf, type Connection, type ConnectionHandlers, type TransportEvent } from './transport-interface.ts'

export interface SocketParts {
  readonly remote: string
  readonly publicKey: Uint8Array | undefined
  readonly limits: SocketLimits
  readonly onEvent: (event: TransportEvent) => void
  /** Called when the socket has closed. */
  ended(): void
}

export abstract class SocketConnection<Parts extends SocketParts> implements Connection {
  readonly publicKey: Uint8Array | undefined
  protected readonly parts: Parts
  protected readonly keepalive: Keepalive
  protected handlers: ConnectionHandlers | undefined
  protected state: 'open' | 'closing' | 'closed' = 'open'
  readonly #openedMs = performance.now()
  /**
   * The messages that wait for room in the socket, from `#backlogAt` on. They wait here so that urgent messages can
   * overtake them.
   */
  #backlog: Uint8Array[] = []
  #backlogAt = 0
  #backlogBytes = 0

  constructor(parts: Parts) {
    this.parts = parts
    this.publicKey = parts.publicKey
    this.keepalive = new Keepalive(parts.limits, performance.now())
  }

  /** Call this once, as soon as the handlers are known. */
  abstract start(handlers: ConnectionHandlers): void
  /** The number of bytes that were passed to `write` and have not been sent yet. */
  protected abstract get bufferedBytes(): number
  protected abstract get totals(): LinkTotals
  protected abstract write(bytes: Uint8Array): void
  /** Whether more may be written. After it has returned false, the subclass must call `drained` once there is room. */
  protected abstract hasRoom(): boolean
  protected abstract ping(): void
  /** Closes the connection after everything has been sent. */
  protected abstract finish(): void
  /** Ends the connection at once and drops unsent data. */
  protected abstract abort(reason: string, cause?: unknown): void

  get waitingBytes(): number {
    return this.bufferedBytes + this.#backlogBytes
  }

  send(bytes: Uint8Array, isUrgent: boolean = false): boolean {
    if (this.state !== 'open') return false
    const { messageBytes, waitingBytes } = this.parts.limits
    assert(bytes.length <= messageBytes, `a message of ${bytes.length} bytes is within the limit`)
    if (isUrgent || (this.#backlog.length === 0 && this.hasRoom())) this.write(bytes)
    else {
      this.#backlog.push(bytes)
      this.#backlogBytes += bytes.length
    }
    if (this.waitingBytes <= waitingBytes) return this.#backlog.length === 0 && this.hasRoom()
    this.fail('peer_slow', `${this.waitingBytes} bytes are queued for the peer`)
    return false
  }

  /** Continues with the backlog after the socket has drained, and notifies the handlers once that is empty too. */
  protected drained(): void {
    if (this.state !== 'open') return
    this.#writeBacklog(() => this.hasRoom())
    if (this.#backlog.length === 0 && this.hasRoom()) this.handlers?.drained()
  }

  #writeBacklog(mayWrite: () => boolean): void {
    while (this.#backlogAt < this.#backlog.length && mayWrite()) {
      const bytes = this.#backlog[this.#backlogAt++] as Uint8Array
      this.#backlogBytes -= bytes.length
      this.write(bytes)
    }
    if (2 * this.#backlogAt < this.#backlog.length) return
    this.#backlog = this.#backlog.slice(this.#backlogAt)
    this.#backlogAt = 0
  }

  close(): void {
    this.handlers = undefined
    if (this.state !== 'open') return
    this.#writeBacklog(() => true)
    this.state = 'closing'
    this.finish()
  }

  destroy(): void {
    this.state = 'closed'
    this.handlers = undefined
    this.abort('closed')
  }

  /** Runs the periodic keepalive check. */
  check(nowMs: number, lateMs: number): void {
    if (this.state !== 'open') return
    if (this.publicKey !== undefined && nowMs - this.#openedMs >= this.parts.limits.maxKeyAgeMs) return this.#expire()
    const output = this.keepalive.check(this.totals, nowMs, lateMs)
    if (output.kind === 'lost') this.fail('peer_lost', output.message)
    else if (output.kind === 'ping') this.ping()
  }

  /** Closes the connection normally, and tells its owner, who will dial again. */
  #expire(): void {
    const { handlers } = this
    this.close()
    handlers?.closed(undefined)
  }

  protected fail(code: ErrorCode, message: string, cause?: unknown, details: object = {}): void {
    if (this.state !== 'open') return
    const { remote, publicKey, onEvent } = this.parts
    const node = publicKey && nodeIdOf(publicKey)
    this.end(new SkeinError(code, `the link to ${remote} was closed: ${message}`, { remote, node, ...details }, cause))
    onEvent({ kind: 'fault', remote, node, code, message })
    this.abort(message, cause)
  }

  /**
   * Marks the connection closed. The `closed` handler is deferred to the next tick, because handlers must not run
   * during `send`. It is skipped if the owner of the connection calls `close` before then.
   */
  protected end(error: SkeinError | undefined): void {
    this.state = 'closed'
    process.nextTick(() => {
      const { handlers } = this
      this.handlers = undefined
      handlers?.closed(error)
    })
  }
}
