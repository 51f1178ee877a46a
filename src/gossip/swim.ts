/**
 * Fleet membership and failure detection: SWIM (Das, Gupta, Motivala, 2002) with Lifeguard (Dadgar, Phillips, Currey,
 * 2017).
 *
 * Each period, a node pings one neighbour, in randomized round-robin order. Without an ack, it asks three others to
 * ping the target indirectly. If they get no ack either, the node marks the target suspect. A suspect can refute this
 * by raising its incarnation; the more members confirm the suspicion independently, the less time it has. After that it
 * is declared dead. Membership updates are piggybacked on pings and acks, and while fresh are also gossiped to a few
 * members directly.
 *
 * A degraded node must not suspect healthy ones, so it lengthens its own periods and timeouts. The signs of degradation
 * are missing nacks, suspicions about the node itself, and event loop stalls (see `LocalHealth`). After a stall, probe
 * and suspicion deadlines are also extended by the time lost.
 *
 * Two rules go beyond the papers:
 * - A node pings a suspect itself before the suspicion times out: in every period if its own probe failed, otherwise
 *   only near the deadline. A suspect that returns can therefore refute the suspicion directly to every node that holds
 *   it.
 * - A node accepts a report that a member is dead only after it has itself listed the member as suspect for several
 *   periods. The reason is that after a partition heals, each side reports the other as dead although all members are
 *   alive.
 *
 * Links are costly to open, so a node probes only its neighbours on the hash rings, as in Rapid, and gossips over the
 * links that it has. Members without an address are watched by their hosts instead (leaves.ts).
 *
 * A member that is not expected to return is *dropped*: a diskless one that has left or has been dead for a while, and
 * a retired one that is not active. It is then no longer reported as a member, unless it proves to be alive after all.
 */
import { limits } from '../base/limits.ts'
import type { Prng } from '../base/prng.ts'
import type {
  Ack,
  MemberInfo,
  Members,
  MembersDigest,
  MemberState,
  MemberUpdate,
  Nack,
  NodeId,
  Ping,
  PingRequest,
} from '../wire/frame-types.ts'
import { checkLeaf, chooseLeafHost, maxMissedProbes } from './leaves.ts'
import {
  emptyMemberInfo,
  hasSameInfo,
  isActive,
  isLeaf,
  memberInfoOf,
  MemberTable,
  type KnownMember,
  type Member,
} from './member-table.ts'
import { maxMemberUpdates, PiggybackQueue } from './piggyback-queue.ts'
import { PendingPings, type Probe } from './pending-pings.ts'
import { Suspicion } from './suspicion.ts'
import { lanTiming, type MembershipTiming } from './swim-timing.ts'

/** Membership updates in one frame. A longer list is split, so that the largest updates still fit into a packet. */
export const maxUpdatesPerFrame = 512

/** The local node's own member record. */
interface Self extends MemberInfo {
  readonly node: NodeId
}

interface MembershipConfig {
  readonly self: Self
  readonly random: Prng
  readonly timing?: Partial<MembershipTiming>
  /** Reports whether this node probes a host. By default it probes all. */
  readonly isNeighbour?: (node: NodeId) => boolean
  /** Reports whether a member is expected to return. Such a member is not forgotten, however long it has been dead. */
  readonly isAwaited?: (node: NodeId) => boolean
  /** Reports whether a member has left the fleet or was forgotten. Send the input `retired` when that becomes true. */
  readonly isRetired?: (node: NodeId) => boolean
}

export type MembershipFrame = Ping | Ack | PingRequest | Nack | Members | MembersDigest

export type MembershipInput =
  | { readonly kind: 'timer' }
  | { readonly kind: 'message'; readonly from: NodeId; readonly frame: MembershipFrame }
  /** The first link to the node is up, and its hello has arrived. */
  | { readonly kind: 'linked'; readonly node: NodeId; readonly address: string; readonly isDiskless?: boolean }
  /** A member has been retired. */
  | { readonly kind: 'retired' }
  /** The last link to the node is down. */
  | { readonly kind: 'unlinked'; readonly node: NodeId }
  /** The event loop was late by this much. */
  | { readonly kind: 'lag'; readonly lagMs: number }
  /** Sets the health problem that this node advertises. */
  | { readonly kind: 'problem'; readonly code: string }
  /** This node is about to stop and should announce that it leaves. */
  | { readonly kind: 'leave' }

export type MembershipOutput =
  /**
   * Send the frame over the link to the member. Without a link, dial the address unless it is empty. The frame may be
   * lost.
   */
  | {
      readonly kind: 'send'
      readonly to: NodeId
      readonly address: string
      readonly frame: MembershipFrame
    }
  /** A member's state changed. `before` is the previous state, or undefined for a new member. */
  | { readonly kind: 'changed'; readonly member: Member; readonly before: MemberState | undefined }
  /** The member's `MemberInfo` changed, but not its state. */
  | { readonly kind: 'described'; readonly member: Member }
  /** The member was dropped, was dead for long, or was evicted from a full table. */
  | { readonly kind: 'forgotten'; readonly node: NodeId }
  /** This node is a leaf, and has chosen another host. */
  | { readonly kind: 'moved' }
  /** A probe's target acked directly, with this round-trip time. */
  | { readonly kind: 'probed'; readonly node: NodeId; readonly tookMs: number }

/**
 * Incarnations from this value up are rejected as invalid. A member refutes an update by choosing a higher incarnation,
 * so a faulty peer must not be able to use up the range.
 */
