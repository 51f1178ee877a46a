/** The plugin for budget reports. */
import type { Plugin } from '../../src/service/product.ts'

export const budgetsProduct = {
  name: 'budgets',
  operations: async () => (await import('./operations.ts')).budgetOperations,
} satisfies Plugin
