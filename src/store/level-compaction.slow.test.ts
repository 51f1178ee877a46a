/** Compaction in steps, and the removal of the tables that a failed step leaves behind. */
import { createHash } from 'node:crypto'
import { appendFile, mkdtemp, readFile, rm, stat, truncate, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { Level } from 'level'
import { describe, expect, onTestFinished, test, vi } from 'vitest'
import { codeOf, commit } from '../../test/support/store/store.suite.ts'
import { listLevelFiles, ManifestReader, removeOrphanTables } from './level-files.ts'
import { openLevelStore, type LevelStore } from './level.ts'

const keyOf = (index: number): Uint8Array => Uint8Array.of(5, index >> 8, index)
/** 100 kB that do not compress. */
const valueOf = (name: string): Buffer => createHash('shake128', { outputLength: 100_000 }).update(name).digest()
const levelPrototype = Level.prototype as unknown as { compactRange: (...keys: Uint8Array[]) => Promise<void> }

async function openStore(): Promise<LevelStore> {
  const dir = await mkdtemp(join(tmpdir(), 'skein-compaction-'))
  const store = await openLevelStore({ dir, compression: false })
  onTestFinished(() => store.close().then(() => rm(dir, { recursive: true })))
  return store
}

async function fill(store: LevelStore, rows: number, version = 'old'): Promise<void> {
  for (let from = 0; from < rows; from += 10)
    await commit(
      store,
      Array.from({ length: 10 }, (_, at) => [keyOf(from + at), valueOf(`${version} ${from + at}`)]),
    )
}

async function pathsOf({ dir }: LevelStore, wanted: string, minBytes = 0): Promise<string[]> {
  const files = await listLevelFiles(join(dir, 'db'))
  return files
    .filter(({ kind, sizeBytes }) => kind === wanted && sizeBytes >= minBytes)
    .map(({ name }) => join(dir, 'db', name))
}

/** Returns the tables that hold values. */
const tablesOf = (store: LevelStore): Promise<string[]> => pathsOf(store, 'table', 100_000)

async function isInTables(store: LevelStore, name: string): Promise<boolean> {
  const part = valueOf(name).subarray(0, 32)
  for (const path of await tablesOf(store)) if ((await readFile(path)).includes(part)) return true
  return false
}

/** Calls `action` before each step of LevelDB, with the number of the step. */
function beforeSteps(action: (step: number) => Promise<void>): void {
  const { compactRange } = levelPrototype
  let step = 0
  const spy = vi.spyOn(levelPrototype, 'compactRange').mockImplementation(async function (this: unknown, ...keys) {
    await action(step++)
    await compactRange.apply(this, keys)
  })
  onTestFinished(() => spy.mockRestore())
}

test('[CU2] only the tables around a change are rewritten, also after a restart', async () => {
  const first = await openStore()
  await fill(first, 400)
  await first.compact()
  await first.close()
  await using store = await openLevelStore({ dir: first.dir, compression: false })
  const before = await tablesOf(store)
  await store.compact()
  expect(await tablesOf(store)).toEqual(before)

  await commit(store, [[keyOf(3), undefined]])
  await store.compact()
  expect(await isInTables(store, 'old 3')).toBe(false)
  expect((await tablesOf(store)).filter((path) => before.includes(path)).length).toBeGreaterThan(before.length / 2)
})

test('[PU4] rows that a snapshot has carried into the deepest level are erased, even from the edge of a table', async () => {
  const store = await openStore()
  await fill(store, 10)
  await commit(store, [[keyOf(100), valueOf('edge')]])
  using snapshots = new DisposableStack()
  beforeSteps(async (step) => {
    if (step > 0) return
    snapshots.use(store.snapshot())
    await commit(store, [[keyOf(100), valueOf('new')]])
  })
  // A table ends after 21 of these rows: the 20 small keys, and the new value of the last.
  await fill(store, 20, 'kept')
  await store.compact()
  const tables = await new ManifestReader(join(store.dir, 'db')).tables()
  expect(tables.map(({ first }) => first)).toContainEqual(keyOf(100))
  expect(tables.map(({ last }) => last)).toContainEqual(keyOf(100))

  snapshots.dispose()
  await store.compact()
  expect(await isInTables(store, 'edge')).toBe(false)
  expect(valueOf('new').equals(store.get(keyOf(100)) as Uint8Array)).toBe(true)
})

test('[PU4] a compaction ends although rows change before each of its steps', async () => {
  const store = await openStore()
  await fill(store, 120)
  await commit(store, [
    [keyOf(7), undefined],
    [keyOf(110), undefined],
  ])
  beforeSteps((step) =>
    commit(
      store,
      [0, 60, 119].map((index) => [keyOf(index), Uint8Array.of(step)]),
    ),
  )
  await store.compact()
  expect(await Promise.all([7, 8, 110].map((index) => isInTables(store, `old ${index}`)))).toEqual([false, true, false])
})

test('a compaction fails if it cannot tell what a table holds', async () => {
  const store = await openStore()
  await fill(store, 10)
  await store.compact()
  await store.close()
  const [table = ''] = await tablesOf(store)
  await writeFile(table, (await readFile(table)).fill(0, 1000, 1010))
  await using damaged = await openLevelStore({ dir: store.dir, verifyBytes: 0 })
  expect(await codeOf(() => damaged.compact())).toBe('store_corrupt')
})

describe('[CU4] a table that the manifest does not list', () => {
  /** The manifest has the edits of several flushes and merges. */
  async function withOrphan(): Promise<{ store: LevelStore; location: string; manifest: string; orphan: string }> {
    const store = await openStore()
    for (const version of ['old', 'new']) {
      await commit(store, [[keyOf(0), valueOf(version)]])
      await store.compact()
    }
    const location = join(store.dir, 'db')
    const orphan = join(location, '999999.ldb')
    await writeFile(orphan, valueOf('orphan'))
    return { store, location, orphan, manifest: (await pathsOf(store, 'manifest'))[0] as string }
  }

  test('is removed if the edit that would have listed it was torn', async () => {
    const { store, location, manifest, orphan } = await withOrphan()
    await store.close()
    const before = await tablesOf(store)
    await appendFile(manifest, Uint8Array.of(1, 2, 3, 4, 90, 0, 1, 7))
    await removeOrphanTables(location)
    expect(await tablesOf(store)).toEqual(before.filter((path) => path !== orphan))
  })

  test.each(['truncated', 'changed'])('stays if the manifest has lost edits, because it was %s', async (how) => {
    const { store, location, manifest } = await withOrphan()
    await store.close()
    const before = await tablesOf(store)
    const intact = await readFile(manifest)
    for (let at = (await stat(manifest)).size - 1; at >= 0; at -= 7) {
      if (how === 'truncated') await truncate(manifest, at)
      else await writeFile(manifest, intact.with(at, (intact[at] as number) ^ 1))
      expect(['none', 'store_corrupt']).toContain(await codeOf(() => removeOrphanTables(location)))
      expect(await tablesOf(store)).toEqual(before)
    }
  })
})
