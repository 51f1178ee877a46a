/**
 * Admission control for HTTP requests. Any web page in a local browser can send requests to loopback, and an attacker
 * can rebind a DNS name to it. The Host header must therefore name this host, and requests from web pages are rejected
 * unless the node serves the page itself or its origin is configured. A token then identifies the caller. If no token
 * has ever been created, every process on this host has all permissions.
 *
 * After many invalid tokens from one address, further invalid ones are rate limited. Valid tokens from that address
 * still work, because all clients of a proxy share one address, and 256 random bits cannot be guessed.
 */
import { isLoopback } from '../../base/loopback.ts'
import type { IncomingMessage } from 'node:http'
import { SkeinError } from '../../base/errors.ts'
import { limits } from '../../base/limits.ts'
import type { HttpOptions } from './http.ts'
import type { TokenStore } from '../tokens.ts'
import { trustedCaller, type Caller } from '../access-rights.ts'

interface AdmissionOptions extends Required<Pick<HttpOptions, 'names' | 'origins' | 'requestsPerSecond'>> {
  readonly tokens: TokenStore | undefined
  readonly now: () => number
}

const localCaller = trustedCaller('local')

export class RequestAdmission {
  readonly #names: ReadonlySet<string>
  readonly #origins: ReadonlySet<string>
  readonly #tokens: TokenStore | undefined
  /** Limits the requests of each token. */
  readonly #requests: RateLimiter
  /** Limits authentication failures per address. */
  readonly #authFailures: RateLimiter
  /** The last Host header that was accepted. Nearly all requests repeat it, so they skip the check. */
  #lastHost: string | undefined = undefined

  constructor({ names, origins, tokens, requestsPerSecond, now }: AdmissionOptions) {
    this.#names = new Set(['localhost', '127.0.0.1', '::1', ...names].map((name) => name.toLowerCase()))
    this.#origins = new Set(origins)
    this.#tokens = tokens
    this.#requests = new RateLimiter('requests', requestsPerSecond, limits.agentTokens, now)
    this.#authFailures = new RateLimiter('wrong tokens', limits.wrongTokensPerSecond, limits.wrongTokenAddresses, now)
  }

