/**
 * Transport over libp2p: tcp, noise, yamux, and circuits through relays. Each link is one connection with one stream,
 * `/skein/1`. Only this module loads the libp2p packages, and it is loaded only when the configuration selects libp2p.
 *
 * Noise authenticates the peer's identity. With a fleet key, the fleet proof runs before noise, and unauthenticated
 * connections are limited exactly as with ws. Without a fleet key, only loopback addresses are allowed.
 */
import { hostname } from 'node:os'
import type {
  Connection as Libp2pLink,
  Listener,
  MessageStream,
  MultiaddrConnection,
  PeerId,
  Stream,
} from '@libp2p/interface'
import { multiaddr } from '@multiformats/multiaddr'
import { SkeinError, type ErrorCode } from '@skein/core/common'
import { isLoopback } from '@skein/core/util'
import { Libp2pConnection } from './connection.ts'
import { openHost, type Libp2pHost } from './host.ts'
import { FleetProof } from './fleet-key-proof.ts'
import { isMultiaddress, multiaddressText, parseMultiaddress, type Multiaddress } from '@skein/core/multiaddress'
import {
  nodeIdOf,
  SocketTransport,
  type ConnectionRejectionReason,
  type IncomingSocket,
  type Libp2pTransportOptions,
  type Opened,
} from '@skein/core/transport'
import type { NodePlugin, Transport } from '@skein/core'

export type { Libp2pTransportOptions }

/** Enables multiaddresses on an embedded node: `openNode({ plugins: [libp2pPlugin], listen: '/ip4/…' })`. */
export const libp2pPlugin = { name: 'libp2p', openLibp2p: openLibp2pTransport } satisfies NodePlugin

const protocol = '/skein/1'

/** A dial in progress. */
interface DialAttempt {
  /** Whether the connection was established. */
  isConnected: boolean
  /** Whether the peer closed or reset the connection. */
  isClosedThere: boolean
  /** Why the peer failed the fleet key handshake, if it did. */
  rejection: string | undefined
}

export function openLibp2pTransport(options: Libp2pTransportOptions): Transport {
  return new Libp2pTransport(options)
}

class Libp2pTransport extends SocketTransport implements Transport {
  readonly name = 'libp2p'
  readonly #options: Libp2pTransportOptions
  readonly #proof: FleetProof
  /**
   * Dials in progress. They are keyed by the dial's abort signal, because libp2p passes that signal on to the
   * `FleetProof` callbacks.
   */
  readonly #attempts = new WeakMap<AbortSignal, DialAttempt>()
  /**
   * Incoming connections. They are keyed by the `timeline` property, because libp2p shares that object among all the
   * wrappers that it creates for one connection.
   */
  readonly #sockets = new WeakMap<object, IncomingLibp2pSocket>()
  /** The raw connection underlying each libp2p connection, also keyed by `timeline`. */
  readonly #rawConnections = new WeakMap<object, MessageStream>()
  readonly #closing = new AbortController()
  #host: Promise<Libp2pHost> | undefined
  #accept: Opened | undefined

