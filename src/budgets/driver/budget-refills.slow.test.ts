import { setTimeout as sleep } from 'node:timers/promises'
import { expect, test, vi } from 'vitest'
import type { TypeOperation } from '../../crdt/crdt-type-interface.ts'
import { budget } from '../../crdt/types/budget/budget.ts'
import type { SkeinNode } from '../../node/node.ts'
import type { Space } from '../../replica/space.ts'
import { openMemoryStore } from '../../store/memory-store.ts'
import { MemoryNetwork } from '../../../test/support/transport/memory-transport.test-kit.ts'
import { memoryArbiter } from '../../../test/support/node/arbiter/arbiter.test-kit.ts'
import type { Arbiter } from '../../tasks/driver/arbiter/arbiter-interface.ts'
import { Fleet } from '../../../test/support/node/tasks/clocks.test-kit.ts'

const fleetAt = (start: string, arbiter?: Arbiter) =>
  new Fleet(start, { network: new MemoryNetwork(), openStore: openMemoryStore, arbiter })

const monthly = { amount: 100, every: '0 0 1 * *', timeZone: 'Europe/Berlin' }
const march = 'refunds@2026-02-28T23:00Z'
const april = 'refunds@2026-03-31T22:00Z'
const may = 'refunds@2026-04-30T22:00Z'

/** Waits until the node has checked its only budget for a due refill. A check has ended when the next one begins. */
async function refillChecked(node: SkeinNode): Promise<void> {
  using enter = vi.spyOn(node.scheduler, 'enter')
  await expect.poll(() => enter.mock.calls.filter(([caller]) => caller === 'refills').length).toBeGreaterThan(1)
}

const cases = [
  ['without an arbiter, one designated node grants', undefined],
  ['with an arbiter, any node grants exactly once', memoryArbiter()],
] as const

test.each(cases)(
  '[TA29] both sides of a partition have their share of the next period: %s',
  { tags: 'nightly' },
  async (_how, arbiter) => {
    const fleet = fleetAt('2026-03-31T21:59:43Z', arbiter)
    const nodes = [await fleet.open(), await fleet.open()] as const
    const [ann, bob] = [nodes[0].space('shop'), nodes[1].space('shop')]
    await ann.budget('refunds').refill(monthly).durable
    await bob.budget('refunds').spend(30, { waitMs: 20_000 })
    const { id } = await ann.budget('refunds').reserve(20, { waitMs: 20_000 })
    const expected = { granted: 100, spent: 30, held: 20, refill: monthly }
    await expect.poll(() => ann.budget('refunds').get().value).toMatchObject(expected)
    for (const space of [ann, bob]) {
      const shares = () => Object.values(space.budget(april).get().value.rights)
      await expect.poll(shares).toEqual([50, 50])
    }
    fleet.partition()
    // A longer step would be detected as a clock jump.
    fleet.nowMs += 8_000
    while (ann.budget('refunds').get().value.spent > 0) await sleep(50)
    for (const space of [ann, bob]) {
      await space.budget('refunds').spend(50).durable
      expect(() => space.budget('refunds').spend(1)).toThrow('0 available on this node')
    }
    await ann.budget('refunds').settle(id, 15).durable
    await Promise.all(nodes.map(refillChecked))
    fleet.heal()
    const states = () => [march, april, may].map((key) => bob.budget(key).get().value)
    await expect.poll(states).toMatchObject([
      { granted: 100, spent: 45, held: 0 },
      { granted: 100, spent: 100 },
      { granted: 100, spent: 0 },
    ])
  },
)

test('[TA29] a budget is empty until it is granted, and a schedule that never occurs is rejected', async () => {
  const fleet = fleetAt('2026-03-31T12:00Z')
  // With fake timers, this node never polls, so it never grants.
  vi.useFakeTimers({ toFake: ['setInterval'] })
  const ann = await fleet.open()
  vi.useRealTimers()
  const bob = await fleet.open()
  const budget = bob.space('shop').budget('refunds')
  expect(() => budget.refill({ amount: 1, every: '0 0 30 2 *' })).toThrow('never occurs')
  await ann.space('shop').budget('refunds').refill(monthly).durable
  await bob.synced()
  await sleep(1_200)
  expect(budget.get().value).toMatchObject({ granted: 0, refill: monthly })
  expect(() => budget.spend(1)).toThrow('0 available')
  // Another node grants from now on.
  await budget.refill(monthly).durable
  await budget.spend(1, { waitMs: 20_000 })
  // An amount of 0 turns it back into an ordinary budget.
  await budget.refill({ ...monthly, amount: 0 }).durable
  expect(budget.get().value).toMatchObject({ granted: 0, available: 0 })
})

test('[TA29] budgets refill while all external effects are paused', async () => {
  const space = (await fleetAt('2026-03-31T12:00Z', memoryArbiter()).open()).space('shop')
  space.flag('pause/all').enable()
  await space.budget('refunds').refill(monthly).durable
  await space.budget('refunds').spend(1, { waitMs: 20_000 })
})

test('[TA14] a task is charged to the current period', async () => {
  const node = await fleetAt('2026-03-31T12:00Z').open()
  const space = node.space('shop')
  const refunds = space.budget('refunds')
  await refunds.refill(monthly).durable
  await space.tasks.add('pay/1', { input: 1, effect: {}, spend: { budget: 'refunds', amount: 40 } })
  const taken = await space.tasks.next(['pay'], { waitMs: 20_000 })
  expect(await space.tasks.get('pay/1')).toMatchObject({ spend: { isReserved: true } })
  await space.tasks.finish('pay/1', taken?.attempt ?? '', { result: 1, receipt: 're_1' })
  expect(refunds.get().value).toMatchObject({ granted: 100, spent: 40, held: 0 })
  expect(space.budget(march).get().value).toMatchObject({ spent: 40 })
})

test('[TA29] a compensated payment is refunded to the period in which it was charged', async () => {
  const fleet = fleetAt('2026-03-31T12:00Z')
  const space = (await fleet.open()).space('shop')
  const { tasks } = space
  await space.budget('refunds').refill(monthly).durable
  await tasks.add('pay/1', { input: 1, effect: {}, undo: true, spend: { budget: 'refunds', amount: 40 } })
  const taken = await tasks.next(['pay'], { waitMs: 20_000 })
  await tasks.finish('pay/1', taken?.attempt ?? '', { result: 1, receipt: 're_1' })
  fleet.nowMs += 86_400_000
  await tasks.decide('pay/1', 'undo')
  const undo = await tasks.next(['pay:undo'], { waitMs: 20_000 })
  await tasks.finish(undo?.id ?? '', undo?.attempt ?? '', { result: null })
  await expect.poll(() => space.budget(march).get().value).toMatchObject({ granted: 100, spent: 0 })
  expect(space.budget('refunds').get().value).toMatchObject({ granted: 100, spent: 0 })
})

test('[TA29] a time zone unknown to this host does not break the budget', async () => {
  const node = await fleetAt('2026-03-31T12:00Z').open()
  const refunds = node.space('shop').budget('refunds')
  await refunds.grant(5).durable
  const space = node.replica.find('shop') as Space
  const refill = { ...monthly, timeZone: 'Mars/Olympus' }
  node.replica.transact(space, { nowMs: node.now(), agent: 'newer', reason: undefined }, (change) =>
    change.run(space.entry('refunds'), budget, budget.operations['refill'] as TypeOperation, refill),
  )
  node.requestCommit('memory')
  await refillChecked(node)
  expect(refunds.get().value).toMatchObject({ granted: 5 })
})
