/**
 * Transport over libp2p. Each link is one stream, on the application's libp2p node or on one that Skein creates
 * (host.ts). Only this package loads libp2p, and it is loaded only when the configuration selects libp2p.
 *
 * libp2p authenticates the peer ids and encrypts the traffic. The stream then starts with the admission
 * (stream-admission.ts), and unauthenticated streams are limited exactly as connections are with ws. Without a join
 * token, only loopback addresses are allowed.
 */
import type { Connection, Libp2p, Stream } from '@libp2p/interface'
import type { ConnectionHandlers, Connection as Link, NodePlugin, Transport } from '@skein/core'
import { SkeinError, type ErrorCode } from '@skein/core/base'
import { isLoopback } from '@skein/core/primitives'
import { isMultiaddress, parseMultiaddress } from '@skein/core/multiaddress'
import {
  nodeIdOf,
  SocketTransport,
  type ConnectionRejectionReason,
  type Libp2pTransportOptions,
  type Opened,
} from '@skein/core/transport'
import { Libp2pConnection } from './connection.ts'
import { Discovery, type ProbeResult } from './discovery.ts'
import { plainProtocol, provenProtocol, type Libp2pHost } from './host.ts'
import { IncomingLibp2pSocket } from './incoming-socket.ts'
import { checkMultiaddress, MountedHost } from './mounted-host.ts'
import { admitPeer, PeerClosedError, RefusalError } from './stream-admission.ts'

export type { Libp2pTransportOptions }

/** Enables libp2p on an embedded node: `openNode({ plugins: [libp2pPlugin], libp2p: { node } })`. */
export const libp2pPlugin = { name: 'libp2p', openLibp2p: openLibp2pTransport } satisfies NodePlugin

export function openLibp2pTransport(options: Libp2pTransportOptions): Transport {
  return new Libp2pTransport(options)
}

/**
 * A connection usually carries one link, and briefly a few more while duplicates are resolved. Connections that a relay
 * limits are used too: their links end at the limit, and are dialled again.
 */
const streamOptions = { maxInboundStreams: 8, runOnLimitedConnection: true }

const ignoreEvents: ConnectionHandlers = { message() {}, drained() {}, closed() {} }

/** Why a stream could not be opened. */
class DialFailure extends Error {
  readonly code: ErrorCode
  readonly reason: ConnectionRejectionReason

  constructor(code: ErrorCode, reason: ConnectionRejectionReason, message: string, cause?: unknown) {
    super(message, { cause })
    this.code = code
    this.reason = reason
  }
}

class Libp2pTransport extends SocketTransport implements Transport {
  readonly name = 'libp2p'
  readonly #options: Libp2pTransportOptions
  readonly #closing = new AbortController()
  #host: Promise<Libp2pHost> | undefined
  #discovery: Discovery | undefined
  #accept: Opened | undefined

  constructor(options: Libp2pTransportOptions) {
    super(options)
    this.#options = options
  }

  supports(address: string): boolean {
    return isMultiaddress(address)
  }

  async listen(accept: Opened): Promise<void> {
    const { node, listen = [], join = [], advertise, discover } = this.#options
    if (node !== undefined && this.admission === undefined) {
      throw new SkeinError('misconfigured', 'libp2p.node requires a join token, because any peer can dial that node')
    }
    if (discover !== undefined && this.admission === undefined) {
      throw new SkeinError('misconfigured', 'discovering nodes on the local network requires a join token')
    }
    for (const address of node === undefined ? listen : [...join, ...(advertise ?? [])]) this.#check(address)
    if (node === undefined && listen.length === 0 && discover === undefined) return
    this.assertOpen()
    this.#accept = accept
    const host = await this.#openHost()
    const bound = await host.listen()
    this.assertOpen()
    if (advertise !== undefined) this.bound = bound
    this.addresses = advertise ?? bound
    if (discover === undefined) return
    const discovery = (this.#discovery = new Discovery(discover, (address) => this.#probe(address)))
    await host.discover((peer, addresses) => discovery.add(peer, addresses))
  }

  #check(address: string): void {
    if (this.#options.node !== undefined) return checkMultiaddress(address)
    this.checkAllowed(address, isLoopback(parseMultiaddress(address).host), '/ip4/127.0.0.1')
  }

  /** Registers the protocol on first use. */
  #openHost(): Promise<Libp2pHost> {
    this.#host ??= this.#mount()
    return this.#host
  }

