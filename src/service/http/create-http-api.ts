/**
 * The local HTTP API of a node: a route table behind admission control. It listens on a loopback port, and on a socket
 * in the data directory whose file permissions decide who has full access. Data logic belongs to the service, not to
 * this file.
 */
import { isLoopback } from '../../base/loopback.ts'
import { chmodSync, rmSync } from 'node:fs'
import type { AddressInfo } from 'node:net'
import { dirname } from 'node:path'
import { SkeinError } from '../../base/errors.ts'
import { limits } from '../../base/limits.ts'
import { revocationSpace } from '../../base/reserved-keys.ts'
import { recheckIntervalMs } from '../../base/lease-timing.ts'
import type { mcpServer } from '../mcp/server.ts'
import type { SkeinNode } from '../../node/node.ts'
import type { SignedTokens } from '../auth/signed-tokens.ts'
import type { TokenStore } from '../auth/tokens.ts'
import type { Caller } from '../auth/authorize.ts'
import { serveAgents } from './agent-sockets.ts'
import { createApp } from './request-pipeline.ts'
import { Connections } from './connection-tracker.ts'
import { EventStreams } from './server-sent-events.ts'
import { RequestAdmission } from './admission.ts'
import { problemOf } from '../problem-details.ts'
import { listen, closeServer, type Tls } from './port-and-socket-listeners.ts'
import { Service, type Deadlines } from '../service.ts'
import { Sessions } from '../dedup/sessions.ts'
import { ServerSlots } from '../fair-quota.ts'
import { loadRegistry } from '../operations/all-operations.ts'
import { Streams } from './websocket-streams.ts'
import { UnfinishedRequests } from './unfinished-requests.ts'
import { PluginSockets } from './plugin-sockets.ts'
import type { Plugin } from '../plugin.ts'
import type { SocketObserver } from '../websocket-endpoints.ts'

export interface HttpOptions {
  readonly node: SkeinNode
  /** The address to listen on. */
  readonly host?: string
  /** 0 picks a free port. False opens no port, only the socket. */
  readonly port?: number | false
  /**
   * Enables HTTPS on the port. The fields of this object are read again for each new connection, so the certificate can
   * be renewed without a restart.
   */
  readonly tls?: Tls
  /** A socket in the data directory. Every process that can open the file has all permissions. */
  readonly socketPath?: string
  /**
   * Whether requests on the port need a token (the default). With `none`, every user of this host has all permissions,
   * and `host` must be a loopback address.
   */
  readonly auth?: 'token' | 'none'
  /** The tokens that the server accepts. Without a store, it accepts none. */
  readonly tokens?: TokenStore
  /** Verifies JWTs. Without it, they are rejected. */
  readonly signedTokens?: SignedTokens | undefined
  /** Further host names that requests may use, besides those of loopback and `host`. */
  readonly names?: readonly string[]
  /** Origins of web pages that may send requests, such as `https://ops.example`. */
  readonly origins?: readonly string[]
  /** Returns the body of `/metrics`. */
  readonly metrics?: () => string | Promise<string>
  /** Called after each complete backup. */
  readonly onBackup?: () => void
  readonly deadlines?: () => Deadlines
  /** Called after each response. */
  readonly onResponse?: (request: CompletedRequest) => void
  /** Called with the caller of each admitted request, or of each batch of requests on a stream. */
  readonly onRequest?: (caller: Caller, requests: number) => void
  /** Called for each rejection that `onResponse` does not report. */
  readonly onRejected?: (rejection: RejectedRequest) => void
  /** Receives the events of the plugins' WebSocket endpoints. */
  readonly socketObserver?: SocketObserver
  /** Receives unexpected errors, whose details a response omits. */
  readonly logger?: { error(error: unknown): void }
  /** Creates the server for an MCP client. Protocol tests override it to supply their own tools. */
  readonly mcpServer?: typeof mcpServer
  /** The rate limit of each agent token. */
  readonly requestsPerSecond?: number
  readonly heartbeatMs?: number
  /** A connection with unsent data is closed when its reader stalls for this long. */
  readonly stalledMs?: number
  /** How long open requests may take to finish when the server closes. */
  readonly graceMs?: number
}

/** A request and its response, for metrics. */
export interface CompletedRequest {
  readonly method: string
  /** The path pattern of the route, with parameter names instead of values; `none` if no route matched. */
  readonly route: string
  readonly status: number
  /** Undefined for event streams: they last as long as their readers stay. */
  readonly seconds: number | undefined
}

