/**
 * A diskless node's side of writer names (see src/crdt/writer-names.ts). The node asks one host for a name, and
 * writes under that name once it has the name's whole history in the spaces that it replicates. If it writes before
 * that, or gets no name, it uses an origin of its own.
 *
 * Under a revocable lease, a write is *tentative* until the lender has confirmed it, because the lender might give its
 * dot to another node. While there are tentative writes, frames that could reveal them go only to the lender, on the
 * link that carried the grant. All others wait in the `OutputGate`. The node also spends only the budget rights that
 * the lender has confirmed on that link. If the lender does not confirm a write, the node asks the lease's witnesses to
 * let it keep the name, which ends these restrictions. If none of them answers although other hosts do, the node
 * rejects further writes. If none of them can agree any more, it fails.
 */
import { nameTaken, originOfWriterName } from '../../crdt/writer-names.ts'
import type { Dot, OriginId } from '../../crdt/version-vector.ts'
import { budget } from '../../crdt/types/budget/budget.ts'
import { decodeLedger, pooledBy, poolOrigin, receivedBy, rightsOf } from '../../crdt/types/budget/budget-ledger.ts'
import { requireOperation } from '../../crdt/types/all-types.ts'
import { none } from '../../base/collections/short-lists.ts'
import { SkeinError } from '../../base/errors.ts'
import type { AppliedDelta, Replica } from '../../replica/replica.ts'
import type { Space } from '../../replica/space.ts'
import type { NameFrame, NameRights, NodeId, SpaceId, StoredRequest } from '../../wire/frame-types.ts'
import { acceptsOtherSpaces, nameFrame } from '../../wire/writer-name-frames.ts'
import type { Peer } from './links.ts'
import type { OutputGate } from './output-gate.ts'
import { wireLimits } from '../../base/wire-limits.ts'
import type { OriginLease } from '../../crdt/change-set.ts'

/** The interval for retrying a request without a response: a few round trips. */
const retryMs = 300
/**
 * If the lender confirms nothing for this long, the node asks to keep its name. This allows for many commits of a busy
 * host.
 */
const confirmTimeoutMs = 2_000
/**
 * Writes are rejected once no witness has helped for this long, although a host was linked. This allows for several
 * dials.
 */
const blockAfterMs = 15_000
/** How long the node waits for further hosts to answer before it chooses its lender. */
const chooseWithinMs = 250

interface BorrowerConfig {
  readonly node: NodeId
  readonly replica: Replica
  readonly gate: OutputGate
  peers(): readonly Peer[]
  isRetired(member: NodeId): boolean
  /** Whether some join address has neither led to a member nor failed yet. */
  isDiallingSeeds(): boolean
  /** Sends a frame, which does not wait in the gate. */
  readonly send: (to: NodeId, frame: NameFrame | StoredRequest) => void
  hasStakeIn(origin: OriginId): boolean
}

interface Lease extends Pick<NameFrame, 'name' | 'lease' | 'holder' | 'rights'> {
  readonly origin: OriginId
  readonly lender: NodeId
  /** The last sequence number written under the name in each space. */
  readonly heads: Map<SpaceId, number>
  /** The lender and the other witnesses. Empty if the lease is not revocable. */
  witnesses: readonly NodeId[]
}

interface TentativeWrite {
  readonly space: Space
  readonly seq: number
}

