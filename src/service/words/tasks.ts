/** Views of tasks: why each is in its state, which attempts were made, and which decisions are available. */
import { repairQuestion } from '../../tasks/repair-question.ts'
import type { ResponseOf } from '../calls.ts'
import { say, those, type Facts, type Next, type AnswerPage, type Detail, type Shape } from './page.ts'

export type TaskResponse = ResponseOf<'task'>
type Attempt = Pick<TaskResponse['attempts'][number], 'attempt' | 'by' | 'at' | 'end'> & {
  readonly error?: string | undefined
  readonly note?: unknown
  readonly receipt?: string | undefined
}

/** A task of which only part is known, such as a workflow step or a task that the caller may not read. */
export type PartialTask = Pick<TaskResponse, 'id'> & Partial<TaskResponse>

const states: Readonly<Record<TaskResponse['state'], readonly [Shape, string]>> = {
  asking: ['ask', 'Asks'],
  running: ['run', 'Runs'],
  ready: ['hold', 'Can be taken'],
  waiting: ['hold', 'Waits'],
  blocked: ['hold', 'Waits for a task'],
  done: ['ok', 'Done'],
  dropped: ['away', 'Dropped'],
}

const escalationLabels: Readonly<Record<string, string>> = {
  twice: 'Perhaps happened twice',
  unknown: 'Outcome unknown',
  approve: 'Waits for approval',
  ask: 'Waits for an answer',
  input: 'Has several inputs',
  spent: 'All attempts failed',
}

const attemptOutcomes: Readonly<Record<Attempt['end'], readonly [Shape, string]>> = {
  done: ['ok', 'finished it'],
  failed: ['warn', 'failed'],
  unclear: ['ask', 'ended with an unknown outcome'],
  later: ['hold', 'put it back'],
  lost: ['warn', 'gave no sign of life any more'],
  running: ['run', 'works on it'],
}

function taskState({ state, question, stuckMs }: Partial<TaskResponse>): Extract<Detail, { readonly says: string }> {
  if (state === undefined) return { is: 'away', says: 'Unknown' }
  const [is, says] = states[state]
  if (question === undefined)
    return stuckMs === undefined ? { is, says, state } : { is: 'warn', says: `${says}, stuck`, state }
  return { is: question.why === 'twice' ? 'danger' : 'ask', says: escalationLabels[question.why] ?? says, state }
}

export function taskRow(space: string, task: PartialTask): Facts {
  const at = task.waitsUntil ?? task.attempts?.at(-1)?.at
  const conflict = task.question?.conflict
  return {
    id: { name: task.id, at: ['work', space, task.id] },
    state: { ...taskState(task), ...(conflict !== undefined && { at: ['conflict', conflict], space }) },
    says: task.says,
    when: at === undefined ? undefined : { time: at, isFar: true },
  }
}

export function attemptRow({ attempt, by, at, end, error, receipt, note }: Attempt): Facts {
  const [is, says] = attemptOutcomes[end]
  return {
    when: { time: at },
    agent: { name: by, at: ['agent', by] },
    end: { is, says: error === undefined ? says : `${says}: ${error}` },
    receipt: receipt && `receipt ${receipt}`,
    note: note === undefined ? undefined : { value: note },
    attempt,
  }
}

/** `others` are the tasks that it waits for. */
export function taskPage(space: string, task: TaskResponse, others: readonly PartialTask[] = []): AnswerPage {
  const { id, question, decision, spend, links = [], after = [], steps = [], progress } = task
  const { is, says } = taskState(task)
  const isOver = task.state === 'done' || task.state === 'dropped'
  const repair = question?.why === 'approve' ? repairQuestion(task.input) : undefined
  const { look } = question ?? {}
  const isReserved = { true: 'reserved', false: 'not reserved', undefined: 'unknown whether reserved' }
  return {
    title: say`${id}: ${says.toLowerCase()}`,
    is,
    says: those(
      [repair === undefined ? task.says : `${repair.title} ${repair.detail}`],
      look && say`Now: ${look.says} (${{ time: look.at, isFar: true }})`,
      question?.duplicateRisk === 'high' && [
        `It may have happened already. A wrong answer does it twice. ${question.advice}`,
      ],
    ),
    facts: {
      state: task.state,
      kind: task.kind,
      input: { value: task.input },
      result: task.result === undefined ? undefined : { value: task.result },
      'now there': look?.shows === undefined ? undefined : { value: look.shows },
      receipt: task.receipt,
      'shown at': links.length === 0 ? undefined : links.map(({ url }) => ({ url })),
      decided: decision && say`${decision.answer}, by ${decision.by}${decision.reason && `: ${decision.reason}`}`,
      promise: task.promise,
      budget: spend && say`${spend.amount} of ${spend.budget}, ${isReserved[`${spend.isReserved}`]}`,
      'idempotency key': isOver ? undefined : task.idempotencyKey,
      'not before': task.waitsUntil === undefined ? undefined : { time: task.waitsUntil },
      conflict: question?.conflict && {
        name: question.conflict.slice(0, 8),
        at: ['conflict', question.conflict],
        space,
      },
    },
    lists: [
      {
        name: 'After',
        rows: after.map((dependency) =>
          taskRow(space, others.find((other) => other.id === dependency) ?? { id: dependency }),
        ),
      },
      { name: 'Steps', rows: (progress ?? steps.map((step) => ({ id: step }))).map((step) => taskRow(space, step)) },
      { name: 'Attempts', rows: task.attempts.map(attemptRow) },
    ],
    next: question && decisionActions(space, id, question),
  }
}

function decisionActions(
  space: string,
  id: string,
  { answers }: NonNullable<TaskResponse['question']>,
): readonly Next[] {
  const next = (does: string, ...words: readonly string[]): Next => ({
    does,
    command: 'tasks answer',
    args: [space, id, ...words],
  })
  if (answers.length === 0) return [next('answer with a text', 'TEXT')]
  return answers.map(({ answer, when, effect, takesReceipt, isRecommended }) => {
    const description = when === undefined ? effect : `if ${when.slice(0, 1).toLowerCase()}${when.slice(1)}: ${effect}`
    return next(
      isRecommended ? `(recommended) ${description}` : description,
      answer,
      ...(takesReceipt ? ['RECEIPT'] : []),
    )
  })
}
