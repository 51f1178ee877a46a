import { expect, test } from 'vitest'
import { isMatch, randomFields, randomWhere } from '../../test/support/node/queries.test-model.ts'
import { seeds } from '../../test/support/random-runs.ts'
import { valueAt } from '../base/encoding/value.ts'
import { prng } from '../base/prng.ts'
import type { Where } from '../handles/where-filter.ts'
import { PredicateIndex } from './predicate-index.ts'

function candidates(index: PredicateIndex<Where>, record: unknown): Where[] {
  const found: Where[] = []
  index.find((path) => valueAt(record, path), found)
  return found
}

test.each(seeds(3, 100))('the candidates include every filter that matches, and no deleted one, seed %i', (seed) => {
  const chance = prng(seed)
  const index = new PredicateIndex<Where>()
  const filters: Where[] = []
  for (let step = 0; step < 300; step++) {
    const added = randomWhere(chance)
    filters.push(added)
    index.add(added, added)
    if (chance.below(2) === 0) index.delete(filters.splice(chance.below(filters.length), 1)[0] as Where)
    const record = randomFields(chance)
    const found = candidates(index, record)
    expect(filters.filter((where) => isMatch(where, record) && !found.includes(where))).toEqual([])
    expect(found.filter((where) => !filters.includes(where))).toEqual([])
  }
})

test.each<[string, (number: number) => Where]>([
  ['an equality', (number) => ({ owner: number })],
  ['a shared equality and a distinct one', (number) => ({ status: 'open', owner: { in: [number, -number - 1] } })],
  ['a range', (number) => ({ owner: { gte: number, lte: number + 0.5 } })],
])('a record is tested against at most two of 1,000 filters with %s', (_, filterOf) => {
  const index = new PredicateIndex<Where>()
  for (const where of Array.from({ length: 1_000 }, (_item, number) => filterOf(number))) index.add(where, where)
  const found = candidates(index, { status: 'open', owner: 500 })
  expect(found).toContainEqual(filterOf(500))
  expect(found.length).toBeLessThanOrEqual(2)
  expect(candidates(index, { status: 'done', owner: 500.75 })).toEqual([])
})
