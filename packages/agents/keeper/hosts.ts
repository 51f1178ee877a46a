/** Tracks the hosts that run a controller, places agents on them, and escalates the loss of a host to an operator. */
import { SkeinError } from '../../../src/base/errors.ts'
import { listText } from '../../../src/base/readable.ts'
import { conditionsIn } from '../conditions.ts'
import { chooseHost, runtimeKind, type AgentHost } from '../parts.ts'
import type { FullAgent } from '../agent.ts'
import type { ClientSpace } from '../../client/space.ts'
import { fieldsIn, seenPrefix, sweepIn, wantPrefix } from '../../../src/tasks/drift/known.ts'
import { agentPrefix, conditionsPrefix, type ControllerWrite } from './agent-now.ts'
import { askOperator, lostHostTaskName } from './ask.ts'
import type { SpaceEntries } from './entries.ts'

interface HostOptions extends AgentHost {
  readonly space: ClientSpace
  readonly entries: SpaceEntries
  readonly owner: string | undefined
  /** Called when agents may need to be reconciled. */
  readonly changed: () => void
}

/**
 * How long a host must be unresponsive before it is escalated. From the design: a host often returns within this time,
 * as after an update.
 */
export const hostLostAfterMs = 600_000
/** Maximum number of agents that the escalation names. Untuned: one line. */
const maxNamedAgents = 5

export class Hosts {
  readonly #options: HostOptions
  readonly #live = new Map<string, AgentHost>()
  /** Hosts that may be running agents but currently have no controller. */
  readonly #gone = new Set<string>()
  /** For each host, the open escalation about its agents. */
  readonly #escalations = new Map<string, string>()
  /** The host of each agent that has one. */
  #placements: { readonly host: string }[] | undefined
  /** A host whose controller is of version 0.2, if there is one. */
  older: string | undefined
  readonly #discovered = Promise.withResolvers<void>()
  /** Resolves when the other hosts are known. */
  readonly areKnown: Promise<void> = this.#discovered.promise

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
    const { host, kind, space, changed } = this.#options
    // Controllers of version 0.2 publish no version.
    const own = { host, kind, since: Date.now(), version: 3 }
    const publishing = space.presence.keep({ keeper: own }, { signal })
    const present = new Map<string, typeof own>()
    for await (const event of space.presence.watch({ signal })) {
      if (event.kind === 'all') present.clear()
      for (const entry of event.kind === 'all' ? event.present : [event]) {
        // A managed agent could pose as a controller.
        if (this.#options.entries.read(agentPrefix + entry.agent) !== undefined) continue
        const {
          host: name,
          kind: runs,
          since,
          version,
        } = 'value' in entry ? fieldsIn(fieldsIn(entry.value)['keeper']) : {}
        const presenceKey = `${entry.agent} ${entry.node}`
        if (typeof name === 'string' && typeof runs === 'string')
          present.set(presenceKey, { host: name, kind: runs, since: Number(since), version: Number(version ?? 2) })
        else present.delete(presenceKey)
      }
      const starts = [...present.values()].flatMap((controller) => (controller.host === host ? [controller.since] : []))
      const isPublished = starts.includes(own.since)
      // On the same node, the newer of two controllers replaces the other's presence.
      if (isPublished ? Math.min(...starts) < own.since : Math.max(...starts) > own.since) {
        throw new SkeinError('invalid_argument', `another keeper has the name ${host}: set agents.host`)
      }
      if (!isPublished) continue
      this.older = [...present.values()].find(({ version }) => version < own.version)?.host
      this.#discovered.resolve()
      const live = new Map([own, ...present.values()].map((controller) => [controller.host, controller]))
      const isSame = live.size === this.#live.size && [...live.keys()].every((name) => this.#live.has(name))
      if (isSame) continue
      this.#live.clear()
      for (const [name, controller] of live) this.#live.set(name, controller)
      changed()
    }
    await publishing
  }

