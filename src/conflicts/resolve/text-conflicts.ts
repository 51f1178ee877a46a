/** The part of evidence and decisions that concerns texts. It loads their code only for a conflict that involves one. */
import { none } from '../../base/collections/short-lists.ts'
import { SkeinError } from '../../base/errors.ts'
import { lazyModule } from '../../base/lazy-module.ts'
import type { ChangeSet } from '../../crdt/change-set.ts'
import { text, textModule } from '../../crdt/types/text/text.ts'
import type { Passage } from '../meaning/passage.ts'
import { choiceDigest, type Choice } from '../record/choice.ts'
import type { DerivedConflict } from '../record/derived-conflict.ts'
import type { SpaceView } from '../rules/space-view.ts'
import { textOverlap } from '../rules/text.ts'
import type * as TextPicks from './text-picks.ts'
import type * as TextVersions from './text-versions.ts'

const textPicks: () => typeof TextPicks = lazyModule(() => import.meta.resolve('./text-picks.ts'))
const textVersions: () => typeof TextVersions = lazyModule(() => import.meta.resolve('./text-versions.ts'))

/** Returns the passages that the sides of a conflict edited, omitting texts that this node cannot load. */
export function passagesOfConflict(space: SpaceView, conflict: DerivedConflict): Passage[] {
  return conflict.keys.flatMap((key) => {
    const isDisputed = key === disputedKey(conflict)
    if (!isDisputed && !conflict.cited.some((citedValue) => citedValue.key === key && citedValue.type === text.id))
      return none
    return ifLoadable(() => textVersions().passagesInText(space, conflict, key, isDisputed)) ?? none
  })
}

/** Returns undefined unless the conflict is about a text that this node can load. */
export function textPreviewOf(space: SpaceView, conflict: DerivedConflict): TextPicks.TextPreview | undefined {
  const key = disputedKey(conflict)
  if (key === undefined || conflict.isRewritten) return undefined
  return ifLoadable(() => textPicks().previewOfText(space, conflict, key))
}

function ifLoadable<Result>(read: () => Result): Result | undefined {
  try {
    return read()
  } catch (error) {
    if (error instanceof SkeinError && (error.code === 'too_large' || error.code === 'invalid_argument'))
      return undefined
    throw error
  }
}

/** Returns the ids in a choice that name no disputed passage. */
export function unknownPassages(space: SpaceView, conflict: DerivedConflict, { passages }: Choice): readonly string[] {
  if (passages === undefined) return none
  const known = new Set(textPreviewOf(space, conflict)?.passages.map(({ id }) => id))
  return Object.keys(passages).filter((id) => !known.has(id))
}

/** Stages what a decision does to a disputed text. A pick ends the collisions that it decides, and any other kind all. */
export function stageTextDecision(
  change: ChangeSet,
  space: SpaceView,
  conflict: DerivedConflict,
  choice: Choice,
): void {
  const key = disputedKey(conflict)
  if (key === undefined) return
  const open = choice.kind === 'pick' ? textPicks().stageTextPick(change, space, conflict, key, choice) : none
  const journal = change.sidecar(key, text)
  if (journal !== undefined) textModule().settleCollisions(journal, choiceDigest(choice), open)
}

function disputedKey(conflict: DerivedConflict): string | undefined {
  return conflict.reasonsOf(textOverlap)[0]?.cited[0]?.key
}
