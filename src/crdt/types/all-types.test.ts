import { expect, test } from 'vitest'
import { origin } from '../../../test/support/crdt/history.test-model.ts'
import { State } from '../../../test/support/crdt/state.test-model.ts'
import type { TypeOperation } from '../crdt-type-interface.ts'
import { requireType, typeNamed, typeOf, types } from './all-types.ts'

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

test.each<[string, TypeOperation['run'], Partial<TypeOperation>]>([
  ['conditional', (_cells, change) => change.win(), { conditional: 'write' }],
  ['result', () => null, { result: 'value' }],
])('an operation fails if it needs to declare %s, and does not', (property, run, declaration) => {
  const write = (operation: TypeOperation): unknown => {
    const type = { ...requireType('set'), operations: { operation } }
    return new State().local({ origin: origin(1, 1), time: 1 }, 'key', type, 'operation')
  }
  expect(() => write({ parameters: [], run })).toThrow(`declares \`${property}\``)
  expect(() => write({ parameters: [], run, ...declaration })).not.toThrow()
})

test('every type describes its merge in one line', () => {
  for (const type of types) {
    expect(type.merge).toMatch(/^[a-z].{10,}$/)
  }
})