  /** Reports whether this controller is responsible for a host's agents. */
  isMine(host: string | undefined): boolean {
    if (host !== undefined && this.#live.has(host)) return host === this.#options.host
    return [...this.#live.keys()].sort()[0] === this.#options.host
  }

  isGone(host: string): boolean {
    if (this.#live.has(host)) this.#gone.delete(host)
    else this.#gone.add(host)
    return this.#gone.has(host)
  }

  /** Returns the open escalation about this host's agents. */
  questionAbout(host: string): string | undefined {
    return this.#escalations.get(host)
  }

  /** Whether any escalation is awaiting a decision. */
  get isAsking(): boolean {
    return this.#escalations.size > 0
  }

  /** Reports whether the host has agents but no live controller. */
  isLost(host: string): boolean {
    return !this.#live.has(host) && this.#agentsOn(host).length > 0
  }

  /**
   * Chooses a host for the agent, or returns undefined if none can run it. Choices made since the last `settle` are
   * taken into account.
   */
  choose(agent: FullAgent): string | undefined {
    const { read } = this.#options.entries
    // The agent may already be running on a host that has not been swept yet.
    if ([...this.#live.keys()].some((host) => sweepIn(read(seenPrefix + runtimeKind(host))) === undefined))
      return undefined
    const placements = (this.#placements ??= [...this.#options.entries.below(agentPrefix)].flatMap((id) => {
      const host = this.#hostOf(id)
      return typeof host === 'string' ? [{ host }] : []
    }))
    const host = chooseHost(agent, placements, [...this.#live.values()])
    if (host !== undefined) placements.push({ host })
    return host
  }

  /** Escalates lost hosts, and returns the writes that the decisions call for. */
  async settle(): Promise<readonly ControllerWrite[]> {
    this.#placements = undefined
    const { space, owner, changed } = this.#options
    const writes: ControllerWrite[] = []
    for (const host of new Set([...this.#gone, ...this.#escalations.keys()])) {
      const agents = this.#agentsOn(host)
      const since = this.#lostSince(agents)
      const isDue = this.#gone.has(host) && this.isMine(host) && Date.now() - since >= hostLostAfterMs
      const question = `${lostHostTaskName}/${host}/${since}`
      const names = listText(agents, maxNamedAgents)
      const text = `${host} gives no sign of life. Wait for it, or move its agents?`
      const answers = {
        wait: `${names}: they stay, and go on when ${host} is back.`,
        move: `${names}: they start on other hosts without their volumes. If ${host} still runs them, customers get two answers until it is back.`,
      }
      const { state, result } = (isDue && (await askOperator(space, question, text, answers, owner))) || {}
      const before = this.#escalations.get(host)
      if (state === 'asking') this.#escalations.set(host, question)
      else this.#escalations.delete(host)
      if (before !== this.#escalations.get(host)) changed()
      // The next reconciliation of each agent chooses a new host.
      if (result === 'move')
        for (const id of agents) writes.push([agentPrefix + id, 'set', { host: null }], ...leaveBehind(id, host))
    }
    return writes
  }

  /** Returns when the host was lost. It uses the recorded time, so that all controllers raise the same escalation. */
  #lostSince(agents: readonly string[]): number {
    const times = agents.flatMap((id) => {
      const { Running } = conditionsIn(this.#options.entries.read(conditionsPrefix + id))
      return Running?.reason === 'host_gone' ? [Running.since] : []
    })
    return Math.min(...times)
  }

  #agentsOn(host: string): readonly string[] {
    return [...this.#options.entries.below(agentPrefix)].filter((id) => this.#hostOf(id) === host)
  }

  #hostOf(id: string): unknown {
    return fieldsIn(this.#options.entries.read(agentPrefix + id))['host']
  }
}

/**
 * Returns the writes that let the agent start elsewhere without confirmation from this host. The host stops its copy
 * when it returns.
 */
export function leaveBehind(id: string, host: string): readonly ControllerWrite[] {
  return [wantPrefix, seenPrefix].map((prefix) => [`${prefix}${runtimeKind(host)}/${id}`, 'delete'])
}
