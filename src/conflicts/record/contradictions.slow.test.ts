/** Concurrent decisions that differ leave their conflict open, however agents go on writing. */
import { describe, expect, test } from 'vitest'
import {
  begin,
  clash,
  remove,
  set,
  syncMethods,
  unset,
  type History,
  type Site,
  type Work,
} from '../../../test/support/conflicts/conflicts.test-kit.ts'
import { record } from '../../crdt/types/record.ts'
import { register } from '../../crdt/types/register.ts'
import type { Choice } from './choice.ts'

const decide =
  (choice: Choice): Work =>
  (site) =>
    void site.resolve(site.only().id, choice)
const pickOlder = decide({ kind: 'pick', side: 'agent-a' })
const pickNewer = decide({ kind: 'pick', side: 'agent-b' })
const keepBoth = decide({ kind: 'keep-both' })
const correct = (value: number): Work => decide({ kind: 'write', value })
const write = (a: number): Work => set('k', { a })

function valuesInDispute(site: Site): number[] {
  return site
    .only()
    .sides.flatMap(({ values }) => values.map(({ value }) => Number(value)))
    .sort((a, b) => a - b)
}

/** Each site does its work in a partition, after all have seen 1 collide with 2. */
function diverged(...work: readonly (readonly Work[])[]): [History, Site, Site, Site] {
  const [history, left, right, third] = clash()
  for (const [at, steps] of work.entries()) for (const step of steps) step(history.sites[at] as Site)
  return [history, left, right, third]
}

describe.each<[string, Work[], Work[], number[]]>([
  ['a pick, against the opposite pick and a write', [pickOlder], [pickNewer, write(3)], [1, 3]],
  ['a pick and a write, against the opposite pick', [pickOlder, write(3)], [pickNewer], [2, 3]],
  ['opposite picks, and a write after each', [pickOlder, write(3)], [pickNewer, write(4)], [3, 4]],
  ['a pick, against keep-both and a write', [pickOlder], [keepBoth, write(3)], [1, 3]],
  [
    'a pick, against a dismissal and two writes',
    [pickOlder],
    [decide({ kind: 'dismiss' }), write(3), write(4)],
    [1, 4],
  ],
  ['a pick, against a correction', [pickOlder], [correct(3)], [1, 3]],
  ['a pick, against a correction and a write', [pickNewer], [correct(3), write(4)], [2, 4]],
  ['keep-both, against a pick of the hidden value', [pickOlder], [keepBoth], [1, 2]],
  ['keep-both, against such a pick and a write', [pickOlder, write(3)], [keepBoth], [2, 3]],
  ['keep-both, against a correction', [correct(3)], [keepBoth], [2, 3]],
])('%s', (_, first, second, values) => {
  test('[M57] leave the conflict open, however the sites meet', () => {
    for (const [, synchronize] of syncMethods) {
      const [history, , , third] = diverged(first, second)
      synchronize(history)
      expect(history.agreed()).toMatchObject([{ state: 'open', contradictory: true, decisions: { length: 2 } }])
      expect(valuesInDispute(third)).toEqual(values)
    }
  })

  test('[M57] can be decided for either side, after further writes at each site', () => {
    for (const at of [0, 1]) {
      const [history, left, , third] = diverged(first, second)
      for (const site of history.sites) {
        history.heal()
        write(7 + site.number)(site)
      }
      history.heal()
      expect(history.agreed()).toMatchObject([{ state: 'open', contradictory: true, sides: { length: 2 } }])
      const { name = '', values: [picked] = [] } = third.only().sides[at] ?? {}
      expect(third.pick(name)).toBe('closed')
      history.heal()
      expect([left.read('k', record), left.open()]).toEqual([{ a: picked?.value }, []])
      write(5)(left)
      history.heal()
      expect(history.agreed()).toMatchObject([{ state: 'closed' }])
    }
  })
})