const maxIncarnation = 2 ** 48
/** Maximum suspects pinged per period, besides the regular probe. */
const maxSuspectPings = 8
/** Maximum members notified directly when this node leaves. */
const leaveFanout = 32
/**
 * A node asks newly linked peers for their member lists, at a limited rate: this many in a burst, then one per
 * `listRequestIntervalMs`. The burst is more than 1 because the first peers may have just joined too, and have
 * incomplete lists.
 */
const listRequestBurst = 3
const listRequestIntervalMs = 5000
/**
 * For this long after startup, a node does not gossip the member lists that it receives, because the other members
 * already know their content. The first list arrives within a few round trips.
 */
const startupMs = 1000
/** Minimum interval between two full lists to the same node. */
const minListIntervalMs = 1000
/** The size above which member lists are exchanged sparingly. From memberlist. */
const largeFleetHosts = 32
const forgetIntervalMs = 60_000

export class Membership {
  #self: Self
  readonly #random: Prng
  readonly #timing: MembershipTiming
  readonly #isNeighbour: (node: NodeId) => boolean
  readonly #isAwaited: (node: NodeId) => boolean
  readonly #isRetired: (node: NodeId) => boolean
  readonly #members: MemberTable
  readonly #pings = new PendingPings()
  readonly #health: LocalHealth
  readonly #piggyback = new PiggybackQueue()
  /** The updates that this host has yet to pass on to its leaves. */
  readonly #forLeaves = new Map<NodeId, MemberUpdate>()
  /** How many probes in a row the host of this leaf has not acked. */
  #missedProbes = 0
  /** When each regular task is next due. */
  readonly #due = { probeMs: 0, gossipMs: Infinity, exchangeMs: 0, reconnectMs: 0, forgetMs: 0, dropMs: Infinity }
  #lastGossipMs = -Infinity
  #hasExchanged = false
  /** A token bucket: how many unknown nodes may still be asked for their member list. */
  #listRequests = { left: listRequestBurst, countedMs: 0 }
  #incarnation = 0
  #isLeaving = false
  #startedMs: number | undefined
  #now = 0
  #outputs: MembershipOutput[] = []
  /** When the next timer input is due. */
  wakeAt = 0

  constructor({
    self,
    random,
    timing,
    isNeighbour = () => true,
    isAwaited = () => false,
    isRetired = () => false,
  }: MembershipConfig) {
    this.#self = self
    this.#random = random
    this.#timing = { ...lanTiming, ...timing }
    this.#isNeighbour = isNeighbour
    this.#isAwaited = isAwaited
    this.#isRetired = isRetired
    this.#members = new MemberTable(random)
    this.#health = new LocalHealth(this.#timing)
  }

  /** 0 means healthy; see LocalHealth. */
  get health(): number {
    return this.#health.score
  }

  get incarnation(): number {
    return this.#incarnation
  }

  /** The host of this leaf. Undefined on a host, and before the first link. */
  get host(): NodeId | undefined {
    return this.#self.host
  }

  /** Reports whether the node is known to be dead or to have left, even if it has been dropped. */
  hasDeparted(node: NodeId): boolean {
    const member = this.#members.get(node)
    return member !== undefined && !isActive(member)
  }

