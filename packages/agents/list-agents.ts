/**
 * Lists the agents of all spaces and their work, combining presence, tasks, reconciler findings and manifests. A caller
 * sees only what it could read from each source directly: presence requires read permission on the space, and a task or
 * a finding requires read permission on its entry.
 */
import { compareUtf8 } from '@skein/core/bytes'
import { agentPhase, phases, type Conditions } from './conditions.ts'
import { causeOf, type AgentEvidence, type Cause } from './diagnosis.ts'
import { idOfTask, type Difference } from '@skein/core/tasks'
import {
  existingTasksOf,
  hasPermission,
  isSpaceVisible,
  parseAgentLocation,
  requireSpaceVisible,
  type Caller,
  type Paging,
  type Service,
  type StoredEntry,
} from '@skein/core/plugin'
import { tryDecodeValue } from '@skein/core/msgpack'
import { asFields, asString, decodeCursor, encodeCursor } from '@skein/core/common'
import { agentEvidence, readControllerStatus, desiredKey } from './agent-records.ts'
import { agentKindsPrefix, parseResourceKey, readRecordedState } from '@skein/worker/reports'
import { agentStates, type AgentPage, type AgentState, type AgentView } from './agent-view.ts'

interface AgentQuery extends Paging {
  readonly space?: string
  readonly state?: AgentState
  readonly name?: string
}

/** What is known about an agent. */
interface AgentFacts {
  node?: string
  /** The node on which the agent was before it became unreachable. */
  lastNode?: string
  seenAt?: number
  task?: NonNullable<AgentView['task']>
  doing?: string | undefined
  tasks: number
  problem?: { readonly state: 'stuck' | 'offline'; readonly cause: string; readonly since?: number }
  /** The state derived from its manifest. */
  status?: Pick<AgentView, 'phase' | 'tenant' | 'plan' | 'cause' | 'since'>
}

/** The number of tasks read before yielding to other callers. Untuned: a few milliseconds of work. */
const readBatchSize = 50

export async function listAgents(service: Service, caller: Caller, query: AgentQuery): Promise<AgentPage> {
  const { space: only, state, name, limit = 100, cursor } = query
  const listing = ['a1', only ?? null, state ?? null, name ?? null]
  const after =
    cursor === undefined
      ? undefined
      : (decodeCursor(cursor, listing, 'number', 'string', 'string') as readonly [number, string, string])
  if (only !== undefined) requireSpaceVisible(caller, only)
  const names = service.spacesToReport(only)
  const all: AgentView[] = []
  for (const space of names.filter((name) => isSpaceVisible(caller, name))) {
    for (const [agent, facts] of await collectFacts(service, caller, space)) all.push(viewOf(agent, space, facts))
  }
  const counts = { stuck: 0, working: 0, idle: 0, unknown: 0, offline: 0 }
  for (const view of all) counts[view.state]++
  const rows = all
    .filter((view) => (state ?? view.state) === view.state && (name ?? view.agent) === view.agent)
    .map((view) => ({ view, position: [rankOf(view), view.space, view.agent] as const }))
    .filter(({ position }) => after === undefined || comparePositions(position, after) > 0)
    .sort((a, b) => comparePositions(a.position, b.position))
  const page = rows.slice(0, limit)
  const last = page.at(-1)
  return {
    agents: page.map(({ view }) => view),
    counts,
    cursor: last !== undefined && rows.length > limit ? encodeCursor(listing, ...last.position) : undefined,
  }
}

/** Sorts stuck agents first, then those with a manifest that are not ready. */
function rankOf({ state, phase }: AgentView): number {
  if (state === 'stuck' || phase === undefined) return agentStates.indexOf(state) * (phases.length + 1)
  return 1 + phases.indexOf(phase)
}

function comparePositions(a: readonly [number, string, string], b: readonly [number, string, string]): number {
  return a[0] - b[0] || compareUtf8(a[1], b[1]) || compareUtf8(a[2], b[2])
}

