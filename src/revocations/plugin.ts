/** Revokes an agent on every node. */
import type { Plugin } from '../service/plugin.ts'
import type { revocationOperations } from './operations/revoke-operation.ts'

declare module '../service/operation-types.ts' {
  interface PluginOperations {
    readonly revocations: typeof revocationOperations
  }
}

export const revocationsPlugin: Plugin = {
  name: 'revocations',
  async loadHooks() {
    const { RevocationRequests } = await import('./driver/revocation-requests.ts')
    return (node) => new RevocationRequests(node)
  },
  operations: async () => (await import('./operations/revoke-operation.ts')).revocationOperations,
}
