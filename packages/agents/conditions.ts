/**
 * Derives the conditions of an agent (`Paid`, `Running` and so on) from the latest observations of its child resources,
 * the errors of repairs, and its previous conditions. The controller writes the conditions to `.skein/seen/agent/<id>` when
 * they change.
 */
import { asFields, valueText } from '@skein/core/base'
import type { Difference, DriftClass } from '@skein/core/tasks'
import { isAwaitingDecision } from '@skein/worker/internal'
import { integer, object, oneOf, parseLenient, string, type Schema, type ValueOf } from '@skein/core/schema'
import { emptyRecordedState, type RecordedState } from '@skein/worker/drift'
import {
  builtInChannels,
  spanMs,
  withPlan,
  type AgentRecord,
  type ResolvedAgent,
  type Holds,
  type AgentPlan,
} from './manifest.ts'
import { hasEnded } from './customer-payments.ts'
import { channelsOf, parseRuntimeHost, isStopped, infrastructureKind, runtimeKind } from './child-resources.ts'

export const conditionNames = ['Paid', 'Running', 'ModelReady', 'Reachable', 'Working', 'Ready'] as const
export type ConditionName = (typeof conditionNames)[number]

/**
 * One condition of an agent. Users read conditions from the entry `.skein/seen/agent/<id>`, so these field names and all
 * values of `reason` are part of the stored format.
 */
const condition = object({
  is: oneOf(
    ['yes', 'no', 'unknown'],
    '`unknown`: the state could not be observed. It neither starts nor stops anything.',
  ),
  since: { ...integer, description: 'When `is` or `reason` last changed.' },
  reason: string,
  says: { ...string, description: 'A human-readable description of the evidence.' },
  'question?': { ...string, description: 'The id of the escalated task that awaits a decision.' },
})

export type AgentCondition = ValueOf<typeof condition>
export type Conditions = Readonly<Partial<Record<ConditionName, AgentCondition>>>

export const conditionsSchema: Schema<Conditions> = object(
  Object.fromEntries(conditionNames.map((name) => [`${name}?`, condition])),
)

/** Parses `.skein/seen/agent/<id>`. */
export function parseConditions(value: unknown): Conditions {
  return parseLenient(conditionsSchema, value) ?? {}
}

/** The latest observation of one child resource. */
export interface ChildObservation {
  /** The recorded state, from `.skein/seen/<kind>/<id>`. */
  readonly recorded: RecordedState
  /** Why the resource's provider could not be queried in the last sweep. */
  readonly failed?: string
  /** The error of the last repair, while the repair is still needed. */
  readonly error?: string
}

export interface AgentObservation {
  readonly agent: AgentRecord
  /** Undefined if the plan has no record. */
  readonly plan: AgentPlan | undefined
  readonly holds: Holds
  /** The previously recorded conditions. */
  readonly before: Conditions
  /** The latest observation of each child resource, keyed by kind. A kind that is absent has not been observed yet. */
  readonly observations: Readonly<Record<string, ChildObservation>>
  /** A host that may be running the agent and whose controller has stopped sending heartbeats. */
  readonly unreachableHost?: string
  /**
   * The open escalation about the agent as a whole, such as a deletion or a crash loop. Other escalations about child
   * resources are in `observations`.
   */
  readonly escalation?: Pick<Difference, 'escalation' | 'reason'>
  /** The remainder of the agent's token budget, if it has one. */
  readonly tokensLeft?: number
  /** True if the agent has not picked up a waiting task within the time that its plan allows. */
  readonly isIdle?: boolean
  /** Why the agent's host refuses to start its runtime. */
  readonly refusal?: string
  readonly nowMs: number
}

type Finding = Omit<AgentCondition, 'since'>
type FullObservation = AgentObservation & { readonly agent: ResolvedAgent }

export function agentConditionsOf(input: AgentObservation): Conditions {
  const { before, nowMs, plan } = input
  const agent = plan === undefined ? input.agent : withPlan(input.agent, plan)
  const observed = { ...input, agent }
  const findings: Record<Exclude<ConditionName, 'Ready'>, Finding> = {
    Paid: paid(observed),
    Running: running(observed),
    ModelReady: modelReady(observed),
    Reachable: reachable(observed),
    Working: working(observed),
  }
  const all = { ...findings, Ready: ready(observed, findings) }
  const entries = Object.entries(all).map(([name, finding]): [string, AgentCondition] => {
    const old = before[name as ConditionName]
    const isSame = old !== undefined && old.is === finding.is && old.reason === finding.reason
    return [name, { ...finding, since: isSame ? Math.min(old.since, nowMs) : nowMs }]
  })
  return Object.fromEntries(entries)
}

