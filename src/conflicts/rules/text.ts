/**
 * The `text` rule: two writers changed one block of a text without seeing each other. The merged sentence may make no
 * sense, or may have vanished with its paragraph. The text's edit journal shows this; see `text-collisions.ts`.
 * Writes to the keys of Yjs maps are left to the `document` rule.
 */
import { none } from '../../base/collections/short-lists.ts'
import { lazyModule } from '../../base/lazy-module.ts'
import { defineRule } from './rule-interface.ts'
import type * as CitedEdits from './cited-edits.ts'

export const citedEdits: () => typeof CitedEdits = lazyModule(() => import.meta.resolve('./cited-edits.ts'))

export const textOverlap = defineRule({
  name: 'text',
  description: 'concurrent edits changed the same passage of a text',
  severity: 'low',
  advice: 'Keep one version of each passage, or correct the merged text.',
  inspect: ({ entry, disputedJournal }) =>
    disputedJournal === undefined ? none : [{ cited: citedEdits().disputedWrites(entry.key, disputedJournal) }],
})
