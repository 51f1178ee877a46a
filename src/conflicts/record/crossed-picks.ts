/**
 * Finds picks between records that have undone each other. Ann's stay and Bob's overlap, and the link fails again before
 * the policy is due. Ann moves her dates, which makes her stay the younger one on her side. One node then waitlists Ann,
 * and the other Bob. After the merge no rule is violated, and the room is empty.
 *
 * Two picks have *crossed* if each has made a record lose that the other kept. They are a conflict of kind `decisions`
 * for as long as both records are as the picks left them, or until a further decision has seen both.
 */
import { none } from '../../base/collections/short-lists.ts'
import { isPolicyAgent } from '../../base/reserved-keys.ts'
import { hasDot } from '../../crdt/cell-model-and-merge.ts'
import { record as recordType } from '../../crdt/types/record.ts'
import { covers } from '../../crdt/version-vector.ts'
import type { Space } from '../../replica/space.ts'
import { keysOf, valueNameOf } from '../rules/finding.ts'
import { overlap } from '../rules/overlap.ts'
import { ConflictRecord, type RecordedDecision } from './conflict-record.ts'
import { conflictId, type Subject } from './subject.ts'

/**
 * An overlap belongs to the record that starts later, so a change of dates can move it to the conflict of the other
 * record. Returns the subjects under which another node may have decided the same overlaps as this record's picks.
 */
export function twinsOfPicks({ subject, decisions }: ConflictRecord): readonly Subject[] {
  if (subject?.[0] !== 'invariant') return none
  const picked = decisions.flatMap(({ losers, reasons }) => (losers.length > 0 ? reasons : none))
  const keys = keysOf(picked.filter(({ rule }) => rule.kind === overlap))
  return keys.filter((key) => key !== subject[2][0]).map((key) => ['invariant', subject[1], [key]])
}

/** Returns the picks of a record and of its `twins` that have crossed a pick of that record. */
export function crossedPicks(
  space: Pick<Space, 'id' | 'entry' | 'mayHold'>,
  record: ConflictRecord,
  twins: readonly Subject[],
): readonly RecordedDecision[] {
  const ofTwins = twins.flatMap((twin) => ConflictRecord.read(space, conflictId(space.id, twin)).decisions)
  const all = [...record.decisions, ...ofTwins].filter(({ isEnding }) => !isEnding)
  const isAsLeftBy = (pick: RecordedDecision, key: string): boolean =>
    Array.from(space.entry(key).cells(recordType.id).all()).some(([, siblings]) => hasDot(siblings, pick))
  const dropsKept = (pick: RecordedDecision, other: RecordedDecision): boolean =>
    other.losers.length > 0 &&
    pick.losers.some(
      (key) => keysOf(other.reasons).includes(key) && !other.losers.includes(key) && isAsLeftBy(pick, key),
    )
  const haveCrossed = (a: RecordedDecision, b: RecordedDecision): boolean =>
    dropsKept(a, b) &&
    dropsKept(b, a) &&
    !areOfOnePolicyAndValues(a, b) &&
    !all.some((each) => hasSeen(each, a) && hasSeen(each, b))
  const pairs = record.decisions.flatMap((own) =>
    all.flatMap((other) => (haveCrossed(own, other) ? [own, other] : none)),
  )
  return [...new Set(pairs)]
}

/** A decision follows those of its own record. It knows of a twin's pick if its conflict has listed that. */
function hasSeen({ follows, reasons }: RecordedDecision, pick: RecordedDecision): boolean {
  return covers(follows, pick) || reasons.some(({ cited }) => hasDot(cited, pick))
}

/**
 * A policy that has seen the same values picks differently only if one node knew of a third record, to which its loser
 * loses anyway. That record keeps the place, so the two have not lost to each other.
 */
function areOfOnePolicyAndValues(a: RecordedDecision, b: RecordedDecision): boolean {
  const valuesOf = ({ reasons }: RecordedDecision): string =>
    reasons.flatMap(({ cited }) => cited.map(valueNameOf)).join()
  return isPolicyAgent(a.agent) && a.agent === b.agent && valuesOf(a) === valuesOf(b)
}
