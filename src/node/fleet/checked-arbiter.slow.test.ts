/** Which arbiter a node may use: that of its fleet, if it really refuses the second of two writes. */
import type { Stored } from '../../tasks/fleet-arbiter.ts'
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterEach, expect, onTestFinished, test, vi } from 'vitest'
import { SkeinError } from '../../base/errors.ts'
import type { Arbiter } from '../arbiter/arbiter.ts'
import { memoryArbiter } from '../../../test/support/node/arbiter/arbiter.test-kit.ts'
import { openNode } from '../open/open.ts'
import { MemoryNetwork } from '../../../test/support/transport/memory-transport.test-kit.ts'
import type { NodeId } from '../../wire/frame.ts'
import type { SkeinNode } from '../node.ts'

/** Storage whose objects a test can change behind the back of the nodes. */
class Storage {
  rows: Map<string, Stored> = new Map()
  readonly arbiter: Arbiter = memoryArbiter(() => this.rows)
}

const opened: SkeinNode[] = []
let network = new MemoryNetwork()

afterEach(async () => {
  await Promise.all(opened.splice(0).map((node) => node.close()))
  network = new MemoryNetwork()
})

async function open(name: string, arbiter: string | Arbiter, to: readonly string[] = []): Promise<SkeinNode> {
  const transports = [network.transport({ address: `memory:${name}` })]
  const node = await openNode({ memory: true, agent: name, join: to, transports, arbiter, arbiterSessionMs: 2_000 })
  opened.push(node)
  return node
}

/** Begins an exclusive task. Returns nothing, or why the node refuses. */
async function begin(node: SkeinNode, id: string): Promise<string | undefined> {
  const { tasks } = node.space('shop')
  try {
    const begun = await tasks.begin(id, { input: 1, exclusive: true })
    return begun === undefined ? (await tasks.get(id))?.says : undefined
  } catch (error) {
    if (!(error instanceof SkeinError)) throw error
    return error.message
  }
}

test('[AR2] storage that ignores conditions is no arbiter', async () => {
  const { rows, arbiter } = new Storage()
  const careless: Arbiter = { ...arbiter, write: (key, value) => arbiter.write(key, value, rows.get(key)?.version) }
  const node = await open('ann', careless)
  const why = 'cannot be the arbiter: it overwrites an object that may only be created'
  expect(await begin(node, 'refund/1')).toContain(why)
  expect(node.exclusive.arbiter?.status).toMatchObject({ state: 'closed', why: expect.stringContaining(why) as string })
  await expect(node.space('shop').tasks.add('refund/2', { input: 1, exclusive: true })).rejects.toMatchObject({
    code: 'arbiter_unfit',
  })
})

test('[AR3] two fleets do not share an arbiter by accident', async () => {
  const { arbiter } = new Storage()
  const ours = await open('ann', arbiter)
  expect(await begin(ours, 'refund/1')).toBeUndefined()
  const theirs = await open('eve', arbiter)
  expect(await begin(theirs, 'refund/1')).toContain(`was first used by node ${ours.id}, which this node does not know`)
})

test('[AR3] a node with another arbiter than the fleet does no exclusive work', async () => {
  const ours = new Storage()
  const ann = await open('ann', ours.arbiter)
  expect(await begin(ann, 'refund/1')).toBeUndefined()
  const bob = await open('bob', new Storage().arbiter, ['memory:ann'])
  await bob.synced()
  await expect.poll(() => begin(bob, 'refund/2')).toContain('is not the one that this fleet uses')
  expect(await begin(ann, 'refund/3')).toBeUndefined()
})

test('[AR4] an arbiter that has lost its data is used again after somebody has accepted it', async () => {
  const storage = new Storage()
  const ann = await open('ann', storage.arbiter)
  const bob = await open('bob', storage.arbiter, ['memory:ann'])
  expect(await begin(ann, 'refund/1')).toBeUndefined()
  await bob.synced()
  storage.rows.clear()
  await expect.poll(() => begin(ann, 'refund/2')).toContain('has lost its data')
  await bob.exclusive.arbiter?.accept(false)
  await expect.poll(() => begin(ann, 'refund/3')).toBeUndefined()
  await expect.poll(() => begin(bob, 'refund/4')).toBeUndefined()
  // The attempt that began under the lost claim goes on under a new one, which is later than all former ones.
  const [attempt] = (await ann.space('shop').tasks.get('refund/1'))?.attempts ?? []
  expect(attempt).toBeDefined()
})

