/** Budgets whose spenders are killed, on real nodes. */
import { expect, test } from 'vitest'
import { connect } from '../../../packages/client/index.ts'
import { cluster } from '../../../packages/testing/cluster/index.ts'
import { serveNode } from '../../../test/support/service/http/server.test-kit.ts'
import type { BudgetHandle } from '../../node/api/embedded-handles.ts'
import type { SkeinNode } from '../../node/node.ts'

const longTimeout = { timeoutMs: 60_000 }
const waiting = { waitMs: 60_000 }

const money = (node: SkeinNode): BudgetHandle => node.space('shop').budget('money')

/** Forgets a node that was killed or partitioned, once its link is down. */
async function forget(host: SkeinNode, { id }: SkeinNode): Promise<void> {
  await expect.poll(() => host.peers.list().some(({ node, linked }) => node === id && linked)).toBe(false)
  await host.peers.forget(id)
}

test('[FL30] jobs that each spend 1 and are killed leave the rest of the budget spendable', async () => {
  await using fleet = await cluster(6, { node: (index) => (index < 2 ? {} : { memory: true }) })
  const [a, , ...jobs] = fleet.nodes
  await money(a).grant(1_000).reached(longTimeout)
  for (const [at, job] of jobs.entries()) {
    await money(job).spend(1, waiting)
    await expect.poll(() => money(a).get().value.spent).toBe(at + 1)
    await fleet.kill(2 + at)
    await forget(a, job)
  }
  expect(money(a).get().value).toMatchObject({ available: 996, spendable: 996, stranded: 0 })
  await money(a).spend(996, waiting)
})

test('[FL30] clients of a diskless node spend without `waitMs`, and the node takes only what they can spend', async () => {
  await using fleet = await cluster(2, { node: (index) => (index === 1 ? { memory: true } : {}) })
  const [host, job] = fleet.nodes
  await money(host).grant(100).reached(longTimeout)
  await using served = await serveNode(job)
  await using client = await connect({ node: served.server.url })
  const shop = client.space('shop')
  await expect(shop.budget('money').spend(101).durable).rejects.toMatchObject({ code: 'budget_exceeded' })
  expect(money(job).get().value.rights[job.replica.origin]).toBeUndefined()

  const body = { type: 'budget', op: 'spend', amount: 1 }
  expect((await served.request('POST', '/v1/spaces/shop/entries/money/ops', { body })).status).toBe(200)
  await Promise.all([2, 3, 4].map((amount) => shop.budget('money').spend(amount).durable))
  const { id } = await shop.budget('money').reserve(10).result
  await shop.budget('money').settle(id, 30).durable
  await shop.transact((tx) => void tx.budget('money').spend(60)).durable
  expect(money(job).get().value).toMatchObject({ spent: 100, overspent: 0 })
})

test('[FL31] [FL32] two operators reclaim a lost host and a killed job at once, and get the amount once', async () => {
  await using fleet = await cluster(4, { node: (index) => (index === 3 ? { memory: true } : {}) })
  const [a, b, lost, job] = fleet.nodes
  await money(lost).grant(1_000).reached(longTimeout)
  await money(job).reserve(100, waiting)
  await job.synced(longTimeout)
  await expect(job.reclaimBudgets()).rejects.toThrow('diskless')
  await Promise.all([fleet.kill(2), fleet.kill(3)])
  await forget(a, job)

  // A host that is only down keeps its rights, and blocks a reclaim, because it might be reclaiming too.
  expect(money(a).get().value).toMatchObject({ available: 900, stranded: 100 })
  // The error also names a live host that answers late.
  const reclaim = () => a.reclaimBudgets({ timeoutMs: 300 }).catch((error: unknown) => error)
  await expect.poll(reclaim).toMatchObject({ details: { nodes: [lost.id] } })
  await forget(a, lost)
  await expect.poll(() => money(b).get().value).toMatchObject({ available: 900, spendable: 0, stranded: 1_000 })
  expect(b.space('shop').atomically((tx) => tx.budget('money').get().value.spendable).result).toBe(0)
  expect((await b.reclaimBudgets({ dryRun: true, from: [lost.id] })).budgets).toEqual([
    { space: 'shop', key: 'money', amount: 900, covered: 0, from: [lost.id] },
  ])

  await fleet.delay(50)
  const options = { agent: 'ada', reason: 'disk lost', ...longTimeout }
  const outcomes = await Promise.allSettled([a, b].map((host) => host.reclaimBudgets(options)))
  const results = outcomes.map((outcome) =>
    outcome.status === 'fulfilled' ? outcome.value.budgets[0]?.amount : (outcome.reason as { code: string }).code,
  )
  expect(new Set(results)).toEqual(new Set([1_000, 'busy']))
  for (const host of [a, b]) {
    await expect.poll(() => money(host).get().value).toMatchObject({ spendable: 1_000, stranded: 0, overspent: 0 })
    const lines = (await Array.fromAsync(host.conflicts.audit())).filter(({ what }) => what === 'reclaimed')
    expect(lines).toMatchObject([{ id: 'money', agent: 'ada', reason: 'disk lost', details: { amount: 1_000 } }])
  }
  await money(a).spend(1_000, waiting)
})

test('[FL33] a partitioned host spends rights that were reclaimed, and both sides then show the overdraft', async () => {
  await using fleet = await cluster(2)
  const [a, b] = fleet.nodes
  await money(b).grant(100).reached(longTimeout)
  await fleet.partition([0], { mode: 'reset' })
  await forget(a, b)
  await a.reclaimBudgets(longTimeout)
  await money(a).spend(90).durable
  await money(b).spend(100).durable
  await fleet.heal()
  await fleet.converged()
  for (const node of [a, b]) expect(money(node).get().value).toMatchObject({ spent: 190, spendable: 0 })
  expect(money(a).get().value.overspent).toBeGreaterThanOrEqual(90)
  expect(() => money(a).spend(1)).toThrow('0 available')
})

test('[FL31] a host that leaves strands only its reservations, also in a budget that refills', async () => {
  await using fleet = await cluster(2)
  const [a, b] = fleet.nodes
  await money(b).refill({ amount: 100, every: '0 0 1 1 *' }).reached(longTimeout)
  await money(b).reserve(30, waiting)
  expect((await b.leave(longTimeout)).keptBudgets).toHaveLength(1)
  await expect.poll(() => money(a).get().value).toMatchObject({ spendable: 70, stranded: 30 })
  expect((await a.reclaimBudgets({ space: 'shop', key: 'money' })).budgets).toMatchObject([{ amount: 30 }])
  expect(money(a).get().value).toMatchObject({ spendable: 100, stranded: 0 })
  await expect(a.reclaimBudgets({ key: 'mon' })).rejects.toMatchObject({ code: 'not_found' })
})

test('[FL31] the reservations of a host that has dropped the space can be reclaimed', async () => {
  await using fleet = await cluster(2)
  const [a, b] = fleet.nodes
  await money(b).grant(100).durable
  await money(b).reserve(30).reached(longTimeout)
  await b.dropSpace('shop', longTimeout)
  // For its first second, a space counts as replicated by every member.
  await expect.poll(() => a.machine.replicaSets.of(a.replica.open('shop'))).toEqual([])
  await expect.poll(() => money(a).get().value).toMatchObject({ spendable: 70, stranded: 30 })
  expect((await a.reclaimBudgets(longTimeout)).budgets).toMatchObject([{ amount: 30, from: [b.id] }])
  expect(money(a).get().value).toMatchObject({ spendable: 100, stranded: 0, overspent: 0 })
})
