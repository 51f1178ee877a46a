/**
 * The public API of presence: short-lived values that agents publish in a space, visible on every node. They are sent
 * at once and never stored. A slow reader gets the latest value of each agent, not every change.
 */
import { SkeinError } from '../../base/errors.ts'
import { defaultLeaseMs } from '../../base/lease-timing.ts'
import { limits } from '../../base/limits.ts'
import { checkOptions } from '../../base/check-options.ts'
import { utf8Length } from '../../base/encoding/bytes.ts'
import { encodeValue } from '../../base/encoding/encode-value.ts'
import { decodeValue } from '../../base/encoding/msgpack.ts'
import type { Value } from '../../base/encoding/value.ts'
import { topicPrefix, type PresenceOutput } from '../../gossip/presence.ts'
import { EventReader } from '../../base/async/event-reader.ts'
import { keepPresent, type KeepOptions } from '../../handles/presence-keepalive.ts'
import { rejectCallback } from '../../handles/write-settings.ts'
import type { Space } from '../../replica/space.ts'
import type { SpaceId } from '../../wire/frame-types.ts'
import type { NodeCore } from '../driver/node-core-interface.ts'
import type { Driver } from '../driver/driver.ts'

/** An agent that is present. The same agent may be present at several nodes. */
export interface PresentAgent<T = Value> {
  readonly agent: string
  /** The node at which the agent is present. */
  readonly node: string
  readonly value: T
  /** Time until the value expires, unless the agent renews it. */
  readonly leftMs: number
}

export type PresenceEvent<T = Value> =
  /**
   * The list of all agents that are present. A snapshot is the first event, and is sent again if events were skipped.
   * It replaces all earlier events.
   */
  | { readonly kind: 'snapshot'; readonly present: readonly PresentAgent<T>[] }
  /** The agent appeared, or changed its value. */
  | { readonly kind: 'update'; readonly agent: string; readonly node: string; readonly value: T }
  | { readonly kind: 'leave'; readonly agent: string; readonly node: string }

export interface PresenceOptions {
  /** How long the value lasts unless it is renewed: 30 s by default, an hour at most. */
  readonly ttlMs?: number
}

export interface PresenceWatchOptions {
  readonly signal?: AbortSignal
}

type PresenceChange = Exclude<PresenceOutput, { readonly kind: 'send' }>

interface PresenceHost extends Pick<NodeCore, 'id' | 'isOpen' | 'machine' | 'now' | 'checkReadable'> {
  readonly driver: Pick<Driver, 'feed'>
}

/** Receives a value that another node shares under a topic, or undefined when the value is withdrawn or expires. */
type TopicListener = (id: string, node: string, value: Value | undefined) => void

/** Presence in all spaces of a node. */
export class NodePresence {
  readonly #node: PresenceHost
  readonly #watches = new Set<PresenceWatch>()
  /** The listeners, by space id and topic name. */
  readonly #topics = new Map<string, Set<TopicListener>>()

  constructor(node: PresenceHost) {
    this.#node = node
  }

  /** Publishes an agent's presence value. Passing undefined as `value` removes the agent's presence. */
  publish(space: Space, agent: string, value: Value | undefined, ttlMs: number = defaultLeaseMs): void {
    const { machine, driver } = this.#node
    this.#node.checkReadable()
    if (agent.startsWith(topicPrefix))
      throw new SkeinError('invalid_argument', 'an agent name must not start with U+0001')
    if (!(Number.isSafeInteger(ttlMs) && ttlMs >= 1 && ttlMs <= limits.presenceMs)) {
      throw new SkeinError('invalid_argument', `ttlMs must be an integer from 1 to ${limits.presenceMs}`, {
        argument: 'ttlMs',
      })
    }
    const bytes = value === undefined ? new Uint8Array(0) : encodeValue(value)
    if (bytes.length > limits.presenceBytes) {
      const message = `the presence value has ${bytes.length} bytes, over the limit of ${limits.presenceBytes}`
      throw new SkeinError('too_large', message, { sizeBytes: bytes.length, limit: limits.presenceBytes })
    }
    if (!machine.presence.hasRoom(space.id, agent, bytes.length)) {
      throw new SkeinError(
        'too_large',
        `presence in this space has reached its limit of ${limits.presences} agents, or its size limit`,
      )
    }
    driver.feed({ kind: 'presence', update: { kind: 'set', space: space.id, agent, value: bytes, ttlMs } })
  }

  /**
   * @internal Shares an ephemeral value, such as a cursor, with the other replicas of a space, or withdraws it. It is not
   * listed among the agents. Returns false if it exceeds a limit. The topic must not contain a slash.
   */
  share(space: Space, topic: string, id: string, value: Value | undefined, ttlMs: number): boolean {
    const { machine, driver, isOpen } = this.#node
    const agent = topicName(topic) + id
    const bytes = value === undefined ? new Uint8Array(0) : encodeValue(value)
    if (!isOpen() || space.deleted || utf8Length(agent) > limits.agentBytes) return false
    if (bytes.length > limits.presenceBytes || !machine.presence.hasRoom(space.id, agent, bytes.length)) return false
    driver.feed({ kind: 'presence', update: { kind: 'set', space: space.id, agent, value: bytes, ttlMs } })
    return true
  }

