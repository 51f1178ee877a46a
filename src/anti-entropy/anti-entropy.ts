/**
 * Anti-entropy detects and repairs whatever broadcast missed, in steps of increasing cost:
 *
 * 1. Digest: send hashes of the causal context and the Merkle root to a random peer, every round and after bursts of
 *    changes. Equal digests prove equal state.
 * 2. Delta exchange: if the contexts differ, exchange version vectors, then send the missing deltas from the log.
 * 3. Snapshot transfer: if the log no longer has the deltas, or the replica is empty, send the cells of the leaf ranges
 *    that differ, all from one snapshot.
 * 4. Integrity repair: equal contexts with different roots indicate corruption or a bug. Compare cells as in step 3,
 *    then report and repair the difference.
 *
 * This is a pure state machine. Its inputs are frames, link changes, scan pages and the time. It appends its decisions
 * to `outputs` in the order in which they must be executed, and the caller drains that list. See
 * docs/internals/decisions/anti-entropy.md for the rationale.
 */
import { spaceFingerprint, SyncPeer } from './peer.ts'
import { DurabilityReports } from './durability-reports.ts'
import { equalBytes } from '../base/bytes.ts'
import { SkeinError } from '../base/errors.ts'
import { limits } from '../base/limits.ts'
import type { OriginId } from '../crdt/dot.ts'
import type { Row, RowReader } from '../base/rows.ts'
import { compareHeads } from '../replica/forks.ts'
import type { Space } from '../replica/space.ts'
import type { Chains, Frame, SyncDigest, NodeId, SpaceId, SnapshotRequest } from '../wire/frame.ts'
import { SnapshotReceiver, type SnapshotCause } from './adopt.ts'
import { rootBytes } from './digests.ts'
import { Exchange } from './exchange.ts'
import { SnapshotApplier } from './fold.ts'
import { Forks } from './forks.ts'
import { StoredStates } from './stored-states.ts'
import { SnapshotSender } from './offer.ts'
import { defaultSyncLimits, type SyncLimits, type Comparison, type SyncContext, type SyncOutput } from './output.ts'
import { PeerBackoff } from './peer-backoff.ts'
import { Scans } from './scan.ts'

interface AntiEntropyConfig extends Pick<SyncContext, 'node' | 'replica' | 'random'> {
  readonly bounds?: Partial<SyncLimits>
  /** The wall clock, if it differs from the clock that drives the timers. */
  wall?(nowMs: number): number
}

export class AntiEntropy {
  /** Pending outputs, in order. The caller drains the list. */
  readonly outputs: SyncOutput[] = []
  readonly #shared: SyncContext
  readonly #peers = new Map<NodeId, SyncPeer>()
  readonly durability: DurabilityReports
  readonly #byId = new Map<SpaceId, Space>()
  readonly #scans: Scans
  readonly #storedStates: StoredStates
  readonly #forks: Forks
  /** Snapshots that are being received, at most one per space. */
  readonly #receivers = new Map<Space, SnapshotReceiver>()
  readonly #appliers = new Map<Space, SnapshotApplier>()
  /** When each space's cells were last compared with those of a peer with an equal vector. */
  readonly #disputedMs = new WeakMap<Space, number>()
  /** Snapshots that are being sent to peers. */
  readonly #senders: SnapshotSender[] = []
  #roundAt = -Infinity
  /** When the last round started. */
  #roundMs = -Infinity
  #burstAt = Infinity
  /** When the current burst ends, unless more changes follow. */
  #burstEndsAt = -Infinity
  #sendsDigestAfterBurst = false
  /** The replica's `spacesVersion` at the last check for deleted spaces. */
  #spacesVersion = 0

