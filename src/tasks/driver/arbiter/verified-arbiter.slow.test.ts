/** A node may use only its own fleet's arbiter, and only if that enforces conditional writes. */
import type { ArbiterObject } from '../../exclusive/arbiter-identity.ts'
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterEach, expect, onTestFinished, test, vi } from 'vitest'
import { SkeinError } from '../../../base/errors.ts'
import type { Arbiter } from './arbiter-interface.ts'
import { memoryArbiter } from '../../../../test/support/node/arbiter/arbiter.test-kit.ts'
import { openNode } from '../../../open/open.ts'
import { MemoryNetwork } from '../../../../test/support/transport/memory-transport.test-kit.ts'
import type { NodeId } from '../../../wire/frame-types.ts'
import type { SkeinNode } from '../../../node/node.ts'

/** Storage whose objects a test can change without the nodes' knowledge. */
class Storage {
  rows: Map<string, ArbiterObject> = new Map()
  readonly arbiter: Arbiter = memoryArbiter(() => this.rows)
}

const opened: SkeinNode[] = []
let network = new MemoryNetwork()

afterEach(async () => {
  // A diskless node hands its last writes to the nodes that were opened before it.
  for (const node of opened.splice(0).reverse()) await node.close()
  network = new MemoryNetwork()
})

async function open(name: string, arbiter: string | Arbiter, to: readonly string[] = []): Promise<SkeinNode> {
  const transports = [network.transport({ address: `memory:${name}` })]
  const node = await openNode({ memory: true, agent: name, join: to, transports, arbiter, arbiterSessionMs: 2_000 })
  opened.push(node)
  return node
}

/** Starts an exclusive task. Returns undefined on success, and otherwise the reason why it did not start. */
async function begin(node: SkeinNode, id: string): Promise<string | undefined> {
  const { tasks } = node.space('shop')
  try {
    const begun = await tasks.begin(id, { input: 1, exclusive: true })
    return begun === undefined ? (await tasks.get(id))?.summary : undefined
  } catch (error) {
    if (!(error instanceof SkeinError)) throw error
    return error.message
  }
}

test('[AR2] storage that ignores write conditions is rejected as an arbiter', async () => {
  const { rows, arbiter } = new Storage()
  const unconditional: Arbiter = {
    ...arbiter,
    write: (key, value) => arbiter.write(key, value, rows.get(key)?.version),
  }
  const node = await open('ann', unconditional)
  const reason = 'cannot be the arbiter: it overwrites an existing object on a create-only write'
  expect(await begin(node, 'refund/1')).toContain(reason)
  expect(node.tasks.arbiter?.status).toMatchObject({
    state: 'disabled',
    reason: expect.stringContaining(reason) as string,
  })
  await expect(node.space('shop').tasks.add('refund/2', { input: 1, exclusive: true })).rejects.toMatchObject({
    code: 'misconfigured',
  })
})

test('[AR3] two fleets do not share an arbiter by accident', async () => {
  const { arbiter } = new Storage()
  const ours = await open('ann', arbiter)
  expect(await begin(ours, 'refund/1')).toBeUndefined()
  const theirs = await open('eve', arbiter)
  expect(await begin(theirs, 'refund/1')).toContain(`was first used by node ${ours.id}, which this node does not know`)
})

test("[AR3] a node whose arbiter differs from the fleet's runs no exclusive tasks", async () => {
  const ours = new Storage()
  const ann = await open('ann', ours.arbiter)
  expect(await begin(ann, 'refund/1')).toBeUndefined()
  const bob = await open('bob', new Storage().arbiter, ['memory:ann'])
  await bob.synced()
  await expect.poll(() => begin(bob, 'refund/2')).toContain('is not the arbiter of this fleet')
  expect(await begin(ann, 'refund/3')).toBeUndefined()
})

test('[AR4] an arbiter that has lost its data is used again once an operator accepts it', async () => {
  const storage = new Storage()
  const ann = await open('ann', storage.arbiter)
  const bob = await open('bob', storage.arbiter, ['memory:ann'])
  expect(await begin(ann, 'refund/1')).toBeUndefined()
  await bob.synced()
  storage.rows.clear()
  await expect.poll(() => begin(ann, 'refund/2')).toContain('has lost its data')
  await bob.tasks.arbiter?.accept(false)
  await expect.poll(() => begin(ann, 'refund/3')).toBeUndefined()
  await expect.poll(() => begin(bob, 'refund/4')).toBeUndefined()
  // The attempt that started under the lost lock continues under a new one, which is later than all previous ones.
  const [attempt] = (await ann.space('shop').tasks.get('refund/1'))?.attempts ?? []
  expect(attempt).toBeDefined()
})

