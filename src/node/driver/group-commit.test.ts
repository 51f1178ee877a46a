import { expect, onTestFinished, test, vi } from 'vitest'
import { SkeinError } from '../../base/errors.ts'
import { prng } from '../../base/prng.ts'
import type { Durability } from '../../base/row-interfaces.ts'
import { decodeRedoRecord } from '../../replica/rows/redo-buffer.ts'
import { MapRows, openReplica, unknownLocalKey } from '../../../test/support/replica/rows.test-kit.ts'
import { openCrashableStore } from '../../../test/support/store/faulty.test-kit.ts'
import { GroupCommit, nextTurn } from './group-commit.ts'

/** A standalone node whose changes are numbered rows. Only the test advances its timers. */
function openCommits() {
  vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout'] })
  onTestFinished(() => void vi.useRealTimers())
  const store = openCrashableStore()
  const replica = openReplica(new MapRows())
  const host = {
    replica,
    store,
    now: Date.now,
    logged: (upTo: number, isSynced: boolean) => replica.redo.logged(upTo, isSynced),
    stored: (batch: number) => replica.stored(batch),
    committed: () => undefined,
    storeRejecting: () => undefined,
    awaitsDisk: false,
    isReportPending: false,
    awaitsStore: false,
  }
  const commits = new GroupCommit(host)
  const write = store.write.bind(store)
  const spies = {
    append: vi.spyOn(store, 'append'),
    sync: vi.spyOn(store as { syncRecords(): boolean | Promise<boolean> }, 'syncRecords'),
    checkpoint: vi.spyOn(store, 'write'),
  }
  const acknowledged: number[] = []
  let rows = 0
  return {
    ...spies,
    store,
    replica,
    host,
    commits,
    acknowledged,
    /** Writes the next row, and waits for its commit. The redo log cannot hold a row of `putLocal`. */
    async write(durability: Durability, method: 'logLocal' | 'putLocal' = 'logLocal'): Promise<void> {
      const row = ++rows
      replica[method](unknownLocalKey(String(row)), Uint8Array.of(row))
      await commits.whenStored(commits.request(durability))
      acknowledged.push(row)
    },
    /** Makes the next sync wait for the returned function, which gives its result. */
    holdSync(): (hasSucceeded: boolean) => void {
      const { promise, resolve } = Promise.withResolvers<boolean>()
      spies.sync.mockReturnValueOnce(promise)
      return resolve
    },
    /** Makes the next checkpoint wait for the returned function. */
    holdCheckpoint(): () => void {
      const { promise, resolve } = Promise.withResolvers<void>()
      spies.checkpoint.mockImplementationOnce((batch) => promise.then(() => write(batch)))
      return resolve
    },
    /** Cuts the power, and returns the rows that a checkpoint or a synced record has. */
    survivors(): number[] {
      const next = store.crashPower('none', prng(1))
      const logged = next.takeRecords().flatMap((record) => [...decodeRedoRecord(record)])
      const isLogged = (row: number): boolean =>
        logged.some((item) => item.kind === 'row' && (item.value as Uint8Array)[0] === row)
      const all = Array.from({ length: rows }, (_, at) => at + 1)
      return all.filter((row) => isLogged(row) || next.get(unknownLocalKey(String(row))) !== undefined)
    },
  }
}

async function turns(): Promise<void> {
  for (let turn = 0; turn < 5; turn++) await nextTurn()
}

test('the writes of one turn share one append and one sync, and need no checkpoint', async () => {
  const node = openCommits()
  await Promise.all([node.write('os'), node.write('disk'), node.write('os')])
  expect([node.append, node.sync, node.checkpoint].map(({ mock }) => mock.calls.length)).toEqual([1, 1, 0])
  await node.write('os')
  expect([node.append, node.sync, node.checkpoint].map(({ mock }) => mock.calls.length)).toEqual([2, 1, 0])
  expect(node.survivors()).toEqual([1, 2, 3])
})

