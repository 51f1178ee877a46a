/**
 * The state of a client across connections. The session moves to the next of its nodes when one fails, batches queued
 * requests into as few frames as possible, delivers responses, and resumes watches where they left off.
 *
 * No write is applied twice. Writes carry sequence numbers. The node stores each response atomically with the write,
 * and keeps it until the client confirms that it will not resend the write. A resent write gets the stored response,
 * even if that is a rejection. Only the node that received a write has that response. If the client reconnects to a different node, writes that were
 * sent but got no response therefore fail as `outcome_unknown`. Requests that were never sent go to the new node, and
 * so do those that a closing node has not started.
 *
 * A write that was given up must not run after the client's later writes, as it would on a frozen node that wakes. Each
 * write to entries therefore has a deadline, and the client uses another node only once those deadlines have passed.
 *
 * No request waits forever for a node. A node sends something every second, so a silent one has failed, even if its
 * connection is still open. A request fails once it has waited `timeoutMs` without any node that could answer it.
 */
import { jsonOf, limits, SkeinError } from '@skein/core/base'
import {
  afterPromises,
  afterTick,
  keepAlive,
  maxTimerMs,
  utf8Length,
  withEntryContext,
  type Timer,
} from '@skein/core/primitives'
import { writesWithDeadline } from './generated-operations.ts'
import { Link, errorOf, type Dial, type ServerMessage, type ServerHello } from './stream-connection.ts'
import {
  isBoundToNode,
  Requests,
  type NewRequest,
  type QueuedGroup,
  type RequestOutcome,
  type Request,
  type RequestKind,
} from './request-queue.ts'
import { NodeRotation, type ResolveAddress, type StreamAddress } from './node-rotation.ts'
import type { OwnWrites } from './own-writes.ts'
import type { WatchHost, WatchListener } from './reconnecting-watch.ts'
import type { EntryChanged, OriginId } from '@skein/core'
import type { EventHead, EventRow } from '@skein/core/plugin'

export type ClientEvent =
  | { readonly kind: 'connected'; readonly node: string }
  /** The connection was lost, or a dial has failed. Requests keep waiting, and the client dials again. */
  | { readonly kind: 'disconnected'; readonly error: SkeinError }

/** Moves requests between the sessions of one client. `HolderRouter` implements it, and documents the methods. */
export interface SessionRouter {
  sessionFor(space: string): Session
  holderOf(space: string): Session | undefined
  holders(): Promise<readonly Session[]>
  follow(from: Session, error: SkeinError, use: (holder: Session | undefined) => void): void
  forward(from: Session, request: Request, error: SkeinError): void
  withdraw(holder: Session, requests: readonly Request[]): void
  close(timeoutMs: number): Promise<void>
}

export interface SessionOptions {
  readonly dial: Dial
  /** A unique id by which the node recognizes this client's writes on any connection. */
  readonly session: string
  /** The nodes, in the order in which they are tried. */
  readonly nodes: readonly ResolveAddress[]
  /** How long a request waits for a node that can answer it. */
  readonly timeoutMs: number
  /** Set on a session with a holder of spaces that the client's main session cannot serve. */
  readonly main?: Session
  /** Keeps read-your-writes across a change of node. A client's sessions share it, and the console needs none. */
  readonly ownWrites?: OwnWrites
  /** Returns the text of a request for the node that has sent this greeting, if that can differ between nodes. */
  readonly textOf?: (request: Request, hello: ServerHello) => string
  /** Called before a request fails because its space was deleted. */
  readonly onSpaceDeleted?: (space: string) => void
  onEvent(event: ClientEvent): void
  /** Returns a number from 0 to 1. */
  random(): number
}

/**
 * The session's clock advances by this much at each firing of a timer. It therefore stands still while the process is
 * blocked or suspended, which must not count as silence of the node.
 */
const tickMs = 250
/**
 * A node has failed after this much silence, if the client has another to move to. That is one missed keepalive, with
 * a margin. Without another node, the client waits for `timeoutMs`, within these bounds.
 */
const minSilenceMs = 2.25 * limits.streamKeepaliveMs
const maxSilenceMs = 30_000
/** How long a request waits for a node that is catching up, if the client has another to move to. */
const catchUpPatienceMs = 1_000
/** The delay before a late write is resent, in which the responses to the requests behind it arrive. */
const lateRetryMs = 50
/** How long to wait for the response to a cancelled request, which normally arrives immediately. */
const cancelTimeoutMs = 2_000
/**
 * Once this many requests are queued, they are sent without waiting for the end of the tick. Processing that many
 * requests costs far more than an extra frame.
 */
