/**
 * Builds the health report: the fleet's current problems, most severe first. The console, the CLI, the metrics and the
 * alerts all use this list. Each root cause is reported once, at the severity of its worst effect.
 */
import {
  capitalize,
  desiredKey,
  isServing,
  listCustomers,
  listManagedAgents,
  parseRollout,
  readControllerStatus,
  recordOf,
  revertsAt,
  type ManagedAgent,
} from '@skein/agents/status'
import { paymentsPrefix } from '@skein/agents'
import { asList, countText, durationText, listText, valueText } from '@skein/core/common'
import { driftText, forecastExhaustion } from './event-text-and-forecasts.ts'
import type { Conflict } from '@skein/core'
import {
  auditHead,
  clockProblem,
  diskProblem,
  existingTasksOf,
  hasPermission,
  isSpaceVisible,
  localNodeProblems,
  needsHumanDecision,
  type Caller,
  type HealthChecks,
  type NodeProblem,
  type PeerView,
  type Plugin,
  type Service,
} from '@skein/core/plugin'
import { desiredStatePrefix, isSystemTaskId, recordedStatePrefix } from '@skein/core/tasks'
import { commandText, findOutage, isExpected, isReachable, outageText, reclaimBudgetAction } from '@skein/core/views'
import type { health } from './operations.ts'
import type { ValueOf } from '@skein/core/schema'
import { toTimeSeries, tasksByBudget } from './timeline.ts'

/** The kinds of problem, most severe first. */
export const problemKinds = [
  'isolated',
  'controller',
  'customer',
  'duplicate',
  'data_loss',
  'disk',
  'clock',
  'redundancy',
  'node',
  'lag',
  'rollout',
  'tasks',
  'decision',
  'budget',
  'drift',
  'maintenance',
] as const

type Redundancy = ReturnType<Service['node']['holders']['redundancy']>

export type Health = ValueOf<typeof health>
export type HealthProblem = Health['problems'][number]

const hourMs = 3_600_000
/**
 * An agent that has been starting for longer than this is reported as down. Untuned: even pulling a large image takes
 * less time.
 */
const slowStartMs = hourMs / 12
/** The target for the p99 of the replication lag. The metrics page and the alert `SkeinReplicationLag` state it too. */
export const lagTargetMs = 1_000
/**
 * Lag is a problem once it has exceeded its target in this many consecutive periods. One burst of old changes, as after
 * an outage, spans at most two. Untuned.
 */
const lagPeriods = 3
const lagPeriodMs = 20_000
/** How long before its expiry a certificate should be renewed. */
const renewMs = 7 * 24 * hourMs
/**
 * Agents that are down for the same reason, such as `start_fails`, are normally reported as one problem per error
 * message. If there are more distinct messages than this, all these agents are reported as one problem.
 */
const maxDistinctCauses = 3
/**
 * Stranded rights are a problem from this fraction of a budget's remainder on. Below it, every killed job that held one
 * unit would raise an alert. Untuned.
 */
const minStrandedFraction = 0.01
/** Maximum number of spaces that one problem names. */
const maxNamedSpaces = 20
/** Limits the problems of each kind, so that a thousand empty budgets do not hide an expiring certificate. */
const maxProblemsPerKind = 20

/** Creates a problem. By default it requires action by an operator. */
function createProblem(
  kind: HealthProblem['kind'],
  [summary, detail, remedy]: readonly [summary: string, detail: string, remedy: string],
  page: readonly string[],
  overrides: Partial<HealthProblem> = {},
): HealthProblem {
  return { kind, summary, detail, remedy, selfHealing: false, count: 1, page, ...overrides }
}

/**
 * Limits the CPU time spent on health reports. A report that took at least `slowMs` to build is cached for
 * `cacheFactor` times its build time, so building takes about a fifth of one CPU. Untuned: meant for a fleet with a
 * thousand open escalations.
 */
const slowMs = 250
const cacheFactor = 4
/** A report may also be slow because the host stalled, which must not hide new problems for minutes. */
const maxCacheMs = 5_000
const reportCache = new WeakMap<Service, Map<string, Promise<Health>>>()

/** Returns the health report. Callers with the same permissions share a report that is in progress or cached. */
export function getHealthReport(service: Service, caller: Caller): Promise<Health> {
  const reports = reportCache.get(service) ?? new Map<string, Promise<Health>>()
  reportCache.set(service, reports)
  const permissions = JSON.stringify(caller.grants ?? 'all')
  const cached = reports.get(permissions)
  if (cached !== undefined) return cached
  const startMs = performance.now()
  const evict = (): void => void reports.delete(permissions)
  const report = buildReport(service, caller).finally(() => {
    const tookMs = performance.now() - startMs
    if (tookMs < slowMs) evict()
    else setTimeout(evict, Math.min(cacheFactor * tookMs, maxCacheMs)).unref()
  })
  reports.set(permissions, report)
  return report
}

