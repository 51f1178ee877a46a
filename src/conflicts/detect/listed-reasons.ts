/**
 * Notices when a conflict loses a reason without a decision: because its entry was deleted, a value has expired, an
 * invariant was repaired, or a node that had not seen the collision has withdrawn its side. The state shows nothing
 * then, so each row remembers the reasons that were last found: as they are while it is in use, and then encoded.
 */
import { none } from '../../base/collections/short-lists.ts'
import { binaryString, fromBinaryString } from '../../base/encoding/bytes.ts'
import { encodeValue } from '../../base/encoding/encode-value.ts'
import { tryDecodeValue } from '../../base/encoding/msgpack.ts'
import { asList, type Value } from '../../base/encoding/value.ts'
import { notesTypeId } from '../../crdt/crdt-type-interface.ts'
import type { Delta } from '../../crdt/delta.ts'
import { isNoteOf } from '../../crdt/entry-notes.ts'
import { hasEffect, isLaterWrite, overlaps } from '../../crdt/field-notes.ts'
import { parseReasons, reasonsValue } from '../record/reason-codec.ts'
import { builtInKinds } from '../rules/all-rules.ts'
import { field } from '../rules/field.ts'
import type { Reason } from '../rules/finding.ts'
import { stale } from '../rules/stale-premise.ts'
import { question } from '../rules/task-escalation.ts'
import type { ConflictRow } from './conflict-rows.ts'
import type { Evaluation } from './evaluator.ts'

/** Evaluations that are kept as they are. Each keeps pages of its entries in memory. Untuned. */
const maxRecent = 32
/** Bytes of a value that the row of any other conflict keeps. The log usually has a longer one. Untuned. */
const maxValueBytes = 256

/** Stands for the reasons of a row while its evaluation is kept. */
const isRecent = ''

export class ListedReasons {
  /** The least recently used first. */
  readonly #recent = new Map<ConflictRow, Evaluation>()

  /** Returns the last evaluation of a row, if it is still kept. */
  recent(row: ConflictRow): Evaluation | undefined {
    return row.listed === isRecent ? this.#recent.get(row) : undefined
  }

  /**
   * Reports whether a delta is sure to end no reason of a row, because it only adds later writes to its disputes. A hot
   * key is then evaluated once for many deltas.
   */
  survives(row: ConflictRow, { writes, clears }: Delta): boolean {
    const own = writes.filter(({ key }) => key === row.subject[1])
    const puts = own.filter(({ type }) => type !== notesTypeId)
    const isLater = puts.every(({ value }) => value !== undefined) && own.filter(isLaterWrite).length === puts.length
    const hasOnlyFields = this.recent(row)?.own.every(
      ({ rule, dispute }) => rule.kind === field && dispute !== undefined,
    )
    // Without one of two opposite picks, the other takes effect.
    const changesPicks = own.some(
      (write) => write.type === notesTypeId && isNoteOf('kept', write.path) && hasEffect(write),
    )
    return puts.length > 0 && clears.length === 0 && isLater && hasOnlyFields === true && !changesPicks
  }

  /** Remembers the reasons of an evaluation, and returns those that have ended since the last. */
  replace(row: ConflictRow, evaluation: Evaluation): readonly Reason[] {
    const [decisionsThen, listed] = this.#read(row)
    const { own, all, decisions } = evaluation
    this.forget(row)
    if (own.some(canEnd)) this.#remember(row, evaluation)
    // A new decision explains only the end of the reasons that its author had seen.
    const decided = decisions.flatMap(({ time, reasons }) => (decisionsThen.includes(time) ? none : reasons))
    const remaining = decided.length === 0 ? own : [...all, ...decided]
    return listed.filter((reason) => !remaining.some((other) => continues(other, reason)))
  }

  forget(row: ConflictRow): void {
    row.listed = undefined
    this.#recent.delete(row)
  }

  #read(row: ConflictRow): readonly [decisionTimes: readonly Value[], reasons: readonly Reason[]] {
    const evaluation = this.recent(row)
    if (evaluation !== undefined) return listedOf(evaluation)
    const [times, reasons] = row.listed === undefined ? none : asList(tryDecodeValue(fromBinaryString(row.listed)))
    return [asList(times), parseReasons(reasons)]
  }

  #remember(row: ConflictRow, evaluation: Evaluation): void {
    row.listed = isRecent
    this.#recent.set(row, evaluation)
    for (const [oldest, last] of this.#recent) {
      if (this.#recent.size <= maxRecent) return
      this.#recent.delete(oldest)
      // New rules have cleared the row.
      if (oldest.listed !== isRecent) continue
      const [times, reasons] = listedOf(last)
      // A string takes less memory than a buffer.
      oldest.listed = binaryString(encodeValue([times, reasonsValue(reasons, maxValueBytes)]))
    }
  }
}

function listedOf({
  own,
  decisions,
}: Evaluation): readonly [decisionTimes: readonly Value[], reasons: readonly Reason[]] {
  return [decisions.map(({ time }) => time), own.filter(canEnd)]
}

/** A task has its own record of how its escalation ended. The other exceptions are in the record of the conflict. */
function canEnd({ rule: { kind }, isKept }: Reason): boolean {
  return isKept !== true && kind !== question && kind !== stale && !builtInKinds.includes(kind)
}

function continues(present: Reason, { rule, dispute }: Reason): boolean {
  if (present.rule.name !== rule.name || present.rule.kind !== rule.kind) return false
  return dispute === undefined || (present.dispute !== undefined && overlaps(dispute, present.dispute))
}
