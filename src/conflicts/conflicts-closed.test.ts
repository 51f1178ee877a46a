/** What a decision can write, and what it requires. */
import { expect, test } from 'vitest'
import type { Dot } from '../crdt/version-vector.ts'
import type { TypeOperation } from '../crdt/crdt-type-interface.ts'
import { claim } from '../crdt/types/claim.ts'
import { counter } from '../crdt/types/counter.ts'
import { log } from '../crdt/types/log.ts'
import { record } from '../crdt/types/record.ts'
import { set as elements } from '../crdt/types/set.ts'
import { versionOf } from '../crdt/entry-version.ts'
import type { Choice } from './record/choice.ts'
import type { Conflict } from './resolve/evidence.ts'
import { History, begin, clash, remove, set, startMs } from '../../test/support/conflicts/conflicts.test-kit.ts'
import type { Site, Work } from '../../test/support/conflicts/conflicts.test-kit.ts'

/** Writes the holder of a lease that expires after one minute. */
const lease =
  (by: string): Work =>
  ({ replica, space }) => {
    const nowMs = startMs
    replica.transact(space, { nowMs, agent: `agent-${replica.origin[0]}`, reason: undefined }, (change) => {
      change.run(space.entry('lease'), record, record.operations['set'] as TypeOperation, { fields: { by } }, 60_000)
    })
  }

test('[M5] the operations of a decision change held entries in the same delta', () => {
  const [history, left, right, third] = begin({
    rule: { rule: 'bound', keys: ['stock'], min: 0 },
    before: (site) => void site.write('stock', counter, 'incr', { by: 3 }),
  })
  for (const site of [left, right]) site.write('stock', counter, 'incr', { by: -2 })
  history.heal()
  const [{ id, canPick, canWriteValue }] = third.all() as [Conflict]
  expect({ canPick, canWriteValue }).toEqual({ canPick: false, canWriteValue: false })
  expect(third.write('stock', counter, 'incr', { by: -1 })).toBe(false)
  expect(third.rejection?.code).toBe('entry_held')
  const restock = { key: 'stock', type: 'counter', op: 'incr', by: 2 }
  const invalid: readonly (readonly [string, unknown])[] = [
    ['invalid_argument', []],
    ['invalid_argument', restock],
    ['invalid_argument', [null]],
    ['invalid_argument', [{ ...restock, key: 'another' }]],
    ['invalid_argument', [{ ...restock, ifMatch: '*' }]],
    ['invalid_argument', [{ ...restock, type: 'stock' }]],
    ['invalid_argument', [{ ...restock, op: 'toString' }]],
    ['invalid_argument', [{ key: 'stock', op: 'incr' }]],
    ['invalid_argument', [restock, { ...restock, by: 'two' }]],
  ]
  for (const [code, operations] of invalid) {
    const choice = { kind: 'write', operations } as Choice
    expect(() => third.resolve(id, choice), JSON.stringify(operations)).toThrow(expect.objectContaining({ code }))
  }
  expect(() => third.resolve(id, { kind: 'write', value: 1, operations: [restock] })).toThrow(/must not be combined/)
  expect(third.read('stock', counter)).toBe(-1)
  third.resolve(id, { kind: 'write', operations: [restock] })
  history.heal()
  for (const site of history.sites) {
    expect(site.read('stock', counter)).toBe(1)
    expect(site.all()).toMatchObject([{ state: 'closed', decisions: [{ choice: { operations: [restock] } }] }])
    expect(site.write('stock', counter, 'incr', { by: 1 })).toBe(true)
  }
})

test('[M5] operations may delete entries, and different concurrent ones contradict each other', () => {
  const [history, left, right, third, id] = clash()
  left.resolve(id, { kind: 'write', operations: [{ key: 'k', op: 'delete' }] })
  right.resolve(id, { kind: 'write', operations: [{ key: 'k', type: 'record', op: 'set', fields: { a: 7 } }] })
  history.heal()
  expect(third.open()).toMatchObject([{ id, contradictory: true }])
  third.resolve(id, { kind: 'write', operations: [{ key: 'k', op: 'delete' }] })
  history.heal()
  for (const site of history.sites) expect([site.open(), site.read('k', record)]).toEqual([[], {}])
})

test('[M6] equal concurrent decisions contradict each other if their operations are not idempotent', () => {
  const [history, left, right, third] = begin({
    rule: { rule: 'bound', keys: ['stock'], min: 0 },
    before: (site) => void site.write('stock', counter, 'incr', { by: 3 }),
  })
  for (const site of [left, right]) site.write('stock', counter, 'incr', { by: -2 })
  history.heal()
  const [id] = third.ids() as [string]
  const restock = { key: 'stock', type: 'counter', op: 'incr', by: 1 }
  for (const site of [left, right]) site.resolve(id, { kind: 'write', operations: [restock] })
  history.heal()
  expect(third.read('stock', counter)).toBe(1)
  expect(third.open()).toMatchObject([{ id, contradictory: true }])
  third.resolve(id, { kind: 'write', operations: [{ ...restock, by: -1 }] })
  history.heal()
  expect([left.read('stock', counter), left.open()]).toEqual([0, []])
})

