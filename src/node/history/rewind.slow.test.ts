/** Point-in-time reads of whole spaces. */
import { setTimeout as sleep } from 'node:timers/promises'
import { expect, test } from 'vitest'
import { prng, type Prng } from '../../base/prng.ts'
import { temporaryDir } from '../../../test/support/service/http/server.test-kit.ts'
import { openNode } from '../open/open.ts'
import { timeToMs } from '../../crdt/hybrid-clock.ts'
import { decodeDelta } from '../../crdt/delta.ts'
import { openMemoryStore, type MemoryStore } from '../../store/memory-store.ts'
import { MemoryNetwork } from '../../../test/support/transport/memory-transport.test-kit.ts'
import type { SkeinNode } from '../node.ts'
import { Fleet } from '../../../test/support/node/tasks/clocks.test-kit.ts'
import { readEntry } from '../api/untyped-entry-read.ts'
import type { Receipt } from '../api/receipt.ts'
import type { SpaceHandle } from '../api/space-handle.ts'

const keys = ['a', 'b', 'c', 'd']

const changes: readonly ((space: SpaceHandle, key: string, random: Prng) => unknown)[] = [
  (space, key, random) =>
    space.record(`record/${key}`).set({ [`f${random.below(3)}`]: random.below(99), deep: { a: 1 } }),
  (space, key, random) => space.record(`record/${key}`).unset(`f${random.below(3)}`),
  (space, key, random) => space.register(`register/${key}`).set(random.below(99)),
  (space, key, random) => space.set(`set/${key}`).add(random.below(5)),
  (space, key, random) => space.set(`set/${key}`).remove(random.below(5)),
  (space, key, random) => space.budget(`budget/${key}`).grant(1 + random.below(9)),
  (space, key, random) => space.transact((tx) => tx.delete(`${random.pick(['record', 'register', 'set'])}/${key}`)),
  (space, key, random) =>
    space.transact((tx) => {
      for (const one of keys) tx.record(`record/${one}`).set({ f1: random.below(99) })
      tx.delete(`set/${key}`)
    }),
]

const change = (space: SpaceHandle, random: Prng): unknown => random.pick(changes)(space, random.pick(keys), random)

/** A time between two writes. */
async function between(): Promise<number> {
  await sleep(2)
  const at = Date.now()
  await sleep(2)
  return at
}

async function listed(node: SkeinNode, atMs?: number): Promise<unknown> {
  if (atMs === undefined) return Array.fromAsync(node.space('s').entries())
  await using then = await node.asOf(atMs, 'test')
  expect(then.omittedEntries).toEqual([])
  return await listed(then)
}

test.each([1, 2, 3])('seed %i: a point-in-time listing equals the listing recorded at that time', async (seed) => {
  await using node = await openNode({ memory: true })
  const random = prng(seed)
  const past: (readonly [at: number, list: unknown])[] = []
  for (let round = 0; round < 60; round++) {
    for (let count = random.below(4); count >= 0; count--) change(node.space('s'), random)
    if (random.chance(0.3)) past.push([await between(), await listed(node)])
  }
  for (const [at, list] of past) expect(await listed(node, at)).toEqual(list)
})

/** Returns a new node that has received, in order, only the deltas written by `atMs`. */
async function replayOf({ replica }: SkeinNode, atMs: number): Promise<SkeinNode> {
  const deltas = [...replica.open('s').logs.values()].flatMap((log) =>
    Array.from({ length: log.seq }, (_, at) =>
      decodeDelta(log.origin, at + 1, log.entryOrRemainder(at + 1)?.body as Uint8Array),
    ),
  )
  const node = await openNode({ memory: true })
  const space = node.replica.open('s')
  for (const delta of deltas.filter(({ time }) => timeToMs(time) <= atMs).sort((a, b) => a.time - b.time)) {
    const body = replica.open('s').logs.get(delta.origin)?.entryOrRemainder(delta.seq)?.body as Uint8Array
    expect(node.replica.receive(space, delta, body, Date.now())).toBe('applied')
  }
  return node
}

