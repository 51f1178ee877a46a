/**
 * Composes all of a node's protocols into one pure state machine, with no socket, disk, clock or random source of its
 * own. A real node's driver and the simulator execute the same outputs.
 */
import { ReplicaSets } from './replica-sets.ts'
import { AntiEntropy } from '../../anti-entropy/anti-entropy.ts'
import { showsFork } from '../../anti-entropy/delta-exchange.ts'
import type { AntiEntropyReport, SyncOutput } from '../../anti-entropy/outputs-and-limits.ts'
import { SkeinError } from '../../base/errors.ts'
import { appended, none } from '../../base/collections/short-lists.ts'
import { nodeOf, originId, type Dot, type OriginId } from '../../crdt/version-vector.ts'
import { budget } from '../../crdt/types/budget.ts'
import type { Blocker } from '../../replica/stable-frontier.ts'
import { Conflicts } from '../../conflicts/replica-conflict-manager.ts'
import { Replica, type AppliedDelta, type ReplicaChange } from '../../replica/replica.ts'
import type { Space } from '../../replica/space.ts'
import { Broadcast, type BroadcastInput } from '../../gossip/plumtree.ts'
import { Membership, type MembershipInput } from '../../gossip/swim.ts'
import {
  decodeMemberMeta,
  decodeRelease,
  encodeMemberMeta,
  isActive,
  isReleaseTooOld,
  versionNumber,
  type Member,
} from '../../gossip/member-table.ts'
import { Presence, type Present, type PresenceInput } from '../../gossip/presence.ts'
import { NeighbourRings } from '../../gossip/neighbour-rings.ts'
import { decodePacket, protocol } from '../../wire/codec.ts'
import type {
  ArbiterResponseFrame,
  ArbiterRequestFrame,
  Deltas,
  Frame,
  Members,
  NodeId,
  RightsRequest,
  Spaces,
  StoredRequest,
} from '../../wire/frame-types.ts'
import { Expiry, expiryScan } from './expiry.ts'
import { DeltaSender } from './delta-sender.ts'
import { FreshDelta } from './push-frames.ts'
import { firstRollCallSeq, type Input, type MachineEvent, type Output, type MachineConfig } from './input-output.ts'
import { UnpersistedDeltas } from './unpersisted-deltas.ts'
import { Links, type LinkId, type Peer } from './links.ts'
import { BudgetRights } from './escrow-transfer-scheduler.ts'
import { DeletedSpaceRescue, rescueScan } from './deleted-space-rescue.ts'
import { SpaceAnnouncements, readableBy } from './space-announcements.ts'

/** Interval of the periodic checks in `#checkRound`. */
const checkEveryMs = 5_000
/**
 * Average number of spaces that are re-announced per periodic check. That many spaces take a few kilobytes. Untuned.
 */
const spacesPerCheck = 50
/**
 * A machine that has not been called for this long is assumed to have been suspended. Untuned: by then its peers are
 * about to declare it dead.
 */
const suspendedMs = 10_000
/** How long a delta stays in the causal buffer before it is dropped. Untuned: many anti-entropy rounds. */
const maxWaitMs = 120_000

export class Machine {
  readonly replica: Replica
  readonly membership: Membership
  readonly conflicts: Conflicts
  readonly presence: Presence
  readonly #config: MachineConfig
  readonly #links: Links
  readonly #rings = new NeighbourRings()
  readonly replicaSets: ReplicaSets
  readonly rights: BudgetRights
  readonly announcements: SpaceAnnouncements
  readonly #broadcast: Broadcast
  readonly #sender: DeltaSender
  readonly #sync: AntiEntropy
  #out: Output[] = []
  readonly #unpersisted = new UnpersistedDeltas()
  readonly #expiry: Expiry
  readonly #rescue: DeletedSpaceRescue
  #lastMs = 0
  /** How far the machine's monotonic time is ahead of the wall clock, after the wall clock was stepped back. */
  #aheadMs = 0
  #checkAt = 0
  #checks = 0
  #isHalted = false
  /**
   * Whether the replica has changed since anti-entropy was last notified. The notification is delayed until this step's
   * timers have run. Each notification postpones anti-entropy's timer for the end of a burst of writes, and a timer
   * that is already due must fire first.
   */
  #hasChanged = false