  constructor(options: Libp2pTransportOptions) {
    const { fleetKeys = [], identity } = options
    super(options, fleetKeys)
    this.#options = options
    this.#proof = new FleetProof({
      fleetKeys,
      identity,
      began: (stream, signal) => {
        this.#rawConnections.set(stream.timeline, stream)
        const attempt = signal && this.#attempts.get(signal)
        if (attempt === undefined) return
        attempt.isConnected = true
        stream.addEventListener('close', ({ error, local }) => {
          attempt.isClosedThere = local !== true || isReset(error)
        })
      },
      onRejected: (stream, signal, message) => {
        const attempt = signal && this.#attempts.get(signal)
        if (attempt !== undefined) attempt.rejection = message
        const socket = this.#sockets.get(stream.timeline)
        if (socket !== undefined) this.incoming.reject(socket, 'proof', message)
      },
    })
  }

  supports(address: string): boolean {
    return isMultiaddress(address)
  }

  async listen(accept: Opened): Promise<void> {
    const { listen = [], advertise, discover, relay = false } = this.#options
    const addresses = listen.map((text) => this.#parse(text))
    if (discover !== undefined && !this.hasFleetKey) {
      throw new SkeinError('fleet_key_required', 'discovering nodes on the local network requires a fleet key')
    }
    if (addresses.length === 0 && discover === undefined) return
    this.#accept = accept
    const { transports } = await this.#open()
    const bound: string[] = []
    for (const address of addresses) {
      this.assertOpen()
      const before = new Set(transports.getListeners())
      try {
        await transports.listen([multiaddr(address.text)])
      } catch (error) {
        // Failing to listen through a relay is not fatal: the relay may be offline, and the node still works without
        // it.
        if (!address.isRelayed) throw listenError(address, error as Error)
      }
      for (const listener of transports.getListeners()) {
        if (before.has(listener)) continue
        if (address.isRelayed) this.#renewReservation(listener, address)
        const [first] = listener.getAddrs()
        if (address.isRelayed) bound.push(address.text)
        else if (first !== undefined) bound.push(dialableAddress(address, first.toString()))
      }
    }
    const self = (await this.#open()).libp2p.peerId.toString()
    // If this node is a relay or is behind a relay, append its peer id to its addresses. Dialling through a relay
    // requires the peer ids of both the relay and the target.
    const named = bound.map((text) => (relay || text.endsWith('/p2p-circuit') ? `${text}/p2p/${self}` : text))
    if (advertise !== undefined) this.bound = named
    this.addresses = advertise ?? named
  }

  /**
   * Periodically requests a relay reservation while the listener has none, as happens if the relay was offline at
   * startup or went offline later.
   */
  #renewReservation(listener: Listener, { text }: Multiaddress): void {
    let isRequesting = false
    let isReported = false
    const timer = setInterval(() => {
      if (isRequesting) return
      if (listener.getAddrs().length > 0) return void (isReported = false)
      isRequesting = true
      listener
        .listen(multiaddr(text))
        .catch(({ message }: Error) => {
          if (!isReported)
            this.reportRejection('in', text, 'gone', `the relay did not grant this node a reservation: ${message}`)
          isReported = true
        })
        .finally(() => (isRequesting = false))
    }, this.limits.checkEveryMs).unref()
    this.#closing.signal.addEventListener('abort', () => clearInterval(timer))
  }

  /** Starts libp2p on first use. */
  #open(): Promise<Libp2pHost> {
    this.#host ??= this.#start()
    return this.#host
  }

  async #start(): Promise<Libp2pHost> {
    const { identity, relay = false, listen = [], discover } = this.#options
    const { handshakeMs, closeMs, inboundLinks, unauthenticated } = this.limits
    const host = await openHost({
      identity,
      proof: this.#proof,
      gater: {
        denyInboundConnection: (connection) => !this.#registerIncoming(connection),
        denyInboundEncryptedConnection: (peer, connection) => !this.#hasProvenKey(peer, connection),
        denyOutboundEncryptedConnection: (peer, connection) => !this.#hasProvenKey(peer, connection),
      },
      // Add a margin, so that the handshake timeout in incoming-limits.ts fires before libp2p's own timeout.
      handshakeMs: handshakeMs + 1000,
      closeMs,
      sockets: inboundLinks + unauthenticated,
      relays: relay,
      isRelayed: listen.some((text) => parseMultiaddress(text).isRelayed),
      discovery: discover?.name,
    })
    await host.libp2p.handle(protocol, (stream, link) => this.#handleStream(stream, link), {
      maxInboundStreams: 1,
      runOnLimitedConnection: true,
    })
    if (relay) host.libp2p.addEventListener('connection:open', ({ detail }) => this.#admit(detail))
    if (discover !== undefined) {
      host.libp2p.addEventListener('peer:discovery', ({ detail: { id, multiaddrs } }) => {
        if (id.publicKey?.type !== 'Ed25519') return
        for (const address of multiaddrs) discover.found(nodeIdOf(id.publicKey.raw), address.toString())
      })
    }
    return host
  }

  /**
   * Registers an incoming connection. Returns false if it is rejected, for example because a connection limit is
   * reached.
   */
  #registerIncoming(connection: MultiaddrConnection): boolean {
    if (this.isClosed || this.#accept === undefined) return false
    const socket = new IncomingLibp2pSocket(connection)
    this.#sockets.set(connection.timeline, socket)
    // If libp2p closes the connection because of an error, report that error as the reason for the rejection.
    connection.addEventListener('close', ({ error, local }) => {
      if (local === true && error !== undefined && !isReset(error))
        this.incoming.reject(socket, 'request', error.message)
    })
    this.incoming.add(socket)
    return !socket.destroyed
  }

  /**
   * Checks that the peer presented the same public key in the fleet key handshake and in the Noise handshake. If the
   * keys differ, the peer relayed another node's proof of the fleet key.
   */
  #hasProvenKey({ publicKey }: PeerId, connection: MultiaddrConnection): boolean {
    if (publicKey?.type !== 'Ed25519') return false
    if (!this.hasFleetKey) return true
    const proven = this.#proof.provenOn(connection)
    return proven !== undefined && Buffer.compare(proven.publicKey, publicKey.raw) === 0
  }

  #admit(link: Libp2pLink): boolean {
    const socket = this.#sockets.get(link.timeline)
    return socket === undefined || socket.isKnown || (socket.isKnown = this.incoming.admit(socket))
  }

  #handleStream(stream: Stream, link: Libp2pLink): void {
    if (this.isClosed || this.#accept === undefined || !this.#admit(link)) {
      return this.#abort(link, 'rejected')
    }
    if (!isOpen(link, stream)) return this.#abort(link, 'the peer disconnected')
    this.#begin(link, stream, link.remoteAddr.toString(), this.#accept)
  }

  async dial(text: string, opened: Opened, signal: AbortSignal): Promise<void> {
    const address = this.#parse(text)
    this.assertOpen()
    const attempt: DialAttempt = { isConnected: false, isClosedThere: false, rejection: undefined }
    const timeout = AbortSignal.timeout(this.limits.handshakeMs)
    const cancellation = AbortSignal.any([signal, timeout, this.#closing.signal])
    // libp2p destroys the socket whenever the dial's signal aborts, even long after the dial. Give libp2p a separate
    // signal, which can abort only while the dial is in progress.
    const dialling = new AbortController()
    const abortDial = (): void => dialling.abort(cancellation.reason)
    cancellation.addEventListener('abort', abortDial)
    this.#attempts.set(dialling.signal, attempt)
    let link: Libp2pLink | undefined
    try {
      cancellation.throwIfAborted()
      const { transports } = await this.#open()
      link = await transports.dial(multiaddr(address.text), { signal: dialling.signal })
      const stream = await link.newStream(protocol, { signal: dialling.signal, runOnLimitedConnection: true })
      cancellation.throwIfAborted()
      // Check whether the stream has already closed. Its close event would have fired before any listener was attached.
      if (!isOpen(link, stream)) throw new Error('the peer closed the connection during setup')
      this.#begin(link, stream, text, opened)
    } catch (error) {
      if (link !== undefined) this.#abort(link, 'connection setup failed')
      const [code, reason, message] = this.#dialFailure(attempt, signal, timeout, error as Error)
      this.reportRejection('out', text, reason, message)
      throw new SkeinError(code, `cannot dial ${text}: ${message}`, { address: text }, error)
    } finally {
      cancellation.removeEventListener('abort', abortDial)
    }
  }

  #dialFailure(
    { isConnected, isClosedThere, rejection }: DialAttempt,
    signal: AbortSignal,
    timeout: AbortSignal,
    error: Error,
  ): [code: ErrorCode, reason: ConnectionRejectionReason, message: string] {
    if (this.isClosed) return ['closed', 'gone', 'the transport was closed']
    if (signal.aborted) return ['aborted', 'gone', 'the dial was cancelled']
    if (timeout.aborted) return ['peer_unreachable', 'slow', `no response within ${this.limits.handshakeMs} ms`]
    if (rejection !== undefined) return ['peer_unauthenticated', 'proof', rejection]
    if (!isConnected) return ['peer_unreachable', 'gone', error.message]
    if (isClosedThere)
      return [
        'peer_rejected',
        'gone',
        'the peer closed the connection during setup (does it use a different fleet key?)',
      ]
    return ['peer_unauthenticated', 'proof', error.message]
  }

  #begin(link: Libp2pLink, stream: Stream, remote: string, opened: Opened): void {
    // The public key is present, because the connection gater (`#hasProvenKey`) rejects peers without an Ed25519 key.
    const node = nodeIdOf(link.remotePeer.publicKey?.raw as Uint8Array)
    const abort = (reason: string): void => this.#abort(link, reason)
    const raw = this.#rawConnections.get(link.timeline)
    const fleetKey = raw && this.#proof.provenOn(raw)?.fleetKey
    if (this.hasFleetKey && fleetKey === undefined) throw new Error('the connection has no proof of a fleet key')
    this.begin((common) => new Libp2pConnection({ ...common, link, stream, abort, remote, node, fleetKey }), opened)
  }

  /** Aborts on the next tick, because the library does not expect a connection to close during one of its events. */
  #abort(link: Libp2pLink, reason: string): void {
    const error = new Error(reason)
    process.nextTick(() => {
      link.abort(error)
      // Abort the raw connection too, because libp2p leaves it open if the layers above it are half closed.
      this.#rawConnections.get(link.timeline)?.abort(error)
    })
  }

  #parse(text: string): Multiaddress {
    const address = parseMultiaddress(text)
    this.checkAllowed(address.text, isLoopback(address.host), '/ip4/127.0.0.1')
    return address
  }

  protected async end(): Promise<void> {
    this.#closing.abort(new Error('the transport was closed'))
    this.incoming.closeUnauthenticated()
    await this.connections.close()
    const host = await this.#host?.catch(() => undefined)
    await host?.libp2p.stop()
  }
}