export interface RejectedRequest {
  /**
   * What was rejected: a connection over the limit, an unparsable request, an upgrade, or a request on an open stream.
   */
  readonly at: 'connection' | 'request' | 'upgrade' | 'stream'
  /** The error code. A connection over the limit is closed without a response, and counts as `rate_limited`. */
  readonly code: string
}

interface ResourceUsage {
  /** `connections`, `streams`, `watches`, the `request_bytes` of unfinished requests, the `responses` cached for Idempotency-Keys, or a resource of a plugin. */
  readonly resource: string
  /** The caller's id. Without tokens, the name of the agent may follow it. */
  readonly caller: string
  readonly count: number
}

export interface HttpServer extends AsyncDisposable {
  /** For example `http://127.0.0.1:7401`, or `https:`. Without a port, `unix:` and the path of the socket. */
  readonly url: string
  /** 0 if the server has no port. */
  readonly port: number
  readonly socketPath: string | undefined
  /** How much of each shared resource every caller holds. */
  usage(): readonly ResourceUsage[]
  /** How long the server has had no connections. */
  idleMs(): number
  /** The service behind this server, for use by other parts of this process. */
  readonly service: Service
  /** Opens a free port on `host`, unless the server already has a port. */
  openPort(): Promise<void>
  /**
   * Rejects new requests, ends streams with a final event, and aborts requests that wait, such as long polls.
   * Other open requests have `graceMs` to finish. The node stays open.
   */
  close(): Promise<void>
}

