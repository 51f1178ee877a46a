/** A conflict that an ordinary write ends is recorded like a decision, or stays if a person must decide it. */
import { describe, expect, test } from 'vitest'
import {
  begin,
  remove,
  set,
  setExpiring,
  syncMethods,
  unset,
  type History,
  type InitialState,
  type Site,
} from '../../../test/support/conflicts/conflicts.test-kit.ts'
import { pathOf } from '../../crdt/cell-model-and-merge.ts'
import { cellKey } from '../../crdt/change-set.ts'
import { record } from '../../crdt/types/record.ts'
import { beginPurge } from '../../replica/erasure/purge.ts'
import { ConflictRecord } from '../record/conflict-record.ts'
import { conflictRowRanges } from '../replica-conflict-manager.ts'
import { recordKey } from '../system-keys.ts'
import type { Conflict } from './evidence.ts'

const forPerson: InitialState = { rule: { rule: 'field', needsPerson: true } }

/** The third site lists a conflict between values that the other two have not exchanged. */
function seenByThird(initial: InitialState = {}, first: unknown = 1): [History, Site, Site, Site] {
  const [history, left, right, third] = begin({ ...initial, before: set('k', { title: 't' }) })
  set('k', { a: first })(left)
  set('k', { a: 2 })(right)
  for (const site of [left, right]) third.pullAll(site)
  third.only()
  return [history, left, right, third]
}

const valuesOf = ({ sides }: Conflict): unknown[] => sides.flatMap(({ values }) => values.map(({ value }) => value))

describe.each([
  ['deletes the entry', remove('k')],
  ['removes the field', unset('k', 'a')],
])('a write that %s', (_, end) => {
  test('[M85] is recorded once, with its author and the values that lost', () => {
    const long = 'x'.repeat(1_000)
    const [history, left] = seenByThird({}, long)
    history.heal()
    for (const site of history.sites) site.prune()
    end(left)
    history.heal()
    const [ended] = history.agreed() as [Conflict]
    expect(ended).toMatchObject({ state: 'closed', decisions: [{ agent: 'agent-a', choice: { kind: 'write' } }] })
    expect(valuesOf(ended)).toEqual([long, 2])
    for (const site of history.sites) expect(site.events.map(({ change }) => change)).toEqual(['opened', 'closed'])
  })

  test('[M85] is rejected if a person must decide', () => {
    const [history, left] = seenByThird(forPerson)
    history.heal()
    end(left)
    expect(left.rejection).toMatchObject({ code: 'entry_held', details: { key: 'k', conflict: left.only().id } })
    left.pick('agent-a')
    end(left)
    expect(left.rejection).toBeUndefined()
  })
})

describe.each(syncMethods)('a side that is withdrawn on a node without the conflict, and arrives %s', (way, meet) => {
  test.each([
    ['agrees', set('k', { a: 1 })],
    ['removes its value', unset('k', 'a')],
  ])("[M85] does not end a person's conflict if it %s", (_, withdraw) => {
    const [history, , right, third] = seenByThird(forPerson)
    withdraw(right)
    meet(history)
    expect(valuesOf(history.agreed()[0] as Conflict), way).toEqual(expect.arrayContaining([1, 2]))
    set('k', { title: 'still in use' })(right)
    history.heal()
    expect(third.resolve(third.only().id, { kind: 'write', value: 2 })).toBe('closed')
    history.heal()
    expect([right.read('k', record), right.open()]).toEqual([{ a: 2, title: 'still in use' }, []])
  })
})

test('[M85] a value that the record keeps for a person is shown, and must be written instead of picked', () => {
  const [history, left, right, third] = seenByThird(forPerson)
  unset('k', 'a')(right)
  history.heal()
  const { id, advice, sides } = third.only()
  expect(advice).toMatch(/a person must still decide\. No side can be picked/)
  expect(sides).toMatchObject([1, 2].map((value) => ({ canPick: false, values: [{ value }] })))
  expect(third.resolve(id, { kind: 'write', value: 2 })).toBe('closed')
  history.heal()
  expect([left.read('k', record), left.open()]).toEqual([{ a: 2, title: 't' }, []])
})

test.each([
  ['was shown to a caller', (site: Site) => void site.only(), 1],
  ['was open for a minute', (_: Site, history: History) => void (history.nowMs += 60_000), 1],
  ['a catch-up only passed through', () => undefined, 0],
])('[M85] the withdrawal of a side from a conflict that %s', (_, meanwhile, recorded) => {
  const [history, left, right] = begin()
  set('k', { a: 1 })(left)
  for (const a of [2, 1]) set('k', { a })(right)
  left.pullFrom(right, right.replica.origin, 1)
  meanwhile(left, history)
  history.heal()
  expect(history.agreed().flatMap(({ decisions }) => decisions.map(({ agent }) => agent))).toEqual(
    Array(recorded).fill('agent-b'),
  )
})

