/** The public view of a task: its state, and a human-readable explanation of it. */
import { durationText } from '../base/readable.ts'
import { asFields } from '../base/value.ts'
import { jsonValue, listOf, object, oneOf, string, boolean, integer, type ValueOf } from '../base/schema.ts'
import { adviceOf, decisionOptionsOf, duplicateRisk, taskDecisionOption, currentObservation } from './answers.ts'
import { providerKey } from './attempts.ts'
import type { Schedule } from './every.ts'
import { phaseOf, escalationReasons, receiptsOf, type Phase, type Escalation } from './phase.ts'
import { idOfTask, taskName, type Attempt, type Task } from './task.ts'
import type { Effect } from './new-task.ts'

export const taskStateNames = ['ready', 'waiting', 'blocked', 'running', 'asking', 'done', 'dropped'] as const
export type TaskState = (typeof taskStateNames)[number]

/** Effects change external state. Workflows request other tasks as steps. */
export const taskKinds = ['effect', 'workflow'] as const
export type TaskKind = (typeof taskKinds)[number]

export function kindOf({ settings, steps }: Pick<Task, 'settings' | 'steps'>): TaskKind | undefined {
  return settings.effect !== undefined ? 'effect' : steps.length > 0 ? 'workflow' : undefined
}

/** Detailed task states, under names that other systems also use. */
export const taskLabels = [
  'queued',
  'running',
  'awaiting_approval',
  'action_attempted',
  'pending_receipt',
  'verification_required',
  'unknown_outcome',
  'needs_reconciliation',
  'escalated',
  'receipt_recorded',
  'complete',
  'resolved_with_explanation',
  'failed',
] as const
type TaskLabel = (typeof taskLabels)[number]

export const attemptSchema = object({
  attempt: string,
  by: string,
  at: integer,
  end: oneOf(['done', 'failed', 'unclear', 'later', 'lost', 'running']),
  'error?': string,
  'note?': jsonValue,
  'receipt?': string,
})
export interface AttemptView extends ValueOf<typeof attemptSchema> {}

export const taskFields = {
  id: { ...string, description: 'The name of the task and its key, such as `review/40`.' },
  title: { ...string, description: 'What it is about: the `title` of its input, or its name and key as words.' },
  'kind?': oneOf(taskKinds, 'A task that changes something outside, or one that asked for others.'),
  state: oneOf(taskStateNames),
  label: oneOf(taskLabels, 'Its state in more detail.'),
  says: { ...string, description: 'Why it is in this state, in words.' },
  'stuckMs?': { ...integer, description: 'For so long nothing has happened to it, which is much longer than usual.' },
  input: jsonValue,
  priority: integer,
  'notBefore?': integer,
  'waitsUntil?': { ...integer, description: 'When a task that is `waiting` can be taken.' },
  'after?': listOf(string),
  attempts: listOf(attemptSchema),
  'question?': object({
    why: oneOf(escalationReasons),
    options: { ...listOf(string), description: 'The answers that it takes.' },
    'inputs?': listOf(jsonValue),
    'conflict?': { ...string, description: 'The id of the conflict that an answer decides.' },
    answers: {
      ...listOf(taskDecisionOption),
      description: 'The same answers with their consequences, the recommended one first.',
    },
    advice: string,
    duplicateRisk: oneOf(['none', 'high'], '`high`: it may have happened already.'),
    'canLook?': { ...boolean, description: 'A program that does the task can ask the provider: see `look`.' },
    'look?': currentObservation,
    'owner?': { ...string, description: 'The agent or person who is to answer.' },
  }),
  'result?': jsonValue,
  'doneAt?': integer,
  'receipt?': string,
  'links?': {
    ...listOf(object({ receipt: string, url: string })),
    description: 'Where the provider shows what it made.',
  },
  'decision?': object({ answer: string, by: string, at: integer, 'reason?': string }, 'The last decision about it.'),
  'promise?': { ...string, description: 'Of an effect: what holds after a crash and while the network is cut.' },
  'idempotencyKey?': {
    ...string,
    description: 'The idempotency key of the last attempt at the effect, for a provider that takes one.',
  },
  'steps?': listOf(string),
  'spend?': object(
    {
      budget: string,
      amount: integer,
      'keep?': boolean,
      'isReserved?': { ...boolean, description: 'For a single task: the budget holds the amount for it now.' },
    },
    'The amount that it takes from a budget when it is done.',
  ),
}
export const taskView = { ...object(taskFields), title: 'Task' }
export interface TaskView extends ValueOf<typeof taskView> {}

