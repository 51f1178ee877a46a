/**
 * In a conflict between entries, each entry is a side, and a pick changes its rivals. Of two facts, the other is deleted.
 * Under a rule with `loser`, the rivals get those fields.
 */
import { none } from '../../base/collections/short-lists.ts'
import { compareUtf8 } from '../../base/encoding/bytes.ts'
import { isObject, type Fields, type Value } from '../../base/encoding/value.ts'
import { record } from '../../crdt/types/record.ts'
import type { Space } from '../../replica/space.ts'
import { changesEntries, type EntryOperation } from '../record/choice.ts'
import { ConflictRecord } from '../record/conflict-record.ts'
import type { DerivedConflict, Side } from '../record/derived-conflict.ts'
import { conflictId } from '../record/subject.ts'
import { byTime, type CitedValue, type Contest, type Rival } from '../rules/finding.ts'
import { isBetweenFacts } from '../rules/meaning.ts'

/** Which of two rivals a policy or a bulk decision keeps. */
export type AgeOrder = 'keep-first' | 'keep-last'

/** Returns what a pick can do about an open conflict between records, if its rule has a `loser`. */
export function contestOf(conflict: DerivedConflict): (Contest & { readonly loser: Fields }) | undefined {
  const { contest, rule } = conflict.reasons.find((reason) => reason.contest !== undefined) ?? {}
  const loser = rule?.settings['loser'] as Fields | undefined
  return contest && loser && conflict.isBetweenEntries ? { ...contest, loser } : undefined
}

export function keyOfSide({ values }: Side): string {
  return values[0]?.key ?? ''
}

/** Returns what picking a side does to other entries. */
export function lossesOf(conflict: DerivedConflict, side: Side): readonly EntryOperation[] {
  const kept = keyOfSide(side)
  if (conflict.reasons.some(isBetweenFacts))
    return conflict.keys.flatMap((key) => (key === kept ? none : { key, op: 'delete' }))
  const contest = contestOf(conflict)
  if (contest === undefined) return none
  return contest.losersTo(kept).map((key) => ({ key, type: record.name, op: 'set', fields: contest.loser }))
}

/** Returns a record as `set` leaves it. */
export function withFields(value: Value | undefined, fields: Value): Value {
  if (!isObject(value) || !isObject(fields)) return fields
  const written = Object.entries(fields).map(([name, field]) => [name, withFields(value[name], field)])
  return { ...value, ...Object.fromEntries(written) } as Fields
}

/** Records that `sideByAge` reads. Beyond that, it compares only the sides, which is right if all records overlap. */
const maxVisitedRivals = 128

/**
 * Returns the side that `keep-first` or `keep-last` picks. A record must lose only to one that will still count. If a
 * overlaps b, and b overlaps c, `keep-first` therefore keeps c in its conflict with the older b, which loses to a anyway.
 * The result does not depend on which conflict is decided first.
 */
export function sideByAge(
  space: Pick<Space, 'id' | 'entry' | 'mayHold'>,
  conflict: DerivedConflict,
  order: AgeOrder,
): Side | undefined {
  const contest = contestOf(conflict)
  const pickable = conflict.sides.filter((side) => lossesOf(conflict, side).length > 0)
  const [preferred, other] = order === 'keep-first' ? pickable : pickable.toReversed()
  const rivalsOf = contest?.rivalsOf
  if (preferred === undefined || rivalsOf === undefined) return preferred

  const isAccepted = (key: string, { key: rival, mark }: Rival): boolean =>
    [key, rival].some((subject) => {
      const id = conflictId(space.id, ['invariant', conflict.subject[1], [subject]])
      const { decisions } = ConflictRecord.read(space, id)
      return decisions.some(({ choice, marks }) => !changesEntries(choice) && marks.includes(mark))
    })
  const verdicts = new Map<string, boolean>()
  let visited = 0
  const survives = (key: string, cited: readonly CitedValue[]): boolean =>
    verdicts.getOrInsertComputed(key, () => {
      for (const rival of rivalsOf(key)) {
        if (++visited > maxVisitedRivals) break
        const isPreferred = isOlder(rival.cited, cited) === (order === 'keep-first')
        if (isPreferred && !isAccepted(key, rival) && survives(rival.key, rival.cited)) return false
      }
      return true
    })
  return survives(keyOfSide(preferred), preferred.values) || visited > maxVisitedRivals ? preferred : other
}

/** A record is as old as the newest of its values in dispute. The sides of a conflict are in this order. */
function isOlder(a: readonly CitedValue[], b: readonly CitedValue[]): boolean {
  const [ofA, ofB] = [a, b].map((cited) => cited.toSorted(byTime).at(-1))
  return ofA !== undefined && ofB !== undefined && (byTime(ofA, ofB) || compareUtf8(ofA.key, ofB.key)) < 0
}
