/**
 * Builds the health report: the fleet's current problems, most severe first. The console, the CLI, the metrics and the
 * alerts all use this list. Each root cause is reported once, at the severity of its worst effect.
 */
import { asList, countText, durationText, listText, shellQuote, SkeinError, valueText } from '@skein/core/base'
import { idOfTask, taskPrefix } from '@skein/core/primitives'
import { driftText } from './event-text.ts'
import type { Conflict } from '@skein/core'
import {
  auditHead,
  clockProblem,
  createProblem,
  diskProblem,
  findUndecodableWrites,
  hasPermission,
  isSpaceVisible,
  localNodeProblems,
  type Caller,
  type HealthChecks,
  type HealthScope,
  type NodeProblem,
  type PeerView,
  type Plugin,
  type PluginProblem,
  type Service,
  type Symptom,
} from '@skein/core/plugin'
import { ConflictService } from '@skein/core/conflicts/node'
import { desiredStatePrefix, recordedStatePrefix } from '@skein/core/tasks'
import { findOutage, isExpected, isReachable, outageText } from '@skein/core/views'
import type { health } from './operations.ts'
import type { ValueOf } from '@skein/core/schema'
import { tasksByBudget } from './timeline.ts'

declare module '@skein/core/plugin' {
  interface Symptoms {
    readonly escalation: { readonly taskId: string }
    readonly exhausted_budget: { readonly key: string }
    readonly drift: { readonly space: string; readonly resourceKind: string }
  }
}

/** With less history than this, an operator who is called to an incident finds its start missing. */
const minHistoryMs = 3_600_000

/** The kinds of problem, most severe first. Plugins may add more. */
const problemKinds = [
  'isolated',
  'duplicate',
  'data_loss',
  'disk',
  'clock',
  'redundancy',
  'node',
  'lag',
  'history',
  'tasks',
  'decision',
  'budget',
  'drift',
  'maintenance',
] as const

/** Whether a plugin's problem already covers a symptom. */
type IsExplained = (symptom: Symptom) => boolean
type Redundancy = ReturnType<Service['node']['holders']['redundancy']>

export type Health = ValueOf<typeof health>
export type HealthProblem = Health['problems'][number]

const hourMs = 3_600_000
/** The target for the p99 of the replication lag. The metrics page and the alert `SkeinReplicationLag` state it too. */
export const lagTargetMs = 1_000
/**
 * Lag is a problem once it has exceeded its target in this many consecutive periods. One burst of old changes, as after
 * an outage, spans at most two.
 */
const lagPeriods = 3
const lagPeriodMs = 20_000
/** How long before its expiry a certificate should be renewed. */
const renewMs = 7 * 24 * hourMs
/** Maximum number of spaces that one problem names. */
const maxNamedSpaces = 20
/** Limits the problems of each kind, so that a thousand empty budgets do not hide an expiring certificate. */
const maxProblemsPerKind = 20

/**
 * Limits the CPU time spent on health reports. A report that took at least `slowMs` to build is cached for
 * `cacheFactor` times its build time, so building takes about a fifth of one CPU. The value is meant for a fleet with a
 * thousand open escalations.
 */
const slowMs = 250
const cacheFactor = 4
/** A report may also be slow because the host stalled, which must not hide new problems for minutes. */
const maxCacheMs = 5_000
const reportCache = new WeakMap<Service, Map<string, Promise<Health>>>()

/** Returns the health report. Callers with the same permissions share a report that is in progress or cached. */
export function getHealthReport(service: Service, caller: Caller): Promise<Health> {
  const reports = reportCache.getOrInsertComputed(service, () => new Map<string, Promise<Health>>())
  const permissions = JSON.stringify(caller.grants ?? 'all')
  const cached = reports.get(permissions)
  if (cached !== undefined) return cached
  const startMs = performance.now()
  const evict = (): void => void reports.delete(permissions)
  const report = buildUndisturbedReport(service, caller).finally(() => {
    const tookMs = performance.now() - startMs
    if (tookMs < slowMs) evict()
    else setTimeout(evict, Math.min(cacheFactor * tookMs, maxCacheMs)).unref()
  })
  reports.set(permissions, report)
  return report
}

