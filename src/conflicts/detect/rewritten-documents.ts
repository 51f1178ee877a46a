/**
 * Finds the edits of a text or doc that another node has concurrently deleted and created again. Such an edit refers to
 * content that is gone, so no read shows it. The `delete` rule cannot see that in the merged state, because the entry has
 * a note of existence again. The finding is therefore recorded, by each node that gets one of the two deltas after the
 * other. What arrives in a snapshot is not compared.
 */
import { none } from '../../base/collections/short-lists.ts'
import { limits } from '../../base/limits.ts'
import { hasDot, rootPath, sameDot } from '../../crdt/cell-model-and-merge.ts'
import { notesTypeId } from '../../crdt/crdt-type-interface.ts'
import type { Delta } from '../../crdt/delta.ts'
import { dotName } from '../../crdt/dot-codec.ts'
import { text } from '../../crdt/types/text/text.ts'
import type { Dot } from '../../crdt/version-vector.ts'
import { liveWrites } from '../meaning/load-written-values.ts'
import type { ConflictRecord } from '../record/conflict-record.ts'
import { deletion } from '../rules/deletion.ts'
import { cite, isUserKey, withoutValue, type CitedValue, type Reason } from '../rules/finding.ts'
import { watches, type ConflictRule } from '../rules/rule-interface.ts'
import { hadSeen, type SpaceView } from '../rules/space-view.ts'
import { citedEdits } from '../rules/text.ts'
import { isDocumentWrite } from './edit-collisions.ts'

/** Call this after a remote delta was applied. Returns a finding for each edit and each `delete` rule. */
export function findEditsOfRewritten(
  space: SpaceView,
  rules: readonly ConflictRule[],
  delta: Delta,
  recordOf: (key: string) => ConflictRecord,
): readonly Reason[] {
  const keys = new Set(delta.writes.filter(isDocumentWrite).map(({ key }) => key))
  const context = space.seen(delta.origin)
  const isSeen = (dot: Dot): boolean => sameDot(dot, delta) || hadSeen(delta, context, dot)
  return [...keys].filter(isUserKey).flatMap((key) => {
    const entry = space.entry(key)
    // Writers that create an entry concurrently each leave a note, and each one's edits have seen its own.
    const notes = entry.cells(notesTypeId).get(rootPath)
    const [note] = notes
    if (note === undefined) return none
    const isCreation = notes.length === 1 && sameDot(note, delta)
    if (!isCreation && notes.some(isSeen)) return none
    const edits = isCreation ? liveWrites(entry).filter((edit) => !isSeen(edit)) : [delta]
    // A decision to keep the entry also writes the note.
    if (edits.length === 0 || notes.some((each) => hasDot(recordOf(key).decisions, each))) return none
    const cited = edits.slice(0, limits.conflictWrites).flatMap((edit) => citeEdit(key, edit))
    return rules
      .filter((rule) => rule.kind === deletion && watches(rule, key))
      .flatMap((rule) => cited.map((edit): Reason => ({ rule, cited: [edit], mark: dotName(note), isKept: true })))
  })
}

function citeEdit(key: string, edit: Delta): readonly CitedValue[] {
  const write = edit.writes.find((each) => each.key === key && isDocumentWrite(each))
  if (write === undefined) return none
  if (write.type === text.id) return [citedEdits().citeTextEdit(key, edit)]
  return [withoutValue(cite(write, { ...edit, value: write.value }))]
}
