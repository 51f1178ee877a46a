/**
 * Diagnoses why an agent is not ready. Rules are tried in table order; the first match supplies the cause, its evidence
 * and what happens next.
 */
import { durationText } from '@skein/core/base'
import { conditionNames, agentPhase, rolledBackText } from './conditions.ts'
import type { AgentCondition, ConditionName, AgentPhase, PhaseInput } from './conditions.ts'
import { integer, object, string, type ValueOf } from '@skein/core/schema'
import { channelsOf, runtimeKind, volumeExpiresAt } from './child-resources.ts'

/** Status of the controller for an agent's space. */
export interface ControllerStatus {
  readonly space: string
  /** Whether a controller is present. */
  readonly hasController: boolean
  /** Wall-clock end of the observe-only period, during which controllers make no repairs. */
  readonly observeOnlyUntilMs?: number
  readonly nowMs: number
}

export interface AgentEvidence extends ControllerStatus, PhaseInput {}

export const causeSchema = object({
  reason: string,
  message: { ...string, description: 'The evidence.' },
  next: { ...string, description: 'What happens next.' },
  'remedy?': { ...string, description: 'The action required, if the cause may not clear on its own.' },
  'kind?': { ...string, description: 'The kind of the affected child resource.' },
  'since?': integer,
})
export type Cause = ValueOf<typeof causeSchema>

interface Rule extends Pick<Cause, 'reason' | 'remedy'> {
  readonly next: string | ((evidence: AgentEvidence) => string)
  readonly match: (evidence: AgentEvidence) => Pick<Cause, 'message' | 'since' | 'kind'> | undefined
}

const retried = 'It is retried automatically'
const checkDrift = 'if this persists, find the cause with `skein drift`'
const checkProvider = 'if this persists, check the provider'

const notStarted = when('Running', ['not_started'])
const notConnected = when('Reachable', ['not_connected', 'not_looked'])

/**
 * The diagnosis rules, ordered so that a cause precedes its consequences. For example, an agent without a model API key
 * hangs, and a hung agent does not respond on its channels. Adapter errors are distinguished by their message text.
 */
