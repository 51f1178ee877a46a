/**
 * The WebSocket transport (RFC 6455), built on the `ws` package: binary messages, no delay for small ones, and one
 * connection per pair of nodes. WebSocket compression is off, because wire/compression.ts compresses packets.
 *
 * With a join token, the WebSocket runs inside mutual TLS (node-tls.ts), and begins with the admission exchange. That
 * TLS connection arrives directly, or through a tunnel (ws-tunnel.ts). Without a token, only loopback addresses and peers
 * of the same user are allowed.
 *
 * Connections that have not been admitted are counted separately, and are limited in number, duration and bytes. Web
 * pages are always rejected: browsers send an Origin header, and nodes do not.
 */
import type { IncomingMessage, Server as HttpServer } from 'node:http'
import { connect, createServer, isIP, type Server, type Socket } from 'node:net'
import { hostname } from 'node:os'
import type { Duplex } from 'node:stream'
import { connect as connectTls, createServer as createTlsServer, type TLSSocket } from 'node:tls'
import { WebSocket, WebSocketServer } from 'ws'
import { SkeinError, type ErrorCode } from '../base/errors.ts'
import { limits } from '../base/limits.ts'
import { isLoopback } from '../base/loopback.ts'
import { nodeTlsOptions, provenKeyOf, type NodeTlsOptions } from './node-tls.ts'
import { SocketOwners } from './socket-owner.ts'
import { SocketTransport, type SocketOptions } from './socket-transport.ts'
import type { AdmissionExchange, ConnectionRejectionReason, Opened, Transport } from './transport-interface.ts'
import { parseWsAddress, wsAddressText, type WsAddress } from './ws-address.ts'
import { WsConnection } from './ws-connection.ts'
import { tunnelOptions, tunnelProtocol, tunnelThrough } from './ws-tunnel.ts'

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
}

/** The WebSocket subprotocol, by which a node tells a peer from any other WebSocket server. */
const linkProtocol = 'skein.1'
/** The first byte of a TLS connection. */
const tlsHandshakeRecord = 0x16

type OnUpgrade = (request: IncomingMessage, head: Buffer) => void

export function openWsTransport(options: WsTransportOptions = {}): Transport {
  return new WsTransport(options)
}

class WsTransport extends SocketTransport implements Transport {
  readonly name = 'ws'
  readonly #options: WsTransportOptions
  readonly #tls: NodeTlsOptions | undefined
  readonly #servers = new Set<Server>()
  readonly #cancelDials = new Set<() => void>()
  readonly #owners = new SocketOwners()
  readonly #upgrader: WebSocketServer
  readonly #tunnelUpgrader = new WebSocketServer({ noServer: true, clientTracking: false, ...tunnelOptions })

  constructor(options: WsTransportOptions) {
    super(options)
    this.#options = options
    this.#tls = options.admission && nodeTlsOptions(options.admission.identity)
    this.#upgrader = new WebSocketServer({ noServer: true, clientTracking: false, ...this.#webOptions })
  }

  get #webOptions() {
    return {
      perMessageDeflate: false,
      maxPayload: this.limits.messageBytes,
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
    if (address.isProxied) {
      const message = `cannot listen on ${address.text}: a wss: address is that of a proxy. Listen on ws:, and advertise the proxy`
      throw new SkeinError('invalid_argument', message, { address: address.text })
    }
    const server = this.#tls === undefined ? this.#plainServer(accept) : this.#secureServer(accept)
    server.maxConnections = this.limits.inboundLinks + this.limits.unauthenticated
    server.prependListener('connection', (socket: Socket) => this.incoming.add(socket))
    server.on('drop', () => this.reportRejection('in', '', 'full', 'the socket limit is reached'))
    return new Promise((resolve, reject) => {
      server.once('error', (error) => reject(listenError(address, error)))
      server.listen({ host: address.host, port: address.port }, () => {
        server.on('error', () => undefined)
        this.#servers.add(server)
        const { port } = server.address() as { port: number }
        // A node that listens on all interfaces must advertise one address that peers can dial. By default, that is its
        // host name.
        const isAny = address.host === '0.0.0.0' || address.host === '::'
        resolve(wsAddressText(isAny ? hostname() : address.host, port))
      })
    })
  }