const yes = (reason: string, says: string): Finding => ({ is: 'yes', reason, says })
const no = (reason: string, says: string): Finding => ({ is: 'no', reason, says })
const unknown = (reason: string, says: string): Finding => ({ is: 'unknown', reason, says })

const defaultStopAfter = '3d'
export const paidStates: readonly unknown[] = ['active', 'trialing', true]
const pausedStates: readonly unknown[] = ['unpaid', 'paused']

/**
 * Derives the condition `Paid`. If a payment fails for an agent that was paid for until now, the agent gets a grace
 * period. An agent that was never paid for gets none.
 */
function paid(observed: FullObservation): Finding {
  const { agent, plan, before, nowMs } = observed
  if (plan === undefined) return unknown('no_plan', `plan ${agent.plan} not found`)
  if (agent.price === undefined) return yes('free', 'its plan is free')
  const { recorded, uncertainty } = childState(observed, 'access')
  if (uncertainty !== undefined && Object.keys(recorded.observed).length === 0) return uncertainty
  const subscriptions = Object.values(recorded.observed).flat()
  // Determine the subscription's status. If the recorded drift plans to change the status, use the planned value,
  // because that value comes from the source of truth. Otherwise use the observed status.
  const status =
    recorded.drift.find(({ to = {} }) => 'status' in to)?.to?.['status'] ??
    subscriptions.find(({ fields }) => 'status' in fields)?.fields['status']
  if (subscriptions.length > 0 && (status === undefined || paidStates.includes(status)))
    return yes('paid', 'the subscription is active')
  const message = subscriptions.length === 0 ? 'there is no subscription' : `the subscription is ${valueText(status)}`
  // There is no grace period if the paid term has ended or the payment was paused.
  if (hasEnded({ status: valueText(status) })) return no('ended', 'the subscription has ended')
  if (pausedStates.includes(status)) return no('unpaid', message)
  const earlier = before.Paid
  if (earlier?.is !== 'yes' || earlier.reason === 'free') return no('unpaid', message)
  const { stopAfter = defaultStopAfter } = agent.unpaid ?? {}
  const sinceMs = earlier.reason === 'late' ? earlier.since : nowMs
  return nowMs - sinceMs < spanMs(stopAfter)
    ? yes('late', `${message}. The agent is stopped after a grace period of ${stopAfter}`)
    : no('unpaid', message)
}

function running(observed: FullObservation): Finding {
  const { agent, unreachableHost } = observed
  if (agent.host === undefined) {
    const needs = agent.runtime?.image === undefined ? '' : ': its image requires a host with a container runtime'
    return no('no_host', `no host can run it${needs}`)
  }
  if (unreachableHost === agent.host) return unknown('host_gone', `host ${unreachableHost} is unreachable`)
  if (unreachableHost !== undefined)
    return unknown('moving', `host ${unreachableHost} is unreachable and may still be running it`)
  const { recorded, uncertainty, fault, drift } = childState(observed, runtimeKind(agent.host))
  const exists = Object.values(recorded.observed).some((resources) => resources.length > 0)
  if (observed.refusal !== undefined) return (exists ? yes : no)('not_allowed', observed.refusal)
  const awaited = exists ? undefined : pendingInfrastructure(observed)
  if (awaited !== undefined) return awaited
  if (fault !== undefined) return exists ? yes('repair_fails', fault) : no('start_fails', fault)
  if (uncertainty !== undefined) return uncertainty
  // The runtime's last start failed, and the runtime is still missing. Keep reporting that failure until a retry
  // succeeds.
  const earlier = observed.before.Running
  if (!exists && earlier?.reason === 'start_fails' && drift('missing').length > 0)
    return no('start_fails', earlier.says)
  const [bad] = drift('quarantined', 'stuck', 'duplicate', 'unclear')
  if (bad !== undefined) return no(bad.class, bad.reason)
  const problem = observedText(recorded, 'problem')
  if (problem !== undefined) return no('problem', problem.startsWith('keeps') ? `it ${problem}` : `it is ${problem}`)
  if (!exists) return no('not_started', 'it is not running yet')
  const [copy] = Object.entries(observed.observations).flatMap(([kind, child]) => {
    const hasIt =
      kind !== runtimeKind(agent.host ?? '') &&
      Object.values(child.recorded.observed).some((resources) => resources.length > 0)
    return hasIt ? (parseRuntimeHost(kind) ?? []) : []
  })
  return copy === undefined
    ? yes('running', 'it is running')
    : yes('copy', `it is running, with a duplicate on ${copy}`)
}