test('after a partition, a point-in-time view has everything that either side had written by then', async () => {
  await using folder = await temporaryDir()
  const dirs = [folder.path('here'), folder.path('there')] as const
  const listen = 'ws://127.0.0.1:0'
  const random = prng(5)
  const times: number[] = []
  {
    await using first = await openNode({ dir: dirs[0], listen })
    for (let round = 0; round < 20; round++) change(first.space('s'), random)
    await using second = await openNode({ dir: dirs[1], listen, join: first.status().addresses })
    await second.synced()
  }
  for (const dir of [...dirs, ...dirs]) {
    await using alone = await openNode({ dir })
    for (let round = 0; round < 20; round++) {
      change(alone.space('s'), random)
      if (random.chance(0.2)) times.push(await between())
    }
  }
  await using node = await openNode({ dir: dirs[0], listen })
  await using other = await openNode({ dir: dirs[1], listen, join: node.status().addresses })
  await other.synced()
  for (let round = 0; round < 10; round++) change(node.space('s'), random)
  for (const at of times) {
    await using then = await node.asOf(at, 'test')
    await using replayed = await replayOf(node, at)
    for (const key of keys.flatMap((key) => ['record', 'register', 'set', 'budget'].map((type) => `${type}/${key}`))) {
      const valueIn = (one: SkeinNode): unknown => readEntry(one.replica.open('s').entry(key), {})?.value
      expect({ key, value: valueIn(then) }).toEqual({ key, value: valueIn(replayed) })
    }
  }
})

test('a value that one side of a partition removed does not reappear because the other side replaced it later', async () => {
  const stores = [openMemoryStore(), openMemoryStore()] as const
  for (const store of stores) store.close = () => Promise.resolve()
  let [store] = stores
  const fleet = new Fleet('2026-03-04T02:00:00Z', { network: new MemoryNetwork(), openStore: () => store })
  const open = async (of: MemoryStore): Promise<SkeinNode> => {
    store = of
    return fleet.open()
  }
  const write = async (
    of: readonly MemoryStore[],
    change: (space: SpaceHandle) => Receipt<unknown>,
  ): Promise<number> => {
    const nodes: SkeinNode[] = []
    for (const one of of) nodes.push(await open(one))
    await change(nodes[0]?.space('s') as SpaceHandle).durable
    if (nodes.length > 1) await nodes[1]?.synced()
    for (const node of nodes) await node.close()
    fleet.nowMs += 60_000
    return fleet.nowMs
  }
  await write(stores, (space) => space.record('r').set({ kept: 1, removed: 1 }))
  const removedMs = await write([stores[0]], (space) => space.record('r').unset('removed'))
  await write([stores[1]], (space) => space.record('r').set({ removed: 2 }))
  const node = await open(stores[0])
  const other = await open(stores[1])
  await other.synced({ peers: 'alive' })
  expect(node.space('s').record('r').get().value).toEqual({ kept: 1, removed: 2 })
  for (const each of [node, other]) {
    await using then = await each.asOf(removedMs - 10_000, 'test')
    expect(then.space('s').record('r').get().value).toEqual({ kept: 1 })
  }
})

test("a time before the log's start is rejected, and a value that was pruned is omitted", async () => {
  await using node = await openNode({ memory: true })
  const space = node.space('s')
  space.register('kept').set('old')
  space.register('changed').set('old')
  const first = await between()
  for (let at = 0; at < 300; at++) space.counter('n').incr(1)
  await space.counter('n').incr(1).durable
  await node.prune({ retentionMs: 0 })
  space.counter('n').incr(1)
  const last = await between()
  space.register('changed').set('new')
  await expect(node.asOf(first, 'test')).rejects.toMatchObject({ code: 'history_pruned', details: { space: 's' } })
  await using then = await node.asOf(last, 'test')
  expect(then.space('s').read('kept')?.value).toBe('old')
  expect(then.space('s').read('changed')).toBeUndefined()
  expect(then.omittedEntries).toEqual([['s', 'changed']])
  expect(() => then.space('s').register('kept').set(1)).toThrow('a point-in-time view is read-only')
})
