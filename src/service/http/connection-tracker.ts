/**
 * Tracks the connections on the port and their callers. A connection is unauthenticated until its first complete
 * request has been admitted. Unauthenticated connections have a separate limit, above which the oldest is closed, so
 * half-sent requests cannot lock out other clients.
 */
import type { Socket } from 'node:net'
import type { Caller } from '../auth/authorize.ts'
import { ServerSlots, type Slots } from '../fair-quota.ts'

/**
 * HTTP connections that have not yet sent a complete request, in addition to `httpConnections`. Beyond this, the oldest
 * such connection is closed. The value equals `unauthenticated`.
 */
export const maxHttpPendingConnections = 512

interface Connection {
  readonly socket: Socket
  /** Undefined until a request was admitted. */
  caller: string | undefined
  /** Stops counting this connection against its caller's share of the connection limit. */
  release: () => void
}

const noop = (): void => undefined

export class Connections {
  /** The limit on authenticated connections, shared fairly among callers. */
  readonly #slots: Slots
  /** Unauthenticated connections, oldest first. */
  readonly #unauthenticated = new Set<Connection>()
  /**
   * Connections by remote address and port. A TLS socket is a different object from the TCP socket below it, but both
   * have the same address and port.
   */
  readonly #byName = new Map<string, Connection>()
  readonly #bySocket = new WeakMap<Socket, Connection>()

  constructor(slots: Slots = new ServerSlots().connections) {
    this.#slots = slots
  }

  /**
   * Registers an accepted socket. Returns true if the oldest unauthenticated connection was closed to make room for it.
   * If `caller` is given, the connection is assigned to that caller at once, which throws if the caller may not have
   * another connection.
   */
  enter(socket: Socket, caller?: Caller): boolean {
    const name = nameOf(socket)
    const connection: Connection = { socket, caller: undefined, release: noop }
    this.#byName.set(name, connection)
    // Also index by socket object, because connections on Unix sockets have no remote address to tell them apart.
    this.#bySocket.set(socket, connection)
    this.#unauthenticated.add(connection)
    socket.once('close', () => {
      connection.release()
      this.#unauthenticated.delete(connection)
      if (this.#byName.get(name) === connection) this.#byName.delete(name)
    })
    if (caller !== undefined) this.assign(socket, caller)
    const [oldest] = this.#unauthenticated
    if (oldest === undefined || this.#unauthenticated.size <= maxHttpPendingConnections) return false
    this.#unauthenticated.delete(oldest)
    oldest.socket.destroy()
    return true
  }

  /**
   * Counts the connection against the caller of an admitted request. Throws if the connection limit is reached and this
   * caller already has its fair share.
   */
  assign(socket: Socket, { id }: Caller): void {
    const connection = this.#bySocket.get(socket) ?? this.#byName.get(nameOf(socket))
    if (connection === undefined || connection.caller === id) return
    this.#bySocket.set(socket, connection)
    // Move the connection to the share of this request's caller. A proxy sends the requests of many callers over one
    // connection, and the connection counts against the most recent one.
    connection.release()
    connection.release = noop
    connection.caller = undefined
    this.#unauthenticated.add(connection)
    connection.release = this.#slots.take(id, () => socket.destroy())
    connection.caller = id
    this.#unauthenticated.delete(connection)
  }
}

function nameOf({ remoteAddress, remotePort }: Socket): string {
  return `${remoteAddress} ${remotePort}`
}
