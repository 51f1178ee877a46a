/** One choice for many conflicts, whose sides differ. */
import { SkeinError } from '../../base/errors.ts'
import { check, integer, listOf, object, oneOf, string, type ValueOf } from '../../base/schema.ts'
import { listText } from '../../base/text/format.ts'
import { claim } from '../../crdt/types/claim.ts'
import { combinedFields, type Choice } from '../record/choice.ts'
import { deletion } from '../rules/deletion.ts'
import { meaning } from '../rules/meaning.ts'
import { spansEntries } from '../rules/race.ts'
import { textOverlap } from '../rules/text.ts'
import type { Conflict, ConflictSide } from './evidence.ts'

export const bulkChoice = object(
  {
    kind: oneOf(['pick', 'combine', 'keep-first', 'keep-last', 'keep-once', 'keep-both', 'dismiss']),
    'side?': { ...string, description: 'For `pick`: the name of the side, which is an agent or `deletion`.' },
    'fields?': combinedFields,
  },
  '`keep-first` and `keep-last` pick the side that wrote first or last, except in a text, against a deletion, in what a detector found, and in a race that spans entries or has no differing field. Between records, they spare one whose rival loses to a third anyway. No pick is made that would discard a later write. `keep-once` keeps one copy of each edit that all sides made alike in a text.',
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
  if ((choice.kind === 'combine') !== (choice.fields !== undefined))
    throw new SkeinError('invalid_argument', 'choice: fields is required for combine, and not allowed otherwise')
}

/**
 * Returns the choice for one conflict. Throws `invalid_argument` if the conflict has no side to pick by time, or if the
 * pick would discard a later write, which the caller has not been shown.
 */
export function choiceFor(conflict: Conflict, { kind, side, fields = [] }: BulkChoice): Choice {
  if (kind === 'combine') return { kind, fields }
  if (kind === 'keep-both' || kind === 'dismiss') return { kind }
  if (kind === 'keep-once') {
    if (conflict.reasons.some((reason) => reason.kind === textOverlap.name)) return { kind: 'pick', keepOnce: true }
    throw new SkeinError('invalid_argument', 'keep-once applies only to the passages of a text')
  }
  const picked = kind === 'pick' ? conflict.sides.find(({ name }) => name === side) : sideByTime(conflict, kind)
  if (picked?.discards === undefined) return { kind: 'pick', side: picked?.name ?? side ?? '' }
  const agents = listText([...new Set(picked.discards.map(({ agent }) => agent))])
  const message = `picking ${picked.name} would discard what ${agents} wrote after the collision; decide it by its id`
  throw new SkeinError('invalid_argument', message)
}

function sideByTime(
  { sides, reasons, contradictory, byAge }: Conflict,
  kind: 'keep-first' | 'keep-last',
): ConflictSide {
  const needsJudgement =
    contradictory || reasons.some((reason) => [textOverlap, deletion, meaning].some(({ name }) => name === reason.kind))
  const isFirst = kind === 'keep-first'
  const picked =
    sides.find(({ name }) => name === (isFirst ? byAge?.first : byAge?.last)) ??
    sides.filter((each) => each.canPick).at(isFirst ? 0 : -1)
  const differs = sides.some(({ values }) => values.some(({ type }) => type !== claim.name))
  if (sides.some(({ won }) => won !== undefined && (!differs || spansEntries(won))))
    throw new SkeinError(
      'invalid_argument',
      `${kind} cannot repair this race; correct its entries, or accept them with keep-both`,
    )
  if (picked !== undefined && !needsJudgement) return picked
  throw new SkeinError('invalid_argument', `${kind} does not apply to this conflict; decide it by its id`)
}
