/** Moves the escrow rights of budgets between nodes, and refills budgets on a schedule. */
import type { Plugin } from '../service/plugin.ts'
import type { ReclaimOptions, ReclaimReport, StrandedRights } from './driver/stranded-rights.ts'
import type { budgetReclaimOperations } from './operations/reclaim-operation.ts'

declare module '../node/node.ts' {
  interface NodeMembers {
    /**
     * Moves the budget rights and reservations of nodes that are gone to this host, and records that in the audit log. A
     * node is gone once it has left, was forgotten, or was diskless and has been dropped. **If it is still running, or
     * spent without telling a peer, the budget can be overspent by the reclaimed amount.** The overdraft appears as
     * `overspent` when that spending arrives, and another reclaim covers it from what the budget has left.
     *
     * Rejects with `replication_timeout` unless every host of the space confirms, and with `busy` if another reclaim of
     * the same budget has priority. Budgets that were reclaimed before the error stay so. It is safe to repeat the call.
     */
    reclaimBudgets(options?: ReclaimOptions): Promise<ReclaimReport>
    /** @internal */
    readonly strandedRights: StrandedRights
  }
}

declare module '../node/fleet/journal/journal.ts' {
  interface JournalKinds {
    /** By space and key: the remaining amount, or the negated time since which the budget has been exhausted. */
    readonly budget: number
  }
}

declare module '../service/operation-types.ts' {
  interface PluginOperations {
    readonly budgets: typeof budgetReclaimOperations
  }
}

export const budgetsPlugin: Plugin = {
  name: 'budgets',
  loadHooks: async () => (await import('./driver/budget-hooks.ts')).budgetHooks,
  operations: async () => (await import('./operations/reclaim-operation.ts')).budgetReclaimOperations,
  loadServiceHooks: async () => (await import('./operations/await-spends.ts')).budgetServiceHooks,
  metrics: async () => (await import('./operations/budget-metrics.ts')).budgetMetrics,
  loadHealthChecks: async () => (await import('./operations/budget-health.ts')).budgetHealth,
  tools: {
    budget: { list: async () => (await import('./operations/budget-tools.ts')).budgetTools },
  },
}