const rules: readonly Rule[] = [
  {
    reason: 'escalated',
    match: when('Ready', ['asks']),
    next: ({ space, conditions: { Ready } }) =>
      `\`skein tasks show ${space} ${Ready?.question ?? ''}\` lists the options`,
    remedy: 'decide the escalated task',
  },
  {
    reason: 'deleting',
    match: ({ agent: { deleting } }) => deleting && { message: `Deleted by ${deleting.by}`, since: deleting.at },
    next: ({ agent, nowMs }) => {
      const leftMs = Math.max(0, (volumeExpiresAt(agent) ?? 0) - nowMs)
      return `Its channels are removed first, then its container. Its volume is retained for ${durationText(leftMs)}`
    },
  },
  {
    reason: 'stopped',
    match: ({ holds: { stop } }) =>
      stop && {
        message: `Stopped by ${stop.by}${stop.reason === undefined ? '' : `: ${stop.reason}`}`,
        since: stop.at,
      },
    next: ({ agent: { agent } }) => `It stays stopped until you run \`skein-agents start ${agent}\``,
  },
  {
    reason: 'stopped_by_manifest',
    match: ({ agent: { state } }) =>
      state === 'stopped' ? { message: 'Its manifest sets `state: stopped`' } : undefined,
    next: 'It starts when the manifest sets `state: running`',
  },
  {
    reason: 'no_plan',
    match: when('Paid', ['no_plan']),
    next: 'Nothing changes until the plan exists',
    remedy: "apply the plan's manifest",
  },
  {
    reason: 'ended',
    match: when('Paid', ['ended']),
    next: 'Its data is retained for now, and it resumes if the customer resubscribes',
  },
  {
    reason: 'unpaid',
    match: when('Paid', ['unpaid']),
    next: 'It starts automatically when the payment arrives. Its volume and webhooks are retained',
    remedy: 'the customer must pay',
  },
  {
    reason: 'no_controller',
    match: ({ hasController }) =>
      hasController
        ? undefined
        : { message: 'No controller is running for its space, so nothing is started or repaired' },
    next: 'Reconciliation resumes when a controller starts',
    remedy: 'start a controller by running `skein-agents up` with a section `agents` in skein.yaml',
  },
  {
    reason: 'observe_only',
    match: (evidence) => {
      const { agent, conditions, observeOnlyUntilMs = 0, nowMs } = evidence
      // No repair would bring a model key or tokens.
      const needsRepair = conditions.Ready?.is !== 'yes' && conditions.ModelReady?.is !== 'no'
      const isWaiting = needsRepair || ['stopping', 'deleting'].includes(agentPhase(evidence))
      return isWaiting && observeOnlyUntilMs > nowMs && agent.now !== true
        ? { message: 'The controller is in observe-only mode' }
        : undefined
    },
    next: ({ observeOnlyUntilMs = 0, nowMs }) =>
      observeOnlyUntilMs === Number.MAX_SAFE_INTEGER
        ? 'Nothing is started, stopped or repaired until an operator enables repairs'
        : `Nothing is started, stopped or repaired for another ${durationText(observeOnlyUntilMs - nowMs)}`,
    remedy: 'to enable repairs now, run `skein-agents repair on`',
  },
  {
    reason: 'not_allowed',
    match: when('Running', ['not_allowed']),
    next: 'This runtime is not started until the host allows it',
    remedy: "if you trust this runtime, add it to `agents.allow` in that host's skein.yaml and restart its node",
  },
  {
    reason: 'no_secret',
    match: whenErrorMatches(/secret .*missing/i),
    next: retried,
    remedy: "add the secret on the agent's host",
  },
  {
    reason: 'no_image',
    match: whenErrorMatches(
      /^docker: .*(?:\bimage\b|manifest|\bpull|reference format)|cannot be pulled: the(?:re| registry)/i,
    ),
    next: retried,
    remedy: 'correct the image in its manifest',
  },
  {
    reason: 'host_gone',
    match: when('Running', ['host_gone']),
    next: 'It is not started elsewhere, because two instances would both reply to every customer',
    remedy: 'restart the host, or move its agents with `skein-agents move --from HOST`',
  },
  {
    reason: 'moving',
    match: when('Running', ['moving']),
    next: ({ agent }) => `It starts on ${agent.host} when the other host responds, or after ten minutes`,
  },
  {
    reason: 'no_host',
    match: when('Running', ['no_host']),
    next: 'It starts when a suitable host is available',
    remedy: 'start a controller on a host that can run it',
  },
  {
    reason: 'no_key',
    match: when('ModelReady', ['no_key']),
    next: 'It resumes automatically when a key is usable',
    remedy: 'add a key to the pool',
  },
  {
    reason: 'no_tokens',
    match: when('ModelReady', ['no_tokens']),
    next: 'It resumes automatically when its budget is refilled',
    remedy: 'to resume it sooner, run `skein budget grant`',
  },
  { reason: 'infrastructure', match: when('Running', ['outside']), next: 'It starts when its infrastructure exists' },
  {
    reason: 'infrastructure_fails',
    match: when('Running', ['outside_fails']),
    next: retried,
    remedy: 'if this persists, fix the module',
  },
  {
    reason: 'start_fails',
    match: when('Running', ['start_fails', 'repair_fails', 'problem']),
    next: retried,
    remedy: 'check its manifest, and its output with `skein-agents logs`',
  },
  { reason: 'stuck', match: when('Running', ['stuck']), next: 'It will be restarted' },
  {
    reason: 'not_running',
    match: when('Running', ['quarantined', 'duplicate', 'unclear']),
    next: 'It is not repaired automatically',
    remedy: 'inspect it with `skein drift`',
  },
  ...(['Running', 'ModelReady', 'Paid'] as const).map((name): Rule => ({
    reason: 'unobservable',
    match: when(name, ['cannot_ask', 'not_looked']),
    next: retried,
    remedy: checkProvider,
  })),
  {
    reason: 'paused',
    match: (evidence) => {
      const { pause } = evidence.holds
      const pending = pause && (notStarted(evidence) ?? notConnected(evidence))
      return pending && { message: `${pending.message}, and ${pause.by} has paused it`, since: pause.at }
    },
    next: 'The controller would otherwise repair this',
    remedy: 'resume the agent',
  },
  { reason: 'starting', match: notStarted, next: 'It starts automatically' },
  {
    reason: 'channel',
    match: when('Reachable', ['channel_fails', 'channel_differs', 'cannot_ask']),
    next: 'The channel is reconfigured automatically',
    remedy: checkProvider,
  },
  { reason: 'connecting', match: notConnected, next: 'It connects automatically' },
  {
    reason: 'idle',
    match: when('Working', ['idle']),
    next: 'It is ready again when it picks up the task',
    remedy: 'check its code, and its output with `skein-agents logs`',
  },
  {
    reason: 'rolled_back',
    match: ({ conditions: { Ready } }) =>
      Ready?.says === rolledBackText ? { message: Ready.says, since: Ready.since } : undefined,
    next: 'It runs the last revision that worked. The latest is not tried again',
    remedy: 'correct its manifest, or stop and start the agent to try again',
  },
  {
    reason: 'revision',
    match: when('Ready', ['starting', 'degraded']),
    next: 'It is rolled out automatically, unless a repair is skipped',
    remedy: checkDrift,
  },
  {
    reason: 'late',
    match: when('Paid', ['late']),
    next: 'It keeps running until then',
    remedy: 'the customer must pay',
  },
]

/** What keeps the controller from stopping or deleting an agent. */
const obstacles: readonly Rule[] = [
  {
    reason: 'paused',
    match: ({ holds: { pause } }) => pause && { message: `${pause.by} has paused it`, since: pause.at },
    next: 'The controller would otherwise remove it',
    remedy: 'resume the agent',
  },
  ...rules.filter(({ reason }) => ['no_controller', 'observe_only'].includes(reason)),
]

