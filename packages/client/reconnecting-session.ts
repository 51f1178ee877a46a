/**
 * The state of a client across connections. The session redials with jittered exponential backoff, batches queued
 * requests into as few frames as possible, delivers responses, and resumes watches where they left off.
 *
 * No write is applied twice. Writes carry sequence numbers, and the node stores each response in the same batch as the
 * write, until the client confirms it. A resent write gets the stored response. This holds only at the node that
 * received the write: if the client reconnects to a different node, writes that were sent but got no response fail as
 * `unanswered`, and requests that were never sent go to the new node.
 */
import { utf8Length } from '../../src/base/bytes.ts'
import { SkeinError } from '../../src/base/errors.ts'
import { limits } from '../../src/base/limits.ts'
import { withEntryContext } from '../../src/base/located.ts'
import { maxTimerMs } from '../../src/base/waiting/safe-within.ts'
import { afterPromises, afterTurn, keepAlive, type Timer } from '../../src/base/waiting/timers.ts'
import { Link, errorOf, type Dial, type ServerMessage, type Target } from './link.ts'
import { Requests, type NewRequest, type RequestOutcome, type Request, type RequestKind } from './requests.ts'
import { WriteGroup, rejectedWritesOf, type WriteSubject } from './pending-writes.ts'
import type { ClientReceipt } from './receipt.ts'
import { eventOf } from './event-rows.ts'
import type { WatchHost, WatchListener } from './link-watch.ts'

export type ClientEvent =
  | { readonly kind: 'connected'; readonly node: string }
  /** The connection was lost. Requests keep waiting, and the client redials. */
  | { readonly kind: 'away'; readonly error: SkeinError }
  | UnobservedFailure

/** A write failed, and the application does not observe its receipt. */
interface UnobservedFailure extends WriteSubject {
  readonly kind: 'unseen'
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
  where(): Promise<StreamAddress>
  tell(event: ClientEvent): void
  /** Returns a number from 0 to 1. */
  random(): number
}

/** A restarted process is back within tenths of a second, while a dead host need not be dialled constantly. Untuned. */
const initialBackoffMs = 50
const maxBackoffMs = 1_000
const dialTimeoutMs = 10_000
/** How long to wait for the response to a cancelled request, which normally arrives immediately. Untuned. */
const cancelTimeoutMs = 2_000
/**
 * Once this many requests are queued, they are sent without waiting for the end of the tick. Untuned; their cost dwarfs
 * the overhead of a frame.
 */
const eagerFlushRequests = 32
/** Leaves room for the message that identifies the session. */
const maxRequestBytes = limits.streamMessageBytes - 512

export class Session implements WatchHost {
  readonly #options: SessionOptions
  readonly #requests = new Requests()
  readonly #watches = new Set<WatchListener>()
  /** Watches by their ids on this connection. */
  readonly #watchesById = new Map<number, WatchListener>()
  #link: Link | undefined = undefined
  #state: 'dialling' | 'connected' | 'away' | 'refused' | 'closed' = 'away'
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

