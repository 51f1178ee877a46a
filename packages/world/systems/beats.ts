/**
 * Decorates an adapter with the liveness of the agents behind its resources, as known from a space. See
 * docs/reference/systems.md#agents-that-hang.
 */
import { checkOptions } from '../../../src/base/options.ts'
import type { Found } from '../../../src/tasks/drift/difference.ts'
import { allTasks } from '../../client/all-tasks.ts'
import type { TaskDoor } from '../../../src/tasks/task-operations.ts'
import type { System } from '../system.ts'

export interface BeatOptions {
  /** The space in which the agents announce themselves with `presence.keep`, and take their tasks. */
  readonly space: BeatSpace
  /**
   * Maps a desired-state id to its agent's name; by default they are equal. Returns undefined if the agent does not
   * announce itself.
   */
  readonly agent?: (id: string) => string | undefined
}

export interface BeatSpace {
  readonly presence: { list(): PresenceList | Promise<PresenceList> }
  readonly tasks: Pick<TaskDoor<never>, 'list'>
}

type PresenceList = readonly { readonly agent: string }[]

const adapterMethods = ['create', 'update', 'remove', 'restart', 'quarantine', 'logs'] as const

/**
 * Wraps an adapter. A resource counts as stuck if its agent is not present and runs no task, and the adapter itself
 * sees no progress.
 */
export function beats(adapter: System, options: BeatOptions): System {
  const { space, agent: agentOf = (id: string): string | undefined => id } = checkOptions(options, ['space', 'agent'])
  const supported = adapterMethods.filter((method) => adapter[method] !== undefined)
  return {
    ...Object.fromEntries(supported.map((method) => [method, adapter[method]?.bind(adapter)])),
    ...(adapter.findAfterMs !== undefined && { findAfterMs: adapter.findAfterMs }),
    async *list(listOptions) {
      const resources: Found[] = []
      for await (const resource of adapter.list(listOptions)) resources.push(resource)
      const present = new Set((await space.presence.list()).map(({ agent }) => agent))
      const isPresent = ({ of }: Found): boolean => {
        const agent = of === undefined ? undefined : agentOf(of)
        return agent === undefined || present.has(agent)
      }
      const busy = resources.every(isPresent) ? new Set<string>() : await agentsAtWork(space)
      for (const resource of resources) {
        const agent = resource.of === undefined ? undefined : agentOf(resource.of)
        // A running process may still hang, so the agent's own presence is what counts.
        const liveness = agent && { seenMs: present.has(agent) ? Date.now() : 0, isBusy: busy.has(agent) }
        yield liveness ? { ...resource, activity: { ...resource.activity, ...liveness } } : resource
      }
    },
  }
}

async function agentsAtWork({ tasks }: BeatSpace): Promise<ReadonlySet<string>> {
  const agents = new Set<string>()
  for await (const { attempts } of allTasks(tasks, { state: 'running' }))
    for (const { by, end } of attempts) if (end === 'running') agents.add(by)
  return agents
}
