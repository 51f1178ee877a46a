/** Short names of conflicts, and those that are open. docs/reference/conflicts.md explains them. */
import { repairQuestion } from '../../src/tasks/repair-question.ts'
import type { Conflict } from '../../src/conflicts/decide/evidence.ts'
import { verdictText } from '../../src/conflicts/words.ts'
import { sentence } from '../../src/base/readable.ts'
import type { AnswerOf } from '../../src/service/calls.ts'
import { useAnswer, type Loaded } from './loaded.ts'
import { valueText, type Shape } from './parts.ts'

/** Questions of tasks, by their reason. */
const questions: Readonly<Record<string, (task: string) => string>> = {
  unknown: (task) => `Did ${task} happen?`,
  twice: (task) => `Did ${task} happen twice?`,
  approve: (task) => `May ${task} be done?`,
  spent: (task) => `${task} has failed in every attempt`,
  input: (task) => `${task} was added with two inputs`,
}

/** The decision that a conflict needs, in a few words. */
export function titleOf({ task, subject, keys, says }: Conflict): string {
  // A question that is settled has no task any more, but its subject still names it.
  const [name, why] = subject
  const id = task?.id ?? (typeof name === 'string' && name.startsWith('task/') ? name.slice('task/'.length) : undefined)
  if (why === 'ask' && task !== undefined) return task.says.replace(/\.$/, '')
  const repair = why === 'approve' ? repairQuestion(task?.input) : undefined
  if (repair !== undefined) return repair.title
  if (id === undefined) return `${keys.join(', ')}: ${says}`
  return questions[valueText(why)]?.(id) ?? `${id} waits for an answer`
}

/** The rest of its summary. */
export function detailOf({ summary, says, subject, task, verdicts }: Conflict): string {
  if (verdicts !== undefined) return sentence(verdicts.map(verdictText).join('; '))
  const [, why] = subject
  const repair = why === 'approve' ? repairQuestion(task?.input) : undefined
  if (repair !== undefined) return `${repair.detail}.`
  // An agreement is about the input.
  if (task !== undefined && why === 'approve')
    return `${task.says} It would get: ${valueText(task.input).slice(0, 200)}`
  if (task !== undefined) return why === 'ask' ? `Asked by ${task.id}` : task.says
  const [, rest = summary] = /^[^\s:]+: (.*)$/s.exec(summary) ?? []
  return rest.replace(`: ${says}.`, '.')
}

/** Due within this time is marked as urgent. A guess. */
const soonMs = 15 * 60_000

export const isUrgent = ({ dueAt, stage, state }: Conflict, nowMs: number): boolean =>
  state === 'open' && stage !== 'snoozed' && dueAt - nowMs < soonMs

export function markOf(conflict: Conflict, nowMs: number): Shape {
  if (conflict.state === 'settled') return 'ok'
  if (conflict.stage === 'snoozed') return 'hold'
  return isUrgent(conflict, nowMs) ? 'danger' : 'ask'
}

/** The rule, and what is common to the keys: `task/refund/` or `order-`. */
export function alikeKey({ space, rule, keys, subject, task }: Conflict): string {
  const repair = subject[1] === 'approve' ? repairQuestion(task?.input) : undefined
  if (repair !== undefined) return [space, rule, repair.alike].join('\n')
  const [, common = ''] = /^(.*[/-])/s.exec(keys[0] ?? '') ?? []
  return [space, rule, common, rule === 'question' ? valueText(subject[1]) : ''].join('\n')
}

export type OpenConflicts = AnswerOf<'conflicts'>

/** More than this are read on the command line, or settled by a policy. */
export const mostOpen = 500

/** Time alone makes conflicts overdue, and ends snoozes. */
const everyMs = 60_000

/** The open conflicts that people should decide now, or the others, the earliest due time first. */
export const useOpen = (isWanted = true, whom: 'people' | 'others' = 'people'): Loaded<OpenConflicts> =>
  useAnswer(
    isWanted ? 'conflicts' : undefined,
    { for: whom, sort: 'due', limit: mostOpen },
    { after: [{ do: 'watchConflicts' }], everyMs },
  )

/** The inbox and the neighbours of a conflict agree in this. */
export const useWaiting = (): readonly Conflict[] | undefined => useOpen().value?.conflicts
