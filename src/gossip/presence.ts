/**
 * Lets the agents in a space publish short-lived values about themselves (presence), and spreads these values to the
 * other nodes. Presence exists only in memory. It is not part of deltas, version vectors or storage, and nothing waits
 * for it.
 *
 * An update carries its remaining lifetime, counted from arrival, so clocks need not agree. An agent stays present by
 * refreshing its update. The update ends early if the agent's node dies, leaves or restarts. An agent withdraws by
 * publishing an update without a value, which is retained until the previous update would have expired.
 *
 * A node sends its agents' updates to all linked peers that replicate the space. If it lacks a link to some host, it
 * also forwards the updates that it receives. A host always forwards those from and to leaves, and a leaf forwards none.
 *
 * Every node periodically resends a sample of the updates that it knows, which also reveals missing links. If peer A
 * resends an outdated update from node B, this node concludes that A has no link to B, and forwards B's updates to A.
 *
 * Value size, the number of agents and their total bytes are limited. Updates for one space are batched, sent at most
 * every 100 ms, and coalesced to the newest per agent.
 *
 * The same mechanism carries the ephemeral values of editors, such as cursors, under names that start with
 * `topicPrefix`. They have limits of their own, so that editors cannot displace agents.
 */
import { equalBytes } from '../base/encoding/bytes.ts'
import { limits } from '../base/limits.ts'
import { isActive, isLeaf } from './member-table.ts'
import type { Membership } from './swim.ts'
import type { NeighbourRings } from './neighbour-rings.ts'
import type { NodeId, PresenceFrame, PresenceUpdate, SpaceId } from '../wire/frame-types.ts'
import { wireLimits } from '../base/wire-limits.ts'

/**
 * Total bytes of the values that editors share through presence, such as cursors. They are limited to `presences` in
 * number too, and count separately from the presence of agents.
 */
export const maxTopicPresencesBytes = 2_097_152

interface PresenceConfig {
  readonly self: NodeId
  readonly isLeaf: boolean
  readonly members: Pick<Membership, 'member' | 'members' | 'hasDeparted'>
  readonly roster: Pick<NeighbourRings, 'mayHold'>
  /**
   * The linked peers, with the spaces that each has announced. `spaces` is undefined until the peer's first
   * announcement.
   */
  peers(): Iterable<{ readonly node: NodeId; readonly spaces: ReadonlySet<SpaceId> | undefined }>
}

export type PresenceInput =
  | {
      readonly kind: 'set'
      readonly space: SpaceId
      readonly agent: string
      /** The agent's value, in canonical encoding. Empty if the agent is no longer present. */
      readonly value: Uint8Array
      readonly ttlMs: number
    }
  | { readonly kind: 'message'; readonly from: NodeId; readonly frame: PresenceFrame }
  /** A link to the node is up. A changed `epoch` means that the node has restarted. */
  | { readonly kind: 'linked'; readonly node: NodeId; readonly epoch: string }
  /** The linked node announced these spaces for the first time on its link. */
  | { readonly kind: 'holds'; readonly node: NodeId; readonly spaces: ReadonlySet<SpaceId> }
  /** The node is dead, has left or was forgotten. */
  | { readonly kind: 'departed'; readonly node: NodeId }
  /** This node no longer replicates the space. */
  | { readonly kind: 'drop'; readonly space: SpaceId }
  | { readonly kind: 'timer' }

export interface Present extends Omit<PresenceUpdate, 'version'> {
  /** When the agent published the value, according to the clock of the agent's node. */
  readonly shownAt: number
}

export type PresenceOutput =
  | { readonly kind: 'send'; readonly to: NodeId; readonly frame: PresenceFrame }
  /** `value` is undefined if the agent is no longer present. */
  | {
      readonly kind: 'changed'
      readonly space: SpaceId
      readonly node: NodeId
      readonly agent: string
      readonly value: Uint8Array | undefined
    }

interface StoredUpdate extends Omit<PresenceUpdate, 'leftMs'> {
  readonly untilMs: number
  /** The peer that sent it; undefined for this node's own updates. */
  readonly from: NodeId | undefined
}

/** What this node knows of the presence in one space. */
interface SpaceState {
  readonly space: SpaceId
  readonly updates: Map<string, StoredUpdate>
  /** Keys of the updates waiting to be sent. */
  readonly fresh: Set<string>
  sentMs: number
}

/**
 * Minimum interval between presence frames for one space. The delay is too short for a user to notice, but long enough
 * to coalesce the updates of an agent that publishes on every step of a loop.
 */
