/** An accepted rule is enforced: it reads nested fields, and what it cannot read violates it. */
import { describe, expect, test } from 'vitest'
import { begin, remove, set, syncMethods, type Site } from '../../../test/support/conflicts/conflicts.test-kit.ts'
import type { Fields } from '../../base/encoding/value.ts'
import { limits } from '../../base/limits.ts'
import { log } from '../../crdt/types/log.ts'
import { record } from '../../crdt/types/record.ts'
import { register } from '../../crdt/types/register.ts'
import { defineSpace } from '../../open/define-space.ts'
import { openNode } from '../../open/open.ts'
import type { RuleDeclaration } from '../rule-set.ts'

const writers = {
  record: (site: Site, key: string, fields: Fields) => site.write(key, record, 'replace', { fields }),
  register: (site: Site, key: string, value: Fields) => site.write(key, register, 'set', { value }),
}

/** The second write violates the rule, on one node or after a merge. */
const violations: readonly (readonly [RuleDeclaration, first: Fields, second: Fields])[] = [
  [{ rule: 'unique', field: 'a.b' }, { a: { b: 1 } }, { a: { b: 1, c: 2 } }],
  [{ rule: 'unique', field: 'a' }, { a: { b: 1, c: [2] } }, { a: { c: [2], b: 1 } }],
  [{ rule: 'unique', field: 'a' }, { a: { b: 'x'.repeat(200_000) } }, { a: { b: 'x'.repeat(200_000) } }],
  [
    { rule: 'unique', fields: ['a.b', 'c'], where: { 'a.on': true } },
    { a: { b: 1, on: true }, c: 2 },
    { a: { b: 1, on: true }, c: 2 },
  ],
  [{ rule: 'bound', together: true, field: 'a.b', max: 3 }, { a: { b: 2 } }, { a: { b: 2 } }],
  [{ rule: 'bound', by: ['a.b'], count: true, max: 1 }, { a: { b: [1] } }, { a: { b: [1] } }],
  [{ rule: 'overlap', start: 'a.from', end: 'a.to' }, { a: { from: 1, to: 3 } }, { a: { from: 2 } }],
]

describe.each(Object.entries(writers))('in a %s', (_, write) => {
  test.each(violations)('[M124] %j is enforced', (rule, first, second) => {
    const [history, left, right] = begin({ rule })
    expect([write(left, 'k1', first), write(left, 'k2', second), write(right, 'k2', second)]).toEqual([
      true,
      false,
      true,
    ])
    history.heal()
    expect(history.agreed()).toMatchObject([{ rule: rule.rule, keys: ['k1', 'k2'] }])
    expect(left.resolve(left.only().id, { kind: 'keep-both' })).toBe('closed')
  })

  test('[M124] a nested state takes only legal steps, and its rivals are a conflict', () => {
    const rule: RuleDeclaration = { rule: 'exclusive', field: 'job.phase', values: [['done', 'cancelled']] }
    const [history, left, right] = begin({ rule })
    const phase = (site: Site, name: string): boolean => write(site, 'k', { job: { phase: name } })
    expect([phase(left, 'done'), phase(left, 'cancelled'), phase(right, 'cancelled')]).toEqual([true, false, true])
    history.heal()
    expect(history.agreed()).toMatchObject([{ rule: 'exclusive', hold: true }])
    expect([phase(left, 'open'), left.rejection?.code]).toEqual([false, 'entry_held'])
  })
})

