/** Tracks the hosts that run a controller, places agents on them, and escalates the loss of a host to an operator. */
import { asFields, listText, SkeinError } from '@skein/core/base'
import { parseConditions } from '../conditions.ts'
import { chooseHost, runtimeKind, type AgentHost } from '../child-resources.ts'
import type { ResolvedAgent } from '../manifest.ts'
import type { ClientSpace } from '@skein/client'
import { decodeSweep, desiredStatePrefix, recordedStatePrefix } from '@skein/core/tasks'
import { agentPrefix, conditionsPrefix, type ControllerWrite } from './agent-recorded-state.ts'
import { askOperator, lostHostTaskName } from './escalations.ts'
import type { WatchedEntries } from './watched-entry-cache.ts'

interface HostOptions extends AgentHost {
  readonly space: ClientSpace
  readonly entries: WatchedEntries
  readonly owner: string | undefined
  /** Called when agents may need to be reconciled. */
  readonly changed: () => void
}

interface ControllerPresence extends AgentHost {
  /** When the controller started. */
  readonly since: number
}

/**
 * How long a host must be unresponsive before its loss is escalated. A host often returns within this time, for example
 * after an update. The value is a design choice.
 */
export const hostLostAfterMs = 600_000
/** Maximum number of agents that the escalation names. They fit on one line. */
const maxNamedAgents = 5

export class Hosts {
  readonly #options: HostOptions
  readonly #live = new Map<string, AgentHost>()
  /** Hosts that may be running agents but currently have no controller. */
  readonly #gone = new Set<string>()
  /** The task id of the open lost-host escalation, by host name. */
  readonly #escalations = new Map<string, string>()
  /** The host of each agent that has one. */
  #placements: { readonly host: string }[] | undefined
  readonly #discovery = Promise.withResolvers<void>()
  /** Resolves when the other hosts are known. */
  readonly discovered: Promise<void> = this.#discovery.promise

  constructor(options: HostOptions) {
    this.#options = options
    const { host, kind } = options
    this.#live.set(host, { host, kind })
  }

