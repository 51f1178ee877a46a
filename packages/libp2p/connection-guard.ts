/**
 * Limits and closes the connections of the default host. Any libp2p peer can connect to it, so an incoming connection
 * is bounded in number, time, bytes and streams until one of its streams has been admitted.
 */
import type { Connection, MultiaddrConnection, Stream } from '@libp2p/interface'
import { limits } from '@skein/core/base'
import { IncomingConnections, type ConnectionRejectionReason, type SocketLimits } from '@skein/core/transport'
import { provenProtocol, type OwnedConnections } from './host.ts'
import { beforeData, IncomingLibp2pSocket } from './incoming-socket.ts'

/** What an unauthenticated connection may send. Besides the admission, Noise takes 1 KiB, and an identify push up to 8. */
const maxUnauthenticatedBytes = limits.admissionBytes + 16_384
/** A member opens this many streams before its proof only if it dials many nodes at once through this relay. */
const maxUnauthenticatedStreams = 32

interface GuardConfig {
  readonly limits: SocketLimits
  readonly hasJoinToken: boolean
  readonly onRejected: (remote: string, reason: ConnectionRejectionReason, message: string) => void
  /** Whether the connection may carry a relay reservation, which needs no open stream. */
  readonly hasReservation: (connection: Connection) => boolean
}

interface ConnectionState {
  readonly raw: MultiaddrConnection
  /** Set if the connection is incoming. */
  readonly socket?: IncomingLibp2pSocket
  /** Set once libp2p has upgraded the connection. */
  upgraded?: Connection
  isAdmitted?: true
  /** The key of the node that was last admitted on the connection. */
  peerKey?: Uint8Array | undefined
  idleTimer?: NodeJS.Timeout
}

export class ConnectionGuard implements OwnedConnections {
  readonly #config: GuardConfig
  readonly #incoming: IncomingConnections
  /** Keyed by `timeline`, because libp2p shares that object among all its wrappers of one connection. */
  readonly #states = new WeakMap<object, ConnectionState>()

  constructor(config: GuardConfig) {
    this.#config = config
    this.#incoming = new IncomingConnections(config.limits, config.onRejected)
  }

  /** Registers an incoming connection before libp2p reads from it. Returns false if a limit rejects it. */
  addIncoming(raw: MultiaddrConnection): boolean {
    const socket = new IncomingLibp2pSocket(raw, raw.remoteAddr)
    if (socket.destroyed) return false
    const state: ConnectionState = { raw, socket }
    this.#states.set(raw.timeline, state)
    // If libp2p closes the connection because of an error, report that error as the reason for the rejection.
    raw.addEventListener('close', ({ error, local }) => {
      if (local !== true || error === undefined || isReset(error)) return
      this.#incoming.reject(socket, 'request', error.message)
    })
    this.#incoming.add(socket)
    if (this.#config.hasJoinToken) this.#limitUntilAdmitted(state, socket)
    return !socket.destroyed
  }

  #limitUntilAdmitted(state: ConnectionState, socket: IncomingLibp2pSocket): void {
    const reject = (excess: string): void => this.#incoming.reject(socket, 'request', `${excess} before authenticating`)
    let receivedBytes = 0
    beforeData(state.raw, (byteLength) => {
      if (state.isAdmitted) return
      // Only earlier chunks count, because this one may contain the end of the proof and the first messages after it.
      if (receivedBytes > maxUnauthenticatedBytes) reject(`${receivedBytes} bytes`)
      receivedBytes += byteLength
      // Count the streams once libp2p has handled the chunk.
      queueMicrotask(() => {
        const streams = state.upgraded?.streams.length ?? 0
        if (streams > maxUnauthenticatedStreams) reject(`${streams} streams`)
      })
    })
  }

  addOutgoing(raw: MultiaddrConnection): void {
    this.#states.set(raw.timeline, { raw })
  }

  /** Reports that libp2p has upgraded a connection. */
  opened(connection: Connection): void {
    const state = this.#states.get(connection.timeline)
    if (state !== undefined) state.upgraded = connection
  }

  peerKeyOf(connection: Connection): Uint8Array | undefined {
    return this.#states.get(connection.timeline)?.peerKey
  }

  #isAdmitted(connection: Connection): boolean {
    return this.#states.get(connection.timeline)?.isAdmitted === true
  }

  admit(connection: Connection, peerKey?: Uint8Array): boolean {
    const state = this.#states.get(connection.timeline)
    if (state === undefined) return false
    if (!state.isAdmitted && state.socket !== undefined && !this.#incoming.admit(state.socket)) return false
    state.isAdmitted = true
    state.peerKey = peerKey
    return true
  }

  release(connection: Connection, stream?: Stream): void {
    // A mounted node keeps its connections, and may be about to open another stream on this one.
    const mayBeReused =
      connection.direction === 'inbound' && stream?.protocol === provenProtocol && this.#isAdmitted(connection)
    if (mayBeReused) this.#closeLater(connection)
    // libp2p does not expect a connection to close during one of its events.
    else process.nextTick(() => this.#closeIfUnused(connection))
  }

  #closeLater(connection: Connection): void {
    const state = this.#states.get(connection.timeline)
    if (state === undefined) return
    clearTimeout(state.idleTimer)
    state.idleTimer = setTimeout(() => this.#closeIfUnused(connection), this.#config.limits.closeMs).unref()
  }

  #closeIfUnused(connection: Connection): void {
    const hasUse =
      this.#config.hasReservation(connection) ||
      (this.#isAdmitted(connection) && connection.streams.some(({ status }) => status === 'open'))
    if (hasUse && connection.status === 'open') this.#closeLater(connection)
    else this.abort(connection)
  }

  abort(connection: Connection): void {
    const state = this.#states.get(connection.timeline)
    // Whatever caused this has been reported already.
    if (state?.socket !== undefined) this.#incoming.suppressReport(state.socket)
    const error = new Error('the connection is no longer used')
    connection.abort(error)
    // Abort the raw connection too, because libp2p leaves it open if the layers above it are half closed.
    state?.raw.abort(error)
  }

  closeUnauthenticated(): void {
    this.#incoming.closeUnauthenticated()
  }
}

function isReset(error: NodeJS.ErrnoException): boolean {
  return error.code === 'ECONNRESET' || error.code === 'EPIPE'
}
