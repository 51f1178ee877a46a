/** Every kind of conflict can be decided with corrected values, in one step. */
import { expect, test } from 'vitest'
import {
  begin,
  remove,
  set,
  type InitialState,
  type Site,
  type Work,
} from '../../../test/support/conflicts/conflicts.test-kit.ts'
import type { Value } from '../../base/encoding/value.ts'
import { requireType, typeOrUnknown } from '../../crdt/types/all-types.ts'
import type { Choice } from '../record/choice.ts'

const run =
  (key: string, type: string, op: string, args: object = {}): Work =>
  (site) =>
    void site.write(key, requireType(type), op, args as Record<string, unknown>)

function valueOf(site: Site, key: string): unknown {
  const type = site.space.entry(key).types().at(-1)
  return type === undefined ? undefined : site.read(key, typeOrUnknown(type))
}

interface Case extends InitialState {
  readonly left: Work
  readonly right: Work
  readonly choice: Omit<Choice, 'kind'>
  readonly after: Readonly<Record<string, Value | undefined>>
}

const stock = {
  rule: { rule: 'bound', keys: ['stock'], min: 0 },
  before: run('stock', 'counter', 'incr', { by: 100 }),
  left: run('stock', 'counter', 'incr', { by: -80 }),
  right: run('stock', 'counter', 'incr', { by: -70 }),
} as const

const twoFields = {
  before: set('k', { id: 7 }),
  left: set('k', { tags: ['a'], note: 'a' }),
  right: set('k', { tags: ['b'], note: 'b' }),
}

const cases: Readonly<Record<string, Case>> = {
  'several fields, one of which keeps its visible value': {
    ...twoFields,
    choice: { value: { tags: ['a', 'b'], note: 'b' } },
    after: { k: { id: 7, tags: ['a', 'b'], note: 'b' } },
  },
  'one field, given by its name': {
    left: set('k', { a: 1 }),
    right: set('k', { a: 2 }),
    choice: { value: { a: 3, checked: true } },
    after: { k: { a: 3, checked: true } },
  },
  'a repeated value': {
    before: set('k', { status: 'open' }),
    left: set('k', { status: 'solved' }),
    right: (site) => void site.writeWhole('k', { status: 'open' }),
    choice: { value: { status: 'solved', checked: true } },
    after: { k: { status: 'solved', checked: true } },
  },
  'a register, in which null is a value': {
    left: run('k', 'register', 'set', { value: 1 }),
    right: run('k', 'register', 'set', { value: 2 }),
    choice: { entries: { k: null } },
    after: { k: null },
  },
  'two types': {
    left: run('k', 'register', 'set', { value: 1 }),
    right: set('k', { a: 1, b: 1 }),
    choice: { entries: { k: { a: 2 } } },
    after: { k: { a: 2, b: 1 } },
  },
  delete: {
    before: set('k', { a: 1, b: 1 }),
    left: remove('k'),
    right: set('k', { b: 2 }),
    choice: { entries: { k: { a: 1, b: 3 } } },
    after: { k: { a: 1, b: 3 } },
  },
  stale: {
    before: set('policy', { frozen: false }),
    left: set('policy', { frozen: true }),
    right: (site) => void site.writeBasedOn(['policy'], 'refund', { state: 'approved' }),
    choice: { entries: { refund: { state: 'denied' }, policy: { denied: 1 } } },
    after: { refund: { state: 'denied' }, policy: { frozen: true, denied: 1 } },
  },
  unique: {
    rule: { rule: 'unique', field: 'email' },
    left: set('a', { email: 'e' }),
    right: set('b', { email: 'e', phone: 5 }),
    choice: { entries: { a: { phone: 5 }, b: null } },
    after: { a: { email: 'e', phone: 5 }, b: undefined },
  },
  bound: { ...stock, choice: { value: 20 }, after: { stock: 20 } },
  reference: {
    rule: { rule: 'reference', prefix: 'order/', field: 'user', to: 'user/' },
    before: set('user/1', { name: 'Ada' }),
    left: remove('user/1'),
    right: set('order/1', { user: '1' }),
    choice: { entries: { 'user/1': { name: 'Ada' } } },
    after: { 'user/1': { name: 'Ada' } },
  },
  schema: {
    rule: { rule: 'schema', schema: { not: { required: ['a', 'b'], properties: { a: { const: 1 } } } } },
    left: set('k', { a: 1 }),
    right: set('k', { b: 1 }),
    choice: { value: { a: 2 } },
    after: { k: { a: 2, b: 1 } },
  },
  exclusive: {
    rule: { rule: 'exclusive', field: 'status', values: [['sent', 'void']] },
    left: set('k', { status: 'sent' }),
    right: set('k', { status: 'void' }),
    choice: { entries: { k: { status: 'sent', recalled: true } } },
    after: { k: { status: 'sent', recalled: true } },
  },
  effect: {
    rule: { rule: 'effect', receipt: 'receipt' },
    left: set('k', { receipt: 'r1' }),
    right: set('k', { receipt: 'r2' }),
    choice: { entries: { k: { receipt: 'r1', reversed: 'r2' } } },
    after: { k: { receipt: 'r1', reversed: 'r2' } },
  },
  text: {
    before: run('k', 'text', 'insert', { at: 0, text: 'Ship on Monday.\nBye.' }),
    left: run('k', 'text', 'insert', { at: 14, text: ' at 9' }),
    right: run('k', 'text', 'insert', { at: 0, text: 'Never ' }),
    choice: { value: { 'Never Ship on Monday at 9.': 'Ship on Friday.' } },
    after: { k: 'Ship on Friday.\nBye.' },
  },
  document: {
    rule: { rule: 'document' },
    before: run('k', 'doc', 'set', { path: ['plan'], value: { day: 1, owner: 'ada' } }),
    left: run('k', 'doc', 'set', { path: ['plan', 'day'], value: 2 }),
    right: run('k', 'doc', 'set', { path: ['plan', 'day'], value: 3 }),
    choice: { value: { plan: { day: 4 } } },
    after: { k: { plan: { day: 4, owner: 'ada' } } },
  },
  'a set as a premise': {
    before: run('tags', 'set', 'add', { values: ['a', 'b'] }),
    left: run('tags', 'set', 'add', { values: ['c'] }),
    right: (site) => void site.writeBasedOn(['tags'], 'k', { a: 1 }),
    choice: { entries: { tags: ['a', 'd'] } },
    after: { tags: ['a', 'd'] },
  },
}

