/** Replication and fleet queries between nodes connected over real sockets or the memory transport. */
import { setTimeout as sleep } from 'node:timers/promises'
import { randomBytes } from 'node:crypto'
import { setFlagsFromString } from 'node:v8'
import { runInNewContext } from 'node:vm'
import { expect, onTestFinished, test, vi } from 'vitest'
import { SkeinError } from '../../../base/errors.ts'
import { limits } from '../../../base/limits.ts'
import type { BudgetState } from '../../../crdt/types/budget/budget.ts'
import { temporaryDir } from '../../../../test/support/service/http/server.test-kit.ts'
import { Replica } from '../../../replica/replica.ts'
import { spaceRange, table } from '../../../replica/rows/row-keys.ts'
import { FaultyStore } from '../../../../test/support/store/faulty.test-kit.ts'
import { openMemoryStore } from '../../../store/memory-store.ts'
import type { Store } from '../../../store/store-interface.ts'
import { MemoryNetwork } from '../../../../test/support/transport/memory-transport.test-kit.ts'
import type { Transport } from '../../../transport/transport-interface.ts'
import { openWsTransport } from '../../../transport/ws.ts'
import { decodePacket, encodePacket } from '../../../wire/codec.ts'
import type { Frame, NodeId } from '../../../wire/frame-types.ts'
import type { SkeinNode } from '../../node.ts'
import { openComposed } from '../../../open/features.ts'
import type { NodeConfig, NetworkConfig } from '../../config.ts'
import { Peers, type PeerStatus } from '../membership/peer-status.ts'
import { openNodeWithPlugins } from '../../../../test/support/node-with-plugins.ts'

async function open(
  transport: Transport,
  join: readonly string[] = [],
  more: Partial<NodeConfig> = {},
  network: Partial<NetworkConfig> = {},
): Promise<SkeinNode> {
  const node = await openComposed({
    store: openMemoryStore(),
    agent: 'tester',
    durability: 'memory',
    retention: { retentionMs: 1e12, retentionBytes: 1e12 },
    cacheBytes: 1e6,
    randomId: () => randomBytes(8).toString('hex'),
    now: Date.now,
    network: {
      transports: [transport],
      join,
      zone: '',
      fleet: 'f1ee7f1ee7f1ee70',
      holds: () => true,
      ...network,
    },
    ...more,
  })
  onTestFinished(() => node.close())
  return node
}

const ws = (): Transport => openWsTransport({ listen: ['ws://127.0.0.1:0'] })

async function until(condition: () => boolean, withinMs = 60_000): Promise<void> {
  const endMs = Date.now() + withinMs
  while (!condition()) {
    if (Date.now() > endMs) throw new Error(`timed out after ${withinMs} ms: ${condition.toString()}`)
    await new Promise((resolve) => setTimeout(resolve, 5))
  }
}

/** Disconnects the node without handing over its escrow rights. */
async function crash(node: SkeinNode): Promise<void> {
  await node.flush()
  // A stopped driver no longer reports checkpoints, so the node must take no further one, not even when it is closed.
  node.halt(new SkeinError('store_failed', 'the test has crashed the node'))
  await node.driver.stop()
}

async function fleet(size: number): Promise<SkeinNode[]> {
  const first = await open(ws())
  const nodes = [first]
  while (nodes.length < size) nodes.push(await open(ws(), first.status().addresses))
  for (const node of nodes) {
    await until(() => node.peers.list().filter(({ linked }) => linked).length === size - 1)
  }
  return nodes
}

test('[FL1] a write on one node becomes readable on all others, over sockets', async () => {
  const nodes = await fleet(3)
  const [a, b, c] = nodes as [SkeinNode, SkeinNode, SkeinNode]
  const receipt = a.space('tasks').record('t-1').set({ status: 'doing' })
  expect(await receipt.reached({ peers: 2 })).toEqual([b.id, c.id].sort())
  for (const node of nodes) expect(node.space('tasks').record('t-1').get().value).toEqual({ status: 'doing' })
})

test('[FL1] a node without a disk sends its last writes to peers before it closes', async () => {
  const survivor = await open(ws())
  const leaving = await open(ws(), survivor.status().addresses)
  leaving.space('tasks').log('done').append(0)
  await leaving.synced({ peers: 1 })
  for (let i = 1; i < 10; i++) await leaving.space('tasks').log('done').append(i).durable
  await leaving.close()
  await until(() => survivor.space('tasks').log('done').get().value.length === 10)
})

test('[FL2] `reached` fails with the number of live peers if there are too few', async () => {
  const node = await open(ws())
  const receipt = node.space('tasks').counter('n').incr(1)
  await expect(receipt.reached({ peers: 1, timeoutMs: 50 })).rejects.toThrow(
    '1 acknowledgement required, but only 0 live peers replicate this space',
  )
  expect(await receipt.reached()).toEqual([])
})

test('[FL2] the timeout of `reached` includes the wait for the local disk', async () => {
  const store = new FaultyStore(openMemoryStore())
  const node = await open(ws(), [], { store })
  store.holdWrites()
  const receipt = node.space('tasks').counter('n').incr(1)
  await expect(receipt.reached({ timeoutMs: 20 })).rejects.toMatchObject({ code: 'replication_timeout' })
  const signal = AbortSignal.abort('enough')
  await expect(receipt.reached({ signal })).rejects.toMatchObject({ code: 'aborted', cause: 'enough' })
  store.release()
  expect(await receipt.reached()).toEqual([])
  // The write is now durable locally, so the wait is for peers.
  for (const aborting of [signal, AbortSignal.timeout(20)])
    await expect(receipt.reached({ peers: 1, signal: aborting })).rejects.toMatchObject({ code: 'aborted' })
})

