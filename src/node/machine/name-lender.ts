/**
 * A host as the lender of writer names (see src/crdt/writer-names.ts).
 *
 * Normally, a name returns only when its holder releases it, so a killed job costs an origin, and a job that is cut off
 * loses nothing. Only in a space with thousands of origins is a lease revocable, and only in its first minutes.
 *
 * The holder of a revocable lease shows its writes to no other node before this host has them, and
 * spends only the budget rights that this host has confirmed. So when the holder vanishes, this host knows where the
 * name's history ends and what the holder may have spent, whichever other hosts are down.
 *
 * Leases are kept in memory only, since a host restored from a backup would otherwise lend a name twice.
 */
import { isExpired, LeaseTable, nameSilenceMs, originOfWriterName, type Lease } from '../../crdt/writer-names.ts'
import { nodeOf, type OriginId } from '../../crdt/version-vector.ts'
import { budget } from '../../crdt/types/budget/budget.ts'
import {
  decodeLedger,
  pooledBy,
  receivedBy,
  recipientAt,
  rightsOf,
  sumsOf,
  type BudgetLedger,
} from '../../crdt/types/budget/budget-ledger.ts'
import { isReclaimPending } from '../../crdt/types/budget/budget-reclaim.ts'
import { isLeaf } from '../../gossip/member-table.ts'
import type { AppliedDelta, Replica } from '../../replica/replica.ts'
import type { Space } from '../../replica/space.ts'
import type { NameFrame, NameRights, NodeId, SpaceId } from '../../wire/frame-types.ts'
import { acceptsOtherSpaces, nameFrame } from '../../wire/writer-name-frames.ts'
import type { Peer } from './links.ts'
import { wireLimits } from '../../base/wire-limits.ts'

export interface LendingRules {
  /** A new lease is revocable if its holder replicates a space with this many origins. */
  readonly revocableFromOrigins: number
  /** A holder that is still linked after this time keeps its name. Long jobs add origins slowly, and have much to lose. */
  readonly revocableForMs: number
  /** The wait before revoking the lease of a holder that closed its link while it was responsive, as a killed one does. */
  readonly closedMs: number
  /** The wait before revoking the lease of a holder that became unresponsive, and may be paused or partitioned. */
  readonly silentMs: number
}

/**
 * Each origin makes a job's start dearer, and may add a cell to a shared counter, so `revocableFromOrigins` is below
 * `limits.readSiblings`. `closedMs` gives a holder that is still running the time to reconnect.
 */
export const defaultLendingRules: LendingRules = {
  revocableFromOrigins: 4_000,
  revocableForMs: 10 * 60_000,
  closedMs: 1_000,
  silentMs: nameSilenceMs,
}

const maxNames = 1_024
/** Maximum number of witnesses of a lease, besides the lender. */
const maxWitnesses = 4
/** Number of budgets without rights that a name remembers from one lease to the next. */
const maxEmptyBudgets = 8
/** The interval for repeating `revoke`: a few round trips. */
const retryMs = 500
/** The interval for checking whether the name of a vanished holder still holds reservations. */
const recheckRightsMs = 5_000

export interface BudgetKey {
  readonly space: Space
  readonly key: string
}

interface NameBudget extends BudgetKey {
  /** The total of the transfers to the name that this host has confirmed to its holders. */
  confirmed: number
  /** See `NameRights.pooled`. */
  pooled: number
}

interface LenderConfig {
  readonly node: NodeId
  readonly replica: Replica
  readonly rules: LendingRules
  peers(): readonly Peer[]
  isActive(member: NodeId): boolean
  send(to: NodeId, frame: NameFrame): void
}

/** What outlives the leases of a name. */
interface NameHistory {
  readonly name: NodeId
  readonly origin: OriginId
  /** The last sequence number written under the name that this host has had, in each space. */
  readonly heads: Map<SpaceId, number>
  /** The last sequence numbers that a holder reported at its release. This host may not have the deltas yet. */
  readonly reportedHeads: Map<SpaceId, number>
  /** The budgets in which the name may hold rights. */
  readonly budgets: Map<string, NameBudget>
  /** Set if `budgets` is incomplete. Leases of the name are then never revocable. */
  hasUnknownBudgets: boolean
}