const unreadable: readonly (readonly [RuleDeclaration, Fields, message: string])[] = [
  [{ rule: 'bound', field: 'n', min: 0 }, { n: '5' }, 'n of k must be a number, not "5"'],
  [{ rule: 'bound', by: ['g'], field: 'n', max: 9 }, { g: 1, n: [5] }, 'n of k must be a number, not [5]'],
  [
    { rule: 'overlap', start: 'n', end: 'to' },
    { n: '2027-02-30' },
    'n of k must be a number or an ISO 8601 date or time',
  ],
  [{ rule: 'overlap', start: 'from', end: 'n' }, { from: 1, n: true }, 'n of k must be a number or an ISO 8601'],
  [{ rule: 'reference', field: 'n', to: 'p' }, { n: { id: 1 } }, 'n of k must be a text, a number or an array of them'],
  [{ rule: 'reference', field: 'n', to: 'p' }, { n: [[1]] }, 'n of k must be a text, a number or an array of them'],
  [
    { rule: 'transition', field: 'n', steps: { 1: ['2'] } },
    { n: 1 },
    'n of k must be a text that names a state, not 1',
  ],
  [{ rule: 'exclusive', field: 'n', values: [['a', 'b']] }, { n: { is: 'a' } }, 'n of k must be a text'],
]

describe.each(unreadable)('%j cannot read %j', (rule, fields, message) => {
  test('[M124] the write is rejected with the name of the field, unless that is null', () => {
    const [, site] = begin({ rule })
    set('k', fields)(site)
    expect(site.rejection).toMatchObject({
      code: 'constraint_violation',
      message: expect.stringContaining(message) as unknown,
    })
    set('k', { ...fields, n: null })(site)
    expect(site.rejection).toBeUndefined()
  })

  test('[M124] existing data is flagged, until a write repairs it', () => {
    const [history, site] = begin({ before: set('k', fields) })
    site.declare([rule])
    history.healBySnapshots()
    expect(history.agreed()).toMatchObject([
      { rule: rule.rule, keys: ['k'], summary: expect.stringContaining(message) as unknown },
    ])
    set('k', { n: null })(site)
    expect([site.rejection, site.open()]).toEqual([undefined, []])
  })
})

test('[M124] a register under a bound must be a number, and an item of a log must have a readable reference', () => {
  const [, site] = begin({
    rule: [
      { rule: 'bound', prefix: 'stock', min: 0 },
      { rule: 'reference', prefix: 'log', field: 'plan', to: 'plan-' },
    ],
  })
  expect(site.write('stock', register, 'set', { value: '-1' })).toBe(false)
  expect(site.write('log', log, 'append', { values: [{ plan: true }] })).toBe(false)
})

test('[M124] unique exempts a record that lacks one of its fields, or that where leaves out', () => {
  const [history, left, right] = begin({ rule: { rule: 'unique', fields: ['team', 'slug'], where: { gone: null } } })
  for (const key of ['a', 'b']) expect(writers.record(left, key, { team: 1, slug: null })).toBe(true)
  set('c', { team: 1, slug: 'x' })(left)
  set('d', { team: 1, slug: 'x' })(right)
  history.heal()
  expect(left.only().summary).toBe(
    'Rule unique, where gone is null: team and slug must be unique together, but c and d both have team 1 and slug "x".',
  )
  set('c', { gone: true })(left)
  expect(left.open()).toEqual([])
})

test("[M124] a nested value that a rival's plain value hides does not count", () => {
  const [history, left, right] = begin({ rule: { rule: 'unique', field: 'ids.crm' } })
  set('a', { ids: { crm: 1 } })(left)
  set('a', { ids: 'none' })(right)
  set('b', { ids: { crm: 1 } })(right)
  history.heal()
  expect(left.open().map(({ rule }) => rule)).toEqual(['field'])
})

test('[M124] a transaction with more ids than can be followed at once is rejected whole', async () => {
  await using node = await openNode({ memory: true })
  const space = node.space('jobs', defineSpace({ rules: [{ rule: 'reference', field: 'crew', to: 'tech/' }] }))
  const crew = Array.from({ length: limits.referencedIds }, (_, id) => id)
  const jobs = Math.ceil(limits.referencesPerWrite / crew.length)
  const assignAll = (): unknown =>
    space.transact((tx) => {
      for (let job = 0; job < jobs; job++) tx.record(`job/${job}`).set({ crew })
    })
  expect(assignAll).toThrow(expect.objectContaining({ code: 'too_large' }))
})

