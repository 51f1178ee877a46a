import { expect, test } from 'vitest'
import { didYouMean, nearest } from './suggest.ts'

const known = ['claim', 'release', 'status', 'spaces', 'sync', 'completion']

test.each([
  ['claym', 'claim'],
  ['stauts', 'status'],
  ['spcaes', 'spaces'],
  ['comp', 'completion'],
  ['STATUS', 'status'],
  ['zzzz', undefined],
  ['x', undefined],
])('of %s the nearest is %s', (word, meant) => {
  expect(nearest(word, known)).toBe(meant)
})

test('didYouMean returns a question, or an empty string', () => {
  expect(didYouMean('realese', known)).toBe(' Did you mean release?')
  expect(didYouMean('jon', ['join'], '--')).toBe(' Did you mean --join?')
  expect(didYouMean('quux', known)).toBe('')
})

test('a word too long to be a typo is not compared', () => {
  const unread: Iterable<string> = { [Symbol.iterator]: () => expect.unreachable() }
  expect(didYouMean('q'.repeat(2_000_000), unread)).toBe('')
})
