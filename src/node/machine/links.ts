/**
 * Maintains at most one link to each peer. This file dials addresses, exchanges `hello` frames, and sends the frames of
 * the other protocols without interpreting them.
 */
import { limits } from '../../base/limits.ts'
import { maxAheadMs } from '../../crdt/hybrid-clock.ts'
import { PeerQueue } from '../../gossip/delta-send-queue.ts'
import type { Space } from '../../replica/space.ts'
import type { WallClock } from '../../replica/wall-clock.ts'
import { decodePacket, encodePackets, frameCodecs, protocolVersion } from '../../wire/codec.ts'
import type { Frame, Hello, NodeId, SpaceId } from '../../wire/frame-types.ts'
import { groupByLane, LinkPacer, Reassembly, type Lane } from './link-pacer.ts'
import { isGated, OutputGate } from './output-gate.ts'
import type { FreshDelta } from './push-frames.ts'
import { firstRollCallSeq, type MachineConfig } from './input-output.ts'

/** A connection to another node. Links that this machine dials have even numbers, incoming ones odd numbers. */
export type LinkId = number

export type LinkOutput =
  | { readonly kind: 'dial'; readonly link: LinkId; readonly address: string }
  /** Close the link. The driver reports nothing more about it. */
  | { readonly kind: 'close'; readonly link: LinkId }
  /** An urgent packet may overtake those that are queued on the link. */
  | { readonly kind: 'send'; readonly link: LinkId; readonly bytes: Uint8Array; readonly isUrgent?: true }
  /** A peer violated the protocol or was rejected. Faults are counted, and the link is closed. */
  | {
      readonly kind: 'fault'
      readonly link: LinkId
      /** The node at the other end, if it has stated or proven its id. */
      readonly node: NodeId | undefined
      readonly address: string | undefined
      readonly code: string
      readonly message: string
    }

/** A change in the connectivity to a peer, which the machine passes on to membership, broadcast and anti-entropy. */
type LinkChange =
  | { readonly kind: 'up'; readonly peer: Peer }
  | { readonly kind: 'down'; readonly peer: Peer }
  /** The node has no link, and could not be dialled. */
  | { readonly kind: 'unreachable'; readonly node: NodeId }

/** Enough probes, at most one a second, that a stall of either node does not delay them all. Untuned. */
export const keptRoundTrips = 5

export interface Peer {
  readonly link: LinkId
  readonly node: NodeId
  readonly epoch: string
  /**
   * If this link replaced an earlier link to the same node, the epoch that the node had on the earlier link. It is used
   * to detect two running copies of one node.
   */
  readonly replacedEpoch: string | undefined
  readonly address: string
  readonly outgoing: boolean
  /**
   * How far the peer's clock was ahead of the local clock, measured from its hello. The value is too low by the hello's
   * transit time.
   */
  readonly skewMs: number
  /** The key that the transport has authenticated. Undefined without a join token. */
  readonly publicKey: Uint8Array | undefined
  /** Whether the peer keeps its data only in memory. */
  readonly isDiskless: boolean
  /** See `Hello.holdsAll`. */
  readonly holdsAll: boolean
  /** Whether the peer itself has announced, on this link, that it is leaving the fleet. */
  isLeaving: boolean
  /** Undefined unless the peer has never joined its fleet. See `Joining.seeds`. */
  joiningSeeds: readonly NodeId[] | undefined
  /** The latest roll call that the peer has answered on this link, or 0. */
  answeredRound: number
  /** The spaces whose state the peer has reported on this link. Earlier reports may predate a restore from a backup. */
  readonly reportedSpaces: WeakSet<Space>
  /**
   * How many more deltas to send to this peer in the full encoding instead of the compact one. The count is set when
   * the peer pulls a delta, which suggests that it does not know all the origins that the compact encoding refers to.
   */
  pendingFullDeltas: number
  /** The spaces that the peer replicates; undefined until its first announcement. */
  spaces: Set<SpaceId> | undefined
  /** Names of spaces that this node wants from the peer but could not create. */
  unreplicatedSpaces: Set<string>
  readonly queue: PeerQueue
  readonly pacer: LinkPacer
  readonly fragments: Reassembly
  usedMs: number
  /** When the link opened, or last carried more than the gossip that every link carries. See `isRequested`. */
  requestedMs: number
  /** The round-trip times of the last `keptRoundTrips` membership probes that the peer acked directly, oldest first. */
  roundTripsMs?: readonly number[]
}

