/**
 * The registry of screens. To add one, add a file and a line here. The start screen is bundled with the page; the
 * others load on demand.
 */
import type { ComponentType } from 'preact'
import { NowScreen } from './now.ts'

export const screens: Readonly<Record<string, () => Promise<ComponentType>>> = {
  conflict: async () => (await import('./conflict.ts')).ConflictScreen,
  alike: async () => (await import('./alike.ts')).AlikeScreen,
  node: async () => (await import('./node.ts')).NodeScreen,
  now: () => Promise.resolve(NowScreen),
  night: async () => (await import('./night.ts')).NightScreen,
  inbox: async () => (await import('./inbox.ts')).InboxScreen,
  world: async () => (await import('./world.ts')).WorldScreen,
  audit: async () => (await import('./audit.ts')).AuditScreen,
  data: async () => (await import('./data.ts')).DataScreen,
  memory: async () => (await import('./memory.ts')).MemoryScreen,
  budgets: async () => (await import('./budgets.ts')).BudgetsScreen,
  fleet: async () => (await import('./fleet.ts')).FleetScreen,
  agent: async () => (await import('./agent.ts')).AgentScreen,
  work: async () => (await import('./work.ts')).WorkScreen,
}
