/** Workflows, effects and their charges after both sides of a partition have worked on them. */
import { expect, onTestFinished, test, vi } from 'vitest'
import { cluster } from '../../../packages/testing/cluster/index.ts'
import { RejectedError, createWorker } from '../../../packages/worker/index.ts'
import type { SkeinNode } from '../../node/node.ts'

/** After each stall of the host, a partitioned node waits 3 s to catch up. */
const soon = { timeout: 50_000 }

/** Opens two connected nodes that can be partitioned. */
async function fleet() {
  const pair = await cluster(2, { node: (index) => ({ memory: true, agent: index === 0 ? 'ann' : 'bob' }) })
  const { nodes } = pair
  const stop = new AbortController()
  onTestFinished(async () => {
    stop.abort()
    await pair.close()
  })
  // Both sides hold escrow rights.
  for (const node of nodes) {
    await node.synced()
    await node.space('shop').budget('money').grant(100).durable
  }
  for (const node of nodes) await expect.poll(() => moneyOf(node).granted, soon).toBe(200)
  return {
    nodes,
    partition: () => pair.partition([0], [1]),
    heal: () => pair.heal(),
    converged: () => pair.converged({ timeoutMs: soon.timeout }),
    signal: stop.signal,
  }
}

const moneyOf = (node: SkeinNode) => node.space('shop').budget('money').get().value

test(
  '[TA14] a resource that both sides of a partition paid for is charged once after healing',
  { tags: 'nightly' },
  async () => {
    const { nodes, partition, heal, converged } = await fleet()
    const resources = new Set<string>()
    const refunds = nodes.map((node) =>
      createWorker(node.space('shop')).task('refund', {
        key: String,
        run: (_, { idempotencyKey }) => {
          resources.add(idempotencyKey)
          return { id: 're_1' }
        },
        once: { receipt: ({ id }) => id, idempotencyWindowMs: 86_400_000 },
        spend: () => ({ budget: 'money', amount: 10 }),
      }),
    )
    await partition()
    await Promise.all(refunds.map((refund) => refund('1')))
    expect(nodes.map((node) => moneyOf(node).spent)).toEqual([10, 10])
    await heal()
    const paid = () => nodes.map((node) => [moneyOf(node).spent, moneyOf(node).held, moneyOf(node).available])
    const chargedOnce = nodes.map(() => [10, 0, 190])
    // Each side also shows one charge before it has the other's charge, or a second refund.
    await converged()
    await expect.poll(paid, soon).toEqual(chargedOnce)
    await converged()
    expect(paid()).toEqual(chargedOnce)
    expect(resources.size).toBe(1)
  },
)

test.each([
  ['is running on the other leaves no resources', 'hangs'],
  ['is done on the other is escalated', 'ends'],
])('[WF8] a workflow that is cancelled on one side of a partition and %s', { tags: 'nightly' }, async (_, other) => {
  const { nodes, partition, heal, signal } = await fleet()
  const labels = new Set<string>()
  const removed = Promise.withResolvers<void>()
  const flows = nodes.map((node, at) => {
    const worker = createWorker(node.space('shop'))
    const label = worker.task('label', {
      key: (order: string) => order,
      run: async (order) => {
        // The second side creates the label after the first has removed it.
        if (at === 1) await removed.promise
        labels.add(order)
        return { id: order }
      },
      once: { receipt: ({ id }) => id, idempotencyWindowMs: Infinity },
      undo: {
        run: ({ receipt = '' }) => {
          labels.delete(receipt)
          removed.resolve()
        },
        repeat: true,
      },
      spend: () => ({ budget: 'money', amount: 10 }),
    })
    const flow = worker.task('flow', {
      key: (order: string) => order,
      run: async (order, attempt) => {
        await attempt.do(label, order)
        if (at === 0) throw new RejectedError('the goods never came back')
        if (other === 'hangs') await new Promise(() => undefined)
      },
    })
    worker.work({ signal }).catch(() => undefined)
    return flow
  })
  await partition()
  for (const flow of flows) await flow.add('o-1')
  const stateOf = (node: SkeinNode, id: string) => async () => (await node.space('shop').tasks.get(id))?.state
  const [here, there] = nodes as [SkeinNode, SkeinNode]
  await expect.poll(stateOf(here, 'label/o-1'), soon).toBe('cancelled')
  await expect.poll(stateOf(there, 'label/o-1'), soon).toBe('done')
  if (other === 'ends') await expect.poll(stateOf(there, 'flow/o-1'), soon).toBe('done')
  await heal()
  if (other === 'ends') {
    for (const node of nodes) await expect.poll(stateOf(node, 'flow/o-1'), soon).toBe('escalated')
    // The label may be compensated before it is known that the workflow was done. Either way, the record, the provider
    // and the budget must agree.
    const doneHere = async () => Number((await stateOf(here, 'label/o-1')()) === 'done')
    const agree = async () => 10 * (await doneHere()) === moneyOf(here).spent && labels.size === (await doneHere())
    await expect.poll(agree, soon).toBe(true)
    await here.space('shop').tasks.decide('flow/o-1', 'undo')
  }
  for (const node of nodes) {
    await expect.poll(stateOf(node, 'flow/o-1'), soon).toBe('cancelled')
    await expect.poll(stateOf(node, 'label/o-1'), soon).toBe('cancelled')
  }
  await expect.poll(() => [...labels], soon).toEqual([])
  for (const node of nodes) {
    await expect.poll(() => [moneyOf(node).spent, moneyOf(node).held], soon).toEqual([0, 0])
  }
})

