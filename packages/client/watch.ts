/**
 * A watch that survives reconnection. It keeps the token of the last event and resumes from it on each new connection,
 * so delivery is at-least-once.
 *
 * Its queue is bounded. When the queue is full, the client unsubscribes at the node, and later resumes from the last
 * token. If the node's own queue drops events, the client also resumes from the last token. A reader therefore sees a
 * `gap` only if the node's log has been pruned past the token, or if the client reconnects to a node with a different
 * history.
 */
import { roughSize, type SkeinError } from '@skein/core/base'
import { checkOptions } from '@skein/core/primitives'
import type { EntryChanged, WatchEvent, WatchOptions } from '@skein/core'
import { LinkWatch, type WatchHost } from './reconnecting-watch.ts'

interface WatchedRange {
  readonly space: string
  readonly prefix?: string
  readonly key?: string
}

/** Limits on the queued events, and on the approximate length of their values. */
const maxQueuedEvents = 8192
const maxQueuedCharacters = 8_388_608
/** The token for the start of a space, used by a watch that began before the space existed. */
const initialToken = 'w0'

export class ClientWatch<Change = unknown> extends LinkWatch<WatchEvent<Change>> {
  readonly #host: WatchHost
  readonly #range: WatchedRange
  readonly #options: Pick<WatchOptions, 'values' | 'remote'>
  /** The token to resume from; undefined until the node has reported where the watch began. */
  #token: string | undefined
  /** True while the watch is unsubscribed at the node because the reader is slow and the queue is full. */
  #isPaused = false
  /**
   * True if the watch no longer knows where to resume, so that events may have been missed. It reports a gap when it
   * restarts.
   */
  #isPositionLost = false
  /** The approximate total length of the values of the queued events, in characters. */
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

  protected override take(): WatchEvent<Change> | undefined {
    const event = super.take()
    if (event !== undefined) this.#characters -= lengthOf(event)
    if (this.#isPaused && this.queue.length <= maxQueuedEvents / 2 && this.#characters <= maxQueuedCharacters / 2) {
      this.#isPaused = false
      this.subscribe()
    }
    return event
  }

  protected watchRequest(): Readonly<Record<string, unknown>> | undefined {
    if (this.#isPaused) return undefined
    return { do: 'watch', ...this.#range, ...this.#options, groups: true, since: this.#token }
  }

  /** Returns the next event. The node omits the values of documents and large entries, so those are fetched here. */
  override async next(): Promise<IteratorResult<WatchEvent<Change>, void>> {
    const result = await super.next()
    const event = result.value
    if (event?.kind !== 'change' || event.deleted || 'value' in event) return result
    if (this.#options.values !== true) {
      Object.defineProperty(event, 'value', { get: rejectValue })
      return result
    }
    return { done: false, value: { ...event, value: await this.#valueOf(event) } }
  }

  /**
   * Fetches an event's value, and waits for a node if necessary. Returns undefined if the entry has since been deleted,
   * or is too large for one response.
   */
  async #valueOf({ space, key, type }: EntryChanged): Promise<unknown> {
    for (;;) {
      try {
        const entry = await this.#host.request({ do: 'get', space, key, type, local: true }, 'read')
        return (entry as { readonly value?: unknown }).value
      } catch (error) {
        const { code } = error as SkeinError
        if (['not_found', 'response_too_large', 'too_large', 'closed'].includes(code)) return undefined
        if (code !== 'busy' && code !== 'peer_unreachable') throw error
      }
      await this.#host.waitForCapacity()
    }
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
    // The connection was lost before the node reported the token at which the watch began. The watch therefore cannot
    // resume from that point, and may miss events.
    if (this.#token === undefined) this.#isPositionLost = true
  }

  protected override missing(): void {
    if (this.#token !== undefined && this.#token !== initialToken) this.#isPositionLost = true
    this.#token = initialToken
    this.markReady()
  }

  onEvent(value: unknown): void {
    if (this.isOver) return
    const event = value as WatchEvent<Change>
    this.#token = event.token
    if (event.kind === 'gap' && event.cause === 'slow') {
      this.unsubscribe()
      this.subscribe()
      return
    }
    if (this.#options.remote === true && event.kind === 'change' && event.local) return
    this.#characters += lengthOf(event)
    this.push(event)
    if (this.queue.length < maxQueuedEvents && this.#characters < maxQueuedCharacters) return
    this.#isPaused = true
    this.unsubscribe()
  }
}

/** The approximate length of the value, if the event has one. */
function lengthOf(event: WatchEvent): number {
  return event.kind === 'change' ? roughSize(event.value) : 0
}

function rejectValue(): never {
  throw new TypeError('this watch carries no values: add the option, as in watch({ prefix, values: true })')
}
