import { expect, test } from 'vitest'
import { History, clash, set, type Site } from '../../test/support/conflicts/conflicts.test-kit.ts'
import { runHistory } from '../../test/support/conflicts/random-history.test-kit.ts'
import { firstSeed, isFullSize, seeds, sized } from '../../test/support/random-runs.ts'
import { record } from '../crdt/types/record.ts'

const rareEvents = [
  'a policy to accept decides: pick',
  "a policy decides while a person's conflict is open",
  'an open conflict of kind claim',
  'an open conflict of kind exclusive',
]

test('[M1] [M16] [M17] the six properties of conflicts hold in random histories', () => {
  const counts = new Map<string, number>()
  for (const seed of seeds(8, 200)) runHistory(seed, counts)
  // Eight histories from an arbitrary seed need not contain every event.
  if (!isFullSize && firstSeed !== 1) return
  // A property says nothing unless its premise occurs.
  expect([...counts.keys()]).toEqual(
    expect.arrayContaining([
      'sites meet by snapshot',
      'two replicas with equal roots list conflicts',
      'an agent decides: pick',
      'an agent decides: write',
      'a policy to keep-last decides: pick',
      'a value is written back after opposite picks',
      'a conditional write, based on an old version',
      'two conditional writes of one value meet',
      'a write to a held entry is rejected',
      ...['field', 'delete', 'stale', 'unique'].map((kind) => `an open conflict of kind ${kind}`),
      ...sized([], rareEvents),
    ]),
  )
})

test.each([
  ['delete', (site: Site) => site.remove('k')],
  ['stale', (site: Site) => site.write('plan', record, 'set', { fields: { step: 2 } })],
] as const)("a policy's pick in a partition does not end a person's `%s` conflict on another node", (rule, change) => {
  const history = new History(3)
  const [first, second, third] = history.sites as [Site, Site, Site]
  first.declare([{ rule, name: 'reserved', decides: 'person' }], 1, {
    policies: [{ name: 'first', resolution: 'keep-first' }],
  })
  set('plan', { step: 1 })(first)
  set('k', { a: 0 })(first)
  history.heal()
  set('k', { a: 1 })(first)
  third.pullAll(first)
  change(third)
  second.writeBasedOn(['plan'], 'k', { a: 2 })
  third.pullAll(second)
  expect(third.only().rule).toBe('reserved')
  third.isDown = true
  history.pass(30)
  third.isDown = false
  history.heal()
  expect(third.only().rule).toBe('reserved')
})

test.each([1, 2])('opposite picks of 1 and %i undo a concurrent removal of the field, but never silently', (amount) => {
  const history = new History(3)
  const [first, second, third] = history.sites as [Site, Site, Site]
  set('k', { amount: 0, name: 'x' })(first)
  history.heal()
  first.writeBasedOn(['k'], 'k', { amount: 1 })
  second.writeBasedOn(['k'], 'k', { amount })
  history.heal()
  first.pick('agent-a')
  second.pick('agent-b')
  third.write('k', record, 'unset', { paths: ['amount'] })
  history.heal()
  expect(third.read('k', record)).toEqual({ amount, name: 'x' })
  expect(third.only()).toMatchObject({ kind: 'field', contradictory: true })
})

test('one pick ends a conflict whose values several nodes have written back', () => {
  const [history, left, right, third] = clash()
  left.pick('agent-a')
  right.pick('agent-b')
  third.pullAll(left)
  left.pullAll(right)
  third.pullAll(right)
  for (const site of history.sites) site.isDown = true
  for (let second = 0; second < 30; second++) {
    history.nowMs += 1_000
    for (const site of history.sites) site.due()
  }
  for (const site of history.sites) site.isDown = false
  history.heal()
  expect(third.only().sides[0]?.values.length).toBeGreaterThan(1)
  expect(third.pick('agent-a')).toBe('closed')
})