  #plainServer(accept: Opened): Server {
    return this.#httpServer(linkProtocol, (request, head) => this.#acceptLink(request, head, request.socket, accept))
  }

  /** Serves TLS, and plain HTTP from a proxy that opens a tunnel. The first byte tells them apart. */
  #secureServer(accept: Opened): Server {
    const tls = this.#tlsServer(accept)
    const http = this.#httpServer(tunnelProtocol, (request, head) => this.#acceptTunnel(request, head, accept))
    return createServer({ noDelay: true }, (socket) => {
      socket.on('error', () => undefined)
      socket.once('readable', () => {
        const bytes = socket.read() as Buffer | null
        if (bytes === null) return void socket.destroy()
        socket.unshift(bytes)
        const server = bytes[0] === tlsHandshakeRecord ? tls : http
        server.emit('connection', socket)
      })
    })
  }

  /** Returns a server that does not listen. `tunnel` is the socket under its only connection, if that is a tunnel. */
  #tlsServer(accept: Opened, tunnel?: Socket): Server {
    const onUpgrade: OnUpgrade = (request, head) => this.#acceptLink(request, head, tunnel ?? request.socket, accept)
    const http = this.#httpServer(linkProtocol, onUpgrade, tunnel)
    return createTlsServer({ ...this.#tls, requestCert: true }, (socket) => http.emit('connection', socket)).on(
      'tlsClientError',
      (error, socket) => this.incoming.reject(tunnel ?? socket, 'request', `TLS: ${messageOf(error)}`),
    )
  }

  /** Returns a server that rejects everything but a node's request for a WebSocket with this subprotocol. */
  #httpServer(protocol: string, onUpgrade: OnUpgrade, tunnel?: Socket): HttpServer {
    const reject = (socket: Socket, message: string): void => this.incoming.reject(tunnel ?? socket, 'request', message)
    // Load node:http on demand. A static import would also evaluate Node's WebSocket client, which takes 14 MB and 30
    // ms.
    const server = process.getBuiltinModule('node:http').createServer({ maxHeaderSize: limits.unauthenticatedBytes })
    server.on('request', ({ socket }) => reject(socket, 'the client sent a plain HTTP request'))
    server.on('clientError', (error: Error & { rawPacket?: Buffer }, socket) => {
      const isTls = this.#tls === undefined && error.rawPacket?.[0] === tlsHandshakeRecord
      reject(socket as Socket, isTls ? 'the peer has a join token, but this node has none' : messageOf(error))
    })
    return server.on('upgrade', (request, _socket, head) => {
      const { origin, 'sec-websocket-protocol': offered } = request.headers
      if (origin !== undefined) reject(request.socket, 'the client is a web page')
      else if (offered === protocol) onUpgrade(request, head)
      else if (offered === linkProtocol) reject(request.socket, 'the peer has no join token, but this node has one')
      else reject(request.socket, `the peer requested protocol ${JSON.stringify(offered)} instead of ${protocol}`)
    })
  }

  #acceptTunnel(request: IncomingMessage, head: Buffer, accept: Opened): void {
    const { socket } = request
    this.#tunnelUpgrader.handleUpgrade(request, socket, head, (web) => {
      const limitBytes = (): void => {
        if (socket.bytesRead <= 2 * limits.admissionBytes) return
        socket.off('data', limitBytes)
        this.incoming.reject(socket, 'request', tooManyBytes)
      }
      socket.on('data', limitBytes)
      web.on('error', ({ message }) => this.incoming.reject(socket, 'request', message))
      this.#tlsServer(accept, socket).emit('connection', tunnelThrough(web))
    })
  }

  /** `tcp` is the socket that the limits on incoming connections count. */
  #acceptLink(request: IncomingMessage, head: Buffer, tcp: Socket, accept: Opened): void {
    const { socket } = request
    this.#upgrader.handleUpgrade(request, socket, head, (web) => {
      const remote = remoteOf(tcp)
      const onError = (error: Error): void => this.incoming.reject(tcp, 'request', error.message)
      web.on('error', onError)
      const admitted = (publicKey: Uint8Array | undefined): void => {
        web.off('error', onError)
        if (this.isClosed || !this.incoming.admit(tcp)) return web.terminate()
        this.begin((parts) => new WsConnection({ ...parts, publicKey, web, socket, remote, isMasked: false }), accept)
      }
      this.#admit(web, socket, admitted, (reason) => this.incoming.reject(tcp, 'proof', reason))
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
    const { socket, hasAnswered } = this.#connect(address)
    const web = new WebSocket(wsAddressText(address.host, address.port), linkProtocol, {
      ...this.#webOptions,
      followRedirects: false,
      createConnection: () => socket,
      // Use an all-zero WebSocket mask, which saves a pass over every message. Masks exist only to stop a web page from
      // crafting bytes that a proxy mistakes for an HTTP request. That cannot happen here, because no web page chooses
      // these bytes, and beyond loopback they are encrypted.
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
    web.on('error', (error) => {
      if (!hasAnswered()) return failed('peer_unreachable', 'gone', messageOf(error), error)
      const hint = error.message.endsWith(' 404')
        ? 'is it the HTTP address of a node? `skein status` on that node shows its peer address'
        : this.#tls === undefined
          ? 'does it speak libp2p, or does it have a join token?'
          : 'does it have no join token, or is this not its peer address?'
      failed('peer_rejected', 'gone', `the peer rejected the connection: ${messageOf(error)} (${hint})`, error)
    })
    web.on('close', () => failed('peer_rejected', 'gone', 'the peer closed the connection during setup'))
    web.on('open', () => {
      const admitted = (publicKey: Uint8Array | undefined): void => {
        if (!settle()) return
        web.removeAllListeners('error')
        web.removeAllListeners('close')
        this.begin(
          (parts) => new WsConnection({ ...parts, publicKey, web, socket, remote: text, isMasked: true }),
          opened,
        )
        resolve()
      }
      this.#admit(web, socket, admitted, (reason) => failed('peer_rejected', 'proof', reason))
    })
  }

  /** Returns the socket for a link, and a function that reports whether it has reached something at the address. */
  #connect({ text, isProxied, host, port }: WsAddress): { readonly socket: Socket; hasAnswered: () => boolean } {
    let hasAnswered = false
    const onAnswer = (): void => void (hasAnswered = true)
    let stream: Duplex
    if (isProxied) {
      const web = new WebSocket(text, tunnelProtocol, { ...tunnelOptions, followRedirects: false })
      stream = tunnelThrough(web.once('open', onAnswer))
    } else stream = connect({ host, port, noDelay: true }).once('connect', onAnswer)
    const socket = this.#tls === undefined ? (stream as Socket) : connectTls({ ...this.#tls, socket: stream })
    return { socket, hasAnswered: () => hasAnswered }
  }

  /** Admits the peer by its key if there is a join token, and otherwise by the owner of its socket. */
  #admit(
    web: WebSocket,
    socket: Socket,
    admitted: (publicKey: Uint8Array | undefined) => void,
    refused: (reason: string) => void,
  ): void {
    if (this.admission === undefined) return this.#admitOwnUser(web, socket, () => admitted(undefined), refused)
    const key = provenKeyOf(socket as TLSSocket)
    if (key === undefined) return refused('the peer has no certificate with an Ed25519 key')
    runExchange(web, socket, this.admission.exchange(key), (reason) =>
      reason === undefined ? admitted(key) : refused(reason),
    )
  }

  /** The peer may already send messages. They stay in the socket until it is admitted. */
  #admitOwnUser(web: WebSocket, socket: Socket, admitted: () => void, refused: (reason: string) => void): void {
    web.pause()
    this.#owners.lookUp(socket, (owner) => {
      if (socket.destroyed) return
      if (owner === 'unknown') return refused('the user of the peer cannot be determined: it may have disconnected')
      if (owner === 'other-user')
        return refused('the peer is not a process of this user: nodes of different users need a join token')
      // If the peer has reset the connection, the owner may be that of a new one between the same ports. A paused socket
      // notices a reset only when it writes.
      socket.write('', (error) => {
        if (error || socket.destroyed) return web.terminate()
        admitted()
        web.resume()
      })
    })
  }

  #parse(text: string): WsAddress {
    const address = parseWsAddress(text)
    this.checkAllowed(address.text, isLoopback(address.host) && !address.isProxied, 'ws://127.0.0.1')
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

