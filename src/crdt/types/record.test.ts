import { describe, expect, test } from 'vitest'
import { isObject, valueAt } from '../../base/encoding/value.ts'
import { prng } from '../../base/prng.ts'
import { pathOf } from '../cell-model-and-merge.ts'
import { probeField, readField, record } from './record.ts'
import { Writer, meet } from '../../../test/support/crdt/types/writers.test-model.ts'

const writers = (): [Writer<unknown>, Writer<unknown>, Writer<unknown>] => [
  new Writer(record, 1),
  new Writer(record, 2),
  new Writer(record, 3),
]
const set = (writer: Writer<unknown>, fields: unknown): unknown => writer.do('set', { fields })

describe('writing', () => {
  test('a dotted name is rejected only if it is new, and is the path of a nested field', () => {
    const [a] = writers()
    set(a, { ship: { zip: 1 } })
    expect(() => set(a, { 'ship.zip': 2 })).toThrow('write {"ship": {"zip": value}}')
    a.do('replace', { fields: { ship: { zip: 1 }, 'ship.zip': 2 } })
    set(a, { 'ship.zip': 3, 'ship.com': 4 })
    expect(a.value).toEqual({ ship: { zip: 1 }, 'ship.zip': 3, 'ship.com': 4 })
  })

  test('removing a nested field by its dotted path is rejected, instead of removing nothing', () => {
    const [a] = writers()
    a.do('replace', { fields: { ship: { zip: 1, city: 2, to: 3 }, 'ship.city': 4, 'ship.to': { name: 5 } } })
    expect(() => a.do('unset', { paths: ['ship.zip'] })).toThrow('call unset(["ship","zip"])')
    expect(() => a.do('set', { fields: {}, unset: [['ship.zip']] })).toThrow('dots do not select')
    a.do('unset', { paths: ['ship.city', 'ship.to', 'ship.absent'] })
    expect(a.value).toEqual({ ship: { zip: 1, city: 2, to: 3 } })
  })

  test('only the named fields are written', () => {
    const [a] = writers()
    set(a, { status: 'todo', owner: { name: 'ann', team: 'x' }, tags: ['p', 'q'] })
    set(a, { owner: { name: 'bob' }, extra: undefined })
    expect(a.value).toEqual({ status: 'todo', owner: { name: 'bob', team: 'x' }, tags: ['p', 'q'] })
  })

  test('writers of different fields do not conflict, nested or not', () => {
    const [a, b] = writers()
    set(a, { x: 1, deep: { one: 1 } })
    set(b, { y: 2, deep: { two: 2 } })
    meet(a, b)
    expect(a.reading).toEqual({ value: { x: 1, y: 2, deep: { one: 1, two: 2 } }, concurrent: [] })
  })

  test('an unchanged field is not written', () => {
    const [a, b] = writers()
    set(a, { x: 1, deep: { one: [1, { z: 1 }], none: {} } })
    expect(set(a, { x: 1, deep: { one: [1, { z: 1 }], none: {} } })).toBeUndefined()
    b.hear(a)
    const delta = b.do('set', { fields: { x: 1, y: 2 } })
    expect(delta?.writes.map(({ path }) => path)).toEqual([pathOf(['y'])])
  })

  test('an array is one value', () => {
    const [a, b] = writers()
    set(a, { tags: ['p'] })
    meet(a, b)
    set(a, { tags: ['p', 'a'] })
    set(b, { tags: ['p', 'b'] })
    meet(a, b)
    expect(a.value).toEqual({ tags: ['p', 'b'] })
    expect(a.lost).toEqual([{ path: ['tags'], value: ['p', 'a'] }])
  })

  test('a scalar replaces an object, and an object replaces a scalar', () => {
    const [a] = writers()
    set(a, { x: { y: { z: 1 }, w: 2 }, xx: 1 })
    set(a, { x: 'scalar' })
    expect(a.reading).toEqual({ value: { x: 'scalar', xx: 1 }, concurrent: [] })
    expect(a.paths).toEqual([pathOf(['x']), pathOf(['xx'])])
    set(a, { x: { y: { z: 2 } } })
    expect(a.value).toEqual({ x: { y: { z: 2 } }, xx: 1 })
    expect(a.paths).toEqual([pathOf(['xx']), pathOf(['x', 'y', 'z'])])
  })

  test('{} declares an object and leaves its fields unchanged', () => {
    const [a] = writers()
    set(a, { x: {} })
    expect(a.value).toEqual({ x: {} })
    set(a, { x: { y: 1 } })
    expect(set(a, { x: {} })).toBeUndefined()
    expect(a.value).toEqual({ x: { y: 1 } })
    a.do('unset', { paths: [['x', 'y']] })
    expect(a.value).toEqual({ x: {} })
    set(a, { x: 1 })
    set(a, { x: {} })
    expect(a.reading).toEqual({ value: { x: {} }, concurrent: [] })
  })

  test('replace leaves only the given fields, and those of concurrent writers', () => {
    const [a, b] = writers()
    const replace = (fields: unknown): unknown => a.do('replace', { fields })
    set(a, { x: 1, owner: { name: 'ann', team: 'x' }, deep: { one: 1 }, empty: { y: 1 }, gone: {} })
    meet(a, b)
    set(b, { new: 1 })
    const fields = { x: 2, owner: { name: 'ann' }, deep: 'scalar', empty: {}, none: undefined }
    replace(fields)
    expect(a.value).toEqual({ x: 2, owner: { name: 'ann' }, deep: 'scalar', empty: {} })
    expect(replace(fields)).toBeUndefined()
    meet(a, b)
    expect(b.reading).toEqual({ value: { ...(a.value as object), new: 1 }, concurrent: [] })
    replace({})
    expect(a.paths).toEqual([])
  })

  test('fields may be nested as deep as values, beyond the short form of paths', () => {
    const [a] = writers()
    const nested = (depth: number, leaf: unknown): unknown => (depth === 0 ? leaf : { x: nested(depth - 1, leaf) })
    for (const depth of [14, 15, 16, 17, 32]) {
      set(a, nested(depth, depth))
      expect(a.value).toEqual(nested(depth, depth))
      expect(a.paths).toHaveLength(1)
    }
    set(a, { x: 'flat' })
    expect(a.value).toEqual({ x: 'flat' })
    expect(a.rejection('set', { fields: nested(33, 1) })).toBe('too_large')
    expect(a.rejection('set', { fields: nested(20, [[[[[[[[[[[[[1]]]]]]]]]]]]]) })).toBe('too_large')
    const cycle: Record<string, unknown> = {}
    cycle['x'] = cycle
    expect(a.rejection('set', { fields: cycle })).toBe('too_large')
  })
})

