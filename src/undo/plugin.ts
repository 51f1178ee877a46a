/** Reverses the writes of one agent. */
import type { Plugin } from '../service/plugin.ts'
import type { undoOperations } from './operations/undo-operations.ts'

declare module '../service/operation-types.ts' {
  interface PluginOperations {
    readonly undo: typeof undoOperations
  }
}

export const undoPlugin: Plugin = {
  name: 'undo',
  async loadHooks() {
    const { Undos } = await import('./driver/undo-hooks.ts')
    return (node) => new Undos(node)
  },
  operations: async () => (await import('./operations/undo-operations.ts')).undoOperations,
}