  constructor(config: AntiEntropyConfig) {
    const { node, replica, random } = config
    const bounds = { ...defaultSyncLimits, ...config.bounds }
    const wall = (nowMs: number): number => config.wall?.(nowMs) ?? nowMs
    this.#shared = {
      node,
      replica,
      random,
      bounds,
      backoff: new PeerBackoff(bounds.maxBackoffMs),
      outputs: this.outputs,
      underWay: new Set(),
      undrained: new Map(),
      wall,
    }
    this.#scans = new Scans(this.outputs)
    this.#storedStates = new StoredStates(replica)
    this.#forks = new Forks(this.#shared)
    this.durability = new DurabilityReports(this.#shared, (id) => this.#find(id))
  }

  linkUp(node: NodeId, nowMs: number): void {
    if (!this.#peers.has(node)) this.#peers.set(node, new SyncPeer(node, nowMs))
    for (const receiver of this.#receivers.values())
      if (receiver.peer === node && receiver.paused) receiver.resume(nowMs)
  }

  /** Records the spaces that a peer replicates. */
  holds(node: NodeId, spaces: Iterable<SpaceId>): void {
    const peer = this.#peers.get(node)
    if (peer !== undefined) peer.spaces = new Set(spaces)
  }

  /** Forgets a space that this node no longer replicates. */
  drop(id: SpaceId): void {
    this.#byId.delete(id)
    for (const peer of this.#peers.values()) peer.forget(id)
  }

  /** Sends more missing deltas to a node whose send queue has drained. Returns whether there are outputs. */
  drained(node: NodeId, nowMs: number): boolean {
    if (!this.#shared.undrained.delete(node)) return false
    for (const exchange of this.#peers.get(node)?.exchanges.values() ?? []) exchange.drained(nowMs)
    return this.outputs.length > 0
  }

  linkDown(node: NodeId, nowMs: number): void {
    this.#shared.undrained.delete(node)
    const peer = this.#peers.get(node)
    if (peer === undefined) return
    for (const exchange of peer.exchanges.values()) exchange.end('lost', nowMs)
    for (const receiver of this.#receivers.values()) {
      if (receiver.peer !== node) continue
      receiver.paused = true
      // The peer has not offered a snapshot yet, so another peer can be asked.
      if (receiver.isWaiting && !receiver.hasTarget) receiver.end('lost', nowMs)
    }
    for (const sender of this.#senders) if (sender.peer === node) sender.paused = true
    this.#peers.delete(node)
    this.durability.left(peer)
    this.#reapSessions(nowMs)
  }

  /**
   * Notes a local or remote change. When the burst of changes ends, this node may send a digest to a peer. About
   * `burstGreeters` randomly chosen nodes do so per burst; if all did, every write would cost one digest from every
   * node.
   */
  changed(nowMs: number): void {
    const { bounds, random } = this.#shared
    if (nowMs >= this.#burstEndsAt)
      this.#sendsDigestAfterBurst = random.below(Math.max(1, this.#peers.size)) < bounds.burstGreeters
    this.#burstEndsAt = nowMs + bounds.burstMs
    if (this.#sendsDigestAfterBurst) this.#burstAt = this.#burstEndsAt
  }

  /**
   * Starts a chain comparison with a peer that pushed a delta which does not extend the local hash chain, or which lies
   * beyond the end of a closed origin.
   */
  suspect(node: NodeId, space: Space, origin: OriginId, nowMs: number): void {
    const peer = this.#peers.get(node)
    if (peer === undefined) return
    this.#forks.suspect(space, origin)
    this.#exchange(peer, space, space.id).startChains(nowMs)
  }

  /** Called when the replica has started a new epoch and has not yet written in it. */
  renewed(nowMs: number): void {
    for (const receiver of this.#receivers.values()) receiver.renewed(nowMs)
    this.#reapSessions(nowMs)
  }

  /** Advances all sessions after a batch of the replica was stored. Call this before the next batch is written. */
  stored(nowMs: number): void {
    this.#endDeleted(nowMs)
    this.#storedStates.stored()
    for (const receiver of this.#receivers.values()) receiver.stored(nowMs)
    for (const applier of this.#appliers.values()) applier.step()
    this.durability.stored()
    for (const exchange of this.#shared.underWay) exchange.stored(nowMs)
    this.#reapSessions(nowMs)
  }

  /** Handles a page of a scan: entry rows in key order, and the store snapshot that they were read from. */
  page(scan: number, rows: readonly Row[], done: boolean, snapshot: RowReader, nowMs: number): void {
    this.#endDeleted(nowMs)
    try {
      this.#scans.page(scan, rows, done, snapshot, nowMs)
    } catch (error) {
      if (!(error instanceof SkeinError)) throw error
      this.#scans.fail(scan, error.message)
    }
    this.#reapSessions(nowMs)
  }

  scanFailed(scan: number, reason: string, nowMs: number): void {
    this.#scans.fail(scan, reason)
    this.#reapSessions(nowMs)
  }

  #endDeleted(nowMs: number): void {
    for (const [space, receiver] of this.#receivers) if (space.deleted) receiver.end('stopped', nowMs)
    for (const sender of this.#senders) if (sender.space.deleted) sender.end('stopped', nowMs)
    const { spacesVersion } = this.#shared.replica
    if (this.#spacesVersion === spacesVersion) return
    this.#spacesVersion = spacesVersion
    for (const { exchanges } of this.#peers.values()) {
      for (const [id, exchange] of exchanges) {
        if (!exchange.space.deleted) continue
        exchanges.delete(id)
        this.#shared.underWay.delete(exchange)
      }
    }
  }

  /** Removes finished sessions and starts the steps that follow from them. */
  #reapSessions(nowMs: number): void {
    for (const sender of this.#senders.filter(({ ended }) => ended)) {
      this.#senders.splice(this.#senders.indexOf(sender), 1)
      const peer = this.#peers.get(sender.peer)
      if (sender.isDamaged && peer !== undefined) this.#requestSnapshot(peer, sender.space, nowMs)
    }
    for (const [space, receiver] of this.#receivers) {
      if (receiver.outcome === 'sealed') this.#startApplier(space)
      if (receiver.outcome === undefined || (receiver.outcome === 'sealed' && space.adoption !== undefined)) continue
      if (receiver.outcome === 'sealed') receiver.end('done', nowMs)
      this.#receivers.delete(space)
      if (receiver.outcome === 'done') {
        this.#shared.backoff.answered(receiver.peer, space.id)
        if (this.#peers.has(receiver.peer)) this.#sendDigest(receiver.peer, space, space.id)
      }
      const peer = this.#peers.get(receiver.peer)
      if (receiver.isOnLosingSide && peer !== undefined) this.#requestSnapshot(peer, space, nowMs, 'fork')
    }
    for (const [space, applier] of this.#appliers) {
      if (!applier.done) continue
      this.#appliers.delete(space)
      this.#reapSessions(nowMs)
    }
  }

  /** Starts applying a committed snapshot to the space, including one left unfinished before a restart. */
  #startApplier(space: Space): void {
    const { adoption } = space
    if (adoption === undefined || this.#appliers.has(space)) return
    const applier = new SnapshotApplier(this.#shared, this.#scans, space, adoption)
    this.#appliers.set(space, applier)
    applier.start(this.#storedStates)
  }

  get wakeAt(): number {
    let atMs = Math.min(this.#roundAt, this.#burstAt)
    for (const { keepaliveAt } of this.#senders) atMs = Math.min(atMs, keepaliveAt)
    return atMs
  }

  timer(nowMs: number): void {
    const { bounds, backoff } = this.#shared
    if (nowMs >= this.#roundAt || nowMs >= this.#burstAt) {
      this.#burstAt = Infinity
      this.#roundMs = nowMs
      // A jitter of 10% keeps nodes that started together from sending digests in lockstep.
      this.#roundAt = nowMs + Math.round(bounds.roundMs * (0.95 + this.#shared.random.below(1000) / 10_000))
      this.#round(nowMs)
    }
    for (const peer of this.#peers.values()) {
      for (const exchange of peer.exchanges.values()) {
        if (exchange.isLate(nowMs)) exchange.end('late', nowMs)
      }
    }
    for (const space of this.#shared.replica.spaces) this.#startApplier(space)
    // Also advance sessions that are waiting for the store, in case a batch was stored without a notification.
    this.stored(nowMs)
    for (const sender of this.#senders) {
      if (nowMs - sender.movedMs > bounds.lateMs) sender.end('late', nowMs)
      else if (nowMs >= sender.keepaliveAt) sender.keepalive(nowMs)
    }
    for (const receiver of this.#receivers.values()) {
      if (!receiver.isLate(nowMs)) continue
      const waitedMs = nowMs - receiver.movedMs
      const isLost = receiver.paused && waitedMs <= bounds.readMs
      if (!isLost) backoff.failed(receiver.peer, receiver.space.id, waitedMs, nowMs)
      receiver.end(isLost ? 'lost' : 'late', nowMs)
    }
    this.#reapSessions(nowMs)
  }

  /** Runs one round: sends digests of all spaces to the same peers, skipping spaces that are quiescent. */
  #round(nowMs: number): void {
    const { roundPeers, settledMs } = this.#shared.bounds
    const peers = this.#randomPeers(this.#peers.size)
    for (const space of peers.length > 0 ? this.#shared.replica.spaces : []) {
      const { id } = space
      const state = spaceFingerprint(space)
      const isDue = (peer: SyncPeer): boolean => peer.spaces.has(id) && !peer.isSettled(id, state, nowMs - settledMs)
      for (const { node } of peers.filter(isDue).slice(0, roundPeers)) this.#sendDigest(node, space, id)
    }
    for (const peer of peers.slice(0, roundPeers)) this.durability.report(peer, nowMs)
  }

  /** Whether any session is blocked until a batch is stored. */
  get awaitsStore(): boolean {
    for (const { awaitsStore } of this.#shared.underWay) if (awaitsStore) return true
    return this.#receivers.size + this.#appliers.size + this.#senders.length > 0
  }

  /**
   * Whether a peer is missing deltas that have not been sent yet. A delta written now could overtake its dependencies.
   */
  get isSending(): boolean {
    for (const { isSending } of this.#shared.underWay) if (isSending) return true
    return false
  }

  /** Sends a peer the digest of a space and requests its digest in return. */
  compare(node: NodeId, space: Space): void {
    if (this.#peers.get(node)?.spaces.has(space.id) === true) this.#sendDigest(node, space, space.id, true)
  }

  /** Sends a peer the digest of every space that both replicate. */
  greetAll(node: NodeId): void {
    const peer = this.#peers.get(node)
    if (peer === undefined) return
    for (const space of this.#shared.replica.spaces) {
      const { id } = space
      if (peer.spaces.has(id)) this.#sendDigest(node, space, id)
    }
  }

  handle(from: NodeId, frame: Frame, nowMs: number): void {
    const peer = this.#peers.get(from)
    if (peer === undefined || !('space' in frame)) return
    const space = this.#find(frame.space)
    if (space === undefined) return
    try {
      this.#handle(peer, space, frame, nowMs)
    } catch (error) {
      if (!(error instanceof SkeinError) || error.code !== 'malformed') throw error
      this.outputs.push({ kind: 'fault', from, code: error.code, what: error.message })
      peer.exchanges.get(frame.space)?.end('refused', nowMs)
      const receiver = this.#receivers.get(space)
      if (receiver?.peer === from) receiver.end('refused', nowMs)
    }
    this.#reapSessions(nowMs)
  }

  #handle(peer: SyncPeer, space: Space, frame: Frame, nowMs: number): void {
    switch (frame.kind) {
      case 'greeting':
        return this.#onDigest(peer, space, frame, nowMs)
      case 'vector':
        return this.#exchange(peer, space, frame.space).vector(
          frame,
          nowMs,
          this.#hasPendingRequest(frame.space, space, nowMs),
        )
      case 'chains':
        return this.#onChains(peer, space, frame, nowMs)
      case 'deltas': {
        const exchange = this.#exchange(peer, space, frame.space)
        if (frame.more && !this.#hasPendingRequest(frame.space, space, nowMs)) exchange.resume()
        const arrival = exchange.deltas(frame, nowMs)
        if (arrival === 'done') this.#sendDigest(peer.node, space, frame.space)
        else if (arrival === 'below') this.#requestSnapshot(peer, space, nowMs)
        else if (arrival === 'forked') this.#exchange(peer, space, frame.space).startChains(nowMs)
        return
      }
      case 'stored': {
        let vector = peer.reportedThere.get(space.id)
        if (vector === undefined) peer.reportedThere.set(space.id, (vector = new Map()))
        for (const { origin, seq } of frame.vector) {
          if (vector.has(origin) || vector.size < limits.frameOrigins) vector.set(origin, seq)
        }
        const report = { kind: 'stored', space, peer: peer.node, vector, news: frame.vector } as const
        this.outputs.push({ kind: 'report', report })
        return
      }
      case 'stored-ask':
        return this.durability.asked(peer, space, frame)
      case 'tree-ask':
        return this.#onSnapshotRequest(peer, space, frame, nowMs)
      case 'tree-offer':
        return this.#findReceiver(peer, space, frame.session)?.offered(frame, nowMs)
      case 'tree-cells':
        return this.#findReceiver(peer, space, frame.session)?.cells(frame, nowMs)
      case 'tree-ack': {
        const sender = this.#findSender(peer.node, space)
        if (sender?.session === frame.session) return sender.ack(frame, nowMs)
        const receiver = this.#findReceiver(peer, space, frame.session)
        if (frame.stop) receiver?.end('stopped', nowMs)
        else receiver?.heard(nowMs)
        return
      }
      default:
        return
    }
  }

  /** Handles a peer that has applied the same deltas but has different cells. */
  #onRootMismatch(peer: SyncPeer, space: Space, nowMs: number): void {
    // Comparing cells scans the whole space, so limit how often peers can trigger it.
    if (nowMs - (this.#disputedMs.get(space) ?? -Infinity) < this.#shared.bounds.disputeMs) return
    this.#disputedMs.set(space, nowMs)
    this.#requestSnapshot(peer, space, nowMs, 'dispute')
  }

  #findReceiver(peer: SyncPeer, space: Space, session: number): SnapshotReceiver | undefined {
    const receiver = this.#receivers.get(space)
    return receiver?.peer === peer.node && receiver.session === session ? receiver : undefined
  }

  #findSender(peer: NodeId, space: Space): SnapshotSender | undefined {
    return this.#senders.find((sender) => sender.peer === peer && sender.space === space && !sender.ended)
  }

  #onChains(peer: SyncPeer, space: Space, frame: Chains, nowMs: number): void {
    const { isOnLosingSide, isClosed } = this.#exchange(peer, space, frame.space).chains(frame, nowMs)
    if (isClosed) this.#announceForks(space)
    if (isOnLosingSide) this.#requestSnapshot(peer, space, nowMs, 'fork')
  }

  /**
   * Notifies all peers that an origin was closed here. Some may be waiting for more deltas of that origin, or have more
   * of them.
   */
  #announceForks(space: Space): void {
    for (const peer of this.#peers.values()) {
      if (!peer.spaces.has(space.id)) continue
      this.outputs.push({ kind: 'send', to: peer.node, frame: this.#forks.frame(space, space.id, false) })
    }
  }

  /**
   * Starts a snapshot transfer from the peer, for differences that the delta log cannot repair. A snapshot from the
   * winning side of a fork replaces the local state.
   */
  #requestSnapshot(peer: SyncPeer, space: Space, nowMs: number, cause: SnapshotCause = 'behind'): void {
    if (this.#receivers.has(space) || space.catchingUp || this.#isAvoided(peer, space, nowMs)) return
    // State is never merged across a fork, so the snapshot would be rejected.
    if (cause !== 'fork' && this.#forks.hasSuspects(space)) {
      return this.#exchange(peer, space, space.id).startChains(nowMs)
    }
    const receiver = new SnapshotReceiver(this.#shared, this.#scans, this.#forks, space, peer.node, nowMs, cause)
    this.#receivers.set(space, receiver)
    receiver.start(this.#storedStates)
  }

  #onSnapshotRequest(peer: SyncPeer, space: Space, request: SnapshotRequest, nowMs: number): void {
    const receiver = this.#receivers.get(space)
    // Two nodes waiting for each other's snapshot would deadlock, so the one with the lower id stops waiting and sends
    // its own.
    if (receiver?.hasTarget === false && this.#shared.node < peer.node) receiver.end('stopped', nowMs)
    const current = this.#findSender(peer.node, space)
    if (request.after !== '' && current?.session === request.session) return current.resume(nowMs)
    current?.end('lost', nowMs)
    this.#reapSessions(nowMs)
    const since = nowMs - (peer.askedMs.get(space.id) ?? -Infinity)
    const { offers, offerPauseMs } = this.#shared.bounds
    const buckets = request.sums.length / 8
    // Each transfer scans the whole space, so only a few run at a time. A space whose cells do not match its vector is
    // never offered.
    const isValid = request.after === '' && (buckets === 0 || (Number.isInteger(Math.log2(buckets)) && buckets >= 8))
    if (
      !isValid ||
      !this.#mayOffer(peer, space, request, nowMs) ||
      since < offerPauseMs ||
      this.#senders.length >= offers ||
      this.#isCatchingUp(space)
    ) {
      const frame = { kind: 'tree-ack', space: space.id, session: request.session, seq: 0, stop: true } as const
      this.outputs.push({ kind: 'send', to: peer.node, frame })
      return
    }
    peer.askedMs.set(space.id, nowMs)
    const sender = new SnapshotSender(
      this.#shared,
      this.#scans,
      space,
      peer.node,
      { ...request, sums: request.sums.slice() },
      nowMs,
    )
    this.#senders.push(sender)
    this.#storedStates.next(space, (stored) => sender.begin(stored))
  }

  /**
   * Reports whether the peer may receive a snapshot. If its chain heads reveal a fork, starts resolving that first,
   * because state is never merged across a fork. A peer on the losing side may still fetch the winning state.
   */
  #mayOffer(peer: SyncPeer, space: Space, request: SnapshotRequest, nowMs: number): boolean {
    let isAllowed = true
    for (const head of request.vector) {
      const { kind } = compareHeads(space, head, undefined)
      if (kind === 'none' || kind === 'tell' || kind === 'take') continue
      this.#forks.found(space, peer.node, head)
      isAllowed = false
    }
    if (!isAllowed) this.#exchange(peer, space, space.id).startChains(nowMs)
    return isAllowed
  }

  #onDigest(peer: SyncPeer, space: Space, frame: SyncDigest, nowMs: number): void {
    if (frame.answer) this.#sendDigest(peer.node, space, frame.space)
    // A peer that is catching up serves no snapshot, so it is no alternative to an unresponsive peer.
    if (frame.catchingUp) peer.greetedMs.delete(space.id)
    else peer.greetedMs.set(space.id, nowMs)
    const found = this.#compareDigest(space, frame)
    const { durable } = frame
    this.outputs.push({ kind: 'report', report: { kind: 'compared', space, peer: peer.node, found, durable } })
    if (found === 'equal') {
      peer.equalMs.set(space.id, nowMs)
      // Everything in this vector is durable on the peer. Its later reports carry only changes.
      if (durable) peer.reportedThere.set(space.id, new Map(space.vector))
      if (durable) peer.equalStates.set(space.id, spaceFingerprint(space))
    } else if (found === 'unequal') this.#onRootMismatch(peer, space, nowMs)
    if (found !== 'apart' || this.#isAvoided(peer, space, nowMs)) return
    const { backoff, bounds } = this.#shared
    // A snapshot is cheaper than replaying deltas, but only from a peer that has not timed out.
    const isNew = space.vector.size === 0 && frame.count > bounds.newcomerSiblings
    if (isNew && backoff.failures(peer.node, space.id) === 0) return this.#requestSnapshot(peer, space, nowMs)
    const exchange = this.#exchange(peer, space, frame.space)
    if (exchange.busy || nowMs - exchange.startedMs < bounds.pauseMs) return
    if (!this.#hasPendingRequest(frame.space, space, nowMs)) exchange.start(frame.context, nowMs)
  }

  /**
   * Reports whether a delta request to any peer is outstanding. Only one peer is asked at a time; a peer that timed out
   * does not count.
   */
  #hasPendingRequest(id: SpaceId, space: Space, nowMs: number): boolean {
    for (const { node, exchanges } of this.#peers.values()) {
      const isPending = exchanges.get(id)?.asked === true
      if (isPending && !this.#shared.backoff.isBackedOff(node, space.id, nowMs)) return true
    }
    return false
  }

  /** Reports whether to avoid this peer: it timed out, and another replica of the space has sent a digest recently. */
  #isAvoided({ node }: SyncPeer, { id }: Space, nowMs: number): boolean {
    const { backoff, bounds } = this.#shared
    if (!backoff.isBackedOff(node, id, nowMs)) return false
    for (const other of this.#peers.values()) {
      if (other.node === node || backoff.isBackedOff(other.node, id, nowMs)) continue
      if (nowMs - (other.greetedMs.get(id) ?? -Infinity) <= bounds.lateMs) return true
    }
    return false
  }

  #compareDigest(space: Space, { context, root, count, catchingUp }: SyncDigest): Comparison {
    if (catchingUp || space.catchingUp || this.#receivers.has(space)) return 'catching-up'
    if (!equalBytes(context, space.history.contextDigest())) return 'apart'
    const localRoot = space.tree.root
    return count === localRoot[4] && equalBytes(root, rootBytes(localRoot)) ? 'equal' : 'unequal'
  }

  /**
   * Reports whether the local cells do not match the vector, because a snapshot is being applied or they are on the
   * losing side of a fork.
   */
  #isCatchingUp(space: Space): boolean {
    return space.catchingUp || this.#receivers.get(space)?.isFromWinner === true
  }

  #sendDigest(to: NodeId, space: Space, id: SpaceId, answer: boolean = false): void {
    const { root } = space.tree
    const frame: SyncDigest = {
      kind: 'greeting',
      space: id,
      context: space.history.contextDigest(),
      root: rootBytes(root),
      count: root[4] as number,
      durable: isDurable(space),
      catchingUp: this.#isCatchingUp(space),
      answer,
    }
    this.outputs.push({ kind: 'send', to, frame })
    const peer = this.#peers.get(to)
    const state = spaceFingerprint(space)
    if (frame.durable && peer?.equalStates.get(space.id) === state)
      peer.toldStates.set(space.id, { state, atMs: this.#roundMs })
  }

  #exchange(peer: SyncPeer, space: Space, id: SpaceId): Exchange {
    let exchange = peer.exchanges.get(id)
    if (exchange === undefined)
      peer.exchanges.set(id, (exchange = new Exchange(this.#shared, this.#forks, space, id, peer.node)))
    return exchange
  }

  #randomPeers(count: number): SyncPeer[] {
    const peers = [...this.#peers.values()]
    const chosen: SyncPeer[] = []
    while (chosen.length < count && peers.length > 0) {
      chosen.push(...peers.splice(this.#shared.random.below(peers.length), 1))
    }
    return chosen
  }

  #find(id: SpaceId): Space | undefined {
    const cached = this.#byId.get(id)
    if (cached !== undefined && !cached.deleted) return cached
    this.#byId.delete(id)
    for (const space of this.#shared.replica.spaces) if (space.id === id) this.#byId.set(id, space)
    return this.#byId.get(id)
  }
}

function isDurable(space: Space): boolean {
  for (const log of space.logs.values()) if (log.durableSeq !== log.seq) return false
  return true
}
