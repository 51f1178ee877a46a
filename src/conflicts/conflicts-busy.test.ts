/** One thing that many write to: what some did there hides no conflict of others. */
import { describe, expect, test } from 'vitest'
import { claim } from '../crdt/types/claim.ts'
import { record } from '../crdt/types/record.ts'
import { text } from '../crdt/types/text.ts'
import type { RuleDeclaration } from './rule-set.ts'
import { caseKey } from './keys.ts'
import { begin, remove, set, type Work } from '../../test/support/conflicts/conflicts.test-kit.ts'

/** More than a write is compared with. */
const many = 300

interface Busy {
  readonly rule: RuleDeclaration
  /** What one does, and what all others do against it, each to an entry of his own. */
  readonly one: Work
  readonly others: (key: string) => Work
}

const busy: readonly Busy[] = [
  {
    rule: { rule: 'reference', field: 'parent', to: '' },
    one: remove('plan'),
    others: (key) => set(key, { parent: 'plan' }),
  },
  {
    rule: { rule: 'stale', field: 'basedOn' },
    one: set('plan', { a: 2 }),
    others: (key) => set(key, { basedOn: { plan: '' } }),
  },
  {
    rule: { rule: 'fence', field: 'under' },
    one: (site) => void site.write('lead', claim, 'acquire', { ttlMs: 60_000 }),
    others: (key) => set(key, { under: { lead: 0 } }),
  },
]

for (const { rule, one, others } of busy) {
  test(`rule ${rule.rule} finds all conflicts of one write with those of two other nodes`, () => {
    const [, left, right, third] = begin({ rule, before: set('plan', { a: 1 }) })
    one(left)
    for (const site of [right, third]) {
      for (let at = 0; at < many; at++) others(`${site.node[0] as string}-${at}`)(site)
      left.takeAll(site)
    }
    expect(left.ids()).toHaveLength(2 * many)
  })
}

test('a removed field is compared although many others were written', () => {
  const [, left, right, third] = begin({ rule: { rule: 'delete' }, before: set('plan', { a: 1, b: 1 }) })
  left.write('plan', record, 'unset', { paths: ['b'] })
  for (let at = 0; at < many; at++) set('plan', { a: at })(right)
  set('plan', { b: 2 })(third)
  left.takeAll(right)
  left.takeAll(third)
  expect(left.ids()).toHaveLength(1)
})

describe('a passage that two writers change is found, even if both also write much elsewhere in the text:', () => {
  const words = 'The quick brown fox jumps over the lazy dog. '.repeat(20)
  const insert =
    (at: number, what: string): Work =>
    (site) =>
      void site.write('d', text, 'insert', { at, text: what })
  const cut =
    (at: number, count: number): Work =>
    (site) =>
      void site.write('d', text, 'delete', { at, count })
  const stories: readonly (readonly [string, Work, Work])[] = [
    ['both write at one place', insert(4, 'one'), insert(4, 'two')],
    ['one writes into what the other takes away', insert(6, 'one'), cut(4, 6)],
    ['both take away parts of one stretch', cut(4, 6), cut(8, 8)],
  ]
  test.each(stories)('%s', (_, one, other) => {
    const [history, left, right] = begin({ rule: { rule: 'text' }, before: insert(0, words) })
    one(left)
    other(right)
    for (let at = 0; at < many; at++) {
      insert(100 + at, 'x')(left)
      insert(500 + at, 'y')(right)
    }
    history.heal()
    expect(left.ids()).toHaveLength(1)
  })
})

test.each<readonly [RuleDeclaration, Work, Work]>([
  [{ rule: 'schema', schema: { not: { required: ['a', 'b'] } } }, set('plan', { a: 1 }), set('plan', { b: 1 })],
  [
    { rule: 'custom', function: 'both-doing', functionVersion: 1 },
    set('plan', { status: 'doing' }),
    set('plan', { status: 'doing' }),
  ],
])('rule $rule looks back over many writes, even if each has many fields', (rule, one, other) => {
  const [, left, right] = begin({ rule })
  one(left)
  other(right)
  const fields = Array.from({ length: 10 }, (_, at) => `f${at}`)
  for (let at = 0; at < 50; at++) set('plan', Object.fromEntries(fields.map((name) => [name, at])))(right)
  right.takeAll(left)
  expect(right.ids()).toHaveLength(1)
})

test('writes to a busy entry that were not compared are counted', () => {
  const rule: RuleDeclaration = { rule: 'exclusive', field: 'status', values: [['done', 'cancelled']] }
  const [, left, right] = begin({ rule, before: set('plan', { status: 'open' }) })
  set('plan', { status: 'done' })(left)
  set('plan', { status: 'cancelled' })(right)
  for (const site of [left, right]) for (let at = 0; at < many; at++) set('plan', { status: `step ${at}` })(site)
  left.takeAll(right)
  expect(left.ids()).toEqual([])
  expect(left.conflicts.of(left.space).stats.missed).toBeGreaterThan(0)
})

test('an invalid case of a faulty peer does not block other cases', () => {
  const [history, left, right] = begin({ rule: { rule: 'field' } })
  for (const key of ['one', 'two', 'three']) for (const [at, site] of [left, right].entries()) set(key, { a: at })(site)
  left.takeAll(right)
  const [taken = ''] = left.conflicts.cases(left.space).pending
  left.write(caseKey(taken), record, 'set', { fields: { a: 1 } })
  for (let seconds = 0; seconds < 60; seconds++) {
    history.nowMs += 1_000
    left.due()
  }
  expect(left.conflicts.cases(left.space).pending).toEqual([taken])
})
