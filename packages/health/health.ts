/**
 * Builds the health report: the fleet's current problems, most severe first. The console, the CLI, the probes, the
 * metrics and the alerts all use this list. Each cause is reported once, at the rank of those it affects.
 */
import { isServing } from '../agents/conditions.ts'
import { revertsAt, parseRollout } from '../agents/rollout.ts'
import { paysPrefix } from '../agents/payment.ts'
import { capitalize } from '../agents/why.ts'
import { countText, durationText, listText, valueText } from '../../src/base/readable.ts'
import { driftText, forecastExhaustion } from './tonight.ts'
import { asList } from '../../src/base/value.ts'
import type { Conflict } from '../../src/conflicts/decide/evidence.ts'
import { auditHead } from '../../src/conflicts/record/audit.ts'
import { filePrefix, memoryPrefix } from '../memory/layout.ts'
import { Memories } from '../memory/node/memories.ts'
import { issueName } from '../repository/at-work.ts'
import { isSystemTaskId } from '../../src/tasks/task.ts'
import { seenPrefix, wantPrefix } from '../../src/tasks/drift/known.ts'
import { existingTasksOf } from '../../src/service/tasks-in.ts'
import { needsHumanDecision } from '../../src/node/conflicts/conflict-filter.ts'
import { hasPermission, isSpaceVisible, type Caller } from '../../src/service/access-rights.ts'
import { recordOf, desiredKey } from '../agents/agent-records.ts'
import { listManagedAgents, type ManagedAgent } from '../agents/list.ts'
import { listCustomers } from '../agents/customers.ts'
import { clockProblem, diskProblem, ownProblems, type NodeProblem } from '../../src/service/own-troubles.ts'
import type { PeerView } from '../../src/service/fleet-view.ts'
import type { health } from './operations.ts'
import type { ValueOf } from '../../src/base/schema.ts'
import type { Service } from '../../src/service/service.ts'
import { toTimeSeries, tasksByBudget } from './timeline.ts'

/** The kinds of problem, most severe first. */
export const problemKinds = [
  'alone',
  'customer',
  'twice',
  'loss',
  'disk',
  'clock',
  'node',
  'plan',
  'work',
  'decision',
  'budget',
  'drift',
  'ending',
] as const

export type Health = ValueOf<typeof health>
export type HealthProblem = Health['troubles'][number]

const hourMs = 3_600_000
/** An agent that takes longer than this to start has a problem. Untuned: pulling a large image takes less. */
const slowStartMs = hourMs / 12
/**
 * Maximum replication lag. Changes normally arrive within seconds. Untuned: even a node that was offline for long
 * catches up in this time.
 */
const maxLagMs = hourMs / 2
/** How long before its expiry a certificate should be renewed. */
const renewMs = 7 * 24 * hourMs
/** If agents are down for one reason with more distinct causes than this, they are reported as one problem. */
const maxDistinctCauses = 3
/** Limits the problems of each kind, so that a thousand empty budgets do not hide an expiring certificate. */
const maxProblemsPerKind = 20

/** Creates a problem. By default it requires action by an operator. */
function createProblem(
  kind: HealthProblem['kind'],
  [says, more, does]: readonly [says: string, more: string, does: string],
  page: readonly string[],
  overrides: Partial<HealthProblem> = {},
): HealthProblem {
  return { kind, says, more, does, mends: false, count: 1, page, ...overrides }
}

/**
 * A report that took at least `slowMs` to build is cached for `cacheFactor` times its build time. Untuned: meant for a
 * thousand open escalations, and a fifth of one CPU.
 */
const slowMs = 250
const cacheFactor = 4
const reportCache = new WeakMap<Service, Map<string, Promise<Health>>>()

/** Returns the health report. Callers with the same permissions share a report that is in progress or cached. */
export function healthOf(service: Service, caller: Caller): Promise<Health> {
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
    else setTimeout(evict, cacheFactor * tookMs).unref()
  })
  reports.set(permissions, report)
  return report
}

