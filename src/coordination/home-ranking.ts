/** Orders the nodes of a space by their claim to be its home. Nodes that agree on who is alive find the same order. */
import { rendezvousWeight } from '../base/rendezvous.ts'
import { isActive } from '../gossip/member-table.ts'
import { lanBroadcast } from '../gossip/plumtree.ts'
import type { ProtocolContext } from '../node/machine/protocol.ts'
import type { Space } from '../replica/space.ts'
import type { NodeId } from '../wire/frame-types.ts'
import type { Liveness } from './liveness.ts'

export interface Ranking {
  /**
   * This node and those that may replicate the space and be running, the best first. A node that can be dialled comes
   * before one that cannot, and then a host before a diskless node, which is likelier to end soon.
   */
  readonly candidates: readonly NodeId[]
  /** The candidates to which this node has a link. */
  readonly linked: readonly NodeId[]
  /** The candidates through which this node may ask. They rank before it, so no request travels in a circle. */
  readonly relays: readonly NodeId[]
  /** Whether the space has so many hosts that most of them have no link to each other. */
  readonly isLarge: boolean
  /** Whether the candidates are few, and all have links to each other unless there is a fault. */
  readonly isMesh: boolean
}

export class HomeRanking {
  readonly #cache = new WeakMap<Space, Ranking & { readonly version: number; readonly isNew: boolean }>()
  readonly #context: ProtocolContext
  readonly #liveness: Pick<Liveness, 'isSilent' | 'version'>

  constructor(context: ProtocolContext, liveness: Pick<Liveness, 'isSilent' | 'version'>) {
    this.#context = context
    this.#liveness = liveness
  }

  /** Returns the same object until a member or a link changes, so the cost of a turn does not grow with the members. */
  of(space: Space): Ranking {
    const { node: self, links, replicaSets } = this.#context
    const version = replicaSets.version + this.#liveness.version
    const isNew = replicaSets.isNew(space)
    const cached = this.#cache.get(space)
    if (cached?.version === version && cached.isNew === isNew) return cached
    const candidates = this.#candidates(space)
    const isLinked = (node: NodeId): boolean => links.peer(node) !== undefined
    const hosts = candidates.filter((node) => this.#isDialable(node))
    const isLarge = hosts.length > lanBroadcast.meshMembers
    const isMesh = !isLarge && hosts.length === candidates.length
    const relays = (isLarge || !this.#isDialable(self) ? hosts.slice(0, candidates.indexOf(self)) : []).filter(isLinked)
    const ranking = { candidates, linked: candidates.filter(isLinked), relays, isLarge, isMesh, version, isNew }
    this.#cache.set(space, ranking)
    return ranking
  }

  #candidates(space: Space): NodeId[] {
    return [this.#context.node, ...this.#others(space).filter((node) => !this.#isGone(node))]
      .map((node) => ({ node, tier: this.#tierOf(node), weight: rendezvousWeight(node, space.name) }))
      .sort((a, b) => a.tier - b.tier || a.weight - b.weight || (a.node < b.node ? -1 : 1))
      .map(({ node }) => node)
  }

  /** Reports whether the node is a host of which nothing has been heard since this node started. */
  isUnheard(node: NodeId): boolean {
    return node !== this.#context.node && this.#context.membership.member(node) === undefined
  }

  #others(space: Space): NodeId[] {
    const { node: self, membership, replicaSets } = this.#context
    const nodes = new Set(replicaSets.possibleHosts(space))
    const isNew = replicaSets.isNew(space)
    for (const { node } of membership.members()) if (isNew || replicaSets.holds(space, node) !== false) nodes.add(node)
    nodes.delete(self)
    return [...nodes]
  }

  /** The link to a node that returns is up before membership revises its verdict, and that to a frozen one outlasts it. */
  #isGone(node: NodeId): boolean {
    const member = this.#context.membership.member(node)
    const isLinked = this.#context.links.peer(node) !== undefined
    // A member without an address and without a link cannot be asked.
    if (member !== undefined && isActive(member)) return member.address === '' && !isLinked
    return this.#liveness.isSilent(node) || (member !== undefined && !isLinked)
  }

  #tierOf(node: NodeId): number {
    return 2 * Number(!this.#isDialable(node)) + Number(this.#context.isDiskless(node))
  }

  #isDialable(node: NodeId): boolean {
    const { node: self, address, links, membership } = this.#context
    return (node === self ? address : (links.peer(node) ?? membership.member(node))?.address) !== ''
  }
}
