/**
 * Lets a request wait for the escrow rights that its spends need. Rights are spread over the nodes and move on demand,
 * so a spend would otherwise often fail once although the fleet has enough.
 */
import { dryRun } from '../../base/dry-run.ts'
import { isNonNegativeInteger } from '../../base/encoding/value.ts'
import { rightsBackoff } from '../../handles/await-escrow-rights.ts'
import { isKey } from '../../handles/write-settings.ts'
import { budget, isBudgetExceeded } from '../../crdt/types/budget/budget.ts'
import { rightsOf } from '../../crdt/types/budget/budget-ledger.ts'
import type { SpaceHandle } from '../../node/api/space-handle.ts'
import type { SkeinNode } from '../../node/node.ts'
import type { NodeId } from '../../wire/frame-types.ts'
import { hasPermission, type Caller } from '../../service/auth/authorize.ts'
import type { KeyedOperation } from '../../service/entries/client-transaction.ts'
import type { Gate, ServiceHooks } from '../../service/service.ts'

/** How long a request waits for rights that reachable nodes hold. This allows for several requests to a busy host. */
const rightsTimeoutMs = 5_000

const isSpend = (type: unknown, op: unknown): boolean =>
  type === 'budget' && (op === 'spend' || op === 'reserve' || op === 'settle')

export const budgetServiceHooks: ServiceHooks = { gateWrites: awaitSpends }

/** Returns undefined if the operations spend nothing. The gate opens once this node has the rights, or has given up. */
function awaitSpends(
  node: SkeinNode,
  caller: Caller,
  space: string,
  operations: readonly KeyedOperation[],
): Gate | undefined {
  const spends = operations.filter(
    ({ key, type, op }) =>
      isSpend(type, op) &&
      isKey(key) &&
      (hasPermission(caller, 'write', space, key) || hasPermission(caller, 'spend', space, key)),
  )
  if (spends.length === 0) return undefined
  const pause = rightsBackoff(rightsTimeoutMs)
  return () => (mustWait(node, space, spends) ? pause() : undefined)
}

function mustWait(node: SkeinNode, space: string, spends: readonly KeyedOperation[]): boolean {
  if (node.machine.links.count === 0) return false
  const byBudget = Map.groupBy(spends, ({ key }) => key)
  try {
    return !plainlyHasRights(node, space, byBudget) && lacksRights(node.servedSpace(space), byBudget)
  } catch (error) {
    return isBudgetExceeded(error)
  }
}

type SpendsByBudget = ReadonlyMap<string, readonly KeyedOperation[]>

/** Spares most requests the trial. The rights of a diskless node may be unconfirmed, so it always needs the trial. */
function plainlyHasRights(node: SkeinNode, name: string, byBudget: SpendsByBudget): boolean {
  const space = node.replica.find(name)
  if (space === undefined || node.machine.isDiskless(node.id as NodeId)) return false
  return [...byBudget].every(([key, spends]) => {
    const total = spends.reduce((sum, { amount }) => sum + Number(amount), 0)
    return total <= rightsOf(space.entry(key).cells(budget.id), node.replica.origin)
  })
}

/**
 * Tries the spends, and writes nothing. Throws `budget_exceeded`, and requests the rights, if this node lacks any.
 * Returns true if a budget has no grant, which may be on its way from another node.
 */
function lacksRights(space: SpaceHandle, byBudget: SpendsByBudget): boolean {
  let lacksGrant = false
  dryRun(space, (tx) => {
    for (const [key, spends] of byBudget) {
      const { granted, spendable, reservations } = tx.budget(key).get().value
      lacksGrant ||= granted === 0
      let total = 0
      for (const { op, amount, id } of spends) {
        if (!isNonNegativeInteger(amount)) continue
        const reserved = op === 'settle' ? (reservations[String(id)]?.amount ?? amount) : 0
        const needed = Math.max(0, amount - reserved)
        // A spend that the reachable nodes cannot cover fails without waiting.
        if (total + needed <= spendable) total += needed
      }
      if (total > 0) tx.budget(key).spend(total)
    }
  })
  return lacksGrant
}
