/** The two HTTP servers of a node: one on a port, and one on a socket in the data directory. */
import type { RequestListener, Server, ServerOptions } from 'node:http'
import type { ServerOptions as HttpsOptions } from 'node:https'
import type { ListenOptions } from 'node:net'
import { limits } from '../../base/limits.ts'
import { PipeliningLimit } from './pipelining-limit.ts'

/** Certificate chain and private key, as PEM. */
export interface Tls {
  readonly cert: string | undefined
  readonly key: string | undefined
}

/**
 * How long an idle connection stays open. This is longer than the 60 s for which proxies keep idle connections, so that
 * the proxy closes the connection first.
 */
const keepAliveMs = 72_000
/**
 * The time limit for receiving a whole request, so that slow senders cannot hold a connection. Node's default is 5
 * minutes.
 */
const requestTimeoutMs = 30_000
const headersTimeoutMs = 10_000
/** How often the time limits for receiving headers and requests are checked. Node's default is 30 s. */
const timeoutCheckIntervalMs = 1_000

export interface Servers {
  readonly port: Server
  readonly socket: Server
}

/** `onOverflow` is called when a connection is closed because it has pipelined too many requests. */
export function createServers(handler: RequestListener, tls: Tls | undefined, onOverflow: () => void): Servers {
  const pipelining = new PipeliningLimit(onOverflow)
  const settings: ServerOptions = {
    ServerResponse: pipelining.responseClass(),
    maxHeaderSize: limits.httpHeaderBytes,
    keepAliveTimeout: keepAliveMs,
    headersTimeout: headersTimeoutMs,
    requestTimeout: requestTimeoutMs,
    connectionsCheckingInterval: timeoutCheckIntervalMs,
  }
  // Use `getBuiltinModule` instead of an import. Importing node:http evaluates all its exports, including a WebSocket
  // client that costs 14 MB and 30 ms.
  const { createServer } = process.getBuiltinModule('node:http')
  const port = tls === undefined ? createServer(settings, handler) : createTlsServer(settings, tls, handler)
  const socket = createServer(settings, handler)
  socket.maxConnections = limits.httpConnections
  pipelining.watch(port, tls === undefined ? 'connection' : 'secureConnection')
  pipelining.watch(socket, 'connection')
  return { port, socket }
}

function createTlsServer(settings: ServerOptions, tls: Tls, handler: RequestListener): Server {
  const minVersion = 'TLSv1.2'
  const httpsOptions: HttpsOptions = { ...settings, ...tls, minVersion, handshakeTimeout: headersTimeoutMs }
  const server = process.getBuiltinModule('node:https').createServer(httpsOptions, handler)
  let { cert } = tls
  server.prependListener('connection', () => {
    if (tls.cert === cert) return
    cert = tls.cert
    server.setSecureContext({ ...tls, minVersion })
  })
  // An HTTPS server supports every method of `Server` that is used here.
  return server as unknown as Server
}

export function closeServer(server: Server): Promise<void> {
  return new Promise((resolve) => {
    if (server.listening) server.close(() => resolve())
    else resolve()
  })
}

export function listen(server: Server, options: ListenOptions): Promise<void> {
  return new Promise((resolve, reject) => {
    server.once('error', reject)
    server.listen(options, () => {
      server.off('error', reject)
      resolve()
    })
  })
}
