import { expect, test } from 'vitest'
import { begin, set } from '../../../test/support/conflicts/conflicts.test-kit.ts'
import type { Fields } from '../../base/encoding/value.ts'
import type { Requirements } from './requirements.ts'

const endsLater = { end: { gt: { field: 'start' } } }

const cases: readonly (readonly [require: Requirements, accepted: Fields, rejected: Fields, message: string])[] = [
  [endsLater, { start: 1, end: 2 }, { start: 2, end: 2 }, 'end of k must be greater than start, 2, not 2'],
  [endsLater, { end: 1 }, { start: '1', end: 2 }, 'greater than start, "1", not 2'],
  [endsLater, { start: 1, end: null }, { start: {}, end: 'b' }, 'greater than start, {}, not "b"'],
  [endsLater, { start: 'a', end: 'b' }, { start: '2027-03-01', end: 'soon' }, 'not "soon"'],
  [
    endsLater,
    { start: '2027-03-01T10:00:00Z', end: '2027-03-01T10:00:00.500Z' },
    { start: '2027-03-01T10:00Z', end: '2027-03-01T11:00+02:00' },
    'must be greater than start',
  ],
  [
    { 'price.net': { gte: 0 } },
    { other: 1 },
    { price: { net: 'free' } },
    'price.net of k must be at least 0, not "free"',
  ],
  [{ size: { in: ['s', 'm'] } }, { size: null }, { size: 'xl' }, 'must be one of ["s","m"], not "xl"'],
  [{ kind: 'book' }, { other: 1 }, { kind: 'film' }, 'kind of k must equal "book", not "film"'],
  [{ owner: { ne: null } }, { owner: 'ada' }, { other: 1 }, 'owner of k must have a value'],
  [{ owner: { exists: true } }, { owner: null }, { other: 1 }, 'owner of k must exist'],
  [{ owner: null }, { other: 1 }, { owner: 'ada' }, 'owner of k must equal null'],
  [
    { to: { ne: { field: 'from' } } },
    { to: { id: 1 }, from: { id: 2 } },
    { to: { id: 1 }, from: { id: 1 } },
    'differ from from',
  ],
  [
    { team: { contains: { field: 'lead' } } },
    { team: ['a'], lead: 'a' },
    { team: ['a'], lead: 'b' },
    'contain lead, "b"',
  ],
]

test.each(cases)('[M122] %j accepts %j, and rejects %j', (require, accepted, rejected, message) => {
  const [, site] = begin({ rule: { rule: 'check', require } })
  set('k', rejected)(site)
  expect(site.rejection).toMatchObject({
    code: 'constraint_violation',
    message: expect.stringContaining(message) as unknown,
  })
  set('k', accepted)(site)
  expect(site.rejection).toBeUndefined()
})

test('[M122] a flagged record accepts writes to other fields, but no other violation', () => {
  const rule = { rule: 'check', require: { ...endsLater, n: { gte: 0 } }, where: { status: { ne: 'draft' } } } as const
  const [history, left, right] = begin({ rule, before: set('k', { start: 0, end: 10 }) })
  set('k', { start: 6 })(left)
  set('k', { end: 4 })(right)
  history.heal()
  expect(history.agreed()).toMatchObject([{ state: 'open', rule: 'check', keys: ['k'] }])
  const codeOf = (fields: Fields): string | undefined => {
    set('k', fields)(left)
    return left.rejection?.code
  }
  expect([{ note: 'x' }, { end: 5 }, { end: 7, n: -1 }].map(codeOf)).toEqual([
    undefined,
    'constraint_violation',
    'constraint_violation',
  ])
  expect([codeOf({ status: 'draft' }), left.open()]).toEqual([undefined, []])
})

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
