/**
 * Where this node sends its requests for turns in one space. A host of a small space asks the home. In a large space, a
 * host without a link to the home asks a *relay*: a linked host that ranks before it, and so is a step closer. Only a
 * host without such a peer dials the home. A node without an address always asks a relay, which is its host.
 * If the home is silent, a peer that still reaches it is the relay (see detours.ts). Otherwise the next in rank stands in.
 */
import type { TurnKeys } from '../base/collections/turn-queue.ts'
import { nodeOf, type Dot } from '../crdt/version-vector.ts'
import type { Peer } from '../node/machine/links.ts'
import type { Space } from '../replica/space.ts'
import type { NodeId } from '../wire/frame-types.ts'
import { homeDialTimeoutMs, probeTimeoutMs } from './timing.ts'
import type { Precedence } from './messages.ts'
import type { TurnContext } from './turn-context.ts'

/** A node that finds this many candidates silent acts as its own home. */
const maxSkippedHomes = 3

interface Hop {
  readonly node: NodeId
  /** Undefined for this node, and until a link is up. */
  readonly link: Peer | undefined
  readonly isRelay: boolean
}

export class Route {
  /** The node to ask. Undefined until the first `update`. */
  hop: Hop | undefined
  /** Whether the hop stands in for a silent home. */
  isStandIn = false
  readonly #context: TurnContext
  readonly #space: Space
  /** The peers that were taken for holders of this new space, and have said that they are not. */
  readonly #nonHolders = new Set<NodeId>()
  /** The home and its stand-ins, the best first. */
  #homes: NodeId[] = []
  /** The node that granted the last turn, and those that have since polled this node or been told of its move. */
  readonly #informed = new Set<NodeId>()
  /** The peer that has last released a turn here in which another node wrote. */
  #lastRelay: NodeId | undefined

  constructor(context: TurnContext, space: Space) {
    this.#context = context
    this.#space = space
  }

  get linkedHolders(): NodeId[] {
    return this.#context.ranking.of(this.#space).linked.filter((node) => !this.#nonHolders.has(node))
  }