test.each<[string, Work[], Work[]]>([
  ['the same pick', [pickOlder], [pickOlder, write(3)]],
  ['a pick of the visible value and keep-both', [pickNewer], [keepBoth, write(3)]],
  ['a pick and a correction to the same value', [pickOlder], [correct(1), write(3)]],
  ['opposite picks and a removal', [pickOlder], [pickNewer, unset('k', 'a')]],
  ['keep-both, a pick and a new entry', [keepBoth], [pickOlder, remove('k'), write(3)]],
  [
    'keep-both after a write of the hidden value, a pick and a removal',
    [write(1), keepBoth],
    [pickNewer, set('k', { b: 1 }), unset('k', 'a')],
  ],
  ['keep-both after a write of the hidden value, and a pick of the visible one', [write(1), keepBoth], [pickNewer]],
])('[M57] %s leave the conflict closed', (_, first, second) => {
  const [history] = diverged(first, second)
  history.heal()
  expect(history.agreed()).toMatchObject([{ state: 'closed' }])
})

test('[M57] a pick of the contradicted value says that it discards the write, and keep-both ends the contradiction', () => {
  const [history, , , third] = diverged([pickOlder], [pickNewer, write(3)])
  history.heal()
  expect(third.only().sides[0]).toMatchObject({ name: 'agent-a', discards: [{ value: 3 }] })
  keepBoth(third)
  history.heal()
  expect([third.read('k', record), history.agreed()]).toMatchObject([{ a: 3 }, [{ state: 'closed' }]])
})

test.each([
  ['pick', [pickOlder], [pickNewer, write(3)]],
  ['keep-both', [keepBoth], [pickOlder, write(3)]],
])('[M57] the record of a contradicted %s does not grow with later writes', (_, first, second) => {
  const [history, , , third] = diverged(first, second)
  history.heal()
  const [kept] = valuesInDispute(third)
  for (const value of [4, 5, 6]) write(value)(third)
  expect(valuesInDispute(third)).toEqual([kept, 6])
  expect(third.layer.index.open(third.only().id)?.record.found).toHaveLength(1)
})

test.each([
  ['keep-both and a pick', keepBoth, pickOlder],
  ['opposite picks', pickNewer, pickOlder],
])('[M57] %s reopen a conflict that an earlier, contradicted decision had accepted', (_, first, second) => {
  const [history, left, right, third] = diverged([keepBoth], [decide({ kind: 'dismiss' })])
  history.heal()
  first(left)
  second(right)
  history.heal()
  expect([third.only().contradictory, valuesInDispute(third)]).toEqual([true, [1, 2]])
  for (const site of history.sites) {
    write(7 + site.number)(site)
    history.heal()
  }
  expect(valuesInDispute(third)).toEqual([2, 9])
  keepBoth(third)
  history.heal()
  expect(history.agreed()).toMatchObject([{ state: 'closed' }])
})

test('[M57] a compensation and a write contradict a pick', () => {
  const [history, , , third] = diverged([pickOlder], [decide({ kind: 'compensate', action: 'undo' }), write(3)])
  history.exchange()
  expect([third.only().contradictory, valuesInDispute(third)]).toEqual([true, [1, 3]])
})

test('[M57] each of three deciders keeps its value of a register in dispute', () => {
  const [history, left, right, third] = begin()
  for (const site of history.sites) site.write('k', register, 'set', { value: site.number })
  history.heal()
  pickOlder(left)
  pickNewer(right)
  third.pick('agent-c')
  third.write('k', register, 'set', { value: 3 })
  history.heal()
  expect(history.agreed()).toMatchObject([{ state: 'open', contradictory: true }])
  expect(valuesInDispute(left)).toEqual([0, 1, 3])
})

test('[M57] the decision of a second collision does not settle a pick that it had not seen', () => {
  const [history, left, right, third] = diverged([pickOlder], [pickNewer])
  third.pullAll(right)
  write(3)(right)
  write(4)(third)
  right.pullAll(third)
  right.pick('agent-c')
  history.heal()
  expect(history.agreed()).toMatchObject([{ state: 'open', contradictory: true }])
  expect(valuesInDispute(left)).toEqual([1, 4])
})

