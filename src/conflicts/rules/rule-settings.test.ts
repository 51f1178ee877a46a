import { expect, test } from 'vitest'
import { begin, set } from '../../../test/support/conflicts/conflicts.test-kit.ts'
import { encodeValue } from '../../base/encoding/encode-value.ts'
import { decodeValue } from '../../base/encoding/msgpack.ts'
import type { Value } from '../../base/encoding/value.ts'
import { indexKey } from '../../replica/indexes/secondary-index.ts'
import { declareRules, type RuleDeclaration } from '../rule-set.ts'

const range = { rule: 'overlap', start: 'from', end: 'to' } as const

test.each<readonly [object, string]>([
  [{ rule: 'unique' }, 'either field or fields must be set'],
  [{ rule: 'unique', field: 'a', fields: ['b'] }, 'either field or fields must be set'],
  [{ rule: 'unique', fields: ['a', 'a'] }, 'fields must name each field once'],
  [{ rule: 'unique', fields: ['a', ''] }, 'fields must name each field with'],
  [{ rule: 'unique', field: 'a.__proto__' }, 'must not name the field __proto__'],
  [{ rule: 'unique', field: 'a', where: {} }, 'where must have a condition'],
  [{ rule: 'unique', field: 'a', where: { b: 1, c: undefined } }, 'where.c must be compared with'],
  [{ rule: 'unique', field: 'a', where: { b: { in: [] } } }, 'where.b.in must have a value'],
  [{ rule: 'unique', field: 'a', where: { b: { neq: 1 } } }, 'where.b.neq is not an operator'],
  [{ rule: 'unique', field: 'a', where: { b: { gt: { field: 'c' } } } }, 'where.b.gt must be a string or a number'],
  [{ rule: 'unique', field: 'a', prefix: 'user/', except: ['bot/'] }, 'except must have only key prefixes that extend'],
  [
    { rule: 'unique', field: 'a', prefix: 'user/', except: ['user/'] },
    'except must have only key prefixes that extend',
  ],
  [{ rule: 'effect', receipt: 'a', where: { b: 1 } }, 'where is not a known field'],
  [{ rule: 'effect', receipt: 'a', key: 'a' }, 'key must be another field'],
  [{ ...range, end: 'from' }, 'end must be another field'],
  [{ rule: 'bound', by: ['a'], max: 1 }, 'field or count must be set'],
  [{ rule: 'bound', where: { a: 1 }, max: 1 }, 'field or count must be set'],
  [{ rule: 'bound', by: ['a'], together: true, count: true, max: 1 }, 'by must be used without'],
  [{ rule: 'bound', count: true, field: 'a', max: 1 }, 'count must be true, and not combined'],
  [{ rule: 'bound', by: ['a'], count: true, min: 1 }, 'min must be more than 1'],
  [{ rule: 'bound', min: 2, max: 1 }, 'min must be at most max'],
  [{ rule: 'bound', prefix: 'a/', keys: ['a/1', 'b/1'], max: 1 }, 'unlike b/1'],
  [{ ...range, loser: { status: 'waitlisted' } }, 'loser must be fields that take a record out of the rule'],
  [{ ...range, where: { status: { ne: 'cancelled' } }, loser: { status: 'waitlisted' } }, 'loser must be fields that'],
  [{ ...range, where: { lost: null }, loser: {} }, 'loser must be fields that'],
  [{ ...range, loser: { to: null } }, 'loser must be fields that'],
  [{ rule: 'unique', field: 'a', loser: { a: 'lost' } }, 'loser must be fields that'],
  [{ rule: 'unique', field: 'a.b', loser: { 'a.b': null } }, 'objects instead of dots'],
  [{ rule: 'bound', field: 'a', max: 1, loser: { a: 0 } }, 'only with a max for several records'],
  [{ rule: 'bound', by: ['b'], field: 'a', min: 1, loser: { a: 0 } }, 'only with a max for several records'],
  [{ rule: 'bound', by: ['b'], field: 'a', max: 9, loser: { a: 1 } }, 'loser must be fields that'],
  [{ rule: 'transition', steps: {} }, 'at least one state'],
  [{ rule: 'exclusive', values: [['a', 'a']] }, 'two different states'],
  [{ rule: 'check', require: {} }, 'require must have a condition'],
  [{ rule: 'check', require: { a: {} } }, 'require.a must have an operator'],
  [{ rule: 'check', require: { a: { field: 'b' } } }, 'write { eq: { field: "b" } }'],
  [{ rule: 'check', require: { a: { gt: { feild: 'b' } } } }, 'require.a.gt must be compared with'],
  [{ rule: 'check', require: { a: { gt: { field: 'a' } } } }, 'must name another field'],
  [{ rule: 'check', require: { a: { in: { field: 'b' } } } }, 'require.a.in must be a list'],
  [{ rule: 'check', require: { a: { gt: { field: 'b' }, lte: true } } }, 'require.a.lte must be a string or a number'],
])('[M125] %j is refused', (rule, message) => {
  expect(() => declareRules([rule])).toThrow(
    expect.objectContaining({ code: 'invalid_argument', message: expect.stringContaining(message) as unknown }),
  )
})