const eagerFlushRequests = 32
/**
 * How long a batch of writes may keep growing while the previous batch awaits its response, as in Nagle's algorithm.
 * Batches thus grow when the node falls behind, which lowers its cost per write. A lone write never waits. The limit
 * bounds the added delay if the node is distant or its disk is stuck. See docs/internals/decisions/client.md#batches.
 */
const maxHoldMs = 10
/** Maximum size of one request. It leaves room in the frame for the control message that identifies the session. */
const maxRequestBytes = limits.requestBytes - 512

export class Session implements WatchHost {
  /** Set if the client has other nodes, to which requests can follow a `not_held` error. */
  router: SessionRouter | undefined = undefined
  /** The client's main session. The failures below are shared with it. */
  readonly main: Session
  readonly unawaited: UnawaitedFailures
  readonly ownWrites: OwnWrites | undefined
  /** Whether the first attempt to connect has succeeded or failed. */
  hasDialled = false
  readonly #firstDial: PromiseWithResolvers<void> = Promise.withResolvers<void>()
  readonly #options: SessionOptions
  readonly #nodes: NodeRotation
  readonly #requests = new Requests(() => this.#nowMs)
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
  #hello: ServerHello = {}
  /** When the current link last had traffic. Deadlines need real time, so this and the next are by `performance.now`. */
  #heardRealMs = 0
  /** Until when a node may still apply a write that was sent over a lost connection. */
  #lostDeadlineMs = 0
  #ticker: Timer | undefined = undefined
  #nowMs = 0
  /** When the current link was opened or last had traffic. */
  #heardMs = 0
  /** When a connected node last had traffic. */
  #servedMs = 0
  #connectedMs = 0
  #redial: Timer | undefined = undefined
  #isFlushScheduled = false
  #holdTimer: Timer | undefined = undefined
  /** True once the session id has been sent over the current connection. */
  #isSessionAnnounced = false
  #throttledUntilMs = 0
  #readers = 0
  #lastCapacityWait: Promise<void> = Promise.resolve()
  #waiters: { readonly isDone: () => boolean; readonly resolve: () => void }[] = []

  constructor(options: SessionOptions) {
    this.#options = options
    this.#nodes = new NodeRotation(options.nodes)
    this.main = options.main ?? this
    this.unawaited = options.main?.unawaited ?? new UnawaitedFailures()
    this.ownWrites = options.ownWrites
  }

  get state(): 'connected' | 'disconnected' | 'closed' {
    if (this.#isClosing) return 'closed'
    return this.#state === 'connected' ? 'connected' : 'disconnected'
  }

  get node(): string | undefined {
    return this.#node
  }

  /** The greeting of the node that was connected last. */
  get hello(): ServerHello {
    return this.#hello
  }

  get pending(): number {
    return this.#requests.size
  }

  /** Resolves when `hasDialled` becomes true. */
  get firstDial(): Promise<void> {
    return this.#firstDial.promise
  }

  /** True if all nodes have refused the client. Its next request dials them again. */
  get isRejected(): boolean {
    return this.#state === 'rejected'
  }

  /** The error for a call that has waited `timeoutMs` for a node. */
  timeoutError(): SkeinError {
    return this.#nodes.timeoutError(this.#options.timeoutMs)
  }

  #emit(event: ClientEvent): void {
    this.hasDialled = true
    this.#firstDial.resolve()
    this.#options.onEvent(event)
  }

  /** The node's time, which decides whether a claim has expired. */
  now(): number {
    return Date.now() + this.#clockOffsetMs
  }

  // Connections