function collide({ left, right, ...initial }: Omit<Case, 'choice' | 'after'>) {
  const [history, first, second, site] = begin(initial)
  left(first)
  right(second)
  history.heal()
  return { history, site, conflict: site.only() }
}

test.each(Object.entries(cases))('[M5] a correction decides a conflict: %s', (_, { choice, after, ...setup }) => {
  const { history, site, conflict } = collide(setup)
  expect(site.resolve(conflict.id, { kind: 'write', ...choice })).toBe('closed')
  history.heal()
  for (const each of history.sites) {
    expect(each.open()).toEqual([])
    for (const [key, value] of Object.entries(after)) expect(valueOf(each, key)).toEqual(value)
  }
})

test('[M5] a correction is stored as operations, and repeating it has no effect', () => {
  const { history, site, conflict } = collide(stock)
  const { id, revision } = conflict
  const decide = (value: number): boolean => {
    const choice = { kind: 'write', entries: { stock: value } } as const
    return (
      site.layer.decisions.resolve(id, { choice, revision, agent: 'p', reason: '' }, ++history.nowMs).dot !== undefined
    )
  }
  expect([decide(0), decide(0)]).toEqual([true, false])
  expect(() => decide(1)).toThrow('is closed')
  expect(site.get(id)?.decisions.map(({ choice }) => choice)).toEqual([
    { kind: 'write', operations: [{ key: 'stock', type: 'counter', op: 'incr', by: 50 }] },
  ])
})

test('[M5] a correction decides a conflict that opposite picks have reopened', () => {
  const { history, site, conflict } = collide(twoFields)
  for (const [at, { name }] of conflict.sides.entries()) history.sites[at]?.pick(name)
  history.heal()
  expect(site.only().contradictory).toBe(true)
  expect(site.resolve(conflict.id, { kind: 'write', value: { tags: ['a'], note: 'c' } })).toBe('closed')
  expect(valueOf(site, 'k')).toEqual({ id: 7, tags: ['a'], note: 'c' })
})

test('[M5] the corrected value of a set is stale if it has a member that the decider had not seen', () => {
  const { history, site, conflict } = collide(cases['a set as a premise'] as Case)
  run('tags', 'set', 'add', { values: ['late'] })(site)
  const resolution = { choice: { kind: 'write', entries: { tags: ['a'] } }, agent: 'p', reason: '' } as const
  expect(() =>
    site.layer.decisions.resolve(conflict.id, { ...resolution, revision: conflict.revision }, ++history.nowMs),
  ).toThrow(expect.objectContaining({ code: 'version_mismatch' }))
})

test('the sides of a counter show what each node has added and subtracted', () => {
  const values = collide(stock).conflict.sides.flatMap((side) => side.values.map(({ value }) => value))
  expect(values).toEqual([
    { added: 100, subtracted: 0 },
    { added: 0, subtracted: 80 },
    { added: 0, subtracted: 70 },
  ])
})

test('[M5] an invalid correction says what is expected, and changes nothing', () => {
  const { history, site, conflict } = collide(twoFields)
  const { length } = history.written
  const invalid: readonly (readonly [unknown, string])[] = [
    [{ value: 1 }, 'k is a record: its value must be the fields to set'],
    [{ value: null }, 'write entries, by key: k'],
    [{ entries: {} }, 'entries must make 1 to'],
    [{ entries: { note: 'c' } }, 'note is not involved in this conflict, only k'],
    [{ entries: { k: { note: undefined, tags: [] } } }, 'remove a field with the operation unset'],
    [{ entries: { k: { note: 'c' } }, value: 1 }, 'exactly one of value, entries and operations'],
    [{ kind: 'keep-both', entries: { k: null } }, 'no other kind takes them'],
  ]
  for (const [choice, message] of invalid)
    expect(() => site.resolve(conflict.id, { kind: 'write', ...(choice as object) })).toThrow(message)
  expect(history.written).toHaveLength(length)
})
