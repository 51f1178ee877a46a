/**
 * Derives the conditions of an agent from the latest observations of its systems, the errors of repairs, and its
 * previous conditions. The controller writes them to `seen/agent/<id>` when they change.
 */
import { valueText } from '../../src/base/readable.ts'
import {
  emptyRecordedState,
  type Difference,
  type DriftClass,
  type RecordedState,
} from '../../src/tasks/drift/difference.ts'
import { fieldsIn } from '../../src/tasks/drift/known.ts'
import { isAwaitingDecision } from '../../src/tasks/drift/repair.ts'
import { object, oneOf, parseLenient, string, integer, type Schema, type ValueOf } from '../../src/base/schema.ts'
import { spanMs, withPlan, type AgentRecord, type FullAgent, type Holds, type AgentPlan } from './agent.ts'
import { hasEnded } from './payment.ts'
import { channelsOf, parseRuntimeHost, isStopped, infrastructureKind, runtimeKind } from './parts.ts'

export const conditionNames = ['Paid', 'Running', 'ModelReady', 'Reachable', 'Working', 'Ready'] as const
export type ConditionName = (typeof conditionNames)[number]

const condition = object({
  is: oneOf(['yes', 'no', 'unknown'], '`unknown`: nobody could tell. It begins nothing, and ends nothing.'),
  since: { ...integer, description: 'Since when `is` and `reason` hold.' },
  reason: string,
  says: { ...string, description: 'The evidence in words.' },
  'question?': { ...string, description: 'The task that asks somebody.' },
})

export type Condition = ValueOf<typeof condition>
export type Conditions = Readonly<Partial<Record<ConditionName, Condition>>>

export const conditionsSchema: Schema<Conditions> = object(
  Object.fromEntries(conditionNames.map((name) => [`${name}?`, condition])),
)

/** Parses `seen/agent/<id>`. */
export function conditionsIn(value: unknown): Conditions {
  return parseLenient(conditionsSchema, value) ?? {}
}

/** The latest observation of one child resource. */
export interface SeenPart {
  /** The recorded state, from `seen/<kind>/<id>`. */
  readonly known: RecordedState
  /** Why the resource's system could not be queried in the last sweep. */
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
  /** By kind of child resource. A missing kind has not been observed yet. */
  readonly seen: Readonly<Record<string, SeenPart>>
  /** A host that may be running the agent and whose controller has stopped sending heartbeats. */
  readonly goneHost?: string
  /** The controller's open escalation about the agent itself, as opposed to those about its child resources. */
  readonly asked?: Pick<Difference, 'question' | 'why'>
  /** The remainder of the agent's token budget, if it has one. */
  readonly tokensLeft?: number
  /** The agent has left a task untaken for longer than its plan allows. */
  readonly isIdle?: boolean
  readonly nowMs: number
}

type Finding = Omit<Condition, 'since'>
type FullObservation = AgentObservation & { readonly agent: FullAgent }