test(
  '[AR4] a node that has seen no exclusive tasks can accept the arbiter for the fleet',
  { tags: 'nightly' },
  async () => {
    const storage = new Storage()
    const ann = await open('ann', storage.arbiter)
    const bob = await open('bob', storage.arbiter, ['memory:ann'])
    ann.space('shop').counter('orders').incr()
    await bob.synced()
    for (const address of ['memory:ann', 'memory:bob']) network.freeze(address)
    expect(await begin(ann, 'refund/1')).toBeUndefined()
    storage.rows.clear()
    for (const address of ['memory:ann', 'memory:bob']) network.thaw(address)
    await bob.tasks.arbiter?.accept(false)
    await expect.poll(() => begin(ann, 'refund/2')).toBeUndefined()
    await expect.poll(() => begin(bob, 'refund/3')).toBeUndefined()
  },
)

test(
  '[AR4] an arbiter restored from a backup is detected by an outdated lock, and is re-enabled once all members are reachable',
  { tags: 'nightly' },
  async () => {
    const storage = new Storage()
    const ann = await open('ann', storage.arbiter)
    const bob = await open('bob', storage.arbiter, ['memory:ann'])
    expect(await begin(ann, 'refund/1')).toBeUndefined()
    const backup = new Map(storage.rows)
    const { tasks } = ann.space('shop')
    const taken = await tasks.begin('job/1', { input: 1, exclusive: true })
    await tasks.finish('job/1', taken?.attempt ?? '', { error: 'no luck' })
    storage.rows = backup
    await bob.synced()
    const before = backup.get('fleet')?.value
    await expect.poll(() => begin(bob, 'job/1')).toBeUndefined()
    expect(storage.rows.get('fleet')?.value).not.toBe(before)
  },
)

test('[AR7] a write whose response is lost still counts, and a slow arbiter is reported as unreachable', async () => {
  const { arbiter } = new Storage()
  let condition: 'well' | 'loses answers' | 'silent' = 'well'
  const node = await open('ann', {
    read: (key) => (condition === 'silent' ? new Promise(() => undefined) : arbiter.read(key)),
    async write(key, value, version) {
      if (condition === 'silent') return new Promise(() => undefined)
      const written = await arbiter.write(key, value, version)
      if (condition === 'loses answers' && key.startsWith('claim/')) throw new Error('connection reset')
      return written
    },
  })
  expect(await begin(node, 'refund/1')).toBeUndefined()
  condition = 'loses answers'
  expect(await begin(node, 'refund/2')).toBeUndefined()
  condition = 'silent'
  expect(await begin(node, 'refund/3')).toContain('the arbiter is unreachable')
  expect(node.tasks.arbiter?.status).toMatchObject({
    state: 'unreachable',
    reason: 'the arbiter of this program did not respond within 1 s',
  })
  expect(await node.space('shop').tasks.begin('ordinary/1', { input: 1 })).toBeDefined()
})

test('[AR5] a running fleet migrates to another arbiter', async () => {
  const [old, next] = [new Storage(), new Storage()]
  const switched = { ann: old.arbiter, bob: old.arbiter }
  const via = (name: 'ann' | 'bob'): Arbiter => ({
    read: (key) => switched[name].read(key),
    write: (key, value, version) => switched[name].write(key, value, version),
  })
  const ann = await open('ann', via('ann'))
  const bob = await open('bob', via('bob'), ['memory:ann'])
  expect(await begin(ann, 'refund/1')).toBeUndefined()
  await bob.synced()
  switched.ann = next.arbiter
  await ann.tasks.arbiter?.accept(false)
  expect(await begin(bob, 'refund/2')).toContain('arbiter')
  expect(await begin(ann, 'refund/3')).toBeUndefined()
  switched.bob = next.arbiter
  await expect.poll(() => begin(bob, 'refund/4')).toBeUndefined()
  expect(next.rows.size).toBeGreaterThan(old.rows.size - 2)
})

