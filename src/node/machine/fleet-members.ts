/**
 * Runs the membership protocol over the links, and keeps in step with it everything that depends on who is a member: the
 * retirements, the roster of the stable frontier, and the hash rings from which gossip chooses its neighbours.
 */
import type { Prng } from '../../base/prng.ts'
import { isActive, isLeaf, memberInfoOf, type Member } from '../../gossip/member-table.ts'
import type { NeighbourRings, RingMember } from '../../gossip/neighbour-rings.ts'
import { lanBroadcast } from '../../gossip/plumtree.ts'
import { Membership, type MembershipInput } from '../../gossip/swim.ts'
import { lanTiming } from '../../gossip/swim-timing.ts'
import type { Replica } from '../../replica/replica.ts'
import type { Ack, CallBack, Members, NodeId, Retired } from '../../wire/frame-types.ts'
import { firstRollCallSeq, type DepartureStage, type MachineConfig, type MachineEvent } from './input-output.ts'
import { keptRoundTrips, type Links, type Peer } from './links.ts'
import { RetiredMembers } from './retired-members.ts'

/** Interval of the calls of `FleetMembers.check`. */
export const checkEveryMs = 5_000
/** The retired members are resent to one peer in every this many periodic checks, which is once a minute. */
const checksPerRetiredList = 12
/** A link counts as broken after this many checks. That outlasts several redials, and the verdict on a dead host. */
const checksUntilBroken = 7

interface FleetMembersDeps {
  readonly replica: Replica
  readonly links: Links
  readonly rings: NeighbourRings
  readonly random: Prng
  /** Converts the monotonic time to the wall-clock time, corrected by the clocks of the peers. */
  fleetTime(nowMs: number): number
  event(event: MachineEvent): void
  /** A member is dead, has left, or was forgotten. */
  departed(node: NodeId, nowMs: number): void
  /** The rings have changed, or the hosts to which this node keeps a link whatever their spaces. */
  ringsChanged(neighbours: readonly NodeId[], nowMs: number): void
}

export class FleetMembers {
  readonly membership: Membership
  readonly retired: RetiredMembers
  readonly rings: NeighbourRings
  readonly #config: MachineConfig
  readonly #deps: FleetMembersDeps
  readonly #self: NodeId
  readonly #position: RingMember
  #neighbours: ReadonlySet<NodeId> = new Set()
  /** For each neighbour without a link, the number of consecutive checks that found none. */
  #unlinkedChecks = new Map<NodeId, number>()
  /** The members that were declared dead, and have not been linked since. */
  readonly #unlinkedSinceDeath = new Set<NodeId>()
  #departure: DepartureStage = 'none'
  #checks = 0

