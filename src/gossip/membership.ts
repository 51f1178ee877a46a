/**
 * Fleet membership and failure detection: SWIM (Das, Gupta, Motivala, 2002) with Lifeguard (Dadgar, Phillips, Currey,
 * 2017).
 *
 * Each period, a node pings one member, in randomized round-robin order. Without an ack, it asks three other members to
 * ping the target indirectly. If they get no ack either, the node marks the target suspect. A suspect can refute this
 * by raising its incarnation; the more members confirm the suspicion independently, the less time it has. After that it
 * is declared dead. Membership updates are piggybacked on pings and acks, and while fresh are also gossiped to a few
 * members directly.
 *
 * Missing nacks, suspicions about the node itself and event loop stalls raise its local health score, which lengthens
 * its periods and timeouts, so that a degraded node does not suspect healthy ones. After a stall, probe and suspicion
 * deadlines are extended by the time lost.
 *
 * Two rules go beyond the papers:
 * - A node pings a suspect itself before the suspicion times out: in every period if its own probe failed, otherwise
 *   only near the deadline. A suspect that returns can therefore refute the suspicion to each of them.
 * - A reported death is accepted only for a member that has been suspect locally for several periods. After a partition
 *   heals, each side reports the other as dead although all members are alive.
 *
 * A member with neither an address nor a link is probed indirectly.
 */
import { limits } from '../base/limits.ts'
import type { Prng } from '../base/prng.ts'
import type { Ack, Members, MemberState, MemberUpdate, Nack, NodeId, Ping, PingRequest } from '../wire/frame.ts'
import { LocalHealth } from './local-health.ts'
import {
  isActive,
  MemberTable,
  decodeMemberMeta,
  encodeMemberMeta,
  type KnownMember,
  type Member,
} from './member-table.ts'
import { PiggybackQueue } from './news.ts'
import { PendingPings, type Probe } from './pending-pings.ts'
import { Suspicion } from './suspicion.ts'
import { lanTiming, type MembershipTiming } from './timing.ts'

/** The address is empty if peers cannot dial this node. */
type Self = Pick<MemberUpdate, 'node' | 'address' | 'zone' | 'version'>

interface MembershipConfig {
  readonly self: Self
  readonly random: Prng
  readonly timing?: Partial<MembershipTiming>
  /** Members that are expected back are never forgotten, however long they are dead. */
  readonly isAwaited?: (node: NodeId) => boolean
}

export type MembershipFrame = Ping | Ack | PingRequest | Nack | Members

export type MembershipInput =
  | { readonly kind: 'timer' }
  | { readonly kind: 'message'; readonly from: NodeId; readonly frame: MembershipFrame }
  /** The first link to the node is up, and its hello has arrived. */
  | { readonly kind: 'linked'; readonly node: NodeId; readonly address: string }
  /** The last link to the node is down. */
  | { readonly kind: 'unlinked'; readonly node: NodeId }
  /** The event loop was late by this much. */
  | { readonly kind: 'lag'; readonly lagMs: number }
  /** Sets the health problem that this node advertises. See `encodeMemberMeta`. */
  | { readonly kind: 'trouble'; readonly word: string }
  /** This node is about to stop and should announce that it leaves. */
  | { readonly kind: 'leave' }

export type MembershipOutput =
  /** Use a link if there is one, otherwise dial the address unless it is empty. The frame may be lost. */
  | {
      readonly kind: 'send'
      readonly to: NodeId
      readonly address: string
      readonly frame: MembershipFrame
    }
  /** `before` is undefined for a new member. */
  | { readonly kind: 'changed'; readonly member: Member; readonly before: MemberState | undefined }
  /** The member's zone, address or version changed, but not its state. */
  | { readonly kind: 'described'; readonly member: Member }
  /** The member was dead for long, or was evicted from a full table. */
  | { readonly kind: 'forgotten'; readonly node: NodeId }
  /** A probe's target acked directly, with this round-trip time. */
  | { readonly kind: 'probed'; readonly node: NodeId; readonly tookMs: number }

/**
 * Incarnations from this value up are invalid, because a member could not raise its own above them to refute an update.
 */
