/**
 * The decision history ("thread") of a subject: a system entry with one cell for every decision on it, across all its
 * cases. It determines which case a conflict belongs to, and how often the subject recurs.
 */
import { digestOf } from '../../base/digest.ts'
import { isObject, type Value } from '../../base/value.ts'
import type { Dot } from '../../crdt/dot.ts'
import type { Cells } from '../../crdt/type.ts'
import { dotCellAt, valueOfCell } from './case-cells.ts'
import { dotName, parseDots } from '../dots.ts'

export interface ThreadDecision extends Dot {
  /** The earlier decisions that the author of this one had seen. */
  readonly over: readonly Dot[]
  /** The case that was decided. */
  readonly caseId?: string
}

export function threadId(rule: string, subject: readonly Value[]): string {
  return digestOf([rule, subject])
}

export function readDecisionHistory(cells: Cells): ThreadDecision[] {
  return Array.from(cells.all()).flatMap(([path, siblings]) => {
    const cell = dotCellAt(path)
    const value = valueOfCell(siblings)
    if (cell?.kind !== 'decision' || !isObject(value)) return []
    const caseId = value['case']
    return [{ ...cell.dot, over: parseDots(value['over']), ...(typeof caseId === 'string' && { caseId }) }]
  })
}

/** Returns the decisions that no other decision in the list had seen. The list must be causally closed. */
export function latestDecisions<Of extends ThreadDecision>(decisions: readonly Of[]): Of[] {
  const superseded = new Set(decisions.flatMap(({ over }) => over.map(dotName)))
  return decisions.filter((decision) => !superseded.has(dotName(decision)))
}