  constructor(config: MachineConfig) {
    const { address, zone, random } = config
    const node = config.node as NodeId
    this.#config = config
    const replica = new Replica({ ...config, changed: (change) => this.#changed(change) })
    const holders = (space: Space): NodeId[] => this.replicaSets.of(space).map((member) => member.node)
    this.replica = replica
    this.#expiry = new Expiry({ node, replica, holders })
    this.#rescue = new DeletedSpaceRescue(replica)
    this.announcements = new SpaceAnnouncements({
      replica,
      holds: (name) => config.holds(name),
      failed: (error) => this.#failed(error),
    })
    this.rights = new BudgetRights(replica)
    replica.frontier.roster = config.roster as readonly NodeId[]
    this.conflicts = new Conflicts({
      ...config,
      replica,
      livePeers: holders,
      event: (event) => this.#event({ kind: 'conflict', event }),
      isBacklogSent: () => !this.#sync.isSending && !this.#sender.isBusy,
      requestWork: (event) => this.#event({ kind: 'conflict-work', event }),
      failed: (error) => this.#failed(error),
    })
    this.#sync = new AntiEntropy({
      node,
      replica,
      random: random.fork(1),
      limits: config.syncLimits ?? {},
      wall: (nowMs) => this.#wall(nowMs),
    })
    this.membership = new Membership({
      self: {
        node,
        address,
        zone: encodeMemberMeta(zone, config.name ?? ''),
        version: versionNumber(protocol, config.release ?? ''),
      },
      random: random.fork(2),
      isAwaited: (other) => this.replica.frontier.roster.includes(other),
    })
    this.replicaSets = new ReplicaSets({
      ...config,
      members: this.membership,
      roster: this.#rings,
      peer: (other) => this.#links.peer(other),
      neighbours: (space) => this.#broadcast.neighbours(space),
    })
    this.#broadcast = new Broadcast({
      self: { node, zone, spaces: this.replicaSets.ownSpaces, dialable: address !== '' },
      roster: this.#rings,
      applied: (space, origin) => this.replica.byId(space)?.history.reach.get(origin) ?? 0,
    })
    this.presence = new Presence({
      self: node,
      members: this.membership,
      roster: this.#rings,
      peers: () => this.#links.peers,
    })
    this.#links = new Links({
      node,
      fleet: config.fleet,
      address,
      join: config.join,
      random: random.fork(3),
      epoch: () => this.replica.origin.slice(16),
      wall: (nowMs) => this.#wall(nowMs),
      clock: replica.wall,
      compress: (other) => config.compress === true && this.#isInOtherZone(other),
    })
    this.#sender = new DeltaSender({ ...config, replica, links: this.#links, broadcast: this.#broadcast })
  }

  /** When the next timer input is due. */
  get wakeAt(): number {
    if (this.#isHalted) return Infinity
    const ours = Math.min(this.#checkAt, this.#links.wakeAt, this.conflicts.wakeAt, this.presence.wakeAt)
    const next = Math.min(ours, this.membership.wakeAt, this.#broadcast.wakeAt, this.#sync.wakeAt, this.#rescue.wakeAt)
    return Math.min(next - this.#aheadMs, this.#expiry.wakeAt)
  }

  /**
   * Converts wall-clock time to the monotonic time that timers use. A large jump forward means that the process was
   * suspended, in which case this method also drops all links.
   */
  #monotonic(wallMs: number): number {
    const lastMs = this.#lastMs
    if (wallMs + this.#aheadMs < lastMs) this.#aheadMs = lastMs - wallMs
    this.#lastMs = wallMs + this.#aheadMs
    if (this.#lastMs - lastMs >= suspendedMs) {
      this.#links.dropAll(this.#lastMs)
      this.conflicts.jobs.resumed(wallMs)
    }
    return this.#lastMs
  }

  #wall(nowMs: number): number {
    return nowMs - this.#aheadMs
  }

  handle(input: Input, wallMs: number): readonly Output[] {
    const nowMs = this.#monotonic(wallMs)
    // Fast path: usually nothing is queued for a link that has drained, so the step has no further work.
    if (input.kind === 'drained' && !this.#drained(input.link, nowMs)) return none
    this.#dispatch(input, nowMs)
    if (this.conflicts.needsRepair) this.#guarded(() => this.conflicts.repair(this.#wall(nowMs)))
    return this.#finishStep(nowMs)
  }

  /**
   * Returns the outputs that writes to the replica have produced since the last step. Call it after each write; the
   * remaining work follows with the `local` input.
   */
  written(): readonly Output[] {
    const out = this.#out
    if (out.length > 0) this.#out = []
    return out
  }

  #dispatch(input: Input, nowMs: number): void {
    if ('scan' in input && input.scan === rescueScan) return void this.#out.push(...this.#rescue.page(input, nowMs))
    switch (input.kind) {
      case 'opened':
        return this.#links.opened(input.link, input.outgoing, nowMs, input.node)
      case 'closed':
        return this.#links.closed(input.link, nowMs, input.reason)
      case 'message':
        return this.#message(input.link, input.bytes, nowMs)
      case 'drained':
        return
      case 'stored':
        this.replica.stored(input.batch, input.durable)
        this.#sync.stored(nowMs)
        return this.#release(nowMs)
      case 'durable':
        this.replica.durable()
        return this.#sync.stored(nowMs)
      case 'page':
        if (input.scan === expiryScan) this.#out.push(...this.#expiry.page(input.rows, input.done, this.#wall(nowMs)))
        else this.#sync.page(input.scan, input.rows, input.done, input.snapshot, nowMs)
        break
      case 'page-failed':
        if (input.scan === expiryScan) this.#out.push(...this.#expiry.failed(this.#wall(nowMs)))
        else this.#sync.scanFailed(input.scan, input.reason, nowMs)
        break
      case 'epoch':
        this.replica.renew(input.epoch)
        return this.#sync.renewed(nowMs)
      case 'lag':
      case 'problem':
      case 'leave':
        return this.#stepMembership(input, nowMs)
      case 'presence':
        return this.#stepPresence(input.update, nowMs)
      case 'discovered':
        if (input.node !== this.#config.node) this.#links.connect(input.node, input.address)
        break
      case 'timer':
      case 'local':
        // Conflict handling may write to the replica, so it runs before the other protocols read the replica in this
        // step.
        return this.#guarded(() => this.conflicts.due(nowMs, this.#wall(nowMs)))
    }
  }

  /**
   * Requests escrow rights from peers after a `spend` has failed for lack of rights. No call is needed when rights are
   * only running low, because the machine then requests more by itself.
   */
  requestRights(space: Space, key: string, needed: number, wallMs: number): readonly Output[] {
    this.rights.low(space, key, needed)
    return this.#finishStep(this.#monotonic(wallMs))
  }

  /**
   * Transfers this node's escrow rights to live peers before it closes. Returns the spaces in which any were
   * transferred.
   */
  handOverRights(wallMs: number): ReadonlySet<Space> {
    const isAlive = (peer: Peer): boolean => this.membership.member(peer.node)?.state === 'alive'
    const heirOf = ({ id }: Space): OriginId | undefined => {
      const heir = [...this.#links.peers].find((peer) => peer.spaces?.has(id) === true && isAlive(peer))
      return heir && originId(heir.node + heir.epoch)
    }
    return this.rights.leave(heirOf, wallMs)
  }

  /** Asks the live replicas to report when they have stored these dots. Responses arrive as events, and may be lost. */
  requestStored(space: Space, vector: readonly Dot[], wallMs: number): readonly Output[] {
    for (const { node, address } of this.replicaSets.withBuckets(space)) {
      this.#links.send(node, { kind: 'stored-request', space: space.id, vector }, address)
    }
    return this.#finishStep(this.#monotonic(wallMs))
  }

  /**
   * Pings the linked members among `nodes`, and dials the other live ones. Each ack is reported as a `pong` event. `seq`
   * must be at least `firstRollCallSeq`.
   */
  ping(nodes: readonly NodeId[], seq: number, wallMs: number): readonly Output[] {
    const nowMs = this.#monotonic(wallMs)
    this.#announce(nowMs)
    for (const node of nodes) {
      const member = this.membership.member(node)
      if (member === undefined || !isActive(member)) continue
      if (this.#links.peer(node) === undefined) this.#links.connect(node, member.address)
      else this.#links.send(node, { kind: 'ping', seq, updates: [] })
    }
    return this.#finishStep(nowMs)
  }

  /** Sends a request or response to one member, on a best-effort basis. */
  sendToMember(
    node: NodeId,
    frame: ArbiterRequestFrame | ArbiterResponseFrame | StoredRequest,
    wallMs: number,
  ): readonly Output[] {
    this.#links.send(node, frame, this.membership.member(node)?.address)
    return this.#finishStep(this.#monotonic(wallMs))
  }

  compare(space: Space, wallMs: number): readonly Output[] {
    for (const { node, address } of this.replicaSets.withBuckets(space)) {
      if (this.#links.peer(node) === undefined) this.#links.connect(node, address)
      else this.#sync.compare(node, space)
    }
    return this.#finishStep(this.#monotonic(wallMs))
  }

  get blockers(): Blocker[] {
    return this.replica.frontier.blockers(this.#lastMs)
  }

  get links(): Pick<Links, 'count' | 'hasPeerAnnouncement' | 'peer' | 'peers' | 'unreachableSeeds'> {
    return this.#links
  }

  /**
   * Whether the next batch of rows should be synced to disk. That is needed if a local delta must be durable before it
   * is sent, or if a peer is waiting for a durability report.
   */
  get awaitsDisk(): boolean {
    return this.#unpersisted.awaitsDisk || this.#sync.durability.isReportPending
  }

  /** Whether anti-entropy or a burst of conflicts is blocked until a batch is stored. */
  get awaitsStore(): boolean {
    return this.#sync.awaitsStore || this.conflicts.awaitsStore
  }

  /** Completes a step: runs whatever is due and collects the outputs of all components. */
  #finishStep(nowMs: number): readonly Output[] {
    if (this.replica.broken !== undefined) return this.#halt(this.replica.broken)
    this.#collect(nowMs)
    this.#runTimers(nowMs)
    const rescuing = this.#rescue.step(nowMs, this.#wall(nowMs))
    this.#out.push(...rescuing)
    this.#announce(nowMs)
    if (this.#hasChanged) this.#sync.changed(nowMs)
    this.#hasChanged = false
    this.#requestRights(nowMs)
    this.#out.push(...this.#expiry.step(this.#wall(nowMs)))
    this.#links.timer(nowMs)
    this.#collect(nowMs)
    for (const { node } of this.#sender.flush()) this.#sync.sendDigests(node)
    this.#collect(nowMs)
    if (this.replica.dirty || this.#sync.durability.isReportPending) this.#out.push({ kind: 'persist' })
    return this.written()
  }

  /**
   * Halts the machine after a partially applied change, when the in-memory state cannot be trusted. Reports the failure
   * once, then produces no output.
   */
  #halt(error: Error): readonly Output[] {
    this.#out = []
    if (this.#isHalted) return []
    this.#isHalted = true
    const code = error instanceof SkeinError ? error.code : 'store_corrupt'
    return [{ kind: 'event', event: { kind: 'failed', code, reason: error.message } }]
  }

  #runTimers(nowMs: number): void {
    if (nowMs >= this.membership.wakeAt) this.#stepMembership({ kind: 'timer' }, nowMs)
    if (nowMs >= this.#broadcast.wakeAt) this.#stepBroadcast({ kind: 'timer' }, nowMs)
    if (nowMs >= this.#sync.wakeAt) this.#sync.timer(nowMs)
    if (nowMs >= this.presence.wakeAt) this.#stepPresence({ kind: 'timer' }, nowMs)
    if (nowMs >= this.#checkAt) this.#checkRound(nowMs)
    this.replicaSets.timer(nowMs)
  }

  #guarded(work: () => void): void {
    try {
      work()
    } catch (error) {
      this.#failed(error)
    }
  }

  /** Handles a link whose send buffer has emptied. Returns whether there is more to send. */
  #drained(link: LinkId, nowMs: number): boolean {
    const peer = this.#links.used(link, nowMs)
    if (peer === undefined) return false
    peer.queue.drained()
    this.#sender.drained(peer)
    return this.#sync.drained(peer.node, nowMs) || peer.queue.ready
  }

  #up(peer: Peer, nowMs: number): void {
    const { node, address } = peer
    this.#links.sendAll(peer, this.announcements.initialFrames)
    this.#event({ kind: 'peer', node, state: 'up' })
    if (!this.replicaSets.buckets.has(node)) this.#stepMembership({ kind: 'linked', node, address }, nowMs)
    this.#sync.linkUp(node, nowMs)
    this.#stepPresence({ kind: 'linked', node, epoch: peer.epoch }, nowMs)
  }

  #down(peer: Peer, nowMs: number): void {
    const { node } = peer
    this.#sender.forget(peer)
    this.#event({ kind: 'peer', node, state: 'down' })
    const member = this.membership.member(node)
    if (member !== undefined) this.#updateRings(member)
    this.#stepMembership({ kind: 'unlinked', node }, nowMs)
    this.#sync.linkDown(node, nowMs)
    this.#stepPresence({ kind: 'unlinked', node }, nowMs)
    this.#stepBroadcast({ kind: 'unlinked', node, failed: false }, nowMs)
  }

  #isInOtherZone(node: NodeId): boolean {
    const { zone } = this.#config
    const theirs = zone === '' ? '' : decodeMemberMeta(this.membership.member(node)?.zone ?? '').zone
    return theirs !== '' && theirs !== zone
  }

  #message(link: LinkId, bytes: Uint8Array, nowMs: number): void {
    if (!this.#links.isOpen(link)) return
    const { frames, fault } = decodePacket(bytes)
    for (const frame of frames) {
      if (!this.#links.isOpen(link)) return
      const peer = this.#links.used(link, nowMs)
      if (frame.kind === 'hello') this.#links.hello(link, frame, nowMs)
      else if (frame.kind === 'reject') {
        this.#event({ kind: 'rejected', code: frame.code, reason: frame.reason })
        this.#links.rejected(link, frame.reason, nowMs)
      } else if (peer === undefined) this.#links.fault(link, 'protocol', 'the first frame must be a hello', nowMs)
      else this.#frame(peer, frame, nowMs)
      // Process the outputs after each frame. After a hello, this registers the peer with all protocols before its next
      // frame is handled.
      this.#collect(nowMs)
    }
    if (fault !== undefined) this.#links.fault(link, fault.code, fault.message, nowMs)
  }

  #frame(peer: Peer, frame: Frame, nowMs: number): void {
    const from = peer.node
    switch (frame.kind) {
      case 'spaces':
        return this.#spaces(peer, frame, nowMs)
      case 'tombstones':
        return this.announcements.end(peer, frame, this.#wall(nowMs))
      case 'deletion':
        return this.announcements.deleted(from, frame, this.#wall(nowMs))
      case 'ping':
        // The sender of a roll call relies on receiving this node's new spaces before the ack.
        if (frame.seq >= firstRollCallSeq) this.#announce(nowMs)
        return this.#stepMembership({ kind: 'message', from, frame }, nowMs)
      case 'ack':
        if (frame.seq >= firstRollCallSeq) this.#event({ kind: 'pong', node: from, seq: frame.seq })
        return this.#stepMembership({ kind: 'message', from, frame }, nowMs)
      case 'ping-request':
      case 'nack':
        return this.#stepMembership({ kind: 'message', from, frame }, nowMs)
      case 'members':
        return this.#onMembers(peer, frame, nowMs)
      case 'ihave':
      case 'prune':
        return this.#stepBroadcast({ kind: 'message', from, frame }, nowMs)
      case 'pull':
        this.#stepBroadcast({ kind: 'message', from, frame }, nowMs)
        return this.#sender.pulled(peer, frame)
      case 'rights-request':
        return this.#onRightsRequest(peer, frame, nowMs)
      case 'arbiter-request':
      case 'arbiter-response':
        return this.#event({ kind: 'arbiter', from, frame })
      case 'presence':
        if (this.replicaSets.ownSpaces.has(frame.space)) this.#stepPresence({ kind: 'message', from, frame }, nowMs)
        return
      case 'deltas':
        if (frame.cause === 'push') return this.#deltas(peer, frame, nowMs)
        break
      default:
        break
    }
    this.#guarded(() => this.#sync.handle(from, frame, nowMs))
  }

  /**
   * Handles a membership frame, and rejects the peer if its release is too old. This check cannot be made on the peer's
   * hello, because releases 0.2 and 0.3 have the same protocol version. The release is first stated in the peer's
   * membership update about itself, which follows the hello.
   */
  #onMembers(peer: Peer, frame: Members, nowMs: number): void {
    const own = frame.members.find(({ node }) => node === peer.node)
    if (own !== undefined && isReleaseTooOld(own.version)) {
      const reason = `${peer.node} runs Skein ${decodeRelease(own.version)}, but peers must run 0.3 or later: upgrade it`
      return this.#links.rejectOutdated(peer, reason, nowMs)
    }
    this.#stepMembership({ kind: 'message', from: peer.node, frame }, nowMs)
  }

  #stepMembership(input: MembershipInput, nowMs: number): void {
    let changed = false
    for (const output of this.membership.handle(input, nowMs)) {
      changed ||= output.kind !== 'send' && output.kind !== 'probed'
      switch (output.kind) {
        case 'send':
          this.#links.send(output.to, output.frame, output.address)
          break
        case 'changed': {
          const { member, before } = output
          this.#event({ kind: 'member', member, before })
          this.#updateRings(member)
          if (member.state === 'dead' || member.state === 'left') {
            this.#rings.delete(member.node)
            this.#stepPresence({ kind: 'departed', node: member.node }, nowMs)
            // Close the link to a dead member, because it will never read the messages that are queued on the link.
            const peer = this.#links.peer(member.node)
            if (peer !== undefined && member.state === 'dead') this.#links.drop(peer.link, nowMs)
          }
          break
        }
        case 'described':
          this.#links.updateAddress(output.member.node, output.member.address)
          this.#updateRings(output.member)
          break
        case 'forgotten':
          this.#rings.delete(output.node)
          // Forget the member's version vector unless it is on the roster. Log pruning waits for absent roster members,
          // so it needs their last known vectors.
          if (!this.replica.frontier.roster.includes(output.node)) this.replica.frontier.forget(output.node)
          this.#stepPresence({ kind: 'departed', node: output.node }, nowMs)
          break
        case 'probed': {
          const peer = this.#links.peer(output.node)
          if (peer !== undefined) peer.roundTripMs = output.tookMs
          this.#config.metrics?.probed?.(output.node, output.tookMs)
          break
        }
      }
    }
    if (changed) this.#stepBroadcast({ kind: 'roster' }, nowMs)
  }

  /**
   * Adds or updates a live member on the hash rings from which broadcast chooses its neighbours. A member that has just
   * connected is skipped until it has announced its spaces.
   */
  #updateRings({ node, zone, address, state }: Member): void {
    if (state === 'dead' || state === 'left') return
    const peer = this.#links.peer(node)
    if (peer !== undefined && peer.spaces === undefined) return
    const dialable = address !== '' || this.#config.address !== ''
    // If there is no link to the member at present, keep the list of spaces that it last announced.
    this.#rings.set({
      node,
      zone: decodeMemberMeta(zone).zone,
      spaces: peer?.spaces ?? this.#rings.get(node)?.spaces,
      dialable,
    })
  }

  /** Announces to all peers when a space was added or removed. */
  #announce(nowMs: number): void {
    const frames = this.announcements.step(this.#wall(nowMs))
    if (frames.length === 0) return
    const current = new Set(this.replica.spaces.map(({ id }) => id))
    for (const id of current) {
      if (this.replicaSets.ownSpaces.has(id)) continue
      this.replicaSets.announced(id, nowMs)
      this.#stepBroadcast({ kind: 'hold', space: id }, nowMs)
    }
    for (const id of this.replicaSets.ownSpaces) {
      if (current.has(id)) continue
      this.replicaSets.ownSpaces.delete(id)
      this.#stepBroadcast({ kind: 'drop', space: id }, nowMs)
      this.#stepPresence({ kind: 'drop', space: id }, nowMs)
      this.#sync.drop(id)
    }
    for (const peer of this.#links.peers) this.#links.sendAll(peer, readableBy(peer, frames))
  }

  #spaces(peer: Peer, frame: Spaces, nowMs: number): void {
    const { spaces: before } = peer
    const isFirst = before === undefined
    const spaceIds = new Set(frame.spaces.map(({ id }) => id))
    const hasChanged = isFirst || spaceIds.size !== before.size || frame.spaces.some(({ id }) => !before.has(id))
    peer.spaces = spaceIds
    this.announcements.follow(peer, frame, isFirst, this.#wall(nowMs))
    const ended = readableBy(peer, this.announcements.deletionsAmong(frame, isFirst))
    if (ended.length > 0) this.#links.sendAll(peer, ended)
    if (isFirst) this.rights.peerAnnounced(spaceIds)
    this.#announce(nowMs)
    const member = this.membership.member(peer.node)
    if (member !== undefined) {
      this.#updateRings(member)
      this.#stepBroadcast({ kind: 'roster' }, nowMs)
    }
    if (isFirst) this.#stepBroadcast({ kind: 'linked', node: peer.node }, nowMs)
    this.replica.frontier.holds(peer.node, spaceIds)
    this.#sync.holds(peer.node, spaceIds)
    if (hasChanged) this.#sync.sendDigests(peer.node)
    this.#stepPresence({ kind: 'holds', node: peer.node, spaces: spaceIds }, nowMs)
  }

  #deltas(peer: Peer, frame: Deltas, nowMs: number): void {
    const space = this.replica.byId(frame.space)
    if (space === undefined) return
    const from = peer.node
    const hops = frame.hops + 1
    const source = { from, cause: 'push', hops } as const
    try {
      for (const { origin, seq, bodies } of frame.runs) {
        for (const [at, body] of bodies.entries()) {
          const dot = { origin, seq: seq + at }
          const received = this.replica.receive(space, dot, body, this.#wall(nowMs), source)
          if (showsFork(received)) this.#sync.suspect(from, space, origin, nowMs)
          else if (received === 'known') {
            this.#config.metrics?.duplicateReceived?.(body.length)
            this.#stepBroadcast({ kind: 'duplicate', space: space.id, dot, from, hops }, nowMs)
          } else if (received === 'held' || received === 'unread') {
            this.#stepBroadcast({ kind: received, space: space.id, dot, from }, nowMs)
          }
        }
      }
    } catch (error) {
      if (error instanceof SkeinError && error.code === 'malformed') {
        this.#links.fault(peer.link, error.code, error.message, nowMs)
      } else this.#failed(error)
    }
  }

  /** Handles a replica change, made either during a step or by a write between two steps. */
  #changed(change: ReplicaChange): void {
    this.#out = appended(this.#out, change)
    if (change.kind === 'renew') return
    if (change.kind === 'deleted') return this.announcements.ended(change.space, change.isOwn)
    const nowMs = Math.max(this.#lastMs, change.nowMs + this.#aheadMs)
    this.#hasChanged = true
    if (change.kind === 'merged') return this.conflicts.merged(change.space, change.nowMs)
    const { space, delta, own, fault } = change
    if (own) this.#unpersisted.add(change)
    this.#guarded(() => this.conflicts.applied(change, nowMs))
    if (own) for (const { key, type } of delta.writes) if (type === budget.id) this.rights.wrote(space, key)
    if (fault !== undefined) {
      this.#event({ kind: 'void', space: space.name, dot: { origin: delta.origin, seq: delta.seq }, reason: fault })
    }
    if (!own) this.#disseminate(change, nowMs)
  }

  /** Broadcasts the local deltas that have now been stored. */
  #release(nowMs: number): void {
    const released = this.#unpersisted.release()
    // If there are several deltas, queue them instead of sending each at once, so that they share one packet.
    for (const change of released) this.#disseminate(change, nowMs, released.length > 1)
  }

  /**
   * Broadcasts a new delta. Peers with an idle link get the delta immediately, and it is encoded only once for all of
   * them. With `shouldBatch`, the delta is queued for every peer instead.
   */
  #disseminate(change: AppliedDelta, nowMs: number, shouldBatch: boolean = false): void {
    const { space, delta, body, source = { cause: 'local' as const } } = change
    const dot = { origin: delta.origin, seq: delta.seq }
    const fresh = shouldBatch ? undefined : new FreshDelta(change, this.#broadcast)
    this.#stepBroadcast({ kind: 'applied', space: space.id, dot, sizeBytes: body.length, ...source }, nowMs, fresh)
    for (const to of this.replicaSets.buckets.keys()) {
      const shouldPush =
        !('from' in source && source.from === to) && this.#links.peer(to)?.spaces?.has(space.id) === true
      if (shouldPush) this.#sender.push({ kind: 'push', to, space: space.id, dot, sizeBytes: body.length }, fresh)
    }
  }

  #stepBroadcast(input: BroadcastInput, nowMs: number, fresh?: FreshDelta): void {
    for (const output of this.#broadcast.handle(input, nowMs)) {
      if (output.kind === 'push') this.#sender.push(output, fresh)
      else if (output.kind === 'send') this.#links.send(output.to, output.frame)
      else {
        const address = this.membership.member(output.node)?.address ?? ''
        this.#links.maintain(output.node, address, output.kind === 'connect')
      }
    }
  }

  /** Drains the outputs of anti-entropy and the links, until they produce no more. */
  #collect(nowMs: number): void {
    while (this.#sync.outputs.length > 0 || this.#links.outputs.length > 0) {
      for (const output of this.#sync.outputs.splice(0)) this.#onSyncOutput(output, nowMs)
      for (const output of this.#links.outputs.splice(0)) {
        if (output.kind === 'up') this.#up(output.peer, nowMs)
        else if (output.kind === 'down') this.#down(output.peer, nowMs)
        else if (output.kind === 'unreachable')
          this.#stepBroadcast({ kind: 'unlinked', node: output.node, failed: true }, nowMs)
        else this.#out.push(output)
      }
    }
  }

  #onSyncOutput(output: SyncOutput, nowMs: number): void {
    switch (output.kind) {
      case 'send':
        this.#links.send(output.to, output.frame)
        return this.#sender.count(output.to, output.frame)
      case 'report':
        return this.#report(output.report)
      case 'event':
        return this.#event({ kind: 'sync', event: output.event })
      case 'fault': {
        const peer = this.#links.peer(output.from)
        if (peer !== undefined) this.#links.fault(peer.link, output.code, output.message, nowMs)
        return
      }
      default:
        this.#out.push(output)
    }
  }

  #report(report: AntiEntropyReport): void {
    const { frontier } = this.replica
    if (report.kind === 'stored') frontier.note(report.space.id, report.peer, report.vector)
    else if (report.kind === 'session') this.#event({ kind: 'session', report })
    else if (report.durable && report.found === 'equal')
      frontier.note(report.space.id, report.peer, report.space.vector)
    if (report.kind !== 'session') this.#event({ kind: 'peer-report', report })
  }

  #requestRights(nowMs: number): void {
    const isLinked = (node: NodeId, { id }: Space): boolean => this.#links.peer(node)?.spaces?.has(id) === true
    const requests = this.rights.step(nowMs, isLinked, (space) => this.replicaSets.of(space))
    for (const { to, request } of requests) this.#links.send(to, request)
  }

  #onRightsRequest(peer: Peer, request: RightsRequest, nowMs: number): void {
    const space = this.replica.byId(request.space)
    if (space === undefined) return
    if (nodeOf(request.to) !== peer.node) {
      return this.#links.fault(
        peer.link,
        'protocol',
        'a rights request must come from the node that receives the rights',
        nowMs,
      )
    }
    this.#guarded(() => this.rights.serve(peer.node, space, request, nowMs, this.#wall(nowMs)))
  }

  present(space: Space, wallMs: number): readonly Present[] {
    return this.presence.list(space.id, wallMs + this.#aheadMs)
  }

  #stepPresence(input: PresenceInput, nowMs: number): void {
    for (const output of this.presence.handle(input, nowMs)) {
      if (output.kind === 'send') this.#links.send(output.to, output.frame)
      else this.#event({ kind: 'presence', change: output })
    }
  }

  /**
   * Runs the periodic checks: drops deltas that were buffered too long, prunes logs, and reports the members that block
   * pruning.
   */
  #checkRound(nowMs: number): void {
    this.#checkAt = nowMs + checkEveryMs
    for (const space of this.replica.spaces) {
      const dots = space.causalBuffer.drop(this.#wall(nowMs) - maxWaitMs)
      if (dots.length > 0) this.#event({ kind: 'dropped', space: space.name, dots })
    }
    this.#guarded(() => this.rights.refundExpired(this.#wall(nowMs)))
    this.replica.frontier.checkLag(this.replica.spaces, nowMs)
    const { aboveFrontier } = this.replica.prune(this.#wall(nowMs))
    if (aboveFrontier > 0) this.#event({ kind: 'pruned', aboveFrontier, blockers: this.blockers })
    // Resend this node's list of spaces to one peer in turn, because the list may have been lost although the link
    // stayed up. A long list is resent only every few checks.
    const every = Math.ceil((this.replica.spaces.length + 1) / spacesPerCheck)
    const peer = [...this.#links.peers][Math.floor(this.#checks / every) % this.#links.count]
    if (peer !== undefined && this.#checks++ % every === 0) this.#links.sendAll(peer, [this.announcements.spacesFrame])
  }

  /** Reports a local error, such as unreadable data or a full store, for which no peer is at fault. */
  #failed(error: unknown): void {
    if (!(error instanceof SkeinError)) throw error
    this.#event({ kind: 'failed', code: error.code, reason: error.message })
  }

  #event(event: MachineEvent): void {
    this.#out.push({ kind: 'event', event })
  }
}
