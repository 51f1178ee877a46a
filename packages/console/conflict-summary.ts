/** Titles and summaries of conflicts, and hooks that load the open ones. See docs/reference/conflicts.md. */
import { repairApprovalPrompt, verdictText } from '@skein/core/views'
import type { Conflict } from '@skein/core'
import { sentence } from '@skein/core/common'
import { taskPrefix } from '@skein/core/reserved-keys'
import type { ResponseOf } from '@skein/core/plugin'
import { useQuery, type Loaded } from './use-query.ts'
import { valueText, type Shape } from './components.ts'

/** Titles of task escalations, by reason. */
const escalationTitles: Readonly<Record<string, (task: string) => string>> = {
  unknown: (task) => `Did ${task} happen?`,
  twice: (task) => `Did ${task} happen twice?`,
  approve: (task) => `Approve ${task}?`,
  spent: (task) => `${task} has exhausted its attempts`,
  input: (task) => `${task} was added with two different inputs`,
}

/** Returns a short title that states the decision needed. */
export function titleOf({ task, subject, keys, description }: Conflict): string {
  // The conflict of a closed escalation no longer includes the task, so fall back to the task id in the conflict's
  // `subject`.
  const [name, reason] = subject
  const id =
    task?.id ?? (typeof name === 'string' && name.startsWith(taskPrefix) ? name.slice(taskPrefix.length) : undefined)
  if (reason === 'ask' && task !== undefined) return task.summary.replace(/\.$/, '')
  const repair = reason === 'approve' ? repairApprovalPrompt(task) : undefined
  if (repair !== undefined) return repair.title
  if (id === undefined) return `${keys.join(', ')}: ${description}`
  return escalationTitles[valueText(reason)]?.(id) ?? `${id} awaits a decision`
}

/** Returns the part of the summary that the title does not cover. */
export function detailOf({ summary, description, subject, task, verdicts }: Conflict): string {
  if (verdicts !== undefined) return sentence(verdicts.map(verdictText).join('; '))
  const [, reason] = subject
  const repair = reason === 'approve' ? repairApprovalPrompt(task) : undefined
  if (repair !== undefined) return `${repair.detail}.`
  // For an approval, show the task's input, because that is what the user is asked to approve.
  if (task !== undefined && reason === 'approve') return `${task.summary} Input: ${valueText(task.input).slice(0, 200)}`
  if (task !== undefined) return reason === 'ask' ? `Asked by ${task.id}` : task.summary
  const [, rest = summary] = /^[^\s:]+: (.*)$/s.exec(summary) ?? []
  return rest.replace(`: ${description}.`, '.')
}

/** A conflict due within this time is marked urgent. Untuned. */
const urgentWithinMs = 15 * 60_000

export const isUrgent = ({ dueAt, stage, state }: Conflict, nowMs: number): boolean =>
  state === 'open' && stage !== 'snoozed' && dueAt - nowMs < urgentWithinMs

export function markOf(conflict: Conflict, nowMs: number): Shape {
  if (conflict.state === 'closed') return 'ok'
  if (conflict.stage === 'snoozed') return 'hold'
  return isUrgent(conflict, nowMs) ? 'danger' : 'ask'
}

/**
 * Returns the key by which similar conflicts are grouped: space, rule, and key prefix, such as `.skein/task/refund/` or
 * `order-`.
 */
export function similarityKeyOf({ space, rule, keys, subject, task }: Conflict): string {
  const repair = subject[1] === 'approve' ? repairApprovalPrompt(task) : undefined
  if (repair !== undefined) return [space, rule, repair.alike].join('\n')
  const [, common = ''] = /^(.*[/-])/s.exec(keys[0] ?? '') ?? []
  return [space, rule, common, rule === 'question' ? valueText(subject[1]) : ''].join('\n')
}

export type OpenConflicts = ResponseOf<'conflicts'>

/** Maximum number of conflicts that the console loads. A larger backlog is better handled with the CLI or a policy. */
export const maxOpenConflicts = 500

/**
 * Interval for polling the open conflicts. Watching is not enough, because no event is sent when a conflict becomes
 * overdue or a snooze expires.
 */
const everyMs = 60_000

/**
 * Loads open conflicts, earliest due first. With the audience `approvers`, these are the conflicts that await a human
 * decision. With `others`, they are all the rest.
 */
export const useOpenConflicts = (
  isEnabled = true,
  audience: 'approvers' | 'others' = 'approvers',
): Loaded<OpenConflicts> =>
  useQuery(
    isEnabled ? 'conflicts' : undefined,
    { for: audience, sort: 'due', limit: maxOpenConflicts },
    { after: [{ do: 'watchConflicts' }], everyMs },
  )

/**
 * Loads the conflicts that the inbox lists. The previous/next links on a conflict's screen use this too, so that both
 * have the same order.
 */
export const useInboxConflicts = (): readonly Conflict[] | undefined => useOpenConflicts().value?.conflicts
