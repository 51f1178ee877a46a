/**
 * The register: one cell with one value of any kind. A plain read shows the newest write by (time, dot). Concurrent
 * writes remain readable as siblings until the next write (multi-value register; Shapiro et al., 2011, read as
 * last-writer-wins).
 *
 * It does not merge inside a value. For writers of different fields of one object, use a record.
 */
import type { Value } from '../../base/value.ts'
import { rootPath } from '../merge-cell.ts'
import { holdsOnly } from '../change.ts'
import type { CrdtType } from '../type.ts'
import { valueArgument } from './arguments.ts'
import { readableSiblings } from './reading.ts'

export const register: CrdtType<Value | undefined> = {
  id: 1,
  name: 'register',
  merge: 'the newest write wins; concurrent ones stay readable until the next write',
  expiring: true,
  repeatable: true,
  overwrites: true,
  operations: {
    set: {
      parameters: ['value'],
      run(cells, change, args) {
        const bytes = valueArgument(args, 'value')
        if (!holdsOnly(cells.get(rootPath), bytes, change.expires)) change.putBytes(rootPath, bytes)
      },
    },
  },
  read(cells) {
    const readable = readableSiblings(cells.get(rootPath))
    const newest = readable.pop()
    return { value: newest?.value, concurrent: readable.reverse() }
  },
}
