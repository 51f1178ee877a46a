/** One reconciler that is defined on two nodes, which observe the same drift on both sides of a partition. */
import { expect, test } from 'vitest'
import { cluster } from '../../testing/index.ts'
import { createWorker, type ObservedResource, type ResourceAdapter } from '../index.ts'
import { nextMillisecond } from '../../../test/support/next-millisecond.ts'

const soon = { timeout: 60_000 }
const repair = 'machine:repair/acme/missing/cloud/1'

/** With `honoursKeys`, the provider creates only one machine for each idempotency key. */
async function setUp({ honoursKeys = true, beforeCreate = async (): Promise<unknown> => undefined } = {}) {
  const fleet = await cluster(2)
  const machines = new Map<string, ObservedResource>()
  const cloud: ResourceAdapter = {
    visibilityDelayMs: 0,
    async *list() {
      yield* machines.values()
    },
    async create(desiredId, fields, { idempotencyKey }) {
      await beforeCreate()
      const id = honoursKeys ? idempotencyKey : `m-${machines.size}`
      const machine = machines.get(id) ?? { id, desiredId, fields }
      machines.set(id, machine)
      return machine
    },
  }
  const stop = new AbortController()
  const working: Promise<void>[] = []
  const sides = fleet.nodes.map((node) => {
    const space = node.space('cloud')
    const worker = createWorker(space)
    const reconciler = worker.reconciler('machine', { adapters: { cloud }, repair: ['missing'], graceMs: 0 })
    return { space, worker, reconciler }
  })
  const [a, b] = sides as [(typeof sides)[0], (typeof sides)[0]]
  await a.space.record('want/machine/acme').set({ size: 'large' }).durable
  await fleet.converged()
  await fleet.partition([0], [1])
  return {
    a,
    b,
    machines,
    async addRepairs(): Promise<void> {
      for (const { reconciler } of sides) {
        await reconciler.apply(await reconciler.plan())
        await nextMillisecond() // so that the observations have different times
      }
    },
    work: (): void => void working.push(...sides.map(({ worker }) => worker.work({ signal: stop.signal }))),
    async heal(): Promise<void> {
      await fleet.heal()
      await fleet.converged()
    },
    escalated: async () => (await a.space.tasks.list({ state: 'escalated' })).tasks.map(({ id }) => id),
    async [Symbol.asyncDispose]() {
      stop.abort()
      await Promise.all(working)
      await fleet[Symbol.asyncDispose]()
    },
  }
}

/** Returns a function that resolves once it has been called twice. */
function meeting(): () => Promise<void> {
  const { promise, resolve } = Promise.withResolvers<void>()
  let arrived = 0
  return () => (++arrived >= 2 && resolve(), promise)
}

test.concurrent.for(['large', 'small'])(
  '[DR17] a repair that both sides request is made without an operator, if one side wants the size %s',
  async (size, { expect }) => {
    await using it = await setUp()
    await it.b.space.record('want/machine/acme').set({ size }).durable
    await it.addRepairs()
    await it.heal()
    expect(await it.escalated()).toEqual([])
    it.work()
    await expect.poll(() => [...it.machines.values()], soon).toMatchObject([{ fields: { size } }])
    expect(await it.escalated()).toEqual([])
  },
)

test.concurrent('[DR17] a repair that both sides make is not escalated', { tags: 'nightly' }, async ({ expect }) => {
  await using it = await setUp({ beforeCreate: meeting() })
  await it.addRepairs()
  it.work()
  for (const { space } of [it.a, it.b])
    await expect.poll(async () => (await space.tasks.get(repair))?.state, soon).toBe('done')
  await it.heal()
  expect([it.machines.size, await it.escalated()]).toEqual([1, []])
})

test(
  '[DR17] a resource that both sides create is escalated as drift of the class duplicate',
  { tags: 'nightly' },
  async () => {
    await using it = await setUp({ honoursKeys: false, beforeCreate: meeting() })
    await it.addRepairs()
    it.work()
    await expect.poll(() => it.machines.size, soon).toBe(2)
    await it.heal()
    const classes = async () => [...new Set((await it.escalated()).map((id) => id.split('/')[2]))]
    await expect.poll(classes, soon).toEqual(['duplicate'])
  },
)