interface LentName extends NameHistory, Lease {
  readonly name: NodeId
  readonly holder: NodeId
  /** The number of the lease. Each new holder gets the next one. */
  readonly lease: number
  /** The link on which the lease was granted, while it is up. */
  link: Peer | undefined
  /** The other witnesses of a revocable lease that have not agreed to revoke it. */
  witnesses: readonly NodeId[]
  /** When to let the holder of a revocable lease keep it or, once its link has ended, to try to revoke it next. */
  dueAt: number
  /** Whether the peers have been told who holds the name. */
  isAnnounced: boolean
}

export class NameLender {
  readonly #config: LenderConfig
  readonly #leases = new LeaseTable<LentName>(maxNames, ({ holder }) => this.#config.isActive(holder))
  wakeAt = Infinity

  constructor(config: LenderConfig) {
    this.#config = config
  }

  /** Answers a diskless peer's request for a name. */
  lend(peer: Peer, request: NameFrame, nowMs: number): void {
    const lent = this.#leases.all.find(({ link }) => link === peer) ?? this.#newLease(peer, request, nowMs)
    if (lent === undefined) return this.#config.send(peer.node, nameFrame('unknown', request))
    const heads = Array.from(lent.heads, ([space, seq]) => ({ space, seq }))
    const witnesses = lent.state === 'revocable' ? [this.#config.node, ...lent.witnesses] : []
    const rights = Array.from(lent.budgets.values(), (tracked) => confirmRights(lent, tracked))
    this.#config.send(peer.node, nameFrame('grant', lent, { witnesses, heads, rights }))
    if ([...lent.budgets.values()].some((tracked) => holdsRights(lent.origin, tracked))) this.#announce(lent)
  }

  /** Returns the member to which this host last lent a name. */
  holderOf(name: string): NodeId | undefined {
    return this.#leases.get(name)?.holder
  }

  #newLease(peer: Peer, request: NameFrame, nowMs: number): LentName | undefined {
    const previous = this.#leases.choose((lent) => suits(lent, peer, request) && this.#canContinue(lent))
    const history = previous ?? this.#create(peer)
    if (history === undefined) return undefined
    if (previous?.state === 'revoked') strandRights(previous)
    forgetEmptyBudgets(history)
    const isRevocable = this.#areOriginsScarce(peer) && !history.hasUnknownBudgets
    const hosts = isRevocable ? this.#config.peers().filter(canWitness) : []
    const lent: LentName = {
      ...history,
      lease: (previous?.lease ?? 0) + 1,
      holder: peer.node,
      link: peer,
      state: isRevocable ? 'revocable' : 'held',
      witnesses: hosts.slice(0, maxWitnesses).map(({ node }) => node),
      expiresMs: Infinity,
      dueAt: isRevocable ? nowMs + this.#config.rules.revocableForMs : Infinity,
      hasRights: false,
      isAnnounced: false,
    }
    this.#leases.record(lent)
    this.wakeAt = Math.min(this.wakeAt, lent.dueAt)
    for (const node of lent.witnesses) this.#config.send(node, nameFrame('witness', lent))
    return lent
  }