async function buildReport(service: Service, caller: Caller): Promise<Health> {
  const { node } = service
  const now = node.now()
  // A space in its first catch-up cannot be read yet, and must not hide the report that says why.
  const isReadable = (name: string): boolean => isSpaceVisible(caller, name) && !node.firstCatchUp.isUnderWay(name)
  const spaces = node.replica.spaces.flatMap(({ name }) => (isReadable(name) ? [name] : []))
  const plugins: readonly Plugin[] = node.plugins
  const checks = await Promise.all(plugins.flatMap((plugin) => plugin.loadHealthChecks?.() ?? []))
  const peers = await service.fleet.peers()
  const redundancy = node.isPointInTime ? { unavailable: [], single: [] } : node.holders.redundancy()
  const fleet = fleetProblems(service, peers, redundancy)
  const isIsolated = fleet.some(({ kind }) => kind === 'isolated')
  const agents = (await Promise.all(spaces.map((space) => listActiveAgents(service, caller, space, isIsolated)))).flat()
  // Collect the agents that are down. If this node is isolated, leave out agents on hosts that it cannot reach, because
  // it cannot know whether they are running.
  const down = agents.filter((agent) => isDown(agent, now) && !(isIsolated && isLost(agent)))
  const unserved = (await Promise.all(spaces.map((space) => unservedCustomerProblems(service, caller, space)))).flat()
  const uncontrolled = spaces.map((space) => missingControllerProblems(service, caller, space, agents, isIsolated))
  const reported = down.filter(({ cause }) => cause?.reason !== 'no_controller')
  const customerProblems = [...downAgentProblems(reported), ...unserved]
  const waiting = (await Array.fromAsync(service.conflicts.open(caller))).filter(needsHumanDecision)
  const problems = [
    ...(await Promise.all(uncontrolled)).flat(),
    ...customerProblems,
    ...fleet,
    ...(isIsolated ? [] : outageProblems(service, peers, customerProblems, redundancy)),
    ...redundancyProblems(service, caller, redundancy, isIsolated),
    ...lagProblems(service),
    ...(await Promise.all(spaces.map((space) => rolloutProblems(service, caller, space)))).flat(),
    ...conflictProblems(waiting, down),
    ...agents.filter(({ conditions }) => conditions.Running?.reason === 'copy').map(duplicateAgentProblem),
    ...refusedRuntimeProblems(agents),
    ...(await taskAndResourceProblems(service, caller, down)),
    ...(await Promise.all(spaces.map((space) => unhandledTaskProblems(service, caller, space, down, checks)))).flat(),
    ...(await budgetRightsProblems(service, caller)),
    ...deadlineProblems(service),
    ...retentionProblems(service, spaces),
    ...spaces.flatMap((space) => checks.flatMap((check) => check.problems?.(service, caller, space) ?? [])),
  ].toSorted(bySeverity)
  const countTenants = (group: readonly Agent[]): number =>
    new Set(group.map(({ status }) => status.tenant)).size + unserved.reduce((sum, { count }) => sum + count, 0)
  const [total, affected] = [countTenants(agents), countTenants(down)]
  const headline = summarize(problems, affected)
  return {
    node: service.nameOf(node.id),
    now,
    ...headline,
    customers: total,
    affected,
    decisions: waiting.length,
    screens: await screensFor(service, caller, spaces, checks),
    problems: [...Map.groupBy(problems, ({ kind }) => kind).values()].flatMap((group) =>
      group.slice(0, maxProblemsPerKind),
    ),
  }
}

/**
 * Orders problems by kind. Within a kind: those that need an operator first, then the most customers, then the oldest.
 */
function bySeverity(a: HealthProblem, b: HealthProblem): number {
  const byKind = problemKinds.indexOf(a.kind) - problemKinds.indexOf(b.kind)
  const bySize = Number(a.selfHealing) - Number(b.selfHealing) || b.count - a.count
  return byKind || bySize || (a.since ?? Infinity) - (b.since ?? Infinity)
}