test('[FL2] [FL3] `reached`, `synced` and `verify` do not wait for a space that is deleted meanwhile', async () => {
  const [a] = (await fleet(2)) as [SkeinNode, SkeinNode]
  const doomed = ['one', 'two', 'three', 'four']
  for (const name of ['stays', ...doomed]) a.space(name).counter('n').incr(1)
  await a.synced()
  const receipt = a.space('one').counter('n').incr(1)
  const pending = [receipt.reached({ peers: 2 }), a.synced({ peers: 1 }), a.verify()] as const
  const settled = Promise.allSettled(pending)
  for (const name of doomed) void a.deleteSpace(name)
  const [reached, synced, verified] = await settled
  expect(reached).toMatchObject({ reason: { code: 'space_deleted' } })
  expect(synced.status).toBe('fulfilled')
  expect(verified).toMatchObject({ value: { spaces: [{ space: 'stays', equal: true }] } })
})

test('after a clock was briefly an hour ahead, its claim expires on time and its log item does not stay newest', async () => {
  // A step of less than 10 s is not detected as a clock jump.
  let laterMs = 0
  const right = await open(ws(), [], { now: () => Date.now() + laterMs })
  let aheadMs = 3_600_000
  const wrong = await open(ws(), right.status().addresses, { now: () => Date.now() + aheadMs })
  const claimed = wrong.space('tasks').as({ local: true }).claim('t-1').acquire(9_000)
  const appended = wrong.space('tasks').as({ local: true }).log('news').append('early')
  aheadMs = 0
  await Promise.all([claimed.reached({ peers: 1 }), appended.reached({ peers: 1 })])
  const other = right.space('tasks').as({ agent: 'other' })
  other.log('news').append('late')
  expect(other.log('news').newest(1)).toEqual(['late'])
  expect(() => other.claim('t-1').acquire(1_000)).toThrow(/held by tester for (another \d s|less than a second)/)
  laterMs = 9_500
  expect(await other.claim('t-1').acquire(1_000)).toMatchObject({ holder: 'other', fence: 2 })
})

test('a deleted space is garbage-collected on all its replicas', async () => {
  const nodes = await fleet(2)
  const [a] = nodes as [SkeinNode]
  a.space('s').counter('n').incr(1)
  // On a node that has not received the space yet, `open` would create a separate one, which the deletion does not
  // affect.
  await until(() => nodes.every((node) => node.replica.find('s')?.vector.size === 1))
  await a.synced({ peers: 1, timeoutMs: 60_000 })
  const spaces = nodes.map((node) => new WeakRef(node.replica.open('s')))
  await a.deleteSpace('s')
  await until(() => nodes.every((node) => node.replica.find('s') === undefined))
  setFlagsFromString('--expose-gc')
  const collect = runInNewContext('gc') as () => void
  // Each node drops its last reference on a later timer. Back-to-back full collections would starve that timer.
  const countRetained = (): number => {
    collect()
    return spaces.filter((space) => space.deref() !== undefined).length
  }
  await expect.poll(countRetained, { interval: 500, timeout: 60_000 }).toBe(0)
})

test('[FL2] [FL3] `reached` and `synced` can wait without a timeout', async () => {
  const a = await open(ws())
  const counter = a.space('s').counter('n')
  const timeoutMs = Infinity
  const waiting = Promise.all([counter.incr(1).reached({ peers: 1, timeoutMs }), a.synced({ peers: 1, timeoutMs })])
  await open(ws(), a.status().addresses)
  await waiting
})

test('a node far behind in many spaces catches up without overflowing its link', { tags: 'nightly' }, async () => {
  const failed: string[] = []
  const observer = { linkFailed: (_: string, { code }: { readonly code: string }) => void failed.push(code) }
  const a = await open(ws(), [], { observer })
  const value = 'x'.repeat(200_000)
  for (let i = 0; i < 40; i++) {
    const space = a.space(`s-${i}`)
    for (const key of ['a', 'b']) space.register(key).set(value)
    await a.flush()
  }
  const b = await open(ws(), a.status().addresses)
  await a.synced({ peers: 1, timeoutMs: 120_000 })
  expect(b.space('s-39').register('b').get().value).toBe(value)
  expect(failed).toEqual([])
})

test('a peer that pulls many large deltas at once does not lose its link', async () => {
  const failed: string[] = []
  const observer = { linkFailed: (_: string, { code }: { readonly code: string }) => void failed.push(code) }
  const a = await open(ws(), [], { observer })
  const b = await open(ws(), a.status().addresses)
  a.space('s').register('k').set('x'.repeat(200_000))
  await a.synced({ peers: 1, timeoutMs: 60_000 })
  const { id, vector } = a.replica.open('s')
  const after = [...vector.keys()].map((origin) => ({ origin, seq: 0 }))
  // Served in full, these pulls would queue 12 MB in one step.
  const pulls = Array.from({ length: 60 }, (): Frame => ({ kind: 'pull', space: id, after, graft: false }))
  const link = a.machine.links.peer(b.id as NodeId)?.link ?? -1
  const pull = (): number => {
    const before = a.driver.traffic.sentBytes
    a.driver.feed({ kind: 'message', link, bytes: encodePacket(pulls) })
    return a.driver.traffic.sentBytes - before
  }
  expect(pull()).toBeLessThan(limits.linkQueueBytes / 4)
  // Pulls are served again once the link has drained.
  await until(() => pull() > 200_000)
  expect(failed).toEqual([])
})