describe('unset', () => {
  test('removes a field with everything below it, and no field with a similar name', () => {
    const [a] = writers()
    set(a, { x: { y: 1, yy: { z: 1 } }, xy: 1, 'x.y': 2 })
    a.do('unset', { paths: [['x', 'yy'], 'xy'] })
    expect(a.value).toEqual({ x: { y: 1 }, 'x.y': 2 })
    a.do('unset', { paths: ['x', ['x', 'y']] })
    expect(a.value).toEqual({ 'x.y': 2 })
    expect(a.do('unset', { paths: ['x', 'never', ['x.y', 'z']] })).toBeUndefined()
  })

  test('does not remove a field that is set concurrently', () => {
    const [a, b] = writers()
    set(a, { x: { y: 1, z: 1 } })
    meet(a, b)
    a.do('unset', { paths: ['x'] })
    set(b, { x: { y: 2 } })
    meet(a, b)
    expect(a.reading).toEqual({ value: { x: { y: 2 } }, concurrent: [] })
  })

  test('names the invalid path', () => {
    const [a] = writers()
    for (const path of [1, null, [], ['x', 1], '\ud800', Array.from({ length: 33 }, () => 'x')]) {
      expect(a.rejection('unset', { paths: ['x', path] })).toBe('invalid_argument')
    }
    expect(() => a.do('unset', { paths: ['x', 1] })).toThrow('paths[1]')
  })
})

describe('a scalar and concurrent fields below it', () => {
  test('the newer side is shown completely, and the other is concurrent', () => {
    const [a, b, c] = writers()
    set(a, { x: { y: 1 } })
    set(b, { x: 'scalar' })
    meet(a, b)
    expect(a.value).toEqual({ x: 'scalar' })
    expect(a.lost).toEqual([{ path: ['x', 'y'], value: 1 }])
    // A writer that has not heard of the scalar changes the object, which is then the newer side.
    set(c, { x: { z: 2 } })
    meet(a, b, c)
    expect(a.value).toEqual({ x: { y: 1, z: 2 } })
    expect(a.lost).toEqual([{ path: ['x'], value: 'scalar' }])
  })

  test('the next write to either side resolves the conflict', () => {
    for (const fields of [{ x: 'scalar' }, { x: { y: 1 } }, { x: { new: 1 } }]) {
      const [a, b] = writers()
      set(a, { x: { y: 1 } })
      set(b, { x: 'scalar' })
      meet(a, b)
      set(b, fields)
      meet(a, b)
      expect(a.lost).toEqual([])
      expect(a.value).toEqual(typeof fields.x === 'string' ? fields : { x: { y: 1, ...fields.x } })
    }
  })
})

