/**
 * Openings of histories. Some situations take four or five particular actions in a row, which drawing each action alone
 * reaches once in hundreds of histories. An opening leads there, and the timing, the provider's faults and all that follows
 * are still drawn.
 */
import type { Action } from './history.ts'
import type { Fault } from './provider.ts'

export interface Opening {
  readonly faults?: readonly Fault[]
  /** Only on one host can the oracle tell that a suspected duplicate is false. */
  readonly hosts?: 1
  /** Each action waits until it finds a task, or the one with that id. The side is 0 or 1. */
  readonly moves: readonly (readonly [action: Action, side?: number, id?: string])[]
}

/** There is one effect. `flow/a` requests it and then asks. `flow/b` requests it through `flow/child`. */
export const openings: readonly Opening[] = [
  { faults: ['refused'], moves: [['call'], ['undoStep']] },
  { faults: ['lost'], hosts: 1, moves: [['call'], ['undoStep'], ['call']] },
  { faults: ['lost', 'late'], moves: [['call'], ['undoStep'], ['cancelCompensation']] },
  { faults: ['rejected'], moves: [['call'], ['undoStep'], ['partition'], ['cancelCompensation', 1]] },
  { moves: [['callChild'], ['undoStep'], ['start', 0, 'flow/b']] },
  { moves: [['start', 0, 'flow/a'], ['partition'], ['call', 1], ['cancel']] },
  { moves: [['partition'], ['start', 0, 'flow/a'], ['call', 1], ['partition'], ['cancel']] },
  // The undo is refused, and only waits for the step.
  {
    moves: [['start', 0, 'flow/a'], ['undoStep', 1], ['partition'], ['answer', 1], ['cancel'], ['retry', 0, 'flow/a']],
  },
  { faults: ['rejected'], moves: [['start', 0, 'flow/a'], ['cancelEffect'], ['retry'], ['retry'], ['cancel']] },
]
