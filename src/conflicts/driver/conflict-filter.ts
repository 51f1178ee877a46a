/** The filters for conflicts, and their order by due time. */
import { compareUtf8 } from '../../base/encoding/bytes.ts'
import type { Conflict } from '../resolve/evidence.ts'
import { needsHumanDecision } from '../format.ts'
import { stages } from '../record/triage.ts'
import { severities } from '../rules/rule-interface.ts'
import { check, object, oneOf, string, boolean, type ValueOf } from '../../base/schema.ts'

export const conflictFilters = {
  'space?': { ...string, description: 'Only this space. The default is all spaces visible to the caller.' },
  'prefix?': { ...string, description: 'Only conflicts involving a key that starts with this prefix.' },
  'rule?': { ...string, description: 'Only conflicts detected by this rule.' },
  'group?': { ...string, description: 'Only conflicts of this group, such as `field:page/`.' },
  'state?': oneOf(['open', 'closed', 'all'], 'The default is `open`, or `closed` if `stage` implies it.'),
  'stage?': oneOf(stages, 'The exact stage.'),
  'severity?': oneOf(severities),
  'owner?': { ...string, description: 'Only conflicts assigned to this agent.' },
  'overdue?': { ...boolean, description: 'Only overdue conflicts if true, only the others if false.' },
  'for?': oneOf(['approvers', 'others'], 'Only conflicts that an approver should decide now, or only the others.'),
  'sort?': oneOf(['due'], 'Sort by due time across all spaces, earliest first. The default order is by space and id.'),
}
const filters = object(conflictFilters)
export interface ConflictOptions extends ValueOf<typeof filters> {}

/** Orders conflicts by due time, earliest first. */
export function byDueTime(a: DueSortKey, b: DueSortKey): number {
  return a.dueAt - b.dueAt || compareUtf8(a.space, b.space) || compareUtf8(a.id, b.id)
}

export type DueSortKey = Pick<Conflict, 'dueAt' | 'space' | 'id'>

export function requestedState({ state, stage }: ConflictOptions): NonNullable<ConflictOptions['state']> {
  return state ?? (stage === 'resolved' || stage === 'dismissed' ? 'closed' : 'open')
}

/** Checks a filter and turns it into a predicate. */
export function filterOf(options: ConflictOptions): (conflict: Conflict) => boolean {
  check(filters, options)
  const { stage, rule, group, severity, owner, prefix, overdue, for: whom } = options
  const state = requestedState(options)
  return (conflict) =>
    (state === 'all' || conflict.state === state) &&
    (stage === undefined || conflict.stage === stage) &&
    (rule === undefined || conflict.rule === rule) &&
    (group === undefined || conflict.group === group) &&
    (severity === undefined || conflict.severity === severity) &&
    (owner === undefined || conflict.owner === owner) &&
    (prefix === undefined || conflict.keys.some((key) => key.startsWith(prefix))) &&
    (overdue === undefined || conflict.overdue === overdue) &&
    (whom === undefined || needsHumanDecision(conflict) === (whom === 'approvers'))
}
