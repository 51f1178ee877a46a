/** A refill that is changed, or set by several callers. The tests judge by what callers manage to spend. */
import { expect, test } from 'vitest'
import { cluster } from '../../../packages/testing/cluster/index.ts'
import { memoryArbiter } from '../../../test/support/node/arbiter/arbiter.test-kit.ts'
import { Fleet } from '../../../test/support/node/tasks/clocks.test-kit.ts'
import { MemoryNetwork } from '../../../test/support/transport/memory-transport.test-kit.ts'
import { isBudgetExceeded } from '../../crdt/types/budget/budget.ts'
import type { BudgetHandle } from '../../node/api/embedded-handles.ts'
import type { SkeinNode } from '../../node/node.ts'
import { openMemoryStore } from '../../store/memory-store.ts'
import type { Arbiter } from '../../tasks/driver/arbiter/arbiter-interface.ts'

const every = '0 0 1 1 *'
const [current, next] = ['refunds@2026-01-01T00:00Z', 'refunds@2027-01-01T00:00Z']

const fleetWith = (arbiter?: Arbiter): Fleet =>
  new Fleet('2026-03-31T12:00Z', { network: new MemoryNetwork(), openStore: openMemoryStore, arbiter })

const refunds = (node: SkeinNode, key = 'refunds'): BudgetHandle => node.space('shop').budget(key)

/** Opens two nodes that each hold half of both periods. The first has granted them, unless there is an arbiter. */
async function pair(amount: number, arbiter?: Arbiter) {
  const fleet = fleetWith(arbiter)
  const [ann, bob] = [await fleet.open(), await fleet.open()]
  await refunds(ann).refill({ amount, every }).durable
  await refunds(bob).refund((await refunds(bob).reserve(1, { waitMs: 20_000 })).id).durable
  const holders = () =>
    [ann, bob].flatMap((node) =>
      [current, next].map((key) => Object.keys(refunds(node, key).get().value.rights).length),
    )
  await expect.poll(holders).toEqual([2, 2, 2, 2])
  return { fleet, ann, bob }
}

/** Spends in steps of 10 until the budget refuses, and returns the total. */
async function drain(budget: BudgetHandle, waitMs = 0): Promise<number> {
  for (let total = 0; total < 2_000; total += 10) {
    try {
      await budget.spend(10, { waitMs })
    } catch (error) {
      if (isBudgetExceeded(error)) return total
      throw error
    }
  }
  return Infinity
}

async function applied(...nodes: SkeinNode[]): Promise<void> {
  for (const node of nodes) await node.synced()
  await expect.poll(() => nodes.map((node) => refunds(node).get().value.changePendingUntil).filter(Boolean)).toEqual([])
}

test('[TA29] a lowered amount applies at once, and counts what the period has spent', async () => {
  const { ann } = await pair(1_000)
  await refunds(ann).spend(30, { waitMs: 20_000 })
  refunds(ann).refill({ amount: 100 })
  expect(refunds(ann).get().value).toMatchObject({ available: 70, spendable: 70, refill: { every } })
  expect(() => refunds(ann).spend(71)).toThrow('70 in the whole fleet')
  expect(await drain(refunds(ann), 20_000)).toBe(70)
})

test.each([
  ['without an arbiter', undefined],
  ['with an arbiter', memoryArbiter()],
])('[TA29] a lowered amount holds in a later partition, in this period and the next: %s', async (_how, arbiter) => {
  const { fleet, ann, bob } = await pair(1_000, arbiter)
  await refunds(bob).refill({ amount: 500 }).durable
  await refunds(bob).refill({ amount: 100 }).durable
  await applied(bob, ann)
  fleet.partition()
  for (const key of ['refunds', next])
    expect((await drain(refunds(ann, key))) + (await drain(refunds(bob, key)))).toBeLessThanOrEqual(100)
  fleet.heal()
  await expect.poll(() => refunds(ann, next).get().value).toSatisfy(({ spent, available }) => spent + available === 100)
})

test('[TA29] a node that is away keeps its rights until it returns, and the budget says for how long', async () => {
  const { fleet, ann, bob } = await pair(1_000)
  fleet.partition()
  await refunds(ann).refill({ amount: 100 }).durable
  await refunds(bob).spend(300).durable
  expect(refunds(ann).get().value.changePendingUntil).toBe(Date.parse('2028-01-01T00:00Z'))
  fleet.heal()
  await applied(ann, bob)
  expect(refunds(bob).get().value).toMatchObject({ spent: 300, available: 0, overspent: 0 })
  expect(await drain(refunds(bob), 20_000)).toBe(0)
  expect(refunds(bob, next).get().value.available).toBe(100)
})

