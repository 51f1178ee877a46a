/** Agents go on writing to an entry that is in conflict. */
import { describe, expect, test } from 'vitest'
import {
  begin,
  clash,
  remove,
  set,
  setExpiring,
  unset,
  type Site,
} from '../../../test/support/conflicts/conflicts.test-kit.ts'
import { limits } from '../../base/limits.ts'
import { pathOf } from '../../crdt/cell-model-and-merge.ts'
import { cellKey } from '../../crdt/change-set.ts'
import { notesTypeId } from '../../crdt/crdt-type-interface.ts'
import { record } from '../../crdt/types/record.ts'
import { register } from '../../crdt/types/register.ts'
import type { Choice } from '../record/choice.ts'
import { choiceFor } from '../resolve/bulk-choice.ts'

const stale = expect.objectContaining({ code: 'version_mismatch' }) as Error

function decide(site: Site, revision: string, choice: Choice): void {
  site.layer.decisions.resolve(site.only().id, { choice, revision, agent: 'pat', reason: 'why' }, 1_800_000_100_000)
}

describe('a later write', () => {
  test.each([1, 2, 3])('[M84] of the value %i leaves the conflict open, with the sides that collided', (a) => {
    const [history, left, , third] = clash()
    for (const value of [4, a]) set('k', { a: value })(third)
    history.heal()
    expect(left.read('k', record)).toEqual({ a })
    expect(history.agreed()).toMatchObject([
      {
        summary: 'agent-a and agent-b set a of k to different values.',
        advice: expect.stringContaining('written by agent-c.') as string,
        sides: [
          { name: 'agent-a', values: [{ value: 1 }], discards: [{ value: a, agent: 'agent-c' }] },
          { name: 'agent-b', values: [{ value: a, agent: 'agent-c', original: { value: 2 } }] },
        ],
      },
    ])
    expect(left.events.map(({ change }) => change)).toEqual(['opened'])
  })

  test('[M84] to a register leaves its conflict open too', () => {
    const [history, left, right] = begin()
    for (const site of [left, right]) site.write('k', register, 'set', { value: site.number })
    history.heal()
    left.write('k', register, 'set', { value: 0 })
    expect(left.only().sides).toMatchObject([{ values: [{ value: 0 }] }, { values: [{ original: { value: 1 } }] }])
  })

  test('[M84] that would expire before a hidden value removes it, and ends the conflict on record', () => {
    const [history, left, right] = clash()
    setExpiring('k', { a: 3 })(left)
    history.heal()
    expect(right.siblings('k', record, pathOf(['a']))).toBe(1)
    const sides = [{ values: [{ value: 1 }] }, { values: [{ value: 2 }] }]
    expect(history.agreed()).toMatchObject([{ state: 'closed', sides, decisions: [{ agent: 'agent-a' }] }])
  })

  test('[M84] that would expire before a hidden value is rejected if a person must decide', () => {
    const [history, left, right] = begin({ rule: { rule: 'field', needsPerson: true } })
    for (const site of [left, right]) set('k', { a: site.number })(site)
    history.heal()
    setExpiring('k', { a: 3 })(left)
    expect([left.rejection?.code, left.read('k', record)]).toEqual(['entry_held', { a: 1 }])
  })

  test('[M84] that outlives the hidden value leaves the conflict open, and a pick keeps the lifetime of that value', () => {
    const [history, left, right] = begin()
    for (const site of [left, right]) setExpiring('k', { a: site.number })(site)
    history.heal()
    const cell = (): unknown => left.space.entry('k').at(cellKey(record.id, pathOf(['a'])))
    const [first] = cell() as readonly unknown[]
    setExpiring('k', { a: 3 })(left)
    expect([left.pick('agent-a'), cell()]).toEqual(['closed', [first]])
  })

  test('[M84] keeps at most 64 hidden values, the oldest, and counts the others', { tags: 'nightly' }, () => {
    const [history, left, right] = clash()
    for (let round = 0; round < 100; round++) {
      for (const site of [left, right]) set('k', { a: `${site.number} ${round}` })(site)
      history.exchange()
    }
    set('k', { a: 'last' })(left)
    expect(left.siblings('k', record, pathOf(['a']))).toBe(limits.conflictWrites + 1)
    expect(left.only().sides.flatMap(({ values }) => values)).toHaveLength(limits.conflictWrites + 1)
    expect([...left.space.entry('k').cellsFrom(cellKey(notesTypeId, ''))].flat().length).toBeLessThan(
      limits.conflictWrites + 3,
    )
    const { droppedValues, advice, sides } = left.only()
    expect([droppedValues, sides[0]?.values[0]?.value]).toEqual([101 - limits.conflictWrites, 1])
    expect(advice).toContain('At least 37 further values')
  })

  test.each(['keep-first', 'keep-last'] as const)('[M82] is not undone by %s, as a policy or in bulk', (resolution) => {
    const [history, left, , third] = clash()
    set('k', { a: 3 })(third)
    history.heal()
    if (resolution === 'keep-first') expect(() => choiceFor(left.only(), { kind: resolution })).toThrow('would discard')
    left.declare([], 2, { policies: [{ name: 'p', resolution, rules: ['field'] }] })
    history.pass(20)
    expect([left.read('k', record), left.open().length]).toEqual([{ a: 3 }, resolution === 'keep-first' ? 1 : 0])
  })

  test('[M82] to a deleted and updated record stays on the side of the update, and is shown against the deletion', () => {
    const [history, left, right, third] = begin({ before: set('k', { a: 1, b: 1 }) })
    remove('k')(left)
    set('k', { a: 2 })(right)
    history.heal()
    const { revision } = left.only()
    set('k', { a: 3 })(third)
    history.heal()
    expect(left.only().sides).toMatchObject([{ name: 'agent-b' }, { name: 'deletion', discards: [{ value: 3 }] }])
    expect(() => choiceFor(left.only(), { kind: 'pick', side: 'deletion' })).toThrow('would discard')
    expect(() => decide(left, revision, { kind: 'pick', side: 'deletion' })).toThrow(stale)
    decide(left, revision, { kind: 'pick', side: 'agent-b' })
    expect([left.read('k', record), left.open()]).toEqual([{ a: 3 }, []])
  })
})

