/**
 * Rebalances escrow rights: decides which peers a node asks for budget rights, and how much a peer gives. Rights move
 * only through a transfer by their owner.
 */
import { SkeinError } from '../base/errors.ts'
import { nodeOf, type OriginId } from '../crdt/version-vector.ts'
import type { Arguments } from '../crdt/argument-validators.ts'
import { budget, isBudgetExceeded } from '../crdt/types/budget/budget.ts'
import {
  decodeLedger,
  ownReservations,
  reservationEnd,
  sumsOf,
  type BudgetLedger,
} from '../crdt/types/budget/budget-ledger.ts'
import { requireOperation } from '../crdt/types/all-types.ts'
import type { NodeId } from '../wire/frame-types.ts'
import type { Replica } from '../replica/replica.ts'
import type { Space } from '../replica/space.ts'

/**
 * A node requests more rights when its own rights fall below an even share of the budget divided by this number. It
 * asks early so that the new rights arrive before it runs out. The value comes from the design.
 */
const lowWaterDivisor = 4

/**
 * A node that takes rights on demand asks in advance for at most an even share of the budget divided by this number. So
 * if all such nodes are killed at once, about nine tenths of the budget remain spendable.
 */
const advanceDivisor = 10

/** A node that takes rights on demand asks in advance for what it would use in this time. */
const advanceMs = 1_000

/** A node's use of a budget at the time of a request for rights. */
export interface Usage {
  readonly atMs: number
  /** The rights that the node held. */
  readonly mine: number
  /** The total that the node had spent or reserved. */
  readonly used: number
}

interface RightsQuery {
  readonly me: OriginId
  /** The amount of a rejected spend, or 0. */
  readonly needed: number
  readonly nowMs: number
  /** True if this node takes only what it is about to spend, instead of an even share. */
  readonly isOnDemand: boolean
  readonly lastRequest: Usage | undefined
  /** The number of other members that replicate the space. */
  readonly peerCount: number
  readonly mayAsk: (node: NodeId) => boolean
  isDiskless(node: NodeId): boolean
}

interface Holder {
  readonly node: NodeId
  readonly rights: number
}

export interface RebalancePlan extends Usage {
  /** The amount that this node wants to hold. */
  readonly level: number
  /**
   * The amount that a rejected spend was trying to spend. It is 0 if this node and its reachable peers together have
   * too few rights for that spend.
   */
  readonly needed: number
  /** Nodes that have rights and can be asked, the richest first. */
  readonly holders: readonly Holder[]
}

/**
 * Plans a request to peers for budget rights. Returns undefined if there is nothing to request. This node makes a
 * request in two cases:
 *
 * - Its rights are running low. It then asks for enough to hold an even share of the budget. A node that takes rights
 *   on demand does not do this.
 * - It has too few rights to spend the amount `needed`. It then asks for at least enough to spend that amount.
 */
export function rightsToRequest(space: Space, key: string, query: RightsQuery): RebalancePlan | undefined {
  const { me, needed, isOnDemand, peerCount } = query
  // Return before reading the budget, which takes milliseconds if it has thousands of reservations.
  if (peerCount === 0 || (isOnDemand && needed === 0)) return undefined
  const ledger = decodeLedger(space.entry(key).cells(budget.id))
  const { granted, revoked, spent, held, rights } = sumsOf(ledger)
  const byNode = new Map<NodeId, number>()
  for (const [origin, amount] of rights) {
    const node = nodeOf(origin) as NodeId
    byNode.set(node, (byNode.get(node) ?? 0) + Number(amount))
  }
  const mine = Number(rights.get(me) ?? 0n)
  // A spend also takes over the rights that this node held before a restart.
  const ofThisNode = Math.max(mine, byNode.get(nodeOf(me) as NodeId) ?? 0, 0)
  byNode.delete(nodeOf(me) as NodeId)
  const all = Array.from(byNode, ([node, has]) => ({ node, rights: has })).filter((holder) => holder.rights > 0)
  const share = Math.floor(Number(granted - revoked - spent - held) / (1 + Math.max(all.length, peerCount)))
  const linked = all
    .filter(({ node }) => query.mayAsk(node))
    .sort((a, b) => b.rights - a.rights || (a.node < b.node ? -1 : 1))
  const canCover = (holders: readonly Holder[]): boolean =>
    needed <= holders.reduce((sum, holder) => sum + holder.rights, ofThisNode)
  // A diskless node is about to spend what it holds, so it is asked only if the hosts have too little. A host that
  // is merely running low never asks it, or it would take back what it has just given.
  const hosts = linked.filter(({ node }) => !query.isDiskless(node))
  const isHost = !query.isDiskless(nodeOf(me) as NodeId)
  const holders = (isHost && needed === 0) || (hosts.length > 0 && canCover(hosts)) ? hosts : linked
  const reachable = canCover(holders) ? needed : 0
  const isLow = mine < reachable || (!isOnDemand && mine < share / lowWaterDivisor)
  const usage = { atMs: query.nowMs, mine, used: usedBy(ledger, me) }
  const level = isOnDemand ? reachable + advanceFor(query.lastRequest, usage, share) : Math.max(share, reachable)
  if (holders.length === 0 || level - mine < 1 || !isLow) return undefined
  return { ...usage, level, needed: reachable, holders }
}