  #areOriginsScarce({ spaces }: Peer): boolean {
    const { replica, rules } = this.#config
    const origins = replica.spaces.map(({ id, vector }) => (spaces?.has(id) === true ? vector.size : 0))
    return Math.max(0, ...origins) >= rules.revocableFromOrigins
  }

  /** Reports whether this host has the name's whole history. */
  #canContinue({ origin, heads, reportedHeads, budgets }: LentName): boolean {
    const { replica } = this.#config
    for (const space of replica.spaces) {
      // A delta in the causal buffer or a snapshot in transit may still extend the history.
      const isOpen = space.catchingUp || space.causalBuffer.hasOrigin(origin)
      const isComplete = (space.vector.get(origin) ?? 0) === (heads.get(space.id) ?? 0)
      if (isOpen || !isComplete || space.logs.get(origin)?.fork !== undefined) return false
    }
    if (heads.size > wireLimits.nameSpaces) return false
    for (const [id, seq] of reportedHeads) if (seq > (heads.get(id) ?? 0)) return false
    const spaces = [...heads.keys(), ...Array.from(budgets.values(), ({ space }) => space.id)]
    if ([...budgets.values()].some(({ space }) => space.deleted)) return false
    // A reclaim that is under way may take the name's rights, without knowing that a new holder can spend them.
    if ([...budgets.values()].some((tracked) => isBeingReclaimed(origin, tracked))) return false
    return spaces.every((id) => replica.byId(id) !== undefined)
  }

  /** Creates a name from the peer's epoch, which is random. A peer asks only one host, so no other host has the name. */
  #create({ epoch }: Peer): NameHistory | undefined {
    const name = epoch as NodeId
    const origin = originOfWriterName(name)
    const isUsed = this.#config.replica.spaces.some(({ vector }) => vector.has(origin))
    if (isUsed || this.#leases.get(name) !== undefined) return undefined
    return { name, origin, heads: new Map(), reportedHeads: new Map(), budgets: new Map(), hasUnknownBudgets: false }
  }

  #current({ name, lease }: NameFrame): LentName | undefined {
    const lent = this.#leases.get(name)
    return lent?.lease === lease ? lent : undefined
  }

  /** Takes a name back from its holder, which reports where its history ends. */
  release(from: NodeId, frame: NameFrame): void {
    const lent = this.#current(frame)
    if (lent?.holder !== from) return
    for (const { space, seq } of frame.heads) raise(lent.reportedHeads, space, seq)
    this.#leases.apply(lent, 'release')
    lent.link = undefined
    lent.hasRights = [...lent.budgets.values()].some((tracked) => holdsRights(lent.origin, tracked))
  }

  /**
   * Lets the holder keep its name, unless the name has been lent again. The lender needs no witness for that. Returns
   * undefined for a name that this host did not lend.
   */
  keep(frame: NameFrame): 'kept' | 'revoked' | undefined {
    const lent = this.#leases.get(frame.name)
    if (lent === undefined) return undefined
    if (lent.lease !== frame.lease) return 'revoked'
    this.#leases.apply(lent, 'reinstate')
    return 'kept'
  }

  /** Handles a witness's answer to `revoke`. */
  answered(from: NodeId, frame: NameFrame): void {
    const lent = this.#current(frame)
    if (lent?.state !== 'revocable' || !lent.witnesses.includes(from)) return
    if (frame.step !== 'revoked') return void this.#leases.apply(lent, 'keep')
    lent.witnesses = lent.witnesses.filter((node) => node !== from)
    if (lent.witnesses.length === 0) this.#leases.apply(lent, 'revoke')
  }

  /** Handles a holder's request to confirm the rights that its name has received. */
  confirm(peer: Peer, frame: NameFrame): void {
    const lent = this.#current(frame)
    if (lent?.link !== peer) return
    for (const { space: id, key } of frame.rights) {
      const space = this.#config.replica.byId(id)
      if (space === undefined) this.#letKeep(lent)
      else this.#received(lent, { space, key })
    }
  }

  #received(lent: LentName, key: BudgetKey): void {
    const tracked = this.#track(lent, key)
    this.#announce(lent)
    if (tracked === undefined || lent.link === undefined || lent.state !== 'revocable') return
    this.#config.send(lent.holder, nameFrame('confirmed', lent, { rights: [confirmRights(lent, tracked)] }))
  }

  #track(lent: LentName, { space, key }: BudgetKey): NameBudget | undefined {
    const id = `${space.id} ${key}`
    const before = lent.budgets.get(id)
    if (before === undefined && lent.budgets.size >= wireLimits.nameBudgets) this.#loseTrack(lent)
    // The space is another object than before if this host has dropped it and holds it again.
    else lent.budgets.set(id, { confirmed: 0, pooled: 0, ...before, space, key })
    return lent.budgets.get(id)
  }

  #loseTrack(lent: LentName): void {
    lent.hasUnknownBudgets = true
    this.#letKeep(lent)
  }

  #letKeep(lent: LentName): void {
    if (lent.state !== 'revocable' && lent.state !== 'revoked') return
    this.#leases.apply(lent, 'reinstate')
    this.#config.send(lent.holder, nameFrame('kept', lent))
  }

  /** Handles the end of a link. `wasResponsive` means that the failure detector did not suspect the peer. */
  linkDown(peer: Peer, wasResponsive: boolean, nowMs: number): void {
    const { closedMs, silentMs } = this.#config.rules
    // A witness that restarts or leaves forgets the lease, and could not help its holder if this host failed later.
    for (const witnessed of this.#leases.all) {
      if (witnessed.link !== undefined && witnessed.witnesses.includes(peer.node)) this.#letKeep(witnessed)
    }
    const lent = this.#leases.all.find(({ link }) => link === peer)
    if (lent === undefined) return
    lent.link = undefined
    if (lent.state !== 'held') {
      lent.expiresMs = nowMs + (wasResponsive ? closedMs : silentMs)
      lent.dueAt = lent.expiresMs
      this.wakeAt = Math.min(this.wakeAt, lent.dueAt)
    }
  }

  timer(nowMs: number): void {
    this.wakeAt = Infinity
    for (const lent of this.#leases.all) {
      if (lent.state === 'revocable' && lent.dueAt <= nowMs) {
        if (lent.link === undefined) this.#revoke(lent, nowMs)
        else this.#letKeep(lent)
      }
      if (lent.state === 'revocable') this.wakeAt = Math.min(this.wakeAt, lent.dueAt)
    }
  }

  #revoke(lent: LentName, nowMs: number): void {
    // The next holder moves free rights to the pool (see `strandRights`), but a reservation may still be settled.
    lent.hasRights = [...lent.budgets.values()].some((tracked) => holdsReservations(lent.origin, tracked))
    lent.dueAt = nowMs + (lent.hasRights ? recheckRightsMs : retryMs)
    if (!isExpired(lent, nowMs)) return
    if (lent.witnesses.length === 0) this.#leases.apply(lent, 'revoke')
    for (const node of lent.witnesses) this.#config.send(node, nameFrame('revoke', lent))
  }

  /** Lets all holders keep their names. Called before this host stops, because it will not remember the leases. */
  leave(): void {
    for (const lent of this.#leases.all) this.#letKeep(lent)
  }

  /** Forgets all names. Called if this process may have been cloned, because the clone would lend them too. */
  forgetAll(): void {
    this.leave()
    this.#leases.clear()
  }

  /** Tells a new peer who holds the names that have had budget rights. */
  linkUp(peer: Peer): void {
    for (const lent of this.#leases.all) {
      if (lent.link === undefined) continue
      if (lent.isAnnounced) this.#config.send(peer.node, nameFrame('uses', lent))
      // The holder can now outlive this host, which is the only witness of its lease.
      if (lent.witnesses.length === 0 && canWitness(peer)) this.#letKeep(lent)
    }
  }

  /** Records a delta that was written under one of the names, or that transfers budget rights to one. */
  applied({ space, delta }: AppliedDelta): void {
    if (this.#leases.size === 0) return
    const writer = this.#leaseOf(delta.origin)
    if (writer !== undefined) raise(writer.heads, space.id, delta.seq)
    for (const { type, key, path } of delta.writes) {
      if (type !== budget.id) continue
      const recipient = this.#leaseOf(recipientAt(path))
      if (recipient !== undefined) this.#received(recipient, { space, key })
      if (writer === undefined) continue
      this.#track(writer, { space, key })
      this.#announce(writer)
    }
  }

  #leaseOf(origin: OriginId | undefined): LentName | undefined {
    const lent = origin && this.#leases.get(nodeOf(origin))
    return lent?.origin === origin ? lent : undefined
  }

  /** Tells the peers, which may have no link to the holder, that the rights of this name belong to a live member. */
  #announce(lent: LentName): void {
    if (lent.link === undefined || lent.isAnnounced) return
    lent.isAnnounced = true
    for (const { node } of this.#config.peers()) {
      if (node !== lent.holder) this.#config.send(node, nameFrame('uses', lent))
    }
  }

  /** Records a snapshot. This host cannot tell which budgets its deltas wrote. */
  merged(space: Space): void {
    for (const lent of this.#leases.all) {
      if (raise(lent.heads, space.id, space.vector.get(lent.origin) ?? 0)) this.#loseTrack(lent)
    }
  }

  /** Forgets a space that was deleted in the whole fleet. */
  deleted({ id }: Space): void {
    for (const { heads, reportedHeads, budgets } of this.#leases.all) {
      for (const [name, { space }] of budgets) if (space.id === id) budgets.delete(name)
      heads.delete(id)
      reportedHeads.delete(id)
    }
  }
}

