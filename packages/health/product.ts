/** Plugin for the health report and the timeline of recent events. */
import type { Plugin } from '../../src/service/product.ts'

export const healthProduct = {
  name: 'health',
  operations: async () => {
    const [{ healthOperations }, { timelineOperations }] = await Promise.all([
      import('./operations.ts'),
      import('./timeline-operations.ts'),
    ])
    return [...healthOperations, ...timelineOperations]
  },
} satisfies Plugin
