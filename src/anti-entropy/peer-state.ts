/** Anti-entropy state for one connected peer. */
import { toHex } from '../base/encoding/bytes.ts'
import type { Dot, OriginId, Vector } from '../crdt/version-vector.ts'
import type { Space } from '../replica/space.ts'
import type { NodeId, SpaceId } from '../wire/frame-types.ts'
import type { DeltaExchange } from './delta-exchange.ts'

/** Returns a fingerprint of the space's context and Merkle root, which changes whenever the space does. */
export const spaceFingerprint = ({ history, tree }: Space): string =>
  `${toHex(history.contextDigest())} ${tree.root.join(' ')}`

/**
 * The range of an origin's sequence numbers for which a peer awaits durability reports. A report is due as soon as the
 * lowest is durable. Waiting for the highest would withhold every report while requests arrive faster than disk syncs.
 */
export interface AwaitedSeqs {
  readonly lowest: number
  readonly highest: number
}

export class SyncPeer {
  readonly node: NodeId
  readonly sinceMs: number
  spaces: ReadonlySet<SpaceId> = new Set()
  readonly exchanges: Map<SpaceId, DeltaExchange> = new Map()
  /** When the peer last requested a snapshot of the space from this node. */
  readonly snapshotRequestedMs: Map<SpaceId, number> = new Map()
  /** When the peer last sent a digest of the space. Absent if the peer was catching up at the time. */
  readonly digestReceivedMs: Map<SpaceId, number> = new Map()
  /** The spaces of which this node had only a small share, by the peer's last digest. */
  readonly farAhead: Set<SpaceId> = new Set()
  /** The spaces in which the peer has fewer values than this node, by its last digest. */
  readonly smaller: Set<SpaceId> = new Set()
  /** When a digest from the peer last matched the local state. */
  readonly equalMs: Map<SpaceId, number> = new Map()
  /**
   * For each space, its fingerprint (`spaceFingerprint`) at the last time when the peer was known to have an equal
   * replica on disk.
   */
  readonly equalStates: Map<SpaceId, string> = new Map()
  /**
   * For each space, the last digest by which this node confirmed to the peer that both replicas are equal: the space's
   * fingerprint at that time (`spaceFingerprint`), and when the digest was sent.
   */
  readonly sentStates: Map<SpaceId, { readonly state: string; readonly atMs: number }> = new Map()
  /** This node's durable vector, as last reported to the peer. */
  readonly sentReports: Map<SpaceId, { atMs: number; readonly vector: Vector }> = new Map()
  /** The peer's durable vector, as reported over this link. Each report carries only changes. */
  readonly receivedReports: Map<SpaceId, Vector> = new Map()
  /** The dots of the peer's last `unstored` frame. */
  readonly unstored: Map<SpaceId, readonly Dot[]> = new Map()
  /** The spaces for which that frame has arrived, and the report that follows it has not. */
  readonly answering: Set<SpaceId> = new Set()
  /** Dots for which the peer is awaiting a durability report from this node. */
  readonly awaited: Map<SpaceId, Map<OriginId, AwaitedSeqs>> = new Map()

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
      this.unstored,
      this.answering,
      this.farAhead,
      this.smaller,
    ])
      bySpace.delete(id)
  }

  /**
   * Reports whether this node can skip sending the peer a digest of the space. `state` is the space's current
   * fingerprint. Two conditions must hold: the peer is known to have the same state, and this node has told the peer so
   * in a digest sent after `sinceMs`.
   */
  isQuiescent(id: SpaceId, state: string, sinceMs: number = -Infinity): boolean {
    const lastDigest = this.sentStates.get(id)
    return this.equalStates.get(id) === state && lastDigest?.state === state && lastDigest.atMs > sinceMs
  }
}
