import type { Plugin } from '@skein/core/plugin'
import type { activityOperations } from './activity.ts'
import type { budgetOperations } from './budget-operations.ts'
import type { healthOperations } from './operations.ts'
import type { timelineOperations } from './timeline-operations.ts'

declare module '@skein/core/plugin' {
  interface PluginOperations {
    readonly health:
      | typeof healthOperations
      | typeof timelineOperations
      | typeof budgetOperations
      | typeof activityOperations
  }
}

/** Serves the health report, the timeline of recent events, budget reports, and the activity of agents. */
export const healthPlugin: Plugin = {
  name: 'health',
  operations: async () => [
    ...(await import('./operations.ts')).healthOperations,
    ...(await import('./timeline-operations.ts')).timelineOperations,
    ...(await import('./budget-operations.ts')).budgetOperations,
    ...(await import('./activity.ts')).activityOperations,
  ],
}
