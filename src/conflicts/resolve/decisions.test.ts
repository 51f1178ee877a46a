/** What a decision requires, what it may write, and how it merges with writes and decisions that it had not seen. */
import { describe, expect, test } from 'vitest'
import {
  begin,
  clash,
  set,
  unset,
  type History,
  type Site,
} from '../../../test/support/conflicts/conflicts.test-kit.ts'
import { counter } from '../../crdt/types/counter.ts'
import { record } from '../../crdt/types/record.ts'
import type { Choice } from '../record/choice.ts'
import type { Conflict } from './evidence.ts'

const failure = (code: string): unknown => expect.objectContaining({ code })
const restock = { key: 'stock', type: 'counter', op: 'incr', by: 2 }

/** Two sites have each sold two of three items. */
function oversold(): [History, Site, Site, Site] {
  const [history, left, right, third] = begin({
    rule: { rule: 'bound', keys: ['stock'], min: 0 },
    before: (site) => void site.write('stock', counter, 'incr', { by: 3 }),
  })
  for (const site of [left, right]) site.write('stock', counter, 'incr', { by: -2 })
  history.heal()
  return [history, left, right, third]
}

test('[M5] a decision applies to one revision, and repeating it has no effect', () => {
  const [history, left, right, , id] = clash()
  const decide = (choice: Choice, revision: string): boolean =>
    left.layer.decisions.resolve(id, { choice, revision, agent: 'p', reason: 'why' }, ++history.nowMs).dot !== undefined
  const outdated = left.only().revision
  set('k', { a: 3, other: 1 })(left)
  expect(() => decide({ kind: 'write', value: 9 }, outdated)).toThrow(failure('version_mismatch'))
  const { revision } = left.only()
  expect([1, 2].map(() => decide({ kind: 'write', value: 9 }, revision))).toEqual([true, false])
  expect(() => decide({ kind: 'dismiss' }, revision)).toThrow(failure('conflict_closed'))
  history.heal()
  expect(record.read(right.space.entry('k').cells(record.id))).toEqual({ value: { a: 9, other: 1 }, concurrent: [] })
  expect(right.open()).toEqual([])
})

test('[M5] invalid decisions are rejected and change nothing', () => {
  const [history, left, , , id] = clash()
  const { length } = history.written
  const invalid: unknown[] = [
    { kind: 'win' },
    { kind: 'pick' },
    { kind: 'pick', side: 'nobody' },
    { kind: 'pick', side: 'deletion' },
    { kind: 'keep-both', side: 'agent-a' },
    { kind: 'write' },
    { kind: 'write', value: { nested: 1 } },
    { kind: 'compensate' },
    { kind: 'dismiss', value: 1 },
  ]
  for (const choice of invalid)
    expect(() => left.resolve(id, choice as Choice), JSON.stringify(choice)).toThrow(failure('invalid_argument'))
  for (const reason of ['', ' '])
    expect(() => left.resolve(id, { kind: 'dismiss' }, reason)).toThrow('requires a reason')
  expect(history.written).toHaveLength(length)
})

test('[M5] the operations of a decision change held entries in the same delta', () => {
  const [history, , , third] = oversold()
  const { id, sides, canWriteValue } = third.only()
  expect([sides.some(({ canPick }) => canPick), canWriteValue]).toEqual([false, false])
  expect(third.write('stock', counter, 'incr', { by: -1 })).toBe(false)
  expect(third.rejection?.code).toBe('entry_held')
  const invalid: readonly unknown[] = [
    [],
    restock,
    [null],
    [{ ...restock, key: 'another' }],
    [{ ...restock, ifMatch: '*' }],
    [{ ...restock, type: 'stock' }],
    [{ ...restock, op: 'toString' }],
    [{ key: 'stock', op: 'incr' }],
    [restock, { ...restock, by: 'two' }],
  ]
  for (const operations of invalid) {
    const choice = { kind: 'write', operations } as Choice
    expect(() => third.resolve(id, choice), JSON.stringify(operations)).toThrow(failure('invalid_argument'))
  }
  expect(() => third.resolve(id, { kind: 'write', value: 1, operations: [restock] })).toThrow(/exactly one of/)
  expect(third.read('stock', counter)).toBe(-1)
  third.resolve(id, { kind: 'write', operations: [restock] })
  history.heal()
  for (const site of history.sites) {
    expect(site.read('stock', counter)).toBe(1)
    expect(site.all()).toMatchObject([{ state: 'closed', decisions: [{ choice: { operations: [restock] } }] }])
    expect(site.write('stock', counter, 'incr', { by: 1 })).toBe(true)
  }
})

test('[M5] a write that leaves a violation leaves the conflict open, and one that worsens it is rejected', () => {
  const [, site] = oversold()
  const { id } = site.only()
  const add = (by: number): string => site.resolve(id, { kind: 'write', operations: [{ ...restock, by }] })
  expect(() => add(-1)).toThrow(failure('constraint_violation'))
  expect([add(0), site.all()[0]?.decisions.length, add(1)]).toEqual(['open', 1, 'closed'])
})

