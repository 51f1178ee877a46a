import { expect, test } from 'vitest'
import { prng } from '../../../base/prng.ts'
import type { Update } from './yjs-check.ts'
import { UnitRanges, editedRanges } from './yjs-id-ranges.ts'

test('characters that several updates delete are counted once', () => {
  const updates = Array.from({ length: 300 }, (_, at): Update => {
    const section = { client: 7, clock: 10 * at, structs: [{ length: 1 }] }
    const deletions = [0, 1, 2].map((from) => ({ client: 7, clock: from, length: 3_000 }))
    return { sections: [section], deletions } as unknown as Update
  })
  const { removed } = editedRanges(updates)
  expect(removed).toHaveLength(300)
  expect(removed.reduce((sum, [, from, to]) => sum + to - from, 0)).toBe(3_002 - 300)
})

test('a set of ranges contains exactly the units in its ranges', () => {
  const random = prng(3)
  for (let times = 0; times < 500; times++) {
    const some = Array.from({ length: random.below(6) }, () => {
      const from = random.below(20)
      return [random.below(2), from, from + 1 + random.below(5)] as const
    })
    const isIn = (client: number, clock: number): boolean =>
      some.some(([owner, from, to]) => owner === client && clock >= from && clock < to)
    const all = new UnitRanges(some)
    const from = random.below(20)
    const left = new UnitRanges(all.without([1, from, from + 6]))
    for (let clock = 0; clock < 30; clock++) {
      expect(all.has({ client: 1, clock })).toBe(isIn(1, clock))
      expect(left.has({ client: 1, clock })).toBe(clock >= from && clock < from + 6 && !isIn(1, clock))
    }
  }
})
