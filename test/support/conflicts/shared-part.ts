/** What equal replicas must agree on about a conflict. */
import type { Conflict } from '../../../src/conflicts/resolve/evidence.ts'

/** Leaves out what comes from one node's clock or log. */
export function sharedPartOf(conflict: Conflict): Omit<Conflict, 'raisedAt' | 'dueAt' | 'overdue'> {
  const { raisedAt: _since, dueAt: _due, overdue: _overdue, numbers: _numbers, started: _started, ...shared } = conflict
  // Whether an agent must stop depends on whether its lease has expired by now.
  return conflict.kind === 'claim' ? { ...shared, advice: '' } : shared
}