const sendEveryMs = 100
/** Minimum interval between sweeps for expired updates. */
const sweepEveryMs = 250
/** How long copies of an expired update may still arrive. */
const ignoreExpiredMs = 10_000
/** At this interval, up to `repeatBytes` of updates are resent to one peer of each space. */
const repeatEveryMs = 5_000
const repeatBytes = 8_192
/**
 * If a peer resends a presence update that is this much older than the current update, this node assumes that the peer
 * has no link to the update's publisher. The value is above any network delay.
 */
const staleMs = 1_000
/**
 * How long this node relays a publisher's presence updates to a peer that has no link to the publisher. The period
 * restarts whenever the peer resends an outdated update.
 */
const forwardMs = 60_000
/** The approximate maximum size of a presence frame. Further updates go into a new frame. */
const frameBytes = 131_072
/** The approximate size of an update without its value. */
const updateOverheadBytes = 64
/**
 * An upper bound for plausible update versions, which are timestamps. When a node receives a stale update about one of
 * its own agents, it normally overrides the update with a higher version. It ignores an update at or above
 * `maxVersion`, because a higher version might not be encodable.
 */
const maxVersion = 2 ** 52

/** Starts the names of values that belong to a topic rather than to an agent. */
export const topicPrefix = '\u0001'

/** How much of its limits one class of updates uses. */
interface Usage {
  readonly maxBytes: number
  count: number
  /** How many of the updates are withdrawals: updates with an empty value, which mark an agent as no longer present. */
  withdrawn: number
  bytes: number
}

export class Presence {
  readonly #config: PresenceConfig
  readonly #spaces = new Map<SpaceId, SpaceState>()
  readonly #epochs = new Map<NodeId, string>()
  /**
   * Pairs of a peer and a publishing node that seem to have no link to each other. This node relays the publisher's
   * updates to the peer until the time stored as the value.
   */
  readonly #unlinkedPairs = new Map<string, number>()
  #out: PresenceOutput[] = []
  readonly #agentUsage: Usage = { maxBytes: limits.presencesBytes, count: 0, withdrawn: 0, bytes: 0 }
  readonly #topicUsage: Usage = { maxBytes: maxTopicPresencesBytes, count: 0, withdrawn: 0, bytes: 0 }
  /** No update expires before this time. */
  #expiresAt = Infinity
  #sweptMs = -Infinity
  #repeatAt = Infinity
  #repeats = 0
  /**
   * Until when copies of each expired update are ignored, oldest first. An update does not age on the wire, so without
   * this its last milliseconds could circulate for ever.
   */
  readonly #expired = new Map<string, number>()
  /** The nodes that had presence at the last repetition, but were no members. */
  #strangers = new Set<NodeId>()

  constructor(config: PresenceConfig) {
    this.#config = config
  }

