/** What the agents plugin contributes to the health report: absent controllers, and customers without a working agent. */
import { countText, listText } from '@skein/core/base'
import {
  createProblem,
  hasPermission,
  type Caller,
  type HealthChecks,
  type HealthFindings,
  type HealthScope,
  type Service,
  type Symptom,
} from '@skein/core/plugin'
import type { Health, HealthProblem } from '@skein/health'
import { desiredKey, readControllerStatus, recordOf } from './agent-records.ts'
import { isServing } from './conditions.ts'
import { paymentsPrefix } from './customer-payments.ts'
import { capitalize } from './diagnosis.ts'
import { listManagedAgents, type ManagedAgent } from './list-agents.ts'
import { listCustomers } from './list-customers.ts'
import { parseRollout, revertsAt } from './plan-rollout.ts'

/**
 * An agent that has been starting for longer than this is reported as down. Even pulling a large image takes less time.
 */
const slowStartMs = 300_000
/**
 * Agents that are down for the same reason, such as `start_fails`, are normally reported as one problem per error
 * message. If there are more distinct messages than this, all these agents are reported as one problem.
 */
const maxDistinctCauses = 3

export const agentsHealth: HealthChecks = {
  kinds: { controller: 'isolated', customer: 'controller', rollout: 'lag' },
  screens: { agents: [desiredKey('agent', '')] },
  inspect,
}

async function inspect(service: Service, caller: Caller, scope: HealthScope): Promise<HealthFindings> {
  const { isIsolated } = scope
  const now = service.node.now()
  const managed = await managedSpaces(service, scope.spaces)
  const spaces = (): readonly string[] => scope.spaces.filter((space) => managed.has(space))
  const listed = (await Promise.all(spaces().map((space) => agentsOf(service, caller, space, isIsolated)))).flat()
  const agents = listed.filter(({ status }) => !inactivePhases.includes(status.phase))
  // Collect the agents that are down. If this node is isolated, leave out agents on hosts that it cannot reach, because
  // it cannot know whether they are running.
  const down = agents.filter((agent) => isDown(agent, now) && !(isIsolated && isLost(agent)))
  const unserved = (await Promise.all(spaces().map((space) => unservedCustomerProblems(service, caller, space)))).flat()
  const uncontrolled = await Promise.all(
    spaces().map((space) => missingControllerProblems(service, caller, space, agents, isIsolated)),
  )
  const reported = down.filter(({ cause }) => cause?.reason !== 'no_controller')
  const countTenants = (group: readonly Agent[]): number => new Set(group.map(({ status }) => status.tenant)).size
  const affected = countTenants(down) + unserved.reduce((sum, { count }) => sum + count, 0)
  return {
    problems: [
      ...uncontrolled.flat(),
      ...downAgentProblems(reported),
      ...unserved,
      ...(await Promise.all(spaces().map((space) => rolloutProblems(service, caller, space)))).flat(),
      ...agents.filter(({ conditions }) => conditions.Running?.reason === 'copy').map(duplicateAgentProblem),
      ...refusedRuntimeProblems(agents),
      ...unstoppedAgentProblems(listed),
    ],
    explains: (symptom) => down.some((agent) => isSymptomOf(agent, symptom)),
    headline: (all) => summarize(all, affected),
  }
}

/** Returns the spaces that have agents, plans or customers. The others need not be scanned. */
async function managedSpaces({ node }: Service, names: readonly string[]): Promise<ReadonlySet<string>> {
  const managed = new Set<string>()
  for (const name of names) {
    for (const prefix of [desiredKey('agent', ''), desiredKey('plan', ''), paymentsPrefix]) {
      const space = node.replica.find(name)
      if (space !== undefined && (await node.scans.hasEntries(space, prefix))) managed.add(name)
    }
  }
  return managed
}

/** Whether the problem that is reported for an agent that is down covers the symptom. */
function isSymptomOf(down: Agent, symptom: Symptom): boolean {
  const { agent, space, host, cause, conditions } = down
  switch (symptom.kind) {
    case 'unreachable':
      return isLost(down) && host === symptom.nodeName && cause?.reason !== 'no_controller'
    case 'escalation':
      return conditions.Ready?.question === symptom.taskId
    case 'exhausted_budget':
      return symptom.key === `tokens/${agent}` && cause?.reason === 'no_tokens'
    case 'drift':
      return symptom.space === space && /^(?:runtime-|agent|key$|access$)/.test(symptom.resourceKind)
    case 'unhandled_tasks':
      return symptom.space === space && symptom.taskName === agent
  }
}

/** Builds the report's headline, if customers or controllers belong in it. `affected` is the number of customers without a working agent. */
function summarize(
  problems: readonly HealthProblem[],
  affected: number,
): Pick<Health, 'summary' | 'detail'> | undefined {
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
  if (affected === 0) return undefined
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

interface Agent extends ManagedAgent {
  readonly space: string
  /** The time at which the rollout will automatically revert the agent to its previous plan, if a rollback is due. */
  readonly rollbackAt: number | undefined
}

/**
 * An agent in one of these phases is not expected to serve a customer: it is being deleted, was stopped by an operator,
 * or is not paid for.
 */
const inactivePhases: readonly unknown[] = ['deleting', 'stopping', 'stopped', 'unpaid']

async function agentsOf(
  service: Service,
  caller: Caller,
  space: string,
  isIsolated: boolean,
): Promise<readonly Agent[]> {
  const plan = (id = ''): unknown => recordOf(service.node.space(space).as({ local: true }), desiredKey('plan', id))
  const all = await Array.fromAsync(listManagedAgents(service, caller, space, isIsolated))
  return all.map((agent) => ({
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
  if (readControllerStatus(space).hasController) return []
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
      : 'Run `skein-agents up` with a section `agents` in skein.yaml. If it is running, its log says why the controller exits.',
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
    isLost(agent) ? `${agent.host ?? ''} is unreachable` : (agent.cause?.reason ?? ''),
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

/** Reports agents that something keeps from being stopped. */
function unstoppedAgentProblems(agents: readonly Agent[]): readonly HealthProblem[] {
  const blocked = agents.filter(({ status, cause }) => status.phase === 'stopping' && cause?.reason !== 'stopping')
  const [first] = blocked
  if (first?.cause === undefined) return []
  const { message, next, remedy = next } = first.cause
  const subject = blocked.length === 1 ? first.agent : `${first.agent} and ${blocked.length - 1} more`
  const summary = `${subject} should be stopped, but ${blocked.length === 1 ? 'was' : 'were'} last seen running`
  const texts = [summary, `${capitalize(message)}.`, `${capitalize(remedy)}.`] as const
  return [createProblem('drift', texts, ['agents'], { count: blocked.length, space: first.space })]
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
  const texts = [summary, detail, '`skein-agents customers` shows the reasons.'] as const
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
