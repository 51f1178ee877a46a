import { expect, test } from 'vitest'
import { z } from 'zod'
import { defineSpace } from '../../src/index.ts'
import { allCheckers } from '../../test/simulation/checkers/all-checkers.ts'
import { program, runStory, shrink, spaceOf, storyOf, type Checker, type Scene } from './index.ts'

const refunds = program({
  space: defineSpace({
    schema: z.object({ receipt: z.string().startsWith('re_') }),
    rules: [
      { rule: 'effect', receipt: 'receipt' },
      { rule: 'custom', function: 'one job', functionVersion: 1, prefix: 'job-' },
    ],
  }),
  customRules: [{ name: 'one job', version: 1, run: () => true }],
  write: (space, { below }) => {
    const key = below(2)
    if (below(4) === 0) space.counter(`job-${key}`).incr()
    else space.record(`refund-${key}`).set({ receipt: `${below(5) === 0 ? 'no' : 're'}_${below(1000)}` })
  },
})

test('a simulated fleet runs programs of users with their schema and rules, and a seed always gives the same run', () => {
  const read = new Map<number, unknown[]>()
  const reading = (scene: Scene): Checker => ({
    quiet: () => {
      for (const host of scene.holders('space-0')) {
        const space = spaceOf(host, 'space-0')
        read.set(host.index, [space?.record('refund-1').get(), space?.counter('job-1').get()])
        expect(() => space?.counter('job-1').incr()).toThrow('a checker only reads')
      }
    },
  })
  const story = storyOf(2)
  const { counts, trace, violations } = runStory(story, { program: refunds, checkers: [...allCheckers, reading] })
  expect(violations).toEqual([])
  expect(counts.get('write: schema_violation')).toBeGreaterThan(0)
  expect(counts.get('conflict: opened')).toBeGreaterThan(0)
  const [first, ...others] = read.values()
  expect(first).toEqual([
    expect.objectContaining({ value: { receipt: expect.stringMatching(/^re_/) as string } }),
    expect.objectContaining({ exists: true }),
  ])
  for (const other of others) expect(other).toEqual(first)
  expect(runStory(story, { program: refunds }).trace).toBe(trace)
})

test('a violation from a checker of a user has its own name, and the failing run is shrunk', () => {
  const noRefund = (scene: Scene): Checker => ({
    applied: (host, _, { delta: { writes } }) => {
      const found = writes.find(({ key }) => key === 'refund-0')
      if (found !== undefined) scene.violate('own: no refund', `node ${host.index} has one`)
    },
  })
  const settings = { program: refunds, checkers: [noRefund] }
  const story = storyOf(2)
  const [first] = runStory(story, settings).violations
  expect(first?.rule).toBe('own: no refund')
  expect(shrink(story, 'own: no refund', settings).story.actions).toHaveLength(1)
})

test('a conflict that arrives with a snapshot is reported like any other', () => {
  const writing = program({
    space: defineSpace({ rules: [{ rule: 'field' }] }),
    write: (space, { below }) => void space.record(`r-${below(40)}`).set({ a: below(1000), b: below(3) }),
  })
  expect(runStory(storyOf(1779), { program: writing, checkers: allCheckers }).violations).toEqual([])
})

test('a program with an asynchronous write is refused with the reason', () => {
  const late = program({ write: (async () => {}) as never })
  expect(() => runStory(storyOf(2), { program: late })).toThrow('must be synchronous')
})

test('an invalid program is refused', () => {
  expect(() => program({} as never)).toThrow('write is a function')
  expect(() => program({ write: () => {}, rules: [] } as never)).toThrow('rules is not an option')
})
