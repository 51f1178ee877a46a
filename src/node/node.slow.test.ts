import { setFlagsFromString } from 'node:v8'
import { runInNewContext } from 'node:vm'
import { describe, expect, onTestFinished, test, vi } from 'vitest'
import { z } from 'zod'
import { temporaryDir } from '../../test/support/service/http/server.test-kit.ts'
import { backup, restore } from '../open/backup.ts'
import { openNode } from '../open/open.ts'
import { limits } from '../base/limits.ts'
import { SkeinError } from '../base/errors.ts'
import { tablesOfSpace } from '../replica/rows/row-keys.ts'
import { FaultyStore, openCrashableStore } from '../../test/support/store/faulty.test-kit.ts'
import { openMemoryStore } from '../store/memory-store.ts'
import type { Store } from '../store/store-interface.ts'
import { nextTurn } from './driver/group-commit.ts'
import { defineSpace } from '../open/define-space.ts'
import type { SkeinNode } from './node.ts'
import { openComposed } from '../open/features.ts'
import type { NodeConfig } from './config.ts'
import type { WatchEvent } from './watch/watch.ts'
import { maxRecentBytes } from './watch/change-buffer.ts'
import { nextMillisecond } from '../../test/support/next-millisecond.ts'

let epochs = 0

function open(store: Store, more: Partial<NodeConfig> = {}): Promise<SkeinNode> {
  return openComposed({
    store,
    agent: 'agent-7',
    durability: 'memory',
    retention: { retentionMs: 1e12, retentionBytes: 1e12 },
    cacheBytes: 1e6,
    node: 'aaaaaaaaaaaaaaaa',
    randomId: () => (++epochs).toString(16).padStart(16, '0'),
    now: Date.now,
    ...more,
  })
}

function faulty(): FaultyStore {
  return new FaultyStore(openMemoryStore())
}

async function copyOf(store: Store): Promise<Store> {
  const copy = openMemoryStore()
  const batch = copy.batch()
  for await (const page of store.range({ gte: Uint8Array.of(0), lt: Uint8Array.of(0xff) })) {
    for (const [key, value] of page) batch.put(key, value)
  }
  await copy.write(batch)
  return copy
}

async function take(events: AsyncIterator<WatchEvent, void, void>, count: number): Promise<WatchEvent[]> {
  const taken: WatchEvent[] = []
  while (taken.length < count) {
    const next = await events.next()
    if (next.done === true) break
    taken.push(next.value)
  }
  return taken
}

const errorWithCode = (code: string): unknown => expect.objectContaining({ code })

describe('durability', () => {
  test('[N1] a write is visible at once and durable only after the store has it', async () => {
    const store = faulty()
    await using node = await open(store)
    const counter = node.space('s').counter('n')
    store.holdWrites()
    const receipt = counter.incr(2)
    expect(counter.get().value).toBe(2)
    let durable = false
    const waiting = receipt.durable.then(() => (durable = true))
    await expect.poll(() => store.heldWrites).toBeGreaterThan(0)
    expect(durable).toBe(false)
    store.release()
    await waiting
    expect(store.lastBatch).toBeGreaterThan(0)
  })

  test('[N2] writers that wait together share an append', async () => {
    const store = openMemoryStore()
    await using node = await open(store)
    const space = node.space('s')
    await space.counter('n').incr().durable
    const append = vi.spyOn(store, 'append')
    await Promise.all(Array.from({ length: 64 }, (_, i) => space.counter(`n${i}`).incr().durable))
    expect(append).toHaveBeenCalledOnce()
  })

  test('[N3] a no-op write is durable once the existing value is', async () => {
    const store = faulty()
    await using node = await open(store)
    const flag = node.space('s').flag('f')
    expect(flag.disable().changed).toBe(false)
    await flag.disable().durable
    store.holdWrites()
    flag.enable()
    const again = flag.enable()
    expect(again.changed).toBe(false)
    let durable = false
    const waiting = again.durable.then(() => (durable = true))
    await expect.poll(() => store.heldWrites).toBeGreaterThan(0)
    expect(durable).toBe(false)
    store.release()
    await waiting
  })

  test('[N3] a no-op write syncs the existing value if that was never synced', async () => {
    const store = openCrashableStore()
    await using node = await open(store, { durability: 'os' })
    const space = node.space('s')
    await space.flag('f').enable().durable
    const sync = vi.spyOn(store, 'syncRecords')
    await space.flag('g').enable().durable
    await space.flag('g').enable().durable
    expect(sync).not.toHaveBeenCalled()
    await space.as({ durability: 'disk' }).flag('g').enable().durable
    expect(sync).toHaveBeenCalledOnce()
    await space.as({ durability: 'disk' }).flag('g').enable().durable
    expect(sync).toHaveBeenCalledOnce()
  })

  test('a node without peers holds no delta back for a sync', async () => {
    await using node = await open(openCrashableStore(), { durability: 'os' })
    await node.space('s').claim('c').acquire(1_000).durable
    // Waiting callers are notified first.
    await new Promise(setImmediate)
    expect(node.machine.awaitsDisk).toBe(false)
  })
})

