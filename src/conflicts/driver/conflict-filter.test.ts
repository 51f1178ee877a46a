import { expect, test } from 'vitest'
import type { Conflict } from '../resolve/evidence.ts'
import { filterOf } from './conflict-filter.ts'

test('the approvers filter selects conflicts that require a person, are overdue or are escalated', () => {
  const conflict = (decides: string, overdue: boolean, stage = 'open'): Conflict =>
    ({
      id: `${decides} ${overdue} ${stage}`,
      state: 'open',
      needsPerson: decides === 'person',
      overdue,
      stage,
      isEscalated: false,
      keys: [],
    }) as unknown as Conflict
  const all = [
    conflict('agent', false),
    conflict('agent', true),
    conflict('person', false),
    conflict('person', false, 'snoozed'),
  ]
  const ids = (whom: 'approvers' | 'others'): readonly string[] =>
    all.filter(filterOf({ for: whom })).map(({ id }) => id)
  expect(ids('approvers')).toEqual(['agent true open', 'person false open'])
  expect(ids('others')).toEqual(['agent false open', 'person false snoozed'])
  expect(filterOf({ for: 'approvers' })({ ...conflict('agent', false), isEscalated: true })).toBe(true)
})
