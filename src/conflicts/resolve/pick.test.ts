/** A pick removes the rivals of one side's values, and nothing else. */
import { describe, expect, test } from 'vitest'
import {
  begin,
  clash,
  remove,
  set,
  setExpiring,
  syncMethods,
  unset,
  type History,
  type Site,
  type Work,
} from '../../../test/support/conflicts/conflicts.test-kit.ts'
import type { Value } from '../../base/encoding/value.ts'
import { limits } from '../../base/limits.ts'
import { readEntry } from '../../node/api/untyped-entry-read.ts'
import { pathOf } from '../../crdt/cell-model-and-merge.ts'
import type { CrdtType } from '../../crdt/crdt-type-interface.ts'
import { record } from '../../crdt/types/record.ts'
import { register } from '../../crdt/types/register.ts'

interface Scenario {
  readonly title: string
  readonly type?: CrdtType
  /** What the sites write, in order. */
  readonly writes: readonly Work[]
  /** What the entry reads after picking each site's agent. */
  readonly results: readonly unknown[]
}

const fields = (...all: readonly object[]): Work[] => all.map((each) => set('k', each))
const values = (...all: readonly unknown[]): Work[] =>
  all.map((value) => (site) => void site.write('k', register, 'set', { value }))

const scenarios: readonly Scenario[] = [
  {
    title: 'fields that only one side wrote',
    writes: fields({ status: 'shipped', carrier: 'DHL' }, { status: 'cancelled', refund: 30 }),
    results: ['shipped', 'cancelled'].map((status) => ({ status, carrier: 'DHL', refund: 30 })),
  },
  {
    title: 'nested fields',
    writes: fields({ to: { city: 'Rome', zip: 1 } }, { to: { city: 'Oslo', floor: 2 } }),
    results: ['Rome', 'Oslo'].map((city) => ({ to: { city, zip: 1, floor: 2 } })),
  },
  {
    title: 'a plain value and an object',
    writes: fields({ to: 'home', n: 1 }, { to: { city: 'Oslo', at: { floor: 2 } } }),
    results: [
      { to: 'home', n: 1 },
      { to: { city: 'Oslo', at: { floor: 2 } }, n: 1 },
    ],
  },
  {
    title: 'a plain value and an empty object',
    writes: fields({ to: {} }, { to: 1 }),
    results: [{ to: {} }, { to: 1 }],
  },
  { title: 'three sides', writes: fields({ a: 1 }, { a: 2 }, { a: 3 }), results: [{ a: 1 }, { a: 2 }, { a: 3 }] },
  {
    title: 'two sides that agree',
    writes: fields({ a: 1 }, { a: 1 }, { a: 3 }),
    results: [{ a: 1 }, { a: 1 }, { a: 3 }],
  },
  { title: 'a register', type: register, writes: values({ a: 1 }, { b: 2 }), results: [{ a: 1 }, { b: 2 }] },
  {
    title: 'a value that expires',
    writes: [setExpiring('k', { a: 1 }), set('k', { a: 2 })],
    results: [{ a: 1 }, { a: 2 }],
  },
]

function diverged(writes: readonly Work[]): [History, Site, Site, Site] {
  const [history, ...sites] = begin()
  for (const [at, write] of writes.entries()) write(sites[at] as Site)
  history.heal()
  return [history, ...sites]
}

function siblingsOf(site: Site, type: CrdtType): unknown[] {
  return [...site.space.entry('k').cells(type.id).all()].flatMap(([path, siblings]) =>
    siblings.map(({ origin, seq, time, agent, expires }) => [path, origin, seq, time, agent, expires]),
  )
}

describe.each(scenarios)('$title', ({ type = record, writes, results }) => {
  test('[M17] each pick gives the result that it previewed, and writes no value', () => {
    for (const [at, value] of results.entries()) {
      const [history, left, , third] = diverged(writes)
      const { sides, current } = third.only()
      const before = siblingsOf(left, type)
      expect(current).toEqual([{ key: 'k', exists: true, value: left.read('k', type) }])
      const previews = sides[at]?.result?.map(({ fromOtherSides: _marks, ...preview }) => preview)
      expect(previews).toEqual([{ key: 'k', exists: true, value }])
      expect(third.pick(sides[at]?.name ?? '')).toBe('closed')
      history.heal()
      expect(left.read('k', type)).toEqual(value)
      // The values that remain keep their author, time and expiry.
      expect(before).toEqual(expect.arrayContaining(siblingsOf(left, type)))
    }
  })

  test('[M57] after opposite picks the decisions show all values, and a correction ends the conflict', () => {
    const [history, left, right, third] = diverged(writes)
    const [first = '', last = ''] = [0, -1].map((at) => third.only().sides.at(at)?.name)
    const disputed = third.only().sides.flatMap((side) => side.values)
    left.pick(first)
    right.pick(last)
    history.heal()
    expect(history.agreed()).toMatchObject([{ state: 'open', contradictory: true }])
    const { id, decisions } = third.only()
    expect(decisions.map((decision) => new Set(decision.values))).toEqual([new Set(disputed), new Set(disputed)])
    expect(third.resolve(id, { kind: 'write', entries: { k: results.at(-1) as Value } })).toBe('closed')
    history.heal()
    expect([left.read('k', type), left.open()]).toEqual([results.at(-1), []])
  })
})

