import { expect, test } from 'vitest'
import type { OriginId } from '../../../crdt/version-vector.ts'
import { GapAges } from './missing-delta-ages.ts'

const origin = 'a' as OriginId
const other = 'b' as OriginId

test('the age of a gap runs from when the node first learned of the missing deltas until they arrive', () => {
  const gaps = new GapAges()
  const space = { vector: new Map([[origin, 5]]) }
  expect(gaps.since(space, { origin, seq: 5 }, 100)).toBeUndefined()
  expect(gaps.since(space, { origin, seq: 8 }, 200)).toBe(200)
  expect(gaps.since(space, { origin: other, seq: 1 }, 300)).toBe(300)
  expect(gaps.since(space, { origin, seq: 9 }, 900)).toBe(200)
  space.vector.set(origin, 8)
  expect(gaps.since(space, { origin, seq: 9 }, 1000)).toBe(900)
  space.vector.set(origin, 9)
  expect(gaps.since(space, { origin, seq: 9 }, 1100)).toBeUndefined()
  expect(gaps.since(space, { origin, seq: 10 }, 1200)).toBe(1200)
})

test('a node that stays an hour behind a busy writer reports that lag with an error of at most 30 %', () => {
  const gaps = new GapAges()
  const space = { vector: new Map([[origin, 0]]) }
  const hour = 3600
  for (let second = 1; second < 30 * hour; second++) {
    const here = Math.max(0, second - hour)
    space.vector.set(origin, here)
    const since = gaps.since(space, { origin, seq: second }, 1000 * second) ?? Infinity
    const behind = second - since / 1000
    if (second <= hour) expect(behind).toBe(second - 1)
    else if (behind < 0.7 * hour || behind > hour) expect.fail(`${behind} s behind, after ${second} s`)
  }
})