/** Reports whether the peer replicates the spaces that a holder of the name needs. Only it could pass on the name's rights. */
function suits({ origin, heads, budgets }: NameHistory, { spaces }: Peer, { lease: flags }: NameFrame): boolean {
  const isListed = (id: SpaceId): boolean => spaces?.has(id) === true
  if ((flags & acceptsOtherSpaces) === 0 && ![...heads.keys()].every(isListed)) return false
  const isSettled = (tracked: NameBudget): boolean => tracked.pooled === 0 && !holdsRights(origin, tracked)
  return [...budgets.values()].every((tracked) => isListed(tracked.space.id) || isSettled(tracked))
}

function canWitness(peer: Peer): boolean {
  return !peer.isDiskless && !isLeaf(peer)
}

function ledgerOf({ space, key }: BudgetKey): BudgetLedger {
  return decodeLedger(space.entry(key).cells(budget.id))
}

function holdsReservations(origin: OriginId, budgetKey: BudgetKey): boolean {
  // A space that was only dropped from this node lives on at other nodes, with reservations that this node cannot see.
  if (budgetKey.space.deleted) return budgetKey.space.isDropped
  return (ledgerOf(budgetKey).accounts.get(origin)?.held.size ?? 0) > 0
}

function isBeingReclaimed(origin: OriginId, budgetKey: BudgetKey): boolean {
  return isReclaimPending(budgetKey.space.entry(budgetKey.key).cells(budget.id)) && holdsRights(origin, budgetKey)
}

