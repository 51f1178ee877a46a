/** Requests with the same Idempotency-Key are executed once, even across a crash. */
import { expect, test, vi } from 'vitest'
import { SkeinError } from '../../base/errors.ts'
import { limits } from '../../base/limits.ts'
import { prng } from '../../base/prng.ts'
import { FaultyStore, openCrashableStore } from '../../../test/support/store/faulty.test-kit.ts'
import { openMemoryStore } from '../../store/memory-store.ts'
import type { Store } from '../../store/store-interface.ts'
import type { SkeinNode } from '../../node/node.ts'
import { openComposed } from '../../open/features.ts'
import { Sessions } from './sessions.ts'
import { serveNode, temporaryDir, type Requester } from '../../../test/support/service/http/server.test-kit.ts'
import { seeds } from '../../../test/support/random-runs.ts'
import { openNodeWithPlugins } from '../../../test/support/node-with-plugins.ts'
import { unknownLocalKey } from '../../../test/support/replica/rows.test-kit.ts'

const incr = { type: 'counter', op: 'incr', by: 1 }
const path = '/v1/spaces/s/entries/n/ops'

test('a retried request is executed once and gets the same response; a different request with its key is rejected', async () => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
  const headers = { 'idempotency-key': 'one' }
  const first = await it.request('POST', path, { body: incr, headers })
  const again = await it.request('POST', path, { body: incr, headers })
  expect(first).toMatchObject({ status: 200, body: { changed: true } })
  expect(again).toMatchObject({ status: 200, body: { ...first.body, replayed: true } })
  expect(again.headers.get('etag')).toBe(first.headers.get('etag'))
  expect(it.node.space('s').counter('n').get().value).toBe(1)
  expect(await it.request('POST', path, { body: { ...incr, by: 2 }, headers })).toMatchObject({
    status: 422,
    body: { code: 'idempotency_conflict' },
  })
})

test('[RS1] a retryable rejection is replayed only if the request has a deadline', async () => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
  const body = { type: 'budget', op: 'spend', amount: 5 }
  const spend = async (headers: Record<string, string>): Promise<number> =>
    (await it.request('POST', '/v1/spaces/s/entries/b/ops', { body, headers })).status
  const plain = { 'idempotency-key': 'plain' }
  const timed = { 'idempotency-key': 'timed', 'skein-deadline': String(Date.now() + 600_000) }
  expect([await spend(plain), await spend(timed)]).toEqual([409, 409])
  it.node.space('s').budget('b').grant(10)
  expect([await spend(plain), await spend(timed)]).toEqual([200, 409])
})

test('a request that the node was unable to serve can be retried with its key', async () => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
  const request = { body: incr, headers: { 'idempotency-key': 'one' } }
  vi.spyOn(it.node, 'checkWritable').mockImplementationOnce(() => {
    throw new SkeinError('busy', 'too many writes are waiting')
  })
  expect(await it.request('POST', path, request)).toMatchObject({ status: 503 })
  expect(await it.request('POST', path, request)).toMatchObject({ status: 200 })
})

test('concurrent requests with one key are one write', async () => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
  const headers = { 'idempotency-key': 'one' }
  const responses = await Promise.all(
    Array.from({ length: 20 }, () => it.request('POST', path, { body: incr, headers })),
  )
  expect(new Set(responses.map(({ body }) => body['version'])).size).toBe(1)
  expect(it.node.space('s').counter('n').get().value).toBe(1)
})

test('a cached response survives a restart together with its write', async () => {
  await using folder = await temporaryDir()
  const dir = folder.path('data')
  const headers = { 'idempotency-key': 'one' }
  const operations = [
    { key: 'n', ...incr },
    { key: 'lock', type: 'claim', op: 'acquire', ttlMs: 60_000 },
  ]
  const body = { operations }
  let first
  {
    await using it = await serveNode(await openNodeWithPlugins({ dir }))
    first = await it.request('POST', '/v1/spaces/s/transact', { body, headers })
  }
  await using it = await serveNode(await openNodeWithPlugins({ dir }))
  const again = await it.request('POST', '/v1/spaces/s/transact', { body, headers })
  expect(again).toMatchObject({ status: 200, body: { ...first.body, replayed: true } })
  expect(it.node.space('s').counter('n').get().value).toBe(1)
})

test('after a power failure, either both a write and its cached response exist, or neither', async () => {
  for (const seed of seeds(3, 10)) {
    const store = openCrashableStore()
    const node = await nodeOn(store, '0000000000000001')
    const it = await serveNode(node)
    const count = 20
    const increment = async (request: Requester, i: number) =>
      request('POST', path, { body: incr, headers: { 'idempotency-key': `k${i}` } })
    for (let i = 0; i < count; i++) expect((await increment(it.request, i)).status).toBe(200)
    const left = store.crashPower('prefix', prng(seed))
    await it.server.close()
    await using next = await serveNode(await nodeOn(left, '0000000000000002'))
    const survived = next.node.space('s').counter('n').get().value
    const replayed = []
    for (let i = 0; i < count; i++) replayed.push((await increment(next.request, i)).body['replayed'] ?? false)
    expect(replayed).toEqual(Array.from({ length: count }, (_, i) => i < survived))
    expect(next.node.space('s').counter('n').get().value).toBe(count)
  }
})

