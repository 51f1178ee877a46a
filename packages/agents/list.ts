/**
 * Lists the agents of all spaces and their work, combining presence, tasks, reconciler findings and manifests. A caller
 * sees only what each source would show it: presence requires read permission on the space, and a task or a finding
 * requires it on the entry.
 */
import { compareUtf8 } from '../../src/base/bytes.ts'
import { agentPhase, phases, type Conditions } from './conditions.ts'
import { causeOf, type AgentEvidence, type Cause } from './why.ts'
import type { Difference } from '../../src/tasks/drift/difference.ts'
import type { StoredEntry } from '../../src/replica/entry.ts'
import { tryDecodeValue } from '../../src/base/msgpack.ts'
import { asFields } from '../../src/base/value.ts'
import { idOfTask } from '../../src/tasks/task.ts'
import { hasPermission, isSpaceVisible, requireSpaceVisible, type Caller } from '../../src/service/access-rights.ts'
import { agentEvidence, readControllerStatus, desiredKey } from './agent-records.ts'
import { parseAgentLocation } from '../../src/node/journal.ts'
import { agentKindsPrefix, readRecordedState, parseResourceKey } from '../world/report.ts'
import { agentStates, type AgentPage, type AgentState, type AgentView } from './agent-view.ts'
import { encodeCursor, decodeCursor } from '../../src/base/json.ts'
import type { Paging, Service } from '../../src/service/service.ts'
import { existingTasksOf } from '../../src/service/tasks-in.ts'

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
  trouble?: { readonly state: 'stuck' | 'away'; readonly cause: string; readonly since?: number }
  /** The state derived from its manifest. */
  file?: Pick<AgentView, 'phase' | 'tenant' | 'plan' | 'cause' | 'since'>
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
  const names = only === undefined ? service.node.replica.spaces.map(({ name }) => name) : [service.known(only).name]
  const all: AgentView[] = []
  for (const space of names.filter((name) => isSpaceVisible(caller, name))) {
    for (const [agent, facts] of await collectFacts(service, caller, space)) all.push(viewOf(agent, space, facts))
  }
  const counts = { stuck: 0, working: 0, idle: 0, unknown: 0, away: 0 }
  for (const view of all) counts[view.state]++
  const rows = all
    .filter((view) => (state ?? view.state) === view.state && (name ?? view.agent) === view.agent)
    .map((one) => ({ one, place: [rankOf(one), one.space, one.agent] as const }))
    .filter(({ place }) => after === undefined || comparePositions(place, after) > 0)
    .sort((a, b) => comparePositions(a.place, b.place))
  const page = rows.slice(0, limit)
  const last = page.at(-1)
  return {
    agents: page.map(({ one }) => one),
    counts,
    cursor: last !== undefined && rows.length > limit ? encodeCursor(listing, ...last.place) : undefined,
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
      facts.doing = describeActivity(tryDecodeValue(value))
    }
  }
  if (hasPermission(caller, 'read', name)) {
    for (const [[, of, agent = ''], where] of node.journal.all('agent')) {
      const { peer, goneMs } = parseAgentLocation(where)
      const isAway = Number(node.journal.get('node', peer) ?? 0) < 0
      if (of !== name || agents.has(agent) || (goneMs !== undefined && !isAway)) continue
      const facts = factsOf(agent)
      if (goneMs === undefined) facts.node = peer
      else {
        const peerName = node.journal.get('name', peer)
        const cause = `was on ${typeof peerName === 'string' ? peerName : peer.slice(0, 8)}, which is away`
        Object.assign(facts, { lastNode: peer, trouble: { state: 'away', cause, since: goneMs } })
      }
    }
  }
  let read = 0
  for await (const { key, by, title, since, seenAt, stuck } of (await existingTasksOf(service, name))?.running() ??
    []) {
    if (++read % readBatchSize === 0) await node.mayWorkLong(caller.id)
    if (!hasPermission(caller, 'read', name, key)) continue
    const facts = factsOf(by)
    facts.tasks++
    facts.seenAt = Math.max(seenAt, facts.seenAt ?? 0)
    if (facts.task === undefined || since < facts.task.since) facts.task = { id: idOfTask(key), title, since }
    if (stuck !== undefined) facts.trouble ??= { state: 'stuck', cause: `${idOfTask(key)}: ${stuck}`, since: seenAt }
  }
  for await (const { key, drift, isFound } of node.scans.entries(
    space,
    agentKindsPrefix,
    '',
    (entry) => {
      const { drift, looks } = readRecordedState(entry)
      return { key: entry.key, drift, isFound: Object.values(looks).some((resources) => resources.length > 0) }
    },
    caller.id,
  )) {
    const [, agent] = parseResourceKey(key)
    if (agent === undefined || !hasPermission(caller, 'read', name, key)) continue
    // An untagged process is not a known agent.
    if (drift.length > 0 && drift.every((difference) => difference.class === 'unowned')) continue
    const trouble = problemOf(drift)
    if (!isFound && trouble === undefined) continue
    const facts = factsOf(agent)
    if (trouble !== undefined) facts.trouble = trouble
  }
  for await (const { agent, file, host, conditions } of listManagedAgents(service, caller, name)) {
    const facts = factsOf(agent)
    facts.file = file
    // A controller watches the process, so the agent need not publish presence itself.
    const running = conditions.Running?.is
    const node = agents.get(`keeper@${host}`)?.node
    if (running === 'yes' && node !== undefined) facts.node ??= node
    if (running === 'no') facts.trouble ??= { state: 'away', cause: 'it does not run' }
  }
  return agents
}

