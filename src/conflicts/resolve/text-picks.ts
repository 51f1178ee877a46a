/** Keeps one version in some of the disputed passages of a text, and leaves the other passages in dispute. */
import { none } from '../../base/collections/short-lists.ts'
import { SkeinError } from '../../base/errors.ts'
import { listText } from '../../base/text/format.ts'
import type { ChangeSet } from '../../crdt/change-set.ts'
import type { TypeOperation } from '../../crdt/crdt-type-interface.ts'
import { applyUpdate } from '../../crdt/types/text/text-operations.ts'
import type { EditRecord } from '../../crdt/types/text/text-records.ts'
import { text } from '../../crdt/types/text/text.ts'
import { encodeUpdate } from '../../crdt/types/text/yjs-deleted-content.ts'
import { contentLost, revertEdits } from '../../crdt/types/text/yjs-revert.ts'
import { unionOf } from '../meaning/edited-passages.ts'
import type { RecordedEdit } from '../meaning/load-text-edits.ts'
import { mergedVersion, type DisputedPassage } from '../meaning/passage.ts'
import type { Choice } from '../record/choice.ts'
import type { DerivedConflict, Side } from '../record/derived-conflict.ts'
import type { SpaceView } from '../rules/space-view.ts'
import type { OpenDispute } from './pick.ts'
import { TextDispute, type PassageDispute, type PassageVersion } from './text-versions.ts'

/** What a decision keeps in each of the passages that it decides. */
type Selection = ReadonlyMap<PassageDispute, PassageVersion | typeof mergedVersion>

export interface TextPreview {
  readonly passages: readonly DisputedPassage[]
  /** Returns the passages that stay in dispute if a side is picked. */
  leftOpenBy(side: Side): readonly OpenDispute[]
}

export function previewOfText(space: SpaceView, conflict: DerivedConflict, key: string): TextPreview {
  const dispute = new TextDispute(space, conflict, key)
  return {
    passages: dispute.describe(),
    leftOpenBy(side) {
      const selection = selectSide(dispute, side)
      return dispute.passages.flatMap((passage) => {
        const writers = new Set(undecidedEdits(dispute, passage, selection).map(({ writer }) => writer))
        const sides = passage.versions.filter(({ writer }) => writers.has(writer)).map(({ name }) => name)
        return writers.size === 0 ? none : { what: `passage ${passage.id}`, sides }
      })
    },
  }
}

/**
 * Stages the edit that keeps the chosen versions, and returns the records that stay in dispute. It reverts only what the
 * other writers did to those passages while they were apart, so later edits stay. Throws `invalid_operation` if a version
 * can no longer be reconstructed.
 */
export function stageTextPick(
  change: ChangeSet,
  space: SpaceView,
  conflict: DerivedConflict,
  key: string,
  choice: Choice,
): readonly EditRecord[] {
  const dispute = new TextDispute(space, conflict, key)
  const side = conflict.sides.find(({ name }) => name === choice.side)
  const selection = side === undefined ? selectPassages(dispute, choice) : selectSide(dispute, side)
  const open = dispute.passages.flatMap((passage) => undecidedEdits(dispute, passage, selection))
  if (side === undefined && selection.size === 0 && open.length > 0)
    throw invalidSelection('the sides made different edits in every passage; choose a version of each')
  checkSeparable(dispute, selection, open)
  const losesText = dispute.stranded().some(({ id, agent }) => {
    if (side === undefined) return choice.passages?.[id] !== mergedVersion
    // With only two sides, picking one is a decision against the other's text.
    return agent === side.agent || conflict.sides.length > 2
  })
  const versions = [...selection.values()].filter((version) => version !== mergedVersion)
  if (losesText || !versions.every(({ changes }) => changes.isKnown)) throw contentLost()

  const reverted = revertEdits(dispute.text.doc, unionOf(versions.map(({ changes }) => changes)), dispute.restored)
  // An undo must know whose deletions were upheld, so each agent gets a record. The first one carries the edit.
  for (const [at, [agent, own]] of [...Map.groupBy(versions, (version) => version.agent)].entries()) {
    const { update, restored } = at === 0 ? reverted : { update: encodeUpdate([]), restored: none }
    const revert = { restored, agent, undone: [], upheld: own.flatMap(({ changes }) => changes.upheld) }
    const run: TypeOperation['run'] = (cells, staged) => applyUpdate(cells, staged, { bytes: update, revert })
    change.run(space.entry(key), text, { parameters: [], run }, {})
  }
  return open.map(({ record }) => record)
}

function selectSide({ passages }: TextDispute, side: Side): Selection {
  return new Map(
    passages.flatMap((passage) => {
      const version = passage.versions.findLast((each) => each.side === side)
      return version === undefined ? none : [[passage, version] as const]
    }),
  )
}

function selectPassages(dispute: TextDispute, { passages = {}, keepOnce }: Choice): Selection {
  const selection = new Map<PassageDispute, PassageVersion | typeof mergedVersion>()
  for (const passage of dispute.passages) {
    const { id, versions, sameEdit } = passage
    const name = passages[id]
    if (name === undefined) {
      if (keepOnce === true && sameEdit !== undefined) selection.set(passage, sameEdit)
      continue
    }
    const version = name === mergedVersion ? name : versions.find((each) => each.name === name)
    const names = [...versions.map((each) => each.name), mergedVersion].join(', ')
    if (version === undefined) throw invalidSelection(`passage ${id} must be one of ${names}, not ${name}`)
    selection.set(passage, version)
  }
  return selection
}

/** Returns the edits of a passage that stay in dispute. A version may include edits of two others that collide. */
function undecidedEdits(dispute: TextDispute, passage: PassageDispute, selection: Selection): readonly RecordedEdit[] {
  const version = selection.get(passage)
  if (version === undefined) return passage.edited.edits
  if (version === mergedVersion) return none
  const others = version.changes.kept.filter(({ writer }) => writer !== version.writer)
  return dispute.hasCollision(others) ? others : none
}

/**
 * The journal settles whole records. One record may span several passages: that of a client which was offline, or of a
 * decision which the next one must revert. Throws if a decided passage would thus stay in dispute.
 */
function checkSeparable(dispute: TextDispute, selection: Selection, open: readonly RecordedEdit[]): void {
  if (open.length === 0) return
  if (dispute.crossed.length > 0)
    throw invalidSelection('concurrent decisions differ, so the next must choose a version of every passage')
  const stillOpen = new Set(open)
  const tied = [...selection.keys()].filter((passage) => {
    const undecided = new Set(undecidedEdits(dispute, passage, selection))
    const staying = passage.edited.edits.filter((edit) => stillOpen.has(edit))
    return staying.some((edit) => !undecided.has(edit)) && dispute.hasCollision(staying)
  })
  if (tied.length === 0) return
  const ids = listText(tied.map(({ id }) => id))
  throw invalidSelection(`the edits in ${ids} also changed other passages; choose a version of every passage`)
}

function invalidSelection(message: string): SkeinError {
  return new SkeinError('invalid_argument', `resolve: ${message}`)
}
