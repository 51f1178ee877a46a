/** The part of evidence and decisions that concerns texts. It loads their code only for a conflict that involves one. */
import { none } from '../../base/collections/short-lists.ts'
import { SkeinError } from '../../base/errors.ts'
import { lazyModule } from '../../base/lazy-module.ts'
import type { ChangeSet } from '../../crdt/change-set.ts'
import { text, textModule } from '../../crdt/types/text/text.ts'
import type { Passage } from '../meaning/passage.ts'
import { choiceDigest, type Choice } from '../record/choice.ts'
import type { DerivedConflict, Side } from '../record/derived-conflict.ts'
import type { SpaceView } from '../rules/space-view.ts'
import { textOverlap } from '../rules/text.ts'
import type * as TextVersions from './text-versions.ts'

const textVersions: () => typeof TextVersions = lazyModule(() => import.meta.resolve('./text-versions.ts'))

/** Returns the passages that the sides of a conflict edited, omitting texts that this node cannot load. */
export function passagesOfConflict(space: SpaceView, conflict: DerivedConflict): Passage[] {
  return conflict.keys.flatMap((key) => {
    const isDisputed = key === disputedKey(conflict)
    if (!isDisputed && !conflict.cited.some((citedValue) => citedValue.key === key && citedValue.type === text.id))
      return none
    try {
      return textVersions().passagesInText(space, conflict, key, isDisputed)
    } catch (error) {
      if (error instanceof SkeinError && (error.code === 'too_large' || error.code === 'invalid_argument')) return []
      throw error
    }
  })
}

/** Stages the edit that keeps the picked side's version, if the conflict is about a text. See `keepVersionInText`. */
export function keepVersion(change: ChangeSet, space: SpaceView, conflict: DerivedConflict, picked: Side): void {
  const key = disputedKey(conflict)
  if (key !== undefined) textVersions().keepVersionInText(change, space, conflict, key, picked)
}

/** Stages the end of the collisions in a text. Every kind of decision ends them. */
export function settleText(change: ChangeSet, conflict: DerivedConflict, choice: Choice): void {
  const key = disputedKey(conflict)
  const journal = key === undefined ? undefined : change.sidecar(key, text)
  if (journal !== undefined) textModule().settleCollisions(journal, choiceDigest(choice))
}

function disputedKey(conflict: DerivedConflict): string | undefined {
  return conflict.reasonsOf(textOverlap)[0]?.cited[0]?.key
}