interface LinksConfig extends Pick<
  MachineConfig,
  'fleet' | 'address' | 'join' | 'knownAddresses' | 'random' | 'isDiskless' | 'holdsAll' | 'isDetached' | 'checkMember'
> {
  readonly node: NodeId
  epoch(): string
  /** The monotonic time of the current step. */
  now(): number
  /**
   * Converts the monotonic time that timers use to wall-clock time. The two differ after the wall clock has been set
   * back.
   */
  wall(nowMs: number): number
  readonly clock: WallClock
  compress(node: NodeId): boolean
  isAlive(node: NodeId): boolean
  /** Reports whether state is tied to the present link to this node, so that it must stay open while it is idle. */
  isPinned(node: NodeId): boolean
}

interface OpenLink {
  readonly link: LinkId
  readonly outgoing: boolean
  readonly sinceMs: number
  readonly proven: NodeId | undefined
  readonly publicKey: Uint8Array | undefined
}

/** A join address that currently leads to no member. */
export interface UnreachableSeed {
  readonly address: string
  readonly reason: string
}

/** An address that this node dials, and keeps redialling for as long as it needs a link to that address. */
interface Target {
  readonly address: string
  node: NodeId | undefined
  /**
   * Whether this is a join address. This node keeps a link open to every neighbour (`neighbour`), and to every join
   * address that is not resting (see `#isResting`). Any other address is dialled only once, to deliver the frames in `waiting`.
   */
  join: boolean
  neighbour: NodeId | undefined
  /** The nodes that have answered at this address, which may include this one. A DNS name may lead to several. */
  answered: NodeId[]
  link: LinkId | undefined
  atMs: number
  /** When the link to the address was lost, or dialling first failed. Undefined while the link is up. */
  downMs: number | undefined
  lastError: string | undefined
  /** Whether a node answered at the last attempt, and one end refused the other. */
  isRefused: boolean
  /** Whether a link has been asked for since the last dial. */
  isRequested: boolean
  /** Whether the last dial was skipped because this seed is resting. */
  isAsleep: boolean
  waiting: Frame[]
}

/**
 * The delay before a redial, as a fraction of the time for which the peer has been unreachable. The delay is clamped to
 * the bounds below, and jittered to avoid reconnection storms.
 */
const redialFraction = 1 / 4
const minRedialMs = 200
const maxRedialMs = 5_000
/** A link is closed if the peer's hello does not arrive within this time, or if its list of spaces does not follow. */
const helloTimeoutMs = 5_000
/** A link to a node that is no neighbour is closed after this long without a request. */
const idleMs = 20_000
/**
 * Maximum number of frames queued for an address while it is being dialled. Further frames are dropped; they would only
 * be probes of an unresponsive node.
 */
const maxWaiting = 16
/**
 * Two processes that run from copies of one data directory have the same node id, so their links keep replacing each
 * other. To limit the flapping, this node rejects the replaced process for this long. The value is longer than a redial
 * takes.
 */
const cloneHoldMs = 10_000
/**
 * How often a join address is dialled again although it already led to a peer. A DNS name or load balancer may lead to
 * a different node each time.
 */
const searchEveryMs = 30_000
/**
 * Maximum number of such dials in progress for one address. Nodes that are too busy to answer them would otherwise get
 * further handshakes at the full rate.
 */
const maxSearches = 8
/** A link is closed after this long with no traffic in either direction. */
const stuckMs = 60_000

const requestKinds: ReadonlySet<Frame['kind']> = new Set([
  'channel',
  'stored-request',
  'snapshot-request',
  'snapshot-sums',
  'snapshot-blocks',
  'snapshot-begin',
  'snapshot-chunk',
  'snapshot-ack',
])

const probeCodes: ReadonlySet<unknown> = new Set(
  (['ping', 'ack', 'ping-request', 'nack'] as const).map((kind) => frameCodecs[kind].code),
)