/**
 * Adapts an incoming libp2p connection to `IncomingSocket`, so that incoming-limits.ts can apply the connection limits
 * to it.
 */
class IncomingLibp2pSocket implements IncomingSocket {
  static #relayed = 0
  readonly remoteAddress: string
  readonly remotePort: number
  isKnown = false
  readonly #connection: MultiaddrConnection

  constructor(connection: MultiaddrConnection) {
    const parts = connection.remoteAddr.getComponents()
    const valueOf = (...names: readonly string[]) => parts.find(({ name }) => names.includes(name))?.value
    const host = valueOf('ip4', 'ip6') ?? 'unknown'
    const isRelayed = parts.some(({ name }) => name === 'p2p-circuit')
    this.#connection = connection
    // All relayed connections have the relay's address, so a counter stands in for the port to tell them apart.
    this.remoteAddress = isRelayed ? `${host} (relayed)` : host
    this.remotePort = isRelayed ? ++IncomingLibp2pSocket.#relayed : Number(valueOf('tcp'))
  }

  get destroyed(): boolean {
    return this.#connection.status !== 'open'
  }

  once(_event: 'close', listener: () => void): void {
    this.#connection.addEventListener('close', () => listener(), { once: true })
  }

  destroy(): void {
    this.#connection.abort(new Error('rejected'))
  }
}