/** Starts over if a space is deleted while a check reads it. */
async function buildUndisturbedReport(service: Service, caller: Caller): Promise<Health> {
  for (;;) {
    const { spaces } = service.node.replica
    try {
      return await buildReport(service, caller)
    } catch (error) {
      const isDisturbed = error instanceof SkeinError && error.code === 'space_deleted'
      if (!isDisturbed || !spaces.some(({ deleted }) => deleted)) throw error
    }
  }
}

async function buildReport(service: Service, caller: Caller): Promise<Health> {
  const { node } = service
  const now = node.now()
  if (node.membership.state === 'evicted') return evictedReport(service)
  // A space that is damaged or in its first catch-up cannot be read, and must not hide the report that says why.
  const isReadable = (name: string): boolean =>
    isSpaceVisible(caller, name) &&
    !node.firstCatchUp.isUnderWay(name) &&
    node.replica.find(name)?.damage.isPresent !== true
  const spaces = node.replica.spaces.flatMap(({ name }) => (isReadable(name) ? [name] : []))
  const checks = await healthChecksOf(service)
  const peers = await service.fleet.peers()
  const redundancy = node.holders.redundancy()
  const fleet = fleetProblems(service, peers, redundancy)
  const isIsolated = fleet.some(({ kind }) => kind === 'isolated')
  const scope: HealthScope = {
    get spaces() {
      return spaces.filter((name) => node.replica.find(name) !== undefined)
    },
    isIsolated,
  }
  const findings = await Promise.all(checks.map((check) => check.inspect(service, caller, scope)))
  const isExplained: IsExplained = (symptom) => findings.some((finding) => finding.explains?.(symptom) === true)
  const waiting = await new ConflictService(service).awaitingPerson(caller, spaces)
  const isCounted = (name: string): boolean => isReadable(name) && hasPermission(caller, 'read', name)
  const conflictsBySeverity = node.conflicts.counts.bySeverity(isCounted)
  const conflicts = Object.values(conflictsBySeverity).reduce((sum, count) => sum + count, 0)
  const problems = [
    ...damageProblems(service, caller),
    ...(await undecodableWriteProblems(service, caller, spaces)),
    ...fleet,
    ...(isIsolated ? [] : outageProblems(service, peers, isExplained, redundancy)),
    ...brokenLinkProblems(service, peers),
    ...stoppedHostProblems(service, peers, isExplained, redundancy),
    ...nameCollisionProblems(service, caller, peers),
    ...redundancyProblems(service, caller, redundancy, isIsolated),
    ...lagProblems(service),
    ...conflictProblems(waiting, isExplained),
    ...(await exhaustionAndDriftProblems(service, caller, isExplained)),
    ...deadlineProblems(service),
    ...retentionProblems(service, spaces),
    ...findings.flatMap((finding) => finding.problems),
    ...findings
      .flatMap(({ effects = [] }) => effects)
      .flatMap(({ symptom, problem }) => (isExplained(symptom) ? [] : [problem])),
  ].toSorted(bySeverity(withAddedKinds(checks)))
  const doubt = problems.length + conflicts === 0 ? suspicionHeadline(peers) : undefined
  const [headline = doubt ?? defaultHeadline(problems, conflicts)] = findings.flatMap(
    (finding) => finding.headline?.(problems) ?? [],
  )
  return {
    node: service.nameOf(node.id),
    now,
    ...headline,
    conflicts,
    conflictsBySeverity,
    waitingConflicts: spaces.filter(isCounted).reduce((sum, name) => sum + node.conflicts.countWaiting(name), 0),
    hasConflictTargets: node.conflicts.hasTargets,
    decisions: waiting.length,
    screens: await screensFor(service, caller, spaces, checks),
    problems: [...Map.groupBy(problems, ({ kind }) => kind).values()].flatMap((group) =>
      group.slice(0, maxProblemsPerKind),
    ),
  }
}

/** What an evicted node knows of its peers and its data is stale, and must not hide the eviction. */
function evictedReport(service: Service): Health {
  const { node } = service
  const problems = localNodeProblems(service).map((problem) => nodeProblem(node.id, problem))
  return {
    node: service.nameOf(node.id),
    now: node.now(),
    ...defaultHeadline(problems, 0),
    conflicts: 0,
    conflictsBySeverity: node.conflicts.counts.bySeverity(() => false),
    waitingConflicts: 0,
    hasConflictTargets: node.conflicts.hasTargets,
    decisions: 0,
    screens: [],
    problems,
  }
}