test('the writes that a restart replays are not samples of the replication lag', async () => {
  const disk = openCrashableStore()
  const killed = await open(disk, { durability: 'disk' })
  for (let count = 0; count < 2; count++) await killed.space('s').counter('n').incr()
  await using node = await open(disk.crashProcess(), { now: () => Date.now() + 3_600_000 })
  expect(node.space('s').counter('n').get().value).toBe(2)
  expect(node.writeLatency.arrival.total(node.now())).toBeUndefined()
})

describe('a full disk', () => {
  test('[N4] rejects new writes, retains earlier ones, allows reads, and recovers automatically', async () => {
    const store = faulty()
    const codes: unknown[] = []
    await using node = await open(store, { observer: { storeRejecting: (why) => codes.push(why?.code) } })
    const counter = node.space('s').counter('n')
    await counter.incr().durable
    store.failWrites(Infinity)
    const caught = counter.incr()
    await expect.poll(() => node.status().state).toBe('full')
    expect(() => counter.incr()).toThrow(errorWithCode('store_full'))
    expect(counter.get().value).toBe(2)
    const listed: unknown[] = []
    for await (const entry of node.space('s').entries()) listed.push(entry.value)
    expect(listed).toEqual([2])
    store.failWrites(0)
    await caught.durable
    expect(node.status().state).toBe('open')
    expect(codes).toEqual(['store_full', undefined])
    await counter.incr().durable
    expect(counter.get().value).toBe(3)
  })

  test('a killed node opens for reads, reports the full disk, and accepts writes once there is space', async () => {
    const disk = openCrashableStore()
    const killed = await open(disk, { durability: 'disk' })
    await killed.space('s').counter('n').incr().durable
    const store = new FaultyStore(disk.crashProcess())
    store.failWrites(Infinity)
    const codes: unknown[] = []
    await using node = await open(store, { observer: { storeRejecting: (why) => codes.push(why?.code) } })
    expect(node.status().state).toBe('full')
    const counter = node.space('s').counter('n')
    expect(counter.get().value).toBe(1)
    expect(() => counter.incr()).toThrow(errorWithCode('store_full'))
    store.failWrites(0)
    await expect.poll(() => node.status().state).toBe('open')
    expect(codes).toEqual(['store_full', undefined])
    await counter.incr().durable
  })

  test('a backup after a restart on a full disk has the writes that only the redo log holds', async () => {
    await using folder = await temporaryDir()
    const disk = openCrashableStore()
    const killed = await open(disk, { durability: 'disk' })
    const keys = ['kept', 'changed', 'deleted', 'added']
    for (const key of keys.slice(0, 3)) killed.space('s').counter(key).incr()
    await killed.flush()
    killed.space('s').counter('changed').incr()
    killed.space('s').delete('deleted')
    await killed.space('s').counter('added').incr()
    const store = new FaultyStore(disk.crashProcess())
    store.failWrites(Infinity)
    await using node = await open(store)
    await backup(node, folder.path('backup'))
    await restore(folder.path('backup'), folder.path('restored'))
    await using restored = await openNode({ dir: folder.path('restored') })
    expect(keys.map((key) => restored.space('s').counter(key).get().value)).toEqual([1, 2, 0, 1])
  })

  test('a backup after a restart on a full disk works although a value has expired since', async () => {
    const disk = openCrashableStore()
    const killed = await open(disk)
    killed.space('s').as({ ttlMs: 600_000 }).register('heartbeat').set(1)
    await killed.flush()
    const store = new FaultyStore(disk.crashProcess())
    store.failWrites(Infinity)
    await using node = await open(store, { now: () => Date.now() + 3_600_000 })
    await expect.poll(() => node.replica.open('s').entry('heartbeat').exists).toBe(false)
    // The node requests commits of its own rows, as the journal does once a minute.
    node.journal.set(['budget', 's', 'tokens'], 1)
    node.journal.save()
    expect((await Array.fromAsync(await node.rows())).flat()).not.toEqual([])
  })

  test('a backup on a full disk fails if it would lack a write', async () => {
    const store = faulty()
    await using node = await open(store)
    store.holdWrites()
    store.failWrites(Infinity)
    node.space('s').counter('n').incr()
    await nextTurn()
    node.space('s').counter('n').incr()
    store.release()
    await expect.poll(() => node.status().state).toBe('full')
    await expect(node.rows()).rejects.toMatchObject({ code: 'store_full' })
    store.failWrites(0)
  })

  test('[N5] closing reports the writes that did not become durable', async () => {
    const store = faulty()
    const node = await open(store)
    store.failWrites(1000)
    const receipt = node.space('s').counter('n').incr()
    const outcome = receipt.durable.then(
      () => 'durable',
      (error: { code: string }) => error.code,
    )
    await expect.poll(() => node.status().state).toBe('full')
    await node.close()
    expect(await outcome).toBe('closed')
    expect(() => node.space('s')).toThrow(errorWithCode('closed'))
  })

  test('[N7] corruption detected while writing is permanent: pending writes fail, and reads still work', async () => {
    const store = faulty()
    await using node = await open(store)
    const counter = node.space('s').counter('n')
    await counter.incr().durable
    const write = store.write.bind(store)
    store.append = () => false
    store.write = () => Promise.reject(new SkeinError('store_corrupt', 'acknowledged batches are missing'))
    const [one, other] = [counter.incr(), counter.incr()]
    await expect(one.durable).rejects.toMatchObject({ code: 'store_corrupt' })
    // A caller that asks only now gets the error too.
    await expect(other.durable).rejects.toMatchObject({ code: 'store_corrupt' })
    expect(() => counter.incr()).toThrow(errorWithCode('store_corrupt'))
    expect(counter.get().value).toBe(3)
    expect(node.status().state).toBe('failing')
    store.write = write
  })

  test('[N5] a second close() waits until the store is closed', async () => {
    const store = faulty()
    const node = await open(store)
    const slow = Promise.withResolvers<void>()
    const close = vi.spyOn(store, 'close').mockReturnValue(slow.promise)
    const first = node.close()
    await expect.poll(() => close.mock.calls.length).toBe(1)
    const again = node.close().then(() => 'closed')
    expect(await Promise.race([again, nextTurn().then(() => 'waits')])).toBe('waits')
    slow.resolve()
    await Promise.all([first, again])
  })

  test('[N5] close completes after corruption, and while a space deletion waits for a full disk', async () => {
    const corrupt = faulty()
    const one = await open(corrupt)
    one.space('s').counter('n').incr()
    corrupt.write = () => Promise.reject(new SkeinError('store_corrupt', 'acknowledged batches are missing'))
    await expect.poll(() => one.status().state).toBe('failing')
    await one.close()
    expect(() => corrupt.get(Uint8Array.of(1))).toThrow(errorWithCode('closed'))

    const full = faulty()
    const two = await open(full)
    for (let i = 0; i < 50; i++) two.space('s').counter(`n${i}`).incr()
    await two.flush()
    const deleting = two.deleteSpace('s').catch((error: { code: string }) => error.code)
    full.failWrites(1000)
    two.space('t').counter('n').incr()
    await two.close()
    await deleting
  })

  test('[N6] a writer that never awaits gets `busy`, and the rejected write changes nothing', async () => {
    const store = faulty()
    await using node = await open(store)
    const space = node.space('s')
    store.holdWrites()
    const value = 'x'.repeat(200_000)
    let written = 0
    const flood = (): void => {
      for (; written < 2 * (limits.uncommittedBytes / value.length); written++) space.register(`k${written}`).set(value)
    }
    expect(flood).toThrow(errorWithCode('busy'))
    expect(space.register(`k${written}`).get().exists).toBe(false)
    store.release()
    await node.flush()
    space.register(`k${written}`).set(value)
  })
})

