import assert from 'node:assert/strict'
import { test } from 'node:test'
import { cluster } from 'skein/testing'

await test('both sides of a partition write, converge, and have one conflict', async () => {
  await using fleet = await cluster(3)
  const [a, b, c] = fleet.nodes
  await fleet.partition([0], [1, 2])
  await a.space('shop').record('order-7').set({ status: 'shipped' })
  await b.space('shop').record('order-7').set({ status: 'cancelled' })
  await fleet.heal()
  await fleet.converged()
  assert.equal((await Array.fromAsync(c.conflicts.list())).length, 1)
})