test('[FL2] invalid options of `reached` and `synced` are rejected, without a later unhandled error', async () => {
  const node = await open(ws())
  const receipt = node.space('tasks').counter('n').incr(1)
  const wrong = { timeoutMs: 10, signal: {} } as never
  await expect(receipt.reached(wrong)).rejects.toMatchObject({ code: 'invalid_argument' })
  await expect(node.synced(wrong)).rejects.toMatchObject({ code: 'invalid_argument' })
  await expect(node.synced({ spaces: 7 } as never)).rejects.toMatchObject({ code: 'invalid_argument' })
  // An unhandled error would fail this test.
  await sleep(30)
})

test('[FL2] [FL3] `reached` waits for the other nodes in a space that is new to them too', async () => {
  const [a, b, c] = (await fleet(3)) as [SkeinNode, SkeinNode, SkeinNode]
  for (const name of ['one', 'two']) {
    a.space(name).counter('n').incr(1)
    await a.synced()
    expect([b, c].map((node) => node.space(name).counter('n').get().value)).toEqual([1, 1])
  }
  expect(await a.space('three').counter('n').incr(1).reached()).toEqual([b.id, c.id].sort())
})

test('[FL2] right after a node has joined, `reached` waits for its peers instead of returning at once', async () => {
  const a = await open(ws())
  const b = await open(ws(), a.status().addresses)
  expect(await b.space('s').counter('n').incr(1).reached()).toEqual([a.id])
  const lost = await open(ws(), ['ws://127.0.0.1:1'])
  const receipt = lost.space('s').as({ local: true }).counter('n').incr(1)
  await expect(receipt.reached({ timeoutMs: 50 })).rejects.toThrow('could not connect to any join address within')
})

test('[FL12] writes from one event loop tick are sent together, even if their writers await in between', async () => {
  const [a, b] = (await fleet(2)) as [SkeinNode, SkeinNode]
  const counter = a.space('s').counter('n')
  await counter.incr(1).reached({ peers: 1 })
  // Start in a fresh tick, so that nothing else is in flight.
  await new Promise((resolve) => setImmediate(resolve))
  const before = a.driver.traffic.sentMessages
  const startMs = performance.now()
  for (let i = 0; i < 500; i++) {
    counter.incr(1)
    await Promise.resolve()
  }
  await until(() => b.space('s').counter('n').get().value === 501)
  // The writes fill about a dozen messages. Background gossip adds up to four a second, however slow the machine is.
  const gossip = (5 * (performance.now() - startMs)) / 1000
  expect(a.driver.traffic.sentMessages - before).toBeLessThan(17 + gossip)
})

test('a node that its seeds reject learns the reason', async () => {
  const a = await open(ws())
  const join = a.status().addresses
  const foreign = await open(ws(), join, {}, { fleet: '0123456789abcdef' })
  await until(() => foreign.driver.lastConnectError !== undefined)
  await expect(foreign.synced({ timeoutMs: 50 })).rejects.toThrow(/belong to different fleets$/)
  const ahead = await open(ws(), join, { now: () => Date.now() + 3_600_000 })
  await until(() => ahead.driver.lastConnectError !== undefined)
  await expect(ahead.synced({ timeoutMs: 50 })).rejects.toThrow(/the clock of .* is 3600 s /)
})

test('[FL3] two nodes with separate writes are equal after `synced`, and `verify` confirms it', async () => {
  const a = await open(ws())
  for (let i = 0; i < 100; i++)
    a.space('tasks')
      .counter(`c-${i}`)
      .incr(i + 1)
  const b = await open(ws())
  for (let i = 50; i < 150; i++)
    b.space('tasks')
      .counter(`c-${i}`)
      .incr(i + 1)
  const c = await open(ws(), [...a.status().addresses, ...b.status().addresses])
  await until(() => [a, b].every((node) => node.peers.list().filter(({ linked }) => linked).length === 2))
  await until(() => c.replica.find('tasks') !== undefined)
  await c.synced({ peers: 2 })
  expect(c.space('tasks').counter('c-75').get().value).toBe(152)
  const { spaces } = await c.fleet.verify(c.replica.spaces)
  expect(spaces).toMatchObject([{ space: 'tasks', equal: true, entries: 150 }])
  expect(spaces[0]?.members.map(({ node, result }) => [node, result])).toEqual(
    [a.id, b.id].sort().map((node) => [node, 'equal']),
  )
  expect(a.status().spaces[0]?.root).toBe(b.status().spaces[0]?.root)
})

test('[FL13] a new node has all earlier data after `synced`, which fails if no peer responds', async () => {
  const a = await open(ws())
  a.space('tasks').record('t-1').set({ status: 'doing' })
  const b = await open(ws(), a.status().addresses)
  await b.synced()
  expect(b.space('tasks').record('t-1').get().value).toEqual({ status: 'doing' })
  const c = await open(ws(), ['ws://127.0.0.1:1'])
  await expect(c.synced({ timeoutMs: 100 })).rejects.toThrow('could not join the fleet within 100 ms')
})

