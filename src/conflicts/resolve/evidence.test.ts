/** What a conflict shows: its rule, and the earlier conflicts on its entry, which had the same id. */
import { expect, test } from 'vitest'
import { begin, remove, set } from '../../../test/support/conflicts/conflicts.test-kit.ts'
import { seenText } from '../format.ts'
import type { Conflict } from './evidence.ts'

const decidedValues = ({ decisions }: Conflict): unknown[] =>
  decisions.map(({ values }) => values?.map(({ value }) => value))

test('[M85] the values of an ended conflict are still shown after the next one on its entry', () => {
  const [history, left, right] = begin({ before: set('k', { title: 't' }) })
  const collide = (first: string, second: string): void => {
    set('k', { a: first })(left)
    set('k', { a: second })(right)
    history.heal()
  }
  collide('a1', 'b1')
  remove('k')(left)
  history.heal()
  expect(history.agreed().map(decidedValues)).toEqual([[undefined]])
  collide('a2', 'b2')
  expect(decidedValues(left.only())).toEqual([['a1', 'b1']])
  left.pick('agent-a')
  history.heal()
  expect(history.agreed().map(decidedValues)).toEqual([[['a1', 'b1'], undefined]])
})

test('an earlier decision about many fields shows both sides of some, and says that there were more', () => {
  const [history, left, right] = begin({ before: set('k', { title: 't' }) })
  const fieldsOf = (value: string) => Object.fromEntries(Array.from({ length: 20 }, (_, at) => [`f${at}`, value]))
  for (const [first, second] of [
    ['a', 'b'],
    ['c', 'd'],
  ] as const) {
    remove('k')(left)
    history.heal()
    set('k', fieldsOf(first))(left)
    set('k', fieldsOf(second))(right)
    history.heal()
  }
  expect(decidedValues(left.only())).toEqual(['ab'.repeat(8).split('')])
  expect(left.only().decisions).toMatchObject([{ isTruncated: true }])
})

test('[M160] a reader of the whole space sees the decided values of an entry that the conflict no longer names', () => {
  const [history, left, right] = begin({ before: set('plan', { state: 'go' }) })
  set('plan', { state: 'secret' })(left)
  right.writeBasedOn(['plan'], 'mail', { sent: 'early' })
  history.heal()
  left.resolve(left.only().id, { kind: 'dismiss' })
  history.heal()
  set('mail', { sent: 1 })(left)
  set('mail', { sent: 2 })(right)
  history.heal()
  expect(left.only().keys).toEqual(['mail'])
  expect(decidedValues(left.only())).toEqual([expect.arrayContaining(['early', 'secret'])])
})

test('[M145] the summary of a violation names its rule and the records that it selects', () => {
  const rule = {
    rule: 'unique',
    name: 'one best run',
    field: 'project',
    where: { isBest: true, epochs: { gte: 10 } },
  } as const
  const [history, left, right] = begin({ rule })
  for (const site of [left, right]) set(`run/${site.number}`, { project: 'p', isBest: true, epochs: 12 })(site)
  history.heal()
  expect(left.only().summary).toBe(
    'Rule one best run, where epochs is at least 10 and isBest is true: project must be unique, but run/0 and run/1 both have "p".',
  )
})

test('a side has not seen another of which it knew only an earlier write', () => {
  const [history, left, right] = begin({ rule: { rule: 'overlap', by: ['room'], start: 'from', end: 'to' } })
  set('a', { room: 1, from: 0, to: 2 })(left)
  set('b', { room: 1, from: 8, to: 9 })(right)
  history.heal()
  set('a', { to: 6 })(left)
  set('b', { from: 4 })(right)
  history.heal()
  const { sides } = left.only()
  const seenBy = sides.map(({ name }) => name)
  const textsAfter = (at: number): unknown[] => {
    const items = sides.flatMap(({ values }) =>
      values
        .slice(at)
        .slice(0, 1)
        .map(({ dot }) => ({ dot, seenBy })),
    )
    return sides.map((side) => seenText(side, sides, items))
  }
  expect(textsAfter(0)).toEqual([undefined, undefined])
  expect(textsAfter(-1)).toEqual(['side 2', 'side 1'])
})
