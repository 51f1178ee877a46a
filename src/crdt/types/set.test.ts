import { expect, test } from 'vitest'
import { pathOf } from '../cell-model-and-merge.ts'
import { isNegative } from '../type-helpers/element-existence.ts'
import { set } from './set.ts'
import { Writer, meet } from '../../../test/support/crdt/types/writers.test-model.ts'

const writers = (): [Writer<unknown>, Writer<unknown>] => [new Writer(set, 1), new Writer(set, 2)]

test('equal elements are one element, and elements are in the order of their bytes', () => {
  const [a] = writers()
  a.do('add', { values: ['b', 'a', { x: 1, y: -0 }, 1, { y: 0, x: 1 }, null, [1]] })
  expect(a.value).toEqual([1, { x: 1, y: 0 }, [1], 'a', 'b', null])
  expect(a.do('add', { values: ['a', null] })).toBeUndefined()
  expect(a.do('remove', { values: ['never there'] })).toBeUndefined()
})

test('an add wins over a concurrent removal', () => {
  const [a, b] = writers()
  a.do('add', { values: ['x', 'y'] })
  meet(a, b)
  a.do('remove', { values: ['x', 'y'] })
  b.do('remove', { values: ['x'] })
  b.do('add', { values: ['x'] })
  meet(a, b)
  expect(a.value).toEqual(['x'])
})

test('adding an existing element writes nothing, so it does not protect it from a removal', () => {
  const [a, b] = writers()
  a.do('add', { values: ['x'] })
  meet(a, b)
  expect(b.do('add', { values: ['x'] })).toBeUndefined()
  a.do('remove', { values: ['x'] })
  meet(a, b)
  expect(b.value).toEqual([])
})

test('a removal with `wins` wins over concurrent adds, until the element is added again', () => {
  const [a, b] = writers()
  a.do('remove', { values: ['x'], wins: 'remove' })
  b.do('add', { values: ['x'] })
  meet(a, b)
  expect(a.value).toEqual([])
  expect(a.do('add', { values: ['x'] })).toBeDefined()
  meet(a, b)
  expect(b.value).toEqual(['x'])
  expect([...a.cells.all()]).toHaveLength(1)
})

test('a plain removal keeps the effect of a negative, and clears one that has a concurrent add', () => {
  const [a, b] = writers()
  a.do('remove', { values: ['x'], wins: 'remove' })
  expect(a.do('remove', { values: ['x'] })).toBeUndefined()
  expect(a.do('remove', { values: ['x'], wins: 'remove' })).toBeUndefined()
  expect(a.cells.get(pathOf('x')).map(isNegative)).toEqual([true])
  b.do('add', { values: ['x'] })
  meet(a, b)
  a.do('remove', { values: ['x'] })
  expect(a.cells.empty).toBe(true)
})

test('a removal leaves nothing behind', () => {
  const [a] = writers()
  a.do('add', { values: [1, 2, 3] })
  a.do('remove', { values: [1, 2, 3] })
  expect(a.cells.empty).toBe(true)
})

test('a cell with other content than true or false does not count', () => {
  const [a] = writers()
  a.forge([
    [pathOf('x'), 1],
    [pathOf('y'), true],
  ])
  expect(a.value).toEqual(['y'])
  a.do('add', { values: ['x'] })
  expect(a.value).toEqual(['x', 'y'])
})

test('arguments are checked, and a rejected operation writes nothing', () => {
  const [a] = writers()
  expect(a.rejection('add', {})).toBe('invalid_argument')
  expect(a.rejection('add', { values: 'x' })).toBe('invalid_argument')
  expect(a.rejection('add', { values: ['x', undefined] })).toBe('invalid_argument')
  expect(a.rejection('add', { values: ['x', Number.NaN] })).toBe('invalid_argument')
  expect(a.rejection('add', { values: ['x', 'y'.repeat(1100)] })).toBe('too_large')
  expect(a.rejection('remove', { values: ['x'], wins: 'always' })).toBe('invalid_argument')
})
