/**
 * Limits the number of incoming connections, both in total and per remote address. Connections that have not completed
 * the handshake (`unauthenticated`) have separate limits, so they cannot use up the slots of authenticated members.
 */
import type { ConnectionRejectionReason } from './transport-interface.ts'

/** The parts of a socket that identify it and can close it. */
export interface IncomingSocket {
  readonly remoteAddress?: string | undefined
  readonly remotePort?: number | undefined
  readonly destroyed: boolean
  once(event: 'close', listener: () => void): unknown
  destroy(): unknown
}

export interface IncomingLimits {
  readonly inboundLinks: number
  readonly inboundLinksPerAddress: number
  readonly unauthenticated: number
  readonly unauthenticatedPerAddress: number
  readonly handshakeMs: number
}

interface Connection {
  readonly socket: IncomingSocket
  readonly from: string
  readonly timer: NodeJS.Timeout
  isKnown: boolean
  /** Ensures that a rejected connection is reported only once. */
  isReported: boolean
}

/** The number of connections, in total and for each address. */
class Counts {
  total = 0
  readonly #byAddress = new Map<string, number>()

  of(address: string): number {
    return this.#byAddress.get(address) ?? 0
  }

  add(address: string, change: 1 | -1): void {
    this.total += change
    const count = this.of(address) + change
    if (count === 0) this.#byAddress.delete(address)
    else this.#byAddress.set(address, count)
  }
}

export class IncomingConnections {
  readonly #limits: IncomingLimits
  readonly #report: (remote: string, reason: ConnectionRejectionReason, message: string) => void
  /**
   * Keyed by remote address and port rather than by socket object, so that a TLS socket and its underlying TCP socket
   * map to the same entry.
   */
  readonly #connections = new Map<string, Connection>()
  readonly #unauthenticated = new Counts()
  readonly #authenticated = new Counts()

  constructor(
    limits: IncomingLimits,
    report: (remote: string, reason: ConnectionRejectionReason, message: string) => void,
  ) {
    this.#limits = limits
    this.#report = report
  }

  /** Registers a new socket. Destroys it if there are too many unauthenticated connections. */
  add(socket: IncomingSocket): void {
    const { remoteAddress: from, remotePort } = socket
    if (from === undefined || remotePort === undefined) return void socket.destroy()
    const { unauthenticated, unauthenticatedPerAddress, handshakeMs } = this.#limits
    const isFull =
      this.#unauthenticated.total >= unauthenticated || this.#unauthenticated.of(from) >= unauthenticatedPerAddress
    if (isFull) {
      this.#report(
        from,
        'full',
        `${this.#unauthenticated.of(from)} unauthenticated connections from this address, ${this.#unauthenticated.total} in total`,
      )
      return void socket.destroy()
    }
    const key = `${from} ${remotePort}`
    const timer = setTimeout(
      () => this.reject(socket, 'slow', `not authenticated within ${handshakeMs} ms`),
      handshakeMs,
    )
    const connection: Connection = { socket, from, timer, isKnown: false, isReported: false }
    this.#connections.set(key, connection)
    this.#unauthenticated.add(from, 1)
    socket.once('close', () => {
      clearTimeout(timer)
      this.#connections.delete(key)
      if (!connection.isKnown && !connection.isReported)
        this.#report(from, 'gone', 'the peer disconnected before authenticating')
      const counts = connection.isKnown ? this.#authenticated : this.#unauthenticated
      counts.add(from, -1)
    })
  }

  /**
   * Marks the connection as authenticated after its handshake. Returns false, and destroys the socket, if there are too
   * many authenticated connections.
   */
  admit(socket: IncomingSocket): boolean {
    const connection = this.#connectionOf(socket)
    if (connection === undefined || connection.isKnown) return false
    const { from } = connection
    const { inboundLinks, inboundLinksPerAddress } = this.#limits
    if (this.#authenticated.total >= inboundLinks || this.#authenticated.of(from) >= inboundLinksPerAddress) {
      this.reject(
        socket,
        'full',
        `${this.#authenticated.of(from)} links from this address, ${this.#authenticated.total} in total`,
      )
      return false
    }
    clearTimeout(connection.timer)
    connection.isKnown = true
    this.#unauthenticated.add(from, -1)
    this.#authenticated.add(from, 1)
    return true
  }

  /** Closes an unauthenticated connection without giving the peer a reason. */
  reject(socket: IncomingSocket, reason: ConnectionRejectionReason, message: string): void {
    const connection = this.#connectionOf(socket)
    if (connection?.isKnown === true) return
    if (connection?.isReported === false) {
      connection.isReported = true
      this.#report(connection.from, reason, message)
    }
    socket.destroy()
    connection?.socket.destroy()
  }

  /** Prevents a report when this connection closes, because its rejection was reported in another way. */
  suppressReport(socket: IncomingSocket): void {
    const connection = this.#connectionOf(socket)
    if (connection !== undefined) connection.isReported = true
  }

  closeUnauthenticated(): void {
    for (const connection of this.#connections.values()) {
      if (connection.isKnown) continue
      connection.isReported = true
      connection.socket.destroy()
    }
  }

  #connectionOf({ remoteAddress, remotePort }: IncomingSocket): Connection | undefined {
    return this.#connections.get(`${remoteAddress} ${remotePort}`)
  }
}