test('[M57] a decision on another field does not settle a contradicted pick', () => {
  const [history, , , third] = diverged([pickOlder, set('k', { b: 5 })], [pickNewer, set('k', { a: 3, b: 6 })])
  history.heal()
  decide({ kind: 'write', operations: [{ key: 'k', type: 'record', op: 'set', fields: { b: 7 } }] })(third)
  history.heal()
  expect(valuesInDispute(third)).toEqual([1, 3])
})

describe.each([
  ['opposite picks', pickNewer],
  ['a pick and keep-both', keepBoth],
  ['a pick and a dismissal', decide({ kind: 'dismiss' })],
])('after %s', (_, other) => {
  test('[M57] the decision of a later collision in another field settles nothing else, and the record stays small', () => {
    const [history, left, right, third] = diverged([pickOlder], [other])
    history.heal()
    set('k', { b: 10 })(left)
    set('k', { b: 20 })(right)
    history.heal()
    decide({ kind: 'write', operations: [{ key: 'k', type: 'record', op: 'set', fields: { b: 30 } }] })(third)
    history.heal()
    expect(history.agreed()).toMatchObject([{ state: 'open' }])
    expect(valuesInDispute(third)).toEqual([1, 2])
    for (const value of [4, 5, 6]) write(value)(third)
    expect(valuesInDispute(third)).toEqual([2, 6])
    expect(third.layer.index.open(third.only().id)?.record.found).toHaveLength(1)
  })

  test.each([
    ['the entry is deleted', remove('k')],
    ['the field is removed', unset('k', 'a')],
  ])('[M57] and a write, the conflict ends on record if %s, and does not return', (__, removal) => {
    const [history, left, right] = diverged([pickOlder], [other])
    for (const step of [set('k', { b: 1 }), write(4), removal]) {
      history.heal()
      step(left)
    }
    history.heal()
    expect(history.agreed()).toMatchObject([{ state: 'closed', decisions: { length: 3 } }])
    write(5)(right)
    history.heal()
    expect(history.agreed()).toMatchObject([{ state: 'closed' }])
  })
})

test.each([
  ['keep-both', keepBoth, 1, 2],
  ['a pick', pickOlder, 2, 1],
])(
  '[M57] %s stays contradicted if the other decider corrects two fields one by one',
  (_, decision, corrected, kept) => {
    const [history, left, right] = begin()
    set('k', { a: 1, b: 1 })(left)
    set('k', { a: 2, b: 2 })(right)
    history.heal()
    decision(left)
    for (const fields of [{ a: corrected }, { b: kept }]) decide({ kind: 'write', entries: { k: fields } })(right)
    history.heal()
    for (const value of [4, 5, 6]) write(value)(left)
    expect(valuesInDispute(left)).toEqual([kept, 6])
    expect(left.layer.index.open(left.only().id)?.record.found).toHaveLength(1)
  },
)

test('the record does not grow with later writes after a pick has met a write and a removal', () => {
  const [history, , , third] = diverged([unset('k', 'a')], [write(3)], [pickOlder])
  history.heal()
  for (const value of [4, 5, 6]) write(value)(third)
  expect(valuesInDispute(third)).toEqual([1, 6])
  expect(third.layer.index.open(third.only().id)?.record.found).toHaveLength(1)
})

test('[M57] a pick of a value that the other decider did not know contradicts nothing', () => {
  const [history, left, right, third] = begin()
  for (const site of history.sites) write(site.number)(site)
  left.pullAll(right)
  third.pullAll(left)
  pickNewer(left)
  third.pick('agent-c')
  write(3)(third)
  history.heal()
  expect(history.agreed()).toMatchObject([{ state: 'closed' }])
})

test('[M57] a later decision ends the contradiction of a decider whose clock was an hour ahead', () => {
  const [history, left, right, third] = clash()
  history.nowMs += 3_600_000
  keepBoth(left)
  history.nowMs -= 3_600_000
  pickOlder(right)
  write(3)(right)
  history.heal()
  correct(9)(third)
  history.heal()
  expect(history.agreed()).toMatchObject([{ state: 'closed' }])
})