  async #mount(): Promise<Libp2pHost> {
    const { node } = this.#options
    const host = node === undefined ? await this.#openDefaultHost() : new MountedHost(node as Libp2p)
    const protocol = this.admission !== undefined ? provenProtocol : plainProtocol
    await host.libp2p.handle(protocol, (stream, connection) => this.#handle(host, connection, stream), streamOptions)
    return host
  }

  async #openDefaultHost(): Promise<Libp2pHost> {
    const { listen = [], relay = false, discover, identity, admission } = this.#options
    // Loaded lazily: an application with its own node does not need these libp2p modules.
    const { DefaultHost } = await import('./default-host.ts')
    return DefaultHost.open({
      identity,
      admission,
      limits: this.limits,
      listen: listen.map(parseMultiaddress),
      isRelay: relay,
      serviceName: discover?.name,
      challenge: (connection) =>
        this.#openLink(connection, () => ignoreEvents, this.#closing.signal).then(
          (link) => link.close(),
          () => {},
        ),
      onRejected: (...rejection) => this.reportRejection('in', ...rejection),
    })
  }

  /** Serves an incoming stream. */
  async #handle(host: Libp2pHost, connection: Connection, stream: Stream): Promise<void> {
    if (!releaseOnClose(host, connection, stream)) return
    const socket = new IncomingLibp2pSocket(stream, connection.remoteAddr)
    if (this.isClosed) return socket.destroy()
    this.incoming.add(socket)
    let publicKey: Uint8Array
    try {
      publicKey = await this.#authenticate(host, connection, stream)
    } catch (error) {
      return this.incoming.reject(socket, 'proof', (error as Error).message)
    }
    if (socket.destroyed || !this.incoming.admit(socket)) return
    if (this.isClosed || host.connections?.admit(connection, publicKey) === false) return socket.destroy()
    const link = this.#begin(connection, stream, publicKey, connection.remoteAddr.toString(), this.#accept)
    // A node that only dials is still admitted by its relay.
    if (this.#accept === undefined) link.close()
  }

  async #authenticate(
    host: Libp2pHost,
    connection: Connection,
    stream: Stream,
    signal?: AbortSignal,
  ): Promise<Uint8Array> {
    const { remotePeer, encryption } = connection
    // The proof of the key relies on authenticated peer ids, and the link on encryption.
    if (encryption === undefined || encryption.startsWith('/plaintext/')) {
      throw new RefusalError('the libp2p connection must be encrypted, for example with Noise or TLS')
    }
    if (this.admission !== undefined)
      return admitPeer(stream, this.admission, { self: host.libp2p.peerId, peer: remotePeer }, signal)
    if (stream.protocol === provenProtocol)
      throw new DialFailure('peer_rejected', 'proof', 'the peer requires a join token')
    if (remotePeer.publicKey?.type !== 'Ed25519') throw new RefusalError('the peer id must be an Ed25519 key')
    return remotePeer.publicKey.raw
  }

  async dial(address: string, opened: Opened, signal: AbortSignal): Promise<void> {
    this.#check(address)
    this.assertOpen()
    try {
      await this.#openLink(address, opened, signal)
    } catch (error) {
      const { code, reason, message, cause } = error as DialFailure
      this.reportRejection('out', address, reason, message)
      throw new SkeinError(code, `cannot dial ${address}: ${message}`, { address }, cause)
    }
  }

  /** Finds out whether a discovered address leads to a member. */
  async #probe(address: string): Promise<ProbeResult> {
    try {
      this.#check(address)
      const link = await this.#openLink(address, () => ignoreEvents, this.#closing.signal)
      link.close()
      return { kind: 'member', node: nodeIdOf(link.publicKey as Uint8Array) }
    } catch (error) {
      if (!(error instanceof DialFailure)) return { kind: 'failed' }
      if (isUnsupported(error.cause)) return { kind: 'foreign' }
      // Unreachable candidates are normal, but a node with another join token may be a mistake.
      if (error.cause instanceof RefusalError) this.reportRejection('out', address, error.reason, error.message)
      return { kind: 'failed' }
    }
  }

  /** Opens and authenticates a stream to an address, or on an existing connection. Rejects with a `DialFailure`. */
  async #openLink(target: string | Connection, opened: Opened, signal: AbortSignal): Promise<Link> {
    const timeout = AbortSignal.timeout(this.limits.handshakeMs)
    const cancellation = AbortSignal.any([signal, timeout, this.#closing.signal])
    // libp2p destroys the socket whenever the dial's signal aborts, even long after the dial. Give libp2p a separate
    // signal, which can abort only while the dial is in progress.
    const dialling = new AbortController()
    const abortDial = (): void => dialling.abort(cancellation.reason)
    cancellation.addEventListener('abort', abortDial)
    let cleanUp: ((error: Error) => void) | undefined
    try {
      const host = await this.#openHost()
      cancellation.throwIfAborted()
      const connection = typeof target === 'string' ? await host.connect(target, dialling.signal) : target
      cleanUp = () => host.connections?.release(connection)
      // A node without a join token offers both protocols, so that it can tell why a peer with a key would reject it.
      const protocols = this.admission !== undefined ? [provenProtocol] : [provenProtocol, plainProtocol]
      const stream = await connection.newStream(protocols, { ...streamOptions, signal: dialling.signal })
      if (!releaseOnClose(host, connection, stream)) throw new PeerClosedError()
      cleanUp = (error) => stream.abort(error)
      const publicKey = await this.#authenticate(host, connection, stream, dialling.signal)
      cancellation.throwIfAborted()
      if (stream.status !== 'open' || host.connections?.admit(connection, publicKey) === false)
        throw new PeerClosedError()
      const remote = typeof target === 'string' ? target : connection.remoteAddr.toString()
      return this.#begin(connection, stream, publicKey, remote, opened)
    } catch (error) {
      cleanUp?.(error as Error)
      throw this.#dialFailure(error as Error, signal, timeout)
    } finally {
      cancellation.removeEventListener('abort', abortDial)
    }
  }

  #dialFailure(error: Error, signal: AbortSignal, timeout: AbortSignal): DialFailure {
    const failure = (code: ErrorCode, reason: ConnectionRejectionReason, message: string = error.message) =>
      new DialFailure(code, reason, message, error)
    if (this.isClosed) return failure('closed', 'gone', 'the transport was closed')
    if (signal.aborted) return failure('aborted', 'gone', 'the dial was cancelled')
    if (timeout.aborted) return failure('peer_unreachable', 'slow', `no response within ${this.limits.handshakeMs} ms`)
    if (error instanceof DialFailure) return error
    if (error instanceof PeerClosedError) return failure('peer_rejected', 'gone')
    if (isUnsupported(error))
      return failure('peer_rejected', 'gone', 'the peer does not run Skein, or has no join token')
    if (error instanceof RefusalError || error.name === 'EncryptionFailedError') {
      return failure('peer_rejected', 'proof')
    }
    return failure('peer_unreachable', 'gone')
  }

  #begin(
    connection: Connection,
    stream: Stream,
    publicKey: Uint8Array,
    remote: string,
    opened: Opened = () => ignoreEvents,
  ): Link {
    const parts = { connection, stream, remote, publicKey }
    return this.begin((common) => new Libp2pConnection({ ...common, ...parts }), opened)
  }

  protected async end(): Promise<void> {
    this.#closing.abort(new Error('the transport was closed'))
    this.#discovery?.close()
    this.incoming.closeUnauthenticated()
    await this.connections.close()
    const host = await this.#host?.catch(() => undefined)
    await host?.close()
  }
}

/** Tells the host when the stream ends. Returns false if it already has, in which case no event will follow. */
function releaseOnClose({ connections }: Libp2pHost, connection: Connection, stream: Stream): boolean {
  const release = (): void => connections?.release(connection, stream)
  if (stream.status === 'open') stream.addEventListener('close', release, { once: true })
  else release()
  return stream.status === 'open'
}

/** Whether the error is libp2p's report that the peer does not serve the requested protocol. */
function isUnsupported(error: unknown): boolean {
  return error instanceof Error && error.name === 'UnsupportedProtocolError'
}
