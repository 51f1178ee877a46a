/** Views of tasks: why each is in its state, which attempts were made, and which decisions are available. */
import { repairApprovalPrompt } from './drift/repair-approval.ts'
import { decodeRepair } from './drift/repair-task.ts'
import { valueText } from '../base/text/format.ts'
import type { ResponseOf } from '../service/operation-types.ts'
import {
  sentence,
  sentencesOf,
  type Facts,
  type NextAction,
  type ResultPage,
  type Detail,
  type Shape,
} from '../service/views/presentation-model.ts'

export type TaskResponse = ResponseOf<'task'>
type Attempt = Pick<TaskResponse['attempts'][number], 'attempt' | 'by' | 'at' | 'end'> & {
  readonly error?: string | undefined
  readonly note?: unknown
  readonly result?: unknown
  readonly receipt?: string | undefined
}

/** A task of which only part is known, such as a workflow step or a task that the caller may not read. */
export type PartialTask = Pick<TaskResponse, 'id'> & Partial<TaskResponse>

const states: Readonly<Record<TaskResponse['state'], readonly [Shape, string]>> = {
  escalated: ['ask', 'Escalated'],
  running: ['run', 'Running'],
  ready: ['hold', 'Ready'],
  waiting: ['hold', 'Waiting'],
  blocked: ['hold', 'Blocked'],
  done: ['ok', 'Done'],
  cancelled: ['away', 'Cancelled'],
}

const escalationLabels: Readonly<Record<string, string>> = {
  duplicate_effect: 'Possible duplicate',
  compensated: 'Taken back while in use',
  unknown: 'Outcome unknown',
  approve: 'Awaiting approval',
  ask: 'Awaiting an answer',
  input: 'Conflicting inputs',
  attempts_exhausted: 'All attempts failed',
}

const attemptOutcomes: Readonly<Record<Attempt['end'], readonly [Shape, string]>> = {
  done: ['ok', 'succeeded'],
  failed: ['warn', 'failed'],
  unknown: ['ask', 'ended with an unknown outcome'],
  later: ['hold', 'postponed the task'],
  lost: ['warn', 'did not report its outcome'],
  running: ['run', 'running'],
}

function taskState({
  state,
  escalation,
  stuckMs,
  runs,
}: Partial<TaskResponse>): Extract<Detail, { readonly label: string }> {
  if (state === undefined) return { is: 'away', label: 'Unknown' }
  const [is, label] = states[state]
  if (runs !== undefined) return { is: 'warn', label: `${label}, repeated`, state }
  if (escalation === undefined)
    return stuckMs === undefined ? { is, label, state } : { is: 'warn', label: `${label}, stuck`, state }
  return {
    is: escalation.reason === 'duplicate_effect' ? 'danger' : 'ask',
    label: escalationLabels[escalation.reason] ?? label,
    state,
  }
}

export function taskRow(space: string, task: PartialTask): Facts {
  const at = task.waitsUntil ?? task.attempts?.at(-1)?.at
  const conflict = task.escalation?.conflict
  return {
    id: { name: task.id, at: ['tasks', space, task.id] },
    state: { ...taskState(task), ...(conflict !== undefined && { at: ['conflict', conflict], space }) },
    summary: task.summary,
    when: at === undefined ? undefined : { time: at, isRelative: true },
  }
}

export function attemptRow({ attempt, by, at, end, error, receipt, result, note }: Attempt): Facts {
  const [is, label] = attemptOutcomes[end]
  return {
    when: { time: at },
    agent: { name: by, at: ['agent', by] },
    end: { is, label: error === undefined ? label : `${label}: ${error}` },
    receipt: receipt && `receipt ${receipt}`,
    result: result === undefined ? undefined : { value: result },
    note: note === undefined ? undefined : { value: note },
    attempt,
  }
}

