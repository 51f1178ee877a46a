import { expect, test } from 'vitest'
import { typeNamed, typeOf, types } from './all-types.ts'

test('type numbers and names are permanent: this list may only grow', () => {
  expect(Object.fromEntries(types.map(({ id, name }) => [name, id]))).toMatchObject({
    register: 1,
    record: 2,
    counter: 3,
    set: 4,
    flag: 5,
    log: 6,
    list: 7,
    claim: 8,
  })
})

test('types are found by number and by name, and unknown ones are not', () => {
  for (const type of types) {
    expect(typeOf(type.id)).toBe(type)
    expect(typeNamed(type.name)).toBe(type)
  }
  expect(typeOf(0)).toBeUndefined()
  expect(typeNamed('constructor')).toBeUndefined()
})

test('every type describes its merge in one line', () => {
  for (const type of types) {
    expect(type.merge).toMatch(/^[a-z].{10,}$/)
  }
})
