/**
 * The socket of one document client, independent of its protocol. It serves the client's messages one at a time, in the
 * caller's fair share of the event loop, and bounds the memory that the client can occupy.
 *
 * Errors are reported as close codes, even a missing token, because a browser cannot read the status of a rejected
 * upgrade.
 */
import type { Duplex } from 'node:stream'
import { setTimeout as sleep } from 'node:timers/promises'
import type { WebSocket } from 'ws'
import { SkeinError } from '../../../base/errors.ts'
import { limits } from '../../../base/limits.ts'
import type { FairScheduler } from '../../../node/driver/fair-scheduler.ts'
import { whileAuthorized } from '../../../service/auth/authorization-timer.ts'
import type { Slots } from '../../../service/fair-quota.ts'
import { problemOf } from '../../../service/problem-details.ts'
import type { Authenticate, SocketAccess } from '../../../service/websocket-endpoints.ts'

/**
 * Unsent bytes for one document client, besides its largest message, which may be a whole document. Beyond this, its
 * socket is closed, and it syncs again when it reconnects.
 */
const maxSyncBufferBytes = 16_777_216

/**
 * Bytes of any message. That of a Yjs client must be read before its sender can be told which document it was too large
 * for, and automerge-repo sends all changes that the node lacks at once.
 */
export const maxSyncPayloadBytes: number = 4 * limits.syncMessageBytes

/** Bytes that a document client may send before it has authenticated: a token and a state vector. */
export const maxSyncUnauthenticatedBytes = 262_144

export interface SocketHost {
  readonly scheduler: FairScheduler
  /** The limit on open sockets, shared fairly among callers. */
  readonly sockets: Slots
  /** The limit on buffered bytes, shared fairly among callers. */
  readonly buffers: Slots
  readonly heartbeatMs: number
  /** Called when the node closes a socket, with the close code and its cause. */
  onClose(code: number, error: unknown): void
}

/** The parts of the URL `/v1/{endpoint}/{space}/{rest}?{query}`, percent-decoded. */
export interface SocketAddress {
  readonly space: string
  readonly rest: string
  readonly query: URLSearchParams
}

/** The protocol's state for one socket. */
export interface SyncSession {
  /**
   * Handles one binary message. The next call waits until the result has settled. An error closes the socket with the
   * matching close code.
   */
  receive(message: Uint8Array): void | Promise<void>
  /** Called periodically, for protocols whose clients disconnect from a silent server. */
  heartbeat?(): void
  /** Called when the socket closes because the client has exceeded a limit, as it will after a reconnect too. */
  exceeded?(error: SkeinError): void
  /** Called once, after the socket has closed and the last `receive` has settled. */
  end(): void
}

/** Close codes from RFC 6455 and the IANA registry. */
const closeCodes = { goingAway: 1001, internalError: 1011, tryAgainLater: 1013 } as const
/** A close frame has room for this many bytes of reason. */
const maxReasonBytes = 123
/** How long a client has to authenticate. It equals the time limit for the headers of an HTTP request. */
const authenticationTimeoutMs = 10_000
/** How many invalid tokens a client may send on one socket. */
const maxFailedAttempts = 64
/** How long a closed socket stays connected, so that the client can read the close code. */
const lingerMs = 5_000
/** Buffers up to this size are not counted against the shared limit. They are bounded by the number of sockets. */
const minTrackedBytes = 65_536
/** The approximate memory of a queued message, without its bytes. */
export const queuedOverheadBytes = 256

const noop = (): void => undefined

export class ClientSocket implements SocketAddress {
  readonly space: string
  readonly rest: string
  readonly query: URLSearchParams
  /** Resolves when the connection has closed. */
  readonly closed: Promise<void>
  readonly #host: SocketHost
  readonly #socket: WebSocket
  readonly #raw: Duplex
  readonly #authenticate: Authenticate
  readonly #ended = new AbortController()
  /** The credentials in use. A multiplexed socket has one for each document. */
  readonly #accesses = new Set<SocketAccess>()
  /** The most recent credentials, whose caller is charged for the socket. */
  #principal: { readonly access: SocketAccess; readonly id: string } | undefined
  #session: SyncSession | undefined
  #queue: Uint8Array[] = []
  #isServing = true
  /** Whether the scheduler has granted a turn that was not used yet. */
  #hasTurn = false
  #isAlive = true
  /** Bytes that were received since the last complete message. */
  #partialBytes = 0
  /** Bytes of the messages that were received since the queue was last empty. */
  #queuedBytes = 0
  /** See `retain`. */
  #retainedBytes = 0
  #unsentMessages = 0
  #largestUnsentBytes = 0
  #isEvicted = false
  #unauthenticatedBytes = 0
  #failedAttempts = 0
  #releaseBuffer = noop