const maxIncarnation = 2 ** 48
/** Maximum suspects pinged per period, besides the regular probe. Untuned. */
const maxSuspectPings = 8
/** Maximum members notified directly when this node leaves. Untuned. */
const leaveFanout = 32
/**
 * Burst of member list requests to unknown nodes; after that, one per interval. Untuned: some of the first peers may be
 * new too.
 */
const listRequestBurst = 3
const listRequestIntervalMs = 5000
/**
 * A node that started this recently knows nothing that others do not. Untuned: its first list arrives within a few
 * round trips.
 */
const startupMs = 1000
/** Minimum interval between two full lists to the same node. */
const minListIntervalMs = 1000
const forgetIntervalMs = 60_000

export class Membership {
  #self: Self
  readonly #random: Prng
  readonly #timing: MembershipTiming
  readonly #isAwaited: (node: NodeId) => boolean
  readonly #members: MemberTable
  readonly #pings = new PendingPings()
  readonly #health: LocalHealth
  readonly #piggyback = new PiggybackQueue()
  /** When each regular task is next due. */
  readonly #due = { probeMs: 0, gossipMs: Infinity, exchangeMs: 0, revisitMs: 0, forgetMs: 0 }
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

  constructor({ self, random, timing, isAwaited = () => false }: MembershipConfig) {
    this.#self = self
    this.#random = random
    this.#timing = { ...lanTiming, ...timing }
    this.#isAwaited = isAwaited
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

  /** All known members, dead ones included, without this node. */
  members(): IterableIterator<Member> {
    return this.#members.all()
  }

  member(node: NodeId): Member | undefined {
    return this.#members.get(node)
  }

  /** Alive and suspect members, without this node. */
  active(): Member[] {
    return this.#members.active()
  }

  /** The number of alive and suspect members, including this node. */
  get size(): number {
    return this.#members.activeCount + 1
  }

  /** Never throws, whatever a peer sends. */
  handle(input: MembershipInput, nowMs: number): readonly MembershipOutput[] {
    const outputs: MembershipOutput[] = []
    this.#outputs = outputs
    if (this.#startedMs === undefined) this.#start(nowMs)
    else if (nowMs - this.wakeAt > this.#timing.lateMs) this.#stalled(nowMs - this.wakeAt, nowMs)
    this.#now = Math.max(nowMs, this.#now)
    switch (input.kind) {
      case 'timer':
        break
      case 'message':
        this.#receive(input.from, input.frame)
        break
      case 'linked':
        this.#linked(input.node, input.address)
        break
      case 'unlinked':
        this.#unlinked(input.node)
        break
      case 'lag':
        if (input.lagMs > this.#timing.lateMs) this.#health.stalled(input.lagMs, this.#now)
        break
      case 'trouble': {
        const { zone, name } = decodeMemberMeta(this.#self.zone)
        this.#self = { ...this.#self, zone: encodeMemberMeta(zone, name, input.word) }
        this.#incarnation++
        this.#piggyback.add(this.#ownUpdate('alive'))
        break
      }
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
    const { periodMs, revisitMs } = this.#timing
    this.#now = nowMs
    this.#startedMs = nowMs
    // Jitter spreads the work of nodes that start together.
    this.#due.probeMs = nowMs + this.#random.below(periodMs)
    // Exchange lists early: the first peer's list may be missing members that joined just before this node.
    this.#due.exchangeMs = nowMs + periodMs + this.#random.below(periodMs)
    this.#due.revisitMs = nowMs + this.#random.below(revisitMs)
    this.#due.forgetMs = nowMs + forgetIntervalMs
  }

  /**
   * Extends probe and suspicion deadlines by the length of a stall, during which this node could not receive anything.
   */
  #stalled(lateMs: number, nowMs: number): void {
    this.#now = nowMs
    this.#due.probeMs += lateMs
    for (const { suspicion } of this.#members.suspects) suspicion?.postpone(lateMs)
    this.#pings.postponeProbe(lateMs)
    this.#health.stalled(lateMs, nowMs)
  }

  #tick(): void {
    const now = this.#now
    for (const { requester, requestSeq } of this.#pings.takeUnanswered(now)) {
      this.#send(requester, { kind: 'nack', seq: requestSeq })
    }
    const { probe } = this.#pings
    if (probe !== undefined && !probe.hasAskedHelpers && now >= probe.askHelpersMs) this.#askHelpers(probe)
    if (probe !== undefined && now >= probe.endMs) this.#probeFailed(probe)
    for (const member of this.#members.suspects) {
      if (member.suspicion !== undefined) this.#tickSuspicion(member, member.suspicion)
    }
    const due = this.#due
    if (now >= due.probeMs) this.#beginPeriod()
    if (now >= due.exchangeMs) this.#exchange()
    if (now >= due.revisitMs) this.#revisit()
    if (now >= due.forgetMs) this.#forgetDead()
    if (!this.#piggyback.empty && due.gossipMs === Infinity) {
      due.gossipMs = Math.max(now + this.#timing.newsMs, this.#lastGossipMs + this.#timing.gossipMs)
    }
    if (now >= due.gossipMs) this.#gossip()
  }

  #nextMs(): number {
    const { probeMs, gossipMs, exchangeMs, revisitMs, forgetMs } = this.#due
    let next = Math.min(probeMs, gossipMs, exchangeMs, revisitMs, forgetMs, this.#pings.dueMs())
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
      if (isDue && pinged++ < maxSuspectPings) this.#ping(member, this.#pings.nextSeq())
    }
    if (this.#pings.probe === undefined) this.#probeNext()
  }

  #probeNext(): void {
    const target = this.#members.nextToProbe()
    if (target === undefined) return this.#health.add(-1)
    const { periodMs, ackMs } = this.#timing
    const { stretch } = this.#health
    const probe: Probe = {
      seq: this.#pings.nextSeq(),
      target,
      helpers: new Set(),
      nacks: new Set(),
      sentMs: this.#now,
      hasAskedHelpers: false,
      askHelpersMs: this.#now + ackMs * stretch,
      endMs: this.#now + periodMs * stretch,
    }
    this.#pings.probe = probe
    if (this.#members.isReachable(target)) this.#ping(target, probe.seq)
    else this.#askHelpers(probe)
  }

  #ping(member: KnownMember, seq: number): void {
    if (!this.#members.isReachable(member)) return void this.#pingIndirectly(member, seq)
    this.#send(member.node, { kind: 'ping', seq, updates: this.#updatesFor(member.node) })
  }

  #askHelpers(probe: Probe): void {
    probe.hasAskedHelpers = true
    for (const helper of this.#pingIndirectly(probe.target, probe.seq)) probe.helpers.add(helper.node)
  }

  /** Asks a few other members to ping this member indirectly, and returns them. */
  #pingIndirectly({ node, address }: KnownMember, seq: number): readonly KnownMember[] {
    const canHelp = (member: KnownMember): boolean => member.state === 'alive' && member.node !== node
    const helpers = this.#members.pick(this.#timing.helpers, canHelp)
    for (const helper of helpers) {
      const updates = this.#updatesFor(helper.node)
      this.#send(helper.node, { kind: 'ping-request', seq, target: node, address, updates })
    }
    return helpers
  }

  #probeFailed(probe: Probe): void {
    this.#pings.probe = undefined
    // A helper that sends neither ack nor nack suggests a fault in this node's own network, as does having no helpers.
    this.#health.add(probe.helpers.size > 0 ? probe.helpers.size - probe.nacks.size : 1)
    const { target } = probe
    if (isActive(target)) this.#suspect(target, target.incarnation, this.#self.node)
  }

  // --- frames and links -----------------------------------------------------------------------------------------

  #receive(from: NodeId, frame: MembershipFrame): void {
    if (from === this.#self.node) return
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
      case 'members': {
        // The other members already know everything in the first lists that a joining node receives, so it does not
        // gossip them.
        const isStartingUp = this.#now - (this.#startedMs ?? 0) < startupMs
        this.#apply(frame.members, from, isStartingUp && frame.members.length > limits.memberUpdates)
        if (frame.answer) this.#sendList(from, false)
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
    // Every helper has nacked, so there is nothing left to wait for.
    if (probe.nacks.size === probe.helpers.size) this.#probeFailed(probe)
  }

  #acked(from: NodeId, seq: number): void {
    const probe = this.#pings.endProbe(from, seq)
    if (probe !== undefined) {
      // An ack that came through a helper measures no round trip.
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
    if (member === undefined || !this.#members.isReachable(member) || !this.#pings.canRelay) {
      return this.#send(requester, { kind: 'nack', seq: requestSeq })
    }
    const seq = this.#pings.nextSeq()
    const nackMs = this.#now + this.#timing.nackMs
    const endMs = this.#now + 2 * this.#timing.periodMs
    this.#pings.relay(seq, { requester, requestSeq, target, nackMs, endMs })
    this.#ping(member, seq)
  }

  #linked(node: NodeId, address: string): void {
    if (node === this.#self.node) return
    const existing = this.#members.get(node)
    const isNew = existing === undefined || !isActive(existing) || existing.incarnation < 0
    const usable = address.length <= limits.memberTextLength ? address : ''
    const member = existing ?? this.#add({ node, address: usable, zone: '', version: 0, incarnation: -1 })
    if (member === undefined) return
    this.#members.link(member)
    if (!isNew) return
    // A member presumed dead may reconnect a whole side of a partition, so request its list. Most other new members are
    // announced by gossip anyway, so those requests are rate-limited.
    if ((!isActive(member) || this.#mayRequestList()) && this.#sendList(node, true)) return
    const members = [this.#ownUpdate('alive')]
    // A member that restarts twice within a second gets no second list, but must still learn what it has to refute.
    if (!isActive(member)) members.push(this.#memberUpdate(member, member.state, this.#self.node))
    this.#send(node, { kind: 'members', members, answer: false })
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
    // A closed link may mean that the process died.
    this.#members.probeSoon(member)
  }

  // --- membership updates ---------------------------------------------------------------------------------------

  /** Applies updates from a peer. `isPastRetention` means that the other members already have them. */
  #apply(updates: readonly MemberUpdate[], from: NodeId, isOld = false): void {
    const count = Math.min(updates.length, limits.memberStatements)
    for (let at = 0; at < count; at++) {
      const update = updates[at] as MemberUpdate
      if (!isValid(update)) continue
      if (update.node === this.#self.node) this.#applyToSelf(update, from)
      else this.#applyToMember(update, from, isOld)
    }
  }

  #applyToSelf({ state, incarnation, address, zone, version, by }: MemberUpdate, from: NodeId): void {
    if (this.#isLeaving) return
    const self = this.#self
    const isSame = address === self.address && zone === self.zone && version === self.version
    // An alive update with a higher incarnation or different metadata is left over from an earlier run of this node.
    // Peers ignore this run's updates until its incarnation is higher.
    const behind = state === 'alive' && isSame ? incarnation > this.#incarnation : incarnation >= this.#incarnation
    if (behind) {
      this.#incarnation = incarnation + 1
      this.#piggyback.add(this.#ownUpdate('alive'))
      if (state !== 'alive') this.#health.add(1)
    }
    if (state === 'alive') return
    // Reply directly even if the refutation was already gossiped, since it has evidently not reached the sender.
    for (const recipient of behind ? new Set([by, from]) : [from]) {
      if (recipient !== from && this.#members.get(recipient) === undefined) continue
      this.#send(recipient, { kind: 'members', members: [this.#ownUpdate('alive')], answer: false })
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
      // Only nodes that knew a member gossip its death. Otherwise the update would circulate forever.
      if (state === 'dead' || state === 'left') return
      const added = this.#add(update)
      if (added === undefined) return
      if (!isOld) this.#piggyback.add(this.#memberUpdate(added, 'alive', node))
      if (state === 'suspect') this.#suspect(added, incarnation, update.by)
      return
    }
    if (incarnation < member.incarnation) return
    switch (state) {
      case 'alive':
        if (incarnation > member.incarnation) this.#confirmAlive(member, update, from)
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
        this.#piggyback.add(update)
    }
  }

  #deathReported(member: KnownMember, { incarnation, by }: MemberUpdate): void {
    this.#suspect(member, incarnation, by)
    const { suspicion } = member
    if (suspicion === undefined) return
    suspicion.confirmDeath()
    suspicion.updateDeadline(this.size, this.#timing)
    if (suspicion.isOldEnoughForDeath(this.#now, this.#timing)) this.#declareDead(member)
  }

  #confirmAlive(member: KnownMember, update: MemberUpdate, from: NodeId): void {
    const wasActive = isActive(member)
    this.#describe(member, update)
    member.incarnation = update.incarnation
    if (member.state !== 'alive') this.#setState(member, 'alive')
    this.#piggyback.add(update)
    // This may be the first member back from the other side of a partition, so exchange complete lists.
    if (!wasActive && from === member.node) this.#sendList(from, true, true)
  }

  #suspect(member: KnownMember, incarnation: number, by: NodeId): void {
    const isRaised = incarnation > member.incarnation
    member.incarnation = Math.max(member.incarnation, incarnation, 0)
    // A suspicion of a new incarnation starts afresh.
    if (isRaised && member.state === 'suspect') this.#setState(member, 'alive')
    const suspicion = member.suspicion ?? new Suspicion(this.#now)
    if (!suspicion.accuse(by, by === this.#self.node)) return
    if (member.suspicion === undefined) {
      member.suspicion = suspicion
      this.#setState(member, 'suspect')
    }
    suspicion.updateDeadline(this.size, this.#timing)
    this.#piggyback.add(this.#memberUpdate(member, 'suspect', by))
  }

  #tickSuspicion(member: KnownMember, suspicion: Suspicion): void {
    if (this.#now < suspicion.dueMs(this.#timing)) return
    if (suspicion.next(this.#now, this.#timing) === 'declare-dead') this.#declareDead(member)
    else this.#ping(member, this.#pings.nextSeq())
  }

  #declareDead(member: KnownMember): void {
    this.#setState(member, 'dead')
    this.#piggyback.add(this.#memberUpdate(member, 'dead', this.#self.node))
  }

  #setState(member: KnownMember, state: MemberState): void {
    const before = member.state
    this.#members.setState(member, state, this.#now)
    if (this.#pings.probe?.target === member && !isActive(member)) this.#pings.probe = undefined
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

  #forgetDead(): void {
    this.#due.forgetMs = this.#now + forgetIntervalMs
    for (const member of this.#members.all()) {
      const isOld = !isActive(member) && this.#now - member.sinceMs >= this.#timing.forgetMs
      if (isOld && !this.#isAwaited(member.node)) this.#forget(member)
    }
  }

  #forget(member: KnownMember): void {
    this.#members.delete(member)
    this.#piggyback.forget(member.node)
    this.#outputs.push({ kind: 'forgotten', node: member.node })
  }

  #describe(member: KnownMember, { incarnation, address, zone, version }: MemberUpdate): void {
    if (incarnation <= member.incarnation) return
    const isChanged = address !== member.address || zone !== member.zone || version !== member.version
    member.address = address
    member.zone = zone
    member.version = version
    if (isChanged) this.#outputs.push({ kind: 'described', member: snapshot(member) })
  }

  // --- dissemination --------------------------------------------------------------------------------------------

  #gossip(): void {
    this.#lastGossipMs = this.#now
    this.#due.gossipMs = Infinity
    // Prefer linked members: others would have to be dialled, and the links already form an expander graph.
    const { gossipNodes } = this.#timing
    const linked = this.#members.pickLinked(gossipNodes)
    const chosen = linked.length === gossipNodes ? linked : this.#members.pick(gossipNodes)
    for (const { node } of chosen) {
      const members = this.#updatesFor(node)
      if (members.length === 0) break
      this.#send(node, { kind: 'members', members, answer: false })
    }
    if (!this.#piggyback.empty) this.#due.gossipMs = this.#now + this.#timing.gossipMs
  }

  /** Exchanges full lists with one member. */
  #exchange(): void {
    const { exchangeMs } = this.#timing
    const scale = Math.max(1, Math.ceil(Math.log2(this.size / 32)) + 1)
    // The second exchange follows soon, because a node that knows few members retransmits updates too few times to
    // reach all.
    const pauseMs = this.#hasExchanged ? exchangeMs * scale : exchangeMs / 10 + this.#random.below(exchangeMs / 3)
    this.#hasExchanged = true
    this.#due.exchangeMs = this.#now + Math.ceil(pauseMs)
    const [partner] = this.#members.pick(1)
    if (partner !== undefined && !this.#isLeaving) this.#sendList(partner.node, true)
  }

  /** Pings a random dead member and a random one that left. This is how the two sides of a healed partition find each other. */
  #revisit(): void {
    this.#due.revisitMs = this.#now + this.#timing.revisitMs
    if (this.#isLeaving) return
    // Choose one of each state: if thousands of members have left, it would otherwise take long to reach a dead one that is
    // back.
    for (const state of ['dead', 'left']) {
      const departed = [...this.#members.all()].filter((member) => member.state === state)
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
  #sendList(to: NodeId, answer: boolean, isReunion = false): boolean {
    const recipient = this.#members.get(to)
    if (recipient === undefined || this.#now - recipient.listSentMs < minListIntervalMs) return false
    recipient.listSentMs = this.#now
    const list = [this.#ownUpdate(this.#isLeaving ? 'left' : 'alive')]
    const isComplete = isReunion || !isActive(recipient)
    for (const member of this.#members.all()) {
      const isListed = isComplete || isActive(member) || this.#now - member.sinceMs < this.#timing.tellGoneMs
      if (member.incarnation >= 0 && isListed) {
        list.push(this.#memberUpdate(member, member.state, member.suspicion?.accusers[0] ?? this.#self.node))
      }
    }
    for (let at = 0; at < list.length; at += limits.memberStatements) {
      const members = list.slice(at, at + limits.memberStatements)
      const isLast = at + members.length === list.length
      this.#send(to, { kind: 'members', members, answer: answer && isLast })
    }
    return true
  }

  #leave(): void {
    if (this.#isLeaving) return
    this.#isLeaving = true
    const update = this.#ownUpdate('left')
    this.#piggyback.add(update)
    const linked = this.#members.pickLinked(leaveFanout)
    for (const { node } of linked.length > 0 ? linked : this.#members.pick(leaveFanout)) {
      this.#send(node, { kind: 'members', members: [update], answer: false })
    }
  }

  /**
   * Returns the updates to piggyback on a frame to `to`. If the recipient is considered suspect or dead, that update
   * comes first so that it can refute it (Lifeguard's buddy system).
   */
  #updatesFor(to: NodeId): MemberUpdate[] {
    const updates = this.#piggyback.take(this.size, to)
    const member = this.#members.get(to)
    if (member !== undefined && member.state !== 'alive') {
      const reporters = member.suspicion?.accusers ?? []
      const by = reporters.includes(this.#self.node) ? undefined : reporters[0]
      updates.unshift(this.#memberUpdate(member, member.state, by ?? this.#self.node))
    }
    return updates
  }

  #ownUpdate(state: MemberState): MemberUpdate {
    const { node, address, zone, version } = this.#self
    return { node, address, zone, version, incarnation: this.#incarnation, state, by: node }
  }

  #memberUpdate(member: KnownMember, state: MemberState, by: NodeId): MemberUpdate {
    const { node, address, zone, version } = member
    const reporter = state === 'left' ? node : by
    return { node, address, zone, version, incarnation: Math.max(0, member.incarnation), state, by: reporter }
  }

  #send(to: NodeId, frame: MembershipFrame): void {
    this.#outputs.push({ kind: 'send', to, address: this.#members.get(to)?.address ?? '', frame })
  }
}

function snapshot({ node, address, zone, version, incarnation, state, sinceMs }: KnownMember): Member {
  return { node, address, zone, version, incarnation, state, sinceMs }
}

/** Validates an update's semantics. The codec has already checked its shape. */
function isValid({ node, incarnation, address, state, zone, version, by }: MemberUpdate): boolean {
  return (
    // Only a member itself can announce that it left.
    (state !== 'left' || by === node) &&
    Number.isSafeInteger(incarnation) &&
    incarnation >= 0 &&
    incarnation < maxIncarnation &&
    Number.isSafeInteger(version) &&
    address.length <= limits.memberTextLength &&
    zone.length <= limits.memberTextLength
  )
}