async function buildReport(service: Service, caller: Caller): Promise<Health> {
  const { node } = service
  const now = node.now()
  const spaces = node.replica.spaces.flatMap(({ name }) => (isSpaceVisible(caller, name) ? [name] : []))
  const fleet = await fleetProblems(service)
  const isIsolated = fleet.some(({ kind }) => kind === 'alone')
  const agents = (await Promise.all(spaces.map((space) => listActiveAgents(service, caller, space, isIsolated)))).flat()
  // An isolated node cannot know whether other hosts are running their agents.
  const down = agents.filter((agent) => isDown(agent, now) && !(isIsolated && isLost(agent)))
  const unserved = (await Promise.all(spaces.map((space) => unservedCustomerProblems(service, caller, space)))).flat()
  const customerProblems = [...downAgentProblems(down), ...unserved]
  const waiting = (await Array.fromAsync(service.conflicts.open(caller))).filter(needsHumanDecision)
  const troubles = [
    ...customerProblems,
    // An unreachable host that affects customers is already reported at their higher rank.
    ...fleet.filter(({ says }) => customerProblems.every((problem) => problem.says !== says)),
    ...(await Promise.all(spaces.map((space) => rolloutProblems(service, caller, space)))).flat(),
    ...conflictProblems(waiting, down),
    ...agents.filter(({ conditions }) => conditions.Running?.reason === 'copy').map(duplicateAgentProblem),
    ...(await workProblems(service, caller, down)),
    ...(await Promise.all(spaces.map((space) => unhandledTaskProblems(service, caller, space, down)))).flat(),
    ...deadlineProblems(service),
    ...retentionProblems(service, spaces),
    ...spaces.flatMap((space) => memoryProblems(service, caller, space)),
  ].toSorted(bySeverity)
  const countTenants = (group: readonly Agent[]): number =>
    new Set(group.map(({ file }) => file.tenant)).size + unserved.reduce((sum, { count }) => sum + count, 0)
  const [total, affected] = [countTenants(agents), countTenants(down)]
  const summary = summarize(troubles, affected)
  return {
    node: service.nameOf(node.id),
    now,
    ...summary,
    customers: total,
    hurt: affected,
    decisions: waiting.length,
    screens: await screensFor(service, caller, spaces),
    troubles: [...Map.groupBy(troubles, ({ kind }) => kind).values()].flatMap((group) =>
      group.slice(0, maxProblemsPerKind),
    ),
  }
}

/**
 * Orders problems by kind. Within a kind: those that need an operator first, then the most customers, then the oldest.
 */
function bySeverity(a: HealthProblem, b: HealthProblem): number {
  const byKind = problemKinds.indexOf(a.kind) - problemKinds.indexOf(b.kind)
  const bySize = Number(a.mends) - Number(b.mends) || b.count - a.count
  return byKind || bySize || (a.since ?? Infinity) - (b.since ?? Infinity)
}

/** Builds the report's headline. `affected` is the number of customers without a working agent. */
function summarize(problems: readonly HealthProblem[], affected: number): Pick<Health, 'says' | 'more'> {
  const [first, second] = problems.filter(({ kind }) => kind !== 'customer')
  const customers = `${countText(affected, 'customer')} ${affected === 1 ? 'has' : 'have'} no agent`
  const also = (problem: HealthProblem | undefined): string => (problem === undefined ? '' : ` Also: ${problem.says}.`)
  if (first?.kind === 'alone')
    return { says: first.says, more: affected === 0 ? '' : `As far as it knows, ${customers}.` }
  if (affected === 0) return { says: first?.says ?? 'Nothing needs you', more: also(second).trim() }
  const needingOperator = problems.reduce(
    (sum, { kind, mends, count }) => sum + (kind === 'customer' && !mends ? count : 0),
    0,
  )
  const needs =
    needingOperator === 0
      ? 'That mends itself.'
      : needingOperator < affected
        ? `${needingOperator} of them need you.`
        : 'They need you.'
  return { says: customers, more: needs + also(first) }
}

// --- nodes ------------------------------------------------------------------------------------------------------

const unreachableText = (host: string): string => `${host} is silent`

function nodeProblem(id: string, problem: NodeProblem): HealthProblem {
  return { ...problem, count: 1, page: ['node', id] }
}

