/**
 * Tracks, per space, the peers whose requests timed out. A timeout has two effects:
 * - The peer gets a longer timeout next time, since it may only be slow.
 * - For a while, a request to the peer delays none to other peers, and snapshots come from those. The peer may be dead
 *   or stalling deliberately.
 *
 * Both periods grow with each consecutive failure. The avoidance period grows faster, so a stalling peer blocks a space
 * for an ever smaller share of the time.
 */
import type { NodeId, SpaceId } from '../wire/frame-types.ts'

/** Pairs of peer and space for which a timeout is remembered. The oldest is evicted first. */
export const maxPeerBackoffs = 1024

interface Failure {
  readonly failures: number
  readonly untilMs: number
}

export class PeerBackoff {
  readonly #maxMs: number
  /** Failures by peer and space, oldest first. */
  readonly #failures = new Map<string, Failure>()

  constructor(maxMs: number) {
    this.#maxMs = maxMs
  }

  /** Records that a request to the peer timed out after `waitedMs`. */
  failed(node: NodeId, space: SpaceId, waitedMs: number, nowMs: number): void {
    const key = node + space
    const failures = this.failures(node, space) + 1
    const backoffMs = Math.min(this.#maxMs, waitedMs * 2 ** failures)
    this.#failures.delete(key)
    this.#failures.set(key, { failures, untilMs: nowMs + backoffMs })
    // A peer can invent node ids at no cost, so bound the map by evicting the oldest entry.
    const [oldest] = this.#failures.keys()
    if (this.#failures.size > maxPeerBackoffs && oldest !== undefined) this.#failures.delete(oldest)
  }

  /** Records a response from the peer. This ends the backoff, but reduces the failure count only by one. */
  responded(node: NodeId, space: SpaceId): void {
    const key = node + space
    const failures = this.failures(node, space) - 1
    if (failures < 1) this.#failures.delete(key)
    else this.#failures.set(key, { failures, untilMs: -Infinity })
  }

  /** Returns the number of requests to the peer that timed out, minus its responses since. */
  failures(node: NodeId, space: SpaceId): number {
    return this.#failures.get(node + space)?.failures ?? 0
  }

  isBackedOff(node: NodeId, space: SpaceId, nowMs: number): boolean {
    return nowMs < (this.#failures.get(node + space)?.untilMs ?? -Infinity)
  }
}
