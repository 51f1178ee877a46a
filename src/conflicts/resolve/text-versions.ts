/** Shows the versions of the paragraphs in a conflict about a text, and keeps one of them. */
import { SkeinError } from '../../base/errors.ts'
import { hasDot, sameDot } from '../../crdt/cell-model-and-merge.ts'
import type { ChangeSet } from '../../crdt/change-set.ts'
import type { Dot } from '../../crdt/version-vector.ts'
import { applyUpdate, text } from '../../crdt/types/text.ts'
import { journalKey, journalType, readRecords, restorationsOf, savedContent } from '../../crdt/types/text-journal.ts'
import { UnitRanges } from '../../crdt/types/yjs-id-ranges.ts'
import { contentLost, revertEdits, type Restoration } from '../../crdt/types/yjs-revert.ts'
import { EditedText, type EditedParagraph, type Passage } from '../meaning/edited-passages.ts'
import { editsOfBranches, type TextEdit } from '../meaning/load-text-edits.ts'
import { keysOf, type Case } from '../record/case.ts'
import type { SpaceView } from '../rules/space-view.ts'
import { textOverlap } from '../rules/text.ts'

export function isTextCase({ kind }: Pick<Case, 'kind'>): boolean {
  return kind === textOverlap.name
}

/** Returns the passages that the branches of a case edited, omitting texts that this node cannot load. */
export function passagesOfCase(space: SpaceView, conflict: Case): Passage[] {
  return keysOf(conflict).flatMap((key) => {
    try {
      const paragraphs = loadDispute(space, conflict, key)?.paragraphs ?? []
      return paragraphs.map((paragraph) => paragraph.describe((edit) => hasDot(conflict.branches, edit)))
    } catch (error) {
      if (error instanceof SkeinError && (error.code === 'too_large' || error.code === 'invalid_argument')) return []
      throw error
    }
  })
}

/**
 * Stages the edit that keeps the version of the picked branch's writer in each disputed paragraph. It reverts only what
 * the other writers did there while they were apart, so later edits stay. Throws `invalid_operation` if that version can
 * no longer be reconstructed.
 */
export function keepVersion(change: ChangeSet, space: SpaceView, conflict: Case, picked: Dot): void {
  const [key = ''] = keysOf(conflict)
  if (space.entry(key).cells(text.id).empty) return
  const dispute = loadDispute(space, conflict, key)
  const winner = dispute?.edits.find((edit) => sameDot(edit, picked))
  if (
    dispute === undefined ||
    winner === undefined ||
    !conflict.unresolved.every((dot) => hasDot(dispute.edits, dot))
  ) {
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

interface Dispute {
  readonly text: EditedText
  readonly edits: readonly TextEdit[]
  readonly paragraphs: readonly EditedParagraph[]
  readonly restored: readonly Restoration[]
}

function loadDispute(space: SpaceView, conflict: Case, key: string): Dispute | undefined {
  const branches = conflict.branches.filter(({ parts }) =>
    parts.some((part) => part.key === key && part.type === text.id),
  )
  if (branches.length === 0) return undefined
  const journal = space.entry(journalKey(key)).cells(journalType.id)
  const records = readRecords(journal)
  const edits = editsOfBranches(space, key, records, branches)
  if (edits.length === 0) return undefined
  const restored = restorationsOf(records)
  const saved = records.map((record) => savedContent(journal, record))
  const edited = new EditedText(space.entry(key), edits, saved, restored)
  const isDisputed = (paragraph: EditedParagraph): boolean => {
    const conflicting = paragraph.edits.filter((edit) => hasDot(branches, edit))
    if (!isTextCase(conflict)) return conflicting.length > 0
    // In a case that has reopened, leave out the paragraphs that the earlier decision settled.
    const isOpen = conflict.contradictory || conflicting.some((edit) => hasDot(conflict.unresolved, edit))
    return isOpen && new Set(conflicting.map(({ writer }) => writer)).size > 1
  }
  return { text: edited, edits, paragraphs: edited.paragraphs.filter(isDisputed), restored }
}
