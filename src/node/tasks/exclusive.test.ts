/** Tasks that only one side of a cut may do: two nodes with one arbiter. The network can be cut, and so can the way of each to the arbiter. */
import type { Stored } from '../../tasks/fleet-arbiter.ts'
import { expect, onTestFinished, test } from 'vitest'
import { openWorld } from '../../../packages/world/index.ts'
import { memoryArbiter } from '../../../test/support/node/arbiter/arbiter.test-kit.ts'
import type { Arbiter } from '../arbiter/arbiter.ts'
import { openNode } from '../open/open.ts'
import { MemoryNetwork } from '../../../test/support/transport/memory-transport.test-kit.ts'
import type { SkeinNode } from '../node.ts'

/** One arbiter, and the way of each node to it. */
class Ways {
  readonly objects: Map<string, Stored> = new Map()
  /** The names of nodes that get no answer. */
  readonly cut: Set<string> = new Set()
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
    if (this.cut.has(name)) throw new Error('no answer')
  }
}

interface Pair {
  readonly ann: SkeinNode
  readonly bob: SkeinNode
  readonly arbiter: Ways
  readonly cut: () => void
  readonly heal: () => void
}

/** A test that waits until a node counts as lost takes so long. The others have sessions that outlive a pause of the machine. */
const shortMs = 2_000

async function pair(sessionMs = 60_000): Promise<Pair> {
  const network = new MemoryNetwork()
  const arbiter = new Ways()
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
  const heal = (): void => ['memory:ann', 'memory:bob'].forEach((one) => network.thaw(one))
  onTestFinished(async () => {
    heal()
    await Promise.all([ann.close(), bob.close()])
  })
  return {
    ann,
    bob,
    arbiter,
    cut: () => ['memory:ann', 'memory:bob'].forEach((one) => network.freeze(one)),
    heal,
  }
}

const effect = { input: 1, exclusive: true, effect: {} } as const

function tasksOf(node: SkeinNode) {
  return node.space('shop').tasks
}

test('[TA30] both sides of a cut add a task, and one of them does it', async () => {
  const { ann, bob, cut, heal } = await pair()
  await tasksOf(ann).add('warm/1', { input: 1 })
  await bob.synced()
  cut()
  const begun = await Promise.all([ann, bob].map((node) => tasksOf(node).begin('refund/9', effect)))
  const [owner, other] = begun[0] === undefined ? [bob, ann] : [ann, bob]
  const taken = begun.find((one) => one !== undefined)
  expect(begun.filter((one) => one !== undefined)).toHaveLength(1)
  // The answer of the arbiter is remembered for a moment only.
  expect(await tasksOf(other).begin('refund/9', effect)).toBeUndefined()
  expect((await tasksOf(other).get('refund/9'))?.says).toContain(`node ${owner.id} has it`)
  await tasksOf(owner).finish('refund/9', taken?.attempt ?? '', { result: 'paid', receipt: 're_1' })
  expect(await tasksOf(other).next(['refund'], { waitMs: 500 })).toBeUndefined()
  heal()
  expect(await tasksOf(other).get('refund/9', { waitMs: 10_000 })).toMatchObject({ state: 'done', receipt: 're_1' })
})

test('[TA31] each side of a cut does the tasks that it took first', async () => {
  const { ann, bob, cut } = await pair()
  await tasksOf(ann).add('warm/1', { input: 1 })
  await bob.synced()
  cut()
  expect(await tasksOf(ann).begin('refund/1', effect)).toBeDefined()
  expect(await tasksOf(bob).begin('refund/2', effect)).toBeDefined()
})

test('[TA32] a node that is cut off from the arbiter begins nothing, and says why', async () => {
  const { ann, arbiter } = await pair()
  arbiter.cut.add('ann')
  expect(await tasksOf(ann).begin('refund/1', effect)).toBeUndefined()
  expect((await tasksOf(ann).get('refund/1'))?.says).toContain('the arbiter does not answer')
  expect(ann.status().arbiter).toMatchObject({ state: 'away', waiting: 1 })
  expect(await tasksOf(ann).begin('other/1', { input: 1 })).toBeDefined()
})

