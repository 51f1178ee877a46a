/**
 * Checks that a collision on a card stays a conflict until it is decided, whatever agents write meanwhile. The numbers are
 * those of the properties in docs/internals/decisions/conflicts.md.
 */
import type { DisputedValue, FieldValue, ListedConflict } from '../history.ts'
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
import { finalListing, isOk, mayBeDone, of, type Anomaly, type Count, type Of, type Operation } from './operations.ts'

const maxHiddenValues = 64
/** Of an anomaly on a hot card. */
const maxEvidence = 40

/** The latest time at which an operation may have taken effect. */
const lastMs = (op: Operation): number => (isOk(op) ? op.endMs : Infinity)
const requiresPerson = ({ key }: CardHistory): boolean => /^(?:order|refund)\//.test(key)
const openValues = ({ conflict }: CardHistory): readonly DisputedValue[] => (conflict?.isOpen ? conflict.values : [])

/**
 * An acknowledged value is left at the end, visible or in a conflict, unless an update had read it, a removal followed it,
 * or a decider gave it up. A plain `set` does not say what it replaced, but it is one value at most.
 */
export function lostWrites(operations: readonly Operation[], count: Count): Anomaly[] {
  const found: Anomaly[] = []
  for (const card of cardHistories(operations)) {
    const { key, ops, decisions, conflict } = card
    if (conflict?.isOpen) count('cards in conflict at the end')
    // Only the end counts here. A read may show a write that a crash takes back, and whose resend is rejected.
    const left = new Set([...Object.values(card.value), ...openValues(card).map(({ value }) => value)])
    for (const op of of(ops, 'set', 'update')) {
      if (mayBeDone(op) || !newValues(op).some(({ value }) => left.has(value))) continue
      found.push({ check: 'once', message: `${key} ends with the value of a rejected write`, evidence: [op] })
    }
    // No caller knows what each of these decisions was shown.
    if (conflict?.decisions.some(isUnattended)) continue
    const lost = lostValues(card)
    const isFull = hiddenCounts(conflict).some((hidden) => hidden >= maxHiddenValues)
    if (lost.length === 0 || (isFull && conflict?.droppedValues !== 0)) continue
    const check = isFull ? 'hidden values' : decisions.length > 0 ? 'pick' : 'lost update'
    const message = `${key} lost ${lost.length} acknowledged values without a trace: ${JSON.stringify(lost.slice(0, 5))}`
    found.push({ check, message, evidence: ops.filter(mayBeDone).slice(0, maxEvidence) })
  }
  return found
}

function lostValues(card: CardHistory): FieldValue[] {
  const { writes, removals, decisions } = card
  const explained = new Set<unknown>([
    ...Object.values(card.value),
    ...[...openValues(card), ...decisions.flatMap(givenUp)].map(({ value }) => value),
    ...of(writes, 'update').flatMap((op) => newValues(op).map(({ field }) => op.work.read[field])),
  ])
  const deletions = decisions.filter(({ work: { choice } }) => choice.kind === 'pick' && choice.side === 'deletion')
  const isRemoved = (op: Operation, field: string): boolean =>
    [...removals.filter(({ work }) => (work.field ?? field) === field), ...deletions].some((by) => lastMs(by) > op.ms)
  const unusedSets = of(writes, 'set')
    .flatMap((op) => newValues(op).map((written) => ({ ...written, untilMs: lastMs(op) })))
    .sort((a, b) => b.untilMs - a.untilMs)
  const replaced: { readonly field: string; readonly ms: number }[] = []
  // The newest value first, because the fewest writes can have replaced it.
  return writes
    .filter(isOk)
    .toReversed()
    .flatMap((op) =>
      newValues(op).filter(({ field, value }) => {
        if (explained.has(value) || isRemoved(op, field)) return false
        // A slow `set` may itself have replaced a value that was sent later. What was counted for that one is then free.
        const followsNewer = replaced.some((newer) => newer.field === field && newer.ms < lastMs(op))
        const at = unusedSets.findLastIndex(
          (set) => set.field === field && (set.value !== value || followsNewer) && set.untilMs > op.ms,
        )
        if (at < 0) return true
        unusedSets.splice(at, 1)
        replaced.push({ field, ms: op.ms })
        return false
      }),
    )
}

