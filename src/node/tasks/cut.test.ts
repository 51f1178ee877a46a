/** Workflows, effects and their money after both sides of a cut network have worked on them. */
import { setTimeout as sleep } from 'node:timers/promises'
import { expect, onTestFinished, test, vi } from 'vitest'
import { openNode } from '../open/open.ts'
import { MemoryNetwork } from '../../../test/support/transport/memory-transport.test-kit.ts'
import { NotDone, openWorld } from '../../../packages/world/index.ts'
import type { SkeinNode } from '../node.ts'

const addresses = ['memory:a', 'memory:b']
/** After each pause of the machine, a node that is cut off waits 3 s for news. */
const soon = { timeout: 50_000 }

/** Two nodes that know each other. The network between them can be cut. */
async function fleet() {
  const network = new MemoryNetwork()
  const open = (address: string, agent: string) =>
    openNode({ memory: true, agent, transports: [network.transport({ address })], join: addresses })
  const nodes = await Promise.all([open('memory:a', 'ann'), open('memory:b', 'bob')])
  const stop = new AbortController()
  onTestFinished(async () => {
    stop.abort()
    await Promise.all(nodes.map((node) => node.close()))
  })
  // Both sides have rights.
  for (const node of nodes) {
    await node.synced()
    await node.space('shop').budget('money').grant(100).durable
  }
  for (const node of nodes) await expect.poll(() => moneyOf(node).granted, soon).toBe(200)
  const cut = (): void => addresses.forEach((address) => network.freeze(address))
  const heal = (): void => addresses.forEach((address) => network.thaw(address))
  return { nodes, cut, heal, signal: stop.signal }
}

const moneyOf = (node: SkeinNode) => node.space('shop').budget('money').get().value

test('[TA14] a thing that both sides of a cut have paid for costs its amount once when they meet', async () => {
  const { nodes, cut, heal } = await fleet()
  const things = new Set<string>()
  const refunds = nodes.map((node) =>
    openWorld(node.space('shop')).task('refund', {
      key: String,
      run: (_, { idempotencyKey }) => {
        things.add(idempotencyKey)
        return { id: 're_1' }
      },
      once: { receipt: ({ id }) => id, keyForMs: 86_400_000 },
      spend: () => ({ budget: 'money', amount: 10 }),
    }),
  )
  cut()
  await Promise.all(refunds.map((refund) => refund('1')))
  expect(nodes.map((node) => moneyOf(node).spent)).toEqual([10, 10])
  heal()
  const paid = () => nodes.map((node) => [moneyOf(node).spent, moneyOf(node).held, moneyOf(node).available])
  await sleep(500)
  await expect.poll(paid, soon).toEqual([
    [10, 0, 190],
    [10, 0, 190],
  ])
  expect(things.size).toBe(1)
})

test.each([
  ['is under way on the other leaves nothing', 'hangs'],
  ['is done on the other asks', 'ends'],
])('[WF8] a workflow that is dropped on one side of a cut and %s', async (_, other) => {
  const { nodes, cut, heal, signal } = await fleet()
  const labels = new Set<string>()
  const removed = Promise.withResolvers<void>()
  const flows = nodes.map((node, at) => {
    const world = openWorld(node.space('shop'))
    const label = world.task('label', {
      key: (order: string) => order,
      run: async (order) => {
        // The second side makes it after the first one has removed it.
        if (at === 1) await removed.promise
        labels.add(order)
        return { id: order }
      },
      once: { receipt: ({ id }) => id, keyForMs: Infinity },
      undo: {
        run: ({ receipt = '' }) => {
          labels.delete(receipt)
          removed.resolve()
        },
        repeat: true,
      },
      spend: () => ({ budget: 'money', amount: 10 }),
    })
    const flow = world.task('flow', {
      key: (order: string) => order,
      run: async (order, attempt) => {
        await attempt.do(label, order)
        if (at === 0) throw new NotDone('the goods never came back')
        if (other === 'hangs') await new Promise(() => undefined)
      },
    })
    world.work({ signal }).catch(() => undefined)
    return flow
  })
  cut()
  for (const flow of flows) await flow.add('o-1')
  const stateOf = (node: SkeinNode, id: string) => async () => (await node.space('shop').tasks.get(id))?.state
  const [here, there] = nodes as [SkeinNode, SkeinNode]
  await expect.poll(stateOf(here, 'label/o-1'), soon).toBe('dropped')
  await expect.poll(stateOf(there, 'label/o-1'), soon).toBe('done')
  if (other === 'ends') await expect.poll(stateOf(there, 'flow/o-1'), soon).toBe('done')
  heal()
  if (other === 'ends') {
    for (const node of nodes) await expect.poll(stateOf(node, 'flow/o-1'), soon).toBe('asking')
    // The label may be taken back before it is known that the workflow was done. The record, the provider and the budget agree.
    const doneHere = async () => Number((await stateOf(here, 'label/o-1')()) === 'done')
    const agree = async () => 10 * (await doneHere()) === moneyOf(here).spent && labels.size === (await doneHere())
    await expect.poll(agree, soon).toBe(true)
    await here.space('shop').tasks.answer('flow/o-1', 'undo')
  }
  for (const node of nodes) {
    await expect.poll(stateOf(node, 'flow/o-1'), soon).toBe('dropped')
    await expect.poll(stateOf(node, 'label/o-1'), soon).toBe('dropped')
  }
  await expect.poll(() => [...labels], soon).toEqual([])
  for (const node of nodes) {
    await expect.poll(() => [moneyOf(node).spent, moneyOf(node).held], soon).toEqual([0, 0])
  }
})