test('[M125] a stored rule stays in force although one of its settings has no effect', () => {
  const [, site] = begin()
  const rules = [{ rule: 'unique', name: 'unique', prefix: 'user/', except: ['bot/'], field: 'mail', judged: 1 }]
  site.layer.declare({ ...declareRules([]), bytes: encodeValue({ version: 1, rules }) }, 1, 'owner')
  for (const key of ['user/1', 'user/2']) set(key, { mail: 'a' })(site)
  expect(site.rejection).toMatchObject({ code: 'constraint_violation' })
})

// Skein 0.10 has version 1 of every kind. It skips a rule that needs a higher one, and ignores settings that it does not know.
test.each<readonly [RuleDeclaration, number]>([
  [{ rule: 'unique', field: 'a', prefix: 'a.b', hold: true }, 1],
  [{ rule: 'bound', together: true, field: 'a', min: 0, max: 1 }, 1],
  [{ rule: 'reference', field: 'a', to: 'b.c' }, 1],
  [{ rule: 'field', fields: ['a.b'] }, 1],
  [{ rule: 'unique', field: 'a.b' }, 2],
  [{ rule: 'unique', fields: ['a'] }, 2],
  [{ rule: 'unique', field: 'a', loser: { a: null } }, 2],
  [{ rule: 'unique', field: 'a', where: { b: 1 } }, 2],
  [{ rule: 'bound', by: ['a'], field: 'b', max: 1 }, 2],
  [{ rule: 'bound', count: true, max: 1 }, 2],
  [{ rule: 'reference', field: 'a', to: 'b', where: { b: 1 } }, 2],
  [{ rule: 'effect', receipt: 'a', key: 'b.c' }, 2],
  [{ rule: 'transition', field: 'a.b', steps: { a: [] } }, 2],
  [{ rule: 'meaning', detector: 'model', fields: ['a.b'] }, 2],
])('[M126] %j needs version %i of its kind', (rule, judged) => {
  expect(decodeValue(declareRules([rule]).bytes)).toMatchObject({ rules: [{ judged }] })
})

test('[M126] the conflict of an entry stays open while the index of its rule is rebuilt', () => {
  const [history, site] = begin({ rule: { rule: 'effect', receipt: 'receipt' } })
  for (const receipt of ['re_1', 're_2']) set('pay', { receipt })(site)
  const before = site.only()
  history.nowMs += 60_000
  site.space.indexes.rebuild()
  site.restart()
  expect([site.only(), site.events.map(({ change }) => change)]).toEqual([before, ['opened']])
})

test('[M126] the index of an earlier release is rebuilt, and its conflicts keep their ids, ages and decisions', () => {
  const [history, site, other] = begin({ rule: { rule: 'unique', field: 'mail' } })
  for (const [at, writer] of [site, other].entries())
    for (const mail of ['open', 'accepted']) set(`${mail}-${at}`, { mail })(writer)
  history.heal()
  site.resolve(site.open().find(({ keys }) => keys.includes('accepted-0'))?.id ?? '', { kind: 'keep-both' })
  const before = site.all()
  site.commit()
  // That release has listed the index under its bare signature, which is also part of the ids of conflicts.
  const signature = '2327d150e44ec3fc33868508e2cc1b2c'
  const key = indexKey(site.space.number, 0)
  type Catalog = readonly [Value, Value, Value, readonly [readonly Value[]]]
  const [root, next, dropped, [[name, ...item]]] = decodeValue(site.rows.get(key)!) as unknown as Catalog
  expect(name).toBe(`${signature}/2`)
  site.rows.put(key, encodeValue([root, next, dropped, [[signature, ...item]]]))
  history.nowMs += 60_000
  site.restart()
  expect(site.space.indexes.find(signature)?.isBuilt).toBe(false)
  expect(site.all()).toEqual(before)
})
