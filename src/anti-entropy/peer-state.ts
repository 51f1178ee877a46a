/** Anti-entropy state for one connected peer. */
import { toHex } from '../base/encoding/bytes.ts'
import type { Vector } from '../crdt/version-vector.ts'
import type { Space } from '../replica/space.ts'
import type { NodeId, SpaceId } from '../wire/frame-types.ts'
import type { DeltaExchange } from './delta-exchange.ts'

/** Returns a fingerprint of the space's context and Merkle root, which changes whenever the space does. */
export const spaceFingerprint = ({ history, tree }: Space): string =>
  `${toHex(history.contextDigest())} ${tree.root.join(' ')}`

export class SyncPeer {
  readonly node: NodeId
  readonly sinceMs: number
  spaces: ReadonlySet<SpaceId> = new Set()
  readonly exchanges: Map<SpaceId, DeltaExchange> = new Map()
  /** When the peer last requested a snapshot of the space from this node. */
  readonly snapshotRequestedMs: Map<SpaceId, number> = new Map()
  /** When the peer last sent a digest of the space. Absent if the peer was catching up at the time. */
  readonly digestReceivedMs: Map<SpaceId, number> = new Map()
  /** When a digest from the peer last matched the local state. */
  readonly equalMs: Map<SpaceId, number> = new Map()
  /**
   * The last fingerprint of each space (`spaceFingerprint`) for which the peer's replica was known to be equal and
   * durable.
   */
  readonly equalStates: Map<SpaceId, string> = new Map()
  /**
   * The fingerprint of each space (`spaceFingerprint`) when this node last sent the peer a digest confirming that the
   * two replicas are equal, and the time of that digest.
   */
  readonly sentStates: Map<SpaceId, { readonly state: string; readonly atMs: number }> = new Map()
  /** This node's durable vector, as last reported to the peer. */
  readonly sentReports: Map<SpaceId, { atMs: number; readonly vector: Vector }> = new Map()
  /** The peer's durable vector, as reported over this link. Each report carries only changes. */
  readonly receivedReports: Map<SpaceId, Vector> = new Map()
  /** Dots for which the peer is awaiting a durability report from this node. */
  readonly awaited: Map<SpaceId, Vector> = new Map()

  constructor(node: NodeId, sinceMs: number) {
    this.node = node
    this.sinceMs = sinceMs
  }

  forget(id: SpaceId): void {
    const { snapshotRequestedMs, digestReceivedMs, equalMs, equalStates, sentStates, sentReports, receivedReports } =
      this
    for (const bySpace of [
      snapshotRequestedMs,
      digestReceivedMs,
      equalMs,
      equalStates,
      sentStates,
      sentReports,
      receivedReports,
    ])
      bySpace.delete(id)
  }

  /**
   * Reports whether the space needs no further digest for this peer. `state` is the space's current fingerprint. The
   * peer's replica must be known to be equal in that state, and this node must have confirmed that with a digest after
   * `sinceMs`.
   */
  isQuiescent(id: SpaceId, state: string, sinceMs: number = -Infinity): boolean {
    const lastDigest = this.sentStates.get(id)
    return this.equalStates.get(id) === state && lastDigest?.state === state && lastDigest.atMs > sinceMs
  }
}
