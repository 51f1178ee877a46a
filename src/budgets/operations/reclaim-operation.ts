/** Reclaiming the budget rights of nodes that are gone. */
import { limits } from '../../base/limits.ts'
import { boolean, listOf, object, string } from '../../base/schema.ts'
import { reclaimReport, type ReclaimOptions } from '../driver/stranded-rights.ts'
import { agentOf } from '../../service/auth/authorize.ts'
import { authorship, timeoutMs } from '../../service/common-parameters.ts'
import { operation } from '../../service/operation.ts'

const nodeId = { ...string, pattern: '^[0-9a-f]{16}$', examples: ['62a394d9b1322e72'] }

export const budgetReclaimOperations = [
  operation({
    name: 'reclaimBudgets',
    http: 'POST /v1/budgets/reclaim',
    body: ['space', 'key', 'from', 'dryRun', 'agent', 'reason'],
    summary:
      'Moves the budget rights and reservations of nodes that are gone to this node. If such a node is still running, or spent without telling a peer, the budget can be overspent by that amount.',
    permission: 'admin',
    repeat: 'never',
    parameters: object({
      'space?': { ...string, description: 'Only this space. By default, all spaces that this node holds.' },
      'key?': { ...string, description: 'Only this budget.' },
      'from?': {
        ...listOf(nodeId),
        maxItems: limits.members,
        description: 'Only the rights of the nodes with these ids.',
      },
      'dryRun?': { ...boolean, description: 'Only report what would be reclaimed.' },
      ...authorship,
      'timeoutMs?': timeoutMs,
    }),
    response: reclaimReport,
    codes: ['invalid_argument', 'not_found', 'busy', 'replication_timeout', 'store_full', 'store_failed'],
    run(service, caller, { space, key, from, dryRun, agent, reason, timeoutMs: waitMs }) {
      if (space !== undefined) service.requireSpace(space)
      const options = { space, key, from, dryRun, agent: agentOf(caller, agent), reason, timeoutMs: waitMs }
      return service.node.reclaimBudgets(options as ReclaimOptions)
    },
  }),
]