const tooManyBytes = 'the peer sent too many bytes before it was admitted'

/** Calls `done` with the result of the exchange, unless the WebSocket closes first. */
function runExchange(
  web: WebSocket,
  socket: Socket,
  exchange: AdmissionExchange,
  done: (refusal: string | undefined) => void,
): void {
  const readBefore = socket.bytesRead
  let isOver = false
  const finish = (refusal: string | undefined): void => {
    isOver = true
    web.off('message', onMessage)
    socket.off('data', limitBytes)
    done(refusal)
  }
  const advance = (step: ReturnType<AdmissionExchange['next']>): void =>
    step.done === true ? finish(step.value) : web.send(step.value)
  const onMessage = (bytes: Buffer): void => advance(exchange.next(bytes))
  // Without this limit, the `ws` library would buffer up to the maximum size of a message.
  const limitBytes = (): void => {
    if (!isOver && socket.bytesRead - readBefore > limits.admissionBytes) finish(tooManyBytes)
  }
  web.on('message', onMessage)
  socket.on('data', limitBytes)
  advance(exchange.next())
}

function remoteOf({ remoteAddress = '', remotePort = 0 }: Socket): string {
  return `${isIP(remoteAddress) === 6 ? `[${remoteAddress}]` : remoteAddress}:${remotePort}`
}

function messageOf(error: Error): string {
  // If a host name resolves to several IP addresses, a failed connect throws an AggregateError without a message. Use
  // the message of its first inner error.
  const inner = error instanceof AggregateError ? (error.errors as readonly Error[])[0] : undefined
  // The message of an OpenSSL error names source files. Its `reason` does not.
  return (error as { reason?: string }).reason ?? (inner ?? error).message
}

function listenError({ text }: WsAddress, error: NodeJS.ErrnoException): SkeinError {
  return new SkeinError('listen_failed', `cannot listen on ${text}: ${error.message}`, { address: text }, error)
}
