/** Compaction in steps, and the removal of the tables that a failed step leaves behind. */
import { createHash } from 'node:crypto'
import { appendFile, mkdtemp, readFile, rm, stat, truncate, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { Level } from 'level'
import { describe, expect, onTestFinished, test, vi } from 'vitest'
import { codeOf, commit } from '../../test/support/store/store.suite.ts'
import { equalBytes } from '../base/encoding/bytes.ts'
import type { Database } from './level-batch.ts'
import { listLevelFiles, ManifestReader, removeOrphanTables } from './level-files.ts'
import { openLevelStore, type LevelStore } from './level.ts'

const keyOf = (index: number): Uint8Array => Uint8Array.of(5, index >> 8, index)
/** 100 kB that do not compress. */
const valueOf = (name: string): Buffer => createHash('shake128', { outputLength: 100_000 }).update(name).digest()
const levelPrototype = Level.prototype as unknown as { compactRange: (...keys: Uint8Array[]) => Promise<void> }
const { compactRange } = levelPrototype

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
  let step = 0
  const spy = vi.spyOn(levelPrototype, 'compactRange').mockImplementation(async function (this: unknown, ...keys) {
    await action(step++)
    await compactRange.apply(this, keys)
  })
  onTestFinished(() => spy.mockRestore())
}

test('[CU2] only the tables around a change are rewritten, also after a restart', { tags: 'nightly' }, async () => {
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

describe('a key at the end of a table that changes under a snapshot', () => {
  /** It is so long that even its deletion fills the table that `fillTable` has begun. */
  const edgeKey = Uint8Array.of(...keyOf(100), ...new Uint8Array(8_000))

  /** Writes slightly less than the 2 MiB at which a table ends, and the old row of `edgeKey`. */
  async function fillTable(store: LevelStore): Promise<void> {
    await fill(store, 20)
    await commit(store, [
      [keyOf(20), new Uint8Array(92_000)],
      [edgeKey, valueOf('edge')],
    ])
    await mergeAround(store, edgeKey)
  }

  function databaseOf(store: LevelStore): Database {
    using getSync = vi.spyOn(Level.prototype, 'getSync')
    store.get(edgeKey)
    return getSync.mock.contexts[0] as Database
  }

  /** Merges the tables that hold `key` downwards, as LevelDB may do by itself at any time. */
  const mergeAround = (store: LevelStore, key: Uint8Array): Promise<void> =>
    compactRange.call(databaseOf(store), key, key)

  /** Merges a table with only a deletion of `key`. That of a batch would reach to the batch chain, above all rows. */
  async function mergeDeletion(store: LevelStore, key: Uint8Array): Promise<void> {
    await databaseOf(store).del(key)
    await mergeAround(store, key)
  }

  async function changeEdge(store: LevelStore, value: Uint8Array | undefined): Promise<void> {
    using snapshot = store.snapshot()
    await commit(store, [[edgeKey, value]])
    // LevelDB merges a batch by itself only after a later write.
    await commit(store, [[keyOf(101), undefined]])
    await mergeAround(store, edgeKey)
    expect(snapshot.get(edgeKey)?.length).toBe(100_000)
  }

  /** Splits the key between two tables, as version 0.7 could. */
  async function splitEdge(store: LevelStore, value: Uint8Array | undefined): Promise<void> {
    await using _snapshot = databaseOf(store).snapshot()
    await commit(store, [[edgeKey, value]])
    await mergeAround(store, edgeKey)
  }

  async function isEdgeSplit(store: LevelStore): Promise<boolean> {
    const tables = await new ManifestReader(join(store.dir, 'db')).tables()
    return tables.some(
      (left) =>
        equalBytes(left.last, edgeKey) &&
        tables.some((right) => right !== left && right.level === left.level && equalBytes(right.first, edgeKey)),
    )
  }

  test('[PU4] loses its old row in a compaction, even in the deepest level', async () => {
    const store = await openStore()
    await fillTable(store)
    await splitEdge(store, Uint8Array.of(1))
    expect(await isEdgeSplit(store)).toBe(true)
    await store.compact()
    expect(await isInTables(store, 'edge')).toBe(false)
    expect(store.get(edgeKey)).toEqual(Uint8Array.of(1))
  })

  test('[CU5] stays deleted in a compaction if it was split before', async () => {
    const store = await openStore()
    await fillTable(store)
    await splitEdge(store, undefined)
    expect(await isEdgeSplit(store)).toBe(true)
    await databaseOf(store).del(keyOf(0))
    await store.compact()
    expect(store.get(edgeKey)?.length).toBeUndefined()
  })

  test.each([0, 1])('[CU6] is not split by a compaction if the snapshot begins at its step %i', async (firstStep) => {
    const store = await openStore()
    await fillTable(store)
    await commit(store, [[keyOf(0), valueOf('new')]])
    using snapshots = new DisposableStack()
    let written: Promise<void> | undefined
    beforeSteps(async (step) => {
      if (step !== firstStep) return
      snapshots.use(store.snapshot())
      written = commit(store, [[edgeKey, undefined]])
      await Promise.race([written, sleep(100)])
    })
    await store.compact()
    await written
    expect(store.get(edgeKey)).toBeUndefined()
    expect(await isEdgeSplit(store)).toBe(false)
  })

  test('[CU6] keeps its new value when LevelDB merges only the first table', async () => {
    const store = await openStore()
    // These tables take level 2, so the key is split in level 1.
    await mergeDeletion(store, keyOf(200))
    await mergeDeletion(store, keyOf(0))
    await fillTable(store)
    await changeEdge(store, Uint8Array.of(1))
    await mergeAround(store, keyOf(0))
    expect(store.get(edgeKey)?.length).toBe(1)
  })

  test('[CU6] stays deleted when LevelDB merges only the first table', async () => {
    const store = await openStore()
    await fillTable(store)
    await changeEdge(store, undefined)
    await mergeDeletion(store, keyOf(0))
    await store.compact()
    expect(store.get(edgeKey)?.length).toBeUndefined()
  })
})

test('[PU4] a compaction ends although rows change during each of its steps', async () => {
  const store = await openStore()
  await fill(store, 120)
  await commit(store, [
    [keyOf(7), undefined],
    [keyOf(110), undefined],
  ])
  let written: Promise<void> | undefined
  beforeSteps(async (step) => {
    written = commit(
      store,
      [0, 60, 119].map((index) => [keyOf(index), Uint8Array.of(step)]),
    )
  })
  await store.compact()
  await written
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
