import { createHash } from 'node:crypto'
import { mkdtempSync, readdirSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { beforeEach, expect, onTestFinished, test, vi } from 'vitest'
import { SkeinError } from '../../base/errors.ts'
import { openNode } from '../../index.ts'
import { openLevelStore } from '../../store/level.ts'
import { StoreCleaner } from './store-cleaner.ts'

const hourMs = 3_600_000
let dir: string

beforeEach(() => {
  dir = mkdtempSync(join(tmpdir(), 'skein-cleaner-'))
  onTestFinished(() => {
    vi.useRealTimers()
    rmSync(dir, { recursive: true, force: true })
  })
})

/** It does not compress, so it can be found in a table. */
const secretOf = (name: string): Uint8Array => new Uint8Array(createHash('sha512').update(name).digest())

function isInFiles(name: string): boolean {
  const paths = [join(dir, 'redo'), ...readdirSync(join(dir, 'db')).map((file) => join(dir, 'db', file))]
  return paths.some((path) => readFileSync(path).includes(Buffer.from(secretOf(name).subarray(8, 56))))
}

test('[CU1] deleted and expired values leave the files of a node that never runs for a day', async () => {
  vi.useFakeTimers({ toFake: ['Date'], shouldAdvanceTime: true })
  const names = ['deleted', 'expired', 'kept']
  {
    await using node = await openNode({ dir })
    const space = node.space('s')
    await space.register('kept').set(secretOf('kept'))
    await space.register('expired').set(secretOf('expired'), { ttlMs: hourMs })
    await space.register('deleted').set(secretOf('deleted'))
    await space.delete('deleted')
  }
  expect(names.filter(isInFiles)).toEqual(names)
  const compactionTimes = new Set<number>()
  for (let start = 0; start < 4; start++) {
    vi.setSystemTime(Date.now() + 13 * hourMs)
    await using node = await openNode({ dir })
    await node.cleaner.check()
    compactionTimes.add(node.store.compactedMs)
    await expect.poll(() => node.replica.find('s')?.entry('expired').exists, { timeout: 30_000 }).toBe(false)
    await node.prune()
  }
  // The creation of the store, and every second start.
  expect(compactionTimes.size).toBe(3)
  expect(names.filter(isInFiles)).toEqual(['kept'])
})

test('[CU1] a running node cleans up once per retention, and reports and retries a failure', async () => {
  await using store = await openLevelStore({ dir })
  vi.useFakeTimers({ toFake: ['Date', 'setTimeout', 'clearTimeout'], now: store.compactedMs })
  const compactedMs = vi.spyOn(store, 'compactedMs', 'get')
  const full = new SkeinError('store_full', 'no room')
  const compact = vi
    .spyOn(store, 'compact')
    .mockImplementation(async () => void compactedMs.mockReturnValue(Date.now()))
  const failed = vi.fn<(error: SkeinError) => void>()
  const cleaner = new StoreCleaner({ store, retentionMs: () => hourMs, failed })
  await cleaner.check()
  await vi.advanceTimersByTimeAsync(2.5 * hourMs)
  expect(compact).toHaveBeenCalledTimes(2)

  compact.mockRejectedValueOnce(full)
  await vi.advanceTimersByTimeAsync(0.6 * hourMs)
  expect(compact).toHaveBeenCalledTimes(4)
  expect(failed.mock.calls).toEqual([[full]])

  // A clock that was a year ahead must not postpone the next clean-up by a year.
  vi.setSystemTime(Date.now() - 365 * 24 * hourMs)
  await cleaner.check()
  expect(compact).toHaveBeenCalledTimes(5)
  await cleaner.stop()
})

test('a purge without room for its compaction is reported as pending, and completes later', async () => {
  await using node = await openNode({ dir })
  const space = node.space('s')
  await space.register('key').set(secretOf('leaked'))
  const compact = vi.spyOn(node.store, 'compact').mockRejectedValue(new SkeinError('store_full', 'no room'))
  expect(await space.purge('key')).toMatchObject({ done: [], waiting: [node.id] })
  compact.mockRestore()
  await expect.poll(() => space.purged('key').done, { timeout: 30_000 }).toEqual([node.id])
})
