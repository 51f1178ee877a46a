import { expect, test, vi } from 'vitest'
import { openNode } from '../../open/open.ts'
import { WatcherIndex } from './watcher-index.ts'
import { WatchQueue } from './watch.ts'
import { fc } from '../../../test/support/fast-check.ts'

const name = fc.string({ unit: fc.constantFrom('a', 'b', '🪢'), maxLength: 4 })
const interest = fc.record({ prefix: name, exact: fc.boolean() })

test('a change is reported to exactly the watchers of its key', async () => {
  await fc.assert(
    fc.property(fc.array(interest), fc.array(fc.nat(20)), name, (all, leaving, key) => {
      const interests = new WatcherIndex()
      const left = new Set(all)
      for (const watcher of all) interests.add(watcher)
      for (const at of leaving) {
        const watcher = all[at]
        if (watcher === undefined) continue
        interests.delete(watcher)
        left.delete(watcher)
      }
      const found = new Set<(typeof all)[number]>()
      interests.find(key, found)
      const wanted = [...left].filter(({ exact, prefix }) => (exact ? key === prefix : key.startsWith(prefix)))
      expect(found).toEqual(new Set(wanted))
      expect(interests.isEmpty).toBe(left.size === 0)
    }),
  )
})

test('a write does no work for watchers of other keys', async () => {
  await using node = await openNode({ memory: true })
  const space = node.space('s')
  const watches = Array.from({ length: 100 }, (_, i) =>
    i % 2 === 0 ? space.watch({ prefix: `p${i}-` }) : space.register(`k${i}`).watch(),
  )
  using added = vi.spyOn(WatchQueue.prototype, 'added')
  space.register('p10-x').set(1)
  space.register('k11').set(1)
  expect(added).toHaveBeenCalledTimes(2)
  expect(await watches[10]?.next()).toMatchObject({ value: { key: 'p10-x' } })
  expect(await watches[11]?.next()).toMatchObject({ value: { key: 'k11' } })
})