test('[M5] sides that have no concurrent values cannot be picked', () => {
  const [history, left, right] = begin({ rule: { rule: 'unique', field: 'mail' } })
  for (const site of [left, right]) set(site.node, { mail: 'a@x' })(site)
  history.heal()
  expect(left.only()).toMatchObject({ canWriteValue: false, sides: [{ canPick: false }, { canPick: false }] })
  expect(() => left.pick('agent-a')).toThrow('To pick a winner instead, give the rule the setting loser')
})

test('[M5] a pick that would violate an invariant is rejected', () => {
  const [history, left, right] = begin()
  for (const site of [left, right]) set('k', { a: site.number + 1 })(site)
  history.heal()
  left.declare([{ rule: 'bound', field: 'a', min: 2 }], 2)
  expect(() => left.pick('agent-a')).toThrow(expect.objectContaining({ code: 'constraint_violation' }))
  expect(left.pick('agent-b')).toBe('closed')
})

describe('opposite picks', () => {
  function crossed(): [History, Site, Site, Site] {
    const [history, left, right, third] = diverged(fields({ a: 1, other: 0 }, { a: 2 }))
    left.pick('agent-a')
    right.pick('agent-b')
    return [history, left, right, third]
  }

  test.each(syncMethods)('[M57] that meet %s show the older value, and open the conflict again', (_, synchronize) => {
    const [history, left] = crossed()
    const written = history.written.length
    synchronize(history)
    expect([left.read('k', record), history.written.length]).toEqual([{ a: 1, other: 0 }, written])
    expect(left.only()).toMatchObject({
      kind: 'decisions',
      contradictory: true,
      sides: [{ canPick: false }, { canPick: false }],
    })
    expect(left.resolve(left.only().id, { kind: 'keep-both' })).toBe('closed')
    history.heal()
    for (const site of history.sites) site.restart()
    history.heal()
    expect([left.read('k', record), left.open()]).toEqual([{ a: 1, other: 0 }, []])
  })

  test.each([
    ['removed the field', unset('k', 'a'), { other: 0 }],
    ['deleted the entry', remove('k'), {}],
  ])('[M57] are a conflict although one of the deciders then %s', (_, later, expected) => {
    const [history, left, right] = crossed()
    later(left)
    history.healBySnapshots()
    expect([right.read('k', record), right.only().kind]).toEqual([expected, 'decisions'])
  })

  test('[M57] do not bring back an entry that a third node has deleted', () => {
    const [history, left, right, third] = crossed()
    remove('k')(third)
    third.isDown = true
    history.pass(10)
    third.isDown = false
    history.heal()
    expect([left.space.entry('k').exists, right.only().kind]).toEqual([false, 'decisions'])
    expect(right.only().advice).toContain('Both decisions have been applied')
  })
})

test('[M17] a rejected value is in no read, and goes with the next write or the record', () => {
  for (const end of [(site: Site) => set('k', { a: 3 })(site), (_: Site, history: History) => sweep(history)]) {
    const [history, left] = clash()
    left.pick('agent-b')
    expect(readEntry(left.space.entry('k'))).toMatchObject({ value: { a: 2 }, concurrent: [] })
    end(left, history)
    history.heal()
    expect([left.siblings('k', record, pathOf(['a'])), left.space.entry('k').hasFieldNotes]).toEqual([1, false])
  }
})

function sweep(history: History): void {
  history.pass(1)
  history.nowMs += 2 * limits.conflictRetentionMs
  history.pass(3)
}

test('[M17] a rejected value does not become visible when the kept one expires', () => {
  const [, left] = diverged([set('k', { a: 1 }), setExpiring('k', { a: 2 })])
  left.pick('agent-b')
  expect(left.siblings('k', record, pathOf(['a']))).toBe(1)
})

test('[M17] a pick leaves open the race of two others that wrote equal values', () => {
  const [history, left, right, third] = begin({ before: set('k', { n: 10 }) })
  for (const site of [left, right]) site.writeBasedOn(['k'], 'k', { n: 11 })
  set('k', { title: 'a' })(left)
  third.writeBasedOn(['k'], 'k', { title: 'c' })
  history.heal()
  expect(left.only().sides.find(({ name }) => name === 'agent-c')?.leavesOpen).toHaveLength(1)
  expect(left.pick('agent-c')).toBe('open')
  expect(left.only().reasons).toMatchObject([{ kind: 'race' }])
})
