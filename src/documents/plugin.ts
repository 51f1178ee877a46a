/** Collaborative texts and documents, and the endpoints of their editors. */
import type { Plugin } from '../service/plugin.ts'

export const documentsPlugin: Plugin = {
  name: 'documents',
  subscriptions: async () => (await import('./operations/watch-text.ts')).documentSubscriptions,
  async loadWebSockets() {
    const { SyncSockets } = await import('./operations/sync/sync-sockets.ts')
    return (options) => new SyncSockets(options)
  },
  loadHooks: async () => (await import('./driver/text-handle.ts')).documentHooks,
  loadHealthChecks: async () => (await import('./operations/document-health.ts')).documentHealth,
  tools: {
    docs: { list: async () => (await import('./operations/document-tools.ts')).documentTools },
  },
}
