/**
 * The record of a conflict outlives the entries that it was about. Three accounts share an address, and an operator
 * corrects one of them. The conflict goes on between the other two, and whoever may read those may read the conflict, but
 * not the correction.
 */
import { hasDot, newest } from '../../crdt/cell-model-and-merge.ts'
import { concernedKeys, recordPath, type RecordCell } from '../record/conflict-record.ts'
import type { DerivedConflict } from '../record/derived-conflict.ts'
import { aboutIncident } from '../record/job-status.ts'
import type { Conflict } from './evidence.ts'
import { actionKey } from './external-tasks.ts'

/** Reports whether a caller may read all these entries or, if there are none, the whole space. */
export type MayRead = (about: Pick<Conflict, 'space' | 'keys'>) => boolean

/**
 * Removes from the evidence what concerned an entry that the caller may not read: decisions and proposals, the receipts
 * of those decisions, and the reasons of acknowledgements, assignments and snoozes.
 */
export function withReadablePast(evidence: Conflict, derived: DerivedConflict, mayRead: MayRead): Conflict {
  const { space, id, decisions, proposals, compensations } = evidence
  const isReadable = (keys: readonly string[]): boolean => mayRead({ space, keys })
  if (isReadable([])) return evidence
  const { record } = derived
  const decided = record.decisions.filter(({ keys }) => isReadable(keys))
  const proposed = record
    .list('proposed')
    .flatMap(([, siblings]) => siblings.filter(({ value }) => isReadable(concernedKeys(value))))
  const actions = decided.map(({ choice, marks }) => choice.action && actionKey(id, choice.action, marks))
  const noteOf = <Note extends object>(cell: RecordCell, note: Note | undefined): Note | undefined => {
    const stored = newest(aboutIncident(derived, record.get(recordPath(cell))))
    return note === undefined || isReadable(concernedKeys(stored?.value)) ? note : { ...note, reason: undefined }
  }
  return {
    ...evidence,
    // Both lists have the same order. A dot would not do, because one delta may record several endings.
    decisions: decisions.filter((_, at) => decided.some((each) => each === record.decisions[at])),
    proposals: proposals.filter(({ dot }) => hasDot(proposed, dot)),
    compensations: compensations.filter(({ key }) => actions.includes(key)),
    acknowledged: noteOf('acknowledged', evidence.acknowledged),
    assigned: noteOf('assigned', evidence.assigned),
    snoozed: noteOf('snoozed', evidence.snoozed),
  }
}
