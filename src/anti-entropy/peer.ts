/** Anti-entropy state for one connected peer. */
import { toHex } from '../base/bytes.ts'
import type { Vector } from '../crdt/dot.ts'
import type { Space } from '../replica/space.ts'
import type { NodeId, SpaceId } from '../wire/frame.ts'
import type { Exchange } from './exchange.ts'

/** Returns a fingerprint of the space's context and Merkle root, which changes whenever the space does. */
export const spaceFingerprint = ({ history, tree }: Space): string =>
  `${toHex(history.contextDigest())} ${tree.root.join(' ')}`

export class SyncPeer {
  readonly node: NodeId
  readonly sinceMs: number
  spaces: ReadonlySet<SpaceId> = new Set()
  readonly exchanges: Map<SpaceId, Exchange> = new Map()
  /** When the peer last requested a snapshot of the space from this node. */
  readonly askedMs: Map<SpaceId, number> = new Map()
  /** When the peer last sent a digest of the space. Absent if the peer was catching up at the time. */
  readonly greetedMs: Map<SpaceId, number> = new Map()
  /** When a digest from the peer last matched the local state. */
  readonly equalMs: Map<SpaceId, number> = new Map()
  /** The last state of the space (see `spaceFingerprint`) that was known to be equal and durable on the peer. */
  readonly equalStates: Map<SpaceId, string> = new Map()
  /** The state in which this node last sent the peer a digest confirming that both are equal. */
  readonly toldStates: Map<SpaceId, { readonly state: string; readonly atMs: number }> = new Map()
  /** This node's durable vector, as last reported to the peer. */
  readonly reportedHere: Map<SpaceId, { atMs: number; readonly vector: Vector }> = new Map()
  /** The peer's durable vector, as reported over this link. Each report carries only changes. */
  readonly reportedThere: Map<SpaceId, Vector> = new Map()
  /** Dots for which the peer is awaiting a durability report from this node. */
  readonly awaited: Map<SpaceId, Vector> = new Map()

  constructor(node: NodeId, sinceMs: number) {
    this.node = node
    this.sinceMs = sinceMs
  }

  forget(id: SpaceId): void {
    const { askedMs, greetedMs, equalMs, equalStates, toldStates, reportedHere, reportedThere } = this
    for (const bySpace of [askedMs, greetedMs, equalMs, equalStates, toldStates, reportedHere, reportedThere])
      bySpace.delete(id)
  }

  /**
   * Reports whether both sides know that they are equal in this state (see `spaceFingerprint`), and this node has told
   * the peer so after `sinceMs`.
   */
  isSettled(id: SpaceId, state: string, sinceMs: number = -Infinity): boolean {
    const lastDigest = this.toldStates.get(id)
    return this.equalStates.get(id) === state && lastDigest?.state === state && lastDigest.atMs > sinceMs
  }
}