describe('watching', () => {
  test('[W1] reports every change under its prefix, with agent and reason, and no other', async () => {
    await using node = await open(openMemoryStore())
    const space = node.space('s')
    const events = space.watch({ prefix: 't-' })
    space.counter('other').incr()
    space.as({ agent: 'agent-9', reason: 'why' }).record('t-1').set({ status: 'doing' })
    space.delete('t-1')
    const change = (await events.next()).value as WatchEvent
    expect(change).toMatchObject({
      kind: 'change',
      key: 't-1',
      type: 'record',
      agent: 'agent-9',
      reason: 'why',
      deleted: false,
    })
    expect((await events.next()).value).toMatchObject({ key: 't-1', type: undefined, deleted: true })
    await events.return()
  })

  test('[W1] several pending reads get the next changes in order', async () => {
    await using node = await open(openMemoryStore())
    const space = node.space('s')
    const events = space.watch()
    const pending = [events.next(), events.next(), events.next()]
    for (const key of ['a', 'b']) space.counter(key).incr()
    await events.return()
    space.counter('c').incr()
    const results = await Promise.all([...pending, events.next()])
    expect(results.map(({ value }) => (value?.kind === 'change' ? value.key : value))).toEqual([
      'a',
      'b',
      undefined,
      undefined,
    ])
  })

  test('[W1] a watch keeps the process alive only while a read is pending', async () => {
    await using node = await open(openMemoryStore())
    const space = node.space('s')
    const events = space.watch()
    const timers = (): number => process.getActiveResourcesInfo().filter((name) => name === 'Timeout').length
    const before = timers()
    for (let round = 0; round < 2; round++) {
      const next = events.next()
      expect(timers()).toBe(before + 1)
      space.counter('n').incr()
      expect(timers()).toBe(before)
      await next
    }
    const last = events.next()
    expect(timers()).toBe(before + 1)
    await events.return()
    expect(timers()).toBe(before)
    await last
  })

  test('[W2] a write and a later deletion are reported as such, not as two deletions', async () => {
    await using node = await open(openMemoryStore())
    const space = node.space('s')
    const events = space.watch()
    space.as({ agent: 'ada' }).record('k').set({ a: 1 })
    space.as({ agent: 'bob' }).delete('k')
    const received = await take(events, 2)
    expect(received).toMatchObject([
      { agent: 'ada', deleted: false },
      { agent: 'bob', deleted: true },
    ])
    expect(await take(space.watch({ since: 'w0' }), 2)).toEqual(received)
    await events.return()
  })

  test('[W2] resumes after a token with exactly the later changes, also after a restart', async () => {
    const store = openMemoryStore()
    let token: string
    {
      const node = await open(store)
      const space = node.space('s')
      const events = space.watch()
      const seen = take(events, 3)
      for (let i = 0; i < 6; i++) space.counter(`n${i}`).incr()
      token = (await seen).at(-1)!.token
      await node.flush()
      await events.return()
    }
    await using node = await open(store)
    const space = node.space('s')
    space.counter('later').incr()
    const resumed = await take(space.watch({ since: token }), 4)
    expect(resumed.map((event) => (event.kind === 'change' ? event.key : event.kind))).toEqual([
      'n3',
      'n4',
      'n5',
      'later',
    ])
    // Writes from before the restart also count as local.
    expect(resumed).toEqual(resumed.map((event) => ({ ...event, local: true })))
  })

  test('[W2] many watches that resume with few missed changes share event loop ticks', async () => {
    await using node = await open(openMemoryStore())
    const space = node.space('s')
    for (let i = 0; i < 10; i++) space.counter('n').incr()
    // Only reads of the clock advance it. A pause of the host would count as a long step, which idle ticks follow.
    let nowMs = performance.now()
    using _clock = vi.spyOn(performance, 'now').mockImplementation(() => (nowMs += 0.01))
    let turns = 0
    const count = (): void => {
      turns++
      turning = setImmediate(count)
    }
    let turning = setImmediate(count)
    await Promise.all(Array.from({ length: 500 }, () => take(space.watch({ since: 'w0' }), 10)))
    clearImmediate(turning)
    expect(turns).toBeLessThan(250)
  })

  test('[W2] a watch that is replaying ends with its signal, and reports no later change', async () => {
    await using node = await open(openMemoryStore())
    const space = node.space('s')
    for (let i = 0; i < 3; i++) space.counter(`n${i}`).incr()
    const stop = new AbortController()
    const events = space.watch({ since: 'w0', signal: stop.signal })
    expect((await events.next()).value).toMatchObject({ key: 'n0' })
    space.counter('later').incr()
    stop.abort()
    const rest = await Array.fromAsync(events)
    expect(rest.map((event) => (event.kind === 'change' ? event.key : event.kind))).not.toContain('later')
    expect(await take(space.watch({ since: 'w0', prefix: 'la' }), 1)).toMatchObject([{ key: 'later' }])
  })

  test(
    '[W3] a watcher that falls behind gets a gap, with a token from which the missed changes can be read',
    { tags: 'nightly' },
    async () => {
      await using node = await open(openMemoryStore())
      const space = node.space('s')
      const events = space.watch()
      const first = events.next()
      // Enough changes to overflow both the shared change buffer and the watch's own queue.
      const count = limits.watchBuffer + Math.ceil(maxRecentBytes / 500)
      space.counter('n0').incr()
      await first
      for (let i = 1; i < count; i++) space.counter(`n${i}`).incr()
      const gap = (await events.next()).value as WatchEvent
      expect(gap).toMatchObject({ kind: 'gap', cause: 'slow' })
      const resumed = await take(space.watch({ since: gap.token }), count - 1)
      expect(resumed.map((event) => (event.kind === 'change' ? event.key : event.kind))).toEqual(
        Array.from({ length: count - 1 }, (_, i) => `n${i + 1}`),
      )
      await events.return()
    },
  )

  test('[W4] a token from before the beginning of the log gives a gap first', async () => {
    await using node = await open(openMemoryStore())
    const space = node.space('s')
    const events = space.watch()
    const first = events.next()
    for (let i = 0; i < 600; i++) space.counter('n').incr()
    const { token } = (await first).value as WatchEvent
    await events.return()
    await node.prune({ retentionMs: 0 })
    await nextMillisecond()
    space.counter('n').incr()
    const [gap, next] = await take(space.watch({ since: token }), 2)
    expect(gap).toMatchObject({ kind: 'gap', cause: 'pruned' })
    expect(next).toMatchObject({ kind: 'change', key: 'n' })
    expect(() => space.watch({ since: 'nonsense' })).toThrow(errorWithCode('invalid_token'))
  })

  test('[W6] after a restore from a backup, a later token gives a gap', async () => {
    const store = openMemoryStore()
    const first = await open(store)
    for (let i = 0; i < 3; i++) first.space('s').counter('n').incr()
    await first.flush()
    const backup = await copyOf(store)
    for (let i = 0; i < 3; i++) first.space('s').counter('n').incr()
    const events = first.space('s').watch()
    first.space('s').counter('n').incr()
    const { token } = (await events.next()).value as WatchEvent
    await first.flush()
    await first.close()
    await using restored = await open(backup)
    const space = restored.space('s')
    expect((await space.watch({ since: token }).next()).value).toMatchObject({ kind: 'gap', cause: 'restored' })
    for (let i = 0; i < 9; i++) space.counter('other').incr()
    expect((await space.watch({ since: token }).next()).value).toMatchObject({ kind: 'gap', cause: 'restored' })
  })

  test('[W6] after a restore from a backup, a token from the middle of a transaction also gives a gap', async () => {
    const store = openMemoryStore()
    const first = await open(store)
    first.space('s').counter('n').incr()
    await first.flush()
    const copy = await copyOf(store)
    const events = first.space('s').watch()
    for (let i = 0; i < 3; i++) {
      first.space('s').transact((tx) => {
        tx.counter('a').incr()
        tx.counter('b').incr()
      })
    }
    const seen = await take(events, 5)
    const middle = seen.at(-1)!
    const again = await take(first.space('s').watch({ since: middle.token }), 2)
    expect(again.map((event) => (event.kind === 'change' ? event.key : event.kind))).toEqual(['a', 'b'])
    await first.close()
    await using restored = await open(copy)
    for (let i = 0; i < 9; i++) restored.space('s').counter('other').incr()
    const [gap] = await take(restored.space('s').watch({ since: middle.token }), 1)
    expect(gap).toMatchObject({ kind: 'gap', cause: 'restored' })
  })

  test('[W6] a token of another node, or of a deleted space, gives a gap, and then the next changes', async () => {
    await using one = await open(openMemoryStore())
    await using two = await open(openMemoryStore())
    const events = one.space('s').watch()
    one.space('s').counter('n').incr()
    const { token } = (await events.next()).value as WatchEvent
    await one.deleteSpace('s')
    for (const node of [one, two]) {
      const space = node.space('s')
      space.counter('before').incr()
      const resumed = space.watch({ since: token })
      space.counter('after').incr()
      const [gap, next] = await take(resumed, 2)
      expect(gap).toMatchObject({ kind: 'gap', cause: 'restored' })
      expect(next).toMatchObject({ kind: 'change', key: 'after' })
    }
  })

  test('[W5] ends with its signal, with its space and with its node', async () => {
    const node = await open(openMemoryStore())
    const stop = new AbortController()
    const ends = [
      node.space('a').watch({ signal: stop.signal }).next(),
      node.space('b').watch().next(),
      node.space('c').watch().next(),
    ]
    await nextTurn()
    stop.abort()
    await node.deleteSpace('b')
    await node.close()
    expect((await Promise.all(ends)).map(({ done }) => done)).toEqual([true, true, true])
  })
})