test('[TA14] a task is charged even if its reservation was refunded on the other side of a partition', async () => {
  const { nodes, partition, heal } = await fleet()
  const [here, there] = nodes as [SkeinNode, SkeinNode]
  const [tasks, others] = [here.space('shop').tasks, there.space('shop').tasks]
  const spend = { budget: 'money', amount: 10 }
  await tasks.add('pay/1', { input: 1, effect: { idempotencyWindowMs: 86_400_000 }, spend })
  const first = await tasks.next(['pay'], { waitMs: 20_000 })
  await tasks.finish('pay/1', first?.attempt ?? '', { error: 'refused', isRejected: true })
  await expect.poll(async () => (await others.get('pay/1'))?.attempts[0]?.end, soon).toBe('failed')
  await partition()
  await tasks.decide('pay/1', 'drop')
  expect(moneyOf(here).held).toBe(0)
  const second = await others.next(['pay'], { waitMs: 10_000 })
  await others.finish('pay/1', second?.attempt ?? '', { result: 1, receipt: 're_1' })
  expect(moneyOf(there)).toMatchObject({ held: 10, spent: 0 })
  await heal()
  for (const node of nodes) {
    await expect.poll(() => [moneyOf(node).held, moneyOf(node).spent], soon).toEqual([0, 10])
  }
})

test(
  'an effect with a short lease does not lose its attempt while it waits for a crashed node',
  { tags: 'nightly' },
  async () => {
    const { nodes, partition } = await fleet()
    const [node] = nodes as [SkeinNode, SkeinNode]
    await node.space('shop').budget('money').grant(1).reached({ peers: 1 })
    const pay = createWorker(node.space('shop')).task('pay', {
      key: String,
      leaseMs: 8_000,
      run: (_, { fence }) => ({ id: `attempt ${fence}` }),
      once: { receipt: ({ id }) => id },
    })
    await partition()
    const waits = vi.spyOn(node.fleet, 'reached')
    expect(await pay('1')).toMatchObject({ receipt: 'attempt 1' })
    // A second wait may be equally long, which leaves half of the lease. With a longer lease, the wait would be 3 s.
    expect(waits).toHaveBeenCalledOnce()
    expect(waits.mock.calls[0]?.[2]?.timeoutMs).toBeLessThanOrEqual(2_000)
  },
)

test(
  'a worker that sees its attempt in the record can end it before a partitioned node has confirmed it',
  { tags: 'nightly' },
  async () => {
    const { nodes, partition } = await fleet()
    const { tasks } = (nodes[0] as SkeinNode).space('shop')
    await tasks.add('mail/1', { input: 1, effect: {} })
    await partition()
    const taking = tasks.next(['mail'])
    await expect.poll(async () => (await tasks.get('mail/1'))?.state, soon).toBe('running')
    const attempt = (await tasks.get('mail/1'))?.attempts[0]?.attempt ?? ''
    await tasks.finish('mail/1', attempt, { result: 1, receipt: 'm_1' })
    await taking
    expect((await tasks.get('mail/1'))?.state).toBe('done')
  },
)

test(
  '[TA3] if two nodes start an effect concurrently, one yields because the other may have acted',
  { tags: 'nightly' },
  async () => {
    const { nodes, partition, heal } = await fleet()
    const space = (nodes[0] as SkeinNode).space('shop')
    // The node has now caught up, and need not wait for that during the partition.
    expect(await space.tasks.next(['mail'])).toBeUndefined()
    await space.tasks.add('mail/1', { input: 1, effect: {} })
    const state = async () => (await space.tasks.get('mail/1'))?.state
    await partition()
    const taking = space.tasks.next(['mail'])
    await expect.poll(state, soon).toBe('running')
    // The other node started before it knew of this attempt, which sorts last.
    const start = [{ by: 'bob', at: Date.now(), leaseMs: 60_000 }]
    space
      .as({ allowReserved: true })
      .record('.skein/task/mail/1')
      .set({ attempts: { '1-a': { start } } })
    await heal()
    expect(await taking).toBeUndefined()
    expect(await state()).toBe('running')
  },
)
