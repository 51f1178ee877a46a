/** Shows the versions of the paragraphs in a conflict about a text, and keeps one of them. */
import { SkeinError } from '../../base/errors.ts'
import { hasDot } from '../../crdt/cell-model-and-merge.ts'
import type { ChangeSet } from '../../crdt/change-set.ts'
import { applyUpdate, text } from '../../crdt/types/text.ts'
import { journalKey, journalType, readRecords, restorationsOf, savedContent } from '../../crdt/types/text-journal.ts'
import { UnitRanges } from '../../crdt/types/yjs-id-ranges.ts'
import { contentLost, revertEdits, type Restoration } from '../../crdt/types/yjs-revert.ts'
import { EditedText, type EditedParagraph, type Passage } from '../meaning/edited-passages.ts'
import { editsOfWrites, type TextEdit } from '../meaning/load-text-edits.ts'
import type { SpaceView } from '../rules/space-view.ts'
import { textOverlap } from '../rules/text.ts'
import type { DerivedConflict, Side } from '../record/derived-conflict.ts'

/** Returns the passages that the sides of a conflict edited, omitting texts that this node cannot load. */
export function passagesOfConflict(space: SpaceView, conflict: DerivedConflict): Passage[] {
  return conflict.keys.flatMap((key) => {
    try {
      const paragraphs = loadDispute(space, conflict, key)?.paragraphs ?? []
      return paragraphs.map((paragraph) => paragraph.describe((edit) => hasDot(conflict.witnesses, edit)))
    } catch (error) {
      if (error instanceof SkeinError && (error.code === 'too_large' || error.code === 'invalid_argument')) return []
      throw error
    }
  })
}

/**
 * Stages the edit that keeps the version of the picked side in each disputed paragraph. It reverts only what
 * the other writers did there while they were apart, so later edits stay. Throws `invalid_operation` if that version can
 * no longer be reconstructed.
 */
export function keepVersion(change: ChangeSet, space: SpaceView, conflict: DerivedConflict, picked: Side): void {
  const collided = conflict.reasonsOf(textOverlap).flatMap(({ witnesses }) => witnesses)
  const { key } = collided.find((witness) => hasDot(picked.values, witness)) ?? {}
  if (key === undefined) return
  const dispute = loadDispute(space, conflict, key)
  const winner = dispute?.edits.findLast((edit) => hasDot(picked.values, edit))
  if (dispute === undefined || winner === undefined || !collided.every((dot) => hasDot(dispute.edits, dot))) {
    const message = 'the conflicting edits are no longer in the log; edit the document, and dismiss the conflict'
    throw new SkeinError('invalid_operation', message, { key })
  }
  const changes = dispute.paragraphs
    .filter(({ edits }) => edits.some(({ writer }) => writer === winner.writer))
    .map((paragraph) => paragraph.changesToKeep(winner.writer))
  if (changes.length === 0) return
  if (!changes.every(({ isKnown }) => isKnown)) throw contentLost()
  const inserted = new UnitRanges(changes.flatMap((each) => each.inserted.all()))
  const deleted = new UnitRanges(changes.flatMap((each) => each.deleted.all()))
  const { update, restored } = revertEdits(dispute.text.doc, { inserted, deleted }, dispute.restored)
  const revert = { restored, agent: winner.agent, undone: [], upheld: changes.flatMap(({ upheld }) => upheld) }
  change.run(
    space.entry(key),
    text,
    { parameters: [], run: (cells, own) => applyUpdate(cells, own, { bytes: update, revert }) },
    {},
  )
}

interface TextDispute {
  readonly text: EditedText
  readonly edits: readonly TextEdit[]
  readonly paragraphs: readonly EditedParagraph[]
  readonly restored: readonly Restoration[]
}

function loadDispute(space: SpaceView, conflict: DerivedConflict, key: string): TextDispute | undefined {
  const witnesses = conflict.witnesses.filter((witness) => witness.key === key && witness.type === text.id)
  if (witnesses.length === 0) return undefined
  const journal = space.entry(journalKey(key)).cells(journalType.id)
  const records = readRecords(journal)
  const edits = editsOfWrites(space, key, records, witnesses)
  if (edits.length === 0) return undefined
  const restored = restorationsOf(records)
  const saved = records.map((record) => savedContent(journal, record))
  const edited = new EditedText(space.entry(key), edits, saved, restored)
  const isDisputed = (paragraph: EditedParagraph): boolean => {
    const conflicting = paragraph.edits.filter((edit) => hasDot(witnesses, edit))
    const writers = new Set(conflicting.map(({ writer }) => writer)).size
    return writers > (conflict.reasonsOf(textOverlap).length > 0 ? 1 : 0)
  }
  return { text: edited, edits, paragraphs: edited.paragraphs.filter(isDisputed), restored }
}
