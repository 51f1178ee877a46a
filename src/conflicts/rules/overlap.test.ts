import { expect, test } from 'vitest'
import { begin, remove, set, type Site } from '../../../test/support/conflicts/conflicts.test-kit.ts'
import { prng } from '../../base/prng.ts'
import { record } from '../../crdt/types/record.ts'
import type { RuleDeclaration } from '../rule-set.ts'

const where = { status: { ne: 'cancelled' } }
const rule: RuleDeclaration = { rule: 'overlap', by: ['room'], start: 'from', end: 'to', where }

function book(site: Site, key: string, from: unknown, to: unknown, room: number = 1): boolean {
  return site.write(key, record, 'set', { fields: { room, from, to } })
}

function pairsAt(site: Site): string[] {
  return site
    .open()
    .map(({ keys }) => keys.join())
    .sort()
}

/** Returns a site that had these ranges before it got the rule. */
function withRanges(ranges: Readonly<Record<string, readonly [number, number | null]>>, declared = rule): Site {
  const [, site] = begin()
  const steps = Object.entries(ranges).map(
    ([key, [from, to]]) => [key, record, 'set', { fields: { room: 1, from, to } }] as const,
  )
  site.transact('ada', steps)
  site.declare([declared])
  site.settle()
  return site
}

test('[M121] a range includes its start and excludes its end, and the error names the other record', () => {
  const [, site] = begin({ rule })
  expect(book(site, 'a', '2027-03-01', '2027-03-04')).toBe(true)
  expect(book(site, 'b', '2027-03-04', '2027-03-05')).toBe(true)
  expect(book(site, 'empty', '2027-03-02', '2027-03-02')).toBe(true)
  expect(book(site, 'other room', '2027-03-01', '2027-03-04', 2)).toBe(true)
  expect(book(site, 'c', '2027-02-27', '2027-03-01T01:00:00.001+01:00')).toBe(false)
  expect(site.rejection).toMatchObject({
    code: 'constraint_violation',
    details: { rule: 'overlap', key: 'c', other: 'a' },
    message: expect.stringContaining(
      'room 1 must not overlap, but a is from "2027-03-01" to "2027-03-04", and c is',
    ) as unknown,
  })
  expect(book(site, 'c', '2027-02-27', '2027-03-01T01:00+01:00')).toBe(true)
})

test('[M121] a range without an end is open, and a record without a start or a group is exempt', () => {
  const [, site] = begin({ rule })
  expect([book(site, 'a', 0.25, null), book(site, 'b', 1e300, 2e300), book(site, 'c', -5, 0.25)]).toEqual([
    true,
    false,
    true,
  ])
  expect(book(site, 'd', null, 9)).toBe(true)
  expect(site.write('e', record, 'set', { fields: { from: 1, to: 2 } })).toBe(true)
})

test('[M121] a transaction is judged by its result, so it can swap two ranges and cannot add two that overlap', () => {
  const site = withRanges({ a: [0, 5], b: [5, 9] })
  const write = (ranges: Readonly<Record<string, readonly [number, number]>>): boolean =>
    site.transact(
      'ada',
      Object.entries(ranges).map(([key, [from, to]]) => [key, record, 'set', { fields: { room: 1, from, to } }]),
    )
  expect(write({ a: [5, 9], b: [0, 5] })).toBe(true)
  expect(write({ c: [10, 12], d: [11, 13] })).toBe(false)
})

test('[M121] a write may shrink an overlap, but may neither extend it nor exchange it for another', () => {
  const site = withRanges({ a: [0, 5], b: [3, 8], c: [20, 25] })
  expect([book(site, 'b', 4, 9), book(site, 'b', 3, 9), book(site, 'b', 21, 22)]).toEqual([true, false, false])
  expect(pairsAt(site)).toEqual(['a,b'])
  set('a', { status: 'cancelled' })(site)
  expect(site.all()).toMatchObject([{ state: 'closed' }])
  set('a', { status: 'booked' })(site)
  expect(site.rejection).toMatchObject({ details: { key: 'a', other: 'b' } })
})