test('an object that was declared concurrently with a scalar remains when the conflict is resolved', () => {
  const [a, b] = writers()
  set(a, { x: {} })
  set(b, { x: 'scalar' })
  meet(a, b)
  expect(a.lost).toEqual([{ path: ['x'], value: {} }])
  set(a, { x: { y: 1 } })
  a.do('unset', { paths: [['x', 'y']] })
  expect(a.reading).toEqual({ value: { x: {} }, concurrent: [] })
})

describe('names', () => {
  test('__proto__ is rejected at any depth and cannot reach the prototype', () => {
    const [a] = writers()
    const poisoned = JSON.parse('{"__proto__": {"polluted": 1}}') as unknown
    expect(a.rejection('set', { fields: poisoned })).toBe('invalid_argument')
    expect(a.rejection('set', { fields: { x: poisoned } })).toBe('invalid_argument')
    expect(a.rejection('set', { fields: { x: [poisoned] } })).toBe('invalid_argument')
    a.forge([
      [pathOf(['__proto__']), { polluted: 1 }],
      [pathOf(['__proto__', 'polluted']), 1],
      [pathOf(['x', '__proto__', 'polluted']), 1],
      [pathOf(['fine']), 1],
    ])
    expect(a.value).toEqual({ fine: 1 })
    expect(({} as Record<string, unknown>)['polluted']).toBeUndefined()
  })

  test('names that are inherited, look like integers or are empty are ordinary names', () => {
    const [a] = writers()
    const fields = { constructor: 1, toString: { valueOf: 2 }, hasOwnProperty: 3, '': 4, '10': 5, '9': { '': 6 } }
    set(a, fields)
    expect(a.value).toStrictEqual(fields)
    expect(Object.hasOwn(a.value as object, 'constructor')).toBe(true)
  })

  test('lone surrogates, class instances and non-objects are rejected', () => {
    const [a] = writers()
    expect(a.rejection('set', { fields: { '\ud800': 1 } })).toBe('invalid_argument')
    expect(a.rejection('set', { fields: { x: { '\ud800': 1 } } })).toBe('invalid_argument')
    for (const value of [new Date(0), new Map(), () => 1, Symbol('s'), 1n, Number.NaN]) {
      expect(a.rejection('set', { fields: { x: value } })).toBe('invalid_argument')
    }
    for (const fields of [undefined, null, 1, 'x', [1], new Date(0), new Map(), new Uint8Array(1)]) {
      expect(a.rejection('set', { fields })).toBe('invalid_argument')
    }
    expect(a.rejection('set', { fields: { ['x'.repeat(2000)]: 1 } })).toBe('too_large')
  })
})

test('invalid paths are skipped', () => {
  const [a] = writers()
  a.forge([
    [pathOf(null), 1],
    [pathOf('x'), 1],
    [pathOf([]), 1],
    [pathOf([1]), 1],
    [pathOf(['x', 1]), 1],
    [pathOf({ x: 1 }), 1],
    [pathOf(Array.from({ length: 40 }, () => 'x')), 1],
  ])
  expect(a.reading).toEqual({ value: {}, concurrent: [] })
  set(a, { x: 1 })
  a.do('unset', { paths: ['x'] })
  expect(a.value).toEqual({})
})

test('a record with more names than the cache holds is read correctly', () => {
  const [a] = writers()
  const names = Array.from({ length: 5000 }, (_, at) => `name ${at}`)
  set(a, Object.fromEntries(names.map((name, at) => [name, at])))
  expect(Object.keys(a.value as object)).toHaveLength(5000)
  set(a, { 'name 0': 'again', 'name 4999': 'again' })
  expect(a.value).toMatchObject({ 'name 0': 'again', 'name 1': 1, 'name 4999': 'again' })
})

test('one field reads as it does in the whole record, also where scalars and objects are concurrent', () => {
  const chance = prng(1)
  const values = [1, [7], {}, { b: 2 }, { b: {} }, { b: { c: 3 } }, { b: [{ c: 4 }] }, { d: 5 }]
  const paths = ['a', 'a.0', 'a.b', 'a.b.c', 'a.b.0.c', 'a.d', 'z.b'].map((field) => field.split('.'))
  for (let round = 0; round < 200; round++) {
    const [a, b, c] = writers()
    for (const writer of [a, b, c, a]) set(writer, { a: values[chance.below(values.length)] })
    meet(a, b, c)
    for (const path of paths) {
      const expected = valueAt(a.value, path)
      expect(readField(a.cells, path)).toEqual(expected)
      if (isObject(expected)) expect(probeField(a.cells, path)).toSatisfy(isObject)
      else expect(probeField(a.cells, path)).toEqual(expected)
    }
  }
})
