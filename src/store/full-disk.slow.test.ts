/** Full disks, simulated by mounting small file systems. */
import { execFileSync } from 'node:child_process'
import { createHash } from 'node:crypto'
import { existsSync } from 'node:fs'
import { rm, statfs, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { prng } from '../base/prng.ts'
import { removeOrphanTables } from './level-files.ts'
import { openLevelStore, type LevelStore } from './level.ts'
import { smallDisk } from '../../test/support/store/small-disk.test-kit.ts'
import { codeOf, collect, commit } from '../../test/support/store/store.suite.ts'

const bytes = (...values: number[]): Uint8Array => Uint8Array.from(values)

test('on a full disk writes are rejected and reads continue, and with free space the same batch is written once', async ({
  skip,
}) => {
  const mount = await smallDisk(4)
  if (mount === undefined) return skip('a small tmpfs cannot be mounted here')
  const dir = join(mount, 'data')
  const store = await openLevelStore({ dir, writeBufferBytes: 512 * 1024 })
  await commit(store, [[bytes(1), bytes(1)]])
  const ballast = join(mount, 'ballast')
  await writeFile(ballast, new Uint8Array(2_000_000))
  const chance = prng(1)
  const noise = (): Uint8Array => Uint8Array.from({ length: 50_000 }, () => chance.below(256))
  let written = 0
  let batch = store.batch()
  let code: string = 'none'
  for (; written < 100 && code === 'none';) {
    batch = store.batch()
    batch.put(bytes(2, written + 1), noise())
    code = await codeOf(() => store.write(batch))
    if (code === 'none') written++
  }
  expect(code).toBe('store_full')
  expect(store.status).toBe('failing')
  expect(store.get(bytes(1))).toEqual(bytes(1))
  const next = store.batch()
  next.put(bytes(4), bytes(4))
  expect(await codeOf(() => store.write(batch))).toBe('store_full')
  for (let i = 1; i <= written; i++) expect(store.get(bytes(2, i))?.length).toBe(50_000)
  await rm(ballast)
  await store.write(batch)
  expect(store.status).toBe('open')
  expect(store.lastBatch).toBe(written + 2)
  await store.write(next)
  expect(store.get(bytes(4))).toEqual(bytes(4))
  await store.close()
  const again = await openLevelStore({ dir })
  for (let i = 1; i <= written + 1; i++) expect(again.get(bytes(2, i))?.length).toBe(50_000)
  expect(again.opening).toMatchObject({ found: 'clean', lastBatch: written + 3 })
  await again.close()
})

test(
  'a store that was closed on a full disk opens again, can be read, and accepts writes once there is space',
  { tags: 'nightly' },
  async ({ skip }) => {
    const mount = await smallDisk(8)
    if (mount === undefined) return skip('a small tmpfs cannot be mounted here')
    const options = { dir: join(mount, 'data'), writeBufferBytes: 128 * 1024 }
    const chance = prng(1)
    const noise = Uint8Array.from({ length: 50_000 }, () => chance.below(256))
    const ballast = join(mount, 'ballast')
    await writeFile(ballast, new Uint8Array(4_000_000))
    const written = await openLevelStore(options)
    let count = 0
    let code = 'none'
    for (; code === 'none'; count++) code = await codeOf(() => commit(written, [[bytes(1, count), noise]]))
    expect(code).toBe('store_full')
    await written.close()
    // Opening would free their room.
    await removeOrphanTables(join(options.dir, 'db'))
    const { bavail, bsize } = await statfs(mount)
    await writeFile(ballast, new Uint8Array(bavail * bsize), { flag: 'a' })
    for (let round = 0; round < 3; round++) {
      await using store = await openLevelStore(options)
      expect(store.status).toBe('failing')
      expect(store.opening).toMatchObject({ found: 'unclean', lastBatch: written.lastBatch })
      expect(await collect(store.range({ gte: bytes(0), lt: bytes(2) }))).toHaveLength(written.lastBatch)
      for (let i = 0; i < written.lastBatch; i++) expect(store.get(bytes(1, i))).toEqual(noise)
      expect(await codeOf(() => commit(store, [[bytes(2), bytes(2)]]))).toBe('store_full')
      expect(await codeOf(() => openLevelStore(options))).toBe('store_locked')
      if (round < 2) continue
      await rm(ballast)
      expect(await codeOf(() => openLevelStore(options))).toBe('store_locked')
      await commit(store, [[bytes(2), bytes(2)]])
      expect(store.status).toBe('open')
      expect(store.get(bytes(1, 0))).toEqual(noise)
    }
    await using store = await openLevelStore(options)
    expect(store.opening).toMatchObject({ found: 'clean', lastBatch: written.lastBatch + 1 })
    expect(store.get(bytes(2))).toEqual(bytes(2))
  },
)

/** Fills a store with rows of 100 kB that do not compress, and then deletes one row of each megabyte. */
async function fillAndThin(store: LevelStore, megabytes: number): Promise<void> {
  const noise = createHash('shake128', { outputLength: 100_000 }).digest()
  for (let at = 0; at < megabytes; at++)
    await commit(
      store,
      Array.from({ length: 10 }, (_, row) => [bytes(1, at, row), noise]),
    )
  await store.compact({ isUrgent: true })
  await commit(
    store,
    Array.from({ length: megabytes }, (_, at) => [bytes(1, at, 0), undefined]),
  )
}

async function fillDisk(path: string, mount: string, freeBytes: number): Promise<void> {
  const { bavail, bsize } = await statfs(mount)
  await writeFile(path, new Uint8Array(bavail * bsize - freeBytes))
}

test(
  '[CU3] a compaction that rewrites every table needs less room than the store',
  { tags: 'nightly' },
  async ({ skip }) => {
    const mount = await smallDisk(180)
    if (mount === undefined) return skip('a small tmpfs cannot be mounted here')
    await using store = await openLevelStore({ dir: join(mount, 'data') })
    await fillAndThin(store, 120)
    // Without the check for room, only a step that does not fit fails.
    await store.compact({ isUrgent: true })
    expect(await store.sizeBytes()).toBeLessThan(110_000_000)
  },
)

test('[CU3] a compaction without room does not start, and an urgent one fails and gives its room back', async ({
  skip,
}) => {
  const mount = await smallDisk(24)
  if (mount === undefined) return skip('a small tmpfs cannot be mounted here')
  await using store = await openLevelStore({ dir: join(mount, 'data') })
  await fillAndThin(store, 6)
  const ballast = join(mount, 'ballast')
  await fillDisk(ballast, mount, 3_000_000)
  await expect(store.compact()).rejects.toMatchObject({
    code: 'store_full',
    details: { freeBytes: expect.any(Number) as number },
  })
  expect(await codeOf(() => store.compact({ isUrgent: true }))).toBe('store_full')
  expect(store.status).toBe('open')
  await commit(store, [[bytes(2), bytes(2)]])
  await rm(ballast)
  await store.compact()
  expect(await store.sizeBytes()).toBeLessThan(5_600_000)
  expect(await collect(store.range({ gte: bytes(1), lt: bytes(3) }))).toHaveLength(55)
})

test('[CU4] a store whose disk is full of orphan tables accepts writes after a restart', async ({ skip }) => {
  const mount = await smallDisk(8)
  if (mount === undefined) return skip('a small tmpfs cannot be mounted here')
  const dir = join(mount, 'data')
  {
    await using store = await openLevelStore({ dir })
    await fillAndThin(store, 1)
  }
  await fillDisk(join(dir, 'db', '999999.ldb'), mount, 0)
  await using store = await openLevelStore({ dir })
  await commit(store, [[bytes(2), bytes(2)]])
  expect(await collect(store.range({ gte: bytes(1), lt: bytes(3) }))).toHaveLength(10)
})

test('[CU4] a second process on a full disk leaves the table that the first may be writing', async ({ skip }) => {
  const mount = await smallDisk(8)
  if (mount === undefined) return skip('a small tmpfs cannot be mounted here')
  const dir = join(mount, 'data')
  await using store = await openLevelStore({ dir })
  await fillAndThin(store, 1)
  const table = join(dir, 'db', '999999.ldb')
  await fillDisk(table, mount, 0)
  const script = `const { openLevelStore } = await import(${JSON.stringify(new URL('level.ts', import.meta.url))})
    await openLevelStore({ dir: process.argv[1] }).catch(({ code }) => console.log(code))`
  const openElsewhere = (): string =>
    execFileSync(process.execPath, ['--input-type=module', '-e', script, dir], { encoding: 'utf8' }).trim()
  expect(openElsewhere()).toBe('store_locked')
  // This attempt closes a handle on the lock file, which releases the lock of the directory for the whole process.
  expect(await codeOf(() => openLevelStore({ dir }))).toBe('store_locked')
  expect(openElsewhere()).toBe('store_locked')
  expect(existsSync(table)).toBe(true)
})
