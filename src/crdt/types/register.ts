/**
 * The register: one cell with one value of any kind. A plain read shows the newest write by (time, dot). Concurrent
 * writes remain readable as siblings until a write replaces them (multi-value register; Shapiro et al., 2011, read as
 * last-writer-wins).
 *
 * It does not merge inside a value. For writers of different fields of one object, use a record.
 */
import type { Value } from '../../base/encoding/value.ts'
import { rootPath } from '../cell-model-and-merge.ts'
import { holdsOnly } from '../change-set.ts'
import type { CrdtType } from '../crdt-type-interface.ts'
import { valueArgument } from '../type-helpers/argument-validators.ts'
import { readableSiblings } from '../type-helpers/cell-helpers.ts'

export const register: CrdtType<Value | undefined> = {
  id: 1,
  name: 'register',
  merge: 'the last write wins; concurrent writes stay readable until their conflict is decided',
  expiring: true,
  repeatable: true,
  overwrites: true,
  operations: {
    set: {
      parameters: ['value'],
      run(cells, change, args) {
        const bytes = valueArgument(args, 'value')
        if (holdsOnly(cells.get(rootPath), bytes, change.expires)) change.repeat(rootPath)
        else change.putBytes(rootPath, bytes)
      },
    },
  },
  read(cells) {
    const readable = readableSiblings(cells.get(rootPath))
    const newest = readable.pop()
    return { value: newest?.value, concurrent: readable.reverse() }
  },
}
