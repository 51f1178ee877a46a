/** `hold` and `needsPerson` are stored as 0.7 stores `safe` and `decides`, so that each version enforces the other's. */
import { expect, test } from 'vitest'
import { History, set, type Site } from '../../../test/support/conflicts/conflicts.test-kit.ts'
import { encodeValue } from '../../base/encoding/encode-value.ts'
import { decodeValue } from '../../base/encoding/msgpack.ts'
import { digestOf } from '../../base/encoding/value-digest.ts'
import type { Fields } from '../../base/encoding/value.ts'
import { record } from '../../crdt/types/record.ts'
import { digestOfRule } from '../detect/listed-reasons.ts'
import { needsHumanDecision } from '../format.ts'
import { parseReasons, reasonsValue } from '../record/reason-codec.ts'
import { declareRules, rulesType, type RuleSet } from '../rule-set.ts'
import { rulesKey } from '../system-keys.ts'

const options = { disable: ['field'] } as const

/** Returns a site with a conflict in `order`, and with a rule as 0.7 has stored it. */
function withStoredRule(rule: Fields): Site {
  const history = new History(2)
  const [left, right] = history.sites as [Site, Site]
  const bytes = encodeValue({ version: 1, rules: [{ ...rule, judged: 1 }], ...options })
  right.transact('owner', [[rulesKey, rulesType, 'declare', { set: { bytes } as RuleSet }]])
  history.heal()
  set('order', { status: 'done' })(left)
  set('order', { status: 'cancelled' })(right)
  history.heal()
  return left
}

const field = { rule: 'field', name: 'field' } as const

test.each([
  { safe: 'hold', decides: 'person', hold: true, needsPerson: true },
  { safe: 'keep-both', decides: 'agent', hold: false, needsPerson: false },
])('hold and needsPerson are stored as $safe and $decides', ({ safe, decides, ...handling }) => {
  const { bytes, declared } = declareRules([{ ...field, ...handling }])
  expect(decodeValue(bytes)).toEqual({ version: 1, rules: [{ ...field, safe, decides, judged: 1 }] })
  const reasons = reasonsValue(declared.map((rule) => ({ rule, cited: [] })))
  expect(reasons).toMatchObject([{ safe, decides }])
  expect(parseReasons(reasons)).toMatchObject([{ rule: handling }])
})

test.each([
  { safe: 'hold', decides: 'agent', hold: true, needsPerson: false, isForApprovers: true },
  { safe: 'keep-both', decides: 'person', hold: false, needsPerson: true, isForApprovers: true },
  { safe: 'keep-last', decides: 'agent', hold: false, needsPerson: false, isForApprovers: false },
  { safe: 'keep-last', decides: 'anyone', hold: false, needsPerson: false, isForApprovers: true },
])('a stored $safe and $decides keep their meaning', ({ safe, decides, isForApprovers, ...handling }) => {
  const site = withStoredRule({ ...field, safe, decides })
  expect(site.only()).toMatchObject(handling)
  expect(needsHumanDecision(site.only())).toBe(isForApprovers)
  expect(site.write('order', record, 'set', { fields: { note: 'late' } })).toBe(!handling.hold)
  // The upgraded application need not increase the version of its rules.
  expect(site.declare([{ ...field, ...handling }], 1, options)).toBe('known')
  expect(() => site.declare([{ ...field, ...handling, hold: !handling.hold }], 1, options)).toThrow(
    'increase the version',
  )
})

test('a stored keep-last overrides a kind that holds by default', () => {
  const rule = { rule: 'exclusive', name: 'outcome', field: 'status', values: [['done', 'cancelled']] }
  expect(withStoredRule(rule).only()).toMatchObject({ rule: 'outcome', hold: true })
  expect(withStoredRule({ ...rule, safe: 'keep-last' }).only()).toMatchObject({ rule: 'outcome', hold: false })
})

test.each(['anyone', 'agent', 'person'])('the listings of 0.7 recognize a rule that has decides: %s', (decides) => {
  for (const [name, settings] of Object.entries({ field: {}, question: { decides } })) {
    const { declared } = withStoredRule({ rule: name, name, decides }).layer.rules.set
    expect(declared.map(digestOfRule)).toEqual([digestOf([name, name, '', [], settings, decides]).slice(0, 8)])
  }
})

test.each([
  [{ safe: 'hold' }, 'rules[0].safe is no longer a setting: write hold: true'],
  [{ safe: 'keep-last' }, 'rules[0].safe is no longer a setting: write hold: false'],
  [{ decides: 'person' }, 'rules[0].decides is no longer a setting: write needsPerson: true'],
  [{ decides: 'anyone' }, 'rules[0].decides is no longer a setting: write needsPerson: false'],
  [{ hold: 'keep-both' }, 'rules[0].hold must be true or false'],
  [{ needsPerson: 'agent' }, 'rules[0].needsPerson must be true or false'],
])('a declaration with %j is rejected', (old, message) => {
  expect(() => declareRules([{ ...field, ...old }])).toThrow(message)
})
