import { describe, expect, test } from 'vitest'
import {
  choiceArgument,
  fieldsArgument,
  hasArgument,
  integerArgument,
  keyArgument,
  listArgument,
  textArgument,
  valueArgument,
  valueArguments,
} from './argument-validators.ts'

const naming = (name: string): unknown =>
  expect.objectContaining({ code: 'invalid_argument', details: { argument: name } })

describe('an argument of the wrong kind is rejected by name:', () => {
  test.each([
    ['an integer', () => integerArgument({ n: 1.5 }, 'n')],
    ['an integer in its range', () => integerArgument({ n: 4 }, 'n', { min: 5 })],
    ['an integer up to its end', () => integerArgument({ n: 4 }, 'n', { max: 3 })],
    ['an exact integer', () => integerArgument({ n: 2 ** 53 }, 'n')],
    ['an integer, not its text', () => integerArgument({ n: '1' }, 'n')],
    ['an integer, not nothing', () => integerArgument({}, 'n')],
    ['an own integer', () => integerArgument(Object.create({ n: 1 }) as Record<string, unknown>, 'n')],
    ['text', () => textArgument({ n: 1 }, 'n')],
    ['well-formed text', () => textArgument({ n: '\ud800' }, 'n')],
    ['a name', () => keyArgument({ n: '' }, 'n')],
    ['a well-formed name', () => keyArgument({ n: '\udc00' }, 'n')],
    ['one of a few', () => choiceArgument({ n: 'c' }, 'n', ['a', 'b'], 'a')],
    ['a list', () => listArgument({ n: { length: 1 } }, 'n')],
    ['fields', () => fieldsArgument({ n: [] }, 'n')],
    ['fields, not a class', () => fieldsArgument({ n: new Date(0) }, 'n')],
    ['a value', () => valueArgument({}, 'n')],
  ])('%s', (_kind, check) => {
    expect(check).toThrow(naming('n'))
    expect(check).toThrow(/^n must be /)
  })

  test('the error names the position of an undefined value in a list', () => {
    expect(() => valueArguments({ n: [1, undefined] }, 'n')).toThrow(naming('n[1]'))
  })
})

test('arguments of the right kind are returned', () => {
  expect(integerArgument({ n: -5 }, 'n')).toBe(-5)
  expect(Object.is(integerArgument({ n: -0 }, 'n'), 0)).toBe(true)
  expect(integerArgument({ n: 5 }, 'n', { min: 5, max: 5 })).toBe(5)
  expect(textArgument({ n: '' }, 'n')).toBe('')
  expect(keyArgument({ n: '😀' }, 'n')).toBe('😀')
  expect(choiceArgument({}, 'n', ['a', 'b'], 'b')).toBe('b')
  expect(choiceArgument({ n: 'a' }, 'n', ['a', 'b'], 'b')).toBe('a')
  expect(listArgument({ n: [] }, 'n')).toEqual([])
  expect(fieldsArgument({ n: Object.create(null) as object }, 'n')).toEqual({})
  expect([...valueArgument({ n: null }, 'n')]).toEqual([0xc0])
  expect(valueArguments({ n: [1, 'a'] }, 'n').map((item) => [...item])).toEqual([[1], [0xa1, 0x61]])
  expect(hasArgument({ n: null }, 'n')).toBe(true)
  expect(hasArgument({}, 'n')).toBe(false)
})

test('the message shows what was given, in short form', () => {
  expect(() => integerArgument({ n: 'abc' }, 'n')).toThrow('not "abc"')
  expect(() => integerArgument({ n: 'a'.repeat(100) }, 'n')).toThrow('not a string')
  expect(() => integerArgument({}, 'n', { min: 1 })).toThrow('n must be an integer from 1, it is missing')
  expect(() => fieldsArgument({ n: new Date(0) }, 'n')).toThrow('n must be a plain object, not a Date')
  expect(() => textArgument({ n: Object.create(null) as object }, 'n')).toThrow('not an object')
  expect(() => fieldsArgument({ n: [] }, 'n')).toThrow('not an array of 0')
})