test('[FL13] a join and `synced` complete on a node that stays behind a peer which keeps writing', async () => {
  const a = await open(ws())
  const counter = a.space('s').counter('n')
  await counter.incr()
  // The new node gets a delta only once it has been told of a later one.
  const receive = Reflect.get(Replica.prototype, 'receive')
  using _lag = vi.spyOn(Replica.prototype, 'receive').mockImplementation(function (this: Replica, space, dot, ...rest) {
    const isLatest = dot.seq >= this.frontier.storedBy(space.id, a.id as NodeId, dot.origin)
    return isLatest ? 'full' : receive.call(this, space, dot, ...rest)
  })
  using _writer = setInterval(() => void counter.incr(), 50)
  const b = await open(ws(), a.status().addresses)
  await b.firstCatchUp.whenJoined(60_000)
  await counter.incr()
  const { value } = counter.get()
  await b.synced({ timeoutMs: 60_000 })
  expect(b.space('s').counter('n').get().value).toBeGreaterThanOrEqual(value)
})

test('[FL13] `synced` queries only deltas that peers are not known to have, even with many writers', async () => {
  const a = await open(ws())
  for (let at = 0; at < 300; at++) {
    a.replica.renew(at.toString(16).padStart(16, '0'))
    a.space('s').counter(`c-${at}`).incr(1)
  }
  const b = await open(ws(), a.status().addresses)
  await b.synced()
  expect(b.replica.open('s').vector.size).toBe(300)
  await until(() => b.fleet.lag(b.replica.open('s'), a.id).missingOnPeer === 0)
  const before = b.driver.traffic.sentBytes
  await b.synced()
  expect(b.driver.traffic.sentBytes - before).toBeLessThan(2000)
})

test('[FL13] a report about one space does not examine the others', { tags: 'nightly' }, async () => {
  const a = await open(ws())
  const b = await open(ws(), a.status().addresses)
  const count = 300
  for (let at = 0; at < count; at++) a.space(`job-${at}`).register('k').set(at)
  await until(() => a.replica.spaces.every((space) => a.machine.replicaSets.holds(space, b.id as NodeId) === true))
  const inputs = vi.spyOn(a.machine, 'handle')
  const lookups = vi.spyOn(a.machine.replicaSets, 'of')
  // A constant number of lookups per comparison. Checking every space on each report would take 300 times as many.
  const maxLookups = (): number =>
    100 * Math.max(count, inputs.mock.calls.filter(([{ kind }]) => kind === 'compare').length)
  await a.synced({ timeoutMs: 60_000 })
  expect(lookups.mock.calls.length).toBeLessThan(maxLookups())
  lookups.mockClear()
  expect((await a.verify({ timeoutMs: 60_000 })).spaces).toHaveLength(count)
  expect(lookups.mock.calls.length).toBeLessThan(maxLookups())
})

test('[FL14] nodes on one host that all join the same node connect to each other, so `synced` and `reached` succeed', async () => {
  await using hub = await openNodeWithPlugins({ memory: true, listen: 'ws://127.0.0.1:0' })
  const join = hub.status().addresses
  await using a = await openNodeWithPlugins({ memory: true, join })
  await using b = await openNodeWithPlugins({ memory: true, join })
  hub.space('tasks').register('k').set(1)
  for (const node of [a, b]) await until(() => node.peers.list().length === 2 && node.replica.spaces.length === 1)
  expect(await a.space('tasks').register('k').set(2).reached()).toEqual([hub.id, b.id].sort())
  await b.synced()
  expect(b.space('tasks').register('k').get().value).toBe(2)
  await using dialOnly = await openNodeWithPlugins({ memory: true, join, listen: [] })
  expect(dialOnly.status().addresses).toEqual([])
})

test('[FL15] `reached` and `synced` name a member unreachable from this node unless told to skip it, and `verify` lists it', async () => {
  const hub = await open(ws())
  const a = await open(openWsTransport(), hub.status().addresses)
  const b = await open(openWsTransport(), hub.status().addresses)
  hub.space('tasks').register('k').set(1)
  for (const node of [a, b]) await until(() => node.peers.list().length === 2 && node.replica.spaces.length === 1)
  expect(await a.space('tasks').register('k').set(2).reached({ peers: 'alive' })).toEqual([hub.id])
  await a.synced({ peers: 'alive' })
  await expect(a.synced({ timeoutMs: 500 })).rejects.toThrow(new RegExp(`${b.id} .*not linked to this node`))
  const { spaces } = await a.verify({ timeoutMs: 60_000 })
  expect(spaces).toMatchObject([{ space: 'tasks', equal: false }])
  expect(spaces[0]?.members.find(({ node }) => node === b.id)?.result).toBe('unresponsive')
  // The node that both have dialled waits for both.
  expect(await hub.space('tasks').register('k').set(3).reached()).toEqual([a.id, b.id].sort())
})

test('[FL16] `verify` lists a member that is down, and `peers` shows how many deltas it is missing', async () => {
  const [a, b, c] = (await fleet(3)) as [SkeinNode, SkeinNode, SkeinNode]
  await a.space('tasks').register('k').set(1).reached({ peers: 2 })
  await c.close()
  await until(() => a.peers.list().find(({ node }) => node === c.id)?.state === 'left')
  for (let i = 0; i < 5; i++)
    a.space('tasks')
      .register('k')
      .set(i + 2)
  const { spaces } = await a.verify()
  const expected = [b.id, c.id].sort().map((node) => ({ node, result: node === b.id ? 'equal' : 'unresponsive' }))
  expect(spaces).toMatchObject([{ space: 'tasks', equal: false, members: expected }])
  expect(a.peers.list().find(({ node }) => node === c.id)?.spaces).toMatchObject([{ space: 'tasks', missingOnPeer: 5 }])
  await a.peers.forget(c.id)
  expect((await a.verify()).spaces).toMatchObject([{ equal: true }])
})

