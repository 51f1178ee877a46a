import type { Plugin } from '@skein/core/plugin'
import type { benchOperations } from './operations.ts'

declare module '@skein/core/plugin' {
  interface PluginOperations {
    readonly bench: typeof benchOperations
  }
}

/** Serves the operations behind `skein bench`. */
export const benchPlugin: Plugin = {
  name: 'bench',
  operations: async () => (await import('./operations.ts')).benchOperations,
}
