import { expect, test, vi } from 'vitest'
import { seeds } from '../../../test/support/random-runs.ts'
import { prng } from '../../base/prng.ts'
import type { Entry } from '../../crdt/change-set.ts'
import { SortedIndex } from '../../replica/indexes/sorted-index.ts'
import { MemoryStore } from '../../store/memory-store.ts'
import type { Row } from '../../store/store-interface.ts'
import type { ScanRange } from '../../base/row-interfaces.ts'
import { PostingCache } from './posting-cache.ts'

const limits = { indexes: 1, segmentsPerIndex: 6, postingsPerIndex: 16, postingsPerSegment: 4, postingsPerReader: 12 }
const letters = ['a', 'b', 'c', 'd', 'e', 'f']

/** An index beside its model, which is a map from each key to its sort key. */
class Fixture {
  readonly store = new MemoryStore()
  readonly cache = new PostingCache(limits)
  model = new Map<string, string>()
  index = this.openIndex()

  openIndex(): SortedIndex {
    const sortKeys = ({ key }: Entry): string[] => [this.model.get(key) ?? []].flat()
    return new SortedIndex(1, 1, { signature: '', prefix: '', sortKeys }, true)
  }

  set(key: string, sortKey: string | undefined): void {
    const entry = { key, types: () => [1] } as unknown as Entry
    const before = this.index.sortKeys(entry)
    if (sortKey === undefined) this.model.delete(key)
    else this.model.set(key, sortKey)
    this.index.update(entry, before)
  }
}

test.each(seeds(10, 500))('a reader sees the postings of its moment, whatever happens later, seed %i', async (seed) => {
  const chance = prng(seed)
  const fixture = new Fixture()
  const { store, cache } = fixture
  let durable = new Map<string, string>()
  const randomKey = (): string => String(chance.below(30))
  const randomBound = (): string => chance.pick(letters) + chance.pick(['', randomKey()])

  /** Other steps run between the taking of a batch, its arrival in the store, and the report of that. */
  function* checkpoints(): Generator<void> {
    for (;;) {
      const batch = store.batch()
      const flushed = new Map(fixture.model)
      fixture.index.flush(batch)
      yield
      store.apply(batch)
      durable = flushed
      yield
      fixture.index.stored()
      yield
    }
  }

  async function* read(): AsyncGenerator<void> {
    const range = { gte: randomBound(), lt: chance.pick([randomBound(), 'z']), isReversed: chance.chance(0.5) }
    const expected = Array.from(fixture.model, ([key, sortKey]) => ({ position: sortKey + key, key }))
      .filter(({ position }) => position >= range.gte && position < range.lt)
      .sort((a, b) => (a.position < b.position !== range.isReversed ? -1 : 1))
    using snapshot = store.snapshot()
    async function* shortPages(part: ScanRange): AsyncGenerator<Row[]> {
      const rows = (await Array.fromAsync(snapshot.range(part))).flat()
      while (rows.length > 0) yield rows.splice(0, 1 + chance.below(5))
    }
    using reader = cache.open(fixture.index, { range: shortPages })
    yield
    for await (const page of reader.range(range)) {
      expect(page).toEqual(expected.splice(0, page.length))
      if (chance.chance(0.1)) return
      if (chance.chance(0.5)) yield
    }
    expect(expected).toEqual([])
  }

  let writer = checkpoints()
  const readers = [read(), read(), read()]
  for (let step = 0; step < 2_000; step++) {
    const kind = chance.below(200)
    if (kind === 0) {
      // The process crashes, and starts again from the store.
      fixture.model = new Map(durable)
      fixture.index = fixture.openIndex()
      writer = checkpoints()
    } else if (kind === 1) cache.open(fixture.openIndex(), store)[Symbol.dispose]()
    else if (kind < 40) writer.next()
    else if (kind < 110) fixture.set(randomKey(), chance.pick([...letters, undefined]))
    else if ((await readers[kind % 3]?.next())?.done === true) readers[kind % 3] = read()
  }
})

test('the cache forgets what was read least recently, at each of its limits', async () => {
  const fixture = new Fixture()
  const scans = vi.spyOn(fixture.store, 'range')
  const isCached = async (gte: string, index = fixture.index): Promise<boolean> => {
    scans.mockClear()
    using reader = fixture.cache.open(index, fixture.store)
    await Array.fromAsync(reader.range({ gte, lt: `${gte}z` }))
    return scans.mock.calls.length === 0
  }
  for (const letter of [...letters, 'a', 'g']) await isCached(letter)
  expect([await isCached('a'), await isCached('b')]).toEqual([true, false])
  await isCached('a', fixture.openIndex())
  expect([await isCached('a'), await isCached('a')]).toEqual([false, true])
  for (let key = 0; key <= limits.postingsPerIndex; key++) fixture.set(String(key), 'a')
  expect(await isCached('a')).toBe(false)
})
