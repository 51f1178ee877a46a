/**
 * Composes a node's roles in lending writer names over links (see src/crdt/writer-names.ts). A host is a lender and a
 * witness, and a diskless node is a borrower. Every node also tracks which member writes under which name.
 */
import { limits } from '../../base/limits.ts'
import { LeaseTable, originOfWriterName, type Lease } from '../../crdt/writer-names.ts'
import type { OriginId } from '../../crdt/version-vector.ts'
import type { ContentChange, Replica } from '../../replica/replica.ts'
import type { NameFrame, NodeId, StoredRequest } from '../../wire/frame-types.ts'
import { nameFrame } from '../../wire/writer-name-frames.ts'
import type { Links, Peer } from './links.ts'
import { NameBorrower } from './name-borrower.ts'
import { defaultLendingRules, NameLender, type LendingRules } from './name-lender.ts'
import type { OriginLease } from '../../crdt/change-set.ts'
import type { Space } from '../../replica/space.ts'

/** Maximum number of leases that a host witnesses. Forgetting the oldest has the same effect as a restart. */
const maxWitnessed = 4_096

/** A lease of another host, as a frame described it. */
type KnownLease = Lease & Pick<NameFrame, 'name' | 'lease' | 'holder'>

interface WriterNamesConfig {
  readonly node: NodeId
  readonly isDiskless: boolean
  connect(member: NodeId): void
  readonly isActive: (member: NodeId) => boolean
  readonly isRetired: (member: NodeId) => boolean
  /** Reports whether a peer may have no link to the lenders, and so depends on this node for their announcements. */
  relaysTo(peer: Peer): boolean
  readonly replica: Replica
  readonly links: Pick<Links, 'gate' | 'peers' | 'sendUngated' | 'isDiallingSeeds' | 'isRefusedBySeed'>
  readonly rules: Partial<LendingRules>
  /** See `Protocol.hasStakeIn`. */
  hasStakeIn(origin: OriginId): boolean
}

export class WriterNames {
  /** Undefined on a host. */
  readonly borrower: NameBorrower | undefined
  readonly #config: WriterNamesConfig
  /**
   * The revocable leases that this host witnesses. A holder that has lost its lender may keep its name, and a lender
   * that has lost its holder may revoke the lease. The holder needs one witness and the lender needs all of them, so
   * they cannot both succeed. A restarted witness knows no lease, and agrees to neither.
   */
  readonly #witnessed = new LeaseTable<KnownLease>(maxWitnessed, ({ holder }) => this.#config.isActive(holder))
  /** Undefined on a diskless node. */
  readonly #lender: NameLender | undefined
  /** The latest lease of each name that a holder or lender has announced. */
  readonly #used = new LeaseTable<KnownLease>(limits.members, ({ holder }) => this.#config.isActive(holder))
  /** The announcements of other lenders, by name. A lender announces only the names that have had budget rights. */
  readonly #relayed = new Map<NodeId, NameFrame>()
  /** The lease that each linked peer has announced for itself. */
  readonly #announced = new WeakMap<Peer, NameFrame>()

  constructor(config: WriterNamesConfig) {
    this.#config = config
    const { node, replica, links, isActive, isRetired } = config
    const send = (to: NodeId, frame: NameFrame | StoredRequest): void => {
      // A witness need not be a neighbour. These requests are repeated until it answers.
      if (frame.kind === 'name' && (frame.step === 'keep' || frame.step === 'revoke')) config.connect(to)
      links.sendUngated(to, frame)
    }
    const common = { node, replica, peers: () => [...links.peers], send }
    if (config.isDiskless) {
      this.borrower = new NameBorrower({
        ...common,
        gate: links.gate,
        isRetired,
        isDiallingSeeds: () => links.isDiallingSeeds,
        hasStakeIn: (origin) => config.hasStakeIn(origin),
      })
    } else this.#lender = new NameLender({ ...common, isActive, rules: { ...defaultLendingRules, ...config.rules } })
  }