  get wakeAt(): number {
    let at = Math.min(this.#repeatAt, Math.max(this.#expiresAt, this.#sweptMs + sweepEveryMs))
    for (const { fresh, sentMs } of this.#spaces.values()) if (fresh.size > 0) at = Math.min(at, sentMs + sendEveryMs)
    return at
  }

  /** Reports whether an update of this size from a local agent fits within the limits. */
  hasRoom(space: SpaceId, agent: string, sizeBytes: number): boolean {
    const before = this.#spaces.get(space)?.updates.get(presenceKey(this.#config.self, agent))
    return this.#fits(this.#usageOf(agent), before, sizeBytes)
  }

  /** The agents that are present, sorted by agent and then by node. With `topic`, the values whose names start with it. */
  list(space: SpaceId, nowMs: number, topic?: string): Present[] {
    const all: Present[] = []
    for (const { node, agent, value, untilMs, version } of this.#spaces.get(space)?.updates.values() ?? []) {
      if (topic === undefined ? agent.startsWith(topicPrefix) : !agent.startsWith(topic)) continue
      // A version is a timestamp from the clock of the agent's node: see `#set`.
      if (value.length > 0 && untilMs > nowMs)
        all.push({ node, agent, value, leftMs: untilMs - nowMs, shownAt: version })
    }
    return all.sort((a, b) => (presenceKey(a.node, a.agent) < presenceKey(b.node, b.agent) ? -1 : 1))
  }

  handle(input: PresenceInput, nowMs: number): readonly PresenceOutput[] {
    switch (input.kind) {
      case 'set':
        this.#set(input.space, input.agent, input.value, input.ttlMs, nowMs)
        break
      case 'message':
        for (const update of input.frame.updates) this.#apply(input.from, input.frame.space, update, nowMs)
        break
      case 'linked': {
        const before = this.#epochs.get(input.node)
        this.#epochs.set(input.node, input.epoch)
        if (before !== undefined && before !== input.epoch) this.#forget(({ node }) => node === input.node)
        break
      }
      case 'holds':
        this.#sendInitialState(input.node, input.spaces, nowMs)
        break
      case 'departed':
        this.#epochs.delete(input.node)
        this.#forget(({ node }) => node === input.node)
        break
      case 'drop':
        this.#forget(() => true, input.space)
        this.#spaces.delete(input.space)
        break
      case 'timer':
        this.#sweep(nowMs)
        if (nowMs >= this.#repeatAt) this.#repeat(nowMs)
        break
    }
    for (const state of this.#spaces.values()) if (state.fresh.size > 0) this.#sendFresh(state, nowMs)
    const out = this.#out
    this.#out = []
    return out
  }

  // --- state ----------------------------------------------------------------------------------------------------

  #set(space: SpaceId, agent: string, value: Uint8Array, ttlMs: number, nowMs: number): void {
    const node = this.#config.self
    const current = this.#spaces.get(space)?.updates.get(presenceKey(node, agent))
    if (value.length === 0 && (current === undefined || current.value.length === 0)) return
    // Derive the version from the clock, so that updates after a restart supersede those from before it.
    const version = Math.max((current?.version ?? 0) + 1, Math.max(0, Math.floor(nowMs)))
    const untilMs = value.length === 0 ? (current as StoredUpdate).untilMs : nowMs + ttlMs
    this.#store(space, { node, agent, version, value, untilMs, from: undefined }, nowMs)
  }

  #apply(from: NodeId, space: SpaceId, update: PresenceUpdate, nowMs: number): void {
    const { node, agent, version, leftMs } = update
    const current = this.#spaces.get(space)?.updates.get(presenceKey(node, agent))
    if (current !== undefined && version <= current.version) {
      // Versions are timestamps, so their difference shows how outdated the peer's copy is. A very outdated copy
      // suggests that the peer has no link to the publishing node, so start forwarding that node's updates to the peer.
      if (node !== from && version < current.version - staleMs)
        this.#unlinkedPairs.set(pairOf(from, node), nowMs + forwardMs)
      return
    }
    if (nowMs < (this.#expired.get(updateKey(space, update)) ?? -Infinity)) return
    const untilMs = nowMs + leftMs
    if (node === this.#config.self) {
      if (version >= maxVersion) return
      // The update is left over from an earlier run of this node. Override it with the current value or a withdrawal.
      const { value, untilMs: until } = current ?? { value: emptyValue, untilMs }
      this.#store(space, { node, agent, version: version + 1, value, untilMs: until, from: undefined }, nowMs)
      return
    }
    // The first update of a new member may overtake the news that it has joined.
    if (node !== from && this.#config.members.hasDeparted(node)) return
    // Copy the value, or it would keep the whole packet in memory.
    const stored: StoredUpdate = { node, agent, version, value: update.value.slice(), untilMs, from }
    this.#store(space, stored, nowMs)
  }

  #store(space: SpaceId, update: StoredUpdate, nowMs: number): void {
    const state = this.#stateOf(space)
    const name = presenceKey(update.node, update.agent)
    const before = state.updates.get(name)
    const usage = this.#usageOf(update.agent)
    if (!this.#fits(usage, before, update.value.length)) return
    usage.count += before === undefined ? 1 : 0
    usage.withdrawn += Number(update.value.length === 0) - Number(before?.value.length === 0)
    usage.bytes += update.value.length - (before?.value.length ?? 0)
    state.updates.set(name, update)
    this.#expiresAt = Math.min(this.#expiresAt, update.untilMs)
    if (this.#repeatAt === Infinity) this.#repeatAt = nowMs + repeatEveryMs
    state.fresh.add(name)
    const value = valueAt(update, nowMs)
    const old = before && valueAt(before, nowMs)
    if (!isSame(old, value)) this.#changed(space, update, value)
  }

  #usageOf(agent: string): Usage {
    return agent.startsWith(topicPrefix) ? this.#topicUsage : this.#agentUsage
  }

  #fits(usage: Usage, before: StoredUpdate | undefined, sizeBytes: number): boolean {
    const isNew = before === undefined
    if (isNew && usage.count >= limits.presences) this.#evictWithdrawals(usage)
    if (isNew && usage.count >= limits.presences) return false
    return usage.bytes + sizeBytes - (before?.value.length ?? 0) <= usage.maxBytes
  }

  /**
   * Makes room in the table by evicting withdrawals that were already sent. A withdrawal is an update that marks an
   * agent as gone. It is normally kept until it expires, so many short-lived agents can fill the table with
   * withdrawals.
   */
  #evictWithdrawals(usage: Usage): void {
    if (usage.withdrawn === 0) return
    for (const { updates, fresh } of this.#spaces.values()) {
      for (const [name, { agent, value }] of updates) {
        if (value.length > 0 || fresh.has(name) || this.#usageOf(agent) !== usage) continue
        updates.delete(name)
        usage.count--
        usage.withdrawn--
      }
    }
  }

  #stateOf(space: SpaceId): SpaceState {
    return this.#spaces.getOrInsertComputed(space, () => ({
      space,
      updates: new Map(),
      fresh: new Set(),
      sentMs: -Infinity,
    }))
  }

