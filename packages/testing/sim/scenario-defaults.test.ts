import { expect, test } from 'vitest'
import { defineSpace } from '@skein/core'
import { allCheckers } from '../../../test/simulation/checkers/all-checkers.ts'
import { generateScenario, program, runScenario, shrink, type Checker, type CheckerContext } from '../index.ts'
import { completeScenario } from './scenario-defaults.ts'

test('the number of nodes is enough for a run with writes and faults', () => {
  const { violations, writes, counts, trace } = runScenario({ nodes: 3 }, { checkers: allCheckers })
  expect(violations).toEqual([])
  expect(writes).toBeGreaterThan(20)
  expect(counts.has('fault: partition')).toBe(true)
  expect(runScenario({ nodes: 3, seed: 2 }).trace).not.toBe(trace)
})

test('hand-written actions are all that happens, and a fault without a duration lasts to the end', () => {
  const orders = program({
    space: defineSpace({ rules: [{ rule: 'field' }] }),
    write: (space, { node }) => void space.record('order').set({ status: `from-${node}` }),
  })
  const writes = [
    { at: 3_000, kind: 'write', node: 0 },
    { at: 9_000, kind: 'write', node: 2 },
  ] as const
  const partition = { at: 2_000, kind: 'partition', sides: [0, 1, 1] } as const
  const partitioned = runScenario({ actions: [...writes, partition] }, { program: orders })
  expect(partitioned).toMatchObject({ violations: [], writes: 2 })
  expect(partitioned.counts.has('conflict: opened')).toBe(true)
  const healedEarly = runScenario({ actions: [...writes, { ...partition, forMs: 500 }] }, { program: orders })
  expect(healedEarly.counts.has('conflict: opened')).toBe(false)
})

test('a scenario with defaults can be shrunk', () => {
  const noWrites = (context: CheckerContext): Checker => ({ applied: () => context.violate('own: none', 'a write') })
  expect(shrink({ nodes: 3 }, 'own: none', { checkers: [noWrites] }).scenario.actions).toHaveLength(1)
})

test('a generated scenario is not changed', () => {
  for (let seed = 1; seed <= 40; seed++)
    expect(completeScenario(generateScenario(seed))).toEqual(generateScenario(seed))
})

test('an inconsistent scenario is rejected with the reason', () => {
  expect(() => runScenario({ node: 3 } as never)).toThrow('node is not an option')
  expect(() => runScenario({ nodes: 2, holders: [[0, 2]] })).toThrow('holders names node 2, but the nodes are 0 to 1')
  expect(() => runScenario({ actions: [{ at: 5, kind: 'crash', node: 3 }] })).toThrow('the crash at 5 ms names node 3')
  expect(() => runScenario({ actions: [{ at: 5, kind: 'partition', sides: [0] }] })).toThrow('a side for each')
})