/** Builds the report's headline. `affected` is the number of customers without a working agent. */
function summarize(problems: readonly HealthProblem[], affected: number): Pick<Health, 'summary' | 'detail'> {
  const [first, second] = problems.filter(({ kind }) => kind !== 'customer')
  const customers = `${countText(affected, 'customer')} ${affected === 1 ? 'has' : 'have'} no working agent`
  const also = (problem: HealthProblem | undefined): string =>
    problem === undefined ? '' : ` Also: ${problem.summary}.`
  if (first?.kind === 'isolated') {
    const lastKnown = affected === 0 ? '' : `According to its last known state, ${customers}.`
    return {
      summary: first.summary,
      detail: (lastKnown + also(second?.kind === 'controller' ? second : undefined)).trim(),
    }
  }
  if (first?.kind === 'controller') return { summary: first.summary, detail: first.detail + also(second) }
  if (affected === 0) return { summary: first?.summary ?? 'No problems', detail: also(second).trim() }
  const needingOperator = problems.reduce(
    (sum, { kind, selfHealing, count }) => sum + (kind === 'customer' && !selfHealing ? count : 0),
    0,
  )
  const needs =
    needingOperator === 0
      ? 'Recovery is automatic.'
      : needingOperator < affected
        ? `Action is required for ${needingOperator} of them.`
        : 'Action is required.'
  return { summary: customers, detail: needs + also(first) }
}

// --- nodes ------------------------------------------------------------------------------------------------------

const unreachableText = (host: string): string => `${host} is unreachable`

function nodeProblem(id: string, problem: NodeProblem): HealthProblem {
  return { ...problem, count: 1, page: ['node', id] }
}

function fleetProblems(
  service: Service,
  allPeers: readonly PeerView[],
  redundancy: Redundancy,
): readonly HealthProblem[] {
  const { node } = service
  const name = service.nameOf(node.id)
  const peers = allPeers.filter((peer) => peer.aheadMs !== undefined || isExpected(peer))
  const unreachable = peers.filter((peer) => !isReachable(peer) && peer.aheadMs === undefined)
  const sinceOf = (group: readonly PeerView[]): Partial<HealthProblem> => {
    const silencesMs = group.flatMap(({ lastSeenAgoMs }) => lastSeenAgoMs ?? [])
    return silencesMs.length === 0 ? {} : { since: node.now() - Math.min(...silencesMs) }
  }
  const own = localNodeProblems(service).map((problem) => nodeProblem(node.id, problem))
  const tampering = node.driver.tampering.report(node.now())
  if (tampering !== undefined) {
    const peerNames = listText(tampering.nodes.map((id) => service.nameOf(id)))
    const summary = `Traffic between ${name} and ${peerNames} is being altered`
    const detail = `${countText(tampering.failures, 'link')} ended with an invalid message in the last hour. No such message was accepted.`
    const remedy = 'Look for an attacker, a proxy or faulty hardware on the network path.'
    own.push(createProblem('node', [summary, detail, remedy], ['node', node.id], { since: tampering.sinceMs }))
  }
  // Report this node as isolated if it reaches no peer. A peer that is rejected for clock skew does not count as
  // reachable, because it does not prove that the network works.
  if (unreachable.length > 0 && !peers.some(isReachable)) {
    const detail = `The peers are down, or beyond a partition. Its view of ${listText(peers.map((peer) => service.nameOf(peer.node)))} may be stale.`
    const remedy = `Check its network, and whether the peers are running.${forgetHint(unreachable, redundancy)}`
    own.push(createProblem('isolated', [`${name} cannot reach any peer`, detail, remedy], ['fleet'], sinceOf(peers)))
    unreachable.length = 0
  }
  const others = peers.flatMap((peer): readonly HealthProblem[] => {
    const { node: id, problem: state, aheadMs, missing } = peer
    const peerName = service.nameOf(id)
    if (state !== undefined && isReachable(peer)) return [nodeProblem(id, diskProblem(peerName, state))]
    // Report a peer's clock skew only if this node has not concluded that its own clock is wrong. It concludes that
    // when most peers agree with each other but not with this node.
    if (aheadMs !== undefined)
      return own.some(({ kind }) => kind === 'clock') ? [] : [nodeProblem(id, clockProblem(peerName, aheadMs))]
    if (!unreachable.includes(peer) || missing.locally === 0) return []
    const only = `${countText(missing.locally, 'change')} ${missing.locally === 1 ? 'exists' : 'exist'} only on ${peerName}`
    const detail = `${unreachableText(peerName)} (down, or a partition).`
    const remedy = 'Check the network, or restart it. Do not delete its data.'
    return [createProblem('data_loss', [only, detail, remedy], ['node', id], sinceOf([peer]))]
  })
  return [...own, ...others]
}

/**
 * Reports all unreachable peers as one problem, because a partition would be their common cause. A single peer is omitted
 * if it is already reported as something more severe: as the host of agents that are down, or as the only replica of some
 * changes.
 */