export function conditionsOf(input: AgentObservation): Conditions {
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
  const entries = Object.entries(all).map(([name, finding]): [string, Condition] => {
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

/** A failed payment gets a grace period. An agent that was never paid for does not. */
function paid(observed: FullObservation): Finding {
  const { agent, plan, before, nowMs } = observed
  if (plan === undefined) return unknown('no_plan', `the plan ${agent.plan} is not on record`)
  if (agent.price === undefined) return yes('free', 'its plan costs nothing')
  const { known, doubt } = childState(observed, 'access')
  if (doubt !== undefined && Object.keys(known.looks).length === 0) return doubt
  const subscriptions = Object.values(known.looks).flat()
  // If the systems disagree, use the value to which the repair would change the others.
  const status =
    known.drift.find(({ to = {} }) => 'status' in to)?.to?.['status'] ??
    subscriptions.find(({ fields }) => 'status' in fields)?.fields['status']
  if (subscriptions.length > 0 && (status === undefined || paidStates.includes(status)))
    return yes('paid', 'the subscription is active')
  const says = subscriptions.length === 0 ? 'there is no subscription' : `the subscription is ${valueText(status)}`
  // There is no grace period if the paid term has ended or the payment was paused.
  if (hasEnded({ status: valueText(status) })) return no('ended', 'its customer has left')
  if (pausedStates.includes(status)) return no('unpaid', says)
  const earlier = before.Paid
  if (earlier?.is !== 'yes' || earlier.reason === 'free') return no('unpaid', says)
  const { stopAfter = defaultStopAfter } = agent.unpaid ?? {}
  const sinceMs = earlier.reason === 'late' ? earlier.since : nowMs
  return nowMs - sinceMs < spanMs(stopAfter)
    ? yes('late', `${says}. It is stopped after ${stopAfter}`)
    : no('unpaid', says)
}

function running(observed: FullObservation): Finding {
  const { agent, goneHost } = observed
  if (agent.host === undefined) {
    const needs = agent.runtime?.image === undefined ? '' : ', and its image needs one with containers'
    return no('no_host', `no host can run it${needs}`)
  }
  if (goneHost === agent.host) return unknown('host_gone', `${goneHost} gives no sign of life`)
  if (goneHost !== undefined) return unknown('moving', `${goneHost} may still run it, and gives no sign of life`)
  const { known, doubt, fault, drift } = childState(observed, runtimeKind(agent.host))
  const exists = Object.values(known.looks).some((resources) => resources.length > 0)
  const awaited = exists ? undefined : pendingInfrastructure(observed)
  if (awaited !== undefined) return awaited
  if (fault !== undefined) return exists ? yes('repair_fails', fault) : no('start_fails', fault)
  if (doubt !== undefined) return doubt
  // A retry is in progress and has not succeeded yet.
  const earlier = observed.before.Running
  if (!exists && earlier?.reason === 'start_fails' && drift('missing').length > 0)
    return no('start_fails', earlier.says)
  const [bad] = drift('quarantined', 'stuck', 'duplicate', 'unclear')
  if (bad !== undefined) return no(bad.class, bad.why)
  const problem = observedText(known, 'problem')
  if (problem !== undefined) return no('problem', problem.startsWith('keeps') ? `it ${problem}` : `it is ${problem}`)
  if (!exists) return no('not_started', 'it does not run yet')
  const [copy] = Object.entries(observed.seen).flatMap(([kind, child]) => {
    const hasIt =
      kind !== runtimeKind(agent.host ?? '') &&
      Object.values(child.known.looks).some((resources) => resources.length > 0)
    return hasIt ? (parseRuntimeHost(kind) ?? []) : []
  })
  return copy === undefined ? yes('running', 'it runs') : yes('copy', `it runs, and another copy of it on ${copy}`)
}

/** An agent starts only after its modules have created its infrastructure. */
function pendingInfrastructure(observed: FullObservation): Finding | undefined {
  for (const module of Object.keys(observed.agent.outside ?? {})) {
    const { known, doubt, fault } = childState(observed, infrastructureKind(module))
    if (Object.values(known.looks).some((resources) => resources.length > 0)) continue
    if (fault !== undefined) return no('outside_fails', `${module}: ${fault}`)
    return doubt === undefined
      ? no('outside', `${module} is being made`)
      : { ...doubt, says: `${module}: ${doubt.says}` }
  }
  return undefined
}

function modelReady(observed: FullObservation): Finding {
  const { agent, tokensLeft } = observed
  const { pool, use } = agent.models ?? {}
  if (tokensLeft !== undefined && tokensLeft <= 0) return no('no_tokens', 'its tokens are used up')
  if (pool === undefined) return yes('no_pool', 'it has no pool of model keys')
  const { known, doubt } = childState(observed, 'key')
  const keys = Object.values(known.looks).flat()
  if (doubt !== undefined && keys.length === 0) return doubt
  // A pool reports either one key for all models, or the models that have a usable key.
  const isUsable = keys.some(({ fields: { key, models } }) => {
    const usable = Object.keys(fieldsIn(models))
    return typeof key === 'string' || (use ?? usable).some((model) => usable.includes(model))
  })
  if (isUsable) return yes('usable', `a key of the pool ${pool} is usable`)
  return no('no_key', `no key of the pool ${pool} is usable${use === undefined ? '' : ` for ${use.join(' or ')}`}`)
}

function reachable(observed: FullObservation): Finding {
  const channels = channelsOf(observed.agent)
  if (channels.length === 0) return yes('no_channel', 'it has no channels')
  for (const [name] of channels) {
    const { known, doubt, fault, drift } = childState(observed, name)
    if (fault !== undefined) return no('channel_fails', `${name}: ${fault}`)
    if (doubt !== undefined) return { ...doubt, says: `${name}: ${doubt.says}` }
    const error = observedText(known, 'error')
    if (error !== undefined) return no('channel_fails', `${name}: ${error}`)
    const [bad] = drift()
    if (bad !== undefined) return no('channel_differs', `${name}: ${bad.why}`)
    if (Object.values(known.looks).every((resources) => resources.length === 0))
      return no('not_connected', `${name} is not connected yet`)
  }
  return yes('connected', 'all channels work')
}

function working({ agent: { checks }, isIdle = false }: FullObservation): Finding {
  if (checks === undefined) return yes('no_checks', 'its plan has no checks')
  if (!isIdle) return yes('works', 'it takes its tasks')
  return no('idle', `it has left a task alone for more than ${checks.takesTaskWithin}`)
}

/** Returns the string that a system reports in a field of the resource. */
function observedText({ looks }: RecordedState, field: string): string | undefined {
  const values = Object.values(looks).flatMap((resources) => resources.map(({ fields }) => fields[field]))
  return values.find((value) => typeof value === 'string')
}

/**
 * Derives `Ready`. Its reason stays `starting` until the agent is ready for the first time since it was asked to run.
 */
function ready(
  { agent, holds, before, seen, asked: own }: FullObservation,
  findings: Readonly<Record<string, Finding>>,
): Finding {
  const escalation = own ?? Object.values(seen).flatMap(({ known }) => known.drift.filter(isAwaitingDecision))[0]
  if (escalation?.question !== undefined) return { ...no('asks', escalation.why), question: escalation.question }
  if (agent.deleting !== undefined) return no('deleting', 'it is being deleted')
  if (isStopped(agent, holds)) return no('stopped', 'it is to be stopped')
  const [first] = Object.entries(findings).filter(([, { is }]) => is !== 'yes')
  const isOutdated =
    seen[runtimeKind(agent.host ?? '')]?.known.drift.some((difference) => !isMerelyBusy(difference)) === true
  if (first === undefined && !isOutdated) return yes('ready', 'it is ready')
  const says = first === undefined ? 'the newest revision is not in force yet' : `${first[0]}: ${first[1].says}`
  const wasReady = before.Ready?.is === 'yes' || ['degraded', 'asks'].includes(before.Ready?.reason ?? '')
  return no(wasReady ? 'degraded' : 'starting', says)
}

interface ChildState {
  readonly known: RecordedState
  readonly fault: string | undefined
  /** Set if the resource's state is unknown, with the reason. */
  readonly doubt: Finding | undefined
  /** Returns the differences of these classes that will not resolve themselves, or all of them if no class is given. */
  readonly drift: (...classes: readonly DriftClass[]) => readonly Difference[]
}

function childState({ seen }: FullObservation, kind: string): ChildState {
  const { known = emptyRecordedState, failed, error } = seen[kind] ?? {}
  const doubt =
    seen[kind] === undefined
      ? unknown('not_looked', `nobody has looked at ${kind} yet`)
      : failed === undefined
        ? undefined
        : unknown('cannot_ask', failed)
  const drift: ChildState['drift'] = (...classes) =>
    known.drift.filter(
      (difference) =>
        difference.triage !== 'lag' &&
        !isMerelyBusy(difference) &&
        (classes.length === 0 || classes.includes(difference.class)),
    )
  return { known, fault: error, doubt, drift }
}

/**
 * Reports whether a `stuck` difference has no planned repair. A long tool call looks like a hung agent, and needs no
 * action.
 */
function isMerelyBusy({ class: kind, would }: Difference): boolean {
  return kind === 'stuck' && would === undefined
}

/** In order of precedence. */
export const phases = ['needs_decision', 'deleting', 'stopped', 'unpaid', 'starting', 'degraded', 'ready'] as const
export type AgentPhase = (typeof phases)[number]

/** Reports whether the agent responds to its customer, as far as the conditions show. */
export function isServing({ Running, ModelReady, Reachable, Working }: Conditions): boolean {
  const isLost = Running?.reason === 'host_gone' || Running?.reason === 'moving'
  const needed = [Running, ModelReady, Reachable].map((condition) => condition?.is ?? 'no')
  return !isLost && ![...needed, Working?.is].includes('no')
}

interface PhaseInput extends Pick<AgentObservation, 'agent' | 'holds'> {
  readonly conditions: Conditions
}

/** Derives the agent's phase. It is computed on demand and never stored. */
export function agentPhase({ agent, holds, conditions: { Paid, Ready } }: PhaseInput): AgentPhase {
  if (Ready?.reason === 'asks') return 'needs_decision'
  if (agent.deleting !== undefined) return 'deleting'
  if (isStopped(agent, holds)) return 'stopped'
  if (Paid?.is === 'no') return 'unpaid'
  if (Ready?.is === 'yes') return 'ready'
  return Ready?.reason === 'degraded' ? 'degraded' : 'starting'
}