  dial(): void {
    if (this.#state !== 'disconnected' && this.#state !== 'rejected') return
    if (this.#state === 'rejected') this.#nodes.reset()
    this.#state = 'dialling'
    clearTimeout(this.#redial)
    this.#ticker ??= setInterval(() => this.#tick(), tickMs)
    keepAlive(this.#ticker, false)
    this.#nodes
      .resolveAddress()
      .then((address) => {
        if (this.#state === 'dialling') this.#open(address)
      })
      .catch((error: unknown) => this.#onDisconnected(asError(error), 'next node'))
  }

  #open({ target, token }: StreamAddress): void {
    this.#heardMs = this.#nowMs
    const link: Link = new Link(this.#options.dial, target, token, {
      heard: () => this.#link === link && this.#onHeard(),
      received: (messages) => this.#link === link && this.#onMessages(messages),
      drained: () => this.#link === link && this.#scheduleFlush(),
      ended: (error) => this.#link === link && this.#onLinkEnded(error),
    })
    this.#link = link
    this.#isSessionAnnounced = false
    this.#updateKeepAlive()
  }

  #onHeard(): void {
    this.#heardMs = this.#nowMs
    this.#heardRealMs = performance.now()
    if (this.#state === 'connected') this.#servedMs = this.#nowMs
  }

  get #hasOtherNodes(): boolean {
    return this.#nodes.size > 1 || this.main !== this
  }

  /** Gives up a silent node, and fails the requests that have waited too long for any node. */
  #tick(): void {
    const { timeoutMs } = this.#options
    this.#nowMs += tickMs
    // The limit grows with each round in which no node answered in time, because they may all be slow.
    const patienceMs = this.#hasOtherNodes ? minSilenceMs * (1 + this.#nodes.rounds) : Math.max(minSilenceMs, timeoutMs)
    const silenceMs = this.#nowMs - this.#heardMs
    if (this.#link !== undefined && silenceMs > Math.min(patienceMs, maxSilenceMs)) {
      const node = this.#link.address
      this.#onLinkLost(new SkeinError('peer_lost', `${node} was silent for ${silenceMs} ms`, { node }), 'next node')
    }
    if (this.#state === 'connected') return
    // The time of a group of writes counts from when it is queued.
    this.#requests.endGroup()
    if (this.#nowMs - this.#servedMs <= timeoutMs) return
    const error = this.timeoutError()
    for (const request of this.#requests.takeAll(({ queuedMs }) => this.#nowMs - queuedMs > timeoutMs))
      fail(request, error)
    for (const watch of this.#watches) watch.timedOut?.(error)
    this.#wakeWaiters()
  }

  #onConnected(node: string): void {
    if (this.#state === 'connected') return
    const isAnother = this.#node !== undefined && node !== this.#node
    this.#node = node
    this.#nodes.reset()
    this.#connectedMs = this.#nowMs
    if (isAnother) {
      this.#throttleUntil(this.#lostDeadlineMs)
      const message = `the client reconnected to a different node, ${node}, which may not have this write`
      for (const request of this.#requests.takeAll(isBoundToNode))
        fail(request, new SkeinError('outcome_unknown', message))
    }
    for (const watch of this.#watches) watch.up()
    // Each watch has just queued its subscription request. `requeue` moves these requests ahead of the queued writes,
    // so that a watch sees every write made after the watch was created. This must happen before the state becomes
    // `connected`, which allows sending.
    this.#requests.requeue([])
    this.#state = 'connected'
    this.#emit({ kind: 'connected', node })
    this.#wakeWaiters()
    this.#scheduleFlush()
  }

  /**
   * After an open connection has ended, the same node is dialled once more. If only the connection failed or the token
   * expired, the writes in flight then get their responses, which no other node has.
   */
  #onLinkEnded(error: SkeinError): void {
    this.#onLinkLost(error, this.#state === 'connected' ? 'same node' : 'next node')
  }

  #onLinkLost(error: SkeinError, next: NextDial): void {
    this.#link?.close()
    this.#link = undefined
    this.#lostDeadlineMs = Math.max(this.#lostDeadlineMs, this.#requests.lastDeadlineMs)
    this.#requests.lost()
    for (const request of this.#requests.takeAll(({ kind, wasSent }) => kind === 'unrepeatable' && wasSent))
      fail(request, error)
    this.#watchesById.clear()
    for (const watch of this.#watches) watch.down()
    this.#onDisconnected(error, next)
  }

  #onDisconnected(error: SkeinError, next: NextDial): void {
    if (this.#state === 'closed') return
    if (next === 'next node') this.#nodes.skip(error)
    const { isRejected } = this.#nodes
    this.#state = isRejected ? 'rejected' : 'disconnected'
    if (next === 'next node' && this.main !== this) this.#returnToMain(error)
    if (isRejected) {
      for (const request of this.#requests.takeAll(() => true)) fail(request, error)
      for (const watch of this.#watches) watch.fail(error)
    } else this.#redial = setTimeout(() => this.dial(), this.#nodes.backoffMs(this.#options.random()))
    this.#wakeWaiters()
    this.#emit({ kind: 'disconnected', error })
  }

  /** Passes the requests and watches of a failed holder to the main session, which finds another holder for them. */
  #returnToMain(error: SkeinError): void {
    this.main.#throttleUntil(this.#lostDeadlineMs)
    for (const request of this.#requests.takeAll(isBoundToNode)) fail(request, error)
    this.router?.withdraw(
      this,
      this.#requests.takeAll(() => true),
    )
    for (const watch of this.#watches) watch.returnToMain?.()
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
        reject(
          isBoundToNode(request)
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
   * message, and `closed` once the session is closed. With `once: 'next'`, a write gets the next sequence number, and its
   * caller does not resend it to learn whether it is durable.
   */
  send(
    message: Readonly<Record<string, unknown>>,
    kind: RequestKind,
    settle: (outcome: RequestOutcome) => void,
  ): Request {
    this.#checkOpen()
    const isAnsweredOnce = message['once'] === 'next'
    const once = isAnsweredOnce ? this.nextWrite() : (message['once'] as number | undefined)
    const id = this.#requests.nextId()
    const text = `{"id":${id},${JSON.stringify(jsonOf(isAnsweredOnce ? { ...message, once } : message)).slice(1)}`
    // Reject an oversized request here, because the node would close the connection each time the request was sent.
    if (
      (3 * text.length > maxRequestBytes && utf8Length(text) > maxRequestBytes) ||
      countJsonParts(text) > limits.requestParts
    )
      throw tooLarge(message, text)
    const { space, local } = message as { readonly space?: string; readonly local?: boolean }
    const isLocalRead = kind === 'read' && local === true
    const isDeletion = message['do'] === 'delete' && once !== undefined
    const request = this.#requests.add({
      id,
      text,
      kind,
      settle,
      space: isLocalRead ? undefined : space,
      write: once,
      isAnsweredOnce,
      hasDeadline: once !== undefined && writesWithDeadline.has(message['do']),
      isDeletion,
      isLongPoll: typeof message['waitMs'] === 'number' && message['waitMs'] > 0,
    })
    this.#sendSoon(this.#requests.unsent >= eagerFlushRequests)
    return request
  }

  /** Holds the later calls for a space back until the node has responded to this request. */
  holdBehind({ id }: Request, space: string): void {
    this.#requests.gates.set(id, space)
  }

  /** Fails the calls that are held back for a space, and reports whether there were any. */
  failHeld(space: string, error: SkeinError): boolean {
    const held = this.#requests.takeAll((request) => request.space === space && !request.wasSent)
    for (const request of held) fail(request, error)
    return held.length > 0
  }

  /**
   * Queues a single-entry write, given as the JSON text `row`. It shares one request with adjacent writes that have the
   * same `head` (the JSON of their space and settings). The caller creates a new group, so that a bundle
   * without such writes, like the console, has no code for them.
   */
  batch<Receipt>(head: string, row: string, createGroup: (id: number, write: number) => QueuedGroup<Receipt>): Receipt {
    this.#checkOpen()
    const receipt = this.#requests.batch(head, row, createGroup)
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

  #throttleUntil(untilMs: number): void {
    this.#throttledUntilMs = Math.max(this.#throttledUntilMs, untilMs)
  }

  /** Schedules a flush, so that requests from the same tick of the event loop share a frame. */
  #scheduleFlush(): void {
    const requests = this.#requests
    if (this.#isFlushScheduled || this.#state !== 'connected' || (requests.unsent === 0 && !requests.isBatching)) return
    if (requests.isBehindBatch) {
      this.#holdTimer ??= setTimeout(() => {
        this.#holdTimer = undefined
        requests.endGroup()
        this.#scheduleFlush()
      }, maxHoldMs)
      return
    }
    this.#isFlushScheduled = true
    const delayMs = this.#throttledUntilMs - performance.now()
    const flush = (): void => {
      this.#isFlushScheduled = false
      if (this.#throttledUntilMs > performance.now()) this.#scheduleFlush()
      else this.#flush()
    }
    if (delayMs > 0) setTimeout(flush, delayMs)
    else afterTick(flush)
  }

  #flush(): void {
    clearTimeout(this.#holdTimer)
    this.#holdTimer = undefined
    const link = this.#link
    if (link === undefined || this.#state !== 'connected') return
    while (!link.isFull) {
      const frame = this.#requests.frame((request) => this.#textOf(request))
      if (frame === '') return
      const control = this.#controlMessage()
      link.send(control === '' ? frame : `[${control},${frame.slice(1)}`)
    }
  }

  /** Adds to a request what depends on the connection. */
  #textOf(request: Request): string {
    const text = this.#options.textOf?.(request, this.#hello) ?? request.text
    if (request.hasDeadline !== true || this.#hello.deadlines !== true) return text
    // The deadline passes when the client would give up a silent node, so that it does not delay the failover.
    request.sentMs = performance.now()
    request.deadlineMs = this.#heardRealMs + minSilenceMs + request.extraMs
    return `{"deadline":${Math.floor(this.now() + request.deadlineMs - request.sentMs)},${text.slice(1)}`
  }

  /** Gives the next attempt of a late write as much more time as this one took, so that a slow node makes progress. */
  #onLate(id: number, { details }: SkeinError): void {
    const request = this.#requests.get(id)
    if (request?.hasDeadline !== true) return
    request.extraMs = Math.min(request.extraMs + performance.now() - request.sentMs, limits.waitMs)
    const { at } = details
    // Without `at`, the request was merely behind a late write.
    if (typeof at !== 'number') return
    this.#clockOffsetMs = Math.max(this.#clockOffsetMs, at - Date.now())
    // The node may have applied the first writes of a group in time.
    request.isRepeated = true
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
    let unready: SkeinError | undefined
    for (const message of messages) {
      const { id, problem, watch } = message
      if (id !== undefined) {
        const code = problem?.code
        const retryMs = retryDelayOf(problem)
        const queuedMs = this.#requests.get(id)?.queuedMs ?? this.#nowMs
        const hasTimedOut = code === 'catching_up' && this.#nowMs - queuedMs > this.#options.timeoutMs
        if (code === 'closed') isClosing = true
        else if (retryMs !== undefined && !hasTimedOut) {
          retryIds.push(id)
          if (
            problem?.code === 'catching_up' &&
            this.#nowMs - Math.max(queuedMs, this.#connectedMs) > catchUpPatienceMs
          )
            unready = errorOf(problem)
          if (problem?.code === 'deadline_exceeded') this.#onLate(id, errorOf(problem))
          this.#throttleUntil(performance.now() + retryMs)
        } else this.#onResponse(id, message)
      } else if (watch !== undefined) this.#onWatchMessage(watch, message)
      else if (typeof message.hello?.node === 'string') {
        const { node, at } = message.hello
        this.#hello = message.hello
        this.#clockOffsetMs = typeof at === 'number' ? at - Date.now() : 0
        this.#onConnected(node)
      } else if (message.drained === true && !isClosing) {
        this.#requests.requeue()
        isClosing = true
      }
    }
    if (retryIds.length > 0) this.#requests.requeue(retryIds)
    this.#wakeWaiters()
    if (isClosing) this.#onLinkEnded(new SkeinError('peer_lost', 'the node is closing'))
    // Leave a node that is catching up only between writes, so that their outcomes stay known.
    else if (unready !== undefined && this.#hasOtherNodes && !this.#requests.hasWriteInFlight)
      this.#onLinkLost(unready, 'next node')
    else this.#scheduleFlush()
  }

  #onResponse(id: number, { ok, problem }: ServerMessage): void {
    const isDurable = (ok as { readonly durable?: unknown } | undefined)?.durable !== false
    const request = this.#requests.onResponse(id, isDurable ? 'final' : 'not durable yet')
    if (request === undefined) return
    if (problem === undefined ? isDurable : problem.code === 'not_found')
      this.ownWrites?.note(request, ok, this.#node as string, this.#requests.lastId)
    if (problem === undefined) request.settle({ kind: 'ok', ok })
    else this.#onRejected(request, errorOf(problem))
  }

  #onRejected(request: Request, error: SkeinError): void {
    // With these errors the node has not looked for an earlier attempt of the write, which it may have applied.
    const isUnserved = error.code === 'not_held' || error.code === 'catching_up'
    if (isUnserved && request.kind === 'write' && request.isRepeated) return fail(request, error)
    if (error.code === 'space_deleted' && request.space !== undefined) this.#options.onSpaceDeleted?.(request.space)
    const mayFollow = error.code === 'not_held' && request.kind !== 'connection' && request.isForwarded !== true
    if (mayFollow && this.router !== undefined) this.router.forward(this, request, error)
    else request.settle({ kind: 'failed', error })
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

  /** Resolves when every request so far has received a response, except for long polls. */
  flush(): Promise<void> {
    this.#requests.endGroup()
    this.#scheduleFlush()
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
    const missing =
      watch.seesOwnWrites === true && this.ownWrites?.missing(message['space'] as string, this.#node as string)
    const request = this.send(missing ? { ...message, ownWrites: missing } : message, 'connection', (outcome) => {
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
      clearTimeout(this.#holdTimer)
      clearInterval(this.#ticker)
      this.#link?.close()
      this.#link = undefined
      this.#wakeWaiters()
    }
    await this.#until(() => this.#state === 'closed')
  }
}

type NextDial = 'same node' | 'next node'

/**
 * Fails a request. If it is a change that was already sent, it fails with `outcome_unknown` regardless of `error`,
 * because the node may have applied it.
 */
function fail({ kind, wasSent, settle }: Request, error: SkeinError): void {
  const isOutcomeUnknown = kind !== 'read' && kind !== 'connection' && wasSent && error.code !== 'outcome_unknown'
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
    `a request of ${text.length} characters is too large for one message, or has too many fields and items: split it into several calls`,
  )
  return typeof space === 'string' && typeof key === 'string' ? withEntryContext(error, 'entry', key, space) : error
}

export function abortedError(signal: AbortSignal): SkeinError {
  return new SkeinError('aborted', 'the call was aborted', {}, signal.reason)
}

function asError(error: unknown): SkeinError {
  return error instanceof SkeinError ? error : new SkeinError('peer_unreachable', String(error), {}, error)
}

function retryDelayOf(problem: ServerMessage['problem']): number | undefined {
  if (problem?.code === 'deadline_exceeded') return lateRetryMs
  if (problem?.code !== 'rate_limited' && problem?.code !== 'catching_up') return undefined
  const { retryAfterMs } = (problem.details ?? {}) as { readonly retryAfterMs?: unknown }
  return typeof retryAfterMs === 'number' ? Math.min(Math.max(1, retryAfterMs), limits.waitMs) : undefined
}

/**
 * A node sends consecutive changes to a watcher in compact form: the shared fields once, then one row per change. This
 * function expands one row into a full event.
 */
function eventOf({ space, type, agent, reason, local, origin, token }: EventHead, row: EventRow): EntryChanged {
  const [key, at, seq, localSeq] = row
  const event: { -readonly [Field in keyof EntryChanged]: EntryChanged[Field] } = {
    kind: 'change',
    space,
    key,
    type,
    deleted: false,
    agent,
    reason,
    at,
    dot: { origin: origin as OriginId, seq },
    local,
    conflict: false,
    token: `${token}${localSeq}.${origin}-${seq.toString(36)}`,
  }
  if (row.length > 4) event.value = row[4]
  return event
}

/** Only the first failure is thrown. Later ones are kept in case the application still awaits the earlier ones. */
const maxFailures = 1_000

/**
 * Makes sure that a failed write is noticed even if the application never awaits it. `flush` and `close` throw such a
 * failure. If neither is waiting when the write fails, the failure is also an unhandled rejection, as with any promise.
 */
class UnawaitedFailures {
  readonly #errors = new Map<object, unknown>()
  /** The writes that are still being prepared, and so are in no session's queue. */
  readonly #unsent = new Set<Promise<unknown>>()
  #waiting = 0

  /** Makes `throwAfter` wait for a write that is sent later. The promise must not reject. */
  track(write: Promise<unknown>): void {
    this.#unsent.add(write)
    void write.then(() => this.#unsent.delete(write))
  }

  /** Records the failure of a write. Returns true if a waiting call will throw it. */
  add(write: object, error: unknown): boolean {
    if (this.#errors.size < maxFailures) this.#errors.set(write, error)
    return this.#waiting > 0
  }

  /** Withdraws a failure, because the application has awaited its write after all. */
  delete(write: object): void {
    this.#errors.delete(write)
  }

  /** Waits for `drain`, and then throws the first failure that no earlier call has thrown. */
  async throwAfter(drain: () => Promise<void>): Promise<void> {
    this.#waiting++
    try {
      if (this.#unsent.size > 0) await Promise.all(this.#unsent)
      await drain()
      for (const error of this.#errors.values()) throw error
    } finally {
      if (--this.#waiting === 0) this.#errors.clear()
    }
  }
}