async function fleetProblems(service: Service): Promise<readonly HealthProblem[]> {
  const { node } = service
  const name = service.nameOf(node.id)
  const peers = (await service.fleet.peers()).filter(
    ({ state, onRoster, aheadMs }) => aheadMs !== undefined || (state !== 'left' && (onRoster || state !== 'unknown')),
  )
  const isReachable = ({ linked, state }: PeerView): boolean => linked || state === 'alive' || state === 'suspect'
  const unreachable = peers.filter((peer) => !isReachable(peer) && peer.aheadMs === undefined)
  const sinceOf = (group: readonly PeerView[]): Partial<HealthProblem> => {
    const silencesMs = group.flatMap(({ heardMs }) => heardMs ?? [])
    return silencesMs.length === 0 ? {} : { since: node.now() - Math.min(...silencesMs) }
  }
  const own = ownProblems(service).map((problem) => nodeProblem(node.id, problem))
  const { gaps, lagMs } = node.fleet.health()
  if (lagMs > maxLagMs) {
    const says = `${name} has lacked ${countText(gaps, 'change')} for ${durationText(lagMs)}`
    own.push(
      createProblem('node', [says, 'It answers with old values.', 'Start the node that has them.'], ['node', node.id]),
    )
  }
  // A peer that is rejected for its clock does not prove that the network works.
  if (unreachable.length > 0 && !peers.some(isReachable)) {
    const more = `Its news of ${listText(peers.map((peer) => service.nameOf(peer.node)))} may be old.`
    const does = `Look at its network, and start the others. ${forgetHint(unreachable[0]?.node)}`
    own.push(createProblem('alone', [`${name} reaches no other node`, more, does], ['fleet'], sinceOf(peers)))
    unreachable.length = 0
  }
  const others = peers.flatMap((peer): readonly HealthProblem[] => {
    const { node: id, trouble: state, aheadMs, lacks } = peer
    const peerName = service.nameOf(id)
    if (state !== undefined && isReachable(peer)) return [nodeProblem(id, diskProblem(peerName, state))]
    // If most peers agree with each other, it is this node's clock that is wrong.
    if (aheadMs !== undefined)
      return own.some(({ kind }) => kind === 'clock') ? [] : [nodeProblem(id, clockProblem(peerName, aheadMs))]
    if (!unreachable.includes(peer)) return []
    const only = `${countText(lacks.here, 'change')} ${lacks.here === 1 ? 'is' : 'are'} only on ${peerName}`
    const does = `Start ${peerName} again. ${forgetHint(id)}`
    return lacks.here === 0
      ? [
          createProblem(
            'node',
            [unreachableText(peerName), 'The others keep the changes that it misses.', does],
            ['node', id],
            sinceOf([peer]),
          ),
        ]
      : [
          createProblem(
            'loss',
            [only, `${unreachableText(peerName)}.`, `Start it again, and do not delete it.`],
            ['node', id],
            sinceOf([peer]),
          ),
        ]
  })
  return [...own, ...others]
}

const forgetHint = (node = ''): string => `If it will not return: \`skein peers forget ${node}\``

// --- customers --------------------------------------------------------------------------------------------------

interface Agent extends ManagedAgent {
  readonly space: string
  /** When the rollout reverts the agent's plan. */
  readonly backAt: number | undefined
}

/** Phases that affect no customer: the agent is being deleted, was stopped by an operator, or is not paid for. */
const inactivePhases: readonly unknown[] = ['deleting', 'stopped', 'unpaid']

async function listActiveAgents(
  service: Service,
  caller: Caller,
  space: string,
  isIsolated: boolean,
): Promise<readonly Agent[]> {
  const plan = (id = ''): unknown => recordOf(service.node.space(space), desiredKey('plan', id))
  const all = await Array.fromAsync(listManagedAgents(service, caller, space, isIsolated))
  return all
    .filter(({ file }) => !inactivePhases.includes(file.phase))
    .map((agent) => ({ ...agent, space, backAt: revertsAt(agent.agent, plan(agent.file.plan), agent.conditions) }))
}

const isLost = ({ conditions: { Running } }: Agent): boolean =>
  Running?.reason === 'host_gone' || Running?.reason === 'moving'

