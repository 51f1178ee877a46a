/** Detects conflicts between concurrent writes, and records the decisions on them. */
import type { Plugin } from '../service/plugin.ts'
import type { conflictOperations } from './operations/conflict-operations.ts'
import type { Endpoints, JobReport } from './driver/endpoints.ts'
import type { ruleOperations } from './operations/rule-operations.ts'
import type { NodeConflicts } from './driver/conflicts-api.ts'
import type { ConflictEndpointOptions } from './driver/endpoint-options.ts'
import type { NodePlugin } from '../node/plugin.ts'

declare module '../service/operation-types.ts' {
  interface PluginOperations {
    readonly conflicts: typeof conflictOperations | typeof ruleOperations
  }
}

declare module '../node/node.ts' {
  interface NodeMembers {
    /** Lists, watches and decides conflicts that merging could not resolve. */
    readonly conflicts: NodeConflicts
  }
}

declare module '../node/observer-interface.ts' {
  interface Observer {
    /** A conflict job (a notification, resolver call or action) completed or failed. */
    conflictJobEnded?(report: JobReport): void
  }
}

export interface ConflictSettings {
  /** Endpoints that are notified of conflicts, propose resolutions, or compensate for their effects. */
  readonly conflictEndpoints?: Endpoints
}

export const conflictsPlugin = ({ conflictEndpoints }: ConflictSettings): Plugin => ({
  name: 'conflicts',
  loadHooks: async () => (await import('./driver/conflict-hooks.ts')).loadConflictHooks(conflictEndpoints),
  operations: async () => [
    ...(await import('./operations/rule-operations.ts')).ruleOperations,
    ...(await import('./operations/conflict-operations.ts')).conflictOperations,
  ],
  subscriptions: async () => (await import('./operations/conflict-operations.ts')).conflictSubscriptions,
  loadServiceHooks: async () => (await import('./operations/conflict-service.ts')).conflictServiceHooks,
  loadMcp: async () => (await import('./operations/conflict-mcp.ts')).conflictMcp,
  metrics: async () => (await import('./operations/conflict-metrics.ts')).conflictMetrics,
  tools: {
    records: { list: async () => (await import('./operations/conflict-tools.ts')).everydayConflictTools },
    decide: { list: async () => (await import('./operations/conflict-tools.ts')).decisionTools },
  },
})

/**
 * Validates the `conflicts` option of a node, and adds the detectors of its plugins. Detectors compare the facts of the
 * first plugin that has any.
 */
export async function loadEndpoints(
  options: ConflictEndpointOptions | undefined,
  plugins: readonly NodePlugin[],
): Promise<Endpoints | undefined> {
  const pluginDetectors = plugins.flatMap(({ detectors = {} }) => Object.entries(detectors))
  if (!options && pluginDetectors.length === 0) return undefined
  const endpoints = (await import('./driver/endpoint-options.ts')).endpointsOf(options ?? {}, pluginDetectors)
  if (endpoints.detectors.size === 0) return endpoints
  return { ...endpoints, facts: await plugins.find(({ loadFacts }) => loadFacts !== undefined)?.loadFacts?.() }
}
