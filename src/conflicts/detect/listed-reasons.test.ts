/** What Skein 0.6 has listed, and this version cannot derive. */
import { expect, test } from 'vitest'
import { begin, set } from '../../../test/support/conflicts/conflicts.test-kit.ts'
import { encodeValue } from '../../base/encoding/encode-value.ts'
import { pathOf } from '../../crdt/cell-model-and-merge.ts'
import { record } from '../../crdt/types/record.ts'
import { reasonsValue } from '../record/reason-codec.ts'
import { liveValues } from '../rules/entry-state.ts'
import { field } from '../rules/field.ts'
import { plainRule } from '../rules/rule-interface.ts'

test('a dispute between equal values outlasts the upgrade, and ends with the pick of another field', () => {
  const [history, left, right] = begin()
  for (const site of [left, right]) set('k', { n: 1, owner: site.node })(site)
  history.heal()
  const path = pathOf(['n'])
  const values = liveValues(left.space.entry('k'), record.id).filter((value) => value.path === path)
  const dispute = { key: 'k', type: record.id, path, values, shown: [], hidden: [], dropped: 0 }
  const detail = 'both wrote the same value to n based on one version, so an update may have been lost'
  const listed = encodeValue([[], [''], reasonsValue([{ rule: plainRule(field), cited: values, dispute, detail }])])
  const { rows } = left.layer.index
  for (const row of rows.all()) rows.store(row, { listed })
  left.restart()
  history.heal()
  expect(right.only().reasons[0]?.description).toContain(detail)
  expect(right.pick('agent-a')).toBe('closed')
})