/** Unlike a read, this sees an expired value until it has been deleted. */
function isStored(node: SkeinNode, space: string, key: string): boolean {
  return node.replica.open(space).entry(key).exists
}

describe('time', () => {
  test('[T1] a value with ttlMs is deleted after that time, which its history shows, and a newer value stays', async () => {
    const store = openMemoryStore()
    await using node = await open(store)
    const space = node.space('s')
    space.as({ ttlMs: 30 }).register('short').set(1)
    space.as({ ttlMs: 30 }).register('replaced').set(1)
    space.register('replaced').set(2)
    await expect.poll(() => isStored(node, 's', 'short')).toBe(false)
    expect(space.register('replaced').get().value).toBe(2)
    const history = await space.register('short').history()
    expect(history.map(({ reason }) => reason)).toEqual([undefined, 'expired'])
  })

  test('[T1] values expire within a minute after the clock has jumped forward, as after a host suspend', async () => {
    vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout'] })
    onTestFinished(() => void vi.useRealTimers())
    let aheadMs = 0
    await using node = await open(openMemoryStore(), { now: () => Date.now() + aheadMs })
    const short = node.space('s').as({ ttlMs: 3_600_000 }).register('short')
    short.set(1)
    aheadMs = 3_600_000
    vi.advanceTimersByTime(61_000)
    for (let turns = 0; turns < 10; turns++) await nextTurn()
    expect(isStored(node, 's', 'short')).toBe(false)
  })

  test('[T1] a scan that fails only delays the deletion', { tags: 'nightly' }, async () => {
    const store = faulty()
    await using node = await open(store)
    node.space('s').as({ ttlMs: 20 }).register('short').set(1)
    const snapshot = store.snapshot.bind(store)
    store.snapshot = () => {
      store.snapshot = snapshot
      throw new SkeinError('busy', 'the store is reopening')
    }
    await expect.poll(() => isStored(node, 's', 'short')).toBe(false)
  })

  test('[T1] a value that is written during the scan of another space expires in time too', async () => {
    const store = faulty()
    await using node = await open(store)
    for (const name of ['a', 'b']) node.space(name).as({ ttlMs: 20 }).register('short').set(1)
    const snapshot = store.snapshot.bind(store)
    let dueMs = Infinity
    store.snapshot = () => {
      store.snapshot = snapshot
      store.holdWrites()
      setTimeout(() => store.release(), 20)
      dueMs = Date.now() + 1000
      node.space('b').as({ ttlMs: 1000 }).register('later').set(1)
      return snapshot()
    }
    const isThere = (key: string): boolean => isStored(node, 'b', key)
    await expect.poll(() => isThere('short')).toBe(false)
    expect(isThere('later') || Date.now() >= dueMs).toBe(true)
    await expect.poll(() => isThere('later')).toBe(false)
  })

  test('[T4] values that expire shortly after one another are deleted together', async () => {
    await using node = await open(openMemoryStore())
    const space = node.space('s')
    for (let i = 0; i < 100; i++)
      space
        .as({ ttlMs: 100 + 3 * i })
        .register(`short-${i}`)
        .set(i)
    const watch = space.watch()
    const deltas = new Set<number>()
    for (const event of await take(watch, 100)) if (event.kind === 'change') deltas.add(event.dot.seq)
    expect(space.status().entries).toBe(0)
    expect(deltas.size).toBeLessThan(10)
  })

  test('[T2] values that expired while the node was down are deleted when it opens', async () => {
    const store = openMemoryStore()
    const first = await open(store)
    first.space('s').as({ ttlMs: 10 }).register('short').set(1)
    await first.flush()
    const copy = await copyOf(store)
    await first.close()
    await using second = await open(copy, { now: () => Date.now() + 20 })
    await expect.poll(() => isStored(second, 's', 'short')).toBe(false)
  })
})