  /** All known members, dead ones included, without this node and without dropped members. */
  *members(): IterableIterator<Member> {
    for (const member of this.#members.all()) if (!member.isDropped) yield member
  }

  member(node: NodeId): Member | undefined {
    const member = this.#members.get(node)
    return member?.isDropped === true ? undefined : member
  }

  /** Alive and suspect members, without this node. */
  active(): Member[] {
    return this.#members.active()
  }

  /** The number of alive and suspect members, including this node. */
  get size(): number {
    return this.#members.activeCount + 1
  }

  /** Handles one input and returns the outputs. Never throws, whatever a peer sends. */
  handle(input: MembershipInput, nowMs: number): readonly MembershipOutput[] {
    const outputs: MembershipOutput[] = []
    this.#outputs = outputs
    if (this.#startedMs === undefined) this.#start(nowMs)
    else if (nowMs - this.wakeAt > this.#timing.stallMs) this.#stalled(nowMs - this.wakeAt, nowMs)
    this.#now = Math.max(nowMs, this.#now)
    switch (input.kind) {
      case 'timer':
        break
      case 'message':
        this.#receive(input.from, input.frame)
        break
      case 'linked':
        this.#linked(input.node, input.address, input.isDiskless === true)
        break
      case 'retired':
        this.#due.dropMs = this.#now
        break
      case 'unlinked':
        this.#unlinked(input.node)
        break
      case 'lag':
        if (input.lagMs > this.#timing.stallMs) this.#health.stalled(input.lagMs, this.#now)
        break
      case 'problem':
        this.#self = { ...this.#self, problem: input.code }
        this.#incarnation++
        this.#spread(this.#ownUpdate('alive'))
        break
      case 'leave':
        this.#leave()
        break
    }
    this.#tick()
    this.wakeAt = this.#nextMs()
    this.#outputs = []
    return outputs
  }

  // --- time -----------------------------------------------------------------------------------------------------

  #start(nowMs: number): void {
    const { periodMs, reconnectMs } = this.#timing
    this.#now = nowMs
    this.#startedMs = nowMs
    // Jitter spreads the work of nodes that start together.
    this.#due.probeMs = nowMs + this.#random.below(periodMs)
    // Exchange lists early: the first peer's list may be missing members that joined just before this node.
    this.#due.exchangeMs = nowMs + periodMs + this.#random.below(periodMs)
    this.#due.reconnectMs = nowMs + this.#random.below(reconnectMs)
    this.#due.forgetMs = nowMs + forgetIntervalMs
  }

  /**
   * Extends probe and suspicion deadlines by the length of a stall, during which this node could not receive anything.
   */
  #stalled(stallMs: number, nowMs: number): void {
    this.#now = nowMs
    this.#due.probeMs += stallMs
    for (const { suspicion } of this.#members.suspects) suspicion?.postpone(stallMs)
    for (const member of this.#members.linked) member.heardMs += stallMs
    this.#pings.postponeProbe(stallMs)
    this.#health.stalled(stallMs, nowMs)
  }

  #tick(): void {
    const now = this.#now
    for (const { requester, requestSeq } of this.#pings.takeUnanswered(now)) {
      this.#send(requester, { kind: 'nack', seq: requestSeq })
    }
    const { probe } = this.#pings
    if (probe !== undefined && !probe.hasSentPingRequests && now >= probe.pingRequestMs) this.#sendPingRequests(probe)
    if (probe !== undefined && now >= probe.endMs) this.#probeFailed(probe)
    for (const member of this.#members.suspects) {
      if (member.suspicion !== undefined) this.#tickSuspicion(member, member.suspicion)
    }
    this.#attach()
    const due = this.#due
    if (now >= due.probeMs) this.#beginPeriod()
    if (now >= due.exchangeMs) this.#exchange()
    if (now >= due.reconnectMs) this.#revisit()
    if (now >= due.dropMs) this.#dropDeparted()
    if (now >= due.forgetMs) this.#forgetDead()
    if ((!this.#piggyback.empty || this.#forLeaves.size > 0) && due.gossipMs === Infinity) {
      due.gossipMs = Math.max(now + this.#timing.coalesceMs, this.#lastGossipMs + this.#timing.gossipMs)
    }
    if (now >= due.gossipMs) this.#gossip()
  }

  #nextMs(): number {
    const { probeMs, gossipMs, exchangeMs, reconnectMs, forgetMs, dropMs } = this.#due
    let next = Math.min(probeMs, gossipMs, exchangeMs, reconnectMs, forgetMs, dropMs, this.#pings.dueMs())
    for (const { suspicion } of this.#members.suspects) {
      if (suspicion !== undefined) next = Math.min(next, suspicion.dueMs(this.#timing))
    }
    return Math.max(next, this.#now + 1)
  }

  // --- probing --------------------------------------------------------------------------------------------------

  #beginPeriod(): void {
    this.#due.probeMs = this.#now + this.#timing.periodMs * this.#health.stretch
    if (this.#isLeaving) return
    let pinged = 0
    for (const member of this.#members.suspects) {
      const isDue = member.suspicion?.wantsPing(this.#now, this.#timing) === true
      // A distant suspect gets only the last ping, or a rumour about a live host would make the whole fleet dial it.
      if (isDue && this.#isNeighbour(member.node) && this.#mayPing(member) && pinged++ < maxSuspectPings)
        this.#ping(member, this.#pings.nextSeq())
    }
    this.#watchLeaves()
    if (this.#pings.probe === undefined) this.#probeNext()
  }

  #probeNext(): void {
    // A leaf that has lost its host tries all the others in turn.
    const isWatched = (member: KnownMember): boolean =>
      !isLeaf(member) && (isLeaf(this.#self) || this.#isNeighbour(member.node))
    const target = this.#workingHost ?? this.#members.nextToProbe(isWatched)
    if (target === undefined) return this.#health.add(-1)
    const { periodMs, ackMs } = this.#timing
    const { stretch } = this.#health
    const probe: Probe = {
      seq: this.#pings.nextSeq(),
      target,
      helpers: new Set(),
      nacks: new Set(),
      sentMs: this.#now,
      hasSentPingRequests: false,
      pingRequestMs: this.#now + ackMs * stretch,
      endMs: this.#now + periodMs * stretch,
    }
    this.#pings.probe = probe
    this.#ping(target, probe.seq)
  }

  #ping({ node }: KnownMember, seq: number): void {
    this.#send(node, { kind: 'ping', seq, updates: this.#updatesFor(node) })
  }

  /** Reports whether to ask a suspect or departed member itself. An attached leaf relies on its host for that. */
  #mayPing(member: KnownMember): boolean {
    return this.#members.linked.has(member) || (!isLeaf(member) && this.#workingHost === undefined)
  }

  /** Asks a few other hosts to ping the probe's target. */
  #sendPingRequests(probe: Probe): void {
    const { seq, target } = probe
    const { node, address } = target
    probe.hasSentPingRequests = true
    if (node === this.#self.host) this.#missedProbes++
    const canHelp = (member: KnownMember): boolean => member.state === 'alive' && member !== target
    for (const helper of this.#members.pick(this.#timing.helpers, canHelp)) {
      probe.helpers.add(helper.node)
      const updates = this.#updatesFor(helper.node)
      this.#send(helper.node, { kind: 'ping-request', seq, target: node, address, updates })
    }
  }

  #probeFailed(probe: Probe): void {
    this.#pings.probe = undefined
    // Update the local health score, where higher is worse. Each helper that was asked to ping the target indirectly
    // should have sent at least a nack. A silent helper suggests a fault in this node's own network, and adds one
    // point. Having no helper to ask also adds one point.
    this.#health.add(probe.helpers.size > 0 ? probe.helpers.size - probe.nacks.size : 1)
    const { target } = probe
    if (isActive(target)) this.#suspect(target, target.incarnation, this.#self.node)
  }

  // --- leaves ---------------------------------------------------------------------------------------------------

  /** The host of this leaf, while it is linked and answers. */
  get #workingHost(): KnownMember | undefined {
    const host = this.#self.host && this.#members.get(this.#self.host)
    const isWorking = host !== undefined && isActive(host) && this.#members.linked.has(host)
    return isWorking && this.#missedProbes < maxMissedProbes ? host : undefined
  }

  /** Gives a leaf its first host, or moves it to a better one. */
  #attach(): void {
    if (!isLeaf(this.#self) || this.#isLeaving) return
    const before = this.#self.host
    const host = chooseLeafHost(this.#members, before, this.#missedProbes >= maxMissedProbes)
    if (host === undefined || host === before) return
    this.#self = { ...this.#self, host }
    this.#missedProbes = 0
    this.#outputs.push({ kind: 'moved' })
    if (before === undefined) return
    this.#incarnation++
    this.#spread(this.#ownUpdate('alive'))
    // The old host may have failed to pass on some updates.
    this.#exchangeSoon()
  }

  #watchLeaves(): void {
    const { periodMs, exchangeMs } = this.#timing
    const timing = { periodMs: periodMs * this.#health.stretch, exchangeMs }
    for (const leaf of this.#members.all()) {
      if (!isLeaf(leaf) || leaf.state !== 'alive') continue
      const verdict = checkLeaf(leaf, this.#self, this.#members, this.#now, timing)
      if (verdict === 'ping') this.#ping(leaf, this.#pings.nextSeq())
      else if (verdict !== undefined) {
        leaf.isOrphan = verdict === 'orphaned'
        this.#suspect(leaf, leaf.incarnation, this.#self.node)
      }
    }
  }

  /** Sends each new update once to the leaves of this host. A leaf that misses one gets it with the next full list. */
  #relayToLeaves(): void {
    const updates = [...this.#forLeaves.values()]
    this.#forLeaves.clear()
    for (const leaf of this.#members.linked) {
      if (!isLeaf(leaf) || (leaf.host ?? this.#self.node) !== this.#self.node) continue
      this.#sendUpdates(
        leaf.node,
        updates.filter(({ by }) => by !== leaf.node),
        false,
      )
    }
  }

  // --- frames and links -----------------------------------------------------------------------------------------

  #receive(from: NodeId, frame: MembershipFrame): void {
    if (from === this.#self.node) return
    const sender = this.#members.get(from)
    if (sender !== undefined) sender.heardMs = this.#now
    switch (frame.kind) {
      case 'ping':
        this.#apply(frame.updates, from)
        this.#acknowledge(from, frame.seq)
        break
      case 'ack':
        this.#apply(frame.updates, from)
        this.#acked(from, frame.seq)
        break
      case 'ping-request':
        this.#apply(frame.updates, from)
        this.#relay(from, frame)
        break
      case 'nack':
        this.#nacked(from, frame.seq)
        break
      case 'members-digest':
        if (frame.hash !== this.#digest) this.#sendList(from, true)
        break
      case 'members': {
        // A node that has just started does not gossip the full member lists that it receives, because the other
        // members already know their content.
        const isStartingUp = this.#now - (this.#startedMs ?? 0) < startupMs
        this.#apply(frame.members, from, isStartingUp && frame.members.length > maxMemberUpdates)
        if (frame.wantsReply) this.#sendList(from, false)
        break
      }
    }
  }

  #acknowledge(to: NodeId, seq: number): void {
    this.#send(to, { kind: 'ack', seq, updates: this.#updatesFor(to) })
  }

  #nacked(from: NodeId, seq: number): void {
    const { probe } = this.#pings
    if (probe === undefined || probe.seq !== seq || !probe.helpers.has(from)) return
    probe.nacks.add(from)
    // Every member that was asked to ping indirectly has nacked, so fail the probe without waiting for its deadline.
    if (probe.nacks.size === probe.helpers.size) this.#probeFailed(probe)
  }

  #acked(from: NodeId, seq: number): void {
    if (from === this.#self.host) this.#missedProbes = 0
    const probe = this.#pings.endProbe(from, seq)
    if (probe !== undefined) {
      // Report the round-trip time only for a direct ack, not for one that another member relayed.
      const isDirect = from === probe.target.node
      if (isDirect) this.#outputs.push({ kind: 'probed', node: from, tookMs: this.#now - probe.sentMs })
      this.#health.add(-1)
      return
    }
    const relayed = this.#pings.endRelayed(from, seq)
    if (relayed !== undefined) this.#acknowledge(relayed.requester, relayed.requestSeq)
  }

  /**
   * Relays a ping, but only to a known member at its known address. Otherwise a peer could make this node dial
   * arbitrary hosts.
   */
  #relay(requester: NodeId, { seq: requestSeq, target }: PingRequest): void {
    if (this.#isLeaving) return
    if (target === this.#self.node) return this.#acknowledge(requester, requestSeq)
    const member = this.#members.get(target)
    if (member === undefined || !this.#pings.canRelay) {
      return this.#send(requester, { kind: 'nack', seq: requestSeq })
    }
    const seq = this.#pings.nextSeq()
    const nackMs = this.#now + this.#timing.nackMs
    const endMs = this.#now + 2 * this.#timing.periodMs
    this.#pings.relay(seq, { requester, requestSeq, target, nackMs, endMs })
    this.#ping(member, seq)
  }

  #linked(node: NodeId, address: string, isDiskless: boolean): void {
    if (node === this.#self.node) return
    const existing = this.#members.get(node)
    const isNew = existing === undefined || !isActive(existing) || existing.incarnation < 0
    const usable = address.length <= limits.memberTextLength ? address : ''
    const member = existing ?? this.#add({ ...emptyMemberInfo, node, address: usable, isDiskless, incarnation: -1 })
    if (member === undefined) return
    this.#members.link(member)
    member.heardMs = this.#now
    this.#attach()
    // A leaf may have missed updates while its link was down, and a host that has restarted knows nothing of it.
    if (node === this.#self.host && !isNew) this.#exchangeSoon()
    // A host that is still listed as a leaf would never be chosen for the exchange that corrects its record.
    if (member.address !== usable && this.#sendList(node, true)) return
    if (!isNew) return
    // Exchange member lists with the new peer. If the peer was presumed dead, always do so, because it may be the first
    // contact with the other side of a partition. Otherwise the exchange is rate-limited, because gossip spreads most
    // of that information anyway. A large fleet leaves it to the newcomer to ask, since a newcomer greets every host.
    const isDue = !isActive(member) || (this.#hostCount <= largeFleetHosts && this.#mayRequestList())
    if (isDue && this.#sendList(node, true)) return
    const members = [this.#ownUpdate('alive')]
    // No member list was sent, because of a rate limit. If this node lists the peer as dead or departed, still tell the
    // peer, so that it can refute that state.
    if (!isActive(member)) members.push(this.#memberUpdate(member, member.state, this.#self.node))
    this.#send(node, { kind: 'members', members, wantsReply: false })
  }

  #mayRequestList(): boolean {
    const { left, countedMs } = this.#listRequests
    const available = Math.min(listRequestBurst, left + (this.#now - countedMs) / listRequestIntervalMs)
    const isAllowed = available >= 1
    this.#listRequests = { left: isAllowed ? available - 1 : available, countedMs: this.#now }
    return isAllowed
  }

  #unlinked(node: NodeId): void {
    const member = this.#members.get(node)
    if (member === undefined) return
    this.#members.unlink(member)
    // Probe the member next, because a closed link may mean that its process died.
    this.#members.probeSoon(member)
    // Look for a new host at once. The ping opens a link, if there is none to choose from yet.
    if (node !== this.#self.host || this.#isLeaving) return
    for (const other of this.#members.pick(1, (host) => host !== member)) this.#ping(other, this.#pings.nextSeq())
  }

  // --- membership updates ---------------------------------------------------------------------------------------

  /**
   * Applies membership updates from a peer. `isOld` means that the rest of the fleet already has the updates, so newly
   * learned members are not gossiped.
   */
  #apply(updates: readonly MemberUpdate[], from: NodeId, isOld = false): void {
    const count = Math.min(updates.length, maxUpdatesPerFrame)
    for (let at = 0; at < count; at++) {
      const update = updates[at] as MemberUpdate
      if (!isValid(update)) continue
      if (update.node === this.#self.node) this.#applyToSelf(update, from)
      else this.#applyToMember(update, from, isOld)
    }
  }

  #applyToSelf(update: MemberUpdate, from: NodeId): void {
    if (this.#isLeaving) return
    const { state, incarnation, by } = update
    const isSame = hasSameInfo({ ...update, host: update.host ?? this.#self.host }, this.#self)
    // Decide whether this node must raise its incarnation, since peers accept a correction only with a higher
    // incarnation than the one they know. There are two reasons to raise it. Either the update says that this node is
    // not alive, or the update is left over from an earlier run and has a higher incarnation or different metadata.
    const behind = state === 'alive' && isSame ? incarnation > this.#incarnation : incarnation >= this.#incarnation
    if (behind) {
      this.#incarnation = incarnation + 1
      this.#spread(this.#ownUpdate('alive'))
      if (state !== 'alive') this.#health.add(1)
    }
    if (state === 'alive') return
    // Send the refutation directly to the sender, even if it was gossiped before, because the sender evidently has not
    // received it.
    for (const recipient of behind ? new Set([by, from]) : [from]) {
      if (recipient !== from && this.#members.get(recipient) === undefined) continue
      this.#send(recipient, { kind: 'members', members: [this.#ownUpdate('alive')], wantsReply: false })
    }
  }

  /**
   * Applies an update about another member. The higher incarnation wins. Within an incarnation, left overrides dead,
   * dead overrides suspect (see `#deathReported`), and suspect overrides alive.
   */
  #applyToMember(update: MemberUpdate, from: NodeId, isOld: boolean): void {
    const { node, state, incarnation } = update
    const member = this.#members.get(node)
    if (member === undefined) {
      // Ignore the death or departure of an unknown member. Otherwise, nodes that have forgotten the member would
      // gossip the update again, and it would circulate forever.
      if (state === 'dead' || state === 'left') return
      const added = this.#add(update)
      if (added === undefined) return
      if (!isOld) this.#spread(this.#memberUpdate(added, 'alive', node))
      if (state === 'suspect') this.#suspect(added, incarnation, update.by)
      return
    }
    // A leaf takes its first host without raising its incarnation, so its record may be known without one.
    if (incarnation === member.incarnation) member.host ??= update.host
    // A member that has restarted with other metadata raises its incarnation once it sees its old record.
    const hasRestarted = from === node && state === 'alive' && !hasSameInfo(member, update)
    if (incarnation <= member.incarnation && (hasRestarted || this.#hasMissedDeparture(update, member))) {
      return this.#sendUpdates(from, [this.#memberUpdate(member, member.state, this.#self.node)], false)
    }
    if (incarnation < member.incarnation) return
    switch (state) {
      case 'alive':
        if (incarnation > member.incarnation || this.#hasRegainedHost(member)) this.#confirmAlive(member, update, from)
        return
      case 'suspect':
        if (isActive(member) || incarnation > member.incarnation) {
          this.#describe(member, update)
          this.#suspect(member, incarnation, update.by)
        }
        return
      case 'dead':
        if (isActive(member)) this.#deathReported(member, update)
        else member.incarnation = incarnation
        return
      case 'left':
        if (member.state === 'left') return
        member.incarnation = incarnation
        this.#setState(member, 'left')
        this.#spread(update)
    }
  }

  /**
   * Reports whether the sender of an old update has missed a departure, and must be told. It may never probe the member
   * itself, and member lists leave out those that were diskless or departed long ago.
   */
  #hasMissedDeparture({ state, incarnation }: MemberUpdate, member: KnownMember): boolean {
    if (isActive(member) || (member.isOrphan && incarnation === member.incarnation)) return false
    if (state !== 'alive') return state !== 'left' && member.state === 'left' && member.isDiskless
    return isLeaf(member) || member.isDiskless || this.#now - member.sinceMs >= this.#timing.departedListedMs
  }

  #hasRegainedHost({ isOrphan, host }: KnownMember): boolean {
    return isOrphan && host !== undefined && !this.hasDeparted(host)
  }

  #deathReported(member: KnownMember, { incarnation, by }: MemberUpdate): void {
    this.#suspect(member, incarnation, by)
    const { suspicion } = member
    if (suspicion === undefined) return
    suspicion.confirmDeath()
    this.#updateDeadline(member, suspicion)
    if (suspicion.isOldEnoughForDeath(this.#now, this.#timing)) this.#declareDead(member)
  }

  #confirmAlive(member: KnownMember, update: MemberUpdate, from: NodeId): void {
    const wasActive = isActive(member)
    this.#describe(member, update)
    member.incarnation = update.incarnation
    if (member.state !== 'alive') this.#setState(member, 'alive')
    this.#spread(update)
    // If a member that was presumed dead has contacted this node, a partition may have healed. Exchange complete member
    // lists with it, to find the rest of the other side.
    if (!wasActive && from === member.node) this.#sendList(from, true, true)
    // The leaves of a host that has returned were presumed dead with it. A full list shows which of them still run.
    if (!wasActive && !isLeaf(member)) this.#exchangeSoon()
  }

  #suspect(member: KnownMember, incarnation: number, by: NodeId): void {
    const isRaised = incarnation > member.incarnation
    member.incarnation = Math.max(member.incarnation, incarnation, 0)
    // A suspicion with a higher incarnation is a new suspicion. Discard the old one, with its reporters and deadline.
    if (isRaised && member.state === 'suspect') this.#setState(member, 'alive')
    const suspicion = member.suspicion ?? new Suspicion(this.#now)
    if (!suspicion.confirm(by, by === this.#self.node)) return
    if (member.suspicion === undefined) {
      member.suspicion = suspicion
      this.#setState(member, 'suspect')
    }
    this.#updateDeadline(member, suspicion)
    this.#spread(this.#memberUpdate(member, 'suspect', by))
  }

  #updateDeadline(member: KnownMember, suspicion: Suspicion): void {
    // Only its host watches a leaf, and only hosts watch a host, so no other member will confirm the suspicion.
    suspicion.updateDeadline(isLeaf(member) ? 2 : this.#hostCount, this.#timing)
  }

  get #hostCount(): number {
    return this.#members.activeHosts + 1
  }

  #tickSuspicion(member: KnownMember, suspicion: Suspicion): void {
    if (this.#now < suspicion.dueMs(this.#timing)) return
    if (suspicion.next(this.#now, this.#timing) === 'declare-dead') this.#declareDead(member)
    else if (this.#mayPing(member)) this.#ping(member, this.#pings.nextSeq())
  }

  #declareDead(member: KnownMember): void {
    this.#setState(member, 'dead')
    this.#spread(this.#memberUpdate(member, 'dead', this.#self.node))
  }

  #setState(member: KnownMember, state: MemberState): void {
    const before = member.state
    this.#members.setState(member, state, this.#now)
    if (this.#pings.probe?.target === member && !isActive(member)) this.#pings.probe = undefined
    if (member.isDropped) return
    if (!isActive(member)) this.#due.dropMs = Math.min(this.#due.dropMs, this.#dropAt(member))
    if (before !== state) this.#outputs.push({ kind: 'changed', member: snapshot(member), before })
  }

  /** Returns undefined if the table is full and no member can be evicted. */
  #add(info: Omit<Member, 'state' | 'sinceMs'>): KnownMember | undefined {
    if (this.#members.size >= limits.members && !this.#evict(info.incarnation < 0)) return undefined
    const member = this.#members.add(info, this.#now)
    this.#outputs.push({ kind: 'changed', member: snapshot(member), before: undefined })
    return member
  }

  #evict(isNewLinked: boolean): boolean {
    const member = this.#members.evictable(isNewLinked)
    if (member === undefined) return false
    if (isActive(member)) this.#setState(member, 'dead')
    this.#forget(member)
    return true
  }

  /** Returns when a member that is dead or has left is due to be dropped, or Infinity if it is expected to return. */
  #dropAt(member: KnownMember): number {
    if (this.#isRetired(member.node)) return this.#now
    if (!member.isDiskless) return Infinity
    return member.state === 'left' ? this.#now : member.sinceMs + this.#timing.dropDisklessMs
  }

  #dropDeparted(): void {
    this.#due.dropMs = Infinity
    for (const member of this.#members.all()) {
      if (isActive(member) || member.isDropped) continue
      const dropMs = this.#dropAt(member)
      member.isDropped = dropMs <= this.#now
      if (member.isDropped) this.#outputs.push({ kind: 'forgotten', node: member.node })
      else this.#due.dropMs = Math.min(this.#due.dropMs, dropMs)
    }
  }

  #forgetDead(): void {
    this.#due.forgetMs = this.#now + forgetIntervalMs
    const { forgetMs, departedListedMs } = this.#timing
    for (const member of this.#members.all()) {
      // Keep a dropped member until no member list can mention it any more.
      const keepMs = member.isDropped ? 2 * departedListedMs : forgetMs
      const isOld = !isActive(member) && this.#now - member.sinceMs >= keepMs
      if (isOld && !this.#isAwaited(member.node)) this.#forget(member)
    }
  }

  #forget(member: KnownMember): void {
    this.#members.delete(member)
    this.#piggyback.forget(member.node)
    if (!member.isDropped) this.#outputs.push({ kind: 'forgotten', node: member.node })
  }

  #describe(member: KnownMember, update: MemberUpdate): void {
    if (update.incarnation <= member.incarnation || hasSameInfo(member, update)) return
    this.#members.describe(member, update)
    this.#outputs.push({ kind: 'described', member: snapshot(member) })
  }

  // --- dissemination --------------------------------------------------------------------------------------------

  /** Queues an update for gossip. A leaf sends only the updates that it has issued itself, and no verdict of death. */
  #spread(update: MemberUpdate): void {
    if (this.#members.get(update.node)?.isOrphan === true) return
    if (!isLeaf(this.#self)) this.#forLeaves.set(update.node, update)
    else if (update.by !== this.#self.node || update.state === 'dead') return this.#piggyback.forget(update.node)
    this.#piggyback.add(update)
  }

  #gossip(): void {
    this.#lastGossipMs = this.#now
    this.#due.gossipMs = Infinity
    this.#relayToLeaves()
    // Gossip over the links spreads quickly, because they form an expander graph.
    const { gossipNodes } = this.#timing
    const chosen = isLeaf(this.#self) ? this.#members.pickLinked(gossipNodes) : this.#members.pick(gossipNodes)
    for (const { node } of chosen) this.#sendUpdates(node, this.#updatesFor(node), false)
    if (!this.#piggyback.empty) this.#due.gossipMs = this.#now + this.#timing.gossipMs
  }

  get #digest(): number {
    return this.#members.digest(this.#ownUpdate('alive'))
  }

  #exchangeSoon(): void {
    this.#hasExchanged = false
    this.#due.exchangeMs = Math.min(this.#due.exchangeMs, this.#now + 2 * minListIntervalMs)
  }

  /** Compares the member list with that of one host. The lists themselves are exchanged only if they differ. */
  #exchange(): void {
    const { exchangeMs } = this.#timing
    const scale = Math.max(1, Math.ceil(Math.log2(this.size / largeFleetHosts)) + 1)
    // Schedule the second exchange of member lists sooner than the later exchanges. At startup a node knows only a few
    // members, so it gossips each update only a few times, and its updates may not reach the whole fleet.
    const pauseMs = this.#hasExchanged ? exchangeMs * scale : exchangeMs / 10 + this.#random.below(exchangeMs / 3)
    this.#hasExchanged = true
    this.#due.exchangeMs = this.#now + Math.ceil(pauseMs)
    const [partner] = this.#members.pick(1)
    if (partner !== undefined && !this.#isLeaving)
      this.#send(partner.node, { kind: 'members-digest', hash: this.#digest })
  }

  /** Pings a random dead member and a random one that left. This is how the two sides of a healed partition find each other. */
  #revisit(): void {
    this.#due.reconnectMs = this.#now + this.#timing.reconnectMs
    if (this.#isLeaving) return
    // Pick one member from each state separately. If there were a single pick, thousands of members that have left
    // could crowd out the few dead members, which are more likely to come back. Dropped members count as having left.
    // A diskless member that has left is a process that has ended, so it is not looked for.
    const mayReturn = [...this.#members.all()].filter(
      (member) => !isActive(member) && !(member.isDiskless && member.state === 'left') && this.#mayPing(member),
    )
    for (const state of ['dead', 'left']) {
      const departed = mayReturn.filter((member) => (member.isDropped ? 'left' : member.state) === state)
      if (departed.length > 0) this.#ping(this.#random.pick(departed), this.#pings.nextSeq())
    }
  }

  /**
   * Sends the list of active and recently departed members. When a partition may be healing, the list also includes
   * members that departed long ago, which may be alive on the other side.
   *
   * Returns false without sending if the recipient was just sent a list, so that small requests cannot repeatedly
   * trigger large responses.
   */
  #sendList(to: NodeId, wantsReply: boolean, isReunion = false): boolean {
    const recipient = this.#members.get(to)
    if (recipient === undefined || this.#now - recipient.listSentMs < minListIntervalMs) return false
    recipient.listSentMs = this.#now
    const list = [this.#ownUpdate(this.#isLeaving ? 'left' : 'alive')]
    const isComplete = isReunion || !isActive(recipient)
    for (const member of this.#members.all()) {
      const isListed = isComplete || isActive(member) || this.#now - member.sinceMs < this.#timing.departedListedMs
      // Departed diskless members can be very many. The list of a node that joins must not grow with their number.
      const isOmitted = member !== recipient && (member.isOrphan || (!isActive(member) && member.isDiskless))
      if (member.incarnation >= 0 && isListed && !isOmitted) {
        list.push(this.#memberUpdate(member, member.state, member.suspicion?.reporters[0] ?? this.#self.node))
      }
    }
    this.#sendUpdates(to, list, wantsReply)
    return true
  }

  #sendUpdates(to: NodeId, list: readonly MemberUpdate[], wantsReply: boolean): void {
    for (let at = 0; at < list.length; at += maxUpdatesPerFrame) {
      const members = list.slice(at, at + maxUpdatesPerFrame)
      const isLast = at + members.length === list.length
      this.#send(to, { kind: 'members', members, wantsReply: wantsReply && isLast })
    }
  }

  #leave(): void {
    if (this.#isLeaving) return
    this.#isLeaving = true
    const update = this.#ownUpdate('left')
    this.#spread(update)
    this.#relayToLeaves()
    const linked = this.#members.pickLinked(leaveFanout)
    for (const { node } of linked.length > 0 ? linked : this.#members.pick(leaveFanout)) {
      this.#send(node, { kind: 'members', members: [update], wantsReply: false })
    }
  }

  /**
   * Returns the updates to piggyback on a frame to `to`. If the recipient is considered suspect or dead, the update
   * that says so comes first, so that the recipient can refute it (Lifeguard's buddy system).
   */
  #updatesFor(to: NodeId): MemberUpdate[] {
    const member = this.#members.get(to)
    const updates = member !== undefined && isLeaf(member) ? [] : this.#piggyback.take(this.#hostCount, to)
    if (member !== undefined && member.state !== 'alive') {
      const reporters = member.suspicion?.reporters ?? []
      const by = reporters.includes(this.#self.node) ? undefined : reporters[0]
      updates.unshift(this.#memberUpdate(member, member.state, by ?? this.#self.node))
    }
    return updates
  }

  #ownUpdate(state: MemberState): MemberUpdate {
    return { ...this.#self, incarnation: this.#incarnation, state, by: this.#self.node }
  }

  #memberUpdate(member: KnownMember, state: MemberState, by: NodeId): MemberUpdate {
    const { node } = member
    const reporter = state === 'left' ? node : by
    return { node, ...memberInfoOf(member), incarnation: Math.max(0, member.incarnation), state, by: reporter }
  }

  #send(to: NodeId, frame: MembershipFrame): void {
    this.#outputs.push({ kind: 'send', to, address: this.#members.get(to)?.address ?? '', frame })
  }
}

function snapshot(member: KnownMember): Member {
  const { node, incarnation, state, sinceMs } = member
  return { node, ...memberInfoOf(member), incarnation, state, sinceMs }
}

/** Validates an update's semantics. The codec has already checked its shape. */
function isValid({ node, incarnation, address, state, by }: MemberUpdate): boolean {
  return (
    // Only a member itself can announce that it left.
    (state !== 'left' || by === node) &&
    Number.isSafeInteger(incarnation) &&
    incarnation >= 0 &&
    incarnation < maxIncarnation &&
    address.length <= limits.memberTextLength
  )
}

/** The maximum local health score. From Lifeguard. */
const maxScore = 8
/**
 * Maximum points that one event loop stall adds to the health score. Three points make protocol periods four times as
 * long.
 */
const maxStallPoints = 3

/**
 * Lifeguard's local health multiplier: a score for how degraded this node is. 0 means healthy. SWIM's periods and
 * timeouts are multiplied by the score plus one, so that a slow node does not wrongly suspect healthy members.
 */
class LocalHealth {
  readonly #timing: MembershipTiming
  score = 0
  #stalledMs = -Infinity

  constructor(timing: MembershipTiming) {
    this.#timing = timing
  }

  /** The factor by which SWIM's periods and timeouts are lengthened. */
  get stretch(): number {
    return this.score + 1
  }

  /** Adjusts the score: positive points after a failure, negative after a success. */
  add(points: number): void {
    this.score = Math.max(0, Math.min(maxScore, this.score + points))
  }

  /**
   * Records an event loop stall. The driver and the SWIM state machine may both report the same stall, so at most one
   * stall counts per protocol period.
   */
  stalled(lagMs: number, nowMs: number): void {
    if (nowMs - this.#stalledMs < this.#timing.periodMs) return
    this.#stalledMs = nowMs
    this.add(Math.min(maxStallPoints, Math.ceil(lagMs / this.#timing.ackMs)))
  }
}