test('[TA14] a task whose reservation was given back on the other side of a cut is paid for all the same', async () => {
  const { nodes, cut, heal } = await fleet()
  const [here, there] = nodes as [SkeinNode, SkeinNode]
  const [tasks, others] = [here.space('shop').tasks, there.space('shop').tasks]
  const spend = { budget: 'money', amount: 10 }
  await tasks.add('pay/1', { input: 1, effect: { keyForMs: 86_400_000 }, spend })
  const first = await tasks.next(['pay'], { waitMs: 20_000 })
  await tasks.finish('pay/1', first?.attempt ?? '', { error: 'refused', isNotDone: true })
  await expect.poll(async () => (await others.get('pay/1'))?.attempts[0]?.end, soon).toBe('failed')
  cut()
  await tasks.answer('pay/1', 'drop')
  expect(moneyOf(here).held).toBe(0)
  const second = await others.next(['pay'], { waitMs: 10_000 })
  await others.finish('pay/1', second?.attempt ?? '', { result: 1, receipt: 're_1' })
  expect(moneyOf(there)).toMatchObject({ held: 10, spent: 0 })
  heal()
  for (const node of nodes) {
    await expect.poll(() => [moneyOf(node).held, moneyOf(node).spent], soon).toEqual([0, 10])
  }
})

test('an effect with a short lease does not lose its attempt while it waits for a node that has crashed', async () => {
  const { nodes, cut } = await fleet()
  const [node] = nodes as [SkeinNode, SkeinNode]
  await node.space('shop').budget('money').grant(1).reached({ peers: 1 })
  const pay = openWorld(node.space('shop')).task('pay', {
    key: String,
    leaseMs: 8_000,
    run: (_, { fence }) => ({ id: `attempt ${fence}` }),
    once: { receipt: ({ id }) => id },
  })
  cut()
  const waits = vi.spyOn(node.fleet, 'reached')
  expect(await pay('1')).toMatchObject({ receipt: 'attempt 1' })
  // A second wait may be as long, so half of the lease is left. With a longer lease it would be 3 s.
  expect(waits).toHaveBeenCalledOnce()
  expect(waits.mock.calls[0]?.[2]?.timeoutMs).toBeLessThanOrEqual(2_000)
})

test('a worker that sees its attempt in the record can end it before a node that is cut off has confirmed it', async () => {
  const { nodes, cut } = await fleet()
  const { tasks } = (nodes[0] as SkeinNode).space('shop')
  await tasks.add('mail/1', { input: 1, effect: {} })
  cut()
  const taking = tasks.next(['mail'])
  await expect.poll(async () => (await tasks.get('mail/1'))?.state, soon).toBe('running')
  const attempt = (await tasks.get('mail/1'))?.attempts[0]?.attempt ?? ''
  await tasks.finish('mail/1', attempt, { result: 1, receipt: 'm_1' })
  await taking
  expect((await tasks.get('mail/1'))?.state).toBe('done')
})

test('[TA3] of two nodes that begin an effect at the same moment, one waits to see whether the other has acted', async () => {
  const { nodes, cut, heal } = await fleet()
  const space = (nodes[0] as SkeinNode).space('shop')
  // The node has news, and need not wait for it during the cut.
  expect(await space.tasks.next(['mail'])).toBeUndefined()
  await space.tasks.add('mail/1', { input: 1, effect: {} })
  const state = async () => (await space.tasks.get('mail/1'))?.state
  cut()
  const taking = space.tasks.next(['mail'])
  await expect.poll(state, soon).toBe('running')
  // The other node began before it knew of this attempt, which is the last one in order.
  const start = [{ by: 'bob', at: Date.now(), leaseMs: 60_000, patient: true }]
  space.record('task/mail/1').set({ attempts: { '1-a': { start } } })
  heal()
  expect(await taking).toBeUndefined()
  expect(await state()).toBe('running')
})
