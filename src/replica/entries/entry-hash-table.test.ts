import { expect, test } from 'vitest'
import { prng } from '../../base/prng.ts'
import { EntryTable } from './entry-hash-table.ts'
import type { StoredEntry } from './entry.ts'

test('entries are found by key while others are added and removed, also with equal hashes and slots', () => {
  const chance = prng(1)
  const table = new EntryTable()
  const there = new Map<string, StoredEntry>()
  // 0 marks a free slot, and 1 replaces a hash of 0.
  const hashOf = (key: number): number => (key % 5 === 0 ? key % 2 : Math.imul(key, 0x9e3779b1) | 0)
  for (let step = 0; step < 20_000; step++) {
    const number = chance.below(1_000)
    const key = `key-${number}`
    const known = there.get(key)
    expect(table.get(key, hashOf(number))).toBe(known)
    if (known === undefined) {
      const entry = { key, hash: hashOf(number) } as StoredEntry
      table.add(entry)
      there.set(key, entry)
    } else if (chance.below(3) > 0) {
      table.delete(known)
      there.delete(key)
    }
  }
  expect(new Set(table)).toEqual(new Set(there.values()))
})
