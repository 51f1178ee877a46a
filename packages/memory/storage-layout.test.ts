/** Names, keys and records of memories. */
import { expect, test } from 'vitest'
import { entryOf, toIndexedMemory, keyOfText, parseMemory, prefixOf, memoryRecord } from './storage-layout.ts'
import { subjectLabels, subjectName, memoryText } from './memory-type-and-subjects.ts'

test.each([
  [['customers', 'bob'], 'customers/bob'],
  [['a/b', '%2F'], 'a%2Fb/%252F'],
  [['%252F', '%25', ''], '%25252F/%25/'],
  [['https:', '', 'example.com'], 'https://example.com'],
  [['%25/', '100%'], '%25%2F/100%'],
])('the name of %j is %s, and no other', (labels, name) => {
  expect(subjectName(labels)).toBe(name)
  expect(subjectLabels(name)).toEqual(labels)
})

test('every random string names exactly one subject', () => {
  let seed = 7
  const random = (below: number): number => (seed = (seed * 48_271) % 2_147_483_647) % below
  const parts = ['%', '2F', '25', '/', 'a', '%2F', '%252F']
  for (let round = 0; round < 2_000; round++) {
    const text = Array.from({ length: random(8) }, () => parts[random(parts.length)]).join('')
    expect(subjectName(subjectLabels(text))).toBe(text)
    expect(subjectLabels(subjectName([text, 'x']))).toEqual([text, 'x'])
  }
})

test('subjects with hostile names have distinct entries, under their own prefix', () => {
  const names = ['a', 'a/b', 'a%2Fb', 'a//b', '', '/', '#', 'a/', '/a', '%', 'x'.repeat(9_000), `${'x'.repeat(9_000)}y`]
  const entries = names.map((name) => entryOf(name, 'k'))
  expect(new Set(entries).size).toBe(names.length)
  for (const [at, entry] of entries.entries()) {
    expect(entry.startsWith(`${prefixOf(names[at]!)}/`)).toBe(true)
    expect(entry.length).toBeLessThan(200)
  }
})

test('a record parses as the memory that was written, and as undefined after removal', () => {
  const memory = {
    about: 'a%2Fb/c',
    key: 'k',
    value: { text: 'likes tea' },
    reason: 'said so',
    replaces: 'memory/x//y',
  }
  const entry = entryOf(memory.about, memory.key)
  expect(parseMemory(entry, memoryRecord(memory))).toEqual(memory)
  expect(parseMemory(entry, { ...memoryRecord(memory), removed: '' })).toBeUndefined()
  // Permission to write about one subject does not extend to another.
  expect(parseMemory('memory/evil//k', memoryRecord(memory))).toBeUndefined()
  for (const other of [undefined, null, 7, {}, { path: ['a', 1], value: {} }, { path: ['a', 'b'], value: [] }]) {
    expect(parseMemory('k', other)).toBeUndefined()
    expect(toIndexedMemory('k', other)).toEqual({ key: 'k', removed: true })
  }
})

test('equivalent spellings of a fact share a key, and relations to different targets do not', () => {
  expect(keyOfText(' cafe\u0301\n')).toBe(keyOfText('caf\u00e9'))
  expect(new Set([keyOfText('knows'), keyOfText('knows', 'a'), keyOfText('knows', 'b')]).size).toBe(3)
})

test.each([
  [{ text: 'likes tea' }, 'likes tea'],
  [{ text: 'works at', to: 'acme' }, 'works at acme'],
  [{ text: 'a', priority: 2 }, 'k: {"text":"a","priority":2}'],
  [{ language: 'en' }, 'k: {"language":"en"}'],
])('%j reads as %s', (value, text) => {
  expect(memoryText({ key: 'k', value })).toBe(text)
})
