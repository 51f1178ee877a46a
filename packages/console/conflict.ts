/** Titles and summaries of conflicts, and hooks that load the open ones. See docs/reference/conflicts.md. */
import { repairQuestion } from '../../src/tasks/repair-question.ts'
import type { Conflict } from '../../src/conflicts/decide/evidence.ts'
import { verdictText } from '../../src/conflicts/words.ts'
import { sentence } from '../../src/base/readable.ts'
import type { ResponseOf } from '../../src/service/calls.ts'
import { useQuery, type Loaded } from './loaded.ts'
import { valueText, type Shape } from './parts.ts'

/** Titles of task escalations, by reason. */
const escalationTitles: Readonly<Record<string, (task: string) => string>> = {
  unknown: (task) => `Did ${task} happen?`,
  twice: (task) => `Did ${task} happen twice?`,
  approve: (task) => `May ${task} be done?`,
  spent: (task) => `${task} has failed in every attempt`,
  input: (task) => `${task} was added with two inputs`,
}

/** Returns a short title that states the decision needed. */
export function titleOf({ task, subject, keys, says }: Conflict): string {
  // A closed escalation no longer includes its task, but its subject still names it.
  const [name, reason] = subject
  const id = task?.id ?? (typeof name === 'string' && name.startsWith('task/') ? name.slice('task/'.length) : undefined)
  if (reason === 'ask' && task !== undefined) return task.says.replace(/\.$/, '')
  const repair = reason === 'approve' ? repairQuestion(task?.input) : undefined
  if (repair !== undefined) return repair.title
  if (id === undefined) return `${keys.join(', ')}: ${says}`
  return escalationTitles[valueText(reason)]?.(id) ?? `${id} waits for an answer`
}

/** Returns the part of the summary that the title does not cover. */
export function detailOf({ summary, says, subject, task, verdicts }: Conflict): string {
  if (verdicts !== undefined) return sentence(verdicts.map(verdictText).join('; '))
  const [, reason] = subject
  const repair = reason === 'approve' ? repairQuestion(task?.input) : undefined
  if (repair !== undefined) return `${repair.detail}.`
  // An approval applies to the task's input, so show it.
  if (task !== undefined && reason === 'approve')
    return `${task.says} It would get: ${valueText(task.input).slice(0, 200)}`
  if (task !== undefined) return reason === 'ask' ? `Asked by ${task.id}` : task.says
  const [, rest = summary] = /^[^\s:]+: (.*)$/s.exec(summary) ?? []
  return rest.replace(`: ${says}.`, '.')
}

/** A conflict due within this time is marked urgent. Untuned. */
const urgentWithinMs = 15 * 60_000

export const isUrgent = ({ dueAt, stage, state }: Conflict, nowMs: number): boolean =>
  state === 'open' && stage !== 'snoozed' && dueAt - nowMs < urgentWithinMs

export function markOf(conflict: Conflict, nowMs: number): Shape {
  if (conflict.state === 'settled') return 'ok'
  if (conflict.stage === 'snoozed') return 'hold'
  return isUrgent(conflict, nowMs) ? 'danger' : 'ask'
}

/**
 * Returns the key by which similar conflicts are grouped: space, rule, and key prefix, such as `task/refund/` or
 * `order-`.
 */
export function similarityKeyOf({ space, rule, keys, subject, task }: Conflict): string {
  const repair = subject[1] === 'approve' ? repairQuestion(task?.input) : undefined
  if (repair !== undefined) return [space, rule, repair.alike].join('\n')
  const [, common = ''] = /^(.*[/-])/s.exec(keys[0] ?? '') ?? []
  return [space, rule, common, rule === 'question' ? valueText(subject[1]) : ''].join('\n')
}

export type OpenConflicts = ResponseOf<'conflicts'>

/** Maximum number of conflicts loaded. A larger backlog is a job for the CLI or a policy. */
export const maxOpenConflicts = 500

/** Poll as well as watch: conflicts become overdue and snoozes expire without any event. */
const everyMs = 60_000

/** Loads the open conflicts that await a human decision, or else all other open ones, earliest due first. */
export const useOpenConflicts = (isEnabled = true, audience: 'people' | 'others' = 'people'): Loaded<OpenConflicts> =>
  useQuery(
    isEnabled ? 'conflicts' : undefined,
    { for: audience, sort: 'due', limit: maxOpenConflicts },
    { after: [{ do: 'watchConflicts' }], everyMs },
  )

/** Shared by the inbox and a conflict's previous/next navigation, so that both use the same order. */
export const useInboxConflicts = (): readonly Conflict[] | undefined => useOpenConflicts().value?.conflicts