export class Links {
  /** Pending outputs in order. The caller takes them and leaves the list empty. */
  readonly outputs: (LinkOutput | LinkChange)[] = []
  readonly gate: OutputGate = new OutputGate()
  readonly #config: LinksConfig
  readonly #opened = new Map<LinkId, OpenLink>()
  readonly #byLink = new Map<LinkId, Peer>()
  readonly #peers = new Map<NodeId, Peer>()
  readonly #targets = new Map<string, Target>()
  readonly #knownAddresses: Map<string, string>
  /**
   * Links that were dialled only to discover which node is behind a join address. On these links, this node waits for
   * the peer's hello before sending its own. The values are the addresses.
   */
  readonly #searches = new Map<LinkId, string>()
  /**
   * The timestamps of the hellos that this node sent recently. A received hello with one of these timestamps reveals a
   * link from this node to itself.
   */
  readonly #helloTimes = new Set<number>()
  /** The peers whose pacers may be waiting for an echo. */
  readonly #paced = new Set<Peer>()
  #nextLink = 1
  #sweepAt = 0
  #searchAt = 0
  /** When the next dial is due, or undefined if that must be recomputed. It is cached because every step reads it. */
  #dialAt: number | undefined

  constructor(config: LinksConfig) {
    this.#config = config
    this.#knownAddresses = new Map(config.knownAddresses)
    for (const address of this.#joinAddresses) if (address !== config.address) this.#target(address).join = true
  }

  get #joinAddresses(): string[] {
    return [...this.#config.join, ...this.#knownAddresses.values()]
  }

  /** Whether any linked peer has announced its spaces. */
  get hasPeerAnnouncement(): boolean {
    return [...this.#peers.values()].some(({ spaces }) => spaces !== undefined)
  }

  /** Whether some join address has neither led to a member nor failed yet. */
  get isDiallingSeeds(): boolean {
    return [...this.#targets.values()].some(
      ({ join, node, downMs }) => join && downMs === undefined && (node === undefined || !this.#peers.has(node)),
    )
  }

  /** Returns the linked peers that a join address leads to, and this node if it leads here. */
  nodesAt(address: string): NodeId[] {
    const { node, answered = [] } = this.#targets.get(address) ?? {}
    return [...new Set(node === undefined ? answered : [node, ...answered])].filter((other) => this.#isPresent(other))
  }

  /** Join addresses without a link to a member. */
  get unreachableSeeds(): readonly UnreachableSeed[] {
    return [...this.#targets.values()]
      .filter(({ join, node }) => join && (node === undefined || !(this.#peers.has(node) || this.#isResting(node))))
      .map(({ address, link, lastError }) => ({
        address,
        reason: lastError ?? (link === undefined ? 'no other node listens at this address' : 'no response yet'),
      }))
  }

  /** Whether some join address leads to a node with which there can be no link. */
  get isRefusedBySeed(): boolean {
    return [...this.#targets.values()].some(({ join, isRefused }) => join && isRefused)
  }

  get wakeAt(): number {
    let atMs = Math.min(this.#sweepAt, this.#searchAt, this.#nextDial)
    for (const { pacer } of this.#paced) atMs = Math.min(atMs, pacer.wakeAt)
    return atMs
  }

  get #nextDial(): number {
    if (this.#dialAt === undefined) {
      let at = Infinity
      for (const target of this.#targets.values()) if (target.link === undefined) at = Math.min(at, target.atMs)
      this.#dialAt = at
    }
    return this.#dialAt
  }

  peer(node: NodeId): Peer | undefined {
    return this.#peers.get(node)
  }

  get count(): number {
    return this.#peers.size
  }

  get peers(): IterableIterator<Peer> {
    return this.#peers.values()
  }

  /** Starts or stops maintaining a link to a node. */
  maintain(node: NodeId, address: string, isWanted: boolean): void {
    for (const target of this.#targets.values()) {
      if (target.neighbour !== node || (isWanted && target.address === address)) continue
      target.neighbour = undefined
      this.#forget(target)
    }
    if (!isWanted || address === '' || address === this.#config.address) return
    this.#targetOf(node, address).neighbour = node
  }

  /**
   * Records a peer's new address. If a link to the peer is being maintained, it is dialled at the new address from now
   * on.
   */
  updateAddress(node: NodeId, address: string): void {
    for (const { neighbour } of this.#targets.values())
      if (neighbour === node) return this.maintain(node, address, true)
  }

  /** Stops dialling the address that a member had in the previous run. Call it when the member is gone for good. */
  forgetAddress(node: NodeId): void {
    const target = this.#targets.get(this.#knownAddresses.get(node) ?? '')
    this.#knownAddresses.delete(node)
    if (target === undefined) return
    target.join = this.#joinAddresses.includes(target.address)
    this.#forget(target)
  }

  /** Sends a frame over the node's link, or dials the node for it. The frame may be lost. */
  send(node: NodeId, frame: Frame, address: string = ''): void {
    const peer = this.#peers.get(node)
    if (peer !== undefined) return this.#send(peer.link, [frame])
    if (address === '' || address === this.#config.address) return
    const target = this.#targetOf(node, address)
    if (target.waiting.length < maxWaiting) target.waiting.push(frame)
  }

  sendAll(peer: Peer, frames: readonly Frame[]): void {
    this.#send(peer.link, frames)
  }

  /** Sends a new delta directly. The peer's queue must be empty. */
  sendFresh(peer: Peer, fresh: FreshDelta): void {
    const isBrief = peer.pendingFullDeltas === 0
    if (peer.pendingFullDeltas > 0) peer.pendingFullDeltas--
    const bytes = fresh.packet(this.#config.compress(peer.node), isBrief)
    peer.queue.sent(bytes.length)
    const lane = peer.pacer.laneOf(fresh.frame, false)
    if (this.gate.isClosedTo(peer)) this.gate.hold(peer, bytes, lane)
    else this.#pace(peer, bytes, lane)
  }

  /** Sends a frame over the node's link, if there is one, ahead of the packets that wait in the gate. */
  sendUngated(node: NodeId, frame: Frame): void {
    const peer = this.#peers.get(node)
    if (peer !== undefined) this.#send(peer.link, [frame], false)
  }

  /** Sends the packets that need not wait in the gate any longer. */
  flushGate(nowMs: number): void {
    this.gate.flush(
      (peer, bytes, lane) => this.#pace(peer, bytes, lane),
      ({ link }) => this.drop(link, nowMs),
    )
  }

  connect(node: NodeId, address: string): void {
    if (this.#peers.has(node) || address === '' || address === this.#config.address) return
    this.#targetOf(node, address)
  }

  /**
   * Registers a newly opened link. `proven` is the id of the node at the other end, if the transport has authenticated
   * it, and `publicKey` is its key.
   */
  opened(link: LinkId, outgoing: boolean, nowMs: number, proven?: NodeId, publicKey?: Uint8Array): void {
    this.#opened.set(link, { link, outgoing, sinceMs: nowMs, proven, publicKey })
    // A detached node sends no hello, so that the peer never counts it as a member.
    if (!this.#searches.has(link) && this.#config.isDetached !== true) this.#sendHello(link, nowMs)
  }

  #sendHello(link: LinkId, nowMs: number): void {
    const { node, fleet, address, isDiskless = false } = this.#config
    const epoch = this.#config.epoch()
    const wallMs = this.#config.wall(nowMs)
    this.#helloTimes.add(wallMs)
    this.#send(link, [
      {
        kind: 'hello',
        version: protocolVersion,
        isDiskless,
        acceptsPacing: true,
        ...(this.#config.holdsAll === true && { holdsAll: true }),
        fleet,
        node,
        epoch,
        nowMs: wallMs,
        address,
      },
    ])
  }

  /** Handles a link that has closed or could not be dialled. */
  closed(link: LinkId, nowMs: number, reason?: string, isRefused?: boolean): void {
    this.#opened.delete(link)
    this.#searches.delete(link)
    for (const target of this.#targets.values()) {
      if (target.link !== link) continue
      this.#dialAt = undefined
      target.link = undefined
      target.waiting = []
      target.downMs ??= nowMs
      target.lastError = reason ?? target.lastError
      target.isRefused = isRefused ?? target.isRefused
      const waitMs = Math.min(Math.max(minRedialMs, redialFraction * (nowMs - target.downMs)), maxRedialMs)
      target.atMs = nowMs + waitMs / 2 + this.#config.random.below(waitMs)
      if (target.node !== undefined && !this.#peers.has(target.node)) {
        this.outputs.push({ kind: 'unreachable', node: target.node })
      }
      this.#forget(target)
    }
    const peer = this.#byLink.get(link)
    if (peer === undefined) return
    this.#byLink.delete(link)
    this.#peers.delete(peer.node)
    this.gate.forget(peer)
    this.#paced.delete(peer)
    this.outputs.push({ kind: 'down', peer })
  }

  /** Records activity on a link and returns its peer. Returns undefined if the peer's hello has not arrived yet. */
  used(link: LinkId, nowMs: number, received?: Frame): Peer | undefined {
    const peer = this.#byLink.get(link)
    if (peer === undefined) return undefined
    peer.usedMs = nowMs
    if (received !== undefined && isRequested(received)) peer.requestedMs = nowMs
    return peer
  }

  isOpen(link: LinkId): boolean {
    return this.#opened.has(link)
  }

  hello(link: LinkId, hello: Hello, nowMs: number): void {
    const opened = this.#opened.get(link)
    if (opened === undefined) return
    if (this.#byLink.has(link)) return this.fault(link, 'protocol', 'duplicate hello', nowMs)
    const { node, fleet } = this.#config
    if (hello.version !== protocolVersion) {
      return this.reject(link, 'version', versionReason(opened.proven ?? 'the peer', hello.version, node), nowMs)
    }
    // Drop the link if this process has dialled itself, that is, if it sent this very hello. A matching node id does
    // not prove that. A node started from a copy of the data directory has the same id, so compare the epoch too. A
    // clone of the running process even has the same epoch, so also compare the hello's timestamp.
    const isOwn = hello.node === node && hello.epoch === this.#config.epoch()
    const isSelf = isOwn && this.#helloTimes.has(hello.nowMs)
    if (isSelf || hello.node !== node) this.#noteAnswer(link, hello.node)
    if (isSelf) return this.drop(link, nowMs)
    if (this.#config.isDetached === true) return this.reject(link, 'detached', detachedReason(node), nowMs)
    if (this.#searches.delete(link)) {
      if (this.#peers.has(hello.node)) return this.drop(link, nowMs)
      this.#sendHello(link, nowMs)
    }
    const skewMs = hello.nowMs - this.#config.wall(nowMs)
    const remote = hello.node
    const other = this.#peers.get(hello.node)
    const keyRejection = opened.publicKey && this.#config.checkMember?.(opened.publicKey)
    // The reason is sent to the peer and logged on both sides, so it names both nodes by id.
    const rejection: readonly [code: string, reason: string] | undefined =
      hello.fleet !== fleet
        ? ['fleet', `${remote} and ${node} belong to different fleets`]
        : hello.node === node
          ? ['self', `${node} connected to a copy of itself`]
          : opened.proven !== undefined && hello.node !== opened.proven
            ? ['identity', `${remote} does not match the identity key that it presented`]
            : keyRejection !== undefined
              ? ['key', keyRejection]
              : Math.abs(skewMs) > maxAheadMs
                ? ['clock', `the clock of ${remote} is ${formatSkew(skewMs)} that of ${node}`]
                : this.#rejectClone(other, hello, nowMs)
    if (rejection === undefined || rejection[0] === 'clock') this.#config.clock.observe(hello.node, skewMs)
    if (rejection !== undefined) {
      this.#send(link, [{ kind: 'reject', code: rejection[0], reason: rejection[1] }])
      return this.fault(link, rejection[0], rejection[1], nowMs, hello)
    }
    const { outgoing } = opened
    if (other !== undefined) {
      // If both nodes dialled, keep the link that the node with the lower id dialled. If the same node dialled twice,
      // keep the newer link.
      const isSimultaneous = other.outgoing !== outgoing && other.epoch === hello.epoch
      if (isSimultaneous && outgoing !== node < hello.node) {
        for (const target of this.#targets.values()) if (target.link === link) target.node = hello.node
        return this.drop(link, nowMs)
      }
    }
    const { epoch, address } = hello
    const queue = new PeerQueue()
    const peer: Peer = {
      link,
      node: hello.node,
      epoch,
      replacedEpoch: other?.epoch === epoch ? other.replacedEpoch : other?.epoch,
      address,
      outgoing,
      skewMs,
      publicKey: opened.publicKey,
      isDiskless: hello.isDiskless,
      holdsAll: hello.holdsAll === true,
      isLeaving: false,
      joiningSeeds: undefined,
      answeredRound: 0,
      reportedSpaces: new WeakSet(),
      pendingFullDeltas: 0,
      spaces: undefined,
      unreplicatedSpaces: new Set(),
      queue,
      pacer: new LinkPacer(hello.acceptsPacing === true, (bytes) => this.outputs.push({ kind: 'send', link, bytes })),
      fragments: new Reassembly(),
      usedMs: nowMs,
      requestedMs: nowMs,
    }
    if (other !== undefined) this.drop(other.link, nowMs)
    this.#byLink.set(link, peer)
    this.#peers.set(hello.node, peer)
    this.outputs.push({ kind: 'up', peer })
    for (const target of this.#targets.values()) {
      if (target.link !== link && target.address !== address) continue
      target.node = hello.node
      target.downMs = undefined
      target.lastError = undefined
      target.isRefused = false
      if (target.waiting.length > 0) this.#send(link, target.waiting)
      target.waiting = []
    }
  }

  #noteAnswer(link: LinkId, node: NodeId): void {
    for (const target of this.#targets.values()) {
      if (target.join && (target.link === link || target.address === this.#searches.get(link)))
        target.answered = [...target.answered.filter((other) => other !== node && this.#isPresent(other)), node]
    }
  }

  #isPresent(node: NodeId): boolean {
    return node === this.#config.node || this.#peers.has(node)
  }

  /**
   * Returns a rejection if this hello comes from a second running copy of a node. `other` is the current link to that
   * node. If `other` recently replaced a link that had this hello's epoch, the replacement looked like a restart. This
   * hello shows that the old process is in fact still running.
   */
  #rejectClone(other: Peer | undefined, { epoch }: Hello, nowMs: number): readonly [string, string] | undefined {
    if (other === undefined || other.replacedEpoch !== epoch) return undefined
    if (nowMs - (this.#opened.get(other.link)?.sinceMs ?? 0) >= cloneHoldMs) return undefined
    const at = other.address === '' ? '' : `, at ${other.address}`
    return ['twice', `${other.node} is running twice: a second instance uses a copy of its data directory${at}`]
  }

  /** Reports a peer that violated the protocol or was rejected, and closes its link. */
  fault(link: LinkId, code: string, message: string, nowMs: number, hello?: Hello): void {
    const { node, address } = this.#byLink.get(link) ?? hello ?? {}
    const dialled = [...this.#targets.values()].find((target) => target.link === link)
    this.outputs.push({
      kind: 'fault',
      link,
      node: node ?? this.#opened.get(link)?.proven,
      address: address || dialled?.address,
      code,
      message,
    })
    if (dialled !== undefined) Object.assign(dialled, { lastError: message, isRefused: hello !== undefined })
    this.drop(link, nowMs)
  }

  /** Tells the peer why its link is closed, and closes it. */
  reject(link: LinkId, code: string, reason: string, nowMs: number): void {
    this.#send(link, [{ kind: 'reject', code, reason }])
    this.fault(link, code, reason, nowMs)
  }

  /**
   * Handles a `reject` frame from the peer. The peer is likely to reject the next attempt too, so it is redialled at
   * the maximum interval.
   */
  rejected(link: LinkId, reason: string, nowMs: number): void {
    for (const target of this.#targets.values()) {
      if (target.link !== link) continue
      target.downMs = nowMs - maxRedialMs / redialFraction
      target.lastError = reason
      target.isRefused = true
    }
    this.drop(link, nowMs)
  }

  drop(link: LinkId, nowMs: number): void {
    if (!this.#opened.has(link)) return
    this.outputs.push({ kind: 'close', link })
    this.closed(link, nowMs)
  }

  /**
   * Closes all links. Called after this process was suspended, when the data queued on the links is stale. Peers report
   * their state again after reconnecting.
   */
  dropAll(nowMs: number): void {
    for (const link of this.#opened.keys()) this.drop(link, nowMs)
  }

  /** Dials the addresses that are due, and closes links that are idle, stuck or have not completed their handshake. */
  timer(nowMs: number): void {
    if (nowMs >= this.#nextDial) this.#dial(nowMs)
    if (nowMs >= this.#searchAt) this.#search(nowMs)
    if (nowMs >= this.#sweepAt) this.#sweep(nowMs)
    for (const peer of this.#paced) {
      const { pacer, link } = peer
      if (pacer.wakeAt === Infinity) this.#paced.delete(peer)
      else if (pacer.waitingBytes > limits.linkQueueBytes) this.drop(link, nowMs)
      else pacer.timer(nowMs)
    }
  }

  #dial(nowMs: number): void {
    this.#dialAt = undefined
    for (const target of this.#targets.values()) {
      if (target.link !== undefined || target.atMs > nowMs) continue
      const isLinked = target.node !== undefined && this.#peers.has(target.node)
      const isResting = target.join && !target.isRequested && target.node !== undefined && this.#isResting(target.node)
      target.isRequested = false
      target.isAsleep = isResting
      if (isLinked || isResting) {
        target.atMs = nowMs + maxRedialMs
        this.#forget(target)
        continue
      }
      target.link = 2 * this.#nextLink++
      this.outputs.push({ kind: 'dial', link: target.link, address: target.address })
    }
  }

  #search(nowMs: number): void {
    this.#searchAt = nowMs + searchEveryMs / 2 + this.#config.random.below(searchEveryMs)
    for (const { address, join, node } of this.#targets.values()) {
      const peer = node === undefined ? undefined : this.#peers.get(node)
      if (join && peer !== undefined && peer.address !== address) this.search(address)
    }
  }

  /** Dials a join address once more, to find out whether it also leads to another node. */
  search(address: string): void {
    if ([...this.#searches.values()].filter((other) => other === address).length >= maxSearches) return
    const link = 2 * this.#nextLink++
    this.#searches.set(link, address)
    this.outputs.push({ kind: 'dial', link, address })
  }

  /** Restarts the wait for the peer's first list of spaces. */
  extendListTimeout({ link }: Peer, nowMs: number): void {
    const opened = this.#opened.get(link)
    if (opened !== undefined) this.#opened.set(link, { ...opened, sinceMs: nowMs })
  }

  #sweep(nowMs: number): void {
    this.#sweepAt = nowMs + helloTimeoutMs
    this.#config.clock.expirePeers((node) => this.#peers.has(node))
    const wallMs = this.#config.wall(nowMs)
    for (const atMs of this.#helloTimes) if (atMs < wallMs - helloTimeoutMs) this.#helloTimes.delete(atMs)
    for (const { link, sinceMs } of this.#opened.values()) {
      const peer = this.#byLink.get(link)
      if (peer === undefined) {
        if (nowMs - sinceMs >= helloTimeoutMs) this.fault(link, 'timeout', 'timed out waiting for a hello', nowMs)
        continue
      }
      if (peer.spaces === undefined && nowMs - sinceMs >= helloTimeoutMs) {
        // Anti-entropy covers only the spaces that the peer has announced, so a link without the announcement is
        // useless.
        this.fault(link, 'timeout', 'timed out waiting for the list of spaces', nowMs)
        continue
      }
      const isIdle = nowMs - peer.requestedMs >= idleMs && peer.outgoing && !this.#isWanted(peer.node)
      if (isIdle || nowMs - peer.usedMs >= stuckMs) this.drop(link, nowMs)
    }
  }

  #isWanted(node: NodeId): boolean {
    for (const target of this.#targets.values()) {
      if (target.neighbour === node || (target.join && target.node === node && !this.#isResting(node))) return true
    }
    return this.#config.isPinned(node)
  }

  /**
   * Reports whether this node can do without a link to a seed, which would otherwise have one to every host. It can
   * while the seed is alive and is no neighbour, provided that some neighbour is linked.
   */
  #isResting(seed: NodeId): boolean {
    const neighbours = [...this.#targets.values()].flatMap(({ neighbour }) => neighbour ?? [])
    return this.#config.isAlive(seed) && !neighbours.includes(seed) && neighbours.some((node) => this.#peers.has(node))
  }

  /**
   * Returns the dial target for the address, and records that `node` is now expected there. The address may have
   * belonged to another node before, which may still be alive elsewhere.
   */
  #targetOf(node: NodeId, address: string): Target {
    const target = this.#target(address)
    if (target.node !== node || target.isAsleep) this.#dialAt = undefined
    if (target.isAsleep) target.atMs = 0
    target.isRequested = true
    target.node = node
    return target
  }

  #target(address: string): Target {
    let target = this.#targets.get(address)
    if (target === undefined) {
      target = {
        address,
        node: undefined,
        join: false,
        neighbour: undefined,
        answered: [],
        link: undefined,
        atMs: 0,
        downMs: undefined,
        lastError: undefined,
        isRefused: false,
        isRequested: false,
        isAsleep: false,
        waiting: [],
      }
      this.#targets.set(address, target)
      this.#dialAt = undefined
    }
    return target
  }

  /**
   * Removes a dial target unless it is still needed: as a join address, for a neighbour, for an open link or for queued
   * frames.
   */
  #forget({ address, join, neighbour, link, waiting }: Target): void {
    if (!join && neighbour === undefined && link === undefined && waiting.length === 0) {
      this.#targets.delete(address)
      this.#dialAt = undefined
    }
  }

  #send(link: LinkId, frames: readonly Frame[], mayWait: boolean = true): void {
    if (frames.length === 0) return
    const peer = this.#byLink.get(link)
    if (peer === undefined) {
      for (const bytes of encodePackets(frames)) this.outputs.push({ kind: 'send', link, bytes })
      return
    }
    if (frames.some(isRequested)) peer.requestedMs = this.#config.now()
    const mustWait = mayWait && this.gate.isClosedTo(peer) && frames.some(isGated)
    const compressed = this.#config.compress(peer.node)
    for (const group of groupByLane(frames, (frame) => peer.pacer.laneOf(frame, mustWait))) {
      for (const bytes of encodePackets(group.frames, { compressed })) {
        peer.queue.sent(bytes.length)
        if (mustWait) this.gate.hold(peer, bytes, group.lane)
        else if (frames.every(isProbe)) this.outputs.push({ kind: 'send', link, bytes, isUrgent: true })
        else this.#pace(peer, bytes, group.lane)
      }
    }
  }

  #pace(peer: Peer, bytes: Uint8Array, lane: Lane): void {
    peer.pacer.send(bytes, lane, this.#config.now())
    if (peer.pacer.wakeAt < Infinity) this.#paced.add(peer)
  }
}

/**
 * Reports whether a frame belongs to a probe of the failure detector, and may therefore overtake others. A roll call is
 * not a probe: its ack must prove that the earlier frames have arrived.
 */
function isProbe(frame: Frame): boolean {
  const { kind } = frame
  if (kind === 'ping' || kind === 'ack') return frame.seq < firstRollCallSeq
  return kind === 'ping-request' || kind === 'nack'
}

/** Reports whether a received packet is a single probe frame. Other packets are not decoded. */
export function isProbePacket(packet: Uint8Array): boolean {
  // A frame starts with a short array header and its code, of one byte each.
  if (!probeCodes.has(packet[1])) return false
  const { frames, fault } = decodePacket(packet)
  return fault === undefined && frames.length === 1 && frames.every(isProbe)
}

/** Reports whether a frame belongs to a request or a long transfer. Other frames use whichever links there are. */
function isRequested(frame: Frame): boolean {
  return requestKinds.has(frame.kind) || (frame.kind === 'deltas' && frame.more)
}

function versionReason(remote: string, version: number, node: NodeId): string {
  const mismatch = `${remote} uses protocol version ${version}, but ${node} uses version ${protocolVersion}`
  return `${mismatch}. Upgrade ${version < protocolVersion ? remote : node}`
}

function detachedReason(node: NodeId): string {
  return `${node} was restored from a backup, and accepts no peer until it is started with a join address`
}

function formatSkew(skewMs: number): string {
  return `${Math.round(Math.abs(skewMs) / 1000)} s ${skewMs > 0 ? 'ahead of' : 'behind'}`
}
