// @module-tag nightly
import { expect, test } from 'vitest'
import type { SkeinNode } from '../node.ts'
import { openComposed } from '../../open/features.ts'
import { openMemoryStore } from '../../store/memory-store.ts'
import type { Store } from '../../store/store-interface.ts'

const startMs = 1_800_000_000_000
let ids = 0

function open(store: Store, nowMs: number): Promise<SkeinNode> {
  const randomId = (): string => (++ids).toString(16).padStart(16, '0')
  const retention = { retentionMs: 1e12, retentionBytes: 1e12 }
  return openComposed({
    store,
    agent: 'a',
    durability: 'memory',
    retention,
    cacheBytes: 1e6,
    randomId,
    now: () => nowMs,
  })
}

/** Returns a copy of the node's store. */
async function copyRows(node: SkeinNode): Promise<Store> {
  const copy = openMemoryStore()
  const batch = copy.batch()
  for await (const page of await node.rows()) {
    for (const [key, value] of page) batch.put(key, value)
  }
  await copy.write(batch)
  return copy
}

test('a node with many spaces starts without scanning each, and still lists and expires all entries', async () => {
  const large = [...Array.from({ length: 1200 }, (_, at) => `b${String(at).padStart(4, '0')}`), 'z', 'é']
  const keysOf = (job: number): string[] => (job === 150 ? large : job % 2 === 0 ? ['a', 'z'] : ['b', 'é', '😀'])
  await using first = await open(openMemoryStore(), startMs)
  for (let job = 0; job < 300; job++) for (const key of keysOf(job)) first.space(`job-${job}`).register(key).set(1)
  first.space('job-200').as({ ttlMs: 1000 }).register('temporary').set(1)

  const store = await copyRows(first)
  const snapshot = store.snapshot.bind(store)
  let scans = 0
  store.snapshot = () => {
    scans++
    return snapshot()
  }
  await using node = await open(store, startMs + 60_000)
  await expect.poll(() => node.space('job-200').status().entries).toBe(2)
  expect(scans).toBeLessThan(10)

  node.space('job-0').register('new').set(1)
  for (let job = 0; job < 300; job++) {
    for (const prefix of ['a', 'b', 'n', 'z', 'é', '😀']) {
      const listed = await Array.fromAsync(node.space(`job-${job}`).entries({ prefix }), ({ key }) => key)
      const expected = [...keysOf(job), ...(job === 0 ? ['new'] : [])].filter((key) => key.startsWith(prefix))
      expect(listed, `${job} ${prefix}`).toEqual(expected)
    }
  }
})
