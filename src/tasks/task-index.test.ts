/** An incrementally maintained index must match one that is built from scratch. */
import type { Fields } from '../base/encoding/value.ts'
import { expect, test } from 'vitest'
import { prng } from '../base/prng.ts'
import { TaskIndex } from './task-index.ts'
import { parseTask, type Task } from './task-record.ts'

const shares = { ownerOf: () => 'ann', contactWith: () => 'reachable' as const }

const hour = 3_600_000
const end = { kind: 'done', at: 0, result: null }

/** Records of tasks in every state. */
const records: readonly (Fields | undefined)[] = [
  undefined,
  { input: [1] },
  { input: [1], options: [{ effect: {} }] },
  { input: [1], options: [{ approve: true }] },
  { input: [1], after: ['a/none'] },
  { input: [1], notBefore: 100 * hour },
  { input: [1], steps: { 'b/1': 1 } },
  { input: [1], attempts: { '1-x': { start: [{ by: 'ann', at: 0 }] } } },
  { input: [1], attempts: { '1-x': { start: [{ by: 'ann', at: 0 }], end: [end] } } },
  { input: [1], options: [{ effect: {} }], attempts: { '1-x': { start: [{ by: 'ann', at: 0 }] } } },
]

test('counts and stuck tasks stay correct across random changes', () => {
  const random = prng(7)
  const tasks = new Map<string, Task | undefined>()
  const indexed = (): TaskIndex =>
    new TaskIndex({ read: (key) => tasks.get(key), rank: () => 0, runsInMs: () => undefined, shares }, 'ann')
  const index = indexed()
  const clocks = { monotonicMs: 0, wallMs: 10 * hour }
  for (let step = 0; step < 3_000; step++) {
    const key = `.skein/task/${random.pick(['a', 'b', 'c'])}/${random.below(30)}`
    const value = random.pick(records)
    tasks.set(key, value && parseTask({ value, concurrent: [] }))
    if (random.chance(0.1)) index.postpone(key, clocks, 'the disk is full', 0)
    index.changed(key, clocks)
    index.due(clocks)
    if (step % 100 !== 0) continue
    const rebuilt = indexed()
    for (const key of tasks.keys()) rebuilt.changed(key, clocks)
    expect(Object.fromEntries(index.counts())).toEqual(Object.fromEntries(rebuilt.counts()))
    const mayRead = (name: string): boolean => name !== 'c'
    const later = { monotonicMs: clocks.monotonicMs + 2 * hour, wallMs: clocks.wallMs + 2 * hour }
    const isStuck = [...tasks.keys()].filter((key) => index.stuckMs(key, later) !== undefined)
    const { all } = index.countsByKind(later, mayRead)
    expect(all.stuck).toBe(isStuck.filter((key) => !key.startsWith('.skein/task/c/')).length)
    expect(all.running).toBe(rebuilt.countsByKind(later, mayRead).all.running)
  }
})

test('a name is reported as fresh once when one of its tasks becomes ready', () => {
  const tasks = new Map<string, Task | undefined>()
  const index = new TaskIndex(
    { read: (key) => tasks.get(key), rank: () => 0, runsInMs: () => undefined, shares },
    'ann',
  )
  const clocks = { monotonicMs: 0, wallMs: 0 }
  const change = (key: string, value: Fields): void => {
    tasks.set(key, parseTask({ value, concurrent: [] }))
    index.changed(key, clocks)
  }
  change('.skein/task/a/1', { input: [1] })
  change('.skein/task/b/1', { input: [1], notBefore: hour })
  expect([...index.fresh()]).toEqual(['a'])
  expect([...index.fresh()]).toEqual([])
  expect([index.next(['a']), index.next(['b'])]).toEqual(['.skein/task/a/1', undefined])
})

test('a task that is offered to other nodes first still counts as ready on this node', () => {
  const task = parseTask({ value: { input: [1] }, concurrent: [] }) as Task
  const index = new TaskIndex({ read: () => task, rank: () => 1, runsInMs: () => undefined, shares }, 'ann')
  // Times are floating-point numbers, which lose precision when 50 ms are added.
  for (let digit = 0; digit < 8; digit++) {
    const clocks = { monotonicMs: 1_000 + digit * 2 ** -43, wallMs: hour }
    const key = `.skein/task/a/${digit}`
    index.changed(key, clocks)
    expect([index.schedulingOf(key, task, clocks).state, digit]).toEqual(['ready', digit])
  }
})

test('a task is ready at exactly `notBefore`', () => {
  const wallMs = Date.parse('2026-03-30T07:00Z')
  const task = parseTask({ value: { input: [1], notBefore: wallMs }, concurrent: [] }) as Task
  const index = new TaskIndex({ read: () => task, rank: () => 0, runsInMs: () => undefined, shares }, 'ann')
  for (let tenth = 0; tenth < 10; tenth++) {
    const clocks = { monotonicMs: 1_000 + tenth / 10, wallMs }
    const key = `.skein/task/a/${tenth}`
    index.changed(key, clocks)
    expect([index.schedulingOf(key, task, clocks).state, tenth]).toEqual(['ready', tenth])
  }
})

test('an untaken task is reported after minutes if no task of its name has ever started, and otherwise when it is overdue', () => {
  const tasks = new Map<string, Task | undefined>()
  const index = new TaskIndex(
    { read: (key) => tasks.get(key), rank: () => 0, runsInMs: () => undefined, shares },
    'ann',
  )
  const wallMs = 10 * hour
  const change = (key: string, value: Fields): void => {
    tasks.set(key, parseTask({ value, concurrent: [] }))
    index.changed(key, { monotonicMs: 0, wallMs })
  }
  change('.skein/task/a/1', { input: [1] })
  change('.skein/task/a/2', { input: [1] })
  change('.skein/task/b/1', { input: [1], attempts: { '1-x': { start: [{ by: 'ann', at: wallMs }], end: [end] } } })
  change('.skein/task/b/2', { input: [1] })
  const after = (ms: number): object =>
    index.untaken({ monotonicMs: ms, wallMs: wallMs + ms }).map(({ name, count }) => [name, count])
  expect([after(60_000), after(130_000), after(2 * hour)]).toEqual([
    [],
    [['a', 2]],
    [
      ['a', 2],
      ['b', 1],
    ],
  ])
})

test("[TA10] a task of a dead node is taken although this node's share never runs out", () => {
  const task = parseTask({ value: { input: [1] }, concurrent: [] })
  const contactWith = (node: string) => (node === 'bob' ? 'gone' : 'reachable')
  const ownerOf = (key: string): string => (key.endsWith('bob') ? 'bob' : 'ann')
  const index = new TaskIndex(
    { read: () => undefined, rank: () => 0, runsInMs: () => undefined, shares: { contactWith, ownerOf } },
    'ann',
  )
  index.changed('.skein/task/a/bob', { monotonicMs: 0, wallMs: 0 }, task)
  const taken = Array.from({ length: 310 }, (_, second) => {
    const clocks = { monotonicMs: 1_000 * second, wallMs: 0 }
    index.changed(`.skein/task/a/${second}`, clocks, task)
    const key = index.next(['a']) ?? ''
    index.changed(key, clocks)
    return key
  })
  expect(taken.indexOf('.skein/task/a/bob')).toBeGreaterThanOrEqual(300)
})
