/** The document endpoints as a handler that an application mounts on its own HTTP server. */
import type { IncomingMessage } from 'node:http'
import type { Duplex } from 'node:stream'
import { checkOptions } from '../../../base/check-options.ts'
import { SkeinError } from '../../../base/errors.ts'
import { limits } from '../../../base/limits.ts'
import type { SkeinNode } from '../../../node/node.ts'
import { bindCaller, type Caller } from '../../../service/auth/authorize.ts'
import { callerFromClaims, SignedTokens } from '../../../service/auth/signed-tokens.ts'
import { Slots } from '../../../service/fair-quota.ts'
import { tokenOf } from '../../../service/http/admission.ts'
import { Connections } from '../../../service/http/connection-tracker.ts'
import { rejectUpgrade } from '../../../service/http/websocket-streams.ts'
import { TokenBuckets } from '../../../service/token-buckets.ts'
import { SyncSockets, type SyncObserver } from './sync-sockets.ts'
import type { SocketAccess } from '../../../service/websocket-endpoints.ts'

/** Who a client is, and what it may do. */
export interface SyncIdentity {
  /** The agent to which the client's edits are attributed. */
  readonly agent: string
  /** The edits of an `agent` can be undone, and conflict with edits that had not seen them. The default is `person`. */
  readonly kind?: 'agent' | 'person'
  /** Grants in the syntax of signed tokens, such as `read,write:docs/team-1/`. */
  readonly grants: readonly string[]
  /** When the socket is closed, in milliseconds since the epoch. */
  readonly expiresMs?: number
  /** How many bytes the agent may write per hour. By default there is no limit. */
  readonly allowance?: number
}

/** An `IncomingMessage` of Node.js. It is described here so that Skein's declarations do not need `@types/node`. */
export interface UpgradeRequest {
  readonly url?: string | undefined
  readonly headers: {
    readonly cookie?: string | undefined
    readonly [name: string]: string | readonly string[] | undefined
  }
}

export interface SyncHandlerOptions {
  readonly node: SkeinNode
  /**
   * Identifies a client by its token or by the request's cookies. Returns undefined to reject it. Exactly one of
   * `authenticate` and `jwt` is required.
   */
  readonly authenticate?: (client: {
    readonly request: UpgradeRequest
    readonly token: string | undefined
  }) => SyncIdentity | undefined | Promise<SyncIdentity | undefined>
  /** Accepts signed tokens, as the daemon does with `--jwt-keys` and `--jwt-audience`. */
  readonly jwt?: { readonly keyFile: string; readonly audience: string }
  /** Origins of web pages that may connect, besides the server's own, such as `https://app.example`. */
  readonly origins?: readonly string[]
  /** The path under which the endpoints are served. The default is `/v1`. */
  readonly basePath?: string
  readonly observer?: SyncObserver
}

export interface SyncHandler extends AsyncDisposable {
  /**
   * Handles the `upgrade` event of a Node.js HTTP server. Returns false, and leaves the socket alone, if the path is
   * not one of the endpoints.
   */
  readonly upgrade: (request: UpgradeRequest, socket: object, head: Uint8Array) => boolean
  /** Closes all sockets. The node stays open. */
  close(): Promise<void>
}

/** Returns a function that yields the client's caller for as long as its credentials are valid. */
type Identify = (request: IncomingMessage, token: string | undefined) => Promise<() => Caller>

const heartbeatMs = 15_000

export function openSyncHandler(options: SyncHandlerOptions): SyncHandler {
  checkOptions(options, ['node', 'authenticate', 'jwt', 'origins', 'basePath', 'observer'])
  const { node, origins = [], basePath = '/v1', observer } = options
  const identify = identifierOf(options)
  const prefix = basePath.endsWith('/') ? basePath : `${basePath}/`
  const sockets = new SyncSockets({ node, sockets: new Slots('sockets', limits.httpStreams), heartbeatMs, observer })
  const connections = new Connections()
  const rate = new TokenBuckets('requests', limits.httpRequestsPerSecond, limits.agentTokens, () => performance.now())
  let closing: Promise<void> | undefined

  const authenticate = async (request: IncomingMessage, token: string | undefined): Promise<SocketAccess> => {
    const currentCaller = await identify(request, tokenOf(request, undefined, token))
    connections.assign(request.socket, currentCaller())
    return (requests = 0) => {
      const caller = bindCaller(node, currentCaller())
      if (requests > 0) rate.spend(caller.id, requests)
      return caller
    }
  }
  const upgrade = (request: IncomingMessage, socket: Duplex, head: Buffer): boolean => {
    const url = request.url?.startsWith(prefix) === true ? request.url.slice(prefix.length) : ''
    if (!sockets.serves(url)) return false
    try {
      if (closing !== undefined) throw new SkeinError('closed', 'the server is closing')
      checkOrigin(request, origins)
      connections.enter(request.socket)
      sockets.upgrade(url, request, socket, head, (token) => authenticate(request, token))
    } catch (error) {
      rejectUpgrade(socket, error)
    }
    return true
  }
  const close = (): Promise<void> => (closing ??= sockets.close())
  return { upgrade: upgrade as SyncHandler['upgrade'], close, [Symbol.asyncDispose]: close }
}

function identifierOf({ node, authenticate, jwt }: SyncHandlerOptions): Identify {
  if (jwt !== undefined && authenticate === undefined) {
    const tokens = new SignedTokens(node, { ...jwt, onKeyFileError: (error) => process.emitWarning(error) })
    return async ({ socket }, token) => {
      if (token === undefined) throw new SkeinError('unauthenticated', 'a signed token is required')
      const verified = await tokens.verify(token, socket.remoteAddress ?? '')
      return () => tokens.callerOf(verified)
    }
  }
  if (authenticate === undefined || jwt !== undefined) {
    throw new SkeinError('invalid_argument', 'exactly one of the options authenticate and jwt is required')
  }
  return async (request, token) => {
    const identity = await authenticate({ request, token })
    if (identity === undefined) throw new SkeinError('unauthenticated', 'the application rejected the credentials')
    const { agent, grants, kind, allowance, expiresMs = Infinity } = identity
    const caller = callerFromClaims(agent, grants, kind, allowance)
    return () => {
      if (Date.now() >= expiresMs) throw new SkeinError('unauthenticated', 'the credentials have expired')
      return caller
    }
  }
}

/**
 * Rejects pages of other sites, because browsers send cookies with a WebSocket request from any page. The scheme is not
 * compared, since a proxy may have terminated TLS.
 */
function checkOrigin({ headers: { origin, host } }: IncomingMessage, allowed: readonly string[]): void {
  if (origin === undefined || [`http://${host}`, `https://${host}`, ...allowed].includes(origin)) return
  throw new SkeinError('forbidden', `origin ${JSON.stringify(origin)} is not allowed: add it to \`httpOrigins\``)
}