function givenUp({ work: { shown, choice } }: Of<'decide'>): FieldValue[] {
  // One decision ends a conflict. The disputed fields that it does not name keep their visible values.
  const hidden = shown.values.filter((value) => isHidden(shown, value))
  switch (choice.kind) {
    case 'pick':
      return [
        ...rivalsOf(shown, choice.side),
        ...earlierValues(shown, choice.side),
        ...hidden.filter(({ side }) => side !== choice.side),
      ]
    case 'keep-both':
      return hidden
    case 'correct': {
      // A race may have no disputed field. Its correction then replaces a value that the decider was shown as current.
      const current = Object.entries(shown.current).map(([field, value]) => ({ field, value }))
      return [...hidden, ...[...shown.values, ...current].filter(({ field }) => field in choice.fields)]
    }
  }
}

/** A side lists its values oldest first. It has several in one field if its agent wrote again while its value was hidden. */
function earlierValues({ values }: ListedConflict, side: string | undefined): FieldValue[] {
  const own = values.filter((each) => each.side === side)
  return own.filter((each) => own.findLast(({ field }) => field === each.field) !== each)
}

/** Property 7: what a node has listed is still there at the end, or its end is on record. */
export function endedConflicts(operations: readonly Operation[], count: Count): Anomaly[] {
  const found: Anomaly[] = []
  for (const card of cardHistories(operations)) {
    for (const { op, conflict } of card.reviews) {
      if (!conflict.isOpen || !isDurable(card, conflict)) continue
      count('listed conflicts followed to the end')
      const problem = undecidedEnd(card, conflict)
      if (problem === undefined) continue
      const check = requiresPerson(card) ? 'person decides' : 'ended conflict'
      const later = card.ops.filter((other) => mayBeDone(other) && other.work.f !== 'review' && lastMs(other) > op.ms)
      found.push({ check, message: `${card.key} ${problem}`, evidence: [op, ...later].slice(0, maxEvidence) })
      break
    }
  }
  return found
}

/** A node may list a conflict between writes that a crash then takes back. */
function isDurable({ writes, removals }: CardHistory, { values }: ListedConflict): boolean {
  const isShown = ({ work }: Of<'set' | 'update'>): boolean =>
    values.some(({ field, value }) => work.fields[field] === value)
  return [...writes.filter(isShown), ...removals].every(isSettled)
}

/** Describes what has become of a listed conflict without a decision, if anything has. */
function undecidedEnd(card: CardHistory, listed: ListedConflict): string | undefined {
  const { conflict, removals } = card
  if (conflict === undefined) return 'was in conflict, and has neither a conflict nor a decision'
  const since = conflict.decisions.filter(({ dot }) => !listed.decisions.some((known) => known.dot === dot))
  if (since.some(({ kind }) => kind !== 'end')) return undefined
  if (!conflict.isOpen) {
    if (requiresPerson(card)) return 'required a person, and its conflict is closed'
    if (since.length === 0) return 'was in conflict again, and has no further decision'
    if (removals.length === 0) return 'had its conflict ended by an ordinary write'
    return conflict.values.length === 0 ? 'has a record of the end of its conflict, without values' : undefined
  }
  // A removal at a node that has not seen the collision withdraws a side.
  if (removals.length > 0) return undefined
  const ended = listed.kinds.find((kind) => !conflict.kinds.includes(kind))
  if (ended !== undefined) return `no longer has its ${ended} conflict`
  if (listed.kinds.includes('stale')) return undefined
  // A later write continues a side, so a field never has fewer values.
  for (const [field, values] of Map.groupBy(listed.values, (value) => value.field)) {
    const expected = Math.max(2, Math.min(values.length, maxHiddenValues))
    const left = conflict.values.filter((value) => value.field === field).length
    if (left < expected) return `had ${values.length} values of ${field} in dispute, and has ${left}`
  }
  return undefined
}

