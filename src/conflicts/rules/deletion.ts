/**
 * The `delete` rule: a record, text or document was deleted while another writer updated it. Only the update is left,
 * which is a fragment of the entry. Any other type stays whole, so a concurrent write to it simply wins.
 */
import { none } from '../../base/collections/short-lists.ts'
import type { TypeId } from '../../crdt/cell-model-and-merge.ts'
import type { Entry } from '../../crdt/change-set.ts'
import { isDeletedAndUpdated, notesExistence, readInUse } from '../../crdt/entry-notes.ts'
import { hiddenRejections } from '../../crdt/field-notes.ts'
import { hasFieldDot, overlapping, overlaps } from '../../crdt/field-overlap.ts'
import { record } from '../../crdt/types/record.ts'
import { byTime, cite, type Dispute, type CitedValue } from './finding.ts'
import { liveValues } from './entry-state.ts'
import { isLastWriteWins } from './last-write-wins.ts'
import { defineRule } from './rule-interface.ts'

export const deletion = defineRule({
  name: 'delete',
  description: 'one writer deleted what another concurrently updated',
  severity: 'medium',
  advice:
    'Decide whether it should stay deleted. Only the update is left, so correct the entry if it needs its other fields.',
  hasDeletionSide: true,
  hasOneSide: true,
  isAboutWholeEntry: true,
  // A pick may remove the only value that a concurrent deletion has left.
  readsCell: notesExistence,
  inspect: ({ entry, disputes, lastWriteWins }) => {
    if (isLastWriteWins(lastWriteWins, { key: entry.key })) return none
    const cited = isDeletedAndUpdated(entry) ? entry.types().flatMap((type) => updatesOf(entry, type)) : none
    return cited.length === 0 ? none : [{ cited: markLaterWrites(entry, cited, disputes) }]
  },
})

/**
 * Attributes each value that was written after the deletion had merged to one of the original updaters. If Bob's update
 * survived the deletion and Cyd overwrites it, a decider can thus still pick Bob. A field with concurrent values of its
 * own is left as `disputes.ts` has attributed it.
 */
function markLaterWrites(
  entry: Entry,
  values: readonly CitedValue[],
  disputes: readonly Dispute[],
): readonly CitedValue[] {
  const inUse = readInUse(entry)
  if (inUse === undefined) return values
  return values.map((value) => {
    if (value.time < inUse.time) return value
    const update =
      inUse.updates.find(({ path }) => overlaps({ type: value.type, path }, value)) ??
      inUse.updates.find(({ agent }) => agent === value.agent) ??
      inUse.updates.at(-1)
    const hasSide = update === undefined || overlapping(disputes, value).length > 0
    return { ...value, isLater: true, ...(!hasSide && { original: cite(value, { ...update, value: undefined }) }) }
  })
}

/** Of a text or document, whose cells hold edits, returns only the newest edit of each agent. */
function updatesOf(entry: Entry, type: TypeId): readonly CitedValue[] {
  // A pick has already decided against these, and the next write of their field removes them.
  const rejected = hiddenRejections(entry)
  const values = notesExistence(type) ? liveValues(entry, type).filter((value) => !hasFieldDot(rejected, value)) : none
  return type === record.id ? values : [...new Map(values.sort(byTime).map((each) => [each.agent, each])).values()]
}