function outageProblems(
  service: Service,
  peers: readonly PeerView[],
  customerProblems: readonly HealthProblem[],
  redundancy: Redundancy,
): readonly HealthProblem[] {
  // A peer that is rejected for clock skew is known to be running, and has its own problem.
  const outage = findOutage(peers.map((peer) => (peer.aheadMs === undefined ? peer : { ...peer, linked: true })))
  const isReported = ({ node, missing }: PeerView): boolean =>
    missing.locally > 0 || customerProblems.some(({ summary }) => summary === unreachableText(service.nameOf(node)))
  if (outage === undefined || (outage.members.length === 1 && outage.members.every(isReported))) return []
  const { members, fleetSize, forMs } = outage
  const names = listText(members.map(({ node }) => service.nameOf(node)).sort())
  const detail = `No contact with ${names}. Writes on either side merge when contact resumes.`
  const remedy = `Check the network, and whether the nodes are running.${forgetHint(members, redundancy)}`
  const since = forMs === undefined ? {} : { since: service.node.now() - forMs }
  return [createProblem('node', [outageText(members.length, fleetSize), detail, remedy], ['fleet'], since)]
}

/** Suggests forgetting an unreachable member, but never one that has the only copy of a space or of a change. */
function forgetHint(unreachable: readonly PeerView[], { unavailable }: Redundancy): string {
  const lastHolders = new Set(unavailable.flatMap(({ holders }) => holders))
  const member = unreachable.find(({ node, missing }) => missing.locally === 0 && !lastHolders.has(node))
  if (member === undefined) return ''
  return ` If ${member.name ?? member.node} is permanently gone: \`skein peers forget ${member.node}\``
}

/** Reports the spaces that have no live holder, and those that have one. The latter is implied by isolation. */
function redundancyProblems(
  service: Service,
  caller: Caller,
  { unavailable, single }: Redundancy,
  isIsolated: boolean,
): readonly HealthProblem[] {
  const report = (
    kind: HealthProblem['kind'],
    all: Redundancy['single'],
    [condition, place, remedy]: readonly [condition: string, place: string, remedy: string],
  ): readonly HealthProblem[] => {
    const spaces = all.filter(({ space }) => isSpaceVisible(caller, space))
    const count = spaces.length
    if (count === 0) return []
    const hosts = [...new Set(spaces.flatMap(({ holders }) => holders))].map((node) => service.nameOf(node))
    const summary = `${countText(count, 'space')} ${count === 1 ? 'has' : 'have'} ${condition}`
    const names = listText(spaces.map(({ space }) => space).sort(), maxNamedSpaces)
    const detail = `${names} ${count === 1 ? 'is' : 'are'} ${place} ${listText(hosts.sort())}.`
    return [createProblem(kind, [summary, detail, remedy], ['fleet'], { count })]
  }
  return [
    ...report('data_loss', unavailable, [
      'no live holder',
      'only on the unreachable',
      'Bring a holder back, and do not delete its data. If its disk is lost, recover the spaces from a backup.',
    ]),
    ...report('redundancy', isIsolated ? [] : single, [
      'only one live holder',
      'live only on',
      'Start the other holders, or add the spaces to `--spaces` of another host.',
    ]),
  ]
}

/** Reports replication lag that stays above its target: changes that do not arrive, or that keep arriving late. */
function lagProblems(service: Service): readonly HealthProblem[] {
  const { node } = service
  const name = service.nameOf(node.id)
  const detail = `It serves stale reads. The target for the replication lag is ${durationText(lagTargetMs)}.`
  const report = (summary: string, remedy: string): readonly HealthProblem[] => [
    createProblem('lag', [summary, detail, remedy], ['node', node.id]),
  ]
  const { gaps, lagMs } = node.fleet.health()
  if (lagMs > lagPeriods * lagPeriodMs) {
    const summary = `${name} has been missing ${countText(gaps, 'change')} for ${durationText(lagMs)}`
    return report(summary, 'Check its network and disk, and start the node that has these changes.')
  }
  const p99sMs = Array.from(
    { length: lagPeriods },
    (_, period) => node.writeLatency.arrival.total(node.now() - period * lagPeriodMs, lagPeriodMs)?.p99Ms ?? 0,
  )
  const p99Ms = Math.min(...p99sMs)
  if (p99Ms <= lagTargetMs) return []
  const summary = `Changes take ${durationText(p99Ms)} to reach ${name} (p99)`
  return report(summary, 'Look for an overloaded network, disk or CPU, and check that the clocks agree.')
}

// --- customers --------------------------------------------------------------------------------------------------

interface Agent extends ManagedAgent {
  readonly space: string
  /** The time at which the rollout will automatically revert the agent to its previous plan, if a rollback is due. */
  readonly rollbackAt: number | undefined
}

/**
 * An agent in one of these phases is not expected to serve a customer: it is being deleted, was stopped by an operator,
 * or is not paid for.
 */
const inactivePhases: readonly unknown[] = ['deleting', 'stopped', 'unpaid']