test.each([
  ['field', (site: Site): void => lease('right')(site)],
  ['delete', remove('lease')],
] as const)('[M5] a picked value keeps its expiry (%s)', (rule, other) => {
  const [history, left, right, third] = begin({ rule: { rule }, before: lease('before') })
  lease('left')(left)
  other(right)
  history.heal()
  const [{ id, branches }] = third.all() as [Conflict]
  third.resolve(id, { kind: 'pick', branch: branches.find(({ agent }) => agent === 'agent-a')?.dot as Dot })
  const [standing, ...others] = third.space.entry('lease').siblings()
  expect(others).toEqual([])
  expect(standing?.expires).toBeGreaterThan(0)
})

test('[M5] equal decisions on the conflicts of two rules write the value once', () => {
  const history = new History(3)
  const [left, right, third] = history.sites as [Site, Site, Site]
  third.declare([{ rule: 'field' }, { rule: 'exclusive', values: [['done', 'cancelled']], field: 'status' }])
  history.heal()
  set('k', { status: 'done' })(left)
  set('k', { status: 'cancelled' })(right)
  history.heal()
  for (const { id, branches } of third.open()) third.resolve(id, { kind: 'pick', branch: branches[0]?.dot as Dot })
  history.heal()
  expect([third.all().length, third.open()]).toEqual([2, []])
  expect(record.read(left.space.entry('k').cells(record.id))).toEqual({ value: { status: 'done' }, concurrent: [] })
})

test.each([
  ['overwritten', true],
  ['written concurrently', false],
])('[M5] picking a receipt that was %s also keeps the amount that belongs to it', (_, isSequential) => {
  const history = new History(2)
  const [left, right] = history.sites as [Site, Site]
  left.declare([{ rule: 'effect', receipt: 'receipt' }])
  history.heal()
  left.write('refund', record, 'set', { fields: { receipt: 're_51', amount: 10, note: 'late' } }, 'ada')
  if (isSequential) history.heal()
  right.write('refund', record, 'set', { fields: { receipt: 're_77', amount: 99 } }, 'cyd')
  history.heal()
  const [{ id, branches }] = left.open() as [Conflict]
  left.resolve(id, { kind: 'pick', branch: branches[0]?.dot as Dot })
  const reading = record.read(left.space.entry('refund').cells(record.id))
  expect(reading).toEqual({ value: { receipt: 're_51', amount: 10, note: 'late' }, concurrent: [] })
})

test('[M5] dismissing a conflict requires a reason', () => {
  const [, left, , , id] = clash()
  const { revision } = left.all()[0] as Conflict
  const dismiss = (reason: string | undefined): string =>
    left.conflicts.cases(left.space).resolve(id, { choice: { kind: 'dismiss' }, revision, agent: 'p', reason }, 0)
      .result
  for (const reason of [undefined, '', ' ']) {
    expect(() => dismiss(reason)).toThrow(expect.objectContaining({ code: 'invalid_argument' }))
  }
  expect(dismiss('two orders')).toBe('closed')
})

test('[M5] picking an update restores the whole deleted entry', () => {
  for (const first of [0, 1, 2]) {
    const [history, left, right, third] = begin({
      rule: { rule: 'delete' },
      before: (site) => {
        set('m', { text: 'old', tags: 'x', by: { name: 'ada' } })(site)
        set('m', { tags: 'y' })(site)
      },
    })
    remove('m')(left)
    set('m', { text: 'new' })(right)
    // Let each site write the case in turn: it may or may not have held the entry's values when the deletion arrived.
    const writer = history.sites[first] as Site
    for (const site of [left, right]) writer.pullAll(site)
    for (let second = 0; second < 30; second++, history.nowMs += 1_000) writer.due()
    expect(writer.conflicts.cases(writer.space).isRecorded(writer.ids()[0] as string)).toBe(true)
    history.heal()
    const [{ id, branches, differences }] = third.all() as [Conflict]
    expect(differences).toMatchObject([
      { path: null },
      { path: ['text'], before: [{ value: 'old' }] },
      { path: ['by', 'name'], before: [{ value: 'ada' }], branches: [{ act: 'delete' }] },
      { path: ['tags'], before: [{ value: 'y' }], branches: [{ act: 'delete' }] },
    ])
    const update = branches.find(({ agent }) => agent === 'agent-b') as Conflict['branches'][number]
    third.resolve(id, { kind: 'pick', branch: update.dot })
    history.heal()
    for (const site of history.sites) {
      expect(site.read('m', record)).toEqual({ text: 'new', tags: 'y', by: { name: 'ada' } })
      expect(site.open()).toEqual([])
    }
  }
})

