/**
 * Presence over a client connection. After a reconnect, only values published with `keep` are published again. A value
 * published with `set` may be lost if the node restarted, and its TTL keeps running during the disconnection. A
 * presence watch restarts on each connection with the full list of agents.
 */
import { limits, SkeinError } from '@skein/core/base'
import { checkOptions } from '@skein/core/primitives'
import { invalidOption, keepPresent, rejectCallback } from '@skein/core/handles'
import type { KeepOptions, PresenceEvent, PresenceOptions, PresenceWatchOptions, PresentAgent } from '@skein/core'
import { call } from './typed-requests.ts'
import { checkJson } from './check-json.ts'
import { LinkWatch, type WatchHost } from './reconnecting-watch.ts'
import type { Session } from './reconnecting-session.ts'

export class ClientPresence {
  readonly #session: Session
  readonly #scope: { readonly space: string; readonly agent?: string }

  constructor(session: Session, space: string, agent: string | undefined) {
    this.#session = session
    this.#scope = { space, ...(agent !== undefined && { agent }) }
  }

  /** Publishes a value for this agent, replacing its previous one. Resolves once the node has it. */
  async set(value: unknown, options: PresenceOptions = {}): Promise<void> {
    await this.#publish({ value, ...checkOptions(options, ['ttlMs']) })
  }

  /** Withdraws this agent's value. */
  clear(): Promise<void> {
    return this.#publish({})
  }

  /** Publishes a value and refreshes it until the signal aborts, then withdraws it. */
  keep(value: unknown, options: KeepOptions): Promise<void> {
    const publisher = {
      set: (ttlMs: number, signal: AbortSignal) => this.#publish({ value, ttlMs }, signal),
      clear: (signal: AbortSignal) => this.#publish({}, signal),
    }
    return keepPresent(publisher, options)
  }

  async #publish(update: PresenceOptions & { readonly value?: unknown }, signal?: AbortSignal): Promise<void> {
    if ('value' in update && update.value === undefined)
      throw invalidOption('set requires a value; use clear() to withdraw it')
    checkJson(update)
    await call(this.#session, 'setPresence', { ...this.#scope, ...update }, signal)
  }

  /** The agents that are present, sorted by agent, then node. */
  async list(): Promise<readonly PresentAgent<unknown>[]> {
    try {
      return (await call(this.#session, 'listPresence', { space: this.#scope.space })).present
    } catch (error) {
      if (error instanceof SkeinError && error.code === 'not_found') return []
      throw error
    }
  }

  /** First lists the agents that are present, then reports arrivals and departures. */
  watch(options: PresenceWatchOptions = {}, ...extra: []): ClientPresenceWatch {
    rejectCallback(options, ...extra)
    const { signal } = checkOptions(options, ['signal'])
    return new ClientPresenceWatch(this.#session, this.#scope.space, signal)
  }
}

type Event = PresenceEvent<unknown>

/** A presence watch. It restarts on each connection with the full list. */
export class ClientPresenceWatch extends LinkWatch<Event> {
  readonly #space: string

  constructor(host: WatchHost, space: string, signal: AbortSignal | undefined) {
    super(host, signal)
    this.#space = space
    this.begin()
  }

  protected watchRequest(): Readonly<Record<string, unknown>> {
    return { do: 'watch', space: this.#space, presence: true }
  }

  onEvent(value: unknown): void {
    if (this.isOver) return
    const event = value as Event
    // A `snapshot` event lists all present agents, so it supersedes the queued events. If the reader falls behind, drop
    // the queue and resubscribe to get a new snapshot.
    if (event.kind === 'snapshot') this.queue = []
    else if (this.queue.length >= limits.watchBuffer) {
      this.queue = []
      this.unsubscribe()
      return this.subscribe()
    }
    this.push(event)
  }
}
