/**
 * A node's wall clock, corrected by its peers. Without correction, a host clock that is wrong for only a few seconds
 * would leave its error in every claim, expiry and timestamp written during that time.
 *
 * Each sync digest reveals the offset of the peer's clock. When the local clock is stepped, the offsets change by a
 * known amount, so the very next write already has the right time. A node uses the median of its peers' clocks and its
 * own, taking its own as it was before the step. A single wrong clock therefore moves no other node's time. Offsets
 * within the skew that nodes accept from each other are not corrected. A node that has had no recent contact with a
 * peer follows its own clock.
 */
import { maxAheadMs } from '../crdt/clock.ts'
import type { NodeId } from '../wire/frame.ts'

/** The clock of a departed peer still counts for this many checks, about a minute. Untuned. */
const maxMissedChecks = 12

interface PeerClock {
  /** How far the peer's clock is ahead of the local one. */
  aheadMs: number
  /** Checks since the peer was last linked or sent a digest. */
  looks: number
}

export class WallClock {
  readonly #peers = new Map<NodeId, PeerClock>()
  /** How far the local clock has been stepped forward since it last agreed with the peers. */
  #steppedMs = 0
  /** How far the local clock has been stepped forward since startup. */
  #totalSteppedMs = 0
  #correctionMs = 0

  now(hostMs: number): number {
    return hostMs + this.#correctionMs
  }

  /**
   * Returns the time according to the earliest known clock, so that a clock running ahead cannot trigger a timed
   * deletion prematurely.
   */
  earliest(hostMs: number): number {
    return hostMs + Math.min(0, this.#correctionMs, ...[...this.#peers.values()].map(({ aheadMs }) => aheadMs))
  }

  /** Returns a monotonic time, unaffected by clock steps. Use it to measure durations. */
  steady(hostMs: number): number {
    return hostMs - this.#totalSteppedMs
  }

  /** Reports that the local clock was stepped forward by `byMs`, or back if negative. */
  set(byMs: number): void {
    this.#steppedMs += byMs
    this.#totalSteppedMs += byMs
    for (const peer of this.#peers.values()) peer.aheadMs -= byMs
    this.#updateCorrection()
  }

  heard(node: NodeId, aheadMs: number): void {
    this.#peers.set(node, { aheadMs, looks: 0 })
    this.#updateCorrection()
  }

  /** The peers that are rejected for excessive clock skew, each with how far its clock is ahead. */
  get apart(): readonly (readonly [node: NodeId, aheadMs: number])[] {
    const offsets = [...this.#peers].map(([node, { aheadMs }]) => [node, aheadMs - this.#correctionMs] as const)
    return offsets.filter(([, aheadMs]) => Math.abs(aheadMs) > maxAheadMs)
  }

  /** How far this host's clock is ahead of the others while a correction is in effect. */
  get offMs(): number {
    return -this.#correctionMs
  }

  /** Expires the clocks of departed peers. Call it every few seconds. */
  look(isLinked: (node: NodeId) => boolean): void {
    for (const [node, peer] of this.#peers) {
      peer.looks = isLinked(node) ? 0 : peer.looks + 1
      if (peer.looks > maxMissedChecks) this.#peers.delete(node)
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