test('[M5] restoring an entry includes items and elements, but replaces nothing that was written since', () => {
  const [history, left, right, third] = begin({
    rule: { rule: 'delete' },
    before: (site) => {
      site.write('log', log, 'append', { values: ['one', 'two'] })
      site.write('set', elements, 'add', { values: ['a', 'b'] })
      set('m', { text: 'old', tags: 'x', by: 'ada' })(site)
    },
  })
  for (const key of ['log', 'set', 'm']) remove(key)(left)
  right.write('log', log, 'append', { values: ['three'] })
  right.write('set', elements, 'add', { values: ['c'] })
  set('m', { text: 'new' })(right)
  history.heal()
  set('m', { tags: 'z' })(third)
  for (const { id, branches } of third.open()) {
    const update = branches.find(({ agent }) => agent === 'agent-b') as Conflict['branches'][number]
    third.resolve(id, { kind: 'pick', branch: update.dot })
  }
  history.heal()
  expect(left.read('log', log)).toMatchObject(['one', 'two', 'three'])
  expect(left.read('set', elements)).toEqual(['a', 'b', 'c'])
  expect(left.read('m', record)).toEqual({ text: 'new', tags: 'z', by: 'ada' })
})

test('[M6] picking one of two receipts raises no new conflict', () => {
  const rule = { rule: 'effect', prefix: 'refund-', receipt: 'receipt' } as const
  const [history, left, , third] = begin({ rule })
  left.write('refund-1', record, 'set', { fields: { receipt: 're_1' } }, 'ada')
  left.write('refund-1', record, 'set', { fields: { receipt: 're_2' } }, 'ben')
  history.heal()
  const [{ id, branches }] = third.open() as [Conflict]
  third.resolve(id, { kind: 'pick', branch: (branches[0] as Conflict['branches'][number]).dot })
  history.heal()
  for (const site of history.sites) {
    expect(site.all()).toMatchObject([{ state: 'closed', branches: [{ agent: 'ada' }, { agent: 'ben' }] }])
    expect(site.read('refund-1', record)).toEqual({ receipt: 're_1' })
  }
})

test('[M6] picking a result raises no fence or stale conflict', () => {
  const [history, left, right, third] = begin({ rule: { rule: 'field' } })
  third.declare(
    [
      { rule: 'field', prefix: 'result-' },
      { rule: 'fence', field: 'under' },
      { rule: 'stale', field: 'basedOn' },
    ],
    2,
  )
  set('plan-1', { state: 'go' })(third)
  third.write('task-1', claim, 'acquire', { ttlMs: 1_000 })
  history.heal()
  const version = versionOf(new Map([[third.replica.origin, third.space.vector.get(third.replica.origin) ?? 0]]))
  set('result-1', { under: { 'task-1': 1 }, basedOn: { 'plan-1': version } })(left)
  set('result-1', { under: { 'task-1': 2 }, basedOn: { 'plan-1': 'none' } })(right)
  history.heal()
  third.write('task-1', claim, 'release', { fence: 1 })
  third.write('task-1', claim, 'acquire', { ttlMs: 1_000 })
  set('plan-1', { state: 'stop' })(third)
  for (const { id, branches } of third.open()) {
    third.resolve(id, { kind: 'pick', branch: (branches[0] as Conflict['branches'][number]).dot })
  }
  history.heal()
  expect(third.read('result-1', record)).toEqual({ under: { 'task-1': 1 }, basedOn: { 'plan-1': version } })
  for (const site of history.sites) {
    expect(site.all().map(({ rule, state }) => [rule, state])).toEqual([['field', 'closed']])
  }
})

test('[M5] the deleted values survive a restart of the only node that saw them', () => {
  const [history, left, right, third] = begin({
    rule: { rule: 'delete' },
    before: set('m', { text: 'old', tags: 'x' }),
  })
  third.isDown = true
  remove('m')(left)
  set('m', { text: 'new' })(right)
  right.pullAll(left)
  right.restart()
  left.pullAll(right)
  for (let second = 0; second < 30; second++, history.nowMs += 1_000) left.due()
  const [{ id, branches }] = left.all() as [Conflict]
  expect(left.conflicts.cases(left.space).isRecorded(id)).toBe(true)
  history.heal()
  const update = branches.find(({ agent }) => agent === 'agent-b')
  left.resolve(id, { kind: 'pick', branch: update?.dot as Dot })
  expect(left.read('m', record)).toEqual({ text: 'new', tags: 'x' })
})