function healthChecksOf({ node }: Service): Promise<readonly HealthChecks[]> {
  const plugins: readonly Plugin[] = node.plugins
  return Promise.all(plugins.flatMap((plugin) => plugin.loadHealthChecks?.() ?? []))
}

/** Returns the kinds of problem that this node can report, including those of its plugins, most severe first. */
export async function problemKindsOf(service: Service): Promise<readonly string[]> {
  return withAddedKinds(await healthChecksOf(service))
}

export function withAddedKinds(checks: readonly HealthChecks[]): readonly string[] {
  const all: string[] = [...problemKinds]
  for (const [kind, previous] of checks.flatMap(({ kinds = {} }) => Object.entries(kinds))) {
    all.splice(all.indexOf(previous) + 1, 0, kind)
  }
  return all
}

/** Orders problems by kind. Within a kind: those that need an operator first, then the largest, then the oldest. */
function bySeverity(kinds: readonly string[]): (a: HealthProblem, b: HealthProblem) => number {
  return (a, b) => {
    const byKind = kinds.indexOf(a.kind) - kinds.indexOf(b.kind)
    const bySize = Number(a.selfHealing) - Number(b.selfHealing) || b.count - a.count
    return byKind || bySize || (a.since ?? Infinity) - (b.since ?? Infinity)
  }
}

/**
 * An isolated node suspects its peers long before it declares them dead. So does one that is only overloaded, which is
 * why this is not listed as a problem, and raises no alert.
 */
function suspicionHeadline(peers: readonly PeerView[]): Pick<Health, 'summary' | 'detail'> | undefined {
  const reachable = peers.filter(isExpected).filter(isReachable)
  if (reachable.length === 0 || reachable.some(({ state }) => state !== 'suspect')) return undefined
  return { summary: 'All peers are suspect', detail: 'They have missed probes: overload, an outage, or a partition.' }
}

function defaultHeadline(
  [first, second]: readonly HealthProblem[],
  conflicts: number,
): Pick<Health, 'summary' | 'detail'> {
  // What else an isolated node knows may be stale.
  const detail = second === undefined || first?.kind === 'isolated' ? '' : `Also: ${second.summary}.`
  return {
    summary: first?.summary ?? (conflicts === 0 ? 'No problems' : countText(conflicts, 'open conflict')),
    detail,
  }
}

// --- nodes ------------------------------------------------------------------------------------------------------

function nodeProblem(id: string, problem: NodeProblem): HealthProblem {
  return { ...problem, count: 1, page: ['node', id] }
}

function damageProblems(service: Service, caller: Caller): readonly HealthProblem[] {
  const { id, replica } = service.node
  return [...replica.shared.damaged].flatMap(({ name: space, damage, deleted }) => {
    if (deleted || !damage.isPresent || !isSpaceVisible(caller, space)) return []
    const keys = damage.keys.filter((key) => hasPermission(caller, 'read', space, key))
    const summary = `${space} has damaged rows on ${service.nameOf(id)}`
    const detail =
      damage.failure ??
      `Until they are repaired, listings and some entries fail there${keys.length === 0 ? '' : `: ${listText(keys)}`}.`
    const remedy =
      damage.remedy ??
      'The node repairs them from a peer. If this persists, start a host that has the space intact, or restore a backup. Check the disk.'
    const selfHealing = damage.remedy === undefined
    return [createProblem('data_loss', [summary, detail, remedy], ['node', id], { space, selfHealing })]
  })
}

/** Reports the spaces in which an earlier release committed a write that peers reject. */
async function undecodableWriteProblems(
  service: Service,
  caller: Caller,
  spaces: readonly string[],
): Promise<readonly HealthProblem[]> {
  const { node } = service
  const name = service.nameOf(node.id)
  const problems: HealthProblem[] = []
  for (const space of spaces) {
    const held = node.replica.find(space)
    const keys = held && (await findUndecodableWrites(node, held))
    if (keys === undefined) continue
    const visible = keys.filter((key) => hasPermission(caller, 'read', space, key))
    const summary = `${space} no longer replicates from ${name}`
    const cause = `An earlier version of Skein stored a write that other nodes cannot decode. Later writes stay on ${name}, and its links keep breaking.`
    const detail = visible.length === 0 ? cause : `${cause} Affected entries: ${listText(visible)}.`
    const remedy =
      keys.length === 0
        ? `On ${name}, export the space, delete it, and import it again.`
        : `On ${name}, purge each affected entry: \`skein purge ${shellQuote(space)} ${shellQuote(visible[0] ?? 'KEY')}\`. All other entries are kept. To keep the affected values too, export them first, and import them afterwards.`
    const count = Math.max(1, keys.length)
    problems.push(createProblem('data_loss', [summary, detail, remedy], ['node', node.id], { space, count }))
  }
  return problems
}