test('[M85] the expiry of a disputed value is recorded as such', () => {
  const [history, left, right] = begin()
  setExpiring('k', { a: 1 })(left)
  set('k', { a: 2 })(right)
  history.heal()
  const name = cellKey(record.id, pathOf(['a']))
  const [dot] = left.space.entry('k').at(name)
  history.nowMs += 61_000
  left.replica.expire(left.space, [{ key: 'k', name, dot: dot! }], history.nowMs)
  history.heal()
  expect(history.agreed()).toMatchObject([{ decisions: [{ agent: 'skein', reason: 'a disputed value has expired' }] }])
})

test("[M85] the repair of an invariant leaves a person's conflict open, until its rule is withdrawn", () => {
  const [history, left, right] = begin({ rule: { rule: 'unique', field: 'mail', needsPerson: true } })
  for (const site of [left, right]) set(site.node, { mail: 'a@x' })(site)
  history.heal()
  remove(left.node)(left)
  history.heal()
  expect([left.rejection, valuesOf(right.only())]).toEqual([undefined, ['a@x', 'a@x']])
  left.declare([], 2)
  history.heal()
  expect(history.agreed()).toEqual([])
})

test('[PU5] a purge records no value of the conflict that it ends', () => {
  const [history, left] = seenByThird(forPerson)
  history.heal()
  beginPurge(left.replica, left.space, 'k', [], { nowMs: ++history.nowMs, agent: 'operator', reason: undefined })
  history.heal()
  expect(history.sites.flatMap((site) => site.recordIds())).toEqual([])
})

test('[PU5] a purge removes the record of an ending that another node has written concurrently', () => {
  const [history, left, right] = seenByThird()
  history.heal()
  const { id } = right.only()
  remove('k')(left)
  right.pullFrom(left, left.replica.origin, 1)
  beginPurge(left.replica, left.space, 'k', [recordKey(id)], {
    nowMs: ++history.nowMs,
    agent: 'ops',
    reason: undefined,
  })
  history.heal()
  expect(history.agreed()).toEqual([])
})

test('[M85] the end of a conflict that has opened again after a pick is recorded too', () => {
  const [history, , right, third] = seenByThird()
  third.pick('agent-a')
  set('k', { a: 3 })(right)
  history.heal()
  third.only()
  remove('k')(third)
  history.heal()
  expect(history.agreed()[0]?.decisions.map(({ choice }) => choice.kind)).toEqual(['pick', 'write'])
})

describe('a node that crashes', () => {
  const withdrawn = { state: 'closed', decisions: [{ agent: 'agent-b' }] }

  test('[M85] after it has stored the write that ends a conflict still records that', () => {
    const [, , right, third] = seenByThird()
    unset('k', 'a')(right)
    third.isPaused = true
    third.pullAll(right)
    third.restart()
    third.prune()
    third.restart()
    third.isPaused = false
    expect(third.all()).toMatchObject([withdrawn])
    expect(valuesOf(third.all()[0] as Conflict)).toEqual([1, 2])
    third.restart()
    expect(third.all()).toMatchObject([withdrawn])
  })

  test('[M85] records a write that ends a conflict before it has evaluated that again', () => {
    const [, , right, third] = seenByThird()
    unset('k', 'a')(right)
    third.isPaused = true
    third.restart()
    third.pullAll(right)
    third.isPaused = false
    expect(third.all()).toMatchObject([withdrawn])
  })

  test('[M85] finds again in the redo log what it has listed since its last checkpoint', () => {
    const [, left, right, third] = seenByThird()
    third.commit()
    set('k', { b: 3 })(left)
    set('k', { b: 4 })(right)
    for (const site of [left, right]) third.pullAll(site)
    expect(third.replica.redo.isBlocked).toBe(false)
    third.isPaused = true
    third.restart(third.replica.redo.take()?.slice())
    unset('k', 'a', 'b')(right)
    third.pullAll(right)
    third.isPaused = false
    expect(valuesOf(third.all()[0] as Conflict)).toEqual([1, 3, 2, 4])
  })

  test("[M85] after it has merged a snapshot keeps a person's conflict open", () => {
    const [, , right, third] = seenByThird(forPerson)
    unset('k', 'a')(right)
    third.isPaused = true
    third.merge(right)
    third.isPaused = false
    third.restart()
    expect(valuesOf(third.only())).toEqual([1, 2])
  })

  test('[PU5] has not stored the listed values of a purged entry', () => {
    const [history, , , third] = seenByThird({}, 'a secret')
    const hasSecret = (): boolean => {
      third.commit()
      const rows = conflictRowRanges.flatMap((range) => third.rows.list(range))
      return rows.some(([, value]) => Buffer.from(value).includes('a secret'))
    }
    expect(hasSecret()).toBe(true)
    third.isPaused = true
    third.restart()
    beginPurge(third.replica, third.space, 'k', [], { nowMs: ++history.nowMs, agent: 'operator', reason: undefined })
    expect(hasSecret()).toBe(false)
  })
})