/**
 * Returns the fewest further nodes that this node must be able to ask in order to spend `needed`. Returns none if those
 * that `canLink` accepts would not suffice either.
 */
export function holdersToLink(
  space: Space,
  key: string,
  { me, needed, mayAsk }: Pick<RightsQuery, 'me' | 'needed' | 'mayAsk'>,
  canLink: (node: NodeId) => boolean,
): NodeId[] {
  let shortfall = needed
  const others: Holder[] = []
  for (const [origin, amount] of sumsOf(decodeLedger(space.entry(key).cells(budget.id))).rights) {
    const node = nodeOf(origin) as NodeId
    if (origin === me || mayAsk(node)) shortfall -= Number(amount)
    else if (amount > 0n && canLink(node)) others.push({ node, rights: Number(amount) })
  }
  const chosen: NodeId[] = []
  for (const { node, rights } of others.sort((a, b) => b.rights - a.rights)) {
    if (shortfall > 0) chosen.push(node)
    shortfall -= rights
  }
  return shortfall > 0 ? [] : chosen
}

/** Returns the last `budget_exceeded` among the errors for each budget, by key. */
export function shortfallsOf(errors: readonly unknown[]): ReadonlyMap<string, SkeinError> {
  return new Map(errors.filter(isBudgetExceeded).map((error) => [String(error.details['key']), error]))
}

/** Returns the total that an origin has spent or reserved. */
export function usedBy({ accounts }: BudgetLedger, origin: OriginId): number {
  const account = accounts.get(origin)
  return account === undefined ? 0 : account.spent + Number(account.held.sum)
}

/**
 * Returns the amount to request beyond the immediate need, so that a steady spender does not wait for every spend. It
 * is 0 for a first request, and at most twice what the node has used since its last one.
 */
function advanceFor(last: Usage | undefined, now: Usage, share: number): number {
  if (last === undefined) return 0
  const used = now.used - last.used
  const atThisRate = (used * advanceMs) / Math.max(1, now.atMs - last.atMs)
  return Math.max(0, Math.floor(Math.min(atThisRate, 2 * used, share / advanceDivisor)))
}

/**
 * Transfers the requested amount of rights to another node, or less if this node would otherwise be left with under
 * `amountToKeep`. Returns the amount transferred. Rights that this node held before a restart count as available too.
 */
export function transferRights(
  replica: Replica,
  space: Space,
  request: { readonly key: string; readonly to: OriginId; readonly amount: number },
  amountToKeep: number,
  nowMs: number,
): number {
  const { rights } = sumsOf(decodeLedger(space.entry(request.key).cells(budget.id)))
  const ofNode = [...rights].filter(([origin]) => nodeOf(origin) === nodeOf(replica.origin))
  const all = ofNode.reduce((sum, [, amount]) => sum + Number(amount), 0)
  for (const available of new Set([all, Number(rights.get(replica.origin) ?? 0n)])) {
    const amount = Math.min(request.amount, available - amountToKeep)
    if (amount >= 1 && tryOperation(replica, space, request.key, 'transfer', { to: request.to, amount }, nowMs))
      return amount
  }
  return 0
}

/**
 * Refunds this node's expired reservations. Returns the wall time of the next check in milliseconds, or Infinity if no
 * reservation expires.
 */
export function refundExpired(replica: Replica, space: Space, key: string, nowMs: number): number {
  let nextMs = Infinity
  const ledger = decodeLedger(space.entry(key).cells(budget.id))
  for (const [origin, account] of ledger.accounts) {
    if (account.held.endsMs === Infinity || nodeOf(origin) !== nodeOf(replica.origin)) continue
    for (const id of ownReservations(ledger, origin, account).keys()) {
      const endMs = reservationEnd(id)
      // The refund can fail for a reservation made before a restart, until this node has taken over its old account.
      // Such a reservation is retried at the next check.
      const isRefunded = endMs <= replica.wall.now(nowMs) && tryOperation(replica, space, key, 'refund', { id }, nowMs)
      if (!isRefunded) nextMs = Math.min(nextMs, endMs)
    }
  }
  return nextMs
}

/**
 * Runs a budget operation on behalf of the node itself. Returns false if it was rejected, in which case nothing has
 * changed.
 */
function tryOperation(
  replica: Replica,
  space: Space,
  key: string,
  name: string,
  args: Arguments,
  nowMs: number,
): boolean {
  const operation = requireOperation(budget, name)
  const reason = name === 'refund' ? 'reservation expired' : 'budget rights'
  try {
    replica.transact(space, { nowMs, agent: 'skein', reason }, (change) =>
      change.run(space.entry(key), budget, operation, args),
    )
    return true
  } catch (error) {
    if (error instanceof SkeinError) return false
    throw error
  }
}
