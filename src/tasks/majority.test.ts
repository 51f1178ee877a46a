import { expect, test } from 'vitest'
import { peersForMajority } from './majority.ts'

test('[DR19] exactly one side of every partition is the larger', () => {
  for (let count = 1; count <= 6; count++) {
    const nodes = Array.from({ length: count }, (_, at) => at)
    for (let split = 0; split < 2 ** count; split++) {
      const sideOf = (node: number): number => (split >> node) & 1
      const larger = nodes.filter((self) => {
        const hosts = nodes.map((node) => [`n${node}`, sideOf(node) === sideOf(self) ? 'alive' : 'dead'] as const)
        return peersForMajority(`n${self}`, new Map(hosts)) !== undefined
      })
      expect(new Set(larger.map(sideOf)).size).toBe(1)
      expect(2 * larger.length).toBeGreaterThanOrEqual(count)
    }
  }
})

test('[DR19] a host that has left is not counted, and one that is unknown is', () => {
  expect(peersForMajority('b', new Map([['a', 'left']]))).toBe(0)
  expect(peersForMajority('b', new Map([['a', undefined]]))).toBeUndefined()
  expect(peersForMajority('b', new Map([['a', 'alive']]))).toBe(1)
})