export class NameBorrower {
  readonly #config: BorrowerConfig
  #state: 'searching' | 'requesting' | 'catching-up' | 'writing' | 'done' = 'searching'
  #lease: Lease | undefined
  /** The link on which the name was requested, while it is up. */
  #link: Peer | undefined
  /** The spaces in which the name has a history, and which this node did not have when it adopted the name. */
  readonly #otherSpaces = new Set<SpaceId>()
  /** The spaces that were created or removed since the last check. */
  readonly #changedSpaces: Set<Space>
  /** The tentative writes, oldest first. */
  #tentative: TentativeWrite[] = []
  /** The highest sequence number in each space that the lender has confirmed. */
  readonly #confirmed = new Map<SpaceId, number>()
  /** For each budget, the total of the transfers to the name that the lender has confirmed. */
  readonly #confirmedRights = new Map<string, number>()
  /** The budgets about which the next step asks the lender. */
  readonly #unconfirmedRights = new Map<string, NameRights>()
  /** When the lender last confirmed a write, or the first of the tentative writes was made. */
  #progressMs = 0
  /** The witnesses that cannot let this node keep its name. */
  readonly #refusals = new Set<NodeId>()
  /** Since when only the lease has kept the tentative writes from reaching a linked host. */
  #withheldSinceMs = Infinity
  #isBlocked = false
  /** When `step` next sends its requests. */
  #requestAt = 0
  /** When to choose a lender at the latest. Infinity while there is no host to choose. */
  #chooseAt = Infinity

  constructor(config: BorrowerConfig) {
    this.#config = config
    this.#changedSpaces = config.replica.trackSpaces()
  }

  /** Whether this node has found a host to ask for a name, and cannot write under the name yet. */
  get isPending(): boolean {
    if (this.#state === 'searching') return this.#chooseAt < Infinity
    return this.#state === 'requesting' || this.#state === 'catching-up'
  }

  /** The lender, while the link that carried the request is up. */
  get lender(): NodeId | undefined {
    return this.#link?.node
  }

  /** The lender, if new deltas must be pushed to it. */
  get gateway(): NodeId | undefined {
    return this.#tentative.length > 0 ? this.#link?.node : undefined
  }

  get wakeAt(): number {
    if (this.#state === 'searching') return this.#chooseAt
    return this.#state === 'requesting' || this.#tentative.length > 0 || this.#isCutOff ? this.#requestAt : Infinity
  }

  get #isRevocable(): boolean {
    return this.#lease !== undefined && this.#lease.witnesses.length > 0
  }

  /** Whether this node still writes under a revocable lease although it has lost the link to its lender. */
  get #isCutOff(): boolean {
    return this.#state === 'writing' && this.#isRevocable && this.#link === undefined
  }

  /** The witnesses that this node waits for, while it rejects writes because its earlier ones cannot leave. */
  get blockedBy(): readonly NodeId[] {
    return this.#isBlocked && this.#tentative.length > 0 ? this.#undecidedWitnesses : none
  }

