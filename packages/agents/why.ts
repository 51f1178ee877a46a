/**
 * Diagnoses why an agent is not ready. Rules are tried in table order; the first match supplies the cause, its evidence
 * and what happens next.
 */
import { durationText } from '../../src/base/readable.ts'
import type { AgentRecord, Holds } from './agent.ts'
import { conditionNames, agentPhase } from './conditions.ts'
import type { Condition, ConditionName, Conditions, AgentPhase } from './conditions.ts'
import { object, string, integer, type ValueOf } from '../../src/base/schema.ts'
import { channelsOf, runtimeKind, volumeExpiresAt } from './parts.ts'

/** Status of the controller for an agent's space. */
export interface ControllerStatus {
  readonly space: string
  /** Whether a controller is present. */
  readonly isKept: boolean
  /** Wall-clock end of the observe-only period, during which controllers make no repairs. */
  readonly looksUntil?: number
  readonly nowMs: number
}

export interface AgentEvidence extends ControllerStatus {
  readonly agent: AgentRecord
  readonly holds: Holds
  readonly conditions: Conditions
}

export const causeSchema = object({
  reason: string,
  says: { ...string, description: 'The evidence.' },
  next: string,
  'who?': { ...string, description: 'The person who has to act.' },
  'part?': { ...string, description: 'The kind of the part that shows it. Its next look says when something follows.' },
  'since?': integer,
})
export type Cause = ValueOf<typeof causeSchema>

interface Rule extends Omit<Cause, 'says' | 'next' | 'part' | 'since'> {
  readonly next: string | ((evidence: AgentEvidence) => string)
  readonly finds: (
    evidence: AgentEvidence,
  ) => { readonly says: string; readonly since?: number; readonly part?: string } | undefined
}

const retried = 'It is tried again by itself'
const operator = 'an operator'

const notStarted = when('Running', ['not_started'])
const notConnected = when('Reachable', ['not_connected', 'not_looked'])

/**
 * A cause precedes its consequences: an agent without a model key hangs, and a hung agent does not respond on its
 * channels. Adapter errors are distinguished by their message text.
 */
