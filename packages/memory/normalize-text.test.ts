import { expect, test, vi } from 'vitest'
import { tokenize } from './bm25.ts'
import { keyOfText } from './storage-layout.ts'

test('a fact has one key, however its accents are encoded', () => {
  const marks = '\u0316'.repeat(29)
  expect(keyOfText(`cafe${marks}\u0301`)).toBe(keyOfText(`caf\u00e9${marks}`))
})

test.for(['\u0316', '\uff9e', '\u{1d165}'])('a long run of marks is never sorted (%#)', (mark) => {
  const run = `\u0301${mark}`.repeat(16)
  using normalize = vi.spyOn(String.prototype, 'normalize')
  keyOfText(run)
  expect(tokenize(`a${run} word`)).toContain('word')
  expect(normalize.mock.contexts.filter((text) => String(text).includes(run))).toEqual([])
})
