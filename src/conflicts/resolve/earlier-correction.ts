/**
 * A policy corrects one incident once. A correction may have effects that add up, such as a credit, and its proposer cannot
 * be relied on to notice that it has been applied. What the correction leaves open is therefore for a person.
 */
import { isPolicyAgent } from '../../base/reserved-keys.ts'
import { sameDot } from '../../crdt/cell-model-and-merge.ts'
import { rivalSubjects } from '../detect/invariants.ts'
import { isAgentReport } from '../record/agent-reports.ts'
import { ConflictRecord, recordType, type RecordedDecision } from '../record/conflict-record.ts'
import type { DerivedConflict } from '../record/derived-conflict.ts'
import { conflictId } from '../record/subject.ts'
import { byTime, collided, isViolation, valueNameOf, type CitedValue, type Reason } from '../rules/finding.ts'
import type { SpaceView } from '../rules/space-view.ts'
import { question } from '../rules/task-escalation.ts'
import { recordKey } from '../system-keys.ts'

/** Returns the correction that a policy has applied to what is still in dispute, if there is one. */
export function earlierCorrection(space: SpaceView, conflict: DerivedConflict): RecordedDecision | undefined {
  // The decision on a task is the choice of an option, and each escalation needs its own.
  if (conflict.state === 'closed' || conflict.rule.kind === question) return undefined
  return correctionOfViolation(space, conflict) ?? correctionOfCollision(conflict)
}

function isCorrectionByPolicy({ agent, choice, isEnding }: RecordedDecision): boolean {
  return choice.kind === 'write' && !isEnding && isPolicyAgent(agent)
}

/**
 * Values do not identify a violation: it may outlast all of them, and the next one may involve the same. It is the same one
 * until a decision or a write has ended it.
 */
function correctionOfViolation(
  space: SpaceView,
  { subject, reasons, record }: DerivedConflict,
): RecordedDecision | undefined {
  for (const violation of reasons.filter(isViolation)) {
    const { rule, mark } = violation
    const ofRivals = rivalSubjects(subject, violation)
      .map((other) => conflictId(space.id, other))
      .flatMap((id) => new ConflictRecord(id, space.entry(recordKey(id)).cells(recordType.id)).decisions)
      .filter(({ marks }) => mark !== undefined && marks.includes(mark))
    const decisions = [...record.decisions, ...ofRivals]
      .filter((decision) => decision.reasons.some((each) => each.rule.name === rule.name && isViolation(each)))
      .sort(byTime)
    const lastEnd = decisions.findLastIndex(({ leftViolated }) => !leftViolated.includes(rule.name))
    const correction = decisions.slice(lastEnd + 1).findLast(isCorrectionByPolicy)
    if (correction !== undefined) return correction
  }
  return undefined
}

/**
 * A collision is the same one while it involves a value that was in dispute then, or the correction itself. An agent's
 * report also cites values that are not at fault, so it is a new one once it cites a write made after the correction.
 */
function correctionOfCollision({ reasons, record }: DerivedConflict): RecordedDecision | undefined {
  return record.decisions.filter(isCorrectionByPolicy).findLast((correction) => {
    const corrected = new Set(collidedValues(correction.reasons).map(valueNameOf))
    const isKnown = (value: CitedValue): boolean => sameDot(value, correction) || corrected.has(valueNameOf(value))
    const isNewReport = (reason: Reason): boolean =>
      isAgentReport(reason) && collidedValues([reason]).some((value) => !isKnown(value) && value.time > correction.time)
    return collidedValues(reasons.filter((reason) => !isNewReport(reason))).some(isKnown)
  })
}

function collidedValues(reasons: readonly Reason[]): readonly CitedValue[] {
  return reasons.filter((reason) => !isViolation(reason)).flatMap(({ cited }) => cited.map(collided))
}
