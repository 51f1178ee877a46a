/** Full disks, simulated by mounting small file systems. */
import { rm, statfs, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { prng } from '../base/prng.ts'
import { openLevelStore } from './level.ts'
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

test('a store that was closed on a full disk opens again, can be read, and accepts writes once there is space', async ({
  skip,
}) => {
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
    await commit(store, [[bytes(2), bytes(2)]])
    expect(store.status).toBe('open')
    expect(store.get(bytes(1, 0))).toEqual(noise)
  }
  await using store = await openLevelStore(options)
  expect(store.opening).toMatchObject({ found: 'clean', lastBatch: written.lastBatch + 1 })
  expect(store.get(bytes(2))).toEqual(bytes(2))
})