  /** Returns the origin to allow in the response if the request comes from a configured page. */
  checkSource({ headers, rawHeaders, socket, url }: IncomingMessage): string | undefined {
    const { host, origin } = headers
    // Node uses the first Host header, but a proxy in front may have used the last.
    if (countHostHeaders(rawHeaders) > 1)
      throw new SkeinError('invalid_argument', 'a request has one Host header, not several')
    if (host === undefined || host !== this.#lastHost) {
      const name = hostName(host ?? '')
      // The node's own address is always accepted: a web page can only disguise itself with a DNS name, never with an
      // address. A server that listens on all interfaces has several addresses.
      if (!this.#names.has(name) && name !== plainAddress(socket.localAddress)) {
        throw new SkeinError('host_refused', `this node is not called ${JSON.stringify(host ?? '')}`)
      }
      this.#lastHost = host
    }
    if (origin !== undefined) {
      // A page that this node serves. The host was checked above, so no other site can pass for it.
      if (origin === `${'encrypted' in socket ? 'https' : 'http'}://${host}`) return undefined
      if (this.#origins.has(origin)) return origin
      throw new SkeinError('origin_refused', `pages of ${JSON.stringify(origin)} may not ask this node`)
    }
    // Browsers load images and scripts without an Origin header, but Sec-Fetch-Site still marks them as cross-site. A
    // link on another site may open the console, whose files hold no data.
    const site = headers['sec-fetch-site']
    const isNavigation = url === '/' && headers['sec-fetch-dest'] === 'document'
    if (site !== undefined && site !== 'same-origin' && site !== 'none' && !isNavigation) {
      throw new SkeinError('origin_refused', 'another site may not ask this node')
    }
    return undefined
  }

  /**
   * Authenticates a request and charges `requests` against the caller's rate limit. With 0, it only checks that the
   * caller is still authorized. `owner` is the caller of a socket that needs no token.
   */
  callerOf(request: IncomingMessage, owner: Caller | undefined, requests: number): Caller {
    const { headers, socket } = request
    // A web page cannot set the Authorization header of a WebSocket, so it offers its token as a subprotocol.
    const [, offered] = /(?:^|, *)skein\.token\.([^ ,]+)/.exec(headers['sec-websocket-protocol'] ?? '') ?? []
    const authorization = headers.authorization ?? (offered && `Bearer ${offered}`)
    if (authorization === undefined) {
      if (owner !== undefined) {
        if (requests > 0 && owner.grants !== undefined) this.#requests.spend(owner.id, requests)
        return owner
      }
      if (this.#tokens?.everMade !== true && isLoopback(socket.remoteAddress ?? '')) return localCaller
      throw new SkeinError('unauthenticated', 'an agent token is needed here')
    }
    const secret = /^Bearer +(\S+)$/i.exec(authorization)?.[1]
    const caller = secret === undefined ? undefined : this.#tokens?.find(secret)
    if (caller === undefined) {
      if (requests > 0) this.#authFailures.spend(socket.remoteAddress ?? '', 1)
      throw new SkeinError('unauthenticated', 'the token is not known here, was revoked or has expired')
    }
    if (requests > 0) this.#requests.spend(caller.id, requests)
    return caller
  }
}

/** A token bucket per id, with a capacity of one second's worth. */
class RateLimiter {
  readonly #unit: string
  readonly #perSecond: number
  readonly #maxIds: number
  readonly #now: () => number
  readonly #buckets = new Map<string, { left: number; atMs: number }>()

  constructor(unit: string, perSecond: number, maxIds: number, now: () => number) {
    this.#unit = unit
    this.#perSecond = perSecond
    this.#maxIds = maxIds
    this.#now = now
  }

  /** Throws if the bucket is empty. */
  spend(id: string, count: number): void {
    const nowMs = this.#now()
    const capacity = this.#perSecond
    let bucket = this.#buckets.get(id)
    if (bucket === undefined) {
      const [oldest] = this.#buckets.size >= this.#maxIds ? this.#buckets.keys() : []
      if (oldest !== undefined) this.#buckets.delete(oldest)
      this.#buckets.set(id, (bucket = { left: capacity, atMs: nowMs }))
    }
    bucket.left = Math.min(capacity, bucket.left + (Math.max(0, nowMs - bucket.atMs) * capacity) / 1000)
    bucket.atMs = nowMs
    if (bucket.left < 1) {
      throw new SkeinError('rate_limited', `more than ${capacity} ${this.#unit} a second`, {
        retryAfterMs: Math.ceil((1000 * (1 - bucket.left)) / capacity),
      })
    }
    // One large frame may overdraw the bucket. The next request then waits until the debt is refilled.
    bucket.left -= count
  }
}

/** Counts the Host headers. `rawHeaders` alternates names and values. */
function countHostHeaders(rawHeaders: readonly string[]): number {
  let count = 0
  for (let at = 0; at < rawHeaders.length; at += 2) {
    const name = rawHeaders[at] as string
    if (name.length === 4 && name.toLowerCase() === 'host') count++
  }
  return count
}

/** The host without its port, and without the brackets of an IPv6 address. */
function hostName(host: string): string {
  const [, bracketed, plain] = /^(?:\[([^\]]*)\]|([^:]*))(?::\d{1,5})?$/.exec(host) ?? []
  return (bracketed ?? plain ?? '').toLowerCase()
}

/** Converts an IPv4-mapped IPv6 address to plain IPv4. Dual-stack sockets report the mapped form. */
function plainAddress(address: string | undefined): string | undefined {
  return address?.startsWith('::ffff:') === true ? address.slice(7) : address
}
