import type { Plugin } from '@skein/core/plugin'
import type { driftOperations } from './reconciler/operations.ts'

declare module '@skein/core/plugin' {
  interface PluginOperations {
    readonly drift: typeof driftOperations
  }
}

/** Reports how external resources differ from their desired state. */
export const driftPlugin: Plugin = {
  name: 'drift',
  operations: async () => (await import('./reconciler/operations.ts')).driftOperations,
}