test('a write is neither acknowledged nor reported as committed before its append and its sync', async () => {
  const node = openCommits()
  const { redo } = node.replica
  const finishSync = node.holdSync()
  const first = node.write('disk')
  await Promise.resolve()
  expect([node.append.mock.calls.length, redo.committed]).toEqual([0, 0])
  await turns()
  const later = [node.write('disk'), node.write('disk')]
  await turns()
  expect([node.append.mock.calls.length, redo.committed, node.acknowledged]).toEqual([1, 0, []])
  const finishNext = node.holdSync()
  finishSync(true)
  await first
  await turns()
  // The writes that were made during the first sync share the second.
  expect([node.append.mock.calls.length, redo.committed, redo.synced, node.acknowledged]).toEqual([2, 1, 1, [1]])
  finishNext(true)
  await Promise.all(later)
})

test('an append is synced afterwards if a caller or a delta needs that', async () => {
  const node = openCommits()
  await node.write('os')
  await node.commits.whenStored(node.commits.request('disk'))
  expect(node.replica.redo.synced).toBe(1)
  await node.write('os')
  node.host.awaitsDisk = true
  node.commits.kick()
  await turns()
  expect(node.append).toHaveBeenCalledTimes(2)
  expect(node.survivors()).toEqual([1, 2])
})

test('a write that follows a change which the redo log cannot hold is committed by a checkpoint', async () => {
  const node = openCommits()
  await Promise.all([node.write('os'), node.write('os', 'putLocal'), node.write('os')])
  expect(node.append).not.toHaveBeenCalled()
  await node.write('disk')
  expect(node.checkpoint).toHaveBeenCalledTimes(1)
  expect(node.survivors()).toEqual([1, 2, 3, 4])
})

test.each(['append', 'sync'] as const)('after a failed %s, only a checkpoint commits', async (step) => {
  const node = openCommits()
  node[step].mockReturnValueOnce(false)
  const finishCheckpoint = node.holdCheckpoint()
  const writes = [node.write('disk')]
  await turns()
  writes.push(node.write('disk'))
  await turns()
  expect([node.append.mock.calls.length, node.acknowledged]).toEqual([1, []])
  finishCheckpoint()
  await Promise.all(writes)
  expect([node.append, node.checkpoint].map(({ mock }) => mock.calls.length)).toEqual([2, 1])
  expect(node.survivors()).toEqual([1, 2])
})

test.each(['append', 'sync'] as const)('a failed %s during a checkpoint needs the next checkpoint', async (step) => {
  const node = openCommits()
  await node.write('os')
  const [finishFirst, finishSecond] = [node.holdCheckpoint(), node.holdCheckpoint()]
  const flushed = node.commits.flush()
  await turns()
  node[step].mockReturnValueOnce(false)
  const writes = [node.write('disk')]
  await turns()
  writes.push(node.write('disk'))
  finishFirst()
  await flushed
  await turns()
  expect([node.append.mock.calls.length, node.acknowledged]).toEqual([2, [1]])
  finishSecond()
  await Promise.all(writes)
  expect(node.survivors()).toEqual([1, 2, 3])
})

test('a sync that fails after a checkpoint has stored its writes does not stop the appends', async () => {
  const node = openCommits()
  const finishSync = node.holdSync()
  const first = node.write('disk')
  await turns()
  await Promise.all([node.commits.flush(), first])
  const second = node.write('disk')
  finishSync(false)
  await second
  expect(node.checkpoint).toHaveBeenCalledTimes(1)
  expect(node.survivors()).toEqual([1, 2])
})

test('appends continue during a checkpoint, which does not cover them', async () => {
  const node = openCommits()
  await node.write('os')
  const finishCheckpoint = node.holdCheckpoint()
  const flushed = node.commits.flush()
  await turns()
  await node.write('disk')
  expect(node.store.lastBatch).toBe(0)
  finishCheckpoint()
  await flushed
  expect(node.store.get(unknownLocalKey('2'))).toBeUndefined()
  expect(node.survivors()).toEqual([1, 2])
})

test('a checkpoint that a full disk rejects is written again', async () => {
  const node = openCommits()
  node.checkpoint.mockRejectedValueOnce(new SkeinError('store_full', 'the disk is full'))
  const written = node.write('os', 'putLocal')
  await turns()
  expect([node.commits.rejection?.code, node.acknowledged]).toEqual(['store_full', []])
  vi.advanceTimersByTime(100)
  await written
  expect(node.commits.rejection).toBeUndefined()
  expect(node.survivors()).toEqual([1])
})