test('[M124] reference follows numbers and arrays of ids, in the records that where selects', () => {
  const rule: RuleDeclaration = { rule: 'reference', prefix: 'job', field: 'crew', to: 'tech/', where: { done: null } }
  const [history, left, right] = begin({
    rule,
    before: (site) => ['tech/7', 'tech/a'].forEach((key) => set(key, { n: 1 })(site)),
  })
  const assign = (crew: unknown): boolean => left.write('job', record, 'set', { fields: { crew } })
  expect([assign(8), assign([7, 'b']), assign([7, 'a', null])]).toEqual([false, false, true])
  expect(assign(Array.from({ length: limits.referencedIds + 1 }, () => 7))).toBe(false)
  expect(left.remove('tech/7')).toBe(false)
  remove('tech/7')(right)
  history.heal()
  expect(history.agreed()).toMatchObject([{ keys: ['job', 'tech/7'] }])
  set('job', { done: true })(left)
  expect([left.open(), left.remove('tech/a')]).toEqual([[], true])
})

describe('a receipt that is an object', () => {
  const rule: RuleDeclaration = { rule: 'effect', receipt: 'receipt' }
  const receiptsAt = (site: Site): unknown[] =>
    site
      .open()
      .filter((conflict) => conflict.rule === 'effect')
      .flatMap(({ sides }) =>
        sides.map(({ values }) => values.find(({ path }) => (path as string[])[0] === 'receipt')?.value),
      )

  test.each(syncMethods)('[M124] is a double effect if its rival differs, after a merge %s', (_, synchronize) => {
    const [history, left, right] = begin({ rule })
    set('pay', { receipt: { id: 're_1', amount: 5 } })(left)
    set('pay', { receipt: { id: 're_2', amount: 5 } })(right)
    synchronize(history)
    expect(history.agreed()).toMatchObject([{ severity: 'critical' }])
    expect(receiptsAt(left)).toEqual([
      { id: 're_1', amount: 5 },
      { id: 're_2', amount: 5 },
    ])
    const { id } = left.only()
    left.resolve(id, { kind: 'keep-both' })
    expect(left.layer.index.needsRecord(['entry', 'pay'], id)).toBe(true)
  })

  test('[M124] is a double effect if the two share no field, or one replaces the other', () => {
    const [history, left, right] = begin({ rule })
    set('apart', { receipt: { stripe: 're_1' } })(left)
    set('apart', { receipt: { paypal: 'p_1' } })(right)
    for (const id of ['re_1', 're_2']) set('replaced', { receipt: { id, amount: 5 } })(left)
    history.heal()
    expect(
      history
        .agreed()
        .map(({ rule: name, keys }) => `${name} ${keys.join()}`)
        .sort(),
    ).toEqual(['effect apart', 'effect replaced'])
  })

  test('[M124] is none if it is repeated, follows an empty object, or belongs to another key', () => {
    const [history, left, right] = begin({
      rule: { ...rule, key: 'order' },
      before: set('pay', { order: 1, receipt: {} }),
    })
    for (const site of [left, right, left]) set('pay', { order: 1, receipt: { id: 're_1', amount: 5 } })(site)
    history.heal()
    set('pay', { order: 2, receipt: { id: 're_2', amount: 5 } })(right)
    set('copy', { order: 2, receipt: { id: 're_2', amount: 5 } })(left)
    history.heal()
    expect(history.agreed()).toEqual([])
  })
})

test('[M1] a conflict about an object has the same summary after a restart', () => {
  const [history, left, right] = begin({ rule: { rule: 'unique', field: 'place' } })
  set('a', { place: { city: 'Rome', zip: 1 } })(left)
  set('b', { place: { city: 'Rome', zip: 1 } })(right)
  history.heal()
  const { summary } = left.only()
  left.restart()
  expect(left.only().summary).toBe(summary)
})