  /**
   * @internal Reports the values that other nodes share under a topic: the current ones at once, and then each change.
   * Returns a function that stops listening.
   */
  listen(space: Space, topic: string, listener: TopicListener): () => void {
    const name = topicName(topic)
    for (const { agent, node, value } of this.#node.machine.present(space, this.#node.now(), name)) {
      if (node !== this.#node.id) listener(agent.slice(name.length), node, decodeValue(value))
    }
    const key = space.id + name
    const listeners = this.#topics.getOrInsertComputed(key, () => new Set())
    listeners.add(listener)
    return () => {
      if (listeners.delete(listener) && listeners.size === 0) this.#topics.delete(key)
    }
  }

  list(space: Space): PresentAgent[] {
    this.#node.checkReadable()
    return this.#node.machine
      .present(space, this.#node.now())
      .map(({ agent, node, value, leftMs }) => ({ agent, node, value: decodeValue(value), leftMs }))
  }

  watch(space: Space, { signal }: PresenceWatchOptions): PresenceWatch {
    this.#node.checkReadable()
    return new PresenceWatch(space.id, () => this.list(space), this.#watches, signal)
  }

  /** @internal Called with each change from the machine. */
  changed(change: PresenceChange): void {
    if (change.agent.startsWith(topicPrefix)) return this.#topicChanged(change)
    for (const watch of this.#watches) if (watch.space === change.space) watch.changed(change)
  }

  #topicChanged({ space, agent, node, value }: PresenceChange): void {
    const idStart = agent.indexOf('/') + 1
    const listeners = this.#topics.get(space + agent.slice(0, idStart))
    if (listeners === undefined || node === this.#node.id) return
    // Listeners run after the current step of the machine, so that they can share values themselves.
    queueMicrotask(() => {
      for (const listener of listeners) listener(agent.slice(idStart), node, value && decodeValue(value))
    })
  }

  /** @internal Ends the watches of one space, or of all spaces. */
  end(space?: SpaceId): void {
    for (const watch of this.#watches) if (space === undefined || watch.space === space) watch.close()
  }
}

function topicName(topic: string): string {
  return `${topicPrefix}${topic}/`
}

/** A stream of presence events, starting at its creation. Leaving a `for await` loop closes it. */
export class PresenceWatch extends EventReader<PresenceEvent> {
  /** @internal */
  readonly space: SpaceId
  readonly #list: () => PresentAgent[]
  readonly #all: Set<PresenceWatch>
  /** For each agent, the latest change that has not yet been delivered to the reader. */
  readonly #changes = new Map<string, PresenceChange>()
  #hasSentFullList = false

  constructor(space: SpaceId, list: () => PresentAgent[], all: Set<PresenceWatch>, signal: AbortSignal | undefined) {
    super(signal)
    this.space = space
    this.#list = list
    this.#all = all.add(this)
    this.begin()
  }

  /** @internal */
  changed(change: PresenceChange): void {
    const name = `${change.agent}\u0000${change.node}`
    this.#changes.delete(name)
    this.#changes.set(name, change)
    // After too many changes, send the whole list again instead of each change.
    if (this.#changes.size > limits.watchBuffer) this.#hasSentFullList = false
    if (!this.#hasSentFullList) this.#changes.clear()
    this.wake()
  }

  protected override take(): PresenceEvent | undefined {
    if (!this.#hasSentFullList && !this.isOver) {
      this.#hasSentFullList = true
      return { kind: 'snapshot', present: this.#list() }
    }
    const [first] = this.#changes
    if (first === undefined) return undefined
    const [name, { agent, node, value }] = first
    this.#changes.delete(name)
    return value === undefined
      ? { kind: 'leave', agent, node }
      : { kind: 'update', agent, node, value: decodeValue(value) }
  }

  /** @internal */
  override close(): void {
    this.#all.delete(this)
    super.close()
  }
}

/** Presence in one space, for one agent. */
export class SpacePresence {
  readonly #node: NodePresence
  readonly #space: Space
  readonly #agent: string
  readonly #alive: () => void

  constructor(node: NodePresence, space: Space, agent: string, alive: () => void) {
    this.#node = node
    this.#space = space
    this.#agent = agent
    this.#alive = alive
  }

  /** Publishes a value for this agent and replaces its previous one. */
  set(value: Value, options: PresenceOptions = {}): void {
    this.#alive()
    const { ttlMs } = checkOptions(options, ['ttlMs'])
    this.#node.publish(this.#space, this.#agent, value, ttlMs)
  }

  /** Removes this agent's presence. */
  clear(): void {
    this.#alive()
    this.#node.publish(this.#space, this.#agent, undefined)
  }

  /** Publishes a value and renews it until the signal is aborted, then clears it. */
  keep(value: Value, options: KeepOptions): Promise<void> {
    const presence = { set: async (ttlMs: number) => this.set(value, { ttlMs }), clear: async () => this.clear() }
    return keepPresent(presence, options)
  }

  /** All agents that are present, sorted by agent and then by node. */
  list(): readonly PresentAgent[] {
    this.#alive()
    return this.#node.list(this.#space)
  }

  /** Watches presence: first all agents that are present, then each change. */
  watch(options: PresenceWatchOptions = {}, ...extra: []): PresenceWatch {
    rejectCallback(options, ...extra)
    this.#alive()
    return this.#node.watch(this.#space, checkOptions(options, ['signal']))
  }
}
