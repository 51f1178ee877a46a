/** Exclusive tasks on two nodes with one arbiter. The nodes can be partitioned from each other and from the arbiter. */
import type { ArbiterObject } from '../exclusive/arbiter-identity.ts'
import { expect, onTestFinished, test } from 'vitest'
import { createWorker } from '../../../packages/worker/index.ts'
import { memoryArbiter } from '../../../test/support/node/arbiter/arbiter.test-kit.ts'
import type { Arbiter } from './arbiter/arbiter-interface.ts'
import { openNode } from '../../open/open.ts'
import { MemoryNetwork } from '../../../test/support/transport/memory-transport.test-kit.ts'
import type { SkeinNode } from '../../node/node.ts'

/** One arbiter, with a separate connection for each node. */
class ArbiterLinks {
  readonly objects: Map<string, ArbiterObject> = new Map()
  /** The names of the nodes whose requests fail. */
  readonly partition: Set<string> = new Set()
  isSilent = false
  requests = 0
  readonly #arbiter = memoryArbiter(() => this.objects)

  for(name: string): Arbiter {
    return {
      read: async (key) => this.#ask(name).then(() => this.#arbiter.read(key)),
      write: async (key, value, version) => this.#ask(name).then(() => this.#arbiter.write(key, value, version)),
    }
  }

  async #ask(name: string): Promise<void> {
    this.requests++
    if (this.isSilent) await new Promise(() => undefined)
    if (this.partition.has(name)) throw new Error('no answer')
  }
}

interface Pair {
  readonly ann: SkeinNode
  readonly bob: SkeinNode
  readonly arbiter: ArbiterLinks
  readonly partition: () => void
  readonly heal: () => void
}

/**
 * The session timeout in tests that wait for a session to expire. Other tests use sessions that outlast a host stall.
 */
const shortMs = 2_000

async function pair(sessionMs = 60_000): Promise<Pair> {
  const network = new MemoryNetwork()
  const arbiter = new ArbiterLinks()
  const open = (name: string, join: string[]): Promise<SkeinNode> =>
    openNode({
      memory: true,
      agent: name,
      join,
      transports: [network.transport({ address: `memory:${name}` })],
      arbiter: arbiter.for(name),
      arbiterSessionMs: sessionMs,
    })
  const ann = await open('ann', [])
  const bob = await open('bob', ['memory:ann'])
  const heal = (): void => ['memory:ann', 'memory:bob'].forEach((item) => network.thaw(item))
  onTestFinished(async () => {
    heal()
    await bob.close()
    await ann.close()
  })
  return {
    ann,
    bob,
    arbiter,
    partition: () => ['memory:ann', 'memory:bob'].forEach((item) => network.freeze(item)),
    heal,
  }
}

const effect = { input: 1, exclusive: true, effect: {} } as const

function tasksOf(node: SkeinNode) {
  return node.space('shop').tasks
}

test('[TA30] both sides of a partition add a task, and only one runs it', { tags: 'nightly' }, async () => {
  const { ann, bob, partition, heal } = await pair()
  await tasksOf(ann).add('warm/1', { input: 1 })
  await bob.synced()
  partition()
  const begun = await Promise.all([ann, bob].map((node) => tasksOf(node).begin('refund/9', effect)))
  const [owner, other] = begun[0] === undefined ? [bob, ann] : [ann, bob]
  const taken = begun.find((item) => item !== undefined)
  expect(begun.filter((item) => item !== undefined)).toHaveLength(1)
  // The arbiter's response is cached only briefly.
  expect(await tasksOf(other).begin('refund/9', effect)).toBeUndefined()
  expect((await tasksOf(other).get('refund/9'))?.summary).toContain(`node ${owner.id} holds the lock`)
  await tasksOf(owner).finish('refund/9', taken?.attempt ?? '', { result: 'paid', receipt: 're_1' })
  expect(await tasksOf(other).next(['refund'], { waitMs: 500 })).toBeUndefined()
  heal()
  expect(await tasksOf(other).get('refund/9', { waitMs: 10_000 })).toMatchObject({ state: 'done', receipt: 're_1' })
})

test('[TA31] each side of a partition runs the tasks that it locked first', { tags: 'nightly' }, async () => {
  const { ann, bob, partition } = await pair()
  await tasksOf(ann).add('warm/1', { input: 1 })
  await bob.synced()
  partition()
  expect(await tasksOf(ann).begin('refund/1', effect)).toBeDefined()
  expect(await tasksOf(bob).begin('refund/2', effect)).toBeDefined()
})

test('[TA32] a node that cannot reach the arbiter starts no exclusive task, and reports why', async () => {
  const { ann, arbiter } = await pair()
  arbiter.partition.add('ann')
  expect(await tasksOf(ann).begin('refund/1', effect)).toBeUndefined()
  expect((await tasksOf(ann).get('refund/1'))?.summary).toContain('the arbiter is unreachable')
  expect(ann.status().arbiter).toMatchObject({ state: 'unreachable', waiting: 1 })
  expect(await tasksOf(ann).begin('other/1', { input: 1 })).toBeDefined()
})

test('[TA32] while the arbiter is unresponsive, a worker still gets ordinary tasks, and the node sends few requests', async () => {
  const { ann, arbiter } = await pair(shortMs)
  const tasks = tasksOf(ann)
  await Promise.all(Array.from({ length: 30 }, (_, at) => tasks.add(`refund/${at}`, { ...effect, priority: 0 })))
  await tasks.add('report/1', { input: 1 })
  arbiter.isSilent = true
  const before = arbiter.requests
  expect(await tasks.next(['refund', 'report'], { waitMs: 10_000 })).toMatchObject({ id: 'report/1' })
  expect(arbiter.requests - before).toBeLessThan(10)
  arbiter.isSilent = false
  expect(await tasks.next(['refund'], { waitMs: 15_000 })).toBeDefined()
})

