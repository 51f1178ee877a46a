/** Durable tasks, and the workers that run them. */
import type { Plugin } from '../service/plugin.ts'
import type { Transaction } from '../node/api/transaction.ts'
import type { SpaceSchemas } from '../handles/space-schema-types.ts'
import type { ArbiterObserver } from './driver/arbiter/exclusive-tasks.ts'
import type { ArbiterStatus } from './driver/arbiter/verified-arbiter.ts'
import type { NodeTasks } from './driver/node-tasks.ts'
import type { DriftObserver } from './driver/reconciler-drift.ts'
import type { TaskObserver, TaskRuntimeSettings } from './driver/task-runtime.ts'
import type { TaskQueue } from './task-queue-interface.ts'
import type { taskOperations } from './operations/task-operations.ts'
import type { arbiterOperations } from './operations/arbiter-operations.ts'

declare module '../node/node.ts' {
  interface NodeMembers {
    /** @internal */
    readonly tasks: NodeTasks
  }
}

declare module '../node/api/space-handle.ts' {
  interface SpaceMembers<Schemas extends SpaceSchemas> {
    /** The untyped task operations of this space. `createWorker` adds types. */
    readonly tasks: TaskQueue<Transaction>
  }
}

declare module '../node/status.ts' {
  interface NodeStatus {
    readonly arbiter?: ArbiterStatus
  }
}

declare module '../node/observer-interface.ts' {
  interface Observer extends TaskObserver, ArbiterObserver, DriftObserver {}
}

declare module '../node/fleet/journal/journal.ts' {
  interface JournalKinds {
    /** By space and resource kind: the drifted resources, by class of difference. */
    readonly drift: Tally
    /** By space and name: 0, or the negated time since which a paid agent has been down. */
    readonly down: number
    /** By space and task name: the number of agents that make no progress. */
    readonly stuck: number
  }
}

declare module '../service/operation-types.ts' {
  interface PluginOperations {
    readonly tasks: typeof taskOperations
    readonly arbiter: typeof arbiterOperations
  }
}

export const tasksPlugin = (settings: TaskRuntimeSettings): Plugin => ({
  name: 'tasks',
  async loadHooks() {
    const { NodeTasks } = await import('./driver/node-tasks.ts')
    return (node) => new NodeTasks(node, settings)
  },
  operations: async () => [
    ...(await import('./operations/task-operations.ts')).taskOperations,
    ...(await import('./operations/arbiter-operations.ts')).arbiterOperations,
  ],
  loadMcp: async () => (await import('./operations/task-mcp.ts')).taskMcp,
  statusFields: async () => ({ arbiter: (await import('./driver/arbiter/verified-arbiter.ts')).arbiterStatus }),
  loadHealthChecks: async () => (await import('./operations/task-health.ts')).taskHealth,
  metrics: async () => (await import('./operations/task-metrics.ts')).taskMetrics,
  tools: {
    work: {
      list: async () => (await import('./operations/work-tools.ts')).workTools,
      use: 'Take work with next_task and end it with finish_task.',
    },
  },
})
