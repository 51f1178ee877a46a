/** The replica set of each space, and whether this node can reach its members. */
import type { Membership } from '../../gossip/swim.ts'
import type { Member } from '../../gossip/member-table.ts'
import type { NeighbourRings } from '../../gossip/neighbour-rings.ts'
import type { Space } from '../../replica/space.ts'
import type { NodeId, SpaceId } from '../../wire/frame-types.ts'
import type { Peer } from './links.ts'

export type ReplicaMember = Pick<Member, 'node' | 'address'>

interface ReplicaSetsHost {
  readonly address: string
  readonly members: Membership
  readonly roster: NeighbourRings
  peer(node: NodeId): Peer | undefined
  neighbours(space: SpaceId): readonly NodeId[]
}

/**
 * For this long after this node announces a new space, every live member is assumed to replicate it. After that, the
 * members that do replicate it should have announced it too. Untuned: a few transoceanic round trips.
 */
const joinsMs = 1_000

export class ReplicaSets {
  readonly #host: ReplicaSetsHost
  readonly ownSpaces: Set<SpaceId> = new Set()
  /**
   * The spaces that this node announced less than `joinsMs` ago, with the time of the announcement. Peers may not have
   * listed these spaces yet, even if they will replicate them.
   */
  readonly #newSpaces = new Map<SpaceId, number>()

  constructor(host: ReplicaSetsHost) {
    this.#host = host
  }

  announced(space: SpaceId, nowMs: number): void {
    this.ownSpaces.add(space)
    this.#newSpaces.set(space, nowMs)
  }

  timer(nowMs: number): void {
    for (const [space, announcedMs] of this.#newSpaces) {
      if (nowMs < announcedMs + joinsMs) break
      this.#newSpaces.delete(space)
    }
  }

  /** Reports whether the space is so new here that the members that will replicate it may not have listed it yet. */
  isNew({ id }: Space): boolean {
    return this.#newSpaces.has(id) || !this.ownSpaces.has(id)
  }

  /** Returns the members that appear alive and, as far as is known, replicate the space or are about to. */
  of(space: Space): Member[] {
    const isNew = this.isNew(space)
    return [...this.#host.members.members()].filter(
      ({ node, state }) => state !== 'dead' && state !== 'left' && (isNew || this.holds(space, node) !== false),
    )
  }

  /**
   * Reports whether this node has or can expect a link to a member. A member without an address cannot be dialled, so
   * it must dial this node, which it does if the two are broadcast neighbours.
   */
  reaches(space: Space, { node, address }: ReplicaMember): boolean {
    if (address !== '' || this.#host.peer(node) !== undefined) return true
    return this.#host.address !== '' && this.#host.neighbours(space.id).includes(node)
  }

  /** Reports whether a member replicates the space, or undefined if it has not announced its spaces. */
  holds(space: Pick<Space, 'id'>, node: NodeId): boolean | undefined {
    return (this.#host.peer(node)?.spaces ?? this.#host.roster.get(node)?.spaces)?.has(space.id)
  }
}
