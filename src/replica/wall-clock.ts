/**
 * A node's wall clock, corrected by its peers. Without correction, a host clock that is wrong for only a few seconds
 * would leave its error in every claim, expiry and timestamp written during that time.
 *
 * Each anti-entropy digest reveals the offset of the peer's clock. The node uses the median of its peers' clocks and
 * its own, so a single wrong clock moves no other node's time.
 *
 * If the host clock jumps, for example an hour ahead, the node subtracts that hour from every peer's offset, and counts
 * its own clock as it was before the jump. The median is thus unaffected, and the very next write has the right time.
 *
 * No correction is made if the offset is within the clock skew that nodes accept from each other, or if the node has
 * had no recent contact with a peer.
 */
import { maxAheadMs } from '../crdt/hybrid-clock.ts'
import type { NodeId } from '../wire/frame-types.ts'

/** How many calls of `expirePeers` a disconnected peer's clock offset is kept for. That is about a minute. */
const maxMissedChecks = 12

interface PeerClock {
  /** How far the peer's clock is ahead of the local one. */
  aheadMs: number
  /** The number of calls of `expirePeers` since the peer was last connected or its clock was last observed. */
  missedChecks: number
}

export class WallClock {
  readonly #peers = new Map<NodeId, PeerClock>()
  /** The total of the local clock's jumps since the clock last agreed with the peers. Positive means forward. */
  #steppedMs = 0
  /** The total of the local clock's jumps since startup. Positive means forward. */
  #totalSteppedMs = 0
  #correctionMs = 0

  now(hostMs: number): number {
    return hostMs + this.#correctionMs
  }

  /**
   * Returns the current time according to the slowest known clock, whether local or a peer's. Timed deletions use this
   * time, so that a clock that runs ahead cannot trigger a deletion too early.
   */
  earliest(hostMs: number): number {
    return hostMs + Math.min(0, this.#correctionMs, ...[...this.#peers.values()].map(({ aheadMs }) => aheadMs))
  }

  /** Returns a monotonic time, unaffected by clock steps. Use it to measure durations. */
  monotonic(hostMs: number): number {
    return hostMs - this.#totalSteppedMs
  }

  /** Reports that the local clock was stepped forward by `byMs`, or back if negative. */
  set(byMs: number): void {
    this.#steppedMs += byMs
    this.#totalSteppedMs += byMs
    for (const peer of this.#peers.values()) peer.aheadMs -= byMs
    this.#updateCorrection()
  }

  observe(node: NodeId, aheadMs: number): void {
    this.#peers.set(node, { aheadMs, missedChecks: 0 })
    this.#updateCorrection()
  }

  /** The peers that are rejected for excessive clock skew, each with how far its clock is ahead. */
  get skewedPeers(): readonly (readonly [node: NodeId, aheadMs: number])[] {
    const offsets = [...this.#peers].map(([node, { aheadMs }]) => [node, aheadMs - this.#correctionMs] as const)
    return offsets.filter(([, aheadMs]) => Math.abs(aheadMs) > maxAheadMs)
  }

  /** How far this host's clock is ahead of the corrected time. It is 0 if no correction is in effect. */
  get offsetMs(): number {
    return -this.#correctionMs
  }

  /** Expires the clocks of departed peers. Call it every few seconds. */
  expirePeers(isLinked: (node: NodeId) => boolean): void {
    for (const [node, peer] of this.#peers) {
      peer.missedChecks = isLinked(node) ? 0 : peer.missedChecks + 1
      if (peer.missedChecks > maxMissedChecks) this.#peers.delete(node)
    }
    this.#updateCorrection()
  }

  #updateCorrection(): void {
    const clocks = [-this.#steppedMs, ...[...this.#peers.values()].map(({ aheadMs }) => aheadMs)].sort((a, b) => a - b)
    const [low, high] = [clocks[(clocks.length - 1) >> 1] as number, clocks[clocks.length >> 1] as number]
    // An even number of clocks has two middle values. Prefer the one closer to the local clock.
    const median = Math.abs(low) < Math.abs(high) ? low : high
    const isWithinSkew = this.#peers.size === 0 || Math.abs(median) <= maxAheadMs
    this.#correctionMs = isWithinSkew ? 0 : median
    if (isWithinSkew) this.#steppedMs = 0
  }
}
