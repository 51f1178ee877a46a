/**
 * The WebSocket transport (RFC 6455), built on the `ws` package: binary messages, no delay for small ones, and one
 * connection per pair of nodes. WebSocket compression is off, because wire/envelope.ts compresses packets.
 *
 * Without a fleet key, only loopback addresses are allowed. Connections that have not completed the handshake are
 * counted separately, are limited in number, duration and bytes, and get no explanation when they are rejected. Web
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
import { parseWsAddress, wsAddressText, type WsAddress } from './address.ts'
import { lookUpAtRandom } from './names.ts'
import { sealBytes } from './primitives.ts'
import { SocketTransport, type SocketOptions } from './socket-transport.ts'
import type { Identity, Opened, ConnectionRejectionReason, Transport } from './transport.ts'
import { WsConnection } from './ws-connection.ts'
import { proveOverWs, type Established } from './ws-handshake.ts'

export interface WsTransportOptions extends SocketOptions {
  /** `ws://127.0.0.1:7400`; port 0 picks a free one. Without any, the transport only dials. */
  readonly listen?: readonly string[]
  /**
   * The addresses that peers should dial, if they differ from `listen`, such as a DNS name or a mapped port. By default, the host name
   * replaces 0.0.0.0 and [::].
   */
  readonly advertise?: readonly string[]
  /**
   * With a fleet key, non-loopback addresses are allowed, and every connection begins with the authentication
   * handshake.
   */
  readonly security?: WsSecurity
  readonly tls?: WsTls
}