describe('a decision on an older revision', () => {
  const correction: Choice = { kind: 'write', entries: { k: { a: 7, b: 7 } } }
  test.each<[string, object, Choice, boolean]>([
    ['a heartbeat', { beat: 1 }, { kind: 'pick', side: 'agent-a' }, true],
    ['a heartbeat', { beat: 1 }, correction, true],
    ['a later write', { a: 3 }, { kind: 'pick', side: 'agent-b' }, true],
    ['a later write', { a: 3 }, { kind: 'dismiss' }, true],
    ['a later write', { a: 3 }, { kind: 'pick', side: 'agent-a' }, false],
    ['a later write', { a: 3 }, { kind: 'write', value: 7 }, false],
    ['a write of a corrected field', { b: 3 }, correction, false],
  ])('[M5] after %s, %j, chooses %j: accepted is %s', (_, fields, choice, isAccepted) => {
    const [history, left, right] = clash()
    set('k', { beat: 0, b: 0 })(right)
    history.heal()
    const { revision } = left.only()
    set('k', fields)(right)
    history.heal()
    if (isAccepted) decide(left, revision, choice)
    else expect(() => decide(left, revision, choice)).toThrow(stale)
    expect(left.open()).toHaveLength(isAccepted ? 0 : 1)
  })

  test('[M5] is stale once a further value is hidden, or a corrected field was removed', () => {
    const [history, left, right, third] = clash()
    set('k', { b: 0 })(left)
    const { revision } = left.only()
    left.write('k', record, 'unset', { paths: ['b'] })
    expect(() => decide(left, revision, correction)).toThrow(stale)
    for (const site of [right, third]) set('k', { a: site.node })(site)
    history.heal()
    expect(() => decide(left, revision, { kind: 'keep-both' })).toThrow(stale)
  })
})

