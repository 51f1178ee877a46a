/** Says why a conflict is open although a `combine` policy covers its entry. It is derived anew for each reader. */
import { none } from '../../base/collections/short-lists.ts'
import type { SkeinError } from '../../base/errors.ts'
import { listText } from '../../base/text/format.ts'
import type { ChangeSet } from '../../crdt/change-set.ts'
import { isCombinedField } from '../record/combined-fields.ts'
import type { DerivedConflict } from '../record/derived-conflict.ts'
import { declarationsFor } from './additions.ts'
import type { RacedNumbers } from './combine.ts'
import type { PolicyStep } from './escalation-policy.ts'

interface Policies {
  step(): PolicyStep
  /** Returns the error with which an invariant would reject these writes. */
  rejectionOf(stage: (change: ChangeSet) => void): SkeinError | undefined
}

/** Returns undefined if a policy is about to act, or the conflict has nothing to do with numbers. */
export function explainPolicy(
  conflict: DerivedConflict,
  numbers: RacedNumbers,
  nowMs: number,
  policies: Policies,
): string | undefined {
  const { amounts } = numbers.declared
  if (amounts.length === 0) return undefined
  const step = policies.step()
  if (step.kind === 'nothing') return explainInaction(conflict, numbers)
  if (step.kind !== 'resolve' || step.choice.fields === undefined) return undefined
  const combined = numbers.combine(step.choice.fields, nowMs, 'policy')
  const label = `Policy ${step.policy}:`
  // A decision reads more of the log than a reader does.
  if (numbers.log.isExhausted)
    return `${label} there are too many changes to show whether all are plain additions. If the conflict stays open, it is left to a person.`
  if (typeof combined === 'string') return `${label} ${combined}.`
  const rejection = policies.rejectionOf((change) => numbers.stage(change, combined))
  return rejection && `${label} the sum is rejected, because ${rejection.message}. Write a number that is allowed.`
}

function explainInaction(conflict: DerivedConflict, numbers: RacedNumbers): string | undefined {
  const { declared } = numbers
  const raced = numbers.all.filter((number) => number.rivals.length > 0 && !declared.isLastWriteWins(number))
  const named = raced.filter((number) => isCombinedField(declared.amounts, number)).map(({ name }) => name)
  if (named.length > 0)
    return `No policy combines ${listText(named)}, because a person is handling this conflict, has decided it before or must decide it, or because the policy is limited to other rules or severities.`
  if (raced.length > 0) {
    const names = raced.map(({ name }) => name)
    return `No policy names ${listText(names)}. ${declarationsFor(names)}.`
  }
  const combined = conflict.record.decisions.flatMap(({ choice, marks }) =>
    conflict.hasAnyOf(marks) ? (choice.fields ?? none) : none,
  )
  const others = combined.length === 0 ? none : numbers.undecided.map(({ name }) => name)
  return others.length === 0 ? undefined : `The numbers are combined. That does not decide ${listText(others)}.`
}
