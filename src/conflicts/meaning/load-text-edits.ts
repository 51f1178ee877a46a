/** Reads what an edit did to a text, from its delta or from its record in the edit journal. */
import type { Delta } from '../../crdt/delta.ts'
import type { EditRecord } from '../../crdt/types/text/text-records.ts'
import type { Update } from '../../crdt/types/text/yjs-check.ts'
import { UnitRanges, editedRanges } from '../../crdt/types/text/yjs-id-ranges.ts'
import type { EditRanges } from '../../crdt/types/text/yjs-revert.ts'
import type { Timed } from '../rules/finding.ts'
import { textUpdatesOf } from '../rules/cited-edits.ts'

export interface TextEdit extends Timed, EditRanges {
  readonly agent: string
  /** Edits with the same writer belong to the same version of a passage. */
  readonly writer: string
}

export interface LoggedEdit extends TextEdit {
  readonly updates: readonly Update[]
}

export interface RecordedEdit extends TextEdit {
  readonly record: EditRecord
}

export function editOfDelta(key: string, delta: Delta): LoggedEdit | undefined {
  const updates = textUpdatesOf(key, delta)
  if (updates.length === 0) return undefined
  const { origin, seq, time, agent } = delta
  const { inserted, deleted } = editedRanges(updates)
  return { origin, seq, time, agent, writer: `${origin} ${agent}`, inserted, deleted, updates }
}

export function editOfRecord(record: EditRecord, writer: string): RecordedEdit {
  const { origin, seq, time, agent } = record
  const [inserted, deleted] = [new UnitRanges(record.inserted), new UnitRanges(record.deleted)]
  return { origin, seq, time, agent, writer, inserted, deleted, record }
}