/** The port of `skein up`. */
const defaultPort = 7401
const heartbeatMs = 15_000
const stalledMs = 60_000
const defaultGraceMs = 5_000
const sweepMs = 20
export async function createHttp(options: HttpOptions): Promise<HttpServer> {
  const { node, host = '127.0.0.1', port = defaultPort, socketPath, auth = 'token', tokens, metrics } = options
  if (auth === 'none' && !isLoopback(host)) {
    const message = `a server that requires no token must listen on a loopback address, not on ${host}`
    throw new SkeinError('invalid_argument', message, { argument: 'host' })
  }
  if (port === false && socketPath === undefined) {
    throw new SkeinError('invalid_argument', 'a server without a port must have a socket', { argument: 'socketPath' })
  }
  const admission = new RequestAdmission({
    node,
    auth,
    names: [host, ...(options.names ?? [])],
    origins: options.origins ?? [],
    tokens,
    signedTokens: options.signedTokens,
    requestsPerSecond: options.requestsPerSecond ?? limits.httpRequestsPerSecond,
    now: () => performance.now(),
  })
  const sessions = await Sessions.open(node)
  const plugins: readonly Plugin[] = node.plugins
  const registry = await loadRegistry(plugins)
  const service = new Service(node, sessions, {
    hooks: await Promise.all(plugins.flatMap((plugin) => plugin.loadServiceHooks?.() ?? [])),
    metrics: async () => (await metrics?.()) ?? '',
    onBackup: options.onBackup,
    deadlines: options.deadlines,
    socketPath,
  })
  const timing = {
    heartbeatMs: options.heartbeatMs ?? heartbeatMs,
    stalledMs: options.stalledMs ?? stalledMs,
  }
  const graceMs = options.graceMs ?? defaultGraceMs
  const slots = new ServerSlots()
  const unfinished = new UnfinishedRequests()
  const events = new EventStreams(timing, slots.streams, options.node)
  const onRejected = (error: unknown): void => {
    if (!(error instanceof SkeinError)) options.logger?.error(error)
    options.onRejected?.({ at: 'stream', code: problemOf(error).code })
  }
  service.writes.onRejected = onRejected
  const streams = new Streams({ service, registry, sessions, slots, unfinished, timing, onRejected })
  const observer: SocketObserver = {
    ...options.socketObserver,
    closed(endpoint, code, error) {
      if (!(error instanceof SkeinError)) options.logger?.error(error)
      options.socketObserver?.closed?.(endpoint, code, error)
    },
  }
  const sockets = new PluginSockets(plugins, {
    node,
    sockets: slots.streams,
    heartbeatMs: timing.heartbeatMs,
    observer,
  })
  const connections = new Connections(slots.connections)
  const parts = { service, registry, admission, connections, slots, unfinished, events, streams, sockets }
  const { servers, enter } = createApp(parts, options, timing.stalledMs)
  const { port: main, socket: admin } = servers
  /** On Windows, the socket is a named pipe, which has no file in the file system. */
  const hasFile = process.platform !== 'win32'
  let closeAgents = (): Promise<unknown> => Promise.resolve()
  try {
    if (port !== false) await listen(main, { host, port })
    if (socketPath !== undefined) {
      // The file calls are synchronous, so that the port answers no request before the daemon has registered the socket.
      if (hasFile) rmSync(socketPath, { force: true })
      await listen(admin, { path: socketPath })
      if (hasFile) {
        chmodSync(socketPath, 0o600)
        closeAgents = serveAgents(dirname(socketPath), enter, (error) => options.logger?.error(error))
      }
    }
  } catch (error) {
    service.close()
    main.close()
    const where = port === false ? String(socketPath) : `${host}:${port}`
    throw new SkeinError('listen_failed', `cannot listen on ${where}`, { host, port }, error)
  }
  let connected = 0
  let lastDisconnectMs = performance.now()
  for (const server of [main, admin]) {
    server.on('connection', (socket) => {
      connected++
      socket.once('close', () => {
        connected--
        lastDisconnectMs = performance.now()
      })
    })
  }

  const stopRemoving = removeRevokedTokens(options)

  let closing: Promise<void> | undefined
  const close = async (): Promise<void> => {
    stopRemoving()
    const ended = Promise.all([closeServer(main), closeServer(admin), closeAgents()])
    service.close()
    await Promise.all([events.close(), streams.close(graceMs), sockets.close()])
    // While the server closes, keep closing connections that have become idle. Otherwise each would stay open after its
    // last response until its client closed it.
    const sweep = setInterval(() => {
      main.closeIdleConnections()
      admin.closeIdleConnections()
    }, sweepMs)
    const graceTimer = setTimeout(() => {
      main.closeAllConnections()
      admin.closeAllConnections()
    }, graceMs)
    await ended
    clearTimeout(graceTimer)
    clearInterval(sweep)
    if (socketPath !== undefined && hasFile) rmSync(socketPath, { force: true })
  }
  const scheme = options.tls === undefined ? 'http' : 'https'
  let address = addressOf(main.address() as AddressInfo | null, socketPath, scheme)
  return {
    get url() {
      return address.url
    },
    get port() {
      return address.port
    },
    socketPath,
    async openPort() {
      if (main.listening) return
      await listen(main, { host, port: 0 })
      address = addressOf(main.address() as AddressInfo, socketPath, scheme)
    },
    usage: () =>
      (
        [
          ['connections', slots.connections.taken()],
          ['streams', slots.streams.taken()],
          ['watches', service.watches.taken()],
          ['request_bytes', unfinished.taken()],
          ...sockets.limits().map(([resource, limit]) => [resource, limit.taken()] as const),
          ['responses', sessions.keysByCaller()],
        ] as const
      ).flatMap(([resource, sizes]) => [...sizes].map(([caller, count]) => ({ resource, caller, count }))),
    idleMs: () => (connected > 0 ? 0 : performance.now() - lastDisconnectMs),
    service,
    close: () => (closing ??= close()),
    [Symbol.asyncDispose]: () => (closing ??= close()),
  }
}

/** Keeps revoked tokens out of the token file, which the command line lists. Returns a function that stops. */
function removeRevokedTokens({ node, tokens, logger }: HttpOptions): () => void {
  let seen = ''
  const timer = setInterval(() => {
    const vector = node.replica.find(revocationSpace)?.vector
    const state = [...(vector ?? [])].join()
    if (state === seen || !node.isOpen) return
    seen = state
    try {
      tokens?.removeRevoked(node)
    } catch (error) {
      logger?.error(error)
    }
  }, recheckIntervalMs).unref()
  return () => clearInterval(timer)
}

function addressOf(
  bound: AddressInfo | null,
  socketPath: string | undefined,
  scheme: 'http' | 'https',
): { readonly url: string; readonly port: number } {
  if (bound === null) return { url: `unix:${socketPath}`, port: 0 }
  const name = bound.family === 'IPv6' ? `[${bound.address}]` : bound.address
  return { url: `${scheme}://${name}:${bound.port}`, port: bound.port }
}
