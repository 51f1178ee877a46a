/** Which conflicts a filter wants. */
import { expect, test } from 'vitest'
import type { Conflict } from '../../conflicts/decide/evidence.ts'
import { filterOf } from './conflict-filter.ts'

test('the decisions of people are never hidden behind those of agents, until they are overdue', () => {
  const one = (decides: string, overdue: boolean, stage = 'open'): Conflict =>
    ({
      id: `${decides} ${overdue} ${stage}`,
      state: 'open',
      decides,
      overdue,
      stage,
      isEscalated: false,
      keys: [],
    }) as unknown as Conflict
  const all = [one('agent', false), one('agent', true), one('person', false), one('person', false, 'snoozed')]
  const ids = (whom: 'people' | 'others'): readonly string[] => all.filter(filterOf({ for: whom })).map(({ id }) => id)
  expect(ids('people')).toEqual(['agent true open', 'person false open'])
  expect(ids('others')).toEqual(['agent false open', 'person false snoozed'])
  expect(filterOf({ for: 'people' })({ ...one('agent', false), isEscalated: true })).toBe(true)
})