async function listActiveAgents(
  service: Service,
  caller: Caller,
  space: string,
  isIsolated: boolean,
): Promise<readonly Agent[]> {
  const plan = (id = ''): unknown => recordOf(service.node.space(space).as({ local: true }), desiredKey('plan', id))
  const all = await Array.fromAsync(listManagedAgents(service, caller, space, isIsolated))
  return all
    .filter(({ status }) => !inactivePhases.includes(status.phase))
    .map((agent) => ({
      ...agent,
      space,
      rollbackAt: revertsAt(agent.agent, plan(agent.status.plan), agent.conditions),
    }))
}

const isLost = ({ conditions: { Running } }: Agent): boolean =>
  Running?.reason === 'host_gone' || Running?.reason === 'moving'

/**
 * Reports a space that has agents, or a plan that provisions them, but no controller. The controller is what reports
 * on agents, so none of their own problems can be seen.
 */
async function missingControllerProblems(
  { node }: Service,
  caller: Caller,
  name: string,
  allAgents: readonly Agent[],
  isIsolated: boolean,
): Promise<readonly HealthProblem[]> {
  const space = node.space(name).as({ local: true })
  if (node.isPointInTime || readControllerStatus(space).hasController) return []
  const agents = allAgents.filter((agent) => agent.space === name)
  const plans = await Array.fromAsync(space.scan(desiredKey('plan', ''), '', ({ key }) => key, caller.id))
  const isSelling = plans.some((key) => hasPermission(caller, 'read', name, key) && 'hire' in recordOf(space, key))
  if (agents.length === 0 && !isSelling) return []
  const unknown = agents.length === 0 ? '' : `The state of ${countText(agents.length, 'agent')} is unknown. `
  // An isolated node cannot tell whether a controller runs on another host.
  const texts = [
    `No controller is ${isIsolated ? 'reachable' : 'running'} for space ${name}`,
    `${unknown}Nothing is started, repaired or provisioned${isIsolated ? ', unless one runs beyond the partition' : ''}.`,
    isIsolated
      ? 'Restore contact with the peers, and check that a controller runs on one of them.'
      : 'Run `skein up` with a section `agents` in skein.yaml. If it is running, its log says why the controller exits.',
  ] as const
  return [createProblem('controller', texts, ['agents'], { count: Math.max(1, agents.length), space: name })]
}

function isDown({ conditions, cause, status: { phase, since = 0 } }: Agent, nowMs: number): boolean {
  if (phase === 'ready' || cause === undefined || cause.reason === 'paused' || isServing(conditions)) return false
  return phase !== 'starting' || cause.remedy !== undefined || nowMs - since > slowStartMs
}

/**
 * Reports agents that are down. Agents with the same reason and error message share one problem. If one reason has more
 * than `maxDistinctCauses` messages, all agents with that reason share one problem.
 */
function downAgentProblems(down: readonly Agent[]): readonly HealthProblem[] {
  const byReason = Map.groupBy(down, (agent) =>
    isLost(agent) ? unreachableText(agent.host ?? '') : (agent.cause?.reason ?? ''),
  )
  return [...byReason].flatMap(([reason, all]) => {
    const causes = [...Map.groupBy(all, ({ cause }) => cause?.message).values()]
    return (causes.length > maxDistinctCauses ? [all] : causes).map((group) =>
      problemForCause(reason, group as [Agent, ...Agent[]]),
    )
  })
}

function problemForCause(reason: string, group: readonly [Agent, ...Agent[]]): HealthProblem {
  const [{ agent, space, cause: { message: evidence, next, remedy } = { message: '', next: '', remedy: undefined } }] =
    group
  const isOne = group.length === 1
  const subject = isOne ? agent : `${group.length} agents`
  const titles: Readonly<Record<string, string>> = {
    escalated: `${subject} ${isOne ? 'awaits' : 'await'} a decision`,
    no_key: 'No usable model key',
    no_tokens: `${subject} ${isOne ? 'has exhausted its' : 'have exhausted their'} token budget`,
    channel: `${subject} cannot be reached`,
  }
  const summary = isLost(group[0]) ? reason : (titles[reason] ?? `${subject} ${isOne ? 'is' : 'are'} not running`)
  const tenants = [...new Set(group.flatMap(({ status }) => status.tenant ?? []))]
  const [since, revertTimes] = [
    group.flatMap(({ status }) => status.since ?? []),
    group.flatMap(({ rollbackAt }) => rollbackAt ?? []),
  ]
  const willRevert = reason !== 'escalated' && revertTimes.length === group.length
  const detail = `Affects ${listText(tenants)}. ${capitalize(evidence)}.${willRevert ? ' The plan will be rolled back automatically.' : ''}`
  const advice = `${remedy === undefined ? '' : `${capitalize(remedy)}. `}${capitalize(next)}.`
  return createProblem('customer', [summary, detail, advice], isOne ? ['agent', agent] : ['agents'], {
    selfHealing: remedy === undefined || willRevert,
    count: tenants.length,
    space,
    ...(since.length > 0 && { since: Math.min(...since) }),
    ...(willRevert && { endsAt: Math.min(...revertTimes) }),
  })
}