test('[FL16] `verify` fails on a node that has reached none of its seeds', async () => {
  const node = await open(ws(), ['ws://127.0.0.1:9'])
  node.space('tasks').as({ local: true }).register('k').set(1)
  await expect(node.verify({ timeoutMs: 50 })).rejects.toMatchObject({ code: 'replication_timeout' })
})

test('the error of `synced` explains why no seed was reached', async () => {
  const node = await open(ws(), ['ws://10.0.0.1:7400'])
  await expect(node.synced({ timeoutMs: 100 })).rejects.toMatchObject({
    code: 'replication_timeout',
    message: expect.stringContaining('Without a join token') as unknown,
    cause: { code: 'misconfigured' },
  })
})

test('[FL17] `verify` never reports two separate spaces of one name as equal', { tags: 'nightly' }, async () => {
  const [a, b] = (await fleet(2)) as [SkeinNode, SkeinNode]
  await a.space('s').register('k').set('of the fleet').reached({ peers: 1 })
  const alone = await open(ws())
  alone.space('s').register('k').set('its own')
  await alone.deleteSpace('s')
  alone.space('s').register('k').set('its own again')
  const [address = ''] = alone.status().addresses
  a.driver.feed({ kind: 'discovered', node: alone.id as NodeId, address })
  const peerStatus = (): PeerStatus | undefined => a.peers.list().find(({ node }) => node === alone.id)
  await until(() => peerStatus()?.nameCollisions.includes('s') === true)
  const expected = [b.id, alone.id].sort().map((node) => ({ node, result: node === b.id ? 'equal' : 'name_collision' }))
  expect((await a.verify()).spaces).toMatchObject([{ space: 's', equal: false, members: expected }])
})

test('[FL4] after a rejected spend, the missing rights are fetched from a peer', async () => {
  const [a, b] = (await fleet(2)) as [SkeinNode, SkeinNode]
  await a.space('fleet').budget('tokens').grant(1000).reached({ peers: 1 })
  expect(() => b.space('fleet').budget('tokens').spend(100)).toThrow(/available on this node/)
  const here = (): number => b.space('fleet').budget('tokens').get().value.rights[b.replica.origin] ?? 0
  await until(() => here() >= 100)
  b.space('fleet').budget('tokens').spend(100)
})

test('[FL4] a spend with waitMs obtains rights from peers, and reports the shortfall if they do not arrive', async () => {
  const [a, b] = (await fleet(2)) as [SkeinNode, SkeinNode]
  await a.space('fleet').budget('tokens').grant(1000).reached({ peers: 1 })
  const tokens = b.space('fleet').budget('tokens')
  await tokens.spend(100, { waitMs: 10_000 })
  const { id } = await tokens.reserve(700, { waitMs: 10_000 })
  tokens.settle(id, 500)
  expect(tokens.get().value).toMatchObject({ spent: 600, available: 400 })
  await expect(tokens.spend(500, { waitMs: 60_000 })).rejects.toThrow(
    /^budget "tokens" in space "fleet": 500 requested, \d+ available on this node, 400 in the whole fleet; ask an operator to grant more/,
  )
  expect(() => b.space('fleet').transact((tx) => void tx.budget('tokens').spend(1, { waitMs: 1 }))).toThrow(
    'spend with waitMs cannot be used in a transaction',
  )
  await crash(a)
  await expect(tokens.spend(400, { waitMs: 50 })).rejects.toThrow(
    /400 in the whole fleet; the nodes that hold the remaining rights/,
  )
})

test('[FL4] a closing node transfers its rights to a peer, which can spend them at once', async () => {
  const [a, b] = (await fleet(2)) as [SkeinNode, SkeinNode]
  const [here, there] = [a.space('fleet').budget('tokens'), b.space('fleet').budget('tokens')]
  await here.grant(1000).reached({ peers: 1 })
  here.reserve(100)
  here.spend(50)
  await a.close()
  there.spend(850)
  expect(there.get().value).toMatchObject({ available: 0, held: 100, spent: 900 })
})

test('[FL4] a restarted node gets a share of the rights before it spends', async () => {
  const other = await open(ws())
  const store = reopenableStore()
  const before = await open(ws(), other.status().addresses, { store })
  await before.space('fleet').budget('tokens').grant(1000).reached({ peers: 1 })
  await before.close()
  const again = await open(ws(), other.status().addresses, { store, node: before.id })
  const tokens = again.space('fleet').budget('tokens')
  await until(() => (tokens.get().value.rights[again.replica.origin] ?? 0) > 0)
  tokens.spend(400)
})

test('an expired reservation is refunded by its node, even after a restart', async () => {
  const store = reopenableStore()
  const before = await open(ws(), [], { store })
  const tokens = before.space('fleet').budget('tokens')
  tokens.grant(100)
  const { id } = await tokens.reserve(10, { ttlMs: 3_600_000, waitMs: 0 })
  tokens.reserve(20)
  tokens.reserve(30, { ttlMs: 1 })
  expect(tokens.get().value).toMatchObject({ held: 60 })
  await before.close()
  const again = await open(ws(), [], { store, node: before.id })
  const value = (): BudgetState => again.space('fleet').budget('tokens').get().value
  await until(() => value().held === 30)
  again.space('fleet').budget('tokens').settle(id, 10)
  expect(value()).toMatchObject({ held: 20, spent: 10, available: 70 })
})

