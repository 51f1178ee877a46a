/**
 * Decides which peers a leaving node can rely on. The leaving node announces its retirement, and then pings its peers
 * with a new roll call round. Links deliver in order, so a peer that answers without having announced its own
 * retirement was not leaving yet. Of several nodes that leave at once, the last to announce thus finds no successor
 * among the others. test/model-check/leaving.ts checks this argument.
 */
import type { Dot } from '../../crdt/version-vector.ts'
import type { Space } from '../../replica/space.ts'
import type { NodeId } from '../../wire/frame-types.ts'
import type { Peer } from './links.ts'

interface SuccessorsHost {
  readonly isDiskless: boolean
  peers(): Iterable<Peer>
  roster(): readonly NodeId[]
  hasConfirmed(space: Space, node: NodeId, dot: Dot): boolean
}

export class Successors {
  readonly #host: SuccessorsHost

  constructor(host: SuccessorsHost) {
    this.#host = host
  }

  /** Returns the peers that stay and have these dots on disk. If this node is diskless, they need no disk either. */
  of(space: Space, dots: readonly Dot[], round: number): NodeId[] {
    const host = this.#host
    return this.#staying(round)
      .filter((peer) => !peer.isDiskless || host.isDiskless)
      .filter((peer) => peer.spaces?.has(space.id) === true && peer.reportedSpaces.has(space))
      .map(({ node }) => node)
      .filter((node) => dots.every((dot) => host.hasConfirmed(space, node, dot)))
  }

  /**
   * Returns the peers that stay, and will tell the absent hosts of this node's retirement. A diskless node cannot be
   * relied on for that, so it counts only if there are no other hosts.
   */
  announcers(round: number): NodeId[] {
    const isOnlyHost = this.#host.roster().length === 0
    return this.#staying(round)
      .filter((peer) => isOnlyHost || !peer.isDiskless)
      .map(({ node }) => node)
  }

  /** Returns the peers that have answered the round and are not leaving. */
  #staying(round: number): Peer[] {
    return [...this.#host.peers()].filter((peer) => peer.answeredRound >= round && !peer.isLeaving)
  }
}