  constructor(host: SocketHost, socket: WebSocket, raw: Duplex, address: SocketAddress, authenticate: Authenticate) {
    this.space = address.space
    this.rest = address.rest
    this.query = address.query
    this.#host = host
    this.#socket = socket
    this.#raw = raw
    this.#authenticate = authenticate
    raw.prependListener('data', ({ length }: Buffer) => this.#countReceived(length))
    socket.on('message', (data, isBinary) => this.#received(data as Buffer, isBinary))
    // The `ws` library has already closed the socket, with 1009 if a message was too large.
    socket.on('error', ({ code }: NodeJS.ErrnoException) => {
      if (code !== 'WS_ERR_UNSUPPORTED_MESSAGE_LENGTH') return
      this.#session?.exceeded?.(new SkeinError('too_large', `a message must have at most ${maxSyncPayloadBytes} bytes`))
    })
    const heartbeat = setInterval(() => this.#sendHeartbeat(), host.heartbeatMs).unref()
    const deadline = setTimeout(() => this.#requireAuthentication(), authenticationTimeoutMs).unref()
    const stopRechecking = whileAuthorized(
      () => this.#recheck(),
      (error) => this.close(error),
    )
    this.closed = new Promise((resolve) => socket.once('close', () => resolve()))
    void this.closed.then(() => {
      clearInterval(heartbeat)
      clearTimeout(deadline)
      stopRechecking()
      this.#trackBuffers()
      this.#stop()
    })
  }

  /** Aborted when the socket closes. */
  get signal(): AbortSignal {
    return this.#ended.signal
  }

  /** Starts the session, and then serves the client's messages. */
  async serve(start: () => Promise<SyncSession>): Promise<void> {
    try {
      this.#socket.pause()
      this.#session = await start()
    } catch (error) {
      this.close(error)
    }
    await this.#serveQueue()
  }

  /**
   * Authenticates the client, by default with the token of the upgrade request. The socket is closed when the returned
   * credentials lapse, unless they were passed to `forget`.
   */
  async authenticate(token?: string): Promise<SocketAccess> {
    if (this.#failedAttempts++ >= maxFailedAttempts) throw new SkeinError('rate_limited', 'too many invalid tokens')
    const access = await this.#authenticate(token || this.query.get('token') || undefined)
    const { id } = access(1)
    this.#failedAttempts--
    if (this.#principal === undefined) {
      const evict = (): void => this.close(new SkeinError('rate_limited', 'this caller has too many open sockets'))
      void this.closed.then(this.#host.sockets.take(id, evict))
    }
    this.#principal = { access, id }
    this.#accesses.add(access)
    return access
  }

  forget(access: SocketAccess): void {
    this.#accesses.delete(access)
  }

  /** Counts memory that the session keeps for the client against its caller's share. A negative number releases it. */
  retain(bytes: number): void {
    this.#retainedBytes += bytes
    this.#trackBuffers()
  }

  /** Sends a message, unless the socket is closed. A client that has fallen too far behind is closed instead. */
  send(message: Uint8Array): void {
    const socket = this.#socket
    if (socket.readyState !== socket.OPEN) return
    if (this.#unsentBytes - this.#largestUnsentBytes > maxSyncBufferBytes) {
      return this.close(new SkeinError('rate_limited', 'the client reads too slowly'))
    }
    if (socket.bufferedAmount === 0 && message.length <= minTrackedBytes) return socket.send(message)
    this.#unsentMessages++
    this.#largestUnsentBytes = Math.max(this.#largestUnsentBytes, message.length)
    socket.send(message, () => {
      if (--this.#unsentMessages === 0) this.#largestUnsentBytes = 0
      this.#trackBuffers()
    })
    this.#trackBuffers()
  }

  /** Calls `sendAll`, and passes the messages that it sends to the network in one system call. */
  sendTogether(sendAll: () => void): void {
    this.#raw.cork()
    try {
      sendAll()
    } finally {
      this.#raw.uncork()
    }
  }

  get #unsentBytes(): number {
    return this.#socket.bufferedAmount + this.#unsentMessages * queuedOverheadBytes
  }

  /** Closes the socket with the code that matches the error, and discards the messages that were not served yet. */
  close(error: unknown): void {
    const socket = this.#socket
    this.#queue = []
    if (socket.readyState === socket.OPEN) {
      const { code, reason } = closeFrameOf(error)
      this.#host.onClose(code, error)
      if (error instanceof SkeinError && error.code === 'too_large') this.#session?.exceeded?.(error)
      socket.close(code, reason)
      // Resume reading, in order to see the client's close frame.
      socket.resume()
      const lingering = setTimeout(() => socket.terminate(), lingerMs).unref()
      void this.closed.then(() => clearTimeout(lingering))
    }
    this.#stop()
  }

  #stop(): void {
    this.#ended.abort()
    // Defer the end, because the session may be in the middle of a call that closed the socket.
    queueMicrotask(() => this.#endIfStopped())
  }

  #endIfStopped(): void {
    if (this.#isServing || !this.signal.aborted) return
    this.#session?.end()
    this.#session = undefined
  }

  #received(message: Buffer, isBinary: boolean): void {
    this.#partialBytes = 0
    if (this.signal.aborted) return
    if (!isBinary) return this.close(new SkeinError('invalid_argument', 'messages must be binary'))
    this.#queue.push(message)
    this.#queuedBytes += message.length + queuedOverheadBytes
    this.#trackBuffers()
    if (!this.#isServing) void this.#serveQueue()
  }

  /** Serves the queued messages, even if the client has disconnected since: its last edits are still wanted. */
  async #serveQueue(): Promise<void> {
    this.#isServing = true
    try {
      while (this.#queue.length > 0) {
        const wait = this.#awaitTurn() ?? this.#session?.receive(this.#queue.shift() as Uint8Array)
        if (wait === undefined) continue
        if (!this.signal.aborted) this.#socket.pause()
        await wait
      }
    } catch (error) {
      this.close(error)
    }
    this.#isServing = false
    this.#queuedBytes = 0
    this.#trackBuffers()
    if (this.#socket.isPaused) this.#socket.resume()
    this.#endIfStopped()
  }

  /**
   * Applies the fair scheduler and the rate limit to the next message. If the message must wait, returns a promise to
   * await before trying again.
   */
  #awaitTurn(): Promise<void> | undefined {
    const { scheduler } = this.#host
    const { id = 'anonymous', access } = this.#principal ?? {}
    if (!this.#hasTurn && !scheduler.tryContinue(id)) return scheduler.enter(id).then(() => void (this.#hasTurn = true))
    this.#hasTurn = false
    try {
      access?.(1)
      return undefined
    } catch (error) {
      if (!(error instanceof SkeinError && error.code === 'rate_limited')) throw error
      return sleep(Number(error.details['retryAfterMs']), undefined, { ref: false })
    }
  }

  #countReceived(bytes: number): void {
    this.#isAlive = true
    this.#partialBytes += bytes
    if (this.#principal === undefined) this.#unauthenticatedBytes += bytes
    if (this.#unauthenticatedBytes > maxSyncUnauthenticatedBytes) {
      this.#requireAuthentication()
      this.#socket.terminate()
    } else if (this.#partialBytes > minTrackedBytes) this.#trackBuffers()
  }

  /** Counts all the memory that the client occupies against its caller's share. */
  #trackBuffers(): void {
    const socket = this.#socket
    this.#releaseBuffer()
    const socketBytes = socket.readyState === socket.CLOSED ? 0 : this.#partialBytes + this.#unsentBytes
    const bytes = socketBytes + this.#queuedBytes + this.#retainedBytes
    if (bytes <= minTrackedBytes || this.#isEvicted) return
    const evict = (): void => {
      this.#isEvicted = true
      this.close(new SkeinError('rate_limited', 'this caller has too much buffered data'))
      socket.terminate()
    }
    try {
      this.#releaseBuffer = this.#host.buffers.take(this.#principal?.id ?? 'anonymous', evict, bytes)
    } catch {
      evict()
    }
  }

  #requireAuthentication(): void {
    if (this.#principal === undefined) this.close(new SkeinError('unauthenticated', 'no valid token was sent'))
  }

  #recheck(): void {
    this.#principal?.access(0)
    for (const access of this.#accesses) access(0)
  }

  #sendHeartbeat(): void {
    // A paused socket is not read, so silence proves nothing.
    if (!this.#isAlive && !this.#socket.isPaused) return this.#socket.terminate()
    this.#isAlive = false
    this.#socket.ping()
    this.#session?.heartbeat?.()
  }
}

/**
 * Maps an error to a close frame. A final error gets 4000 plus its HTTP status: y-websocket does not reconnect after a
 * code from 4400 to 4499.
 */
export function closeFrameOf(error: unknown): { readonly code: number; readonly reason: string } {
  const { code, detail, status, retryable } = problemOf(error)
  const text = `${code}: ${detail}`
  const reason = text.slice(0, new TextEncoder().encodeInto(text, new Uint8Array(maxReasonBytes)).read)
  if (code === 'closed') return { code: closeCodes.goingAway, reason }
  if (retryable) return { code: closeCodes.tryAgainLater, reason }
  return { code: status < 500 ? 4000 + status : closeCodes.internalError, reason }
}