test('a server starts with a full disk, and still has the cached responses', async () => {
  const disk = openCrashableStore()
  const headers = { 'idempotency-key': 'one' }
  const before = await serveNode(await nodeOn(disk, '0000000000000001'))
  // The first write creates the space, which takes a checkpoint. Only the redo log has the second.
  await before.request('POST', path, { body: incr })
  await before.request('POST', path, { body: incr, headers })
  const store = new FaultyStore(disk.crashProcess())
  await before.server.close()
  store.failWrites(1_000)
  const node = await nodeOn(store, '0000000000000002')
  // Peers continue to send changes, which wait for the disk.
  node.replica.putLocal(unknownLocalKey('waits'), Uint8Array.of(1))
  await using it = await serveNode(node)
  expect(it.node.status().state).toBe('full')
  expect(await it.request('POST', path, { body: incr, headers })).toMatchObject({
    status: 200,
    body: { replayed: true },
  })
  store.failWrites(0)
})

function nodeOn(store: Store, epoch: string, now: () => number = Date.now): Promise<SkeinNode> {
  return openComposed({
    store,
    agent: 'local',
    durability: store.supports.durability === 'memory' ? 'memory' : 'os',
    retention: { retentionMs: Infinity, retentionBytes: Infinity },
    cacheBytes: 2 ** 25,
    node: '00000000000000aa',
    randomId: () => epoch,
    now,
  })
}

const retain = (table: Sessions, caller: string, key: string, response: string | number, holder?: string): void =>
  table.forKey(caller, key, [], holder).retain(1, response)
const responseTo = (table: Sessions, caller: string, key: string): unknown =>
  table.forKey(caller, key, []).replay(1)?.response
const sizesOf = (table: Sessions): unknown => Object.fromEntries(table.keysByCaller())

test('responses are retained for a day, up to a limit', async () => {
  let nowMs = 1_800_000_000_000
  const node = await nodeOn(openMemoryStore(), '0000000000000001', () => nowMs)
  const table = await Sessions.open(node)
  for (let i = 0; i < limits.idempotencyKeys + 10; i++) {
    retain(table, 'local', `k${i}`, i)
    if (i % 1000 === 0) await node.flush()
  }
  expect(sizesOf(table)).toEqual({ local: limits.idempotencyKeys })
  expect(responseTo(table, 'local', 'k9')).toBeUndefined()
  expect(responseTo(table, 'local', 'k10')).toBe(10)
  expect(responseTo(table, 'another', 'k10')).toBeUndefined()
  await node.flush()
  nowMs += limits.idempotencyMs - 1
  const again = await Sessions.open(node)
  expect(sizesOf(again)).toEqual({ local: limits.idempotencyKeys })
  nowMs += 2
  expect(responseTo(again, 'local', 'k10')).toBeUndefined()
  await node.flush()
  expect(sizesOf(await Sessions.open(node))).toEqual({})
  await node.close()
})

test('an expired key can be used again, and its new response outlives the old one', async () => {
  let nowMs = 1_800_000_000_000
  await using node = await nodeOn(openMemoryStore(), '0000000000000001', () => nowMs)
  const table = await Sessions.open(node)
  retain(table, 'local', 'daily', 'old', 'local ada')
  nowMs += limits.idempotencyMs + 1
  retain(table, 'local', 'daily', 'new', 'local bob')
  retain(table, 'local', 'other', 1, 'local ada')
  await node.flush()
  for (const some of [table, await Sessions.open(node)]) expect(responseTo(some, 'local', 'daily')).toBe('new')
})

test("a flood of keys displaces neither another caller's key nor a stream's response, also after a restart", async () => {
  await using node = await nodeOn(openMemoryStore(), '0000000000000001')
  const table = await Sessions.open(node)
  retain(table, 'token:modest', 'refund', 'done')
  const stream = table.open('token:greedy', 'disconnected')
  stream.retain(1, 'in flight')
  table.leave(stream)
  const flood = async (flooded: Sessions, name: string): Promise<void> => {
    // These responses are large, so that they would also exceed `sessionBytes`.
    for (let i = 0; i < 2_000; i++) {
      retain(flooded, 'token:greedy', `${name}${i}`, 'a'.repeat(16_384))
      if (i % 200 === 0) await node.flush()
    }
    await node.flush()
    expect(responseTo(flooded, 'token:greedy', `${name}0`)).toBeUndefined()
    expect(responseTo(flooded, 'token:modest', 'refund')).toBe('done')
    const resumed = flooded.open('token:greedy', 'disconnected')
    expect([resumed.replay(1)?.response, resumed.replay(2)]).toEqual(['in flight', undefined])
    flooded.leave(resumed)
  }
  await flood(table, 'k')
  await flood(await Sessions.open(node), 'more')
})
