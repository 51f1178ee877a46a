import { expect, onTestFinished, test, vi } from 'vitest'
import { SkeinError } from '../../base/errors.ts'
import type { Replica } from '../../replica/replica.ts'
import { localKey } from '../../replica/row-keys.ts'
import { MapRows, openReplica } from '../../../test/support/replica/rows.test-kit.ts'
import { FaultyStore, openCrashableStore } from '../../../test/support/store/faulty.test-kit.ts'
import { openMemoryStore } from '../../store/memory-store.ts'
import type { Store } from '../../store/store.ts'
import { Commits, nextTurn, type CommitsHost } from './commits.ts'

/** A node that is alone; a test may change it under way. */
function hostOf(replica: Replica, store: Store): { -readonly [Name in keyof CommitsHost]: CommitsHost[Name] } {
  return {
    replica,
    store,
    now: Date.now,
    stored: (batch) => replica.stored(batch),
    synced: () => undefined,
    committed: () => undefined,
    refusing: () => undefined,
    awaitsDisk: false,
    linked: false,
    awaitsStore: false,
    syncs: false,
  }
}

test('[N7] a batch that finishes after damage was found does not reopen the store for writes', async () => {
  const store = new FaultyStore(openMemoryStore())
  const replica = openReplica(new MapRows())
  const commits = new Commits(hostOf(replica, store))
  const write = (): number => replica.keep(localKey('k'), Uint8Array.of(1))
  store.holdWrites()
  const first = commits.whenStored(write())
  await expect.poll(() => replica.batch).toBe(2)
  const second = write()
  commits.refuse(new SkeinError('store_damaged', 'memory holds half of a change'))
  await expect(first).rejects.toMatchObject({ code: 'store_damaged' })
  store.release()
  await expect.poll(() => commits.lastStored).toBe(1)
  expect(commits.refusal).toMatchObject({ code: 'store_damaged' })
  await expect(commits.whenStored(second)).rejects.toMatchObject({ code: 'store_damaged' })
  expect(store.lastBatch).toBe(1)
})

test('[N2] changes of other nodes are collected into larger batches, unless somebody waits for them', async () => {
  vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout'] })
  onTestFinished(() => void vi.useRealTimers())
  const replica = openReplica(new MapRows())
  const host = { ...hostOf(replica, openMemoryStore()), linked: true }
  const commits = new Commits(host)
  const storedWithin = async (ms: number): Promise<boolean> => {
    const batch = replica.keep(localKey('k'), Uint8Array.of(1))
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
  const commits = new Commits(hostOf(openReplica(new MapRows()), store))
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
  const commits = new Commits({ ...hostOf(replica, store), linked: true })
  const write = (): number => {
    const batch = replica.keep(localKey('k'), Uint8Array.of(1))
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
  const commits = new Commits(hostOf(replica, store))
  store.holdWrites()
  const sync = commits.sync()
  const written = commits.whenStored(replica.keep(localKey('k'), Uint8Array.of(1)))
  const closed = commits.close()
  store.release()
  await Promise.all([sync, written, closed])
})

/** Takes some turns for each batch, as a disk does, and holds the eighth. */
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
  const commits = new Commits(hostOf(replica, store))
  let rounds = 0
  const write = async (): Promise<void> => {
    commits.want('os')
    await commits.whenStored(replica.keep(localKey('k'), Uint8Array.of(1)))
  }
  const writer = async (): Promise<void> => {
    for (let round = 0; round < 20; round++) {
      await write()
      rounds++
    }
  }
  const writers = Promise.all(Array.from({ length: 32 }, writer))
  await expect.poll(() => replica.batch - commits.lastStored).toBe(3)
  // A write that comes now is in neither batch.
  const late = write()
  expect(replica.dirty).toBe(true)
  store.failWrites(2)
  store.release()
  await Promise.all([writers, late])
  expect(rounds).toBe(640)
  expect(store.lastBatch).toBe(replica.batch - 1)
})

test('[N7] a prepared batch is not written after damage was found', async () => {
  const store = slowStore()
  const replica = openReplica(new MapRows())
  const commits = new Commits(hostOf(replica, store))
  const writer = async (): Promise<void> => {
    for (;;) {
      commits.want('os')
      await commits.whenStored(replica.keep(localKey('k'), Uint8Array.of(1)))
    }
  }
  const writers = Array.from({ length: 32 }, writer)
  await expect.poll(() => replica.batch - commits.lastStored).toBe(3)
  const underWay = replica.batch - 2
  commits.refuse(new SkeinError('store_damaged', 'memory holds half of a change'))
  store.release()
  await expect(Promise.any(writers)).rejects.toThrow()
  await expect.poll(() => commits.lastStored).toBe(underWay)
  for (let turns = 0; turns < 10; turns++) await nextTurn()
  expect(store.lastBatch).toBe(underWay)
})
