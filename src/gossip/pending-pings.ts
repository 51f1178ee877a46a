/** Pings awaiting an ack: this period's probe, and pings relayed for other nodes. */
import type { NodeId } from '../wire/frame-types.ts'
import type { KnownMember } from './member-table.ts'

/** Pings in flight that a node relays for others. */
export const maxRelayedPings = 256

export interface Probe {
  readonly seq: number
  readonly target: KnownMember
  /**
   * `helpers` are the members that were asked to ping the target indirectly. `nacks` are the helpers that reported
   * getting no ack.
   */
  readonly helpers: Set<NodeId>
  readonly nacks: Set<NodeId>
  readonly sentMs: number
  hasSentPingRequests: boolean
  pingRequestMs: number
  endMs: number
}

/** A ping sent on behalf of `requester`. `requestSeq` is the requester's sequence number for it. */
interface RelayedPing {
  readonly requester: NodeId
  readonly requestSeq: number
  readonly target: NodeId
  nackMs: number
  readonly endMs: number
}

export class PendingPings {
  probe: Probe | undefined
  readonly #relayed = new Map<number, RelayedPing>()
  #seq = 0

  nextSeq(): number {
    this.#seq = (this.#seq + 1) >>> 0
    return this.#seq
  }

  get canRelay(): boolean {
    return this.#relayed.size < maxRelayedPings
  }

  relay(seq: number, ping: RelayedPing): void {
    this.#relayed.set(seq, ping)
  }

  /** Completes and returns the probe that this ack matches. */
  endProbe(from: NodeId, seq: number): Probe | undefined {
    const { probe } = this
    if (probe?.seq !== seq || (from !== probe.target.node && !probe.helpers.has(from))) return undefined
    this.probe = undefined
    return probe
  }

  /** Completes and returns the relayed ping that this ack matches. */
  endRelayed(from: NodeId, seq: number): RelayedPing | undefined {
    const ping = this.#relayed.get(seq)
    if (ping?.target !== from) return undefined
    this.#relayed.delete(seq)
    return ping
  }

  /**
   * Returns the relayed pings whose target has not acked in time, so that the caller can send each requester a nack.
   * Each ping is returned only once. Also drops expired pings.
   */
  takeUnanswered(nowMs: number): RelayedPing[] {
    const unanswered: RelayedPing[] = []
    for (const [seq, ping] of this.#relayed) {
      if (nowMs >= ping.nackMs) {
        ping.nackMs = Infinity
        unanswered.push(ping)
      }
      if (nowMs >= ping.endMs) this.#relayed.delete(seq)
    }
    return unanswered
  }

  postponeProbe(byMs: number): void {
    if (this.probe === undefined) return
    this.probe.pingRequestMs += byMs
    this.probe.endMs += byMs
  }

  /** The next deadline of any pending ping. */
  dueMs(): number {
    const { probe } = this
    let dueMs = Infinity
    if (probe !== undefined) dueMs = probe.hasSentPingRequests ? probe.endMs : probe.pingRequestMs
    for (const { nackMs, endMs } of this.#relayed.values()) dueMs = Math.min(dueMs, nackMs, endMs)
    return dueMs
  }
}