  /**
   * Publishes this host's presence and tracks the other hosts until the signal aborts. Fails if another controller uses
   * this host's name, because each agent would then run twice.
   */
  async follow(signal: AbortSignal): Promise<void> {
    const { host, kind, space } = this.#options
    const own = { host, kind, since: Date.now() }
    await Promise.all([space.presence.keep({ controller: own }, { signal }), this.#track(own, signal)])
  }

  async #track(own: ControllerPresence, signal: AbortSignal): Promise<void> {
    const { host, space, changed } = this.#options
    const present = new Map<string, ControllerPresence>()
    for await (const event of space.presence.watch({ signal })) {
      if (event.kind === 'snapshot') present.clear()
      for (const entry of event.kind === 'snapshot' ? event.present : [event]) {
        // Ignore presence published by a managed agent, which could be posing as a controller.
        if (this.#options.entries.read(agentPrefix + entry.agent) !== undefined) continue
        const {
          host: name,
          kind: runtime,
          since,
        } = 'value' in entry ? asFields(asFields(entry.value)['controller']) : {}
        const presenceKey = `${entry.agent} ${entry.node}`
        if (typeof name === 'string' && typeof runtime === 'string')
          present.set(presenceKey, { host: name, kind: runtime, since: Number(since) })
        else present.delete(presenceKey)
      }
      const starts = [...present.values()].flatMap((controller) => (controller.host === host ? [controller.since] : []))
      const isPublished = starts.includes(own.since)
      // If two controllers use the same host name, exactly one of them must fail. If they are connected to different
      // nodes, each sees both presence entries, and the newer controller fails. If they share a node, the newer
      // controller's entry overwrites the older one's. The older controller then fails when it sees that its entry is
      // gone.
      if (isPublished ? Math.min(...starts) < own.since : Math.max(...starts) > own.since) {
        throw new SkeinError(
          'invalid_argument',
          `another controller already uses the host name ${host}; set agents.host to a unique name`,
        )
      }
      if (!isPublished) continue
      this.#discovery.resolve()
      const live = new Map([own, ...present.values()].map((controller) => [controller.host, controller]))
      const isSame = live.size === this.#live.size && [...live.keys()].every((name) => this.#live.has(name))
      if (isSame) continue
      this.#live.clear()
      for (const [name, controller] of live) this.#live.set(name, controller)
      changed()
    }
  }

  /**
   * Reports whether this controller manages the agents of `host`. A live host manages its own agents. The agents of an
   * unreachable host, and those without a host, fall to the live host whose name sorts first.
   */
  isResponsibleFor(host: string | undefined): boolean {
    if (host !== undefined && this.#live.has(host)) return host === this.#options.host
    return [...this.#live.keys()].sort()[0] === this.#options.host
  }

  isUnreachable(host: string): boolean {
    if (this.#live.has(host)) this.#gone.delete(host)
    else this.#gone.add(host)
    return this.#gone.has(host)
  }

  /** Returns the open escalation about this host's agents. */
  escalationFor(host: string): string | undefined {
    return this.#escalations.get(host)
  }

  /** Whether any escalation is awaiting a decision. */
  get hasEscalations(): boolean {
    return this.#escalations.size > 0
  }

  /** Reports whether the host has agents but no live controller. */
  isLost(host: string): boolean {
    return !this.#live.has(host) && this.#agentsOn(host).length > 0
  }

  /**
   * Chooses a host for the agent, or returns undefined if none can run it. Choices made since the last `escalateLostHosts` are
   * taken into account.
   */
  choose(agent: ResolvedAgent): string | undefined {
    const { read } = this.#options.entries
    // Place no agent until every live host has recorded a sweep of its processes, because the agent may already be
    // running on one of those hosts.
    if ([...this.#live.keys()].some((host) => decodeSweep(read(recordedStatePrefix + runtimeKind(host))) === undefined))
      return undefined
    const placements = (this.#placements ??= [...this.#options.entries.keysUnder(agentPrefix)].flatMap((id) => {
      const host = this.#hostOf(id)
      return typeof host === 'string' ? [{ host }] : []
    }))
    const host = chooseHost(agent, placements, [...this.#live.values()])
    if (host !== undefined) placements.push({ host })
    return host
  }

  /** Escalates lost hosts, and returns the writes that the decisions call for. */
  async escalateLostHosts(): Promise<readonly ControllerWrite[]> {
    this.#placements = undefined
    const { space, owner, changed } = this.#options
    const writes: ControllerWrite[] = []
    for (const host of new Set([...this.#gone, ...this.#escalations.keys()])) {
      const agents = this.#agentsOn(host)
      const since = this.#lostSince(agents)
      const isDue = this.#gone.has(host) && this.isResponsibleFor(host) && Date.now() - since >= hostLostAfterMs
      const taskId = `${lostHostTaskName}/${host}/${since}`
      const names = listText(agents, maxNamedAgents)
      const text = `Host ${host} is unreachable. Wait for it, or move its agents?`
      const choices = {
        wait: `${names}: they stay, and resume when ${host} returns.`,
        move: `${names}: they start on other hosts without their volumes. If ${host} is still running them, customers get duplicate replies until it returns.`,
      }
      const { state, result } = (isDue && (await askOperator(space, taskId, text, choices, owner))) || {}
      const before = this.#escalations.get(host)
      if (state === 'escalated') this.#escalations.set(host, taskId)
      else this.#escalations.delete(host)
      if (before !== this.#escalations.get(host)) changed()
      // The operator decided to move the lost host's agents. Clear each agent's host, so that its next reconciliation
      // chooses a new one.
      if (result === 'move')
        for (const id of agents) writes.push([agentPrefix + id, 'set', { host: null }], ...abandonInstance(id, host))
    }
    return writes
  }

  /**
   * Returns when the host of these agents was lost. The time comes from the agents' recorded conditions rather than the
   * local clock, so that all controllers derive the same escalation id.
   */
  #lostSince(agents: readonly string[]): number {
    const times = agents.flatMap((id) => {
      const { Running } = parseConditions(this.#options.entries.read(conditionsPrefix + id))
      return Running?.reason === 'host_gone' ? [Running.since] : []
    })
    return Math.min(...times)
  }

  #agentsOn(host: string): readonly string[] {
    return [...this.#options.entries.keysUnder(agentPrefix)].filter((id) => this.#hostOf(id) === host)
  }

  #hostOf(id: string): unknown {
    return asFields(this.#options.entries.read(agentPrefix + id))['host']
  }
}

/**
 * Returns the writes that let an agent start elsewhere, without waiting for `host` to confirm that the agent has
 * stopped. If `host` returns, it stops its own instance of the agent.
 */
export function abandonInstance(id: string, host: string): readonly ControllerWrite[] {
  return [desiredStatePrefix, recordedStatePrefix].map((prefix) => [`${prefix}${runtimeKind(host)}/${id}`, 'delete'])
}
