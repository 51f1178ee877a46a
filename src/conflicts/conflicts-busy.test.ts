/** Hot entries: a flood of writes by some writers must not hide a conflict between others. */
import { describe, expect, test } from 'vitest'
import { claim } from '../crdt/types/claim.ts'
import { record } from '../crdt/types/record.ts'
import { text } from '../crdt/types/text.ts'
import type { RuleDeclaration } from './rule-set.ts'
import { caseKey } from './system-keys.ts'
import { begin, remove, set, type Work } from '../../test/support/conflicts/conflicts.test-kit.ts'

/** More than the number of concurrent writes that one write is compared with. */
const many = 300

interface HotEntryScenario {
  readonly rule: RuleDeclaration
  /** `single` is one write. `others` returns each of the many conflicting writes, which go to separate entries. */
  readonly single: Work
  readonly others: (key: string) => Work
}

const scenarios: readonly HotEntryScenario[] = [
  {
    rule: { rule: 'reference', field: 'parent', to: '' },
    single: remove('plan'),
    others: (key) => set(key, { parent: 'plan' }),
  },
  {
    rule: { rule: 'stale', field: 'basedOn' },
    single: set('plan', { a: 2 }),
    others: (key) => set(key, { basedOn: { plan: '' } }),
  },
  {
    rule: { rule: 'fence', field: 'under' },
    single: (site) => void site.write('lead', claim, 'acquire', { ttlMs: 60_000 }),
    others: (key) => set(key, { under: { lead: 0 } }),
  },
]

for (const { rule, single, others } of scenarios) {
  test(`rule ${rule.rule} detects all conflicts between one write and the writes of two other nodes`, () => {
    const [, left, right, third] = begin({ rule, before: set('plan', { a: 1 }) })
    single(left)
    for (const site of [right, third]) {
      for (let at = 0; at < many; at++) others(`${site.node[0] as string}-${at}`)(site)
      left.pullAll(site)
    }
    expect(left.ids()).toHaveLength(2 * many)
  })
}

test('a removed field is still compared after many writes to other fields', () => {
  const [, left, right, third] = begin({ rule: { rule: 'delete' }, before: set('plan', { a: 1, b: 1 }) })
  left.write('plan', record, 'unset', { paths: ['b'] })
  for (let at = 0; at < many; at++) set('plan', { a: at })(right)
  set('plan', { b: 2 })(third)
  left.pullAll(right)
  left.pullAll(third)
  expect(left.ids()).toHaveLength(1)
})

describe('overlapping edits are detected despite many other edits to the text:', () => {
  const words = 'The quick brown fox jumps over the lazy dog. '.repeat(20)
  const insert =
    (at: number, inserted: string): Work =>
    (site) =>
      void site.write('d', text, 'insert', { at, text: inserted })
  const deleteRange =
    (at: number, count: number): Work =>
    (site) =>
      void site.write('d', text, 'delete', { at, count })
  const scenarios: readonly (readonly [string, Work, Work])[] = [
    ['both insert at the same position', insert(4, 'one'), insert(4, 'two')],
    ['one inserts into what the other deletes', insert(6, 'one'), deleteRange(4, 6)],
    ['both delete overlapping ranges', deleteRange(4, 6), deleteRange(8, 8)],
  ]
  test.each(scenarios)('%s', (_, first, second) => {
    const [history, left, right] = begin({ rule: { rule: 'text' }, before: insert(0, words) })
    first(left)
    second(right)
    for (let at = 0; at < many; at++) {
      insert(100 + at, 'x')(left)
      insert(500 + at, 'y')(right)
    }
    history.heal()
    expect(left.ids()).toHaveLength(1)
  })
})

test('two deletions of the same passage are no conflict', () => {
  const before: Work = (site) => void site.write('d', text, 'insert', { at: 0, text: 'The quick brown fox' })
  const [history, left, right] = begin({ rule: { rule: 'text' }, before })
  for (const site of [left, right]) site.write('d', text, 'delete', { at: 4, count: 6 })
  history.heal()
  expect(left.ids()).toEqual([])
})

test('rule schema compares across many writes with many fields each', () => {
  const [, left, right] = begin({ rule: { rule: 'schema', schema: { not: { required: ['a', 'b'] } } } })
  set('plan', { a: 1 })(left)
  set('plan', { b: 1 })(right)
  const fields = Array.from({ length: 10 }, (_, at) => `f${at}`)
  for (let at = 0; at < 50; at++) set('plan', Object.fromEntries(fields.map((name) => [name, at])))(right)
  right.pullAll(left)
  expect(right.ids()).toHaveLength(1)
})

test('skipped comparisons on a hot entry are counted as missed', () => {
  const rule: RuleDeclaration = { rule: 'exclusive', field: 'status', values: [['done', 'cancelled']] }
  const [, left, right] = begin({ rule, before: set('plan', { status: 'open' }) })
  set('plan', { status: 'done' })(left)
  set('plan', { status: 'cancelled' })(right)
  for (const site of [left, right]) for (let at = 0; at < many; at++) set('plan', { status: `step ${at}` })(site)
  left.pullAll(right)
  expect(left.ids()).toEqual([])
  expect(left.conflicts.of(left.space).stats.missed).toBeGreaterThan(0)
})

test('an invalid case from a faulty peer does not block other cases', () => {
  const [history, left, right] = begin({ rule: { rule: 'field' } })
  for (const key of ['one', 'two', 'three']) for (const [at, site] of [left, right].entries()) set(key, { a: at })(site)
  left.pullAll(right)
  const [occupied = ''] = left.conflicts.cases(left.space).pending
  left.write(caseKey(occupied), record, 'set', { fields: { a: 1 } })
  for (let seconds = 0; seconds < 60; seconds++) {
    history.nowMs += 1_000
    left.due()
  }
  expect(left.conflicts.cases(left.space).pending).toEqual([occupied])
})
