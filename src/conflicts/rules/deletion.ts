/**
 * The `delete` rule: a record, text or document was deleted while another writer updated it. Only the update is left,
 * which is a fragment of the entry. Any other type stays whole, so a concurrent write to it simply wins.
 */
import { none } from '../../base/collections/short-lists.ts'
import type { TypeId } from '../../crdt/cell-model-and-merge.ts'
import type { Entry } from '../../crdt/change-set.ts'
import { isDeletedAndUpdated, notesExistence } from '../../crdt/entry-notes.ts'
import { record } from '../../crdt/types/record.ts'
import { byTime, type Witness } from './finding.ts'
import { liveValues } from './entry-state.ts'
import { defineRule } from './rule-interface.ts'

export const deletion = defineRule({
  name: 'delete',
  description: 'one writer deleted what another concurrently updated',
  severity: 'medium',
  advice: 'Decide whether it should stay deleted. Until then only the update is visible.',
  hasDeletionSide: true,
  hasOneSide: true,
  isAboutWholeEntry: true,
  // A pick may remove the only value that a concurrent deletion has left.
  readsCell: notesExistence,
  inspect: ({ entry }) => {
    const witnesses = isDeletedAndUpdated(entry) ? entry.types().flatMap((type) => updatesOf(entry, type)) : none
    return witnesses.length === 0 ? none : [{ witnesses }]
  },
})

/** Of a text or document, whose cells hold edits, returns only the newest edit of each agent. */
function updatesOf(entry: Entry, type: TypeId): readonly Witness[] {
  const values = notesExistence(type) ? liveValues(entry, type) : none
  return type === record.id ? values : [...new Map(values.sort(byTime).map((each) => [each.agent, each])).values()]
}