const rules: readonly Rule[] = [
  {
    reason: 'asks',
    finds: when('Ready', ['asks']),
    next: ({ space, conditions: { Ready } }) =>
      `\`skein tasks show ${space} ${Ready?.question ?? ''}\` has the possible answers`,
    who: 'a person, who decides',
  },
  {
    reason: 'deleting',
    finds: ({ agent: { deleting } }) => deleting && { says: `Deleted by ${deleting.by}`, since: deleting.at },
    next: ({ agent, nowMs }) => {
      const leftMs = Math.max(0, (volumeExpiresAt(agent) ?? 0) - nowMs)
      return `Its channels go first, then its container. Its volume stays for ${durationText(leftMs)}`
    },
  },
  {
    reason: 'stopped',
    finds: ({ holds: { stop } }) =>
      stop && { says: `Stopped by ${stop.by}${stop.reason === undefined ? '' : `: ${stop.reason}`}`, since: stop.at },
    next: ({ agent: { agent } }) => `It stays stopped until somebody starts it: \`skein agents start ${agent}\``,
  },
  {
    reason: 'stopped_by_file',
    finds: ({ agent: { state } }) => (state === 'stopped' ? { says: 'Its file says `state: stopped`' } : undefined),
    next: 'It starts when the file says running',
  },
  {
    reason: 'no_plan',
    finds: when('Paid', ['no_plan']),
    next: 'Nothing changes until there is one',
    who: 'the author of its file, who applies the plan too',
  },
  {
    reason: 'ended',
    finds: when('Paid', ['ended']),
    next: 'Its data stays for some time, and it goes on where it was if the customer comes back',
  },
  {
    reason: 'unpaid',
    finds: when('Paid', ['unpaid']),
    next: 'It starts by itself when the payment arrives. Volume and webhooks stay',
    who: 'the customer, who pays',
  },
  {
    reason: 'no_keeper',
    finds: ({ isKept }) =>
      isKept ? undefined : { says: 'No keeper is present in its space, so nothing is started or repaired' },
    next: 'It goes on when a keeper is there',
    who: `${operator}: \`skein up\` with \`agents:\` in skein.yaml starts one`,
  },
  {
    reason: 'only_looks',
    finds: ({ agent, conditions: { Ready }, looksUntil = 0, nowMs }) =>
      looksUntil > nowMs && agent.now !== true && Ready?.is !== 'yes'
        ? { says: 'The keeper only looks, as it does on its first day' }
        : undefined,
    next: ({ looksUntil = 0, nowMs }) =>
      looksUntil === Number.MAX_SAFE_INTEGER
        ? 'Nothing is started or repaired until somebody allows it'
        : `Nothing is started or repaired for another ${durationText(looksUntil - nowMs)}`,
    who: `${operator}, if it should begin: \`skein agents repair on\``,
  },
  {
    reason: 'no_secret',
    finds: whenErrorMatches(/secret .*missing/i),
    next: retried,
    who: `${operator}, who puts the secret on its host`,
  },
  {
    reason: 'no_image',
    finds: whenErrorMatches(
      /^docker: .*(?:\bimage\b|manifest|\bpull|reference format)|cannot be pulled: the(?:re| registry)/i,
    ),
    next: retried,
    who: 'the author of its file, who names an image that exists',
  },
  {
    reason: 'host_gone',
    finds: when('Running', ['host_gone']),
    next: 'Nothing is started elsewhere, because two copies would answer every customer twice',
    who: `${operator}, who starts the host again or moves its agents: \`skein agents move --from HOST\``,
  },
  {
    reason: 'moving',
    finds: when('Running', ['moving']),
    next: ({ agent }) => `It starts on ${agent.host} when the other host answers, or after ten minutes without it`,
  },
  {
    reason: 'no_host',
    finds: when('Running', ['no_host']),
    next: 'It starts when a host can run it',
    who: `${operator}, who starts a keeper on a host for it`,
  },
  {
    reason: 'no_key',
    finds: when('ModelReady', ['no_key']),
    next: 'It goes on by itself when a key works',
    who: `${operator}, who adds a key to the pool`,
  },
  {
    reason: 'no_tokens',
    finds: when('ModelReady', ['no_tokens']),
    next: 'It goes on by itself when its budget is filled again',
    who: `${operator}, if it should go on sooner: \`skein budget grant\``,
  },
  { reason: 'outside', finds: when('Running', ['outside']), next: 'It starts when that is there' },
  {
    reason: 'outside_fails',
    finds: when('Running', ['outside_fails']),
    next: retried,
    who: 'the author of the module, if it lasts',
  },
  {
    reason: 'start_fails',
    finds: when('Running', ['start_fails', 'repair_fails', 'problem']),
    next: retried,
    who: 'the author of its file. `skein agents logs` has its output',
  },
  { reason: 'stuck', finds: when('Running', ['stuck']), next: 'It is restarted' },
  {
    reason: 'not_running',
    finds: when('Running', ['quarantined', 'duplicate', 'unclear']),
    next: 'Nothing is done by itself',
    who: `${operator}: \`skein drift\` shows it`,
  },
  ...(['Running', 'ModelReady', 'Paid'] as const).map((name): Rule => ({
    reason: 'cannot_ask',
    finds: when(name, ['cannot_ask', 'not_looked']),
    next: retried,
    who: `${operator}, if it lasts`,
  })),
  {
    reason: 'paused',
    finds: (evidence) => {
      const { pause } = evidence.holds
      const idle = pause && (notStarted(evidence) ?? notConnected(evidence))
      return idle && { says: `${idle.says}, and ${pause.by} has paused it`, since: pause.at }
    },
    next: 'Skein would mend that',
    who: 'a person, who resumes it',
  },
  { reason: 'starting', finds: notStarted, next: 'It is started by itself' },
  {
    reason: 'channel',
    finds: when('Reachable', ['channel_fails', 'channel_differs', 'cannot_ask']),
    next: 'The channel is set up again by itself',
    who: `${operator}, if it lasts`,
  },
  {
    reason: 'connecting',
    finds: notConnected,
    next: 'It is connected by itself',
  },
  {
    reason: 'idle',
    finds: when('Working', ['idle']),
    next: 'It is ready again when it takes the task',
    who: 'the author of its program. `skein agents logs` has its output',
  },
  { reason: 'revision', finds: when('Ready', ['starting', 'degraded']), next: 'The newest revision is rolled out' },
  {
    reason: 'late',
    finds: when('Paid', ['late']),
    next: 'It goes on until then',
    who: 'the customer, who pays',
  },
]

