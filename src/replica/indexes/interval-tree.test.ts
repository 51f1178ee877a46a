import { expect, test } from 'vitest'
import { prng } from '../../base/prng.ts'
import { compareStarts, IntervalTrees, type Interval, type IntervalPage } from './interval-tree.ts'

function countingStore() {
  const pages = new Map<string | number, IntervalPage>()
  const counts = { reads: 0, allocated: 0 }
  const trees = new IntervalTrees({
    get: (name) => {
      counts.reads++
      return pages.get(name)
    },
    set: (name, page) => {
      if (page === undefined) pages.delete(name)
      else pages.set(name, page)
    },
    allocate: () => ++counts.allocated,
  })
  return { trees, pages, counts }
}

const ignoresNone = (): boolean => false

test('searches agree with a sorted list while a tree grows and shrinks, and no page outlasts its intervals', () => {
  const random = prng(1)
  const { trees, pages } = countingStore()
  const all: Interval[] = []
  const isIgnored = (key: string): boolean => key.endsWith('7')
  const compare = (): void => {
    const position =
      random.below(2) === 0 && all.length > 0 ? random.pick(all) : { start: random.below(2_000), key: '' }
    const point = position.start - random.below(3)
    const sorted = all.filter(({ key }) => !isIgnored(key)).sort(compareStarts)
    expect(trees.lastReaching('t', position, point, isIgnored)?.key).toBe(
      sorted.findLast((each) => compareStarts(each, position) < 0 && each.end > point)?.key,
    )
    expect(trees.firstAfter('t', position, isIgnored)?.key).toBe(
      sorted.find((each) => compareStarts(each, position) > 0)?.key,
    )
  }
  for (let number = 0; number < 1_500; number++) {
    const start = random.below(2_000)
    const interval = { start, key: `k${number}`, end: start + 1 + random.below(number % 200 === 0 ? 300 : 2) }
    trees.add('t', interval)
    all.push(interval)
    if (number % 3 === 0) compare()
  }
  while (all.length > 0) {
    for (const interval of all.splice(random.below(all.length), 3)) trees.remove('t', interval)
    compare()
  }
  expect(pages.size).toBe(0)
})

test('a search reads a few pages of a long calendar, also to find one long interval at its beginning', () => {
  const { trees, counts } = countingStore()
  trees.add('t', { start: -1, key: 'long', end: 1e9 })
  for (let start = 0; start < 20_000; start++) trees.add('t', { start, key: `k${start}`, end: start + 0.5 })
  counts.reads = 0
  expect(trees.lastReaching('t', { start: 19_000, key: '' }, 19_000, ignoresNone)?.key).toBe('long')
  expect(trees.lastReaching('t', { start: 19_000, key: '' }, 1e9, ignoresNone)).toBeUndefined()
  expect(counts.reads).toBeLessThan(10)
})
