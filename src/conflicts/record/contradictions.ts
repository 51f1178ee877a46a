/**
 * Finds the values that one decision has kept and a concurrent one has given up. The entry cannot show that, because the
 * other decision removes the value, or lets the next write at its node do so.
 */
import { none } from '../../base/collections/short-lists.ts'
import { digestOf } from '../../base/encoding/value-digest.ts'
import { isSameFieldDot, overlaps } from '../../crdt/field-overlap.ts'
import type { Contradiction } from '../rules/disputes.ts'
import { byTime, collided, valueNameOf, type Dispute, type Witness } from '../rules/finding.ts'
import { choiceDigest } from './choice.ts'
import type { RecordedDecision } from './conflict-record.ts'

/** What a record knows about its decisions. */
interface DecisionHistory {
  readonly decisions: readonly RecordedDecision[]
  readonly hadSeen: (decision: RecordedDecision, earlier: RecordedDecision) => boolean
  /** Returns the disputes that a decision has settled. */
  readonly settledBy: (decision: RecordedDecision) => readonly Dispute[]
}

/** Names a value in the list of those that a decision has kept. */
export function keptName(value: Witness): string {
  return digestOf(valueNameOf(value)).slice(0, 8)
}

/** A contradiction lasts until a decision that has seen the contradicted one settles the field. */
export function findContradictions({ decisions, hadSeen, settledBy }: DecisionHistory): readonly Contradiction[] {
  const choices = decisions.filter(({ isEnding }) => !isEnding)
  return choices.flatMap((decision) => {
    const rivals = choices.filter(
      (other) => other !== decision && !hadSeen(other, decision) && !hadSeen(decision, other),
    )
    if (rivals.length === 0) return none
    const settledSince = decisions.filter((other) => hadSeen(other, decision)).flatMap(settledBy)
    const shown = decisions
      .filter((other) => other === decision || hadSeen(decision, other))
      .flatMap(({ reasons }) => reasons.flatMap(({ witnesses }) => witnesses))

    const givesUp = (rival: RecordedDecision, value: Witness): boolean => {
      const { values = none } = settledBy(rival).find((dispute) => isAmong(value, dispute.values)) ?? {}
      if (values.length === 0) return false
      if (rival.kept === undefined) return choiceDigest(rival.choice) !== choiceDigest(decision.choice)
      // A rival that has kept a value of which this decider did not know has decided the next collision.
      const kept = keptAmong(values, rival)
      return !isAmong(value, kept) && kept.every((each) => isAmong(each, shown))
    }
    const isPick = decision.choice.kind === 'pick'
    return settledBy(decision)
      .filter((dispute) => !settledSince.some((other) => overlaps(other, dispute)))
      .flatMap(({ values }) => (isPick ? keptAmong(values, decision) : newestOfEachCell(keptAmong(values, decision))))
      .flatMap((value): readonly Contradiction[] => {
        const [rival, ...more] = rivals.filter((each) => givesUp(each, value))
        // What a decision has written is in the entry until a write that has seen it replaces it.
        const isWritten = decision.choice.kind === 'write' || value.absence !== undefined
        if (rival === undefined || isWritten) return none
        return [{ value, keptBy: decision, isPick, givenUpBy: [rival, ...more] }]
      })
  })
}

function keptAmong(values: readonly Witness[], { kept = none }: RecordedDecision): readonly Witness[] {
  return values.filter((value) => kept.includes(keptName(value)))
}

/** A decision that accepts an entry keeps what a read shows. A hidden value that equals it may be given up. */
function newestOfEachCell(values: readonly Witness[]): readonly Witness[] {
  const stored = values.filter(({ absence }) => absence === undefined)
  return stored.filter((value) => !stored.some((other) => other.path === value.path && byTime(other, value) > 0))
}

/** A later write stands for the value that it continues. */
function isAmong(value: Witness, others: readonly Witness[]): boolean {
  const lineOf = (each: Witness): readonly Witness[] => [each, collided(each)]
  return others.flatMap(lineOf).some((other) => lineOf(value).some((own) => isSameFieldDot(own, other)))
}
