/**
 * Rebalances escrow rights: decides which peers a node asks for budget rights, and how much a peer gives. Rights move
 * only through a transfer by their owner.
 */
import { SkeinError } from '../base/errors.ts'
import { nodeOf, type OriginId } from '../crdt/version-vector.ts'
import type { Arguments } from '../crdt/types/argument-validators.ts'
import { budget } from '../crdt/types/budget.ts'
import { decodeLedger, ownReservations, reservationEnd, sumsOf } from '../crdt/types/budget-ledger.ts'
import { requireOperation } from '../crdt/types/all-types.ts'
import type { NodeId } from '../wire/frame-types.ts'
import type { Replica } from './replica.ts'
import type { Space } from './space.ts'

/**
 * A node requests more rights when its own rights fall below an even share of the budget divided by this number. It
 * asks early so that the new rights arrive before it runs out. The value comes from the design.
 */
const lowWaterDivisor = 4

interface RebalancePlan {
  readonly mine: number
  /** The amount that this node wants to hold. */
  readonly level: number
  /**
   * The amount that a rejected spend was trying to spend. It is 0 if this node and its reachable peers together have
   * too few rights for that spend.
   */
  readonly needed: number
  /** Nodes that have rights and can be asked, the richest first. */
  readonly holders: readonly { readonly node: NodeId; readonly rights: number }[]
}

/**
 * Plans a request to peers for budget rights. Returns undefined if there is nothing to request. This node makes a
 * request in two cases:
 *
 * - Its rights are running low. It then asks for enough to hold an even share of the budget.
 * - It has too few rights to spend the amount `needed`. It then asks for at least enough to spend that amount.
 */
export function rightsToRequest(
  space: Space,
  key: string,
  me: OriginId,
  needed: number,
  others: { readonly count: number; mayAsk(node: NodeId): boolean },
): RebalancePlan | undefined {
  // With no peers to ask, return before reading the budget, which takes milliseconds if it has thousands of
  // reservations.
  if (others.count === 0) return undefined
  const { granted, revoked, spent, held, rights } = sumsOf(decodeLedger(space.entry(key).cells(budget.id)))
  const byNode = new Map<NodeId, number>()
  for (const [origin, amount] of rights) {
    const node = nodeOf(origin) as NodeId
    byNode.set(node, (byNode.get(node) ?? 0) + Number(amount))
  }
  const mine = Number(rights.get(me) ?? 0n)
  byNode.delete(nodeOf(me) as NodeId)
  const all = Array.from(byNode, ([node, has]) => ({ node, rights: has })).filter((holder) => holder.rights > 0)
  const share = Math.floor(Number(granted - revoked - spent - held) / (1 + Math.max(all.length, others.count)))
  const holders = all
    .filter(({ node }) => others.mayAsk(node))
    .sort((a, b) => b.rights - a.rights || (a.node < b.node ? -1 : 1))
  const available = holders.reduce((sum, holder) => sum + holder.rights, Math.max(mine, 0))
  const reachable = needed <= available ? needed : 0
  const level = Math.max(share, reachable)
  if (holders.length === 0 || level - mine < 1 || (mine >= reachable && mine >= share / lowWaterDivisor))
    return undefined
  return { mine, level, needed: reachable, holders }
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
