/**
 * Wraps an adapter so that each resource also reports whether the agent that runs in it is alive, according to the
 * agent's presence and tasks. See docs/agents/adapters.md#agents-that-hang.
 */
import { checkOptions } from '@skein/core/primitives'
import { allTasks } from '@skein/client/internal'
import type { TaskQueue } from '@skein/core'
import type { ResourceAdapter } from '@skein/worker'
import type { ObservedResource } from '@skein/worker/drift'

export interface HeartbeatOptions {
  /** The space in which the agents announce themselves with `presence.keep`, and take their tasks. */
  readonly space: HeartbeatSpace
  /**
   * Maps a desired-state id to its agent's name; by default they are equal. Returns undefined if the agent does not
   * announce itself.
   */
  readonly agent?: (id: string) => string | undefined
}

export interface HeartbeatSpace {
  readonly presence: { list(): PresenceList | Promise<PresenceList> }
  readonly tasks: Pick<TaskQueue<never>, 'list'>
}

type PresenceList = readonly { readonly agent: string }[]

const adapterMethods = ['create', 'update', 'remove', 'restart', 'quarantine', 'logs'] as const

/**
 * Wraps an adapter so that a reconciler can detect hung agents. The wrapper adds each agent's liveness to the resource
 * that runs it. A resource then counts as stuck if its agent publishes no presence, runs no task, and shows no progress
 * to the wrapped adapter.
 */
export function withHeartbeats(adapter: ResourceAdapter, options: HeartbeatOptions): ResourceAdapter {
  const { space, agent: agentOf = (id: string): string | undefined => id } = checkOptions(options, ['space', 'agent'])
  const supported = adapterMethods.filter((method) => adapter[method] !== undefined)
  return {
    ...Object.fromEntries(supported.map((method) => [method, adapter[method]?.bind(adapter)])),
    ...(adapter.visibilityDelayMs !== undefined && { visibilityDelayMs: adapter.visibilityDelayMs }),
    ...(adapter.match !== undefined && { match: adapter.match }),
    async *list(listOptions) {
      const resources: ObservedResource[] = []
      for await (const resource of adapter.list(listOptions)) resources.push(resource)
      const present = new Set((await space.presence.list()).map(({ agent }) => agent))
      const isPresent = ({ desiredId }: ObservedResource): boolean => {
        const agent = desiredId === undefined ? undefined : agentOf(desiredId)
        return agent === undefined || present.has(agent)
      }
      const busy = resources.every(isPresent) ? new Set<string>() : await agentsAtWork(space)
      for (const resource of resources) {
        const agent = resource.desiredId === undefined ? undefined : agentOf(resource.desiredId)
        // Replace the adapter's heartbeat with the agent's presence, because a process can be running while its agent
        // hangs.
        const liveness = agent && { lastHeartbeatMs: present.has(agent) ? Date.now() : 0, isBusy: busy.has(agent) }
        yield liveness ? { ...resource, activity: { ...resource.activity, ...liveness } } : resource
      }
    },
  }
}

async function agentsAtWork({ tasks }: HeartbeatSpace): Promise<ReadonlySet<string>> {
  const agents = new Set<string>()
  for await (const { attempts } of allTasks(tasks, { state: 'running' }))
    for (const { by, end } of attempts) if (end === 'running') agents.add(by)
  return agents
}
