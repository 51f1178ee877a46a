/**
 * The WebSocket transport (RFC 6455), built on the `ws` package: binary messages, no delay for small ones, and one
 * connection per pair of nodes. WebSocket compression is off, because wire/compression.ts compresses packets.
 *
 * Without a join token, only loopback addresses and peers of the same user are allowed. Connections that have not
 * completed the handshake are counted separately, are limited in number, duration and bytes, and get no explanation when they are rejected. Web
 * pages are always rejected: browsers send an Origin header, and nodes do not.
 */
import { isLoopback } from '../base/loopback.ts'
import type { IncomingMessage, Server } from 'node:http'
import { connect, isIP, type Socket } from 'node:net'
import { hostname } from 'node:os'
import type { Duplex } from 'node:stream'
import { connect as connectSecurely, type SecureContextOptions, type TLSSocket } from 'node:tls'
import { WebSocket, WebSocketServer } from 'ws'
import { SkeinError, type ErrorCode } from '../base/errors.ts'
import { limits } from '../base/limits.ts'
import { parseWsAddress, wsAddressText, type WsAddress } from './ws-address.ts'
import { lookupAtRandom } from './dns.ts'
import { sealBytes } from './crypto.ts'
import { isPeerOwnUser } from './socket-owner.ts'
import { SocketTransport, type SocketOptions } from './socket-transport.ts'
import type { Identity, Opened, ConnectionRejectionReason, Transport } from './transport-interface.ts'
import { WsConnection } from './ws-connection.ts'
import { proveOverWs, type Established } from './ws-handshake.ts'

export interface WsTransportOptions extends SocketOptions {
  /**
   * The addresses to listen on, such as `ws://127.0.0.1:7400`. Port 0 picks a free port. Without an address, the
   * transport only dials.
   */
  readonly listen?: readonly string[]
  /**
   * The addresses that peers should dial, if they differ from `listen`, such as a DNS name or a mapped port. By default, the host name
   * replaces 0.0.0.0 and [::].
   */
  readonly advertise?: readonly string[]
  /**
   * With a join token, non-loopback addresses are allowed, and every connection begins with the authentication
   * handshake.
   */
  readonly security?: WsSecurity
  readonly tls?: WsTls
}

interface WsSecurity {
  /**
   * The join tokens, 32 bytes each. A peer is accepted if it proves that it knows any of them. If both ends share
   * several keys, they use the first of those in the listener's list. The content of the array may be replaced
   * at any time; new connections use the new keys.
   */
  readonly joinTokens: readonly Uint8Array[]
  readonly identity: Identity
}

/**
 * PEM-encoded values. Listening on `wss:` requires `cert` and `key`. They may be replaced at any time; new connections
 * use the new values.
 */
export interface WsTls {
  readonly cert?: string | undefined
  readonly key?: string | undefined
  /** The trusted certificate authorities. Defaults to those of the system. */
  readonly ca?: string | undefined
  /** Mutual TLS: peers that dial must have a trusted certificate, and this node presents `cert` when it dials. */
  readonly clientCertificates?: boolean
}

/**
 * The WebSocket subprotocol names: `open` for nodes without a join token, and `proven` for nodes with one. Both ends
 * must use the same name, so a node does not mistake another WebSocket server for a peer. A mismatch also reveals at
 * once that only one side has a join token.
 */
const subprotocols = { open: 'skein.1', proven: 'skein.1.proven' } as const

export function openWsTransport(options: WsTransportOptions = {}): Transport {
  return new WsTransport(options)
}

class WsTransport extends SocketTransport implements Transport {
  readonly name = 'ws'
  readonly #options: WsTransportOptions
  readonly #security: WsSecurity | undefined
  readonly #subprotocol: string
  readonly #servers = new Set<Server>()
  readonly #cancelDials = new Set<() => void>()
  readonly #upgrader: WebSocketServer

  constructor(options: WsTransportOptions) {
    const { security } = options
    super(options, security?.joinTokens)
    this.#options = options
    if (this.hasJoinToken) this.#security = security
    this.#subprotocol = this.hasJoinToken ? subprotocols.proven : subprotocols.open
    this.#upgrader = new WebSocketServer({ noServer: true, clientTracking: false, ...this.#webOptions })
  }

