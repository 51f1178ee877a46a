/** Finds the values that collide so often that their last write should probably win, and words the declaration. */
import { limits } from '../../base/limits.ts'
import { fieldNamesOf } from '../../crdt/type-helpers/cell-helpers.ts'
import { record } from '../../crdt/types/record.ts'
import type { DerivedConflict } from '../record/derived-conflict.ts'
import { field } from '../rules/field.ts'
import { cellNameOf, type Dispute, type Reason } from '../rules/finding.ts'
import { lastWriteWinsText, type LastWriteWins } from '../rules/last-write-wins.ts'
import { race } from '../rules/race.ts'

/** Items in one suggestion. */
const maxSuggested = 8

function declarationText(values: readonly LastWriteWins[]): string {
  return `lastWriteWins: [${values.slice(0, maxSuggested).map(lastWriteWinsText).join(', ')}]`
}

/** Returns a sentence if a field or register keeps colliding. A value that another rule watches is no heartbeat. */
export function adviseOnRecurrence({
  state,
  needsPerson,
  reasons,
  record: stored,
}: DerivedConflict): string | undefined {
  if (state === 'closed' || needsPerson || reasons.some(({ rule }) => rule.kind === race)) return undefined
  const disputes = reasons.flatMap(({ rule, dispute }) => (rule.kind === field && dispute ? dispute : []))
  const cellsOf = (some: readonly Reason[]): ReadonlySet<string> =>
    new Set(some.flatMap(({ dispute }) => (dispute ? cellNameOf(dispute) : [])))
  const watched = cellsOf(reasons.filter(({ rule }) => rule.kind !== field))
  const decisions = stored.decisions.map((decision) => cellsOf(decision.reasons))
  const recurs = (dispute: Dispute): boolean => {
    const cell = cellNameOf(dispute)
    if (watched.has(cell)) return false
    const decided = decisions.filter((cells) => cells.has(cell))
    // One collision leaves at most one value of each origin in a cell.
    const ownValues = Map.groupBy(dispute.values, ({ origin, path }) => origin + path)
    const collisions = Math.max(...Array.from(ownValues.values(), ({ length }) => length))
    return decided.length + collisions > limits.repeatedConflicts
  }
  const values = [...new Map(disputes.map((each) => [cellNameOf(each), each])).values()]
    .filter(recurs)
    .map(({ key, type, path }) => (type === record.id ? fieldNamesOf(path).join('.') : { key }))
  if (values.length === 0) return undefined
  return `This keeps recurring. If the last write should win, declare ${declarationText(values)}.`
}