  constructor(config: MachineConfig, deps: FleetMembersDeps) {
    const { address, zone, name = '', release = '' } = config
    const { replica, random } = deps
    const { frontier } = replica
    this.#config = config
    this.#deps = deps
    this.#self = config.node as NodeId
    this.rings = deps.rings
    this.#position = { node: this.#self, zone, spaces: undefined }
    this.retired = new RetiredMembers({
      self: this.#self,
      rows: config.rows,
      putLocal: (key, value) => replica.putLocal(key, value),
      changed: (node, isRetired) => this.#standingChanged(node, isRetired),
    })
    frontier.roster = (config.roster as readonly NodeId[]).filter((node) => !this.retired.has(node))
    frontier.isDistant = (node) =>
      !this.isMesh &&
      !this.#neighbours.has(node) &&
      deps.links.peer(node) === undefined &&
      this.membership.member(node)?.state === 'alive'
    for (const node of config.formerDiskless ?? []) frontier.formerDiskless.add(node as NodeId)
    this.membership = new Membership({
      self: { node: this.#self, address, zone, name, problem: '', release, isDiskless: config.isDiskless === true },
      random,
      // A host that is linked but has not listed its spaces is on no ring yet.
      isNeighbour: (node) => this.#neighbours.has(node) || !this.rings.has(node),
      isAwaited: (node) => frontier.roster.includes(node),
      isRetired: (node) => this.retired.has(node),
    })
  }

  get departure(): DepartureStage {
    return this.#departure
  }

  /** Whether the fleet is so small that every host has a link to every other. */
  get isMesh(): boolean {
    return this.rings.size < lanBroadcast.meshMembers
  }

  /**
   * Reports whether this node has long failed to link to a neighbour, although other members still reach it. A host that
   * only jobs reach is declared dead and refutes that in turn, so only a link ends the report that began with its death.
   */
  isLinkBroken(node: NodeId): boolean {
    if (isLeaf(this.#config) || !this.#neighbours.has(node) || this.membership.hasDeparted(node)) return false
    return this.#unlinkedSinceDeath.has(node) || (this.#unlinkedChecks.get(node) ?? 0) >= checksUntilBroken
  }

  isInOtherZone(node: NodeId): boolean {
    const { zone } = this.#config
    const theirs = zone === '' ? '' : (this.membership.member(node)?.zone ?? '')
    return theirs !== '' && theirs !== zone
  }

  handle(input: MembershipInput, nowMs: number): void {
    const deps = this.#deps
    const { links } = deps
    const { version } = this.rings
    let changed = false
    for (const output of this.membership.handle(input, nowMs)) {
      changed ||= output.kind === 'moved' || (output.kind === 'changed' && !isLeaf(output.member))
      switch (output.kind) {
        case 'send':
          links.send(output.to, output.frame, output.address)
          break
        case 'changed': {
          const { member, before } = output
          deps.event({ kind: 'member', member, before })
          this.#updateRings(member)
          if (member.state === 'dead') this.#unlinkedSinceDeath.add(member.node)
          if (member.state === 'dead' || member.state === 'left') {
            this.rings.delete(member.node)
            deps.departed(member.node, nowMs)
            // Close the link to a dead member, because it will never read the messages that are queued on the link.
            const peer = links.peer(member.node)
            if (peer !== undefined && member.state === 'dead') links.drop(peer.link, nowMs)
          }
          break
        }
        case 'described':
          links.updateAddress(output.member.node, output.member.address)
          this.#updateRings(output.member)
          deps.event({ kind: 'member-described', member: output.member })
          break
        case 'forgotten':
          this.rings.delete(output.node)
          deps.departed(output.node, nowMs)
          this.#dropped(output.node)
          break
        case 'moved':
          break
        case 'probed': {
          const peer = links.peer(output.node)
          if (peer !== undefined)
            peer.roundTripsMs = [...(peer.roundTripsMs ?? []), output.tookMs].slice(-keptRoundTrips)
          this.#config.metrics?.probed?.(output.node, output.tookMs)
          break
        }
      }
    }
    if (changed || version !== this.rings.version) this.#chooseNeighbours(nowMs)
  }

  /** Called when a peer has listed its spaces. */
  listed({ node }: Peer, nowMs: number): void {
    const member = this.membership.member(node)
    if (member === undefined || isLeaf(member)) return
    this.#updateRings(member)
    this.#chooseNeighbours(nowMs)
  }

  /**
   * A diskless leaf needs no link but the one to its host, unless there are spaces of which that host would not tell it.
   * A leaf with a disk is a replica that the hosts count on, so it reports to the same neighbours as a host would.
   */
  #chooseNeighbours(nowMs: number): void {
    const { membership } = this
    const { host } = membership
    const isJob = host !== undefined && this.#config.isDiskless === true
    const neighbours =
      isJob && this.#deps.links.peer(host)?.holdsAll !== false
        ? new Set<NodeId>()
        : this.rings.watchedBy(
            this.#position,
            lanBroadcast.meshMembers,
            (node) => membership.member(node)?.state === 'suspect',
          )
    if (host !== undefined && !membership.hasDeparted(host)) neighbours.add(host)
    this.#neighbours = neighbours
    this.#deps.ringsChanged([...neighbours], nowMs)
  }

  /**
   * Adds or updates a live host on the hash rings. A host that has just connected is skipped until it has announced
   * its spaces.
   */
  #updateRings({ node, zone, address, state }: Member): void {
    if (state === 'dead' || state === 'left') return
    if (isLeaf({ address })) return this.rings.delete(node)
    const peer = this.#deps.links.peer(node)
    if (peer !== undefined && peer.spaces === undefined) return
    // If there is no link to the member at present, keep the list of spaces that it last announced.
    this.rings.set({ node, zone, spaces: peer?.spaces ?? this.rings.get(node)?.spaces })
  }

  linkUp(peer: Peer, nowMs: number): void {
    const { node, address, isDiskless } = peer
    this.#unlinkedChecks.delete(node)
    this.#unlinkedSinceDeath.delete(node)
    this.#sendRetired(peer, this.#config.hasUniqueName === true ? (this.#config.name ?? '') : '')
    this.handle({ kind: 'linked', node, address, isDiskless }, nowMs)
  }

  linkDown({ node, isDiskless }: Peer, nowMs: number): void {
    const member = this.membership.member(node)
    if (member !== undefined) this.#updateRings(member)
    // A member that was dropped while it was still linked may have sent further reports.
    else if (isDiskless || this.retired.has(node)) this.#deps.replica.frontier.forget(node)
    this.handle({ kind: 'unlinked', node }, nowMs)
  }

  /** Handles the `ping` input. */
  callRoll(nodes: readonly NodeId[], seq: number): void {
    const { links } = this.#deps
    for (const node of nodes) {
      const member = this.membership.member(node)
      if (member === undefined || !isActive(member)) continue
      if (links.peer(node) === undefined) this.connect(node)
      else links.send(node, { kind: 'ping', seq, updates: [] })
    }
  }

  /** Opens a link to a live member. A leaf cannot be dialled, so it is asked through its host to dial this node. */
  connect(node: NodeId): void {
    const { links } = this.#deps
    const member = this.membership.member(node)
    if (member === undefined || !isActive(member) || links.peer(node) !== undefined) return
    if (!isLeaf(member)) return links.connect(node, member.address)
    const host = member.host && this.membership.member(member.host)
    if (host === undefined || isLeaf(this.#config)) return
    links.send(host.node, { kind: 'call-back', leaf: node, caller: this.#self }, host.address)
  }

  receiveCallBack(from: NodeId, frame: CallBack): void {
    if (!isLeaf(this.#config)) {
      if (frame.caller === from) this.#deps.links.send(frame.leaf, frame)
    } else if (frame.leaf === this.#self) this.connect(frame.caller)
  }

  receiveAck(peer: Peer, frame: Ack, nowMs: number): void {
    if (frame.seq >= firstRollCallSeq) {
      peer.answeredRound = Math.max(peer.answeredRound, frame.seq)
      this.#deps.event({ kind: 'pong', node: peer.node, seq: frame.seq })
    }
    this.handle({ kind: 'message', from: peer.node, frame }, nowMs)
  }

  /** Handles the `evict` input. */
  evict(node: NodeId, nowMs: number): void {
    const member = this.membership.member(node)
    if (node !== this.#self && !this.retired.has(node)) {
      this.retired.retire(node, member?.name ?? '', this.#deps.fleetTime(nowMs))
    }
    if (member === undefined) return
    const update = { ...memberInfoOf(member), node, by: node, incarnation: member.incarnation, state: 'left' } as const
    const frame: Members = { kind: 'members', members: [update], wantsReply: false }
    this.handle({ kind: 'message', from: node, frame }, nowMs)
  }

  /** Handles the `departure` input. */
  depart(stage: DepartureStage, nowMs: number): void {
    const self = this.#self
    this.#departure = stage
    if (stage === 'none') this.retired.reinstate(self)
    else if (!this.retired.has(self)) this.retired.retire(self, this.#config.name ?? '', this.#deps.fleetTime(nowMs))
    // A peer that is leaving too must learn of this before it gets another durability report from this node.
    this.spreadRetirements(nowMs)
  }

  receiveRetired(peer: Peer, { members, uniqueName }: Retired, nowMs: number): void {
    // The table of retirements may reject or evict the peer's record, so the link keeps what the peer said itself.
    peer.isLeaving = members.find(({ node }) => node === peer.node)?.isRetired ?? peer.isLeaving
    this.retired.merge(members, peer.node, this.#deps.fleetTime(nowMs))
    if (uniqueName !== '') this.#deps.event({ kind: 'name-claimed', node: peer.node, name: uniqueName })
  }

  /** Passes on the latest retirements, to the peers and to the membership protocol. */
  spreadRetirements(nowMs: number): void {
    if (!this.retired.hasUnsent) return
    const { links } = this.#deps
    const members = this.retired.takeUnsent()
    for (const peer of links.peers) links.sendAll(peer, [{ kind: 'retired', members, uniqueName: '' }])
    if (members.some(({ isRetired }) => isRetired)) this.handle({ kind: 'retired' }, nowMs)
  }

  /** Runs the periodic checks. */
  check(nowMs: number): void {
    const { links, replica } = this.#deps
    if (this.#checks++ * checkEveryMs >= lanTiming.dropDisklessMs) {
      // Stop waiting for the diskless members of the previous run that have not returned.
      for (const node of replica.frontier.formerDiskless) {
        if (this.membership.member(node) === undefined) this.#dropped(node)
      }
    }
    // A leaf may be behind an ingress that leads to only one host.
    const unlinked = isLeaf(this.#config) ? [] : [...this.#neighbours].filter((node) => links.peer(node) === undefined)
    this.#unlinkedChecks = new Map(unlinked.map((node) => [node, (this.#unlinkedChecks.get(node) ?? 0) + 1]))
    this.retired.correctVersions(this.#deps.fleetTime(nowMs))
    // Resend the retirements to one peer in turn, because they may have been lost although the link stayed up.
    const turn = this.#checks / checksPerRetiredList
    const next = Number.isInteger(turn) ? [...links.peers][turn % links.count] : undefined
    if (next !== undefined) this.#sendRetired(next)
  }

  /** Sends all records of retirements to a peer, unless there is nothing to send. */
  #sendRetired(peer: Peer, uniqueName: string = ''): void {
    const members = this.retired.all
    if (members.length === 0 && uniqueName === '') return
    this.#deps.links.sendAll(peer, [{ kind: 'retired', members, uniqueName }])
  }

  #standingChanged(node: NodeId, isRetired: boolean): void {
    if (node === this.#self) return
    const { frontier } = this.#deps.replica
    if (isRetired) {
      frontier.roster = frontier.roster.filter((other) => other !== node)
      frontier.formerDiskless.delete(node)
      this.#deps.links.forgetAddress(node)
      if (this.membership.member(node) === undefined) frontier.forget(node)
    }
    this.#deps.event({ kind: isRetired ? 'retired' : 'rejoined', node })
  }

  #dropped(node: NodeId): void {
    const { frontier } = this.#deps.replica
    this.#unlinkedSinceDeath.delete(node)
    if (frontier.formerDiskless.delete(node)) this.#deps.links.forgetAddress(node)
    // Forget the member's version vector unless it is on the roster. Log pruning waits for absent roster members, so it
    // needs their last known vectors.
    if (!frontier.roster.includes(node)) frontier.forget(node)
    this.#deps.event({ kind: 'member-dropped', node })
  }
}