function isDown({ conditions, cause, file: { phase, since = 0 } }: Agent, nowMs: number): boolean {
  if (phase === 'ready' || cause === undefined || cause.reason === 'paused' || isServing(conditions)) return false
  return phase !== 'starting' || cause.who !== undefined || nowMs - since > slowStartMs
}

/** Reports agents that are down. Agents with the same cause share one problem, as do many with similar causes. */
function downAgentProblems(down: readonly Agent[]): readonly HealthProblem[] {
  const byReason = Map.groupBy(down, (agent) =>
    isLost(agent) ? unreachableText(agent.host ?? '') : (agent.cause?.reason ?? ''),
  )
  return [...byReason].flatMap(([reason, all]) => {
    const causes = [...Map.groupBy(all, ({ cause }) => cause?.says).values()]
    return (causes.length > maxDistinctCauses ? [all] : causes).map((group) =>
      problemForCause(reason, group as [Agent, ...Agent[]]),
    )
  })
}

function problemForCause(reason: string, group: readonly [Agent, ...Agent[]]): HealthProblem {
  const [{ agent, space, cause: { says: evidence, next, who } = { says: '', next: '', who: undefined } }] = group
  const isOne = group.length === 1
  const subject = isOne ? agent : `${group.length} agents`
  const titles: Readonly<Record<string, string>> = {
    asks: `${subject} ${isOne ? 'waits' : 'wait'} for a decision`,
    no_key: 'No model key works',
    no_tokens: `${subject} ${isOne ? 'has used up its' : 'have used up their'} tokens`,
    channel: `${subject} cannot be reached`,
  }
  const says = isLost(group[0]) ? reason : (titles[reason] ?? `${subject} ${isOne ? 'does' : 'do'} not run`)
  const tenants = [...new Set(group.flatMap(({ file }) => file.tenant ?? []))]
  const [since, revertTimes] = [
    group.flatMap(({ file }) => file.since ?? []),
    group.flatMap(({ backAt }) => backAt ?? []),
  ]
  const willRevert = reason !== 'asks' && revertTimes.length === group.length
  const more = `For ${listText(tenants)}. ${capitalize(evidence)}.${willRevert ? ' The plan before it comes back by itself.' : ''}`
  const does = `${who === undefined ? '' : `It needs ${who}. `}${capitalize(next)}.`
  return createProblem('customer', [says, more, does], isOne ? ['agent', agent] : ['fleet'], {
    mends: who === undefined || willRevert,
    count: tenants.length,
    space,
    ...(since.length > 0 && { since: Math.min(...since) }),
    ...(willRevert && { endsAt: Math.min(...revertTimes) }),
  })
}

function duplicateAgentProblem({ agent, space, file: { tenant }, conditions: { Running } }: Agent): HealthProblem {
  const more = `${tenant} gets two answers: ${Running?.says}.`
  return createProblem('twice', [`${agent} runs twice`, more, 'End the copy on that host.'], ['agent', agent], {
    space,
  })
}

/** Reports paying customers for whom no agent was provisioned. */
async function unservedCustomerProblems(
  service: Service,
  caller: Caller,
  space: string,
): Promise<readonly HealthProblem[]> {
  if (!hasPermission(caller, 'read', space, paysPrefix)) return []
  const { customers, without } = await listCustomers(service, caller, { space })
  const says = `${countText(without, 'customer')} ${without === 1 ? 'pays, and has' : 'pay, and have'} nothing`
  const more = `It is ${listText(customers.slice(0, without).map(({ customer }) => customer))}.`
  const words = [says, more, '`skein customers` has the reasons.'] as const
  return without === 0 ? [] : [createProblem('customer', words, ['fleet'], { count: without, space })]
}

/** Reports plans whose rollout has stopped. Agents stay on the previous plan until a corrected one is applied. */
async function rolloutProblems({ node }: Service, caller: Caller, name: string): Promise<readonly HealthProblem[]> {
  const [space, prefix] = [node.space(name), desiredKey('plan', '')]
  const keys = await Array.fromAsync(space.scan(prefix, '', ({ key }) => key, caller.id))
  return keys.flatMap((key) => {
    const {
      stopped,
      first = '',
      at,
    } = (hasPermission(caller, 'read', name, key) && parseRollout(recordOf(space, key))) || {}
    const says = `The plan ${key.slice(prefix.length)} has stopped at ${first}, so nobody has it`
    const does = 'Change the file, and apply it again.'
    return stopped === undefined
      ? []
      : [
          createProblem('plan', [says, `${stopped}.`, does], ['agent', first], {
            space: name,
            ...(at && { since: at }),
          }),
        ]
  })
}

