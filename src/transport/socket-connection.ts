/** The base class of WebSocket and libp2p connections: their state, limits and shutdown. */
import { assert } from '../base/assert.ts'
import { SkeinError, type ErrorCode } from '../base/errors.ts'
import { Keepalive, type LinkTotals } from './keepalive.ts'
import type { SocketLimits } from './socket-transport.ts'
import type { Connection, ConnectionHandlers, TransportEvent } from './transport-interface.ts'

export interface SocketParts {
  readonly remote: string
  readonly node: string | undefined
  readonly limits: SocketLimits
  readonly onEvent: (event: TransportEvent) => void
  /** Called when the socket has closed. */
  ended(): void
}

export abstract class SocketConnection<Parts extends SocketParts> implements Connection {
  readonly node: string | undefined
  protected readonly parts: Parts
  protected readonly keepalive: Keepalive
  protected handlers: ConnectionHandlers | undefined
  protected state: 'open' | 'closing' | 'closed' = 'open'

  constructor(parts: Parts) {
    this.parts = parts
    this.node = parts.node
    this.keepalive = new Keepalive(parts.limits, performance.now())
  }

  /** Call this once, as soon as the handlers are known. */
  abstract start(handlers: ConnectionHandlers): void
  abstract get waitingBytes(): number
  protected abstract get totals(): LinkTotals
  protected abstract write(bytes: Uint8Array): void
  /** Whether more may be sent before `drained` is called. */
  protected abstract hasRoom(): boolean
  protected abstract ping(): void
  /** Closes the connection after everything has been sent. */
  protected abstract finish(): void
  /** Ends the connection at once and drops unsent data. */
  protected abstract abort(reason: string, cause?: unknown): void

  send(bytes: Uint8Array): boolean {
    if (this.state !== 'open') return false
    const { messageBytes, waitingBytes } = this.parts.limits
    assert(bytes.length <= messageBytes, `a message of ${bytes.length} bytes is within the limit`)
    this.write(bytes)
    if (this.waitingBytes <= waitingBytes) return this.hasRoom()
    this.fail('peer_slow', `${this.waitingBytes} bytes are queued for the peer`)
    return false
  }

  close(): void {
    this.handlers = undefined
    if (this.state !== 'open') return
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
    const output = this.keepalive.check(this.totals, nowMs, lateMs)
    if (output.kind === 'lost') this.fail('peer_lost', output.message)
    else if (output.kind === 'ping') this.ping()
  }

  protected fail(code: ErrorCode, message: string, cause?: unknown, details: object = {}): void {
    if (this.state !== 'open') return
    const { remote, node, onEvent } = this.parts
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
