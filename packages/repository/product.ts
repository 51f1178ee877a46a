/** Plugin that coordinates coding agents in a git repository. */
import type { Plugin } from '../../src/service/product.ts'

export const repositoryProduct = {
  name: 'repository',
  operations: async () => (await import('./operations.ts')).repositoryOperations,
} satisfies Plugin
