import { expect, test } from 'vitest'
import { begin, set } from '../../../test/support/conflicts/conflicts.test-kit.ts'

const noon = '2027-03-01T12:00Z'

test.for([
  [{ eq: { field: 'start' } }, true],
  [{ ne: { field: 'start' } }, false],
  [{ in: [noon] }, true],
] as const)('check takes two ways to write one instant for equal: %j', ([end, isAccepted]) => {
  const [, site] = begin({ rule: { rule: 'check', require: { end } } })
  set('same', { start: noon, end: '2027-03-01T14:00:00+02:00' })(site)
  expect(site.rejection === undefined).toBe(isAccepted)
  set('other', { start: noon, end: '2027-03-01T12:00+02:00' })(site)
  expect(site.rejection === undefined).toBe(!isAccepted)
})
