/**
 * The registry of screens. To add a screen, create a file for it and list it here. The overview screen is bundled with
 * the page, and the others load on demand.
 */
import type { ComponentType } from 'preact'
import { OverviewScreen } from './overview.ts'

export const screens: Readonly<Record<string, () => Promise<ComponentType>>> = {
  conflict: async () => (await import('./conflict.ts')).ConflictScreen,
  similar: async () => (await import('./bulk-resolve.ts')).BulkResolveScreen,
  node: async () => (await import('./node.ts')).NodeScreen,
  overview: () => Promise.resolve(OverviewScreen),
  timeline: async () => (await import('./timeline-screen.ts')).TimelineScreen,
  conflicts: async () => (await import('./conflicts.ts')).ConflictsScreen,
  drift: async () => (await import('./drift.ts')).DriftScreen,
  audit: async () => (await import('./audit.ts')).AuditScreen,
  data: async () => (await import('./data.ts')).DataScreen,
  memory: async () => (await import('./memory.ts')).MemoryScreen,
  budgets: async () => (await import('./budgets.ts')).BudgetsScreen,
  fleet: async () => (await import('./fleet.ts')).FleetScreen,
  agents: async () => (await import('./agents.ts')).AgentsScreen,
  agent: async () => (await import('./agent.ts')).AgentScreen,
  tasks: async () => (await import('./tasks.ts')).TasksScreen,
}
