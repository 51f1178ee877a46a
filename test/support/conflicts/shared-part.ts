/** What equal replicas must agree on about a conflict. */
import { adviseOnNumbers } from '../../../src/conflicts/resolve/advice.ts'
import type { Conflict } from '../../../src/conflicts/resolve/evidence.ts'

/** Leaves out what comes from one node's clock or log. */
export function sharedPartOf(conflict: Conflict): Omit<Conflict, 'raisedAt' | 'dueAt' | 'overdue'> {
  const { raisedAt: _since, dueAt: _due, overdue: _overdue, policy: _policy, ...timeless } = conflict
  const { numbers: _numbers, undecided: _undecided, policyRefusal: _refusal, started: _started, ...shared } = timeless
  const advice = shared.advice.replace(adviseOnNumbers(conflict).join(' '), '').trim()
  // Whether an agent must stop depends on whether its lease has expired by now.
  return { ...shared, advice: conflict.kind === 'claim' ? '' : advice }
}
