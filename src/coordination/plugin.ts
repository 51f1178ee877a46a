/** Lets one of several conditional writes win, while their nodes can reach each other. */
import type { Plugin } from '../service/plugin.ts'

export const coordinationPlugin: Plugin = {
  name: 'coordination',
  loadHooks: async () => (await import('./driver/write-turns.ts')).coordinationHooks,
  metrics: async () => (await import('./operations/turn-metrics.ts')).turnMetrics,
  loadHealthChecks: async () => (await import('./operations/turn-health.ts')).turnHealth,
}
