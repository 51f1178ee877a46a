import { expect, test, vi } from 'vitest'
import { begin, fieldRule, set } from '../../../test/support/conflicts/conflicts.test-kit.ts'
import { StoredEntry } from '../../replica/entries/entry.ts'

const fields = Object.fromEntries(Array.from({ length: 1000 }, (_, at) => [`field ${at}`, at]))
const withLargeRecord = { ...fieldRule, before: set('k', { ...fields, nested: { field: 0 } }) }

test('[M11] a snapshot brings the conflict of one field of a large record', () => {
  const [, left, right] = begin(withLargeRecord)
  set('k', { 'field 700': 'left' })(left)
  set('k', { 'field 700': 'right' })(right)
  right.merge(left)
  expect(right.ids()).toHaveLength(1)
})

test('[AE20] after a snapshot, only the changed fields of a large record are examined for conflicts', () => {
  const [, left, right] = begin(withLargeRecord)
  set('k', { 'field 700': 'left' })(left)
  using reads = vi.spyOn(StoredEntry.prototype, 'at')
  right.merge(left)
  // The merge itself reads each field once.
  expect(reads.mock.calls.length).toBeLessThan(1100)
})
