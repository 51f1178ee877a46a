// @module-tag nightly
/**
 * Every long operation of a node survives a failed write, and the reopening of the store that follows it. For the
 * sessions of anti-entropy, `row-scan.slow.test.ts` also tries each page in turn.
 */
import { randomBytes } from 'node:crypto'
import { expect, onTestFinished, test } from 'vitest'
import { serveNode } from '../../../test/support/service/http/server.test-kit.ts'
import { MemoryNetwork } from '../../../test/support/transport/memory-transport.test-kit.ts'
import { SkeinError } from '../../base/errors.ts'
import type { Row, ScanRange } from '../../base/row-interfaces.ts'
import { exportLines, importLines } from '../../handles/jsonl-export-import.ts'
import { openComposed } from '../../open/features.ts'
import { spaceRange, table } from '../../replica/rows/row-keys.ts'
import { MemoryStore } from '../../store/memory-store.ts'
import type { Batch, ScrubReport, StoreSnapshot } from '../../store/store-interface.ts'
import { conflictsOf } from '../../conflicts/protocol.ts'
import { keyOfTask } from '../../base/reserved-keys.ts'
import type { SkeinNode } from '../node.ts'

/** How long an outage lasts after the first read that it has rejected. No outcome depends on it. */
const outageMs = 120

/** Fails as LevelDB does after a failed write: for a while it serves nothing, and its snapshots never work again. */
class ReopeningStore extends MemoryStore {
  rejectedReads = 0
  isDown = false
  /** Called before a scan reads a page. The outage begins the first time that it returns true. */
  failsAt: (tableId: number | undefined) => boolean = () => false
  #hasFailed = false

  fail(): void {
    this.isDown = this.#hasFailed = true
  }

  #check(hadFailed: boolean = this.#hasFailed): void {
    if (!this.isDown && hadFailed === this.#hasFailed) return
    if (this.rejectedReads++ === 0) setTimeout(() => (this.isDown = false), outageMs)
    throw new SkeinError('busy', 'the store is being reopened')
  }

  override get(key: Uint8Array): Uint8Array | undefined {
    this.#check()
    return super.get(key)
  }

  override async *range(range: ScanRange): AsyncGenerator<readonly Row[]> {
    using snapshot = this.snapshot()
    yield* snapshot.range(range)
  }