test.each([
  ['another rule', [[{ rule: 'unique', field: 'mail' }], 1], [{ state: 'closed' }]],
  ['that the last write wins', [[], 1, { lastWriteWins: ['a'] }], []],
] as const)('[M85] a snapshot that ends a conflict, and declares %s', (_, [rules, version, options], recorded) => {
  const [, , right, third] = seenByThird()
  unset('k', 'a')(right)
  right.declare(rules, version, options)
  third.merge(right)
  expect(third.all()).toMatchObject(recorded)
})

test.each([
  ['concurrently', 1],
  ['after the other', Infinity],
])('[M85] of two nodes that have listed different fields, each records its own %s', (_, deltas) => {
  const [history, left, right, third] = begin({ before: set('k', { title: 't' }) })
  set('k', { a: 1 })(left)
  set('k', { a: 2 })(right)
  left.pullAll(right)
  left.only()
  set('k', { b: 3 })(left)
  set('k', { b: 4 })(third)
  third.pullAll(left)
  third.only()
  remove('k')(left)
  third.isPaused = deltas > 1
  third.pullFrom(left, left.replica.origin, deltas)
  third.isPaused = false
  third.step()
  history.exchange()
  const { decisions } = ConflictRecord.read(left.space, left.recordIds()[0] as string)
  const values = decisions.flatMap(({ reasons }) => reasons.flatMap(({ cited }) => cited))
  expect(new Set(values.map(({ value }) => value?.[0]))).toEqual(new Set([1, 2, 3, 4]))
})

test('[M85] a conflict that reopens with the same values is recorded again when another write ends it', () => {
  const [history, left, right, third] = begin({ before: set('k', { title: 't' }) })
  remove('k')(left)
  set('k', { a: 1 })(right)
  for (const site of [left, right]) third.pullAll(site)
  const { id } = third.only()
  // The site that has not seen the update creates the entry again, which ends the conflict, and then deletes it again.
  for (const write of [set('k', { b: 2 }), remove('k')]) {
    history.nowMs += 1_000
    write(left)
    third.pullAll(left)
    third.settle()
  }
  expect(third.only().decisions.map(({ agent }) => agent)).toEqual(['agent-a'])
  history.nowMs += 1_000
  remove('k')(third)
  history.heal()
  expect(history.agreed()).toMatchObject([
    { id, state: 'closed', decisions: [{ agent: 'agent-a' }, { agent: 'agent-c' }] },
  ])
})

test("[M139] a pick that leaves a field open does not let a write end a person's conflict about it", () => {
  const [history, left, right, third] = seenByThird(forPerson)
  unset('k', 'a')(left)
  history.heal()
  // The record reports the first collision in `a`. Two others now collide there, and the first two in `b`.
  left.write('k', record, 'set', { fields: { a: 3 } }, 'cyd')
  right.write('k', record, 'set', { fields: { a: 4 } }, 'dee')
  set('k', { b: 1 })(left)
  set('k', { b: 2 })(right)
  for (const site of [left, right]) third.pullAll(site)
  expect(third.pick('agent-a')).toBe('open')
  expect(left.write('k', record, 'unset', { paths: ['a'] })).toBe(true)
  history.heal()
  const { needsPerson, sides } = third.only()
  expect(needsPerson).toBe(true)
  expect(sides.flatMap(({ values }) => values.map(({ value }) => value))).toEqual(expect.arrayContaining([3, 4]))
})

test('[M85] a sum that one catch-up breaks and repairs twice has both endings recorded', () => {
  const [history, left, right, third] = begin({
    rule: { rule: 'bound', prefix: 'k', field: 'n', together: true, max: 4 },
  })
  set('k1', { n: 3 })(left)
  set('k2', { n: 3 })(right)
  for (const site of [right, third]) site.pullAll(left)
  // The third site lacks the second record, so all of its writes are within the bound there.
  for (const n of [1, 3, 0]) set('k1', { n })(third)
  for (const isViolated of [true, false, true]) {
    expect(right.open()).toHaveLength(isViolated ? 1 : 0)
    right.pullFrom(third, third.replica.origin, 1)
    right.settle()
  }
  history.heal()
  expect(history.agreed()).toMatchObject([{ state: 'closed', decisions: [{ agent: 'agent-c' }, { agent: 'agent-c' }] }])
})
