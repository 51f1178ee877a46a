/** Agents that customers pay for. */
import type { Plugin } from '../../src/service/product.ts'

export const agentsProduct = {
  name: 'agents',
  operations: async () => (await import('./operations.ts')).agentOperations,
  tools: { list: async () => (await import('./tools.ts')).agentTools },
} satisfies Plugin