/** Property 11, on the cards that nothing but writes have touched. */
export function repeatedValues(operations: readonly Operation[], count: Count): Anomaly[] {
  const found: Anomaly[] = []
  for (const card of cardHistories(operations)) {
    const { key, conflict } = card
    if (card.removals.length > 0 || conflict?.decisions.some(({ kind }) => kind !== 'end')) continue
    const report = (message: string, ...evidence: Operation[]): void =>
      void found.push({ check: 'repeated value', message: `${key}: ${message}`, evidence })
    const updates = of(card.writes, 'update').filter(isSettled)
    for (const change of updates) {
      for (const { field } of newValues(change)) {
        const old = change.work.read[field]
        if (old === undefined) continue
        if (card.value[field] === old) report(`a read shows ${field} as it was before this change`, change)
        // The change had not reached the node of such a repeat, which would have rejected it.
        const repeat = updates.find(
          ({ ms, work }) => ms > change.endMs && work.read[field] === old && work.fields[field] === old,
        )
        if (repeat === undefined) continue
        count('repeats that raced a change')
        if (conflict?.isOpen !== true || !conflict.kinds.includes('race'))
          report(`${field} was changed and concurrently repeated, and that is no race`, change, repeat)
        if (
          openValues(card).some((value) => value.field === field && value.value === old && !isOfStaleWrite(card, value))
        )
          report(`the repeated value of ${field} is in dispute`, change, repeat)
      }
    }
    for (const { op, conflict: listed } of card.reviews) {
      if (!isAboutFields(listed)) continue
      for (const [field, values] of Map.groupBy(listed.values, (value) => value.field))
        if (new Set(values.map(({ value }) => value)).size === 1) report(`only repeats of ${field} are in dispute`, op)
    }
  }
  return found
}

/** A `stale` conflict keeps showing what an update wrote on a changed premise, also after that has been replaced. */
function isOfStaleWrite({ conflict, writes }: CardHistory, { value, agent }: DisputedValue): boolean {
  const wroteIt = (op: Of<'update'>): boolean =>
    op.client === agent && newValues(op).some((each) => each.value === value)
  return conflict?.kinds.includes('stale') === true && of(writes, 'update').some(wroteIt)
}

/** Returns the number of hidden values for each disputed field. */
function hiddenCounts(conflict: ListedConflict | undefined): number[] {
  const fields = Map.groupBy(conflict?.isOpen ? conflict.values : [], ({ field }) => field)
  return Array.from(fields.values(), (values) => values.length - 1)
}

/** Property 10. `lostWrites` requires the count of the values that were dropped. */
export function sizes(operations: readonly Operation[], count: Count): Anomaly[] {
  const found: Anomaly[] = []
  for (const { key, conflict, writes } of cardHistories(operations)) {
    const report = (message: string): void =>
      void found.push({ check: 'hidden values', message: `${key} ${message}`, evidence: writes.slice(-3) })
    const hidden = Math.max(0, ...hiddenCounts(conflict))
    const { droppedValues = 0 } = conflict ?? {}
    if (droppedValues > 0) count('cards that dropped values')
    // The last writes of the other nodes may have collided with the last one that dropped values.
    const others = new Set(writes.map(({ node }) => node)).size - 1
    if (hidden > maxHiddenValues + others) report(`has ${hidden} hidden values in one field`)
    if (droppedValues > 0 && droppedValues + maxHiddenValues > writes.flatMap(newValues).length)
      report(`is said to have dropped ${droppedValues} values, after ${writes.length} writes`)
  }
  return found
}

/** Property 8. The campaign waits for each recipient, for far longer than it should need. */
export function escalations(operations: readonly Operation[]): Anomaly[] {
  const conflicts = finalListing(operations)?.conflicts ?? {}
  return of(operations, 'escalate')
    .filter((op) => !isOk(op) && op.work.key in conflicts)
    .map((op) => ({
      check: 'escalation',
      message: `the conflict of ${op.work.key} did not reach its ${op.work.to}`,
      evidence: [op],
    }))
}
