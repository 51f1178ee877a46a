/** Links to other nodes: dialling, the handshake, one link per node, and sending. It does not interpret frames. */
import { maxAheadMs } from '../../crdt/clock.ts'
import { PeerQueue } from '../../gossip/queue.ts'
import type { WallClock } from '../../replica/wall-clock.ts'
import { briefMinor, encodePackets, protocol } from '../../wire/codec.ts'
import type { Frame, Hello, NodeId, SpaceId } from '../../wire/frame.ts'
import type { FreshDelta } from './fresh-delta.ts'
import type { MachineConfig } from './input-output.ts'

/** A connection to another node. Links that this machine dials have even numbers, incoming ones odd numbers. */
export type LinkId = number

export type LinkOutput =
  | { readonly kind: 'dial'; readonly link: LinkId; readonly address: string }
  /** Close the link. The driver reports nothing more about it. */
  | { readonly kind: 'close'; readonly link: LinkId }
  | { readonly kind: 'send'; readonly link: LinkId; readonly bytes: Uint8Array }
  /** A peer violated the protocol or was rejected. Faults are counted, and the link is closed. */
  | {
      readonly kind: 'fault'
      readonly link: LinkId
      /** The node at the other end, if it has stated or proven its id. */
      readonly node: NodeId | undefined
      readonly address: string | undefined
      readonly code: string
      readonly what: string
    }

/** A change that the protocols must learn of. */
type LinkChange =
  | { readonly kind: 'up'; readonly peer: Peer }
  | { readonly kind: 'down'; readonly peer: Peer }
  /** The node has no link, and could not be dialled. */
  | { readonly kind: 'unreachable'; readonly node: NodeId }

export interface Peer {
  readonly link: LinkId
  readonly node: NodeId
  readonly incarnation: string
  /** The epoch of the same node whose link this one replaced. */
  readonly instead: string | undefined
  readonly address: string
  readonly outgoing: boolean
  /** How far the peer's clock was ahead of this one at its hello, minus the hello's transit time. */
  readonly skewMs: number
  readonly minor: number
  /** Deltas still to be sent without compact encoding. The peer had to pull one, so it may not know their origins. */
  wholes: number
  /** The spaces that it replicates; undefined until its first announcement. */
  spaces: ReadonlySet<SpaceId> | undefined
  /** Names of spaces that this node wants from the peer but could not create. */
  unheld: ReadonlySet<string>
  readonly queue: PeerQueue
  usedMs: number
}

interface LinksConfig extends Pick<MachineConfig, 'fleet' | 'address' | 'join' | 'random'> {
  readonly node: NodeId
  incarnation(): string
  /** Converts the time that timers use to wall time. Timers may be ahead after the clock was set back. */
  wall(nowMs: number): number
  readonly clock: WallClock
  packs(node: NodeId): boolean
}

interface OpenLink {
  readonly link: LinkId
  readonly outgoing: boolean
  readonly sinceMs: number
  readonly proven: NodeId | undefined
}

/** A join address that currently leads to no member. */
export interface Unreached {
  readonly address: string
  readonly why: string
}

/** An address to dial while there is a reason to. */
interface Target {
  readonly address: string
  node: NodeId | undefined
  /**
   * Whether this is a join address. Links to these and to neighbours are maintained; others are dialled once, for the
   * frames in `waiting`.
   */
  join: boolean
  neighbour: NodeId | undefined
  link: LinkId | undefined
  atMs: number
  /** When the link was lost or first failed; undefined while there is one. */
  downMs: number | undefined
  why: string | undefined
  waiting: Frame[]
}

/**
 * The redial backoff: a quarter of the time that the peer has been unreachable, clamped, with jitter to avoid
 * reconnection storms.
 */
const redialFraction = 1 / 4
const minRedialMs = 200
const maxRedialMs = 5_000
/** Close a link if no hello arrives within this time, or no list of spaces after it. */
const helloTimeoutMs = 5_000
/** A link opened for a few messages is closed after this long without use. Untuned: a few probes. */
const idleMs = 20_000
/** Maximum frames queued for a link to open. Any more would be probes of an unresponsive node. */
const maxWaiting = 16
/**
 * When two nodes run from copies of one data directory, each keeps the link for at least this long. Untuned: longer
 * than a redial.
 */
const cloneHoldMs = 10_000
/** How often a join address is redialled, since a DNS name or load balancer may lead to other nodes. Untuned. */
const searchEveryMs = 30_000
/** A link is closed after this long with no traffic in either direction. */
const stuckMs = 60_000

