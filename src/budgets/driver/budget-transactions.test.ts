import { expect, test } from 'vitest'
import { openNode } from '../../open/open.ts'

test('a transaction reads a budget once, and each operation sees the ones before it', async () => {
  await using node = await openNode({ memory: true })
  const space = node.space('s')
  space.budget('b').grant(2000)
  const fromMs = process.threadCpuUsage().user
  const ids = space.atomically((tx) => Array.from({ length: 1000 }, () => tx.budget('b').reserve(1).result.id)).result
  // Copying the ledger for each operation took seconds.
  expect(process.threadCpuUsage().user - fromMs).toBeLessThan(500_000)
  expect(new Set(ids).size).toBe(1000)
  expect(space.budget('b').get().value).toMatchObject({ held: 1000, available: 1000, spent: 0 })
  space.atomically((tx) => {
    const budget = tx.budget('b')
    budget.settle(ids[0] ?? '', 3)
    expect(() => budget.settle(ids[0] ?? '', 3)).toThrow('no open reservation')
    expect(budget.get().value).toMatchObject({ held: 999, spent: 3, available: 998 })
    budget.refund(ids[1] ?? '')
    expect(() => budget.reserve(1000)).toThrow('1000 requested, 999 available')
    budget.reserve(999)
  })
  expect(space.budget('b').get().value).toMatchObject({ held: 1997, spent: 3, available: 0 })
  expect(() =>
    space.atomically((tx) => {
      tx.budget('b').refund(ids[2] ?? '')
      throw new Error('changed my mind')
    }),
  ).toThrow('changed my mind')
  expect(space.budget('b').get().value).toMatchObject({ held: 1997, spent: 3, available: 0 })
  expect(() => space.budget('b').reserve(1)).toThrow('0 available')
})