  get wakeAt(): number {
    return (this.borrower ?? this.#lender)?.wakeAt ?? Infinity
  }

  /** Returns the member that holds, or last held, a writer name. Any other id is returned unchanged. */
  memberOf(writer: string): NodeId {
    return this.#lender?.holderOf(writer) ?? this.#used.get(writer)?.holder ?? (writer as NodeId)
  }

  /** Reports whether the peer has announced a name, and therefore does not write under the origin in its hello. */
  isBorrower(peer: Peer): boolean {
    return this.#announced.has(peer)
  }

  /** Reports whether the peer holds this origin as a name. */
  writesUnder(peer: Peer, origin: OriginId): boolean {
    const lease = this.#announced.get(peer)
    return lease !== undefined && originOfWriterName(lease.name) === origin
  }

  /** Gives up any name that this node has not adopted yet, so that the origin of its writes stays what it is now. */
  keepOrigin(): void {
    const { origin, ownOrigin } = this.#config.replica
    if (origin === ownOrigin) this.borrower?.release()
  }

  handle(peer: Peer, frame: NameFrame, nowMs: number): void {
    const from = peer.node
    const reply = (step: NameFrame['step']): void => this.#config.links.sendUngated(from, nameFrame(step, frame))
    switch (frame.step) {
      case 'request':
        return peer.isDiskless ? this.#lender?.lend(peer, frame, nowMs) : undefined
      case 'grant':
        return this.borrower?.granted(peer, frame)
      case 'uses':
        if (frame.holder === from) this.#announced.set(peer, frame)
        else this.#relay(from, frame)
        return recordIfNewer(this.#used, frame)
      case 'release':
        return this.#lender?.release(from, frame)
      case 'witness':
        // The lender announces a lease only once, so a forgotten verdict is never decided again.
        return recordIfNewer(this.#witnessed, frame)
      case 'keep':
        return reply(this.#lender?.keep(frame) ?? this.#decide(frame, 'keep'))
      case 'revoke':
        return reply(this.#decide(frame, 'revoke'))
      case 'confirm':
        return this.#lender?.confirm(peer, frame)
      case 'confirmed':
        return this.borrower?.rightsConfirmed(peer, frame.rights)
      case 'kept':
      case 'revoked':
      case 'unknown':
        return (this.borrower ?? this.#lender)?.answered(from, frame)
    }
  }

  #relay(from: NodeId, frame: NameFrame): void {
    const { links } = this.#config
    const { name, lease } = frame
    if ((this.#relayed.get(name)?.lease ?? 0) >= lease) return
    // An announcement that is forgotten could circulate for ever, so only one for a live holder may displace others.
    const isFull = (): boolean => this.#relayed.size >= limits.members && !this.#relayed.has(name)
    if (isFull() && this.#config.isActive(frame.holder)) {
      for (const [other, { holder }] of this.#relayed) if (!this.#config.isActive(holder)) this.#relayed.delete(other)
    }
    if (isFull()) return
    const announcement = nameFrame('uses', frame)
    this.#relayed.set(name, announcement)
    for (const peer of links.peers) {
      if (peer.node !== from && this.#config.relaysTo(peer)) links.sendUngated(peer.node, announcement)
    }
  }

  /** Returns this host's verdict as a witness. */
  #decide({ name, lease }: NameFrame, event: 'keep' | 'revoke'): 'kept' | 'revoked' | 'unknown' {
    const witnessed = this.#witnessed.get(name)
    if (witnessed?.lease !== lease) return 'unknown'
    return this.#witnessed.apply(witnessed, event) === 'held' ? 'kept' : 'revoked'
  }

  /**
   * Implements `ReplicaConfig.beforeWrite`. After a suspension, the application may write before the next step has
   * dropped the links. The write must not use a name whose lease may have been revoked meanwhile.
   */
  beforeWrite(space: Space, wasSuspended: boolean): OriginLease | undefined {
    if (wasSuspended) this.borrower?.lostLender()
    this.borrower?.beforeWrite()
    return this.borrower?.leaseIn(space)
  }

  changed(change: ContentChange, nowMs: number): void {
    const { space } = change
    if (change.kind === 'merged') return this.#lender?.merged(space)
    if (change.kind === 'deleted') {
      // A space that was removed without a tombstone lives on at other nodes, and so does the history of its names.
      const isGone = (this.#config.replica.tombstones.get(space.name) ?? 0) >= space.generation
      return isGone ? (this.borrower ?? this.#lender)?.deleted(space) : undefined
    }
    if (change.own) this.borrower?.wrote(change, nowMs)
    this.#lender?.applied(change)
  }

  linkUp(peer: Peer): void {
    this.borrower?.linkUp(peer)
    this.#lender?.linkUp(peer)
    if (!this.#config.relaysTo(peer)) return
    for (const frame of this.#relayed.values()) {
      if (this.#config.isActive(frame.holder)) this.#config.links.sendUngated(peer.node, frame)
    }
  }

  /** Handles the end of a link. `wasResponsive` means that the failure detector did not suspect the peer. */
  linkDown(peer: Peer, wasResponsive: boolean, nowMs: number): void {
    this.borrower?.linkDown(peer)
    this.#lender?.linkDown(peer, wasResponsive, nowMs)
  }

  /** Called before this node starts a new epoch, which may mean that a clone of its process is running. */
  renew(): void {
    this.borrower?.release()
    this.#lender?.forgetAll()
  }

  /** Called before this node stops. */
  leave(): void {
    this.borrower?.release()
    this.#lender?.leave()
  }

  step(nowMs: number, wallMs: number): void {
    this.borrower?.step(nowMs, wallMs)
    if (this.#lender !== undefined && nowMs >= this.#lender.wakeAt) this.#lender.timer(nowMs)
  }
}

function recordIfNewer(table: LeaseTable<KnownLease>, { name, lease, holder }: NameFrame): void {
  if ((table.get(name)?.lease ?? 0) >= lease) return
  table.record({ name, lease, holder, state: 'revocable', expiresMs: Infinity, hasRights: false })
}