  get state(): 'connected' | 'away' | 'closed' {
    if (this.#isClosing) return 'closed'
    return this.#state === 'connected' ? 'connected' : 'away'
  }

  get node(): string | undefined {
    return this.#node
  }

  get waiting(): number {
    return this.#requests.size
  }

  tell(event: ClientEvent): void {
    this.#options.tell(event)
  }

  /** The node's time, which decides whether a claim has expired. */
  now(): number {
    return Date.now() + this.#clockOffsetMs
  }

  // Connections

  dial(): void {
    if (this.#state !== 'away' && this.#state !== 'refused') return
    this.#state = 'dialling'
    clearTimeout(this.#redial)
    this.#options
      .where()
      .then(({ target, token }) => {
        if (this.#state === 'dialling') this.#open(target, token)
      })
      .catch((error: unknown) => this.#onDisconnected(asError(error)))
  }

  #open(target: Target, token: string | undefined): void {
    const link: Link = new Link(this.#options.dial, target, token, dialTimeoutMs, {
      said: (messages) => this.#link === link && this.#onMessages(messages),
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
      const message = `node ${node} answers now, and may not know of it`
      for (const request of this.#requests.takeAll(({ what, wasSent }) => what === 'write' && wasSent)) {
        fail(request, new SkeinError('unanswered', message))
      }
    }
    for (const watch of this.#watches) watch.up()
    // Queue watches first, so that they see the writes made after them. Nothing may be sent before this point.
    this.#requests.again([])
    this.#state = 'connected'
    this.tell({ kind: 'connected', node })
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
    const isPermanent = !error.retryable
    this.#state = isPermanent ? 'refused' : 'away'
    this.tell({ kind: 'away', error })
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
   * Sends a request and resolves with the response. A request that is aborted after it was sent may still be executed.
   * With `isCancelled`, an abort instead tells the node to stop waiting, and its response is still delivered, since the
   * node may already have handed something out.
   */
  ask(
    message: Readonly<Record<string, unknown>>,
    what: RequestKind,
    signal?: AbortSignal,
    isCancelled: boolean = false,
  ): Promise<unknown> {
    return new Promise((resolve, reject) => {
      if (signal?.aborted === true) throw abortedError(signal)
      let stop: (() => void) | undefined
      let cancelTimer: ReturnType<typeof setTimeout> | undefined
      const request = this.send(message, what, (outcome) => {
        if (stop !== undefined) signal?.removeEventListener('abort', stop)
        clearTimeout(cancelTimer)
        if (outcome.kind === 'ok') resolve(outcome.ok)
        else reject(outcome.error)
      })
      if (signal === undefined) return
      const drop = (): void => {
        if (this.#requests.drop(request.id) === undefined) return
        const isOutcomeUnknown = what === 'write' && request.wasSent
        reject(
          isOutcomeUnknown
            ? new SkeinError('unanswered', 'the write was aborted after it was sent, so it may have been applied')
            : abortedError(signal),
        )
        this.#wakeWaiters()
      }
      stop = (): void => {
        if (!isCancelled || !request.wasSent || this.#state !== 'connected' || this.#isClosing) return drop()
        this.send({ do: 'cancel', request: request.id }, 'of-the-link', () => undefined)
        cancelTimer = setTimeout(drop, cancelTimeoutMs)
      }
      signal.addEventListener('abort', stop, { once: true })
    })
  }

  #checkOpen(): void {
    if (this.#isClosing) throw new SkeinError('closed', 'the client is closed')
  }

  /** Throws the errors that `send` would throw for a small request. */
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
    what: RequestKind,
    settle: (outcome: RequestOutcome) => void,
  ): Request {
    this.#checkOpen()
    const id = this.#requests.nextId()
    const text = `{"id":${id},${JSON.stringify(message).slice(1)}`
    // The node would close the connection at each attempt to send it.
    if (
      (3 * text.length > maxRequestBytes && utf8Length(text) > maxRequestBytes) ||
      countJsonParts(text) > limits.requestParts
    )
      throw tooLarge(message, text)
    const request = this.#requests.add({ id, text, what, settle, write: message['once'] as number | undefined })
    this.#sendSoon(this.#requests.unsent >= eagerFlushRequests)
    return request
  }

  /** Queues a write, batching it with adjacent writes that have the same `head`. */
  gather(head: string, row: string): ClientReceipt<unknown> {
    this.#checkOpen()
    const receipt = this.#requests.gather(head, row, (id, write) => new WriteGroup(this, head, id, write))
    this.#sendSoon(!this.#requests.isGathering)
    return receipt
  }

  /** Resends a group of writes to learn whether it is durable yet. */
  askAgain(request: (id: number) => NewRequest): void {
    this.#requests.add(request(this.#requests.nextId()))
    this.#sendSoon(false)
  }

  #sendSoon(isBatchReady: boolean): void {
    if (this.#state === 'refused') this.dial()
    this.#updateKeepAlive()
    // The node can start on these while the rest are still being created.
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
    else afterTurn(flush)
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
    if (retryIds.length > 0) this.#requests.again(retryIds)
    this.#wakeWaiters()
    if (isClosing) this.#onLinkLost(new SkeinError('peer_lost', 'the node is closing'))
    else this.#scheduleFlush()
  }

  #onResponse(id: number, { ok, problem }: ServerMessage): void {
    const isDurable = (ok as { readonly durable?: unknown } | undefined)?.durable !== false
    const status = problem !== undefined ? 'refused' : isDurable ? 'durable' : 'not durable yet'
    const request = this.#requests.answered(id, status, rejectedWritesOf(ok).size)
    if (request === undefined) return
    if (problem === undefined) request.settle({ kind: 'ok', ok })
    else request.settle({ kind: 'failed', error: errorOf(problem) })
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
  room(): Promise<void> {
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
    else if (this.#state === 'refused') this.dial()
  }

  removeWatch(watch: WatchListener): void {
    this.#watches.delete(watch)
  }

  /** Returns the watch's id on this connection. */
  beginWatch(watch: WatchListener, message: Readonly<Record<string, unknown>>): number {
    const request = this.send(message, 'of-the-link', (outcome) => {
      if (outcome.kind === 'failed') this.#watchesById.delete(request.id)
      watch.begun(request.id, outcome)
    })
    this.#watchesById.set(request.id, watch)
    return request.id
  }

  endWatch(id: number): void {
    this.#watchesById.delete(id)
    if (this.#link !== undefined && !this.#isClosing) {
      this.send({ do: 'unwatch', watch: id }, 'of-the-link', () => undefined)
    }
  }

  #onWatchMessage(id: number, { event, like, rows, end, problem }: ServerMessage): void {
    const watch = this.#watchesById.get(id)
    if (watch === undefined) return
    if (like !== undefined && rows !== undefined) for (const row of rows) watch.told(eventOf(like, row))
    else if (event !== undefined) watch.told(event)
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
    this.#link?.want(isBusy)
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
        fail(request, new SkeinError('closed', 'the client was closed before it was sent'))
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

/** Fails a request. A write that was sent may have been applied whatever the cause, so it fails as `unanswered`. */
function fail({ what, wasSent, settle }: Request, error: SkeinError): void {
  const isOutcomeUnknown = what === 'write' && wasSent && error.code !== 'unanswered'
  settle({
    kind: 'failed',
    error: isOutcomeUnknown
      ? new SkeinError('unanswered', `the write was sent, but not answered: ${error.message}`, {}, error)
      : error,
  })
}

/** Counts the fields and items of a JSON text. Returns 0 if the text is too short to exceed the limit. */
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
  if (problem?.code !== 'rate_limited') return undefined
  const { retryAfterMs } = (problem.details ?? {}) as { readonly retryAfterMs?: unknown }
  return typeof retryAfterMs === 'number' ? Math.min(Math.max(1, retryAfterMs), limits.waitMs) : undefined
}