test('[TA29] a raise is granted once, also after a lowering, and from both sides of a partition', async () => {
  const { fleet, ann, bob } = await pair(1_000)
  await refunds(ann).refill({ amount: 100 }).durable
  await applied(ann, bob)
  expect(await drain(refunds(bob), 20_000)).toBe(100)
  await ann.synced()
  fleet.partition()
  for (const node of [ann, bob]) await refunds(node).refill({ amount: 300 }).durable
  await expect.poll(() => refunds(ann).get().value.available).toBe(200)
  expect(await drain(refunds(ann))).toBe(200)
  expect(await drain(refunds(bob))).toBe(0)
  expect(refunds(bob).get().value.changePendingUntil).toBeDefined()
  fleet.heal()
  await applied(ann, bob)
  expect(refunds(bob).get().value).toMatchObject({ spent: 300, available: 0 })
})

test("[TA29] an operator's grants and revocations outlast a change, and stopping the refills resets nothing", async () => {
  const ann = await fleetWith().open()
  const budget = refunds(ann)
  await budget.refill({ amount: 1_000, every, timeZone: 'Europe/Berlin' }).durable
  await budget.spend(40, { waitMs: 20_000 })
  await budget.grant(70).durable
  await budget.revoke(20).durable
  await budget.refill({ amount: 100, every }).durable
  await applied(ann)
  expect(budget.get().value).toMatchObject({ available: 110, refill: { timeZone: 'Europe/Berlin' } })
  await budget.refill({ amount: 0 }).durable
  expect(await drain(budget)).toBe(0)
  expect(() => budget.refill({ amount: 200 })).toThrow('every must be a cron expression')
  await budget.refill({ amount: 200, every, timeZone: 'Europe/Berlin' }).durable
  await applied(ann)
  expect(await drain(budget)).toBe(210)
})

test("[TA29] an operator's grant that comes before the period's own adds to it", async () => {
  const ann = await fleetWith().open()
  await ann.space('shop').transact((tx) => {
    tx.budget('refunds').refill({ amount: 1_000, every })
    tx.budget('refunds').grant(70)
  }).durable
  await applied(ann)
  expect(await drain(refunds(ann))).toBe(1_070)
})

test('[TA29] a period that 0.11 has granted follows a changed amount, and is left alone until then', async () => {
  const ann = await fleetWith().open()
  // 0.11 uses a plain grant for a period, as for what an operator adds.
  await ann.space('shop').transact((tx) => {
    tx.budget('refunds').refill({ amount: 1_000, every })
    tx.budget(current).grant(1_050)
  }).durable
  await refunds(ann).refill({ amount: 1_000, every }).durable
  await applied(ann)
  expect(refunds(ann).get().value.available).toBe(1_050)
  await refunds(ann).refill({ amount: 100, every }).durable
  expect(await drain(refunds(ann))).toBe(100)
})

test('[TA29] a host applies an amount that was lowered while it was down', async () => {
  await using fleet = await cluster(2)
  await refunds(fleet.nodes[0]).refill({ amount: 1_000, every }).durable
  await refunds(fleet.nodes[1]).spend(10, { waitMs: 20_000 })
  await fleet.converged()
  await fleet.kill(0)
  await refunds(fleet.nodes[1]).refill({ amount: 100 }).durable
  await fleet.restart(0)
  await applied(fleet.nodes[1], fleet.nodes[0])
  expect(await drain(refunds(fleet.nodes[0]), 20_000)).toBe(90)
  await refunds(fleet.nodes[1]).refill({ amount: 150 }).durable
  await applied(fleet.nodes[1], fleet.nodes[0])
  expect(await drain(refunds(fleet.nodes[1]), 20_000)).toBe(50)
})

test('[TA29] a period that two nodes grant counts once', async () => {
  const fleet = fleetWith()
  const [ann, bob] = [await fleet.open(), await fleet.open()]
  await refunds(ann, 'other').grant(1).durable
  await bob.synced()
  fleet.partition()
  for (const node of [ann, bob]) await refunds(node).refill({ amount: 100, every }).durable
  await expect.poll(() => [ann, bob].map((node) => refunds(node, next).get().value.granted)).toEqual([100, 100])
  fleet.heal()
  await applied(ann, bob)
  expect(await drain(refunds(ann), 20_000)).toBe(100)
  await bob.synced()
  expect(await drain(refunds(bob), 20_000)).toBe(0)
  expect(await Array.fromAsync(ann.conflicts.list())).toEqual([])
})

test('[TA29] a budget refills under a key with an email address, and a key that cannot have periods is refused', async () => {
  const fleet = fleetWith()
  const [ann, bob] = [await fleet.open(), await fleet.open()]
  await refunds(ann, 'tokens/ann@example.com').refill({ amount: 100, every }).durable
  expect(await drain(refunds(bob, 'tokens/ann@example.com'), 10_000)).toBe(100)
  for (const key of [current, 'k'.repeat(500)])
    expect(() => refunds(ann, key).refill({ amount: 1, every })).toThrow('the key of a budget that refills')
})