function fleetProblems(
  service: Service,
  allPeers: readonly PeerView[],
  redundancy: Redundancy,
): readonly HealthProblem[] {
  const { node } = service
  const name = service.nameOf(node.id)
  const peers = allPeers.filter((peer) => peer.aheadMs !== undefined || isExpected(peer))
  const unreachable = peers.filter((peer) => !isReachable(peer) && !isRejected(peer))
  const sinceOf = (group: readonly PeerView[]): Partial<PluginProblem> => {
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
  // Report this node as isolated if it reaches no peer. A peer that is rejected does not count as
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
    const detail = `${peerName} is unreachable (down, or a partition).`
    const remedy = 'Check the network, or restart it. Do not delete its data.'
    return [createProblem('data_loss', [only, detail, remedy], ['node', id], sinceOf([peer]))]
  })
  return [...own, ...refusalProblems(service, peers), ...others]
}

/** Reports whether the peer is known to be running, but gets no link because of its clock or its key. */
function isRejected({ aheadMs, refusal }: PeerView): boolean {
  return aheadMs !== undefined || refusal !== undefined
}

/** Reports the members that are refused, or refuse this node, as one problem: they are the other side of one split. */
function refusalProblems(service: Service, peers: readonly PeerView[]): readonly HealthProblem[] {
  const refused = peers.filter(({ refusal }) => refusal !== undefined)
  const [first] = refused
  // A node that is not a member reports that as its own problem.
  if (first === undefined || service.node.membership.state !== 'member') return []
  const names = listText(refused.map(({ node }) => service.nameOf(node)).sort())
  const summary = `${service.nameOf(service.node.id)} is refused a link with ${names}`
  const detail = 'The network works, but no writes pass between them until an operator acts.'
  return [createProblem('node', [summary, detail, `At the last contact: ${first.refusal}`], ['fleet'])]
}

/**
 * Reports all unreachable peers as one problem, because a partition would be their common cause. A single peer is omitted
 * if it is already reported as something more severe: by a plugin, or as the only replica of some
 * changes.
 */
function outageProblems(
  service: Service,
  peers: readonly PeerView[],
  isExplained: IsExplained,
  redundancy: Redundancy,
): readonly HealthProblem[] {
  // A peer that is rejected has its own problem.
  const outage = findOutage(peers.map((peer) => (isRejected(peer) ? { ...peer, linked: true } : peer)))
  const isReported = ({ node, missing }: PeerView): boolean =>
    missing.locally > 0 || isExplained({ kind: 'unreachable', nodeName: service.nameOf(node) })
  if (outage === undefined || (outage.members.length === 1 && outage.members.every(isReported))) return []
  const { members, fleetSize, forMs } = outage
  const names = listText(members.map(({ node }) => service.nameOf(node)).sort())
  const detail = `No contact with ${names}. Writes on either side merge when contact resumes.`
  const remedy = `Check the network, and whether the nodes are running.${forgetHint(members, redundancy)}`
  const since = forMs === undefined ? {} : { since: service.node.now() - forMs }
  return [createProblem('node', [outageText(members.length, fleetSize), detail, remedy], ['fleet'], since)]
}

function brokenLinkProblems(service: Service, peers: readonly PeerView[]): readonly HealthProblem[] {
  const cutOff = peers.filter((peer) => peer.linkBroken === true && !isRejected(peer))
  if (cutOff.length === 0) return []
  const name = service.nameOf(service.node.id)
  const summary = `${name} has no link to ${listText(cutOff.map(({ node }) => service.nameOf(node)).sort())}`
  const detail = `Other hosts relay writes and turns, which is slower. On ${name}, \`skein verify\` and waits for all replicas fail.`
  const remedy = `Check the firewalls and routes from ${name} to ${listText(cutOff.flatMap(({ address }) => address ?? []))}.`
  return [createProblem('node', [summary, detail, remedy], ['fleet'], { count: cutOff.length })]
}