test('[FL4] a rejected transaction requests enough rights for all its spends', async () => {
  const [a, b] = (await fleet(2)) as [SkeinNode, SkeinNode]
  await a.space('fleet').budget('tokens').grant(100).reached({ peers: 1 })
  const spent = (): boolean => {
    try {
      b.space('fleet').transact((tx) => [tx.budget('tokens').spend(30), tx.budget('tokens').spend(30)])
      return true
    } catch (error) {
      expect(error).toMatchObject({ code: 'budget_exceeded' })
      return false
    }
  }
  await until(spent)
  expect(b.space('fleet').budget('tokens').get().value.spent).toBe(60)
})

async function untilSpent(node: SkeinNode, amount: number): Promise<void> {
  await until(() => {
    try {
      return node.space('fleet').budget('tokens').spend(amount).changed
    } catch (error) {
      expect(error).toMatchObject({ code: 'budget_exceeded' })
      return false
    }
  })
}

test('[FL4] a restarted node also transfers the rights of its previous epoch', async () => {
  const spender = await open(ws())
  const store = reopenableStore()
  const before = await open(ws(), spender.status().addresses, { store })
  await before.space('fleet').budget('tokens').grant(1000).reached({ peers: 1 })
  await crash(before)
  await open(ws(), spender.status().addresses, { store, node: before.id })
  await untilSpent(spender, 100)
})

test('[FL4] if the peer with the most rights cannot transfer any, the next one is asked', async () => {
  const [spender, other, absent] = (await fleet(3)) as [SkeinNode, SkeinNode, SkeinNode]
  const store = reopenableStore()
  const before = await open(ws(), spender.status().addresses, { store })
  await before.space('fleet').budget('tokens').grant(1000).reached({ peers: 3 })
  await absent.close()
  await crash(before)
  const rich = await open(ws(), spender.status().addresses, { store, node: before.id })
  // The rights of its previous epoch are blocked until the absent member reports, which the error shows.
  expect(() => rich.space('fleet').budget('tokens').spend(1)).toThrow(
    expect.objectContaining({
      code: 'budget_exceeded',
      details: { space: 'fleet', key: 'tokens', asked: 1, available: 0, inFleet: 1000, waiting: 1000 },
    }),
  )
  await other.space('fleet').budget('tokens').grant(100).reached({ peers: 2 })
  await untilSpent(spender, 10)
})

/** Returns a memory store that survives `close`. */
function reopenableStore(): Store {
  return new Proxy(openMemoryStore(), {
    get: (target, name) => {
      if (name === 'close') return async () => undefined
      const value: unknown = Reflect.get(target, name, target)
      return typeof value === 'function' ? (value.bind(target) as unknown) : value
    },
  })
}

test.each(['http://127.0.0.1:7401', '/ip4/127.0.0.1'])(
  '%s is rejected as an address to join or advertise',
  async (address) => {
    const rejection = { code: 'invalid_argument' }
    await expect(openNodeWithPlugins({ memory: true, join: address })).rejects.toMatchObject(rejection)
    await expect(
      openNodeWithPlugins({ memory: true, listen: 'ws://127.0.0.1:0', advertise: address }),
    ).rejects.toMatchObject(rejection)
  },
)

test('[FL5] a node that does not listen also rejoins its fleet after a restart', async () => {
  await using folder = await temporaryDir()
  await using first = await openNodeWithPlugins({ memory: true, listen: 'ws://127.0.0.1:0' })
  const { dir } = folder
  const second = await openNodeWithPlugins({ dir, join: first.status().addresses, listen: [] })
  await until(() => second.peers.list()[0]?.linked === true)
  await second.close()
  await using again = await openNodeWithPlugins({ dir, listen: [] })
  await until(() => again.peers.list()[0]?.linked === true)
})

test('[FL5] a node rejoins its fleet after a restart without join addresses', async () => {
  const first = await open(ws())
  const again = reopenableStore()
  const second = await open(ws(), first.status().addresses, { store: again })
  await until(() => second.peers.list()[0]?.linked === true)
  await second.flush()
  await second.close()
  const third = await open(ws(), [], { store: again, node: second.id })
  await until(() => third.peers.list()[0]?.linked === true)
  expect(third.peers.roster).toEqual([first.id])
})

test('[FL5] the new address of a member that has moved replaces the old one', async () => {
  const network = new MemoryNetwork()
  const store = reopenableStore()
  const a = await open(network.transport({ address: 'memory:a' }), [], { store })
  const before = await open(network.transport({ address: 'memory:before' }), ['memory:a'])
  await until(() => a.peers.list()[0]?.address === 'memory:before')
  await before.close()
  await until(() => a.peers.list()[0]?.linked === false)
  await open(network.transport({ address: 'memory:now' }), ['memory:a'], { node: before.id })
  await until(() => a.peers.list()[0]?.linked === true)
  await a.flush()
  expect([...Peers.addresses(Peers.read(store)).values()]).toEqual(['memory:now'])
})

test('[FL6] a member that left is shown as such, and can be removed from the roster', async () => {
  const [a, b] = (await fleet(2)) as [SkeinNode, SkeinNode]
  await b.close()
  await until(() => a.peers.list()[0]?.state === 'left')
  expect(a.peers.roster).toEqual([b.id])
  await a.peers.forget(b.id)
  expect(a.peers.roster).toEqual([])
})

