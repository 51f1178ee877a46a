import { expect, onTestFinished, test, vi } from 'vitest'
import { SkeinError } from '../../base/errors.ts'
import type { Replica } from '../../replica/replica.ts'
import { localKey } from '../../replica/row-keys.ts'
import { MapRows, openReplica } from '../../../test/support/replica/rows.test-kit.ts'
import { FaultyStore, openCrashableStore } from '../../../test/support/store/faulty.test-kit.ts'
import { openMemoryStore } from '../../store/memory-store.ts'
import type { Store } from '../../store/store-interface.ts'
import { GroupCommit, nextTurn, type GroupCommitHost } from './group-commit.ts'

/** Returns the host of a standalone node. Tests may mutate it. */
function hostOf(replica: Replica, store: Store): { -readonly [Name in keyof GroupCommitHost]: GroupCommitHost[Name] } {
  return {
    replica,
    store,
    now: Date.now,
    stored: (batch) => replica.stored(batch),
    synced: () => undefined,
    committed: () => undefined,
    storeRejecting: () => undefined,
    awaitsDisk: false,
    linked: false,
    awaitsStore: false,
    syncs: false,
  }
}

test('[N7] a batch that completes after corruption was detected does not re-enable writes', async () => {
  const store = new FaultyStore(openMemoryStore())
  const replica = openReplica(new MapRows())
  const commits = new GroupCommit(hostOf(replica, store))
  const write = (): number => replica.putLocal(localKey('k'), Uint8Array.of(1))
  store.holdWrites()
  const first = commits.whenStored(write())
  await expect.poll(() => replica.batch).toBe(2)
  const second = write()
  commits.abort(new SkeinError('store_corrupt', 'memory holds half of a change'))
  await expect(first).rejects.toMatchObject({ code: 'store_corrupt' })
  store.release()
  await expect.poll(() => commits.lastStored).toBe(1)
  expect(commits.rejection).toMatchObject({ code: 'store_corrupt' })
  await expect(commits.whenStored(second)).rejects.toMatchObject({ code: 'store_corrupt' })
  expect(store.lastBatch).toBe(1)
})

test('[N2] deltas from peers accumulate in larger batches, unless something waits for the store', async () => {
  vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout'] })
  onTestFinished(() => void vi.useRealTimers())
  const replica = openReplica(new MapRows())
  const host = { ...hostOf(replica, openMemoryStore()), linked: true }
  const commits = new GroupCommit(host)
  const storedWithin = async (ms: number): Promise<boolean> => {
    const batch = replica.putLocal(localKey('k'), Uint8Array.of(1))
    commits.kick()
    vi.advanceTimersByTime(ms)
    for (let turns = 0; turns < 5; turns++) await nextTurn()
    return commits.lastStored >= batch
  }
  expect(await storedWithin(20)).toBe(false)
  host.awaitsStore = true
  expect(await storedWithin(20)).toBe(true)
  expect(await storedWithin(20)).toBe(true)
  host.awaitsStore = false
  expect(await storedWithin(20)).toBe(false)
  expect(await storedWithin(100)).toBe(true)
})

test('after closing, a waiting sync writes no further batch', async () => {
  const store = new FaultyStore(openCrashableStore())
  const batch = vi.spyOn(store, 'batch')
  const commits = new GroupCommit(hostOf(openReplica(new MapRows()), store))
  store.holdWrites()
  const syncs = [commits.sync(), commits.sync()]
  const closed = commits.close()
  store.release()
  await Promise.all([...syncs, closed])
  expect(batch).toHaveBeenCalledTimes(1)
})

test('closing waits for writes that were made during a running batch', async () => {
  const store = new FaultyStore(openMemoryStore())
  const replica = openReplica(new MapRows())
  const commits = new GroupCommit({ ...hostOf(replica, store), linked: true })
  const write = (): number => {
    const batch = replica.putLocal(localKey('k'), Uint8Array.of(1))
    commits.kick()
    return batch
  }
  store.holdWrites()
  write()
  await expect.poll(() => replica.batch).toBe(2)
  const last = write()
  const closed = commits.close()
  store.release()
  await closed
  expect(store.lastBatch).toBe(last)
})

test('closing waits for writes that were made during a sync', async () => {
  const store = new FaultyStore(openCrashableStore())
  const replica = openReplica(new MapRows())
  const commits = new GroupCommit(hostOf(replica, store))
  store.holdWrites()
  const sync = commits.sync()
  const written = commits.whenStored(replica.putLocal(localKey('k'), Uint8Array.of(1)))
  const closed = commits.close()
  store.release()
  await Promise.all([sync, written, closed])
})

/** Returns a store that takes several ticks per batch, as a disk does, and blocks on the eighth. */
function slowStore(): FaultyStore {
  const store = new FaultyStore(openMemoryStore())
  const write = store.write.bind(store)
  let batches = 0
  store.write = async (batch, durability) => {
    if (++batches === 8) store.holdWrites()
    for (let turns = 0; turns < 3; turns++) await nextTurn()
    return write(batch, durability)
  }
  return store
}

test('the next batch is prepared while the store writes the current one', async () => {
  const store = slowStore()
  const replica = openReplica(new MapRows())
  const commits = new GroupCommit(hostOf(replica, store))
  let rounds = 0
  const write = async (): Promise<void> => {
    commits.request('os')
    await commits.whenStored(replica.putLocal(localKey('k'), Uint8Array.of(1)))
  }
  const writer = async (): Promise<void> => {
    for (let round = 0; round < 20; round++) {
      await write()
      rounds++
    }
  }
  const writers = Promise.all(Array.from({ length: 32 }, writer))
  await expect.poll(() => replica.batch - commits.lastStored).toBe(3)
  // A write made now is in neither batch.
  const late = write()
  expect(replica.dirty).toBe(true)
  store.failWrites(2)
  store.release()
  await Promise.all([writers, late])
  expect(rounds).toBe(640)
  expect(store.lastBatch).toBe(replica.batch - 1)
})

test('[N7] a prepared batch is not written after corruption was detected', async () => {
  const store = slowStore()
  const replica = openReplica(new MapRows())
  const commits = new GroupCommit(hostOf(replica, store))
  const writer = async (): Promise<void> => {
    for (;;) {
      commits.request('os')
      await commits.whenStored(replica.putLocal(localKey('k'), Uint8Array.of(1)))
    }
  }
  const writers = Array.from({ length: 32 }, writer)
  await expect.poll(() => replica.batch - commits.lastStored).toBe(3)
  const inFlight = replica.batch - 2
  commits.abort(new SkeinError('store_corrupt', 'memory holds half of a change'))
  store.release()
  await expect(Promise.any(writers)).rejects.toThrow()
  await expect.poll(() => commits.lastStored).toBe(inFlight)
  for (let turns = 0; turns < 10; turns++) await nextTurn()
  expect(store.lastBatch).toBe(inFlight)
})