describe("a decision on a person's conflict whose field another node removes", () => {
  const correction: Choice = { kind: 'write', value: 9 }
  /** Returns the site that has the conflict, and a function that makes it receive the removal. */
  function removedElsewhere(): [History, Site, () => void] {
    const [history, left, right, third] = begin({
      rule: { rule: 'field', needsPerson: true },
      before: set('k', { name: 'x' }),
    })
    set('k', { a: 1 })(left)
    set('k', { a: 2 })(right)
    for (const site of [left, right]) third.pullAll(site)
    for (const site of [left, right]) unset('k', 'a')(site)
    return [history, third, () => [left, right].forEach((site) => third.pullAll(site))]
  }
  const decide = (history: History, site: Site, { id, revision }: Conflict, choice: Choice): unknown =>
    site.layer.decisions.resolve(id, { choice, revision, agent: 'p', reason: 'why' }, ++history.nowMs)

  test('[M5] is stale if the decider was not shown the removal', () => {
    const [history, site, receiveRemoval] = removedElsewhere()
    const shown = site.only()
    receiveRemoval()
    for (const choice of [correction, { kind: 'pick', side: 'agent-a' } as const])
      expect(() => decide(history, site, shown, choice)).toThrow(failure('version_mismatch'))
  })

  test('[M5] is accepted if the decider was, although another field has been added since', () => {
    const [history, site, receiveRemoval] = removedElsewhere()
    site.only()
    receiveRemoval()
    const shown = site.only()
    set('k', { updatedAt: 1 })(site)
    decide(history, site, shown, correction)
    expect([site.read('k', record), site.open()]).toEqual([{ name: 'x', a: 9, updatedAt: 1 }, []])
  })
})

test('[M5] a write of an object over a value that hides another is one more side, which further writes continue', () => {
  const [history, left, right, third] = begin()
  set('k', { place: { city: 'Rome', zip: 1 } })(left)
  set('k', { place: 'home' })(right)
  history.heal()
  const keepBoth = ({ id, revision }: Conflict): unknown =>
    third.layer.decisions.resolve(
      id,
      { choice: { kind: 'keep-both' }, revision, agent: 'p', reason: 'why' },
      ++history.nowMs,
    )
  const first = third.only()
  set('k', { place: { city: 'Oslo' } })(third)
  expect(() => keepBoth(first)).toThrow(failure('version_mismatch'))
  const second = third.only()
  expect(second.sides.map(({ name }) => name)).toEqual(['agent-a', 'agent-b', 'agent-c'])
  set('k', { place: { city: 'Bern' } })(third)
  keepBoth(second)
  expect(third.open()).toEqual([])
})

test('the fields of a later object are no conflict with each other after a concurrent pick', () => {
  const [history, left, right, third] = begin()
  set('k', { place: 'home' })(left)
  set('k', { place: 'work' })(right)
  history.heal()
  left.pick('agent-b')
  set('k', { place: { city: 'Oslo', zip: 2 } })(third)
  history.heal()
  expect(third.open()).toEqual([])
})

describe('a write that the decision had not seen', () => {
  test.each<Choice>([
    { kind: 'write', value: 4 },
    { kind: 'pick', side: 'agent-a' },
    { kind: 'keep-both' },
    { kind: 'dismiss' },
  ])('[M6] is kept, and reopens a conflict that was decided with $kind', (choice) => {
    const [history, left, right, third] = begin()
    for (const site of history.sites) set('k', { a: site.number })(site)
    left.pullAll(right)
    const { id } = left.only()
    expect(left.resolve(id, choice)).toBe('closed')
    history.heal()
    expect(history.agreed()).toMatchObject([{ id, state: 'open', contradictory: false }])
    expect(third.only().sides).toContainEqual(expect.objectContaining({ name: 'agent-c' }))
    third.resolve(id, { kind: 'keep-both' })
    history.heal()
    expect(history.agreed()).toMatchObject([{ state: 'closed' }])
  })

  test('[M6] does not reopen the conflict if it changes another field, nor do restarts and snapshots', () => {
    const [history, left, right, third, id] = clash()
    set('k', { other: 1 })(right)
    left.resolve(id, { kind: 'keep-both' })
    third.merge(left)
    history.heal()
    for (const site of history.sites) site.restart()
    expect(history.agreed()).toMatchObject([{ state: 'closed' }])
  })
})

describe('concurrent decisions', () => {
  const write = (value: number): Choice => ({ kind: 'write', value })

  test.each<Choice>([write(3), { kind: 'pick', side: 'agent-a' }, { kind: 'keep-both' }])(
    '[M6] close the conflict if both are the same $kind',
    (choice) => {
      const [history, left, right, , id] = clash()
      for (const site of [left, right]) site.resolve(id, choice)
      history.heal()
      expect(history.agreed()).toMatchObject([{ state: 'closed', decisions: { length: 2 } }])
    },
  )

  test.each<[Choice, Choice]>([
    [{ kind: 'pick', side: 'agent-a' }, { kind: 'dismiss' }],
    [write(3), write(4)],
    [write(3), { kind: 'keep-both' }],
  ])('[M6] %j and %j open the conflict again', (first, second) => {
    const [history, left, right, third, id] = clash()
    left.resolve(id, first)
    right.resolve(id, second)
    history.heal()
    expect(history.agreed()).toMatchObject([{ state: 'open', contradictory: true }])
    expect(third.resolve(id, { kind: 'write', operations: [{ key: 'k', op: 'delete' }] })).toBe('closed')
  })
})
