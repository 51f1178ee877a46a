/** Snapshots that stay open over many batches. The memory store is the model. */
import { mkdir, mkdtemp, readdir, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, onTestFinished, test } from 'vitest'
import { codeOf, commit } from '../../test/support/store/store.suite.ts'
import { prng } from '../base/prng.ts'
import { maxMomentsOnDisk } from './level-snapshots.ts'
import { openLevelStore, type LevelStore } from './level.ts'
import { openMemoryStore } from './memory-store.ts'
import { allRows, type BatchOperation, type Row, type StoreSnapshot } from './store-interface.ts'

const keyOf = (index: number): Uint8Array => Uint8Array.of(5, index >> 8, index)
const tooLargeForMemory = (version: number): Uint8Array => new Uint8Array(2_200_000).fill(version)
const undoDatabases = ({ dir }: LevelStore): Promise<string[]> => readdir(join(dir, 'undo')).catch(() => [])
const describeValue = (value: Uint8Array | undefined): string => `${value?.length} times ${value?.[0]}`

async function openStore(): Promise<LevelStore> {
  const dir = await mkdtemp(join(tmpdir(), 'skein-snapshots-'))
  const store = await openLevelStore({ dir, writeBufferBytes: 256 * 1024 })
  onTestFinished(() => store.close().then(() => rm(dir, { recursive: true })))
  return store
}

async function list(pages: AsyncIterable<readonly Row[]>, afterPage?: () => Promise<void>): Promise<string[]> {
  const rows: string[] = []
  for await (const page of pages) {
    rows.push(...page.map(([key, value]) => `${key.join()}: ${describeValue(value)}`))
    await afterPage?.()
  }
  return rows
}

test.each([1, 2])(
  '[CU6] snapshots and scans show their moment while rows change (seed %i)',
  { tags: 'nightly' },
  async (seed) => {
    const random = prng(seed)
    const below = (bound: number): number => random.uint32() % bound
    const store = await openStore()
    const model = openMemoryStore()
    const change = async (): Promise<void> => {
      const operations = Array.from({ length: 1 + below(1_200) }, (): BatchOperation => {
        return [keyOf(below(3_000)), below(4) === 0 ? undefined : new Uint8Array(below(4) * 900).fill(below(256))]
      })
      await Promise.all([commit(store, operations), commit(model, operations)])
    }
    const compare = async ([actual, expected]: readonly [StoreSnapshot, StoreSnapshot]): Promise<void> => {
      const range = { gte: keyOf(below(1_500)), lt: keyOf(1_500 + below(1_501)), isReversed: below(2) === 0 }
      expect(await list(actual.range({ ...range, expectedRows: below(600) }))).toEqual(
        await list(expected.range(range)),
      )
      const keys = Array.from({ length: 100 }, () => keyOf(below(3_000)))
      const read = (snapshot: StoreSnapshot): string[] => keys.map((key) => describeValue(snapshot.get(key)))
      expect(read(actual)).toEqual(read(expected))
    }

    const open: (readonly [StoreSnapshot, StoreSnapshot])[] = []
    for (let round = 0; round < 20; round++) {
      if (round % 3 === 0) open.push([store.snapshot(), model.snapshot()])
      if (open.length > 4) open.shift()?.[0][Symbol.dispose]()
      await Promise.all([change().then(change), ...open.map(compare)])
    }
    expect(await undoDatabases(store)).not.toEqual([])
    for (const [snapshot] of open) snapshot[Symbol.dispose]()

    for (const isReversed of [false, true]) {
      const expected = await list(model.range({ ...allRows, isReversed }))
      expect(await list(store.range({ ...allRows, isReversed }), change)).toEqual(expected)
    }
    await store.compact()
    expect(await undoDatabases(store)).toEqual([])
  },
)

test('a scan keeps no copy of the rows that it has passed', async () => {
  const store = await openStore()
  for (let index = 0; index < 4; index++) await commit(store, [[keyOf(index), tooLargeForMemory(index)]])
  for await (const page of store.range(allRows)) {
    for (const [key] of page) await commit(store, [[key, undefined]])
    expect(await undoDatabases(store)).toEqual([])
  }
})

test('[CU6] a snapshot whose old rows cannot be written fails, and the batches succeed', async () => {
  const store = await openStore()
  await writeFile(join(store.dir, 'undo'), 'not a directory')
  await commit(store, [[keyOf(0), tooLargeForMemory(0)]])
  using snapshot = store.snapshot()
  for (const version of [1, 2]) await commit(store, [[keyOf(0), Uint8Array.of(version)]])
  expect(await codeOf(() => snapshot.get(keyOf(0)))).toBe('busy')
  expect(await codeOf(() => list(snapshot.range(allRows)))).toBe('busy')
  expect(store.get(keyOf(0))).toEqual(Uint8Array.of(2))
})

test('beyond the limit of long snapshots, only the newest fails', { tags: 'nightly' }, async () => {
  const store = await openStore()
  const snapshots: StoreSnapshot[] = []
  for (let version = 0; version < maxMomentsOnDisk + 3; version++) {
    await commit(store, [[keyOf(0), tooLargeForMemory(version)]])
    snapshots.push(store.snapshot())
  }
  for (let version = 0; version < maxMomentsOnDisk; version++)
    expect(snapshots[version]?.get(keyOf(0))?.[0]).toBe(version)
  expect(await codeOf(() => snapshots[maxMomentsOnDisk]?.get(keyOf(0)))).toBe('busy')
  await store.close()
  expect(await undoDatabases(store)).toEqual([])
})

test('the undo rows that a crash left are removed at the next start', async () => {
  const store = await openStore()
  await store.close()
  await mkdir(join(store.dir, 'undo', 'left'), { recursive: true })
  await using reopened = await openLevelStore({ dir: store.dir })
  expect(await undoDatabases(reopened)).toEqual([])
})