// --- work and money ---------------------------------------------------------------------------------------------

/** Reports effects that may have run twice, and the number of other conflicts that await a human decision. */
function conflictProblems(waiting: readonly Conflict[], down: readonly Agent[]): readonly HealthProblem[] {
  // The problem reported for an agent already covers its escalation.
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
  const does = 'Compare them at the provider, take back what is too much, and decide.'
  const page = duplicates.length === 1 && first ? ['conflict', first.id] : ['inbox']
  const count = `${countText(others.length, 'decision')} ${others.length === 1 ? 'waits' : 'wait'}`
  return [
    ...(first === undefined
      ? []
      : [
          createProblem('twice', [`${names} may have been done twice`, `By ${agents}.`, does], page, {
            ...endsAt(duplicates),
            space: first.space,
          }),
        ]),
    ...(others.length === 0
      ? []
      : [createProblem('decision', [count, 'Work stands still until then.', 'Decide.'], ['inbox'], endsAt(others))]),
  ]
}

async function workProblems(
  service: Service,
  caller: Caller,
  down: readonly Agent[],
): Promise<readonly HealthProblem[]> {
  const { journal, isEarlier } = service.node
  const nowMs = service.node.now()
  /** The journal retains its entries for a deleted space. */
  const isDeleted = (space: string): boolean => service.node.replica.find(space) === undefined
  const problems: HealthProblem[] = []
  const { arbiter } = service.node.status()
  if (arbiter !== undefined && arbiter.state !== 'up') {
    const more = `${countText(arbiter.waiting ?? 0, 'exclusive task')} cannot begin. Other work goes on.`
    const says = `The arbiter ${arbiter.name} does not answer`
    problems.push(createProblem('work', [says, more, 'Start it again.'], ['fleet'], { since: arbiter.sinceMs }))
  }
  for (const [[, space = '', name = ''], count] of journal.all('stuck')) {
    if (!hasPermission(caller, 'read', space) || typeof count !== 'number') continue
    const says = `${countText(count, 'agent')} ${count === 1 ? 'gets' : 'get'} no further in tasks of ${name}`
    const words = [says, 'They take ten times as long as usual.', 'Restart the worker. The next one goes on.'] as const
    problems.push(createProblem('work', words, ['work'], { count, space }))
  }
  const { past } = isEarlier ? { past: [] } : await journal.read(nowMs - hourMs / 2)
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
    const says = `The budget ${key} is ${isEmpty ? 'empty' : 'nearly empty'}`
    const words = [says, `Tasks that wait for it: ${count}.`, 'Grant more, or stop its spender.'] as const
    const when = isEmpty ? { since: -Number(left) } : { endsAt }
    problems.push(createProblem('budget', words, ['budgets', space, key], { count, ...when }))
  }
  for (const [[, space = '', kind = ''], value] of journal.all('drift')) {
    const [count, how, since] = asList(value)
    // Customers without an agent have already been reported.
    const isReported = down.some((agent) => agent.space === space) && /^(?:runtime-|agent|key$|access$)/.test(kind)
    if (typeof count !== 'number' || typeof since !== 'number' || isReported) continue
    if (!hasPermission(caller, 'read', space) || nowMs - since < hourMs || isDeleted(space)) continue
    const says = driftText({ kind: 'drift', name: kind, since, count, how: valueText(how) })
    const words = [says, 'Nobody has repaired it for an hour.', 'See why, and repair it.'] as const
    problems.push(createProblem('drift', words, ['world', space, kind], { count, since }))
  }
  return problems
}

/**
 * Reports tasks that no worker handles. Issues are excluded, because coding agents pick them up when they have time.
 */
