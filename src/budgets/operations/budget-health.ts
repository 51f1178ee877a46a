/** What budgets add to the health report. */
import { budget } from '../../crdt/types/budget/budget.ts'
import { decodeRefill } from '../../crdt/types/budget/budget-ledger.ts'
import { hasPermission, type Caller } from '../../service/auth/authorize.ts'
import { createProblem, type HealthChecks, type PluginProblem } from '../../service/health.ts'
import type { Service } from '../../service/service.ts'
import { commandText } from '../../service/views/presentation-model.ts'
import { reclaimBudgetAction } from '../views.ts'

/**
 * Stranded rights are a problem from this fraction of a budget's remainder on. Below it, every killed job that held one
 * unit would raise an alert.
 */
const minStrandedFraction = 0.01

export const budgetHealth: HealthChecks = {
  inspect: async (service, caller) => ({ problems: await budgetRightsProblems(service, caller) }),
}

/** Reports budgets that are overspent, whose rights are stranded on nodes that are gone, or that no node refills. */
async function budgetRightsProblems(service: Service, caller: Caller): Promise<readonly PluginProblem[]> {
  const { node } = service
  const problems: PluginProblem[] = []
  const hasArbiter = node.tasks.arbiter !== undefined
  for (const [[, space = '', key = '']] of node.journal.all('budget')) {
    await node.yieldToScheduler(caller.id)
    const replicated = node.replica.find(space)
    if (replicated === undefined || !hasPermission(caller, 'read', space, key)) continue
    const handle = node.space(space).as({ local: true })
    // The journal outlives a deleted space, whose successor may have another type under this key.
    if (!handle.has(key, 'budget')) continue
    const { granted, available, spendable, stranded, overspent } = handle.budget(key).get().value
    const command = `\`${commandText(reclaimBudgetAction(space, key))}\``
    const add = (...texts: [summary: string, detail: string, remedy: string]): void => {
      problems.push(createProblem('budget', texts, ['budgets', space, key]))
    }
    if (overspent > 0) {
      const detail =
        'A node has used rights that were reclaimed from it, or has run twice, or several nodes created the budget and spent it before they heard of each other.'
      const remedy = `After a reclaim, cover it with ${command}, and grant more first if too little is left. If several nodes created it, grant the excess. Otherwise see \`skein doctor\`.`
      add(`Budget ${key} is overspent by ${overspent}`, detail, remedy)
    }
    if (stranded > 0 && stranded >= minStrandedFraction * available) {
      const detail = `Only ${spendable} can be spent.`
      const remedy = `Make sure that those nodes have stopped, then run ${command}.`
      add(`Budget ${key} has ${stranded} stranded on nodes that are gone`, detail, remedy)
    }
    const refill = hasArbiter ? undefined : decodeRefill(handle.entry(key).cells(budget.id))
    if (refill === undefined) continue
    const granter = node.strandedRights.stateOf(refill.origin, replicated)
    // A period is granted ahead, so a node that is expected back is missed only once the budget is empty.
    if (granter === 'gone' || (granter === 'unreachable' && granted === 0)) {
      const name = service.nameOf(node.strandedRights.holderOf(refill.origin), node.peers.names())
      const effect = granted === 0 ? 'The current period is empty' : 'Only the periods that it has granted can be spent'
      const again = { label: 'refill', command: 'budget refill', args: [space, key, String(refill.amount)] }
      const remedy = `Run \`${commandText(again)}\` on a host that stays, which then grants them.`
      add(`The refills of budget ${key} have ended`, `${name}, which grants them, is ${granter}. ${effect}.`, remedy)
    }
  }
  return problems
}