  override snapshot(): StoreSnapshot {
    this.#check()
    const snapshot = super.snapshot()
    const hadFailed = this.#hasFailed
    const get = (key: Uint8Array): Uint8Array | undefined => {
      this.#check(hadFailed)
      return snapshot.get(key)
    }
    return { ...snapshot, get, range: (range) => this.#pages(snapshot, range, hadFailed) }
  }

  async *#pages(snapshot: StoreSnapshot, range: ScanRange, hadFailed: boolean): AsyncGenerator<readonly Row[]> {
    for (const page of [...(await Array.fromAsync(snapshot.range(range))), undefined]) {
      if (!this.#hasFailed && this.failsAt(range.gte[0])) this.fail()
      this.#check(hadFailed)
      if (page !== undefined) yield page
    }
  }

  override async scrub(): Promise<ScrubReport> {
    this.#check()
    return super.scrub()
  }

  override write(batch: Batch): Promise<void> {
    return this.isDown ? Promise.reject(new SkeinError('store_full', 'the disk is full')) : super.write(batch)
  }
}

/** Opens a node that has this many records in the space `s`, and hardly a cache. */
async function setUp(records: number) {
  const network = new MemoryNetwork()
  const alarms: unknown[] = []
  async function open(name: string, store: MemoryStore, join: readonly string[]): Promise<SkeinNode> {
    const transports = [network.transport({ address: `memory:${name}` })]
    const opened = await openComposed({
      store,
      agent: name,
      durability: 'memory',
      retention: { retentionMs: 1e12, retentionBytes: 1e12 },
      cacheBytes: 1,
      randomId: () => randomBytes(8).toString('hex'),
      now: Date.now,
      network: { transports, join, zone: '', fleet: 'f1ee7f1ee7f1ee70', holds: () => true },
      observer: {
        broken: (error) => void alarms.push(error),
        event(event) {
          if (event.kind === 'sync' && event.event.kind === 'integrity') alarms.push(event.event.message)
          if (event.kind === 'failed' && event.code !== 'busy') alarms.push(event.reason)
        },
      },
    })
    onTestFinished(() => opened.close())
    return opened
  }
  const store = new ReopeningStore()
  const node = await open('a', store, [])
  const space = node.space('s')
  for (let n = 0; n < records; n++) space.record(`k${n}`).set({ n })
  await node.flush()
  const peerStore = new ReopeningStore()
  return { node, space, store, peerStore, alarms, join: () => open('b', peerStore, ['memory:a']) }
}

type Setup = Awaited<ReturnType<typeof setUp>>

const few = 20
/** Enough for a new node to ask for a snapshot. */
const many = 1_100

async function expectToJoin({ join, space }: Setup): Promise<void> {
  const peer = await join()
  await peer.firstCatchUp.whenJoined(60_000)
  expect(await peer.space('s').count()).toBe(many)
  expect(peer.space('s').status().root).toBe(space.status().root)
}

async function recovered({ store, node }: Setup): Promise<void> {
  await expect.poll(() => [store.isDown, node.status().state]).toEqual([false, 'open'])
}

/** For a stream that shows one instant. It cannot continue on another snapshot, so its caller must start again. */
async function expectRetryable(setup: Setup, call: () => Promise<unknown>): Promise<void> {
  setup.store.failsAt = () => true
  await expect(call()).rejects.toMatchObject({ code: 'busy', retryable: true })
  await recovered(setup)
  await call()
}

async function keysOf(events: AsyncIterator<object, void>, count: number): Promise<unknown[]> {
  const keys: unknown[] = []
  while (keys.length < count) keys.push(Reflect.get(Object((await events.next()).value), 'key'))
  return keys
}

const operations: Record<string, (setup: Setup) => Promise<unknown>> = {
  'sending a snapshot'(setup) {
    setup.store.failsAt = (id) => id === table.entry && setup.node.machine.awaitsStore
    return expectToJoin(setup)
  },
  'merging the snapshot of a first catch-up'(setup) {
    failInMerge(setup, () => true)
    return expectToJoin(setup)
  },
  async 'an index build'({ space, store }) {
    store.failsAt = (id) => id === table.entry
    await space.createIndex({ prefix: 'k', fields: ['n'] })
    await expect.poll(() => space.indexes()).toMatchObject([{ state: 'ready' }])
    expect(await space.count({ prefix: 'k', where: { n: 7 } })).toBe(1)
  },
  async 'the removal of an index'({ node, space, store }) {
    await space.createIndex({ prefix: 'k', fields: ['n'] })
    await expect.poll(() => space.indexes()).toMatchObject([{ state: 'ready' }])
    store.failsAt = (id) => id === table.index
    await space.dropIndex({ prefix: 'k', fields: ['n'] })
    await expect.poll(() => store.rejectedReads > 0 && !node.replica.open('s').indexes.obsolete()).toBe(true)
  },
  async 'a query'({ space, store }) {
    store.failsAt = () => true
    expect((await space.query({ prefix: 'k' })).rows).toHaveLength(few)
  },
  async 'the scan of a live query'({ space, store }) {
    store.failsAt = () => true
    await using query = space.watch({ initial: true })
    expect(new Set(await keysOf(query, few)).size).toBe(few)
  },
  async 'the delivery of a live query'({ space, store }) {
    await using query = space.watch({ initial: true })
    await query.ready
    store.fail()
    expect(new Set(await keysOf(query, few)).size).toBe(few)
  },
  async 'the replay for a watch'({ node, space, store }) {
    // These push the earlier deltas out of memory.
    for (let count = 0; count < 10; count++) {
      space.register('large').set(randomBytes(100_000))
      await node.flush()
    }
    await using watch = space.watch({ since: 'w0' })
    const before = await keysOf(watch, 5)
    store.fail()
    const expected = Array.from({ length: few + 10 }, (_, n) => (n < few ? `k${n}` : 'large'))
    expect([...before, ...(await keysOf(watch, few + 5))]).toEqual(expected)
  },
  async 'a purge'({ node, space, store }) {
    store.compact = () => {
      Reflect.deleteProperty(store, 'compact')
      // The read evicts the record of the purge from the cache.
      space.read('k2')
      store.fail()
      return Promise.resolve()
    }
    expect(await space.purge('k1')).toEqual({ done: [node.id], waiting: [] })
  },
  async 'the reclaiming of a deleted space'({ node, store }) {
    const rows = spaceRange(table.entry, node.replica.open('s').number)
    store.failsAt = (id) => id === table.entry
    await node.deleteSpace('s')
    await expect.poll(() => store.rejectedReads).toBeGreaterThan(0)
    await expect.poll(() => Array.fromAsync(store.range(rows))).toEqual([])
  },
  async expiry({ space, store }) {
    store.failsAt = (id) => id === table.expiry
    await space.as({ ttlMs: 1_000 }).register('brief').set(1)
    await expect.poll(() => store.rejectedReads > 0 && space.status().entries).toBe(few)
  },
  async 'the evaluation of a conflict'({ node, space, store, join }) {
    const peer = await join()
    await peer.synced()
    const { index } = conflictsOf(node.machine).of(node.replica.open('s'))
    index.refresh = (row) => {
      Reflect.deleteProperty(index, 'refresh')
      // A real evaluation also removes the mark first. Its entry is still cached here, so this reads another row.
      index.rows.dirty.delete(row)
      store.fail()
      return void store.get(Uint8Array.of(1))
    }
    space.record('k1').set({ n: 'a' })
    peer.space('s').record('k1').set({ n: 'b' })
    await expect.poll(() => [...conflictsOf(node.machine).openLabels()]).toHaveLength(1)
  },
  async 'the loading of tasks'(setup) {
    const { node, space, store } = setup
    await space.tasks.add('mail/1', { input: null })
    node.tasks.merged(node.replica.open('s'))
    store.fail()
    await space.tasks.get('mail/1')
    await recovered(setup)
    expect(await space.tasks.next(['mail'], { waitMs: 30_000 })).toMatchObject({ id: 'mail/1' })
  },
  async 'the dispatch of a task that has waited'(setup) {
    const { node, space, store } = setup
    await space.tasks.add('mail/1', { input: null })
    const replicated = node.replica.open('s')
    const { index } = (await node.tasks.of(replicated)).dispatcher
    await expect.poll(() => replicated.indexes.nextScan()).toBeUndefined()
    await node.flush()
    space.read('k1')
    index.postpone(keyOfTask('mail/1'), { monotonicMs: 0, wallMs: 0 }, undefined, 0)
    store.fail()
    await recovered(setup)
    expect(await space.tasks.next(['mail'], { waitMs: 30_000 })).toMatchObject({ id: 'mail/1' })
  },
  async 'a scrub'({ node, store }) {
    store.fail()
    expect(await node.scrub()).toMatchObject({ complete: true, corruptions: [] })
  },
  'a listing': (setup) => expectRetryable(setup, () => Array.fromAsync(setup.space.entries())),
  'a backup': (setup) => expectRetryable(setup, async () => Array.fromAsync(await setup.node.rows())),
  'an export': (setup) => expectRetryable(setup, () => Array.fromAsync(exportLines(setup.node))),
  async 'an import'(setup) {
    const lines = await Array.fromAsync(exportLines(setup.node))
    setup.store.fail()
    await expectRetryable(setup, () => importLines(setup.node, lines, { replace: true }))
  },
}

/** Calls `fails` for the scans of entries that the peer makes while it has staged chunks. */
function failInMerge({ peerStore }: Setup, fails: () => boolean): void {
  const write = peerStore.write.bind(peerStore)
  peerStore.write = (batch) => {
    if (batch.operations.some(([key]) => key[0] === table.staged))
      peerStore.failsAt = (id) => id === table.entry && fails()
    return write(batch)
  }
}

test.each(Object.entries(operations))('[N4] the store may fail briefly during %s', async (name, operate) => {
  const setup = await setUp(name.includes('snapshot') ? many : few)
  await operate(setup)
  expect(setup.store.rejectedReads + setup.peerStore.rejectedReads).toBeGreaterThan(0)
  await recovered(setup)
  await setup.node.space('s').register('afterwards').set(1)
  expect(setup.alarms).toEqual([])
})

test('a merge that meets a corrupt row halts the node, which fails its health probe and its queries', async () => {
  const setup = await setUp(many)
  failInMerge(setup, () => {
    throw new SkeinError('store_corrupt', 'checksum mismatch')
  })
  const peer = await setup.join()
  await expect.poll(() => peer.status().state).toBe('failing')
  await expect(peer.space('s').as({ local: true }).count()).rejects.toThrow(/halted.*checksum mismatch/)
  await using server = await serveNode(peer)
  expect(await server.request('GET', '/healthz')).toMatchObject({ status: 503, body: { code: 'store_failed' } })
})