/** Reports the hosts that were shut down without `skein leave`. They are no outage, but the fleet still waits for them. */
function stoppedHostProblems(
  service: Service,
  peers: readonly PeerView[],
  isExplained: IsExplained,
  redundancy: Redundancy,
): readonly HealthProblem[] {
  const stopped = peers
    .filter((peer) => peer.state === 'left' && peer.onRoster && !peer.linked && peer.aheadMs === undefined)
    .filter(({ node }) => !isExplained({ kind: 'unreachable', nodeName: service.nameOf(node) }))
  const count = stopped.length
  if (count === 0) return []
  const names = listText(stopped.map(({ node }) => service.nameOf(node)).sort())
  const summary = `${names} ${count === 1 ? 'is' : 'are'} stopped`
  const detail = 'A stopped host is still a member, so `skein verify` and waits for all replicas fail.'
  const remedy = `Start ${count === 1 ? 'it' : 'them'} again.${forgetHint(stopped, redundancy)}`
  return [createProblem('node', [summary, detail, remedy], ['fleet'], { count })]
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

/** Reports the spaces that are not replicated with a live peer, which has or has deleted another space of that name. */
function nameCollisionProblems(service: Service, caller: Caller, peers: readonly PeerView[]): readonly HealthProblem[] {
  const visibleOf = (peer: PeerView): string[] => peer.nameCollisions.filter((space) => isSpaceVisible(caller, space))
  const others = peers.filter((peer) => visibleOf(peer).length > 0)
  const spaces = [...new Set(others.flatMap(visibleOf))].sort()
  const count = spaces.length
  if (count === 0) return []
  const names = listText(others.map(({ node }) => service.nameOf(node)).sort())
  const summary = `${countText(count, 'space')} ${count === 1 ? 'is' : 'are'} not replicated with ${names}`
  const detail = `A deletion on one side has left different spaces under one name: ${listText(spaces, maxNamedSpaces)}.`
  const remedy =
    'On a node with the lower generation (`skein spaces --json`), export the space, delete it, and import it again.'
  return [createProblem('data_loss', [summary, detail, remedy], ['fleet'], { count })]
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

// --- work and money ---------------------------------------------------------------------------------------------

/** Reports effects that may have run twice, and the number of other conflicts that await a human decision. */
function conflictProblems(waiting: readonly Conflict[], isExplained: IsExplained): readonly HealthProblem[] {
  const open = waiting.filter(({ task }) => task === undefined || !isExplained({ kind: 'escalation', taskId: task.id }))
  const isDuplicate = ({ reasons, task }: Conflict): boolean =>
    reasons.some(({ kind }) => kind === 'effect') || task?.escalation?.reason === 'duplicate_effect'
  const [duplicates, others] = [open.filter(isDuplicate), open.filter((conflict) => !isDuplicate(conflict))]
  const endsAt = (group: readonly Conflict[]): Partial<PluginProblem> => ({
    count: group.length,
    endsAt: Math.min(...group.map(({ dueAt }) => dueAt)),
  })
  const [first] = duplicates
  const names = listText(
    duplicates.flatMap(({ keys }) => keys.map((key) => (key.startsWith(taskPrefix) ? idOfTask(key) : key))),
  )
  const agents = listText([...new Set(duplicates.flatMap(({ sides }) => sides.flatMap(({ agent }) => agent ?? [])))])
  const remedy = 'Compare the effects at the provider, undo any duplicate, and record a decision.'
  const page = duplicates.length === 1 && first ? ['conflict', first.id] : ['conflicts']
  const count = `${countText(others.length, 'decision')} ${others.length === 1 ? 'is' : 'are'} pending`
  const isBlocking = others.some(({ hold, task }) => hold || task !== undefined)
  const impact = isBlocking ? 'The affected work is blocked.' : 'Nothing is blocked, but reads may show wrong data.'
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
      : [createProblem('decision', [count, impact, 'Review the open conflicts.'], ['conflicts'], endsAt(others))]),
  ]
}

