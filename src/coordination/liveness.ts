/**
 * Finds the peers that do not answer in time. Membership takes seconds for its verdict, and calls a peer alive that is
 * slow, is reachable only through others, or lacks this feature. A write cannot wait for any of those.
 */
import { isActive, isLeaf } from '../gossip/member-table.ts'
import type { Peer } from '../node/machine/links.ts'
import type { ProtocolContext } from '../node/machine/protocol.ts'
import type { NodeId } from '../wire/frame-types.ts'
import type { TurnMessage } from './messages.ts'
import { firstLinkTimeoutMs, probeAfterMs, probeTimeoutMs } from './timing.ts'

/** How often a silent peer is pinged while it does not answer at all. */
const repeatMs = 1_000

interface Probe {
  readonly id: number
  readonly sentMs: number
  readonly timeoutMs: number
  isAnswered: boolean
}

export class Liveness {
  /** Grows whenever the set of silent peers changes. */
  version = 0
  readonly #context: Pick<ProtocolContext, 'node' | 'links' | 'membership'>
  readonly #send: (to: NodeId, message: TurnMessage) => void
  /** The latest ping to each peer that is being checked, or is silent. */
  readonly #probes = new Map<NodeId, Probe>()
  readonly #silent = new Set<NodeId>()
  /** The links on which this node has said that it relays. Every node does, but one of 0.7 waits to be told. */
  readonly #offered = new WeakSet<Peer>()
  /** When the latest ping that was answered on a link had been sent. */
  readonly #confirmedMs = new WeakMap<Peer, number>()
  /** When the first link since this node's start could be used. A peer is a member earlier, from its hello on. */
  #firstLinkMs = Infinity
  #lastId = 0

  constructor(
    context: Pick<ProtocolContext, 'node' | 'links' | 'membership'>,
    send: (to: NodeId, message: TurnMessage) => void,
  ) {
    this.#context = context
    this.#send = send
  }

  get wakeAt(): number {
    let first = Infinity
    for (const [node, probe] of this.#probes) first = Math.min(first, this.#dueMs(node, probe))
    return first
  }

  /** Whether a peer is about to be found silent, unless it answers. */
  get isChecking(): boolean {
    return [...this.#probes].some(([node, { isAnswered }]) => !isAnswered && !this.#silent.has(node))
  }

  /** A peer is silent from when it misses a ping until it answers one in time. */
  isSilent(node: NodeId): boolean {
    return this.#silent.has(node)
  }

  /** Returns the age of the latest ping to a peer, unless it has been answered. */
  unansweredMs(node: NodeId, nowMs: number): number | undefined {
    const probe = this.#probes.get(node)
    return probe?.isAnswered === false ? nowMs - probe.sentMs : undefined
  }

  /** Reports whether the peer has answered a ping that was sent at this time or later. */
  hasAnsweredSince(peer: Peer, sinceMs: number): boolean {
    return (this.#confirmedMs.get(peer) ?? -Infinity) >= sinceMs
  }

  /** Pings a peer on which this node is waiting, unless it has just done so. */
  check(node: NodeId, nowMs: number, timeoutMs?: number): void {
    if (node !== this.#context.node && !this.#probes.has(node)) this.#ping(node, nowMs, timeoutMs)
  }

  /** Pings a peer even if it has just answered, unless a ping is under way. */
  checkAgain(node: NodeId, nowMs: number): void {
    if (this.unansweredMs(node, nowMs) === undefined) this.#ping(node, nowMs)
  }

  /** The peer has a new link, on which it may answer. */
  linked(node: NodeId, nowMs: number): void {
    this.#firstLinkMs = Math.min(this.#firstLinkMs, nowMs)
    if (this.#probes.has(node)) this.#ping(node, nowMs)
  }

  pinged(peer: Peer, id: number): void {
    if (!this.#offered.has(peer)) this.#send(peer.node, { kind: 'relays' })
    this.#offered.add(peer)
    this.#send(peer.node, { kind: 'pong', id })
  }

  answered(peer: Peer, id: number, nowMs: number): void {
    const { node } = peer
    const probe = this.#probes.get(node)
    if (probe?.id !== id) return
    probe.isAnswered = true
    this.#confirmedMs.set(peer, probe.sentMs)
    if (nowMs - probe.sentMs < probeTimeoutMs && this.#silent.delete(node)) this.version++
  }

  /** Gives the peer another chance. */
  reset(node: NodeId): void {
    if (!this.#silent.delete(node)) return
    this.#probes.delete(node)
    this.version++
  }

  timer(nowMs: number): void {
    for (const [node, probe] of this.#probes) {
      if (nowMs < this.#dueMs(node, probe)) continue
      if (!this.#silent.has(node)) {
        if (probe.isAnswered) this.#probes.delete(node)
        else {
          this.#silent.add(node)
          this.version++
        }
      } else if (this.#isKnownGone(node)) this.reset(node)
      else this.#ping(node, nowMs)
    }
  }

  #dueMs(node: NodeId, { sentMs, timeoutMs, isAnswered }: Probe): number {
    if (isAnswered) return sentMs + probeAfterMs
    if (!this.#silent.has(node)) {
      // After a start, the links open together, so the others may be just behind the first.
      const linksUpMs = Math.min(sentMs + firstLinkTimeoutMs, this.#firstLinkMs + probeTimeoutMs)
      return Math.max(sentMs + timeoutMs, linksUpMs)
    }
    const { links, membership } = this.#context
    // A node that was never heard of, or has been forgotten, has no address.
    return (links.peer(node) ?? membership.member(node)) === undefined ? Infinity : sentMs + repeatMs
  }

  /** A leaf without a link counts as gone, because no ping can reach it. */
  #isKnownGone(node: NodeId): boolean {
    const member = this.#context.membership.member(node)
    return this.#context.links.peer(node) === undefined && member !== undefined && (!isActive(member) || isLeaf(member))
  }

  #ping(node: NodeId, nowMs: number, timeoutMs: number = probeTimeoutMs): void {
    const id = ++this.#lastId
    this.#probes.set(node, { id, sentMs: nowMs, timeoutMs, isAnswered: false })
    this.#send(node, { kind: 'ping', id })
  }
}
