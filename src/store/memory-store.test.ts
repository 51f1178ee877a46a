import { setFlagsFromString } from 'node:v8'
import { runInNewContext } from 'node:vm'
import { setImmediate as nextTurn } from 'node:timers/promises'
import { expect, test } from 'vitest'
import { prng } from '../base/prng.ts'
import { FaultyStore, openCrashableStore } from '../../test/support/store/faulty.test-kit.ts'
import { openMemoryStore } from './memory-store.ts'
import { codeOf, commit, storeSuite } from '../../test/support/store/store.suite.ts'

const bytes = (...values: number[]): Uint8Array => Uint8Array.from(values)

storeSuite('memory', async () => ({ store: openMemoryStore() }))
storeSuite('a faulty store without faults', async () => ({ store: new FaultyStore(openMemoryStore()) }))
storeSuite('a crashable store', async () => {
  let store = openCrashableStore()
  return { store, crash: async () => (store = store.crashProcess()) }
})

test('deleted rows use no memory, even if the rows are never sorted', async () => {
  setFlagsFromString('--expose-gc')
  const collect = runInNewContext('gc') as () => void
  const store = openMemoryStore()
  const heldBytes = (): number => {
    collect()
    return process.memoryUsage().heapUsed
  }
  const before = heldBytes()
  for (let first = 0; first < 200_000; first += 1000) {
    const rows = Array.from({ length: 1000 }, (_, at) => new TextEncoder().encode(`row-${first + at}`))
    await commit(
      store,
      rows.map((key) => [key, key]),
    )
    await commit(
      store,
      rows.map((key) => [key, undefined]),
    )
  }
  expect(heldBytes() - before).toBeLessThan(4_000_000)
  await store.close()
})

test('after a failure the same batch can be rewritten', async () => {
  const store = new FaultyStore(openMemoryStore())
  store.failWrites(2)
  const batch = store.batch()
  batch.put(bytes(1), bytes(1))
  for (let i = 0; i < 2; i++) {
    expect(await codeOf(() => store.write(batch))).toBe('store_full')
    expect(store.status).toBe('failing')
    expect(store.get(bytes(1))).toBeUndefined()
  }
  await store.write(batch)
  expect(store.status).toBe('open')
  expect(store.get(bytes(1))).toEqual(bytes(1))
  expect(store.lastBatch).toBe(1)
})

test('a batch that arrived although its write failed is not applied twice', async () => {
  const store = new FaultyStore(openMemoryStore())
  store.failWrites(1, 'store_failed', true)
  const batch = store.batch()
  batch.put(bytes(1), bytes(1))
  expect(await codeOf(() => store.write(batch))).toBe('store_failed')
  await store.write(batch)
  expect(store.lastBatch).toBe(1)
})

test('held writes wait until they are released, and corrupt reads throw', async () => {
  const store = new FaultyStore(openMemoryStore())
  store.holdWrites()
  let written = false
  const writing = commit(store, [[bytes(1), bytes(1)]]).then(() => (written = true))
  await nextTurn()
  expect(written).toBe(false)
  store.release()
  await writing
  store.corruptReads((key) => key[0] === 1)
  expect(await codeOf(() => store.get(bytes(1)))).toBe('store_corrupt')
  expect(store.get(bytes(2))).toBeUndefined()
})

test('a power failure keeps the batches, the synced records and a prefix of the others', async () => {
  const lengths = new Set<number>()
  for (let seed = 0; seed < 30; seed++) {
    const store = openCrashableStore()
    store.append(bytes(0))
    await commit(store, [[bytes(1), bytes(1)]])
    const records = [bytes(1), bytes(2), bytes(3), bytes(4)]
    for (const record of records) {
      store.append(record)
      if (record[0] === 2) store.syncRecords()
    }
    const after = store.crashPower('prefix', prng(seed))
    expect(await codeOf(() => store.get(bytes(1)))).toBe('closed')
    expect(after.opening).toMatchObject({ found: 'unclean', lastBatch: 1 })
    expect(after.get(bytes(1))).toEqual(bytes(1))
    const kept = after.takeRecords()
    expect(kept).toEqual(records.slice(0, kept.length))
    lengths.add(kept.length)
  }
  expect(lengths).toEqual(new Set([2, 3, 4]))
})
