/**
 * A watch that survives reconnection. It keeps the token of the last event and resumes from it on each new connection,
 * so delivery is at-least-once.
 *
 * Its queue is bounded. While the reader is slow, the watch is stopped at the node and later resumed from the last
 * token. Events that the node's own queue dropped are fetched again in the same way. A reader therefore sees a `gap`
 * only if the node's log has been pruned past the token, or if the client reconnects to a node with a different
 * history.
 */
import { SkeinError } from '../../src/base/errors.ts'
import { checkOptions } from '../../src/base/options.ts'
import { roughSize } from '../../src/base/value.ts'
import type { WatchOptions } from '../../src/crdt/handles/access.ts'
import type { EntryChanged, WatchEvent } from '../../src/node/watch/watch.ts'
import { LinkWatch, type WatchHost } from './link-watch.ts'

interface WatchedRange {
  readonly space: string
  readonly prefix?: string
  readonly key?: string
}

/** Limits on the queued events, and on the approximate length of their values. Untuned. */
const maxQueuedEvents = 8192
const maxQueuedCharacters = 8_388_608
/** The token for the start of a space, used by a watch that began before the space existed. */
const initialToken = 'w0'

export class ClientWatch extends LinkWatch<WatchEvent> {
  readonly #host: WatchHost
  readonly #range: WatchedRange
  readonly #options: Pick<WatchOptions, 'values' | 'remote'>
  /** The token to resume from; undefined until the node has reported where the watch began. */
  #token: string | undefined
  /** True while the watch is stopped at the node because the reader is slow. */
  #isPaused = false
  /** True if the position was lost. The watch reports a gap when it restarts. */
  #isPositionLost = false
  /** Characters of the values in the queue. */
  #characters = 0

  constructor(host: WatchHost, range: WatchedRange, options: WatchOptions) {
    const { since, signal, ...others } = checkOptions(options, ['since', 'signal', 'values', 'remote'])
    super(host, signal)
    this.#host = host
    this.#range = range
    this.#options = others
    this.#token = since
    this.begin()
  }

  protected override take(): WatchEvent | undefined {
    const event = super.take()
    if (event !== undefined) this.#characters -= lengthOf(event)
    if (this.#isPaused && this.queue.length <= maxQueuedEvents / 2 && this.#characters <= maxQueuedCharacters / 2) {
      this.#isPaused = false
      this.ask()
    }
    return event
  }

  protected question(): Readonly<Record<string, unknown>> | undefined {
    if (this.#isPaused) return undefined
    return { do: 'watch', ...this.#range, ...this.#options, groups: true, since: this.#token }
  }

  /** Returns the next event. The node omits the values of documents and large entries, so those are fetched here. */
  override async next(): Promise<IteratorResult<WatchEvent, void>> {
    const result = await super.next()
    const event = result.value
    if (this.#options.values !== true || event?.kind !== 'change' || event.deleted || 'value' in event) return result
    return { done: false, value: { ...event, value: await this.#valueOf(event) } }
  }

  /**
   * Fetches an event's value. Returns undefined if the entry has since been deleted, or is too large for one response.
   */
  async #valueOf(event: EntryChanged): Promise<unknown> {
    const { space, key, type } = event
    try {
      const entry = await this.#host.ask({ do: 'get', space, key, type }, 'read')
      return (entry as { readonly value?: unknown }).value
    } catch (error) {
      if (!(error instanceof SkeinError && error.code === 'busy')) return undefined
    }
    await this.#host.room()
    return this.#valueOf(event)
  }

  protected override started(response: unknown): void {
    const { token } = response as { readonly token?: unknown }
    if (typeof token === 'string') {
      if (this.#isPositionLost) this.push({ kind: 'gap', space: this.#range.space, cause: 'restored', token })
      this.#token ??= token
    }
    this.#isPositionLost = false
  }

  protected override interrupted(): void {
    // The node may have started the watch, but its response with the starting token was lost.
    if (this.#token === undefined) this.#isPositionLost = true
  }

  protected override missing(): void {
    if (this.#token !== undefined && this.#token !== initialToken) this.#isPositionLost = true
    this.#token = initialToken
    this.isReady()
  }

  told(value: unknown): void {
    if (this.isOver) return
    const event = value as WatchEvent
    this.#token = event.token
    if (event.kind === 'gap' && event.cause === 'slow') {
      this.stopHere()
      this.ask()
      return
    }
    if (this.#options.remote === true && event.kind === 'change' && event.local) return
    this.#characters += lengthOf(event)
    this.push(event)
    if (this.queue.length < maxQueuedEvents && this.#characters < maxQueuedCharacters) return
    this.#isPaused = true
    this.stopHere()
  }
}

/** The approximate length of the value, if the event has one. */
function lengthOf(event: WatchEvent): number {
  return event.kind === 'change' ? roughSize(event.value) : 0
}
