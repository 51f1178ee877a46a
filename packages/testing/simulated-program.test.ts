import { expect, test } from 'vitest'
import { z } from 'zod'
import { defineSpace } from '../../src/index.ts'
import { allCheckers } from '../../test/simulation/checkers/all-checkers.ts'
import { program, runScenario, shrink, spaceOf, generateScenario, type Checker, type CheckerContext } from './index.ts'

const refunds = program({
  space: defineSpace({
    schema: z.object({ receipt: z.string().startsWith('re_') }),
    rules: [{ rule: 'effect', receipt: 'receipt' }],
  }),
  write: (space, { below }) => {
    const key = below(2)
    if (below(4) === 0) space.counter(`job-${key}`).incr()
    else space.record(`refund-${key}`).set({ receipt: `${below(5) === 0 ? 'no' : 're'}_${below(1000)}` })
  },
})

test(
  "a simulated fleet runs a user's program with its schema and rules, and a seed always gives the same run",
  { tags: 'nightly' },
  () => {
    const read = new Map<number, unknown[]>()
    const reading = (context: CheckerContext): Checker => ({
      quiescent: () => {
        for (const host of context.holders('space-0')) {
          const space = spaceOf(host, 'space-0')
          read.set(host.index, [space?.record('refund-1').get(), space?.counter('job-1').get()])
          expect(() => space?.counter('job-1').incr()).toThrow('a checker must not write')
        }
      },
    })
    const scenario = generateScenario(2)
    const { counts, trace, violations } = runScenario(scenario, {
      program: refunds,
      checkers: [...allCheckers, reading],
    })
    expect(violations).toEqual([])
    expect(counts.get('write: schema_violation')).toBeGreaterThan(0)
    expect(counts.get('conflict: opened')).toBeGreaterThan(0)
    const [first, ...others] = read.values()
    expect(first).toEqual([
      expect.objectContaining({ value: { receipt: expect.stringMatching(/^re_/) as string } }),
      expect.objectContaining({ exists: true }),
    ])
    for (const other of others) expect(other).toEqual(first)
    expect(runScenario(scenario, { program: refunds }).trace).toBe(trace)
  },
)

test("[OW1] a program's claims wait for their turns, so one of three simultaneous agents gets each", () => {
  const takers = program({
    write: (space, { node, monotonicMs }) => {
      // A write may run some milliseconds after its action.
      space.run(`card-${Math.floor(monotonicMs / 1_000)}`, 'claim', 'acquire', { ttlMs: 60_000, owner: `on-${node}` })
    },
  })
  const actions = [3_000, 4_000, 5_000].flatMap((at) => [0, 1, 2].map((node) => ({ kind: 'write', at, node }) as const))
  const { counts, violations } = runScenario({ nodes: 3, actions }, { program: takers })
  expect(violations).toEqual([])
  expect([counts.get('write: made'), counts.get('write: claim_held')]).toEqual([3, 6])
})

test('a program that reads takes its turn, as a transaction does', () => {
  const takers = program({
    write: (space, { node }) => {
      if (!space.record('card').get().exists) space.record('card').set({ owner: node })
    },
  })
  const actions = [0, 1, 2].map((node) => ({ kind: 'write', at: 3_000, node }) as const)
  const { counts, violations } = runScenario({ nodes: 3, actions }, { program: takers })
  expect([violations, counts.get('write: made'), counts.has('conflict: opened')]).toEqual([[], 1, false])
})

test("a violation from a user's checker keeps its name, and the failing run is shrunk", () => {
  const noRefund = (context: CheckerContext): Checker => ({
    applied: (host, _, { delta: { writes } }) => {
      const found = writes.find(({ key }) => key === 'refund-0')
      if (found !== undefined) context.violate('own: no refund', `node ${host.index} has one`)
    },
  })
  const settings = { program: refunds, checkers: [noRefund] }
  const scenario = generateScenario(2)
  const [first] = runScenario(scenario, settings).violations
  expect(first?.rule).toBe('own: no refund')
  expect(shrink(scenario, 'own: no refund', settings).scenario.actions).toHaveLength(1)
})

test('a conflict that arrives with a snapshot is reported like any other', { tags: 'nightly' }, () => {
  const writing = program({
    space: defineSpace({ rules: [{ rule: 'field' }] }),
    write: (space, { below }) => void space.record(`r-${below(40)}`).set({ a: below(1000), b: below(3) }),
  })
  expect(runScenario(generateScenario(1779), { program: writing, checkers: allCheckers }).violations).toEqual([])
})

test('a program with an asynchronous write is rejected with the reason', () => {
  const late = program({ write: (async () => {}) as never })
  expect(() => runScenario(generateScenario(2), { program: late })).toThrow('must be synchronous')
})

test('an invalid program is rejected', () => {
  expect(() => program({} as never)).toThrow('write must be a function')
  expect(() => program({ write: () => {}, rules: [] } as never)).toThrow('rules is not an option')
})