async function unhandledTaskProblems(
  service: Service,
  caller: Caller,
  space: string,
  down: readonly Agent[],
): Promise<readonly HealthProblem[]> {
  if (!hasPermission(caller, 'read', space)) return []
  const all = (await (await existingTasksOf(service, space))?.untaken()) ?? []
  const reported = new Set(down.filter((agent) => agent.space === space).map(({ agent }) => agent))
  return all
    .filter(({ name }) => name !== issueName && !isSystemTaskId(`${name}/`) && !reported.has(name))
    .map(({ name, count, idleMs }) => {
      const more = `${countText(count, 'task')} in ${space} ${count === 1 ? 'waits' : 'wait'} for one.`
      const does = `Start the program that defines ${name}, or correct the name.`
      const rest = { count, space, since: service.node.now() - idleMs }
      return createProblem('work', [`No program does the task ${name}`, more, does], ['work'], rest)
    })
}

async function screensFor({ node }: Service, caller: Caller, spaces: readonly string[]): Promise<readonly string[]> {
  const has = async (...prefixes: readonly string[]): Promise<boolean> => {
    for (const space of node.replica.spaces.filter(({ name }) => spaces.includes(name)))
      for (const prefix of prefixes.filter((candidate) => hasPermission(caller, 'read', space.name, candidate, true)))
        for await (const _first of node.scans.entries(space, prefix, '', () => true)) return true
    return false
  }
  const { first, next } = auditHead(node.store)
  const filled = {
    budgets: [...node.journal.all('budget')].some(([[, space = '']]) => spaces.includes(space)),
    world: await has(seenPrefix, wantPrefix),
    memory: await has(memoryPrefix, filePrefix),
    audit: next > first,
  }
  return Object.entries(filled).flatMap(([name, isFilled]) => (isFilled ? [name] : []))
}

function retentionProblems({ node }: Service, spaces: readonly string[]): readonly HealthProblem[] {
  return spaces.flatMap((space) => {
    const { atMs = 0, untilMs = 0 } = node.replica.find(space)?.history.short ?? {}
    if (untilMs < node.now()) return []
    const says = `The history of ${space} goes back only ${durationText(node.now() - atMs)}`
    const more = 'Its changes need more room than `keepBytes` gives them.'
    return [
      createProblem('ending', [says, more, 'Raise `keepBytes`, or write less often.'], ['data', space], { space }),
    ]
  })
}

function memoryProblems({ node }: Service, caller: Caller, space: string): readonly HealthProblem[] {
  const memory = node.parts.find((part) => part instanceof Memories)?.ifIndexed(node.replica.find(space))
  if (memory === undefined || !hasPermission(caller, 'read', space, memoryPrefix, true)) return []
  const { waiting, failure, full } = memory.lacks
  const waits = `${countText(waiting, 'memory', 'memories')} of ${space} ${waiting === 1 ? 'waits' : 'wait'} for a vector`
  const why = `Until then, a search compares only their words.${failure === undefined ? '' : ` ${capitalize(failure)}.`}`
  const does = failure === undefined ? 'Wait.' : 'Look at the embedding model.'
  const lost = `A search of ${space} finds no further memories of ${listText(full)}`
  const room = ['The index of this node is full.', 'Remove old memories, or give the node a larger heap.'] as const
  const rest = { space, count: waiting, mends: failure === undefined }
  return [
    ...(waiting === 0 ? [] : [createProblem('ending', [waits, why, does], ['memory'], rest)]),
    ...(full.length === 0 ? [] : [createProblem('ending', [lost, ...room], ['memory'], { space })]),
  ]
}

function deadlineProblems(service: Service): readonly HealthProblem[] {
  const { id } = service.node
  const name = service.nameOf(id)
  const words = {
    peers: [`The certificate of ${name} for other nodes expires`, 'They will refuse it.', 'Renew the file.'],
    http: [`The certificate of ${name} for programs expires`, 'They will refuse it.', 'Renew the file.'],
    backup: ['The last backup is old', `It had ${name}.`, 'Look at the job that runs `skein backup`.'],
  } as const
  const due = Object.entries(service.deadlines()) as [keyof typeof words, number][]
  return due
    .filter(([what, endsAt]) => endsAt - service.node.now() < (what === 'backup' ? 0 : renewMs))
    .map(([what, endsAt]) => createProblem('ending', words[what], ['node', id], { endsAt }))
}
