import { describe, expect, test } from 'vitest'
import { prng } from '../base/prng.ts'
import { maxHops, BroadcastTree } from './broadcast-tree.ts'

const [a, b, c] = [3, 7, 20] as const

describe('a tree of another writer', () => {
  test('[G19] the source stays while two peers are equally fast on average, and the other one is redundant', () => {
    const tree = new BroadcastTree('other')
    const random = prng(1)
    tree.arrived(a, 3, 0)
    for (let nowMs = 10; nowMs < 1000; nowMs += 10) {
      const [first, second] = random.chance(500) ? [a, b] : [b, a]
      tree.arrived(first, 3, nowMs)
      expect(tree.duplicate(second, 3, nowMs + random.below(3))).toBe(b)
    }
  })

  test('[G19] of two simultaneous copies, the one with fewer hops wins', () => {
    const tree = new BroadcastTree('other')
    tree.arrived(a, 4, 0)
    expect(tree.hops).toBe(4)
    expect(tree.duplicate(b, 2, 3)).toBe(a)
    tree.arrived(c, 1, 10)
    expect(tree.duplicate(b, 2, 12)).toBe(b)
    tree.arrived(b, 2, 20)
    expect(tree.duplicate(c, 1, 30)).toBe(c)
  })

  test('[G19] a peer that is much earlier becomes the source', () => {
    const tree = new BroadcastTree('other')
    tree.arrived(a, 2, 0)
    tree.arrived(b, 5, 100)
    expect(tree.duplicate(a, 2, 150)).toBe(a)
    tree.arrived(b, 5, 200)
    expect(tree.duplicate(a, 2, 201)).toBe(b)
  })

  test('[G19] a source that does not bring the deltas that others bring is replaced', () => {
    const tree = new BroadcastTree('other')
    tree.arrived(a, 2, 0)
    // Both came in one burst, so the source may still bring them.
    tree.arrived(b, 3, 100)
    tree.arrived(b, 3, 101)
    expect(tree.duplicate(a, 2, 102)).toBe(b)
    tree.arrived(b, 3, 200)
    tree.arrived(b, 3, 300)
    expect(tree.duplicate(c, 3, 301)).toBe(c)
  })

  test('when the link to the source is down, the next peer becomes the source', () => {
    const tree = new BroadcastTree('other')
    tree.arrived(a, 1, 0)
    tree.resetSlot(a)
    expect(tree.duplicate(b, 6, 1)).toBeUndefined()
    expect(tree.duplicate(c, 6, 1)).toBe(c)
  })

  test('hops have a limit', () => {
    const tree = new BroadcastTree('other')
    tree.arrived(a, 1000, 0)
    expect(tree.hops).toBe(maxHops)
  })
})

test('every push of a delta that this node wrote is redundant', () => {
  const tree = new BroadcastTree('own')
  expect(tree.duplicate(a, 2, 0)).toBe(a)
  expect(tree.duplicate(b, 1, 0)).toBe(b)
})

test('in a shared tree, a link that brings new deltas is not pruned', () => {
  const tree = new BroadcastTree('shared')
  tree.arrived(a, 1, 0)
  expect(tree.duplicate(b, 1, 0)).toBe(b)
  expect(tree.countDuplicate(b, 2)).toBe(false)
  tree.arrived(b, 4, 10)
  expect(tree.countDuplicate(b, 2)).toBe(false)
  expect(tree.countDuplicate(b, 2)).toBe(true)
  expect(tree.hops).toBe(0)
})

test('[G14] the count of duplicates starts again after it has reached the limit', () => {
  const tree = new BroadcastTree('other')
  expect([1, 2, 3, 4, 5, 6].map(() => tree.countDuplicate(a, 3))).toEqual([false, false, true, false, false, true])
  tree.prune(a)
  expect(tree.pushes(a, true)).toBe(false)
  tree.graft(a)
  expect(tree.pushes(a, false)).toBe(true)
})