describe('a transaction that names the present value', () => {
  const before = set('k', { status: 'open' })

  test.each(['before', 'after'])('[M83] collides with a change %s it', (order) => {
    const [history, left, right] = begin({ before })
    if (order === 'before') set('k', { status: 'solved' })(left)
    right.writeWhole('k', { status: 'open' })
    if (order === 'after') set('k', { status: 'solved' })(left)
    history.healBySnapshots()
    expect(right.read('k', record)).toEqual({ status: order === 'after' ? 'solved' : 'open' })
    const repeated = left.only().sides.find(({ name }) => name === 'agent-b')
    expect(repeated).toMatchObject({
      values: [{ value: 'open' }],
      result: [{ value: { status: 'open' } }],
    })
    expect([left.pick('agent-b'), left.read('k', record)]).toEqual(['closed', { status: 'open' }])
  })

  test('[M83] keeps its fields together if it is picked', () => {
    const [history, left, right] = begin({ before: set('k', { a: 0, b: 0 }) })
    left.writeWhole('k', { a: 1, b: 0 })
    right.writeWhole('k', { a: 0, b: 1 })
    history.heal()
    expect(left.only().summary).toMatch(/^agent-a and agent-b set a and b of k to different values/)
    expect([left.pick('agent-a'), left.read('k', record)]).toEqual(['closed', { a: 1, b: 0 }])
  })

  test('[M83] can be picked however long the value is', () => {
    const body = 'x'.repeat(100_000)
    const [history, left, right] = begin({ before: set('k', { body }) })
    left.writeWhole('k', { body })
    set('k', { body: 'y' })(right)
    history.heal()
    expect([left.pick('agent-a'), left.read('k', record)]).toEqual(['closed', { body }])
  })

  test('[M83] collides with a deletion of the record', () => {
    const [history, left, right] = begin({ before })
    remove('k')(left)
    right.writeWhole('k', { status: 'open' })
    history.heal()
    expect(history.agreed()).toMatchObject([{ state: 'open', kind: 'delete' }])
  })

  test('[M83] races with another if both have read it, and no field is in dispute', () => {
    const [history, left, right] = begin({ before })
    for (const site of [left, right]) site.writeBasedOn(['k'], 'k', { status: 'open' })
    history.heal()
    expect(history.agreed()).toMatchObject([{ reasons: [{ kind: 'race' }], sides: [{ values: [] }, { values: [] }] }])
  })

  test('[M83] does not collide with a change that has seen it', () => {
    const [history, left, right] = begin({ before })
    left.writeWhole('k', { status: 'open' })
    history.heal()
    set('k', { status: 'solved' })(right)
    history.heal()
    expect([history.agreed(), left.events]).toEqual([[], []])
  })
})

test('a write that expires keeps a hidden field of an object to which another was added', () => {
  const [history, left, right, third] = begin()
  set('k', { to: 'home' })(left)
  set('k', { to: { city: 'Oslo' } })(right)
  right.pullAll(left)
  set('k', { to: { zip: 1 } })(right)
  set('k', { to: 'work' })(third)
  history.heal()
  setExpiring('k', { to: { city: 'Rome' } })(left)
  expect(left.only().sides.flatMap(({ values }) => values.map(({ value }) => value))).toContain('Oslo')
})

test.each(['overwrite', 'remove'])(
  "nodes that lack a person's rule do not end its conflict if they %s a state",
  (how) => {
    const [history, left, right, third] = begin({ before: set('k', { name: 'x' }) })
    set('k', { status: 'done' })(left)
    set('k', { status: 'cancelled' })(right)
    history.heal()
    third.declare([{ rule: 'exclusive', field: 'status', values: [['done', 'cancelled']], needsPerson: true }])
    set('k', { status: 'done' })(left)
    third.pullAll(left)
    expect(third.only().kind).toBe('exclusive')
    if (how === 'remove') unset('k', 'status')(left)
    else set('k', { status: 'done' })(right)
    history.heal()
    expect(third.only().kind).toBe('exclusive')
  },
)