test('[AR4] a node that has not heard of exclusive work yet can accept the arbiter for all', async () => {
  const storage = new Storage()
  const ann = await open('ann', storage.arbiter)
  const bob = await open('bob', storage.arbiter, ['memory:ann'])
  ann.space('shop').counter('orders').incr()
  await bob.synced()
  for (const one of ['memory:ann', 'memory:bob']) network.freeze(one)
  expect(await begin(ann, 'refund/1')).toBeUndefined()
  storage.rows.clear()
  for (const one of ['memory:ann', 'memory:bob']) network.thaw(one)
  await bob.exclusive.arbiter?.accept(false)
  await expect.poll(() => begin(ann, 'refund/2')).toBeUndefined()
  await expect.poll(() => begin(bob, 'refund/3')).toBeUndefined()
})

test('[AR4] an arbiter that was restored from a backup is noticed at a task that it knows less of, and opens again when all members are there', async () => {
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
})

test('[AR7] a write whose answer is lost counts, and a slow arbiter is away', async () => {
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
  expect(await begin(node, 'refund/3')).toContain('the arbiter does not answer')
  expect(node.exclusive.arbiter?.status).toMatchObject({
    state: 'away',
    why: 'the arbiter of this program has not answered for 1 s',
  })
  expect(await node.space('shop').tasks.begin('ordinary/1', { input: 1 })).toBeDefined()
})

test('[AR5] a running fleet moves to another arbiter', async () => {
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
  await ann.exclusive.arbiter?.accept(false)
  expect(await begin(bob, 'refund/2')).toContain('arbiter')
  expect(await begin(ann, 'refund/3')).toBeUndefined()
  switched.bob = next.arbiter
  await expect.poll(() => begin(bob, 'refund/4')).toBeUndefined()
  expect(next.rows.size).toBeGreaterThan(old.rows.size - 2)
})

test('a node of the fleet can be the arbiter, and the others ask it', async () => {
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
  expect(await begin(home, 'refund/1')).toContain('bob works on it')
  network.freeze('memory:home')
  expect(await begin(bob, 'refund/3')).toContain('the arbiter does not answer')
  network.thaw('memory:home')
  await expect.poll(() => begin(bob, 'refund/3')).toBeUndefined()
})

test('a node that is asked without being the arbiter says so', async () => {
  const ann = await openNode({ memory: true, transports: [network.transport({ address: 'memory:ann' })] })
  opened.push(ann)
  const bob = await open('bob', `node:${ann.id}`, ['memory:ann'])
  await ann.space('shop').record('x').set({ a: 1 }).durable
  await bob.synced()
  await begin(bob, 'refund/1')
  await expect
    .poll(() => bob.exclusive.arbiter?.status)
    .toMatchObject({ state: 'away', why: expect.stringContaining('it is not the arbiter: set') as string })
})

test('[AR4] a node that meets others only through a hub can accept the arbiter', async () => {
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
  await Promise.all([ann.synced(), bob.synced()])
  await expect.poll(() => ann.machine.membership.member(bob.id as NodeId)).toBeDefined()
  storage.rows.clear()
  // With the timeout for members stretched to an hour, `accept` only returns if it does not wait for Bob directly.
  const reachTimeoutMs = 10_000
  const { setTimeout: startTimer } = globalThis
  const stretched = (run: (...args: unknown[]) => void, ms?: number, ...args: unknown[]): NodeJS.Timeout =>
    startTimer(run, ms === reachTimeoutMs ? 3_600_000 : ms, ...args)
  {
    using timers = vi.spyOn(globalThis, 'setTimeout').mockImplementation(stretched as typeof setTimeout)
    await ann.exclusive.arbiter?.accept(false)
    expect(timers).toHaveBeenCalledWith(expect.any(Function), reachTimeoutMs)
  }
  expect(await begin(ann, 'refund/2')).toBeUndefined()
  await expect.poll(() => begin(bob, 'refund/3')).toBeUndefined()
})

test('[AR5] without force, a node that is cut off is named, and exclusive work opens when it is back', async () => {
  const [old, next] = [new Storage(), new Storage()]
  let present = old
  const ann = await open('ann', {
    read: (key) => present.arbiter.read(key),
    write: (key, value, version) => present.arbiter.write(key, value, version),
  })
  const bob = await open('bob', old.arbiter, ['memory:ann'])
  expect(await begin(ann, 'refund/1')).toBeUndefined()
  await bob.synced()
  for (const one of ['memory:ann', 'memory:bob']) network.freeze(one)
  present = next
  // Bob still reaches the former arbiter.
  await expect(ann.exclusive.arbiter?.accept(false)).rejects.toThrow('may use the former arbiter')
  expect(await begin(ann, 'refund/2')).toContain('may use the former arbiter')
  expect(await begin(bob, 'refund/2')).toBeUndefined()
  for (const one of ['memory:ann', 'memory:bob']) network.thaw(one)
  await expect.poll(() => ann.status().arbiter?.state, { timeout: 30_000 }).toBe('up')
  expect(await begin(ann, 'refund/2')).toContain('works on it')
}, 120_000)
