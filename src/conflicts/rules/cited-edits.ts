/** Describes the edits of a text as values that a conflict can show: what each inserted, and how much it deleted. */
import { encodeValue } from '../../base/encoding/encode-value.ts'
import { limits } from '../../base/limits.ts'
import { rootPath } from '../../crdt/cell-model-and-merge.ts'
import type { Cells } from '../../crdt/crdt-type-interface.ts'
import type { Delta } from '../../crdt/delta.ts'
import { text } from '../../crdt/types/text/text.ts'
import type { TextCollisions } from '../../crdt/types/text/text-collisions.ts'
import { EditJournal, savedContent } from '../../crdt/types/text/text-journal.ts'
import type { EditRecord } from '../../crdt/types/text/text-records.ts'
import type { Update } from '../../crdt/types/text/yjs-check.ts'
import { charactersIn, decodeStructs, structsWithin } from '../../crdt/types/text/yjs-deleted-content.ts'
import {
  countUnits,
  editedRanges,
  subtractRanges,
  UnitRanges,
  type UnitRange,
} from '../../crdt/types/text/yjs-id-ranges.ts'
import { putsOf } from './delta-edits.ts'
import { parseYjsUpdates } from './describe-document-edit.ts'
import { isEdit } from './document.ts'
import { byTime, cite, type Timed, type CitedValue } from './finding.ts'

/** A conflict lists this many of the first and of the last writes of each writer. Its passages show all. */
const listedWrites = 4

/** An open conflict is evaluated after every write to its text, and describing a record means decoding its content. */
const described = new WeakMap<TextCollisions, { readonly revision: number; readonly cited: CitedValue[] }>()

export function disputedWrites(key: string, journal: Cells): CitedValue[] {
  const { collisions } = EditJournal.of(journal)
  const known = described.get(collisions)
  if (known?.revision === collisions.revision) return known.cited
  const describe = (records: readonly EditRecord[]): CitedValue => {
    const last = records.at(-1) as EditRecord
    const inserted = records.flatMap((record) => record.inserted)
    const saved = records.flatMap((record) => decodeStructs(savedContent(journal, record)))
    const deleted = subtractRanges(
      records.flatMap((record) => record.deleted),
      inserted,
    )
    return citeEdit(key, last, charactersIn(structsWithin(saved, new UnitRanges(inserted))), deleted)
  }
  const byWriter = Map.groupBy(collisions.disputed, ({ source, agent }) => `${source} ${agent}`)
  const cited = [...byWriter.values()]
    .flatMap((records) => {
      const writes = [...Map.groupBy(records.sort(byTime), ({ seq }) => seq).values()]
      return writes.filter((_, at) => at < listedWrites || at >= writes.length - listedWrites).map(describe)
    })
    .sort(byTime)
  described.set(collisions, { revision: collisions.revision, cited })
  return cited
}

/** Returns the edits that a delta made to a text. */
export function textUpdatesOf(key: string, delta: Delta): Update[] {
  return parseYjsUpdates(putsOf(delta).filter((put) => put.key === key && put.type === text.id && isEdit(put)))
}

/** Describes what a delta did to a text. */
export function citeTextEdit(key: string, delta: Delta): CitedValue {
  const updates = textUpdatesOf(key, delta)
  const structs = updates.flatMap(({ sections }) => sections.flatMap((section) => section.structs))
  return citeEdit(key, delta, structs.map((struct) => struct.text).join(''), editedRanges(updates).removed)
}

function citeEdit(
  key: string,
  edit: Timed & Pick<CitedValue, 'agent'>,
  characters: string,
  deleted: readonly UnitRange[],
): CitedValue {
  // Truncation may split a surrogate pair, and a lone surrogate cannot be stored.
  const inserted = characters.slice(0, limits.conflictValueBytes / 4).toWellFormed()
  const value = encodeValue({ inserted, deleted: Math.min(countUnits(deleted), Number.MAX_SAFE_INTEGER) })
  return cite({ key, type: text.id, path: rootPath }, { ...edit, value })
}