/** The number of a coding agent's files that are shown. */
const maxFilesShown = 2

function describeActivity(value: unknown): string | undefined {
  const { doing, branch, files } = asFields(value)
  if (typeof doing === 'string') return doing
  const last = Object.keys(asFields(files)).slice(-maxFilesShown)
  return typeof branch === 'string' ? [`branch ${branch}`, ...last].join(', ') : undefined
}

export interface ManagedAgent {
  readonly agent: string
  readonly host: string | undefined
  readonly conditions: Conditions
  readonly cause: Cause | undefined
  readonly file: NonNullable<AgentFacts['file']>
}

/**
 * Lists the agents of a space that have manifests. `isKept` assumes that controllers may be running even if this node
 * does not see them.
 */
export async function* listManagedAgents(
  { node }: Service,
  caller: Caller,
  name: string,
  isKept: boolean = node.isEarlier,
): AsyncGenerator<ManagedAgent, void, void> {
  const prefix = desiredKey('agent', '')
  const space = node.space(name)
  const controller = readControllerStatus(space)
  const now = { ...controller, isKept: controller.isKept || isKept }
  const read = ({ key }: StoredEntry): AgentEvidence | undefined =>
    hasPermission(caller, 'read', name, key) ? agentEvidence(space, key.slice(prefix.length), now) : undefined
  for await (const evidence of space.scan(prefix, '', read, caller.id)) {
    if (evidence === undefined) continue
    const { agent, tenant, plan, host } = evidence.agent
    const cause = causeOf(evidence)
    const since = cause?.since ?? evidence.conditions.Ready?.since
    const about = { ...(cause !== undefined && { cause: cause.says }), ...(since !== undefined && { since }) }
    yield {
      agent,
      host,
      conditions: evidence.conditions,
      cause,
      file: { phase: agentPhase(evidence), tenant, plan, ...about },
    }
  }
}

/** Returns the problem that a reconciler has found, ignoring lag. */
function problemOf(drift: readonly Difference[]): AgentFacts['trouble'] {
  const find = (kind: Difference['class']): Difference | undefined =>
    drift.find((difference) => difference.class === kind && difference.triage !== 'lag' && difference.system !== 'want')
  const [stuck, missing] = [find('stuck'), find('missing')]
  if (stuck !== undefined) return { state: 'stuck', cause: stuck.why, since: stuck.since }
  return missing && { state: 'away', cause: missing.why, since: missing.since }
}

function viewOf(
  agent: string,
  space: string,
  { trouble, node, lastNode, seenAt, task, doing, tasks, file }: AgentFacts,
): AgentView {
  const isHere = node !== undefined
  // Ignore an agent's absence at the last observation if it has sent a heartbeat since.
  const problem = trouble?.state === 'away' && (isHere || task !== undefined) ? undefined : trouble
  return {
    agent,
    space,
    state: problem?.state ?? (task !== undefined ? 'working' : isHere ? 'idle' : 'unknown'),
    ...(problem !== undefined && { cause: problem.cause }),
    ...(problem?.since !== undefined && { since: problem.since }),
    ...file,
    ...(task !== undefined && { task }),
    ...(doing !== undefined && { doing }),
    ...(tasks > 1 && { tasks }),
    ...((node ?? lastNode) !== undefined && { node: node ?? lastNode }),
    ...(seenAt !== undefined && { seenAt }),
  }
}