/**
 * Returns why the agent is still waiting for its infrastructure, or undefined if all of it exists. An agent starts only
 * after its infrastructure modules have created their resources.
 */
function pendingInfrastructure(observed: FullObservation): Finding | undefined {
  for (const module of Object.keys(observed.agent.outside ?? {})) {
    const { recorded, uncertainty, fault } = childState(observed, infrastructureKind(module))
    if (Object.values(recorded.observed).some((resources) => resources.length > 0)) continue
    if (fault !== undefined) return no('outside_fails', `${module}: ${fault}`)
    return uncertainty === undefined
      ? no('outside', `${module} is being created`)
      : { ...uncertainty, says: `${module}: ${uncertainty.says}` }
  }
  return undefined
}

function modelReady(observed: FullObservation): Finding {
  const { agent, tokensLeft } = observed
  const { pool, use } = agent.models ?? {}
  if (tokensLeft !== undefined && tokensLeft <= 0) return no('no_tokens', 'its token budget is exhausted')
  if (pool === undefined) return yes('no_pool', 'it uses no key pool')
  const { recorded, uncertainty } = childState(observed, 'key')
  const keys = Object.values(recorded.observed).flat()
  if (uncertainty !== undefined && keys.length === 0) return uncertainty
  // A pool of model API keys reports either `key`, one key that serves all models, or `models`, the models that have a
  // usable key.
  const isUsable = keys.some(({ fields: { key, models } }) => {
    const usable = Object.keys(asFields(models))
    return typeof key === 'string' || (use ?? usable).some((model) => usable.includes(model))
  })
  if (isUsable) return yes('usable', `pool ${pool} has a usable key`)
  return no('no_key', `pool ${pool} has no usable key${use === undefined ? '' : ` for ${use.join(' or ')}`}`)
}

const customChannelHint = '. It is not built in, and requires an adapter in agents.customAdapters'

function reachable(observed: FullObservation): Finding {
  const channels = channelsOf(observed.agent)
  if (channels.length === 0) return yes('no_channel', 'it has no channels')
  for (const [name] of channels) {
    const { recorded, uncertainty, fault, drift } = childState(observed, name)
    const hint = builtInChannels.includes(name) ? '' : customChannelHint
    if (fault !== undefined) return no('channel_fails', `${name}: ${fault}`)
    if (uncertainty !== undefined)
      return {
        ...uncertainty,
        says: `${name}: ${uncertainty.says}${observed.observations[name] === undefined ? hint : ''}`,
      }
    const error = observedText(recorded, 'error')
    if (error !== undefined) return no('channel_fails', `${name}: ${error}`)
    const [bad] = drift()
    if (bad !== undefined) return no('channel_differs', `${name}: ${bad.reason}`)
    if (Object.values(recorded.observed).every((resources) => resources.length === 0))
      return no('not_connected', `${name} is not connected yet${hint}`)
  }
  return yes('connected', 'all channels are connected')
}

function working({ agent: { checks }, isIdle = false }: FullObservation): Finding {
  if (checks === undefined) return yes('no_checks', 'its plan has no checks')
  if (!isIdle) return yes('works', 'it is picking up its tasks')
  return no('idle', `it has not picked up a task within ${checks.takesTaskWithin}`)
}

/** Returns the string that the provider reports in a field of the resource. */
function observedText({ observed }: RecordedState, field: string): string | undefined {
  const values = Object.values(observed).flatMap((resources) => resources.map(({ fields }) => fields[field]))
  return values.find((value) => typeof value === 'string')
}

/** What `Ready` says while the last revision that worked runs in place of the latest. */
export const rolledBackText = 'its latest revision failed to start and was rolled back'

/**
 * Derives the condition `Ready`. An agent that should be running but is not ready gets one of two reasons: `starting`
 * if it has yet to become ready, or `degraded` if it was ready before.
 */
function ready(
  { agent, holds, before, observations, refusal, escalation: own }: FullObservation,
  findings: Readonly<Record<string, Finding>>,
): Finding {
  const pending =
    own ?? Object.values(observations).flatMap(({ recorded }) => recorded.drift.filter(isAwaitingDecision))[0]
  if (pending?.escalation !== undefined) return { ...no('asks', pending.reason), question: pending.escalation }
  if (agent.deleting !== undefined) return no('deleting', 'it is being deleted')
  if (isStopped(agent, holds)) return no('stopped', 'it is meant to be stopped')
  const [first] = Object.entries(findings).filter(([, { is }]) => is !== 'yes')
  const isOutdated =
    refusal !== undefined ||
    observations[runtimeKind(agent.host ?? '')]?.recorded.drift.some(({ class: kind }) => kind !== 'stuck') === true
  if (first === undefined && !isOutdated) return yes('ready', 'it is ready')
  const message = first === undefined ? 'the latest revision is not in effect yet' : `${first[0]}: ${first[1].says}`
  const wasReady = before.Ready?.is === 'yes' || ['degraded', 'asks'].includes(before.Ready?.reason ?? '')
  return no(wasReady ? 'degraded' : 'starting', message)
}