interface WsSecurity {
  /** 32 bytes each. Any of them is accepted. If both ends share several, the listener's first one is used. */
  readonly fleetKeys: readonly Uint8Array[]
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
 * Both ends must name the same subprotocol, so that a node does not mistake another WebSocket server for a peer. It
 * also reveals at once that one side has no fleet key.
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
    super(options, security?.fleetKeys)
    this.#options = options
    if (this.hasFleetKey) this.#security = security
    this.#subprotocol = this.hasFleetKey ? subprotocols.proven : subprotocols.open
    this.#upgrader = new WebSocketServer({ noServer: true, clientTracking: false, ...this.#webOptions })
  }

  get #webOptions() {
    return {
      perMessageDeflate: false,
      maxPayload: this.bounds.messageBytes + sealBytes,
      maxFragments: limits.linkMessageParts,
      closeTimeout: this.bounds.closeMs,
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
    server.maxConnections = this.bounds.linksIn + this.bounds.strangers
    server.on('connection', (socket: Socket) => this.incoming.add(socket))
    server.on('request', ({ socket }: IncomingMessage) =>
      this.incoming.refuse(socket, 'request', 'it sent a plain HTTP request'),
    )
    server.on('clientError', (error: NodeJS.ErrnoException, socket: Duplex) => {
      const isPlain = error.code === 'ERR_SSL_HTTP_REQUEST'
      this.incoming.refuse(socket as Socket, 'request', isPlain ? 'it dials ws, but this node uses wss' : error.message)
    })
    server.on('tlsClientError', (error: Error, socket: TLSSocket) => {
      // After an invalid certificate the socket is already closed, and its address is no longer known.
      const authError = socket.authorizationError as unknown
      if (typeof authError !== 'string') this.incoming.refuse(socket, 'request', `TLS: ${error.message}`)
      else this.refused('in', '', 'proof', `TLS: a client has an invalid certificate: ${authError}`)
    })
    server.on('drop', () => this.refused('in', '', 'full', 'the limit of sockets is reached'))
    server.on('upgrade', (request: IncomingMessage, socket: Duplex, head: Buffer) =>
      this.#upgrade(request, socket as Socket, head, accept),
    )
    return new Promise((resolve, reject) => {
      server.once('error', (error) => reject(listenError(address, error)))
      server.listen({ host: address.host, port: address.port }, () => {
        server.on('error', () => undefined)
        this.#servers.add(server)
        const { port } = server.address() as { port: number }
        // A node that listens on all addresses needs one that peers can dial. By default, that is its host name.
        const isAny = address.host === '0.0.0.0' || address.host === '::'
        resolve(wsAddressText(address.secure, isAny ? hostname() : address.host, port))
      })
    })
  }

  #server({ text, secure }: WsAddress): Server {
    const { tls = {} } = this.#options
    const { cert, key, clientCertificates = false } = tls
    const maxHeaderSize = limits.strangerBytes
    // Not a static import: importing node:http also evaluates a WebSocket client, which takes 14 MB and 30 ms.
    if (!secure) return process.getBuiltinModule('node:http').createServer({ maxHeaderSize })
    if (cert === undefined || key === undefined) {
      throw new SkeinError('invalid_argument', `listening on ${text} requires tls: { cert, key }`, { address: text })
    }
    try {
      let current = secureContextOf(tls)
      const server = process.getBuiltinModule('node:https').createServer({
        ...current,
        maxHeaderSize,
        handshakeTimeout: this.bounds.handshakeMs,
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
      lookup: lookUpAtRandom,
      ALPNProtocols: ['http/1.1'],
      ...secureContextOf(this.#options.tls),
    })
  }

  #upgrade(request: IncomingMessage, socket: Socket, head: Buffer, accept: Opened): void {
    const { origin, 'sec-websocket-protocol': offered } = request.headers
    if (origin !== undefined) return this.incoming.refuse(socket, 'request', 'it is a web page')
    if (offered !== this.#subprotocol) {
      return this.incoming.refuse(
        socket,
        'request',
        offered === subprotocols.open
          ? 'it has no fleet key, but this node has one'
          : offered === subprotocols.proven
            ? 'it has a fleet key, but this node has none'
            : `it asks for protocol ${JSON.stringify(offered)} instead of ${this.#subprotocol}`,
      )
    }
    this.#upgrader.handleUpgrade(request, socket, head, (web) => {
      const remote = remoteOf(socket)
      // Until the peer has authenticated, any error closes the connection without an explanation.
      const onError = (error: Error): void => this.incoming.refuse(socket, 'request', error.message)
      web.on('error', onError)
      const established = (result: Established): void => {
        web.off('error', onError)
        if (this.isClosed || !this.incoming.admit(socket)) return web.terminate()
        this.#start(web, socket, 'listener', remote, result, accept)
      }
      this.#establish(web, socket, 'listener', established, (reason) => this.incoming.refuse(socket, 'proof', reason))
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
    let reached: 'nobody' | 'socket' | 'peer' = 'nobody'
    socket.once('connect', () => (reached = address.secure ? 'socket' : 'peer'))
    socket.once('secureConnect', () => (reached = 'peer'))
    const web = new WebSocket(text, this.#subprotocol, {
      ...this.#webOptions,
      followRedirects: false,
      createConnection: () => socket,
      // Masks exist to stop web pages from sending bytes that proxies mistake for requests. No web page chooses these
      // bytes, and with a fleet key they are encrypted. The library skips an all-zero mask, which saves a pass over
      // every message.
      generateMask: (mask) => mask.fill(0),
    })
    const failed = (code: ErrorCode, reason: ConnectionRejectionReason, message: string, cause?: unknown): void => {
      if (!settle()) return
      web.on('error', () => undefined)
      web.terminate()
      socket.destroy()
      this.refused('out', text, reason, message)
      reject(new SkeinError(code, `${text} could not be dialled: ${message}`, { address: text }, cause))
    }
    const abort = (): void => failed('aborted', 'gone', 'it was cancelled', signal.reason)
    const stop = (): void => failed('closed', 'gone', 'the transport was closed')
    const timer = setTimeout(() => {
      failed('peer_unreachable', 'slow', `no answer within ${this.bounds.handshakeMs} ms`)
    }, this.bounds.handshakeMs)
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
      if (reached === 'nobody') failed('peer_unreachable', 'gone', messageOf(error), error)
      else if (reached === 'socket' && error.code !== 'ECONNRESET')
        failed('peer_unproven', 'proof', messageOf(error), error)
      else {
        const key = `does it have ${this.#security === undefined ? 'a' : 'no'} fleet key?`
        const others = address.secure ? key : `does it speak wss or libp2p, or ${key}`
        const isHttp = error.message.endsWith(' 404')
        const hint = isHttp ? 'is it the HTTP address of a node? `skein status` there has the one for peers' : others
        failed('peer_refused', 'gone', `it refused the connection: ${messageOf(error)} (${hint})`, error)
      }
    })
    web.on('close', () =>
      failed('peer_refused', 'gone', 'it closed the connection during setup (does it have another fleet key?)'),
    )
    web.on('open', () => {
      const established = (result: Established): void => {
        if (!settle()) return
        web.removeAllListeners('error')
        web.removeAllListeners('close')
        this.#start(web, socket, 'dialler', text, result, opened)
        resolve()
      }
      this.#establish(web, socket, 'dialler', established, (reason) => failed('peer_unproven', 'proof', reason))
    })
  }

  /** Runs the handshake, if there is a fleet key. */
  #establish(
    web: WebSocket,
    socket: Socket,
    role: 'dialler' | 'listener',
    established: (result: Established) => void,
    refused: (reason: string) => void,
  ): void {
    if (this.#security === undefined) established({ node: undefined, seals: undefined })
    else proveOverWs(web, socket, role, this.#security, established, refused)
  }

  #start(
    web: WebSocket,
    socket: Socket,
    role: 'dialler' | 'listener',
    remote: string,
    { node, seals }: Established,
    opened: Opened,
  ): void {
    const isMasked = role === 'dialler'
    this.begin((common) => new WsConnection({ ...common, web, socket, remote, node, seals, isMasked }), opened)
  }

  #parse(text: string): WsAddress {
    const address = parseWsAddress(text)
    this.checkAllowed(address.text, isLoopback(address.host), '127.0.0.1')
    return address
  }

  protected async end(): Promise<void> {
    for (const stop of this.#cancelDials) stop()
    this.incoming.closeStrangers()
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
  // If a name has several addresses, each has its own error, and the AggregateError has no message.
  const inner = error instanceof AggregateError ? (error.errors as readonly Error[])[0] : undefined
  return (inner ?? error).message
}

function listenError({ text }: WsAddress, error: NodeJS.ErrnoException): SkeinError {
  const code: ErrorCode = error.code === 'EADDRINUSE' ? 'address_in_use' : 'address_unavailable'
  return new SkeinError(code, `cannot listen on ${text}: ${error.message}`, { address: text }, error)
}