/** Reports agents that still run, although their host would refuse to start them. The others are reported as down. */
function refusedRuntimeProblems(agents: readonly Agent[]): readonly HealthProblem[] {
  const refused = agents.filter(
    ({ conditions: { Running } }) => Running?.reason === 'not_allowed' && Running.is === 'yes',
  )
  const [first] = refused
  if (first === undefined) return []
  const texts = [
    `The runtime of ${countText(refused.length, 'agent')} is not allowed`,
    `${first.agent} keeps running, but cannot be restarted or updated: ${first.conditions.Running?.says}.`,
    "If you trust this runtime, add it to `agents.allow` in that host's skein.yaml and restart its node.",
  ] as const
  return [createProblem('drift', texts, ['agents'], { count: refused.length, space: first.space })]
}

function duplicateAgentProblem({ agent, space, status: { tenant }, conditions: { Running } }: Agent): HealthProblem {
  const detail = `${tenant} receives duplicate replies: ${Running?.says}.`
  return createProblem(
    'duplicate',
    [`${agent} is running twice`, detail, 'Stop the duplicate on that host.'],
    ['agent', agent],
    {
      space,
    },
  )
}

/** Reports paying customers for whom no agent was provisioned. */
async function unservedCustomerProblems(
  service: Service,
  caller: Caller,
  space: string,
): Promise<readonly HealthProblem[]> {
  if (!hasPermission(caller, 'read', space, paymentsPrefix)) return []
  const { customers, unprovisioned } = await listCustomers(service, caller, { space })
  const summary = `${countText(unprovisioned, 'paying customer')} ${unprovisioned === 1 ? 'was' : 'were'} not provisioned`
  const detail = `Affects ${listText(customers.slice(0, unprovisioned).map(({ customer }) => customer))}.`
  const texts = [summary, detail, '`skein customers` shows the reasons.'] as const
  return unprovisioned === 0 ? [] : [createProblem('customer', texts, ['agents'], { count: unprovisioned, space })]
}

/** Reports plans whose rollout has stopped. Agents stay on the previous plan until a corrected one is applied. */
async function rolloutProblems({ node }: Service, caller: Caller, name: string): Promise<readonly HealthProblem[]> {
  const [space, prefix] = [node.space(name).as({ local: true }), desiredKey('plan', '')]
  const keys = await Array.fromAsync(space.scan(prefix, '', ({ key }) => key, caller.id))
  return keys.flatMap((key) => {
    const {
      stopped,
      first = '',
      at,
    } = (hasPermission(caller, 'read', name, key) && parseRollout(recordOf(space, key))) || {}
    const summary = `The rollout of plan ${key.slice(prefix.length)} stopped at ${first} and was rolled back`
    const remedy = 'Correct the plan, and apply it again.'
    return stopped === undefined
      ? []
      : [
          createProblem('rollout', [summary, `${stopped}.`, remedy], ['agent', first], {
            space: name,
            ...(at && { since: at }),
          }),
        ]
  })
}

// --- work and money ---------------------------------------------------------------------------------------------