  get #webOptions() {
    return {
      perMessageDeflate: false,
      maxPayload: this.limits.messageBytes + sealBytes,
      maxFragments: limits.linkMessageParts,
      closeTimeout: this.limits.closeMs,
      skipUTF8Validation: true,
    } as const
  }

  supports(address: string): boolean {
    try {
      parseWsAddress(address)
      return true
    } catch {
      return false
    }
  }

  async listen(accept: Opened): Promise<void> {
    const { listen = [], advertise } = this.#options
    const addresses = listen.map((text) => this.#parse(text))
    const bound: string[] = []
    try {
      for (const address of addresses) {
        this.assertOpen()
        bound.push(await this.#bind(address, accept))
      }
    } catch (error) {
      for (const server of this.#servers) server.close()
      this.#servers.clear()
      throw error
    }
    this.addresses = advertise ?? bound
    if (advertise !== undefined) this.bound = bound
  }

  #bind(address: WsAddress, accept: Opened): Promise<string> {
    const server = this.#server(address)
    server.maxConnections = this.limits.inboundLinks + this.limits.unauthenticated
    server.on('connection', (socket: Socket) => this.incoming.add(socket))
    server.on('request', ({ socket }: IncomingMessage) =>
      this.incoming.reject(socket, 'request', 'the client sent a plain HTTP request'),
    )
    server.on('clientError', (error: NodeJS.ErrnoException, socket: Duplex) => {
      const isPlain = error.code === 'ERR_SSL_HTTP_REQUEST'
      this.incoming.reject(
        socket as Socket,
        'request',
        isPlain ? 'the peer dialled ws, but this node uses wss' : error.message,
      )
    })
    server.on('tlsClientError', (error: Error, socket: TLSSocket) => {
      // If the client's certificate was invalid, the socket is already closed and its address is unknown. So report
      // that rejection directly, without an address.
      const authError = socket.authorizationError as unknown
      if (typeof authError !== 'string') this.incoming.reject(socket, 'request', `TLS: ${error.message}`)
      else this.reportRejection('in', '', 'proof', `TLS: a client has an invalid certificate: ${authError}`)
    })
    server.on('drop', () => this.reportRejection('in', '', 'full', 'the socket limit is reached'))
    server.on('upgrade', (request: IncomingMessage, socket: Duplex, head: Buffer) =>
      this.#upgrade(request, socket as Socket, head, accept),
    )
    return new Promise((resolve, reject) => {
      server.once('error', (error) => reject(listenError(address, error)))
      server.listen({ host: address.host, port: address.port }, () => {
        server.on('error', () => undefined)
        this.#servers.add(server)
        const { port } = server.address() as { port: number }
        // A node that listens on all interfaces must advertise one address that peers can dial. By default, that is its
        // host name.
        const isAny = address.host === '0.0.0.0' || address.host === '::'
        resolve(wsAddressText(address.secure, isAny ? hostname() : address.host, port))
      })
    })
  }

  #server({ text, secure }: WsAddress): Server {
    const { tls = {} } = this.#options
    const { cert, key, clientCertificates = false } = tls
    const maxHeaderSize = limits.unauthenticatedBytes
    // Load node:http on demand. A static import would also evaluate Node's WebSocket client, which takes 14 MB and 30
    // ms.
    if (!secure) return process.getBuiltinModule('node:http').createServer({ maxHeaderSize })
    if (cert === undefined || key === undefined) {
      throw new SkeinError('invalid_argument', `listening on ${text} requires tls: { cert, key }`, { address: text })
    }
    try {
      let current = secureContextOf(tls)
      const server = process.getBuiltinModule('node:https').createServer({
        ...current,
        maxHeaderSize,
        handshakeTimeout: this.limits.handshakeMs,
        requestCert: clientCertificates,
        rejectUnauthorized: clientCertificates,
      })
      server.prependListener('connection', () => {
        if (tls.cert === current.cert && tls.ca === current.ca) return
        current = secureContextOf(tls)
        server.setSecureContext(current)
      })
      return server
    } catch (error) {
      throw new SkeinError('invalid_argument', `tls: ${messageOf(error as Error)}`, { address: text }, error)
    }
  }

  #connect({ secure, host, port }: WsAddress): Socket {
    if (!secure) return connect({ host, port, noDelay: true })
    return connectSecurely({
      host,
      port,
      servername: isIP(host) === 0 ? host : '',
      lookup: lookupAtRandom,
      ALPNProtocols: ['http/1.1'],
      ...secureContextOf(this.#options.tls),
    })
  }

  #upgrade(request: IncomingMessage, socket: Socket, head: Buffer, accept: Opened): void {
    const { origin, 'sec-websocket-protocol': offered } = request.headers
    if (origin !== undefined) return this.incoming.reject(socket, 'request', 'the client is a web page')
    if (offered !== this.#subprotocol) {
      return this.incoming.reject(
        socket,
        'request',
        offered === subprotocols.open
          ? 'the peer has no join token, but this node has one'
          : offered === subprotocols.proven
            ? 'the peer has a join token, but this node has none'
            : `the peer requested protocol ${JSON.stringify(offered)} instead of ${this.#subprotocol}`,
      )
    }
    this.#upgrader.handleUpgrade(request, socket, head, (web) => {
      const remote = remoteOf(socket)
      // Until the peer has authenticated, any error closes the connection without an explanation.
      const onError = (error: Error): void => this.incoming.reject(socket, 'request', error.message)
      web.on('error', onError)
      const established = (result: Established): void => {
        web.off('error', onError)
        if (this.isClosed || !this.incoming.admit(socket)) return web.terminate()
        this.#start(web, socket, 'listener', remote, result, accept)
      }
      this.#establish(web, socket, 'listener', established, (reason) => this.incoming.reject(socket, 'proof', reason))
    })
  }

  async dial(text: string, opened: Opened, signal: AbortSignal): Promise<void> {
    const address = this.#parse(text)
    this.assertOpen()
    if (signal.aborted)
      throw new SkeinError('aborted', `dialling ${text} was cancelled`, { address: text }, signal.reason)
    await new Promise<void>((resolve, reject) => this.#dial(address, opened, signal, resolve, reject))
  }

  #dial(
    address: WsAddress,
    opened: Opened,
    signal: AbortSignal,
    resolve: () => void,
    reject: (error: SkeinError) => void,
  ): void {
    const { text } = address
    let socket: Socket
    try {
      socket = this.#connect(address)
    } catch (error) {
      return reject(new SkeinError('invalid_argument', `tls: ${messageOf(error as Error)}`, { address: text }, error))
    }
    let reached: 'none' | 'socket' | 'peer' = 'none'
    socket.once('connect', () => (reached = address.secure ? 'socket' : 'peer'))
    socket.once('secureConnect', () => (reached = 'peer'))
    const web = new WebSocket(text, this.#subprotocol, {
      ...this.#webOptions,
      followRedirects: false,
      createConnection: () => socket,
      // Use an all-zero WebSocket mask, which saves a pass over every message. Masks exist only to stop a web page from
      // crafting bytes that a proxy mistakes for an HTTP request. That cannot happen here, because no web page chooses
      // these bytes, and with a join token they are encrypted.
      generateMask: (mask) => mask.fill(0),
    })
    const failed = (code: ErrorCode, reason: ConnectionRejectionReason, message: string, cause?: unknown): void => {
      if (!settle()) return
      web.on('error', () => undefined)
      web.terminate()
      socket.destroy()
      this.reportRejection('out', text, reason, message)
      reject(new SkeinError(code, `cannot dial ${text}: ${message}`, { address: text }, cause))
    }
    const abort = (): void => failed('aborted', 'gone', 'the dial was cancelled', signal.reason)
    const stop = (): void => failed('closed', 'gone', 'the transport was closed')
    const timer = setTimeout(() => {
      failed('peer_unreachable', 'slow', `no response within ${this.limits.handshakeMs} ms`)
    }, this.limits.handshakeMs)
    let isSettled = false
    const settle = (): boolean => {
      if (isSettled) return false
      isSettled = true
      clearTimeout(timer)
      signal.removeEventListener('abort', abort)
      this.#cancelDials.delete(stop)
      return true
    }
    signal.addEventListener('abort', abort)
    this.#cancelDials.add(stop)
    web.on('error', (error: NodeJS.ErrnoException) => {
      if (reached === 'none') failed('peer_unreachable', 'gone', messageOf(error), error)
      else if (reached === 'socket' && error.code !== 'ECONNRESET')
        failed('peer_rejected', 'proof', messageOf(error), error)
      else {
        const key = `does it have ${this.#security === undefined ? 'a' : 'no'} join token?`
        const others = address.secure ? key : `does it speak wss or libp2p, or ${key}`
        const isHttp = error.message.endsWith(' 404')
        const hint = isHttp
          ? 'is it the HTTP address of a node? `skein status` on that node shows its peer address'
          : others
        failed('peer_rejected', 'gone', `the peer rejected the connection: ${messageOf(error)} (${hint})`, error)
      }
    })
    web.on('close', () =>
      failed(
        'peer_rejected',
        'gone',
        'the peer closed the connection during setup (does it use a different join token?)',
      ),
    )
    web.on('open', () => {
      const established = (result: Established): void => {
        if (!settle()) return
        web.removeAllListeners('error')
        web.removeAllListeners('close')
        this.#start(web, socket, 'dialler', text, result, opened)
        resolve()
      }
      this.#establish(web, socket, 'dialler', established, (reason) => failed('peer_rejected', 'proof', reason))
    })
  }

  /** Authenticates the peer: by the handshake if there is a join token, and otherwise by the owner of its socket. */
  #establish(
    web: WebSocket,
    socket: Socket,
    role: 'dialler' | 'listener',
    established: (result: Established) => void,
    onRejected: (reason: string) => void,
  ): void {
    if (this.#security !== undefined) proveOverWs(web, socket, role, this.#security, established, onRejected)
    else if (isPeerOwnUser(socket)) established({ node: undefined, seals: undefined })
    else onRejected('the peer is not a process of this user: nodes of different users need a join token')
  }

  #start(
    web: WebSocket,
    socket: Socket,
    role: 'dialler' | 'listener',
    remote: string,
    established: Established,
    opened: Opened,
  ): void {
    const isMasked = role === 'dialler'
    this.begin((common) => new WsConnection({ ...common, ...established, web, socket, remote, isMasked }), opened)
  }

  #parse(text: string): WsAddress {
    const address = parseWsAddress(text)
    this.checkAllowed(address.text, isLoopback(address.host), '127.0.0.1')
    return address
  }

  protected async end(): Promise<void> {
    for (const stop of this.#cancelDials) stop()
    this.incoming.closeUnauthenticated()
    const servers = [...this.#servers].map((server) => new Promise<void>((resolve) => server.close(() => resolve())))
    await this.connections.close()
    await Promise.all(servers)
  }
}

function secureContextOf({ cert, key, ca }: WsTls = {}): SecureContextOptions {
  return {
    minVersion: 'TLSv1.3',
    ...(ca !== undefined && { ca }),
    ...(cert !== undefined && key !== undefined && { cert, key }),
  }
}

function remoteOf({ remoteAddress = '', remotePort = 0 }: Socket): string {
  return `${isIP(remoteAddress) === 6 ? `[${remoteAddress}]` : remoteAddress}:${remotePort}`
}

function messageOf(error: Error): string {
  // If a host name resolves to several IP addresses, a failed connect throws an AggregateError without a message. Use
  // the message of its first inner error.
  const inner = error instanceof AggregateError ? (error.errors as readonly Error[])[0] : undefined
  return (inner ?? error).message
}

function listenError({ text }: WsAddress, error: NodeJS.ErrnoException): SkeinError {
  return new SkeinError('listen_failed', `cannot listen on ${text}: ${error.message}`, { address: text }, error)
}
