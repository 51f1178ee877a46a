/**
 * Notices when a conflict loses a reason without a decision: because its entry was deleted, a value has expired, an
 * invariant was repaired, or a node that had not seen the collision has withdrawn its side. The state shows nothing
 * then, so each row remembers the reasons that were last found.
 */
import { none } from '../../base/collections/short-lists.ts'
import { binaryString, fromBinaryString } from '../../base/encoding/bytes.ts'
import { encodeValue } from '../../base/encoding/encode-value.ts'
import { tryDecodeValue } from '../../base/encoding/msgpack.ts'
import { asList } from '../../base/encoding/value.ts'
import { overlaps } from '../../crdt/field-notes.ts'
import { parseReasons, reasonsValue } from '../record/reason-codec.ts'
import { builtInKinds } from '../rules/all-rules.ts'
import type { Reason } from '../rules/finding.ts'
import { stale } from '../rules/stale-premise.ts'
import { question } from '../rules/task-escalation.ts'
import type { ConflictRow } from './conflict-rows.ts'
import type { Evaluation } from './evaluator.ts'

/** Remembers the reasons of an evaluation with their values up to this size, and returns those that have ended since the last. */
export function replaceListed(row: ConflictRow, evaluation: Evaluation, maxValueBytes: number): readonly Reason[] {
  const { own, all, decisions } = evaluation
  const [decisionsThen, stored] = row.listed === undefined ? none : asList(tryDecodeValue(fromBinaryString(row.listed)))
  const fragile = own.filter(canEnd)
  // A string takes less memory than a buffer, and keeps no page of the entry alive.
  row.listed =
    fragile.length === 0 ? undefined : binaryString(encodeValue([decisions, reasonsValue(fragile, maxValueBytes)]))
  if (decisionsThen !== decisions) return none
  return parseReasons(stored).filter((reason) => !all.some((other) => continues(other, reason)))
}

/** A task has its own record of how its escalation ended. The other exceptions are in the record of the conflict. */
function canEnd({ rule: { kind }, isKept }: Reason): boolean {
  return isKept !== true && kind !== question && kind !== stale && !builtInKinds.includes(kind)
}

function continues(present: Reason, { rule, dispute }: Reason): boolean {
  if (present.rule.name !== rule.name || present.rule.kind !== rule.kind) return false
  const field = present.dispute
  return dispute === undefined || (field !== undefined && dispute.values.some((value) => overlaps(value, field)))
}
