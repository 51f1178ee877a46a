/** Bounds on groups. `../invariants.slow.test.ts` has those on entries and prefixes. */
import { expect, test } from 'vitest'
import { begin, remove, set, syncMethods } from '../../../test/support/conflicts/conflicts.test-kit.ts'
import type { RuleDeclaration } from '../rule-set.ts'

const hours: RuleDeclaration = { rule: 'bound', by: ['site', 'day'], field: 'hours', max: 40, where: { off: null } }
const onCall: RuleDeclaration = { rule: 'bound', by: ['ward'], count: true, min: 1, where: { onCall: true } }

test('[M123] each group has a sum of its own, and the error names the group and its records', () => {
  const [, site] = begin({ rule: hours })
  set('a', { site: 'north', day: 1, hours: 30 })(site)
  set('other day', { site: 'north', day: 2, hours: 30 })(site)
  set('no day', { site: 'north', hours: 99 })(site)
  set('off', { site: 'north', day: 1, hours: 30, off: true })(site)
  expect(site.rejection).toBeUndefined()
  set('b', { site: 'north', day: 1, hours: 10.5 })(site)
  expect(site.rejection).toMatchObject({
    details: { key: 'b', other: 'a' },
    message: expect.stringContaining(
      'hours for site "north" and day 1 must be at most 40, not 40.5, with a',
    ) as unknown,
  })
  set('other day', { day: 1 })(site)
  expect(site.rejection).toMatchObject({ code: 'constraint_violation' })
})

test('[M123] a group exists while any record has its values, so the last doctor cannot go off call', () => {
  const [, site] = begin({ rule: onCall })
  const codeOf = (work: (at: typeof site) => void): string => {
    work(site)
    return site.rejection?.code ?? 'accepted'
  }
  expect(codeOf(set('bob', { ward: 'east', onCall: false }))).toBe('constraint_violation')
  expect(codeOf(set('ada', { ward: 'east', onCall: true }))).toBe('accepted')
  expect(codeOf(set('bob', { ward: 'east', onCall: false }))).toBe('accepted')
  for (const leave of [set('ada', { onCall: false }), set('ada', { ward: 'west' }), remove('ada')])
    expect(codeOf(leave)).toBe('constraint_violation')
  expect([remove('bob'), remove('ada')].map(codeOf)).toEqual(['accepted', 'accepted'])
})

test('[M123] without by, count bounds all records under the prefix, whatever fields they have', () => {
  const [, site] = begin({ rule: { rule: 'bound', prefix: 'seat/', count: true, max: 1 } })
  for (const key of ['other', 'seat/1']) set(key, { any: 1 })(site)
  expect(site.rejection).toBeUndefined()
  set('seat/2', { thing: 1 })(site)
  expect(site.rejection?.message).toContain('the number of records under "seat/" must be at most 1, not 2')
})

test.each(syncMethods)('[M12] a held group is repaired one record at a time, after a merge %s', (_, synchronize) => {
  const [history, left, right] = begin({
    rule: { rule: 'bound', by: ['owner'], count: true, max: 2, where: { done: null } },
  })
  for (const key of ['a', 'b']) set(key, { owner: 'ada' })(left)
  for (const key of ['c', 'd']) set(key, { owner: 'ada' })(right)
  synchronize(history)
  expect(history.agreed()).toMatchObject([{ state: 'open', hold: true, keys: ['a', 'b', 'c', 'd'] }])
  set('a', { note: 'x' })(left)
  expect(left.rejection).toMatchObject({ code: 'entry_held' })
  set('a', { done: true })(left)
  expect([left.rejection, left.only().keys]).toEqual([undefined, ['b', 'c', 'd']])
  remove('b')(left)
  expect([left.rejection, left.open()]).toEqual([undefined, []])
})

test('[M12] oversold stock admits each cancellation, and no further sale', () => {
  const [, site] = begin({ before: set('valve', { qty: -3 }) })
  site.declare([{ rule: 'bound', field: 'qty', min: 0 }])
  site.settle()
  const codes = [-4, -2, -1, 0].map((qty) => (set('valve', { qty })(site), site.rejection?.code))
  expect([codes, site.open()]).toEqual([['entry_held', undefined, undefined, undefined], []])
})

test('[M123] a rule that is declared later finds each group, although conflicts are evaluated during the scan', () => {
  const [, site] = begin()
  const shifts = {
    a1: ['north', 30],
    a2: ['north', 30],
    a3: ['north', -25],
    b1: ['south', 30],
    b2: ['south', 30],
    c: ['west', 1],
  }
  for (const [key, [name, amount]] of Object.entries(shifts)) set(key, { site: name, day: 1, hours: amount })(site)
  site.declare([hours])
  site.commit()
  const scan = site.space.indexes.nextScan()
  for (const key of Object.keys(shifts)) {
    scan?.visit(key)
    site.step()
  }
  expect(site.events).toEqual([])
  scan?.finish()
  expect(site.open()).toMatchObject([{ keys: ['b1', 'b2'] }])
})