  /**
   * The peers that this node asks, or would ask if the home failed: the hop, and the homes that rank before this node.
   * Empty until it has needed a turn.
   */
  get possibleHops(): NodeId[] {
    if (this.hop === undefined) return []
    const { node: self, ranking } = this.#context
    const { candidates } = ranking.of(this.#space)
    const homes = candidates.slice(0, Math.min(maxSkippedHomes, candidates.indexOf(self)))
    return [...homes, this.hop.node].filter((node) => node !== self)
  }

  /** The peer from which to pull late writes. The home itself may have no link to their writer, so it asks the relay. */
  get source(): NodeId | undefined {
    return this.hop?.node === this.#context.node ? this.#lastRelay : this.hop?.link?.node
  }

  releasedBy(node: NodeId, dots: readonly Dot[]): void {
    if (node !== this.#context.node && dots.some(({ origin }) => nodeOf(origin) !== node)) this.#lastRelay = node
  }

  lacksSpace(node: NodeId): void {
    this.#nonHolders.add(node)
  }

  grantedBy(node: NodeId): void {
    this.#informed.clear()
    this.#informed.add(node)
  }

  polledBy(node: NodeId): void {
    this.#informed.add(node)
  }

  /** Chooses the hop, and calls `beforeChange` if it differs from the present one. */
  update(beforeChange: () => void): void {
    const { node: self, address, liveness, ranking, replicaSets } = this.#context
    for (const node of this.#nonHolders)
      if (replicaSets.holds(this.#space, node) === true) this.#nonHolders.delete(node)
    const { candidates, relays } = ranking.of(this.#space)
    const first = candidates.slice(0, maxSkippedHomes + this.#nonHolders.size)
    this.#homes = first.filter((node) => !this.#nonHolders.has(node)).slice(0, maxSkippedHomes)
    const home = this.#homes.find((node) => !liveness.isSilent(node) || this.#detourTo(node) !== undefined) ?? self
    const needsRelay = address === '' || this.#linkTo(home) === undefined
    const relay = this.#detourTo(home) ?? (needsRelay ? this.#chooseRelay(relays) : undefined)
    const node = relay ?? home
    const link = this.#linkTo(node)
    const isRelay = relay !== undefined
    this.isStandIn = !isRelay && home !== this.#homes[0]
    if (this.hop?.node === node && this.hop.link === link && this.hop.isRelay === isRelay) return
    beforeChange()
    this.hop = { node, link, isRelay }
  }

  /** Sends a request and returns its id. If the hop cannot be asked yet, contacts it and returns undefined. */
  ask({ written, read }: TurnKeys, precedence: Precedence, nowMs: number): number | undefined {
    const { node: self, replicaSets, send, nextId } = this.#context
    const { node, link, isRelay } = this.hop as Hop
    this.#searchDetours(nowMs)
    if (node !== self) {
      if (link === undefined) {
        this.#check(node, nowMs)
        return undefined
      }
      // The hop must have heard of a new space before it is asked.
      if (!replicaSets.isAnnounced(this.#space)) return undefined
    }
    const request = { space: this.#space.id, id: nextId(), written, read, precedence }
    const hasMoved = this.#informed.size > 0 && !this.#informed.has(node)
    send(node, isRelay ? { kind: 'forward', ...request } : { kind: 'ask', ...request, hasMoved })
    this.#informed.add(node)
    return request.id
  }

  /**
   * Checks that the hop answers. The alternatives are checked before it is found silent, so that a partitioned node
   * waits only once. Where they are many, or must be dialled, a long queue is not reason enough: the hop's answer must be
   * late.
   */
  check(nowMs: number): void {
    const { ranking } = this.#context
    const { node, isRelay } = this.hop as Hop
    this.#check(node, nowMs)
    this.#searchDetours(nowMs)
    if (this.#isLate(node, nowMs) || ranking.of(this.#space).isMesh)
      for (const other of [...(isRelay ? [] : this.#homes), ...this.linkedHolders]) this.#check(other, nowMs)
  }

  hasAnsweredSince(sinceMs: number): boolean {
    const { node, link } = this.hop as Hop
    return link === undefined ? node === this.#context.node : this.#context.liveness.hasAnsweredSince(link, sinceMs)
  }

  #check(node: NodeId, nowMs: number): void {
    const { liveness, ranking, links } = this.#context
    const isDialDue = links.peer(node) === undefined && ranking.of(this.#space).isLarge
    liveness.check(node, nowMs, isDialDue ? homeDialTimeoutMs : probeTimeoutMs)
  }

  #isLate(node: NodeId, nowMs: number): boolean {
    return (this.#context.liveness.unansweredMs(node, nowMs) ?? 0) >= probeTimeoutMs / 2
  }

  /** Searches for each home that this node has skipped, or is about to. A leaf relies on the search of its host. */
  #searchDetours(nowMs: number): void {
    const { address, liveness, detours } = this.#context
    if (address === '') return
    for (const home of this.#homes) {
      if (!liveness.isSilent(home) && !this.#isLate(home, nowMs)) return
      detours.search(home, this.linkedHolders, nowMs)
    }
  }

  #detourTo(home: NodeId): NodeId | undefined {
    const { liveness, detours } = this.#context
    if (!liveness.isSilent(home)) return undefined
    return this.#chooseRelay(this.linkedHolders.filter((node) => detours.leadsTo(home, node)))
  }

  /** Prefers a leaf's own host, and then the present relay, because a change costs every request its place in the queue. */
  #chooseRelay(relays: readonly NodeId[]): NodeId | undefined {
    const { liveness, membership } = this.#context
    const usable = relays.filter(
      (node) => this.#linkTo(node) !== undefined && !liveness.isSilent(node) && !this.#nonHolders.has(node),
    )
    return (
      usable.find((node) => node === membership.host) ?? usable.find((node) => node === this.hop?.node) ?? usable[0]
    )
  }

  #linkTo(node: NodeId): Peer | undefined {
    const peer = this.#context.links.peer(node)
    return peer?.spaces === undefined ? undefined : peer
  }
}
