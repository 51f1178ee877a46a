import { expect, test } from 'vitest'
import { BloomFilter } from './bloom-filter.ts'
import { keyHash } from '../merkle-tree.ts'

test('[R13] there are no false negatives, and few false positives', () => {
  const filter = new BloomFilter()
  expect(filter.mayHave(keyHash('task-0'))).toBe(false)
  for (const count of [1, 500, 5_000, 50_000]) {
    for (let i = 0; i < count; i++) filter.add(keyHash(`task-${i}`))
    for (let i = 0; i < count; i++) expect(filter.mayHave(keyHash(`task-${i}`))).toBe(true)
    let wrong = 0
    for (let i = 0; i < 10_000; i++) if (filter.mayHave(keyHash(`other/${i}`))) wrong++
    expect(wrong).toBeLessThan(200)
  }
})