describe('listing', () => {
  test('[L1] large entries that change during a listing are listed, and not mistaken for corruption', async () => {
    await using node = await open(openMemoryStore(), { cacheBytes: 1 })
    const space = node.space('s')
    const elements = (from: number): string[] => Array.from({ length: 800 }, (_, i) => `element ${from + i}`)
    for (const key of ['a', 'b', 'c']) space.set(key).add(...elements(0))
    await node.flush()
    const listed: number[] = []
    for await (const { key, value } of space.entries()) {
      listed.push((value as unknown[]).length)
      if (key !== 'a') continue
      for (const other of ['b', 'c']) {
        space.set(other).remove(...elements(0))
        space.set(other).add('one')
      }
      await node.flush()
    }
    expect(listed).toHaveLength(3)
    expect(listed[0]).toBe(800)
    for (const length of listed.slice(1)) expect([1, 800]).toContain(length)
  })

  test('[L1] a byte order mark at the beginning of a name is stored', async () => {
    const store = openMemoryStore()
    const [key, agent] = ['\ufeffk', '\ufeffada']
    await using first = await open(store)
    first.space('s').as({ agent }).register(key).set(1)
    first.space('s').as({ agent, ttlMs: 10 }).register('\ufeffshort').set(1)
    await first.flush()
    await using second = await open(await copyOf(store))
    const space = second.space('s')
    expect(space.register(key).get().by?.agent).toBe(agent)
    await expect.poll(() => isStored(second, 's', '\ufeffshort')).toBe(false)
    const listed: string[] = []
    for await (const entry of space.entries()) listed.push(entry.key)
    expect(listed).toEqual([key])
  })
})