async function collectFacts(service: Service, caller: Caller, name: string): Promise<ReadonlyMap<string, AgentFacts>> {
  const { node } = service
  const agents = new Map<string, AgentFacts>()
  const factsOf = (agent: string): AgentFacts => {
    const facts = agents.get(agent) ?? { tasks: 0 }
    agents.set(agent, facts)
    return facts
  }
  const space = node.replica.find(name)
  if (space === undefined) return agents
  if (hasPermission(caller, 'read', name)) {
    for (const { agent, node: at, shownAt, value } of node.machine.present(space, node.now())) {
      const facts = factsOf(agent)
      // An agent may be present at several nodes. The latest heartbeat wins.
      if (shownAt < (facts.seenAt ?? 0)) continue
      facts.node = at
      facts.seenAt = shownAt
      facts.doing = asString(asFields(tryDecodeValue(value))['doing'])
    }
  }
  if (hasPermission(caller, 'read', name)) {
    for (const [[, of, agent = ''], where] of node.journal.all('agent')) {
      const { peer, goneMs } = parseAgentLocation(where)
      const isUnreachable = Number(node.journal.get('node', peer) ?? 0) < 0
      if (of !== name || agents.has(agent) || goneMs === undefined || !isUnreachable) continue
      const peerName = node.journal.get('name', peer)
      const cause = `was on ${typeof peerName === 'string' ? peerName : peer.slice(0, 8)}, which is unreachable`
      Object.assign(factsOf(agent), { lastNode: peer, problem: { state: 'offline', cause, since: goneMs } })
    }
  }
  let read = 0
  for await (const { key, by, title, since, seenAt, stuck } of (await existingTasksOf(service, name))?.running() ??
    []) {
    if (++read % readBatchSize === 0) await node.yieldToScheduler(caller.id)
    if (!hasPermission(caller, 'read', name, key)) continue
    const facts = factsOf(by)
    facts.tasks++
    facts.seenAt = Math.max(seenAt, facts.seenAt ?? 0)
    if (facts.task === undefined || since < facts.task.since) facts.task = { id: idOfTask(key), title, since }
    if (stuck !== undefined) facts.problem ??= { state: 'stuck', cause: `${idOfTask(key)}: ${stuck}`, since: seenAt }
  }
  for await (const { key, drift, isFound } of node.scans.entries(
    space,
    agentKindsPrefix,
    '',
    (entry) => {
      const { drift, observed } = readRecordedState(entry)
      return { key: entry.key, drift, isFound: Object.values(observed).some((resources) => resources.length > 0) }
    },
    caller.id,
  )) {
    const [, agent] = parseResourceKey(key)
    if (agent === undefined || !hasPermission(caller, 'read', name, key)) continue
    // Skip a process that carries no Skein tag (`unowned`), because it is not a known agent.
    if (drift.length > 0 && drift.every((difference) => difference.class === 'unowned')) continue
    const problem = problemOf(drift)
    if (!isFound && problem === undefined) continue
    const facts = factsOf(agent)
    if (problem !== undefined) facts.problem = problem
  }
  for await (const { agent, status, host, conditions } of listManagedAgents(service, caller, name)) {
    const facts = factsOf(agent)
    facts.status = status
    // Derive the agent's state from its `Running` condition. A controller watches the agent's process, so this works
    // even if the agent publishes no presence.
    const running = conditions.Running?.is
    const node = agents.get(`keeper@${host}`)?.node
    if (running === 'yes' && node !== undefined) facts.node ??= node
    if (running === 'no') facts.problem ??= { state: 'offline', cause: 'it is not running' }
  }
  return agents
}

export interface ManagedAgent {
  readonly agent: string
  readonly host: string | undefined
  readonly conditions: Conditions
  readonly cause: Cause | undefined
  readonly status: NonNullable<AgentFacts['status']>
}

/**
 * Lists the agents of a space that have manifests. With `isLastKnown`, their conditions are returned as recorded, even
 * if this node sees no controller's presence.
 */
export async function* listManagedAgents(
  { node }: Service,
  caller: Caller,
  name: string,
  isLastKnown: boolean = false,
): AsyncGenerator<ManagedAgent, void, void> {
  const prefix = desiredKey('agent', '')
  const space = node.space(name).as({ local: true })
  const controller = readControllerStatus(space)
  const now = isLastKnown ? { ...controller, hasController: true, hosts: undefined } : controller
  const read = ({ key }: StoredEntry): AgentEvidence | undefined =>
    hasPermission(caller, 'read', name, key) ? agentEvidence(space, key.slice(prefix.length), now) : undefined
  for await (const evidence of space.scan(prefix, '', read, caller.id)) {
    if (evidence === undefined) continue
    const { agent, tenant, plan, host } = evidence.agent
    const cause = causeOf(evidence)
    const phase = agentPhase(evidence)
    const since = phase === 'unknown' ? undefined : (cause?.since ?? evidence.conditions.Ready?.since)
    const about = { ...(cause !== undefined && { cause: cause.message }), ...(since !== undefined && { since }) }
    yield {
      agent,
      host,
      conditions: evidence.conditions,
      cause,
      status: { phase, tenant, plan, ...about },
    }
  }
}

/**
 * Returns the problem that a reconciler has found with an agent. Differences that are too recent to count as drift
 * (`lag`) are ignored.
 */
function problemOf(drift: readonly Difference[]): AgentFacts['problem'] {
  const find = (kind: Difference['class']): Difference | undefined =>
    drift.find(
      (difference) => difference.class === kind && difference.triage !== 'lag' && difference.adapter !== 'want',
    )
  const [stuck, missing] = [find('stuck'), find('missing')]
  if (stuck !== undefined) return { state: 'stuck', cause: stuck.reason, since: stuck.since }
  return missing && { state: 'offline', cause: missing.reason, since: missing.since }
}

function viewOf(
  agent: string,
  space: string,
  { problem, node, lastNode, seenAt, task, doing, tasks, status }: AgentFacts,
): AgentView {
  const isHere = node !== undefined
  // Ignore an `offline` finding if the agent is now present on a node or is running a task.
  const current = problem?.state === 'offline' && (isHere || task !== undefined) ? undefined : problem
  return {
    agent,
    space,
    state: current?.state ?? (task !== undefined ? 'working' : isHere ? 'idle' : 'unknown'),
    ...(current !== undefined && { cause: current.cause }),
    ...(current?.since !== undefined && { since: current.since }),
    ...status,
    ...(task !== undefined && { task }),
    ...(doing !== undefined && { doing }),
    ...(tasks > 1 && { tasks }),
    ...((node ?? lastNode) !== undefined && { node: node ?? lastNode }),
    ...(seenAt !== undefined && { seenAt }),
  }
}
