/**
 * Checks that a card can be decided while it is in use, and what a decision may discard. The numbers are those of the
 * properties in docs/internals/decisions/conflicts.md.
 */
import { isDeepStrictEqual } from 'node:util'
import type { CardChoice, FieldValue, ListedConflict } from '../history.ts'
import {
  cardHistories,
  isAboutFields,
  isHidden,
  isSettled,
  isUnattended,
  newValues,
  rivalsOf,
  type CardHistory,
} from './card-history.ts'
import { finalListing, isOk, of, type Anomaly, type Count, type Operation } from './operations.ts'

/** Property 9: a decision is not stale if its node shows the same dispute before and after it. */
export function staleDecisions(operations: readonly Operation[], count: Count): Anomaly[] {
  const found: Anomaly[] = []
  for (const { key, ops, reviews, removals } of cardHistories(operations)) {
    for (const op of of(ops, 'decide')) {
      const { shown, choice } = op.work
      if (op.reason !== 'version_mismatch' || op.hasMoved) continue
      count('decisions that were stale')
      // Picking a deletion overwrites every field. After a removal, a value may have come and gone unseen.
      if (!isAboutFields(shown) || removals.some(({ ms }) => ms < op.endMs)) continue
      const local = reviews.filter(({ op: { node, run, hasMoved } }) => node === op.node && run === op.run && !hasMoved)
      const before = local.find(({ op: { endMs }, conflict }) => endMs <= op.ms && isDeepStrictEqual(conflict, shown))
      const after = local.find(({ op: { ms } }) => ms >= op.endMs)
      if (before === undefined || after === undefined) continue
      if (!isDeepStrictEqual(basisOf(choice, shown), basisOf(choice, after.conflict))) continue
      const message = `a decision on ${key} was stale, although nothing that it rests on had changed`
      found.push({ check: 'stale decision', message, evidence: [before.op, op, after.op] })
    }
  }
  return found
}

/** Returns the parts of a conflict that a choice rests on. To keep a card as it is overwrites no visible value. */
function basisOf(choice: CardChoice, conflict: ListedConflict): unknown {
  const { isOpen, kinds, decisions, winners, values } = conflict
  const isRepeated = (each: FieldValue): boolean => values.some((other) => other !== each && other.value === each.value)
  const basis = values.filter((each) => choice.kind !== 'keep-both' || isHidden(conflict, each) || isRepeated(each))
  return { isOpen, kinds, decisions, winners, values: basis.map(({ field, dot }) => `${field} ${dot}`).sort() }
}

/** Property 12. A write is a later one if a rival value was hidden at its node both before and after it. */
export function undoneLaterWrites(operations: readonly Operation[], count: Count): Anomaly[] {
  const found: Anomaly[] = []
  for (const card of cardHistories(operations)) {
    const report = (message: string, ...evidence: Operation[]): void =>
      void found.push({ check: 'later write', message: `${card.key}: ${message}`, evidence })
    for (const op of card.decisions.filter(isOk)) {
      const { shown, choice } = op.work
      if (choice.kind !== 'pick') continue
      for (const { value, write } of laterRivals(card, shown, choice.side)) {
        count('later writes that a pick undid')
        if (shown.discards[choice.side]?.includes(value) !== true)
          report('a pick undid a later write, which it was shown as a concurrent one', write, op)
      }
    }
    const end = finalListing(operations)?.op
    const last = card.conflict && end ? [{ op: end, conflict: card.conflict }] : []
    const judged = new Set<string>()
    // A closed conflict has the sides that its last decision was made on.
    for (const { op, conflict } of [...card.reviews, ...last]) {
      const decision = conflict.decisions.at(-1)
      if (conflict.isOpen || decision?.kind !== 'pick' || !isUnattended(decision) || judged.has(decision.dot)) continue
      judged.add(decision.dot)
      count('picks by a policy or in bulk')
      for (const { write } of laterRivals(card, conflict, decision.side))
        report(`${decision.agent} undid a later write`, write, op)
    }
  }
  return found
}

/**
 * Returns the writes that picking a side undoes, by restoring a value that they had found hidden. A later write may
 * still lose to another that is concurrent with it, which is a collision of their own.
 */
function laterRivals(
  { writes }: CardHistory,
  conflict: ListedConflict,
  side: string | undefined,
): { readonly value: unknown; readonly write: Operation }[] {
  return rivalsOf(conflict, side).flatMap(({ field, value }) => {
    const write = writes.find((op) => isSettled(op) && newValues(op).some((written) => written.value === value))
    // A side may have several values in a field, of which a pick keeps the newest.
    const kept = conflict.values.findLast((each) => each.side === side && each.field === field)
    const isKept = (hidden: FieldValue): boolean => hidden.field === field && hidden.value === kept?.value
    return write?.result.hidden?.some(isKept) ? [{ value, write }] : []
  })
}