/** The rules for an agent that should be stopped, but was still there when its host was last observed. */
const stoppingRules: readonly Rule[] = [
  ...obstacles,
  {
    reason: 'stop_fails',
    match: when('Running', ['repair_fails', 'cannot_ask', 'host_gone']),
    next: retried,
    remedy: 'if this persists, stop it on its host',
  },
  {
    reason: 'stopping',
    match: ({ agent }) => ({ message: 'Its host has yet to remove it', kind: runtimeKind(agent.host ?? '') }),
    next: 'That happens automatically',
    remedy: checkDrift,
  },
]

function when(name: ConditionName, reasons: readonly string[]): Rule['match'] {
  return (evidence) => {
    const condition = evidence.conditions[name]
    return condition !== undefined && reasons.includes(condition.reason)
      ? toFinding(evidence, name, condition)
      : undefined
  }
}

/** Matches an adapter error by its message. */
function whenErrorMatches(pattern: RegExp): Rule['match'] {
  return (evidence) => {
    for (const name of conditionNames) {
      const condition = evidence.conditions[name]
      const isError = condition !== undefined && /_fails$|^cannot_ask$/.test(condition.reason)
      if (isError && pattern.test(condition.says)) return toFinding(evidence, name, condition)
    }
    return undefined
  }
}

function toFinding(
  { agent }: AgentEvidence,
  name: ConditionName,
  { says: message, since }: AgentCondition,
): ReturnType<Rule['match']> {
  const channel = channelsOf(agent).find(([kind]) => message.startsWith(`${kind}:`))?.[0]
  const kind = name === 'Running' ? runtimeKind(agent.host ?? '') : name === 'Paid' ? 'access' : channel
  return { message, since, ...(kind !== undefined && { kind }) }
}

/** Returns the first matching cause, or undefined if the agent is ready and not at risk. */
export function causeOf(evidence: AgentEvidence): Cause | undefined {
  const phase = agentPhase(evidence)
  const candidates = phase === 'stopping' ? stoppingRules : phase === 'deleting' ? [...obstacles, ...rules] : rules
  for (const { match, next, ...rule } of candidates) {
    const finding = match(evidence)
    if (finding !== undefined) return { ...rule, ...finding, next: typeof next === 'string' ? next : next(evidence) }
  }
  return undefined
}

const phaseLabels: Readonly<Record<AgentPhase, string>> = {
  deleting: 'being deleted',
  needs_decision: 'waiting for a decision',
  stopping: 'meant to be stopped, but was last seen running',
  stopped: 'stopped',
  unknown: 'in an unknown state',
  unpaid: 'stopped for non-payment',
  starting: 'starting',
  degraded: 'degraded',
  ready: 'ready',
}

const conditionLabels: Readonly<Record<Exclude<ConditionName, 'Ready'>, string>> = {
  Paid: 'payment',
  Running: 'runtime',
  ModelReady: 'model key',
  Reachable: 'channels',
  Working: 'tasks',
}

/**
 * Reasons that make a condition true only because there is nothing to check. For example, `Paid` is true with the
 * reason `free` if the plan has no price.
 */
const vacuousReasons: readonly string[] = ['free', 'no_pool', 'no_channel', 'no_checks']

/**
 * Formats the diagnosis as one paragraph of text. `planned` describes what the next check of the affected child
 * resource will do, and when.
 */
export function formatDiagnosis(evidence: AgentEvidence, cause: Cause | undefined, planned?: string): string {
  const { agent, holds, conditions, nowMs } = evidence
  const since = cause?.since ?? conditions.Ready?.since
  const phase = agentPhase(evidence)
  const state = phaseLabels[phase]
  const isShort = since === undefined || agent.deleting !== undefined || phase === 'unknown' || phase === 'stopping'
  const statePhrase = isShort ? `is ${state}` : `has been ${state} for ${durationText(Math.max(0, nowMs - since))}`
  const sentences = [`${agent.agent} ${statePhrase}`]
  if (cause !== undefined) {
    sentences.push(cause.message, cause.next)
    if (planned !== undefined && holds.pause === undefined) sentences.push(planned)
    const healthy = Object.entries(conditionLabels).filter(([name]) => {
      const { is, reason = '' } = conditions[name as ConditionName] ?? {}
      return is === 'yes' && !vacuousReasons.includes(reason)
    })
    if (healthy.length > 0 && phase !== 'stopping')
      sentences.push(`Healthy: ${healthy.map(([, label]) => label).join(', ')}`)
  }
  if (holds.pause !== undefined) {
    sentences.push(
      `It is paused by ${holds.pause.by}: nothing is repaired until you run \`skein-agents resume ${agent.agent}\``,
    )
  }
  sentences.push(cause?.remedy === undefined ? 'No action is required' : `Action required: ${cause.remedy}`)
  return sentences
    .map((sentence, index) => `${index === 0 ? sentence : capitalize(sentence)}`.replace(/\.?$/, '.'))
    .join(' ')
    .replaceAll(/\s+/g, ' ')
}

/** Capitalizes the first word, unless it is a name such as `acme/image:1`. */
export function capitalize(text: string): string {
  if (!/^[a-z]+[ ,]/.test(text)) return text
  return text.charAt(0).toUpperCase() + text.slice(1)
}
