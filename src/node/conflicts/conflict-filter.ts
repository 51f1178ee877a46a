/** The filters for conflicts, and their order by due time. */
import { compareUtf8 } from '../../base/bytes.ts'
import type { Conflict } from '../../conflicts/decide/evidence.ts'
import { stages } from '../../conflicts/record/case-queue.ts'
import { severities } from '../../conflicts/rules/rule.ts'
import { check, object, oneOf, string, boolean, type ValueOf } from '../../base/schema.ts'

export const conflictFilters = {
  'space?': { ...string, description: 'Only in this space. By default, in all spaces that the caller may see.' },
  'prefix?': { ...string, description: 'Only conflicts with an entry whose key begins with this prefix.' },
  'rule?': { ...string, description: 'Only conflicts that this rule found.' },
  'state?': oneOf(['open', 'settled', 'all'], '`open` by default. `stage` may imply `settled`.'),
  'stage?': oneOf(stages, 'The exact stage.'),
  'severity?': oneOf(severities),
  'owner?': { ...string, description: 'Only conflicts that are assigned to this agent.' },
  'overdue?': { ...boolean, description: 'Only overdue conflicts, or only the others.' },
  'for?': oneOf(['people', 'others'], 'Only those that people should decide now, or only the others.'),
  'sort?': oneOf(['due'], 'The earliest due time first, over all spaces. By default they are sorted by space and id.'),
}
const filters = object(conflictFilters)
export interface ConflictOptions extends ValueOf<typeof filters> {}

/**
 * Reports whether a human should decide the conflict now: its rule requires one, it is overdue, or it blocks writes and
 * nothing else will decide it.
 */
export function needsHumanDecision(conflict: Pick<Conflict, 'decides' | 'overdue' | 'stage' | 'isEscalated'>): boolean {
  return conflict.stage !== 'snoozed' && (conflict.decides !== 'agent' || conflict.overdue || conflict.isEscalated)
}

/** The earliest due time first. */
export function byDueTime(a: DueSortKey, b: DueSortKey): number {
  return a.dueAt - b.dueAt || compareUtf8(a.space, b.space) || compareUtf8(a.id, b.id)
}

export type DueSortKey = Pick<Conflict, 'dueAt' | 'space' | 'id'>

export function requestedState({ state, stage }: ConflictOptions): NonNullable<ConflictOptions['state']> {
  return state ?? (stage === 'resolved' || stage === 'dismissed' ? 'settled' : 'open')
}

/** Checks a filter and turns it into a predicate. */
export function filterOf(options: ConflictOptions): (conflict: Conflict) => boolean {
  check(filters, options)
  const { stage, rule, severity, owner, prefix, overdue, for: whom } = options
  const state = requestedState(options)
  return (conflict) =>
    (state === 'all' || conflict.state === state) &&
    (stage === undefined || conflict.stage === stage) &&
    (rule === undefined || conflict.rule === rule) &&
    (severity === undefined || conflict.severity === severity) &&
    (owner === undefined || conflict.owner === owner) &&
    (prefix === undefined || conflict.keys.some((key) => key.startsWith(prefix))) &&
    (overdue === undefined || conflict.overdue === overdue) &&
    (whom === undefined || needsHumanDecision(conflict) === (whom === 'people'))
}
