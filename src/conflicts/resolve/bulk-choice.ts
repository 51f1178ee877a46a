/** One choice for many conflicts, whose sides differ. */
import { SkeinError } from '../../base/errors.ts'
import { check, integer, listOf, object, oneOf, string, type ValueOf } from '../../base/schema.ts'
import type { Choice } from '../record/choice.ts'
import { deletion } from '../rules/deletion.ts'
import { textOverlap } from '../rules/text.ts'
import type { Conflict } from './evidence.ts'

export const bulkChoice = object(
  {
    kind: oneOf(['pick', 'keep-first', 'keep-last', 'keep-both', 'dismiss']),
    'side?': { ...string, description: 'For `pick`: the name of the side, which is an agent or `deletion`.' },
  },
  '`keep-first` and `keep-last` pick the side that wrote first or last, except in a text or against a deletion.',
)

export interface BulkChoice extends ValueOf<typeof bulkChoice> {}

export const bulkResult = object({
  resolved: { ...integer, description: 'The number of conflicts that were decided and are closed.' },
  remaining: { ...integer, description: 'The number of matching conflicts that are still open.' },
  problems: {
    ...listOf(object({ space: string, id: string, message: string })),
    description: 'Why the first of the remaining conflicts are still open.',
  },
})

export interface BulkResult extends ValueOf<typeof bulkResult> {}

export function checkBulkChoice(choice: BulkChoice): void {
  check(bulkChoice, choice, 'choice')
  if ((choice.kind === 'pick') !== (choice.side !== undefined))
    throw new SkeinError('invalid_argument', 'choice: side is required for pick, and not allowed otherwise')
}

/** Returns the choice for one conflict. Throws `invalid_argument` if the conflict has no side to pick by time. */
export function choiceFor({ sides, reasons }: Conflict, { kind, side }: BulkChoice): Choice {
  if (kind !== 'keep-first' && kind !== 'keep-last') return { kind, ...(side !== undefined && { side }) }
  const needsJudgement = reasons.some((reason) => reason.kind === textOverlap.name || reason.kind === deletion.name)
  const picked = sides.filter((each) => each.canPick).at(kind === 'keep-first' ? 0 : -1)
  if (picked !== undefined && !needsJudgement) return { kind: 'pick', side: picked.name }
  throw new SkeinError('invalid_argument', `${kind} does not apply to this conflict; decide it by its id`)
}