export class Links {
  /** Pending outputs in order. The caller takes them and leaves the list empty. */
  readonly outputs: (LinkOutput | LinkChange)[] = []
  readonly #config: LinksConfig
  readonly #opened = new Map<LinkId, OpenLink>()
  readonly #byLink = new Map<LinkId, Peer>()
  readonly #peers = new Map<NodeId, Peer>()
  readonly #targets = new Map<string, Target>()
  /**
   * Links dialled only to discover which node responds. This node waits for the other's hello before sending its own.
   */
  readonly #searches = new Set<LinkId>()
  /** The times in this node's recent hellos, by which it recognizes a link to itself. */
  readonly #helloTimes = new Set<number>()
  #nextLink = 1
  #sweepAt = 0
  #searchAt = 0
  /** When the next target is due; undefined if that must be computed. It is cached because every step reads it. */
  #dialAt: number | undefined

  constructor(config: LinksConfig) {
    this.#config = config
    for (const address of config.join) if (address !== config.address) this.#target(address).join = true
  }

  /** Whether any linked peer has announced its spaces. */
  get hasMet(): boolean {
    return [...this.#peers.values()].some(({ spaces }) => spaces !== undefined)
  }

  /** Join addresses without a link to a member. */
  get unreached(): readonly Unreached[] {
    return [...this.#targets.values()]
      .filter(({ join, node }) => join && (node === undefined || !this.#peers.has(node)))
      .map(({ address, link, why }) => ({
        address,
        why: why ?? (link === undefined ? 'no other node is there' : 'it has not answered yet'),
      }))
  }

  get wakeAt(): number {
    return Math.min(this.#sweepAt, this.#searchAt, this.#nextDial)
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
  want(node: NodeId, address: string, isWanted: boolean): void {
    for (const target of this.#targets.values()) {
      if (target.neighbour !== node || (isWanted && target.address === address)) continue
      target.neighbour = undefined
      this.#forget(target)
    }
    if (!isWanted || address === '' || address === this.#config.address) return
    this.#targetOf(node, address).neighbour = node
  }

  /** Records that the node is alive at this address. A maintained link moves there. */
  lives(node: NodeId, address: string): void {
    for (const { neighbour } of this.#targets.values()) if (neighbour === node) return this.want(node, address, true)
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
  pass(peer: Peer, fresh: FreshDelta): void {
    const isBrief = peer.minor >= briefMinor && peer.wholes === 0
    if (peer.wholes > 0) peer.wholes--
    const bytes = fresh.packet(this.#config.packs(peer.node), isBrief)
    peer.queue.sent(bytes.length)
    this.outputs.push({ kind: 'send', link: peer.link, bytes })
  }

  meet(node: NodeId, address: string): void {
    if (this.#peers.has(node) || address === '' || address === this.#config.address) return
    this.#targetOf(node, address)
  }

  /** `proven`: the node at the other end, if the transport has verified it. */
  opened(link: LinkId, outgoing: boolean, nowMs: number, proven?: NodeId): void {
    this.#opened.set(link, { link, outgoing, sinceMs: nowMs, proven })
    if (!this.#searches.has(link)) this.#sendHello(link, nowMs)
  }

  #sendHello(link: LinkId, nowMs: number): void {
    const { node, fleet, address } = this.#config
    const incarnation = this.#config.incarnation()
    const wallMs = this.#config.wall(nowMs)
    this.#helloTimes.add(wallMs)
    this.#send(link, [{ kind: 'hello', ...protocol, fleet, node, incarnation, nowMs: wallMs, address }])
  }

  /** The link has ended, or could not be dialled for the reason `why`. */
  closed(link: LinkId, nowMs: number, why?: string): void {
    this.#opened.delete(link)
    this.#searches.delete(link)
    for (const target of this.#targets.values()) {
      if (target.link !== link) continue
      this.#dialAt = undefined
      target.link = undefined
      target.waiting = []
      target.downMs ??= nowMs
      target.why = why ?? target.why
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
    this.outputs.push({ kind: 'down', peer })
  }

  /** The peer that uses this link; undefined before its hello. */
  used(link: LinkId, nowMs: number): Peer | undefined {
    const peer = this.#byLink.get(link)
    if (peer !== undefined) peer.usedMs = nowMs
    return peer
  }

  isOpen(link: LinkId): boolean {
    return this.#opened.has(link)
  }

  hello(link: LinkId, hello: Hello, nowMs: number): void {
    const opened = this.#opened.get(link)
    if (opened === undefined) return
    if (this.#byLink.has(link)) return this.fault(link, 'protocol', 'a second hello', nowMs)
    const { node, fleet } = this.#config
    // A copy of this node's directory has a different epoch, and a copy of its memory a different hello time.
    const isOwn = hello.node === node && hello.incarnation === this.#config.incarnation()
    if (isOwn && this.#helloTimes.has(hello.nowMs)) return this.drop(link, nowMs)
    if (this.#searches.delete(link)) {
      if (this.#peers.has(hello.node)) return this.drop(link, nowMs)
      this.#sendHello(link, nowMs)
    }
    const skewMs = hello.nowMs - this.#config.wall(nowMs)
    // A hello of a later major version may lack the node id.
    const remote = hello.node || opened.proven || 'the other'
    const other = this.#peers.get(hello.node)
    // The same text appears in the logs of both nodes.
    const rejection: readonly [code: string, reason: string] | undefined =
      hello.major !== protocol.major
        ? ['version', `${remote} speaks version ${hello.major} of the protocol, ${node} version ${protocol.major}`]
        : hello.fleet !== fleet
          ? ['fleet', `${remote} and ${node} belong to different fleets`]
          : hello.node === node
            ? ['self', `${node} met a copy of itself`]
            : opened.proven !== undefined && hello.node !== opened.proven
              ? ['identity', `${remote} is not the node whose key it has`]
              : Math.abs(skewMs) > maxAheadMs
                ? ['clock', `the clock of ${remote} is ${formatSkew(skewMs)} that of ${node}`]
                : this.#rejectClone(other, hello, nowMs)
    if (rejection === undefined || rejection[0] === 'clock') this.#config.clock.heard(hello.node, skewMs)
    if (rejection !== undefined) {
      this.#send(link, [{ kind: 'refuse', code: rejection[0], reason: rejection[1] }])
      return this.fault(link, rejection[0], rejection[1], nowMs, hello)
    }
    const { outgoing } = opened
    if (other !== undefined) {
      // If both nodes dialled, keep the link of the node with the lower id. If one dialled twice, keep the newer link.
      const isSimultaneous = other.outgoing !== outgoing && other.incarnation === hello.incarnation
      if (isSimultaneous && outgoing !== node < hello.node) {
        for (const target of this.#targets.values()) if (target.link === link) target.node = hello.node
        return this.drop(link, nowMs)
      }
    }
    const { incarnation, address } = hello
    const queue = new PeerQueue()
    const peer: Peer = {
      link,
      node: hello.node,
      incarnation,
      instead: other?.incarnation === incarnation ? other.instead : other?.incarnation,
      address,
      outgoing,
      skewMs,
      minor: hello.minor,
      wholes: 0,
      spaces: undefined,
      unheld: new Set(),
      queue,
      usedMs: nowMs,
    }
    if (other !== undefined) this.drop(other.link, nowMs)
    this.#byLink.set(link, peer)
    this.#peers.set(hello.node, peer)
    this.outputs.push({ kind: 'up', peer })
    for (const target of this.#targets.values()) {
      if (target.link !== link && target.address !== address) continue
      target.node = hello.node
      target.downMs = undefined
      target.why = undefined
      if (target.waiting.length > 0) this.#send(link, target.waiting)
      target.waiting = []
    }
  }

  /**
   * Rejects an epoch that was just replaced. A replaced epoch reconnects only if two copies of the node are running at
   * once.
   */
  #rejectClone(other: Peer | undefined, { incarnation }: Hello, nowMs: number): readonly [string, string] | undefined {
    if (other === undefined || other.instead !== incarnation) return undefined
    if (nowMs - (this.#opened.get(other.link)?.sinceMs ?? 0) >= cloneHoldMs) return undefined
    const at = other.address === '' ? '' : `, at ${other.address}`
    return ['twice', `${other.node} runs twice: from a copy of its directory too${at}`]
  }

  /** Reports a peer that violated the protocol or was rejected, and closes its link. */
  fault(link: LinkId, code: string, what: string, nowMs: number, hello?: Hello): void {
    const { node, address } = this.#byLink.get(link) ?? hello ?? {}
    const dialled = [...this.#targets.values()].find((target) => target.link === link)
    this.outputs.push({
      kind: 'fault',
      link,
      node: node || this.#opened.get(link)?.proven,
      address: address || dialled?.address,
      code,
      what,
    })
    if (dialled !== undefined) dialled.why = what
    this.drop(link, nowMs)
  }

  /** Handles a rejection by the other node. It will reject again, so it is redialled at the maximum interval. */
  refused(link: LinkId, reason: string, nowMs: number): void {
    for (const target of this.#targets.values()) {
      if (target.link !== link) continue
      target.downMs = nowMs - maxRedialMs / redialFraction
      target.why = reason
    }
    this.drop(link, nowMs)
  }

  drop(link: LinkId, nowMs: number): void {
    if (!this.#opened.has(link)) return
    this.outputs.push({ kind: 'close', link })
    this.closed(link, nowMs)
  }

  /** Closes all links, because the data queued on them is stale. Peers report their state again after reconnecting. */
  dropAll(nowMs: number): void {
    for (const link of this.#opened.keys()) this.drop(link, nowMs)
  }

  /** Dials the targets that are due and closes useless links. */
  timer(nowMs: number): void {
    if (nowMs >= this.#nextDial) this.#dial(nowMs)
    if (nowMs >= this.#searchAt) this.#search(nowMs)
    if (nowMs >= this.#sweepAt) this.#sweep(nowMs)
  }

  #dial(nowMs: number): void {
    this.#dialAt = undefined
    for (const target of this.#targets.values()) {
      if (target.link !== undefined || target.atMs > nowMs) continue
      const isLinked = target.node !== undefined && this.#peers.has(target.node)
      if (isLinked) {
        target.atMs = nowMs + maxRedialMs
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
      if (!join || peer === undefined || peer.address === address) continue
      const link = 2 * this.#nextLink++
      this.#searches.add(link)
      this.outputs.push({ kind: 'dial', link, address })
    }
  }

  #sweep(nowMs: number): void {
    this.#sweepAt = nowMs + helloTimeoutMs
    this.#config.clock.look((node) => this.#peers.has(node))
    const wallMs = this.#config.wall(nowMs)
    for (const atMs of this.#helloTimes) if (atMs < wallMs - helloTimeoutMs) this.#helloTimes.delete(atMs)
    for (const { link, sinceMs } of this.#opened.values()) {
      const peer = this.#byLink.get(link)
      if (peer === undefined) {
        if (nowMs - sinceMs >= helloTimeoutMs) this.fault(link, 'silent', 'no hello came', nowMs)
        continue
      }
      if (peer.spaces === undefined && nowMs - sinceMs >= helloTimeoutMs) {
        // Without this list, the two nodes would compare no space over this link.
        this.fault(link, 'silent', 'it did not say which spaces it holds', nowMs)
        continue
      }
      const unusedMs = nowMs - peer.usedMs
      if (unusedMs >= stuckMs) this.drop(link, nowMs)
      else if (unusedMs >= idleMs && peer.outgoing && !this.#isWanted(link)) this.drop(link, nowMs)
    }
  }

  #isWanted(link: LinkId): boolean {
    for (const target of this.#targets.values()) {
      if (target.link === link && (target.join || target.neighbour !== undefined)) return true
    }
    return false
  }

  /** Assigns the address to this node. Another node may have had it before and may still be alive elsewhere. */
  #targetOf(node: NodeId, address: string): Target {
    const target = this.#target(address)
    if (target.node !== node) this.#dialAt = undefined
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
        link: undefined,
        atMs: 0,
        downMs: undefined,
        why: undefined,
        waiting: [],
      }
      this.#targets.set(address, target)
      this.#dialAt = undefined
    }
    return target
  }

  /** Removes a target that there is no reason to dial any more. */
  #forget({ address, join, neighbour, link, waiting }: Target): void {
    if (!join && neighbour === undefined && link === undefined && waiting.length === 0) {
      this.#targets.delete(address)
      this.#dialAt = undefined
    }
  }

  #send(link: LinkId, frames: readonly Frame[]): void {
    const peer = this.#byLink.get(link)
    const packed = peer !== undefined && this.#config.packs(peer.node)
    for (const bytes of encodePackets(frames, { packed })) {
      peer?.queue.sent(bytes.length)
      this.outputs.push({ kind: 'send', link, bytes })
    }
  }
}

function formatSkew(skewMs: number): string {
  return `${Math.round(Math.abs(skewMs) / 1000)} s ${skewMs > 0 ? 'ahead of' : 'behind'}`
}