function when(name: ConditionName, reasons: readonly string[]): Rule['finds'] {
  return (evidence) => {
    const condition = evidence.conditions[name]
    return condition !== undefined && reasons.includes(condition.reason)
      ? toFinding(evidence, name, condition)
      : undefined
  }
}

/** Matches an adapter error by its message. */
function whenErrorMatches(pattern: RegExp): Rule['finds'] {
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
  { says, since }: Condition,
): ReturnType<Rule['finds']> {
  const channel = channelsOf(agent).find(([kind]) => says.startsWith(`${kind}:`))?.[0]
  const part = name === 'Running' ? runtimeKind(agent.host ?? '') : name === 'Paid' ? 'access' : channel
  return { says, since, ...(part !== undefined && { part }) }
}

/** Returns the first matching cause, or undefined if the agent is ready and not at risk. */
export function causeOf(evidence: AgentEvidence): Cause | undefined {
  for (const { finds, next, ...rule } of rules) {
    const finding = finds(evidence)
    if (finding !== undefined) return { ...rule, ...finding, next: typeof next === 'string' ? next : next(evidence) }
  }
  return undefined
}

const phaseLabels: Readonly<Record<AgentPhase, string>> = {
  deleting: 'being deleted',
  needs_decision: 'waiting for a decision',
  stopped: 'stopped',
  unpaid: 'stopped for lack of payment',
  starting: 'starting',
  degraded: 'degraded',
  ready: 'ready',
}

const conditionLabels: Readonly<Record<Exclude<ConditionName, 'Ready'>, string>> = {
  Paid: 'payment',
  Running: 'the container or process',
  ModelReady: 'the model key',
  Reachable: 'every channel',
  Working: 'its tasks',
}

/** Reasons for which a condition holds vacuously, because there is nothing that could fail. */
const vacuousReasons: readonly string[] = ['free', 'no_pool', 'no_channel', 'no_checks']

/**
 * Formats the diagnosis as one paragraph of text. `planned` describes what the next check of the affected child
 * resource will do, and when.
 */
export function formatDiagnosis(evidence: AgentEvidence, cause: Cause | undefined, planned?: string): string {
  const { agent, holds, conditions, nowMs } = evidence
  const since = cause?.since ?? conditions.Ready?.since
  const state = phaseLabels[agentPhase(evidence)]
  const isShort = since === undefined || agent.deleting !== undefined
  const statePhrase = isShort ? `is ${state}` : `has been ${state} for ${durationText(Math.max(0, nowMs - since))}`
  const sentences = [`${agent.agent} ${statePhrase}`]
  if (cause !== undefined) {
    sentences.push(cause.says, cause.next)
    if (planned !== undefined && holds.pause === undefined) sentences.push(planned)
    const healthy = Object.entries(conditionLabels).filter(([name]) => {
      const { is, reason = '' } = conditions[name as ConditionName] ?? {}
      return is === 'yes' && !vacuousReasons.includes(reason)
    })
    if (healthy.length > 0) sentences.push(`Fine: ${healthy.map(([, label]) => label).join(', ')}`)
  }
  if (holds.pause !== undefined) {
    sentences.push(`It is paused by ${holds.pause.by}: nothing is done until \`skein agents resume ${agent.agent}\``)
  }
  sentences.push(cause?.who === undefined ? 'Nobody has to do anything' : `It needs ${cause.who}`)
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
