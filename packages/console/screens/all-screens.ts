/**
 * The registry of screens. To add a screen, create a file for it and list it here. The fleet screen is bundled with
 * the page, and the others load on demand.
 */
import type { ComponentType } from 'preact'
import { FleetScreen } from './fleet.ts'

export const screens: Readonly<Record<string, () => Promise<ComponentType>>> = {
  conflict: async () => (await import('./conflict.ts')).ConflictScreen,
  similar: async () => (await import('./bulk-resolve.ts')).BulkResolveScreen,
  node: async () => (await import('./node.ts')).NodeScreen,
  fleet: () => Promise.resolve(FleetScreen),
  timeline: async () => (await import('./timeline.ts')).TimelineScreen,
  conflicts: async () => (await import('./conflicts.ts')).ConflictsScreen,
  drift: async () => (await import('./drift.ts')).DriftScreen,
  audit: async () => (await import('./audit.ts')).AuditScreen,
  data: async () => (await import('./data.ts')).DataScreen,
  changes: async () => (await import('./changes.ts')).ChangesScreen,
  undo: async () => (await import('./undo.ts')).UndoScreen,
  memory: async () => (await import('./memory.ts')).MemoryScreen,
  budgets: async () => (await import('./budgets.ts')).BudgetsScreen,
  replication: async () => (await import('./replication.ts')).ReplicationScreen,
  agents: async () => (await import('./agents.ts')).AgentsScreen,
  agent: async () => (await import('./agent.ts')).AgentScreen,
  tasks: async () => (await import('./tasks.ts')).TasksScreen,
}