test('a loop of awaited writes does not starve the event loop', async () => {
  const node = openCommits()
  for (const durability of ['os', 'disk', 'os', 'disk'] as const) {
    const otherWork = vi.fn<() => void>()
    setImmediate(otherWork)
    await node.write(durability)
    expect(otherWork).toHaveBeenCalled()
  }
})

test('[N2] changes accumulate for a second, unless something waits for the store', async () => {
  const { replica, host, commits } = openCommits()
  const storedWithin = async (ms: number, method: 'logLocal' | 'putLocal' = 'logLocal'): Promise<boolean> => {
    const batch = replica[method](unknownLocalKey(method), Uint8Array.of(1))
    commits.kick()
    vi.advanceTimersByTime(ms)
    await turns()
    return replica.storedBatch >= batch
  }
  expect(await storedWithin(900)).toBe(false)
  expect(await storedWithin(100)).toBe(true)
  expect(await storedWithin(20)).toBe(false)
  host.awaitsStore = true
  expect(await storedWithin(20)).toBe(true)
  host.awaitsStore = false
  expect(await storedWithin(20, 'putLocal')).toBe(true)
  host.isReportPending = true
  expect(await storedWithin(0)).toBe(true)
})

test('[N7] nothing is committed after corruption was detected, even if a checkpoint then completes', async () => {
  const node = openCommits()
  const finishCheckpoint = node.holdCheckpoint()
  const first = node.write('os', 'putLocal')
  await turns()
  const second = node.write('os')
  node.commits.abort(new SkeinError('store_corrupt', 'memory holds half of a change'))
  for (const write of [first, second]) await expect(write).rejects.toMatchObject({ code: 'store_corrupt' })
  finishCheckpoint()
  await turns()
  expect(node.replica.storedBatch).toBe(1)
  await expect(node.write('os')).rejects.toMatchObject({ code: 'store_corrupt' })
  await node.commits.close()
  expect(node.append).not.toHaveBeenCalled()
  expect(node.survivors()).toEqual([1])
})

test('[N7] an append that was planned before corruption was detected is not made', async () => {
  const node = openCommits()
  const written = node.write('os')
  node.commits.abort(new SkeinError('store_corrupt', 'memory holds half of a change'))
  await expect(written).rejects.toMatchObject({ code: 'store_corrupt' })
  await turns()
  expect(node.append).not.toHaveBeenCalled()
})

test('closing stores the writes that were made during a checkpoint', async () => {
  const node = openCommits()
  const finishCheckpoint = node.holdCheckpoint()
  const first = node.write('os', 'putLocal')
  await turns()
  const closing = [node.write('os'), node.commits.close()]
  finishCheckpoint()
  await Promise.all([first, ...closing])
  expect(node.store.get(unknownLocalKey('2'))).toBeDefined()
})

test('closing stores the writes that were made during a sync, and nothing afterwards', async () => {
  const node = openCommits()
  const finishSync = node.holdSync()
  const first = node.write('disk')
  await turns()
  const closing = [node.write('disk'), node.commits.close()]
  finishSync(true)
  await Promise.all([first, ...closing])
  expect(node.store.get(unknownLocalKey('2'))).toBeDefined()
  await expect(node.write('disk')).rejects.toMatchObject({ code: 'closed' })
  vi.runAllTimers()
  await turns()
  expect(node.survivors()).toEqual([1, 2])
})

test('closing leaves no record that a checkpoint lacks', async () => {
  const node = openCommits()
  const finishSync = node.holdSync()
  const first = node.write('disk')
  await turns()
  await Promise.all([first, node.commits.flush()])
  const closing = [node.commits.close(), node.write('disk')]
  finishSync(true)
  await Promise.all(closing)
  expect(node.store.get(unknownLocalKey('2'))).toBeDefined()
})

test('closing on a full disk commits what the redo log can hold, and rejects the rest', async () => {
  for (const [method, outcome, survivors] of [
    ['logLocal', 'fulfilled', [1]],
    ['putLocal', 'rejected', []],
  ] as const) {
    const node = openCommits()
    node.checkpoint.mockRejectedValue(new SkeinError('store_full', 'the disk is full'))
    const [written] = await Promise.allSettled([node.write('disk', method), node.commits.close()])
    expect([written.status, node.survivors()]).toEqual([outcome, survivors])
  }
})
