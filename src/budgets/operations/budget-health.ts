/** What budgets add to the health report. */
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

/** Reports budgets that are overspent, or whose rights are stranded on nodes that are gone. */
async function budgetRightsProblems({ node }: Service, caller: Caller): Promise<readonly PluginProblem[]> {
  const problems: PluginProblem[] = []
  for (const [[, space = '', key = '']] of node.journal.all('budget')) {
    await node.yieldToScheduler(caller.id)
    if (node.replica.find(space) === undefined || !hasPermission(caller, 'read', space, key)) continue
    const handle = node.space(space).as({ local: true })
    // The journal outlives a deleted space, whose successor may have another type under this key.
    if (!handle.has(key, 'budget')) continue
    const { available, spendable, stranded, overspent } = handle.budget(key).get().value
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
  }
  return problems
}