test('[FL6] a connected member cannot be forgotten, and stays on the roster when it leaves', async () => {
  const [a, b] = (await fleet(2)) as [SkeinNode, SkeinNode]
  await a.space('s').register('k').set(1).reached({ peers: 1 })
  await expect(a.peers.forget(b.id)).rejects.toMatchObject({ code: 'invalid_argument' })
  await b.close()
  await until(() => a.peers.list()[0]?.state === 'left')
  expect((await a.verify()).spaces).toMatchObject([{ equal: false, members: [{ node: b.id, result: 'unresponsive' }] }])
})

test('[FL6] the roster retains all live members, but only the most recent of many departed ones', async () => {
  let aheadMs = 0
  const now = (): number => Date.now() + aheadMs
  const network = new MemoryNetwork()
  const a = await open(network.transport({ address: 'memory:a' }), [], { now })
  const b = await open(network.transport({ address: 'memory:b' }), ['memory:a'], { now })
  await until(() => a.peers.list()[0]?.linked === true)
  const joinAndLeave = (from: number, to: number): string[] =>
    Array.from({ length: to - from }, (_, at) => {
      const node = (from + at).toString(16).padStart(16, '0')
      a.peers.linked(node)
      aheadMs++
      a.peers.unlinked(node)
      return node
    })
  const first = joinAndLeave(0, limits.unreachableMembers + 50)
  // Right after the start, the node does not know yet which members are gone.
  expect(a.peers.roster).toEqual([b.id, ...first])
  aheadMs += 3_600_000
  const last = joinAndLeave(1000, 1100)
  expect(a.peers.roster).toEqual([b.id, ...first.slice(last.length + 49), ...last])
  expect(a.peers.list()).toHaveLength(a.peers.roster.length)
})

test('[FL6] hundreds of lost jobs do not push a host that is down off the roster', async () => {
  let aheadMs = 0
  const a = await open(new MemoryNetwork().transport({ address: 'memory:a' }), [], { now: () => Date.now() + aheadMs })
  const host = 'f'.repeat(16)
  vi.spyOn(a.machine, 'isDiskless').mockImplementation((node) => node !== host)
  a.peers.linked(host)
  aheadMs += 3_600_000
  for (let at = 0; at < limits.unreachableMembers + 2; at++) a.peers.linked(at.toString(16).padStart(16, '0'))
  expect(a.peers.roster).toEqual([host])
})

test("link churn writes no rows, and a forgotten member's stored version vectors are deleted", async () => {
  const network = new MemoryNetwork()
  const a = await open(network.transport({ address: 'memory:a' }))
  const rows: Uint8Array[] = []
  const keep = a.replica.putLocal.bind(a.replica)
  a.replica.putLocal = (key, value) => {
    rows.push(key)
    return keep(key, value)
  }
  const linked = (): boolean => a.peers.list()[0]?.linked === true
  let node: string | undefined
  for (let times = 0; times < 3; times++) {
    const b = await open(network.transport({ address: 'memory:b' }), ['memory:a'], node === undefined ? {} : { node })
    node = b.id
    await until(linked)
    await a.space('s').counter('n').incr(1).reached({ peers: 1 })
    await b.close()
    await until(() => !linked())
  }
  // The member was stored when it first connected, and again when its name arrived. One row says that `a` has joined.
  expect(rows).toHaveLength(3)
  const { frontier } = a.replica
  const { id } = a.replica.open('s')
  expect([...(frontier.vectorOf(id, node as NodeId) ?? [])]).toHaveLength(1)
  // `a` keeps its copy of the space only in memory.
  await a.peers.forget(node as string, { force: true })
  expect(frontier.vectorOf(id, node as NodeId)).toBeUndefined()
})

test('[FL7] two nodes in one process replicate over the memory transport', async () => {
  const network = new MemoryNetwork()
  const a = await open(network.transport({ address: 'memory:a' }))
  const b = await open(network.transport({ address: 'memory:b' }), ['memory:a'])
  a.space('s').register('k').set(1)
  await until(() => b.replica.find('s') !== undefined && b.space('s').register('k').get().value === 1)
})

test('[FL8] a watcher of one node sees what another wrote, with its agent', async () => {
  const [a, b] = (await fleet(2)) as [SkeinNode, SkeinNode]
  const watch = b.space('tasks').watch()
  a.space('tasks').as({ agent: 'agent-7', reason: 'why not' }).record('t-1').set({ status: 'done' })
  const { value } = await watch.next()
  expect(value).toMatchObject({ kind: 'change', key: 't-1', agent: 'agent-7', reason: 'why not', local: false })
})

test('[S2] a space that is deleted on one node is deleted on all, and its name can be used again', async () => {
  const a = await open(ws())
  const store = openMemoryStore()
  const b = await open(ws(), a.status().addresses, { store })
  await until(() => a.peers.list()[0]?.linked === true)
  await a.space('s').record('k').set({ n: 1 }).reached({ peers: 1 })
  const watched = b.space('s').watch().next()
  expect(await a.deleteSpace('s')).toBe(true)
  expect((await watched).done).toBe(true)
  expect(await b.spaceNames()).toEqual([])
  const rows = async (): Promise<number> => {
    let count = 0
    for await (const page of store.range(spaceRange(table.entry, 0))) count += page.length
    return count
  }
  await expect.poll(rows).toBe(0)
  await b.space('s').record('k').set({ n: 2 }).reached({ peers: 1 })
  expect(a.space('s').record('k').get().value).toEqual({ n: 2 })
})