test('[TA32] while the arbiter is silent, a worker gets its ordinary tasks, and few requests are made', async () => {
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

test('[TA33] the owner disappears, and another node treats its attempt as one that may have acted', async () => {
  const { ann, bob, arbiter, cut } = await pair(shortMs)
  const taken = await tasksOf(ann).begin('refund/1', { ...effect, leaseMs: 1_000 })
  await bob.synced()
  cut()
  arbiter.cut.add('ann')
  const { tasks } = bob.space('shop')
  await expect
    .poll(() => tasks.get('refund/1'), { timeout: 50_000 })
    .toMatchObject({
      state: 'asking',
      question: { why: 'unknown' },
    })
  await expect(tasksOf(ann).keep('refund/1', taken?.attempt ?? '')).rejects.toMatchObject({ code: 'stale_fence' })
})

test('[TA29] a node grants a refill and disappears before others know, and nobody grants it again', async () => {
  const { ann, bob, arbiter, cut, heal } = await pair(shortMs)
  const budget = ann.space('shop').budget('tokens')
  const other = bob.space('shop').budget('tokens')
  // It looks each second, and must not grant before the cut.
  arbiter.cut.add('ann')
  await budget.refill({ amount: 100, every: '0 0 1 1 *' }).durable
  await bob.synced()
  cut()
  const grants = ann.space('shop').watch({ prefix: 'tokens@' })
  arbiter.cut.clear()
  // It grants this period and the next one. Some time later it would tell the arbiter that it is done.
  for (let left = 2; left > 0; left--) await grants.next()
  arbiter.cut.add('ann')
  await grants.return()
  expect(budget.get().value.granted).toBe(100)
  const questions = async () => {
    // A program that needs the budget makes its node grant it.
    expect(() => other.spend(1)).toThrow('0 available')
    return (await tasksOf(bob).list({ state: 'asking' })).tasks
  }
  await expect.poll(questions).toHaveLength(2)
  arbiter.cut.clear()
  heal()
  await expect.poll(() => other.get().value.granted).toBe(100)
  await expect.poll(async () => (await tasksOf(bob).list({ state: 'asking' })).tasks).toEqual([])
}, 150_000)

test('[TA34] a worker elsewhere gets a task that nobody works on at its owner', async () => {
  const { ann, bob } = await pair(shortMs)
  const taken = await tasksOf(ann).begin('job/1', { input: 1, exclusive: true })
  await tasksOf(ann).finish('job/1', taken?.attempt ?? '', { error: 'no luck' })
  await bob.synced()
  expect(await tasksOf(bob).next(['job'], { waitMs: 15_000 })).toMatchObject({ id: 'job/1', fence: 2001 })
})

test('[TA34] a node without workers gives away a task that it has taken over', async () => {
  const { ann, bob, arbiter, cut, heal } = await pair(shortMs)
  await tasksOf(ann).begin('job/1', { input: 1, exclusive: true, leaseMs: 3_000 })
  await bob.synced()
  cut()
  arbiter.cut.add('ann')
  await expect.poll(() => tasksOf(bob).get('job/1'), { timeout: 60_000 }).not.toMatchObject({ state: 'running' })
  arbiter.cut.clear()
  heal()
  expect(await tasksOf(ann).next(['job'], { waitMs: 60_000 })).toMatchObject({ id: 'job/1', fence: 3001 })
}, 150_000)

test('[TA35] a task costs two requests', async () => {
  const { ann, arbiter } = await pair()
  const world = openWorld(ann.space('shop'))
  const job = world.task('job', { key: String, exclusive: true, run: (input: number) => input })
  await job(0)
  const before = arbiter.requests
  for (let input = 1; input <= 20; input++) await job(input)
  expect(arbiter.requests - before).toBeLessThanOrEqual(2 * 20 + 2)
})

test('[TA30] an exclusive task that is begun by its id waits for its time, for other tasks, and after an attempt', async () => {
  const { ann } = await pair()
  const tasks = tasksOf(ann)
  expect(await tasks.begin('refund/1', { ...effect, after: ['review/1'] })).toBeUndefined()
  expect(await tasks.begin('refund/2', { ...effect, notBefore: Date.now() + 60_000 })).toBeUndefined()
  const taken = await tasks.begin('refund/3', { ...effect, effect: { findAfterMs: 60_000 } })
  await tasks.finish('refund/3', taken?.attempt ?? '', { laterMs: 60_000, hasLooked: true })
  expect(await tasks.begin('refund/3', { ...effect, effect: { findAfterMs: 60_000 } })).toBeUndefined()
})

test('[TA34] a task that failed keeps no claim', async () => {
  const { ann, arbiter } = await pair()
  const taken = await tasksOf(ann).begin('job/1', { input: 1, exclusive: true })
  await tasksOf(ann).finish('job/1', taken?.attempt ?? '', { error: 'no luck' })
  const claims = (): unknown =>
    [...arbiter.objects].flatMap(([key, { value }]) => (key.startsWith('claim/') ? [JSON.parse(value) as unknown] : []))
  await expect.poll(claims).toMatchObject([{ by: null }])
})

test('[TA36] without an arbiter, an exclusive task is refused', async () => {
  await using node = await openNode({ memory: true })
  await expect(tasksOf(node).add('job/1', { input: 1, exclusive: true })).rejects.toMatchObject({
    code: 'arbiter_missing',
  })
  expect(await tasksOf(node).get('job/1')).toBeUndefined()
})
