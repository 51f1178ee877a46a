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
  /** Restarts an agent whose running tasks make no progress. By default it is only reported, as it may just be slow. */
  readonly interruptsTasks?: boolean
}

export interface HeartbeatSpace {
  readonly presence: { list(): PresenceList | Promise<PresenceList> }
  readonly tasks: Pick<TaskQueue<never>, 'list'>
}

type PresenceList = readonly { readonly agent: string; readonly leftMs: number }[]

/** What one listing shows of an agent. */
interface Signs {
  /** The attempts and notes of its running tasks, if it has any. */
  readonly work: string | undefined
  /** When its presence expires, if it is present. */
  readonly expiresMs: number | undefined
}

interface Liveness extends Signs {
  readonly observedMs: number
  /** Since when the agent has been observed without a new sign. */
  readonly quietSinceMs: number
}

/** A later expiry counts as a heartbeat only beyond this, because the latency of a listing shifts it too. */
const expiryJitterMs = 250

const adapterMethods = ['create', 'update', 'remove', 'restart', 'quarantine', 'logs'] as const

/**
 * Wraps an adapter so that a reconciler can detect hung agents. The wrapper adds each agent's liveness to the resource
 * that runs it. An idle agent is alive while it publishes presence. An agent with running tasks is alive when it starts
 * or ends one, or leaves a new note: its heartbeats prove nothing, because they continue during a call that never
 * returns.
 */
export function withHeartbeats(adapter: ResourceAdapter, options: HeartbeatOptions): ResourceAdapter {
  const {
    space,
    agent: agentOf = (id: string): string | undefined => id,
    interruptsTasks = false,
  } = checkOptions(options, ['space', 'agent', 'interruptsTasks'])
  /** By the id and creation time of a resource, so that a replacement starts afresh. */
  let known = new Map<string, Liveness>()
  const supported = adapterMethods.filter((method) => adapter[method] !== undefined)
  return {
    ...Object.fromEntries(supported.map((method) => [method, adapter[method]?.bind(adapter)])),
    ...(adapter.visibilityDelayMs !== undefined && { visibilityDelayMs: adapter.visibilityDelayMs }),
    ...(adapter.match !== undefined && { match: adapter.match }),
    async *list(listOptions) {
      const resources: ObservedResource[] = []
      for await (const resource of adapter.list(listOptions)) resources.push(resource)
      const agents = resources.map(({ desiredId }) => (desiredId === undefined ? undefined : agentOf(desiredId)))
      if (agents.every((agent) => agent === undefined)) return yield* resources
      const running = Map.groupBy(await runningAttempts(space), ({ by }) => by)
      const present = await space.presence.list()
      const nowMs = Date.now()
      const expiries = new Map(present.map(({ agent, leftMs }) => [agent, nowMs + leftMs]))
      const before = known
      if (listOptions.only === undefined) known = new Map()
      yield* resources.map((resource, at) => {
        const agent = agents[at]
        if (agent === undefined) return resource
        const key = `${resource.id} ${resource.createdMs}`
        // An attempt of an earlier process counts as running until its lease expires.
        const own = running.get(agent)?.filter((attempt) => attempt.at >= (resource.createdMs ?? 0)) ?? []
        const work =
          own.length === 0
            ? undefined
            : own
                .map(({ progress }) => progress)
                .sort()
                .join()
        const signs = { work, expiresMs: expiries.get(agent) }
        const quietSinceMs = quietSince(before.get(key), signs, nowMs)
        known.set(key, { ...signs, observedMs: nowMs, quietSinceMs })
        // Replace the adapter's heartbeat, because a process can be running while its agent hangs.
        const lastHeartbeatMs = signs.work === undefined && signs.expiresMs !== undefined ? nowMs : quietSinceMs
        const isBusy = signs.work !== undefined && !interruptsTasks
        return { ...resource, activity: { ...resource.activity, lastHeartbeatMs, isBusy } }
      })
    },
  }
}

function quietSince(before: Liveness | undefined, { work, expiresMs }: Signs, nowMs: number): number {
  if (before === undefined || before.work !== work) return nowMs
  if (work !== undefined) return before.quietSinceMs
  if (expiresMs !== undefined) return expiresMs > (before.expiresMs ?? 0) + expiryJitterMs ? nowMs : before.quietSinceMs
  // If the presence has just lapsed, the time since the last listing does not count: the node may have been down.
  return before.quietSinceMs + (before.expiresMs === undefined ? 0 : nowMs - before.observedMs)
}

interface RunningAttempt {
  readonly by: string
  readonly at: number
  /** Changes when the attempt leaves a new note. */
  readonly progress: string
}

async function runningAttempts({ tasks }: HeartbeatSpace): Promise<readonly RunningAttempt[]> {
  const running: RunningAttempt[] = []
  for await (const { id, attempts } of allTasks(tasks, { state: 'running' })) {
    for (const { by, at, end, attempt, note } of attempts)
      if (end === 'running') running.push({ by, at, progress: JSON.stringify([id, attempt, note]) })
  }
  return running
}
