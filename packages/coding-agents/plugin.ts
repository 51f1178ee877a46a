import type { Plugin } from '@skein/core/plugin'
import type { repositoryOperations } from './operations.ts'

declare module '@skein/core/plugin' {
  interface PluginOperations {
    readonly codingAgents: typeof repositoryOperations
  }
}

/** Coordinates coding agents in a git repository. */
export const codingAgentsPlugin: Plugin = {
  name: 'coding-agents',
  operations: async () => (await import('./operations.ts')).repositoryOperations,
  loadHealthChecks: async () => ({ backlogTasks: [(await import('./assignments.ts')).issueName] }),
}