/** Reports effects that may have run twice, and the number of other conflicts that await a human decision. */
function conflictProblems(waiting: readonly Conflict[], down: readonly Agent[]): readonly HealthProblem[] {
  // Skip the escalations of agents that are down, because the problem reported for each such agent already covers its
  // escalation.
  const reported = new Set(down.map(({ conditions }) => conditions.Ready?.question))
  const open = waiting.filter(({ task }) => task === undefined || !reported.has(task.id))
  const isDuplicate = ({ kind, subject }: Conflict): boolean => kind === 'effect' || subject[1] === 'twice'
  const [duplicates, others] = [open.filter(isDuplicate), open.filter((conflict) => !isDuplicate(conflict))]
  const endsAt = (group: readonly Conflict[]): Partial<HealthProblem> => ({
    count: group.length,
    endsAt: Math.min(...group.map(({ dueAt }) => dueAt)),
  })
  const [first] = duplicates
  const names = listText(duplicates.flatMap(({ keys }) => keys.map((key) => key.replace(/^task\//, ''))))
  const agents = listText([...new Set(duplicates.flatMap(({ branches }) => branches.map(({ agent }) => agent)))])
  const remedy = 'Compare the effects at the provider, undo any duplicate, and record a decision.'
  const page = duplicates.length === 1 && first ? ['conflict', first.id] : ['inbox']
  const count = `${countText(others.length, 'decision')} ${others.length === 1 ? 'is' : 'are'} pending`
  return [
    ...(first === undefined
      ? []
      : [
          createProblem('duplicate', [`${names} may have been executed twice`, `By ${agents}.`, remedy], page, {
            ...endsAt(duplicates),
            space: first.space,
          }),
        ]),
    ...(others.length === 0
      ? []
      : [
          createProblem(
            'decision',
            [count, 'The affected work is blocked.', 'Review the inbox.'],
            ['inbox'],
            endsAt(others),
          ),
        ]),
  ]
}

async function taskAndResourceProblems(
  service: Service,
  caller: Caller,
  down: readonly Agent[],
): Promise<readonly HealthProblem[]> {
  const { journal, isPointInTime } = service.node
  const nowMs = service.node.now()
  /**
   * The journal still has entries for spaces that have been deleted. The loops below use this to skip those entries.
   */
  const isDeleted = (space: string): boolean => service.node.replica.find(space) === undefined
  const problems: HealthProblem[] = []
  const { arbiter } = service.node.status()
  if (arbiter !== undefined && arbiter.state !== 'up') {
    const detail = `${countText(arbiter.waiting ?? 0, 'exclusive task')} cannot start. Other tasks are unaffected.`
    const summary = `Arbiter ${arbiter.name} is not responding`
    problems.push(createProblem('tasks', [summary, detail, 'Restart it.'], ['fleet'], { since: arbiter.sinceMs }))
  }
  for (const [[, space = '', name = ''], count] of journal.all('stuck')) {
    if (!hasPermission(caller, 'read', space) || typeof count !== 'number') continue
    const summary = `${countText(count, 'agent')} ${count === 1 ? 'is' : 'are'} stuck on ${name} tasks`
    const texts = [
      summary,
      'The tasks have taken ten times their typical duration.',
      'Restart the worker; another attempt takes over.',
    ] as const
    problems.push(createProblem('tasks', texts, ['tasks'], { count, space }))
  }
  const { past } = isPointInTime ? { past: [] } : await journal.read(nowMs - hourMs / 2)
  const histories = new Map(past.map(([name, values]) => [JSON.stringify(name), values]))
  const waiting = new Map<string, Awaited<ReturnType<typeof tasksByBudget>>>()
  for (const [name, left] of journal.all('budget')) {
    const [, space = '', key = ''] = name
    if (isDeleted(space)) continue
    const isReported = down.some(({ agent, cause }) => key === `tokens/${agent}` && cause?.reason === 'no_tokens')
    const endsAt = forecastExhaustion(toTimeSeries(histories.get(JSON.stringify(name)) ?? []), nowMs) ?? Infinity
    const isEmpty = Number(left) < 0
    if (!hasPermission(caller, 'read', space, key) || isReported || (!isEmpty && endsAt > nowMs + hourMs)) continue
    const tasks = waiting.get(space) ?? (await tasksByBudget(service, caller, space))
    waiting.set(space, tasks)
    const count = isEmpty ? (tasks.get(key)?.length ?? 0) : 0
    const summary = `Budget ${key} is ${isEmpty ? 'exhausted' : 'nearly exhausted'}`
    const texts = [summary, `Blocked tasks: ${count}.`, 'Grant more, or stop the agent that is spending it.'] as const
    const when = isEmpty ? { since: -Number(left) } : { endsAt }
    problems.push(createProblem('budget', texts, ['budgets', space, key], { count, ...when }))
  }
  for (const [[, space = '', kind = ''], value] of journal.all('drift')) {
    const [count, driftClass, since] = asList(value)
    // Skip drift in agents and their child resources if an agent in this space is down, because that is already
    // reported as a customer problem.
    const isReported = down.some((agent) => agent.space === space) && /^(?:runtime-|agent|key$|access$)/.test(kind)
    if (typeof count !== 'number' || typeof since !== 'number' || isReported) continue
    if (!hasPermission(caller, 'read', space) || nowMs - since < hourMs || isDeleted(space)) continue
    const summary = driftText({ kind: 'drift', name: kind, since, count, class: valueText(driftClass) })
    const texts = [summary, 'The drift has persisted for over an hour.', 'Find the cause, and repair it.'] as const
    problems.push(createProblem('drift', texts, ['drift', space, kind], { count, since }))
  }
  return problems
}

/** Reports budgets that are overspent, or whose rights are stranded on nodes that are gone. */
async function budgetRightsProblems({ node }: Service, caller: Caller): Promise<readonly HealthProblem[]> {
  const problems: HealthProblem[] = []
  for (const [[, space = '', key = '']] of node.journal.all('budget')) {
    await node.yieldToScheduler(caller.id)
    if (node.replica.find(space) === undefined || !hasPermission(caller, 'read', space, key)) continue
    const { available, spendable, stranded, overspent } = node.space(space).as({ local: true }).budget(key).get().value
    const command = `\`${commandText(reclaimBudgetAction(space, key))}\``
    const add = (...texts: [summary: string, detail: string, remedy: string]): void => {
      problems.push(createProblem('budget', texts, ['budgets', space, key]))
    }
    if (overspent > 0) {
      const detail = 'A node has used rights that were reclaimed from it, or has run twice.'
      const remedy = `After a reclaim, cover it with ${command}, and grant more first if too little is left. Otherwise see \`skein doctor\`.`
      add(`Budget ${key} is overspent by ${overspent}`, detail, remedy)
    }
    if (stranded > 0 && stranded >= minStrandedFraction * available) {
      const detail = `Only ${spendable} can be spent.`
      const remedy = `Make sure that those nodes have stopped, then run ${command}.`
      add(`Budget ${key} has ${stranded} stranded on nodes that are gone`, detail, remedy)
    }
  }
  return problems
}

/**
 * Reports tasks that no worker handles. Tasks that a plugin declares as a backlog, such as issues, are excluded,
 * because they are expected to wait until a coding agent has time for them.
 */
async function unhandledTaskProblems(
  service: Service,
  caller: Caller,
  space: string,
  down: readonly Agent[],
  checks: readonly HealthChecks[],
): Promise<readonly HealthProblem[]> {
  if (!hasPermission(caller, 'read', space)) return []
  const backlogs = checks.flatMap(({ backlogTasks = [] }) => backlogTasks)
  const all = (await (await existingTasksOf(service, space))?.untaken()) ?? []
  const reported = new Set(down.filter((agent) => agent.space === space).map(({ agent }) => agent))
  return all
    .filter(({ name }) => !backlogs.includes(name) && !isSystemTaskId(`${name}/`) && !reported.has(name))
    .map(({ name, count, idleMs }) => {
      const detail = `${countText(count, 'task')} in ${space} ${count === 1 ? 'is' : 'are'} waiting.`
      const remedy = `Start the worker that defines ${name}, or correct the task name.`
      const rest = { count, space, since: service.node.now() - idleMs }
      return createProblem('tasks', [`No worker handles ${name} tasks`, detail, remedy], ['tasks'], rest)
    })
}

async function screensFor(
  { node }: Service,
  caller: Caller,
  spaces: readonly string[],
  checks: readonly HealthChecks[],
): Promise<readonly string[]> {
  const visible = new Set(spaces)
  const has = async (...prefixes: readonly string[]): Promise<boolean> => {
    for (const space of node.replica.spaces.filter(({ name }) => visible.has(name)))
      for (const prefix of prefixes.filter((candidate) => hasPermission(caller, 'read', space.name, candidate, true)))
        for await (const _first of node.scans.entries(space, prefix, '', () => true)) return true
    return false
  }
  const { first, next } = auditHead(node.store)
  const pluginScreens: Record<string, boolean> = {}
  for (const [name, prefixes] of checks.flatMap(({ screens = {} }) => Object.entries(screens))) {
    pluginScreens[name] = await has(...prefixes)
  }
  const filled = {
    budgets: [...node.journal.all('budget')].some(([[, space = '']]) => visible.has(space)),
    drift: await has(recordedStatePrefix, desiredStatePrefix),
    ...pluginScreens,
    audit: next > first,
  }
  return Object.entries(filled).flatMap(([name, isFilled]) => (isFilled ? [name] : []))
}

function retentionProblems({ node }: Service, spaces: readonly string[]): readonly HealthProblem[] {
  return spaces.flatMap((space) => {
    const { atMs = 0, untilMs = 0 } = node.replica.find(space)?.history.earlyPrune ?? {}
    if (untilMs < node.now()) return []
    const summary = `The history of ${space} goes back only ${durationText(node.now() - atMs)}`
    const detail = 'Its log exceeds `retentionBytes`.'
    return [
      createProblem(
        'maintenance',
        [summary, detail, 'Raise `retentionBytes`, or reduce the write rate.'],
        ['data', space],
        { space },
      ),
    ]
  })
}

function deadlineProblems(service: Service): readonly HealthProblem[] {
  const { id } = service.node
  const name = service.nameOf(id)
  const texts = {
    peers: [`The peer certificate of ${name} expires soon`, 'Peers will reject it.', 'Renew the certificate.'],
    http: [`The HTTP certificate of ${name} expires soon`, 'Clients will reject it.', 'Renew the certificate.'],
    backup: [
      'The backup is overdue',
      `The last one was taken from ${name}.`,
      'Check the job that runs `skein backup`.',
    ],
  } as const
  const due = Object.entries(service.deadlines()) as [keyof typeof texts, number][]
  return due
    .filter(([what, endsAt]) => endsAt - service.node.now() < (what === 'backup' ? 0 : renewMs))
    .map(([what, endsAt]) => createProblem('maintenance', texts[what], ['node', id], { endsAt }))
}
