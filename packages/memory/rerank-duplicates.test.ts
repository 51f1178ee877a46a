/** The order of memories that contradict each other. */
import { expect, test } from 'vitest'
import { newestFirst } from './rerank-duplicates.ts'

const row = (about: string, text: string, at: number) => ({ about, key: text, value: { text }, at })

test('the newer of two near-duplicates comes first, and all other facts keep their positions', () => {
  const tea = row('bob', 'likes tea', 9)
  const lima = row('bob', 'lives in Lima', 1)
  const oslo = row('bob', 'lives in Oslo', 2)
  const eve = row('eve', 'lives in Graz', 3)
  expect(newestFirst([lima, tea, eve, oslo])).toEqual([oslo, tea, eve, lima])
  expect(newestFirst([oslo, lima])).toEqual([oslo, lima])
})
