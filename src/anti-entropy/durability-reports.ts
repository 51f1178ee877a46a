/** Reports to peers which deltas are durable on this node. */
import { limits } from '../base/limits.ts'
import type { Dot, OriginId, Vector } from '../crdt/dot.ts'
import type { Space } from '../replica/space.ts'
import type { SpaceId, StoredRequest } from '../wire/frame.ts'
import type { SyncContext } from './output.ts'
import { spaceFingerprint, type SyncPeer } from './peer.ts'

export class DurabilityReports {
  readonly #shared: SyncContext
  readonly #find: (id: SpaceId) => Space | undefined
  /** Peers that are waiting for a report. */
  readonly #awaiting = new Set<SyncPeer>()

  constructor(shared: SyncContext, find: (id: SpaceId) => Space | undefined) {
    this.#shared = shared
    this.#find = find
  }

  /** Whether a peer waits for a durability report on a delta that is here but not durable yet. */
  get isAsked(): boolean {
    for (const { awaited } of this.#awaiting) {
      for (const [id, wanted] of awaited) {
        const vector = this.#find(id)?.vector
        for (const [origin, seq] of wanted) if ((vector?.get(origin) ?? 0) >= seq) return true
      }
    }
    return false
  }

  /**
   * Reports what has become durable here since the last report. The peer needs this to compute the stable frontier
   * (replica/cut.ts). A digest between equal replicas conveys the same in one bit, but replicas are seldom equal under
   * constant writes.
   */
  report(peer: SyncPeer, nowMs: number): void {
    const { storedMs } = this.#shared.bounds
    for (const space of this.#shared.replica.spaces) {
      const { id } = space
      if (!peer.spaces.has(id) || nowMs - (peer.equalMs.get(id) ?? -Infinity) < storedMs) continue
      let lastReport = peer.reportedHere.get(id)
      if (lastReport === undefined) peer.reportedHere.set(id, (lastReport = { atMs: peer.sinceMs, vector: new Map() }))
      if (nowMs - lastReport.atMs < storedMs || peer.isSettled(id, spaceFingerprint(space))) continue
      if (this.#sendStored(peer, space, space.logs.keys(), false)) lastReport.atMs = nowMs
    }
  }

  left(peer: SyncPeer): void {
    this.#awaiting.delete(peer)
  }

  /** Sends the reports that a newly stored batch makes due. */
  stored(): void {
    for (const peer of this.#awaiting) for (const id of peer.awaited.keys()) this.#reportAwaited(peer, id)
  }

  /** Handles a request for a durability report. Replies immediately, or once the dots that it names are durable. */
  asked(peer: SyncPeer, space: Space, { vector }: StoredRequest): void {
    const { id } = space
    if (vector.length === 0) {
      this.#sendStored(peer, space, space.logs.keys(), true)
      return
    }
    let wanted = peer.awaited.get(id)
    if (wanted === undefined) peer.awaited.set(id, (wanted = new Map()))
    this.#awaiting.add(peer)
    for (const { origin, seq } of vector) {
      const before = wanted.get(origin)
      // Every awaited dot is checked after each stored batch, so limit the dots of unknown origins. The peer will
      // retry.
      const isUnknown = before === undefined && !space.vector.has(origin)
      if (isUnknown && wanted.size >= limits.strangeOrigins) continue
      wanted.set(origin, Math.max(seq, before ?? 0))
    }
    this.#reportAwaited(peer, id)
  }

  #reportAwaited(peer: SyncPeer, id: SpaceId): void {
    const wanted = peer.awaited.get(id) as Vector
    const space = this.#find(id)
    const durable: OriginId[] = []
    for (const [origin, seq] of wanted) if ((space?.logs.get(origin)?.durableSeq ?? 0) >= seq) durable.push(origin)
    for (const origin of durable) wanted.delete(origin)
    if (wanted.size === 0 || space === undefined) peer.awaited.delete(id)
    if (peer.awaited.size === 0) this.#awaiting.delete(peer)
    if (space !== undefined && durable.length > 0) this.#sendStored(peer, space, durable, true)
  }

  /**
   * Sends the peer the durable sequence numbers of these origins. `resend` repeats earlier reports, which may have been
   * lost.
   */
  #sendStored(peer: SyncPeer, space: Space, origins: Iterable<OriginId>, resend: boolean): boolean {
    const { id } = space
    let lastReport = peer.reportedHere.get(id)
    if (lastReport === undefined) peer.reportedHere.set(id, (lastReport = { atMs: peer.sinceMs, vector: new Map() }))
    const updates: Dot[] = []
    for (const origin of origins) {
      const seq = space.logs.get(origin)?.durableSeq ?? 0
      // The sequence number can also decrease, when this node abandons the losing side of a fork.
      if (seq === (lastReport.vector.get(origin) ?? 0) && !(resend && seq > 0)) continue
      updates.push({ origin, seq })
      lastReport.vector.set(origin, seq)
    }
    if (updates.length > 0 || resend) {
      this.#shared.outputs.push({ kind: 'send', to: peer.node, frame: { kind: 'stored', space: id, vector: updates } })
    }
    return updates.length > 0
  }
}
