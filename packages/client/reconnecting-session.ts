/**
 * The state of a client across connections. The session redials with jittered exponential backoff, batches queued
 * requests into as few frames as possible, delivers responses, and resumes watches where they left off.
 *
 * No write is applied twice. Writes carry sequence numbers. The node stores each response atomically with the write,
 * and keeps it until the client confirms that it will not resend the write. A resent write gets the stored response.
 * Only the node that received a write has that response. If the client reconnects to a different node, writes that were
 * sent but got no response therefore fail as `outcome_unknown`. Requests that were never sent go to the new node.
 */
import { utf8Length } from '@skein/core/bytes'
import { limits, SkeinError } from '@skein/core/common'
import { afterPromises, afterTick, keepAlive, maxTimerMs, withEntryContext, type Timer } from '@skein/core/util'
import { Link, errorOf, type Dial, type ServerMessage, type Target } from './stream-connection.ts'
import { Requests, type NewRequest, type RequestOutcome, type Request, type RequestKind } from './request-queue.ts'
import { WriteGroup, rejectedWritesOf, type WriteSubject } from './pending-writes.ts'
import type { ClientReceipt } from './receipt.ts'
import { eventOf } from './decode-event-rows.ts'
import type { HolderRouter } from './holder-router.ts'
import type { WatchHost, WatchListener } from './reconnecting-watch.ts'

export type ClientEvent =
  | { readonly kind: 'connected'; readonly node: string }
  /** The connection was lost. Requests keep waiting, and the client redials. */
  | { readonly kind: 'disconnected'; readonly error: SkeinError }
  | UnobservedFailure

/** Reports that a write failed and that the application has not awaited anything on the write's receipt. */
interface UnobservedFailure extends WriteSubject {
  readonly kind: 'write-failed'
  readonly error: SkeinError
}

export interface StreamAddress {
  readonly target: Target
  readonly token: string | undefined
}

export interface SessionOptions {
  readonly dial: Dial
  /** A unique id by which the node recognizes this client's writes on any connection. */
  readonly session: string
  /** Called before each dial, since the address may change. */
  resolveAddress(): Promise<StreamAddress>
  onEvent(event: ClientEvent): void
  /** Returns a number from 0 to 1. */
  random(): number
}

/**
 * The backoff between attempts to reconnect. It starts short, because a restarted node is back within tenths of a
 * second. It then grows, so that a dead host is not dialled constantly. Untuned.
 */
const initialBackoffMs = 50
const maxBackoffMs = 1_000
const dialTimeoutMs = 10_000
/** How long to wait for the response to a cancelled request, which normally arrives immediately. Untuned. */
const cancelTimeoutMs = 2_000
/**
 * Once this many requests are queued, they are sent without waiting for the end of the tick. Processing that many
 * requests costs far more than an extra frame. Untuned.
 */
const eagerFlushRequests = 32
/** Maximum size of one request. It leaves room in the frame for the control message that identifies the session. */
const maxRequestBytes = limits.streamMessageBytes - 512

export class Session implements WatchHost {
  /** Set if the client has other nodes, to which requests can follow a `not_held` error. */
  router: HolderRouter | undefined = undefined
  /** Whether the first attempt to connect has succeeded or failed. */
  hasDialled = false
  readonly #firstDial: PromiseWithResolvers<void> = Promise.withResolvers<void>()
  readonly #options: SessionOptions
  readonly #requests = new Requests()
  readonly #watches = new Set<WatchListener>()
  /** Watches by their ids on this connection. */
  readonly #watchesById = new Map<number, WatchListener>()
  #link: Link | undefined = undefined
  #state: 'dialling' | 'connected' | 'disconnected' | 'rejected' | 'closed' = 'disconnected'
  /** While closing, the session rejects new requests and drains those in flight. */
  #isClosing = false
  #node: string | undefined = undefined
  /** How far the node's clock is ahead of the local one. */
  #clockOffsetMs = 0
  #failures = 0
  #redial: Timer | undefined = undefined
  #isFlushScheduled = false
  /** True once the session id has been sent over the current connection. */
  #isSessionAnnounced = false
  #throttledUntilMs = 0
  #readers = 0
  #lastCapacityWait: Promise<void> = Promise.resolve()
  #waiters: { readonly isDone: () => boolean; readonly resolve: () => void }[] = []

  constructor(options: SessionOptions) {
    this.#options = options
  }