/** Reports whether an origin holds rights or reservations in a budget. */
export function holdsRights(origin: OriginId, budgetKey: BudgetKey): boolean {
  const { space, key } = budgetKey
  return (
    holdsReservations(origin, budgetKey) || (!space.deleted && rightsOf(space.entry(key).cells(budget.id), origin) > 0)
  )
}

/**
 * The holder of a revoked lease may only be paused, and may have spent all rights that were confirmed to it. So the
 * next holder must move them to the pool, where they are stranded until an operator reclaims them.
 */
function strandRights({ origin, budgets }: NameHistory): void {
  for (const tracked of budgets.values()) {
    const ledger = ledgerOf(tracked)
    const unconfirmed = Math.max(0, receivedBy(ledger, origin) - tracked.confirmed)
    const spendable = Number(sumsOf(ledger).rights.get(origin) ?? 0n) - unconfirmed
    tracked.pooled = pooledBy(ledger, origin) + Math.max(0, spendable)
  }
}

/** Confirms all transfers to the name that this host has seen in a budget. */
function confirmRights({ origin }: NameHistory, tracked: NameBudget): NameRights {
  const { space, key, pooled } = tracked
  if (!space.deleted) tracked.confirmed = Math.max(tracked.confirmed, receivedBy(ledgerOf(tracked), origin))
  return { space: space.id, key, received: tracked.confirmed, pooled }
}

function forgetEmptyBudgets({ origin, budgets }: NameHistory): void {
  for (const [id, tracked] of [...budgets].slice(0, -maxEmptyBudgets)) {
    if (!holdsRights(origin, tracked)) budgets.delete(id)
  }
}

/** Raises the head in a space. Returns whether it was lower. */
function raise(heads: Map<SpaceId, number>, space: SpaceId, seq: number): boolean {
  if (seq <= (heads.get(space) ?? 0)) return false
  heads.set(space, seq)
  return true
}