test('a node of the fleet can host the arbiter for the others', async () => {
  const dir = await mkdtemp(join(tmpdir(), 'skein-home-'))
  onTestFinished(() => rm(dir, { recursive: true, force: true }))
  const listening = { dir, agent: 'home', transports: [network.transport({ address: 'memory:home' })] }
  const { id } = await openNode({ dir }).then(async (node) => {
    await node.close()
    return node
  })
  const home = await openNode({ ...listening, arbiter: `node:${id}` })
  opened.push(home)
  const bob = await open('bob', `node:${id}`, ['memory:home'])
  await home.space('shop').record('x').set({ a: 1 }).durable
  await bob.synced()
  await expect.poll(() => begin(bob, 'refund/1')).toBeUndefined()
  expect(await begin(home, 'refund/2')).toBeUndefined()
  await home.synced()
  expect(await begin(home, 'refund/1')).toContain('bob is running attempt')
  network.freeze('memory:home')
  expect(await begin(bob, 'refund/3')).toContain('the arbiter is unreachable')
  network.thaw('memory:home')
  await expect.poll(() => begin(bob, 'refund/3')).toBeUndefined()
})

test('a node that does not host the arbiter rejects arbiter requests', async () => {
  const ann = await openNode({ memory: true, transports: [network.transport({ address: 'memory:ann' })] })
  opened.push(ann)
  const bob = await open('bob', `node:${ann.id}`, ['memory:ann'])
  await ann.space('shop').record('x').set({ a: 1 }).durable
  await bob.synced()
  await begin(bob, 'refund/1')
  await expect
    .poll(() => bob.tasks.arbiter?.status)
    .toMatchObject({ state: 'unreachable', reason: expect.stringContaining('it is not the arbiter: set') as string })
})

test('[AR4] a node that reaches the others only through a hub can accept the arbiter', async () => {
  const storage = new Storage()
  const hub = await open('hub', storage.arbiter)
  const join = async (agent: string): Promise<SkeinNode> => {
    const settings = { memory: true, join: ['memory:hub'], arbiter: storage.arbiter, arbiterSessionMs: 2_000 }
    const node = await openNode({ ...settings, agent, transports: [network.transport()] })
    opened.push(node)
    return node
  }
  const [ann, bob] = [await join('ann'), await join('bob')]
  expect(await begin(hub, 'refund/1')).toBeUndefined()
  await Promise.all([ann.synced({ peers: 'alive' }), bob.synced({ peers: 'alive' })])
  await expect.poll(() => ann.machine.membership.member(bob.id as NodeId)).toBeDefined()
  storage.rows.clear()
  // With the timeout for members stretched to an hour, `accept` only returns if it does not wait for Bob directly.
  const reachTimeoutMs = 10_000
  const { setTimeout: startTimer } = globalThis
  const stretched = (run: (...args: unknown[]) => void, ms?: number, ...args: unknown[]): NodeJS.Timeout =>
    startTimer(run, ms === reachTimeoutMs ? 3_600_000 : ms, ...args)
  {
    using timers = vi.spyOn(globalThis, 'setTimeout').mockImplementation(stretched as typeof setTimeout)
    await ann.tasks.arbiter?.accept(false)
    expect(timers).toHaveBeenCalledWith(expect.any(Function), reachTimeoutMs)
  }
  expect(await begin(ann, 'refund/2')).toBeUndefined()
  await expect.poll(() => begin(bob, 'refund/3')).toBeUndefined()
})

test(
  '[AR5] without force, `accept` names a partitioned node, and exclusive tasks resume when it returns',
  { tags: 'nightly' },
  async () => {
    const [old, next] = [new Storage(), new Storage()]
    let present = old
    const ann = await open('ann', {
      read: (key) => present.arbiter.read(key),
      write: (key, value, version) => present.arbiter.write(key, value, version),
    })
    const bob = await open('bob', old.arbiter, ['memory:ann'])
    expect(await begin(ann, 'refund/1')).toBeUndefined()
    await bob.synced()
    for (const address of ['memory:ann', 'memory:bob']) network.freeze(address)
    present = next
    // Bob can still reach the previous arbiter.
    await expect(ann.tasks.arbiter?.accept(false)).rejects.toThrow('may still use the previous arbiter')
    expect(await begin(ann, 'refund/2')).toContain('may still use the previous arbiter')
    expect(await begin(bob, 'refund/2')).toBeUndefined()
    for (const address of ['memory:ann', 'memory:bob']) network.thaw(address)
    await expect.poll(() => ann.status().arbiter?.state, { timeout: 30_000 }).toBe('up')
    expect(await begin(ann, 'refund/2')).toContain('is running attempt')
  },
)
