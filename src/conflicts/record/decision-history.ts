/**
 * The decision history of a subject, such as a disputed field. It is a system entry with one cell for every decision
 * about the subject, across all its cases. The history determines which case a new conflict belongs to, and how often
 * conflicts about the subject recur.
 */
import { digestOf } from '../../base/encoding/value-digest.ts'
import { isObject, type Value } from '../../base/encoding/value.ts'
import type { Dot } from '../../crdt/version-vector.ts'
import type { Cells } from '../../crdt/crdt-type-interface.ts'
import { valueOfCell } from './case-cells.ts'
import { dotCellAt } from './case-paths.ts'
import { dotName, parseDots } from '../dot-codec.ts'

export interface HistoryDecision extends Dot {
  /** The earlier decisions that the author of this one had seen. */
  readonly supersedes: readonly Dot[]
  /** The case that was decided. */
  readonly caseId?: string
}

export function decisionHistoryId(rule: string, subject: readonly Value[]): string {
  return digestOf([rule, subject])
}

export function readDecisionHistory(cells: Cells): HistoryDecision[] {
  return Array.from(cells.all()).flatMap(([path, siblings]) => {
    const cell = dotCellAt(path)
    const value = valueOfCell(siblings)
    if (cell?.kind !== 'decision' || !isObject(value)) return []
    const caseId = value['case']
    return [{ ...cell.dot, supersedes: parseDots(value['supersedes']), ...(typeof caseId === 'string' && { caseId }) }]
  })
}

/**
 * Returns the decisions that no other decision in the list supersedes. The list must include every decision that any of
 * its members had seen.
 */
export function latestDecisions<Of extends HistoryDecision>(decisions: readonly Of[]): Of[] {
  const superseded = new Set(decisions.flatMap(({ supersedes }) => supersedes.map(dotName)))
  return decisions.filter((decision) => !superseded.has(dotName(decision)))
}
