/** Orders the nodes of a space by their claim to be its home. Nodes that agree on who is alive find the same order. */
import { rendezvousWeight } from '../base/rendezvous.ts'
import { isActive } from '../gossip/member-table.ts'
import type { ProtocolContext } from '../node/machine/protocol.ts'
import type { Space } from '../replica/space.ts'
import type { NodeId } from '../wire/frame-types.ts'
import type { Liveness } from './liveness.ts'

export class HomeRanking {
  readonly #context: ProtocolContext
  readonly #liveness: Pick<Liveness, 'isSilent'>

  constructor(context: ProtocolContext, liveness: Pick<Liveness, 'isSilent'>) {
    this.#context = context
    this.#liveness = liveness
  }

  /**
   * Returns this node and those that may replicate the space and be running, the best first. A node that can be dialled
   * comes before one that cannot, and then a host before a diskless node, which is likelier to end soon.
   */
  candidates(space: Space): NodeId[] {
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
    const { node: self, address, links, membership } = this.#context
    const isUndialable = (node === self ? address : (links.peer(node) ?? membership.member(node))?.address) === ''
    return 2 * Number(isUndialable) + Number(this.#context.isDiskless(node))
  }
}
