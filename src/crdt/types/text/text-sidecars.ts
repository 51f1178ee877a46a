/** The system entries that belong to a text: its edit journal (text-journal.ts) and its versions (named-versions.ts). */
import { digestOf } from '../../../base/encoding/value-digest.ts'
import { systemPrefix, systemTypes, versionsPrefix } from '../../../base/reserved-keys.ts'
import type { CrdtType } from '../../crdt-type-interface.ts'

export const journalType: CrdtType<undefined> = {
  id: systemTypes.edits,
  name: 'edit journal',
  merge: 'the union of all records',
  operations: {},
  read: () => ({ value: undefined, concurrent: [] }),
}

const journalPrefix = `${systemPrefix}edits/`

export function journalKey(key: string): string {
  return journalPrefix + digestOf(key)
}

export const versionsType: CrdtType<undefined> = {
  id: systemTypes.versions,
  name: 'named versions',
  merge: 'the union of all versions',
  operations: {},
  read: () => ({ value: undefined, concurrent: [] }),
}

export function versionsKey(key: string): string {
  return versionsPrefix + digestOf(key)
}