async function exhaustionAndDriftProblems(
  service: Service,
  caller: Caller,
  isExplained: IsExplained,
): Promise<readonly HealthProblem[]> {
  const { journal } = service.node
  const nowMs = service.node.now()
  /**
   * The journal still has entries for spaces that have been deleted. The loops below use this to skip those entries.
   */
  const isDeleted = (space: string): boolean => service.node.replica.find(space) === undefined
  const problems: HealthProblem[] = []
  const waiting = new Map<string, Awaited<ReturnType<typeof tasksByBudget>>>()
  for (const [[, space = '', key = ''], left] of journal.all('budget')) {
    if (Number(left) >= 0 || isDeleted(space)) continue
    const isReported = isExplained({ kind: 'exhausted_budget', key })
    if (!hasPermission(caller, 'read', space, key) || isReported) continue
    const tasks = waiting.get(space) ?? (await tasksByBudget(service, caller, space))
    waiting.set(space, tasks)
    const count = tasks.get(key)?.length ?? 0
    const summary = `Budget ${key} is exhausted`
    const texts = [summary, `Blocked tasks: ${count}.`, 'Grant more, or stop the agent that is spending it.'] as const
    problems.push(createProblem('budget', texts, ['budgets', space, key], { count, since: -Number(left) }))
  }
  for (const [[, space = '', kind = ''], value] of journal.all('drift')) {
    const [count, driftClass, since] = asList(value)
    const isReported = isExplained({ kind: 'drift', space, resourceKind: kind })
    if (typeof count !== 'number' || typeof since !== 'number' || isReported) continue
    if (!hasPermission(caller, 'read', space) || nowMs - since < hourMs || isDeleted(space)) continue
    const summary = driftText({ kind: 'drift', name: kind, since, count, class: valueText(driftClass) })
    const texts = [summary, 'The drift has persisted for over an hour.', 'Find the cause, and repair it.'] as const
    problems.push(createProblem('drift', texts, ['drift', space, kind], { count, since }))
  }
  return problems
}

async function screensFor(
  { node }: Service,
  caller: Caller,
  spaces: readonly string[],
  checks: readonly HealthChecks[],
): Promise<readonly string[]> {
  const visible = new Set(spaces)
  const has = async (...prefixes: readonly string[]): Promise<boolean> => {
    for (const space of node.replica.spaces) {
      if (space.deleted || !visible.has(space.name)) continue
      for (const prefix of prefixes.filter((candidate) => hasPermission(caller, 'read', space.name, candidate, true)))
        if (await node.scans.hasEntries(space, prefix)) return true
    }
    return false
  }
  const { first, next } = auditHead(node.store)
  const pluginScreens: Record<string, boolean> = {}
  for (const [name, prefixes] of checks.flatMap(({ screens = {} }) => Object.entries(screens))) {
    pluginScreens[name] = await has(...prefixes)
  }
  const filled = {
    tasks: await has(taskPrefix),
    budgets: [...node.journal.all('budget')].some(([[, space = '']]) => visible.has(space)),
    drift: await has(recordedStatePrefix, desiredStatePrefix),
    ...pluginScreens,
    audit: next > first,
  }
  return Object.entries(filled).flatMap(([name, isFilled]) => (isFilled ? [name] : []))
}

function retentionProblems({ node }: Service, spaces: readonly string[]): readonly HealthProblem[] {
  return spaces.flatMap((space) => {
    const history = node.replica.find(space)?.history
    const { atMs = 0, untilMs = 0 } = history?.earlyPrune ?? {}
    if (untilMs < node.now()) return []
    const reachMs = node.now() - atMs
    const summary = `The history of ${space} goes back only ${durationText(reachMs)}`
    const cause = 'Its log exceeds `retentionBytes`, or was shortened because the disk was full.'
    const remedy = 'Raise `retentionBytes` if the disk has room, or reduce the write rate.'
    if (reachMs >= minHistoryMs)
      return [createProblem('maintenance', [summary, cause, remedy], ['data', space], { space })]
    const writer = history?.writers.largest
    const most =
      writer === undefined ? '' : `, and ${writer.agent} wrote ${Math.round(100 * writer.share)}% of the recent bytes`
    const detail = `${cause} Older changes can be neither listed nor undone.`
    const check = `See what the agents write: \`skein log ${shellQuote(space)}\`. If that is intended, raise \`retentionBytes\`.`
    return [createProblem('history', [summary + most, detail, check], ['changes', space], { space })]
  })
}

function deadlineProblems(service: Service): readonly HealthProblem[] {
  const { id } = service.node
  const name = service.nameOf(id)
  const texts = {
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