/** The scheduling state of an open task, which is local to this node. */
export interface SchedulingState {
  readonly state: 'ready' | 'waiting' | 'blocked'
  /** The remaining wait. */
  readonly waitMs: number
  /** The end of the wait, as a wall-clock time. */
  readonly untilMs?: number
  /** For a schedule, the time of its next run. */
  readonly run?: string
  /** The task that it waits for. */
  readonly missing?: string
  /** The reason why the task was recently postponed. */
  readonly why?: string | undefined
}

export function attemptView({ id, by, at, end, isLost, note }: Attempt): AttemptView {
  return {
    attempt: id,
    by,
    at,
    end: end?.kind ?? (isLost ? 'lost' : 'running'),
    ...(end !== undefined && 'error' in end && { error: end.error }),
    ...(end?.kind === 'done' && end.receipt !== undefined && { receipt: end.receipt }),
    ...(note !== undefined && { note }),
  }
}

export function viewOf(space: string, key: string, task: Task, schedulingOf: () => SchedulingState): TaskView {
  const phase = phaseOf(task)
  const kind = kindOf(task)
  const scheduling = phase.kind === 'open' ? schedulingOf() : undefined
  const [input = null] = task.inputs
  const { settings, steps, schedule, decision } = task
  const last = task.attempts.at(-1)
  const after = phase.kind === 'open' && phase.behind !== undefined ? [...task.after, phase.behind] : task.after
  const links = linksOf(task)
  const answers = phase.kind === 'asking' ? decisionOptionsOf(phase.question, task) : []
  return {
    id: idOfTask(key),
    title: taskTitle(key, task),
    ...(kind !== undefined && { kind }),
    state: scheduling?.state ?? (phase.kind as Exclude<Phase['kind'], 'open'>),
    label: labelOf(phase, task),
    says: describeState(phase, task, scheduling).replace(/[^.?!]$/, '$&.'),
    input: schedule?.task['input'] ?? input,
    priority: task.priority,
    ...(task.notBefore > 0 && { notBefore: task.notBefore }),
    ...(scheduling?.untilMs !== undefined && { waitsUntil: scheduling.untilMs }),
    ...(after.length > 0 && { after }),
    attempts: task.attempts.map(attemptView),
    ...(phase.kind === 'asking' && {
      question: {
        why: phase.question.why,
        options: phase.question.options,
        ...(task.inputs.length > 1 && { inputs: task.inputs }),
        answers,
        advice: adviceOf(phase.question.why, answers),
        duplicateRisk: duplicateRisk(phase.question.why),
        ...(settings.ask?.owner !== undefined && { owner: settings.ask.owner }),
        ...(settings.effect?.findAfterMs !== undefined && !taskName(key).endsWith(':undo') && { canLook: true }),
      },
    }),
    ...(decision !== undefined && {
      decision: {
        answer: [decision.answer, decision.receipt ?? []].flat().join(' '),
        by: decision.by,
        at: decision.at,
        ...(decision.reason !== undefined && { reason: decision.reason }),
      },
    }),
    ...(phase.kind === 'done' && { result: phase.result, doneAt: phase.at }),
    ...(phase.kind === 'done' && phase.receipt !== undefined && { receipt: phase.receipt }),
    ...(links.length > 0 && { links }),
    ...(settings.effect !== undefined && { promise: describeGuarantee(settings.effect, settings.exclusive === true) }),
    ...(settings.effect !== undefined && last && { idempotencyKey: providerKey(space, idOfTask(key), last) }),
    ...(steps.length > 0 && { steps }),
    ...(settings.spend !== undefined && { spend: settings.spend }),
  }
}