/** `others` holds the tasks that this task depends on. */
export function taskPage(space: string, task: TaskResponse, others: readonly PartialTask[] = []): ResultPage {
  const { id, escalation, decision, spend, links = [], after = [], steps = [], progress } = task
  const { is, label } = taskState(task)
  const isOver = task.state === 'done' || task.state === 'cancelled'
  const repair = escalation?.reason === 'approve' ? repairApprovalPrompt(task) : undefined
  const { observation } = escalation ?? {}
  const isReserved = { true: 'reserved', false: 'not reserved', undefined: 'unknown whether reserved' }
  return {
    title: sentence`${id}: ${label.toLowerCase()}`,
    is,
    summary: sentencesOf(
      [repair === undefined ? task.summary : `${repair.title} ${repair.detail}`],
      observation && sentence`Now: ${observation.summary} (${{ time: observation.at, isRelative: true }})`,
      escalation?.duplicateRisk === 'high' && [
        `The effect may already have happened, so a wrong decision can duplicate it. ${escalation.advice}`,
      ],
    ),
    facts: {
      state: task.state,
      kind: task.kind,
      input: repair === undefined ? { value: task.input } : undefined,
      context: task.context === undefined || repair !== undefined ? undefined : { value: task.context },
      result: task.result === undefined ? undefined : { value: task.result },
      'current state':
        observation?.state === undefined || repair !== undefined ? undefined : { value: observation.state },
      receipt: task.receipt,
      'provider page': links.length === 0 ? undefined : links.map(({ url }) => ({ url })),
      decided: decision && sentence`${decision.choice}, by ${decision.by}${decision.reason && `: ${decision.reason}`}`,
      guarantee: task.guarantee,
      budget: spend && sentence`${spend.amount} of ${spend.budget}, ${isReserved[`${spend.isReserved}`]}`,
      'idempotency key': isOver ? undefined : task.idempotencyKey,
      'not before': task.waitsUntil === undefined ? undefined : { time: task.waitsUntil },
      conflict: escalation?.conflict && {
        name: escalation.conflict.slice(0, 8),
        at: ['conflict', escalation.conflict],
        space,
      },
    },
    lists: [
      ...(repair === undefined ? [] : [{ name: 'Fields', rows: differingFields(task) }]),
      {
        name: 'After',
        rows: after.map((dependency) =>
          taskRow(space, others.find((other) => other.id === dependency) ?? { id: dependency }),
        ),
      },
      { name: 'Steps', rows: (progress ?? steps.map((step) => ({ id: step }))).map((step) => taskRow(space, step)) },
      { name: 'Attempts', rows: task.attempts.map(attemptRow) },
    ],
    next: escalation && decisionActions(space, id, escalation),
  }
}

/** Lists what a repair would change, as it was observed when the repair was requested. */
function differingFields(task: TaskResponse): readonly Facts[] {
  const { class: kind, to = {}, from = {} } = decodeRepair(task)?.difference ?? {}
  if (kind === 'missing') return [{ field: 'exists', desired: 'desired: yes', observed: 'observed: no' }]
  if (kind === 'extra') return [{ field: 'exists', desired: 'desired: no', observed: 'observed: yes' }]
  return Object.entries(to).map(([field, value]) => ({
    field,
    desired: `desired: ${valueText(value)}`,
    observed: `observed: ${valueText(from[field])}`,
  }))
}

function decisionActions(
  space: string,
  id: string,
  { choices }: NonNullable<TaskResponse['escalation']>,
): readonly NextAction[] {
  const next = (label: string, ...words: readonly string[]): NextAction => ({
    label,
    command: 'tasks decide',
    args: [space, id, ...words],
  })
  if (choices.length === 0) return [next('answer in free text', 'TEXT')]
  return choices.map(({ choice, when, effect, takesReceipt, isRecommended }) => {
    const description = when === undefined ? effect : `if ${when.slice(0, 1).toLowerCase()}${when.slice(1)}: ${effect}`
    return next(
      isRecommended ? `(recommended) ${description}` : description,
      choice,
      ...(takesReceipt ? ['RECEIPT'] : []),
    )
  })
}
