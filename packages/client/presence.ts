/**
 * Presence over a client connection. After a reconnect only `keep` publishes its value again: a restarted node may have
 * lost the other values, and their TTL keeps running meanwhile. A watch restarts on each connection with the full list.
 */
import { SkeinError } from '../../src/base/errors.ts'
import { limits } from '../../src/base/limits.ts'
import { checkOptions } from '../../src/base/options.ts'
import { invalidOption } from '../../src/crdt/handles/settings.ts'
import type { PresenceEvent, PresenceWatchOptions, PresentAgent, ShowOptions } from '../../src/node/api/presence.ts'
import { keepPresent, type KeepOptions } from '../../src/crdt/handles/keep-present.ts'
import { call } from './call.ts'
import { checkJson } from './json.ts'
import { LinkWatch, type WatchHost } from './link-watch.ts'
import type { Session } from './reconnecting-session.ts'

export class ClientPresence {
  readonly #session: Session
  readonly #scope: { readonly space: string; readonly agent?: string }

  constructor(session: Session, space: string, agent: string | undefined) {
    this.#session = session
    this.#scope = { space, ...(agent !== undefined && { agent }) }
  }

  /** Publishes a value for this agent, replacing its previous one. Resolves once the node has it. */
  async set(value: unknown, options: ShowOptions = {}): Promise<void> {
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

  async #publish(update: ShowOptions & { readonly value?: unknown }, signal?: AbortSignal): Promise<void> {
    if ('value' in update && update.value === undefined)
      throw invalidOption('set takes a value; use clear() to withdraw it')
    checkJson(update)
    await call(this.#session, 'show', { ...this.#scope, ...update }, signal)
  }

  /** The agents that are present, sorted by agent, then node. */
  async list(): Promise<readonly PresentAgent<unknown>[]> {
    try {
      return (await call(this.#session, 'present', { space: this.#scope.space })).present
    } catch (error) {
      if (error instanceof SkeinError && error.code === 'not_found') return []
      throw error
    }
  }

  /** First lists the agents that are present, then reports arrivals and departures. */
  watch(options: PresenceWatchOptions = {}): ClientPresenceWatch {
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

  protected question(): Readonly<Record<string, unknown>> {
    return { do: 'watch', space: this.#space, presence: true }
  }

  told(value: unknown): void {
    if (this.isOver) return
    const event = value as Event
    // A full list supersedes all earlier events. A reader that falls behind gets a new full list instead of the
    // individual events.
    if (event.kind === 'all') this.queue = []
    else if (this.queue.length >= limits.watchBuffer) {
      this.queue = []
      this.stopHere()
      return this.ask()
    }
    this.push(event)
  }
}