/** Maximum number of input fields in a title. Untuned: enough for an order and its amount. */
const maxTitleFields = 2
const maxFieldLength = 40

/** Builds a title such as `Refund 4711, amount 40`. */
export function taskTitle(key: string, { inputs: [input = null] }: Pick<Task, 'inputs'>): string {
  const fields = asFields(input)
  if (typeof fields['title'] === 'string' && fields['title'] !== '') return fields['title']
  const id = idOfTask(key)
  const [name = '', ...rest] = id.split('/')
  const more = Object.entries(fields)
    .flatMap(([field, value]) => (typeof value === 'string' || typeof value === 'number' ? [[field, `${value}`]] : []))
    .filter(([, value = '']) => value !== '' && value.length <= maxFieldLength && !id.includes(value))
    .map(([field, value]) => `, ${field} ${value}`)
  const words = `${name.replaceAll(/[-_:]+/g, ' ')} ${rest.join('/')}`.trim()
  return words.slice(0, 1).toUpperCase() + words.slice(1) + more.slice(0, maxTitleFields).join('')
}

function labelOf(phase: Phase, task: Task): TaskLabel {
  switch (phase.kind) {
    case 'running':
      return task.settings.effect === undefined ? 'running' : 'action_attempted'
    case 'done':
      return phase.receipt === undefined ? 'complete' : 'receipt_recorded'
    case 'dropped':
      return phase.decision.reason === undefined ? 'failed' : 'resolved_with_explanation'
    case 'open': {
      const isAccepted = phase.doubts.some(({ end }) => end?.kind === 'unclear' && end.isAccepted === true)
      return isAccepted ? 'pending_receipt' : phase.doubts.length > 0 ? 'verification_required' : 'queued'
    }
    case 'asking':
      switch (phase.question.why) {
        case 'approve':
          return 'awaiting_approval'
        case 'unknown':
          return 'unknown_outcome'
        case 'twice':
        case 'input':
          return 'needs_reconciliation'
        case 'ask':
        case 'spent':
          return 'escalated'
      }
  }
}

/** Returns the URL of each resource that an effect created. */
function linksOf({ settings: { effect }, attempts, decision }: Task): NonNullable<TaskView['links']> {
  const template = effect?.link
  if (template === undefined) return []
  return [...new Set([...receiptsOf({ attempts }), decision?.receipt ?? []].flat())].map((receipt) => ({
    receipt,
    url: template.replace('{receipt}', () => encodeURIComponent(receipt)),
  }))
}

/** Marks the view of a running or ready task that makes no progress. */
export function stuckView(view: TaskView, stuckMs: number): TaskView {
  return { ...view, stuckMs, says: `${view.says} Nothing has happened for ${durationText(stuckMs)}, which is unusual.` }
}

/** Describes an effect's guarantee after a crash and during a partition. See docs/guide/once.md. */
function describeGuarantee({ keyForMs, findAfterMs }: Effect, isExclusive: boolean): string {
  const both = keyForMs !== undefined ? 'both sides use that key' : 'both sides may act, and that is then a question'
  const partitioned = `While the network is cut, ${isExclusive ? 'one side acts' : both}.`
  if (keyForMs !== undefined) {
    const late = findAfterMs === undefined ? 'somebody has to decide' : 'the provider is asked first'
    const until = keyForMs > unlimitedWindowMs ? '' : ` for ${durationText(keyForMs)}; later, ${late}`
    return `Once: after a crash the call is repeated under the same key. The provider recognises it${until}. ${partitioned}`
  }
  if (findAfterMs !== undefined) {
    const after = findAfterMs === 0 ? 'at once' : `within ${durationText(findAfterMs)}`
    return `Once: after a crash the provider is asked first, and shows ${after} what it did. ${partitioned}`
  }
  return `Once, or a question: after a crash nothing can tell whether it happened, so somebody decides. ${partitioned}`
}