  /** The witnesses that may still let this node keep its name. */
  get #undecidedWitnesses(): readonly NodeId[] {
    return this.#lease?.witnesses.filter((node) => !this.#refusals.has(node)) ?? none
  }

  /** Gives up the name if one of its other spaces has appeared here, in which this node would use its dots again. */
  #checkOtherSpaces(): void {
    if (this.#changedSpaces.size === 0) return
    if ([...this.#changedSpaces].some(({ id }) => this.#otherSpaces.has(id))) this.release()
    this.#changedSpaces.clear()
  }

  /** Called before a local write gets its origin. Throws if the write could not leave this node. */
  beforeWrite(): void {
    this.#checkOtherSpaces()
    const nodes = this.blockedBy
    if (nodes.length === 0) return
    const message = `this diskless node accepts no writes, because it cannot send its earlier ones until one of these hosts confirms its writer name: ${nodes.join(', ')}. Restore the connection, or open the node again and lose those writes`
    throw new SkeinError('busy', message, { nodes })
  }

  /** The frame that tells a peer under which name this node writes. */
  get announcement(): NameFrame | undefined {
    const lease = this.#state === 'writing' ? this.#lease : undefined
    return lease && nameFrame('uses', lease, { witnesses: lease.witnesses })
  }

  /** Reports whether a peer's confirmation of this dot could be about another holder's write. */
  isTentative(space: Space, { origin, seq }: Dot): boolean {
    return this.#tentative.length > 0 && origin === this.#lease?.origin && seq > (this.#confirmed.get(space.id) ?? 0)
  }

  /** Returns the restrictions on a write to the space, if there are any. */
  leaseIn({ id: space }: Space): OriginLease | undefined {
    if (this.#state !== 'writing' || !this.#isRevocable) return undefined
    return {
      unconfirmedRights: (key, receivedTotal) => {
        const id = `${space} ${key}`
        const received = receivedTotal()
        const unconfirmed = Math.max(0, received - (this.#confirmedRights.get(id) ?? 0))
        if (unconfirmed > 0) this.#unconfirmedRights.set(id, { space, key, received, pooled: 0 })
        return unconfirmed
      },
    }
  }

  /** Handles the lender's confirmation of budget rights. */
  rightsConfirmed(peer: Peer, rights: readonly NameRights[]): void {
    if (peer !== this.#link) return
    for (const { space, key, received } of rights) {
      const id = `${space} ${key}`
      this.#confirmedRights.set(id, Math.max(received, this.#confirmedRights.get(id) ?? 0))
    }
  }

  granted(peer: Peer, { name, lease, holder, witnesses, heads, rights }: NameFrame): void {
    if (this.#lease !== undefined || peer !== this.#link) return
    for (const { space, seq } of heads) this.#confirmed.set(space, seq)
    this.rightsConfirmed(peer, rights)
    const origin = originOfWriterName(name)
    this.#lease = { name, lease, holder, origin, lender: peer.node, heads: new Map(this.#confirmed), witnesses, rights }
    // This node may have given up on the name while its request was in transit.
    if (this.#state === 'done') this.#sendRelease(this.#lease)
    else this.#state = 'catching-up'
  }

  /** Handles the answer to a request for a name, or to a request to keep it. */
  answered(from: NodeId, frame: NameFrame): void {
    if (this.#state === 'requesting' && from === this.#link?.node) this.#state = 'done'
    const lease = this.#lease
    if (lease?.name !== frame.name || lease.lease !== frame.lease || !lease.witnesses.includes(from)) return
    if (frame.step === 'kept') {
      lease.witnesses = []
      this.#settle(this.#tentative.length)
      return this.#announce()
    }
    this.#refusals.add(from)
    const isLentAgain = from === lease.lender && frame.step === 'revoked'
    if (isLentAgain || this.#undecidedWitnesses.length === 0) this.#loseName()
  }

  #loseName(): void {
    if (this.#tentative.length > 0) this.#config.replica.fail(nameTaken())
    else this.release()
  }

  /** Handles a report of the deltas that a peer has stored. */
  stored(peer: Peer, space: SpaceId, dots: readonly Dot[], nowMs: number): void {
    // On a later link, the lender may be reporting the writes of the name's next holder.
    if (peer !== this.#link || this.#tentative.length === 0) return
    const seq = dots.find(({ origin }) => origin === this.#lease?.origin)?.seq ?? 0
    if (seq <= (this.#confirmed.get(space) ?? 0)) return
    this.#confirmed.set(space, seq)
    if (!this.#settleConfirmed()) return
    this.#progressMs = nowMs
    this.#requestAt = nowMs
  }

  /** Settles the oldest tentative writes that are confirmed or deleted. Returns whether there were any. */
  #settleConfirmed(): boolean {
    const isOpen = ({ space, seq }: TentativeWrite): boolean =>
      this.#lease?.heads.has(space.id) === true && seq > (this.#confirmed.get(space.id) ?? 0)
    const firstOpen = this.#tentative.findIndex(isOpen)
    const count = firstOpen === -1 ? this.#tentative.length : firstOpen
    this.#settle(count)
    return count > 0
  }

  #settle(count: number): void {
    this.#tentative.splice(0, count)
    this.#config.gate.settle(count)
  }

  /** Records a local write. */
  wrote({ space, delta: { origin, seq } }: AppliedDelta, nowMs: number): void {
    const lease = this.#lease
    if (this.#state !== 'writing' || lease?.origin !== origin) return this.release()
    lease.heads.set(space.id, seq)
    if (!this.#isRevocable) return
    if (this.#tentative.length === 0) {
      this.#progressMs = nowMs
      this.#requestAt = nowMs
    }
    this.#tentative.push({ space, seq })
    this.#config.gate.add()
  }

  /** Forgets a space that was deleted in the whole fleet. */
  deleted({ id }: Space): void {
    this.#lease?.heads.delete(id)
    this.#settleConfirmed()
  }

  linkDown(peer: Peer): void {
    if (peer === this.#link) this.lostLender()
  }

  /** The lender does not answer, and the tentative writes cannot wait for `confirmTimeoutMs`. */
  suspectLender(): void {
    if (this.#progressMs !== -Infinity) this.#requestAt = 0
    this.#progressMs = -Infinity
  }

  /** Called when the link to the lender has ended, or must be assumed to have ended. */
  lostLender(): void {
    if (this.#link === undefined) return
    this.#link = undefined
    this.#config.gate.exempt = undefined
    this.#requestAt = 0
    if (this.#state === 'requesting') this.#state = 'done'
    const lease = this.#lease
    if (lease === undefined || !this.#isRevocable) return
    // With nothing at stake, an origin of its own is safer than a name that may be revoked.
    if (this.#tentative.length === 0 && !this.#config.hasStakeIn(lease.origin)) this.release()
  }

  /** Stops writing under the name for good, and returns it to the lender. */
  release(): void {
    if (this.#state === 'done') return
    this.#state = 'done'
    const lease = this.#lease
    if (lease === undefined) return
    const { replica, gate } = this.#config
    if (replica.origin === lease.origin) replica.writeAs(replica.ownOrigin)
    // Later deltas depend on the tentative ones, but are not in their hash chain. Even the lender must not get them
    // early, or it might apply them after another holder's deltas.
    gate.exempt = undefined
    this.#sendRelease(lease)
  }

  #sendRelease(lease: Lease): void {
    if (lease.heads.size > wireLimits.nameSpaces) return
    const heads = Array.from(lease.heads, ([space, seq]) => ({ space, seq }))
    this.#config.send(lease.lender, nameFrame('release', lease, { heads }))
  }

  linkUp({ node }: Peer): void {
    const { announcement } = this
    if (announcement !== undefined) this.#config.send(node, announcement)
    if (this.#state === 'done' && this.#lease?.lender === node) this.#sendRelease(this.#lease)
    if (this.#link === undefined || this.#progressMs === -Infinity) this.#requestAt = 0
  }

  #announce(): void {
    const { announcement } = this
    if (announcement !== undefined) for (const { node } of this.#config.peers()) this.#config.send(node, announcement)
  }

  /** Sends the requests that are due. Call it at the end of each step, after this node has announced its spaces. */
  step(nowMs: number, wallMs: number): void {
    this.#checkOtherSpaces()
    if (this.#state === 'searching') this.#search(nowMs)
    if (this.#state === 'catching-up') this.#adopt(this.#lease as Lease, wallMs)
    if (this.#unconfirmedRights.size > 0) this.#requestRightsConfirmation(this.#lease as Lease)
    if (nowMs < this.wakeAt) return
    this.#requestAt = nowMs + retryMs
    const { node, send } = this.#config
    const [lease, link] = [this.#lease, this.#link]
    if (lease === undefined)
      return link && send(link.node, nameFrame('request', { name: node, lease: acceptsOtherSpaces, holder: node }))
    if (link !== undefined) this.#requestConfirmation(link, lease)
    if (link !== undefined && nowMs - this.#progressMs < confirmTimeoutMs) return
    for (const witness of lease.witnesses) send(witness, nameFrame('keep', lease))
    if (link === undefined) this.#checkWitnesses(nowMs)
  }

  /** Notices that the tentative writes cannot leave. An outage of all hosts does not count, since it may end well. */
  #checkWitnesses(nowMs: number): void {
    const isWithheld = this.#tentative.length > 0 && this.#config.peers().some(({ isDiskless }) => !isDiskless)
    this.#withheldSinceMs = isWithheld ? Math.min(this.#withheldSinceMs, nowMs) : Infinity
    if (nowMs - this.#withheldSinceMs < blockAfterMs) return
    this.#isBlocked = true
    if (this.#undecidedWitnesses.every((node) => this.#config.isRetired(node))) this.#loseName()
  }

  /**
   * Chooses the lender. It can lend a name again only if it holds all spaces that the name was used in, so the host
   * with the most spaces is best. Ties go to the lowest id, so that the jobs of a fleet share one pool of names.
   */
  #search(nowMs: number): void {
    const { replica } = this.#config
    const hosts = this.#config.peers().filter(({ isDiskless }) => !isDiskless)
    const announced = hosts.filter(({ spaces }) => spaces !== undefined)
    this.#chooseAt = announced.length === 0 ? Infinity : Math.min(this.#chooseAt, nowMs + chooseWithinMs)
    const hasAll = announced.length === hosts.length && !this.#config.isDiallingSeeds()
    if (announced.length === 0 || (!hasAll && nowMs < this.#chooseAt)) return
    const shared = ({ spaces }: Peer): number => replica.spaces.filter(({ id }) => spaces?.has(id)).length
    this.#link = announced.sort((a, b) => shared(b) - shared(a) || (a.node < b.node ? -1 : 1))[0]
    this.#state = 'requesting'
  }

  /** Starts to write under the name, if this node has its whole history and the rights that it was sent. */
  #adopt({ origin, heads, rights }: Lease, wallMs: number): void {
    const { replica, gate } = this.#config
    for (const [id, seq] of heads) {
      const space = replica.byId(id)
      if (space !== undefined && (space.catchingUp || space.vector.get(origin) !== seq)) return
    }
    const stranded: { space: Space; key: string; amount: number }[] = []
    for (const { space: id, key, received, pooled } of rights.filter((totals) => totals.pooled > 0)) {
      const space = replica.byId(id)
      if (space === undefined || space.catchingUp) return
      const ledger = decodeLedger(space.entry(key).cells(budget.id))
      if (receivedBy(ledger, origin) < received) return
      const amount = pooled - pooledBy(ledger, origin)
      if (amount > 0) stranded.push({ space, key, amount })
    }
    for (const id of heads.keys()) if (replica.byId(id) === undefined) this.#otherSpaces.add(id)
    for (const id of this.#otherSpaces) heads.delete(id)
    this.#state = 'writing'
    replica.writeAs(origin)
    gate.exempt = this.#link
    // The name's previous holder may have spent these rights without telling any peer.
    for (const { space, key, amount } of stranded) {
      if (!moveToPool(replica, space, key, amount, wallMs)) return this.release()
    }
    this.#announce()
  }

  #requestRightsConfirmation(lease: Lease): void {
    const rights = [...this.#unconfirmedRights.values()].slice(0, wireLimits.nameBudgets)
    this.#unconfirmedRights.clear()
    this.#config.send(lease.lender, nameFrame('confirm', lease, { rights }))
  }

  #requestConfirmation(link: Peer, { origin }: Lease): void {
    const last = new Map(this.#tentative.map(({ space, seq }) => [space.id, seq]))
    for (const [space, seq] of last) {
      this.#config.send(link.node, { kind: 'stored-request', space, vector: [{ origin, seq }] })
    }
  }
}

/** Transfers `amount` of this writer's rights to the pool, or all if it has fewer. Returns false if that is rejected. */
function moveToPool(replica: Replica, space: Space, key: string, amount: number, nowMs: number): boolean {
  const available = Math.min(amount, Number(rightsOf(space.entry(key).cells(budget.id), replica.origin)))
  if (available < 1) return true
  try {
    replica.transact(space, { nowMs, agent: 'skein', reason: 'budget rights' }, (change) =>
      change.run(space.entry(key), budget, requireOperation(budget, 'transfer'), { to: poolOrigin, amount: available }),
    )
    return true
  } catch (error) {
    if (error instanceof SkeinError) return false
    throw error
  }
}
