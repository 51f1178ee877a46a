import { describe, expect, test } from 'vitest'
import { pathValue } from '../cell-model-and-merge.ts'
import { originId } from '../version-vector.ts'
import { counter, counterPath } from './counter.ts'
import { Writer, meet } from '../../../test/support/crdt/types/writers.test-model.ts'

const node = (name: number, epoch: number = 1): Writer<number> => new Writer(counter, name, epoch)

test('every writer counts, and none counts twice', () => {
  const [a, b] = [node(1), node(2)]
  a.do('incr', { by: 5 })
  b.do('incr', { by: -2 })
  meet(a, b)
  a.do('incr', { by: 1 })
  b.do('incr', { by: 1 })
  meet(a, b)
  meet(a, b)
  expect(a.value).toBe(5)
  expect(a.paths.map(pathValue)).toHaveLength(2)
})

test('adding 0 writes nothing', () => {
  const a = node(1)
  expect(a.do('incr', { by: 0 })).toBeUndefined()
  expect(a.do('incr', { by: -0 })).toBeUndefined()
  expect(a.value).toBe(0)
})

describe('over restarts', () => {
  test('a hundred restarts neither lose nor double anything, and increments stay small', () => {
    const a = node(1)
    let largest = 0
    for (let epoch = 1; epoch <= 100; epoch++) {
      a.origin = node(1, epoch).origin
      for (let step = 0; step < 3; step++) {
        const delta = a.do('incr', { by: 1 })
        for (const { value } of delta?.writes ?? []) largest = Math.max(largest, value?.length ?? 0)
      }
    }
    expect(a.value).toBe(300)
    expect(largest).toBeLessThan(10)
  })

  test('two successors of one restored disk count their predecessor once', () => {
    const disk = node(1, 1)
    disk.do('incr', { by: 100 })
    const [x, y] = [node(1, 2).hear(disk), node(1, 3).hear(disk)]
    x.do('incr', { by: 1 })
    y.do('incr', { by: 2 })
    meet(x, y)
    expect(x.value).toBe(103)
    const z = node(1, 4).hear(x)
    z.do('incr', { by: 4 })
    meet(x, y, z)
    expect(z.value).toBe(107)
  })

  test('a predecessor that still writes is counted completely', () => {
    const old = node(1, 1)
    old.do('incr', { by: 100 })
    const next = node(1, 2).hear(old)
    next.do('incr', { by: 1 })
    old.do('incr', { by: 10 })
    meet(old, next)
    expect(next.value).toBe(111)
    old.do('incr', { by: 1000 })
    meet(old, next)
    old.do('incr', { by: 1000 })
    next.do('incr', { by: 5 })
    meet(old, next)
    expect(next.value).toBe(2116)
  })

  test('a successor with an old state does not hide the last writes of its predecessor', () => {
    const old = node(1, 1)
    old.do('incr', { by: 1 })
    const restored = node(1, 2).hear(old)
    old.do('incr', { by: 1 })
    old.do('incr', { by: 1 })
    restored.do('incr', { by: 10 })
    meet(old, restored)
    expect(old.value).toBe(13)
  })
})

describe('invalid cells', () => {
  const good = node(7).origin
  const bad = originId('f'.repeat(32))

  test.each([
    ['no array', 1],
    ['too short', [1]],
    ['too long', [1, 2, 3]],
    ['a negative total', [-1, 0]],
    ['a fraction', [0.5, 0]],
    ['beyond the exact integers', [2 ** 53, 0]],
  ])('%s counts as nothing', (_what, value) => {
    const a = node(1)
    a.do('incr', { by: 3 })
    a.forge([[counterPath(good), value]])
    expect(a.value).toBe(3)
    a.do('incr', { by: 1 })
    expect(a.value).toBe(4)
  })

  test('cells under paths that are not origins count as nothing', () => {
    const a = node(1)
    a.forge([
      ['\xc0', [1, 0]],
      ['\xa1a', [1, 0]],
      ['\xc4\x02ab', [1, 0]],
    ])
    expect(a.value).toBe(0)
  })

  test('a value that another origin wrote into the cell counts until the origin itself writes', () => {
    const a = node(1)
    a.forge([[counterPath(a.origin), [7, 0]]])
    expect(a.value).toBe(7)
    a.do('incr', { by: 1 })
    expect(a.value).toBe(8)
    const b = node(2)
    b.do('incr', { by: 1 })
    b.forge([[counterPath(b.origin), [50, 0]]])
    expect(b.value).toBe(1)
    expect(counterPath(bad)).toBe(`\xc4\x10${'\xff'.repeat(16)}`)
  })
})
