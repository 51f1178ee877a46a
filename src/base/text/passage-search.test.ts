import { expect, test } from 'vitest'
import { PassageSearch } from './passage-search.ts'

/** Every non-empty string of zeros and ones up to this length. */
function binaryStrings(maxLength: number): string[] {
  return Array.from({ length: 2 ** (maxLength + 1) - 2 }, (_, at) => (at + 2).toString(2).slice(1))
}

test.for([0, 1])('a search from position %i agrees with indexOf', (from) => {
  const texts = binaryStrings(11)
  for (const passage of binaryStrings(7)) {
    const search = new PassageSearch(passage)
    expect(
      texts.filter((text) => search.indexIn(text, from) !== text.indexOf(passage, from)),
      passage,
    ).toEqual([])
  }
})