  #forget(matches: (update: StoredUpdate, space: SpaceId) => boolean, only?: SpaceId): void {
    for (const [space, { updates, fresh }] of this.#spaces) {
      if (only !== undefined && space !== only) continue
      for (const [name, update] of updates) {
        if (!matches(update, space)) continue
        updates.delete(name)
        fresh.delete(name)
        const usage = this.#usageOf(update.agent)
        usage.count--
        usage.bytes -= update.value.length
        if (update.value.length > 0) this.#changed(space, update, undefined)
        else usage.withdrawn--
      }
    }
  }

  /** Forgets the presence of nodes that are still no members after a whole interval. No departure would ever end it. */
  #forgetStrangers(): void {
    const { self, members } = this.#config
    const before = this.#strangers
    this.#strangers = new Set()
    this.#forget(({ node }) => {
      if (node === self || members.member(node) !== undefined) return false
      this.#strangers.add(node)
      return before.has(node)
    })
  }

  #sweep(nowMs: number): void {
    if (nowMs < this.#expiresAt || nowMs < this.#sweptMs + sweepEveryMs) return
    this.#sweptMs = nowMs
    for (const [key, untilMs] of this.#expired) {
      if (untilMs > nowMs && this.#expired.size <= limits.presences) break
      this.#expired.delete(key)
    }
    this.#forget((update, space) => {
      if (update.untilMs > nowMs) return false
      this.#expired.set(updateKey(space, update), nowMs + ignoreExpiredMs)
      return true
    })
    this.#expiresAt = Infinity
    for (const { updates } of this.#spaces.values()) {
      for (const { untilMs } of updates.values()) this.#expiresAt = Math.min(this.#expiresAt, untilMs)
    }
  }

  #changed(space: SpaceId, { node, agent }: StoredUpdate, value: Uint8Array | undefined): void {
    this.#out.push({ kind: 'changed', space, node, agent, value })
  }

  // --- dissemination --------------------------------------------------------------------------------------------

  /** Returns the linked peers that replicate the space. */
  #peers(space: SpaceId): NodeId[] {
    return [...this.#config.peers()].flatMap(({ node, spaces }) => (spaces?.has(space) === true ? [node] : []))
  }

  /** Reports whether this node has a link to every live host that may replicate the space. */
  #isMesh(space: SpaceId): boolean {
    const { members, roster } = this.#config
    const linked = new Set(Array.from(this.#config.peers(), ({ node }) => node))
    for (const member of members.members()) {
      const { node } = member
      if (isActive(member) && !linked.has(node) && roster.mayHold(node, space)) return false
    }
    return true
  }

  /** Reports whether a peer depends on this node for an update. */
  #isFor(to: NodeId, { from, node }: StoredUpdate, isMesh: boolean): boolean {
    if (from === undefined || this.#unlinkedPairs.has(pairOf(to, node))) return true
    return !this.#config.isLeaf && (!isMesh || this.#isLeaf(from) || this.#isLeaf(to))
  }

  #isLeaf(node: NodeId): boolean {
    const member = this.#config.members.member(node)
    return member !== undefined && isLeaf(member)
  }

  #sendFresh(state: SpaceState, nowMs: number): void {
    if (nowMs < state.sentMs + sendEveryMs) return
    const isMesh = this.#isMesh(state.space)
    const fresh = [...state.fresh].flatMap((name) => state.updates.get(name) ?? [])
    state.fresh.clear()
    state.sentMs = nowMs
    if (fresh.length === 0) return
    for (const to of this.#peers(state.space)) {
      const updates = fresh.filter((update) => this.#isFor(to, update, isMesh))
      this.#send(to, state.space, updates, nowMs)
    }
  }

  /**
   * Sends a peer the current presence in each space that the peer has newly announced. Normally only this node's own
   * updates are sent. If this node lacks a link to some replica of the space, it sends the updates of other nodes too.
   */
  #sendInitialState(node: NodeId, spaces: ReadonlySet<SpaceId>, nowMs: number): void {
    for (const { space, updates: stored, fresh } of this.#spaces.values()) {
      if (!spaces.has(space)) continue
      const isMesh = this.#isMesh(space)
      const updates: StoredUpdate[] = []
      for (const [name, update] of stored) {
        // Skip updates that are still queued, because they are about to be sent to all peers anyway.
        if (!fresh.has(name) && this.#isFor(node, update, isMesh)) updates.push(update)
      }
      this.#send(node, space, updates, nowMs)
    }
  }

  /**
   * Resends a sample of the known updates to one peer, rotating through the peers. The sample includes:
   * - updates of third nodes, which may have no link to the peer;
   * - updates of this node, because frames may be lost;
   * - the peer's own updates, because the peer may have restarted.
   */
  #repeat(nowMs: number): void {
    this.#forgetStrangers()
    this.#repeatAt = this.#agentUsage.count + this.#topicUsage.count === 0 ? Infinity : nowMs + repeatEveryMs
    for (const [pair, untilMs] of this.#unlinkedPairs) if (untilMs <= nowMs) this.#unlinkedPairs.delete(pair)
    for (const { space, updates } of this.#spaces.values()) {
      const peers = this.#peers(space)
      const to = peers[this.#repeats % peers.length]
      if (to === undefined) continue
      const all = [...updates.values()]
      let left = repeatBytes
      const chosen: StoredUpdate[] = []
      for (const update of spread(all, 37 * this.#repeats)) {
        if ((left -= update.value.length + updateOverheadBytes) < 0) break
        if (!this.#strangers.has(update.node)) chosen.push(update)
      }
      this.#send(to, space, chosen, nowMs, true)
    }
    this.#repeats++
  }

  #send(to: NodeId, space: SpaceId, all: readonly StoredUpdate[], nowMs: number, isRepeat: boolean = false): void {
    let updates: PresenceUpdate[] = []
    let sizeBytes = 0
    const flush = (): void => {
      if (updates.length > 0) this.#out.push({ kind: 'send', to, frame: { kind: 'presence', space, updates } })
      updates = []
      sizeBytes = 0
    }
    for (const { node, agent, version, value, untilMs, from } of all) {
      const leftMs = Math.min(Math.ceil(untilMs - nowMs), limits.presenceMs)
      if (leftMs <= 0 || (!isRepeat && (node === to || from === to))) continue
      updates.push({ node, agent, version, leftMs, value })
      sizeBytes += value.length + updateOverheadBytes
      if (sizeBytes >= frameBytes || updates.length >= wireLimits.framePresences) flush()
    }
    flush()
  }
}

const emptyValue = new Uint8Array(0)

function presenceKey(node: NodeId, agent: string): string {
  return `${agent}\u0000${node}`
}

/**
 * Yields all updates in a strided order that begins at index `start`. A caller that stops early thus gets a sample from
 * across the whole list, and so from many nodes.
 */
function* spread(all: readonly StoredUpdate[], start: number): Generator<StoredUpdate, void, void> {
  const step = Math.ceil(Math.sqrt(all.length))
  for (let first = 0; first < step; first++) {
    for (let at = first; at < all.length; at += step) yield all[(start + at) % all.length] as StoredUpdate
  }
}

function updateKey(space: SpaceId, { node, agent, version }: Omit<PresenceUpdate, 'leftMs'>): string {
  return `${space} ${version} ${presenceKey(node, agent)}`
}

function pairOf(peer: NodeId, author: NodeId): string {
  return `${peer} ${author}`
}

function valueAt({ value, untilMs }: StoredUpdate, nowMs: number): Uint8Array | undefined {
  return value.length > 0 && untilMs > nowMs ? value : undefined
}

function isSame(a: Uint8Array | undefined, b: Uint8Array | undefined): boolean {
  if (a === undefined || b === undefined) return a === b
  return equalBytes(a, b)
}