interface ChildState {
  readonly recorded: RecordedState
  readonly fault: string | undefined
  /** Set if the resource's state is unknown, with the reason. */
  readonly uncertainty: Finding | undefined
  /**
   * Returns the differences of the given drift classes, or of all classes if none is given. Omits differences that will
   * resolve themselves.
   */
  readonly drift: (...classes: readonly DriftClass[]) => readonly Difference[]
}

function childState({ observations }: FullObservation, kind: string): ChildState {
  const { recorded = emptyRecordedState, failed, error } = observations[kind] ?? {}
  const uncertainty =
    observations[kind] === undefined
      ? unknown('not_looked', `${kind} has not been observed yet`)
      : failed === undefined
        ? undefined
        : unknown('cannot_ask', failed)
  const drift: ChildState['drift'] = (...classes) =>
    recorded.drift.filter(
      (difference) =>
        difference.triage !== 'lag' &&
        !isMerelyBusy(difference) &&
        (classes.length === 0 || classes.includes(difference.class)),
    )
  return { recorded, fault: error, uncertainty, drift }
}

/**
 * Reports whether the agent may only be busy: the reconciler classed it as `stuck`, but planned no repair. This is not
 * treated as a fault, because an agent in a long tool call looks the same as a hung agent.
 */
function isMerelyBusy({ class: kind, plannedAction }: Difference): boolean {
  return kind === 'stuck' && plannedAction === undefined
}

/**
 * Returns what the recorded conditions still prove, given the hosts whose controllers are present. Conditions are
 * written only when they change, so those of an absent controller would otherwise stay true forever.
 */
export function currentConditions(
  recorded: Conditions,
  host: string | undefined,
  controllerHosts: ReadonlySet<string>,
): Conditions {
  // The time at which the controller disappeared is not recorded, so `since` remains that of the last report.
  const asUnknown = (names: readonly ConditionName[], finding: Finding): Conditions => {
    const stale = names.flatMap((name) => (recorded[name] ? [[name, { ...finding, since: recorded[name].since }]] : []))
    return { ...recorded, ...(Object.fromEntries(stale) as Conditions) }
  }
  if (controllerHosts.size === 0) return asUnknown(conditionNames, unknown('no_controller', 'no controller is running'))
  // Another controller takes over the reports about an absent host, but may not have written one yet.
  if (host === undefined || controllerHosts.has(host) || recorded.Running?.is === 'unknown') return recorded
  return asUnknown(['Running', 'Ready'], unknown('host_gone', `host ${host} is unreachable`))
}

/** The phases of an agent. If several apply, the first in this list wins. */
export const phases = [
  'needs_decision',
  'deleting',
  'stopping',
  'stopped',
  'unknown',
  'unpaid',
  'starting',
  'degraded',
  'ready',
] as const
export type AgentPhase = (typeof phases)[number]

/** Reports whether the agent responds to its customer, as far as the conditions show. */
export function isServing({ Running, ModelReady, Reachable, Working }: Conditions): boolean {
  const isLost = ['host_gone', 'moving', 'no_controller'].includes(Running?.reason ?? '')
  const needed = [Running, ModelReady, Reachable].map((condition) => condition?.is ?? 'no')
  return !isLost && ![...needed, Working?.is].includes('no')
}

export interface PhaseInput extends Pick<AgentObservation, 'agent' | 'holds'> {
  readonly conditions: Conditions
  /** Whether the last observation of the agent's host found its process or container. */
  readonly hasInstance?: boolean
}

/** Derives the agent's phase. It is computed on demand and never stored. */
export function agentPhase({ agent, holds, conditions: { Paid, Ready }, hasInstance = false }: PhaseInput): AgentPhase {
  if (Ready?.reason === 'asks') return 'needs_decision'
  if (agent.deleting !== undefined) return 'deleting'
  if (hasInstance && (isStopped(agent, holds) || Paid?.is === 'no')) return 'stopping'
  if (isStopped(agent, holds)) return 'stopped'
  if (Ready?.is === 'unknown') return 'unknown'
  if (Paid?.is === 'no') return 'unpaid'
  if (Ready?.is === 'yes') return 'ready'
  return Ready?.reason === 'degraded' ? 'degraded' : 'starting'
}
