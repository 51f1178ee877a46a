/**
 * The base class of watches that survive reconnection: a queue that the session fills and a reader drains. Subclasses
 * define the request to send on each new connection, and how to handle a slow reader.
 */
import type { SkeinError } from '@skein/core/base'
import { EventReader, keepAlive, type Timer } from '@skein/core/primitives'
import type { RequestOutcome, RequestKind } from './request-queue.ts'

/** The parts of a session that a watch uses. */
export interface WatchHost {
  /** The client's main session, which is this one unless it is the session of a holder. */
  readonly main: WatchHost
  readonly state: 'connected' | 'disconnected' | 'closed'
  addWatch(watch: WatchListener): void
  removeWatch(watch: WatchListener): void
  beginWatch(watch: WatchListener, message: Readonly<Record<string, unknown>>): number
  endWatch(id: number): void
  reading(isReading: boolean): void
  /** Calls `use` with the session of a node that holds the space of a `not_held` error, or with undefined. */
  findHolder(error: SkeinError, use: (holder: WatchHost | undefined) => void): void
  request(message: Readonly<Record<string, unknown>>, kind: RequestKind): Promise<unknown>
  /** Resolves when the session has room for another request. Await this after a `busy` error. */
  waitForCapacity(): Promise<void>
}

/** The callbacks through which a session drives a watch. */
export interface WatchListener {
  /** Whether the next request is a read, which must show the client's own writes. */
  readonly seesOwnWrites?: boolean
  up(): void
  down(): void
  begun(id: number, outcome: RequestOutcome): void
  onEvent(event: unknown): void
  ended(how: string, error: SkeinError | undefined): void
  fail(error: SkeinError | undefined): void
  close(): void
  /** Called repeatedly while no node has been reachable for the client's timeout. */
  timedOut?(error: SkeinError): void
  /** Called when the holder that serves the watch has failed. */
  returnToMain?(): void
}

/** Retry interval for watching a space that does not exist yet, or whose holders are down. */
const retryMs = 250

export abstract class LinkWatch<Event> extends EventReader<Event> implements WatchListener {
  /** The session that serves the watch. It changes if the watch follows a `not_held` error. */
  #host: WatchHost
  /** Whether a holder has served the watch. The watch then waits if all holders are down. */
  #hadHolder = false
  /** The watch's id on this connection. */
  #id: number | undefined = undefined
  #isUp = false
  /** Timer for retrying while the space does not exist. */
  #retryTimer: Timer | undefined = undefined
  /** Undefined until `ready` is read, and again after it has timed out. */
  #begun: PromiseWithResolvers<void> | undefined = undefined
  #start: { readonly error: SkeinError | undefined } | undefined = undefined

  constructor(host: WatchHost, signal: AbortSignal | undefined) {
    super(signal)
    this.#host = host
  }

  /**
   * Registers the watch with the session. A subclass must call this at the end of its constructor, because the session
   * may call the watch's methods immediately.
   */
  protected override begin(): void {
    this.#host.addWatch(this)
    super.begin()
  }

  /**
   * Resolves once the node has started the watch. Every later change is reported. Rejects if no node is reachable for
   * the client's timeout. The watch then still starts when one is.
   */
  get ready(): Promise<void> {
    if (this.#begun === undefined) {
      this.#begun = Promise.withResolvers<void>()
      this.#begun.promise.catch(() => undefined)
      if (this.#start !== undefined) this.#settleReady(this.#start.error)
    }
    return this.#begun.promise
  }

  protected markReady(): void {
    this.#settleReady(undefined)
  }

  #settleReady(error: SkeinError | undefined): void {
    this.#start ??= { error }
    if (this.#start.error === undefined) this.#begun?.resolve()
    else this.#begun?.reject(this.#start.error)
  }

  timedOut(error: SkeinError): void {
    if (this.#start !== undefined) return
    this.#begun?.reject(error)
    this.#begun = undefined
  }

  protected override waits(isWaiting: boolean): void {
    this.#host.main.reading(isWaiting)
  }

  /** The request that starts the watch. Undefined while the watch is paused. */
  protected abstract watchRequest(): Readonly<Record<string, unknown>> | undefined
  /** Called when the node confirms the watch. */
  protected started(_response: unknown): void {}
  /** Called when the connection is lost after the watch was requested, whether or not it had been confirmed. */
  protected interrupted(): void {}
  /** Called when the space does not exist yet, or not on the currently connected node. */
  protected missing(): void {}
  abstract onEvent(event: unknown): void

  up(): void {
    this.#isUp = true
    this.subscribe()
  }

  down(): void {
    this.#isUp = false
    if (this.#id !== undefined) this.interrupted()
    this.#id = undefined
    clearTimeout(this.#retryTimer)
  }

  protected subscribe(): void {
    const request = this.#isUp && !this.isOver ? this.watchRequest() : undefined
    if (request !== undefined) this.#id = this.#host.beginWatch(this, request)
  }

  begun(id: number, outcome: RequestOutcome): void {
    if (id !== this.#id) return
    if (outcome.kind === 'ok') {
      this.started(outcome.ok)
      return this.markReady()
    }
    this.#id = undefined
    if (outcome.error.code === 'not_held') return this.#moveToHolder(outcome.error)
    // The session gave up the request, because the node was catching up for the client's whole timeout.
    if (outcome.error.code === 'catching_up') {
      this.timedOut(outcome.error)
      return this.#retryLater(() => this.subscribe())
    }
    if (outcome.error.code !== 'not_found') return this.fail(outcome.error)
    this.missing()
    this.#retryLater(() => this.subscribe())
  }

  #moveToHolder(error: SkeinError): void {
    // A holder does not pass the watch on, so that two nodes with outdated lists cannot pass it back and forth.
    if (this.#host !== this.#host.main) return this.fail(error)
    this.#host.removeWatch(this)
    this.#isUp = false
    this.#host.findHolder(error, (holder) => {
      if (holder !== undefined) this.#moveTo(holder)
      else if (this.#hadHolder) this.#retryLater(() => this.#moveTo(this.#host.main))
      else this.fail(error)
    })
  }

  returnToMain(): void {
    this.#hadHolder = true
    this.#host.removeWatch(this)
    this.#moveTo(this.#host.main)
  }

  #moveTo(host: WatchHost): void {
    if (this.isOver) return
    if (host.state === 'closed') return this.close()
    this.#host = host
    host.addWatch(this)
  }

  #retryLater(retry: () => void): void {
    this.#retryTimer = setTimeout(retry, retryMs)
    keepAlive(this.#retryTimer, false)
  }

  ended(how: string, error: SkeinError | undefined): void {
    this.#id = undefined
    // If the watch ended only because the node is closing, do not fail it. It resumes over the next connection.
    if (how === 'closing' || error?.code === 'closed') return
    this.fail(error)
  }

  override close(): void {
    this.unsubscribe()
    super.close()
  }

  /** Sends a request that concerns this watch, if it is subscribed. The request is lost with its connection. */
  protected sendToWatch(message: Readonly<Record<string, unknown>>): void {
    if (this.#id !== undefined) this.#host.request({ ...message, watch: this.#id }, 'connection').catch(() => undefined)
  }

  protected unsubscribe(): void {
    if (this.#id !== undefined) this.#host.endWatch(this.#id)
    this.#id = undefined
  }

  /** Ends the watch: with an error, or because it was closed. */
  override fail(error: SkeinError | undefined): void {
    if (this.isOver) return
    clearTimeout(this.#retryTimer)
    this.#host.removeWatch(this)
    this.#settleReady(error)
    super.fail(error)
  }
}