/** Returns an address that peers can dial. A wildcard address is replaced by the host name. */
function dialableAddress({ host }: Multiaddress, bound: string): string {
  const isWildcard = host === '0.0.0.0' || host === '::'
  return isWildcard ? multiaddressText(hostname(), parseMultiaddress(bound).port) : bound
}

function isReset(error: Error | undefined): boolean {
  const { code } = (error ?? {}) as NodeJS.ErrnoException
  return code === 'ECONNRESET' || code === 'EPIPE'
}

function isOpen(link: Libp2pLink, stream: Stream): boolean {
  return link.status === 'open' && stream.status === 'open'
}

/**
 * Converts libp2p's listen failure to a `SkeinError`. libp2p joins the errors of all listeners into one message, so the
 * system error code must be parsed from that message.
 */
function listenError({ text }: Multiaddress, error: Error): SkeinError {
  const [name = ''] = /\b(EADDRINUSE|EADDRNOTAVAIL|EACCES|ENOTFOUND)\b/.exec(error.message) ?? []
  const code: ErrorCode = name === 'EADDRINUSE' ? 'address_in_use' : 'address_unavailable'
  const cause = Object.assign(error, name !== '' && { code: name })
  return new SkeinError(
    code,
    `cannot listen on ${text}: ${name === '' ? error.message : name}`,
    { address: text },
    cause,
  )
}
