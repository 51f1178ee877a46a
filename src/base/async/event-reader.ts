/**
 * Base class of all watches: an async iterator over a queue of events. The source adds events without ever blocking,
 * and the reader takes them at its own pace.
 */
import { limits } from '../limits.ts'
import { maxTimerMs } from './awaitable-write.ts'
import type { Timer } from './timers.ts'

export abstract class EventReader<Event> implements AsyncIterableIterator<Event, void, void>, AsyncDisposable {
  /** Events that the reader has not taken. */
  protected queue: Event[] = []
  /** Defined while a reader waits. */
  #signalled: PromiseWithResolvers<void> | undefined = undefined
  #end: { readonly error?: Error | undefined } | undefined = undefined
  readonly #signal: AbortSignal | undefined
  readonly #onAbort = (): void => this.close()
  #holdsProcess = true
  #keepAliveTimer: Timer | undefined = undefined

  constructor(signal: AbortSignal | undefined) {
    this.#signal = signal
  }

  /** Starts listening for the abort signal. A subclass must call this at the end of its constructor. */
  protected begin(): void {
    this.#signal?.addEventListener('abort', this.#onAbort)
    if (this.#signal?.aborted === true) this.close()
  }

  protected get isOver(): boolean {
    return this.#end !== undefined
  }

  /** The next event, if there is one. */
  protected take(): Event | undefined {
    return this.queue.shift()
  }

  /**
   * Enqueues an event. `gap` is an optional event that tells the reader that it missed events. If `gap` is given and
   * the queue is full, all unread events are dropped, and the reader receives `gap` followed by `event`.
   */
  protected push(event: Event, gap?: Event): void {
    if (gap !== undefined && this.queue.length >= limits.watchBuffer) this.queue = [gap]
    this.queue.push(event)
    this.wake()
  }

  protected wake(): void {
    this.#signalled?.resolve()
    this.#signalled = undefined
  }

  /** Keeps the process alive while a reader is waiting. */
  protected waits(isWaiting: boolean): void {
    clearInterval(this.#keepAliveTimer)
    if (isWaiting && this.#holdsProcess) this.#keepAliveTimer = setInterval(() => undefined, maxTimerMs)
  }

  /** @internal Stops the watch from keeping the process alive. Used when its events are forwarded over a socket. */
  unref(): this {
    this.#holdsProcess = false
    return this
  }

  async next(): Promise<IteratorResult<Event, void>> {
    for (;;) {
      const event = this.take()
      if (event !== undefined) return { done: false, value: event }
      if (this.#end !== undefined) {
        const { error } = this.#end
        this.#end = {}
        if (error !== undefined) throw error
        return { done: true, value: undefined }
      }
      this.waits(true)
      await (this.#signalled ??= Promise.withResolvers<void>()).promise
      this.waits(false)
    }
  }

  /** @internal Ends the stream. The reader still receives the queued events, and then the error, if there is one. */
  fail(error: Error | undefined): void {
    this.#end ??= { error }
    this.#signal?.removeEventListener('abort', this.#onAbort)
    this.wake()
  }

  /** @internal */
  close(): void {
    this.fail(undefined)
  }

  /** Stops watching. Leaving a `for await` loop calls it. */
  return(): Promise<IteratorResult<Event, void>> {
    this.close()
    this.queue = []
    return Promise.resolve({ done: true, value: undefined })
  }

  [Symbol.asyncIterator](): this {
    return this
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.return()
  }
}
