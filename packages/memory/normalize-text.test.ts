import { expect, test, vi } from 'vitest'
import { tokenize } from './bm25.ts'
import { normalizeText } from './normalize-text.ts'
import { keyOfText } from './storage-layout.ts'

test.for(['café\nViệt 😀', '한국말'])('a long text is normalized as a whole would be (%#)', (words) => {
  const text = words.repeat(100)
  expect(normalizeText(text.normalize('NFD'), 'NFC')).toBe(text)
})

test.for(['\u0301\u0316', '\u0301\uff9e', '\u{16d68}'])('a long run is never normalized at once (%#)', (marks) => {
  const run = marks.repeat(1_000)
  using normalize = vi.spyOn(String.prototype, 'normalize')
  keyOfText(run)
  expect(tokenize(`a${run} word`)).toContain('word')
  expect(Math.max(...normalize.mock.contexts.map((text) => String(text).length))).toBeLessThanOrEqual(128)
})