test('[T3] values that arrived with a snapshot expire in time', async () => {
  const a = await open(ws())
  a.space('s').as({ ttlMs: 20_000 }).register('short').set(1)
  await a.prune({ retentionMs: 0, retentionBytes: 0 })
  // By its clock, both the TTL and the writer's grace period have passed.
  const b = await open(ws(), a.status().addresses, { now: () => Date.now() + 50_000 })
  await until(() => a.space('s').status().entries === 0)
  expect(b.space('s').status().entries).toBe(0)
})

/** A node that dials with this transport receives everything but deltas. */
function droppingDeltas(): Transport {
  const transport = openWsTransport()
  const dial = transport.dial.bind(transport)
  transport.dial = (address, opened, signal) =>
    dial(
      address,
      (connection) => {
        const handlers = opened(connection)
        const message = (bytes: Uint8Array): void => {
          const frames = decodePacket(bytes).frames.filter(({ kind }) => kind !== 'deltas')
          if (frames.length > 0) handlers.message(encodePacket(frames))
        }
        return { ...handlers, message }
      },
      signal,
    )
  return transport
}

test('lag is measured from when the node learned of the missing deltas, not from when the status is read', async () => {
  const a = await open(ws())
  a.space('s').counter('n').incr(1)
  const b = await open(droppingDeltas(), a.status().addresses)
  await until(() => b.replica.find('s') !== undefined)
  const space = b.replica.open('s')
  b.driver.feed({ kind: 'request-stored', space, vector: [] })
  await until(() => b.replica.frontier.storedBy(space.id, a.id as NodeId, a.replica.origin) === 1)
  const heardMs = Date.now()
  await until(() => Date.now() >= heardMs + 100)
  const { gaps, lagMs } = b.fleet.health()
  expect(gaps).toBe(1)
  expect(lagMs).toBeGreaterThanOrEqual(100)
  expect(a.fleet.health()).toMatchObject({ gaps: 0, lagMs: 0 })
})

test('a node still redials after its clock was set back by an hour', async () => {
  let backMs = 0
  let failed = 0
  const observer = {
    linkFailed: () => {
      failed++
    },
  }
  await open(ws(), ['ws://127.0.0.1:1'], { now: () => Date.now() - backMs, observer })
  await until(() => failed > 0)
  // Only a timer is left to wait for.
  await new Promise((resolve) => setImmediate(resolve))
  backMs = 3_600_000
  const before = failed
  await until(() => failed > before + 1)
})

test('reading the status after a write asks peers whether they have it, unless that is known', async () => {
  const [a, b] = (await fleet(2)) as [SkeinNode, SkeinNode]
  const space = a.space('tasks')
  const missingCount = (): number =>
    a.peers.list().reduce((sum, { spaces }) => sum + (spaces[0]?.missingOnPeer ?? 0), 0)
  await space.counter('n').incr(1).reached({ peers: 1 })
  await until(() => a.peers.list()[0]?.spaces.length === 1)
  space.counter('n').incr(1)
  expect(missingCount()).toBe(1)
  const before = a.driver.traffic.sentMessages
  const confirmed = a.fleet.confirm(15_000)
  expect(a.driver.traffic.sentMessages).toBeGreaterThan(before)
  await confirmed
  expect(missingCount()).toBe(0)
  expect(b.space('tasks').counter('n').get().value).toBe(2)
  const after = a.driver.traffic.sentMessages
  const again = a.fleet.confirm(15_000)
  expect(a.driver.traffic.sentMessages).toBe(after)
  await again
})

test('a new node does not report zero lag before its peers have reported their state', async () => {
  const a = await open(ws())
  // Enough entries that the joining node gets a snapshot instead of deltas.
  a.space('s').transact((tx) => {
    for (let i = 0; i < 2000; i++) tx.flag(`k${i}`).enable()
  })
  const b = await open(ws(), a.status().addresses)
  await b.fleet.awaitFirstPeer()
  const isHere = (): boolean => b.space('s').flag('k0').get().exists
  while (!isHere()) {
    await b.fleet.confirm(15_000)
    expect(b.fleet.health().gaps > 0 || isHere()).toBe(true)
    // Once the peer has reported, `confirm` resolves without any I/O, and the loop would starve the transfer.
    await new Promise((resolve) => setImmediate(resolve))
  }
})

test(
  '[FL11] while the disk is stalled, deltas from peers use bounded memory, and are applied afterwards',
  { tags: 'nightly' },
  async () => {
    const a = await open(ws())
    const store = new FaultyStore(openMemoryStore())
    const b = await open(ws(), a.status().addresses, { store })
    await until(() => a.peers.list()[0]?.linked === true)
    await a.space('s').counter('n').incr(1).reached({ peers: 1 })
    store.holdWrites()
    const text = 'x'.repeat(200_000)
    let peakBytes = 0
    for (let i = 0; i < 200; i++) {
      await a.space('s').register(`k-${i}`).set(text).durable
      peakBytes = Math.max(peakBytes, b.replica.waitingBytes)
    }
    await new Promise((resolve) => setTimeout(resolve, 2000))
    peakBytes = Math.max(peakBytes, b.replica.waitingBytes)
    // One delta beyond the limit is accepted, and counts twice: in the log and in its entry.
    expect(peakBytes).toBeLessThan(limits.uncommittedBytes + 2 * limits.deltaBytes)
    // The node still responds to probes.
    await until(() => a.peers.list()[0]?.state === 'alive')
    store.release()
    await until(() => b.space('s').register('k-199').get().exists, 60_000)
    await b.synced({ peers: 1, timeoutMs: 30_000 })
    expect(b.status().spaces[0]?.root).toBe(a.status().spaces[0]?.root)
  },
)