describe('spaces', () => {
  test('[S1] a deleted space leaves only the row of its name, and is empty when it is opened again', async () => {
    const store = openMemoryStore()
    await using node = await open(store)
    const space = node.space('s')
    for (let i = 0; i < 300; i++) space.record(`k${i}`).set({ i })
    await node.flush()
    expect(await node.deleteSpace('s')).toBe(true)
    expect(await node.deleteSpace('s')).toBe(false)
    expect(() => space.record('k1').get()).toThrow(errorWithCode('space_deleted'))
    await node.reclaimer.run()
    let rows = 0
    for await (const page of store.range({ gte: Uint8Array.of(5), lt: Uint8Array.of(0x0c) })) rows += page.length
    expect(rows).toBe(0)
    expect(node.space('s').status()).toMatchObject({ generation: 2, entries: 0 })
  })

  test('[S1] one scan deletes the rows of several deleted spaces', async () => {
    const store = openMemoryStore()
    await using node = await open(store)
    let ranges = 0
    const range = store.range.bind(store)
    store.range = (...asked) => {
      ranges++
      return range(...asked)
    }
    const deleting = ['a', 'b', 'c'].map(async (name) => {
      node.space(name).counter('n').incr(1)
      await node.deleteSpace(name)
    })
    await Promise.all(deleting)
    await node.reclaimer.run()
    expect(ranges).toBe(tablesOfSpace.length)
  })

  test('deleted spaces leave nothing in memory', async () => {
    await using node = await open(openMemoryStore())
    const names = Array.from({ length: 100 }, (_, at) => `job-${at}`)
    for (const name of names) node.space(name).register('k').set(name)
    const spaces = node.replica.spaces.map((space) => new WeakRef(space))
    await Promise.all(names.map((name) => node.deleteSpace(name)))
    setFlagsFromString('--expose-gc')
    const collect = runInNewContext('gc') as () => void
    await vi.waitFor(
      () => {
        collect()
        expect(spaces.filter((space) => space.deref() !== undefined)).toHaveLength(0)
      },
      { interval: 500, timeout: 60_000 },
    )
  })
})

