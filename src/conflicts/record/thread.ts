/**
 * The thread of a subject: a system entry with a cell for each decision that was ever made on it, over all its cases. It tells which case a
 * conflict belongs to, and how often the subject comes back.
 */
import { digestOf } from '../../base/digest.ts'
import { isObject, type Value } from '../../base/value.ts'
import type { Dot } from '../../crdt/dot.ts'
import type { Cells } from '../../crdt/type.ts'
import { dotCellAt, valueOfCell } from './case-cells.ts'
import { dotName, dotsIn } from '../dots.ts'

export interface ThreadDecision extends Dot {
  /** The earlier decisions that the author of this one had seen. */
  readonly over: readonly Dot[]
  /** The case that was decided. */
  readonly caseId?: string
}

export function threadId(rule: string, subject: readonly Value[]): string {
  return digestOf([rule, subject])
}

export function threadIn(cells: Cells): ThreadDecision[] {
  return Array.from(cells.all()).flatMap(([path, siblings]) => {
    const cell = dotCellAt(path)
    const value = valueOfCell(siblings)
    if (cell?.kind !== 'decision' || !isObject(value)) return []
    const caseId = value['case']
    return [{ ...cell.dot, over: dotsIn(value['over']), ...(typeof caseId === 'string' && { caseId }) }]
  })
}

/**
 * The decisions in the list that no other one had seen. With each decision, the list must contain all that it had seen.
 */
export function lastOf<Of extends ThreadDecision>(decisions: readonly Of[]): Of[] {
  const passed = new Set(decisions.flatMap(({ over }) => over.map(dotName)))
  return decisions.filter((one) => !passed.has(dotName(one)))
}
