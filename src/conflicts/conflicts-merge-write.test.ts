/** Merge writes of several workers with one agent name, on sites that meet by deltas and by snapshots. */
import { expect, test } from 'vitest'
import { History } from '../../test/support/conflicts/conflicts.test-kit.ts'
import { firstSeed, sized } from '../../test/support/random-runs.ts'
import type { Fields } from '../base/encoding/value.ts'
import { prng } from '../base/prng.ts'
import { stageMergeWrite } from '../crdt/merge-write.ts'
import { record } from '../crdt/types/record.ts'
import { entryVersion, siblingsOf } from '../node/api/untyped-entry-read.ts'

test('[M65] every value stays until a writer that knew it replaces it, and rivals are a conflict', () => {
  for (let seed = firstSeed; seed < firstSeed + sized(6, 1_000); seed++) {
    const random = prng(seed)
    const history = new History(2)
    const workers = [0, 0, 1, 1].map((at) => ({
      site: history.sites[at]!,
      version: '',
      known: {} as Record<string, number>,
    }))
    const unreplaced = new Set<number>()
    for (let value = 0; value < 60; value++) {
      const worker = random.pick(workers)
      const { site, version, known } = worker
      const other = random.pick(history.sites)
      if (other !== site && random.chance(0.15)) site.merge(other)
      if (other !== site && random.chance(0.15)) site.pullAll(other)
      if (random.chance(0.05)) site.restart()
      const entry = site.space.entry('k')
      if (random.chance(0.4)) {
        worker.known = record.read(entry.cells(record.id)).value as Record<string, number>
        worker.version = entryVersion(entry)
        continue
      }
      const field = random.pick(['a', 'b', 'c'])
      worker.known = { ...known, [field]: value }
      site.change('ada', (change) => {
        worker.version = stageMergeWrite(change, entry, { version, before: known, after: worker.known })
      })
      unreplaced.add(value).delete(known[field] ?? -1)
    }
    history.healBySnapshots()
    for (const site of history.sites) {
      const live = siblingsOf(site.space.entry('k').cells(record.id))
      expect(
        live.map(({ value }) => value),
        `seed ${seed}`,
      ).toEqual(expect.arrayContaining([...unreplaced]))
      const hasRivals = new Set(live.map(({ path }) => JSON.stringify(path))).size < live.length
      expect(history.agreed(), `seed ${seed}`).toHaveLength(hasRivals ? 1 : 0)
    }
  }
})

test('[M65] the conflict has the value of every writer that changed a field from the same read', () => {
  const site = new History(1).sites[0]!
  const entry = site.space.entry('k')
  const write = (version: string, before: Fields, a: number, ttlMs?: number): string => {
    let next = ''
    site.change(
      'ada',
      (change) => void (next = stageMergeWrite(change, entry, { version, before, after: { a } }, ttlMs)),
    )
    return next
  }
  const [, second = ''] = [1, 2, 3].map((a) => write('', {}, a))
  // This write expires first, but leaves a rival. It must not remove the hidden values, because no ending would record them.
  write(second, { a: 2 }, 4, 60_000)
  const disputed = site.only().sides.flatMap((side) => side.values.map(({ value }) => value))
  expect(disputed).toEqual(expect.arrayContaining([1, 2, 3, 4]))
})