describe('argument validation', () => {
  test('a schema does not reject a write because another field was already invalid', async () => {
    await using node = await open(openMemoryStore())
    node.space('s').record('r').set({ a: 1, c: 1 })
    const schema = z.strictObject({ a: z.string(), b: z.number().optional() })
    const record = node.space('s', defineSpace({ schema })).record<Record<string, unknown>>('r')
    record.set({ b: 5 })
    expect(() => record.set({ b: 'x' })).toThrow('r: b: ')
    expect(() => record.set({ a: 2 })).toThrow('r: a: ')
    record.set({ a: 'x' })
    expect(record.get().value).toEqual({ a: 'x', b: 5, c: 1 })
  })

  test('hold() is rejected in a transaction, and leaves no claim', async () => {
    await using node = await open(openMemoryStore())
    const space = node.space('s')
    expect(() => space.transact((tx) => void tx.claim('c').hold(() => 1))).toThrow('cannot be used in a transaction')
    expect(space.claim('c').get().exists).toBe(false)
  })

  test('adding an existing value with ttlMs does not shorten its life', async () => {
    await using node = await open(openMemoryStore())
    const space = node.space('s')
    const expiring = space.as({ ttlMs: 60_000 })
    space.set('members').add('x')
    space.flag('paused').enable()
    expect([expiring.set('members').add('x').changed, expiring.flag('paused').enable().changed]).toEqual([false, false])
    // A value that would expire sooner is extended.
    expect(expiring.set('members').add('y').changed).toBe(true)
    expect(space.as({ ttlMs: 120_000 }).set('members').add('y').changed).toBe(true)
    expect(space.set('members').add('y').changed).toBe(true)
  })

  test('an unknown option is rejected', async () => {
    await using node = await open(openMemoryStore())
    const typo = { win: 'disable' } as object
    expect(() => node.space('s').flag('f').disable(typo)).toThrow('win is not an option')
    await expect(restore('no-backup', 'nowhere', { ident: 'identity.key' } as object)).rejects.toThrow('ident is not')
  })
})
