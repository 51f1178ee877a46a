/** Plugin that reports how external resources differ from their desired state. */
import type { Plugin } from '../../src/service/product.ts'

export const worldProduct = {
  name: 'world',
  operations: async () => (await import('./operations.ts')).driftOperations,
} satisfies Plugin
