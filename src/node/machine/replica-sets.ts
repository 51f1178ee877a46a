/** The replica set of each space, and whether this node can reach its members. */
import { none } from '../../base/collections/short-lists.ts'
import { rendezvousRank } from '../../base/rendezvous.ts'
import type { Membership } from '../../gossip/swim.ts'
import { isLeaf, type Member } from '../../gossip/member-table.ts'
import type { NeighbourRings } from '../../gossip/neighbour-rings.ts'
import type { Space } from '../../replica/space.ts'
import type { StableFrontier } from '../../replica/pruning/stable-frontier.ts'
import type { NodeId, SpaceId } from '../../wire/frame-types.ts'
import type { Peer } from './links.ts'

export type ReplicaMember = Pick<Member, 'node' | 'address'>

interface ReplicaSetsHost {
  readonly self: Pick<Member, 'node' | 'address' | 'isDiskless'>
  readonly members: Membership
  readonly roster: NeighbourRings
  readonly frontier: Pick<StableFrontier, 'roster' | 'spacesOf'>
  peer(node: NodeId): Peer | undefined
}

/**
 * For this long after this node announces a new space, every live member is assumed to replicate it. After that, the
 * members that do replicate it should have announced it too. This allows for a few transoceanic round trips.
 */
const joinsMs = 1_000

export class ReplicaSets {
  readonly #host: ReplicaSetsHost
  readonly ownSpaces: Set<SpaceId> = new Set()
  /** When the peers of this node have had `joinsMs` to list each of its spaces. */
  readonly #listedByMs = new Map<SpaceId, number>()
  /** When each list of a member's spaces stopped being updated, because its link closed. */
  readonly #closedMs = new WeakMap<ReadonlySet<SpaceId>, number>()
  /** The spaces that were new at the last call of `timer`, oldest first. */
  readonly #new = new Set<SpaceId>()
  #lastTimerMs = -Infinity
  #version = 0
  #lastRoster: readonly NodeId[] = []

  constructor(host: ReplicaSetsHost) {
    this.#host = host
  }

  /** Grows whenever the roster, a member, a link or a peer's list of spaces changes. */
  get version(): number {
    const { roster } = this.#host.frontier
    if (roster !== this.#lastRoster) this.changed()
    this.#lastRoster = roster
    return this.#version
  }

  changed(): void {
    this.#version++
  }

  announced(space: SpaceId, nowMs: number): void {
    this.ownSpaces.add(space)
    this.#new.add(space)
    this.#listedByMs.set(space, nowMs + joinsMs)
  }

  removed(space: SpaceId): void {
    this.ownSpaces.delete(space)
    this.#new.delete(space)
    this.#listedByMs.delete(space)
  }

  linkDown({ spaces }: Peer, nowMs: number): void {
    this.changed()
    if (spaces !== undefined) this.#closedMs.set(spaces, nowMs)
  }

  /** Returns the spaces that have just stopped being new. */
  timer(nowMs: number): readonly SpaceId[] {
    this.#lastTimerMs = nowMs
    if (this.#new.size === 0) return none
    const settled: SpaceId[] = []
    for (const id of this.#new) {
      if (nowMs < (this.#listedByMs.get(id) as number)) break
      this.#new.delete(id)
      settled.push(id)
    }
    return settled
  }

  /** Reports whether the linked peers have been sent the news that this node replicates the space. */
  isAnnounced({ id }: Space): boolean {
    return this.ownSpaces.has(id)
  }

  /** Reports whether the space is so new here that the members that will replicate it may not have listed it yet. */
  isNew({ id }: Pick<Space, 'id'>): boolean {
    return this.#lastTimerMs < (this.#listedByMs.get(id) ?? Infinity)
  }

  /** Returns the members that appear alive and, as far as is known, replicate the space or are about to. */
  of(space: Space): Member[] {
    const isNew = this.isNew(space)
    return [...this.#host.members.members()].filter(
      ({ node, state }) => state !== 'dead' && state !== 'left' && (isNew || this.holds(space, node) !== false),
    )
  }

  /**
   * Returns how many replicas come before this node for the work of this name. Diskless leaves come last, because only
   * their own hosts know which spaces they hold, and all nodes must agree on who comes first.
   */
  rank(space: Space, name: string): number {
    const { self } = this.#host
    const isJob = ({ address, isDiskless }: typeof self): boolean => isDiskless && isLeaf({ address })
    const replicas = this.of(space)
    const alike = replicas.filter((member) => isJob(member) === isJob(self)).map(({ node }) => node)
    return (isJob(self) ? replicas.length - alike.length : 0) + rendezvousRank(self.node, alike, name)
  }

  /** Reports whether this node has a link to a member, or can dial it. */
  reaches({ node, address }: ReplicaMember): boolean {
    return address !== '' || this.#host.peer(node) !== undefined
  }

  /**
   * Reports whether a member replicates the space. Returns undefined if it has not announced its spaces, or if its link
   * closed before it could learn of this one.
   */
  holds({ id }: Pick<Space, 'id'>, node: NodeId): boolean | undefined {
    return this.isListed(id, this.#host.peer(node)?.spaces ?? this.#host.roster.get(node)?.spaces)
  }

  /** Returns the hosts that may replicate the space, whether or not they are alive. */
  possibleHosts({ id }: Space): NodeId[] {
    const { frontier } = this.#host
    return frontier.roster.filter((node) => this.isListed(id, frontier.spacesOf(node)) !== false)
  }

  /** Like `of`, but includes the members that are unreachable, and the hosts of which only the roster knows. */
  includingUnreachable(space: Space): NodeId[] {
    const { members } = this.#host
    const dead = [...members.members()].filter(
      ({ node, state }) => state === 'dead' && this.holds(space, node) !== false,
    )
    const unknown = this.possibleHosts(space).filter((node) => members.member(node) === undefined)
    return [...this.of(space), ...dead].map(({ node }) => node).concat(unknown)
  }

  /** Like `holds`, given the member's last list. */
  isListed(id: SpaceId, spaces: ReadonlySet<SpaceId> | undefined): boolean | undefined {
    if (spaces === undefined) return undefined
    if (spaces.has(id)) return true
    const isOutdated = (this.#closedMs.get(spaces) ?? Infinity) < (this.#listedByMs.get(id) ?? -Infinity)
    return isOutdated ? undefined : false
  }
}