/** An idempotency window longer than this is described as unlimited. */
const unlimitedWindowMs = 10 * 365 * 86_400_000

function describeState(phase: Phase, task: Task, scheduling: SchedulingState | undefined): string {
  if (phase.kind === 'done') return `${phase.by} ${task.settings.ask === undefined ? 'finished' : 'answered'} it`
  if (phase.kind === 'running') return `${phase.attempt.by} works on it, in attempt ${phase.attempt.fence}`
  if (phase.kind === 'dropped') {
    const { answer, by, reason } = phase.decision
    const did = answer === 'undo' ? 'had it taken back' : 'dropped it'
    return `${by} ${did}${reason === undefined ? '' : `: ${reason}`}`
  }
  const attempt = mostRelevantAttempt(task)
  const before = attempt === undefined ? '' : `. ${describeAttempt(attempt)}`
  if (phase.kind === 'asking') return describeEscalation(phase.question, task) + before
  if (task.schedule !== undefined) return describeSchedule(task.schedule, scheduling)
  if (scheduling?.state === 'blocked') return `It waits for ${scheduling.missing ?? 'another task'}`
  if (scheduling?.why !== undefined) return `It cannot be taken: ${scheduling.why}`
  if (scheduling?.state === 'waiting') return `It can be taken in ${durationText(scheduling.waitMs)}${before}`
  return `It can be taken now${before}`
}

/**
 * Returns the most informative attempt: the first that failed, because later errors may be consequences of it. For an
 * effect, returns the last attempt.
 */
function mostRelevantAttempt({ attempts, decision, settings }: Task): Attempt | undefined {
  const isUndecidedFailure = ({ fence, end }: Attempt): boolean =>
    fence > (decision?.fence ?? 0) && end?.kind === 'failed'
  return (settings.effect === undefined ? attempts.find(isUndecidedFailure) : undefined) ?? attempts.at(-1)
}

function describeSchedule({ cron, timeZone }: Schedule, scheduling: SchedulingState | undefined): string {
  const next = scheduling?.run === undefined ? '' : `, next at ${scheduling.run}`
  return `It runs at the times ${cron} in ${timeZone}${next}`
}

function describeEscalation({ why }: Escalation, task: Task): string {
  const { settings } = task
  switch (why) {
    case 'approve':
      return 'Nothing is done before somebody agrees. Answer yes or no'
    case 'ask':
      return settings.ask?.question ?? 'It waits for an answer'
    case 'unknown':
      return 'An attempt broke off, so it may have happened'
    case 'twice': {
      if (settings.effect === undefined) {
        return 'One side of a cut network finished it. The other side dropped it, and took its steps back. Answer keep, or undo to take back the rest'
      }
      const receipts = receiptsOf(task)
      if (receipts.length < 2) {
        return 'It happened, and perhaps twice: another attempt began at the same time, and nothing tells what it did. Look at the provider, then answer keep'
      }
      return `It happened twice: ${receipts.join(' and ')}. Decide whether to keep both or to undo one`
    }
    case 'input':
      return 'Different inputs were written for it at the same time. Decide which one counts'
    case 'spent':
      return 'All its attempts failed. Decide whether to retry or to drop it'
  }
}

function describeAttempt({ fence, by, end, isLost }: Attempt): string {
  const who = `Attempt ${fence} by ${by}`
  if (end?.kind === 'done') return `${who} ended well`
  if (end?.kind === 'failed') return `${who} failed: ${end.error}`
  if (end?.kind === 'unclear') return `${who} has an unknown outcome: ${end.error}`
  if (isLost) return `${who} gave no sign of life any more`
  return `${who} put it back${end?.kind === 'later' && end.error !== undefined ? `: ${end.error}` : ''}`
}