test('[M121] a range that a merge has reversed is part of the conflict of its entry', () => {
  const [history, left, right] = begin({ rule, before: (site) => void book(site, 'a', 0, 10) })
  expect(book(left, 'b', 30, 20)).toBe(false)
  expect(left.rejection?.message).toContain('to of b must be at least from, 30, not 20')
  set('a', { from: 6 })(left)
  set('a', { to: 4 })(right)
  history.heal()
  expect(history.agreed()).toMatchObject([{ state: 'open', rule: 'overlap', keys: ['a'] }])
  set('a', { to: 8 })(left)
  expect(left.open()).toEqual([])
})

test('[M121] a conflict names the last range that its own starts within, and the next once that is gone', () => {
  const site = withRanges({ a: [0, 18], b: [3, 9], c: [6, 11], d: [15, 21] })
  expect(pairsAt(site)).toEqual(['a,b', 'a,d', 'b,c'])
  const { id } = site.open().find(({ keys }) => keys.includes('c')) ?? { id: '' }
  expect(site.resolve(id, { kind: 'keep-both' })).toBe('closed')
  remove('b')(site)
  // To accept the overlap with b was not to accept that with a.
  expect(pairsAt(site)).toEqual(['a,c', 'a,d'])
})

test('[M121] with hold, a record can leave a conflict that goes on with another', () => {
  const site = withRanges({ a: [0, 9], b: [1, 9], c: [2, 9] }, { ...rule, hold: true })
  set('b', { note: 'late' })(site)
  expect(site.rejection).toMatchObject({ code: 'entry_held' })
  set('b', { status: 'cancelled' })(site)
  expect([site.rejection, pairsAt(site)]).toEqual([undefined, ['a,c']])
})

test.each([false, true])('[M121] a long range overlaps each of many short ones (with a crash: %s)', (crashes) => {
  const [, left, right] = begin({ rule })
  const steps = Array.from(
    { length: 1_100 },
    (_, at) => [`k${at}`, record, 'set', { fields: { room: 1, from: at, to: at + 1 } }] as const,
  )
  right.transact('bob', steps)
  book(left, 'long', -1, null)
  right.isPaused = true
  right.pullAll(left)
  // The others are left for later steps.
  expect(right.layer.index.rows.size).toBeLessThan(600)
  if (crashes) right.restart()
  right.isPaused = false
  expect(right.ids()).toHaveLength(1_100)
})

test('[M121] random histories name exactly the records that overlap, in fewer conflicts than there are ranges', () => {
  for (let seed = 1; seed <= 10; seed++) {
    const random = prng(seed)
    const [history, first] = begin({ rule, options: { disable: ['field', 'delete'] } })
    for (let step = 0; step < 60; step++) {
      const [site, other] = [random.pick(history.sites), random.pick(history.sites)]
      const [key, from] = [`k${random.below(25)}`, random.below(40)]
      const kind = random.below(10)
      if (kind < 7) book(site, key, from, from + 1 + random.below(kind === 0 ? 30 : 4), random.below(2))
      else if (kind === 7) remove(key)(site)
      else if (site === other) site.restart()
      else if (kind === 8) site.pullAll(other)
      else site.merge(other)
    }
    history.heal()
    type Stay = Partial<Record<'room' | 'from' | 'to', number>>
    const stays = first.keys().flatMap((key) => {
      const { room, from = 0, to = Infinity } = first.read(key, record) as Stay
      const isRange = room !== undefined && (first.read(key, record) as Stay).from !== undefined && from !== to
      return isRange ? { key, room, from, to } : []
    })
    const isReversed = ({ from, to }: (typeof stays)[number]): boolean => to < from
    const overlaps = (a: (typeof stays)[number]): boolean =>
      stays.some((b) => a !== b && !isReversed(b) && a.room === b.room && a.from < b.to && b.from < a.to)
    const open = history.agreed().filter(({ state }) => state === 'open')
    expect(new Set(open.flatMap(({ keys }) => keys)), `seed ${seed}`).toEqual(
      new Set(stays.filter((stay) => isReversed(stay) || overlaps(stay)).map(({ key }) => key)),
    )
    expect(open.length).toBeLessThan(stays.length)
  }
})