test(
  '[TA33] when the lock holder disappears, another node treats the outcome of its attempt as unknown',
  { tags: 'nightly' },
  async () => {
    const { ann, bob, arbiter, partition } = await pair(shortMs)
    const taken = await tasksOf(ann).begin('refund/1', { ...effect, leaseMs: 1_000 })
    await bob.synced()
    partition()
    arbiter.partition.add('ann')
    const { tasks } = bob.space('shop')
    await expect
      .poll(() => tasks.get('refund/1'), { timeout: 50_000 })
      .toMatchObject({
        state: 'escalated',
        escalation: { reason: 'unknown' },
      })
    await expect(tasksOf(ann).heartbeat('refund/1', taken?.attempt ?? '')).rejects.toMatchObject({
      code: 'stale_fence',
    })
  },
)

test(
  '[TA29] a refill is not granted twice if the granting node disappears before it has replicated the grant',
  { tags: 'nightly' },
  async () => {
    const { ann, bob, arbiter, partition, heal } = await pair(shortMs)
    const budget = ann.space('shop').budget('tokens')
    const other = bob.space('shop').budget('tokens')
    // The node checks every second, and must not grant before the partition.
    arbiter.partition.add('ann')
    await budget.refill({ amount: 100, every: '0 0 1 1 *' }).durable
    await bob.synced()
    partition()
    const grants = ann.space('shop').watch({ prefix: 'tokens@' })
    arbiter.partition.clear()
    // The node grants this period and the next. It would release the lock at the arbiter some time later.
    for (let left = 2; left > 0; left--) await grants.next()
    arbiter.partition.add('ann')
    await grants.return()
    expect(budget.get().value.granted).toBe(100)
    const escalations = async () => {
      // Trying to spend from the budget makes the node attempt the refill.
      expect(() => other.spend(1)).toThrow('0 available')
      return (await tasksOf(bob).list({ state: 'escalated' })).tasks
    }
    await expect.poll(escalations).toHaveLength(2)
    arbiter.partition.clear()
    heal()
    await expect.poll(() => other.get().value.granted).toBe(100)
    await expect.poll(async () => (await tasksOf(bob).list({ state: 'escalated' })).tasks).toEqual([])
  },
)

test('[TA34] a worker on another node gets a task that is idle at its last holder', { tags: 'nightly' }, async () => {
  const { ann, bob } = await pair(shortMs)
  const taken = await tasksOf(ann).begin('job/1', { input: 1, exclusive: true })
  await tasksOf(ann).finish('job/1', taken?.attempt ?? '', { error: 'no luck' })
  await bob.synced()
  expect(await tasksOf(bob).next(['job'], { waitMs: 15_000 })).toMatchObject({ id: 'job/1', fence: 2001 })
})

test('[TA34] a node without workers releases a lock that it has taken over', { tags: 'nightly' }, async () => {
  const { ann, bob, arbiter, partition, heal } = await pair(shortMs)
  await tasksOf(ann).begin('job/1', { input: 1, exclusive: true, leaseMs: 3_000 })
  await bob.synced()
  partition()
  arbiter.partition.add('ann')
  await expect.poll(() => tasksOf(bob).get('job/1'), { timeout: 60_000 }).not.toMatchObject({ state: 'running' })
  arbiter.partition.clear()
  heal()
  expect(await tasksOf(ann).next(['job'], { waitMs: 60_000 })).toMatchObject({ id: 'job/1', fence: 3001 })
})

test('[TA35] a task costs two arbiter requests', async () => {
  const { ann, arbiter } = await pair()
  const worker = createWorker(ann.space('shop'))
  const job = worker.task('job', { key: String, exclusive: true, run: (input: number) => input })
  await job(0)
  const before = arbiter.requests
  for (let input = 1; input <= 20; input++) await job(input)
  expect(arbiter.requests - before).toBeLessThanOrEqual(2 * 20 + 2)
})

test('[TA30] an exclusive task that is begun by id respects `notBefore`, dependencies and postponement', async () => {
  const { ann } = await pair()
  const tasks = tasksOf(ann)
  expect(await tasks.begin('refund/1', { ...effect, after: ['review/1'] })).toBeUndefined()
  expect(await tasks.begin('refund/2', { ...effect, notBefore: Date.now() + 60_000 })).toBeUndefined()
  const taken = await tasks.begin('refund/3', { ...effect, effect: { visibilityDelayMs: 60_000 } })
  await tasks.finish('refund/3', taken?.attempt ?? '', { laterMs: 60_000, wasNotFound: true })
  expect(await tasks.begin('refund/3', { ...effect, effect: { visibilityDelayMs: 60_000 } })).toBeUndefined()
})

test('[TA34] the lock is released after a failed attempt', async () => {
  const { ann, arbiter } = await pair()
  const taken = await tasksOf(ann).begin('job/1', { input: 1, exclusive: true })
  await tasksOf(ann).finish('job/1', taken?.attempt ?? '', { error: 'no luck' })
  const locks = (): unknown =>
    [...arbiter.objects].flatMap(([key, { value }]) => (key.startsWith('claim/') ? [JSON.parse(value) as unknown] : []))
  await expect.poll(locks).toMatchObject([{ by: null }])
})

test('[TA36] without an arbiter, an exclusive task is rejected', async () => {
  await using node = await openNode({ memory: true })
  await expect(tasksOf(node).add('job/1', { input: 1, exclusive: true })).rejects.toMatchObject({
    code: 'misconfigured',
  })
  expect(await tasksOf(node).get('job/1')).toBeUndefined()
})