  get state(): 'connected' | 'disconnected' | 'closed' {
    if (this.#isClosing) return 'closed'
    return this.#state === 'connected' ? 'connected' : 'disconnected'
  }

  get node(): string | undefined {
    return this.#node
  }

  get pending(): number {
    return this.#requests.size
  }

  /** Resolves when `hasDialled` becomes true. */
  get firstDial(): Promise<void> {
    return this.#firstDial.promise
  }

  emit(event: ClientEvent): void {
    if (event.kind !== 'write-failed') {
      this.hasDialled = true
      this.#firstDial.resolve()
    }
    this.#options.onEvent(event)
  }

  /** The node's time, which decides whether a claim has expired. */
  now(): number {
    return Date.now() + this.#clockOffsetMs
  }

  // Connections

  dial(): void {
    if (this.#state !== 'disconnected' && this.#state !== 'rejected') return
    this.#state = 'dialling'
    clearTimeout(this.#redial)
    this.#options
      .resolveAddress()
      .then(({ target, token }) => {
        if (this.#state === 'dialling') this.#open(target, token)
      })
      .catch((error: unknown) => this.#onDisconnected(asError(error)))
  }

  #open(target: Target, token: string | undefined): void {
    const link: Link = new Link(this.#options.dial, target, token, dialTimeoutMs, {
      received: (messages) => this.#link === link && this.#onMessages(messages),
      drained: () => this.#link === link && this.#scheduleFlush(),
      ended: (error) => this.#link === link && this.#onLinkLost(error),
    })
    this.#link = link
    this.#isSessionAnnounced = false
    this.#updateKeepAlive()
  }

  #onConnected(node: string): void {
    if (this.#state === 'connected') return
    const isAnother = this.#node !== undefined && node !== this.#node
    this.#node = node
    this.#failures = 0
    if (isAnother) {
      const message = `the client reconnected to a different node, ${node}, which may not have this write`
      for (const request of this.#requests.takeAll(({ kind, wasSent }) => kind === 'write' && wasSent)) {
        fail(request, new SkeinError('outcome_unknown', message))
      }
    }
    for (const watch of this.#watches) watch.up()
    // Each watch has just queued its subscription request. `requeue` moves these requests ahead of the queued writes,
    // so that a watch sees every write made after the watch was created. This must happen before the state becomes
    // `connected`, which allows sending.
    this.#requests.requeue([])
    this.#state = 'connected'
    this.emit({ kind: 'connected', node })
    this.#wakeWaiters()
    this.#scheduleFlush()
  }

  #onLinkLost(error: SkeinError): void {
    this.#link?.close()
    this.#link = undefined
    this.#requests.lost()
    this.#watchesById.clear()
    for (const watch of this.#watches) watch.down()
    this.#onDisconnected(error)
  }

  #onDisconnected(error: SkeinError): void {
    if (this.#state === 'closed') return
    // If an open stream loses its token, the token function may have a new one. Otherwise the next dial is rejected.
    const hasLostToken = this.#state === 'connected' && error.code === 'unauthenticated'
    const isPermanent = !error.retryable && !hasLostToken
    this.#state = isPermanent ? 'rejected' : 'disconnected'
    this.emit({ kind: 'disconnected', error })
    if (isPermanent) {
      for (const request of this.#requests.takeAll(() => true)) fail(request, error)
      for (const watch of this.#watches) watch.fail(error)
      this.#wakeWaiters()
      return
    }
    const backoffMs = Math.min(maxBackoffMs, initialBackoffMs * 2 ** Math.min(this.#failures++, 16))
    const waitMs = backoffMs * (0.5 + 0.5 * this.#options.random())
    this.#redial = setTimeout(() => this.dial(), waitMs)
    this.#updateKeepAlive()
  }

  // Requests

  /**
   * Sends a request and resolves with the response. `isCancelled` selects what happens when `signal` aborts.
   *
   * If false, the promise rejects at once, although the node may still execute a request that was already sent.
   *
   * If true, the client asks the node to stop waiting, and still delivers the node's response. Use this if the node may
   * already have assigned something to the caller, such as a task.
   */
  request(
    message: Readonly<Record<string, unknown>>,
    kind: RequestKind,
    signal?: AbortSignal,
    isCancelled: boolean = false,
  ): Promise<unknown> {
    return new Promise((resolve, reject) => {
      if (signal?.aborted === true) throw abortedError(signal)
      let stop: (() => void) | undefined
      let cancelTimer: ReturnType<typeof setTimeout> | undefined
      const request = this.send(message, kind, (outcome) => {
        if (stop !== undefined) signal?.removeEventListener('abort', stop)
        clearTimeout(cancelTimer)
        if (outcome.kind === 'ok') resolve(outcome.ok)
        else reject(outcome.error)
      })
      if (signal === undefined) return
      const drop = (): void => {
        // A request that is no longer queued here has been forwarded to a holder. Its response is then ignored.
        this.#requests.drop(request.id)
        const isOutcomeUnknown = kind === 'write' && request.wasSent
        reject(
          isOutcomeUnknown
            ? new SkeinError('outcome_unknown', 'the write was aborted after it was sent, so it may have been applied')
            : abortedError(signal),
        )
        this.#wakeWaiters()
      }
      stop = (): void => {
        if (!isCancelled || !request.wasSent || this.#state !== 'connected' || this.#isClosing) return drop()
        this.send({ do: 'cancel', request: request.id }, 'connection', () => undefined)
        cancelTimer = setTimeout(drop, cancelTimeoutMs)
      }
      signal.addEventListener('abort', stop, { once: true })
    })
  }

  #checkOpen(): void {
    if (this.#isClosing) throw new SkeinError('closed', 'the client is closed')
  }

  /**
   * Throws `closed` or `busy` if the session cannot accept another request. Unlike `send`, does not check a request's
   * size.
   */
  check(): void {
    this.#checkOpen()
    this.#requests.check()
  }

  /**
   * Queues a request. Throws `busy` if too many requests are pending, `too_large` if this one does not fit in a
   * message, and `closed` once the session is closed.
   */
  send(
    message: Readonly<Record<string, unknown>>,
    kind: RequestKind,
    settle: (outcome: RequestOutcome) => void,
  ): Request {
    this.#checkOpen()
    const id = this.#requests.nextId()
    const text = `{"id":${id},${JSON.stringify(message).slice(1)}`
    // Reject an oversized request here, because the node would close the connection each time the request was sent.
    if (
      (3 * text.length > maxRequestBytes && utf8Length(text) > maxRequestBytes) ||
      countJsonParts(text) > limits.requestParts
    )
      throw tooLarge(message, text)
    const request = this.#requests.add({ id, text, kind, settle, write: message['once'] as number | undefined })
    this.#sendSoon(this.#requests.unsent >= eagerFlushRequests)
    return request
  }

  /**
   * Queues a single-entry write, given as the JSON text `row`. It shares one request with adjacent writes that have the
   * same `head` (the JSON of their space and settings).
   */
  batch(head: string, row: string): ClientReceipt<unknown> {
    this.#checkOpen()
    const receipt = this.#requests.batch(head, row, (id, write) => new WriteGroup(this, head, id, write))
    this.#sendSoon(!this.#requests.isBatching)
    return receipt
  }

  /** Queues a request that was made before: to learn whether its writes are durable yet, or on behalf of another session. */
  resend(request: (id: number) => NewRequest): void {
    this.#requests.add(request(this.#requests.nextId()))
    this.#sendSoon(false)
  }

  #sendSoon(isBatchReady: boolean): void {
    if (this.#state === 'rejected') this.dial()
    this.#updateKeepAlive()
    // Send a complete batch now, so that the node can process it while the application creates further requests.
    if (isBatchReady && this.#throttledUntilMs < performance.now()) this.#flush()
    else this.#scheduleFlush()
  }

  /** Schedules a flush, so that requests from the same tick of the event loop share a frame. */
  #scheduleFlush(): void {
    if (this.#isFlushScheduled || this.#state !== 'connected') return
    this.#isFlushScheduled = true
    const delayMs = this.#throttledUntilMs - performance.now()
    const flush = (): void => {
      this.#isFlushScheduled = false
      this.#flush()
    }
    if (delayMs > 0) setTimeout(flush, delayMs)
    else afterTick(flush)
  }

  #flush(): void {
    const link = this.#link
    if (link === undefined || this.#state !== 'connected') return
    while (!link.isFull) {
      const frame = this.#requests.frame()
      if (frame === '') return
      const control = this.#controlMessage()
      link.send(control === '' ? frame : `[${control},${frame.slice(1)}`)
    }
  }

  /**
   * Returns the control message that identifies the session and tells the node which stored responses it may discard.
   * Empty if there is nothing new to send over this connection.
   */
  #controlMessage(): string {
    const confirmed = this.#requests.confirmed()
    if (confirmed === undefined) return ''
    const { session } = this.#options
    if (this.#isSessionAnnounced) return `{"id":${this.#requests.nextId()},"do":"confirm","upTo":${confirmed}}`
    this.#isSessionAnnounced = true
    return JSON.stringify({ id: this.#requests.nextId(), do: 'session', session, confirmed })
  }

  nextWrite(): number {
    return this.#requests.nextWrite()
  }

  #onMessages(messages: readonly ServerMessage[]): void {
    const retryIds: number[] = []
    let isClosing = false
    for (const message of messages) {
      const { id, problem, watch } = message
      if (id !== undefined) {
        const code = problem?.code
        const retryMs = retryDelayOf(problem)
        if (code === 'closed') isClosing = true
        else if (retryMs !== undefined) {
          retryIds.push(id)
          this.#throttledUntilMs = performance.now() + retryMs
        } else this.#onResponse(id, message)
      } else if (watch !== undefined) this.#onWatchMessage(watch, message)
      else if (typeof message.hello?.node === 'string') {
        const { node, at } = message.hello
        this.#clockOffsetMs = typeof at === 'number' ? at - Date.now() : 0
        this.#onConnected(node)
      }
    }
    if (retryIds.length > 0) this.#requests.requeue(retryIds)
    this.#wakeWaiters()
    if (isClosing) this.#onLinkLost(new SkeinError('peer_lost', 'the node is closing'))
    else this.#scheduleFlush()
  }

  #onResponse(id: number, { ok, problem }: ServerMessage): void {
    const isDurable = (ok as { readonly durable?: unknown } | undefined)?.durable !== false
    const status = problem !== undefined ? 'rejected' : isDurable ? 'durable' : 'not durable yet'
    const request = this.#requests.onResponse(id, status, rejectedWritesOf(ok).size)
    if (request === undefined) return
    if (problem === undefined) request.settle({ kind: 'ok', ok })
    else this.#onRejected(request, errorOf(problem))
  }

  #onRejected(request: Request, error: SkeinError): void {
    if (error.code !== 'not_held' || request.kind === 'connection') return request.settle({ kind: 'failed', error })
    // The node may have applied an earlier attempt of this write before it dropped the space.
    if (request.kind === 'write' && request.isRepeated) return fail(request, error)
    if (this.router === undefined || request.isForwarded === true) return request.settle({ kind: 'failed', error })
    this.router.forward(this, request, error)
  }

  findHolder(error: SkeinError, use: (holder: WatchHost | undefined) => void): void {
    if (this.router === undefined) use(undefined)
    else this.router.follow(this, error, (holder) => use(holder?.state === 'closed' ? undefined : holder))
  }

  #wakeWaiters(): void {
    this.#updateKeepAlive()
    const waiters = this.#waiters
    if (waiters.length === 0) return
    this.#waiters = []
    for (const waiter of waiters) {
      if (waiter.isDone()) waiter.resolve()
      else this.#waiters.push(waiter)
    }
  }

  /** Resolves once the condition holds. It is checked after each response and each new connection. */
  #until(isDone: () => boolean): Promise<void> {
    if (isDone()) return Promise.resolve()
    return new Promise((resolve) => this.#waiters.push({ isDone, resolve }))
  }

  connected(): Promise<void> {
    return this.#until(() => this.#state === 'connected')
  }

  /**
   * Resolves when another request would be accepted. Waiters resolve one at a time, so that each can use the free
   * capacity before the next one checks.
   */
  waitForCapacity(): Promise<void> {
    return (this.#lastCapacityWait = this.#lastCapacityWait.then(async () => {
      await new Promise<void>(afterPromises)
      await this.#until(() => !this.#requests.isFull)
    }))
  }

  /** Resolves when every request so far has received a response. */
  flush(): Promise<void> {
    this.#requests.endGroup()
    const last = this.#requests.nextId()
    return this.#until(() => this.#requests.oldest > last)
  }

  // Watches

  /** Registers a watch to be notified when connections open and close. */
  addWatch(watch: WatchListener): void {
    this.#checkOpen()
    this.#watches.add(watch)
    if (this.#state === 'connected') watch.up()
    else if (this.#state === 'rejected') this.dial()
  }

  removeWatch(watch: WatchListener): void {
    this.#watches.delete(watch)
  }

  /** Returns the watch's id on this connection. */
  beginWatch(watch: WatchListener, message: Readonly<Record<string, unknown>>): number {
    const request = this.send(message, 'connection', (outcome) => {
      if (outcome.kind === 'failed') this.#watchesById.delete(request.id)
      watch.begun(request.id, outcome)
    })
    this.#watchesById.set(request.id, watch)
    return request.id
  }

  endWatch(id: number): void {
    this.#watchesById.delete(id)
    if (this.#link !== undefined && !this.#isClosing) {
      this.send({ do: 'unwatch', watch: id }, 'connection', () => undefined)
    }
  }

  #onWatchMessage(id: number, { event, like, rows, end, problem }: ServerMessage): void {
    const watch = this.#watchesById.get(id)
    if (watch === undefined) return
    if (like !== undefined && rows !== undefined) for (const row of rows) watch.onEvent(eventOf(like, row))
    else if (event !== undefined) watch.onEvent(event)
    else if (end !== undefined) {
      this.#watchesById.delete(id)
      watch.ended(end, problem === undefined ? undefined : errorOf(problem))
    }
  }

  /** Keeps the process alive while a reader awaits an event. */
  reading(isReading: boolean): void {
    this.#readers += isReading ? 1 : -1
    this.#updateKeepAlive()
  }

  #updateKeepAlive(): void {
    const isBusy = this.#readers > 0 || this.#requests.size > 0 || this.#waiters.length > 0
    this.#link?.setRef(isBusy)
    keepAlive(this.#redial, isBusy)
  }

  // Shutdown

  /** Rejects new requests, waits up to `timeoutMs` for those in flight, and fails the rest. */
  async close(timeoutMs: number): Promise<void> {
    if (!this.#isClosing) {
      this.#isClosing = true
      for (const watch of this.#watches) watch.close()
      const deadline = Promise.withResolvers<void>()
      const timer = setTimeout(deadline.resolve, Math.min(timeoutMs, maxTimerMs))
      await Promise.race([this.#until(() => this.#requests.size === 0), deadline.promise])
      clearTimeout(timer)
      for (const request of this.#requests.takeAll(() => true)) {
        fail(request, new SkeinError('closed', 'the client was closed before the request was sent'))
      }
      const control = this.#state === 'connected' ? this.#controlMessage() : ''
      if (control !== '') this.#link?.send(`[${control}]`)
      this.#state = 'closed'
      clearTimeout(this.#redial)
      this.#link?.close()
      this.#link = undefined
      this.#wakeWaiters()
    }
    await this.#until(() => this.#state === 'closed')
  }
}

/**
 * Fails a request. If it is a write that was already sent, it fails with `outcome_unknown` regardless of `error`,
 * because the node may have applied it.
 */
function fail({ kind, wasSent, settle }: Request, error: SkeinError): void {
  const isOutcomeUnknown = kind === 'write' && wasSent && error.code !== 'outcome_unknown'
  settle({
    kind: 'failed',
    error: isOutcomeUnknown
      ? new SkeinError('outcome_unknown', `the write was sent, but got no response: ${error.message}`, {}, error)
      : error,
  })
}

/**
 * Counts the object fields and array items in a JSON text. Returns 0 without counting if the text is too short to
 * exceed `limits.requestParts`.
 */
function countJsonParts(text: string): number {
  if (text.length <= limits.requestParts) return 0
  return text.replaceAll(/"[^"\\]*(?:\\.[^"\\]*)*"/g, '').replaceAll(/[^,[{]+/g, '').length
}

function tooLarge({ space, key }: Readonly<Record<string, unknown>>, text: string): SkeinError {
  const error = new SkeinError(
    'too_large',
    `a request of ${text.length} characters is too large for one message, or has too many fields and items`,
  )
  return typeof space === 'string' && typeof key === 'string' ? withEntryContext(error, 'entry', key, space) : error
}

function abortedError(signal: AbortSignal): SkeinError {
  return new SkeinError('aborted', 'the call was aborted', {}, signal.reason)
}

function asError(error: unknown): SkeinError {
  return error instanceof SkeinError ? error : new SkeinError('peer_unreachable', String(error), {}, error)
}

function retryDelayOf(problem: ServerMessage['problem']): number | undefined {
  if (problem?.code !== 'rate_limited' && problem?.code !== 'catching_up') return undefined
  const { retryAfterMs } = (problem.details ?? {}) as { readonly retryAfterMs?: unknown }
  return typeof retryAfterMs === 'number' ? Math.min(Math.max(1, retryAfterMs), limits.waitMs) : undefined
}
