/**
 * A write removes the repetitions of its field that it has seen. A node of Skein 0.5 does not know them, so its later
 * change of the field would look concurrent. The nodes that receive that change remove them instead. So do
 * those that find the entry deleted, or a deleted value would stay in its note.
 */
import { none } from '../../base/collections/short-lists.ts'
import { systemAgent } from '../../base/reserved-keys.ts'
import { notesTypeId } from '../../crdt/crdt-type-interface.ts'
import type { Delta } from '../../crdt/delta.ts'
import { isLaterWrite, readFieldNotes, type NoteDot } from '../../crdt/field-notes.ts'
import { overlapping } from '../../crdt/field-overlap.ts'
import type { Replica } from '../../replica/replica.ts'
import type { Space } from '../../replica/space.ts'
import { ruleView, sawUpTo } from '../rules/space-view.ts'

export interface ReplacedRepetition {
  readonly key: string
  readonly note: NoteDot
}

/** Returns the repetitions that an applied delta has replaced without sparing them, or that it leaves without an entry. */
export function findReplacedRepetitions(space: Space, delta: Delta): ReplacedRepetition[] {
  return Array.from(Map.groupBy(delta.writes, ({ key }) => key)).flatMap(([key, writes]) => {
    if (writes.some(isLaterWrite)) return none
    const entry = space.entry(key)
    const view = ruleView(space)
    return readFieldNotes(entry).repetitions.flatMap(({ note, ...field }) => {
      if (!entry.exists) return [{ key, note }]
      const isWritten = overlapping(writes, field).some(({ value }) => value !== undefined)
      return isWritten && sawUpTo(view, delta, note.origin) >= note.seq ? [{ key, note }] : none
    })
  })
}

export function removeRepetitions(
  replica: Replica,
  space: Space,
  replaced: readonly ReplacedRepetition[],
  nowMs: number,
): void {
  replica.transact(space, { nowMs, agent: systemAgent, reason: 'conflict' }, (change) => {
    for (const { key, note } of replaced) change.removeSibling(space.entry(key), notesTypeId, note.path, note)
  })
}
